//! Takes the snapshots of an `EtcdBackup`, deletes old ones, and lists the others in its status.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use cluster_api::{
    conditions::{self, ConditionUpdate, types::READY, update_conditions},
    v1beta2::Cluster,
    version::Version,
};
use jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;
use manager::{Manager, ObjectKey, Outcome, ReconcileError, Reconciler, fault};
use operations::{
    EtcdBackup, EtcdRestore,
    backup::{CURRENT, Defect, EtcdBackupStatus, Snapshot},
    concurrency::Operation,
    restore::{Phase, SNAPSHOT_READY, accepts_data_of},
};

use super::{
    backoff::Backoff,
    context::{BY_CLUSTER, Context, RETRY, cluster_of, failure, keys_of},
};
use crate::{
    data::Purpose,
    problem::{Problem, Reason, Result},
    schedule::{self, Inventory},
    store::{Store, time_of},
};

/// Number of snapshots in the status.
const LISTED: usize = 50;
/// Workers wait for stores and clusters, but only one at a time has a database.
const WORKERS: usize = 8;
const LONGEST_BACKOFF: Duration = Duration::from_secs(15 * 60);
/// A snapshot that is due within this time is waited for, so that the status which answers a
/// request has its result.
const IMMINENT: SignedDuration = SignedDuration::from_secs(2);
/// Age of a Cluster up to which its first snapshot waits for a ready Node.
const NETWORK_TIMEOUT: SignedDuration = SignedDuration::from_mins(10);

struct SnapshotReconciler {
    context: Arc<Context>,
    backoff: Backoff,
}

/// Outcome of the deletion of expired snapshots. Its failure prevents no new snapshot.
enum Pruning {
    Done,
    Failed(Problem),
}

pub fn register(manager: &mut Manager, context: &Arc<Context>) {
    let reconciler = SnapshotReconciler {
        context: Arc::clone(context),
        backoff: Backoff::new(LONGEST_BACKOFF),
    };
    let of_cluster = context.backups.clone();
    let of_restore = context.backups.clone();
    manager
        .controller("etcdbackup", &context.backups, reconciler, WORKERS)
        .watches(&context.clusters, move |old, new| {
            let state = |cluster: &Cluster| {
                (
                    cluster.uid(),
                    cluster.spec.paused,
                    cluster.is_control_plane_initialized(),
                )
            };
            if old.map(state) == new.map(state) {
                return Vec::new();
            }
            new.or(old)
                .map(|cluster| keys_of(&of_cluster, &ObjectKey::of(cluster).to_string()))
                .unwrap_or_default()
        })
        .watches(&context.restores, move |old, new| {
            let state = |restore: &EtcdRestore| {
                let verified = conditions::get(restore.conditions(), SNAPSHOT_READY)
                    .map(|ready| ready.reason.clone());
                (
                    restore.phase().is_final(),
                    restore.running_operation(),
                    verified,
                )
            };
            if old.map(state) == new.map(state) {
                return Vec::new();
            }
            new.or(old)
                .map(|restore| {
                    keys_of(
                        &of_restore,
                        &cluster_of(restore, &restore.spec.cluster_name),
                    )
                })
                .unwrap_or_default()
        });
}

impl Reconciler for SnapshotReconciler {
    async fn reconcile(&self, key: &ObjectKey) -> std::result::Result<Outcome, ReconcileError> {
        let context = &self.context;
        let Some(backup) = context.backups.get(key) else {
            return Ok(Outcome::AwaitChange);
        };
        if let Some(patch) = context
            .cluster(&backup)
            .ok()
            .and_then(|cluster| operations::ownership(&backup.metadata, &cluster))
        {
            fault::around("own-backup", context.writer.merge(&*backup, patch)).await?;
            return Ok(Outcome::AwaitChange);
        }
        // While the store does not answer, its snapshots are unknown and not deleted.
        let mut snapshots = backup.snapshots().to_vec();
        let next = self.settle(&backup, &mut snapshots).await;
        let now = context.clock.now();
        let updates = vec![
            ready(&snapshots, &next),
            current(&snapshots, backup.interval(), now),
        ];
        let conditions = update_conditions(
            backup.conditions(),
            updates,
            backup.metadata.generation,
            now,
        );
        let status = EtcdBackupStatus {
            snapshots,
            conditions,
        };
        fault::around(
            "write-backup-status",
            context.writer.apply_status(&*backup, &status, &[]),
        )
        .await?;
        Ok(Outcome::Requeue(next.map_or(RETRY, |next| {
            next.duration_since(now).try_into().unwrap_or_default()
        })))
    }
}

impl SnapshotReconciler {
    /// Brings the store up to date, and returns the time of the next snapshot.
    async fn settle(
        &self,
        backup: &EtcdBackup,
        snapshots: &mut Vec<Snapshot>,
    ) -> Result<Timestamp> {
        let context = &self.context;
        let store = context.store(backup).await?;
        let cluster = cluster_of(backup, &backup.spec.cluster_name);
        let restores = context.restores.by_index(BY_CLUSTER, &cluster);
        let ends = restores
            .iter()
            .filter_map(|restore| restore.progress())
            .filter(|progress| progress.phase == Phase::Completed);
        let requested = backup.spec.requested_at.iter().map(|time| time.0);
        let requests: Vec<_> = ends
            .map(|progress| progress.since)
            .chain(requested)
            .collect();
        let next = |newest| schedule::next_snapshot(&cluster, backup.interval(), newest, &requests);
        context.discard_unused_data()?;
        // A store that refuses deletions still gets snapshots, and a full one gets room first.
        let mut pruning = self.refresh(backup, &store, snapshots).await?;
        // Another snapshot cures a damaged file or a replaced key, but no other defect.
        let newest = snapshots
            .first()
            .filter(|newest| newest.defect != Some(Defect::FileUnusable));
        let mut newest = newest.map(|newest| newest.time.0);
        let rest = next(newest).duration_since(context.clock.now());
        if rest <= IMMINENT {
            let running: Vec<_> = restores
                .iter()
                .filter_map(|restore| restore.running_operation())
                .collect();
            if let Some((_, reason)) = Operation::Snapshot.obstacle(&running) {
                return Err(Reason::ClusterUnavailable
                    .because(format!("Waiting for an EtcdRestore: {reason}")));
            }
            if snapshots.is_empty() {
                self.check_start(backup)?;
            }
            let attempt = self.backoff.check(backup, context.clock.monotonic())?;
            tokio::time::sleep(rest.try_into().unwrap_or_default()).await;
            let take = async {
                let time = context
                    .take_snapshot(backup, &store, Purpose::Backup, attempt)
                    .await?
                    .time
                    .0;
                pruning = self.refresh(backup, &store, snapshots).await?;
                // Without the backoff, a store that changes each file would get snapshots without a
                // pause.
                if snapshots.iter().any(|listed| {
                    listed.time.0 == time && listed.defect == Some(Defect::FileUnusable)
                }) {
                    return Err(Reason::StoreFailed.because(
                        "The store lists the new snapshot with another size: check the store",
                    ));
                }
                Ok(time)
            };
            let taken = take.await;
            newest = Some(
                self.backoff
                    .record(backup, context.clock.monotonic(), taken)?,
            );
        }
        match pruning {
            Pruning::Done => Ok(next(newest)),
            Pruning::Failed(problem) => Err(problem),
        }
    }

    /// Fails while a new cluster lacks its network plugin, which nothing would install again after
    /// a restore.
    fn check_start(&self, backup: &EtcdBackup) -> Result<()> {
        let cluster = self.context.cluster(backup)?;
        if !cluster.is_control_plane_initialized() {
            return Err(Reason::ClusterUnavailable
                .because("Waiting for the control plane to be initialized"));
        }
        let now = self.context.clock.now();
        let is_new = cluster
            .creation_timestamp()
            .is_some_and(|time| now.duration_since(time.0) < NETWORK_TIMEOUT);
        let machines = self.context.machines_of(backup);
        let has_network = machines
            .iter()
            .any(|machine| conditions::is_true(machine.conditions(), "NodeReady"));
        if is_new && !has_network && backup.spec.requested_at.is_none() {
            return Err(Reason::ClusterUnavailable
                .because("Waiting for a ready Node, which needs the network plugin"));
        }
        Ok(())
    }

    /// Deletes expired snapshots, and lists the others.
    async fn refresh(
        &self,
        backup: &EtcdBackup,
        store: &Store,
        snapshots: &mut Vec<Snapshot>,
    ) -> Result<Pruning> {
        let context = &self.context;
        let history = store.history().await?;
        let mut inventory = Inventory::default();
        let mut directories = BTreeMap::new();
        let mut listed = BTreeMap::new();
        for store in &history {
            let stored = store.list().await?;
            directories.extend(
                stored
                    .indexed
                    .keys()
                    .chain(&stored.incomplete)
                    .map(|time| (*time, store)),
            );
            inventory.incomplete.extend(stored.incomplete);
            for (&time, &sizes) in stored.indexed.range(..=context.clock.now()) {
                // A snapshot with an index of another format, or a damaged one, neither counts nor
                // expires.
                let Some(snapshot) = context.catalog.describe(backup, store, time, sizes).await?
                else {
                    continue;
                };
                let group = if snapshot.is_whole() {
                    &mut inventory.whole
                } else {
                    &mut inventory.defective
                };
                group.insert(time);
                listed.insert(time, snapshot);
            }
        }
        let restores = context
            .restores
            .by_index(BY_CLUSTER, &cluster_of(backup, &backup.spec.cluster_name));
        let protected: Vec<_> = restores
            .iter()
            .flat_map(|restore| restore.snapshots())
            .filter_map(|name| time_of(&name))
            .collect();
        let mut expired = schedule::expired(
            &inventory,
            backup.spec.keep,
            &protected,
            context.clock.now(),
        );
        let mut pruning = Pruning::Done;
        if let Some(damaged) = restores
            .iter()
            .find(|restore| restore.unreadable_record().is_some())
        {
            expired.clear();
            pruning = Pruning::Failed(Reason::InvalidSettings.because(format!(
                "No snapshot expires while a record of EtcdRestore {} cannot be read: correct or \
                 delete that object",
                damaged.name_any()
            )));
        }
        for (time, store) in directories
            .into_iter()
            .filter(|(time, _)| expired.contains(time))
        {
            match store.delete(time).await {
                Ok(()) => _ = listed.remove(&time),
                Err(problem) => pruning = Pruning::Failed(problem),
            }
        }
        let version = context
            .version_of(backup)
            .and_then(|text| text.parse::<Version>().ok());
        *snapshots = for_status(listed.into_values().rev().collect(), version.as_ref());
        Ok(pruning)
    }
}

/// Returns the newest snapshots, and among them the newest whole one. `version` is that of the
/// cluster.
fn for_status(mut snapshots: Vec<Snapshot>, version: Option<&Version>) -> Vec<Snapshot> {
    for snapshot in &mut snapshots {
        if version.is_some_and(|version| !accepts_data_of(version.minor(), &snapshot.version)) {
            snapshot.defect.get_or_insert(Defect::VersionSkew);
        }
    }
    if let Some(whole) = snapshots
        .iter()
        .position(Snapshot::is_whole)
        .filter(|index| *index >= LISTED)
    {
        snapshots.swap(LISTED - 1, whole);
    }
    snapshots.truncate(LISTED);
    snapshots
}

fn ready(snapshots: &[Snapshot], settled: &Result<Timestamp>) -> ConditionUpdate {
    match (settled, snapshots.first().and_then(Snapshot::known_defect)) {
        (Err(problem), _) => failure(READY, problem),
        (_, Some(defect)) => {
            let reason = if defect == Defect::EncryptionKeyMissing {
                "EncryptionKeyMissing"
            } else {
                "SnapshotDefective"
            };
            let message = format!(
                "The newest snapshot cannot be restored whole, because {}",
                defect.description()
            );
            ConditionUpdate::new(READY, false, reason, message)
        }
        _ => ConditionUpdate::new_true(READY, READY),
    }
}

fn current(snapshots: &[Snapshot], interval: Duration, now: Timestamp) -> ConditionUpdate {
    match snapshots.iter().find(|snapshot| snapshot.is_whole()) {
        Some(newest) if now.duration_since(newest.time.0).unsigned_abs() <= 2 * interval => {
            ConditionUpdate::new_true(CURRENT, "Current")
        }
        Some(newest) => ConditionUpdate::new(
            CURRENT,
            false,
            "Outdated",
            format!("The newest whole snapshot is {}", newest.name),
        ),
        None => ConditionUpdate::new(
            CURRENT,
            false,
            "NoSnapshot",
            "The store has no verified snapshot",
        ),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn snapshot(version: &str, secrets: &str) -> Snapshot {
        let time = Timestamp::UNIX_EPOCH;
        let index = json!({
            "name": "s",
            "time": time,
            "revision": 1,
            "size": 1,
            "version": version,
            "secrets": secrets,
        });
        serde_json::from_value(index).unwrap()
    }

    #[test]
    fn only_a_whole_snapshot_is_current() {
        let version = "v1.36.8".parse().ok();
        let reason = |all| {
            current(
                &for_status(all, version.as_ref()),
                RETRY,
                Timestamp::UNIX_EPOCH,
            )
            .reason
        };
        let mut all = vec![snapshot("v1.36.8", "Unreadable"); LISTED];
        all.push(snapshot("v1.34.5", "Readable"));
        assert_eq!(reason(all.clone()), "NoSnapshot");
        all.push(snapshot("v1.35.0", "Readable"));
        assert_eq!(reason(all), "Current");
    }
}
