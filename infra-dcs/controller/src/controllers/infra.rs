//! What the two controllers of a `DCSCluster` share: that of its site, and that of its Secrets.

use cluster_api::{labels, v1beta2::Cluster};
use kube::ResourceExt;
use manager::ObjectKey;

use crate::api::DCSCluster;

/// Maps a Cluster to its `DCSCluster` when it first refers to it, or was paused, resumed or deleted.
/// A Cluster of a class gets the reference after its creation, and a cache that lags shows it later
/// than the `DCSCluster`.
pub fn map_cluster(old: Option<&Cluster>, new: Option<&Cluster>) -> Vec<ObjectKey> {
    let facts = |cluster: &Cluster| {
        (
            cluster.spec.infrastructure_ref.clone(),
            cluster.spec.paused,
            cluster.metadata.deletion_timestamp.is_some(),
        )
    };
    if let (Some(old), Some(new)) = (old, new)
        && facts(old) == facts(new)
    {
        return Vec::new();
    }
    let Some(cluster) = new.or(old) else {
        return Vec::new();
    };
    let reference = cluster
        .spec
        .infrastructure_ref
        .as_ref()
        .filter(|reference| reference.kind == "DCSCluster");
    reference
        .map(|reference| ObjectKey::of(cluster).with_name(&reference.name))
        .into_iter()
        .collect()
}

/// Returns whether another system manages the infrastructure. Such objects are not reconciled,
/// except for their deletion: the provider may have created objects at the site before.
pub fn is_external(infra: &DCSCluster) -> bool {
    infra.metadata.deletion_timestamp.is_none()
        && infra.annotations().contains_key(labels::MANAGED_BY)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn cluster(spec: &Value) -> Cluster {
        let metadata = json!({"namespace": "ns", "name": "c"});
        serde_json::from_value(json!({"metadata": metadata, "spec": spec})).unwrap()
    }

    #[test]
    fn enqueues_infrastructure_when_a_cluster_of_a_class_first_refers_to_it() {
        let created = cluster(&json!({}));
        let reference = json!({"apiGroup": "infrastructure.cluster.x-k8s.io", "kind": "DCSCluster", "name": "i"});
        let referring = cluster(&json!({"infrastructureRef": reference}));
        assert_eq!(map_cluster(None, Some(&created)), []);
        assert_eq!(
            map_cluster(Some(&created), Some(&referring)),
            [ObjectKey::new("ns", "i")]
        );
        assert_eq!(map_cluster(Some(&referring), Some(&referring)), []);
    }
}
