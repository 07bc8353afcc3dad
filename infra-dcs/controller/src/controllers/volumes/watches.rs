//! Adds the controller to the manager, and maps changes of machines to their `DCSCluster`.

use cluster_api::v1beta2::Machine;
use kube::Resource;
use manager::{Manager, ObjectKey};

use super::VolumeReconciler;
use crate::{
    api::DCSMachine, caches::Caches, controllers::infra::map_cluster, site::FairReconciler,
};

/// Adds the controller to the manager.
pub fn register(
    manager: &mut Manager,
    caches: &Caches,
    reconciler: VolumeReconciler,
    workers: usize,
) {
    let known = caches.clone();
    let site_of = move |key: &ObjectKey| {
        let infra = known
            .infras
            .get(key)
            .filter(|infra| infra.spec.volumes.is_some())?;
        Some(known.site_of_infra(&infra))
    };
    let of_connections = reconciler.enqueuer.clone();
    let enqueuer = FairReconciler::new("dcsvolumes", reconciler, workers, site_of)
        .register(manager, &caches.infras)
        .watches(&caches.clusters, map_cluster)
        .watches(&caches.owners, caches.mapping(with_volumes::<Machine>))
        .watches(&caches.machines, caches.mapping(with_volumes::<DCSMachine>))
        .enqueuer();
    of_connections.set(move |key| enqueuer.enqueue(key));
}

fn with_volumes<K: Resource<DynamicType = ()>>(
    caches: &Caches,
    old: Option<&K>,
    new: Option<&K>,
) -> Vec<ObjectKey> {
    let infra = new.or(old).and_then(|object| caches.infra_of(object));
    let served = infra.filter(|infra| infra.spec.volumes.is_some());
    served.iter().map(|infra| ObjectKey::of(&**infra)).collect()
}
