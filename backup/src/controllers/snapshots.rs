//! Takes the snapshots of an `EtcdBackup`, deletes old ones, and lists the others in its status.

use std::{sync::Arc, time::Duration};

use cluster_api::{
    conditions::{ConditionUpdate, types::READY, update_conditions},
    v1beta2::Cluster,
};
use jiff::Timestamp;
use kube::ResourceExt;
use manager::{
    Manager, ObjectKey, Outcome, ReconcileError, Reconciler,
    bounded_cache::{BoundedCache, MAX_OBJECTS},
    fault,
};
use operations::{
    EtcdBackup,
    backup::{CURRENT, EtcdBackupStatus, SecretsCheck, Snapshot},
    restore::Phase,
};

use super::{
    backoff::Backoff,
    context::{BY_CLUSTER, Context, RETRY, cluster_of, failure, keys_of},
};
use crate::{
    problem::{Reason, Result},
    schedule,
    store::{Store, time_of},
};

/// Number of snapshots in the status.
const LISTED: usize = 50;
/// Workers wait for stores and clusters, but only one at a time has a database.
const WORKERS: usize = 8;

struct SnapshotReconciler {
    context: Arc<Context>,
    backoff: Backoff,
    /// The newest snapshot that was opened and the digest of the keys that did it, by backup.
    opened: BoundedCache<String, (String, String)>,
}

pub fn register(manager: &mut Manager, context: &Arc<Context>) {
    let reconciler = SnapshotReconciler {
        context: Arc::clone(context),
        backoff: Backoff::new(),
        opened: BoundedCache::new(MAX_OBJECTS),
    };
    let (of_cluster, of_restore) = (context.backups.clone(), context.backups.clone());
    manager
        .controller("etcdbackup", &context.backups, reconciler, WORKERS)
        .watches(&context.clusters, move |old, new| {
            let state = |it: &Cluster| (it.uid(), it.spec.paused, it.is_control_plane_initialized());
            let changed = new.or(old).filter(|_| old.map(state) != new.map(state));
            changed.map(|cluster| keys_of(&of_cluster, &ObjectKey::of(cluster).to_string())).unwrap_or_default()
        })
        .watches(&context.restores, move |_, new| {
            let ended = new.filter(|restore| restore.phase() == Phase::Completed);
            ended.map(|it| keys_of(&of_restore, &cluster_of(it, &it.spec.cluster_name))).unwrap_or_default()
        });
}

impl Reconciler for SnapshotReconciler {
    async fn reconcile(&self, key: &ObjectKey) -> std::result::Result<Outcome, ReconcileError> {
        let context = &self.context;
        let Some(backup) = context.backups.get(key) else { return Ok(Outcome::AwaitChange) };
        if let Some(patch) = context.cluster(&backup).ok().and_then(|it| operations::ownership(&backup.metadata, &it)) {
            fault::around("own-backup", context.writer.merge(&*backup, patch)).await?;
            return Ok(Outcome::AwaitChange);
        }
        // While the store does not answer, its snapshots are unknown and not deleted.
        let mut snapshots = backup.snapshots().to_vec();
        let next = self.settle(&backup, &mut snapshots).await;
        let now = context.clock.now();
        let updates = vec![ready(&snapshots, &next), current(&snapshots, backup.interval(), now)];
        let conditions = update_conditions(backup.conditions(), updates, backup.metadata.generation, now);
        let status = EtcdBackupStatus { snapshots, conditions };
        fault::around("write-backup-status", context.writer.apply_status(&*backup, &status, &[])).await?;
        Ok(Outcome::Requeue(next.map_or(RETRY, |next| next.duration_since(now).try_into().unwrap_or_default())))
    }
}

impl SnapshotReconciler {
    /// Brings the store up to date, and returns the time of the next snapshot.
    async fn settle(&self, backup: &EtcdBackup, snapshots: &mut Vec<Snapshot>) -> Result<Timestamp> {
        let context = &self.context;
        let store = context.store(backup).await?;
        let cluster = cluster_of(backup, &backup.spec.cluster_name);
        let restores = context.restores.by_index(BY_CLUSTER, &cluster);
        let ends = restores.iter().filter_map(|it| it.progress()).filter(|progress| progress.phase == Phase::Completed);
        let requested = backup.spec.requested_at.iter().map(|time| time.0);
        let requests: Vec<_> = ends.map(|progress| progress.since).chain(requested).collect();
        let next = |newest| schedule::next_snapshot(&cluster, backup.interval(), newest, &requests);
        // A store that refuses deletions still gets snapshots, and a full one gets room first.
        let mut pruned = self.refresh(backup, &store, snapshots).await?;
        let mut newest = self.newest_usable(backup, &store, snapshots).await?;
        if next(newest) <= context.clock.now() {
            if !context.cluster(backup)?.is_control_plane_initialized() {
                return Err(Reason::ClusterUnavailable.because("Waiting for the control plane to be initialized"));
            }
            let attempt = self.backoff.check(backup, context.clock.monotonic())?;
            let taken = context.take_snapshot(backup, &store, attempt).await;
            newest = Some(self.backoff.record(backup, context.clock.monotonic(), taken)?.time.0);
            pruned = self.refresh(backup, &store, snapshots).await?;
        }
        pruned.map(|()| next(newest))
    }

    /// Deletes expired snapshots, and lists the others. The inner result is that of the deletions.
    async fn refresh(&self, backup: &EtcdBackup, store: &Store, snapshots: &mut Vec<Snapshot>) -> Result<Result<()>> {
        let mut stored = store.list().await?;
        let restores = self.context.restores.by_index(BY_CLUSTER, &cluster_of(backup, &backup.spec.cluster_name));
        let protected: Vec<_> = restores.iter().flat_map(|it| it.snapshots()).filter_map(|it| time_of(&it)).collect();
        let (now, mut pruned) = (self.context.clock.now(), Ok(()));
        // A snapshot with an index of another format, or a damaged one, neither counts nor expires.
        let mut listed = Vec::new();
        for time in stored.verified.clone().into_iter().rev().filter(|time| *time <= now) {
            let known = snapshots.iter().find(|known| known.time.0 == time).cloned();
            match known {
                Some(known) => listed.push(known),
                None if listed.len() >= LISTED => {}
                None => match store.read_index(time).await {
                    Err(problem) if problem.reason == Reason::SnapshotUnusable => _ = stored.verified.remove(&time),
                    index => listed.push(index?),
                },
            }
        }
        for time in schedule::expired(&stored, backup.spec.keep, &protected, now) {
            pruned = store.delete(time).await;
            if pruned.is_err() {
                break;
            }
            listed.retain(|snapshot| snapshot.time.0 != time);
        }
        listed.truncate(LISTED);
        *snapshots = listed;
        Ok(pruned)
    }

    /// Returns the time of the newest snapshot, unless the keys do not open it, for example because they were replaced.
    async fn newest_usable(&self, backup: &EtcdBackup, store: &Store, all: &[Snapshot]) -> Result<Option<Timestamp>> {
        let Some(newest) = all.first() else { return Ok(None) };
        let (uid, opened) = (backup.uid().unwrap_or_default(), (newest.name.clone(), store.key.digest()));
        if self.opened.get(&uid).as_ref() != Some(&opened) {
            match store.read_contents(newest.time.0).await {
                Err(problem) if problem.reason == Reason::SnapshotUnusable => return Ok(None),
                contents => drop(contents?),
            }
            self.opened.insert(uid, opened);
        }
        Ok(Some(newest.time.0))
    }
}

fn ready(snapshots: &[Snapshot], settled: &Result<Timestamp>) -> ConditionUpdate {
    match (settled, snapshots.first()) {
        (Err(problem), _) => failure(READY, problem),
        (_, Some(newest)) if newest.secrets == SecretsCheck::Unreadable => ConditionUpdate::new(
            READY,
            false,
            "EncryptionKeyMissing",
            "A new control plane machine could not decrypt the Secrets in the newest snapshot: copy the configuration for \
             encryption from a running machine, as the runbook \"Lost encryption key\" describes",
        ),
        _ => ConditionUpdate::new_true(READY, READY),
    }
}

fn current(snapshots: &[Snapshot], interval: Duration, now: Timestamp) -> ConditionUpdate {
    match snapshots.first() {
        Some(newest) if now.duration_since(newest.time.0).unsigned_abs() <= 2 * interval => {
            ConditionUpdate::new_true(CURRENT, "Current")
        }
        Some(newest) => {
            ConditionUpdate::new(CURRENT, false, "Outdated", format!("The newest snapshot is {}", newest.name))
        }
        None => ConditionUpdate::new(CURRENT, false, "NoSnapshot", "The store has no verified snapshot"),
    }
}
