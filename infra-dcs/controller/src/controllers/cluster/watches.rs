//! Adds the controller to the manager, and maps changes of other objects to `DCSCluster`s.

use cluster_api::labels;
use k8s_openapi::api::core::v1::Namespace;
use kube::ResourceExt;
use manager::{Enqueuer, Manager, ObjectKey};

use super::{ClusterReconciler, rule};
use crate::{
    api::{DCSCluster, DCSClusterIdentity, DCSIpHostnamePool, DCSMachine},
    caches::Caches,
    controllers::{disks, infra::map_cluster},
    site::FairReconciler,
};

/// Adds the controller to the manager.
pub fn register(
    manager: &mut Manager,
    caches: &Caches,
    reconciler: ClusterReconciler,
    workers: usize,
) -> Enqueuer {
    let known = caches.clone();
    let site_of = move |key: &ObjectKey| {
        known
            .infras
            .get(key)
            .map(|infra| known.site_of_infra(&infra))
    };
    FairReconciler::new("dcscluster", reconciler, workers, site_of)
        .register(manager, &caches.infras)
        .watches(&caches.clusters, map_cluster)
        .watches(&caches.identities.objects, caches.mapping(map_identity))
        .watches(&caches.identities.namespaces, caches.mapping(map_namespace))
        .watches(&caches.machines, caches.mapping(map_machine))
        .watches(&caches.pools, caches.mapping(map_pool))
        .enqueuer()
}

/// Maps an identity to the `DCSCluster`s that name it when it was created, changed or deleted.
fn map_identity(
    caches: &Caches,
    old: Option<&DCSClusterIdentity>,
    new: Option<&DCSClusterIdentity>,
) -> Vec<ObjectKey> {
    let facts = |identity: &DCSClusterIdentity| {
        (
            identity.spec.clone(),
            identity.metadata.deletion_timestamp.is_some(),
        )
    };
    if old.map(facts) == new.map(facts) {
        return Vec::new();
    }
    let Some(identity) = new.or(old) else {
        return Vec::new();
    };
    caches
        .infras_of_identity(&identity.name_any())
        .iter()
        .map(|infra| ObjectKey::of(&**infra))
        .collect()
}

/// Maps a namespace to its `DCSCluster`s with an identity when its labels have changed.
fn map_namespace(
    caches: &Caches,
    old: Option<&Namespace>,
    new: Option<&Namespace>,
) -> Vec<ObjectKey> {
    let Some(namespace) = new.filter(|new| old.is_none_or(|old| old.labels() != new.labels()))
    else {
        return Vec::new();
    };
    caches
        .infras_with_identity_in(&namespace.name_any())
        .iter()
        .map(|infra| ObjectKey::of(&**infra))
        .collect()
}

/// Maps a machine to its `DCSCluster` when the members of a DRS rule may have changed.
fn map_machine(
    caches: &Caches,
    old: Option<&DCSMachine>,
    new: Option<&DCSMachine>,
) -> Vec<ObjectKey> {
    let facts = |machine: &DCSMachine| {
        (
            rule::role(machine),
            machine.metadata.deletion_timestamp.is_some(),
        )
    };
    if old.map(facts) == new.map(facts) {
        return Vec::new();
    }
    let Some(machine) = new.or(old) else {
        return Vec::new();
    };
    let Some(cluster) = machine.labels().get(labels::CLUSTER_NAME) else {
        return Vec::new();
    };
    let infras = caches.infras_labeled(&ObjectKey::of(machine).with_name(cluster));
    infras.iter().map(|infra| ObjectKey::of(&**infra)).collect()
}

/// Maps a pool to the `DCSCluster`s whose deletion may have waited for the last of their volumes in
/// it.
fn map_pool(
    caches: &Caches,
    old: Option<&DCSIpHostnamePool>,
    new: Option<&DCSIpHostnamePool>,
) -> Vec<ObjectKey> {
    let mut infras = caches.deleting_infras();
    infras.retain(|infra| has_lost_volumes(infra, old, new));
    infras.iter().map(|infra| ObjectKey::of(&**infra)).collect()
}

/// Returns whether a pool has no volumes of a cluster anymore.
fn has_lost_volumes(
    infra: &DCSCluster,
    old: Option<&DCSIpHostnamePool>,
    new: Option<&DCSIpHostnamePool>,
) -> bool {
    let has_volumes =
        |pool: Option<&DCSIpHostnamePool>| !disks::pools_with_volumes_of(pool, infra).is_empty();
    has_volumes(old) && !has_volumes(new)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        api::{DCSClusterSpec, DCSIpHostnamePoolSpec},
        records::disks::{self, DiskKey, DiskRecord},
    };

    #[test]
    fn enqueues_cluster_when_its_last_volume_in_a_pool_is_deleted() {
        let infra = DCSCluster::new("c", DCSClusterSpec::default());
        let pool = |clusters: &[&str]| {
            let disks = clusters.iter().zip(0..).map(|(cluster, slot)| {
                (
                    DiskKey::new("10.0.0.1", slot),
                    DiskRecord {
                        cluster: (*cluster).to_owned(),
                        ..DiskRecord::default()
                    },
                )
            });
            let mut pool = DCSIpHostnamePool::new("workers", DCSIpHostnamePoolSpec::default());
            let disks = disks::to_annotation(&disks.collect());
            pool.annotations_mut()
                .extend(disks.map(|disks| (disks::ANNOTATION.to_owned(), disks)));
            pool
        };
        let two = pool(&["c", "c"]);
        let one = pool(&["c", "d"]);
        let none = pool(&["d"]);
        assert!(
            has_lost_volumes(&infra, Some(&one), Some(&none))
                && has_lost_volumes(&infra, Some(&one), None)
        );
        assert!(
            !has_lost_volumes(&infra, Some(&two), Some(&one)),
            "one volume remains"
        );
        assert!(
            !has_lost_volumes(&infra, Some(&none), Some(&none))
                && !has_lost_volumes(&infra, None, Some(&one))
        );
    }
}
