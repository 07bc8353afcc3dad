//! The phases of a confirmed restore or repair.

use cluster_api::{conditions, labels::EXCLUDE_DRAINING};
use operations::{record::Progress, restore::Phase};

use super::{Decision, Facts, Obstacle, Probe, Reason, RestoreFacts, Step, finish, plan, warnings};
use crate::{controlplane::facts::MachineFact, replacement::control_plane::VmState};

const INFRASTRUCTURE: &str = "InfrastructureReady";

/// Returns the step of a restore that is being deleted.
pub(super) fn stop(facts: &Facts, progress: Option<&Progress>) -> Decision {
    // From `Loading` on, the new Machine may have the only copy of the cluster.
    let unused = progress
        .filter(|progress| progress.phase < Phase::Loading)
        .and_then(|progress| facts.machine(progress.machine.as_ref()?));
    let step = unused
        .filter(|new| !is_fenced(new))
        .map_or(Step::Release, |new| Step::Fence(vec![new.name.clone()]));
    Decision {
        step: Some(step),
        ..Decision::waiting(progress, Reason::InProgress, "Stopping")
    }
}

pub(super) fn next(facts: &Facts, restore: &RestoreFacts, progress: &Progress) -> Decision {
    if progress.api_server_is_back() {
        return finish::replace_workers(facts, restore, progress);
    }
    let new = progress
        .machine
        .as_ref()
        .and_then(|name| facts.machine(name));
    let is_planned = |name: &String| {
        progress.plan.delete.contains(name) || progress.machine.as_ref() == Some(name)
    };
    let is_known = |name: &String| is_planned(name) || progress.survivors.contains_key(name);
    if let Some(other) = facts
        .machines
        .iter()
        .find(|machine| !is_known(&machine.name))
    {
        let message = format!(
            "Machine {} is not part of the plan: delete this EtcdRestore, and make a new one",
            other.name
        );
        return Decision::waiting(Some(progress), Reason::Blocked, message);
    }
    // A person may delete them earlier, to free an entry of the pool or to replace a new Machine
    // that has failed.
    let deleted = facts.machines.iter().filter(|machine| {
        is_planned(&machine.name) && machine.is_deleting() && !is_fenced(machine)
    });
    let deleted = deleted.filter(|machine| {
        progress.machine.as_ref() == Some(&machine.name)
            || may_lose_quorum(facts, restore, progress)
    });
    let deleted: Vec<_> = deleted.map(|machine| machine.name.clone()).collect();
    if !deleted.is_empty() {
        return fence(restore, progress, deleted);
    }
    if let Some(decision) = progress
        .machine
        .as_ref()
        .and_then(|name| prepare(facts, restore, progress, name))
    {
        return decision;
    }
    let enter = |phase| Decision::entering(phase, progress, facts.now);
    let wait = |obstacle| Decision::held_by(progress, obstacle);
    match progress.phase {
        Phase::Preparing => enter(Phase::Saving),
        Phase::Saving if !restore.is_ready_for_fencing() => wait(restore.source_wait(facts.now)),
        Phase::Saving => restore.obstacle().map_or_else(
            || enter(Phase::Fencing),
            |cause| wait(Reason::Blocked.because(cause)),
        ),
        Phase::Fencing => delete_old_machines(facts, restore, progress),
        Phase::Loading if facts.nodes.is_ok() => enter(Phase::Finishing),
        Phase::Loading => {
            let mut obstacle = receiver_wait(facts, restore, new);
            if restore.stall.is_some() && obstacle.reason == Reason::InProgress {
                obstacle.message += ". The load balancer must forward to its address";
            }
            wait(obstacle)
        }
        Phase::Repairing => Decision::acting(
            progress,
            Step::Repair(progress.clone()),
            "Removing the lost members",
        ),
        Phase::Finishing => finish::until_serving(facts, restore, progress, new),
        Phase::Planning | Phase::Completed | Phase::Aborted => Decision::ended(progress),
    }
}

/// Whether core Cluster API deletes the Machine without waiting for its cluster or for this
/// provider.
fn is_fenced(machine: &MachineFact) -> bool {
    machine.is_released() && machine.has(EXCLUDE_DRAINING)
}

fn fence(restore: &RestoreFacts, progress: &Progress, machines: Vec<String>) -> Decision {
    if let Some(message) = restore.retention(&machines) {
        return Decision::waiting(Some(progress), Reason::Blocked, message);
    }
    let message = format!("Deleting {}", machines.join(", "));
    Decision::acting(progress, Step::Fence(machines), message)
}

/// Returns the decision while there is no Machine that has answered as the receiver. Later phases
/// return to this one when they lose it.
fn prepare(
    facts: &Facts,
    restore: &RestoreFacts,
    progress: &Progress,
    name: &str,
) -> Option<Decision> {
    let has_answered = restore
        .source
        .as_ref()
        .is_some_and(|source| source.receiver == restore.receiver);
    let wait = |reason, message: String| Decision::waiting(Some(progress), reason, message);
    Some(match facts.machine(name) {
        Some(new) if !new.is_deleting() && has_answered => return None,
        _ if progress.phase != Phase::Preparing => {
            Decision::entering(Phase::Preparing, progress, facts.now)
        }
        None => match restore
            .obstacle()
            .or_else(|| plan::version_mismatch(facts, restore, restore.source.as_ref()?))
        {
            Some(obstacle) => wait(Reason::Blocked, obstacle),
            None => Decision::acting(
                progress,
                Step::CreateMachine(name.to_owned()),
                format!("Creating Machine {name}"),
            ),
        },
        Some(new) if new.is_deleting() => wait(
            Reason::InProgress,
            format!("Waiting for the deletion of {name}"),
        ),
        Some(new) if !new.provider_id.is_empty() => {
            Decision::held_by(progress, receiver_wait(facts, restore, Some(new)))
        }
        Some(_)
            if restore
                .prerequisites
                .machines(VmState::WithoutAddress)
                .any(|waiting| waiting == name) =>
        {
            free_address(facts, restore, progress)
        }
        Some(new) => {
            let state = conditions::get(&new.conditions, INFRASTRUCTURE)
                .map_or("it is new", |vm| &vm.message);
            wait(
                Reason::InProgress,
                format!("Machine {name} waits for its VM: {state}"),
            )
        }
    })
}

/// Returns what a new Machine with a VM waits for. After some minutes it reports that its node has
/// not joined, which alone is not a failure.
fn receiver_wait(facts: &Facts, restore: &RestoreFacts, new: Option<&MachineFact>) -> Obstacle {
    let obstacle = restore.source_wait(facts.now);
    let problem = new
        .and_then(|new| conditions::get(&new.conditions, INFRASTRUCTURE))
        .filter(|vm| vm.status == "False");
    match problem {
        Some(problem) if obstacle.reason == Reason::InProgress => obstacle.reason.because(format!(
            "{}. If it has failed, delete it for another one. It reports: {}",
            obstacle.message, problem.message
        )),
        _ => obstacle,
    }
}

/// Returns the decision while the new Machine waits for an address. A Machine without a VM has no
/// data, and goes first.
fn free_address(facts: &Facts, restore: &RestoreFacts, progress: &Progress) -> Decision {
    let wait = |obstacle| Decision::held_by(progress, obstacle);
    let Some(pool) = &restore.prerequisites.full_pool else {
        return wait(Reason::InProgress.because("Waiting for the address of the new Machine"));
    };
    if needs_safety_snapshot(restore, progress) && are_all_deleted(facts, progress) {
        return wait(restore.source_wait(facts.now));
    }
    if let Some(leaving) = facts.machines.iter().find(|machine| machine.is_deleting()) {
        return wait(Reason::InProgress.because(format!(
            "Waiting for the address of Machine {}, or add entries to pool {pool}",
            leaving.name
        )));
    }
    // A site that is wrong may deny a VM that runs.
    match restore
        .prerequisites
        .machines(VmState::Deleted)
        .find(|name| restore.probes.get(*name) == Some(&Probe::Silent))
    {
        Some(lost) => fence(restore, progress, vec![lost.clone()]),
        None => wait(Reason::Blocked.because(warnings::full_pool(pool))),
    }
}

impl RestoreFacts {
    /// Whether the add-on has done its part of `Saving`, so that only the last checks remain.
    pub fn is_ready_for_fencing(&self) -> bool {
        let saving = self
            .progress
            .as_ref()
            .filter(|progress| progress.phase == Phase::Saving);
        saving.is_some_and(|progress| {
            !needs_safety_snapshot(self, progress) && has_data(self, Some(progress))
        })
    }
}

fn needs_safety_snapshot(restore: &RestoreFacts, progress: &Progress) -> bool {
    let is_stored = restore
        .source
        .as_ref()
        .is_some_and(|source| source.safety_snapshot.is_some());
    progress.plan.safety_snapshot && !is_stored && restore.spec.skip_safety_snapshot != Some(true)
}

fn are_all_deleted(facts: &Facts, progress: &Progress) -> bool {
    progress
        .plan
        .delete
        .iter()
        .filter_map(|name| facts.machine(name))
        .all(MachineFact::is_deleting)
}

/// Whether an old Machine may go without the removal of its member. Until then, the control plane
/// completes its deletion in the usual way.
fn may_lose_quorum(facts: &Facts, restore: &RestoreFacts, progress: &Progress) -> bool {
    let is_given_up = are_all_deleted(facts, progress) && !needs_safety_snapshot(restore, progress);
    is_given_up
        || !progress.plan.safety_snapshot
        || progress.phase >= Phase::Fencing && has_data(restore, None)
}

/// Whether the add-on has the prepared data; with `progress`, it must have confirmed that in this
/// phase. A repair needs no data, and an add-on that records no keys prepares it only in `Loading`.
fn has_data(restore: &RestoreFacts, progress: Option<&Progress>) -> bool {
    let Some(source) = restore
        .source
        .as_ref()
        .filter(|source| source.keys.is_some())
    else {
        return true;
    };
    source
        .ready_in
        .is_some_and(|since| progress.is_none_or(|progress| progress.since == since))
}

fn delete_old_machines(facts: &Facts, restore: &RestoreFacts, progress: &Progress) -> Decision {
    let wait = |reason, message: String| Decision::waiting(Some(progress), reason, message);
    let old: Vec<_> = progress
        .plan
        .delete
        .iter()
        .filter_map(|name| facts.machine(name))
        .collect();
    let running: Vec<_> = old
        .iter()
        .filter(|machine| !machine.is_deleting())
        .map(|machine| machine.name.clone())
        .collect();
    if !running.is_empty() {
        if !has_data(restore, None) {
            return Decision::held_by(progress, restore.source_wait(facts.now));
        }
        return fence(restore, progress, running);
    }
    let is_off = |name: &String| restore.spec.assume_off.contains(name);
    let remaining: Vec<_> = old
        .iter()
        .filter(|machine| !is_off(&machine.name))
        .map(|machine| machine.name.as_str())
        .collect();
    if !remaining.is_empty() {
        let message = format!(
            "Waiting for the deletion of {}. If a host has failed and its VM never starts again, \
             add the Machine to spec.assumeOff",
            remaining.join(", ")
        );
        return wait(Reason::InProgress, message);
    }
    for name in &progress.plan.delete {
        // The address of a deleted VM may belong to another cluster by now.
        let runs = match restore.probes.get(name) {
            None => {
                return wait(
                    Reason::Blocked,
                    "The Secret with the etcd CA cannot be used: restore it".to_owned(),
                );
            }
            Some(Probe::Member(_)) => true,
            Some(Probe::OnlyKubelet(_) | Probe::Unusable(_)) => is_off(name),
            Some(Probe::Silent | Probe::NoAddress) => false,
        };
        if runs {
            return wait(
                Reason::Blocked,
                format!("The VM of Machine {name} still answers: power it off"),
            );
        }
    }
    Decision::entering(
        if progress.machine.is_some() {
            Phase::Loading
        } else {
            Phase::Repairing
        },
        progress,
        facts.now,
    )
}
