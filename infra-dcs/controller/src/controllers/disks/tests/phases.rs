use dcs_proto::{
    MachineError,
    error::Reason,
    v1::{self, PowerState, TaskState},
};
use jiff::{SignedDuration, Timestamp};
use rstest::rstest;

use super::{CrashPoint, Fixture, NAME, attach, declared, detach, fixture::record, mark};
use crate::{
    api::{
        pool::{DiskPhase, PersistentDisk},
        sequence::sequence,
    },
    controllers::disks::{
        decide::{Call, DesiredAttachment, LATE_CREATION},
        outcome::after_call,
    },
    records::disks::{Attempt, DiskRecord, Failure, Task, Work},
};

fn attempted(seconds: i64) -> DiskRecord {
    let at = Fixture::new()
        .now
        .checked_sub(SignedDuration::from_secs(seconds))
        .unwrap();
    DiskRecord {
        attempt: Some(Attempt { at, size: None }),
        ..record()
    }
}

fn with_task(mut fixture: Fixture, work: Work, call: Call, state: TaskState) -> Fixture {
    let task = Task {
        id: "task".into(),
        work,
        since: fixture.now,
    };
    fixture.record.get_or_insert_with(record).task = Some(task);
    let failure = Some(v1::Failure {
        message: "no space".into(),
        code: "10420037".into(),
        ..v1::Failure::default()
    });
    fixture.site.tasks.push((
        v1::Task {
            id: "task".into(),
            state: state.into(),
            failure,
            ..v1::Task::default()
        },
        call,
    ));
    fixture
}

/// Each phase, and the recovery from a crash at any point of it.
#[rstest]
#[case::unclaimed(
    Fixture::new().but(|fixture| fixture.attachment = DesiredAttachment::Unclaimed),
    None,
    None
)]
#[case::claimed(Fixture::new(), Some(DiskPhase::Creating), Some(Call::Create))]
#[case::requested_recently(Fixture::with(attempted(5)), Some(DiskPhase::Creating), None)]
#[case::request_timed_out(
    Fixture::with(attempted(121)),
    Some(DiskPhase::Creating),
    Some(Call::Create)
)]
#[case::creating(
    with_task(
        Fixture::with(attempted(5)),
        Work::Create,
        Call::Create,
        TaskState::Running
    ),
    Some(DiskPhase::Creating),
    None
)]
#[case::creation_failed(
    with_task(
        Fixture::with(attempted(5)),
        Work::Create,
        Call::Create,
        TaskState::Failed
    ),
    Some(DiskPhase::Error),
    None
)]
#[case::created(
    Fixture::with(attempted(5)).but(|fixture| _ = fixture.site.add_volume("urn:v", NAME)),
    Some(DiskPhase::Available),
    None
)]
#[case::created_but_not_usable(
    Fixture::with(attempted(5)).but(|fixture| fixture.site.add_volume("urn:v", NAME).usable = false),
    Some(DiskPhase::Creating),
    None
)]
#[case::created_without_record(
    Fixture::new().but(|fixture| _ = fixture.site.add_volume("urn:v", NAME)),
    Some(DiskPhase::Available),
    None
)]
#[case::available(Fixture::available(), Some(DiskPhase::Available), None)]
#[case::attach(
    Fixture::available().but(|fixture| fixture.attachment = attach("urn:vm")),
    Some(DiskPhase::Attaching),
    Some(attach_call("urn:vm"))
)]
#[case::attach_to_declared_bus(
    Fixture::available().but(|fixture| {
        fixture.attachment = attach("urn:vm");
        fixture.declared.as_mut().unwrap().pci_type = Some("SCSI".into());
    }),
    Some(DiskPhase::Attaching),
    Some(Call::Attach {
        volume: "urn:v".into(),
        vm: "urn:vm".into(),
        sequence: 4,
        bus: "SCSI".into(),
    })
)]
#[case::attach_to_vm_in_transition(Fixture::available().but(|fixture| {
        fixture.attachment = attach("urn:vm");
        fixture.site.vm("urn:vm").unwrap().set_state(PowerState::Creating);
    }), Some(DiskPhase::Available), None)]
#[case::attach_recorded_and_crashed(
    Fixture::available()
        .record(|record| record.vm = Some("urn:vm".into()))
        .but(|fixture| fixture.attachment = attach("urn:vm")),
    Some(DiskPhase::Attaching),
    Some(attach_call("urn:vm"))
)]
#[case::attaching(
    with_task(
        Fixture::available(),
        Work::Attach,
        attach_call("urn:vm"),
        TaskState::Running,
    )
    .record(|record| record.vm = Some("urn:vm".into()))
    .but(|fixture| fixture.attachment = attach("urn:vm")),
    Some(DiskPhase::Attaching),
    None
)]
#[case::attach_failed(
    with_task(
        Fixture::available(),
        Work::Attach,
        attach_call("urn:vm"),
        TaskState::Failed,
    )
    .record(|record| record.vm = Some("urn:vm".into()))
    .but(|fixture| fixture.attachment = attach("urn:vm")),
    Some(DiskPhase::Error),
    None
)]
#[case::attach_task_forgotten(
    Fixture::available()
        .record(|record| {
            record.vm = Some("urn:vm".into());
            record.task = Some(Task {
                id: "purged".into(),
                work: Work::Attach,
                since: Timestamp::UNIX_EPOCH,
            });
        })
        .but(|fixture| fixture.attachment = attach("urn:vm")),
    Some(DiskPhase::Attaching),
    Some(attach_call("urn:vm"))
)]
#[case::attached(Fixture::attached(), Some(DiskPhase::Attached), None)]
#[case::retained(
    Fixture::attached().but(|fixture| fixture.attachment = DesiredAttachment::Unchanged),
    Some(DiskPhase::Attached),
    None
)]
#[case::stopping(Fixture::attached().but(|fixture| {
        fixture.attachment = detach("urn:vm");
        fixture.site.vm("urn:vm").unwrap().set_state(PowerState::Running);
    }), Some(DiskPhase::Attached), None)]
#[case::stopped(
    Fixture::attached().but(|fixture| fixture.attachment = detach("urn:vm")),
    Some(DiskPhase::Detaching),
    Some(detach_call())
)]
#[case::detaching(
    with_task(
        Fixture::attached(),
        Work::Detach,
        detach_call(),
        TaskState::Running,
    )
    .but(|fixture| fixture.attachment = detach("urn:vm")),
    Some(DiskPhase::Detaching),
    None
)]
#[case::detach_failed(
    with_task(
        Fixture::attached(),
        Work::Detach,
        detach_call(),
        TaskState::Failed,
    )
    .but(|fixture| fixture.attachment = detach("urn:vm")),
    Some(DiskPhase::Error),
    None
)]
#[case::detached_and_crashed(
    Fixture::available()
        .record(|record| record.vm = Some("urn:vm".into()))
        .but(|fixture| fixture.attachment = detach("urn:vm")),
    Some(DiskPhase::Available),
    None
)]
#[case::detached_with_wrong_properties(
    Fixture::available().but(|fixture| fixture.site.volume("urn:v").unwrap().independent = false),
    Some(DiskPhase::Detaching),
    Some(Call::Adopt("urn:v".into()))
)]
#[case::entry_removed(
    Fixture::available().but(unclaimed_and_removed),
    Some(DiskPhase::Deleting),
    Some(Call::Delete("urn:v".into()))
)]
#[case::entry_removed_but_attached(
    Fixture::attached().but(unclaimed_and_removed),
    Some(DiskPhase::Attached),
    None
)]
#[case::entry_removed_but_claimed(
    Fixture::attached().but(|fixture| fixture.is_deleting = true),
    Some(DiskPhase::Attached),
    None
)]
#[case::deletion_recorded_and_crashed(
    Fixture::available().record(|record| record.ending = true).but(unclaimed_and_removed),
    Some(DiskPhase::Deleting),
    Some(Call::Delete("urn:v".into()))
)]
#[case::deleting(
    with_task(
        Fixture::available(),
        Work::Delete,
        Call::Delete("urn:v".into()),
        TaskState::Running,
    )
    .record(|record| record.ending = true),
    Some(DiskPhase::Deleting),
    None
)]
#[case::deleted(
    Fixture::available()
        .record(|record| record.ending = true)
        .but(|fixture| fixture.site.volumes.clear()),
    None,
    None
)]
#[case::slot_removed(
    Fixture::available().but(|fixture| {
        fixture.declared = None;
        fixture.attachment = DesiredAttachment::Unclaimed;
    }),
    Some(DiskPhase::Available),
    None
)]
#[case::unreachable(
    Fixture::available().but(|fixture| fixture.unreachable = true),
    Some(DiskPhase::Available),
    None
)]
fn reports_phase_and_next_call(
    #[case] fixture: Fixture,
    #[case] phase: Option<DiskPhase>,
    #[case] call: Option<Call>,
) {
    let plan = fixture.plan();
    assert_eq!((plan.phase, plan.call), (phase, call), "{:?}", plan.error);
    let requeue_after = plan.requeue_after.unwrap_or_default();
    assert!(requeue_after.as_secs() <= 120, "{requeue_after:?}");
}

fn unclaimed_and_removed(fixture: &mut Fixture) {
    fixture.attachment = DesiredAttachment::Unclaimed;
    fixture.is_deleting = true;
}

fn attach_call(vm: &str) -> Call {
    Call::Attach {
        volume: "urn:v".into(),
        vm: vm.into(),
        sequence: 4,
        bus: String::new(),
    }
}

fn detach_call() -> Call {
    Call::Detach {
        volume: "urn:v".into(),
        vm: "urn:vm".into(),
    }
}

#[test]
fn a_new_volume_without_a_mark_is_recognized_after_its_size_was_raised() {
    let mut fixture = Fixture::new();
    fixture.record = fixture.plan().record;
    fixture.site.add_volume("urn:v", NAME).owner = None;
    fixture.declared.as_mut().unwrap().quantity_gb = 50;
    let record = fixture.plan().record.unwrap();
    assert_eq!(record.volume.as_deref(), Some("urn:v"));
}

/// Problems that the user must solve are reported, and the volumes are not changed.
#[rstest]
#[case::duplicate_name(Fixture::with(attempted(5)).but(|fixture| {
        fixture.site.add_volume("urn:a", NAME);
        fixture.site.add_volume("urn:b", NAME);
    }), "DuplicateVolume: volumes urn:a and urn:b have the same name")]
#[case::owned_by_other_pool(
    Fixture::new().but(|fixture| {
        fixture.site.add_volume("urn:a", NAME).owner = Some(v1::Owner {
            resource: "ns/other/10.0.0.7/0".into(),
            ..mark()
        });
    }),
    "VolumeOfAnother: volume urn:a has the name pool-48fbf301, but belongs to ns/other"
)]
#[case::owned_by_other_management_cluster(
    Fixture::new().but(|fixture| {
        fixture.site.add_volume("urn:a", NAME).owner = Some(v1::Owner {
            management_cluster: "mc2".into(),
            ..mark()
        });
    }),
    "VolumeOfAnother"
)]
#[case::no_owner_and_other_size(Fixture::new().but(|fixture| {
        let volume = fixture.site.add_volume("urn:a", NAME);
        volume.owner = None;
volume.size_gib = 10;
    }), "VolumeOfAnother: volume urn:a has the name pool-48fbf301, but 10 GiB and no owner")]
#[case::created_and_attached_to_other_vm(Fixture::new().but(|fixture| {
        fixture.site.add_vm("urn:foreign", PowerState::Running);
        fixture.site.add_volume("urn:v", NAME);
        fixture.site.plug("urn:v", "urn:foreign", 2);
    }), "AttachedElsewhere: volume urn:v is attached to urn:foreign")]
#[case::moved_to_other_vm(Fixture::available().but(|fixture| {
        fixture.site.add_vm("urn:foreign", PowerState::Running);
        fixture.site.plug("urn:v", "urn:foreign", 2);
        fixture.attachment = attach("urn:vm");
    }), "AttachedElsewhere")]
#[case::deleted(
    Fixture::available().but(|fixture| fixture.site.volumes.clear()),
    "VolumeLost: volume urn:v was deleted"
)]
#[case::deleted_with_vm(Fixture::attached().but(|fixture| {
        fixture.site.vms.clear();
        fixture.site.volumes.clear();
    }), "VolumeLost")]
#[case::data_of_other_cluster(
    Fixture::new().but(|fixture| {
        fixture.site.add_volume("urn:a", NAME).owner = Some(v1::Owner {
            cluster: "ns/other".into(),
            ..mark()
        });
    }),
    "VolumeOfAnother: volume urn:a has the data of Cluster ns/other"
)]
#[case::sequence_out_of_range(
    Fixture::available().but(|fixture| {
        fixture.declared.as_mut().unwrap().slot = 24;
        fixture.attachment = attach("urn:vm");
    }),
    "SequenceOutOfRange: slot 24 after 2 data disks requires sequence number 28, but the VIRTIO bus ends at 25"
)]
#[case::sequence_out_of_range_before_vm_exists(
    Fixture::available().but(|fixture| fixture.declared.as_mut().unwrap().slot = 24),
    "SequenceOutOfRange"
)]
#[case::sequence_taken(Fixture::available().but(|fixture| {
        fixture.site.add_volume("urn:other", "vm-4");
        fixture.site.plug("urn:other", "urn:vm", 4);
        fixture.attachment = attach("urn:vm");
    }), "SequenceTaken")]
fn reports_error_without_changing_volumes(#[case] mut fixture: Fixture, #[case] expected: &str) {
    let plan = fixture.plan();
    assert_eq!(
        (plan.phase, plan.call.clone()),
        (Some(DiskPhase::Error), None)
    );
    assert!(fixture.error().starts_with(expected), "{}", fixture.error());
    assert!(
        plan.requeue_after
            .is_some_and(|requeue_after| requeue_after.as_secs() >= 60),
        "requeued after {:?}",
        plan.requeue_after
    );
    let volumes = fixture.site.volumes.clone();
    for _ in 0..3 {
        fixture.reconcile(CrashPoint::Never);
    }
    assert_eq!(fixture.site.volumes, volumes);
}

#[test]
fn recovers_when_cause_is_resolved() {
    let mut fixture = Fixture::available().but(|fixture| fixture.site.volumes.clear());
    fixture.reconcile(CrashPoint::Never);
    assert_eq!(fixture.phase(), Some(DiskPhase::Error));
    fixture.site.add_volume("urn:v", NAME);
    fixture.reconcile(CrashPoint::Never);
    assert_eq!(
        (fixture.phase(), fixture.error()),
        (Some(DiskPhase::Available), String::new())
    );
}

#[test]
fn recreates_lost_volume_only_on_request() {
    let lost = || {
        Fixture::available()
            .record(|record| record.used = true)
            .but(|fixture| fixture.site.volumes.clear())
    };
    let mut recreated = lost().but(|fixture| fixture.recreate = true);
    recreated.reconcile(CrashPoint::Never);
    recreated.recreate = false;
    recreated.site.finish(true);
    recreated.settle();
    assert_eq!(recreated.phase(), Some(DiskPhase::Available));
    assert!(
        !recreated.record.unwrap().used,
        "the guest may format the empty volume"
    );
    let mut unchanged = lost();
    unchanged.settle();
    assert_eq!(
        (unchanged.phase(), unchanged.site.calls),
        (Some(DiskPhase::Error), 0)
    );
}

#[test]
fn checks_attached_disk_with_volume_list_only() {
    let mut fixture = Fixture::attached();
    fixture.settle();
    // The decision must not depend on reads of the VM or the volume.
    fixture.site.vms.clear();
    let plan = fixture.plan();
    assert_eq!(
        (plan.phase, plan.call, plan.requeue_after),
        (Some(DiskPhase::Attached), None, None)
    );
    assert_eq!(plan.record, fixture.record);
}

#[test]
fn retries_slowly_when_datastore_is_full() {
    let error = MachineError::new(
        Reason::Capacity,
        "datastore cluster dsc: 3 GiB free, 40 GiB needed",
    );
    let fixture = Fixture::new();
    let refused = after_call(&attempted(0), &Call::Create, &Err(error), fixture.now);
    assert_eq!(
        refused.attempt, None,
        "no volume was created, so there is nothing to wait for"
    );
    let mut fixture = Fixture::with(refused);
    assert_eq!(fixture.phase(), Some(DiskPhase::Error));
    assert!(
        fixture.error().contains("datastore cluster dsc"),
        "{}",
        fixture.error()
    );
    assert!(fixture.plan().requeue_after.unwrap().as_secs() > 100);
    fixture.now = fixture
        .now
        .checked_add(SignedDuration::from_secs(121))
        .unwrap();
    assert_eq!(fixture.plan().call, Some(Call::Create));
}

#[test]
fn retries_temporary_failure_without_error_phase() {
    let busy = MachineError::new(Reason::Busy, "host busy");
    let mut fixture = Fixture::available().but(|fixture| fixture.attachment = attach("urn:vm"));
    let record = DiskRecord {
        vm: Some("urn:vm".into()),
        ..fixture.record.clone().unwrap()
    };
    fixture.record = Some(after_call(
        &record,
        &attach_call("urn:vm"),
        &Err(busy),
        fixture.now,
    ));
    let plan = fixture.plan();
    assert_eq!((plan.phase, plan.call), (Some(DiskPhase::Attaching), None));
    assert_eq!(fixture.error(), "SiteBusy: host busy");
    fixture.now = fixture
        .now
        .checked_add(SignedDuration::from_secs(11))
        .unwrap();
    assert_eq!(fixture.plan().call, Some(attach_call("urn:vm")));
}

#[test]
fn waits_after_site_ignored_volume_properties() {
    let adopt = Call::Adopt("urn:v".into());
    let mut fixture = Fixture::available()
        .but(|fixture| fixture.site.volume("urn:v").unwrap().independent = false);
    let record = fixture.record.clone().unwrap();
    fixture.record = Some(after_call(
        &record,
        &adopt,
        &Ok(v1::Task::default()),
        fixture.now,
    ));
    assert_eq!(
        (fixture.phase(), fixture.plan().call),
        (Some(DiskPhase::Error), None)
    );
    fixture.site.volume("urn:v").unwrap().independent = true;
    assert_eq!(
        (fixture.phase(), fixture.error()),
        (Some(DiskPhase::Available), String::new())
    );
}

#[test]
fn assigns_sequence_numbers_after_data_disks() {
    let on = |slot: i64, bus: Option<&str>| PersistentDisk {
        slot,
        pci_type: bus.map(str::to_owned),
        ..declared()
    };
    assert_eq!(sequence(3, &on(0, None)), Ok(5));
    assert_eq!(sequence(3, &on(20, None)), Ok(25));
    assert!(sequence(3, &on(21, None)).is_err());
    assert_eq!(sequence(0, &on(1, Some("IDE"))), Ok(3));
    assert!(sequence(1, &on(1, Some("IDE"))).is_err());
    assert_eq!(sequence(3, &on(123, Some("SCSI"))), Ok(128));
    assert!(sequence(3, &on(124, Some("SCSI"))).is_err());
    assert!(sequence(3, &on(0, Some("NVME"))).is_err());
    assert!(sequence(3, &on(i64::MAX, None)).is_err());
}

#[test]
fn clears_failure_after_success() {
    let failure = Failure {
        message: "TaskFailed: x".into(),
        until: Timestamp::UNIX_EPOCH,
        grave: true,
    };
    let mut fixture = Fixture::attached().record(|record| record.failure = Some(failure));
    fixture.reconcile(CrashPoint::Never);
    assert_eq!(fixture.record.unwrap().failure, None);
}

#[test]
fn creates_no_second_volume_after_lost_response() {
    let mut fixture = Fixture::new();
    fixture.reconcile(CrashPoint::Answer);
    fixture.site.volumes.clear();
    fixture.site.tasks.clear();
    // The site creates the volume late. The call must not be repeated before that.
    fixture.now = fixture
        .now
        .checked_add(LATE_CREATION - SignedDuration::from_secs(1))
        .unwrap();
    fixture.reconcile(CrashPoint::Never);
    assert_eq!(fixture.site.calls, 1);
    fixture.site.add_volume("urn:late", NAME);
    fixture.settle();
    assert_eq!(
        (
            fixture.site.calls,
            fixture.record.unwrap().volume.as_deref()
        ),
        (1, Some("urn:late"))
    );
}

#[rstest]
fn expands_volume_once_despite_crashes(
    #[values(
        CrashPoint::Never,
        CrashPoint::BeforeCall,
        CrashPoint::BeforeOutcome,
        CrashPoint::Answer
    )]
    cut: CrashPoint,
) {
    let mut fixture = Fixture::attached();
    fixture.settle();
    fixture.declared.as_mut().unwrap().quantity_gb = 60;
    fixture.reconcile(cut);
    fixture.site.finish(true);
    fixture.settle();
    assert_eq!(
        (fixture.phase(), fixture.error(), fixture.site.calls),
        (Some(DiskPhase::Attached), String::new(), 1)
    );
    assert_eq!(
        (
            fixture.site.volumes[0].size_gib,
            fixture.record.unwrap().size
        ),
        (60, 60)
    );
}

#[rstest]
#[case::other_bus(None, "SCSI", true)]
#[case::other_than_declared(Some("SCSI"), "VIRTIO", true)]
#[case::declared_bus(Some("SCSI"), "SCSI", false)]
#[case::default_of_some_sites(None, "IDE", false)]
fn attaches_volume_unless_its_slot_is_taken_on_its_bus(
    #[case] declared: Option<&str>,
    #[case] taken: &str,
    #[case] expected: bool,
) {
    let mut fixture = Fixture::available().but(|fixture| fixture.attachment = attach("urn:vm"));
    fixture.declared.as_mut().unwrap().pci_type = declared.map(str::to_owned);
    let other = v1::Disk {
        volume_urn: "urn:other".into(),
        sequence: 4,
        bus: taken.into(),
        ..v1::Disk::default()
    };
    fixture.site.vm("urn:vm").unwrap().disks.push(other);
    assert_eq!(
        (
            fixture.plan().call.is_some(),
            fixture.error().starts_with("SequenceTaken")
        ),
        (expected, !expected)
    );
}

#[rstest]
fn reports_size_that_the_guest_does_not_see_until_the_vm_is_replaced(
    #[values(true, false)] has_task: bool,
) {
    let mut fixture = Fixture::attached();
    fixture.settle();
    fixture.declared.as_mut().unwrap().quantity_gb = 60;
    let call = fixture.plan().call.unwrap();
    fixture.reconcile(CrashPoint::Never);
    // The volume has its size before the task ends.
    fixture.site.volume("urn:v").unwrap().size_gib = 60;
    fixture.reconcile(CrashPoint::Never);
    fixture.site.finish(true);
    if has_task {
        fixture.site.tasks[0].0.needs_power_cycle = true;
    } else {
        let answer = Ok(v1::Task {
            needs_power_cycle: true,
            ..v1::Task::default()
        });
        fixture.record = fixture
            .record
            .map(|record| after_call(&record, &call, &answer, fixture.now));
    }
    fixture.settle();
    assert_eq!(
        (fixture.phase(), fixture.site.calls),
        (Some(DiskPhase::Attached), 1)
    );
    assert!(
        fixture.error().contains("stopped and started"),
        "{}",
        fixture.error()
    );

    fixture.attachment = detach("urn:vm");
    fixture.settle();
    fixture.site.add_vm("urn:next", PowerState::Stopped);
    fixture.attachment = attach("urn:next");
    fixture.settle();
    assert_eq!(
        (fixture.phase(), fixture.error()),
        (Some(DiskPhase::Attached), String::new())
    );
}

#[test]
fn keeps_volume_that_is_larger_than_declared() {
    let mut fixture =
        Fixture::attached().but(|fixture| fixture.site.volume("urn:v").unwrap().size_gib = 80);
    fixture.settle();
    assert_eq!(
        (fixture.phase(), fixture.site.calls),
        (Some(DiskPhase::Attached), 0)
    );
}

#[test]
fn marks_volume_again_after_a_move() {
    let earlier = v1::Owner {
        management_cluster: "earlier".into(),
        ..mark()
    };
    let mut fixture = Fixture::attached()
        .but(|fixture| fixture.site.volume("urn:v").unwrap().owner = Some(earlier));
    fixture.settle();
    assert_eq!(
        (fixture.site.volumes[0].owner.clone(), fixture.site.calls),
        (Some(mark()), 1)
    );
}
