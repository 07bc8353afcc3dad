//! Writes to the management cluster.
//!
//! Objects that this process defines are applied server-side with its field manager. Lists that
//! several controllers share, such as finalizers, are merge-patched with the resource version at
//! which they were read. Each write is recorded for read-your-writes.

mod owners;
mod status;

use std::{fmt::Debug, sync::Arc};

use json_patch::{PatchOperation, TestOperation, jsonptr::PointerBuf};
use k8s_openapi::{api::core::v1::Secret, apimachinery::pkg::apis::meta::v1::Condition};
use kube::{
    Api, Client, Resource, ResourceExt,
    api::{DeleteParams, Patch, PatchParams, PostParams, Preconditions},
    core::object::HasStatus,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Map, Value, json};

pub use self::status::merge_patch;
use crate::{
    ErrorCategory, ObjectKey, ReconcileError,
    clock::Clock,
    error::is_not_found,
    informer::{ResourceScope, version_number},
    read_your_writes::{ExpectedState, UnobservedWrites},
};

/// A kind that a [`Writer`] can write.
pub trait WritableResource:
    Resource<DynamicType = (), Scope: ResourceScope>
    + Serialize
    + DeserializeOwned
    + Clone
    + Debug
    + Send
    + Sync
    + 'static
{
}

impl<K> WritableResource for K where
    K: Resource<DynamicType = (), Scope: ResourceScope>
        + Serialize
        + DeserializeOwned
        + Clone
        + Debug
        + Send
        + Sync
        + 'static
{
}

/// Writes objects with one field manager; cheap to clone.
#[derive(Clone)]
pub struct Writer {
    client: Client,
    manager: &'static str,
    unobserved_writes: Arc<UnobservedWrites>,
    clock: Arc<dyn Clock>,
}

impl Writer {
    pub(crate) fn new(
        client: Client,
        manager: &'static str,
        unobserved_writes: Arc<UnobservedWrites>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self {
            client,
            manager,
            unobserved_writes,
            clock,
        }
    }

    /// Returns a writer with another field manager.
    #[must_use]
    pub fn with_manager(&self, manager: &'static str) -> Self {
        Self {
            manager,
            ..self.clone()
        }
    }

    /// Client of the management cluster, for live reads.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Returns the API of a kind in a namespace, for live reads. Cluster-scoped kinds ignore the
    /// namespace.
    pub fn api<K: WritableResource>(&self, namespace: &str) -> Api<K> {
        K::Scope::api(self.client.clone(), Some(namespace))
    }

    /// Applies an object server-side and returns the result. Fields that this field manager applied
    /// before and that `desired` does not have are removed.
    ///
    /// With `read`, the write fails with a conflict if the object changed since it was read. This
    /// keeps a delayed request from overwriting a later one.
    pub async fn apply<K: WritableResource>(
        &self,
        desired: &K,
        read: Option<&K>,
    ) -> Result<K, ReconcileError> {
        let body = apply_body(desired, read)?;
        let key = ObjectKey::of(desired);
        let parameters = PatchParams::apply(self.manager).force();
        let written = self
            .api::<K>(&key.namespace)
            .patch(&key.name, &parameters, &Patch::Apply(&body))
            .await?;
        self.record_write(&written);
        Ok(written)
    }

    /// Applies the complete status of an object. Nothing is sent if the object already has this
    /// status, and a deleted object is not an error.
    ///
    /// An apply removes only fields that no other field manager owns. Fields that another manager
    /// set by an update, such as a previously installed provider, are removed with a merge patch.
    /// Conditions of types that are not in `status` are removed if they are `optional`. Others
    /// belong to other controllers and are kept.
    ///
    /// `optional` must list each type that the caller sets only at times. Cached objects have no
    /// managed fields to show who has set a condition, so without the list its end would not count
    /// as a change.
    pub async fn apply_status<K>(
        &self,
        object: &K,
        status: &K::Status,
        optional: &[&str],
    ) -> Result<(), ReconcileError>
    where
        K: WritableResource + HasStatus<Status: Serialize>,
    {
        self.with_status(object, status, optional).await.map(drop)
    }

    /// Like [`Writer::apply_status`]. Returns the object if one apply has written it.
    pub async fn with_status<K>(
        &self,
        object: &K,
        status: &K::Status,
        optional: &[&str],
    ) -> Result<Option<K>, ReconcileError>
    where
        K: WritableResource + HasStatus<Status: Serialize>,
    {
        let status = serde_json::to_value(status)?;
        if status::difference(&serde_json::to_value(object.status())?, &status, optional).is_none()
        {
            return Ok(None);
        }
        let Some(applied) = self.apply_to_status(object, &status).await? else {
            return Ok(None);
        };
        match status::difference(&serde_json::to_value(applied.status())?, &status, optional) {
            Some(rest) => self
                .merge_status(&applied, json!({"status": rest}))
                .await
                .map(|()| None),
            None => Ok(Some(applied)),
        }
    }

    /// Applies conditions to the status of an object, by type. Conditions of other controllers are
    /// kept, and a deleted object is not an error.
    pub async fn apply_conditions<K: WritableResource>(
        &self,
        object: &K,
        conditions: &[Condition],
    ) -> Result<(), ReconcileError> {
        self.apply_to_status(object, &json!({"conditions": conditions}))
            .await
            .map(drop)
    }

    async fn apply_to_status<K: WritableResource>(
        &self,
        object: &K,
        status: &Value,
    ) -> Result<Option<K>, ReconcileError> {
        let key = ObjectKey::of(object);
        let body = json!({
            "apiVersion": K::api_version(&()),
            "kind": K::kind(&()),
            // With the UID, the apply fails if the object was deleted and recreated, instead of
            // setting the status of the new one.
            "metadata": {"name": key.name, "namespace": key.namespace, "uid": object.uid()},
            "status": status,
        });
        self.write_status(
            object,
            &PatchParams::apply(self.manager).force(),
            &Patch::Apply(&body),
        )
        .await
    }

    /// Merge-patches the status of an object. Fails with a conflict if the object changed since it
    /// was read. A deleted object is not an error.
    pub async fn merge_status<K: WritableResource>(
        &self,
        object: &K,
        mut patch: Value,
    ) -> Result<(), ReconcileError> {
        patch["metadata"] =
            json!({"resourceVersion": object.resource_version(), "uid": object.uid()});
        self.write_status(object, &self.changes(), &Patch::Merge(&patch))
            .await
            .map(drop)
    }

    /// Patches the status of an object. Returns the result, or `None` if the object was deleted.
    async fn write_status<K: WritableResource>(
        &self,
        object: &K,
        parameters: &PatchParams,
        patch: &Patch<&Value>,
    ) -> Result<Option<K>, ReconcileError> {
        let key = ObjectKey::of(object);
        match self
            .api::<K>(&key.namespace)
            .patch_status(&key.name, parameters, patch)
            .await
        {
            Ok(written) => {
                let version = |object: &K| version_number(object.resource_version().as_deref());
                // The storage of the API server was restored to an earlier state.
                if version(&written) < version(object) {
                    self.unobserved_writes.relist(self.clock.monotonic());
                }
                self.record_write(&written);
                Ok(Some(written))
            }
            Err(error) if is_not_found(&error) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Creates an object. Returns `None` if an object with its name exists.
    pub async fn create<K: WritableResource>(
        &self,
        object: &K,
    ) -> Result<Option<K>, ReconcileError> {
        let parameters = PostParams {
            field_manager: Some(self.manager.to_owned()),
            ..PostParams::default()
        };
        match self
            .api::<K>(&object.namespace().unwrap_or_default())
            .create(&parameters, object)
            .await
        {
            Ok(created) => {
                self.record_write(&created);
                Ok(Some(created))
            }
            Err(kube::Error::Api(status)) if status.reason == "AlreadyExists" => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Creates a Secret, or returns the existing one. Fails if the existing Secret has a controller
    /// with another UID than `owner`.
    pub async fn create_secret(
        &self,
        secret: &Secret,
        owner: &str,
    ) -> Result<Secret, ReconcileError> {
        if let Some(created) = self.create(secret).await? {
            return Ok(created);
        }
        let name = secret.name_any();
        let existing = self
            .api::<Secret>(&secret.namespace().unwrap_or_default())
            .get(&name)
            .await?;
        let controller = existing
            .owner_references()
            .iter()
            .find(|owner| owner.controller == Some(true));
        match controller {
            Some(other) if other.uid != owner => Err(ReconcileError::new(
                ErrorCategory::Terminal,
                format!(
                    "Secret {name} exists and belongs to {} {}; delete or rename it",
                    other.kind, other.name
                ),
            )),
            _ => Ok(existing),
        }
    }

    /// Replaces a Secret. Fails with a conflict if it changed since it was read.
    pub async fn replace_secret(&self, secret: &Secret) -> Result<(), ReconcileError> {
        let parameters = PostParams {
            field_manager: Some(self.manager.to_owned()),
            ..PostParams::default()
        };
        let api = self.api::<Secret>(&secret.namespace().unwrap_or_default());
        api.replace(&secret.name_any(), &parameters, secret).await?;
        Ok(())
    }

    /// Adds a finalizer if it is missing, in a separate write. Fails with a conflict if the object
    /// changed since it was read.
    pub async fn add_finalizer<K: WritableResource>(
        &self,
        object: &K,
        finalizer: &str,
    ) -> Result<(), ReconcileError> {
        if object
            .finalizers()
            .iter()
            .any(|present| present == finalizer)
        {
            return Ok(());
        }
        let mut finalizers = object.finalizers().to_vec();
        finalizers.push(finalizer.to_owned());
        self.merge(object, json!({"metadata": {"finalizers": finalizers}}))
            .await
            .map(drop)
    }

    /// Removes a finalizer if it is present. A deleted object is not an error.
    pub async fn remove_finalizer<K: WritableResource>(
        &self,
        object: &K,
        finalizer: &str,
    ) -> Result<(), ReconcileError> {
        if !object
            .finalizers()
            .iter()
            .any(|present| present == finalizer)
        {
            return Ok(());
        }
        let finalizers: Vec<_> = object
            .finalizers()
            .iter()
            .filter(|present| *present != finalizer)
            .collect();
        match self
            .merge_guarded(object, json!({"metadata": {"finalizers": finalizers}}))
            .await
        {
            Ok(_) => {
                // If this has removed the object, the response has its old resource version.
                self.record_deletion(object);
                Ok(())
            }
            Err(error) if is_not_found(&error) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Merge-patches an object and returns the result. Fails with a conflict if the object changed
    /// since it was read, or if the patch adds an owner that does not exist.
    pub async fn merge<K: WritableResource>(
        &self,
        object: &K,
        patch: Value,
    ) -> Result<K, ReconcileError> {
        if let Some(owners) = patch
            .pointer("/metadata/ownerReferences")
            .filter(|owners| owners.is_array())
        {
            self.confirm_owners(object.meta(), &Vec::deserialize(owners)?)
                .await?;
        }
        Ok(self.merge_guarded(object, patch).await?)
    }

    async fn merge_guarded<K: WritableResource>(
        &self,
        object: &K,
        mut patch: Value,
    ) -> Result<K, kube::Error> {
        let key = ObjectKey::of(object);
        patch["metadata"]["resourceVersion"] = json!(object.resource_version());
        patch["metadata"]["uid"] = json!(object.uid());
        let written = self
            .api::<K>(&key.namespace)
            .patch(&key.name, &self.changes(), &Patch::Merge(&patch))
            .await?;
        self.record_write(&written);
        Ok(written)
    }

    /// Merge-patches the spec of an object and returns the result. Fails with a conflict if the
    /// spec changed since it was read. Concurrent changes to metadata and status, such as the
    /// frequent ones by core Cluster API, are not conflicts.
    pub async fn merge_spec<K: WritableResource>(
        &self,
        object: &K,
        spec: &Value,
    ) -> Result<K, ReconcileError> {
        self.patch_if_unchanged(object, "the spec", spec_patch(object, spec)?)
            .await
    }

    /// Replaces the value of an annotation and returns the result. Fails with a conflict if that
    /// value changed since it was read. Concurrent changes to anything else are not conflicts.
    pub async fn replace_annotation<K: WritableResource>(
        &self,
        object: &K,
        name: &str,
        value: &str,
    ) -> Result<K, ReconcileError> {
        let path = PointerBuf::from_tokens(["metadata", "annotations", name]);
        let patch = serde_json::from_value(json!([
            {"op": "test", "path": "/metadata/uid", "value": object.uid()},
            {"op": "test", "path": path, "value": object.annotations().get(name)},
            {"op": "replace", "path": path, "value": value},
        ]))?;
        self.patch_if_unchanged(object, &format!("annotation {name}"), patch)
            .await
    }

    /// Sends a JSON patch that tests a `part` of the object. A failed test is a conflict.
    async fn patch_if_unchanged<K: WritableResource>(
        &self,
        object: &K,
        part: &str,
        patch: json_patch::Patch,
    ) -> Result<K, ReconcileError> {
        let key = ObjectKey::of(object);
        let patch: Patch<K> = Patch::Json(patch);
        match self
            .api::<K>(&key.namespace)
            .patch(&key.name, &self.changes(), &patch)
            .await
        {
            Ok(written) => {
                self.record_write(&written);
                Ok(written)
            }
            Err(kube::Error::Api(status)) if is_failed_test(&status) => {
                let message = format!(
                    "{part} of {} {key} was changed by another client",
                    K::kind(&())
                );
                Err(ReconcileError::new(ErrorCategory::Conflict, message))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Merge-patches an object regardless of concurrent changes. Use it only for fields that no
    /// other controller writes. After a timeout, it can still arrive and undo a later write.
    pub async fn merge_unchecked<K: WritableResource>(
        &self,
        key: &ObjectKey,
        patch: &Value,
    ) -> Result<K, ReconcileError> {
        let written = self
            .api::<K>(&key.namespace)
            .patch(&key.name, &self.changes(), &Patch::Merge(patch))
            .await?;
        self.record_write(&written);
        Ok(written)
    }

    /// Deletes an object, but not a new one with the same name. An object that is deleted or being
    /// deleted is not an error.
    pub async fn delete<K: WritableResource>(&self, object: &K) -> Result<(), ReconcileError> {
        if object.meta().deletion_timestamp.is_some() {
            return Ok(());
        }
        let key = ObjectKey::of(object);
        let preconditions = Preconditions {
            uid: object.uid(),
            resource_version: None,
        };
        let parameters = DeleteParams {
            preconditions: Some(preconditions),
            ..DeleteParams::default()
        };
        match self
            .api::<K>(&key.namespace)
            .delete(&key.name, &parameters)
            .await
        {
            Ok(_) => {
                self.record_deletion(object);
                Ok(())
            }
            Err(error) if is_not_found(&error) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Parameters of patches other than applies.
    fn changes(&self) -> PatchParams {
        PatchParams {
            field_manager: Some(self.manager.to_owned()),
            ..PatchParams::default()
        }
    }

    /// Records that an object was removed, or changed on its way to that.
    fn record_deletion<K: WritableResource>(&self, read: &K) {
        let version = version_number(read.resource_version().as_deref());
        self.unobserved_writes.record::<K>(
            ObjectKey::of(read),
            ExpectedState::DeletedOrAfter(version),
            self.clock.monotonic(),
        );
    }

    fn record_write<K: WritableResource>(&self, written: &K) {
        let version = version_number(written.resource_version().as_deref());
        self.unobserved_writes.record::<K>(
            ObjectKey::of(written),
            ExpectedState::AtLeast(version),
            self.clock.monotonic(),
        );
    }
}

/// Converts a merge patch of a spec to a JSON patch. Its first operations test that UID and
/// generation are those that were read.
fn spec_patch<K: WritableResource>(
    object: &K,
    spec: &Value,
) -> Result<json_patch::Patch, ReconcileError> {
    let mut before = json!({"spec": serde_json::to_value(object)?["spec"]});
    let mut after = before.clone();
    json_patch::merge(&mut after, &json!({"spec": spec}));
    // The server may store no spec where the type has an empty one. Then the patch must add the
    // whole spec.
    if before["spec"].as_object().is_none_or(Map::is_empty) {
        before = json!({});
    }
    let read = [
        ("uid", json!(object.meta().uid)),
        ("generation", json!(object.meta().generation)),
    ];
    let tests = read
        .iter()
        .filter(|(_, value)| !value.is_null())
        .map(|(field, value)| {
            let path = PointerBuf::from_tokens(["metadata", *field]);
            PatchOperation::Test(TestOperation {
                path,
                value: value.clone(),
            })
        });
    Ok(json_patch::Patch(
        tests.chain(json_patch::diff(&before, &after).0).collect(),
    ))
}

/// Returns whether a patch was refused because one of its tests failed. The API server does not
/// report which operation failed; only the tests can, because the others match the object that was
/// read.
fn is_failed_test(status: &kube::core::Status) -> bool {
    status.code == 422
        && status.reason == "Invalid"
        && status
            .details
            .as_ref()
            .is_none_or(|details| details.causes.is_empty())
}

/// Returns the body of an apply: with API version and kind, without fields that the server sets,
/// and with the resource version of `read`.
fn apply_body<K: WritableResource>(desired: &K, read: Option<&K>) -> Result<Value, ReconcileError> {
    let mut body = serde_json::to_value(desired)?;
    body["apiVersion"] = json!(K::api_version(&()));
    body["kind"] = json!(K::kind(&()));
    if let Some(metadata) = body.get_mut("metadata").and_then(Value::as_object_mut) {
        for kept_by_server in [
            "managedFields",
            "resourceVersion",
            "creationTimestamp",
            "generation",
        ] {
            metadata.remove(kept_by_server);
        }
        if let Some(version) = read.and_then(ResourceExt::resource_version) {
            metadata.insert("resourceVersion".to_owned(), json!(version));
        }
    }
    if let Some(object) = body.as_object_mut() {
        object.remove("status");
    }
    Ok(body)
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Pod;

    use super::*;

    #[test]
    fn apply_body_has_resource_version_of_read_object() {
        let pod =
            |metadata: Value| serde_json::from_value::<Pod>(json!({"metadata": metadata})).unwrap();
        let desired = pod(
            json!({"name": "p", "resourceVersion": "6", "generation": 3, "labels": {"a": "b"}}),
        );
        let read = pod(json!({"name": "p", "resourceVersion": "7"}));
        let sent = |read| apply_body(&desired, read).unwrap()["metadata"].clone();
        assert_eq!(sent(None), json!({"name": "p", "labels": {"a": "b"}}));
        assert_eq!(
            sent(Some(&read)),
            json!({"name": "p", "labels": {"a": "b"}, "resourceVersion": "7"})
        );
    }

    #[test]
    fn spec_patch_tests_uid_and_generation() {
        let pod: Pod = serde_json::from_value(json!({
            "metadata": {
                "name": "p",
                "uid": "u",
                "generation": 3,
                "resourceVersion": "7",
                "labels": {"a": "b"},
            },
            "spec": {"nodeName": "n", "containers": []},
        }))
        .unwrap();
        let patch = spec_patch(&pod, &json!({"hostname": "h", "nodeName": null})).unwrap();
        let expected = json!([
            {"op": "test", "path": "/metadata/uid", "value": "u"},
            {"op": "test", "path": "/metadata/generation", "value": 3},
            {"op": "add", "path": "/spec/hostname", "value": "h"},
            {"op": "remove", "path": "/spec/nodeName"},
        ]);
        assert_eq!(json!(patch), expected);
    }

    #[test]
    fn spec_patch_adds_whole_spec_when_it_may_be_missing() {
        let pod: Pod = serde_json::from_value(json!({"metadata": {"name": "p"}})).unwrap();
        let patch = spec_patch(&pod, &json!({"hostname": "h"})).unwrap();
        assert_eq!(
            json!(patch),
            json!([{"op": "add", "path": "/spec", "value": {"hostname": "h"}}])
        );
    }

    #[test]
    fn distinguishes_failed_test_from_invalid_object() {
        let answer = |details: Value| -> kube::core::Status {
            let answer = json!({
                "status": "Failure",
                "code": 422,
                "reason": "Invalid",
                "message": "m",
                "details": details,
            });
            serde_json::from_value(answer).unwrap()
        };
        assert!(is_failed_test(&answer(json!({}))));
        let cause = json!({"reason": "FieldValueInvalid", "message": "m", "field": "spec.x"});
        assert!(!is_failed_test(&answer(json!({"causes": [cause]}))));
    }
}
