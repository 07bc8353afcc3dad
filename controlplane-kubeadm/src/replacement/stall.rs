//! Decides when a wait needs a person, although no check has named an obstacle.

use cluster_api::{conditions, labels::ASSUMED_OFF, v1beta2::Machine};
use jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;

use super::control_plane::POOL_EXHAUSTED;
use crate::api::v1beta2::KubeadmControlPlane;

/// Longer than a VM takes to be created and to join.
const LIMIT: SignedDuration = SignedDuration::from_mins(15);
/// Time in which another controller reacts, for example by passing on the address of a deleted VM.
pub const REACTION: SignedDuration = SignedDuration::from_mins(2);

/// Returns since when a control plane is not paused.
pub fn resumed_at(control_plane: &KubeadmControlPlane) -> Timestamp {
    conditions::get(control_plane.conditions(), "Paused")
        .map(|paused| paused.last_transition_time.0)
        .unwrap_or_default()
}

/// Returns when a Machine has last joined or begun to leave. Those that never join are not
/// progress, however often a health check replaces them.
fn progress(machine: &Machine) -> Option<Timestamp> {
    machine.node_name()?;
    let ready =
        conditions::get(machine.conditions(), "NodeReady").filter(|ready| ready.status == "True");
    let times = machine
        .metadata
        .creation_timestamp
        .iter()
        .chain(&machine.metadata.deletion_timestamp);
    times
        .chain(ready.map(|ready| &ready.last_transition_time))
        .map(|time| time.0)
        .max()
}

/// Returns cause and cure if a step that began at `since`, and waits for these Machines, makes no
/// progress.
pub fn cause(machines: &[&Machine], since: Timestamp, now: Timestamp) -> Option<String> {
    let waited = now.duration_since(
        machines
            .iter()
            .filter_map(|machine| progress(machine))
            .fold(since, Timestamp::max),
    );
    let deleting = machines.iter().find(|machine| machine.is_deleting());
    let lacks_address = |machine: &&&Machine| {
        let infrastructure = conditions::get(machine.conditions(), "InfrastructureReady");
        infrastructure.is_some_and(|vm| {
            vm.reason == POOL_EXHAUSTED && now.duration_since(vm.last_transition_time.0) >= REACTION
        })
    };
    if deleting.is_none()
        && waited >= REACTION
        && let Some(machine) = machines.iter().find(lacks_address)
    {
        return Some(format!(
            "Machine {} has no free address: add entries to its pool",
            machine.name_any()
        ));
    }
    if waited < LIMIT {
        return None;
    }
    let cure = match (
        deleting,
        machines
            .iter()
            .find(|machine| machine.node_name().is_none()),
    ) {
        (Some(machine), _) => format!(
            "the condition Deleting of Machine {} has the cause; if its host has failed and its \
             VM never starts again, give it the annotation {ASSUMED_OFF} and delete its Node",
            machine.name_any()
        ),
        (None, Some(machine)) => {
            format!(
                "Machine {} has no Node; correct what its conditions report, or delete it for \
                 another one",
                machine.name_any()
            )
        }
        (None, None) => "correct what it waits for, and it continues".to_owned(),
    };
    Some(format!(
        "No progress for {} minutes: {cure}",
        LIMIT.as_mins()
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn asks_for_a_person_soon_for_a_full_pool_and_later_for_anything_else() {
        let start = Timestamp::UNIX_EPOCH;
        let after = |minutes, reason: &str| {
            let vm = json!({
                "type": "InfrastructureReady",
                "status": "False",
                "reason": reason,
                "message": "",
                "lastTransitionTime": start,
            });
            let mut machine = Machine::new("m", Default::default());
            machine.status = serde_json::from_value(json!({"conditions": [vm]})).unwrap();
            cause(
                &[&machine],
                start,
                start + SignedDuration::from_mins(minutes),
            )
        };
        assert_eq!(after(1, POOL_EXHAUSTED).or(after(14, "Creating")), None);
        let cause = after(2, POOL_EXHAUSTED).unwrap();
        assert!(cause.ends_with("add entries to its pool"), "{cause}");
        assert!(
            after(15, "Creating")
                .unwrap()
                .contains("Machine m has no Node")
        );
    }
}
