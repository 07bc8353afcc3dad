//! Computes the conditions of a control plane from the facts and results of a reconcile. They are
//! the interface to users, core Cluster API and `clusterctl describe`.

mod available;
pub mod delay;
pub mod events;
pub mod report;
#[cfg(test)]
mod tests;
pub mod v1beta1;

use std::collections::BTreeMap;

use cluster_api::{
    conditions::{ConditionUpdate, Status},
    messages::{NODE_HAS_KUBELET, WOULD_BE_BLOCKED},
    version::Version,
};
use jiff::{SignedDuration, Timestamp};

use super::{
    decide::PreflightCheckResults,
    facts::{Facts, MachineFact},
    health::aggregate::{AggregateReasons, aggregate, format_names},
};
use crate::api::names::{condition, machine, reason};
pub use available::ClusterState;

/// Deletions that take longer than this are reported.
const STALE_DELETION: SignedDuration = SignedDuration::from_mins(15);
/// Age up to which a Machine may lack conditions.
const CONDITIONS_GRACE_PERIOD: SignedDuration = SignedDuration::from_secs(10);

/// Input of the conditions.
pub struct StatusInputs<'a> {
    /// The facts, with the conditions of the Machines as evaluated in this reconcile.
    pub facts: &'a Facts,
    /// Desired number of Machines; absent until defaulted.
    pub replicas: Option<i32>,
    /// The condition `Deleting`, if the control plane is being deleted.
    pub deletion: Option<ConditionUpdate>,
    /// Health conditions of the control plane.
    pub health: &'a [ConditionUpdate],
    /// The condition `CertificatesAvailable`.
    pub certificates: ConditionUpdate,
    /// Failed preflight checks.
    pub blocked: PreflightCheckResults,
    /// Why the reconcile ended early.
    pub failure: Option<String>,
    /// Why the infrastructure template could not be read.
    pub missing_template: Option<String>,
    /// State of the cluster as a whole.
    pub cluster_state: ClusterState,
    /// The condition `Paused`.
    pub paused: ConditionUpdate,
}

/// Returns all conditions of a control plane.
pub fn conditions(inputs: &StatusInputs<'_>) -> Vec<ConditionUpdate> {
    let facts = inputs.facts;
    let mut updates = vec![
        inputs.paused.clone(),
        available::evaluate(inputs),
        initialized(inputs.cluster_state.initialized),
        inputs.certificates.clone(),
        rolling_out(inputs),
        scaling_up(inputs),
        scaling_down(inputs),
        machines_ready(facts),
        machines_up_to_date(facts),
        remediating(facts),
        deleting(inputs),
    ];
    updates.extend(inputs.health.iter().cloned());
    if let Some(failure) = &inputs.failure {
        report_failure(&mut updates, failure);
    }
    updates.extend(reconciling(inputs, &updates));
    updates
}

/// Returns the condition by which kstatus knows that the control plane does not have its desired
/// state yet.
fn reconciling(inputs: &StatusInputs<'_>, updates: &[ConditionUpdate]) -> Option<ConditionUpdate> {
    let is_true = |type_: &&str| {
        updates
            .iter()
            .any(|update| update.type_ == *type_ && update.status == Status::True)
    };
    let facts = inputs.facts;
    let is_incomplete = |machine: &MachineFact| {
        machine.is_deleting() || !machine.has_healthy_pods(facts.managed_etcd())
    };
    let cause = [
        condition::ROLLING_OUT,
        condition::SCALING_UP,
        condition::SCALING_DOWN,
    ]
    .into_iter()
    .find(is_true)
    .or_else(|| {
        facts
            .machines
            .iter()
            .any(|machine| !machine.is_up_to_date())
            .then_some(condition::ROLLING_OUT)
    })
    .or_else(|| (!is_true(&condition::AVAILABLE)).then_some(condition::AVAILABLE))
    .or_else(|| {
        facts
            .machines
            .iter()
            .any(is_incomplete)
            .then_some(condition::COMPONENTS)
    })?;
    Some(ConditionUpdate::new(
        condition::RECONCILING,
        true,
        "Progressing",
        format!("See the condition {cause}"),
    ))
}

/// Adds the failure to the condition of the operation in progress, or else to `Available`.
fn report_failure(updates: &mut [ConditionUpdate], failure: &str) {
    let in_progress = [
        condition::DELETING,
        condition::SCALING_UP,
        condition::SCALING_DOWN,
        condition::ROLLING_OUT,
    ];
    let is_true = |type_: &str| {
        updates
            .iter()
            .any(|update| update.type_ == type_ && update.status == Status::True)
    };
    let type_ = in_progress
        .into_iter()
        .find(|type_| is_true(type_))
        .unwrap_or(condition::AVAILABLE);
    if let Some(update) = updates.iter_mut().find(|update| update.type_ == type_)
        && !update.message.contains(failure)
    {
        add_line(update, failure);
    }
}

/// Appends a line to the message of a condition.
pub fn add_line(update: &mut ConditionUpdate, line: &str) {
    let separator = if update.message.is_empty() { "" } else { "\n" };
    update.message = format!("{}{separator}* {line}", update.message);
}

fn initialized(initialized: bool) -> ConditionUpdate {
    ConditionUpdate::new(
        condition::INITIALIZED,
        initialized,
        if initialized {
            "Initialized"
        } else {
            "NotInitialized"
        },
        "",
    )
}

fn rolling_out(inputs: &StatusInputs<'_>) -> ConditionUpdate {
    let outdated: Vec<_> = inputs
        .facts
        .machines
        .iter()
        .filter(|machine| machine.is_false(machine::UP_TO_DATE))
        .collect();
    if outdated.is_empty() {
        return ConditionUpdate::new(condition::ROLLING_OUT, false, "NotRollingOut", "");
    }
    let mut lines: Vec<String> = Vec::new();
    for machine in &outdated {
        let condition = machine
            .conditions
            .iter()
            .find(|condition| condition.type_ == machine::UP_TO_DATE);
        for line in condition
            .map(|condition| condition.message.lines())
            .into_iter()
            .flatten()
        {
            if !lines.iter().any(|present| present == line) {
                lines.push(line.to_owned());
            }
        }
    }
    lines.sort_by_key(|line| (!line.starts_with("* Version"), line.clone()));
    lines.insert(
        0,
        format!(
            "Rolling out {} not up-to-date replica{}",
            outdated.len(),
            plural(outdated.len())
        ),
    );
    // Between two steps of a rollout the number of Machines is as desired, so no scaling condition
    // shows the failed checks.
    let causes = inputs.blocked.lines();
    if !causes.is_empty() {
        lines.push("The rollout is blocked because:".to_owned());
        lines.extend(causes);
    }
    let hold = inputs.blocked.hold.as_ref();
    let reason = hold.map_or("RollingOut", |hold| hold.reason);
    ConditionUpdate::new(condition::ROLLING_OUT, true, reason, lines.join("\n"))
}

fn scaling_up(inputs: &StatusInputs<'_>) -> ConditionUpdate {
    let Some(replicas) = inputs.replicas else {
        let message = "Waiting for spec.replicas set";
        return ConditionUpdate::new(
            condition::SCALING_UP,
            Status::Unknown,
            "WaitingForReplicasSet",
            message,
        );
    };
    let present = inputs.facts.machines.len();
    let desired = desired_replicas(inputs, replicas);
    let missing = inputs
        .missing_template
        .as_ref()
        .map(|missing| format!("* {missing}"));
    if present >= desired {
        let message = match (&missing, inputs.deletion.is_some()) {
            (Some(missing), false) => format!("Scaling up {WOULD_BE_BLOCKED} because:\n{missing}"),
            _ => String::new(),
        };
        return ConditionUpdate::new(condition::SCALING_UP, false, "NotScalingUp", message);
    }
    let mut causes = inputs.blocked.lines();
    causes.extend(missing);
    causes.extend(failure_line(inputs).filter(|line| !causes.contains(line)));
    let message = scaling_message("up", present, desired, &causes);
    ConditionUpdate::new(condition::SCALING_UP, true, "ScalingUp", message)
}

fn scaling_down(inputs: &StatusInputs<'_>) -> ConditionUpdate {
    let Some(replicas) = inputs.replicas else {
        let message = "Waiting for spec.replicas set";
        return ConditionUpdate::new(
            condition::SCALING_DOWN,
            Status::Unknown,
            "WaitingForReplicasSet",
            message,
        );
    };
    let present = inputs.facts.machines.len();
    let desired = desired_replicas(inputs, replicas);
    if present <= desired {
        return ConditionUpdate::new(condition::SCALING_DOWN, false, "NotScalingDown", "");
    }
    let mut causes = inputs.blocked.lines();
    causes.extend(stale_deletions(inputs.facts).map(|stale| format!("* {stale}")));
    causes.extend(failure_line(inputs));
    let message = scaling_message("down", present, desired, &causes);
    ConditionUpdate::new(condition::SCALING_DOWN, true, "ScalingDown", message)
}

/// Returns the failure, unless the control plane is being deleted: then `Deleting` reports it.
fn failure_line(inputs: &StatusInputs<'_>) -> Option<String> {
    if inputs.deletion.is_some() {
        return None;
    }
    inputs
        .failure
        .as_ref()
        .map(|failure| format!("* {failure}"))
}

fn desired_replicas(inputs: &StatusInputs<'_>, replicas: i32) -> usize {
    if inputs.deletion.is_some() {
        0
    } else {
        usize::try_from(replicas).unwrap_or(0)
    }
}

fn scaling_message(direction: &str, from: usize, to: usize, causes: &[String]) -> String {
    let head = format!(
        "Scaling {direction} from {from} to {to} replica{}",
        plural(to)
    );
    if causes.is_empty() {
        head
    } else {
        format!("{head} is blocked because:\n{}", causes.join("\n"))
    }
}

fn plural(count: usize) -> &'static str {
    if count == 1 { "" } else { "s" }
}

/// Returns a message about Machines whose deletion takes long, with the causes that core Cluster
/// API reports.
pub fn stale_deletions(facts: &Facts) -> Option<String> {
    let is_stale = |machine: &&MachineFact| {
        machine
            .deleting
            .is_some_and(|since| facts.now.duration_since(since) > STALE_DELETION)
    };
    let stale: Vec<_> = facts.machines.iter().filter(is_stale).collect();
    if stale.is_empty() {
        return None;
    }
    let names: Vec<_> = stale.iter().map(|machine| machine.name.as_str()).collect();
    let listed = format_names("Machine", &names);
    let verb = if stale.len() == 1 { "is" } else { "are" };
    let mut message = format!("{listed} {verb} in deletion since more than 15m");
    let draining = stale.iter().filter_map(|machine| {
        machine
            .conditions
            .iter()
            .find(|found| found.type_ == "Deleting" && found.reason == "DrainingNode")
    });
    let texts: Vec<_> = draining
        .map(|condition| condition.message.as_str())
        .collect();
    // Fragments of the messages of core Cluster API's drain, each with its cause.
    let delays = [
        (
            "cannot evict pod as it would violate the pod's disruption budget",
            "PodDisruptionBudgets",
        ),
        (
            "deletionTimestamp set, but still not removed from the Node",
            "Pods not terminating",
        ),
        ("failed to evict Pod", "Pod eviction errors"),
        ("waiting for completion", "Pods not completed yet"),
    ];
    let known = delays
        .iter()
        .filter(|(text, _)| texts.iter().any(|message| message.contains(text)));
    let causes: Vec<_> = known.map(|(_, cause)| *cause).collect();
    if !causes.is_empty() {
        message.push_str(", delay likely due to ");
        message.push_str(&causes.join(", "));
    }
    Some(message)
}

fn machines_ready(facts: &Facts) -> ConditionUpdate {
    let reasons = AggregateReasons {
        when_true: "Ready",
        when_false: "NotReady",
        when_unknown: "ReadyUnknown",
    };
    aggregate(
        condition::MACHINES_READY,
        "Ready",
        facts.machines.iter(),
        &reasons,
    )
}

fn machines_up_to_date(facts: &Facts) -> ConditionUpdate {
    let reasons = AggregateReasons {
        when_true: "UpToDate",
        when_false: "NotUpToDate",
        when_unknown: "UpToDateUnknown",
    };
    let is_due = |machine: &&MachineFact| {
        let has = machine
            .conditions
            .iter()
            .any(|condition| condition.type_ == machine::UP_TO_DATE);
        has || facts.now.duration_since(machine.created) >= CONDITIONS_GRACE_PERIOD
    };
    aggregate(
        condition::MACHINES_UP_TO_DATE,
        machine::UP_TO_DATE,
        facts.machines.iter().filter(is_due),
        &reasons,
    )
}

fn remediating(facts: &Facts) -> ConditionUpdate {
    let candidates: Vec<_> = facts
        .machines
        .iter()
        .filter(|machine| machine.needs_remediation())
        .collect();
    if candidates.is_empty() {
        let sick = facts
            .machines
            .iter()
            .filter(|machine| machine.is_false(machine::HEALTH_CHECK));
        let names: Vec<_> = sick.map(|machine| machine.name.as_str()).collect();
        let message = if names.is_empty() {
            String::new()
        } else {
            let verb = if names.len() == 1 { "is" } else { "are" };
            format!(
                "{} {verb} not healthy (not to be remediated by KubeadmControlPlane)",
                format_names("Machine", &names)
            )
        };
        return ConditionUpdate::new(condition::REMEDIATING, false, "NotRemediating", message);
    }
    let reasons = AggregateReasons {
        when_true: "Remediating",
        when_false: "Remediating",
        when_unknown: reason::INTERNAL_ERROR,
    };
    let merged = aggregate(
        condition::REMEDIATING,
        machine::OWNER_REMEDIATED,
        candidates.into_iter(),
        &reasons,
    );
    ConditionUpdate::new(condition::REMEDIATING, true, "Remediating", merged.message)
}

fn deleting(inputs: &StatusInputs<'_>) -> ConditionUpdate {
    match &inputs.deletion {
        None => ConditionUpdate::new(condition::DELETING, false, "NotDeleting", ""),
        Some(deleting) => deleting.clone(),
    }
}

/// Returns the condition `UpToDate` of a Machine. `kubelet` is the version that its Node reports.
pub fn up_to_date(outdated: &[String], version: &str, kubelet: Option<&str>) -> ConditionUpdate {
    if !outdated.is_empty() {
        let lines: Vec<_> = outdated
            .iter()
            .map(|reason| format!("* {reason}"))
            .collect();
        return ConditionUpdate::new(machine::UP_TO_DATE, false, "NotUpToDate", lines.join("\n"));
    }
    match kubelet {
        Some(kubelet) if !kubelet.is_empty() && kubelet != version => {
            let message = format!("* {NODE_HAS_KUBELET} {kubelet}, {version} required");
            ConditionUpdate::new(machine::UP_TO_DATE, false, "Updating", message)
        }
        _ => ConditionUpdate::new_true(machine::UP_TO_DATE, "UpToDate"),
    }
}

/// Returns each version with the number of Machines that have it, oldest version first.
pub fn versions<'a>(machines: impl Iterator<Item = &'a str>) -> Vec<(String, i32)> {
    let mut counts: BTreeMap<&str, i32> = BTreeMap::new();
    for version in machines.filter(|version| !version.is_empty()) {
        *counts.entry(version).or_default() += 1;
    }
    let mut versions: Vec<_> = counts
        .into_iter()
        .map(|(version, count)| (version.to_owned(), count))
        .collect();
    versions.sort_by_cached_key(|(version, _)| version.parse::<Version>().ok());
    versions
}

/// Whether a condition has not been true for longer than `damping`.
fn is_failing_for(
    machine: &MachineFact,
    type_: &str,
    now: Timestamp,
    damping: SignedDuration,
) -> bool {
    let found = machine
        .conditions
        .iter()
        .find(|condition| condition.type_ == type_);
    found.is_some_and(|found| {
        found.status != "True" && now.duration_since(found.last_transition_time.0) > damping
    })
}
