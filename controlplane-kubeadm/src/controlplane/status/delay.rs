//! Delays writes of details that change every second while Machines start, and that no controller
//! acts on. They are written with the next change that matters, or after a short time.

use std::{sync::Arc, time::Duration};

use cluster_api::{
    conditions::{is_true, types::READY},
    v1beta2::Machine,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

use super::super::decide::Step;
use crate::api::{
    names::{condition, machine},
    v1beta2::KubeadmControlPlaneStatus,
};

/// Maximum delay of a detail.
pub const MAX_DELAY: Duration = Duration::from_secs(20);
/// Conditions of a control plane that only repeat the state of its Machines and Secrets.
const DERIVED_CONDITIONS: [&str; 3] = [
    condition::CERTIFICATES,
    condition::MACHINES_READY,
    condition::MACHINES_UP_TO_DATE,
];

/// How much a change matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// It may be delayed.
    Detail,
    /// Other controllers act on it.
    Significant,
}

impl Change {
    fn of(is_significant: bool) -> Self {
        if is_significant {
            Self::Significant
        } else {
            Self::Detail
        }
    }
}

/// Compares two statuses of a control plane. Significant are counts, versions, and whether the
/// control plane is available, healthy or changing. The first status is a detail if the control
/// plane is about to create its first Machine.
pub fn status_change(
    shown: Option<&KubeadmControlPlaneStatus>,
    desired: &KubeadmControlPlaneStatus,
    is_starting: bool,
) -> Option<Change> {
    let Some(shown) = shown else {
        return Some(Change::of(!is_starting));
    };
    let mut details = DERIVED_CONDITIONS.to_vec();
    // While a Machine joins or leaves, these change with each of its steps. The counts already show
    // that the control plane is incomplete.
    if desired.ready_replicas < desired.replicas {
        details.extend([condition::ETCD, condition::COMPONENTS]);
    }
    let summary = |status: &KubeadmControlPlaneStatus| {
        let others = KubeadmControlPlaneStatus {
            conditions: Vec::new(),
            deprecated: None,
            ..status.clone()
        };
        (states(&status.conditions, &details), others)
    };
    (shown != desired).then(|| Change::of(summary(shown) != summary(desired)))
}

/// Compares the conditions of a Machine. Reasons, messages and the observed generation are details.
/// Until the control plane is initialized the generation is ignored: it changes twice in that time,
/// while the conditions are unknown.
pub fn condition_change(
    machine: &Machine,
    desired: &[Condition],
    is_initialized: bool,
) -> Option<Change> {
    let shown = machine.conditions();
    let without_generation = |condition: &Condition| Condition {
        observed_generation: None,
        ..condition.clone()
    };
    let has_changed = if is_initialized {
        shown != desired
    } else {
        !shown
            .iter()
            .map(without_generation)
            .eq(desired.iter().map(without_generation))
    };
    // Core itself reports that a deleted Machine is not ready.
    let mut details = Vec::new();
    if machine.is_deleting() {
        details.extend(machine::HEALTH);
        details.extend([machine::NODE, machine::KEEPALIVED]);
    }
    has_changed.then(|| Change::of(states(shown, &details) != states(desired, &details)))
}

/// Whether the counts of a status are about to change, so that a newer status follows at once. That
/// is so after a step that adds or deletes a Machine, and until core reports that a deleted Machine
/// is not ready.
pub fn is_outdated(step: Option<&Step>, machines: &[Arc<Machine>]) -> bool {
    let is_still_ready =
        |machine: &Arc<Machine>| machine.is_deleting() && is_true(machine.conditions(), READY);
    matches!(
        step,
        Some(Step::Create { init: false, .. } | Step::Delete { .. })
    ) || machines.iter().any(is_still_ready)
}

/// Returns for how much longer a failed read shows nothing about the health of a cluster. After the
/// removal of an etcd member, its API server fails requests until the load balancer drops it.
pub fn expected_outage(member_removed_at: Option<Duration>, now: Duration) -> Option<Duration> {
    let left = (member_removed_at? + MAX_DELAY).saturating_sub(now);
    (!left.is_zero()).then_some(left)
}

fn states(conditions: &[Condition], without: &[&str]) -> Vec<(String, String)> {
    let compared = conditions
        .iter()
        .filter(|condition| !without.contains(&condition.type_.as_str()));
    compared
        .map(|condition| (condition.type_.clone(), condition.status.clone()))
        .collect()
}

#[cfg(test)]
mod tests {
    use cluster_api::conditions::{ConditionUpdate, update_conditions};
    use jiff::Timestamp;
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use serde_json::json;

    use super::*;

    fn conditions(updates: &[(&str, bool, &str)]) -> Vec<Condition> {
        let updates = updates
            .iter()
            .map(|(type_, status, message)| {
                ConditionUpdate::new(*type_, *status, "Reason", *message)
            })
            .collect();
        update_conditions(&[], updates, Some(1), Timestamp::UNIX_EPOCH)
    }

    fn machine_with(conditions: &[Condition]) -> Machine {
        let infrastructure = json!({"apiGroup": "example.org", "kind": "VM", "name": "m"});
        serde_json::from_value(json!({
            "metadata": {"name": "m"},
            "spec": {"clusterName": "c", "bootstrap": {}, "infrastructureRef": infrastructure},
            "status": {"conditions": conditions},
        }))
        .unwrap()
    }

    #[test]
    fn delays_messages_and_generations_of_a_machine() {
        let machine =
            |healthy: bool, message: &str| conditions(&[("APIServerPodHealthy", healthy, message)]);
        let shown = machine(false, "a");
        let before = machine_with(&shown);
        let newer = [Condition {
            observed_generation: Some(2),
            ..shown[0].clone()
        }];
        assert_eq!(condition_change(&before, &shown, true), None);
        assert_eq!(condition_change(&before, &newer, false), None);
        assert_eq!(
            condition_change(&before, &newer, true),
            Some(Change::Detail)
        );
        assert_eq!(
            condition_change(&before, &machine(false, "b"), false),
            Some(Change::Detail)
        );
        assert_eq!(
            condition_change(&before, &machine(true, "a"), true),
            Some(Change::Significant)
        );
        assert_eq!(
            condition_change(&machine_with(&[]), &shown, false),
            Some(Change::Significant)
        );
    }

    #[test]
    fn delays_the_health_of_a_deleted_machine_but_not_its_remediation() {
        for (type_, expected) in [
            (machine::API_SERVER, Change::Detail),
            (machine::OWNER_REMEDIATED, Change::Significant),
        ] {
            let mut deleted = machine_with(&conditions(&[(type_, true, "")]));
            deleted.metadata.deletion_timestamp = Some(Time(Timestamp::UNIX_EPOCH));
            assert_eq!(
                condition_change(&deleted, &conditions(&[(type_, false, "")]), true),
                Some(expected)
            );
        }
    }

    #[test]
    fn a_status_is_outdated_while_a_deleted_machine_counts_as_ready() {
        for (is_deleted, is_ready, expected) in [
            (true, true, true),
            (true, false, false),
            (false, true, false),
        ] {
            let mut machine = machine_with(&conditions(&[(READY, is_ready, "")]));
            machine.metadata.deletion_timestamp = is_deleted.then_some(Time(Timestamp::UNIX_EPOCH));
            assert_eq!(is_outdated(None, &[Arc::new(machine)]), expected);
        }
    }

    #[test]
    fn expects_an_outage_only_shortly_after_the_removal_of_a_member() {
        let seconds = Duration::from_secs;
        assert_eq!(expected_outage(None, seconds(5)), None);
        for (now, left) in [(100, Some(20)), (119, Some(1)), (120, None), (900, None)] {
            assert_eq!(
                expected_outage(Some(seconds(100)), seconds(now)),
                left.map(seconds)
            );
        }
    }

    fn status(available: bool, ready: bool, message: &str) -> KubeadmControlPlaneStatus {
        KubeadmControlPlaneStatus {
            replicas: Some(1),
            conditions: conditions(&[
                ("Available", available, message),
                ("MachinesReady", ready, message),
            ]),
            ..KubeadmControlPlaneStatus::default()
        }
    }

    #[test]
    fn delays_messages_and_derived_conditions() {
        let shown = status(false, false, "* m1: starting");
        let change = |desired| status_change(Some(&shown), &desired, true);
        assert_eq!(change(shown.clone()), None);
        assert_eq!(
            change(status(false, true, "* m1: started")),
            Some(Change::Detail)
        );
        assert_eq!(
            change(status(true, false, "* m1: starting")),
            Some(Change::Significant)
        );
        assert_eq!(
            change(KubeadmControlPlaneStatus {
                replicas: Some(2),
                ..shown.clone()
            }),
            Some(Change::Significant)
        );
    }

    #[test]
    fn delays_the_health_of_etcd_only_while_a_machine_is_not_ready() {
        for (ready, expected) in [(2, Change::Detail), (3, Change::Significant)] {
            let status = |healthy| KubeadmControlPlaneStatus {
                replicas: Some(3),
                ready_replicas: Some(ready),
                conditions: conditions(&[(condition::ETCD, healthy, "")]),
                ..KubeadmControlPlaneStatus::default()
            };
            assert_eq!(
                status_change(Some(&status(true)), &status(false), false),
                Some(expected)
            );
        }
    }

    #[test]
    fn delays_the_first_status_only_if_the_control_plane_is_starting() {
        let first = status(false, false, "");
        assert_eq!(status_change(None, &first, true), Some(Change::Detail));
        assert_eq!(
            status_change(None, &first, false),
            Some(Change::Significant)
        );
    }
}
