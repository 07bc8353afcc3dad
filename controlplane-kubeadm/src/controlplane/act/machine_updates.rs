//! Updates existing Machines and their bootstrap and infrastructure objects in place.

use std::hash::{DefaultHasher, Hash, Hasher};

use cluster_api::v1beta2::{ContractReference, Machine, MachineDeletionSpec, MachineTaint};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;
use manager::{ObjectKey, ReconcileError, fault};
use serde_json::{Value, json};

use super::{
    super::{desired_state::DesiredState, objects, observe::ManagementState},
    Actor, config_reference, managed_fields,
};
use crate::api::names::{CONTROLLER, METADATA_MANAGER, machine};

impl Actor {
    /// Updates the fields of Machines and their objects that can change in place.
    pub async fn sync_machines(&self, observed: &ManagementState) -> Result<(), ReconcileError> {
        for machine in &observed.machines {
            if machine.is_deleting() {
                self.sync_deleting_machine(&observed.desired, machine)
                    .await?;
                continue;
            }
            if let Some(uid) = machine
                .uid()
                .filter(|uid| self.without_v1beta1.get(uid).is_none())
            {
                self.remove_v1beta1_conditions(machine, &machine::HEALTH)
                    .await?;
                self.without_v1beta1.insert(uid, ());
            }
            self.sync_machine(observed, machine).await?;
            self.sync_metadata(observed, machine).await?;
        }
        Ok(())
    }

    /// Applies the desired fields to a Machine, unless it has them.
    async fn sync_machine(
        &self,
        observed: &ManagementState,
        machine: &Machine,
    ) -> Result<(), ReconcileError> {
        let uid = machine.uid().unwrap_or_default();
        let control_plane = &observed.control_plane.metadata;
        let versions = digest(&(
            &machine.metadata.resource_version,
            &control_plane.uid,
            control_plane.generation,
            // They also depend on whether core accepts them.
            observed.desired.taints.len(),
        ));
        if self.in_sync.get(&uid) == Some(versions) {
            self.metrics.record_apply(CONTROLLER, "Machine", false);
            return Ok(());
        }
        let desired = objects::updated_machine(&observed.desired, machine);
        let body = json!(desired);
        // The status is most of a Machine, and no part of the apply.
        let current = json!({"metadata": machine.metadata, "spec": machine.spec});
        if self.needs_apply(machine.uid(), &body, &current) {
            fault::around("sync-machine", self.writer.apply(&desired, Some(machine))).await?;
            self.record_applied(machine.uid(), &body);
        } else {
            self.in_sync.insert(uid, versions);
        }
        Ok(())
    }

    /// Updates only the fields that the deletion of the Machine depends on.
    async fn sync_deleting_machine(
        &self,
        desired: &DesiredState,
        machine: &Machine,
    ) -> Result<(), ReconcileError> {
        let deletion = objects::deletion_timeouts(desired);
        if machine.spec.deletion.as_ref() == Some(&deletion)
            && machine.spec.taints == desired.taints
        {
            return Ok(());
        }
        let patch = deletion_patch(&deletion, &desired.taints);
        fault::around("sync-machine", self.writer.merge(machine, patch))
            .await
            .map(drop)
    }

    /// Updates labels and annotations of a Machine's KubeadmConfig and infrastructure object.
    async fn sync_metadata(
        &self,
        observed: &ManagementState,
        machine: &Machine,
    ) -> Result<(), ReconcileError> {
        let name = machine.name_any();
        let config = machine
            .spec
            .bootstrap
            .config_ref
            .as_ref()
            .map(|config| config.name.as_str());
        let config = config_reference(config.unwrap_or_default());
        let parts = [
            (
                config,
                observed.configs.get(&name).map(|config| &config.metadata),
            ),
            (
                machine.spec.infrastructure_ref.clone(),
                observed
                    .infrastructure
                    .get(&name)
                    .map(|metadata| &**metadata),
            ),
        ];
        for (reference, metadata) in parts {
            let Some(metadata) = metadata else { continue };
            let body = self
                .metadata_body(&reference, &observed.desired, metadata)
                .await?;
            if self.needs_apply(metadata.uid.clone(), &body, &json!({"metadata": metadata})) {
                self.update_metadata(&reference, &observed.desired, &body)
                    .await?;
            }
        }
        Ok(())
    }

    /// Updates labels and annotations of an object to those of `body`. After a restart it is
    /// unknown what was applied last; the managed fields then show whether the object has to
    /// change.
    async fn update_metadata(
        &self,
        reference: &ContractReference,
        desired: &DesiredState,
        body: &Value,
    ) -> Result<(), ReconcileError> {
        let Some(live) = self
            .external_objects
            .live_metadata(reference, &desired.namespace)
            .await?
        else {
            return Ok(());
        };
        let all = ["labels", "annotations"].map(|field| (field, body["metadata"][field].clone()));
        let has_metadata = has_all_fields(
            &json!({"metadata": live}),
            &json!({"metadata": Value::from_iter(all)}),
        );
        if has_metadata && managed_fields::owns_only(&live, body) {
            self.record_applied(live.uid, body);
            return Ok(());
        }
        let live = self
            .transfer_metadata(reference, desired, live, body)
            .await?;
        fault::around(
            "sync-metadata",
            self.apply_metadata(reference, desired, &live, body),
        )
        .await
    }

    /// Gives the labels and annotations that may change a field manager of their own, unless they
    /// have it.
    pub(super) async fn hand_over_metadata(
        &self,
        reference: &ContractReference,
        desired: &DesiredState,
    ) -> Result<(), ReconcileError> {
        let Some(live) = self
            .external_objects
            .live_metadata(reference, &desired.namespace)
            .await?
        else {
            return Ok(());
        };
        let body = self.metadata_body(reference, desired, &live).await?;
        self.transfer_metadata(reference, desired, live, &body)
            .await
            .map(drop)
    }

    async fn transfer_metadata(
        &self,
        reference: &ContractReference,
        desired: &DesiredState,
        live: ObjectMeta,
        body: &Value,
    ) -> Result<ObjectMeta, ReconcileError> {
        let fields = managed_fields::transfer_metadata(&live)
            .or_else(|| managed_fields::rebuild(&live, body));
        let Some(fields) = fields else {
            return Ok(live);
        };
        let write = self.external_objects.replace_managed_fields(
            reference,
            &desired.namespace,
            &live,
            &fields,
        );
        fault::around("hand-over-metadata", write).await
    }

    /// Whether an apply would change the object: a desired field is missing or different, or the
    /// last apply had other fields.
    fn needs_apply(&self, uid: Option<String>, desired: &Value, current: &Value) -> bool {
        let applied = uid.and_then(|uid| self.applied.get(&uid));
        let is_needed = applied != Some(digest(desired)) || !has_all_fields(current, desired);
        self.metrics.record_apply(
            CONTROLLER,
            desired["kind"].as_str().unwrap_or_default(),
            is_needed,
        );
        is_needed
    }

    /// Remembers the body of a successful apply.
    pub(super) fn record_applied(&self, uid: Option<String>, body: &Value) {
        if let Some(uid) = uid {
            self.applied.insert(uid, digest(body));
        }
    }

    /// Applies the labels and annotations that may change, built by [`Actor::metadata_body`]. Fails
    /// if the object changed since it was read.
    pub(super) async fn apply_metadata(
        &self,
        reference: &ContractReference,
        desired: &DesiredState,
        read: &ObjectMeta,
        body: &Value,
    ) -> Result<(), ReconcileError> {
        let key = ObjectKey::new(&desired.namespace, &reference.name);
        let mut guarded = body.clone();
        guarded["metadata"]["resourceVersion"] = json!(read.resource_version);
        self.external_objects
            .apply(reference, &key, &guarded, METADATA_MANAGER)
            .await?;
        self.record_applied(read.uid.clone(), body);
        Ok(())
    }

    /// Returns the labels and annotations to apply to an object.
    pub(super) async fn metadata_body(
        &self,
        reference: &ContractReference,
        desired: &DesiredState,
        metadata: &ObjectMeta,
    ) -> Result<Value, ReconcileError> {
        let resource = self
            .external_objects
            .resource(&reference.api_group, &reference.kind)
            .await?;
        Ok(objects::mutable_metadata(
            desired,
            metadata,
            &resource.api_version,
            &reference.kind,
        ))
    }
}

/// Returns a merge patch in which `null` removes what is not set. The API server refuses an empty
/// list of taints.
fn deletion_patch(deletion: &MachineDeletionSpec, taints: &[MachineTaint]) -> Value {
    let deletion = json!({
        "nodeDrainTimeoutSeconds": deletion.node_drain_timeout_seconds,
        "nodeVolumeDetachTimeoutSeconds": deletion.node_volume_detach_timeout_seconds,
        "nodeDeletionTimeoutSeconds": deletion.node_deletion_timeout_seconds,
    });
    json!({"spec": {"deletion": deletion, "taints": (!taints.is_empty()).then_some(taints)}})
}

/// Returns a digest. JSON maps are sorted, so equal objects have equal digests within a process.
fn digest(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Whether the API server omits the value when it stores an object.
fn is_empty_value(value: &Value) -> bool {
    let is_empty_object = value.as_object().is_some_and(serde_json::Map::is_empty);
    value.is_null() || is_empty_object || value.as_array().is_some_and(Vec::is_empty)
}

/// Whether `whole` has every field of `part`. Additional fields are ignored.
fn has_all_fields(whole: &Value, part: &Value) -> bool {
    match (whole, part) {
        (Value::Object(whole), Value::Object(part)) => {
            part.iter().all(|(name, value)| match whole.get(name) {
                Some(present) => has_all_fields(present, value),
                None => is_empty_value(value) || name == "apiVersion" || name == "kind",
            })
        }
        (Value::Array(whole), Value::Array(part)) => part
            .iter()
            .all(|desired| whole.iter().any(|present| has_all_fields(present, desired))),
        (whole, part) => whole == part,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removes_unset_taints_and_timeouts_from_a_deleted_machine() {
        let deletion = MachineDeletionSpec {
            node_drain_timeout_seconds: Some(1),
            ..MachineDeletionSpec::default()
        };
        let spec = &deletion_patch(&deletion, &[])["spec"];
        assert_eq!(spec.get("taints"), Some(&Value::Null));
        assert_eq!(
            spec["deletion"].get("nodeVolumeDetachTimeoutSeconds"),
            Some(&Value::Null)
        );
        assert_eq!(spec["deletion"]["nodeDrainTimeoutSeconds"], 1);
    }

    #[test]
    fn compares_the_fields_of_an_object() {
        let current = json!({
            "metadata": {"labels": {"a": "1", "b": "2"}},
            "spec": {"list": [{"x": 1, "y": 2}]},
        });
        assert!(has_all_fields(
            &current,
            &json!({"metadata": {"labels": {"a": "1"}, "annotations": {}}, "kind": "K"})
        ));
        assert!(has_all_fields(
            &current,
            &json!({"spec": {"list": [{"x": 1}]}})
        ));
        assert!(!has_all_fields(
            &current,
            &json!({"metadata": {"labels": {"c": ""}}})
        ));
        assert!(!has_all_fields(
            &current,
            &json!({"spec": {"list": [{"x": 2}]}})
        ));
    }
}
