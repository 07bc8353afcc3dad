//! Decides on disks whose volume exists: attach, detach or delete it, or report its loss.

use dcs_proto::v1::{self, PowerState};

use super::{
    Call, Decision, DesiredAttachment, Fact, Facts, Reading, ownership,
    plan::{
        POLL, PlanBuilder, SOON, attached_elsewhere, check_inventory, error, keep_phase, plan,
        require_volume,
    },
    task::{Progress, after_failed_task, progress, wait_for_retry},
    without_volume::{decide_without_volume, report_failure},
};
use crate::{
    api::{
        PoolReason,
        pool::{DiskPhase, PersistentDisk},
        sequence::{bus_of, may_be_on, sequence},
    },
    records::{
        disks::{DiskRecord, Work},
        requests::RECREATE_VOLUMES,
    },
};

pub(super) fn decide_with_volume(facts: &Facts<'_>, record: &DiskRecord, urn: &str) -> Decision {
    let listed = match &facts.listed {
        Reading::Unread => return Decision::Need(Fact::Volumes),
        Reading::Failed(refused) => return keep_phase(facts, record, refused),
        Reading::Known(listed) => listed.iter().find(|volume| volume.urn == urn),
    };
    let volume = match listed {
        Some(volume) => volume.clone(),
        // The volume was renamed, does not have its final name yet, or was deleted. Only a read by
        // its URN shows which.
        None => match require_volume(facts, urn) {
            Err(decision) => return decision,
            Ok(Some(volume)) => volume,
            Ok(None) => return handle_lost_volume(facts, record, urn),
        },
    };
    if let Some(decision) = ownership::check_volume(facts, record, &volume) {
        return decision;
    }
    // Administrators can expand and move volumes at the site.
    let record = &DiskRecord {
        disk: facts.mark.resource.clone(),
        size: volume.size_gib,
        datastore: volume.datastore_urn.clone(),
        ..record.clone()
    };
    match (&record.vm, volume.bound) {
        (_, false) => handle_detached(facts, record, &volume),
        (Some(vm), true) => handle_attached(facts, record, &volume, vm),
        (None, true) => find_attachment(facts, record, &volume),
    }
}

fn handle_lost_volume(facts: &Facts<'_>, record: &DiskRecord, urn: &str) -> Decision {
    let is_deleting = record
        .task
        .as_ref()
        .is_some_and(|task| task.work == Work::Delete);
    let has_deleted_it = match &facts.task {
        Reading::Unread if is_deleting => return Decision::Need(Fact::Task),
        Reading::Known(task) => is_deleting && task.state() == v1::TaskState::Done,
        Reading::Unread | Reading::Failed(_) => false,
    };
    if !has_deleted_it && let Some(waiting) = check_inventory(facts, record, urn) {
        return waiting;
    }
    if record.ending || facts.ending {
        return PlanBuilder::new(None, None).build();
    }
    if facts.recreate {
        let record = DiskRecord {
            cluster: record.cluster.clone(),
            has_second_name: record.has_second_name,
            ..DiskRecord::default()
        };
        return decide_without_volume(facts, &super::with_current_machine(facts, record));
    }
    let message = format!(
        "volume {urn} was deleted with its data; restore it, or set annotation {RECREATE_VOLUMES} \
         of the pool to {urn} to create an empty volume"
    );
    error(record, PoolReason::VolumeLost, message).build()
}

fn handle_detached(facts: &Facts<'_>, record: &DiskRecord, volume: &v1::Volume) -> Decision {
    if let Some(vm) = &record.vm {
        let is_desired = matches!(
            facts.attachment,
            DesiredAttachment::Attach { vm: desired, .. } if desired == vm
        ) && !record.ending;
        // While a task attaches the volume, it is not free, even if the site lists it as detached.
        match progress(facts, record, Work::Attach) {
            Err(fact) => return Decision::Need(fact),
            Ok(Progress::Running) => {
                return plan(record, DiskPhase::Attaching)
                    .requeue_after(SOON)
                    .build();
            }
            Ok(Progress::Unreadable(message)) => {
                return plan(record, DiskPhase::Attaching)
                    .error(message)
                    .requeue_after(POLL)
                    .build();
            }
            Ok(Progress::Failed(failure)) if is_desired => {
                let record = after_failed_task(
                    record,
                    "the volume could not be attached",
                    &failure,
                    facts.now,
                );
                return report_failure(&record);
            }
            Ok(Progress::Failed(_) | Progress::Over) if is_desired => {}
            Ok(_) => {
                let freed = Some(facts.now);
                let record = DiskRecord {
                    vm: None,
                    old_size_in: None,
                    freed,
                    task: None,
                    failure: None,
                    ..record.clone()
                };
                return handle_detached(facts, &record, volume);
            }
        }
    }
    if record.ending {
        return delete(facts, record, volume);
    }
    // An unused volume that was taken over is not renamed until it is needed.
    let is_unused = facts.attachment == &DesiredAttachment::Unclaimed && !facts.ending;
    let is_renamed = volume.name != facts.name && !(record.taken_over && is_unused);
    if record.foreign || !volume.independent || !volume.persistent || is_renamed {
        return adopt(facts, record, volume);
    }
    if facts.ending {
        let record = DiskRecord {
            ending: true,
            task: None,
            failure: None,
            ..record.clone()
        };
        return delete(facts, &record, volume);
    }
    let (Some(declared), DesiredAttachment::NotYet | DesiredAttachment::Attach { .. }) =
        (facts.declared, facts.attachment)
    else {
        return available(record);
    };
    // Report this before the VM is created.
    let sequence = match sequence(facts.data_disks, declared) {
        Ok(sequence) => sequence,
        Err(message) => return error(record, PoolReason::SequenceOutOfRange, message).build(),
    };
    match facts.attachment {
        DesiredAttachment::Attach { vm, .. } if record.left.as_ref() != Some(vm) => {
            attach(facts, record, volume, vm, sequence, bus_of(declared))
        }
        _ => available(record),
    }
}

fn available(record: &DiskRecord) -> Decision {
    plan(
        &DiskRecord {
            task: None,
            failure: None,
            ..record.clone()
        },
        DiskPhase::Available,
    )
    .build()
}

fn adopt(facts: &Facts<'_>, record: &DiskRecord, volume: &v1::Volume) -> Decision {
    let record = DiskRecord {
        foreign: true,
        ..record.clone()
    };
    if let Some(waiting) = wait_for_retry(facts, &record, DiskPhase::Detaching) {
        return waiting;
    }
    plan(&record, DiskPhase::Detaching)
        .call(Call::Adopt(volume.urn.clone()))
        .build()
}

fn attach(
    facts: &Facts<'_>,
    record: &DiskRecord,
    volume: &v1::Volume,
    vm: &str,
    sequence: u32,
    bus: &str,
) -> Decision {
    let machine = match &facts.vm {
        Reading::Unread => return Decision::Need(Fact::Vm(vm.to_owned())),
        Reading::Failed(refused) => {
            return plan(record, DiskPhase::Available)
                .error(refused.to_string())
                .requeue_after(POLL)
                .build();
        }
        Reading::Known(None) => {
            let record = DiskRecord {
                vm: None,
                task: None,
                ..record.clone()
            };
            return plan(&record, DiskPhase::Available)
                .error(format!("VM {vm} does not exist"))
                .requeue_after(POLL)
                .build();
        }
        Reading::Known(Some(machine)) => machine,
    };
    if !volume.usable || !matches!(machine.state(), PowerState::Stopped | PowerState::Running) {
        let message = format!(
            "waiting for the volume ({}) and the VM ({})",
            volume.status_text, machine.state_text
        );
        return plan(record, DiskPhase::Available)
            .error(message)
            .requeue_after(SOON)
            .build();
    }
    let has_slot = |disk: &&v1::Disk| disk.sequence == sequence && may_be_on(bus, &disk.bus);
    if let Some(other) = machine
        .disks
        .iter()
        .filter(has_slot)
        .find(|disk| disk.volume_urn != volume.urn)
    {
        let message = format!(
            "VM {} already has disk {} with sequence number {sequence}; detach that disk in DCS",
            machine.name, other.name
        );
        return error(record, PoolReason::SequenceTaken, message).build();
    }
    let record = if record.vm.as_deref() == Some(vm) {
        record.clone()
    } else {
        DiskRecord {
            vm: Some(vm.to_owned()),
            left: None,
            task: None,
            failure: None,
            ..record.clone()
        }
    };
    if let Some(waiting) = wait_for_retry(facts, &record, DiskPhase::Attaching) {
        return waiting;
    }
    if facts.busy {
        return plan(&record, DiskPhase::Attaching)
            .requeue_after(SOON)
            .build();
    }
    let call = Call::Attach {
        volume: volume.urn.clone(),
        vm: vm.to_owned(),
        sequence,
        bus: bus.to_owned(),
    };
    plan(&record, DiskPhase::Attaching).call(call).build()
}

/// Handles an attached volume. `vm` is the VM to which it should be attached.
fn handle_attached(
    facts: &Facts<'_>,
    record: &DiskRecord,
    volume: &v1::Volume,
    vm: &str,
) -> Decision {
    let record = &match after_expansion(facts, record, volume, vm) {
        Err(fact) => return Decision::Need(fact),
        Ok(None) => {
            return plan(record, DiskPhase::Attached)
                .requeue_after(SOON)
                .build();
        }
        Ok(Some(record)) => record,
    };
    let is_settled = facts.status.is_some_and(|status| {
        status.phase == Some(DiskPhase::Attached) && status.attached_vm_urn.as_deref() == Some(vm)
    });
    let is_unchanged = match facts.attachment {
        DesiredAttachment::Attach {
            vm: desired, used, ..
        } => desired == vm && (*used <= record.used),
        DesiredAttachment::Unchanged => true,
        _ => false,
    };
    // The list of volumes shows that nothing has changed, so the VM need not be read.
    if is_settled && is_unchanged && desired_growth(facts, volume).is_none() {
        return attached(record).build();
    }
    let machine = match &facts.vm {
        Reading::Unread => return Decision::Need(Fact::Vm(vm.to_owned())),
        Reading::Failed(refused) => return keep_phase(facts, record, refused),
        Reading::Known(machine) => machine,
    };
    let shows = |machine: &v1::Machine| {
        machine
            .disks
            .iter()
            .any(|disk| disk.volume_urn == volume.urn)
    };
    let Some(machine) = machine
        .as_ref()
        .filter(|machine| machine.urn == vm && shows(machine))
    else {
        return find_attachment(facts, record, volume);
    };
    match facts.attachment {
        DesiredAttachment::Detach { vm: from } if from == vm => {
            detach(facts, record, volume, machine)
        }
        DesiredAttachment::Attach {
            vm: desired, used, ..
        } if desired == vm => {
            let record = DiskRecord {
                used: record.used || *used,
                ..record.clone()
            };
            desired_growth(facts, volume).map_or_else(
                || attached(&record).build(),
                |gib| grow(facts, &record, volume, vm, gib),
            )
        }
        DesiredAttachment::Unchanged => attached(record).build(),
        _ => attached(record)
            .error(format!(
                "the volume is still attached to VM {}",
                machine.name
            ))
            .requeue_after(POLL)
            .build(),
    }
}

/// Returns the record after the task that has expanded a volume, or `None` while only the end of
/// that task is missing. The volume does not show whether the guest sees its size.
fn after_expansion(
    facts: &Facts<'_>,
    record: &DiskRecord,
    volume: &v1::Volume,
    vm: &str,
) -> Result<Option<DiskRecord>, Fact> {
    if !matches!(facts.attachment, DesiredAttachment::Attach { .. }) {
        return Ok(Some(record.clone()));
    }
    Ok(match progress(facts, record, Work::Grow)? {
        Progress::Running | Progress::Unreadable(_) if desired_growth(facts, volume).is_none() => {
            None
        }
        _ if matches!(&facts.task, Reading::Known(task) if task.needs_power_cycle) => {
            Some(DiskRecord {
                old_size_in: Some(vm.to_owned()),
                ..record.clone()
            })
        }
        _ => Some(record.clone()),
    })
}

/// Returns the size to which the volume must be expanded.
fn desired_growth(facts: &Facts<'_>, volume: &v1::Volume) -> Option<u64> {
    let is_used = matches!(facts.attachment, DesiredAttachment::Attach { .. });
    facts
        .declared
        .map(PersistentDisk::size_gib)
        .filter(|gib| is_used && *gib > volume.size_gib)
}

/// Expands an attached volume. Sites that refuse this while the VM runs expand it before the next
/// VM starts.
fn grow(
    facts: &Facts<'_>,
    record: &DiskRecord,
    volume: &v1::Volume,
    vm: &str,
    gib: u64,
) -> Decision {
    let growing = || {
        plan(record, DiskPhase::Attached)
            .error(format!("the volume is being expanded to {gib} GiB"))
    };
    match progress(facts, record, Work::Grow) {
        Err(fact) => return Decision::Need(fact),
        Ok(Progress::Running | Progress::Unreadable(_)) => {
            return growing().requeue_after(SOON).build();
        }
        Ok(Progress::Failed(failure)) => {
            let what = format!(
                "the volume could not be expanded, so it has {} GiB",
                volume.size_gib
            );
            return report_failure(&after_failed_task(record, &what, &failure, facts.now));
        }
        Ok(Progress::Over) => {}
    }
    if let Some(waiting) = wait_for_retry(facts, record, DiskPhase::Attached) {
        return waiting;
    }
    if facts.busy || !volume.usable {
        return growing().requeue_after(SOON).build();
    }
    growing()
        .call(Call::Grow {
            volume: volume.urn.clone(),
            vm: vm.to_owned(),
            gib,
        })
        .build()
}

fn attached(record: &DiskRecord) -> PlanBuilder {
    // The first use of a new disk is recorded soon. Dropping its ended task only then saves a
    // write.
    let task = record
        .task
        .clone()
        .filter(|task| task.work == Work::Attach && !record.used);
    let attached = plan(
        &DiskRecord {
            task,
            failure: None,
            ..record.clone()
        },
        DiskPhase::Attached,
    );
    if record.old_size_in.is_none() || record.old_size_in != record.vm {
        return attached;
    }
    attached.error(
        "the volume was expanded, but its guest sees that only once the VM has been stopped and \
         started, or replaced",
    )
}

/// Handles a volume that is attached, but not to the expected VM: reads the VMs to which it is
/// attached.
fn find_attachment(facts: &Facts<'_>, record: &DiskRecord, volume: &v1::Volume) -> Decision {
    let volume = match require_volume(facts, &volume.urn) {
        Err(decision) => return decision,
        Ok(Some(volume)) => volume,
        Ok(None) => return handle_lost_volume(facts, record, &volume.urn),
    };
    match volume.machine_urns.as_slice() {
        // The volume is being attached or detached.
        [] => {
            let detaching = matches!(
                facts.attachment,
                DesiredAttachment::Detach { .. } | DesiredAttachment::Unclaimed
            );
            let phase = if detaching {
                DiskPhase::Detaching
            } else {
                DiskPhase::Attaching
            };
            match progress(
                facts,
                record,
                if detaching {
                    Work::Detach
                } else {
                    Work::Attach
                },
            ) {
                Err(fact) => Decision::Need(fact),
                Ok(Progress::Running) => plan(record, phase).requeue_after(SOON).build(),
                Ok(_) => plan(record, phase)
                    .error("the volume is being attached or detached")
                    .requeue_after(POLL)
                    .build(),
            }
        }
        [holder] if record.vm.as_ref() == Some(holder) || facts.attachment.vm() == Some(holder) => {
            let record = DiskRecord {
                vm: Some(holder.clone()),
                ..record.clone()
            };
            attached(&record).requeue_after(SOON).build()
        }
        others => attached_elsewhere(record, &volume.urn, others),
    }
}

fn detach(
    facts: &Facts<'_>,
    record: &DiskRecord,
    volume: &v1::Volume,
    machine: &v1::Machine,
) -> Decision {
    if machine.state() != PowerState::Stopped {
        let message = format!(
            "VM {} is {}; disks can only be detached from a stopped VM",
            machine.name, machine.state_text
        );
        return attached(record).error(message).requeue_after(SOON).build();
    }
    let record = match progress(facts, record, Work::Detach) {
        Err(fact) => return Decision::Need(fact),
        Ok(Progress::Running) => {
            return plan(record, DiskPhase::Detaching)
                .requeue_after(SOON)
                .build();
        }
        Ok(Progress::Unreadable(message)) => {
            return plan(record, DiskPhase::Detaching)
                .error(message)
                .requeue_after(POLL)
                .build();
        }
        Ok(Progress::Failed(failure)) => {
            return report_failure(&after_failed_task(
                record,
                "the volume could not be detached",
                &failure,
                facts.now,
            ));
        }
        Ok(Progress::Over) => record,
    };
    if let Some(waiting) = wait_for_retry(facts, record, DiskPhase::Detaching) {
        return waiting;
    }
    if facts.busy {
        return plan(record, DiskPhase::Detaching)
            .requeue_after(SOON)
            .build();
    }
    // Without a mark, only its place in the machine's VM shows that the volume is the cluster's.
    let needs_mark =
        volume.owner.is_none() && volume.can_have_owner && !facts.takeovers.allow(&volume.urn);
    if needs_mark && record.marked_for != facts.mark.uid {
        let call = Call::Mark {
            volume: volume.urn.clone(),
            pool_uid: facts.mark.uid.clone(),
            take_over: true,
        };
        return plan(record, DiskPhase::Detaching).call(call).build();
    }
    let call = Call::Detach {
        volume: volume.urn.clone(),
        vm: machine.urn.clone(),
    };
    plan(record, DiskPhase::Detaching).call(call).build()
}

fn delete(facts: &Facts<'_>, record: &DiskRecord, volume: &v1::Volume) -> Decision {
    match progress(facts, record, Work::Delete) {
        Err(fact) => return Decision::Need(fact),
        Ok(Progress::Running) => {
            return plan(record, DiskPhase::Deleting)
                .requeue_after(SOON)
                .build();
        }
        Ok(Progress::Failed(failure)) => {
            return report_failure(&after_failed_task(
                record,
                "the volume could not be deleted",
                &failure,
                facts.now,
            ));
        }
        Ok(Progress::Unreadable(message)) => {
            return plan(record, DiskPhase::Deleting)
                .error(message)
                .requeue_after(POLL)
                .build();
        }
        Ok(Progress::Over) => {}
    }
    if let Some(waiting) = wait_for_retry(facts, record, DiskPhase::Deleting) {
        return waiting;
    }
    plan(record, DiskPhase::Deleting)
        .call(Call::Delete(volume.urn.clone()))
        .build()
}
