//! The `MachineDeployment` controller of core Cluster API, for one worker.

use std::time::Duration;

use cluster_api::labels::{CLUSTER_NAME, DEPLOYMENT_NAME};
use jiff::Timestamp;
use manager::clock::Clock;
use serde_json::{Value, json};

use super::Model;
use crate::{
    kinds::{DEPLOYMENT, KUBEADM_CONFIG, MACHINE, SIM_MACHINE},
    store::{Store, flag, is_deleting, is_true, text},
};

pub struct Deployment {
    pub store: Store,
    /// Number of workers that were created.
    pub created: u32,
}

impl Deployment {
    fn create_worker(&mut self, deployment: &Value) {
        self.created += 1;
        let name = format!("worker-{}", self.created);
        let mut metadata = json!({"name": name, "labels": {CLUSTER_NAME: "c", DEPLOYMENT_NAME: "md"}});
        self.store.create(
            KUBEADM_CONFIG,
            json!({"metadata": metadata, "spec": {"joinConfiguration": {"nodeRegistration": {"name": name}}}}),
        );
        self.store.create(SIM_MACHINE, json!({"metadata": metadata, "spec": {}}));
        let uid = &deployment["metadata"]["uid"];
        metadata["ownerReferences"] =
            json!([{"apiVersion": DEPLOYMENT.api_version(), "kind": DEPLOYMENT.kind, "name": "md", "uid": uid}]);
        let spec = json!({
            "clusterName": "c", "bootstrap": {"configRef": KUBEADM_CONFIG.reference(&name)},
            "infrastructureRef": SIM_MACHINE.reference(&name),
        });
        self.store.create(MACHINE, json!({"metadata": metadata, "spec": spec}));
    }
}

impl Model for Deployment {
    fn step(&mut self) -> Option<Duration> {
        let deployment = self.store.get(DEPLOYMENT, "md").filter(|it| !flag(it, "/spec/paused"))?;
        let time = |object: &Value, path| text(object, path).parse::<Timestamp>().ok();
        let after =
            time(&deployment, "/spec/rollout/after").filter(|after| *after <= self.store.journal().clock().now());
        let mut workers = self.store.list(MACHINE);
        workers.retain(|it| it["metadata"]["labels"][DEPLOYMENT_NAME] == "md");
        let (old, new): (Vec<_>, Vec<_>) =
            workers.iter().partition(|it| is_deleting(it) || time(it, "/metadata/creationTimestamp") < after);
        match new.first() {
            None => self.create_worker(&deployment),
            Some(new) if text(new, "/status/nodeRef/name").is_empty() => {}
            Some(_) => old.iter().for_each(|it| self.store.delete(MACHINE, text(it, "/metadata/name"))),
        }
        if is_true(&deployment, "RollingOut") == old.is_empty() {
            let status = if old.is_empty() { "False" } else { "True" };
            self.store.set_conditions(DEPLOYMENT, &deployment, &[("RollingOut", status, "Observed")]);
        }
        Some(Duration::from_secs(20))
    }
}
