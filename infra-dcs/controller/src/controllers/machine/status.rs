//! Computes the status of a `DCSMachine` from its record and the conditions of the current
//! reconcile.

use cluster_api::conditions::{ConditionUpdate, Status, types as common};
use jiff::Timestamp;

use crate::{
    api::{
        Condition, DCSMachine, DCSMachineStatus, Initialization, MachineReason, STALLED, WaitsFor,
        condition, condition_types,
        machine::{Address, AddressType},
        settle_conditions, stalled,
    },
    records::{
        ip_claims,
        machine::{MachineRecord, vm_name},
    },
};

/// Returns the status of the machine.
pub fn status(
    machine: &DCSMachine,
    record: &MachineRecord,
    paused: ConditionUpdate,
    reported: &[ConditionUpdate],
    now: Timestamp,
) -> DCSMachineStatus {
    let before = machine.status.clone().unwrap_or_default();
    let provisioned = machine.was_provisioned() && !record.is_copy(machine);
    // For VMs created by other implementations of this API, the existing status may be the only
    // source of the address.
    let record = &MachineRecord {
        network: ip_claims::recorded_network(machine, Some(record)),
        ..record.clone()
    };
    let network = record.network.clone();
    let (cd_rom_datastore_urn, cd_rom_file, cd_rom_detached, cd_rom_file_deleted) =
        match &record.media {
            Some(media) => (
                Some(media.datastore.clone()),
                Some(media.path.clone()),
                Some(media.detached),
                Some(media.deleted && !media.remains),
            ),
            None if provisioned => (
                before.cd_rom_datastore_urn.clone(),
                before.cd_rom_file.clone(),
                before.cd_rom_detached,
                before.cd_rom_file_deleted,
            ),
            None => (None, None, None, None),
        };
    DCSMachineStatus {
        additional_nic: network
            .as_ref()
            .map(|network| network.addition_nic.clone())
            .unwrap_or_default(),
        addresses: if provisioned {
            addresses(machine, record)
        } else {
            Vec::new()
        },
        cd_rom_datastore_urn,
        cd_rom_detached,
        cd_rom_file,
        cd_rom_file_deleted,
        conditions: conditions(machine, record, &before.conditions, paused, reported, now),
        failure_domain: record
            .placement
            .as_ref()
            .and_then(|placement| placement.failure_domain.clone()),
        failure_domains: None,
        held_up_by: before.held_up_by.clone(),
        initialization: provisioned.then_some(Initialization {
            provisioned: Some(true),
        }),
        network_config: network,
        observed_generation: machine.metadata.generation,
        ready: Some(provisioned),
    }
}

/// Returns whether a status differs from the stored one only in the progress of a machine without
/// problems.
pub fn is_progress(machine: &DCSMachine, status: &DCSMachineStatus) -> bool {
    let before = machine.status.clone().unwrap_or_default();
    let reason = |condition: &Condition| MachineReason::parse(condition.reason.as_deref()?);
    let is_step = |condition: &Condition| {
        reason(condition).is_some_and(|reason| reason.description().waits_for == WaitsFor::Step)
    };
    let is_normal = |condition: &Condition| match condition.type_.as_str() {
        common::PAUSED => condition.status == "False",
        STALLED => false,
        _ => {
            condition.status == "True"
                || is_step(condition)
                || reason(condition) == Some(MachineReason::WaitingForNode)
        }
    };
    let shows_deletion =
        |status: &DCSMachineStatus| condition(&status.conditions, common::DELETING).is_some();
    *status != before
        && shows_deletion(&before) == shows_deletion(status)
        && status.ready.unwrap_or_default() == before.ready.unwrap_or_default()
        && status.conditions.iter().any(is_step)
        && before
            .conditions
            .iter()
            .chain(&status.conditions)
            .all(is_normal)
}

/// Returns the host name of the guest.
pub fn hostname(machine: &DCSMachine, record: &MachineRecord) -> String {
    let network = record.network.as_ref();
    network
        .and_then(|network| network.hostname.clone())
        .unwrap_or_else(|| vm_name(machine, record))
}

fn addresses(machine: &DCSMachine, record: &MachineRecord) -> Vec<Address> {
    let network = record.network.as_ref();
    let ips = network
        .into_iter()
        .flat_map(|network| [network.ip.clone(), network.ipv6.clone()])
        .flatten();
    let bare = |text: String| text.split('/').next().unwrap_or_default().to_owned();
    let mut addresses: Vec<_> = ips
        .map(|ip| Address {
            address: bare(ip),
            type_: AddressType::InternalIP,
        })
        .collect();
    addresses.push(Address {
        address: hostname(machine, record),
        type_: AddressType::Hostname,
    });
    addresses
}

fn conditions(
    machine: &DCSMachine,
    record: &MachineRecord,
    before: &[Condition],
    paused: ConditionUpdate,
    reported: &[ConditionUpdate],
    now: Timestamp,
) -> Vec<Condition> {
    let mut conditions = vec![paused];
    conditions.extend(reported.iter().cloned());
    let has = |conditions: &[ConditionUpdate], type_: &str| {
        conditions.iter().any(|condition| condition.type_ == type_)
    };
    if record.network.is_some()
        && !record.is_copy(machine)
        && !has(&conditions, condition_types::CLAIMED)
    {
        conditions.push(ConditionUpdate::new_true(
            condition_types::CLAIMED,
            MachineReason::Claimed,
        ));
    }
    if record.media.is_some() && !has(&conditions, condition_types::MEDIA) {
        conditions.push(ConditionUpdate::new_true(
            condition_types::MEDIA,
            MachineReason::Uploaded,
        ));
    }
    if machine.metadata.deletion_timestamp.is_some() {
        conditions.push(ConditionUpdate::new_true(
            common::DELETING,
            MachineReason::Deleting,
        ));
    } else if !record.is_copy(machine) && !has(&conditions, condition_types::DETACHED) {
        // The reconcile has not come to the boot medium. Its results still hold, but a step that
        // was reported does not run.
        let detached = condition(before, condition_types::DETACHED)
            .filter(|detached| detached.status == "True");
        let remains = condition(before, condition_types::MEDIA_DELETED);
        conditions.extend(detached.into_iter().chain(remains).map(Into::into));
    }
    let ready = ready(machine, &conditions);
    if MachineReason::of(&ready)
        .is_some_and(|reason| reason.description().waits_for == WaitsFor::Person)
    {
        conditions.push(stalled(&ready));
    }
    conditions.push(ready);
    settle_conditions(before, conditions, machine.metadata.generation, now)
}

/// Returns the `Ready` condition: True if the VM runs as desired, otherwise the first condition
/// that is not True.
fn ready(machine: &DCSMachine, conditions: &[ConditionUpdate]) -> ConditionUpdate {
    if machine.metadata.deletion_timestamp.is_some() {
        let waiting = conditions.iter().find(|condition| {
            condition.status == Status::False && condition.type_ != common::PAUSED
        });
        let message = waiting
            .map(|condition| condition.message.as_str())
            .filter(|message| !message.is_empty());
        // Use a generic message between two steps, when no condition is False.
        let message = message.unwrap_or("the VM is being deleted");
        return ConditionUpdate::new(common::READY, false, MachineReason::Deleting, message);
    }
    // Disks that are added to a running machine, and a dispute about its VM, do not affect its
    // readiness.
    let while_new = |type_| {
        if machine.was_provisioned() {
            condition_types::PROVISIONED
        } else {
            type_
        }
    };
    let blocking = [
        condition_types::CLAIMED,
        condition_types::MEDIA,
        while_new(condition_types::OWNED),
        while_new(condition_types::DISKS),
        condition_types::PROVISIONED,
        condition_types::BOOTED,
    ];
    // Nor does a site that gives no usable answer. Owners would replace such a machine first, and
    // its Node shows whether it works.
    let is_doubt = |condition| {
        machine.was_provisioned()
            && matches!(
                MachineReason::of(condition),
                Some(MachineReason::VMLossUnconfirmed | MachineReason::SiteRefused)
            )
    };
    let missing = conditions.iter().find(|condition| {
        condition.status != Status::True
            && blocking.contains(&condition.type_.as_str())
            && !is_doubt(*condition)
    });
    match missing {
        Some(condition) => ConditionUpdate::new(
            common::READY,
            false,
            condition.reason.clone(),
            condition.message.clone(),
        ),
        None if machine.was_provisioned() => {
            ConditionUpdate::new_true(common::READY, MachineReason::Ready)
        }
        None => ConditionUpdate::new(
            common::READY,
            false,
            MachineReason::Provisioning,
            "the VM is being provisioned",
        ),
    }
}

/// Returns the existing conditions of a paused machine, without those that are computed on each
/// reconcile.
pub fn existing_conditions(machine: &DCSMachine) -> Vec<ConditionUpdate> {
    let derived = [common::READY, common::PAUSED, common::DELETING, STALLED];
    let conditions = machine
        .status
        .as_ref()
        .map(|status| status.conditions.as_slice())
        .unwrap_or_default();
    conditions
        .iter()
        .map(ConditionUpdate::from)
        .filter(|condition| !derived.contains(&condition.type_.as_str()))
        .collect()
}

/// Returns the current status with a condition that reports an unreadable record.
pub fn with_unreadable_record(
    machine: &DCSMachine,
    paused: ConditionUpdate,
    unreadable: ConditionUpdate,
    now: Timestamp,
) -> DCSMachineStatus {
    let mut conditions = existing_conditions(machine);
    conditions.retain(|condition| condition.type_ != condition_types::PROVISIONED);
    conditions.push(unreadable);
    let reported = status(machine, &MachineRecord::default(), paused, &conditions, now);
    let observed_generation = reported.observed_generation;
    DCSMachineStatus {
        conditions: reported.conditions,
        observed_generation,
        ..machine.status.clone().unwrap_or_default()
    }
}
