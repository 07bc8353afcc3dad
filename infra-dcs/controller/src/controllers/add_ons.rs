//! Lets core Cluster API apply an add-on again when a Cluster selects it for the second time.
//!
//! Core records each `ClusterResourceSet` that it has applied in the binding of the Cluster, and
//! keeps that record when the Cluster no longer selects the set. This controller drops it. Sets and
//! bindings are not watched: they are read when the labels of a Cluster change.

use std::collections::BTreeMap;

use cluster_api::{paused, v1beta2::Cluster};
use dcs_api::add_ons;
use kube::{
    Api, ResourceExt,
    api::{ApiResource, DynamicObject, GroupVersionKind, Patch, PatchParams},
};
use manager::{
    Manager, ObjectKey, Outcome, ReconcileError, Reconciler, Writer,
    bounded_cache::{BoundedCache, MAX_OBJECTS},
    fault,
};
use serde_json::{Value, json};

use crate::caches::Caches;

/// Names of all effects of this controller, for crash tests.
pub const EFFECTS: &[&str] = &["cluster-forget-add-ons"];

type Labels = BTreeMap<String, String>;

struct AddOnReconciler {
    caches: Caches,
    writer: Writer,
    /// The labels with which the binding of each Cluster was last compared.
    compared: BoundedCache<ObjectKey, Labels>,
}

/// Adds the controller to the manager.
pub fn register(manager: &mut Manager, caches: &Caches, workers: usize) {
    let reconciler = AddOnReconciler {
        caches: caches.clone(),
        writer: manager.writer(),
        compared: BoundedCache::new(MAX_OBJECTS),
    };
    manager.controller("dcscluster-add-ons", &caches.clusters, reconciler, workers);
}

impl Reconciler for AddOnReconciler {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Outcome, ReconcileError> {
        let Some(cluster) = self.caches.clusters.get(key) else {
            self.compared.remove(key);
            return Ok(Outcome::AwaitChange);
        };
        // Only the class has add-ons that labels can select and deselect.
        let is_managed = cluster.spec.topology.is_some()
            && self.caches.infra_of_cluster(&cluster).is_some()
            && cluster.metadata.deletion_timestamp.is_none()
            && !paused::is_paused(Some(&cluster), &cluster.metadata);
        if is_managed && self.compared.get(key).as_ref() != Some(cluster.labels()) {
            self.forget_deselected(key, &cluster).await?;
            self.compared.insert(key.clone(), cluster.labels().clone());
        }
        Ok(Outcome::AwaitChange)
    }
}

impl AddOnReconciler {
    fn api(&self, namespace: &str, kind: &str) -> Api<DynamicObject> {
        let kind = GroupVersionKind::gvk("addons.cluster.x-k8s.io", "v1beta2", kind);
        let resource = ApiResource::from_gvk(&kind);
        Api::namespaced_with(self.writer.client().clone(), namespace, &resource)
    }

    /// The list stays untyped, because the patch replaces it, and must keep the fields of a later
    /// core.
    async fn forget_deselected(
        &self,
        key: &ObjectKey,
        cluster: &Cluster,
    ) -> Result<(), ReconcileError> {
        let bindings = self.api(&key.namespace, "ClusterResourceSetBinding");
        let Some(binding) = bindings.get_opt(&key.name).await? else {
            return Ok(());
        };
        let sets = self.api(&key.namespace, "ClusterResourceSet");
        let records = binding.data["spec"]["bindings"].as_array();
        let mut applied = Vec::new();
        for record in records.into_iter().flatten() {
            let name = record["clusterResourceSetName"].as_str();
            let set = sets.get_opt(name.unwrap_or_default()).await?;
            let spec = set.map(|mut set| set.data["spec"].take());
            applied.push((record, spec.unwrap_or_default()));
        }
        let kept = kept_records(cluster.labels(), &applied);
        if kept.len() < applied.len() {
            let patch = Patch::Merge(json!({
                "metadata": {"resourceVersion": binding.metadata.resource_version},
                "spec": {"bindings": kept},
            }));
            let parameters = PatchParams::default();
            let write = bindings.patch(&key.name, &parameters, &patch);
            fault::around("cluster-forget-add-ons", write).await?;
        }
        Ok(())
    }
}

/// Returns the records to keep. Each comes with the spec of its set, which is null if that set does
/// not exist.
fn kept_records<'a>(labels: &Labels, applied: &[(&'a Value, Value)]) -> Vec<&'a Value> {
    let is_dropped = |set: &Value| {
        let is_add_on = add_ons::ALL.iter().any(|known| known.is_installed_by(set));
        is_add_on && add_ons::selects(set, labels) == Some(false)
    };
    let kept = applied.iter().filter(|(_, set)| !is_dropped(set));
    kept.map(|(record, _)| *record).collect()
}

#[cfg(test)]
mod tests {
    use dcs_api::add_ons::FLANNEL;

    use super::*;

    #[test]
    fn drops_only_the_records_of_deselected_add_ons() {
        let flannel =
            |version: &str| json!({FLANNEL.label(): "flannel", FLANNEL.version_label(): version});
        let set = |labels: Value| json!({"clusterSelector": {"matchLabels": labels}});
        let names = ["selected", "earlier", "of a user", "deleted"].map(Value::from);
        let sets = [
            set(flannel("v2")),
            set(flannel("v1")),
            set(json!({"team": "blue"})),
            Value::Null,
        ];
        let applied: Vec<_> = names.iter().zip(sets).collect();
        let labels = serde_json::from_value(flannel("v2")).unwrap();
        let kept = kept_records(&labels, &applied);
        assert_eq!(kept, ["selected", "of a user", "deleted"]);
    }
}
