//! What happens around the operations, and how it is cured.

use std::time::Duration;

use manager::clock::Clock;
use object_store::{ObjectStoreExt, path::Path};
use serde_json::{Value, json};

use super::Story;
use crate::{
    kinds::{CLUSTER, DCS_POOL, DEPLOYMENT, MACHINE, SECRET, SIM_MACHINE},
    models::{deployment::TOPOLOGY_AFTER, infrastructure::FAILED_HOST},
    store::{annotation, text},
};

/// The pools of the control plane and of the workers.
pub const POOLS: [&str; 2] = ["control-plane", "workers"];
const GUARDED_SECRET: &str = "update secrets/c-etcd";
const GUARDED_WORKERS: &str = "patch machinedeployments/md";
const LOST: &str = ".lost";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trouble {
    /// A policy refuses writes to a Secret.
    GuardedSecret,
    /// It refuses those to the `MachineDeployment`.
    GuardedWorkers,
    /// Git puts a Secret back.
    SecretInGit,
    /// Git replaces the `MachineDeployment` with its manifest.
    WorkersInGit,
    /// The topology has the time of an earlier restart of the workers.
    TimeInTopology,
    /// The pools have no spare address, and an autoscaler adds a worker.
    FullPools,
    /// The databases in the store are lost between the next plan and its confirmation.
    LostFiles,
    LostSecret,
    LostKubeconfig,
    FailedHost,
}

/// A trouble with what its cure needs.
pub struct Active {
    pub trouble: Trouble,
    saved: Value,
}

impl Trouble {
    const DRAWN: [Self; 9] = [
        Self::GuardedSecret,
        Self::GuardedWorkers,
        Self::SecretInGit,
        Self::WorkersInGit,
        Self::TimeInTopology,
        Self::FullPools,
        Self::LostFiles,
        Self::LostSecret,
        Self::LostKubeconfig,
    ];

    pub fn with(self, saved: Value) -> Active {
        Active {
            trouble: self,
            saved,
        }
    }

    /// Whether these messages would let a person find it.
    pub fn is_named_in(self, messages: &str) -> bool {
        let names: &[&str] = match self {
            Self::GuardedSecret => &["Secret c-etcd cannot be written"],
            Self::GuardedWorkers => {
                &["spec.rollout.after of MachineDeployment md cannot be written"]
            }
            Self::SecretInGit => &["Secret c-proxy was changed"],
            Self::WorkersInGit => &["spec.rollout.after of MachineDeployment md was undone"],
            Self::TimeInTopology => &["spec.topology of the Cluster"],
            Self::FullPools => &["has no free address", "add entries", "IPPoolExhausted"],
            Self::LostFiles => &["is damaged"],
            Self::LostSecret => &["c-sa"],
            Self::LostKubeconfig | Self::FailedHost => &[],
        };
        names.iter().any(|name| messages.contains(name))
    }
}

impl Story<'_> {
    pub(super) fn has_trouble(&self, trouble: Trouble) -> bool {
        self.troubles
            .lock()
            .iter()
            .any(|active| active.trouble == trouble)
    }

    pub(super) fn begin_trouble(&self) {
        let user = &self.world.user;
        let Some(&trouble) = self
            .random
            .choose(&Trouble::DRAWN)
            .filter(|drawn| !self.has_trouble(**drawn))
        else {
            return;
        };
        self.world
            .journal
            .record(user.actor(), "has trouble", format!("{trouble:?}"));
        let mut saved = Value::Null;
        let add_worker = || user.merge(DEPLOYMENT, "md", json!({"spec": {"replicas": 2}}));
        match trouble {
            Trouble::GuardedSecret => _ = self.world.faults.forbidden.lock().insert(GUARDED_SECRET),
            Trouble::GuardedWorkers => {
                _ = self.world.faults.forbidden.lock().insert(GUARDED_WORKERS);
            }
            Trouble::SecretInGit => {
                saved = user.get(SECRET, "c-proxy").unwrap_or_default()["data"].clone();
            }
            Trouble::TimeInTopology => user.merge(
                CLUSTER,
                "c",
                annotation(TOPOLOGY_AFTER, "2020-01-01T00:00:00Z"),
            ),
            Trouble::FullPools => {
                user.merge(DCS_POOL, POOLS[0], json!({"spec": {"size": self.replicas}}));
                user.merge(DCS_POOL, POOLS[1], json!({"spec": {"size": 1}}));
                add_worker();
            }
            Trouble::LostSecret => {
                let secret = user.get(SECRET, "c-sa").unwrap_or_default();
                saved = json!({
                    "metadata": {"name": "c-sa"},
                    "type": secret["type"],
                    "data": secret["data"],
                });
                user.delete(SECRET, "c-sa");
            }
            Trouble::LostKubeconfig => {
                user.delete(SECRET, "c-kubeconfig");
                add_worker();
            }
            Trouble::WorkersInGit | Trouble::LostFiles | Trouble::FailedHost => {}
        }
        self.troubles.lock().push(trouble.with(saved));
    }

    /// Does what a tool for Git does at its interval.
    pub(super) fn sync_git(&self) {
        let git = self.world.store("flux");
        // The limits of the promise: a Machine that exists gets the Secret as it is, and an ended
        // rotation guards nothing.
        let has_boot_data = git
            .list(MACHINE)
            .iter()
            .all(|machine| !text(machine, "/spec/bootstrap/dataSecretName").is_empty());
        let is_guarded = has_boot_data
            && self
                .rotation()
                .is_some_and(|rotation| rotation.running_stage().is_some());
        for Active { trouble, saved } in &*self.troubles.lock() {
            match trouble {
                Trouble::SecretInGit if is_guarded && !self.is_secret_being_checked() => {
                    git.merge(SECRET, "c-proxy", json!({"data": saved}));
                }
                Trouble::WorkersInGit => {
                    git.merge(DEPLOYMENT, "md", json!({"spec": {"rollout": null}}));
                }
                _ => {}
            }
        }
    }

    /// Whether the provider may be between its check of the Secret and the creation of a Machine.
    /// That Machine gets the Secret as it is too.
    fn is_secret_being_checked(&self) -> bool {
        let journal = &self.world.journal;
        let since = journal
            .clock()
            .elapsed()
            .saturating_sub(Duration::from_secs(1));
        journal
            .entries()
            .iter()
            .any(|entry| entry.at >= since && entry.action == "get secrets/c-proxy")
    }

    /// Takes the databases out of the store, or puts them back.
    pub(super) async fn set_files_lost(&self, are_lost: bool) {
        for file in self.cluster.bucket.find(".db.").await {
            let renamed = Path::from(format!(
                "{}{}",
                file.as_ref().trim_end_matches(LOST),
                if are_lost { LOST } else { "" }
            ));
            if renamed != file {
                drop(self.cluster.bucket.rename(&file, &renamed).await);
            }
        }
    }

    pub(super) async fn end_troubles(&self, select: impl Fn(Trouble) -> bool) {
        let user = &self.world.user;
        let ended: Vec<_> = self
            .troubles
            .lock()
            .extract_if(.., |active| select(active.trouble))
            .collect();
        for Active { trouble, saved } in ended {
            self.world
                .journal
                .record(user.actor(), "cures", format!("{trouble:?}"));
            match trouble {
                Trouble::GuardedSecret => {
                    _ = self.world.faults.forbidden.lock().remove(GUARDED_SECRET);
                }
                Trouble::GuardedWorkers => {
                    _ = self.world.faults.forbidden.lock().remove(GUARDED_WORKERS);
                }
                Trouble::TimeInTopology => {
                    user.merge(CLUSTER, "c", annotation(TOPOLOGY_AFTER, Value::Null));
                    user.merge(DEPLOYMENT, "md", json!({"spec": {"rollout": null}}));
                }
                Trouble::FullPools => {
                    for pool in POOLS {
                        user.merge(DCS_POOL, pool, json!({"spec": {"size": null}}));
                    }
                }
                Trouble::LostFiles => self.set_files_lost(false).await,
                Trouble::LostSecret => user.create(SECRET, saved),
                Trouble::FailedHost => {
                    user.merge(
                        SIM_MACHINE,
                        saved.as_str().unwrap_or_default(),
                        annotation(FAILED_HOST, Value::Null),
                    );
                }
                Trouble::SecretInGit | Trouble::WorkersInGit | Trouble::LostKubeconfig => {}
            }
        }
    }

    pub(super) fn restart_workers(&self) {
        let now = format!("{:.0}", self.world.journal.clock().now());
        self.change_workers(json!({"rollout": {"after": now}}));
    }

    pub(super) fn change_workers(&self, spec: Value) {
        self.ledger.lock().worker_changes += 1;
        self.world
            .user
            .merge(DEPLOYMENT, "md", json!({"spec": spec}));
    }
}
