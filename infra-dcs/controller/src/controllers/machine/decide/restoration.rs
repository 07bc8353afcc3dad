//! Restores the record of machines whose VM exists without one: VMs of another implementation of
//! this API, and objects that were recreated from their spec.
//!
//! The record is built from the status, the pool and the VM. It keeps the IP address claimed and
//! lets a deletion find the VM.

use cluster_api::labels::RETAIN_VM;
use dcs_proto::v1;

use super::{
    Decision, Fact, Facts, Reading, Step,
    conditions::{false_condition, refused_login},
    deletion,
    plan::{MISSING, plan, require, wait},
};
use crate::{
    api::{
        DCSIpHostnamePool, MachineReason, condition_types, machine::NetworkConfig, pool::PoolEntry,
    },
    records::{
        ip_claims,
        machine::{Attempt, MachineRecord, Placement},
    },
};

/// Restores the record of a machine. Returns `None` if the record is complete or no more data is
/// available now.
pub(super) fn restore_record(facts: &Facts<'_>) -> Option<Decision> {
    let record = facts.record;
    let spec = &facts.machine.spec;
    let knows_vm =
        record.attempt.is_some() && (record.placement.is_some() || spec.provider_id.is_none());
    if record.ip().is_some() && (knows_vm || spec.vm_urn.is_none()) {
        return None;
    }
    let restored = if spec.vm_urn.is_none() {
        MachineRecord {
            network: ip_claims::recorded_network(facts.machine, Some(record)),
            ..record.clone()
        }
    } else {
        if facts
            .infra
            .is_none_or(|infra| refused_login(infra).is_some())
        {
            return None;
        }
        match &facts.vm {
            Reading::Unread => return Some(Decision::Need(Fact::Vm)),
            Reading::Known(Some(vm)) => with_vm(facts, vm),
            Reading::Known(None) | Reading::Failed(_) => return None,
        }
    };
    (restored != *record).then(|| plan(Step::RestoreRecord(Box::new(restored))))
}

/// Releases the entry of a machine that is being deleted without a recorded attempt, once the site
/// confirms that it has no VM.
pub(super) fn check_before_release(facts: &Facts<'_>) -> Decision {
    if facts.machine.spec.vm_urn.is_none() {
        return deletion::release(facts);
    }
    if let Some(condition) = facts.infra.and_then(refused_login) {
        return wait(condition, Some(MISSING));
    }
    match require(&facts.vm, Fact::Vm, "reading the VM") {
        Ok(Some(vm)) => plan(Step::RestoreRecord(Box::new(with_vm(facts, vm)))),
        Ok(None) => deletion::release(facts),
        Err(decision) => decision,
    }
}

/// Blocks all changes of a VM without an owner mark that may not be that of the machine. It must
/// have the recorded UUID, or the name or address of the machine.
pub(super) fn check_identity(facts: &Facts<'_>, vm: &v1::Machine) -> Option<Decision> {
    let is_recorded = !vm.uuid.is_empty()
        && facts
            .record
            .attempt
            .as_ref()
            .is_some_and(|attempt| attempt.id == vm.uuid);
    let network = known_network(facts, vm);
    let name = network
        .as_ref()
        .and_then(|network| network.machine_name.as_deref());
    let name = name
        .or(facts.machine.metadata.name.as_deref())
        .unwrap_or_default();
    let ip = network
        .as_ref()
        .and_then(|network| network.ip.as_deref())
        .unwrap_or_default();
    let is_of_another = facts
        .pool
        .and_then(|pool| ip_claims::from_pool(pool).remove(ip))
        .is_some_and(|claim| facts.machine.metadata.name.as_ref() != Some(&claim.machine));
    let has_address = vm
        .nics
        .iter()
        .any(|nic| nic.addresses.iter().any(|address| address == ip));
    if is_recorded || (!is_of_another && (vm.name == name || has_address)) {
        return None;
    }
    let message = format!(
        "VM {} ({}) has neither the name {name} nor the IP address of this machine, so it is not \
         changed or deleted; rename the VM in DCS if it belongs to the machine, or set annotation \
         {RETAIN_VM} to true to keep it",
        vm.name, vm.urn
    );
    Some(wait(
        false_condition(
            condition_types::PROVISIONED,
            MachineReason::VMNameConflict,
            message,
        ),
        Some(MISSING * 3),
    ))
}

/// Blocks new claims while the IP address of another machine's VM is unknown: it could be assigned
/// twice.
pub(super) fn check_before_claim(facts: &Facts<'_>) -> Option<Decision> {
    if facts.record.network.is_some() {
        return None;
    }
    let other = facts.recorded.unknown.as_ref()?;
    let name = facts.name();
    if !matches!(
        ip_claims::choose_entry(facts.pool?, name, facts.infra_name(), &facts.recorded),
        ip_claims::EntryChoice::Free(_)
    ) {
        return None;
    }
    let message = format!(
        "no IP address can be claimed until the address of DCSMachine {other} is known; see its \
         conditions"
    );
    Some(wait(
        false_condition(
            condition_types::CLAIMED,
            MachineReason::AddressUnknown,
            message,
        ),
        Some(MISSING),
    ))
}

/// Returns the record with the address, the attempt and the compute cluster of an existing VM. The
/// attempt identifies the VM at the site.
fn with_vm(facts: &Facts<'_>, vm: &v1::Machine) -> MachineRecord {
    let record = facts.record.clone();
    let id = if vm.attempt.is_empty() {
        vm.uuid.clone()
    } else {
        vm.attempt.clone()
    };
    let compute_cluster = vm.compute_cluster_urn.clone();
    let mut nics: Vec<_> = vm.nics.iter().collect();
    nics.sort_by_key(|nic| nic.sequence);
    let port_groups = nics
        .into_iter()
        .map(|nic| nic.port_group_urn.clone())
        .collect();
    // The creation of other VMs continues with the selection of their placement.
    let placement = { facts.machine.spec.provider_id.as_ref() }.map(|_| Placement {
        compute_cluster,
        port_groups,
        ..Placement::default()
    });
    MachineRecord {
        network: known_network(facts, vm),
        attempt: record
            .attempt
            .or_else(|| Some(Attempt::first(id, facts.now))),
        placement: record.placement.or(placement),
        ..record
    }
}

fn known_network(facts: &Facts<'_>, vm: &v1::Machine) -> Option<NetworkConfig> {
    ip_claims::recorded_network(facts.machine, Some(facts.record))
        .or_else(|| network_at_site(facts, vm))
}

/// Returns the pool entry of a VM: the entry whose address the guest reports, otherwise the claimed
/// entry, otherwise the entry with the name of the VM.
fn network_at_site(facts: &Facts<'_>, vm: &v1::Machine) -> Option<NetworkConfig> {
    let pool: &DCSIpHostnamePool = facts.pool?;
    let held = ip_claims::from_pool(pool);
    let name = facts.name();
    let reported = |entry: &PoolEntry| {
        vm.nics
            .iter()
            .any(|nic| nic.addresses.iter().any(|ip| ip == entry.ip()))
    };
    let claimed = |entry: &PoolEntry| {
        held.get(entry.ip())
            .is_some_and(|claim| claim.machine == name && (!claim.retained || claim.vm == vm.urn))
    };
    let named = |entry: &PoolEntry| {
        entry.machine_name.as_deref() == Some(vm.name.as_str()) && !held.contains_key(entry.ip())
    };
    let find = |fits: &dyn Fn(&PoolEntry) -> bool| pool.spec.pool.iter().find(|entry| fits(entry));
    find(&reported)
        .or_else(|| find(&claimed))
        .or_else(|| find(&named))
        .map(PoolEntry::network)
}
