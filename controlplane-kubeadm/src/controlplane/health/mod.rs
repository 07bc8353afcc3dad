//! Evaluates the health of Machines and of the control plane: turns the state of the workload
//! cluster, or the reason why it could not be read, into conditions. The preflight checks and
//! remediation rely on them.

pub mod aggregate;
mod etcd;
mod pods;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use cluster_api::conditions::{ConditionUpdate, Status};

use self::aggregate::aggregate_health;
use crate::{
    api::names::{condition, machine, reason},
    workload::WorkloadState,
};

pub use etcd::members_match;
pub use pods::{has_ready_api_server, has_ready_etcd_pod};

/// Conditions of the static pods that a Machine can have.
const PODS: [&str; 5] = [
    machine::API_SERVER,
    machine::CONTROLLER_MANAGER,
    machine::SCHEDULER,
    machine::ETCD_POD,
    machine::KEEPALIVED,
];

/// A control plane Machine as input of the health checks.
#[derive(Clone, Debug)]
pub struct CheckedMachine {
    /// Name of the Machine.
    pub name: String,
    /// Whether the Machine is being deleted.
    pub deleting: bool,
    /// Name of its Node, once it is known.
    pub node: Option<String>,
    /// Provider ID; empty until it is known.
    pub provider_id: String,
    /// Kind of its infrastructure object.
    pub infrastructure_kind: String,
    /// Whether kubeadm or core Cluster API sets the control plane taint on its Node.
    pub expects_taint: bool,
}

/// Health conditions of a control plane.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HealthConditions {
    /// Conditions of the Machines, by Machine name.
    pub machines: BTreeMap<String, Vec<ConditionUpdate>>,
    /// Conditions of the control plane.
    pub control_plane: Vec<ConditionUpdate>,
}

impl HealthConditions {
    /// Returns the types of the conditions that a Machine must lose.
    pub fn obsolete(&self, name: &str) -> &'static [&'static str] {
        let is_of_keepalived = |update: &ConditionUpdate| update.type_ == machine::KEEPALIVED;
        match self.machines.get(name) {
            Some(updates) if !updates.iter().any(is_of_keepalived) => &[machine::KEEPALIVED],
            _ => &[],
        }
    }
}

/// Why the workload cluster could not be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InspectionFailure {
    /// Reason of the conditions: `ConnectionDown` or `InspectionFailed`.
    pub reason: &'static str,
    /// Message of the conditions.
    pub message: String,
}

/// Evaluates the health from the state of the workload cluster.
pub fn evaluate(checked: &[CheckedMachine], workload: &WorkloadState) -> HealthConditions {
    let managed = workload.etcd.is_managed();
    let pods = pods::evaluate(checked, workload, managed);
    let mut health = HealthConditions {
        machines: pods.updates,
        control_plane: Vec::new(),
    };
    let components = match &workload.nodes {
        Err(error) => nodes_unreadable(condition::COMPONENTS, error),
        Ok(_) => aggregate_health(
            condition::COMPONENTS,
            checked,
            &health.machines,
            &PODS,
            &pods.errors,
        ),
    };
    health.control_plane.push(components);
    if managed {
        let members = etcd::evaluate(checked, workload);
        for (name, update) in members.updates {
            health.machines.entry(name).or_default().push(update);
        }
        let update = match &workload.nodes {
            Err(error) => nodes_unreadable(condition::ETCD, error),
            Ok(_) => aggregate_health(
                condition::ETCD,
                checked,
                &health.machines,
                &[machine::ETCD_MEMBER],
                &members.errors,
            ),
        };
        health.control_plane.push(update);
    }
    health
}

fn nodes_unreadable(type_: &str, error: &str) -> ConditionUpdate {
    ConditionUpdate::new(
        type_,
        Status::Unknown,
        reason::INSPECTION_FAILED,
        format!("Failed to get Nodes hosting the control plane: {error}"),
    )
}

/// Returns the health of a control plane whose workload cluster could not be read.
pub fn unknown(
    checked: &[CheckedMachine],
    managed_etcd: bool,
    failure: &InspectionFailure,
) -> HealthConditions {
    let update = |type_: &str| {
        ConditionUpdate::new(
            type_,
            Status::Unknown,
            failure.reason,
            failure.message.clone(),
        )
    };
    let types = machine_types(managed_etcd);
    let machines = checked.iter().map(|machine| {
        (
            machine.name.clone(),
            types.iter().map(|type_| update(type_)).collect(),
        )
    });
    let control_plane = [condition::COMPONENTS, condition::ETCD]
        .into_iter()
        .filter(|type_| managed_etcd || *type_ != condition::ETCD);
    HealthConditions {
        machines: machines.collect(),
        control_plane: control_plane.map(update).collect(),
    }
}

/// Returns the types of a Machine's health conditions.
pub fn machine_types(managed_etcd: bool) -> &'static [&'static str] {
    const ALL: [&str; 6] = [
        machine::NODE,
        machine::API_SERVER,
        machine::CONTROLLER_MANAGER,
        machine::SCHEDULER,
        machine::ETCD_POD,
        machine::ETCD_MEMBER,
    ];
    if managed_etcd { &ALL } else { &ALL[..4] }
}

/// Returns why the health of a Machine without a Node is unknown.
fn waiting_for_node(machine: &CheckedMachine) -> String {
    if machine.provider_id.is_empty() {
        format!(
            "Waiting for {} to report spec.providerID",
            machine.infrastructure_kind
        )
    } else {
        format!(
            "Waiting for a Node with spec.providerID {} to exist",
            machine.provider_id
        )
    }
}
