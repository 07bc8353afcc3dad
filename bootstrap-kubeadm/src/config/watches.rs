//! Events that trigger a reconcile of a `KubeadmConfig`.

use cluster_api::{
    labels::CONTROL_PLANE,
    v1beta2::{Cluster, Machine, MachinePool, MachineSpec, MachineStatus},
};
use kube::ResourceExt;
use kubeadm::api::v1beta2;
use manager::{Informer, Manager, ObjectKey};

use super::{
    ConfigReconciler, Settings,
    act::Actor,
    observe::{Caches, Owner},
};

/// Index of machines and machine pools by cluster, as `namespace/name`.
const BY_CLUSTER: &str = "cluster";

/// Registers the controller with a manager.
pub fn register(manager: &mut Manager, settings: Settings, concurrency: usize) {
    let pools = manager.feature_gates().is_enabled("MachinePool", true);
    let caches = Caches {
        configs: manager.informer(Informer::default()),
        clusters: manager.informer(Informer::default()),
        machines: manager.informer(
            Informer::default()
                .index(BY_CLUSTER, by_cluster)
                .trimmed(trim_machine),
        ),
        pools: pools
            .then(|| manager.informer(Informer::default().index(BY_CLUSTER, pool_by_cluster))),
    };
    let rechecks = manager.rechecks(&caches.clusters);
    let reconciler = ConfigReconciler {
        caches: caches.clone(),
        actor: Actor::new(manager, settings),
        rechecks,
    };
    let Caches {
        configs,
        clusters,
        machines,
        pools,
    } = caches.clone();
    let controller = manager
        .controller("kubeadmconfig", &configs, reconciler, concurrency)
        .watches(&machines, map_machine_to_config)
        .watches(&clusters, move |old, new| {
            map_cluster_to_configs(&caches, old, new)
        });
    if let Some(pools) = &pools {
        controller.watches(pools, map_machine_pool_to_config);
    }
}

/// Keeps what [`Owner::from_machine`] reads of the status, labels and annotations of a machine. Its
/// conditions take most of its memory.
fn trim_machine(machine: &mut Machine) {
    machine.status = machine.status.take().map(
        |MachineStatus {
             initialization,
             node_ref,
             ..
         }| MachineStatus {
            initialization,
            node_ref,
            ..MachineStatus::default()
        },
    );
    machine.metadata.annotations = None;
    machine.metadata.labels = machine
        .is_control_plane()
        .then(|| [(CONTROL_PLANE.to_owned(), String::new())].into());
}

/// Returns the index values of a machine: its cluster.
fn by_cluster(machine: &Machine) -> Vec<String> {
    vec![format!(
        "{}/{}",
        machine.namespace().unwrap_or_default(),
        machine.spec.cluster_name
    )]
}

/// Returns the index values of a machine pool: its cluster.
fn pool_by_cluster(pool: &MachinePool) -> Vec<String> {
    vec![format!(
        "{}/{}",
        pool.namespace().unwrap_or_default(),
        pool.spec.cluster_name
    )]
}

/// Returns the `KubeadmConfig` that a machine refers to.
fn config_of(machine: &Machine) -> Option<ObjectKey> {
    key_of(machine.namespace(), &machine.spec)
}

/// Returns the `KubeadmConfig` that a machine pool refers to.
fn config_of_pool(pool: &MachinePool) -> Option<ObjectKey> {
    key_of(pool.namespace(), &pool.spec.template.spec)
}

fn key_of(namespace: Option<String>, spec: &MachineSpec) -> Option<ObjectKey> {
    let reference = spec.bootstrap.config_ref.as_ref()?;
    let is_kubeadm_config =
        reference.api_group == v1beta2::GROUP && reference.kind == "KubeadmConfig";
    is_kubeadm_config.then(|| ObjectKey::new(namespace.unwrap_or_default(), &reference.name))
}

/// Maps a change of a Machine to its config. Most status updates are filtered out, as they do not
/// affect the config.
fn map_machine_to_config(old: Option<&Machine>, new: Option<&Machine>) -> Vec<ObjectKey> {
    map_owner_to_config(
        old.map(|old| (config_of(old), Owner::from_machine(old))),
        new.map(|new| (config_of(new), Owner::from_machine(new))),
    )
}

/// Maps a change of a `MachinePool` to its config.
fn map_machine_pool_to_config(
    old: Option<&MachinePool>,
    new: Option<&MachinePool>,
) -> Vec<ObjectKey> {
    map_owner_to_config(
        old.map(|old| (config_of_pool(old), Owner::from_machine_pool(old))),
        new.map(|new| (config_of_pool(new), Owner::from_machine_pool(new))),
    )
}

fn map_owner_to_config(
    old: Option<(Option<ObjectKey>, Owner)>,
    new: Option<(Option<ObjectKey>, Owner)>,
) -> Vec<ObjectKey> {
    if old == new {
        return Vec::new();
    }
    new.or(old)
        .and_then(|(config, _)| config)
        .into_iter()
        .collect()
}

/// Maps a change of a Cluster to its configs, if it affects them.
fn map_cluster_to_configs(
    caches: &Caches,
    old: Option<&Cluster>,
    new: Option<&Cluster>,
) -> Vec<ObjectKey> {
    let facts = |cluster: &Cluster| {
        (
            cluster.is_infrastructure_provisioned(),
            cluster_api::conditions::is_true(cluster.conditions(), "ControlPlaneInitialized"),
            cluster.is_control_plane_initialized(),
            cluster.metadata.generation,
        )
    };
    let Some(cluster) = new else {
        return Vec::new();
    };
    if old.is_some_and(|old| facts(old) == facts(cluster)) {
        return Vec::new();
    }
    let key = ObjectKey::of(cluster).to_string();
    let machines = caches.machines.by_index(BY_CLUSTER, &key);
    let pools = caches
        .pools
        .as_ref()
        .map(|pools| pools.by_index(BY_CLUSTER, &key))
        .unwrap_or_default();
    let of_machines = machines.iter().filter_map(|machine| config_of(machine));
    of_machines
        .chain(pools.iter().filter_map(|pool| config_of_pool(pool)))
        .collect()
}

#[cfg(test)]
mod tests;
