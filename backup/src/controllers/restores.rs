//! Does what the phase of an `EtcdRestore` needs of the store and its keys, and records the result
//! for the control plane provider. The data of the new Machine is prepared before any Machine is
//! deleted, and kept until the cluster serves.

use std::{sync::Arc, time::Duration};

use cluster_api::{
    conditions::{self, ConditionUpdate, Status},
    v1beta2::{Cluster, Machine},
};
use kube::ResourceExt;
use kubeadm::encryption::{Configuration, Key};
use manager::{
    Manager, ObjectKey, Outcome, ReconcileError, Reconciler,
    bounded_cache::{BoundedCache, MAX_OBJECTS},
    fault,
};
use operations::{
    EtcdBackup, EtcdRestore,
    record::{SOURCE, Source},
    restore::{Phase, SNAPSHOT_READY},
};

use super::{
    backoff::Backoff,
    context::{BY_CLUSTER, Context, RETRY, cluster_of, failure, keys_of},
};
use crate::{
    data::{
        Purpose, REVISIONS_PER_SECOND,
        interface::{NewCluster, Target},
    },
    objects::{self, Objects},
    problem::{Reason, Result},
    store::{Contents, Store, time_of},
};

/// Requeue interval while the new Machine boots.
const POLL: Duration = Duration::from_secs(2);
const LONGEST_BACKOFF: Duration = Duration::from_secs(60);
const VERIFIED: &str =
    "The snapshot was verified for the plan, and is read again before a Machine is deleted";
const WORKERS: usize = 4;

struct RestoreReconciler {
    context: Arc<Context>,
    backoff: Backoff,
    /// UIDs of Machines that were sent their data.
    sent: BoundedCache<String>,
}

pub fn register(manager: &mut Manager, context: &Arc<Context>) {
    let reconciler = RestoreReconciler {
        context: Arc::clone(context),
        backoff: Backoff::new(LONGEST_BACKOFF),
        sent: BoundedCache::new(MAX_OBJECTS),
    };
    let of_cluster = context.restores.clone();
    let restores = context.restores.clone();
    manager
        .controller("etcdrestore", &context.restores, reconciler, WORKERS)
        .watches(&context.clusters, move |old, new| {
            if old.is_some_and(is_paused) == new.is_some_and(is_paused) {
                return Vec::new();
            }
            new.or(old)
                .map(|cluster| keys_of(&of_cluster, &ObjectKey::of(cluster).to_string()))
                .unwrap_or_default()
        })
        .watches(&context.machines, move |old, new| {
            let id = |machine: &Machine| (machine.spec.provider_id.clone(), machine.is_deleting());
            if old.map(id) == new.map(id) {
                return Vec::new();
            }
            new.or(old)
                .map(|machine| keys_of(&restores, &cluster_of(machine, &machine.spec.cluster_name)))
                .unwrap_or_default()
        });
}

fn is_paused(cluster: &Cluster) -> bool {
    cluster.spec.paused == Some(true)
}

/// What the add-on has to do.
#[derive(Debug, PartialEq, Eq)]
enum Task {
    /// Verifies the snapshot, unless that was done with the current keys.
    Verify,
    ListNewWorkers,
    /// Prepares the data unless it is at hand, and confirms that the new Machine can take it.
    Prepare,
    Save,
    Load,
}

/// What the task of a restore depends on, beside its records.
#[derive(Clone, Copy, Default)]
struct Facts {
    /// Whether the new Machine may have got its keys.
    has_boot_data: bool,
    /// Whether its data is prepared.
    has_data: bool,
    /// Whether a Machine of the plan is not being deleted.
    has_old_machine: bool,
}

fn task(restore: &EtcdRestore, facts: Facts) -> Option<Task> {
    let has_ended =
        restore.metadata.deletion_timestamp.is_some() || restore.phase() >= Phase::Finishing;
    if restore.spec.is_repair() || has_ended || restore.unreadable_record().is_some() {
        return None;
    }
    let Some(source) = restore.source() else {
        return Some(Task::Verify);
    };
    let Some(progress) = restore.progress() else {
        return Some(Task::ListNewWorkers);
    };
    let saves = progress.plan.safety_snapshot
        && restore.spec.skip_safety_snapshot != Some(true)
        && source.safety_snapshot.is_none();
    match progress.phase {
        // A person has deleted the last Machines to free an address. They remain until their data
        // is saved.
        Phase::Preparing if saves && !facts.has_old_machine => Some(Task::Save),
        Phase::Preparing if !facts.has_boot_data => Some(Task::Verify),
        _ if !facts.has_data => Some(Task::Prepare),
        Phase::Loading => Some(Task::Load),
        Phase::Saving if saves => Some(Task::Save),
        Phase::Fencing if source.has_prepared_data() => None,
        _ => (source.ready_in != Some(progress.since)).then_some(Task::Prepare),
    }
}

fn fingerprints(objects: Objects<'_>) -> Vec<String> {
    objects
        .encryption()
        .unwrap_or_default()
        .iter()
        .flat_map(Configuration::keys)
        .map(Key::fingerprint)
        .collect()
}

fn working(message: impl Into<String>) -> ConditionUpdate {
    ConditionUpdate::new(SNAPSHOT_READY, Status::Unknown, "InProgress", message)
}

fn done(message: impl Into<String>) -> ConditionUpdate {
    ConditionUpdate::new(SNAPSHOT_READY, true, "Ready", message)
}

impl Reconciler for RestoreReconciler {
    async fn reconcile(&self, key: &ObjectKey) -> std::result::Result<Outcome, ReconcileError> {
        let context = &self.context;
        let kept = context
            .discard_unused_data()
            .and_then(|()| context.databases.etcd.kept());
        let kept = kept.map_err(|problem| ReconcileError::transient(problem.message))?;
        let Some(restore) = context.restores.get(key) else {
            return Ok(Outcome::AwaitChange);
        };
        let machine = context
            .new_machine(&restore)
            .filter(|machine| !machine.is_deleting());
        let planned = restore
            .progress()
            .map(|progress| progress.plan.delete)
            .unwrap_or_default();
        let mut old_machines = planned
            .iter()
            .filter_map(|name| context.machines.get(&key.with_name(name)));
        let facts = Facts {
            has_boot_data: machine
                .as_ref()
                .is_some_and(|machine| machine.spec.bootstrap.data_secret_name.is_some()),
            has_data: machine
                .as_ref()
                .and_then(|machine| machine.uid())
                .is_some_and(|uid| kept.contains(&uid)),
            has_old_machine: old_machines.any(|machine| !machine.is_deleting()),
        };
        let Some(task) = task(&restore, facts) else {
            return Ok(Outcome::AwaitChange);
        };
        // The provider must learn of lost data before the long work that replaces it.
        if let Some(source) = restore
            .source()
            .filter(|source| source.has_prepared_data() && !facts.has_data)
        {
            self.record(
                &restore,
                &Source {
                    ready_in: None,
                    ..source
                },
            )
            .await?;
            return Ok(Outcome::Requeue(Duration::ZERO));
        }
        // The control plane provider reports the pause.
        let cluster = key.with_name(&restore.spec.cluster_name);
        if context
            .clusters
            .get(&cluster)
            .as_deref()
            .is_some_and(is_paused)
        {
            return Ok(Outcome::AwaitChange);
        }
        let (update, outcome) = match self.perform(&restore, &task, machine.as_deref()).await {
            Ok(update) if matches!(task, Task::Prepare | Task::Load) => {
                (update, Outcome::Requeue(POLL))
            }
            Ok(update) => (update, Outcome::AwaitChange),
            Err(problem) if task == Task::Save => {
                let message =
                    format!("{problem}. To give up the current data, set spec.skipSafetySnapshot");
                (
                    failure(SNAPSHOT_READY, &problem.reason.because(message)),
                    Outcome::Requeue(RETRY),
                )
            }
            Err(problem) => (failure(SNAPSHOT_READY, &problem), Outcome::Requeue(RETRY)),
        };
        // Long work has reported its beginning since.
        let shown = context
            .restores
            .get(key)
            .unwrap_or_else(|| Arc::clone(&restore));
        context
            .report(&*restore, shown.conditions(), update)
            .await
            .map(|()| outcome)
    }
}

impl RestoreReconciler {
    async fn perform(
        &self,
        restore: &EtcdRestore,
        task: &Task,
        machine: Option<&Machine>,
    ) -> Result<ConditionUpdate> {
        let context = &self.context;
        let cluster = &restore.spec.cluster_name;
        let backup = context
            .backup_of(&cluster_of(restore, cluster))
            .ok_or_else(|| {
                Reason::InvalidSettings.because(format!(
                    "Cluster {cluster} has no EtcdBackup, which names the store and the key"
                ))
            })?;
        let mut recorded = restore.source();
        let mut source = recorded.clone().unwrap_or_default();
        let update = match (task, machine) {
            (Task::ListNewWorkers, _) => {
                let (_, contents) = self.open(restore, &backup).await?;
                source.new_workers = self.describe(restore, &contents).new_workers;
                done(VERIFIED)
            }
            (Task::Verify, _) => {
                let objects = objects::collect(context.writer.client(), &backup).await?;
                let keys = Some(fingerprints(Objects(&objects)));
                let has_new_keys = source.keys != keys;
                // The Machine of a confirmed plan gets these keys even if the verification fails.
                if has_new_keys && let Some(recorded) = &mut recorded {
                    recorded.keys.clone_from(&keys);
                    self.record(restore, recorded).await?;
                }
                let (store, contents) = self.open(restore, &backup).await?;
                let has_failed = conditions::is_false(restore.conditions(), SNAPSHOT_READY);
                if has_new_keys || has_failed {
                    let verify = async |_| {
                        self.verify(&backup, &store, &contents, Objects(&objects))
                            .await
                    };
                    self.attempt(restore, "Verifying the snapshot", verify)
                        .await?;
                }
                source = Source {
                    keys,
                    safety_snapshot: source.safety_snapshot,
                    ..self.describe(restore, &contents)
                };
                done(VERIFIED)
            }
            (Task::Save, _) => {
                let store = context.store(&backup).await?;
                let save = async |attempt| self.save(&backup, &store, attempt).await;
                let name = self
                    .attempt(restore, "Taking a snapshot of the current data", save)
                    .await?;
                let update = done(format!("The current data is in snapshot {name}"));
                source.safety_snapshot = Some(name);
                update
            }
            (Task::Prepare | Task::Load, None) => working("Waiting for the new Machine"),
            (Task::Prepare, Some(machine)) => {
                self.prepare(restore, &backup, machine, &mut source).await?
            }
            (Task::Load, Some(machine)) => self.load(restore, &backup, machine).await?,
        };
        if recorded.as_ref() != Some(&source) {
            self.record(restore, &source).await?;
        }
        Ok(update)
    }

    async fn record(
        &self,
        restore: &EtcdRestore,
        source: &Source,
    ) -> std::result::Result<(), ReconcileError> {
        let key = ObjectKey::of(restore);
        let patch = restore.recording(SOURCE, source);
        fault::around(
            "record-source",
            self.context
                .writer
                .merge_unchecked::<EtcdRestore>(&key, &patch),
        )
        .await
        .map(drop)
    }

    /// Reports the beginning of long work, and does it unless it has failed a moment ago.
    async fn attempt<T, F: Future<Output = Result<T>>>(
        &self,
        restore: &EtcdRestore,
        message: &str,
        work: impl FnOnce(usize) -> F,
    ) -> Result<T> {
        let attempt = self
            .backoff
            .check(restore, self.context.clock.monotonic())?;
        if attempt == 0 {
            self.context
                .report(restore, restore.conditions(), working(message))
                .await?;
        }
        let result = work(attempt).await;
        self.backoff
            .record(restore, self.context.clock.monotonic(), result)
    }

    async fn open(&self, restore: &EtcdRestore, backup: &EtcdBackup) -> Result<(Store, Contents)> {
        let time = restore
            .spec
            .snapshot
            .as_deref()
            .and_then(time_of)
            .ok_or_else(|| {
                Reason::InvalidSettings
                    .because("spec.snapshot must be a name as `kubectl basalt backups` lists them")
            })?;
        self.context.store(backup).await?.find(time).await
    }

    /// Verifies a snapshot with the keys that a new machine would get now.
    async fn verify(
        &self,
        backup: &EtcdBackup,
        store: &Store,
        contents: &Contents,
        objects: Objects<'_>,
    ) -> Result<()> {
        let verified = self
            .context
            .databases
            .begin(Purpose::Restore)
            .await
            .verify(store, contents, objects)
            .await;
        self.context
            .catalog
            .record(backup, contents.time, &verified);
        verified?.require_keys()
    }

    /// Takes the safety snapshot, and returns its name. The Machines that are about to be deleted
    /// may have the only copy of a key that it lacks.
    async fn save(&self, backup: &EtcdBackup, store: &Store, attempt: usize) -> Result<String> {
        let snapshot = self
            .context
            .take_snapshot(backup, store, Purpose::Restore, attempt)
            .await?;
        let Some(defect) = snapshot.known_defect() else {
            return Ok(snapshot.name);
        };
        // Each attempt would leave another one.
        store.delete(snapshot.time.0).await?;
        let cause = defect.description();
        Err(Reason::SnapshotFailed.because(format!(
            "A snapshot of the current data is not whole, because {cause}"
        )))
    }

    fn describe(&self, restore: &EtcdRestore, contents: &Contents) -> Source {
        let Some(database) = &contents.database else {
            return Source::default();
        };
        let machines = self
            .context
            .machines
            .by_index(BY_CLUSTER, &cluster_of(restore, &restore.spec.cluster_name));
        let is_new = |machine: &&Arc<Machine>| {
            !machine.is_control_plane() && !database.nodes.contains(&machine.spec.provider_id)
        };
        Source {
            time: contents.time,
            kubernetes: database.kubernetes.clone(),
            etcd: database.etcd.clone(),
            new_workers: machines
                .iter()
                .filter(is_new)
                .map(|machine| machine.name_any())
                .collect(),
            ..Source::default()
        }
    }

    async fn target(
        &self,
        restore: &EtcdRestore,
        backup: &EtcdBackup,
        machine: &Machine,
    ) -> Result<Target> {
        Ok(Target {
            uid: machine.uid().unwrap_or_default(),
            addresses: machine.ip_addresses(),
            protocol: restore.protocol(),
            options: self.context.etcd(backup).await?,
        })
    }

    async fn prepare(
        &self,
        restore: &EtcdRestore,
        backup: &EtcdBackup,
        machine: &Machine,
        source: &mut Source,
    ) -> Result<ConditionUpdate> {
        let context = &self.context;
        let name = machine.name_any();
        let target = self.target(restore, backup, machine).await?;
        let Some(member) = context.databases.etcd.find_receiver(&target).await else {
            return Ok(working(format!(
                "Waiting for Machine {name} to answer at port 2379. If it has booted, open that \
                 port to the management cluster, and check that the VM template has openssl"
            )));
        };
        if !context.databases.etcd.kept()?.contains(&target.uid) {
            let objects = objects::collect(context.writer.client(), backup).await?;
            if source
                .keys
                .as_ref()
                .is_some_and(|keys| *keys != fingerprints(Objects(&objects)))
            {
                return Err(Reason::TransferFailed.because(format!(
                    "The encryption keys have changed since Machine {name} was created: delete \
                     it, and another one is created"
                )));
            }
            let prepare = async |_| {
                let (store, contents) = self.open(restore, backup).await?;
                let work = context.databases.begin(Purpose::Restore).await;
                let revision = context.clock.now().as_second() * REVISIONS_PER_SECOND;
                let new = NewCluster {
                    member: &member,
                    token: &target.uid,
                    revision,
                };
                work.prepare(&store, &contents, Objects(&objects), new)
                    .await?;
                // A file that an earlier verification has missed is back.
                context.catalog.record(backup, contents.time, &Ok(()));
                Ok(())
            };
            self.attempt(restore, "Preparing the data", prepare).await?;
        }
        source.receiver = Some(target.uid);
        source.ready_in = restore.progress().map(|progress| progress.since);
        Ok(done(format!(
            "The data is prepared, and Machine {name} waits for it"
        )))
    }

    /// Needs neither the store nor a turn.
    async fn load(
        &self,
        restore: &EtcdRestore,
        backup: &EtcdBackup,
        machine: &Machine,
    ) -> Result<ConditionUpdate> {
        let etcd = &self.context.databases.etcd;
        let name = machine.name_any();
        let target = self.target(restore, backup, machine).await?;
        if etcd.find_receiver(&target).await.is_some() {
            let send = async |_| {
                if self.sent.get(&target.uid).is_some() {
                    self.sent.remove(&target.uid);
                    return Err(Reason::TransferFailed.because(format!(
                        "Machine {name} has not accepted the data: read its console, and check \
                         the free space for etcd"
                    )));
                }
                fault::around("send-data", etcd.send(&target))
                    .await
                    .map(|()| self.sent.insert(target.uid.clone(), ()))
            };
            self.attempt(restore, "Sending the data", send).await?;
        }
        Ok(working(format!(
            "Waiting for the API server of Machine {name}"
        )))
    }
}

#[cfg(test)]
mod tests {
    use operations::record::PROGRESS;
    use serde_json::json;

    use super::*;

    #[test]
    fn sends_data_only_in_the_phase_loading_of_the_confirmed_object() {
        let task_in = |phase: &str, uid: &str| {
            let time = "2027-01-31T03:00:00Z";
            let record = |record| json!({"version": 1, "uid": "u", "record": record}).to_string();
            let annotations = json!({
                PROGRESS: record(json!({"phase": phase, "since": time, "plan": {"id": "p", "safetySnapshot": true}})),
                SOURCE: record(json!({"time": time, "kubernetes": "", "etcd": "", "receiver": "earlier"})),
            });
            let spec = json!({"clusterName": "c", "snapshot": "s"});
            let restore =
                json!({"metadata": {"uid": uid, "annotations": annotations}, "spec": spec});
            task(
                &serde_json::from_value(restore).unwrap(),
                Facts {
                    has_boot_data: true,
                    has_data: true,
                    has_old_machine: true,
                },
            )
        };
        let tasks = [
            "Preparing",
            "Saving",
            "Fencing",
            "Loading",
            "Finishing",
            "Completed",
        ]
        .map(|phase| task_in(phase, "u"));
        assert_eq!(
            tasks,
            [
                Some(Task::Prepare),
                Some(Task::Save),
                Some(Task::Prepare),
                Some(Task::Load),
                None,
                None
            ]
        );
        assert_eq!(task_in("Loading", "copy"), Some(Task::Verify));
        assert_eq!(task_in("Completed", "copy"), None);
        assert_eq!(task_in("OfALaterRelease", "u"), None);
    }
}
