//! Decides on disks without a volume: create it, find it after a crash, or convert a disk of an
//! existing VM.

use std::time::Duration;

use dcs_proto::v1;

use super::{
    Call, ConvertibleDisk, Decision, DesiredAttachment, Fact, Facts, LATE_CREATION, Reading,
    ownership,
    plan::{
        POLL, PlanBuilder, SLOW, SOON, attached_elsewhere, check_inventory, error, plan,
        require_volume,
    },
    task::{Progress, after_failed_task, progress, wait_for_retry},
    with_volume::decide_with_volume,
};
use crate::{
    api::{
        PoolReason, Problem,
        pool::{DiskPhase, PersistentDisk},
        sequence::bus_of,
    },
    records::disks::{Attempt, DiskRecord, Work},
};

pub(super) fn decide_without_volume(facts: &Facts<'_>, record: &DiskRecord) -> Decision {
    if record.attempt.is_none() {
        if let Some(disk) = facts.convertible_disk {
            return convert_vm_disk(facts, record, disk);
        }
        if record.vm.is_some() {
            // The disk to be converted was deleted with its VM, or the template declares it again.
            return decide_without_volume(
                facts,
                &DiskRecord {
                    vm: None,
                    failure: None,
                    ..record.clone()
                },
            );
        }
        if facts.declared.is_none() || matches!(facts.attachment, DesiredAttachment::Unclaimed) {
            return PlanBuilder::new(None, None).build();
        }
    }
    let listed = match &facts.listed {
        Reading::Unread => return Decision::Need(Fact::Volumes),
        Reading::Failed(refused) => {
            return plan(record, phase_without_volume(record))
                .error(refused.to_string())
                .requeue_after(POLL)
                .build();
        }
        Reading::Known(listed) => listed,
    };
    if let Some(decision) = ownership::choose_name(facts, record, listed) {
        return decision;
    }
    let mut found = listed.iter().filter(|volume| volume.name == facts.name);
    match (found.next(), found.next()) {
        (None, _) => create(facts, record),
        (Some(volume), None) => use_existing_volume(facts, record, volume),
        (Some(one), Some(other)) => {
            let message = format!(
                "volumes {} and {} have the same name {}; delete or rename the one that does not \
                 belong to the pool",
                one.urn, other.urn, facts.name
            );
            error(record, PoolReason::DuplicateVolume, message).build()
        }
    }
}

fn phase_without_volume(record: &DiskRecord) -> DiskPhase {
    let grave = record.failure.as_ref().is_some_and(|failure| failure.grave);
    if grave {
        DiskPhase::Error
    } else {
        DiskPhase::Creating
    }
}

/// Creates the volume. The site has no volume with its name.
fn create(facts: &Facts<'_>, record: &DiskRecord) -> Decision {
    let Some(attempt) = &record.attempt else {
        if !matches!(
            facts.attachment,
            DesiredAttachment::NotYet | DesiredAttachment::Attach { .. }
        ) {
            // A machine that detaches its disks needs no new volume. The record shows it that it
            // need not wait.
            return plan(record, phase_without_volume(record)).build();
        }
        if let Some(waiting) = wait_for_retry(facts, record, DiskPhase::Creating) {
            return waiting;
        }
        let attempt = Some(Attempt {
            at: facts.now,
            size: facts.declared.map(PersistentDisk::size_gib),
        });
        let record = DiskRecord {
            attempt,
            task: None,
            ..record.clone()
        };
        return plan(&record, DiskPhase::Creating)
            .call(Call::Create)
            .build();
    };
    match progress(facts, record, Work::Create) {
        Err(fact) => Decision::Need(fact),
        Ok(Progress::Running) => plan(record, DiskPhase::Creating)
            .requeue_after(SOON)
            .build(),
        Ok(Progress::Failed(failure)) => {
            let failed = after_failed_task(
                record,
                "the volume could not be created",
                &failure,
                facts.now,
            );
            report_failure(&DiskRecord {
                attempt: None,
                ..failed
            })
        }
        Ok(Progress::Unreadable(message)) => plan(record, DiskPhase::Creating)
            .error(message)
            .requeue_after(POLL)
            .build(),
        // The result of the call is unknown, and the volume may appear late. Wait, because there
        // must not be two volumes with this name.
        Ok(Progress::Over) if facts.now.duration_since(attempt.at) < LATE_CREATION => {
            plan(record, DiskPhase::Creating)
                .requeue_after(SOON)
                .build()
        }
        Ok(Progress::Over) => check_inventory(facts, record, facts.name).unwrap_or_else(|| {
            decide_without_volume(
                facts,
                &DiskRecord {
                    attempt: None,
                    task: None,
                    ..record.clone()
                },
            )
        }),
    }
}

pub(super) fn report_failure(record: &DiskRecord) -> Decision {
    let message = record
        .failure
        .as_ref()
        .map(|failure| failure.message.clone())
        .unwrap_or_default();
    plan(record, DiskPhase::Error)
        .error(message)
        .requeue_after(SLOW)
        .build()
}

/// Uses an existing volume with the name of the disk if it belongs to this pool.
fn use_existing_volume(facts: &Facts<'_>, record: &DiskRecord, listed: &v1::Volume) -> Decision {
    if let Err(Problem { reason, message }) = check_owner(facts, record, listed) {
        // Nothing proves that this pool has created the volume, so it outlives a removed disk.
        return if facts.is_removed {
            PlanBuilder::new(None, None)
        } else {
            error(record, reason, message)
        }
        .build();
    }
    if let Some(decision) = ownership::check_volume(facts, record, listed) {
        return decision;
    }
    if !listed.usable {
        return plan(record, DiskPhase::Creating)
            .requeue_after(SOON)
            .build();
    }
    let mut vm = None;
    if listed.bound {
        let volume = match require_volume(facts, &listed.urn) {
            Err(decision) => return decision,
            Ok(Some(volume)) => volume,
            Ok(None) => {
                return plan(record, DiskPhase::Creating)
                    .requeue_after(SOON)
                    .build();
            }
        };
        match volume.machine_urns.as_slice() {
            [] => {
                return plan(record, DiskPhase::Creating)
                    .requeue_after(SOON)
                    .build();
            }
            [holder] if facts.attachment.vm() == Some(holder) => vm = Some(holder.clone()),
            others => return attached_elsewhere(record, &listed.urn, others),
        }
    }
    let record = DiskRecord {
        disk: facts.mark.resource.clone(),
        volume: Some(listed.urn.clone()),
        size: listed.size_gib,
        datastore: listed.datastore_urn.clone(),
        foreign: !(listed.independent && listed.persistent),
        attempt: None,
        task: None,
        failure: None,
        vm,
        ..record.clone()
    };
    decide_with_volume(facts, &record, &listed.urn)
}

/// Checks that a volume belongs to this pool, according to its owner mark. If the site does not
/// store marks, the size must be the declared one, or the one that was requested before it changed.
fn check_owner(
    facts: &Facts<'_>,
    record: &DiskRecord,
    volume: &v1::Volume,
) -> Result<(), Problem<PoolReason>> {
    if let Some(owner) = &volume.owner {
        let same = owner.resource == facts.mark.resource
            && owner.management_cluster == facts.mark.management_cluster;
        return if same && !owner.cluster.is_empty() && owner.cluster != facts.mark.cluster {
            let message = format!(
                "volume {} has the data of Cluster {}; delete the Machine after you have given \
                 its template another pool",
                volume.urn, owner.cluster
            );
            Err(Problem::new(PoolReason::VolumeOfAnother, message))
        } else if same {
            Ok(())
        } else {
            let message = format!(
                "volume {} has the name {}, but belongs to {} of management cluster {}; use \
                 another name for the pool",
                volume.urn, volume.name, owner.resource, owner.management_cluster
            );
            Err(Problem::new(PoolReason::VolumeOfAnother, message))
        };
    }
    let requested = record.attempt.as_ref().and_then(|attempt| attempt.size);
    match facts.declared {
        Some(declared) if declared.size_gib() == volume.size_gib => Ok(()),
        Some(_) if requested == Some(volume.size_gib) => Ok(()),
        _ => {
            let message = format!(
                "volume {} has the name {}, but {} GiB and no owner; delete or rename it if it \
                 does not belong to this pool",
                volume.urn, volume.name, volume.size_gib
            );
            Err(Problem::new(PoolReason::VolumeOfAnother, message))
        }
    }
}

/// Converts a disk of a running VM into a persistent disk, after it was removed from the template
/// and added to the pool. The disk must match its declaration; differences are reported until the
/// declaration is corrected.
fn convert_vm_disk(
    facts: &Facts<'_>,
    record: &DiskRecord,
    convertible: &ConvertibleDisk,
) -> Decision {
    let vm = convertible.vm.as_str();
    let sequence = convertible.sequence;
    // Record the VM even if the disk cannot be converted yet: the VM is not deleted before that.
    let pending = DiskRecord {
        vm: Some(vm.to_owned()),
        ..record.clone()
    };
    let machine = match &facts.vm {
        Reading::Unread => return Decision::Need(Fact::Vm(vm.to_owned())),
        Reading::Failed(refused) => {
            return plan(&pending, DiskPhase::Creating)
                .error(refused.to_string())
                .requeue_after(POLL)
                .build();
        }
        Reading::Known(None) => {
            let record = DiskRecord {
                vm: None,
                ..record.clone()
            };
            return error(
                &record,
                PoolReason::ClaimFailed,
                format!("VM {vm} was deleted with its disk {sequence}"),
            )
            .build();
        }
        Reading::Known(Some(machine)) => machine,
    };
    let Some(disk) = machine.disks.iter().find(|disk| disk.sequence == sequence) else {
        let message = format!(
            "VM {} has no disk with sequence number {sequence}, which should become this \
             persistent disk",
            machine.name
        );
        return error(&pending, PoolReason::ClaimMismatch, message).build();
    };
    let volume = match require_volume(facts, &disk.volume_urn) {
        Err(decision) => return decision,
        Ok(Some(volume)) => volume,
        Ok(None) => {
            return plan(&pending, DiskPhase::Creating)
                .requeue_after(SOON)
                .build();
        }
    };
    let differences = facts
        .declared
        .map(|declared| differences(declared, convertible, &volume, &disk.bus))
        .unwrap_or_default();
    if !differences.is_empty() {
        let message = format!(
            "disk {sequence} of VM {} cannot become persistent disk {}: {}; correct the pool",
            machine.name,
            facts.key,
            differences.join(", ")
        );
        return error(&pending, PoolReason::ClaimMismatch, message).build();
    }
    let record = DiskRecord {
        volume: Some(volume.urn.clone()),
        size: volume.size_gib,
        datastore: volume.datastore_urn.clone(),
        foreign: true,
        used: true,
        failure: None,
        ..pending
    };
    plan(&record, DiskPhase::Attached)
        .requeue_after(Duration::ZERO)
        .build()
}

fn differences(
    declared: &PersistentDisk,
    disk: &ConvertibleDisk,
    volume: &v1::Volume,
    bus: &str,
) -> Vec<String> {
    let mut found = Vec::new();
    if declared.path != disk.path {
        let [actual, desired] =
            [&disk.path, &declared.path].map(|path| path.as_deref().unwrap_or("none"));
        found.push(format!(
            "its mount point is {actual}, but path is {desired}"
        ));
    }
    if declared.size_gib() != volume.size_gib {
        found.push(format!(
            "it has {} GiB, but quantityGB is {}",
            volume.size_gib, declared.quantity_gb
        ));
    }
    if let Some(name) = declared
        .datastore_name
        .as_ref()
        .filter(|name| **name != volume.datastore_name)
    {
        found.push(format!(
            "it is on datastore {}, but datastoreName is {name}",
            volume.datastore_name
        ));
    }
    if let Some(name) = declared
        .datastore_cluster_name
        .as_ref()
        .filter(|name| **name != volume.datastore_cluster_name)
    {
        let location = if volume.datastore_cluster_name.is_empty() {
            format!(
                "datastore {}, which is in no datastore cluster",
                volume.datastore_name
            )
        } else {
            format!("datastore cluster {}", volume.datastore_cluster_name)
        };
        found.push(format!(
            "it is on {location}, but datastoreClusterName is {name}"
        ));
    }
    let declared_bus = bus_of(declared);
    if !bus.is_empty() && !declared_bus.is_empty() && declared_bus != bus {
        found.push(format!("it is on bus {bus}, but pciType is {declared_bus}"));
    }
    found
}
