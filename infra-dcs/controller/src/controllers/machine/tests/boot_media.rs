//! Tests uploads whose response was lost, and boot media with outdated boot data.

use super::*;
use crate::controllers::machine::{
    act::changed_record,
    media::{self, MediaDeletion},
};

const UPLOAD_TIMEOUT: i64 = 180;

fn later(seconds: i64) -> Timestamp {
    now()
        .checked_add(SignedDuration::from_secs(seconds))
        .unwrap()
}

fn medium(deleted: bool, until: Option<Timestamp>) -> Media {
    Media {
        path: "m.iso".into(),
        datastore: "urn:d".into(),
        deleted,
        until,
        ..Media::default()
    }
}

#[rstest]
#[case::exists(medium(false, None), MediaDeletion::Delete)]
#[case::deleted(medium(true, None), MediaDeletion::Done)]
#[case::upload_pending(medium(true, Some(later(9))), MediaDeletion::MayReappear(later(9)))]
#[case::upload_timed_out(medium(true, Some(ago(1))), MediaDeletion::Delete)]
fn decides_next_media_deletion_step(#[case] medium: Media, #[case] expected: MediaDeletion) {
    assert_eq!(media::next_deletion(&medium, now()), expected);
}

#[test]
fn deletes_medium_again_if_deleted_before_upload_ended() {
    let before = media::removed(medium(false, Some(later(9))), now());
    assert_eq!((before.deleted, before.until), (true, Some(later(9))));
    let after = media::removed(before, later(9));
    assert_eq!((after.deleted, after.until), (true, None));
}

#[test]
fn expects_late_upload_after_unrecorded_outcome() {
    let mut record = Fixture::attempted().record;
    assert_eq!(
        media::unrecorded("m", &record, now()).unwrap().until,
        None,
        "no upload has started"
    );
    record.uploading = true;
    let found = media::unrecorded("m", &record, now()).unwrap();
    assert_eq!(
        (found.path.as_str(), found.until),
        ("m-0b7c1f0e.iso", Some(later(UPLOAD_TIMEOUT)))
    );
}

fn with(fixture: Fixture, deleted: bool, until: Option<Timestamp>) -> Fixture {
    fixture.but(|fixture| fixture.record.media = Some(medium(deleted, until)))
}

fn joined(fixture: Fixture) -> Fixture {
    fixture.but(|fixture| {
        fixture.owner.as_mut().unwrap().status = Some(from(json!({"nodeRef": {"name": "m"}})));
    })
}

/// The file is deleted again while the machine is running, during its deletion and after a failed
/// attempt. The entry and the name remain reserved until then.
#[rstest]
#[case::running(
    joined(with(Fixture::running().vm(Running, ""), true, Some(later(70)))),
    Step::Wait,
    Some(70)
)]
#[case::running_after_timeout(
    joined(with(Fixture::running().vm(Running, ""), true, Some(ago(1)))),
    Step::DeleteMedia,
    Some(0)
)]
#[case::attached_again(
    joined(with(Fixture::running(), true, Some(ago(1)))),
    Step::DetachMedia,
    Some(0)
)]
#[case::with_the_medium_of_an_administrator(
    joined(with(Fixture::running().vm(Running, "tools.iso"), true, Some(ago(1)))),
    Step::DeleteMedia,
    Some(0)
)]
#[case::deleting(
    with(Fixture::running().no_vm(), true, Some(later(70))).deleting(),
    Step::Wait,
    Some(70)
)]
#[case::deleting_after_timeout(
    with(Fixture::running().no_vm(), true, Some(ago(1))).deleting(),
    Step::DeleteMedia,
    Some(0)
)]
#[case::failed_attempt(
    with(Fixture::created().task(Work::Create, Failed).no_vm(), true, Some(later(70))),
    Step::Wait,
    Some(70)
)]
fn deletes_medium_again_after_late_upload(
    #[case] fixture: Fixture,
    #[case] step: Step,
    #[case] requeue_after: Option<u64>,
) {
    let plan = fixture.plan();
    assert_eq!(
        (plan.step, plan.requeue_after),
        (step, requeue_after.map(Duration::from_secs))
    );
}

#[test]
fn reports_detached_medium_while_late_upload_is_possible() {
    let plan = joined(with(
        Fixture::running().vm(Running, ""),
        true,
        Some(later(70)),
    ))
    .plan();
    let detached = plan
        .conditions
        .iter()
        .find(|condition| condition.type_ == condition_types::DETACHED)
        .unwrap();
    assert_eq!(detached.status, Status::True);
}

fn created_from(digest: &str, now: Reading<Option<String>>) -> Fixture {
    Fixture::created().vm(Stopped, "m.iso").but(|fixture| {
        digest.clone_into(&mut fixture.record.media.as_mut().unwrap().data);
        fixture.boot_digest = now;
    })
}

fn boot(digest: Option<&str>) -> Reading<Option<String>> {
    Reading::Known(digest.map(str::to_owned))
}

#[rstest]
#[case::same(created_from("a", boot(Some("a"))), Step::PowerOn)]
#[case::changed(created_from("a", boot(Some("b"))).failure_recorded(), Step::DeleteVm(vec![]))]
#[case::secret_deleted(created_from("a", boot(None)), Step::PowerOn)]
#[case::without_digest(created_from("", Reading::Unread), Step::PowerOn)]
#[case::started(created_from("a", boot(Some("b"))).vm(Running, "m.iso"), Step::SetProviderId)]
fn recreates_vm_when_boot_data_changed_before_start(
    #[case] fixture: Fixture,
    #[case] expected: Step,
) {
    assert_eq!(fixture.plan().step, expected);
}

#[test]
fn reads_boot_data_only_before_first_start() {
    assert!(matches!(
        created_from("a", Reading::Unread).decide(),
        Decision::Need(Fact::BootData)
    ));
    assert!(matches!(
        created_from("a", Reading::Unread)
            .vm(Running, "m.iso")
            .decide(),
        Decision::Plan(_)
    ));
    assert_eq!(media::digest_of(b"a"), media::digest_of(b"a"));
    assert_ne!(media::digest_of(b"a"), media::digest_of(b"b"));
}

fn without_medium(fixture: Fixture, uploading: bool) -> Fixture {
    fixture.but(|fixture| {
        fixture.record.media = None;
        fixture.record.uploading = uploading;
    })
}

#[test]
fn uploads_medium_for_the_vm_when_it_has_all_disks() {
    let cloned = || {
        without_medium(Fixture::created().vm(Stopped, ""), false).requesting(DiskRequest::Attach)
    };
    assert_eq!(
        cloned().disk(Some(DiskPhase::Attaching), None).plan().step,
        Step::Wait
    );
    let step = cloned()
        .disk(Some(DiskPhase::Attached), Some("urn:vm"))
        .with_disk()
        .plan()
        .step;
    assert!(
        matches!(&step, Step::UploadMedia(vm) if vm.disks.len() == 1),
        "{step:?}"
    );
}

#[rstest]
#[case::of_earlier_release(Fixture::attempted(), Step::UploadMedia(Box::default()))]
#[case::of_lost_vm(Fixture::created().no_vm(), Step::DeleteMedia)]
fn does_not_forget_unrecorded_upload(#[case] fixture: Fixture, #[case] expected: Step) {
    assert_eq!(without_medium(fixture, true).plan().step, expected);
}

#[test]
fn deletes_second_vm_of_machine_without_medium() {
    let mut fixture = without_medium(Fixture::created().no_vm().deleting(), false);
    fixture.vms_of_attempt = Reading::Known(vec![v1::Machine {
        urn: "urn:x".into(),
        ..Default::default()
    }]);
    assert_eq!(fixture.plan().step, Step::AdoptVm("urn:x".into()));
}

/// Returns a machine whose medium was attached `seconds` ago, after the start. `addresses` are
/// those that running guest tools report.
fn attached_late(seconds: i64, addresses: Option<&[&str]>) -> Fixture {
    Fixture::running()
        .started(seconds + 5, console(""))
        .but(|fixture| {
            fixture.record.media.as_mut().unwrap().attached_at = Some(ago(seconds));
            if let (Reading::Known(Some(vm)), Some(addresses)) = (&mut fixture.vm, addresses) {
                let addresses = addresses
                    .iter()
                    .map(|address| (*address).to_owned())
                    .collect();
                vm.tools_running = true;
                vm.nics = vec![v1::Nic {
                    addresses,
                    ..Default::default()
                }];
            }
        })
}

#[rstest]
#[case::may_be_reading(attached_late(100, Some(&[])), Step::Wait)]
#[case::without_address(attached_late(130, Some(&["192.168.0.9"])), Step::Reset)]
#[case::with_address(attached_late(900, Some(&["10.0.0.7"])), Step::Wait)]
#[case::may_be_slow(attached_late(500, None), Step::Wait)]
#[case::silent(attached_late(610, None), Step::Reset)]
#[case::joined(joined(attached_late(610, None)), Step::DetachMedia)]
#[case::in_time(attached_late(610, None).started(600, console("")), Step::Wait)]
#[case::once(
    attached_late(900, None)
        .but(|fixture| fixture.record.media.as_mut().unwrap().reset_at = Some(ago(700))),
    Step::Wait
)]
fn restarts_guest_that_missed_its_medium(#[case] fixture: Fixture, #[case] expected: Step) {
    assert_eq!(fixture.plan().step, expected);
}

#[rstest]
#[case::attachment_lost_too(None)]
#[case::attachment_written(Some(ago(20)))]
fn fills_empty_drive_when_the_record_of_the_start_is_lost(#[case] attached_at: Option<Timestamp>) {
    let mut fixture = Fixture::created().vm(Running, "");
    fixture.record.media.as_mut().unwrap().attached_at = attached_at;
    let change = changed_record(&fixture.record, &fixture.plan().step, now());
    fixture.record = change.unwrap().record;
    assert_eq!(fixture.plan().step, Step::AttachMedia);
}

#[rstest]
#[case::may_be_passing(2, Step::AttachMedia)]
#[case::lasting(3, Step::PowerOn)]
fn starts_vm_whose_medium_cannot_be_attached_before(#[case] tries: u32, #[case] expected: Step) {
    for mut fixture in [
        Fixture::created(),
        Fixture::created().task(Work::AttachMedia, Failed),
    ] {
        (0..tries).for_each(|_| fixture.record.count_attachment());
        assert_eq!(fixture.vm(Stopped, "").plan().step, expected);
    }
}

#[test]
fn attaches_medium_after_the_start_if_all_earlier_tries_were_refused() {
    let mut fixture = Fixture::created().vm(Running, "");
    (0..3).for_each(|_| fixture.record.count_attachment());
    fixture.record.started_at = Some(ago(1));
    assert_eq!(fixture.plan().step, Step::AttachMedia);
}

#[rstest]
#[case::booting(attached_late(30, None), false)]
#[case::silent(attached_late(70, None), true)]
#[case::with_address(attached_late(70, Some(&["10.0.0.7"])), false)]
fn reports_drive_that_stays_empty(#[case] mut fixture: Fixture, #[case] is_reported: bool) {
    if let Reading::Known(Some(vm)) = &mut fixture.vm {
        vm.boot_media.clear();
    }
    let conditions = fixture.plan().conditions;
    assert_eq!(
        conditions
            .iter()
            .any(|condition| condition.reason == "UnexpectedResponse"),
        is_reported
    );
}

#[test]
fn reports_failure_of_clone_after_its_vm_was_deleted() {
    let fixture = without_medium(Fixture::created(), false)
        .task(Work::Create, Failed)
        .vm(Stopped, "")
        .failure_recorded();
    assert_eq!(fixture.plan().step, Step::DeleteVm(vec![]));
    let plan = fixture.task(Work::Delete, Done).no_vm().plan();
    assert!(
        plan.conditions[0].message.starts_with("creating the VM: "),
        "{plan:?}"
    );
}
