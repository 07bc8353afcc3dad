//! Decides which address a machine gets and whether it is free, and reports differences between a
//! VM and its pool entry.

use cluster_api::{conditions::ConditionUpdate, v1beta2::Machine};
use dcs_proto::v1;

use super::{
    Decision, Fact, Facts, Step, address_claim,
    conditions::{duplicate_ip, false_condition},
    plan::{MISSING, plan, require, time_until, wait},
};
use crate::{
    addressing,
    api::{self, MachineReason, condition_types, pool::PoolEntry},
    controllers::machine::addresses::Conflict,
    records::ip_claims::{self, EntryChoice},
};

/// Claims a pool entry, or an address of an IPAM provider.
pub(super) fn claim(facts: &Facts<'_>) -> Decision {
    let name = facts.name();
    let Some(pool_name) = facts.machine.spec.ip_host_pool_ref.own_pool() else {
        return address_claim::claim(facts);
    };
    let Some(pool) = facts.pool else {
        return missing_pool(pool_name);
    };
    // A deleted pool remains in service as long as it has the finalizer, which cannot be added any
    // more.
    if pool.metadata.deletion_timestamp.is_some()
        && api::provider_finalizer(&pool.metadata).is_none()
    {
        let message = format!("DCSIpHostnamePool {pool_name} is being deleted");
        return wait(
            false_condition(
                condition_types::CLAIMED,
                MachineReason::PoolDeleting,
                message,
            ),
            Some(MISSING),
        );
    }
    match ip_claims::choose_entry(pool, name, facts.infra_name(), &facts.recorded) {
        EntryChoice::Held(entry) => plan(Step::RecordEntry(Box::new(entry.network()))),
        EntryChoice::Free(entry) => plan(Step::ClaimEntry(entry)),
        EntryChoice::Exhausted => {
            let total = pool.spec.pool.len();
            let reserved = match ip_claims::reserved_for_others(pool, facts.infra_name()) {
                0 => String::new(),
                count => format!(" ({count} by the volumes of other clusters)"),
            };
            let in_use = format!(
                "all {total} entries of DCSIpHostnamePool {pool_name} are in use{reserved}"
            );
            let Some(release) = ip_claims::next_release(pool) else {
                let message = match ip_claims::held_by_unclaimed_vm(pool) {
                    Some((ip, vm)) => format!(
                        "{in_use}; no machine claims entry {ip}, but its persistent disk is still \
                         attached to VM {vm}; add entries, or check that VM in DCS, and detach \
                         the disk before you delete the VM"
                    ),
                    None => format!("{in_use}; add entries"),
                };
                return wait(
                    false_condition(
                        condition_types::CLAIMED,
                        MachineReason::IPPoolExhausted,
                        message,
                    ),
                    Some(MISSING),
                );
            };
            let message = format!(
                "{in_use} or were released recently; the next one can be claimed at {release}"
            );
            let requeue_after = time_until(facts.now, release).max(MISSING);
            wait(
                false_condition(
                    condition_types::CLAIMED,
                    MachineReason::WaitingForReleaseDelay,
                    message,
                ),
                Some(requeue_after),
            )
        }
    }
}

/// Handles a recorded entry that the pool does not assign to this machine. If the pool has lost its
/// record, the machine claims the entry again; the first machine to do so gets it.
pub(super) fn check_claim(facts: &Facts<'_>) -> Option<Decision> {
    let Some(pool_name) = facts.machine.spec.ip_host_pool_ref.own_pool() else {
        return address_claim::check(facts);
    };
    // Without the pool, the guest would start without its persistent disks.
    let Some(pool) = facts.pool else {
        return Some(missing_pool(pool_name));
    };
    let ip = facts.record.ip()?;
    let name = facts.name();
    let Some(claim) = ip_claims::from_pool(pool).remove(ip) else {
        let entry = pool.spec.pool.iter().find(|entry| entry.ip() == ip)?;
        return Some(plan(Step::ClaimEntry(entry.clone())));
    };
    if claim.machine == name {
        return None;
    }
    if facts.record.attempt.is_none() {
        return Some(plan(Step::ForgetEntry));
    }
    Some(wait(duplicate_ip(ip, &claim.machine), Some(MISSING)))
}

fn missing_pool(name: &str) -> Decision {
    wait(
        false_condition(
            condition_types::CLAIMED,
            MachineReason::PoolNotFound,
            format!("DCSIpHostnamePool {name} does not exist"),
        ),
        Some(MISSING),
    )
}

/// What the pool has now for the recorded address of a machine.
enum CurrentEntry<'a> {
    /// The machine has no pool, or no address yet.
    Unknown,
    Removed,
    Present(&'a PoolEntry),
}

fn current_entry<'a>(facts: &Facts<'a>) -> CurrentEntry<'a> {
    let (Some(pool), Some(ip)) = (facts.pool, facts.record.ip()) else {
        return CurrentEntry::Unknown;
    };
    let entry = pool.spec.pool.iter().find(|entry| entry.ip() == ip);
    entry.map_or(CurrentEntry::Removed, CurrentEntry::Present)
}

/// Takes over a correction of the entry, or gives up an entry that was removed, before the VM is
/// created.
pub(super) fn follow_entry(facts: &Facts<'_>) -> Option<Decision> {
    let network = match current_entry(facts) {
        CurrentEntry::Unknown => return None,
        CurrentEntry::Removed => return Some(plan(Step::ForgetEntry)),
        CurrentEntry::Present(entry) => entry.network(),
    };
    (facts.record.network.as_ref() != Some(&network))
        .then(|| plan(Step::RecordEntry(Box::new(network))))
}

/// Reports another object of the management cluster that holds an address of the machine, or a
/// setting that contradicts one.
pub(super) fn check_holders(facts: &Facts<'_>) -> Option<Decision> {
    let contradiction = match facts.conflict.as_ref()? {
        Conflict::Held { address, holder } => {
            return Some(wait_for_address(facts, holder, address));
        }
        Conflict::ServiceAddressHeld { address, holder } => {
            let message = format!(
                "{holder} already uses IP address {address}; remove it from spec.serviceAddresses \
                 of the DCSCluster"
            );
            return Some(wait(
                false_condition(
                    condition_types::PROVISIONED,
                    MachineReason::IPConflict,
                    message,
                ),
                Some(MISSING * 3),
            ));
        }
        Conflict::Contradiction(contradiction) => contradiction,
    };
    let message = contradiction.describe(&facts.machine.spec.ip_host_pool_ref);
    Some(wait(
        false_condition(
            condition_types::PROVISIONED,
            MachineReason::AddressesContradict,
            message,
        ),
        Some(MISSING * 3),
    ))
}

/// Adds a line with the settings that may be the cause to the message about a node that does not
/// join.
pub(super) fn with_doubts(facts: &Facts<'_>, message: String) -> String {
    let (Some(network), Some(cluster), Some(infra)) =
        (&facts.record.network, facts.cluster, facts.infra)
    else {
        return message;
    };
    let is_control_plane = facts.owner.is_some_and(Machine::is_control_plane);
    let found = addressing::of_machine(
        network,
        cluster,
        &infra.spec.control_plane_load_balancer,
        is_control_plane,
        &dcs_api::Paths::FIELDS,
    );
    let doubts: Vec<_> = found
        .iter()
        .map(|found| found.describe(&facts.machine.spec.ip_host_pool_ref))
        .collect();
    if doubts.is_empty() {
        message
    } else {
        format!("{message}\npossible cause: {}", doubts.join("; "))
    }
}

/// Reports a VM in the same port group that already uses the machine's address.
pub(super) fn check_site(facts: &Facts<'_>) -> Option<Decision> {
    let ip = facts.record.ip()?;
    let port_group = facts
        .record
        .placement
        .as_ref()?
        .port_groups
        .first()
        .filter(|urn| !urn.is_empty())?;
    let others = match require(
        &facts.vms_with_address,
        Fact::VmsWithAddress,
        "checking that the IP address is free",
    ) {
        Ok(others) => others,
        Err(decision) => return Some(decision),
    };
    let has_address = |nic: &v1::Nic| {
        nic.port_group_urn == *port_group && nic.addresses.iter().any(|own| own == ip)
    };
    let other = others.iter().find(|vm| vm.nics.iter().any(has_address))?;
    let namespace = other
        .owner
        .as_ref()
        .and_then(|owner| owner.resource.split_once('/'))
        .map(|(namespace, _)| namespace);
    if namespace
        .is_some_and(|namespace| Some(namespace) != facts.machine.metadata.namespace.as_deref())
    {
        return Some(wait_for_address(facts, "a VM of another namespace", ip));
    }
    Some(wait_for_address(
        facts,
        &format!("VM {} ({})", other.name, other.urn),
        ip,
    ))
}

fn wait_for_address(facts: &Facts<'_>, holder: &str, address: &str) -> Decision {
    let pool = &facts.machine.spec.ip_host_pool_ref;
    let cure = match pool.own_pool() {
        _ if facts
            .infra
            .is_some_and(|infra| infra.spec.control_plane_load_balancer.host == address)
            && facts.record.ip() != Some(address) =>
        {
            "create the cluster again with another controlPlaneLoadBalancer.host".to_owned()
        }
        Some(_) => format!("remove the address from {pool}"),
        None => format!("exclude the address from {pool} and delete the Machine"),
    };
    let message = format!("{holder} already uses IP address {address}; delete it, or {cure}");
    wait(
        false_condition(
            condition_types::PROVISIONED,
            MachineReason::IPConflict,
            message,
        ),
        Some(MISSING * 3),
    )
}

/// Reports a provisioned VM whose network is not the one that its pool entry describes.
pub(super) fn find_difference(facts: &Facts<'_>, vm: &v1::Machine) -> Option<ConditionUpdate> {
    let recorded = facts.record.network.as_ref()?;
    let ip = facts.record.ip()?;
    let pool = &facts.machine.spec.ip_host_pool_ref;
    let reported: Vec<_> = vm
        .nics
        .iter()
        .flat_map(|nic| &nic.addresses)
        .map(String::as_str)
        .collect();
    let (reason, message) = match current_entry(facts) {
        _ if !reported.is_empty() && !reported.contains(&ip) => (
            MachineReason::AddressDiffers,
            format!("the guest reports {} instead of {ip}", reported.join(", ")),
        ),
        CurrentEntry::Removed => (
            MachineReason::EntryRemoved,
            format!("the VM has the address {ip}, which was removed from {pool}"),
        ),
        CurrentEntry::Present(entry) if entry.network().settings() != recorded.settings() => (
            MachineReason::EntryChanged,
            format!("entry {ip} of {pool} was changed after the VM was created"),
        ),
        _ => return None,
    };
    Some(false_condition(
        condition_types::NETWORK,
        reason,
        format!("{message}; undo the change, or delete the Machine to replace it"),
    ))
}
