//! Computes the status and the condition of a pool's persistent disks.

use std::time::Duration;

use cluster_api::conditions::ConditionUpdate;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::{decide::Plan, observe::Disk};
use crate::{
    api::{
        DCSIpHostnamePool, PoolReason, condition_types,
        pool::{DiskPhase, PersistentDiskStatus},
    },
    records::{
        disks::{DiskKey, DiskRecord, DiskRecords},
        requests::DELETE_VOLUMES,
    },
};

/// Maximum number of disks that a message lists by name.
const NAMED: usize = 5;

/// Result of reconciling the disks of a pool.
#[derive(Clone, Debug, Default)]
pub struct PoolDisksStatus {
    /// Status of each disk.
    pub statuses: Vec<PersistentDiskStatus>,
    /// Condition of all disks; `None` if the pool has none.
    pub condition: Option<ConditionUpdate>,
    /// Delay before the next reconcile; `None` if a watch triggers it.
    pub requeue_after: Option<Duration>,
    /// Number of disks that still have a record.
    pub record_count: usize,
    /// URNs of the volumes that are kept although their entry or pool was deleted.
    pub kept: Vec<String>,
}

impl PoolDisksStatus {
    /// Reports records that cannot be parsed. Nothing else is done.
    pub(super) fn unreadable(pool: &DCSIpHostnamePool, message: String) -> Self {
        Self {
            statuses: pool
                .status
                .clone()
                .unwrap_or_default()
                .persistent_disk_status,
            condition: Some(ConditionUpdate::new(
                condition_types::DISKS,
                false,
                PoolReason::RecordUnreadable,
                message,
            )),
            requeue_after: None,
            record_count: 1,
            kept: Vec::new(),
        }
    }

    pub(super) fn of<'a>(
        pool: &DCSIpHostnamePool,
        plans: impl Iterator<Item = (&'a Disk, &'a Plan)>,
        records: DiskRecords,
        now: Timestamp,
    ) -> Self {
        let before = pool
            .status
            .iter()
            .flat_map(|status| &status.persistent_disk_status);
        let before: Vec<&PersistentDiskStatus> = before.collect();
        let mut result = Self {
            record_count: records.len(),
            ..Self::default()
        };
        for (disk, plan) in plans {
            result.requeue_after = [result.requeue_after, plan.requeue_after]
                .into_iter()
                .flatten()
                .min();
            let Some(phase) = plan.phase else { continue };
            let known = before
                .iter()
                .find(|known| known.ip == disk.key.ip && known.slot == disk.key.slot);
            let record = records
                .get(&disk.key)
                .or(plan.record.as_ref())
                .cloned()
                .unwrap_or_default();
            let path = disk
                .declared
                .as_ref()
                .and_then(|declared| declared.path.clone());
            let kept = if disk.is_kept && !record.ending {
                record.volume.as_ref()
            } else {
                None
            };
            let advice = |urn| {
                format!(
                    "the volume is kept for its Cluster; to delete it, set annotation \
                     {DELETE_VOLUMES} to {urn}"
                )
            };
            result.kept.extend(kept.cloned());
            result.statuses.push(PersistentDiskStatus {
                last_error: plan.error.clone().or_else(|| kept.map(advice)),
                last_transition_time: known
                    .filter(|known| known.phase == Some(phase))
                    .and_then(|known| known.last_transition_time.clone())
                    .or_else(|| Timestamp::from_second(now.as_second()).ok().map(Time)),
                path: path.or_else(|| known.and_then(|known| known.path.clone())),
                ..status(&disk.key, &disk.name, phase, &record)
            });
        }
        result.condition = condition(&result.statuses);
        result
    }
}

fn status(
    key: &DiskKey,
    name: &str,
    phase: DiskPhase,
    record: &DiskRecord,
) -> PersistentDiskStatus {
    let text = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
    PersistentDiskStatus {
        // During creation, the recorded VM is not yet one to which the volume is attached.
        attached_vm_urn: match phase {
            DiskPhase::Creating => None,
            _ => record.vm.clone(),
        },
        datastore_urn: text(&record.datastore),
        ip: key.ip.clone(),
        last_error: None,
        last_transition_time: None,
        name: Some(name.to_owned()),
        owner_machine_name: text(&record.machine),
        owner_machine_uid: text(&record.machine_uid),
        path: None,
        phase: Some(phase),
        slot: key.slot,
        volume_urn: record.volume.clone(),
    }
}

/// Returns a condition that lists the disks with errors or, if there are none, the disks in
/// transition.
fn condition(statuses: &[PersistentDiskStatus]) -> Option<ConditionUpdate> {
    if statuses.is_empty() {
        return None;
    }
    let in_phase = |fits: &dyn Fn(DiskPhase) -> bool| -> Vec<&PersistentDiskStatus> {
        statuses
            .iter()
            .filter(|disk| disk.phase.is_some_and(fits))
            .collect()
    };
    let failed = in_phase(&|phase| phase == DiskPhase::Error);
    if !failed.is_empty() {
        let describe = |disk: &&PersistentDiskStatus| {
            format!(
                "{}/{}: {}",
                disk.ip,
                disk.slot,
                disk.last_error.as_deref().unwrap_or_default()
            )
        };
        return Some(ConditionUpdate::new(
            condition_types::DISKS,
            false,
            PoolReason::DiskErrors,
            listed(&failed, describe),
        ));
    }
    let moving = in_phase(&|phase| !matches!(phase, DiskPhase::Available | DiskPhase::Attached));
    if moving.is_empty() {
        return Some(ConditionUpdate::new_true(
            condition_types::DISKS,
            PoolReason::Ready,
        ));
    }
    let describe = |disk: &&PersistentDiskStatus| {
        format!(
            "{}/{} is {:?}",
            disk.ip,
            disk.slot,
            disk.phase.unwrap_or(DiskPhase::Creating)
        )
    };
    Some(ConditionUpdate::new(
        condition_types::DISKS,
        false,
        PoolReason::InProgress,
        listed(&moving, describe),
    ))
}

fn listed<T>(all: &[T], describe: impl Fn(&T) -> String) -> String {
    let named: Vec<String> = all.iter().take(NAMED).map(describe).collect();
    let more = all.len().saturating_sub(NAMED);
    if more == 0 {
        named.join("; ")
    } else {
        format!("{}; and {more} more", named.join("; "))
    }
}
