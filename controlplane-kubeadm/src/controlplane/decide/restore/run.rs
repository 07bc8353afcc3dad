//! The phases of a confirmed restore or repair.

use cluster_api::{conditions, labels::EXCLUDE_DRAINING};
use operations::{
    record::Progress,
    restore::{Phase, reason},
};

use super::{Decision, Facts, Probe, RestoreFacts, Step};
use crate::{api::names::machine, controlplane::facts::MachineFact};

const INFRASTRUCTURE: &str = "InfrastructureReady";

pub(super) fn next(facts: &Facts, restore: &RestoreFacts, progress: &Progress) -> Decision {
    let new = progress.machine.as_ref().and_then(|name| facts.machine(name));
    if restore.is_deleted {
        // From `Loading` on, the new Machine may have the only copy of the cluster.
        return match new.filter(|new| progress.phase < Phase::Loading && !is_fenced(new)) {
            Some(new) => Decision::acting(progress, Step::Fence(vec![new.name.clone()]), "Deleting the new Machine"),
            None => Decision::acting(progress, Step::Release, "Stopping"),
        };
    }
    let is_planned = |name: &String| progress.plan.delete.contains(name) || progress.machine.as_ref() == Some(name);
    let is_known = |name: &String| is_planned(name) || progress.survivors.contains_key(name);
    if let Some(other) = facts.machines.iter().find(|machine| !is_known(&machine.name)) {
        let message =
            format!("Machine {} is not part of the plan: delete this EtcdRestore, and make a new one", other.name);
        return Decision::waiting(Some(progress), reason::BLOCKED, message);
    }
    // A person may delete them earlier, to free an entry of the pool or to replace a new Machine that has failed.
    let deleted = facts.machines.iter().filter(|it| is_planned(&it.name) && it.deleting.is_some() && !is_fenced(it));
    let deleted: Vec<_> = deleted.map(|machine| machine.name.clone()).collect();
    if !deleted.is_empty() {
        return fence(restore, progress, deleted);
    }
    if let Some(decision) = progress.machine.as_ref().and_then(|name| prepare(facts, restore, progress, name)) {
        return decision;
    }
    let enter = |phase| Decision::entering(phase, progress, facts.now);
    let wait = |(reason, message): (_, String)| Decision::waiting(Some(progress), reason, message);
    match progress.phase {
        Phase::Preparing => enter(Phase::Saving),
        Phase::Saving if needs_safety_snapshot(facts, restore, progress) => wait(restore.source_wait()),
        Phase::Saving => enter(Phase::Fencing),
        Phase::Fencing => delete_old_machines(facts, restore, progress),
        Phase::Loading if facts.nodes.is_ok() => enter(Phase::Finishing),
        Phase::Loading => wait(receiver_wait(restore, new)),
        Phase::Repairing => Decision::acting(progress, Step::Repair(progress.clone()), "Removing the lost members"),
        Phase::Finishing => finish(facts, progress, new),
        Phase::Planning | Phase::Completed | Phase::Aborted => Decision::ended(progress),
    }
}

/// Whether core Cluster API deletes the Machine without waiting for its cluster or for this provider.
fn is_fenced(machine: &MachineFact) -> bool {
    machine.deleting.is_some() && !machine.has_cleanup_hook() && machine.has(EXCLUDE_DRAINING)
}

fn fence(restore: &RestoreFacts, progress: &Progress, machines: Vec<String>) -> Decision {
    if let Some(message) = restore.retention(&machines) {
        return Decision::waiting(Some(progress), reason::BLOCKED, message);
    }
    let message = format!("Deleting {}", machines.join(", "));
    Decision::acting(progress, Step::Fence(machines), message)
}

/// Returns the decision while there is no Machine that has answered as the receiver. Later phases return to this one
/// when they lose it.
fn prepare(facts: &Facts, restore: &RestoreFacts, progress: &Progress, name: &str) -> Option<Decision> {
    let has_answered = restore.source.as_ref().is_some_and(|source| source.receiver == restore.receiver);
    let wait = |reason, message: String| Decision::waiting(Some(progress), reason, message);
    Some(match facts.machine(name) {
        Some(new) if new.deleting.is_none() && has_answered => return None,
        _ if progress.phase != Phase::Preparing => Decision::entering(Phase::Preparing, progress, facts.now),
        None => Decision::acting(progress, Step::CreateMachine(name.to_owned()), format!("Creating Machine {name}")),
        Some(new) if new.deleting.is_some() => wait(reason::IN_PROGRESS, format!("Waiting for the deletion of {name}")),
        Some(new) if !new.provider_id.is_empty() => {
            let (reason, message) = receiver_wait(restore, Some(new));
            wait(reason, message)
        }
        Some(new) => {
            let state = conditions::get(&new.conditions, INFRASTRUCTURE).map_or("it is new", |vm| &vm.message);
            wait(reason::IN_PROGRESS, format!("Machine {name} waits for its VM: {state}"))
        }
    })
}

/// Returns what a new Machine with a VM waits for. After some minutes it reports that its node has not joined, which
/// alone is not a failure.
fn receiver_wait(restore: &RestoreFacts, new: Option<&MachineFact>) -> (&'static str, String) {
    let (reason, message) = restore.source_wait();
    let problem =
        new.and_then(|new| conditions::get(&new.conditions, INFRASTRUCTURE)).filter(|vm| vm.status == "False");
    match problem {
        Some(problem) if reason == reason::IN_PROGRESS => {
            (reason, format!("{message}. If it has failed, delete it for another one. It reports: {}", problem.message))
        }
        _ => (reason, message),
    }
}

fn needs_safety_snapshot(facts: &Facts, restore: &RestoreFacts, progress: &Progress) -> bool {
    let is_stored = restore.source.as_ref().is_some_and(|source| source.safety_snapshot.is_some());
    let runs = |name: &String| facts.machine(name).is_some_and(|machine| machine.deleting.is_none());
    progress.plan.safety_snapshot
        && !is_stored
        && restore.spec.skip_safety_snapshot != Some(true)
        && progress.plan.delete.iter().any(runs)
}

fn delete_old_machines(facts: &Facts, restore: &RestoreFacts, progress: &Progress) -> Decision {
    let wait = |reason, message: String| Decision::waiting(Some(progress), reason, message);
    let old: Vec<_> = progress.plan.delete.iter().filter_map(|name| facts.machine(name)).collect();
    let running: Vec<_> = old.iter().filter(|it| it.deleting.is_none()).map(|it| it.name.clone()).collect();
    if !running.is_empty() {
        return fence(restore, progress, running);
    }
    let is_off = |name: &String| restore.spec.assume_off.contains(name);
    let remaining: Vec<_> = old.iter().filter(|it| !is_off(&it.name)).map(|it| it.name.as_str()).collect();
    if !remaining.is_empty() {
        let message = format!(
            "Waiting for the deletion of {}. If a host has failed and its VM never starts again, add the Machine to \
             spec.assumeOff",
            remaining.join(", ")
        );
        return wait(reason::IN_PROGRESS, message);
    }
    for name in &progress.plan.delete {
        // The address of a deleted VM may belong to another cluster by now.
        let runs = match restore.probes.get(name) {
            None => return wait(reason::BLOCKED, "The Secret with the etcd CA cannot be used: restore it".to_owned()),
            Some(Probe::Member(_)) => true,
            Some(Probe::OnlyKubelet(_) | Probe::Unusable(_)) => is_off(name),
            Some(Probe::Silent | Probe::NoAddress) => false,
        };
        if runs {
            return wait(reason::BLOCKED, format!("The VM of Machine {name} still answers: power it off"));
        }
    }
    Decision::entering(if progress.machine.is_some() { Phase::Loading } else { Phase::Repairing }, progress, facts.now)
}

fn finish(facts: &Facts, progress: &Progress, new: Option<&MachineFact>) -> Decision {
    let message = match new {
        _ if facts.nodes.is_err() => {
            "Waiting for the API server. Its kubelet may restart it only after five minutes".to_owned()
        }
        Some(new) if new.node.is_none() => format!(
            "Waiting for the Node of Machine {}. If a webhook with failurePolicy Fail refuses it, relax that webhook",
            new.name
        ),
        Some(new) if !new.is_true(machine::API_SERVER) => format!("Waiting for the API server of Machine {}", new.name),
        _ if facts.etcd.view().is_none() => "Waiting for the pod of etcd".to_owned(),
        _ => {
            let done = Progress { phase: Phase::Completed, since: facts.now, ..progress.clone() };
            return Decision { step: Some(Step::Complete(done.clone())), ..Decision::ended(&done) };
        }
    };
    Decision::waiting(Some(progress), reason::IN_PROGRESS, message)
}
