//! The controllers of core Cluster API for one `MachineDeployment` with a surge of one: its
//! `MachineSets`, their preflight checks, and the topology that owns its `rollout.after`.

use std::{sync::Arc, time::Duration};

use cluster_api::labels::{CLUSTER_NAME, DEPLOYMENT_NAME, MACHINE_FINALIZER};
use jiff::Timestamp;
use manager::clock::Clock;
use serde_json::{Value, json};

use super::Model;
use crate::{
    kinds::{CLUSTER, DEPLOYMENT, KUBEADM_CONFIG, KUBEADM_CONTROL_PLANE, MACHINE, SIM_MACHINE},
    store::{Store, flag, is_deleting, is_true, text},
};

/// Annotation of the Cluster that stands for `rollout.after` of the workers in its topology.
pub const TOPOLOGY_AFTER: &str = "topology-rollout-after";
/// Label with the number of a worker's `MachineSet`.
pub const SET: &str = "cluster.x-k8s.io/set-name";

struct MachineSet {
    created: Timestamp,
    version: String,
}

pub struct Deployment {
    store: Store,
    topology: Store,
    sets: Vec<MachineSet>,
    /// Number of workers that were created.
    created: u32,
}

pub fn is_worker(machine: &Value) -> bool {
    machine["metadata"]["labels"].get(DEPLOYMENT_NAME).is_some()
}

fn is_in(worker: &Value, set: usize) -> bool {
    worker["metadata"]["labels"][SET].as_str() == Some(&set.to_string())
}

impl Deployment {
    pub fn new(store: Store, topology: Store) -> Self {
        Self {
            store,
            topology,
            sets: Vec::new(),
            created: 0,
        }
    }

    fn create_worker(&mut self, deployment: &Value, set: usize) {
        self.created += 1;
        let name = format!("worker-{}", self.created);
        let mut metadata = json!({
            "name": name,
            "labels": {CLUSTER_NAME: "c", DEPLOYMENT_NAME: "md", SET: set.to_string()},
        });
        self.store.create(
            KUBEADM_CONFIG,
            json!({
                "metadata": metadata,
                "spec": {"joinConfiguration": {"nodeRegistration": {"name": name}}},
            }),
        );
        self.store.create(
            SIM_MACHINE,
            json!({"metadata": metadata, "spec": {"ipHostPoolRef": {"name": "workers"}}}),
        );
        metadata["finalizers"] = json!([MACHINE_FINALIZER]);
        let uid = &deployment["metadata"]["uid"];
        metadata["ownerReferences"] = json!([{
            "apiVersion": DEPLOYMENT.api_version(),
            "kind": DEPLOYMENT.kind,
            "name": "md",
            "uid": uid,
        }]);
        let spec = json!({
            "clusterName": "c", "bootstrap": {"configRef": KUBEADM_CONFIG.reference(&name)},
            "infrastructureRef": SIM_MACHINE.reference(&name),
        });
        self.store
            .create(MACHINE, json!({"metadata": metadata, "spec": spec}));
    }

    /// Returns the largest and then oldest set that matches the spec and is newer than
    /// `rollout.after`, or creates one.
    fn current_set(&mut self, deployment: &Value, workers: &[Arc<Value>]) -> usize {
        let now = self.store.journal().clock().now();
        let version = text(deployment, "/spec/template/spec/version");
        let after = text(deployment, "/spec/rollout/after")
            .parse()
            .ok()
            .filter(|after| *after < now);
        let matching = (0..self.sets.len()).rev().filter(|&set| {
            self.sets[set].version == version && Some(self.sets[set].created) > after
        });
        matching
            .max_by_key(|&set| workers.iter().filter(|worker| is_in(worker, set)).count())
            .unwrap_or_else(|| {
                self.sets.push(MachineSet {
                    created: now,
                    version: version.to_owned(),
                });
                self.sets.len() - 1
            })
    }

    /// The checks `KubeadmVersionSkew` and `ControlPlaneIsStable`.
    fn passes_preflight(&self, version: &str) -> bool {
        let control_plane = self
            .store
            .get(KUBEADM_CONTROL_PLANE, "cp")
            .unwrap_or_default();
        let wanted = text(&control_plane, "/spec/version");
        version.split('.').nth(1) == wanted.split('.').nth(1)
            && text(&control_plane, "/status/version") == wanted
    }
}

impl Model for Deployment {
    fn step(&mut self) -> Option<Duration> {
        let cluster = self
            .store
            .get(CLUSTER, "c")
            .filter(|cluster| !is_deleting(cluster) && !flag(cluster, "/spec/paused"))?;
        let deployment = self
            .store
            .get(DEPLOYMENT, "md")
            .filter(|deployment| !flag(deployment, "/spec/paused"))?;
        let mut workers = self.store.list(MACHINE);
        workers.retain(|machine| is_worker(machine));
        let set = self.current_set(&deployment, &workers);
        let replicas = usize::try_from(deployment["spec"]["replicas"].as_u64()?).ok()?;
        let (new, old): (Vec<_>, Vec<_>) = workers.iter().partition(|worker| is_in(worker, set));
        if new.len() < replicas
            && workers.len() <= replicas
            && self.passes_preflight(&self.sets[set].version)
        {
            self.create_worker(&deployment, set);
        }
        let is_available = |worker: &Value| {
            !is_deleting(worker) && !text(worker, "/status/nodeRef/name").is_empty()
        };
        let has_spare = workers.iter().filter(|worker| is_available(worker)).count() > replicas;
        if let Some(worker) = old
            .iter()
            .find(|worker| !is_deleting(worker) && (has_spare || !is_available(worker)))
        {
            self.store.delete(MACHINE, text(worker, "/metadata/name"));
        }
        if is_true(&deployment, "RollingOut") == old.is_empty() {
            let status = if old.is_empty() { "False" } else { "True" };
            self.store.set_conditions(
                DEPLOYMENT,
                &deployment,
                &[("RollingOut", status, "Observed")],
            );
        }
        let generation = &deployment["metadata"]["generation"];
        if deployment["status"]["observedGeneration"] != *generation {
            self.store
                .merge_status(DEPLOYMENT, "md", json!({"observedGeneration": generation}));
        }
        let owned = &cluster["metadata"]["annotations"][TOPOLOGY_AFTER];
        if owned.is_string() && *owned != deployment["spec"]["rollout"]["after"] {
            self.topology
                .apply_spec(DEPLOYMENT, "md", json!({"rollout": {"after": owned}}));
        }
        Some(Duration::from_secs(20))
    }
}
