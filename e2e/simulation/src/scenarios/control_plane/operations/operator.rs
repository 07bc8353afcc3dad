//! A person who confirms plans and follows the cures in conditions, but knows nothing else.

use std::time::Duration;

use cluster_api::{conditions, labels::ASSUMED_OFF};
use kube::ResourceExt;
use operations::{
    EtcdRestore,
    restore::{Phase, reason},
};
use serde_json::json;
use tokio::time::sleep;

use super::{Story, troubles::Trouble};
use crate::{
    journal::Done,
    kinds::{KUBEADM_CONTROL_PLANE, MACHINE, NODE, RESTORE, ROTATION, SECRET, SIM_MACHINE},
    models::{deployment::is_worker, infrastructure::FAILED_HOST},
    scenarios::user::User,
    store::{annotation, is_deleting, items, text},
};

const TICK: Duration = Duration::from_secs(5);
/// Time that the provider gets to update `cluster-info` after a restore.
const CLUSTER_INFO_DELAY: Duration = Duration::from_secs(120);

impl Story<'_> {
    /// Plans are confirmed at once. Obstacles wait for some minutes, in which they must do no harm.
    pub(super) async fn operate(&self) -> Done {
        for tick in 1_u64.. {
            sleep(TICK).await;
            for restore in self.restores() {
                self.confirm(&restore).await?;
            }
            if tick % 6 == 0 {
                self.sync_git();
            }
            if tick % 48 == 0 {
                self.cure().await;
                self.restores()
                    .iter()
                    .for_each(|restore| self.cure_restore(restore));
            }
        }
        Ok(())
    }

    /// Returns the conditions that ask for a person, or with `all` any that has a message.
    fn messages(&self, all: bool) -> String {
        let is_operating = self.restores().iter().any(EtcdRestore::is_running)
            || self.rotation().is_some_and(|rotation| {
                rotation
                    .ready()
                    .is_some_and(|ready| ready.reason == reason::IN_PROGRESS)
            });
        let mut lines = Vec::new();
        for kind in [RESTORE, ROTATION, KUBEADM_CONTROL_PLANE, MACHINE] {
            for object in self.world.user.list(kind) {
                for condition in items(&object, "/status/conditions") {
                    let reason = text(condition, "/reason");
                    // A restore or a rotation must ask for help itself.
                    let is_read = ["Blocked", "CredentialsWrong"].contains(&reason)
                        || kind == KUBEADM_CONTROL_PLANE
                            && (all || !is_operating)
                            && condition["message"] != ""
                        || !is_operating && reason == "IPPoolExhausted";
                    lines.extend(
                        is_read.then(|| format!("{reason}: {}", text(condition, "/message"))),
                    );
                }
            }
        }
        lines.join("\n")
    }

    /// Describes the state for a violation.
    pub(super) fn reports(&self) -> String {
        self.messages(true)
    }

    async fn confirm(&self, restore: &EtcdRestore) -> Done {
        let name = restore.name_any();
        let Some(plan) = restore
            .status
            .as_ref()
            .and_then(|status| status.plan.as_ref())
        else {
            return Ok(());
        };
        if restore.is_running() && self.random.one_in(30) {
            // Git replaces the object with its manifest.
            return User {
                world: self.world,
                random: self.random.stream("git"),
            }
            .replace(RESTORE, &name);
        }
        if restore.phase() == Phase::Planning && restore.spec.confirm.as_ref() != Some(&plan.id) {
            if restore.spec.snapshot.is_some() && self.has_trouble(Trouble::LostFiles) {
                self.set_files_lost(true).await;
            }
            self.world.workload.give_up(&plan.delete);
            self.ledger.lock().replacements += 1;
            self.world
                .user
                .merge(RESTORE, &name, json!({"spec": {"confirm": plan.id}}));
        }
        Ok(())
    }

    fn failed_hosts(&self) -> Vec<String> {
        let all = self.world.user.list(SIM_MACHINE);
        let failed = all.iter().filter(|machine| {
            machine["metadata"]["annotations"]
                .get(FAILED_HOST)
                .is_some()
        });
        failed
            .map(|machine| text(machine, "/metadata/name").to_owned())
            .collect()
    }

    async fn cure(&self) {
        let user = &self.world.user;
        let messages = self.messages(false);
        self.end_troubles(|trouble| trouble.is_named_in(&messages))
            .await;
        if messages.contains("bring the whole cluster to one version") {
            self.upgrade_workers();
        }
        if messages.contains("set it to the current time") {
            self.restart_workers();
        }
        for name in ["c-proxy", "c-sa"]
            .into_iter()
            .filter(|name| messages.contains(&format!("Secret {name} was changed")))
        {
            user.merge(
                SECRET,
                name,
                annotation("controlplane.cluster.x-k8s.io/overwrite", ""),
            );
        }
        if messages.contains("run `kubectl basalt backup`") {
            super::backed_up::request_snapshot(self.world);
        }
        if messages.contains(ASSUMED_OFF) {
            for name in self.failed_hosts() {
                user.merge(MACHINE, &name, annotation(ASSUMED_OFF, ""));
                self.world.workload.delete_node(&name);
            }
        }
        // Core can miss a Node that registers while its Machine is being deleted.
        if messages.contains("delete its Node if the machine was deleted") {
            for node in self.world.workload.store().within("").list(NODE) {
                let name = text(&node, "/metadata/name");
                if messages.contains(&format!("Node {name} ")) && user.get(MACHINE, name).is_none()
                {
                    self.world.workload.delete_node(name);
                }
            }
        }
        for machine in user
            .list(MACHINE)
            .iter()
            .filter(|machine| !is_deleting(machine))
        {
            let name = text(machine, "/metadata/name");
            let is_exempt = messages.contains(&format!("Node {name} refuses the new CA"))
                && self.has_joined_with_restored_authorities(name);
            if is_exempt {
                self.world
                    .journal
                    .count("the exemption for a worker without the new CA");
            }
            if messages.contains(&format!("Machine {name} has no Node;"))
                || messages.contains(&format!("since Machine {name} was created"))
                || is_exempt
            {
                self.ledger.lock().replacements += 1;
                user.delete(MACHINE, name);
            }
        }
        // The runbook for a lost quorum.
        if !self.has_quorum()
            && self
                .restores()
                .iter()
                .all(|restore| restore.phase().is_final())
        {
            self.create_restore(None);
        }
    }

    fn has_quorum(&self) -> bool {
        self.world
            .workload
            .with_etcd(|etcd, running| etcd.has_quorum(running))
    }

    /// Whether a worker has joined just after a restore, before the provider could update
    /// `cluster-info`.
    fn has_joined_with_restored_authorities(&self, name: &str) -> bool {
        let join = format!("create nodes/{name}");
        let mut restored_at = None;
        for entry in self.world.journal.entries() {
            match entry.action.as_str() {
                "delete configmaps/cluster-info" => restored_at = Some(entry.at),
                "workload: update configmaps/cluster-info" if entry.outcome == "200" => {
                    restored_at = None;
                }
                action if action == join => {
                    return restored_at.is_some_and(|at| entry.at < at + CLUSTER_INFO_DELAY);
                }
                _ => {}
            }
        }
        false
    }

    pub(super) fn upgrade_workers(&self) {
        let control_plane = self
            .world
            .user
            .get(KUBEADM_CONTROL_PLANE, "cp")
            .unwrap_or_default();
        self.change_workers(
            json!({"template": {"spec": {"version": control_plane["spec"]["version"]}}}),
        );
    }

    fn cure_restore(&self, restore: &EtcdRestore) {
        let user = &self.world.user;
        let name = restore.name_any();
        let Some(ready) = conditions::get(restore.conditions(), "Ready") else {
            return;
        };
        let advises = |cure: &str| ready.reason == reason::BLOCKED && ready.message.contains(cure);
        if ready.message.contains("spec.assumeOff") {
            let silent = self
                .machines()
                .into_iter()
                .map(|machine| text(&machine, "/metadata/name").to_owned());
            let silent = silent.filter(|machine| advises(&format!("{machine} reports no address")));
            user.merge(
                RESTORE,
                &name,
                json!({
                    "spec": {"assumeOff": silent.chain(self.failed_hosts()).collect::<Vec<_>>()},
                }),
            );
        }
        if advises("spec.skipSafetySnapshot") {
            user.merge(
                RESTORE,
                &name,
                json!({"spec": {"skipSafetySnapshot": true}}),
            );
        }
        if advises("nothing to repair")
            || advises("restore a snapshot")
            || advises("make a new one")
            || advises("to allow a repair") && !self.has_quorum()
        {
            user.delete(RESTORE, &name);
        }
        if advises("restore a snapshot") {
            self.create_restore(Some(&self.first_snapshot));
        }
        let kept = restore
            .progress()
            .filter(|progress| progress.phase == Phase::Completed)
            .and_then(|progress| progress.workers);
        for worker in kept.unwrap_or_default().iter().filter(|worker| {
            user.get(MACHINE, worker)
                .is_some_and(|found| is_worker(&found))
        }) {
            self.upgrade_workers();
            user.delete(MACHINE, worker);
        }
    }
}
