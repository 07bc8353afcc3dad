//! Deprecated conditions for clients of v1beta1, derived from the current ones. They have their own
//! types, reasons and severities.

use cluster_api::conditions::{
    ConditionUpdate, Status, get,
    v1beta1::{Condition as V1Beta1Condition, Severity, summarize, update_conditions},
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

use super::super::facts::Facts;
use crate::api::names::{condition, reason};

/// Conditions that `Ready` summarizes.
const SUMMARIZED: [&str; 6] = [
    "MachinesCreated",
    "MachinesSpecUpToDate",
    "Resized",
    condition::MACHINES_READY,
    condition::AVAILABLE,
    condition::CERTIFICATES,
];

/// Converts a current condition. Reason and message are omitted while it is true.
fn convert(current: &Condition, severity: Severity) -> V1Beta1Condition {
    match Status::from(current.status.as_str()) {
        Status::True => V1Beta1Condition::new_true(&current.type_),
        Status::False => {
            V1Beta1Condition::new_false(&current.type_, severity, &current.reason, &current.message)
        }
        Status::Unknown => ConditionUpdate::from(current).into(),
    }
}

/// Replaces the reason of a condition that is not true.
fn with_reason(condition: V1Beta1Condition, reason: &str) -> V1Beta1Condition {
    V1Beta1Condition {
        reason: condition.reason.as_ref().map(|_| reason.to_owned()),
        ..condition
    }
}

/// Returns the conditions, `Ready` first. `before` are the previous ones: the transition time
/// changes only with the status.
pub fn conditions(
    facts: &Facts,
    current: &[Condition],
    deleting: bool,
    failure: Option<&str>,
    before: &[V1Beta1Condition],
) -> Vec<V1Beta1Condition> {
    let was_shown = |type_: &str| before.iter().any(|shown| shown.type_ == type_);
    let mut all = Vec::new();
    all.extend(machines_created(facts, current, failure));
    all.extend(spec_up_to_date(facts, was_shown("MachinesSpecUpToDate")));
    all.extend(resized(facts, current, deleting));
    all.extend(get(current, condition::MACHINES_READY).map(|found| convert(found, Severity::Info)));
    all.push(if facts.initialized {
        V1Beta1Condition::new_true(condition::AVAILABLE)
    } else {
        V1Beta1Condition::new_false(
            condition::AVAILABLE,
            Severity::Info,
            "WaitingForKubeadmInit",
            "",
        )
    });
    all.extend(get(current, condition::CERTIFICATES).map(|found| {
        let severity = if facts.initialized {
            Severity::Error
        } else {
            Severity::Warning
        };
        with_reason(convert(found, severity), "CertificatesGenerationFailed")
    }));
    let summarized = SUMMARIZED
        .iter()
        .filter_map(|type_| all.iter().find(|condition| condition.type_ == *type_));
    let ready = summarize(summarized);
    all.extend(health(
        current,
        condition::COMPONENTS,
        "ControlPlaneComponents",
    ));
    all.extend(if facts.managed_etcd() {
        health(current, condition::ETCD, "EtcdCluster")
    } else {
        Some(V1Beta1Condition::new_true(condition::ETCD))
    });
    update_conditions(before, ready.into_iter().chain(all).collect(), facts.now)
}

fn machines_created(
    facts: &Facts,
    current: &[Condition],
    failure: Option<&str>,
) -> Option<V1Beta1Condition> {
    let growing = get(current, condition::SCALING_UP).is_some_and(|found| found.status == "True");
    match failure {
        Some(failure) if growing => Some(V1Beta1Condition::new_false(
            "MachinesCreated",
            Severity::Error,
            "MachineGenerationFailed",
            failure,
        )),
        _ => (!growing || !facts.machines.is_empty())
            .then(|| V1Beta1Condition::new_true("MachinesCreated")),
    }
}

fn spec_up_to_date(facts: &Facts, was_shown: bool) -> Option<V1Beta1Condition> {
    let outdated = facts
        .machines
        .iter()
        .filter(|machine| !machine.is_up_to_date() && !machine.is_deleting())
        .count();
    if outdated == 0 {
        return was_shown.then(|| V1Beta1Condition::new_true("MachinesSpecUpToDate"));
    }
    let current = facts.machines.len() - outdated;
    let message =
        format!("Rolling {outdated} replicas with outdated spec ({current} replicas up to date)");
    Some(V1Beta1Condition::new_false(
        "MachinesSpecUpToDate",
        Severity::Warning,
        "RollingUpdateInProgress",
        message,
    ))
}

fn resized(facts: &Facts, current: &[Condition], deleting: bool) -> Option<V1Beta1Condition> {
    let scaling = |type_: &str| get(current, type_).filter(|found| found.status == "True");
    if deleting {
        return Some(V1Beta1Condition::new_false(
            "Resized",
            Severity::Info,
            reason::DELETING,
            "",
        ));
    }
    if let Some(up) = scaling(condition::SCALING_UP) {
        return Some(V1Beta1Condition::new_false(
            "Resized",
            Severity::Warning,
            condition::SCALING_UP,
            up.message.clone(),
        ));
    }
    if let Some(down) = scaling(condition::SCALING_DOWN) {
        return Some(V1Beta1Condition::new_false(
            "Resized",
            Severity::Warning,
            condition::SCALING_DOWN,
            down.message.clone(),
        ));
    }
    facts
        .machines
        .iter()
        .all(|machine| machine.is_true("Ready"))
        .then(|| V1Beta1Condition::new_true("Resized"))
}

fn health(current: &[Condition], type_: &str, prefix: &str) -> Option<V1Beta1Condition> {
    let found = get(current, type_)?;
    let suffix = match found.status.as_str() {
        "False" => "Unhealthy",
        "Unknown" if found.reason == reason::HEALTH_UNKNOWN => "Unknown",
        _ => reason::INSPECTION_FAILED,
    };
    Some(with_reason(
        convert(found, Severity::Warning),
        &format!("{prefix}{suffix}"),
    ))
}
