//! Does what the phase of an `EtcdRestore` needs of the store and its keys, and records the result for the control plane
//! provider.

use std::{sync::Arc, time::Duration};

use cluster_api::{
    conditions::{ConditionUpdate, Status},
    v1beta2::Machine,
};
use etcd::CLIENT_PORT;
use futures::future::join_all;
use kube::ResourceExt;
use manager::{
    Manager, ObjectKey, Outcome, ReconcileError, Reconciler,
    bounded_cache::{BoundedCache, MAX_OBJECTS},
    fault,
};
use operations::{
    EtcdBackup, EtcdRestore,
    backup::SecretsCheck,
    record::{SOURCE, Source},
    restore::{Phase, SNAPSHOT_READY},
};

use super::{
    backoff::Backoff,
    context::{BY_CLUSTER, Context, RETRY, cluster_of, failure, keys_of},
};
use crate::{
    data::Receiver,
    objects::{self, Objects},
    problem::{Reason, Result},
    store::{Contents, Store, time_of},
};

/// Requeue interval while the new Machine boots.
const POLL: Duration = Duration::from_secs(2);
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
        backoff: Backoff::new(),
        sent: BoundedCache::new(MAX_OBJECTS),
    };
    let restores = context.restores.clone();
    manager.controller("etcdrestore", &context.restores, reconciler, WORKERS).watches(
        &context.machines,
        move |old, new| {
            let id = |machine: &Machine| machine.spec.provider_id.clone();
            let changed = new.or(old).filter(|_| old.map(id) != new.map(id));
            changed.map(|it| keys_of(&restores, &cluster_of(it, &it.spec.cluster_name))).unwrap_or_default()
        },
    );
}

/// What the add-on has to do.
#[derive(Debug, PartialEq, Eq)]
enum Task {
    Verify,
    ListNewWorkers,
    FindReceiver,
    Save,
    Load,
}

/// Returns the task of a restore. `receiver` is the UID of its new Machine.
fn task(restore: &EtcdRestore, receiver: Option<String>) -> Option<Task> {
    if restore.spec.snapshot.is_none() || restore.metadata.deletion_timestamp.is_some() || restore.phase().is_final() {
        return None;
    }
    let Some(source) = restore.source() else { return Some(Task::Verify) };
    let Some(progress) = restore.progress() else { return Some(Task::ListNewWorkers) };
    let saves = progress.plan.safety_snapshot && restore.spec.skip_safety_snapshot != Some(true);
    match progress.phase {
        Phase::Preparing if receiver.is_some() && source.receiver != receiver => Some(Task::FindReceiver),
        Phase::Saving if saves && source.safety_snapshot.is_none() => Some(Task::Save),
        Phase::Loading => Some(Task::Load),
        _ => None,
    }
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
        let Some(restore) = context.restores.get(key) else { return Ok(Outcome::AwaitChange) };
        let machine = restore.progress().and_then(|progress| context.machines.get(&key.with_name(progress.machine?)));
        let Some(task) = task(&restore, machine.as_ref().and_then(|machine| machine.uid())) else {
            return Ok(Outcome::AwaitChange);
        };
        let (update, outcome) = match self.perform(&restore, &task, machine.as_deref()).await {
            Ok(update) if matches!(task, Task::FindReceiver | Task::Load) => (update, Outcome::Requeue(POLL)),
            Ok(update) => (update, Outcome::AwaitChange),
            Err(problem) if task == Task::Save => {
                let message = format!("{problem}. To give up the current data, set spec.skipSafetySnapshot");
                (failure(SNAPSHOT_READY, &problem.reason.because(message)), Outcome::Requeue(RETRY))
            }
            Err(problem) => (failure(SNAPSHOT_READY, &problem), Outcome::Requeue(RETRY)),
        };
        // Long work has reported its beginning since.
        let shown = context.restores.get(key).unwrap_or_else(|| Arc::clone(&restore));
        context.report(&*restore, shown.conditions(), update).await.map(|()| outcome)
    }
}

impl RestoreReconciler {
    async fn perform(&self, restore: &EtcdRestore, task: &Task, machine: Option<&Machine>) -> Result<ConditionUpdate> {
        let (context, cluster) = (&self.context, &restore.spec.cluster_name);
        let backup = context.backup_of(&cluster_of(restore, cluster)).ok_or_else(|| {
            Reason::InvalidSettings
                .because(format!("Cluster {cluster} has no EtcdBackup, which names the store and the key"))
        })?;
        let mut source = restore.source().unwrap_or_default();
        let update = match task {
            Task::Verify | Task::ListNewWorkers => {
                let (store, contents) = self.open(restore, &backup).await?;
                if *task == Task::Verify {
                    let verify = async |_| self.verify(&backup, &store, &contents).await;
                    self.attempt(restore, "Verifying the snapshot", verify).await?;
                }
                source = self.describe(restore, &contents);
                done("The snapshot is verified")
            }
            Task::Save => {
                let store = context.store(&backup).await?;
                let save = async |attempt| context.take_snapshot(&backup, &store, attempt).await;
                let name = self.attempt(restore, "Taking a snapshot of the current data", save).await?.name;
                let update = done(format!("The current data is in snapshot {name}"));
                source.safety_snapshot = Some(name);
                update
            }
            Task::FindReceiver | Task::Load => {
                let Some(machine) = machine else { return Ok(working("Waiting for the new Machine")) };
                let (name, receiver) = (machine.name_any(), self.connect(restore, &backup, machine).await?);
                match receiver {
                    None if *task == Task::Load => working(format!("Waiting for the API server of Machine {name}")),
                    None => working(format!(
                        "Waiting for Machine {name} to answer at port 2379. If it has booted, open that port to the \
                         management cluster, and check that the VM template has openssl"
                    )),
                    Some(receiver) if *task == Task::Load => {
                        let load = async |_| self.load(restore, &backup, machine, receiver).await;
                        self.attempt(restore, "Preparing and sending the data", load).await?;
                        working(format!("Waiting for the API server of Machine {name}"))
                    }
                    Some(_) => {
                        source.receiver = machine.uid();
                        done(format!("Machine {name} waits for the data"))
                    }
                }
            }
        };
        if restore.source().as_ref() != Some(&source) {
            let (key, patch) = (ObjectKey::of(restore), restore.recording(SOURCE, &source));
            fault::around("record-source", context.writer.merge_unchecked::<EtcdRestore>(&key, &patch)).await?;
        }
        Ok(update)
    }

    /// Reports the beginning of long work, and does it unless it has failed a moment ago.
    async fn attempt<T, F: Future<Output = Result<T>>>(
        &self,
        restore: &EtcdRestore,
        message: &str,
        work: impl FnOnce(usize) -> F,
    ) -> Result<T> {
        let attempt = self.backoff.check(restore, self.context.clock.monotonic())?;
        if attempt == 0 {
            self.context.report(restore, restore.conditions(), working(message)).await?;
        }
        let result = work(attempt).await;
        self.backoff.record(restore, self.context.clock.monotonic(), result)
    }

    async fn open(&self, restore: &EtcdRestore, backup: &EtcdBackup) -> Result<(Store, Contents)> {
        let time = restore.spec.snapshot.as_deref().and_then(time_of).ok_or_else(|| {
            Reason::InvalidSettings.because("spec.snapshot must be a name as `kubectl basalt backups` lists them")
        })?;
        let store = self.context.store(backup).await?;
        let contents = store.read_contents(time).await?;
        Ok((store, contents))
    }

    /// Verifies a snapshot with the keys that a new machine would get now.
    async fn verify(&self, backup: &EtcdBackup, store: &Store, contents: &Contents) -> Result<()> {
        let objects = objects::collect(self.context.writer.client(), backup).await?;
        let verified = self.context.scratch.begin().await?.verify(store, contents, &Objects(&objects)).await?;
        if verified.secrets != SecretsCheck::Unreadable {
            return Ok(());
        }
        Err(Reason::SnapshotUnusable.because(format!(
            "A new machine would not have the key \"{}\" of Secrets in the snapshot: add it to the configuration for \
             encryption; `basalt-backup export --at` has the one of that time",
            verified.key
        )))
    }

    fn describe(&self, restore: &EtcdRestore, contents: &Contents) -> Source {
        let Some(database) = &contents.database else { return Source::default() };
        let machines = self.context.machines.by_index(BY_CLUSTER, &cluster_of(restore, &restore.spec.cluster_name));
        let is_new = |it: &&Arc<Machine>| !it.is_control_plane() && !database.nodes.contains(&it.spec.provider_id);
        Source {
            time: contents.time,
            kubernetes: database.kubernetes.clone(),
            etcd: database.etcd.clone(),
            new_workers: machines.iter().filter(is_new).map(|machine| machine.name_any()).collect(),
            ..Source::default()
        }
    }

    async fn connect(&self, restore: &EtcdRestore, backup: &EtcdBackup, machine: &Machine) -> Result<Option<Receiver>> {
        let (options, protocol) = (self.context.etcd(backup).await?, restore.protocol());
        let connect = |address| Receiver::connect((address, CLIENT_PORT).into(), &protocol, &options);
        Ok(join_all(machine.ip_addresses().into_iter().map(connect)).await.into_iter().flatten().next())
    }

    async fn load(&self, restore: &EtcdRestore, backup: &EtcdBackup, machine: &Machine, first: Receiver) -> Result<()> {
        let (context, uid, identity) = (&self.context, machine.uid().unwrap_or_default(), first.into_identity());
        let failed = |what: &str| Reason::TransferFailed.because(format!("Machine {} {what}", machine.name_any()));
        if self.sent.get(&uid).is_some() {
            self.sent.remove(&uid);
            return Err(failed("has not accepted the data: read its console, and check the free space for etcd"));
        }
        let (store, contents) = self.open(restore, backup).await?;
        let work = context.scratch.begin().await?;
        work.prepare(&store, &contents, &Objects(&contents.objects), &identity, context.clock.now()).await?;
        // The script listens again a moment after each connection.
        for _ in 0..10 {
            if let Some(receiver) = self.connect(restore, backup, machine).await? {
                return work.send(receiver).await.map(|()| self.sent.insert(uid, ()));
            }
            tokio::time::sleep(POLL / 4).await;
        }
        Err(failed("no longer answers at port 2379: delete it, and another one is created"))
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
            let restore = json!({"metadata": {"uid": uid, "annotations": annotations}, "spec": spec});
            task(&serde_json::from_value(restore).unwrap(), Some("machine".to_owned()))
        };
        let tasks = ["Preparing", "Saving", "Fencing", "Loading", "Finishing", "Completed"].map(|it| task_in(it, "u"));
        assert_eq!(tasks, [Some(Task::FindReceiver), Some(Task::Save), None, Some(Task::Load), None, None]);
        assert_eq!(task_in("Loading", "copy"), Some(Task::Verify));
        assert_eq!(task_in("Completed", "copy"), None);
    }
}
