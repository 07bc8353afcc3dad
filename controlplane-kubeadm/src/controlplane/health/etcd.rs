//! Health of etcd members, and whether the member list matches the Machines.

use std::collections::BTreeMap;

use cluster_api::{
    conditions::{ConditionUpdate, Status},
    messages::{ETCD_UNREACHABLE, LEARNER_TO_VOTER, NO_MEMBER, WITHOUT_MACHINE},
};
use etcd::EtcdMember;
use jiff::{SignedDuration, Timestamp};

use super::{CheckedMachine, has_ready_etcd_pod, waiting_for_node};
use crate::{
    api::names::{machine, reason},
    workload::WorkloadState,
};

/// The etcd member of a new Node may be missing for this long.
const MEMBER_DELAY: SignedDuration = SignedDuration::from_mins(2);

/// Conditions of the Machines, and errors that belong to no Machine.
pub(super) struct MemberHealth {
    pub(super) updates: BTreeMap<String, ConditionUpdate>,
    pub(super) errors: Vec<String>,
}

pub(super) fn evaluate(machines: &[CheckedMachine], workload: &WorkloadState) -> MemberHealth {
    let updates = machines
        .iter()
        .map(|machine| (machine.name.clone(), member_condition(machine, workload)))
        .collect();
    let view = workload.etcd.known();
    let orphaned = view
        .into_iter()
        .flat_map(|view| &view.members)
        .filter(|member| owner(machines, member).is_none());
    MemberHealth {
        updates,
        errors: orphaned.map(orphaned_member_error).collect(),
    }
}

fn member_condition(machine: &CheckedMachine, workload: &WorkloadState) -> ConditionUpdate {
    let update = |status, reason: &str, message: &str| {
        ConditionUpdate::new(machine::ETCD_MEMBER, status, reason, message)
    };
    let unknown = |message: &str| update(Status::Unknown, reason::INSPECTION_FAILED, message);
    if let Err(error) = &workload.nodes {
        return unknown(&format!("Failed to get Nodes: {error}"));
    }
    if machine.deleting {
        return update(Status::False, reason::DELETING, "Machine is deleting");
    }
    let Some(node) = &machine.node else {
        return unknown(&waiting_for_node(machine));
    };
    let view = match workload.etcd.known() {
        Ok(view) => view,
        Err(error) => return unknown(&format!("{ETCD_UNREACHABLE}: {error}")),
    };
    if !view.members.iter().any(|member| member.id == view.leader) {
        return unknown("Etcd has no leader");
    }
    let not_healthy = |message: &str| update(Status::False, reason::NOT_HEALTHY, message);
    match view.member(node) {
        None => not_healthy(&format!("Etcd {NO_MEMBER} for Node {node}")),
        Some(member) if member.learner => not_healthy(&format!(
            "Waiting for the etcd member to be promoted {LEARNER_TO_VOTER}"
        )),
        Some(member) if !member.alarms.is_empty() => {
            let alarms: Vec<_> = member.alarms.iter().map(|alarm| alarm.as_str()).collect();
            not_healthy(&format!("Etcd reports alarms: {}", alarms.join(", ")))
        }
        // etcd also lists members that have stopped. One whose kubelet has failed may still run.
        Some(_) if !has_ready_etcd_pod(workload, node) => update(
            Status::Unknown,
            reason::HEALTH_UNKNOWN,
            &format!("Etcd lists the member, but Node {node} reports no ready etcd Pod"),
        ),
        Some(_) => update(Status::True, reason::HEALTHY, ""),
    }
}

fn owner<'a>(machines: &'a [CheckedMachine], member: &EtcdMember) -> Option<&'a CheckedMachine> {
    machines
        .iter()
        .find(|machine| !member.name.is_empty() && machine.node.as_deref() == Some(&member.name))
}

fn orphaned_member_error(member: &EtcdMember) -> String {
    if member.name.is_empty() {
        format!(
            "Etcd member {:x} (not started yet) {WITHOUT_MACHINE}",
            member.id
        )
    } else {
        format!("Etcd member {} {WITHOUT_MACHINE}", member.name)
    }
}

/// Whether etcd members and Machines match. Differences that a join or deletion in progress
/// explains are ignored.
pub fn members_match(
    machines: &[CheckedMachine],
    workload: &WorkloadState,
    now: Timestamp,
) -> bool {
    let Ok(view) = workload.etcd.known() else {
        return machines.iter().all(|machine| machine.node.is_none());
    };
    let nodes = workload.nodes.as_ref();
    let is_old = |node: &str| {
        let created = nodes.ok().and_then(|nodes| {
            nodes
                .get(node)?
                .metadata
                .creation_timestamp
                .as_ref()
                .map(|time| time.0)
        });
        created.is_some_and(|created| now.duration_since(created) > MEMBER_DELAY)
    };
    let lacks_member = machines
        .iter()
        .filter(|machine| !machine.deleting)
        .filter_map(|machine| machine.node.as_deref())
        .any(|node| view.member(node).is_none() && is_old(node));
    let all_have_nodes = machines.iter().all(|machine| machine.node.is_some());
    let lacks_machine = view
        .members
        .iter()
        .any(|member| owner(machines, member).is_none());
    !(lacks_member || all_have_nodes && lacks_machine)
}
