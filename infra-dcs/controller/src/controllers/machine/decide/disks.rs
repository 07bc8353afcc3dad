//! Steps that wait for the persistent disks of a machine's pool entry. The pool controller attaches
//! and detaches disks; a machine only requests it.

use cluster_api::conditions::ConditionUpdate;
use dcs_proto::v1;

use super::{
    Decision, Facts, Plan, Step,
    conditions::false_condition,
    plan::{POLL, SOON, plan, plan_with_condition, wait},
};
use crate::{
    api::{MachineReason, Problem, condition_types},
    controllers::{disks::readiness, machine::volumes},
    records::machine::{DiskRequest, Work},
};

/// Waits until the disks of the entry exist and are detached from the previous VM.
pub(super) fn check_before_creation(facts: &Facts<'_>) -> Option<Decision> {
    if facts.machine.spec.vm_urn.is_some() {
        return None;
    }
    let pool = facts.pool?;
    let ip = facts.record.ip()?;
    Some(wait_for_disks(readiness::check_before_creation(pool, ip)?))
}

/// Waits until the disks are attached before the first start. Otherwise the guest would boot
/// without its data.
pub(super) fn check_before_start(facts: &Facts<'_>, vm: &v1::Machine) -> Option<Decision> {
    let pool = facts.pool?;
    let ip = facts.record.ip()?;
    if !readiness::has_disks(pool, ip) {
        let message = format!(
            "entry {ip} and its disks were removed from the pool; add it again, or delete the \
             Machine"
        );
        return readiness::had_disks(pool, ip)
            .then(|| wait_for_disks(Problem::new(MachineReason::EntryRemoved, message)));
    }
    if facts.record.disks != Some(DiskRequest::Attach) {
        return Some(plan(Step::RequestDisks(DiskRequest::Attach)));
    }
    Some(wait_for_disks(readiness::check_before_start(pool, ip, vm)?))
}

/// Deletes a stopped VM once it has only its own disks. The site deletes all disks that are
/// attached to a deleted VM.
pub(super) fn delete_vm(
    facts: &Facts<'_>,
    vm: &v1::Machine,
    condition: ConditionUpdate,
) -> Decision {
    if let Some(waiting) = check_before_deletion(facts, vm) {
        return waiting;
    }
    let own = volumes::own(&facts.machine.spec, &facts.record.volumes, vm);
    let others = || {
        vm.disks
            .iter()
            .filter(|disk| !own.contains(&disk.volume_urn))
    };
    let is_tried = |disk: &&v1::Disk| facts.record.detaching.as_ref() == Some(&disk.volume_urn);
    // Volumes take turns, so that one which the site keeps does not hold back the others.
    let after_tried = others().skip_while(|disk| !is_tried(disk)).nth(1);
    let Some(next) = after_tried.or(others().next()) else {
        return plan_with_condition(Step::DeleteVm(own), condition, SOON);
    };
    let task = facts.record.task.as_ref();
    let is_recent = task.is_some_and(|task| {
        task.work == Work::DetachVolume
            && facts.now.duration_since(task.since).unsigned_abs() < POLL
    });
    // A task that ended without detaching the volume is repeated only after an interval.
    let step = if is_recent && is_tried(&next) {
        Step::Wait
    } else {
        Step::DetachVolume(Box::new(next.clone()))
    };
    let mut conditions = vec![condition];
    if others().any(|disk| is_tried(&disk)) {
        conditions.push(kept_for(others()));
    }
    Decision::Plan(Plan {
        step,
        conditions,
        requeue_after: Some(SOON),
    })
}

fn kept_for<'a>(disks: impl Iterator<Item = &'a v1::Disk>) -> ConditionUpdate {
    let names: Vec<_> = disks.map(|disk| disk.name.as_str()).collect();
    let message = format!(
        "the stopped VM is kept, because its deletion would delete these volumes, which the site \
         has not detached: {}; detach them in the portal, and do not delete the VM there",
        names.join(", ")
    );
    false_condition(
        condition_types::PROVISIONED,
        MachineReason::UnexpectedResponse,
        message,
    )
}

/// Waits until the pool has detached its disks.
fn check_before_deletion(facts: &Facts<'_>, vm: &v1::Machine) -> Option<Decision> {
    let waiting = readiness::check_before_deletion(facts.pool?, facts.record.ip(), vm)?;
    if facts.record.disks != Some(DiskRequest::Detach) {
        return Some(plan(Step::RequestDisks(DiskRequest::Detach)));
    }
    Some(wait_for_disks(waiting))
}

/// A change of the pool enqueues the machine. The delay covers changes that only the site reports.
fn wait_for_disks(Problem { reason, message }: Problem<MachineReason>) -> Decision {
    wait(
        false_condition(condition_types::DISKS, reason, message),
        Some(POLL),
    )
}
