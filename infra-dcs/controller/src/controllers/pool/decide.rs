//! Decides on the finalizer, the status and the Events of a pool.

use cluster_api::conditions::{ConditionUpdate, types as common};
use jiff::Timestamp;
use kube::ResourceExt;

use crate::{
    addressing,
    api::{
        DCSIpHostnamePool, DCSIpHostnamePoolStatus, MACHINE_FINALIZER, POOL_FINALIZER, PoolReason,
        Problem,
        pool::{AllocationState, DiskPhase, PersistentDiskStatus},
        settle_conditions, stalled,
    },
    controllers::disks::{PoolDisksStatus, PoolMachine},
    records::{
        ip_claims::{self, IpClaims},
        machine::MachineRecord,
        requests::{DELETE_VOLUMES, RELEASE_ENTRIES},
    },
};

/// Returns whether a pool in use has no finalizer: it has just been claimed, or the finalizer was
/// removed by a user.
pub(super) fn lacks_finalizer(pool: &DCSIpHostnamePool, claims: &IpClaims) -> bool {
    let in_use = !claims.is_empty()
        || pool
            .annotations()
            .contains_key(crate::records::disks::ANNOTATION);
    in_use
        && pool.metadata.deletion_timestamp.is_none()
        && !pool
            .finalizers()
            .iter()
            .any(|finalizer| finalizer == POOL_FINALIZER)
}

/// Returns whether an unused pool needs a record to be moved or restored. An earlier release has
/// accepted its addresses, which the webhook refuses in a pool without records.
pub(super) fn lacks_record(pool: &DCSIpHostnamePool) -> bool {
    let mut contradictions = pool
        .spec
        .pool
        .iter()
        .flat_map(|entry| addressing::of_entry(&entry.network()));
    !pool.annotations().contains_key(ip_claims::ANNOTATION)
        && contradictions.any(|found| found.kind != addressing::Kind::Doubtful)
}

/// Returns whether machines wait for an entry and none is free or becomes free by itself.
pub(super) fn is_exhausted(pool: &DCSIpHostnamePool, holders: &[PoolMachine]) -> bool {
    let held = ip_claims::from_pool(pool);
    let waits = |holder: &PoolMachine| {
        let machine = &holder.machine;
        machine.metadata.deletion_timestamp.is_none()
            && machine
                .finalizers()
                .iter()
                .any(|finalizer| finalizer == MACHINE_FINALIZER)
            && ip_claims::recorded_network(
                machine,
                MachineRecord::from_machine(machine).ok().as_ref(),
            )
            .is_none()
            && held
                .values()
                .all(|claim| claim.machine != machine.name_any())
    };
    let is_in_use = |ip: &str| held.get(ip).is_some_and(|claim| !claim.is_released());
    pool.spec.pool.iter().all(|entry| is_in_use(entry.ip())) && holders.iter().any(waits)
}

/// Returns the reason for which a deleted pool still exists, and what ends that.
fn describe_deletion(
    pool: &DCSIpHostnamePool,
    disks: &PoolDisksStatus,
    is_in_use: bool,
) -> Problem<PoolReason> {
    let claims = ip_claims::from_pool(pool);
    let (retained, held): (Vec<_>, Vec<_>) = claims.iter().partition(|(_, claim)| claim.retained);
    if !held.is_empty() {
        let held: Vec<_> = held
            .iter()
            .map(|(ip, claim)| format!("{ip} ({})", claim.machine))
            .collect();
        let reason = if is_in_use {
            PoolReason::InUse
        } else {
            PoolReason::Deleting
        };
        return Problem::new(
            reason,
            format!(
                "waiting for the release of these entries: {}",
                held.join(", ")
            ),
        );
    }
    if !retained.is_empty() {
        let vms: Vec<_> = retained
            .iter()
            .map(|(ip, claim)| claim.release_request(ip))
            .collect();
        let message = format!(
            "retained VMs use entries of the pool; delete the VMs, then set annotation \
             {RELEASE_ENTRIES} to {}",
            vms.join(",")
        );
        return Problem::new(PoolReason::InUse, message);
    }
    if !disks.kept.is_empty() {
        let message = format!(
            "its volumes are kept, because their Cluster is not being deleted; to delete them \
             with their data, set annotation {DELETE_VOLUMES} to {}",
            disks.kept.join(",")
        );
        return Problem::new(PoolReason::InUse, message);
    }
    let error = disks
        .statuses
        .iter()
        .find_map(|disk| disk.last_error.as_deref())
        .unwrap_or_default();
    let message = match (disks.record_count, error) {
        (0, _) => "waiting for the deletion of the machines that refer to the pool".to_owned(),
        (count, "") => format!("{count} volumes are being deleted"),
        (count, error) => format!("{count} volumes could not be deleted yet: {error}"),
    };
    Problem::new(PoolReason::Deleting, message)
}

/// Returns the status of a pool. `disks` is the result of reconciling its disks.
pub(super) fn status(
    pool: &DCSIpHostnamePool,
    holders: &[PoolMachine],
    disks: PoolDisksStatus,
    paused: ConditionUpdate,
    now: Timestamp,
) -> DCSIpHostnamePoolStatus {
    let before = pool
        .status
        .as_ref()
        .map(|status| status.conditions.as_slice())
        .unwrap_or_default();
    let allocations = ip_claims::allocation_statuses(pool);
    let free = allocations
        .iter()
        .filter(|allocation| allocation.state == AllocationState::Free)
        .count();
    let count = |number: usize| i64::try_from(number).ok();
    let declared = pool
        .spec
        .pool
        .iter()
        .map(|entry| entry.persistent_disk.len())
        .sum();
    let failed = disks
        .statuses
        .iter()
        .filter(|disk| disk.phase == Some(DiskPhase::Error))
        .count();
    let failure = disks.condition.as_ref().filter(|condition| {
        failed > 0 || PoolReason::of(condition) == Some(PoolReason::RecordUnreadable)
    });
    let ready = match failure {
        _ if pool.metadata.deletion_timestamp.is_some() => {
            let Problem { reason, message } =
                describe_deletion(pool, &disks, holders.iter().any(PoolMachine::remains));
            ConditionUpdate::new(common::READY, false, reason, message)
        }
        Some(failed) => ConditionUpdate::new(
            common::READY,
            false,
            failed.reason.clone(),
            failed.message.clone(),
        ),
        None => ConditionUpdate::new_true(common::READY, PoolReason::Ready),
    };
    let conditions = [ready, paused]
        .into_iter()
        .chain(failure.map(stalled))
        .chain(disks.condition)
        .collect();
    DCSIpHostnamePoolStatus {
        conditions: settle_conditions(before, conditions, pool.metadata.generation, now),
        observed_generation: pool.metadata.generation,
        total: count(allocations.len()),
        free: count(free),
        disks: count(declared),
        disk_errors: count(failed),
        allocations,
        persistent_disk_status: disks.statuses,
    }
}

/// Returns whether a status has disks that are being created or attached, and no other news of
/// disks. Machines wait for the phases that follow.
pub(super) fn is_progress(pool: &DCSIpHostnamePool, status: &DCSIpHostnamePoolStatus) -> bool {
    let Some(before) = pool.status.as_ref().filter(|before| *before != status) else {
        return false;
    };
    let stored = |disk: &PersistentDiskStatus| {
        before
            .persistent_disk_status
            .iter()
            .find(|known| known.ip == disk.ip && known.slot == disk.slot)
    };
    let changed: Vec<_> = status
        .persistent_disk_status
        .iter()
        .filter(|disk| stored(disk) != Some(disk))
        .collect();
    let has_advanced = |disk: &&PersistentDiskStatus| {
        let phases = (stored(disk).and_then(|known| known.phase), disk.phase);
        disk.last_error.is_none()
            && matches!(
                phases,
                (None, Some(DiskPhase::Creating))
                    | (Some(DiskPhase::Available), Some(DiskPhase::Attaching))
            )
    };
    pool.metadata.deletion_timestamp.is_none()
        && !changed.is_empty()
        && changed.iter().all(has_advanced)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requires_finalizer_while_pool_is_in_use() {
        let mut pool = DCSIpHostnamePool::new("p", crate::api::DCSIpHostnamePoolSpec::default());
        let held = IpClaims::from([("10.0.0.7".to_owned(), ip_claims::IpClaim::new("m"))]);
        assert!(lacks_finalizer(&pool, &held) && !lacks_finalizer(&pool, &IpClaims::new()));
        pool.metadata.annotations = Some(
            [(
                crate::records::disks::ANNOTATION.to_owned(),
                "{}".to_owned(),
            )]
            .into(),
        );
        assert!(lacks_finalizer(&pool, &IpClaims::new()), "it has volumes");
        pool.metadata.finalizers = Some(vec![POOL_FINALIZER.to_owned()]);
        assert!(!lacks_finalizer(&pool, &held));
    }
}
