//! Registers the controller, and maps watch events of other objects to the control plane that they
//! affect.

use std::{sync::Arc, time::Duration};

use cluster_api::{
    labels::{CLUSTER_NAME, CONTROL_PLANE},
    owner,
    v1beta2::{Cluster, GROUP, Machine, MachineStatus},
};
use kube::ResourceExt;
use kubeadm::api::v1beta2::KubeadmConfig;
use manager::{Informer, Manager, ObjectKey, StatusDelay};
use parking_lot::Mutex;

use super::{
    ControlPlaneReconciler, Settings,
    act::{Actor, secrets::ClusterSecrets},
    observe::{BY_CLUSTER, Caches, cluster_of, control_plane_of_cluster},
    restore,
    status::delay::MAX_DELAY,
};
use crate::{
    api::names::{CONTROLLER, machine},
    external_objects::ExternalObjects,
    replacement::Replacer,
    workload::{MachineConnector, PodConnector, WorkloadWatcher},
};

/// Time within which a change of a Machine is reconciled if no step of a rollout waits for it. Each
/// reconcile reads the workload cluster and connects to its etcd.
const DETAILS_DELAY: Duration = Duration::from_secs(5);

/// Conditions of a Machine whose changes are such details. Fields and the condition `Ready` show
/// what matters of the first two.
const DETAIL_CONDITIONS: [&str; 5] = [
    "BootstrapConfigReady",
    machine::INFRASTRUCTURE,
    machine::KEEPALIVED,
    machine::NODE,
    machine::UP_TO_DATE,
];

/// Registers the controller with a manager and returns its caches.
pub(crate) fn register(
    manager: &mut Manager,
    settings: Settings,
    pods: Arc<dyn PodConnector>,
    machine_connector: Arc<dyn MachineConnector>,
) -> Caches {
    let caches = Caches {
        control_planes: manager.informer(Informer::default()),
        clusters: manager.informer(Informer::default()),
        machines: manager.informer(Informer::default().index(BY_CLUSTER, by_cluster)),
        configs: manager.informer(Informer::default().index(BY_CLUSTER, of_control_plane)),
        // Installations that replace only the image of the provider do not have the CRD.
        restores: manager.informer(
            Informer::optional().index(BY_CLUSTER, |restore| vec![cluster_of(restore).to_string()]),
        ),
        rotations: manager.informer(Informer::optional()),
    };
    let external_objects = Arc::new(ExternalObjects::new(manager.client(), manager.clock()));
    let watcher = WorkloadWatcher::default();
    let reconciler = ControlPlaneReconciler {
        caches: caches.clone(),
        actor: Actor::new(manager, Arc::clone(&external_objects), pods),
        replacer: Replacer::new(manager),
        external_objects,
        rechecks: manager.rechecks(&caches.clusters),
        status_delay: StatusDelay::new(manager.clock(), MAX_DELAY),
        extensions: manager
            .feature_gates()
            .is_enabled("InPlaceUpdates", false)
            .then(|| manager.extensions()),
        secrets: ClusterSecrets::new(manager, settings.etcd),
        workload: manager.workload(),
        machine_connector,
        watcher: watcher.clone(),
        clock: manager.clock(),
        random: manager.random(),
        events: manager.events(),
        metrics: manager.metrics(),
        grace_period: settings.grace_period,
        open_etcd: Mutex::default(),
        retained: Mutex::default(),
    };
    let Caches {
        control_planes,
        clusters,
        machines,
        configs,
        restores,
        rotations,
    } = caches.clone();
    restore::controller::register(manager, &caches);
    let scraped = caches.clone();
    manager.metrics().extend(|registry| {
        let read = move || super::metrics::read(&scraped);
        registry.register_collector(Box::new(super::metrics::ControlPlaneMetrics(read)));
    });
    let of_restore = clusters.clone();
    let of_rotation = clusters.clone();
    let all = caches.clone();
    let of_machine = caches.clone();
    let enqueuer = manager
        .controller(
            CONTROLLER,
            &control_planes,
            reconciler,
            settings.concurrency,
        )
        .watches(&clusters, map_cluster)
        .watches_within(
            &machines,
            move |old, new| map_machine(&of_machine, old, new),
            delay_of_change,
        )
        .watches(&configs, move |old, new| map_config(&caches, old, new))
        .watches(&restores, move |old, new| {
            let cluster = new
                .or(old)
                .and_then(|restore| of_restore.get(&cluster_of(restore)));
            cluster
                .as_deref()
                .and_then(control_plane_of_cluster)
                .into_iter()
                .collect()
        })
        .watches(&rotations, move |old, new| {
            let cluster = new
                .or(old)
                .and_then(|rotation| of_rotation.get(&ObjectKey::of(rotation)));
            cluster
                .as_deref()
                .and_then(control_plane_of_cluster)
                .into_iter()
                .collect()
        })
        .enqueuer();
    watcher.on_change(move |key| enqueuer.enqueue(key));
    all
}

/// Returns the value of a Machine in the index [`BY_CLUSTER`].
fn by_cluster(machine: &Machine) -> Vec<String> {
    let cluster = machine
        .labels()
        .get(CLUSTER_NAME)
        .unwrap_or(&machine.spec.cluster_name);
    vec![ObjectKey::new(machine.namespace().unwrap_or_default(), cluster).to_string()]
}

/// Returns the value of a KubeadmConfig in the index [`BY_CLUSTER`], if it was created for a
/// control plane Machine.
fn of_control_plane(config: &KubeadmConfig) -> Vec<String> {
    if !config.labels().contains_key(CONTROL_PLANE) {
        return Vec::new();
    }
    config
        .labels()
        .get(CLUSTER_NAME)
        .map(|cluster| ObjectKey::of(config).with_name(cluster).to_string())
        .into_iter()
        .collect()
}

/// Returns the control plane of a Cluster if a field changed that a decision depends on.
fn map_cluster(old: Option<&Cluster>, new: Option<&Cluster>) -> Vec<ObjectKey> {
    let Some(new) = new else { return Vec::new() };
    let matters = old.is_none_or(|old| {
        let domains = |cluster: &Cluster| {
            cluster
                .status
                .as_ref()
                .map(|status| status.failure_domains.clone())
        };
        old.spec != new.spec
            || old.metadata.generation != new.metadata.generation
            || old.is_infrastructure_provisioned() != new.is_infrastructure_provisioned()
            || domains(old) != domains(new)
            || old.metadata.annotations != new.metadata.annotations
            || old.metadata.deletion_timestamp != new.metadata.deletion_timestamp
    });
    if !matters {
        return Vec::new();
    }
    control_plane_of_cluster(new).into_iter().collect()
}

fn control_plane_of_machine(caches: &Caches, machine: &Machine) -> Option<ObjectKey> {
    let cluster = caches
        .clusters
        .get(&ObjectKey::of(machine).with_name(&machine.spec.cluster_name))?;
    control_plane_of_cluster(&cluster)
}

/// Returns the control plane of a Machine's Cluster. A worker only matters when it is gone: the
/// deletion of the control plane waits for that, and after the deletion of all Machines, its Node
/// remains.
fn map_machine(caches: &Caches, old: Option<&Machine>, new: Option<&Machine>) -> Vec<ObjectKey> {
    let is_deleting = |key: &ObjectKey| {
        caches
            .control_planes
            .get(key)
            .is_some_and(|control_plane| control_plane.metadata.deletion_timestamp.is_some())
    };
    let has_deleted_machine = || {
        let mut others = old
            .into_iter()
            .flat_map(by_cluster)
            .flat_map(|cluster| caches.machines.by_index(BY_CLUSTER, &cluster));
        others.any(|other| other.is_control_plane() && other.is_deleting())
    };
    let matters = |key: &ObjectKey| {
        concerns_control_plane(old, new)
            || new.is_none() && (is_deleting(key) || has_deleted_machine())
    };
    new.or(old)
        .and_then(|machine| control_plane_of_machine(caches, machine))
        .filter(matters)
        .into_iter()
        .collect()
}

fn delay_of_change(old: Option<&Machine>, new: Option<&Machine>) -> Option<Duration> {
    (old.map(without_details) == new.map(without_details)).then_some(DETAILS_DELAY)
}

/// Returns a Machine without the fields that appear at most in messages, and without the conditions
/// that each reconcile computes itself.
fn without_details(machine: &Machine) -> Machine {
    let mut status = MachineStatus {
        phase: None,
        deletion: None,
        ..machine.status.clone().unwrap_or_default()
    };
    status.conditions.retain(|condition| {
        !DETAIL_CONDITIONS.contains(&condition.type_.as_str())
            && !machine::HEALTH.contains(&condition.type_.as_str())
    });
    for condition in &mut status.conditions {
        condition.message.clear();
        condition.observed_generation = None;
    }
    let mut metadata = machine.metadata.clone();
    metadata.resource_version = None;
    Machine {
        metadata,
        spec: machine.spec.clone(),
        status: Some(status),
    }
}

fn concerns_control_plane(old: Option<&Machine>, new: Option<&Machine>) -> bool {
    let is_controlled = |machine: &Machine| {
        owner::controller_of(&machine.metadata)
            .is_some_and(|owner| owner.kind == "KubeadmControlPlane")
    };
    old.into_iter()
        .chain(new)
        .any(|machine| machine.is_control_plane() || is_controlled(machine))
}

/// Returns the control plane of a KubeadmConfig that arrived in the cache after its Machine had
/// become a Node. The expiry of the certificates has yet to be recorded on it, and the next event
/// may be far away. Also returns that of one which waits for its boot data, which a deleted Secret
/// can cause.
fn map_config(
    caches: &Caches,
    old: Option<&KubeadmConfig>,
    new: Option<&KubeadmConfig>,
) -> Vec<ObjectKey> {
    let machine = machine_of_new_config(old, new).and_then(|key| caches.machines.get(&key));
    let machine = machine
        .filter(|machine| machine.node_name().is_some())
        .or_else(|| waiting_machine(caches, old?, new?));
    machine
        .and_then(|machine| control_plane_of_machine(caches, &machine))
        .into_iter()
        .collect()
}

/// Returns the Machine of a KubeadmConfig that reports a new wait, although its cluster is
/// initialized.
fn waiting_machine(
    caches: &Caches,
    old: &KubeadmConfig,
    new: &KubeadmConfig,
) -> Option<Arc<Machine>> {
    if new.status.is_none() || new.status == old.status || new.is_data_secret_created() {
        return None;
    }
    let machine = caches
        .machines
        .get(&machine_of_new_config(None, Some(new))?)?;
    let cluster = caches
        .clusters
        .get(&ObjectKey::of(new).with_name(&machine.spec.cluster_name))?;
    cluster.is_control_plane_initialized().then_some(machine)
}

/// Returns the Machine of a KubeadmConfig that did not belong to a Machine before.
fn machine_of_new_config(
    old: Option<&KubeadmConfig>,
    new: Option<&KubeadmConfig>,
) -> Option<ObjectKey> {
    let machine_of = |config: &KubeadmConfig| {
        let owner = owner::of_kind(&config.metadata, GROUP, "Machine")?;
        Some(ObjectKey::of(config).with_name(&owner.name))
    };
    if old.and_then(machine_of).is_some() {
        None
    } else {
        new.and_then(machine_of)
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;
    use serde_json::{Value, json};

    use super::*;

    fn config(owner: &str) -> KubeadmConfig {
        let owner = json!({
            "apiVersion": "cluster.x-k8s.io/v1beta2",
            "kind": owner,
            "name": "m",
            "uid": "u",
        });
        let metadata = json!({"name": "c", "namespace": "ns", "ownerReferences": [owner]});
        serde_json::from_value(json!({"metadata": metadata, "spec": {}})).unwrap()
    }

    fn cluster(spec: &Value, conditions: &Value) -> Cluster {
        let metadata = json!({"name": "c", "namespace": "ns"});
        serde_json::from_value(
            json!({"metadata": metadata, "spec": spec, "status": {"conditions": conditions}}),
        )
        .unwrap()
    }

    #[test]
    fn finds_the_machine_of_a_new_kubeadm_config_only() {
        let of_machine = config("Machine");
        let of_other = config("KubeadmControlPlane");
        let machine = Some(ObjectKey::new("ns", "m"));
        assert_eq!(machine_of_new_config(None, Some(&of_machine)), machine);
        assert_eq!(
            machine_of_new_config(Some(&of_other), Some(&of_machine)),
            machine,
            "the Machine became its owner later"
        );
        assert_eq!(
            machine_of_new_config(Some(&of_machine), Some(&of_machine)),
            None
        );
        assert_eq!(machine_of_new_config(None, Some(&of_other)), None);
        assert_eq!(machine_of_new_config(Some(&of_machine), None), None);
    }

    #[test]
    fn maps_only_relevant_changes_of_a_cluster() {
        let reference = json!({
            "apiGroup": "controlplane.cluster.x-k8s.io",
            "kind": "KubeadmControlPlane",
            "name": "cp",
        });
        let before = cluster(&json!({"controlPlaneRef": reference}), &json!([]));
        let condition = json!([{
            "type": "Available",
            "status": "True",
            "reason": "Available",
            "message": "",
            "lastTransitionTime": "2026-01-01T00:00:00Z",
        }]);
        let with_condition = cluster(&json!({"controlPlaneRef": reference}), &condition);
        let paused = cluster(
            &json!({"controlPlaneRef": reference, "paused": true}),
            &json!([]),
        );
        let other = json!({"apiGroup": "example.com", "kind": "OtherControlPlane", "name": "cp"});
        let control_plane = [ObjectKey::new("ns", "cp")];
        assert_eq!(map_cluster(None, Some(&before)), control_plane);
        assert_eq!(map_cluster(Some(&before), Some(&paused)), control_plane);
        assert_eq!(
            map_cluster(Some(&before), Some(&with_condition)),
            [],
            "only a condition changed"
        );
        assert_eq!(
            map_cluster(
                None,
                Some(&cluster(&json!({"controlPlaneRef": other}), &json!([])))
            ),
            []
        );
        assert_eq!(map_cluster(Some(&before), None), []);
    }

    #[rstest]
    #[case::message("Deleting", "message", true)]
    #[case::stage_of_deletion("Deleting", "reason", false)]
    #[case::readiness("Ready", "status", false)]
    #[case::remediation(machine::OWNER_REMEDIATED, "status", false)]
    #[case::own_write(machine::ETCD_MEMBER, "status", true)]
    fn recognizes_details_of_a_machine(
        #[case] type_: &str,
        #[case] field: &str,
        #[case] is_detail: bool,
    ) {
        let with = |value: &str| {
            let mut condition =
                json!({"type": type_, "lastTransitionTime": "2026-01-01T00:00:00Z"});
            condition[field] = json!(value);
            let mut machine = Machine::new("m", cluster_api::v1beta2::MachineSpec::default());
            machine.metadata.resource_version = Some(value.to_owned());
            machine.status = serde_json::from_value(json!({"conditions": [condition]})).unwrap();
            without_details(&machine)
        };
        assert_eq!(with("True") == with("False"), is_detail);
    }

    #[test]
    fn ignores_changes_of_workers() {
        let mut machine = Machine::new("m", cluster_api::v1beta2::MachineSpec::default());
        assert!(!concerns_control_plane(Some(&machine), Some(&machine)));
        machine
            .labels_mut()
            .insert(CONTROL_PLANE.to_owned(), String::new());
        assert!(concerns_control_plane(None, Some(&machine)));
    }
}
