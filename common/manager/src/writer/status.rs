//! Compares the observed status of an object with the desired one.

use serde_json::{Map, Value};

/// Returns a merge patch from the `found` to the `desired` status, or `None` if they are equal.
///
/// Conditions of types that are neither desired nor `optional` belong to other controllers: they
/// are kept, and so is the order of the list.
pub(super) fn difference(found: &Value, desired: &Value, optional: &[&str]) -> Option<Value> {
    let mut merged = desired.clone();
    if let Some(found) = found["conditions"].as_array() {
        let own = desired["conditions"]
            .as_array()
            .map_or(&[][..], Vec::as_slice);
        let kept = found.iter().filter_map(|condition| {
            let is_foreign = optional.iter().all(|type_| condition["type"] != *type_);
            of_same_type(own, condition).or(is_foreign.then_some(condition))
        });
        let added = own
            .iter()
            .filter(|condition| of_same_type(found, condition).is_none());
        merged["conditions"] = kept.chain(added).cloned().collect();
    }
    let patch = changed_fields(found, &merged);
    (!patch.is_empty()).then_some(Value::Object(patch))
}

fn of_same_type<'a>(conditions: &'a [Value], condition: &Value) -> Option<&'a Value> {
    conditions
        .iter()
        .find(|other| other["type"] == condition["type"])
}

/// Returns the merge patch (RFC 7386) between two objects.
pub fn merge_patch(from: &Value, to: &Value) -> Value {
    Value::Object(changed_fields(from, to))
}

/// Returns the fields of an object. A status that was never written has none.
fn fields(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn changed_fields(from: &Value, to: &Value) -> Map<String, Value> {
    let removed = fields(from)
        .filter(|(field, _)| to.get(field).is_none())
        .map(|(field, _)| (field.clone(), Value::Null));
    let changed = fields(to)
        .filter(|(field, value)| from.get(field) != Some(value))
        .map(|(field, value)| {
            let change = if from[field].is_object() && value.is_object() {
                merge_patch(&from[field], value)
            } else {
                value.clone()
            };
            (field.clone(), change)
        });
    removed.chain(changed).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
    use kube::{Client, CustomResource};
    use kube_model::{
        NumberedSources, Options, Patch, Server, Target, WriteParams, transport::HttpServer,
    };
    use serde::{Deserialize, Serialize};
    use serde_json::json;

    use super::*;
    use crate::{Writer, clock::SystemClock, read_your_writes::UnobservedWrites};

    #[derive(CustomResource, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
    #[kube(group = "test.example.com", version = "v1", kind = "Fleet", namespaced)]
    #[kube(status = "FleetStatus", schema = "disabled")]
    struct FleetSpec {}

    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
    #[serde(rename_all = "camelCase", default)]
    struct FleetStatus {
        #[serde(skip_serializing_if = "Vec::is_empty")]
        versions: Vec<FleetVersion>,
        #[serde(skip_serializing_if = "Option::is_none")]
        ready_replicas: Option<i32>,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        conditions: Vec<Condition>,
    }

    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
    struct FleetVersion {
        version: String,
        replicas: Option<i32>,
    }

    #[test]
    fn merge_patch_removes_and_changes_fields() {
        let mut from = json!({"a": {"b": 1, "c": [1]}, "d": 1});
        let to = json!({"a": {"c": [2], "e": {}}});
        let patch = merge_patch(&from, &to);
        json_patch::merge(&mut from, &patch);
        assert_eq!(from, to);
    }

    fn definition() -> Value {
        let list = |key: &str| {
            json!({
                "type": "array",
                "x-kubernetes-list-type": "map",
                "x-kubernetes-list-map-keys": [key],
                "items": {
                    "type": "object",
                    "required": [key],
                    "properties": {(key): {"type": "string"}},
                    "x-kubernetes-preserve-unknown-fields": true,
                },
            })
        };
        let status = json!({
            "type": "object",
            "properties": {
                "versions": list("version"),
                "conditions": list("type"),
                "readyReplicas": {"type": "integer"},
            },
        });
        let schema = json!({
            "type": "object", "properties": {"spec": {"type": "object"}, "status": status},
        });
        json!({
            "apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition",
            "metadata": {"name": "fleets.test.example.com"},
            "spec": {
                "group": "test.example.com",
                "scope": "Namespaced",
                "names": {
                    "plural": "fleets",
                    "singular": "fleet",
                    "kind": "Fleet",
                    "listKind": "FleetList",
                },
                "versions": [{
                    "name": "v1",
                    "served": true,
                    "storage": true,
                    "subresources": {"status": {}},
                    "schema": {"openAPIV3Schema": schema},
                }],
            },
        })
    }

    fn target(name: &str, subresource: &str) -> Target {
        Target {
            group: "test.example.com".into(),
            version: "v1".into(),
            plural: "fleets".into(),
            namespace: "default".into(),
            name: name.into(),
            subresource: subresource.into(),
        }
    }

    /// An API server with one object whose status another manager set by an update.
    struct World {
        server: Arc<Server>,
        writer: Writer,
    }

    impl World {
        fn new(status: Value) -> Self {
            let server = Arc::new(Server::new(
                Arc::new(NumberedSources::default()),
                Options::default(),
            ));
            assert!(server.install_definition(&definition()));
            let world = Self {
                writer: Writer::new(
                    Client::new(HttpServer::new(Arc::clone(&server), "v1.36.3"), "default"),
                    "this manager",
                    Arc::new(UnobservedWrites::default()),
                    Arc::new(SystemClock),
                ),
                server,
            };
            let object = json!({
                "apiVersion": "test.example.com/v1",
                "kind": "Fleet",
                "metadata": {"name": "a"},
                "spec": {},
            });
            world
                .server
                .create(&target("", ""), object, &WriteParams::default())
                .unwrap();
            world.update("upstream", status);
            world
        }

        fn update(&self, manager: &str, status: Value) {
            let params = WriteParams {
                manager: manager.into(),
                ..WriteParams::default()
            };
            let patch = Patch::Merge(json!({"status": status}));
            self.server
                .patch(&target("a", "status"), &patch, &params)
                .unwrap();
        }

        fn fleet(&self) -> Fleet {
            let object = self.server.get(&target("a", ""), false).unwrap();
            serde_json::from_value(object.as_ref().clone()).unwrap()
        }

        /// Applies a status to the current object and returns the resulting status.
        async fn apply(&self, status: &FleetStatus) -> FleetStatus {
            self.writer
                .apply_status(&self.fleet(), status, &["Stalled"])
                .await
                .unwrap();
            self.fleet().status.unwrap()
        }
    }

    fn versions(versions: &[(&str, i32)]) -> Vec<FleetVersion> {
        let entry = |(version, replicas): &(&str, i32)| FleetVersion {
            version: (*version).to_owned(),
            replicas: Some(*replicas),
        };
        versions.iter().map(entry).collect()
    }

    #[tokio::test]
    async fn apply_status_removes_fields_that_another_manager_updated() {
        let world = World::new(
            json!({"versions": [{"version": "v1.36.3", "replicas": 3}], "readyReplicas": 3}),
        );
        let mut status = FleetStatus {
            versions: versions(&[("v1.36.3", 3)]),
            ..FleetStatus::default()
        };
        assert_eq!(
            world.apply(&status).await,
            status,
            "a field that is not desired is removed"
        );
        status.versions = versions(&[("v1.36.3", 2), ("v1.36.4", 1)]);
        assert_eq!(world.apply(&status).await, status);
        status.versions = versions(&[("v1.36.4", 3)]);
        assert_eq!(
            world.apply(&status).await,
            status,
            "the old version is removed"
        );
        let settled = world.server.version();
        assert_eq!(world.apply(&status).await, status);
        assert_eq!(
            world.server.version(),
            settled,
            "a settled object is not written"
        );
        // The merge patch must not make this manager an owner by update: then its next apply would
        // remove nothing.
        status.versions = versions(&[("v1.36.5", 3)]);
        let before = world.server.version();
        assert_eq!(world.apply(&status).await, status);
        assert_eq!(
            world.server.version(),
            before + 1,
            "one write is enough once the other manager owns nothing"
        );
    }

    #[tokio::test]
    async fn apply_status_removes_optional_conditions_and_keeps_those_of_other_controllers() {
        let condition = |type_: &str| -> Condition {
            let condition = json!({
                "type": type_, "status": "True", "reason": "R", "message": "",
                "lastTransitionTime": "2026-01-01T00:00:00Z",
            });
            serde_json::from_value(condition).unwrap()
        };
        let world = World::new(json!({"conditions": [condition("Backup")]}));
        let status = FleetStatus {
            conditions: vec![condition("Available")],
            ..FleetStatus::default()
        };
        let types = |status: FleetStatus| -> std::collections::BTreeSet<String> {
            status
                .conditions
                .into_iter()
                .map(|condition| condition.type_)
                .collect()
        };
        let both = ["Available".to_owned(), "Backup".to_owned()].into();
        assert_eq!(types(world.apply(&status).await), both);
        let settled = world.server.version();
        assert_eq!(types(world.apply(&status).await), both);
        assert_eq!(world.server.version(), settled);
        let stalled = FleetStatus {
            conditions: vec![condition("Available"), condition("Stalled")],
            ..status.clone()
        };
        assert_eq!(world.apply(&stalled).await.conditions.len(), 3);
        assert_eq!(
            types(world.apply(&status).await),
            both,
            "nothing else has changed"
        );
    }

    #[test]
    fn difference_ignores_order_of_conditions() {
        let condition = |type_: &str| json!({"type": type_, "status": "True"});
        let found = json!({"conditions": [condition("B"), condition("A")], "version": "1"});
        let desired = json!({"conditions": [condition("A"), condition("B")], "version": "1"});
        assert_eq!(difference(&found, &desired, &[]), None);
        assert_eq!(difference(&Value::Null, &json!({}), &[]), None);
    }

    #[test]
    fn difference_contains_only_removed_and_changed_fields() {
        let found = json!({"a": {"b": 1, "c": 2}, "list": [1, 2], "same": true});
        let desired = json!({"a": {"b": 1}, "list": [2], "same": true, "new": 0});
        assert_eq!(
            difference(&found, &desired, &[]),
            Some(json!({"a": {"c": null}, "list": [2], "new": 0}))
        );
    }
}
