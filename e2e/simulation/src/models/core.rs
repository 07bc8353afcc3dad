//! The Cluster and Machine controllers of core Cluster API, as far as providers depend on them.

use std::{sync::Arc, time::Duration};

use cluster_api::labels::{EXCLUDE_DRAINING, MACHINE_FINALIZER};
use serde_json::{Value, json};

use super::{
    Model,
    workload::{self, WorkloadCluster},
};
use crate::{
    kinds::{self, CLUSTER, MACHINE},
    store::{Kind, Store, at, flag, is_deleting, items, text},
};

const CLUSTER_FINALIZER: &str = "cluster.cluster.x-k8s.io";
const CLUSTER_NAME: &str = "cluster.x-k8s.io/cluster-name";
const CONTROL_PLANE: &str = "cluster.x-k8s.io/control-plane";
/// Prefix of annotations that block the deletion of a Machine's infrastructure.
const PRE_TERMINATE_HOOK: &str = "pre-terminate.delete.hook.machine.cluster.x-k8s.io";
/// Interval at which the workload cluster is read again: it can respond again without a change.
const RESYNC: Duration = Duration::from_secs(10);

pub struct Core {
    store: Store,
    workload: Arc<WorkloadCluster>,
    /// State at the last reconcile.
    observed: Option<Observed>,
}

/// Everything that a reconcile depends on.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Observed {
    management_version: u64,
    workload_version: u64,
    is_responding: bool,
    has_hosts: bool,
}

impl Core {
    pub fn new(store: Store, workload: Arc<WorkloadCluster>) -> Self {
        Self {
            store,
            workload,
            observed: None,
        }
    }

    fn observe(&self) -> Observed {
        Observed {
            management_version: self.store.server().version(),
            workload_version: self.workload.store().server().version(),
            is_responding: self.workload.is_responding(),
            has_hosts: self.workload.has_hosts(),
        }
    }

    fn reconcile_cluster(&self, cluster: &Value) {
        let name = text(cluster, "/metadata/name");
        if is_deleting(cluster) {
            return self.delete_cluster(cluster);
        }
        self.store
            .add_finalizer(CLUSTER, cluster, CLUSTER_FINALIZER);
        let infrastructure = self.referenced(cluster, "/spec/infrastructureRef");
        let control_plane = self.referenced(cluster, "/spec/controlPlaneRef");
        for (kind, object) in infrastructure.iter().chain(&control_plane) {
            self.set_controller(*kind, object, CLUSTER, cluster, name);
        }
        if let Some((_, infrastructure)) = &infrastructure {
            let is_provisioned = flag(infrastructure, "/status/initialization/provisioned");
            if is_provisioned && !flag(cluster, "/status/initialization/infrastructureProvisioned")
            {
                if let Some(endpoint) = at(infrastructure, "/spec/controlPlaneEndpoint") {
                    self.store.merge(
                        CLUSTER,
                        name,
                        json!({"spec": {"controlPlaneEndpoint": endpoint}}),
                    );
                }
                let status = json!({"initialization": {"infrastructureProvisioned": true}});
                self.store.merge_status(CLUSTER, name, status);
            }
        }
        let is_initialized = match &control_plane {
            Some((_, control_plane)) => flag(
                control_plane,
                "/status/initialization/controlPlaneInitialized",
            ),
            None => self.machines(name).iter().any(|machine| {
                is_control_plane(machine) && !text(machine, "/status/nodeRef/name").is_empty()
            }),
        };
        if is_initialized && !flag(cluster, "/status/initialization/controlPlaneInitialized") {
            self.store.merge_status(
                CLUSTER,
                name,
                json!({"initialization": {"controlPlaneInitialized": true}}),
            );
        }
    }

    /// Deletes workers first, then the control plane, then the infrastructure.
    fn delete_cluster(&self, cluster: &Value) {
        let name = text(cluster, "/metadata/name");
        let machines = self.machines(name);
        let control_plane = self.referenced(cluster, "/spec/controlPlaneRef");
        let uid = control_plane
            .as_ref()
            .map(|(_, object)| text(object, "/metadata/uid"))
            .unwrap_or_default();
        let (owned, standalone): (Vec<_>, Vec<_>) = machines
            .iter()
            .partition(|machine| control_plane.is_some() && controller(machine) == Some(uid));
        let (control_planes, workers): (Vec<_>, Vec<_>) = standalone
            .into_iter()
            .partition(|machine| is_control_plane(machine));
        for machines in [workers, control_planes] {
            for machine in &machines {
                self.store.delete(MACHINE, text(machine, "/metadata/name"));
            }
            if !machines.is_empty() {
                return;
            }
        }
        for reference in ["/spec/controlPlaneRef", "/spec/infrastructureRef"] {
            if let Some((kind, object)) = self.referenced(cluster, reference) {
                self.store.delete(kind, text(&object, "/metadata/name"));
                return;
            }
        }
        if owned.is_empty() {
            self.store
                .remove_finalizer(CLUSTER, cluster, CLUSTER_FINALIZER);
        }
    }

    fn reconcile_machine(&self, machine: &Value) {
        let cluster_name = text(machine, "/spec/clusterName");
        let Some(cluster) = self.store.get(CLUSTER, cluster_name) else {
            return;
        };
        if is_deleting(machine) {
            // A machine that was deleted in its creation can still boot, and register a Node.
            self.copy_status(machine);
            return self.delete_machine(machine);
        }
        self.store
            .add_finalizer(MACHINE, machine, MACHINE_FINALIZER);
        if items(machine, "/metadata/ownerReferences").next().is_none() {
            let uid = text(&cluster, "/metadata/uid");
            let owner = json!({
                "apiVersion": CLUSTER.api_version(),
                "kind": "Cluster",
                "name": cluster_name,
                "uid": uid,
            });
            let patch = json!({
                "metadata": {"ownerReferences": [owner], "labels": {CLUSTER_NAME: cluster_name}},
            });
            self.store
                .merge(MACHINE, text(machine, "/metadata/name"), patch);
        }
        let config = self.referenced(machine, "/spec/bootstrap/configRef");
        let infrastructure = self.referenced(machine, "/spec/infrastructureRef");
        for (kind, object) in config.iter().chain(&infrastructure) {
            self.set_controller(*kind, object, MACHINE, machine, cluster_name);
            if is_control_plane(machine) && !is_control_plane(object) {
                let labels = json!({"metadata": {"labels": {CONTROL_PLANE: ""}}});
                self.store
                    .merge(*kind, text(object, "/metadata/name"), labels);
            }
        }
        self.copy_status(machine);
    }

    /// Copies the results of the bootstrap and infrastructure providers to a Machine, and finds its
    /// node.
    fn copy_status(&self, machine: &Value) {
        let name = text(machine, "/metadata/name");
        let unless_deleted = |path| {
            let (_, object) = self.referenced(machine, path)?;
            (!is_deleting(&object)).then_some(object)
        };
        if let Some(config) = &unless_deleted("/spec/bootstrap/configRef")
            && flag(config, "/status/initialization/dataSecretCreated")
            && text(machine, "/spec/bootstrap/dataSecretName").is_empty()
        {
            let secret = text(config, "/status/dataSecretName");
            self.store.merge(
                MACHINE,
                name,
                json!({"spec": {"bootstrap": {"dataSecretName": secret}}}),
            );
            self.store.merge_status(
                MACHINE,
                name,
                json!({"initialization": {"bootstrapDataSecretCreated": true}}),
            );
        }
        if let Some(infrastructure) = &unless_deleted("/spec/infrastructureRef")
            && flag(infrastructure, "/status/initialization/provisioned")
            && !flag(machine, "/status/initialization/infrastructureProvisioned")
        {
            let id = text(infrastructure, "/spec/providerID");
            self.store
                .merge(MACHINE, name, json!({"spec": {"providerID": id}}));
            let addresses = json!([{"type": "InternalIP", "address": workload::address(name)}]);
            let status = json!({
                "initialization": {"infrastructureProvisioned": true},
                "addresses": addresses,
            });
            self.store.merge_status(MACHINE, name, status);
        }
        let id = text(machine, "/spec/providerID");
        if text(machine, "/status/nodeRef/name").is_empty()
            && !id.is_empty()
            && let Some(node) = self.workload.find_node(id)
        {
            self.store
                .merge_status(MACHINE, name, json!({"nodeRef": {"name": node}}));
        }
    }

    fn delete_machine(&self, machine: &Value) {
        let annotations = at(machine, "/metadata/annotations").and_then(Value::as_object);
        let is_blocked = annotations
            .is_some_and(|all| all.keys().any(|key| key.starts_with(PRE_TERMINATE_HOOK)));
        let reason = if is_blocked {
            "WaitingForPreTerminateHook"
        } else {
            "WaitingForInfrastructureDeletion"
        };
        let is_reported =
            |condition: &Value| condition["type"] == "Deleting" && condition["reason"] == reason;
        if !items(machine, "/status/conditions").any(is_reported) {
            self.store
                .set_conditions(MACHINE, machine, &[("Deleting", "True", reason)]);
        }
        if is_blocked {
            return;
        }
        // The bootstrap object remains until the infrastructure is gone.
        for reference in ["/spec/infrastructureRef", "/spec/bootstrap/configRef"] {
            if let Some((kind, object)) = self.referenced(machine, reference) {
                self.store.delete(kind, text(&object, "/metadata/name"));
                return;
            }
        }
        let mut node = text(machine, "/status/nodeRef/name").to_owned();
        let id = text(machine, "/spec/providerID");
        // Core looks once more for a Node that has registered around the time of the deletion.
        if node.is_empty() && !id.is_empty() && self.workload.has_hosts() {
            node = self.workload.find_node(id).unwrap_or_default();
        }
        // Nodes of a deleted cluster are not deleted.
        let cluster = self.store.get(CLUSTER, text(machine, "/spec/clusterName"));
        let remains = cluster.is_some_and(|cluster| !is_deleting(&cluster));
        // Without a drain that waits for the cluster, the time limit for the Node ends the
        // deletion.
        let gives_up = annotations.is_some_and(|all| all.contains_key(EXCLUDE_DRAINING));
        if remains && !node.is_empty() && !self.workload.delete_node(&node) && !gives_up {
            return;
        }
        self.store
            .remove_finalizer(MACHINE, machine, MACHINE_FINALIZER);
    }

    fn machines(&self, cluster: &str) -> Vec<Arc<Value>> {
        let all = self.store.list(MACHINE);
        all.into_iter()
            .filter(|machine| text(machine, "/spec/clusterName") == cluster)
            .collect()
    }

    /// Returns the object of the reference at this path.
    fn referenced(&self, object: &Value, path: &str) -> Option<(Kind, Arc<Value>)> {
        let reference = at(object, path)?;
        let kind = kinds::of_reference(reference)?;
        Some((kind, self.store.get(kind, text(reference, "/name"))?))
    }

    /// Sets the controller reference of an object, and the label with the name of its cluster.
    fn set_controller(
        &self,
        kind: Kind,
        object: &Value,
        owner_kind: Kind,
        owner: &Value,
        cluster: &str,
    ) {
        let uid = text(owner, "/metadata/uid");
        let is_labelled =
            at(object, "/metadata/labels").is_some_and(|all| all.get(CLUSTER_NAME).is_some());
        // The control plane provider can be a controller at the same time.
        let is_controller = |owner: &Value| owner["uid"] == uid && owner["controller"] == true;
        if is_deleting(object)
            || is_labelled && items(object, "/metadata/ownerReferences").any(is_controller)
        {
            return;
        }
        // A previous controller remains an owner.
        let others = items(object, "/metadata/ownerReferences").filter(|owner| owner["uid"] != uid);
        let mut owners: Vec<Value> = others.cloned().collect();
        for other in &mut owners {
            if let Some(fields) = other.as_object_mut() {
                fields.remove("controller");
            }
        }
        owners.push(json!({
            "apiVersion": owner_kind.api_version(),
            "kind": owner_kind.kind,
            "name": text(owner, "/metadata/name"),
            "uid": uid,
            "controller": true,
            "blockOwnerDeletion": true,
        }));
        let patch =
            json!({"metadata": {"ownerReferences": owners, "labels": {CLUSTER_NAME: cluster}}});
        self.store
            .merge(kind, text(object, "/metadata/name"), patch);
    }
}

impl Model for Core {
    fn step(&mut self) -> Option<Duration> {
        let observed = self.observe();
        if self.observed.replace(observed) != Some(observed) {
            for machine in self.store.list(MACHINE) {
                self.reconcile_machine(&machine);
            }
            for cluster in self.store.list(CLUSTER) {
                self.reconcile_cluster(&cluster);
            }
        }
        Some(RESYNC)
    }
}

/// Returns the UID of an object's controller.
pub fn controller(object: &Value) -> Option<&str> {
    items(object, "/metadata/ownerReferences").find(|owner| owner["controller"] == true)?["uid"]
        .as_str()
}

/// Whether an object has the label of control plane machines.
fn is_control_plane(object: &Value) -> bool {
    at(object, "/metadata/labels").is_some_and(|labels| labels.get(CONTROL_PLANE).is_some())
}
