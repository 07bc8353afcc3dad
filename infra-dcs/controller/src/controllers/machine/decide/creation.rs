//! Decides how a VM is created, from the claim of a pool entry to the first start.

use std::time::Duration;

use dcs_proto::{
    error::Reason,
    v1::{self, PowerState, TaskState},
};
use jiff::SignedDuration;

use super::{
    Decision, Fact, Facts, Growth, MAX_CREATIONS, Permit, ReadError, Reading, Step,
    conditions::false_condition,
    disks, network, ownership,
    plan::{MISSING, POLL, SOON, plan, plan_with_condition, require, time_until, wait},
    task::{Progress, progress},
};
use crate::{
    api::{MachineReason, condition_types},
    controllers::machine::media::{self, MediaDeletion},
    records::machine::{Attempt, Work},
    site::request,
};

/// Interval at which a queued machine checks its position. A finished creation also enqueues it;
/// the interval covers creations that time out.
const QUEUE: Duration = Duration::from_secs(60);
/// Time within which a new VM must list all its disks.
const SETTLE: SignedDuration = SignedDuration::from_secs(60);

pub(super) fn create(facts: &Facts<'_>) -> Decision {
    let record = facts.record;
    if record.network.is_none() {
        return network::claim(facts);
    }
    // While names are resolved, no call that creates a VM is pending.
    let is_open = facts.machine.spec.vm_urn.is_none()
        && (record.attempt.is_none() || record.placement.is_none());
    if is_open && let Some(decision) = network::follow_entry(facts) {
        return decision;
    }
    if let Some(decision) = network::check_claim(facts) {
        return decision;
    }
    if let Some(waiting) = disks::check_before_creation(facts) {
        return waiting;
    }
    let Some(attempt) = &record.attempt else {
        return start_attempt(facts);
    };
    if let Some(not_before) = attempt.not_before.filter(|moment| *moment > facts.now) {
        let failure = attempt.last_failure.as_deref().unwrap_or_default();
        let reason = attempt
            .last_reason
            .as_deref()
            .and_then(MachineReason::parse)
            .unwrap_or(MachineReason::CreateFailed);
        let message = format!("{failure}; VM creation will be retried");
        return wait(
            false_condition(condition_types::PROVISIONED, reason, message),
            Some(time_until(facts.now, not_before)),
        );
    }
    if facts.machine.spec.vm_urn.is_some() && record.placement.is_none() {
        // Another implementation of this API created the VM. Complete the creation, unless it has
        // started the VM.
        match require(&facts.vm, Fact::Vm, "reading the VM") {
            Ok(Some(vm)) if vm.state() == PowerState::Running => return plan(Step::SetProviderId),
            Ok(_) => {}
            Err(decision) => return decision,
        }
    }
    // Select datastores when the creation starts, and again for each attempt: free space changes
    // while the machine is queued, and the previous selection may have caused a failure.
    if record.placement.is_none() {
        return plan(Step::ResolvePlacement);
    }
    if facts.machine.spec.vm_urn.is_none() {
        // Earlier releases upload the boot medium before the clone. Complete such an upload, so
        // that its file is known.
        return if record.uploading {
            plan(Step::UploadMedia(Box::default()))
        } else {
            find_or_create(facts, attempt)
        };
    }
    provision(facts, attempt)
}

/// Resolves names before the machine is queued, so that wrong names are reported at once and do not
/// block other machines.
fn start_attempt(facts: &Facts<'_>) -> Decision {
    if facts.record.placement.is_none() {
        return plan(Step::ResolvePlacement);
    }
    network::check_holders(facts).unwrap_or_else(|| with_permit(facts, Step::BeginAttempt))
}

/// Takes a step that needs a permit. Call it last, because only a machine that can proceed may be
/// queued.
fn with_permit(facts: &Facts<'_>, step: Step) -> Decision {
    match &facts.permit {
        Permit::NotRequested => return Decision::Need(Fact::Permit),
        Permit::Granted => return plan(step),
        Permit::Refused(message) => return poll(MachineReason::QuotaExceeded, message),
        Permit::Queued => {}
    }
    let message =
        format!("the site is already creating {MAX_CREATIONS} VMs; this machine is queued");
    wait(
        false_condition(
            condition_types::PROVISIONED,
            MachineReason::WaitingForDeployPermit,
            message,
        ),
        Some(QUEUE),
    )
}

fn find_or_create(facts: &Facts<'_>, attempt: &Attempt) -> Decision {
    let found = match require(
        &facts.vms_of_attempt,
        Fact::VmsOfAttempt,
        "searching for the VM",
    ) {
        Ok(found) => found,
        Err(decision) => return decision,
    };
    if found.iter().all(|vm| ownership::is_foreign(facts, vm)) && !found.is_empty() {
        let failure = "the VM of another DCSMachine has the UUID of this attempt".to_owned();
        return plan(Step::NextAttempt(attempt.retry(None, failure, facts.now)));
    }
    let own: Vec<_> = found
        .iter()
        .filter(|vm| !ownership::is_foreign(facts, vm))
        .cloned()
        .collect();
    match own.as_slice() {
        [] => network::follow_entry(facts)
            .or_else(|| network::check_holders(facts))
            .or_else(|| network::check_site(facts))
            .unwrap_or_else(|| with_permit(facts, Step::CreateVm)),
        [one] => plan(Step::AdoptVm(one.urn.clone())),
        several => duplicates(several),
    }
}

/// Handles several VMs of one attempt, which exist if the response to a clone call was lost. All
/// but one are deleted. If several are running, the user must choose.
fn duplicates(found: &[v1::Machine]) -> Decision {
    let mut sorted: Vec<_> = found.iter().collect();
    // Keep a running VM, otherwise the first, so that every reconcile makes the same choice.
    sorted.sort_by_key(|vm| (vm.state() != PowerState::Running, &vm.urn));
    let urns: Vec<_> = sorted.iter().map(|vm| vm.urn.as_str()).collect();
    let message = format!(
        "several VMs were created for this machine: {}; all but one are being deleted",
        urns.join(", ")
    );
    match sorted
        .iter()
        .skip(1)
        .find(|vm| vm.state() != PowerState::Stopped)
    {
        None => {
            let duplicate = urns.last().copied().unwrap_or_default().to_owned();
            plan_with_condition(
                Step::DeleteDuplicate(duplicate),
                false_condition(
                    condition_types::PROVISIONED,
                    MachineReason::DeletingSpareVM,
                    message,
                ),
                POLL,
            )
        }
        Some(other) if other.state() == PowerState::Running => {
            let message = format!(
                "several VMs of this machine are running: {}; delete all but one in DCS",
                urns.join(", ")
            );
            wait(
                false_condition(
                    condition_types::PROVISIONED,
                    MachineReason::DuplicateVM,
                    message,
                ),
                Some(MISSING * 3),
            )
        }
        Some(_) => wait(
            false_condition(
                condition_types::PROVISIONED,
                MachineReason::DeletingSpareVM,
                message,
            ),
            Some(POLL),
        ),
    }
}

/// Decides how a cloned VM is completed and started.
fn provision(facts: &Facts<'_>, attempt: &Attempt) -> Decision {
    let progress = match progress(facts) {
        Ok(progress) => progress,
        Err(fact) => return Decision::Need(fact),
    };
    let failure = match progress {
        Progress::Running(decision) => return decision,
        Progress::Failed(work, failure) => {
            let failure = format!("{}: {failure}", work.doing());
            if matches!(work, Work::Create | Work::Delete) {
                return end_attempt(facts, attempt, failure);
            }
            Some(failure)
        }
        Progress::Over if is_last_task(facts, Work::Delete) => {
            let failure = attempt
                .last_failure
                .as_deref()
                .unwrap_or("the VM of the failed attempt was deleted");
            return end_attempt(facts, attempt, failure.to_owned());
        }
        Progress::Over => None,
    };
    let vm = match require(&facts.vm, Fact::Vm, "reading the VM") {
        Ok(Some(vm)) => vm,
        Ok(None) => return end_attempt(facts, attempt, "the VM does not exist in DCS".to_owned()),
        Err(decision) => return decision,
    };
    let after = |step: Step| match &failure {
        None => plan(step),
        Some(failure) => take(step, MachineReason::TaskFailed, failure),
    };
    match vm.state() {
        PowerState::Running if has_unrecorded_start(facts) && vm.boot_media.is_empty() => {
            plan(Step::RecordStartWithoutMedia)
        }
        // If the drive accepts a medium only while the VM is running, the guest gets it late.
        PowerState::Running if lacks_media(facts, vm, failure.is_some()) => {
            after(Step::AttachMedia)
        }
        PowerState::Running => plan(Step::SetProviderId),
        PowerState::Stopped if !facts.record.was_started() => {
            match compare_disks(facts, vm, failure.is_some()) {
                // The clone failed and left an incomplete VM. Wait before that decision, because
                // the site may list disks late.
                DiskComparison::Missing(failure)
                    if facts.now.duration_since(attempt.at) > SETTLE =>
                {
                    end_attempt(facts, attempt, failure)
                }
                DiskComparison::Missing(message) => poll(MachineReason::DiskMissing, message),
                DiskComparison::StillTooSmall(message) => {
                    poll(MachineReason::DiskTooSmall, message)
                }
                DiskComparison::TooSmall(growth) => {
                    let message = format!("expanding a disk to {} GiB", growth.gib);
                    let message = failure.clone().unwrap_or(message);
                    take(Step::GrowDisk(growth), MachineReason::GrowingDisk, message)
                }
                DiskComparison::AsDeclared => {
                    if let Some(folder) = target_folder(facts, vm) {
                        return after(Step::MoveToFolder(folder));
                    }
                    if let Some(waiting) = disks::check_before_start(facts, vm) {
                        return waiting;
                    }
                    // The boot data names the MAC addresses and the serial numbers of all
                    // disks, which are known now.
                    if facts.record.media.is_none() {
                        return after(Step::UploadMedia(Box::new(vm.clone())));
                    }
                    if lacks_media(facts, vm, failure.is_some()) {
                        return after(Step::AttachMedia);
                    }
                    check_boot_data(facts, attempt).unwrap_or_else(|| after(Step::PowerOn))
                }
            }
        }
        PowerState::Stopped if failure.is_some() || start_was_lost(facts) => after(Step::PowerOn),
        PowerState::Stopped => {
            let message = "starting the VM: the site did not start it, or the VM stopped before it \
                           became ready; start it in DCS, or delete the Machine";
            poll(MachineReason::VMStopped, message)
        }
        PowerState::Creating | PowerState::Transition | PowerState::Unspecified => {
            let message = format!("the VM is {}", vm.state_text);
            wait(
                false_condition(
                    condition_types::PROVISIONED,
                    MachineReason::VMMidTransition,
                    message,
                ),
                Some(SOON),
            )
        }
    }
}

fn is_last_task(facts: &Facts<'_>, work: Work) -> bool {
    facts
        .record
        .task
        .as_ref()
        .is_some_and(|task| task.work == work)
}

/// Reports why the VM is not provisioned, and reads it again later.
fn poll(reason: MachineReason, message: impl Into<String>) -> Decision {
    take(Step::Wait, reason, message)
}

/// Takes a step, and reports why the VM is not provisioned yet.
fn take(step: Step, reason: MachineReason, message: impl Into<String>) -> Decision {
    let condition = false_condition(condition_types::PROVISIONED, reason, message);
    plan_with_condition(step, condition, POLL)
}

/// Returns whether a crash or a pause has lost the record of the attachment and of the start of a
/// running VM. Both are only written with the provider ID.
fn has_unrecorded_start(facts: &Facts<'_>) -> bool {
    facts.record.media.is_some() && !facts.record.was_started()
}

/// Returns whether the boot medium must be attached now.
///
/// Some sites report an empty drive until the VM is running, or always. So an accepted request is
/// repeated only if its task failed, and once after the start.
fn lacks_media(facts: &Facts<'_>, vm: &v1::Machine, failed: bool) -> bool {
    if !vm.boot_media.is_empty() {
        return false;
    }
    let Some(media) = &facts.record.media else {
        return false;
    };
    let attach_failed = failed && is_last_task(facts, Work::AttachMedia);
    match vm.state() {
        PowerState::Running => {
            let attaches_late = media.needs_running_vm() || media.attached_at.is_some();
            let started = facts.record.started_at;
            let is_attached = media
                .attached_at
                .is_some_and(|at| started.is_none_or(|started| at >= started));
            attaches_late && (attach_failed || !is_attached)
        }
        _ => !media.needs_running_vm() && (attach_failed || media.attached_at.is_none()),
    }
}

/// Returns whether the site has lost the task that should have started the VM.
fn start_was_lost(facts: &Facts<'_>) -> bool {
    let is_forgotten = match &facts.task {
        Reading::Known(task) => matches!(task.state(), TaskState::Unknown | TaskState::Unspecified),
        Reading::Failed(ReadError::Site(error)) => error.reason == Reason::NotFound,
        Reading::Failed(ReadError::Unavailable(_)) | Reading::Unread => false,
    };
    is_forgotten && is_last_task(facts, Work::PowerOn)
}

/// Discards a VM whose boot data changed before the first start, because the old data may not allow
/// the node to join. The medium cannot be replaced while the VM is stopped, so the VM is created
/// again. A VM that has been started is never discarded.
fn check_boot_data(facts: &Facts<'_>, attempt: &Attempt) -> Option<Decision> {
    let uploaded_digest = facts
        .record
        .media
        .as_ref()
        .map(|media| &media.data)
        .filter(|digest| !digest.is_empty())?;
    match require(&facts.boot_digest, Fact::BootData, "reading the boot data") {
        Ok(Some(now)) if now != uploaded_digest => Some(end_attempt(
            facts,
            attempt,
            "the boot data changed before the first start".to_owned(),
        )),
        Ok(_) => None,
        Err(decision) => Some(decision),
    }
}

/// Returns the folder into which the new VM must be moved. Some sites ignore the requested folder
/// when they clone. The move is tried once.
fn target_folder(facts: &Facts<'_>, vm: &v1::Machine) -> Option<String> {
    let desired = &facts.record.placement.as_ref()?.folder;
    let is_elsewhere = vm
        .folder_urn
        .as_ref()
        .is_some_and(|folder| folder != desired);
    (is_elsewhere && !desired.is_empty() && !facts.record.moved).then(|| desired.clone())
}

/// Result of comparing the disks of a new VM with the spec.
enum DiskComparison {
    AsDeclared,
    /// A disk is too small. Sites clone the system disk with the size of the VM template, whatever
    /// size is requested.
    TooSmall(Growth),
    /// A disk is still too small after it was expanded.
    StillTooSmall(String),
    /// A disk does not exist.
    Missing(String),
}

/// Compares the VM's disks with the spec. `failed` is true if the last task failed: the expansion
/// of a disk is then retried.
fn compare_disks(facts: &Facts<'_>, vm: &v1::Machine, failed: bool) -> DiskComparison {
    for desired in request::disks(&facts.machine.spec) {
        let Some(disk) = vm
            .disks
            .iter()
            .find(|disk| disk.sequence == desired.sequence)
        else {
            return DiskComparison::Missing(format!(
                "creating the VM: the site created VM {} without disk {}",
                vm.name, desired.sequence
            ));
        };
        if disk.size_gib >= desired.size_gib {
            continue;
        }
        if !failed && is_last_task(facts, Work::GrowDisk) {
            return DiskComparison::StillTooSmall(format!(
                "disk {} still has {} GiB after it was expanded to {} GiB",
                desired.sequence, disk.size_gib, desired.size_gib
            ));
        }
        return DiskComparison::TooSmall(Growth {
            volume: disk.volume_urn.clone(),
            gib: desired.size_gib,
        });
    }
    DiskComparison::AsDeclared
}

/// Ends a failed attempt: deletes the VM and the boot medium that it left, then schedules the next
/// attempt.
fn end_attempt(facts: &Facts<'_>, attempt: &Attempt, failure: String) -> Decision {
    let left = match require(&facts.vm, Fact::Vm, "reading the VM") {
        Ok(left) => left,
        Err(decision) => return decision,
    };
    if let Some(vm) = left {
        let is_own = vm.attempt == attempt.id || vm.uuid == attempt.id;
        let is_recorded =
            attempt.last_failure.as_ref() == Some(&failure) || is_last_task(facts, Work::Delete);
        return match vm.state() {
            PowerState::Stopped if is_own && !is_recorded => plan(Step::RecordFailure(failure)),
            PowerState::Stopped if is_own => disks::delete_vm(
                facts,
                vm,
                false_condition(
                    condition_types::PROVISIONED,
                    MachineReason::CreateFailed,
                    failure,
                ),
            ),
            _ => {
                let message = format!(
                    "{failure}; the remaining VM is {} and will not be deleted automatically",
                    vm.state_text
                );
                wait(
                    false_condition(
                        condition_types::PROVISIONED,
                        MachineReason::CreateFailed,
                        message,
                    ),
                    Some(POLL),
                )
            }
        };
    }
    let unrecorded = if facts.record.uploading {
        MediaDeletion::Delete
    } else {
        MediaDeletion::Done
    };
    match facts.record.media.as_ref().map_or(unrecorded, |recorded| {
        media::next_deletion(recorded, facts.now)
    }) {
        MediaDeletion::Done => {}
        MediaDeletion::Delete => {
            return plan_with_condition(
                Step::DeleteMedia,
                false_condition(
                    condition_types::PROVISIONED,
                    MachineReason::CreateFailed,
                    failure,
                ),
                Duration::ZERO,
            );
        }
        MediaDeletion::MayReappear(moment) => {
            return wait(
                false_condition(
                    condition_types::PROVISIONED,
                    MachineReason::CreateFailed,
                    failure,
                ),
                Some(time_until(facts.now, moment)),
            );
        }
    }
    let next = attempt.retry(None, failure.clone(), facts.now);
    plan_with_condition(
        Step::NextAttempt(next),
        false_condition(
            condition_types::PROVISIONED,
            MachineReason::CreateFailed,
            failure,
        ),
        POLL,
    )
}
