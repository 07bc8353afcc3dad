//! Tests how the VM of a deleted machine is stopped, and which conditions are reported.

use super::*;
use crate::{
    controllers::machine::events::{self, WarningEvent},
    records::machine::Shutdown,
};

fn stopping(seconds: i64) -> Fixture {
    Fixture::running().but(|fixture| {
        fixture.record.stop = Some(Shutdown {
            since: ago(seconds),
            without_tools: false,
        });
    })
}

fn without_tools(mut fixture: Fixture) -> Fixture {
    fixture.record.stop.as_mut().unwrap().without_tools = true;
    fixture
}

/// Records a safe stop that the site accepted `seconds` ago, with the state of its task.
fn stop_requested(fixture: Fixture, seconds: i64, state: TaskState) -> Fixture {
    fixture
        .task(Work::PowerOff, state)
        .but(|fixture| fixture.record.task.as_mut().unwrap().since = ago(seconds))
}

fn with_limit(seconds: u64, mut fixture: Fixture) -> Fixture {
    fixture.machine.spec.stop_timeout_seconds = Some(seconds);
    fixture
}

fn with_tools(mut fixture: Fixture) -> Fixture {
    let Reading::Known(Some(vm)) = &mut fixture.vm else {
        panic!("no VM")
    };
    vm.tools_running = true;
    fixture
}

fn in_state(state: &str, mut fixture: Fixture) -> Fixture {
    let Reading::Known(Some(vm)) = &mut fixture.vm else {
        panic!("no VM")
    };
    vm.state = Transition.into();
    vm.state_text = state.into();
    fixture
}

fn waking_failed(seconds: i64) -> Fixture {
    Fixture::running()
        .task(Work::PowerOn, Failed)
        .but(|fixture| fixture.record.task.as_mut().unwrap().since = ago(seconds))
}

#[rstest]
#[case::begun(stopping(0), Step::PowerOff, "WaitingForStop")]
#[case::ended_without_stopping(
    stop_requested(stopping(20), 20, Done),
    Step::PowerOff,
    "WaitingForStop"
)]
#[case::ended_just_now(stop_requested(stopping(20), 5, Done), Step::Wait, "WaitingForStop")]
#[case::refused_without_tools(without_tools(stopping(1)), Step::ForcePowerOff, "ForcedStop")]
#[case::failed_without_tools(
    stop_requested(stopping(20), 20, Failed),
    Step::ForcePowerOff,
    "ForcedStop"
)]
#[case::failed_otherwise(
    with_tools(stop_requested(stopping(20), 20, Failed)),
    Step::PowerOff,
    "WaitingForStop"
)]
#[case::in_time(
    stop_requested(stopping(290), 290, TaskState::Running),
    Step::Wait,
    "WaitingForStop"
)]
#[case::too_late(
    stop_requested(stopping(300), 60, Done),
    Step::ForcePowerOff,
    "ForcedStop"
)]
#[case::hangs(
    stop_requested(stopping(300), 299, TaskState::Running),
    Step::ForcePowerOff,
    "ForcedStop"
)]
#[case::hangs_in_transition(
    stop_requested(stopping(300), 299, TaskState::Running).vm(Transition, ""),
    Step::ForcePowerOff,
    "ForcedStop"
)]
#[case::own_limit_expired(with_limit(60, stopping(60)), Step::ForcePowerOff, "ForcedStop")]
#[case::own_limit_is_longer(with_limit(600, stopping(300)), Step::PowerOff, "WaitingForStop")]
#[case::no_time(with_limit(0, stopping(0)), Step::ForcePowerOff, "ForcedStop")]
#[case::forced_stop_under_way(
    stop_requested(stopping(330), 20, TaskState::Running),
    Step::Wait,
    "WaitingForStop"
)]
#[case::host_does_not_respond(in_state("unknown", stopping(300)), Step::Wait, "VMMidTransition")]
#[case::paused(in_state("pause", stopping(0)), Step::ForcePowerOff, "ForcedStop")]
#[case::hibernated(
    in_state("hibernated", Fixture::running()),
    Step::PowerOn,
    "VMMidTransition"
)]
#[case::waking_failed(
    in_state("hibernated", waking_failed(5)),
    Step::Wait,
    "VMMidTransition"
)]
#[case::waking_failed_before(
    in_state("hibernated", waking_failed(20)),
    Step::PowerOn,
    "VMMidTransition"
)]
fn powers_off_vm_when_guest_does_not_shut_down(
    #[case] fixture: Fixture,
    #[case] step: Step,
    #[case] reason: &str,
) {
    let plan = fixture.deleting().plan();
    assert_eq!(
        (plan.step, plan.conditions[0].reason.as_str()),
        (step, reason)
    );
}

#[rstest]
#[case::requested(stopping(0), "the guest has 300 s to shut down")]
#[case::shutting_down(
    stop_requested(stopping(20), 20, TaskState::Running),
    "the guest has 300 s to shut down, task task-1"
)]
#[case::own_limit(with_limit(60, stopping(0)), "the guest has 60 s to shut down")]
#[case::expired(
    with_limit(60, stopping(60)),
    "the guest did not shut down within 60 s, so the VM is being powered off"
)]
#[case::forced_stop_under_way(
    stop_requested(stopping(330), 20, TaskState::Running),
    "the VM is being powered off, task task-1"
)]
fn reports_time_limit_of_shutdown(#[case] fixture: Fixture, #[case] message: &str) {
    assert_eq!(fixture.deleting().plan().conditions[0].message, message);
}

#[test]
fn begins_shutdown_of_paused_vm() {
    assert_eq!(
        in_state("pause", Fixture::running()).deleting().plan().step,
        Step::BeginShutdown
    );
}

#[test]
fn names_the_recycle_bin() {
    let plan = in_state("recycling", Fixture::running()).deleting().plan();
    assert!(
        plan.step == Step::Wait
            && plan.conditions[0]
                .message
                .contains("recycle bin of the site; restore it")
    );
}

/// The site refused to delete the VM because it is running again.
#[test]
fn stops_vm_again_when_started_before_deletion() {
    let started = stopping(60).task(Work::Delete, Failed).deleting();
    assert_eq!(started.plan().step, Step::PowerOff);
}

#[test]
fn emits_event_for_forced_stop_only() {
    let plan = without_tools(stopping(1)).deleting().plan();
    let reported: Vec<_> = events::from_conditions(&plan.conditions).collect();
    let note = "the guest tools are not running, so the VM is being powered off";
    assert_eq!(
        reported,
        [WarningEvent {
            action: "Stopping",
            reason: "ForcedStop",
            note
        }]
    );
    assert_eq!(
        events::from_conditions(&stopping(0).deleting().plan().conditions).count(),
        0
    );
}

#[test]
fn omits_console_output_from_boot_failure_event() {
    let failed = [ConditionUpdate::new(
        condition_types::BOOTED,
        false,
        "BootFailed",
        "the boot failed; its console:\nline 1",
    )];
    assert_eq!(
        events::from_conditions(&failed).next().unwrap().note,
        "the boot failed; its console:"
    );
}

#[test]
fn creates_no_vm_for_a_deleted_machine() {
    let fixture = Fixture::attempted()
        .deleting()
        .but(|fixture| fixture.machine.metadata.deletion_timestamp = None);
    assert_eq!(fixture.plan().step, Step::Wait);
    assert_eq!(fixture.first_condition().1, "CreationCancelled");
}

#[test]
fn a_worker_that_is_assumed_off_leaves_its_set_and_stays_deleted() {
    let mut fixture = Fixture::running().vm(Transition, "").deleting();
    let change = |fixture: &mut Fixture, patch: &Value| {
        let mut owner = json!(fixture.owner);
        json_patch::merge(&mut owner, patch);
        fixture.owner = from(owner);
    };
    let set = json!({
        "apiVersion": "cluster.x-k8s.io/v1beta2", "kind": "MachineSet", "name": "s", "uid": "s",
    });
    change(
        &mut fixture,
        &json!({"metadata": {"ownerReferences": [set], "labels": {"hash": "1"}}}),
    );
    assert_eq!(fixture.first_condition().1, "VMMidTransition");
    change(
        &mut fixture,
        &json!({"metadata": {"annotations": {labels::ASSUMED_OFF: ""}}}),
    );
    let Step::LeaveMachineSet(patch) = fixture.plan().step else {
        panic!("the Machine stays in its set")
    };
    change(&mut fixture, &patch);
    assert!(fixture.owner.as_ref().unwrap().labels().is_empty());
    assert_eq!(fixture.first_condition().1, "AssumedOff");
    change(
        &mut fixture,
        &json!({"metadata": {"deletionTimestamp": null}}),
    );
    assert_eq!(fixture.plan().step, Step::DeleteOwner);
}

#[test]
fn reports_a_task_or_a_read_that_needs_a_person() {
    let failure = v1::Failure {
        message: "Renew the license".into(),
        code: "1".into(),
        needs_person: true,
        ..v1::Failure::default()
    };
    let read = Fixture::running()
        .but(|fixture| fixture.vm = Reading::Failed(MachineError::from(&failure).into()));
    let deletion = Fixture::running()
        .vm(Stopped, "")
        .task(Work::Delete, Failed)
        .deleting()
        .but(|fixture| {
            if let Reading::Known(task) = &mut fixture.task {
                task.failure = Some(failure);
            }
        });
    for fixture in [read, deletion] {
        let condition = fixture.plan().conditions.pop().unwrap();
        assert_eq!(condition.reason, "SiteRefused");
        assert!(condition.message.contains("Renew the license"));
    }
}

#[rstest]
#[case::just_started(Fixture::running().task(Work::PowerOn, Done), Step::SetProviderId)]
#[case::shutdown_has_begun(stopping(5), Step::PowerOff)]
#[case::not_started(Fixture::created().vm(Stopped, "m.iso"), Step::DeleteVm(vec![]))]
fn sets_the_provider_id_before_it_stops_a_vm_that_may_join(
    #[case] fixture: Fixture,
    #[case] step: Step,
) {
    let fixture = fixture.but(|fixture| fixture.machine.spec.provider_id = None);
    assert_eq!(fixture.deleting().plan().step, step);
}
