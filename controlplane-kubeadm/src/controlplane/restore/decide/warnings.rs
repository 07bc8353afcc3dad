//! What a person should know before the confirmation of a plan.

use operations::restore::{Plan, Warning, WarningReason};

use super::RestoreFacts;
use crate::{controlplane::health::aggregate::join_names, replacement::control_plane::VmState};

pub(super) fn kept_workers(names: &[String]) -> String {
    format!(
        "The workers {} are kept without their Nodes: restart their kubelets, or delete them when \
         core Cluster API can create others",
        join_names(names, 10)
    )
}

pub(super) fn full_pool(pool: &str) -> String {
    format!(
        "Pool {pool} has no free address for the new Machine: add entries, and add their \
         addresses to an external load balancer; or delete a Machine of the plan. One whose VM is \
         lost is deleted for it"
    )
}

pub(super) fn of(plan: &Plan, restore: &RestoreFacts) -> Vec<Warning> {
    let prerequisites = &restore.prerequisites;
    let mut warnings = Vec::new();
    let mut warn = |reason, message| warnings.push(Warning { reason, message });
    let given_up = |state| {
        let machines = prerequisites.machines(state);
        machines.filter(|name| !plan.safety_snapshot && plan.delete.contains(name))
    };
    for name in given_up(VmState::Unknown) {
        warn(
            WarningReason::MachineStateUnknown,
            format!(
                "The site does not know whether the VM of Machine {name} runs: the return of its \
                 host may bring the quorum back"
            ),
        );
    }
    for name in given_up(VmState::PoweredOff) {
        warn(
            WarningReason::MachinePoweredOff,
            format!(
                "The VM of Machine {name} is only powered off: starting it may bring the quorum \
                 back"
            ),
        );
    }
    if restore.spec.is_repair() {
        if let Some(missing) = &prerequisites.missing {
            warn(
                WarningReason::NoSuccessor,
                format!("The control plane cannot scale up afterwards, because {missing}"),
            );
        }
        return warnings;
    }
    if let Some((name, _)) = restore
        .probes
        .iter()
        .find(|(_, probe)| !plan.safety_snapshot && probe.voter().is_some())
    {
        warn(
            WarningReason::RepairKeepsNewerData,
            format!("etcd on Machine {name} still runs: a repair would keep its newer data"),
        );
    }
    if let Some(pool) = &prerequisites.full_pool {
        warn(WarningReason::NoFreeAddress, full_pool(pool));
    }
    if !prerequisites.has_internal_load_balancer {
        let message = "The load balancer of the API server was not checked: it must also forward \
                       to the address of the new Machine";
        warn(WarningReason::LoadBalancerNotChecked, message.to_owned());
    }
    let old = restore.workers.iter().filter(|worker| worker.is_old);
    let (kept, causes): (Vec<_>, Vec<_>) = old
        .filter_map(|worker| {
            Some((
                worker.name.clone(),
                worker.successor_from(&restore.groups).err()?,
            ))
        })
        .unzip();
    if let Some(cause) = causes.first() {
        warn(
            WarningReason::WorkersKept,
            format!("{}. {cause}", kept_workers(&kept)),
        );
    }
    warnings
}
