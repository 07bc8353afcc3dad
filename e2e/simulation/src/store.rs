//! Access to an API server for models and scenarios, without network and faults.

use std::sync::Arc;

use kube_model::{
    ApiError, DeleteParams, List, ListParams, Patch, Propagation, Server, Target, WriteParams,
};
use manager::clock::Clock;
use serde_json::{Value, json};

use crate::journal::{Journal, Violation};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Kind {
    /// Empty for the core group.
    pub group: &'static str,
    pub version: &'static str,
    pub kind: &'static str,
    pub plural: &'static str,
}

impl Kind {
    pub fn api_version(&self) -> String {
        if self.group.is_empty() {
            self.version.to_owned()
        } else {
            format!("{}/{}", self.group, self.version)
        }
    }

    /// Returns a reference of Cluster API to an object of this kind.
    pub fn reference(&self, name: &str) -> Value {
        json!({"apiGroup": self.group, "kind": self.kind, "name": name})
    }

    fn target(&self, namespace: &str, name: &str, subresource: &str) -> Target {
        Target {
            group: self.group.to_owned(),
            version: self.version.to_owned(),
            plural: self.plural.to_owned(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            subresource: subresource.to_owned(),
        }
    }
}

/// The objects of a namespace, as an actor reads and writes them. Writes are recorded in the
/// journal.
#[derive(Clone)]
pub struct Store {
    actor: Arc<str>,
    server: Arc<Server>,
    journal: Arc<Journal>,
    /// Empty for cluster-scoped objects.
    namespace: &'static str,
}

impl Store {
    pub fn new(
        actor: &str,
        server: Arc<Server>,
        journal: Arc<Journal>,
        namespace: &'static str,
    ) -> Self {
        Self {
            actor: actor.into(),
            server,
            journal,
            namespace,
        }
    }

    /// Returns access to another namespace.
    pub fn within(&self, namespace: &'static str) -> Self {
        Self {
            namespace,
            ..self.clone()
        }
    }

    pub fn actor(&self) -> &Arc<str> {
        &self.actor
    }

    pub fn server(&self) -> &Arc<Server> {
        &self.server
    }

    pub fn journal(&self) -> &Arc<Journal> {
        &self.journal
    }

    pub fn get(&self, kind: Kind, name: &str) -> Option<Arc<Value>> {
        self.server
            .get(&kind.target(self.namespace, name, ""), false)
            .ok()
    }

    /// Returns all objects of a kind, sorted by name.
    pub fn list(&self, kind: Kind) -> Vec<Arc<Value>> {
        let listed = self
            .server
            .list(&kind.target(self.namespace, "", ""), &ListParams::default());
        listed.map(List::into_fields).unwrap_or_default()
    }

    /// Like [`Self::list`], with the managed fields.
    pub fn list_with_managers(&self, kind: Kind) -> Vec<Value> {
        let listed = self
            .server
            .list(&kind.target(self.namespace, "", ""), &ListParams::default());
        items(&json!(listed.ok()), "/items").cloned().collect()
    }

    /// Creates an object if it does not exist.
    pub fn create(&self, kind: Kind, mut object: Value) {
        object["apiVersion"] = kind.api_version().into();
        object["kind"] = kind.kind.into();
        let name = text(&object, "/metadata/name").to_owned();
        let created =
            self.server
                .create(&kind.target(self.namespace, "", ""), object, &self.params());
        self.record("create", kind, &name, created.map(drop));
    }

    /// Replaces an object if it exists.
    pub fn update(&self, kind: Kind, object: Value) {
        let name = text(&object, "/metadata/name").to_owned();
        let updated = self.server.update(
            &kind.target(self.namespace, &name, ""),
            object,
            &self.params(),
        );
        self.record("update", kind, &name, updated.map(drop));
    }

    /// Patches an object if it exists.
    pub fn merge(&self, kind: Kind, name: &str, patch: Value) {
        self.patch(kind, name, "", patch);
    }

    /// Applies a spec server-side, and takes its fields from other managers.
    pub fn apply_spec(&self, kind: Kind, name: &str, spec: Value) {
        let object = json!({
            "apiVersion": kind.api_version(),
            "kind": kind.kind,
            "metadata": {"name": name},
            "spec": spec,
        });
        let forced = WriteParams {
            force: true,
            ..self.params()
        };
        let applied = self.server.patch(
            &kind.target(self.namespace, name, ""),
            &Patch::Apply(object),
            &forced,
        );
        self.record("apply", kind, name, applied.map(drop));
    }

    /// Patches the status of an object if it exists.
    pub fn merge_status(&self, kind: Kind, name: &str, status: Value) {
        self.patch(kind, name, "status", json!({"status": status}));
    }

    /// Replaces conditions, each given by type, status and reason. Does nothing if the object has
    /// changed since it was read, because other components write conditions too.
    pub fn set_conditions(&self, kind: Kind, object: &Value, conditions: &[(&str, &str, &str)]) {
        let is_replaced = |condition: &&Value| {
            conditions
                .iter()
                .any(|(type_, ..)| condition["type"] == *type_)
        };
        let others = items(object, "/status/conditions")
            .filter(|condition| !is_replaced(condition))
            .cloned();
        let now = self
            .journal
            .clock()
            .now()
            .strftime("%Y-%m-%dT%H:%M:%SZ")
            .to_string();
        let new = conditions.iter().map(|(type_, status, reason)| {
            json!({
                "type": type_,
                "status": status,
                "reason": reason,
                "message": "",
                "lastTransitionTime": now,
            })
        });
        let patch = json!({
            "metadata": {"resourceVersion": text(object, "/metadata/resourceVersion")},
            "status": {"conditions": others.chain(new).collect::<Vec<_>>()},
        });
        self.patch(kind, text(object, "/metadata/name"), "status", patch);
    }

    pub fn add_finalizer(&self, kind: Kind, object: &Value, finalizer: &str) {
        let mut all = finalizers(object);
        if !all.contains(&finalizer) {
            all.push(finalizer);
            self.merge(
                kind,
                text(object, "/metadata/name"),
                json!({"metadata": {"finalizers": all}}),
            );
        }
    }

    pub fn remove_finalizer(&self, kind: Kind, object: &Value, finalizer: &str) {
        let others: Vec<_> = finalizers(object)
            .into_iter()
            .filter(|other| *other != finalizer)
            .collect();
        self.merge(
            kind,
            text(object, "/metadata/name"),
            json!({"metadata": {"finalizers": others}}),
        );
    }

    fn patch(&self, kind: Kind, name: &str, subresource: &str, patch: Value) {
        let before = self.server.version();
        let target = kind.target(self.namespace, name, subresource);
        let patched = self
            .server
            .patch(&target, &Patch::Merge(patch), &self.params());
        // A patch without effect is not recorded.
        if patched.is_err() || self.server.version() != before {
            let verb = if subresource.is_empty() {
                "patch"
            } else {
                "patch status of"
            };
            self.record(verb, kind, name, patched.map(drop));
        }
    }

    /// Deletes an object and its dependents.
    pub fn delete(&self, kind: Kind, name: &str) {
        self.delete_with(kind, name, &DeleteParams::default());
    }

    pub fn delete_with_policy(&self, kind: Kind, name: &str, propagation: Propagation) {
        self.delete_with(
            kind,
            name,
            &DeleteParams {
                propagation,
                ..DeleteParams::default()
            },
        );
    }

    /// Deletes a Pod whose node does not exist, without a grace period.
    pub fn force_delete(&self, kind: Kind, name: &str) {
        self.delete_with(
            kind,
            name,
            &DeleteParams {
                grace_seconds: Some(0),
                ..DeleteParams::default()
            },
        );
    }

    fn delete_with(&self, kind: Kind, name: &str, params: &DeleteParams) {
        let before = self.server.version();
        let deleted = self
            .server
            .delete(&kind.target(self.namespace, name, ""), params);
        if self.server.version() != before {
            self.record("delete", kind, name, deleted.map(drop));
        }
    }

    fn params(&self) -> WriteParams {
        WriteParams {
            manager: self.actor.to_string(),
            ..WriteParams::default()
        }
    }

    /// Records a write. Errors that concurrent writes do not explain are errors of the model, and
    /// end the world.
    fn record(&self, verb: &str, kind: Kind, name: &str, result: Result<(), ApiError>) {
        let outcome = match &result {
            Ok(()) => String::new(),
            Err(error) => format!("{} {}", error.code(), error.message()),
        };
        self.journal.record(
            &self.actor,
            format!("{verb} {}/{name}", kind.plural),
            outcome,
        );
        match result {
            Err(error) if ![404, 409].contains(&error.code()) => {
                let message = format!(
                    "{} cannot {verb} {}/{name}: {}",
                    self.actor,
                    kind.plural,
                    error.message()
                );
                self.journal.report(Violation::new("model", message));
            }
            _ => self.journal.notify(),
        }
    }
}

/// Returns the value at a path such as `/metadata/name`. Unlike `Value::pointer`, this does not
/// allocate.
pub fn at<'a>(object: &'a Value, path: &str) -> Option<&'a Value> {
    path.split('/')
        .skip(1)
        .try_fold(object, |inner, name| inner.get(name))
}

/// Returns the text at a path, or an empty one.
pub fn text<'a>(object: &'a Value, path: &str) -> &'a str {
    at(object, path).and_then(Value::as_str).unwrap_or_default()
}

/// Returns the boolean at a path, or false.
pub fn flag(object: &Value, path: &str) -> bool {
    at(object, path)
        .and_then(Value::as_bool)
        .unwrap_or_default()
}

/// Returns the items of the list at a path.
pub fn items<'a>(object: &'a Value, path: &str) -> impl Iterator<Item = &'a Value> {
    at(object, path)
        .and_then(Value::as_array)
        .into_iter()
        .flatten()
}

/// Returns the merge patch that sets an annotation.
pub fn annotation(name: &str, value: impl Into<Value>) -> Value {
    json!({"metadata": {"annotations": {name: value.into()}}})
}

pub fn is_deleting(object: &Value) -> bool {
    at(object, "/metadata/deletionTimestamp").is_some()
}

pub fn finalizers(object: &Value) -> Vec<&str> {
    items(object, "/metadata/finalizers")
        .filter_map(Value::as_str)
        .collect()
}

/// Whether a condition has the status `True`.
pub fn is_true(object: &Value, condition: &str) -> bool {
    items(object, "/status/conditions")
        .any(|found| found["type"] == condition && found["status"] == "True")
}

/// Returns a decoded value of a Secret, or an empty one.
pub fn secret_value(secret: &Value, key: &str) -> Vec<u8> {
    use base64::{Engine, prelude::BASE64_STANDARD};
    let encoded = secret
        .get("data")
        .and_then(|data| data.get(key))
        .and_then(Value::as_str)
        .unwrap_or_default();
    BASE64_STANDARD.decode(encoded).unwrap_or_default()
}
