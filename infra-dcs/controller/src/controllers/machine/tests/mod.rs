//! Tests the decisions of a machine's lifecycle, including the recovery after a crash at each step.

mod absence;
mod address_claim;
mod boot_media;
mod duplicates;
mod fixture;
mod mistakes;
mod ownership;
mod placement;
mod requests;
mod restart;
mod restoration;
mod stopping;

use cluster_api::conditions::Status;
use dcs_proto::{
    MachineError,
    error::{FOREIGN_MACHINE, MEDIA_SHARE, Reason, UPLOAD_DATASTORE, UPLOAD_HOST},
    v1::{
        self,
        PowerState::{self, Creating, Running, Stopped, Transition},
        TaskState::{self, Done, Failed, Unknown},
    },
};
use jiff::{SignedDuration, Timestamp};
use rstest::rstest;
use serde_json::{Value, json};

use super::{
    decide::{
        Blocked, Decision, Fact, Facts, Growth, Permit, ReadError, Reading, blocked_by_error,
        decide,
    },
    *,
};
use crate::{
    api::{DCSMachineStatus, condition_types, pool::DiskPhase},
    records::{
        ip_claims,
        machine::{ANNOTATION, Attempt, DiskRequest, Media, Placement, Task, Work},
    },
    site::request,
};
use fixture::{Fixture, ID, ago, from, mark, now, with_vm};

/// The steps to a provisioned machine, and the recovery from a crash between each effect and its
/// record.
#[rstest]
#[case::nothing(Fixture::new(), Step::AddFinalizer)]
#[case::protected(
    Fixture::protected(),
    Step::ClaimEntry(Fixture::new().pool.unwrap().spec.pool[0].clone())
)]
#[case::claimed_and_crashed(Fixture::holding().but(|fixture| fixture.record.network = None),
    Step::RecordEntry(Box::new(Fixture::new().pool.unwrap().spec.pool[0].network())))]
#[case::holding(Fixture::holding(), Step::ResolvePlacement)]
#[case::placed(Fixture::placed(), Step::BeginAttempt)]
#[case::attempted(
    Fixture::attempted().but(|fixture| fixture.vms_of_attempt = Reading::Known(vec![])),
    Step::CreateVm
)]
#[case::created_and_crashed(
    Fixture::uploaded().but(|fixture| {
        fixture.vms_of_attempt = Reading::Known(vec![v1::Machine {
            urn: "urn:x".into(),
            ..Default::default()
        }]);
    }),
    Step::AdoptVm("urn:x".into())
)]
#[case::uploaded(
    Fixture::uploaded().but(|fixture| fixture.vms_of_attempt = Reading::Known(vec![])),
    Step::CreateVm
)]
#[case::cloned(Fixture::created().vm(Stopped, ""), Step::AttachMedia)]
#[case::task_forgotten(
    Fixture::created().task(Work::Create, Unknown).vm(Stopped, ""),
    Step::AttachMedia
)]
#[case::attached_and_crashed(Fixture::created().vm(Stopped, "m.iso"), Step::PowerOn)]
#[case::attached(
    Fixture::created().task(Work::AttachMedia, Done).vm(Stopped, "m.iso"),
    Step::PowerOn
)]
#[case::started_and_crashed(Fixture::created().vm(Running, "m.iso"), Step::SetProviderId)]
#[case::started(
    Fixture::created().task(Work::PowerOn, Done).vm(Running, "m.iso"),
    Step::SetProviderId
)]
#[case::disk_too_small(
    Fixture::created().vm(Stopped, "m.iso").system_disk(80, Some(40)),
    Step::GrowDisk(Growth { volume: "urn:v".into(), gib: 80 })
)]
#[case::expansion_failed(
    Fixture::created().task(Work::GrowDisk, Failed).vm(Stopped, "m.iso").system_disk(80, Some(40)),
    Step::GrowDisk(Growth { volume: "urn:v".into(), gib: 80 })
)]
#[case::disk_expanded(
    Fixture::created().task(Work::GrowDisk, Done).vm(Stopped, "m.iso").system_disk(80, Some(80)),
    Step::PowerOn
)]
#[case::disk_size_of_template(
    Fixture::created().vm(Stopped, "m.iso").system_disk(0, Some(40)),
    Step::PowerOn
)]
#[case::start_failed(
    Fixture::created()
        .but(|fixture| fixture.record.started_at = Some(ago(3)))
        .task(Work::PowerOn, Failed)
        .vm(Stopped, "m.iso"),
    Step::PowerOn
)]
#[case::not_joined(Fixture::running(), Step::Wait)]
fn decides_next_creation_step(#[case] fixture: Fixture, #[case] expected: Step) {
    assert_eq!(fixture.plan().step, expected);
}

#[rstest]
#[case::after_join(Fixture::running(), Step::DetachMedia)]
#[case::detached_and_crashed(Fixture::running().vm(Running, ""), Step::DeleteMedia)]
#[case::detach_failed(
    Fixture::running()
        .task(Work::DetachMedia, Failed)
        .but(|fixture| fixture.record.task.as_mut().unwrap().since = ago(40)),
    Step::DetachMedia
)]
#[case::detach_failed_just_now(Fixture::running().task(Work::DetachMedia, Failed), Step::Wait)]
#[case::clean(
    Fixture::running().but(|fixture| fixture.record.media.as_mut().unwrap().deleted = true),
    Step::Wait
)]
fn detaches_and_deletes_boot_media_after_join(#[case] fixture: Fixture, #[case] expected: Step) {
    let fixture = fixture.but(|fixture| {
        fixture.owner.as_mut().unwrap().status = Some(from(json!({"nodeRef": {"name": "m"}})));
    });
    assert_eq!(fixture.plan().step, expected);
}

#[test]
fn waits_without_requeue_when_machine_is_complete() {
    let settled = Fixture::running().but(|fixture| {
        fixture.record.media.as_mut().unwrap().deleted = true;
        fixture.owner.as_mut().unwrap().status = Some(from(json!({"nodeRef": {"name": "m"}})));
    });
    let plan = settled.plan();
    assert_eq!((plan.step, plan.requeue_after), (Step::Wait, None));
}

#[rstest]
#[case::find(Fixture::uploaded(), Fact::VmsOfAttempt)]
#[case::task(Fixture::created().but(|fixture| fixture.task = Reading::Unread), Fact::Task)]
#[case::vm(Fixture::created(), Fact::Vm)]
#[case::deleting(Fixture::created().deleting(), Fact::Vm)]
#[case::deleting_in_doubt(Fixture::uploaded().deleting(), Fact::VmsOfAttempt)]
fn requests_missing_fact_first(#[case] fixture: Fixture, #[case] expected: Fact) {
    assert!(matches!(fixture.decide(), Decision::Need(fact) if fact == expected));
}

#[rstest]
#[case::no_owner(Fixture::new().but(|fixture| fixture.owner = None), "WaitingForOwner")]
#[case::no_infra(Fixture::new().but(|fixture| fixture.infra = None), "DCSClusterNotFound")]
#[case::infra_not_ready(
    Fixture::new().but(|fixture| fixture.infra.as_mut().unwrap().status = None),
    "WaitingForClusterInfrastructure"
)]
#[case::no_data(
    Fixture::new().but(|fixture| {
        fixture
            .owner
            .as_mut()
            .unwrap()
            .spec
            .bootstrap
            .data_secret_name = None;
    }),
    "WaitingForBootstrapData"
)]
#[case::wrong_password(Fixture::protected().but(refuse_login), "CredentialsInvalid")]
#[case::no_pool(Fixture::protected().but(|fixture| fixture.pool = None), "PoolNotFound")]
#[case::exhausted(
    Fixture::protected().but(|fixture| fixture.pool.as_mut().unwrap().spec.pool.clear()),
    "IPPoolExhausted"
)]
#[case::queue(
    Fixture::placed().but(|fixture| fixture.permit = Permit::Queued),
    "WaitingForDeployPermit"
)]
#[case::cloning(Fixture::created().task(Work::Create, TaskState::Running), "Creating")]
#[case::in_transition(Fixture::created().vm(Transition, ""), "VMMidTransition")]
#[case::stopped_before_ready(
    Fixture::created().but(|fixture| fixture.record.started_at = Some(ago(9))).vm(Stopped, "m.iso"),
    "VMStopped"
)]
#[case::vm_deleted(
    Fixture::running().no_vm().but(|fixture| fixture.record.missing_since = Some(ago(31))),
    "VMNotFound"
)]
#[case::disk_missing(Fixture::created().vm(Stopped, "m.iso").system_disk(80, None), "DiskMissing")]
#[case::disk_not_expanded(
    Fixture::created().task(Work::GrowDisk, Done).vm(Stopped, "m.iso").system_disk(80, Some(40)),
    "DiskTooSmall"
)]
#[case::leftover_is_running(
    Fixture::created().task(Work::Create, Failed).vm(Running, ""),
    "CreateFailed"
)]
#[case::disks(Fixture::holding().disk(None, None), "Creating")]
#[case::disks_in_error(Fixture::holding().disk(Some(DiskPhase::Error), None), "DiskError")]
#[case::disks_attached_to_previous_vm(
    Fixture::holding().disk(Some(DiskPhase::Attached), Some("urn:old")),
    "AttachedElsewhere"
)]
fn reports_missing_prerequisite(#[case] fixture: Fixture, #[case] reason: &str) {
    assert_eq!(fixture.plan().step, Step::Wait);
    assert_eq!(
        fixture.first_condition(),
        (Status::False, reason.to_owned())
    );
    let requeue_after = fixture.plan().requeue_after;
    assert!(
        requeue_after.is_none_or(|requeue_after| requeue_after <= Duration::from_secs(60)),
        "{requeue_after:?}"
    );
}

#[test]
fn keeps_machine_provisioned_while_vm_is_missing_briefly() {
    let first = Fixture::running().no_vm().plan();
    assert_eq!(
        (first.step, first.conditions[0].status),
        (Step::RecordMissing(true), Status::True)
    );
    let soon = Fixture::running()
        .no_vm()
        .but(|fixture| fixture.record.missing_since = Some(ago(10)))
        .plan();
    assert_eq!(
        (soon.step, soon.conditions[0].status, soon.requeue_after),
        (Step::Wait, Status::True, Some(Duration::from_secs(20)))
    );
    let back = Fixture::running().but(|fixture| fixture.record.missing_since = Some(ago(10)));
    assert_eq!(back.plan().step, Step::RecordMissing(false));
}

#[test]
fn keeps_machine_provisioned_during_migration() {
    let mut fixture = Fixture::running().vm(Transition, "");
    assert_eq!(
        fixture.first_condition(),
        (Status::False, "VMNotRunning".to_owned())
    );
    if let Reading::Known(Some(vm)) = &mut fixture.vm {
        vm.state_text = "migrating".into();
    }
    assert_eq!(
        fixture.first_condition(),
        (Status::True, "Provisioned".to_owned())
    );
    assert!(
        fixture.plan().requeue_after.is_some(),
        "the state is read again"
    );
}

fn console(text: &str) -> Reading<String> {
    Reading::Known(text.to_owned())
}

fn no_console() -> Reading<String> {
    Reading::Failed(ReadError::Site(MachineError::new(
        Reason::Unsupported,
        "unknown action",
    )))
}

#[rstest]
#[case::just_started(30, Reading::Unread, None)]
#[case::booting(200, console("starting"), None)]
#[case::failed(
    70,
    console("before\nboot failed: no config\n"),
    Some(("BootFailed", "before\nboot failed: no config"))
)]
#[case::late(
    300,
    console("starting"),
    Some(("NodeNotJoined", "last lines of the console output:\nstarting"))
)]
#[case::late_without_console(
    300,
    no_console(),
    Some(("NodeNotJoined", "console output is not available (unknown action)"))
)]
fn reports_failed_boot_with_console_output(
    #[case] seconds: i64,
    #[case] shown: Reading<String>,
    #[case] expected: Option<(&str, &str)>,
) {
    let fixture = Fixture::running().started(seconds, shown);
    let plan = fixture.plan();
    let reported = plan
        .conditions
        .iter()
        .find(|condition| condition.type_ == condition_types::BOOTED);
    assert_eq!(
        reported.map(|condition| (condition.status, condition.reason.as_str())),
        expected.map(|(reason, _)| (Status::False, reason))
    );
    let status = status::status(
        &fixture.machine,
        &fixture.record,
        paused::condition(None, &fixture.machine.metadata),
        &plan.conditions,
        now(),
    );
    let ready = crate::api::condition(&status.conditions, "Ready").unwrap();
    match expected {
        None => assert_eq!(ready.status, "True"),
        Some((reason, text)) => {
            assert_eq!(
                (ready.status.as_str(), ready.reason.as_deref()),
                ("False", Some(reason))
            );
            assert!(ready.message.as_ref().unwrap().contains(text), "{ready:?}");
        }
    }
    assert_eq!(
        status.ready,
        Some(true),
        "a provisioned machine remains ready"
    );
}

#[test]
fn reads_console_only_when_node_is_late() {
    let late = Fixture::running().started(90, Reading::Unread);
    assert!(matches!(late.decide(), Decision::Need(Fact::Console)));
    let joined = Fixture::running()
        .started(90, Reading::Unread)
        .but(|fixture| {
            fixture.owner.as_mut().unwrap().status = Some(from(json!({"nodeRef": {"name": "m"}})));
        });
    assert!(matches!(joined.decide(), Decision::Plan(_)));
}

#[rstest]
#[case(MachineError::new(Reason::Conflict, "no").about(FOREIGN_MACHINE, "m"), "VMNameConflict")]
#[case(MachineError::new(Reason::Conflict, "no"), "Conflict")]
#[case(
    MachineError::new(Reason::Unreachable, "no").about(UPLOAD_HOST, "h:8443"),
    "HostUploadUnreachable"
)]
#[case(
    MachineError::new(Reason::Busy, "no").about(UPLOAD_DATASTORE, "urn:d"),
    "DatastoreNotUploadable"
)]
#[case(
    MachineError::new(Reason::Busy, "no").about(MEDIA_SHARE, "/media"),
    "MediaShareUnreachable"
)]
#[case(MachineError::new(Reason::Unreachable, "no"), "SiteUnreachable")]
#[case(MachineError::new(Reason::Capacity, "no").with_code("10410003"), "InsufficientCapacity")]
fn maps_site_errors_to_condition_reasons(#[case] error: MachineError, #[case] reason: &str) {
    let Blocked {
        condition,
        requeue_after,
    } = blocked_by_error(condition_types::PROVISIONED, "doing", &error);
    assert_eq!(condition.reason, reason);
    assert!(condition.message.starts_with("doing: no") && !requeue_after.is_zero());
}

#[test]
fn retries_refused_login_soon() {
    for reason in [Reason::Credentials, Reason::LockedOut] {
        let error = MachineError::new(reason, "no").retry_after(Duration::from_secs(1800));
        let Blocked { requeue_after, .. } =
            blocked_by_error(condition_types::PROVISIONED, "doing", &error);
        assert!(
            requeue_after <= Duration::from_secs(20),
            "{reason:?}: {requeue_after:?}"
        );
    }
}

fn refuse_login(fixture: &mut Fixture) {
    let status = json!({
        "ready": true,
        "conditions": [{
            "type": "CredentialsValid",
            "status": "False",
            "reason": "CredentialsInvalid",
            "message": "no",
            "lastTransitionTime": "2026-01-01T00:00:00Z",
        }],
    });
    fixture.infra.as_mut().unwrap().status = Some(from(status));
}

#[test]
fn deletes_leftovers_of_failed_clone_before_next_attempt() {
    let failed = Fixture::created().task(Work::Create, Failed);
    assert_eq!(
        failed.vm(Stopped, "").failure_recorded().plan().step,
        Step::DeleteVm(vec![])
    );
    // VMs that are not managed by this machine are not deleted.
    let foreign = Fixture::created()
        .task(Work::Create, Failed)
        .vm(Stopped, "")
        .but(|fixture| {
            if let Reading::Known(Some(vm)) = &mut fixture.vm {
                vm.attempt = "another".into();
            }
        });
    assert_eq!(foreign.plan().step, Step::Wait);
    // An incomplete VM that a failed clone left is deleted.
    let incomplete = Fixture::created().vm(Stopped, "").system_disk(80, None);
    assert_eq!(
        incomplete
            .but(|fixture| fixture.record.attempt.as_mut().unwrap().at = ago(70))
            .failure_recorded()
            .plan()
            .step,
        Step::DeleteVm(vec![])
    );
    // A VM that is being deleted is not started.
    assert_eq!(
        Fixture::created()
            .task(Work::Delete, Done)
            .vm(Stopped, "")
            .plan()
            .step,
        Step::DeleteVm(vec![])
    );
    assert_eq!(
        Fixture::created()
            .task(Work::Delete, Done)
            .no_vm()
            .plan()
            .step,
        Step::DeleteMedia
    );
    let clean = Fixture::created().task(Work::Create, Failed).no_vm();
    let clean = clean.but(|fixture| fixture.record.media.as_mut().unwrap().deleted = true);
    match clean.plan().step {
        Step::NextAttempt(next) => {
            assert_eq!(next.number, 2);
            assert_eq!(
                next.not_before,
                now().checked_add(SignedDuration::from_secs(30)).ok()
            );
            assert_eq!(
                next.last_failure.as_deref(),
                Some("creating the VM: no space (code 10300097)")
            );
        }
        other => panic!("{other:?}"),
    }
    let waiting = Fixture::attempted().but(|fixture| {
        fixture.record.attempt.as_mut().unwrap().not_before =
            now().checked_add(SignedDuration::from_secs(9)).ok();
    });
    assert_eq!(
        (waiting.plan().step, waiting.first_condition().1.as_str()),
        (Step::Wait, "CreateFailed")
    );
}

#[test]
fn waits_for_late_calls_during_deletion() {
    let mut fixture = Fixture::attempted().deleting();
    fixture.vms_of_attempt = Reading::Known(vec![]);
    fixture.record.attempt.as_mut().unwrap().at = ago(600);
    assert_eq!(
        fixture.plan().step,
        Step::Wait,
        "the last call may be more recent than the attempt"
    );
    let refused = Fixture {
        record: MachineRecord {
            placement: None,
            ..fixture.record.clone()
        },
        ..Fixture::uploaded().deleting()
    };
    let refused = refused.but(|refused| refused.vms_of_attempt = Reading::Known(vec![]));
    assert_eq!(
        refused.plan().step,
        Step::ReleaseEntry,
        "the site refused the last call"
    );
    fixture.machine.metadata.deletion_timestamp = Some(
        k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(ago(120)),
    );
    assert_eq!(fixture.plan().step, Step::DeleteMedia);
}

/// The steps of a deletion, and the recovery from a crash between each effect and its record.
#[rstest]
#[case::nothing_created(
    Fixture::protected().but(|fixture| fixture.record.network = None),
    Step::RemoveFinalizer
)]
#[case::entry_only(Fixture::holding(), Step::ReleaseEntry)]
#[case::released_and_crashed(
    Fixture::holding().but(|fixture| fixture.pool.as_mut().unwrap().metadata.annotations = None),
    Step::RemoveFinalizer
)]
#[case::pool_deleted(Fixture::holding().but(|fixture| fixture.pool = None), Step::RemoveFinalizer)]
#[case::lost_call_created_vm(
    Fixture::uploaded().but(|fixture| {
        fixture.vms_of_attempt = Reading::Known(vec![v1::Machine {
            urn: "urn:x".into(),
            ..Default::default()
        }]);
    }),
    Step::AdoptVm("urn:x".into())
)]
#[case::lost_call_pending(
    Fixture::uploaded().but(|fixture| fixture.vms_of_attempt = Reading::Known(vec![])),
    Step::Wait
)]
#[case::upload_pending(
    Fixture::attempted().but(|fixture| fixture.vms_of_attempt = Reading::Known(vec![])),
    Step::Wait
)]
#[case::uploaded_and_crashed(Fixture::created().no_vm().but(|fixture| {
        fixture.record.media = None;
fixture.vms_of_attempt = Reading::Known(vec![]);
    }), Step::DeleteMedia)]
#[case::running(Fixture::running(), Step::BeginShutdown)]
#[case::stopping(Fixture::running().task(Work::PowerOff, TaskState::Running), Step::Wait)]
#[case::mid_transition(Fixture::running().vm(Transition, ""), Step::Wait)]
#[case::creating(Fixture::created().task(Work::Create, Unknown).vm(Creating, ""), Step::Wait)]
#[case::stopped(Fixture::running().vm(Stopped, "m.iso"), Step::DeleteVm(vec![]))]
#[case::deleted_task_running(Fixture::running().task(Work::Delete, TaskState::Running), Step::Wait)]
#[case::vm_deleted(
    Fixture::running().no_vm().but(|fixture| fixture.vms_of_attempt = Reading::Known(vec![])),
    Step::DeleteMedia
)]
#[case::media_deleted(
    Fixture::running().no_vm().but(|fixture| fixture.record.media.as_mut().unwrap().deleted = true),
    Step::ReleaseEntry
)]
#[case::never_provisioned(Fixture::created().vm(Stopped, ""), Step::DeleteVm(vec![]))]
#[case::wrong_password(Fixture::running().but(refuse_login), Step::Wait)]
fn decides_next_deletion_step(#[case] fixture: Fixture, #[case] expected: Step) {
    assert_eq!(fixture.deleting().plan().step, expected);
}

/// Persistent disks are attached before the first start and detached before the VM is deleted.
#[rstest]
#[case::available(
    Fixture::holding().disk(Some(DiskPhase::Available), None),
    Step::ResolvePlacement
)]
#[case::cloned(
    Fixture::created().vm(Stopped, "").disk(Some(DiskPhase::Available), None),
    Step::RequestDisks(DiskRequest::Attach)
)]
#[case::attaching(
    Fixture::created()
        .vm(Stopped, "")
        .disk(Some(DiskPhase::Attaching), None)
        .requesting(DiskRequest::Attach),
    Step::Wait
)]
#[case::not_listed_by_vm(
    Fixture::created()
        .vm(Stopped, "")
        .disk(Some(DiskPhase::Attached), Some("urn:vm"))
        .requesting(DiskRequest::Attach),
    Step::Wait
)]
#[case::attached(
    Fixture::created()
        .vm(Stopped, "")
        .disk(Some(DiskPhase::Attached), Some("urn:vm"))
        .requesting(DiskRequest::Attach)
        .with_disk(),
    Step::AttachMedia
)]
#[case::with_media(
    Fixture::created()
        .vm(Stopped, "m.iso")
        .disk(Some(DiskPhase::Attached), Some("urn:vm"))
        .requesting(DiskRequest::Attach)
        .with_disk(),
    Step::PowerOn
)]
#[case::with_media_but_no_disk(
    Fixture::created()
        .vm(Stopped, "m.iso")
        .disk(Some(DiskPhase::Error), None)
        .requesting(DiskRequest::Attach),
    Step::Wait
)]
#[case::stopped(
    Fixture::running()
        .vm(Stopped, "")
        .disk(Some(DiskPhase::Attached), Some("urn:vm"))
        .with_disk()
        .deleting(),
    Step::RequestDisks(DiskRequest::Detach)
)]
#[case::detaching(
    Fixture::running()
        .vm(Stopped, "")
        .disk(Some(DiskPhase::Detaching), Some("urn:vm"))
        .with_disk()
        .deleting()
        .requesting(DiskRequest::Detach),
    Step::Wait
)]
#[case::detached_and_not_recorded(
    Fixture::running()
        .vm(Stopped, "")
        .detach_recorded()
        .disk(Some(DiskPhase::Detaching), Some("urn:vm"))
        .deleting()
        .requesting(DiskRequest::Detach),
    Step::Wait
)]
#[case::detached(
    Fixture::running()
        .vm(Stopped, "")
        .detach_recorded()
        .disk(Some(DiskPhase::Available), None)
        .deleting()
        .requesting(DiskRequest::Detach),
    Step::DeleteVm(vec![])
)]
#[case::attachment_pending(
    Fixture::running()
        .vm(Stopped, "")
        .disk(Some(DiskPhase::Available), None)
        .deleting()
        .requesting(DiskRequest::Detach),
    Step::Wait
)]
#[case::not_reconciled_by_pool(
    Fixture::running().vm(Stopped, "").disk(None, None).deleting().requesting(DiskRequest::Detach),
    Step::Wait
)]
#[case::conversion_pending(
    Fixture::running()
        .vm(Stopped, "")
        .disk(Some(DiskPhase::Creating), Some("urn:vm"))
        .deleting()
        .requesting(DiskRequest::Detach),
    Step::Wait
)]
#[case::lost(
    Fixture::running()
        .vm(Stopped, "")
        .detach_recorded()
        .disk(Some(DiskPhase::Error), None)
        .deleting()
        .requesting(DiskRequest::Detach),
    Step::DeleteVm(vec![])
)]
#[case::leftover(
    Fixture::created()
        .task(Work::Create, Failed)
        .vm(Stopped, "")
        .failure_recorded()
        .disk(Some(DiskPhase::Attached), Some("urn:vm"))
        .with_disk(),
    Step::RequestDisks(DiskRequest::Detach)
)]
fn attaches_disks_before_start_and_detaches_them_before_deletion(
    #[case] fixture: Fixture,
    #[case] expected: Step,
) {
    assert_eq!(fixture.plan().step, expected);
}

#[test]
fn keeps_running_machine_ready_while_new_disk_is_created() {
    let fixture = Fixture::running().disk(Some(DiskPhase::Creating), None);
    assert_eq!(fixture.plan().step, Step::Wait);
    let condition =
        readiness::condition(fixture.pool.as_ref(), "10.0.0.7", Some("urn:vm")).unwrap();
    assert_eq!(
        (condition.status, condition.reason.as_str()),
        (Status::False, "Creating")
    );
    let reported = [
        ConditionUpdate::new_true(condition_types::PROVISIONED, "Provisioned"),
        condition,
    ];
    let paused = paused::condition(None, &fixture.machine.metadata);
    let status = status::status(&fixture.machine, &fixture.record, paused, &reported, now());
    assert_eq!(
        crate::api::condition(&status.conditions, "Ready")
            .unwrap()
            .status,
        "True"
    );
}

#[test]
fn retains_vm_and_pool_entry_on_request() {
    let annotation = [(labels::RETAIN_VM.to_owned(), "true".to_owned())];
    let fixture = Fixture::running()
        .deleting()
        .but(|fixture| fixture.machine.metadata.annotations = Some(annotation.clone().into()));
    assert_eq!(fixture.plan().step, Step::RetainEntry);
    let by_owner = Fixture::running().deleting().but(|fixture| {
        fixture.owner.as_mut().unwrap().metadata.annotations = Some(annotation.into());
    });
    assert_eq!(by_owner.plan().step, Step::RetainEntry);
    let marked = by_owner.but(|fixture| {
        let claim = ip_claims::IpClaim {
            retained: true,
            ..ip_claims::IpClaim::new("m")
        };
        let held = ip_claims::IpClaims::from([("10.0.0.7".to_owned(), claim)]);
        fixture.pool.as_mut().unwrap().metadata.annotations =
            Some([ip_claims::to_annotation(&held)].into());
    });
    assert_eq!(marked.plan().step, Step::RemoveFinalizer);
}

#[test]
fn round_trips_record_and_rejects_unreadable_one() {
    let mut machine = Fixture::created().machine;
    let record = Fixture::created().record;
    machine.metadata.annotations = Some([(ANNOTATION.to_owned(), record.to_annotation())].into());
    assert_eq!(MachineRecord::from_machine(&machine), Ok(record));
    for bad in ["{", r#"{"version": 99}"#] {
        machine.metadata.annotations = Some([(ANNOTATION.to_owned(), bad.to_owned())].into());
        assert!(MachineRecord::from_machine(&machine).is_err(), "{bad}");
    }
}

#[rstest]
#[case::next_step("Creating", "Starting", true)]
#[case::same_step("Creating", "Creating", false)]
#[case::new_problem("Creating", "TaskFailed", false)]
#[case::solved_problem("TaskFailed", "Starting", false)]
fn delays_only_progress(#[case] before: &str, #[case] after: &str, #[case] expected: bool) {
    let mut fixture = Fixture::running();
    fixture.machine.spec.provider_id = None;
    let status = |machine: &DCSMachine, reason: &str| {
        let reported = [ConditionUpdate::new(
            condition_types::PROVISIONED,
            false,
            reason,
            "",
        )];
        status::status(
            machine,
            &fixture.record,
            paused::condition(None, &machine.metadata),
            &reported,
            now(),
        )
    };
    fixture.machine.status = Some(status(&fixture.machine, before));
    assert_eq!(
        status::is_progress(&fixture.machine, &status(&fixture.machine, after)),
        expected
    );
}

#[test]
fn delays_the_steps_of_a_deletion_but_not_its_start_or_a_problem() {
    let mut fixture = Fixture::running().deleting();
    for (reason, is_delayed) in [
        ("WaitingForStop", false),
        ("Deleting", true),
        ("ForcedStop", false),
    ] {
        let reported = [ConditionUpdate::new(
            condition_types::STOP_PENDING,
            false,
            reason,
            "",
        )];
        let paused = paused::condition(None, &fixture.machine.metadata);
        let status = status::status(&fixture.machine, &fixture.record, paused, &reported, now());
        assert_eq!(
            status::is_progress(&fixture.machine, &status),
            is_delayed,
            "{reason}"
        );
        fixture.machine.status = Some(status);
    }
}

#[test]
fn rebuilds_status_from_record() {
    let mut fixture = Fixture::running();
    fixture.machine.status = None;
    let paused = paused::condition(None, &fixture.machine.metadata);
    let reported = [ConditionUpdate::new_true(
        condition_types::PROVISIONED,
        "Provisioned",
    )];
    let status = status::status(&fixture.machine, &fixture.record, paused, &reported, now());
    insta::assert_json_snapshot!(status);
}

#[rstest]
#[case::not_ready("True", "Unknown", 1)]
#[case::ready_as_before("True", "True", 0)]
fn enqueues_machine_when_node_becomes_unready(
    #[case] before: &str,
    #[case] after: &str,
    #[case] enqueued: usize,
) {
    let owner = |ready: &str| -> Machine {
        let condition = json!({"type": "NodeReady", "status": ready, "reason": "r", "message": "",
            "lastTransitionTime": "2026-01-01T00:00:00Z"});
        from(json!({
            "apiVersion": "cluster.x-k8s.io/v1beta2",
            "kind": "Machine",
            "metadata": {"name": "m", "namespace": "ns"},
            "spec": {
                "clusterName": "c",
                "bootstrap": {},
                "infrastructureRef": {
                    "apiGroup": "infrastructure.cluster.x-k8s.io",
                    "kind": "DCSMachine",
                    "name": "m",
                },
            },
            "status": {"nodeRef": {"name": "m"}, "conditions": [condition]},
        }))
    };
    assert_eq!(
        watches::map_owner(Some(&owner(before)), Some(&owner(after))).len(),
        enqueued
    );
}

#[test]
fn reports_unreadable_record_and_keeps_status() {
    let mut machine = Fixture::running().machine;
    machine.metadata.annotations =
        Some([(ANNOTATION.to_owned(), r#"{"version": 9}"#.to_owned())].into());
    machine.status = Some(from(
        json!({"ready": true, "networkConfig": {"ip": "10.0.0.7"}}),
    ));
    let reason = MachineRecord::from_machine(&machine).unwrap_err();
    let status = status::with_unreadable_record(
        &machine,
        paused::condition(None, &machine.metadata),
        ConditionUpdate::new("VMProvisioned", false, "RecordUnreadable", reason),
        now(),
    );
    assert_eq!(
        (status.ready, status.network_config.unwrap().ip.as_deref()),
        (Some(true), Some("10.0.0.7"))
    );
    let ready = crate::api::condition(&status.conditions, "Ready").unwrap();
    assert_eq!(
        (ready.status.as_str(), ready.reason.as_deref()),
        ("False", Some("RecordUnreadable"))
    );
    assert!(
        ready
            .message
            .as_ref()
            .unwrap()
            .ends_with("upgrade the provider")
    );
}
