//! Tests what a machine does after mistakes of people: early deletions, foreign volumes, and
//! changes of its entry.

use super::*;

fn outcome(fixture: &Fixture) -> (Step, String) {
    let plan = fixture.plan();
    (
        plan.step,
        plan.conditions
            .last()
            .map(|condition| condition.reason.clone())
            .unwrap_or_default(),
    )
}

#[test]
fn keeps_vm_until_drain_and_hooks_of_its_machine_end() {
    let by_mistake = Fixture::running()
        .deleting()
        .but(|fixture| fixture.owner = Fixture::new().owner);
    assert_eq!(outcome(&by_mistake), (Step::Wait, "InUse".to_owned()));
    let in_foreground = Fixture::running().deleting().but(|fixture| {
        fixture
            .owner
            .as_mut()
            .unwrap()
            .status
            .as_mut()
            .unwrap()
            .conditions[0]
            .reason = "DrainingNode".into();
    });
    assert_eq!(
        outcome(&in_foreground),
        (Step::Wait, "WaitingForDrain".to_owned())
    );
    assert_eq!(
        in_foreground
            .but(|fixture| fixture.owner = None)
            .plan()
            .step,
        Step::BeginShutdown
    );
}

#[test]
fn keeps_vm_whose_drain_core_has_skipped() {
    use cluster_api::labels::{CLONED_FROM_NAME, EXCLUDE_DRAINING};
    let in_order = || {
        Fixture::running().deleting().but(|fixture| {
            fixture
                .machine
                .metadata
                .annotations
                .get_or_insert_default()
                .insert(CLONED_FROM_NAME.into(), "t".into());
            fixture
                .owner
                .as_mut()
                .unwrap()
                .status
                .as_mut()
                .unwrap()
                .node_ref = Some(from(json!({"name": "m"})));
        })
    };
    let early = || {
        in_order()
            .but(|fixture| fixture.machine.metadata.deletion_timestamp = Some(from(json!(ago(60)))))
    };
    assert_eq!(outcome(&early()), (Step::Wait, "DrainSkipped".to_owned()));
    let drained = early().but(|fixture| {
        fixture.owner.as_mut().unwrap().metadata.annotations =
            Some(from(json!({EXCLUDE_DRAINING: ""})));
    });
    let with_cluster = early().but(|fixture| {
        fixture.cluster.metadata.deletion_timestamp = Some(from(json!(ago(55))));
    });
    for fixture in [&in_order(), &drained, &with_cluster] {
        assert_eq!(fixture.plan().step, Step::BeginShutdown);
    }
}

#[rstest]
#[case::recorded(&["urn:system"], 2, false)]
#[case::not_declared(&[], 2, false)]
#[case::independent_in_place_of_a_declared_one(&[], 1, true)]
fn detaches_foreign_volume_before_deleting_the_vm(
    #[case] recorded: &[&str],
    #[case] sequence: u32,
    #[case] independent: bool,
) {
    let system = v1::Disk {
        volume_urn: "urn:system".into(),
        sequence: 1,
        ..Default::default()
    };
    let foreign = v1::Disk {
        volume_urn: "urn:claim".into(),
        sequence,
        independent,
        ..Default::default()
    };
    let stopped = Fixture::running()
        .vm(Stopped, "")
        .deleting()
        .but(|fixture| {
            fixture.record.volumes = recorded.iter().map(|urn| (*urn).to_owned()).collect();
        });
    let with_foreign = with_vm(stopped, |vm| vm.disks = vec![system, foreign.clone()]);
    assert_eq!(
        with_foreign.plan().step,
        Step::DetachVolume(Box::new(foreign))
    );
    let detached = with_vm(with_foreign, |vm| vm.disks.truncate(1));
    assert_eq!(
        detached.plan().step,
        Step::DeleteVm(vec!["urn:system".into()])
    );
}

#[test]
fn a_volume_that_the_stopped_vm_keeps_is_reported_and_holds_back_no_other() {
    let disk = |name: &str| v1::Disk {
        volume_urn: name.into(),
        name: name.into(),
        ..Default::default()
    };
    let after = |tried: &str, attached: &[&str]| {
        let stopped = Fixture::running().vm(Stopped, "").deleting();
        let fixture = stopped.but(|fixture| {
            fixture.record.volumes = vec!["system".into()];
            fixture.record.detaching = Some(tried.into());
        });
        let disks = attached.iter().map(|name| disk(name)).collect();
        with_vm(fixture, |vm| vm.disks = disks).plan()
    };
    let detach = |name| Step::DetachVolume(Box::new(disk(name)));
    assert_eq!(after("a", &["system", "a", "b"]).step, detach("b"));
    assert_eq!(after("b", &["system", "a", "b"]).step, detach("a"));
    let is_kept = |tried| format!("{:?}", after(tried, &["a"]).conditions).contains("VM is kept");
    assert!(is_kept("a") && !is_kept("b"));
}

#[test]
fn creates_no_vm_with_an_address_of_another_object() {
    let conflict = addresses::Conflict::Held {
        address: "10.0.0.7".into(),
        holder: "DCSMachine ns/other".into(),
    };
    let fixture = Fixture::placed().but(|fixture| fixture.conflict = Some(conflict));
    assert_eq!(outcome(&fixture), (Step::Wait, "IPConflict".to_owned()));
    let cured = fixture.but(|fixture| _ = fixture.pool.as_mut().unwrap().spec.pool.remove(0));
    assert_eq!(cured.plan().step, Step::ForgetEntry);
}

#[test]
fn names_settings_that_may_keep_a_node_from_joining() {
    let fixture = Fixture::running().started(900, Reading::Known("login:".into()));
    let conditions = fixture.plan().conditions;
    let booted = conditions
        .iter()
        .find(|condition| condition.type_ == condition_types::BOOTED)
        .unwrap();
    let doubt = "\npossible cause: dns in DCSIpHostnamePool p: it is not set, but \
                 the DCSCluster's controlPlaneLoadBalancer.host h";
    assert!(booted.message.contains(doubt), "{booted:?}");
}

fn with_gateway(fixture: Fixture) -> Fixture {
    fixture.but(|fixture| {
        fixture.pool.as_mut().unwrap().spec.pool[0].gateway = Some("10.0.0.1".into());
    })
}

#[test]
fn follows_correction_of_its_entry_until_the_vm_exists() {
    let step = with_gateway(Fixture::placed()).plan().step;
    assert!(
        matches!(&step, Step::RecordEntry(network) if network.gateway.is_some()),
        "{step:?}"
    );
    assert_eq!(
        with_gateway(Fixture::created().vm(Stopped, "m.iso"))
            .plan()
            .step,
        Step::PowerOn
    );
}

#[rstest]
#[case::unchanged(Fixture::running(), None)]
#[case::changed(with_gateway(Fixture::running()), Some("EntryChanged"))]
#[case::removed(
    Fixture::running().but(|fixture| fixture.pool.as_mut().unwrap().spec.pool.clear()),
    Some("EntryRemoved")
)]
#[case::other_address(with_vm(Fixture::running(), |vm| {
    vm.nics = vec![v1::Nic { addresses: vec!["10.0.0.9".into()], ..Default::default() }];
}), Some("AddressDiffers"))]
fn reports_difference_between_vm_and_entry(
    #[case] mut fixture: Fixture,
    #[case] expected: Option<&str>,
) {
    fixture.owner.as_mut().unwrap().status = Some(from(json!({"nodeRef": {"name": "m"}})));
    let conditions = fixture.plan().conditions;
    let reported = conditions
        .iter()
        .find(|condition| condition.type_ == condition_types::NETWORK);
    assert_eq!(
        reported.map(|condition| condition.reason.as_str()),
        expected
    );
}
