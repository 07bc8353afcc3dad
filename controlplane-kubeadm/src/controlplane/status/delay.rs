//! Delays writes of details that change every second while Machines start, and that no controller acts on. They are
//! written with the next change that matters, or after a short time.

use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

use crate::api::{names::condition, v1beta2::KubeadmControlPlaneStatus};

/// Maximum delay of a detail.
pub const MAX_DELAY: Duration = Duration::from_secs(20);
/// Conditions of a control plane that only repeat the state of its Machines and Secrets.
const DERIVED_CONDITIONS: [&str; 3] =
    [condition::CERTIFICATES, condition::MACHINES_READY, condition::MACHINES_UP_TO_DATE];

/// Whether two statuses of a control plane differ in a way that other controllers act on: counts, versions, and whether
/// the control plane is available, healthy or changing.
pub fn is_significant_status_change(shown: &KubeadmControlPlaneStatus, desired: &KubeadmControlPlaneStatus) -> bool {
    let without_conditions = |status: &KubeadmControlPlaneStatus| KubeadmControlPlaneStatus {
        conditions: Vec::new(),
        deprecated: None,
        ..status.clone()
    };
    let states = |status: &KubeadmControlPlaneStatus| states(&status.conditions, &DERIVED_CONDITIONS);
    states(shown) != states(desired) || without_conditions(shown) != without_conditions(desired)
}

/// Whether the conditions of a Machine must be written at all. Until the control plane is initialized they are unknown,
/// whatever the generation of the Machine, which changes twice in that time.
pub fn is_worth_writing(shown: &[Condition], desired: &[Condition], is_initialized: bool) -> bool {
    let without_generation = |condition: &Condition| Condition { observed_generation: None, ..condition.clone() };
    shown != desired
        && (is_initialized || !shown.iter().map(without_generation).eq(desired.iter().map(without_generation)))
}

/// Whether the conditions of a Machine differ in more than messages and observed generation.
pub fn is_significant_condition_change(shown: &[Condition], desired: &[Condition]) -> bool {
    states(shown, &[]) != states(desired, &[])
}

fn states(conditions: &[Condition], without: &[&str]) -> Vec<(String, String)> {
    let compared = conditions.iter().filter(|condition| !without.contains(&condition.type_.as_str()));
    compared.map(|condition| (condition.type_.clone(), condition.status.clone())).collect()
}

#[cfg(test)]
mod tests {
    use cluster_api::conditions::{ConditionUpdate, update_conditions};
    use jiff::Timestamp;

    use super::*;

    fn conditions(updates: &[(&str, bool, &str)]) -> Vec<Condition> {
        let updates = updates
            .iter()
            .map(|(type_, status, message)| ConditionUpdate::new(*type_, *status, "Reason", *message))
            .collect();
        update_conditions(&[], updates, Some(1), Timestamp::UNIX_EPOCH)
    }

    #[test]
    fn ignores_the_generation_of_a_machine_until_initialization() {
        let shown = conditions(&[("APIServerPodHealthy", false, "a")]);
        let newer = [Condition { observed_generation: Some(2), ..shown[0].clone() }];
        assert!(!is_worth_writing(&shown, &newer, false) && is_worth_writing(&shown, &newer, true));
        assert!(is_worth_writing(&shown, &conditions(&[("APIServerPodHealthy", false, "b")]), false));
        assert!(!is_worth_writing(&shown, &shown, true));
    }

    #[test]
    fn delays_messages_and_derived_conditions() {
        let status = |available: bool, ready: bool, message: &str| KubeadmControlPlaneStatus {
            replicas: Some(1),
            conditions: conditions(&[("Available", available, message), ("MachinesReady", ready, message)]),
            ..KubeadmControlPlaneStatus::default()
        };
        let shown = status(false, false, "* m1: starting");
        assert!(!is_significant_status_change(&shown, &status(false, true, "* m1: started")));
        assert!(is_significant_status_change(&shown, &status(true, false, "* m1: starting")));
        assert!(is_significant_status_change(
            &shown,
            &KubeadmControlPlaneStatus { replicas: Some(2), ..shown.clone() }
        ));
        let machine = |healthy: bool, message: &str| conditions(&[("APIServerPodHealthy", healthy, message)]);
        assert!(!is_significant_condition_change(&machine(false, "a"), &machine(false, "b")));
        assert!(is_significant_condition_change(&machine(false, "a"), &machine(true, "a")));
        assert!(is_significant_condition_change(&[], &machine(true, "a")));
    }
}
