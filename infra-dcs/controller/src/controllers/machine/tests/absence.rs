//! A site that does not find a VM.

use super::*;
use crate::records::requests::CONFIRM_LOST;

fn missing() -> Fixture {
    Fixture::running().no_vm().but(|fixture| {
        fixture.record.missing_since = Some(ago(31));
        fixture.vms_of_attempt = Reading::Known(Vec::new());
    })
}

fn finding_nothing(fixture: Fixture) -> Fixture {
    fixture.but(|fixture| fixture.finds_vms = Reading::Known(false))
}

fn condition(type_: &str, status: &str) -> Value {
    json!({
        "type": type_,
        "status": status,
        "reason": "Observed",
        "message": "",
        "lastTransitionTime": ago(100),
    })
}

fn with_ready_node(fixture: Fixture) -> Fixture {
    let ready = from(condition("NodeReady", "True"));
    fixture.but(|fixture| {
        fixture
            .owner
            .as_mut()
            .unwrap()
            .status
            .get_or_insert_default()
            .conditions
            .push(ready);
    })
}

fn confirming(fixture: Fixture, vm: &str) -> Fixture {
    fixture.but(|fixture| {
        drop(
            fixture
                .machine
                .annotations_mut()
                .insert(CONFIRM_LOST.into(), vm.into()),
        );
    })
}

fn cluster_lacks(type_: &str) -> Fixture {
    with_ready_node(missing()).but(|fixture| {
        fixture
            .cluster
            .status
            .get_or_insert_default()
            .conditions
            .push(from(condition(type_, "False")));
    })
}

fn in_repair() -> Fixture {
    with_ready_node(missing()).but(|fixture| {
        let annotations = fixture.owner.as_mut().unwrap().annotations_mut();
        annotations.insert(labels::QUORUM_LOST.into(), String::new());
    })
}

fn moved(fixture: Fixture, seconds: i64) -> Fixture {
    fixture.but(|fixture| {
        fixture.machine.metadata.uid = Some("moved".into());
        fixture.machine.metadata.creation_timestamp = from(json!(ago(seconds)));
    })
}

/// The Machine names its Node, and has `NodeReady` with the status `Unknown` and this reason.
fn with_unknown_node(fixture: Fixture, reason: &str) -> Fixture {
    let mut ready = condition("NodeReady", "Unknown");
    ready["reason"] = json!(reason);
    let status = json!({"nodeRef": {"name": "node"}, "conditions": [ready]});
    fixture.but(|fixture| fixture.owner.as_mut().unwrap().status = from(status))
}

fn never_answered() -> Fixture {
    Fixture::attempted()
        .but(|fixture| fixture.vms_of_attempt = Reading::Known(Vec::new()))
        .deleting()
}

#[rstest]
#[case::running(finding_nothing(missing()))]
#[case::node_is_ready(with_ready_node(missing()))]
#[case::doubt_made_the_control_plane_unavailable(cluster_lacks("ControlPlaneAvailable"))]
#[case::just_moved(moved(missing(), 40))]
#[case::node_is_named_but_unread(with_unknown_node(moved(missing(), 40), "InspectionFailed"))]
#[case::deleted(finding_nothing(missing()).deleting())]
#[case::deleted_with_a_ready_node(with_ready_node(missing()).deleting())]
#[case::deletion_failed(finding_nothing(missing()).task(Work::Delete, Failed).deleting())]
#[case::deleted_before_the_answer_of_its_creation(finding_nothing(never_answered()))]
#[case::being_created(finding_nothing(Fixture::created().no_vm()))]
#[case::other_vm_confirmed(confirming(finding_nothing(missing()), "urn:earlier").deleting())]
fn doubts_a_site_that_finds_nothing_or_denies_a_ready_node(#[case] fixture: Fixture) {
    assert_eq!(
        (fixture.plan().step, fixture.first_condition().1.as_str()),
        (Step::Wait, "VMLossUnconfirmed")
    );
}

#[rstest]
#[case::site_finds_others(missing())]
#[case::confirmed(confirming(with_ready_node(finding_nothing(missing())), "urn:vm"))]
#[case::deleted_by_the_provider(
    with_ready_node(finding_nothing(missing())).task(Work::Delete, Done)
)]
#[case::node_is_not_observed(cluster_lacks("RemoteConnectionProbe"))]
#[case::node_without_quorum(in_repair())]
fn believes_a_loss_that_nothing_contradicts_or_a_person_confirms(#[case] fixture: Fixture) {
    assert_eq!(fixture.first_condition().1, "VMNotFound");
    assert_eq!(fixture.deleting().plan().step, Step::DeleteMedia);
}

/// A control plane machine that was deleted 45 seconds ago, and whose Node has stopped reporting.
fn with_silent_member(seconds: i64) -> Fixture {
    let mut silent = condition("NodeReady", "Unknown");
    silent["lastTransitionTime"] = json!(ago(seconds));
    missing().deleting().but(|fixture| {
        let owner = fixture.owner.as_mut().unwrap();
        let labels = owner.labels_mut();
        labels.insert(labels::CONTROL_PLANE.into(), String::new());
        let status = owner.status.get_or_insert_default();
        status.conditions.push(from(silent));
    })
}

#[test]
fn doubts_a_node_that_fell_silent_with_the_removal_of_its_etcd_member() {
    let fixture = with_silent_member(5);
    assert_eq!(fixture.plan().step, Step::Wait);
    assert_eq!(fixture.first_condition().1, "VMLossUnconfirmed");
}

#[rstest]
#[case::silent_before_the_deletion(with_silent_member(46))]
#[case::confirmed(confirming(with_silent_member(5), "urn:vm"))]
#[case::deleted_by_the_provider(with_silent_member(5).task(Work::Delete, Done))]
#[case::worker(with_silent_member(5).but(|fixture| {
    fixture.owner.as_mut().unwrap().labels_mut().remove(labels::CONTROL_PLANE);
}))]
#[case::cluster_is_deleted(with_silent_member(5).but(|fixture| {
    fixture.cluster.metadata.deletion_timestamp = from(json!(ago(60)));
}))]
#[case::answer_to_the_deletion_was_lost(with_silent_member(5).but(|fixture| {
    fixture.record.stop = from(json!({"since": ago(44)}));
}))]
fn believes_a_silent_node_in_other_deletions(#[case] fixture: Fixture) {
    assert_eq!(fixture.plan().step, Step::DeleteMedia);
}

#[test]
fn names_a_vm_that_was_given_up_but_holds_the_disk_of_a_free_entry() {
    let fixture = Fixture::protected()
        .disk(Some(DiskPhase::Attached), Some("urn:left"))
        .but(|fixture| fixture.pool.as_mut().unwrap().spec.pool.truncate(1));
    let message = &fixture.plan().conditions[0].message;
    assert!(message.contains("attached to VM urn:left"), "{message}");
}

fn in_unknown_state() -> Fixture {
    with_vm(Fixture::running().vm(Transition, ""), |vm| {
        vm.state_text = "unknown".into();
    })
}

#[test]
fn a_ready_node_outweighs_an_unknown_state_of_its_vm() {
    assert_eq!(
        with_ready_node(in_unknown_state()).first_condition().1,
        "Provisioned"
    );
    assert_eq!(in_unknown_state().first_condition().1, "VMStateUnknown");
}

#[rstest]
#[case::node_is_unread(10, "InspectionFailed", "Provisioned")]
#[case::node_is_silent(10, "NodeReadyUnknown", "VMStateUnknown")]
#[case::node_cannot_be_read(91, "InspectionFailed", "VMStateUnknown")]
fn waits_for_the_node_of_a_moved_vm_in_an_unknown_state(
    #[case] age: i64,
    #[case] of_node: &str,
    #[case] expected: &str,
) {
    let fixture = with_unknown_node(in_unknown_state(), of_node)
        .but(|fixture| fixture.machine.metadata.creation_timestamp = from(json!(ago(age))));
    assert_eq!(fixture.first_condition().1, expected);
}
