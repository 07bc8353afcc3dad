//! Remediation: chooses which of the Machines that a health check reported as unhealthy is deleted,
//! and when. A deletion that would cost etcd its quorum or lose the cluster's data is refused.

use std::cmp::Reverse;

use cluster_api::{
    conditions::{self, ConditionUpdate, Status},
    labels::REMEDIATE_MACHINE,
};

use super::{
    super::facts::{Facts, MachineFact, RemediationData},
    Decision, LeadershipTransfer, Step, members, plan_leadership_transfer, preflight,
    projection::{Change, can_etcd_spare, has_etcd_quorum_after, has_healthy_components_after},
    upgrade,
};
use crate::api::names::{machine, reason};

/// Returns the deletion of the most broken Machine that may be deleted now, and sets the reason on
/// the others. `None` lets the reconcile continue with rollout and scaling.
pub fn next(facts: &Facts, decision: &mut Decision) -> Option<Step> {
    for recovered in facts
        .machines
        .iter()
        .filter(|machine| has_recovered(machine))
    {
        decision
            .owner_remediated
            .insert(recovered.name.clone(), None);
    }
    decision.is_remediation_over = facts
        .remediation
        .as_ref()
        .is_some_and(|record| is_over(facts, record));
    let in_progress = if decision.is_remediation_over {
        None
    } else {
        facts.remediation.as_ref()
    };
    // The replacement for the last remediation comes first, unless another broken Machine blocks
    // it.
    if in_progress.is_some() && !health_blocks_replacement(facts) {
        return None;
    }
    // Try every broken Machine: the most broken one may be blocked only by one that is less broken.
    for broken in machines_to_remediate(facts) {
        match check_remediation(facts, broken) {
            Ok(Permitted {
                mut record,
                leadership_transfer,
            }) => {
                // The replacement that has yet to be created counts for both Machines, so the
                // higher retry count is kept.
                record.retry_count = record
                    .retry_count
                    .max(in_progress.map_or(0, |last| last.retry_count));
                let message = "Machine is being deleted because it is not healthy";
                decision.owner_remediated.insert(
                    broken.name.clone(),
                    Some(owner_remediated(reason::MACHINE_DELETING, message)),
                );
                return Some(Step::Remediate {
                    record,
                    leadership_transfer,
                });
            }
            Err(refusal) => {
                decision
                    .owner_remediated
                    .insert(broken.name.clone(), Some(refusal));
            }
        }
    }
    None
}

fn health_blocks_replacement(facts: &Facts) -> bool {
    let blocked = preflight::scale_up(facts);
    blocked.components_unhealthy || blocked.etcd_unhealthy || blocked.machine_deleting
}

/// Whether a recorded remediation needs no replacement: it exists, the deletion never happened, or
/// enough Machines remain, for example because a rollout had added one.
fn is_over(facts: &Facts, record: &RemediationData) -> bool {
    let replaced = facts
        .machines
        .iter()
        .any(|machine| machine.created > record.timestamp);
    replaced
        || match facts.machine(&record.machine) {
            Some(machine) => !machine.is_deleting(),
            None => facts.machines.len() >= facts.replicas,
        }
}

fn has_recovered(machine: &MachineFact) -> bool {
    !machine.is_deleting()
        && machine.is_true(machine::HEALTH_CHECK)
        && machine.is_false(machine::OWNER_REMEDIATED)
}

/// The Machines to remediate, the most broken first.
fn machines_to_remediate(facts: &Facts) -> Vec<&MachineFact> {
    let managed = facts.managed_etcd();
    let is_due = |machine: &&MachineFact| machine.needs_remediation() && !machine.is_deleting();
    let mut broken: Vec<_> = facts.machines.iter().filter(is_due).collect();
    broken.sort_by_key(|machine| {
        let etcd = |type_: &str| managed && machine.is_true(type_);
        (
            Reverse(machine.has(REMEDIATE_MACHINE)),
            machine.node.is_some(),
            etcd(machine::ETCD_MEMBER),
            etcd(machine::ETCD_POD),
            [
                machine::API_SERVER,
                machine::CONTROLLER_MANAGER,
                machine::SCHEDULER,
                machine::NODE,
            ]
            .map(|type_| machine.is_true(type_)),
            machine.created,
            machine.name.clone(),
        )
    });
    broken
}

/// A remediation that has passed its checks.
struct Permitted {
    record: RemediationData,
    leadership_transfer: Option<LeadershipTransfer>,
}

fn check_remediation(facts: &Facts, broken: &MachineFact) -> Result<Permitted, ConditionUpdate> {
    let deferred = |message: &str| Err(deferred(message));
    let refused = |message: &str| Err(owner_remediated(reason::CANNOT_BE_REMEDIATED, message));
    if let Some(version) = &facts.pending_version {
        return deferred(&format!(
            "Waiting for a version upgrade to {version} to be propagated"
        ));
    }
    // The replacement could not be created.
    if !facts.machines.iter().all(MachineFact::is_up_to_date)
        && let Some(refusal) = upgrade::etcd_upgrade_refusal(facts)
    {
        return deferred(&refusal);
    }
    let retry_count = next_retry_count(facts, broken)?;
    let record = RemediationData {
        machine: broken.name.clone(),
        timestamp: facts.now,
        retry_count,
    };
    if !facts.initialized {
        // There is no state to lose yet. With more than one Machine the control plane was
        // initialized before, and the workload cluster is only unreachable.
        if facts.machines.len() > 1 {
            return deferred("Waiting for the API server of the workload cluster to respond");
        }
        if broken.may_hold_data() {
            return refused(
                "This is the only Machine, and it may hold the cluster's data: restore the \
                 connection to the workload cluster, or delete the Machine if the data is not \
                 needed",
            );
        }
        return Ok(Permitted {
            record,
            leadership_transfer: None,
        });
    }
    if facts.machines.len() <= 1 {
        return refused(
            "This is the only control plane Machine: its deletion would destroy the cluster",
        );
    }
    let provisioning = |machine: &&MachineFact| {
        let remains = machine.name != broken.name && !machine.needs_remediation();
        remains && machine.node.is_none() && !members::failed_to_join(facts, machine)
    };
    if let Some(other) = facts.machines.iter().find(provisioning) {
        return deferred(&format!(
            "Waiting for Machine {} to become a Node",
            other.name
        ));
    }
    if !has_healthy_components_after(facts, Change::Remove(&broken.name)) {
        return refused("No other Machine has healthy control plane components");
    }
    if !facts.managed_etcd() {
        return Ok(Permitted {
            record,
            leadership_transfer: None,
        });
    }
    // Only managed etcd has members to protect. Upstream requires a member list in any case, and so
    // never remediates a control plane with external etcd.
    let has_members = facts
        .etcd
        .view()
        .is_some_and(|view| !view.members.is_empty());
    if !has_members || facts.nodes.is_err() {
        return deferred("Waiting for etcd to report the list of members");
    }
    if let Some(node) = &broken.node
        && !has_etcd_quorum_after(facts, Change::Remove(node))
    {
        return refused("Etcd would lose quorum");
    }
    if !can_etcd_spare(facts, broken) {
        let doubtful: Vec<_> = facts
            .machines
            .iter()
            .filter(|other| other.name != broken.name && !other.has_ready_etcd_pod)
            .map(|other| other.name.as_str())
            .collect();
        return refused(&format!(
            "Etcd may lose quorum, because it is not known to run on {}: repair one of the \
             machines, or delete the Machine whose VM is down",
            doubtful.join(", ")
        ));
    }
    match plan_leadership_transfer(facts, broken) {
        Ok(leadership_transfer) => Ok(Permitted {
            record,
            leadership_transfer,
        }),
        Err(_) => refused("Etcd leadership cannot be transferred to another member"),
    }
}

/// Returns the number of consecutive remediations before this one, or the condition that refuses
/// another.
fn next_retry_count(facts: &Facts, broken: &MachineFact) -> Result<i32, ConditionUpdate> {
    let Some(last) = broken.remediation_for() else {
        return Ok(0);
    };
    let limits = facts.remediation_limits;
    // The time in which a Machine waits for its remediation does not make it a good replacement.
    let failed_at = conditions::get(&broken.conditions, machine::HEALTH_CHECK)
        .map_or(facts.now, |check| check.last_transition_time.0);
    let was_healthy = failed_at.duration_since(last.timestamp) >= limits.min_healthy;
    // The earlier failures say nothing about a changed spec.
    if was_healthy || !broken.is_up_to_date() {
        return Ok(0);
    }
    if facts.now.duration_since(last.timestamp) < limits.period {
        let message =
            "Waiting for spec.remediation.retryPeriodSeconds to pass since the last remediation";
        return Err(deferred(message));
    }
    if limits.limit.is_some_and(|limit| last.retry_count >= limit) {
        let message = format!(
            "Remediation was retried {} times, the limit of spec.remediation.maxRetry: correct the \
             spec, or delete the Machine",
            last.retry_count
        );
        return Err(owner_remediated(reason::CANNOT_BE_REMEDIATED, &message));
    }
    Ok(last.retry_count + 1)
}

/// Returns the condition for a Machine whose deletion was decided but failed.
pub fn deletion_failed(error: &str) -> ConditionUpdate {
    owner_remediated(
        reason::INTERNAL_ERROR,
        &format!("Machine cannot be deleted yet: {error}"),
    )
}

/// Returns the condition for a Machine that is replaced later.
pub fn deferred(message: &str) -> ConditionUpdate {
    owner_remediated(reason::REMEDIATION_DEFERRED, message)
}

fn owner_remediated(reason: &str, message: &str) -> ConditionUpdate {
    ConditionUpdate::new(machine::OWNER_REMEDIATED, Status::False, reason, message)
}
