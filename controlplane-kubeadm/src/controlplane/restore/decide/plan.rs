//! Makes the plan of a restore or a repair, and starts it when it is confirmed.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use operations::{
    record::{Progress, Source},
    restore::{Phase, Plan, WarningReason, accepts_data_of},
};
use serde_json::json;

use super::{Decision, Facts, Obstacle, Probe, ProbedMember, Reason, RestoreFacts, Step, warnings};

/// A kubelet restarts an etcd without a quorum, with pauses of up to five minutes.
const RESTART_TIME: SignedDuration = SignedDuration::from_mins(10);

pub(super) fn next(facts: &Facts, restore: &RestoreFacts) -> Decision {
    let is_repair = restore.spec.is_repair();
    let mut progress = Progress {
        phase: if is_repair {
            Phase::Fencing
        } else {
            Phase::Preparing
        },
        since: facts.now,
        plan: Plan::default(),
        machine: None,
        survivors: if is_repair {
            voters(restore)
                .map(|(name, member)| (name.clone(), member.id))
                .collect()
        } else {
            BTreeMap::new()
        },
        addresses: restore.addresses.clone(),
        workers: None,
    };
    if is_repair && restore.running.is_none() && has_quorum(facts, restore) {
        if restore.spec.confirm.is_none() {
            return Decision::waiting(
                None,
                Reason::Blocked,
                "etcd has a quorum, so there is nothing to repair",
            );
        }
        progress.phase = Phase::Aborted;
        return Decision {
            step: Some(Step::Record(progress.clone())),
            ..Decision::ended(&progress)
        };
    }
    progress.plan = match plan(facts, restore) {
        Ok(plan) => identified(plan, restore, facts.now),
        Err(Obstacle { reason, message }) => return Decision::waiting(None, reason, message),
    };
    progress.plan.warnings = warnings::of(&progress.plan, restore);
    progress
        .survivors
        .retain(|name, _| !progress.plan.delete.contains(name));
    let id = &progress.plan.id;
    let mut message = match &restore.spec.confirm {
        Some(confirmed) if confirmed == id => {
            return Decision::entering(progress.phase, &progress, facts.now);
        }
        Some(_) => format!(
            "spec.confirm is not the ID of the current plan: read status.plan, and set it to {id}"
        ),
        None => format!("Read status.plan, and set spec.confirm to {id}"),
    };
    for warning in progress
        .plan
        .warnings
        .iter()
        .filter(|warning| warning.reason == WarningReason::RepairKeepsNewerData)
    {
        message.push_str(&format!(". {}", warning.message));
    }
    Decision {
        plan: Some(progress.plan),
        ..Decision::waiting(None, Reason::ConfirmationRequired, message)
    }
}

fn voters(restore: &RestoreFacts) -> impl Iterator<Item = (&String, &ProbedMember)> {
    restore
        .probes
        .iter()
        .filter_map(|(name, probe)| Some((name, probe.voter()?)))
}

fn has_quorum(facts: &Facts, restore: &RestoreFacts) -> bool {
    let answering: Vec<_> = voters(restore).map(|(_, member)| member.id).collect();
    facts.etcd.view().is_some() || voters(restore).any(|(_, member)| member.has_quorum(&answering))
}

fn blocked<T>(message: impl Into<String>) -> Result<T, Obstacle> {
    Err(Reason::Blocked.because(message))
}

fn plan(facts: &Facts, restore: &RestoreFacts) -> Result<Plan, Obstacle> {
    if let Some((running, other)) = &restore.running
        && let Some((_, reason)) = restore.spec.operation().obstacle(&[*running])
    {
        return blocked(format!(
            "EtcdRestore {other} runs, and {reason}: wait for its end, or delete it"
        ));
    }
    if !facts.managed_etcd() {
        return blocked("The cluster has an external etcd: restore it with its own tools");
    }
    if let Some(name) = restore
        .spec
        .assume_off
        .iter()
        .find(|name| facts.machine(name).is_none() && !facts.assumed_off.contains(name))
    {
        return blocked(format!(
            "spec.assumeOff has {name}, which is not a control plane Machine of the cluster"
        ));
    }
    let plan = if restore.spec.is_repair() {
        repair(facts, restore)
    } else {
        from_snapshot(facts, restore)
    }?;
    restore.retention(&plan.delete).map_or(Ok(plan), blocked)
}

fn from_snapshot(facts: &Facts, restore: &RestoreFacts) -> Result<Plan, Obstacle> {
    restore.obstacle().map_or(Ok(()), blocked)?;
    let is_ready = restore
        .source_state
        .as_ref()
        .is_some_and(|state| state.status == "True");
    let source = match &restore.source {
        Some(source) if is_ready => source,
        _ => return Err(restore.source_wait(facts.now)),
    };
    version_mismatch(facts, restore, source).map_or(Ok(()), blocked)?;
    let replaced = restore
        .workers
        .iter()
        .filter(|worker| worker.is_old && worker.successor_from(&restore.groups).is_ok());
    Ok(Plan {
        delete: facts
            .machines
            .iter()
            .map(|machine| machine.name.clone())
            .collect(),
        replace_workers: replaced.map(|worker| worker.name.clone()).collect(),
        data_time: Some(Time(source.time)),
        safety_snapshot: has_quorum(facts, restore),
        ..Plan::default()
    })
}

/// Returns why a Machine of the current spec could not start on the snapshot.
pub(super) fn version_mismatch(
    facts: &Facts,
    restore: &RestoreFacts,
    source: &Source,
) -> Option<String> {
    // Core refuses a lower version in a topology.
    let lower = if restore.has_topology {
        ""
    } else {
        ", or change spec.version of the control plane and of the workers"
    };
    let programs = [
        ("Kubernetes", &source.kubernetes, restore.version, lower),
        (
            "etcd",
            &source.etcd,
            facts.etcd_target.minor,
            ", or change etcd.local.imageTag of the control plane",
        ),
    ];
    programs
        .into_iter()
        .find_map(|(program, version, target, alternative)| {
            let (major, minor) = target.filter(|target| !accepts_data_of(*target, version))?;
            Some(format!(
                "The snapshot is of {program} {version}, and a new Machine would run \
                 {major}.{minor}, which must be the same minor version or the next: choose \
                 another snapshot{alternative}"
            ))
        })
}

fn repair(facts: &Facts, restore: &RestoreFacts) -> Result<Plan, Obstacle> {
    // A VM or an etcd that starts or stops breaks connections, and a member notices late that its
    // leader is lost.
    let unclear =
        |name: &str| restore.short_wait(restore.unclear_since.get(name).copied(), facts.now);
    for (name, probe) in &restore.probes {
        let may_have_vm = facts
            .machine(name)
            .is_some_and(|machine| !machine.is_deleting() && machine.may_hold_data());
        match probe {
            Probe::Unusable(reason) => {
                let message = format!("Machine {name} cannot be used: {reason}");
                return Err(unclear(name).because(message));
            }
            Probe::NoAddress if may_have_vm && !restore.spec.assume_off.contains(name) => {
                return blocked(format!(
                    "Machine {name} reports no address, so its etcd may still run: if its VM does \
                     not, add the Machine to spec.assumeOff"
                ));
            }
            Probe::OnlyKubelet(since) if facts.now.duration_since(*since) < RESTART_TIME => {
                let until = (*since + RESTART_TIME).strftime("%H:%M:%S");
                let message = format!(
                    "Machine {name} runs, but port 2380 of its etcd does not answer: waiting \
                     until {until} UTC for a restart. Open the port if a firewall blocks it, or \
                     power off the VM if its data is lost"
                );
                return Err(Reason::InProgress.because(message));
            }
            _ => {}
        }
    }
    let mut logs = BTreeMap::new();
    for (name, member) in voters(restore) {
        let Some(log) = member.log else {
            let message = format!(
                "etcd on Machine {name} has a leader that does not answer here: open port 2380 of \
                 all control plane machines to the management cluster"
            );
            return Err(unclear(name).because(message));
        };
        logs.insert(name, log);
    }
    let deleted = |name: &str| facts.machine(name).filter(|machine| machine.is_deleting());
    let remaining = logs
        .iter()
        .filter(|(name, _)| deleted(name).is_none())
        .map(|(_, log)| *log)
        .max();
    logs.retain(|name, log| deleted(name).is_none() || Some(*log) > remaining);
    // Its hook keeps a Machine until another member has its data.
    let is_doomed = |name: &str| {
        deleted(name).is_some_and(|machine| remaining.is_none() || !machine.has_cleanup_hook())
    };
    if let Some(name) = logs.keys().find(|name| is_doomed(name)) {
        return blocked(format!(
            "Machine {name} has the newest data, but is being deleted: start the other VMs, or \
             restore a snapshot"
        ));
    }
    let Some((survivor, _)) = logs.iter().max_by_key(|(_, log)| **log) else {
        // Without the etcd CA, nothing is probed.
        if restore.probes.is_empty()
            && let Some(missing) = &restore.prerequisites.missing
        {
            return blocked(missing);
        }
        return blocked(
            "No member of etcd answers: start the VMs, open their ports 2379 and 2380 to the \
             management cluster, or restore a snapshot",
        );
    };
    let lost = facts
        .machines
        .iter()
        .map(|machine| &machine.name)
        .filter(|name| !logs.contains_key(name));
    Ok(Plan {
        survivor: Some((*survivor).clone()),
        delete: lost.cloned().collect(),
        ..Plan::default()
    })
}

/// Gives a plan its ID. It keeps the one in the status as long as it does not change. Otherwise the
/// time is part of the ID, so that a confirmation that came too late does not start an equal plan
/// in a later emergency.
fn identified(plan: Plan, restore: &RestoreFacts, now: Timestamp) -> Plan {
    let made_at = |time: Option<Time>| {
        let plan = Plan {
            made_at: time,
            ..plan.clone()
        };
        let digest = crypto::pki::sha256(json!([restore.uid, plan]).to_string().as_bytes());
        // With the prefix, YAML never reads the ID as a number.
        Plan {
            id: format!("plan-{}", &digest[..10]),
            ..plan
        }
    };
    let shown = restore.shown.as_ref();
    let unchanged = shown
        .map(|shown| made_at(shown.made_at.clone()))
        .filter(|plan| Some(&plan.id) == shown.map(|shown| &shown.id));
    unchanged.unwrap_or_else(|| {
        made_at(Some(Time(
            Timestamp::from_second(now.as_second()).unwrap_or(now),
        )))
    })
}
