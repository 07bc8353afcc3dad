//! Replaces the Machines of a control plane after all of them were deleted.
//!
//! They have the only copies of etcd's data, so the hook keeps each one until a successor has
//! joined. Core Cluster API drains no Node while all control plane Machines are deleted, but would
//! drain them all at once when the first successor exists. In a cluster that manages itself, that
//! would evict the providers. So the Machines are first exempted from the drain.

use cluster_api::{conditions, messages::NOT_A_NODE};

use super::{
    super::facts::{Facts, MachineFact},
    Step, Wait, holds_up, is_restoring, members,
    projection::{Change, has_etcd_quorum_after},
    selection, upgrade,
};
use crate::{
    api::names::{AWAITS_SUCCESSOR, machine, reason},
    workload::EtcdState,
};

/// Number of members from which one may leave before its successor has joined.
const SPARE_MEMBER_FROM: usize = 3;

/// Whether all Machines with data are deleted, or some of them still await their successors.
pub fn applies(facts: &Facts) -> bool {
    let (deleted, remaining): (Vec<_>, Vec<_>) = facts
        .machines
        .iter()
        .partition(|machine| machine.is_deleting());
    let are_all_deleted = !deleted.is_empty() && remaining.is_empty();
    let are_voters_deleted = deleted.iter().any(|machine| facts.still_serves(machine))
        && !remaining.iter().any(|machine| facts.has_voter(machine));
    let is_awaiting = deleted.iter().any(|machine| machine.has(AWAITS_SUCCESSOR));
    facts.managed_etcd()
        && !is_restoring(facts)
        && (are_all_deleted || are_voters_deleted || is_awaiting)
}

/// Returns `None` if the Machines are deleted as any others.
pub(super) fn next(facts: &Facts) -> Option<Result<Step, Wait>> {
    if !applies(facts) || facts.machines.iter().any(MachineFact::is_released) {
        return None;
    }
    let deleted = facts
        .machines
        .iter()
        .filter(|machine| machine.is_deleting());
    let (kept, failed): (Vec<_>, Vec<_>) = deleted.partition(|machine| facts.still_serves(machine));
    if let [only] = facts.machines.as_slice() {
        if !has_data_to_save(facts, only) {
            return None;
        }
        if kept.is_empty() {
            return Some(Err(Wait::NoSuccessor(failure_of(facts, only))));
        }
    }
    if kept.is_empty() {
        return None;
    }
    let unrecorded = kept.iter().filter(|machine| !machine.has(AWAITS_SUCCESSOR));
    let machines: Vec<_> = unrecorded.map(|machine| machine.name.clone()).collect();
    if !machines.is_empty() {
        return Some(Ok(Step::Keep { machines }));
    }
    let steps = failed
        .iter()
        .map(|machine| members::deletion_step(facts, machine));
    let of_failed = steps.min_by_key(Result::is_err);
    Some(of_failed.unwrap_or_else(|| replace(facts, kept)))
}

/// A cluster that does not answer may still have its data, unless its VM is known to be down.
fn has_data_to_save(facts: &Facts, only: &MachineFact) -> bool {
    let has_served =
        only.has_served || facts.initialized && facts.has_served && only.node.is_some();
    let is_down = conditions::get(&only.conditions, machine::INFRASTRUCTURE)
        .is_some_and(|ready| reason::VM_IS_DOWN.contains(&ready.reason.as_str()));
    has_served && (facts.nodes.is_ok() || !is_down)
}

fn failure_of(facts: &Facts, only: &MachineFact) -> String {
    let name = &only.name;
    match (&facts.nodes, &facts.etcd) {
        (Err(_), _) => format!("the API server of Machine {name} does not answer"),
        (Ok(_), _) if facts.node_of(only).is_none() => {
            format!("Machine {name} has no Node: restart its VM")
        }
        (Ok(_), EtcdState::Unknown(_)) => format!("etcd on Machine {name} cannot be read"),
        (Ok(_), _) => format!("the Pods of Machine {name} are not ready"),
    }
}

/// Returns the next step while all deleted Machines serve.
fn replace(facts: &Facts, mut kept: Vec<&MachineFact>) -> Result<Step, Wait> {
    let mut successors = facts
        .machines
        .iter()
        .filter(|machine| !machine.is_deleting());
    if let Some(starting) = successors.find(|machine| !can_take_over(machine)) {
        return wait_for(facts, starting);
    }
    // Each transfer of the leadership can fail writes.
    kept.sort_by_key(|machine| {
        let mut views = facts.etcd.view().into_iter();
        views.any(|view| view.is_leader(machine.node.as_deref().unwrap_or_default()))
    });
    let count = facts.machines.len();
    if count > facts.replicas
        && let Some(leaving) = kept.first()
    {
        return members::deletion_step(facts, leaving);
    }
    let is_rollout = kept.iter().any(|machine| !machine.is_up_to_date());
    let of_upgrade = upgrade::etcd_upgrade_refusal(facts).filter(|_| is_rollout);
    if let Some(obstacle) = facts.successor_obstacle.clone().or(of_upgrade) {
        return Err(Wait::NoSuccessor(obstacle));
    }
    if !has_etcd_quorum_after(facts, Change::Add) {
        let cause = "etcd reports an alarm, or a member that is not healthy";
        return Err(Wait::NoSuccessor(cause.to_owned()));
    }
    // With fewer Machines, the pool may not report the released address yet.
    if count == facts.replicas {
        let makes_room = |machine: &&&MachineFact| match &facts.full_pool {
            Some(pool) => pool.freed_by.contains(&machine.name),
            None => facts.max_surge == 0,
        };
        let leaving = kept.iter().find(makes_room);
        if let Some(leaving) = leaving.filter(|_| count >= SPARE_MEMBER_FROM) {
            return members::deletion_step(facts, leaving);
        }
        if let Some(pool) = &facts.full_pool {
            return Err(Wait::NoSuccessor(pool.message.clone()));
        }
    }
    Ok(Step::Create {
        init: false,
        failure_domain: selection::failure_domain_for_new_machine(facts),
        rollout: is_rollout,
    })
}

fn can_take_over(successor: &MachineFact) -> bool {
    successor.node.is_some()
        && successor.has_healthy_pods(true)
        && successor.is_true(machine::ETCD_MEMBER)
        && !successor.is_false(machine::KEEPALIVED)
}

fn wait_for(facts: &Facts, successor: &MachineFact) -> Result<Step, Wait> {
    let name = &successor.name;
    if holds_up(facts, successor) {
        return Ok(Step::Delete {
            machine: name.clone(),
            rollout: false,
        });
    }
    Err(if members::failed_to_join(facts, successor) {
        Wait::NoSuccessor(format!("their successor {name} {NOT_A_NODE}"))
    } else if members::is_new(facts, successor) {
        Wait::Successor
    } else {
        Wait::NoSuccessor(format!("their successor {name} is not healthy"))
    })
}
