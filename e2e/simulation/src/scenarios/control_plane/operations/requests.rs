//! How a user requests each operation, and how the objects show that it runs.

use std::{sync::Arc, time::Duration};

use cluster_api::labels::{PENDING_HOOKS, REMEDIATE_MACHINE};
use controlplane_kubeadm::api::names::REMEDIATION_IN_PROGRESS;
use operations::{
    concurrency::Operation,
    rotation::{Credential, Stage},
};
use serde_json::{Value, json};

use super::{Story, backed_up, overlaps, troubles::Trouble};
use crate::{
    kinds::{
        CLUSTER, KUBEADM_CONFIG, KUBEADM_CONTROL_PLANE, MACHINE, RESTORE, ROTATION, SIM_MACHINE,
    },
    models::{deployment::is_worker, infrastructure::FAILED_HOST},
    store::{annotation, flag, is_deleting, is_true, text},
};

/// Time in which a runtime extension updates a Machine.
const UPDATE: Duration = Duration::from_secs(90);

impl Story<'_> {
    /// Returns the control plane Machines that are not being deleted.
    pub(super) fn machines(&self) -> Vec<Arc<Value>> {
        self.world
            .user
            .list(MACHINE)
            .into_iter()
            .filter(|machine| !is_worker(machine) && !is_deleting(machine))
            .collect()
    }

    pub(super) fn running(&self) -> Vec<Operation> {
        let user = &self.world.user;
        let cluster = user.get(CLUSTER, "c").unwrap_or_default();
        let control_plane = user.get(KUBEADM_CONTROL_PLANE, "cp").unwrap_or_default();
        let machines = self.machines();
        let any_outdated = |differs: &dyn Fn(&Value) -> bool| {
            is_true(&control_plane, "RollingOut") && machines.iter().any(|machine| differs(machine))
        };
        let has_other_commands = |machine: &Value| {
            let config = user
                .get(KUBEADM_CONFIG, text(machine, "/metadata/name"))
                .unwrap_or_default();
            config["spec"]["preKubeadmCommands"]
                != control_plane["spec"]["kubeadmConfigSpec"]["preKubeadmCommands"]
        };
        let has = |object: &Value, name| object["metadata"]["annotations"].get(name).is_some();
        let shown = [
            (
                Operation::Upgrade,
                any_outdated(&|machine| {
                    machine["spec"]["version"] != control_plane["spec"]["version"]
                }),
            ),
            (Operation::Rollout, any_outdated(&has_other_commands)),
            (
                Operation::Remediation,
                has(&control_plane, REMEDIATION_IN_PROGRESS),
            ),
            (
                Operation::UpdateInPlace,
                machines.iter().any(|machine| has(machine, PENDING_HOOKS)),
            ),
            (Operation::Snapshot, self.cluster.databases.is_uploading()),
        ];
        let mut running =
            Operation::of_cluster(is_deleting(&cluster), flag(&cluster, "/spec/paused"));
        running.extend(
            shown
                .into_iter()
                .filter_map(|(operation, runs)| runs.then_some(operation)),
        );
        running.extend(
            self.restores()
                .iter()
                .filter(|restore| restore.is_running())
                .map(|restore| restore.spec.operation()),
        );
        running.extend(
            self.rotation()
                .and_then(|rotation| rotation.running_stage())
                .map(Operation::from),
        );
        running
    }

    pub(super) fn request(&self, operation: Operation) {
        let user = &self.world.user;
        self.world
            .journal
            .record(user.actor(), "requests", format!("{operation:?}"));
        self.running()
            .into_iter()
            .for_each(|running| overlaps::record(self.world, running, operation));
        let number = self.ledger.lock().count_request(operation);
        let machines = self.machines();
        let machine = self
            .random
            .choose(&machines)
            .map_or("none", |machine| text(machine, "/metadata/name"))
            .to_owned();
        let change = |spec: Value| user.merge(KUBEADM_CONTROL_PLANE, "cp", json!({"spec": spec}));
        match operation {
            // The workers stay one minor version behind, until a condition names that.
            Operation::Upgrade => change(json!({"version": format!("v1.35.{number}")})),
            Operation::Rollout => {
                change(json!({
                    "kubeadmConfigSpec": {"preKubeadmCommands": [format!("echo {number}")]},
                }));
            }
            Operation::Remediation if self.replicas == 1 => {}
            Operation::Remediation => {
                user.merge(MACHINE, &machine, annotation(REMEDIATE_MACHINE, ""));
            }
            // No extension is called here. The Machine has the hook with which core would call one.
            Operation::UpdateInPlace => {
                user.merge(
                    MACHINE,
                    &machine,
                    annotation(PENDING_HOOKS, "UpdateMachine"),
                );
                let core = self.world.store("core");
                tokio::spawn(async move {
                    tokio::time::sleep(UPDATE).await;
                    core.merge(MACHINE, &machine, annotation(PENDING_HOOKS, Value::Null));
                });
            }
            Operation::Snapshot => {
                backed_up::request_snapshot(self.world);
            }
            Operation::Restore => {
                let whole: Vec<_> = backed_up::snapshots(self.world)
                    .into_iter()
                    .filter(|listed| listed.defect.is_none())
                    .collect();
                self.create_restore(Some(
                    self.random
                        .choose(&whole)
                        .map_or(&self.first_snapshot, |listed| &listed.name),
                ));
            }
            Operation::Repair => {
                self.lose_quorum();
                self.create_restore(None);
            }
            Operation::Trust => self.rotate(Stage::Trust),
            Operation::Switch => self.rotate(Stage::Switch),
            Operation::Drop => self.rotate(Stage::Drop),
            Operation::Move => self.moves.notify_one(),
            Operation::Deletion => user.delete(CLUSTER, "c"),
        }
    }

    pub(super) fn create_restore(&self, snapshot: Option<&str>) {
        let name = format!("r-{}", self.random.below(1 << 32));
        self.world.user.create(
            RESTORE,
            json!({"metadata": {"name": name}, "spec": {"clusterName": "c", "snapshot": snapshot}}),
        );
    }

    /// Powers off all members but one. Some of their hosts never return.
    fn lose_quorum(&self) {
        let hosts = self.world.workload.running();
        let survivor = self.random.choose(&hosts);
        for host in hosts.iter().filter(|host| Some(*host) != survivor) {
            self.world.workload.power_off(host);
            if self.random.one_in(3) {
                self.world
                    .user
                    .merge(SIM_MACHINE, host, annotation(FAILED_HOST, ""));
                self.troubles
                    .lock()
                    .push(Trouble::FailedHost.with(json!(host)));
            }
        }
    }

    /// Sets the target of the rotation that runs, or of a new one.
    fn rotate(&self, target: Stage) {
        let user = &self.world.user;
        let mut spec = json!({"target": target});
        match self.rotation() {
            None => user.create(
                ROTATION,
                json!({
                    "metadata": {"name": "c"},
                    "spec": {"serial": 1, "credentials": Credential::ALL, "target": target},
                }),
            ),
            Some(ended) if ended.ready().is_some() && ended.unfinished().is_none() => {
                spec = json!({"target": target, "serial": ended.spec.serial + 1, "abort": null});
            }
            Some(_) => {}
        }
        user.merge(ROTATION, "c", json!({"spec": spec}));
    }
}
