//! Evaluates the conditions of one object with the registry of reasons.

use jiff::{SignedDuration, Timestamp};
use kube::{ResourceExt, core::DynamicObject};

use super::{Explainer, Finding, Rank, State};
use crate::{
    cluster::MACHINE_RECORD,
    object::{Condition, condition, conditions, created, deleted, kind},
    registry::{Actor, Meaning},
};

/// The conditions of a kind that can be causes.
struct Order {
    kind: &'static str,
    conditions: &'static [&'static str],
}

/// Conditions in the order of their prerequisites. Conditions that summarize others are left out.
const ORDER: &[Order] = &[
    Order {
        kind: "DCSCluster",
        conditions: &[
            "Paused",
            "CredentialsValid",
            "FailureDomainsReady",
            "ControlPlaneHAReady",
            "WorkerAntiAffinityReady",
        ],
    },
    Order {
        kind: "KubeadmConfig",
        conditions: &["Paused", "CertificatesAvailable", "DataSecretAvailable"],
    },
    Order {
        kind: "DCSMachine",
        conditions: &[
            "Paused",
            "VMOwned",
            "IPSlotClaimed",
            "BootstrapISOReady",
            "VMProvisioned",
            "PersistentDisksReady",
            "VMStopPending",
            "GuestBooted",
            "NetworkUpToDate",
        ],
    },
    Order {
        kind: "Machine",
        conditions: &[
            "Paused",
            "BootstrapConfigReady",
            "InfrastructureReady",
            "OwnerRemediated",
            "NodeReady",
            "NodeHealthy",
            "HealthCheckSucceeded",
            "EtcdPodHealthy",
            "EtcdMemberHealthy",
            "APIServerPodHealthy",
            "ControllerManagerPodHealthy",
            "SchedulerPodHealthy",
            "NodeKubeadmLabelsAndTaintsSet",
            "KeepalivedPodHealthy",
            "Updating",
            "UpToDate",
        ],
    },
    Order {
        kind: "KubeadmControlPlane",
        conditions: &[
            "Paused",
            "CertificatesAvailable",
            "Deleting",
            "EtcdClusterHealthy",
            "ControlPlaneComponentsHealthy",
            "RollingOut",
            "ScalingUp",
            "ScalingDown",
        ],
    },
    Order {
        kind: "MachineSet",
        conditions: &["Paused", "ScalingUp", "Deleting", "ScalingDown"],
    },
    Order {
        kind: "MachineDeployment",
        conditions: &[
            "Paused",
            "ScalingUp",
            "Deleting",
            "RollingOut",
            "ScalingDown",
        ],
    },
    Order {
        kind: "Cluster",
        conditions: &[
            "InfrastructureReady",
            "ControlPlaneAvailable",
            "TopologyReconciled",
            "Deleting",
        ],
    },
];

/// Conditions that are `True` while something is in progress.
pub(super) const IN_PROGRESS: &[&str] = &[
    "Paused",
    "Deleting",
    "Updating",
    "RollingOut",
    "ScalingUp",
    "ScalingDown",
    "Remediating",
];

/// Reason of a call that the site refuses until a person acts.
pub(super) const SITE_REFUSED: &str = "SiteRefused";
/// Time within which a provider reports on a new or resumed object.
pub(super) const FIRST_REPORT: SignedDuration = SignedDuration::from_mins(2);

/// Returns whether a finding is about a Node, pod or etcd member that was seen to fail, which needs
/// the API server of the workload cluster.
pub(super) fn is_read_from_cluster(finding: &Finding) -> bool {
    let type_ = finding.condition.as_str();
    finding.status == "False"
        && (type_.ends_with("PodHealthy")
            || type_.starts_with("Node")
            || type_ == "EtcdMemberHealthy")
}

impl Explainer<'_> {
    /// Returns the conditions of an object in the order of their prerequisites. `changed` is the
    /// time of the last change, which shows whether a step makes progress.
    pub(super) fn check(&self, object: &DynamicObject, changed: Option<Timestamp>) -> Vec<Finding> {
        let order = match (kind(object), deleted(object)) {
            ("Machine", Some(_)) => &["Paused", "Deleting"],
            (kind, _) => ORDER
                .iter()
                .find(|order| order.kind == kind)
                .map_or(&[][..], |order| order.conditions),
        };
        let is_new =
            created(object).is_none_or(|created| self.now.duration_since(created) < FIRST_REPORT);
        if !order.is_empty() && !is_new && conditions(object).next().is_none() {
            return vec![Finding {
                since: created(object),
                cause: format!("No controller reports on the {}.", kind(object)),
                cure: Some(
                    "Check that its provider runs, and that its --watch-filter selects the object."
                        .to_owned(),
                ),
                waits_for: Actor::Provider,
                state: State::Blocked,
                ..Finding::of(object)
            }];
        }
        // Nothing waits for the boot medium, but it has secrets.
        let refused = conditions(object)
            .filter(|found| found.reason == SITE_REFUSED && found.type_ == "CDROMDetached");
        let reported = order
            .iter()
            .filter_map(|type_| condition(object, type_))
            .chain(refused);
        reported
            .map(|condition| self.finding(object, &specific(object, condition), changed))
            .collect()
    }

    /// Evaluates a condition.
    pub(super) fn finding(
        &self,
        object: &DynamicObject,
        condition: &Condition<'_>,
        changed: Option<Timestamp>,
    ) -> Finding {
        let finding = Finding {
            condition: condition.type_.to_owned(),
            status: condition.status.to_owned(),
            reason: condition.reason.to_owned(),
            message: condition.message.to_owned(),
            since: condition.since,
            ..Finding::of(object)
        };
        let problem = match self.registry.find(kind(object), condition) {
            Some(Meaning::Desired(_)) => return finding,
            Some(Meaning::Problem(problem)) => problem,
            None => {
                let is_desired =
                    (condition.status == "True") != IN_PROGRESS.contains(&condition.type_);
                let state = if is_desired {
                    State::Done
                } else {
                    State::Blocked
                };
                let cause = format!("{} is {}.", condition.type_, condition.status);
                return Finding {
                    cause,
                    state,
                    ..finding
                };
            }
        };
        let matching = problem
            .messages
            .iter()
            .filter(|(text, _)| condition.message.contains(text.as_str()));
        let special = matching.min_by_key(|(_, problem)| !problem.first);
        let problem = special.map_or(&**problem, |(_, problem)| problem);
        let since = if problem.waits == Actor::Time {
            changed
        } else {
            condition.since
        };
        let age = since.map_or(SignedDuration::MAX, |since| self.now.duration_since(since));
        let state = match problem.waits {
            Actor::Nothing | Actor::Others => State::Done,
            _ if age < problem.normal_time() => State::Moving,
            _ => State::Blocked,
        };
        Finding {
            state,
            rank: if problem.first {
                Rank::ControlPlane
            } else {
                Rank::Other
            },
            waits_for: problem.waits,
            cause: problem.cause.clone(),
            problem: Some(problem.clone()),
            next_try: next_try(object, condition.type_),
            ..finding
        }
    }
}

/// Returns the earliest time of the next attempt, which the infrastructure provider records after a
/// failure.
fn next_try(object: &DynamicObject, condition: &str) -> Option<Timestamp> {
    let (annotation, field) = match (kind(object), condition) {
        ("DCSCluster", "CredentialsValid") => (
            "infrastructure.cluster.x-k8s.io/dcs-login-backoff",
            "/until",
        ),
        ("DCSMachine", "VMProvisioned") => (MACHINE_RECORD, "/attempt/not_before"),
        _ => return None,
    };
    recorded_time(object, annotation, field)
}

pub(super) fn recorded_time(
    object: &DynamicObject,
    annotation: &str,
    field: &str,
) -> Option<Timestamp> {
    let record: serde_json::Value =
        serde_json::from_str(object.annotations().get(annotation)?).ok()?;
    record.pointer(field)?.as_str()?.parse().ok()
}

/// Replaces the general reason of a `KubeadmConfig` with that of the same condition in version
/// v1beta1.
fn specific<'a>(object: &'a DynamicObject, condition: Condition<'a>) -> Condition<'a> {
    if kind(object) != "KubeadmConfig" {
        return condition;
    }
    let old = object
        .data
        .pointer("/status/deprecated/v1beta1/conditions")
        .and_then(serde_json::Value::as_array);
    let old = old
        .into_iter()
        .flatten()
        .find(|old| old["type"] == condition.type_);
    let reason = old
        .and_then(|old| old["reason"].as_str())
        .unwrap_or(condition.reason);
    Condition {
        reason,
        ..condition
    }
}
