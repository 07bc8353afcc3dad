use cluster_api::conditions::{ConditionUpdate, update_conditions};
use jiff::ToSpan;

use operations::restore::WarningReason;

use super::*;
use crate::{
    controlplane::decide::tests::settled,
    replacement::control_plane::{Vm, VmState},
    workload::EtcdState,
};

fn unreachable(count: usize) -> Facts {
    Facts {
        etcd: EtcdState::Unknown("timeout".to_owned()),
        nodes: Err("timeout".to_owned()),
        ..settled(count)
    }
}

/// A repair of `m1` to `m<count>`, of which the first answer with logs of these terms and indexes.
fn repair(count: u64, logs: &[(u64, u64)]) -> RestoreFacts {
    let probe = |id: u64| match logs.get(usize::try_from(id).unwrap() - 1) {
        Some(&(term, index)) => {
            let address = [192, 0, 2, 1].into();
            let log = Some(LogPosition { term, index });
            Probe::Member(ProbedMember {
                address,
                id,
                voters: (1..=count).collect(),
                log,
            })
        }
        None => Probe::Silent,
    };
    RestoreFacts {
        probes: (1..=count)
            .map(|id| (format!("m{id}"), probe(id)))
            .collect(),
        ..RestoreFacts::default()
    }
}

fn from_snapshot(kubernetes: &str) -> RestoreFacts {
    let ready = update_conditions(
        &[],
        vec![ConditionUpdate::new_true("SnapshotReady", "Ready")],
        None,
        Timestamp::now(),
    );
    RestoreFacts {
        spec: EtcdRestoreSpec {
            snapshot: Some("s".to_owned()),
            ..EtcdRestoreSpec::default()
        },
        source: Some(Source {
            kubernetes: kubernetes.to_owned(),
            ..Source::default()
        }),
        source_state: ready.into_iter().next(),
        version: Some((1, 36)),
        ..RestoreFacts::default()
    }
}

/// Shows the plan, and copies its ID to the spec.
fn confirmed(facts: &Facts, mut restore: RestoreFacts) -> RestoreFacts {
    restore.shown = next(facts, &restore).plan;
    restore.spec.confirm = restore.shown.as_ref().map(|plan| plan.id.clone());
    restore
}

fn started(facts: &Facts, restore: RestoreFacts) -> RestoreFacts {
    let restore = confirmed(facts, restore);
    let Some(Step::Record(progress)) = next(facts, &restore).step else {
        panic!("it does not start")
    };
    RestoreFacts {
        progress: Some(progress),
        ..restore
    }
}

#[track_caller]
fn assert_waits(facts: &Facts, restore: &RestoreFacts, text: &str) {
    let decision = next(facts, restore);
    assert!(
        decision.step.is_none() && decision.message.contains(text),
        "{decision:?}"
    );
}

#[test]
fn repairs_from_the_newest_log_and_keeps_all_survivors() {
    let plan = next(&unreachable(5), &repair(5, &[(2, 90), (3, 80)]))
        .plan
        .unwrap();
    assert_eq!(
        (plan.survivor.unwrap(), plan.delete),
        (
            "m2".to_owned(),
            ["m3", "m4", "m5"].map(String::from).to_vec()
        )
    );
}

/// `kubectl basalt restore` gives up at `Blocked`.
#[test]
fn an_unclear_answer_blocks_a_repair_only_if_it_lasts() {
    let facts = unreachable(3);
    let led = ProbedMember {
        log: None,
        ..repair(3, &[(1, 1)]).probes["m1"].voter().unwrap().clone()
    };
    let reset = Probe::Unusable("connection reset".to_owned());
    for probe in [reset, Probe::Member(led)] {
        assert!(probe.is_unclear());
        let reason = |restore_age: i64, problem_age: i64| {
            let mut restore = RestoreFacts {
                created: facts.now - restore_age.seconds(),
                unclear_since: [("m1".to_owned(), facts.now - problem_age.seconds())].into(),
                ..repair(3, &[])
            };
            restore.probes.insert("m1".to_owned(), probe.clone());
            next(&facts, &restore).reason
        };
        assert_eq!(reason(0, 0), Reason::InProgress);
        assert_eq!(reason(600, 119), Reason::InProgress);
        assert_eq!(reason(0, 600), Reason::InProgress);
        assert_eq!(reason(600, 120), Reason::Blocked);
    }
}

#[test]
fn names_what_prevents_a_repair() {
    let facts = unreachable(3);
    let with = |name: &str, probe| {
        let mut restore = repair(3, &[(1, 1)]);
        restore.probes.insert(name.to_owned(), probe);
        restore
    };
    assert_waits(&settled(3), &RestoreFacts::default(), "nothing to repair");
    assert_waits(&facts, &repair(3, &[(1, 1), (1, 1)]), "nothing to repair");
    assert_waits(&facts, &repair(3, &[]), "No member of etcd answers");
    assert_waits(
        &facts,
        &with("m2", Probe::Unusable("port closed".to_owned())),
        "port closed",
    );
    assert_waits(&facts, &with("m2", Probe::NoAddress), "reports no address");
    assert_waits(
        &facts,
        &with("m2", Probe::OnlyKubelet(facts.now - 9.minutes())),
        "for a restart",
    );
    assert_waits(
        &facts,
        &with("m2", Probe::OnlyKubelet(facts.now - 10.minutes())),
        "spec.confirm",
    );
    let led = ProbedMember {
        log: None,
        ..repair(3, &[(1, 1)]).probes["m1"].voter().unwrap().clone()
    };
    assert_waits(&facts, &with("m1", Probe::Member(led)), "has a leader");
    assert_waits(
        &facts,
        &RestoreFacts {
            retained: vec!["m3".to_owned()],
            ..repair(3, &[(1, 1)])
        },
        "is retained",
    );
    assert_waits(
        &facts,
        &RestoreFacts {
            running: Some((Operation::Restore, "other".to_owned())),
            ..repair(3, &[(1, 1)])
        },
        "other runs",
    );
    assert_waits(
        &Facts {
            etcd: EtcdState::External,
            ..facts
        },
        &RestoreFacts::default(),
        "external etcd",
    );
}

#[test]
fn aborts_a_confirmed_repair_if_the_quorum_has_returned() {
    let restore = RestoreFacts {
        probes: BTreeMap::new(),
        ..confirmed(&unreachable(3), repair(3, &[(1, 1)]))
    };
    assert_eq!(next(&settled(3), &restore).phase, Phase::Aborted);
}

#[test]
fn accepts_snapshots_of_the_same_minor_version_or_the_one_before() {
    for (version, is_accepted) in [
        ("v1.34.9", false),
        ("v1.35.0", true),
        ("v1.36.8", true),
        ("v1.37.0", false),
    ] {
        assert_eq!(
            next(&settled(3), &from_snapshot(version)).plan.is_some(),
            is_accepted,
            "{version}"
        );
    }
}

#[test]
fn confirmation_holds_only_for_its_object_and_while_its_plan_lasts() {
    let facts = settled(3);
    let later = Facts {
        now: settled(3).now + 1.hour(),
        ..settled(3)
    };
    let restore = confirmed(&facts, from_snapshot("v1.36.8"));
    assert_eq!(next(&later, &restore).phase, Phase::Preparing);
    assert_waits(
        &facts,
        &RestoreFacts {
            uid: "copy".to_owned(),
            ..restore.clone()
        },
        "not the ID",
    );
    assert_waits(&settled(5), &restore, "not the ID");
    // The plan changes, and is equal again later.
    let changed = RestoreFacts {
        shown: next(&unreachable(3), &restore).plan,
        ..restore
    };
    assert_waits(&later, &changed, "not the ID");
}

#[test]
fn stands_in_only_after_the_lost_vms_are_deleted_or_off() {
    let mut facts = unreachable(3);
    let mut restore = started(&facts, repair(3, &[(1, 1)]));
    assert_eq!(
        next(&facts, &restore).step,
        Some(Step::Fence(vec!["m2".to_owned(), "m3".to_owned()]))
    );
    facts.machines.pop();
    facts.machines[1].deleting = Some(facts.now);
    assert_eq!(
        next(&facts, &restore).step,
        Some(Step::Fence(vec!["m2".to_owned()]))
    );
    facts.machines[1].annotations = [(
        cluster_api::labels::EXCLUDE_DRAINING.to_owned(),
        String::new(),
    )]
    .into();
    assert_waits(&facts, &restore, "Waiting for the deletion of m2");
    restore.spec.assume_off.push("m2".to_owned());
    assert_eq!(next(&facts, &restore).phase, Phase::Repairing);
    restore
        .probes
        .insert("m2".to_owned(), Probe::OnlyKubelet(facts.now));
    assert_waits(&facts, &restore, "m2 still answers");
    assert_waits(&unreachable(4), &restore, "m4 is not part of the plan");
}

#[test]
fn deletes_the_new_machine_of_a_deleted_restore_only_before_it_may_have_data() {
    let mut restore = RestoreFacts {
        is_deleted: true,
        ..started(&settled(1), from_snapshot("v1.36.8"))
    };
    for (phase, step) in [
        (Phase::Fencing, Step::Fence(vec!["m2".to_owned()])),
        (Phase::Loading, Step::Release),
    ] {
        restore.progress = restore.progress.map(|progress| Progress {
            phase,
            machine: Some("m2".to_owned()),
            ..progress
        });
        assert_eq!(next(&settled(2), &restore).step, Some(step));
    }
}

#[test]
fn names_the_wait_of_a_new_machine_whose_node_has_not_joined() {
    let mut facts = unreachable(2);
    let mut restore = started(&settled(1), from_snapshot("v1.36.8"));
    let update = ConditionUpdate::new(
        "InfrastructureReady",
        false,
        "NotReady",
        "the node has not joined",
    );
    facts.machines[1].conditions = update_conditions(&[], vec![update], None, facts.now);
    for (phase, receiver) in [
        (Phase::Preparing, Some("silent".to_owned())),
        (Phase::Loading, None),
    ] {
        restore.progress = restore.progress.map(|progress| Progress {
            phase,
            machine: Some("m2".to_owned()),
            ..progress
        });
        restore.receiver = receiver;
        for (status, shown) in [
            ("Unknown", "of the add-on. If it has failed"),
            ("False", "of the add-on"),
        ] {
            let state = restore.source_state.as_mut().unwrap();
            state.status = status.to_owned();
            state.message = "message of the add-on".to_owned();
            assert_waits(&facts, &restore, shown);
        }
    }
}

/// A rollback of `count` healthy Machines in a phase. The Machine after them has answered as the
/// receiver.
fn rollback(count: usize, phase: Phase) -> (Facts, RestoreFacts) {
    let mut restore = started(&settled(count), from_snapshot("v1.36.8"));
    let progress = restore.progress.as_mut().unwrap();
    progress.phase = phase;
    progress.machine = Some(format!("m{}", count + 1));
    (settled(count + 1), restore)
}

fn warnings_of(facts: &Facts, restore: &RestoreFacts) -> Vec<WarningReason> {
    next(facts, restore)
        .plan
        .unwrap()
        .warnings
        .iter()
        .map(|warning| warning.reason)
        .collect()
}

fn vm(name: &str, state: VmState) -> (String, Vm) {
    (
        name.to_owned(),
        Vm {
            state,
            ..Vm::default()
        },
    )
}

#[test]
fn refuses_a_cluster_that_manages_itself() {
    assert_waits(
        &settled(3),
        &RestoreFacts {
            manages_itself: true,
            ..from_snapshot("v1.36.8")
        },
        "manages itself",
    );
}

#[test]
fn deletes_nothing_until_the_data_is_at_hand_and_the_secrets_exist() {
    for phase in [Phase::Saving, Phase::Fencing] {
        let (facts, mut restore) = rollback(1, phase);
        restore.spec.skip_safety_snapshot = Some(true);
        restore.source.as_mut().unwrap().keys = Some(Vec::new());
        assert_waits(&facts, &restore, "");
        restore.source.as_mut().unwrap().ready_in = Some(facts.now);
        assert!(next(&facts, &restore).step.is_some());
        if phase == Phase::Saving {
            restore.prerequisites.missing = Some("Secret c-sa".to_owned());
            assert_waits(&facts, &restore, "Secret c-sa");
        }
    }
}

#[test]
fn saves_a_healthy_etcd_without_its_api_server_and_advises_a_repair_otherwise() {
    for (logs, has_quorum) in [(&[(1, 1), (1, 1)][..], true), (&[(1, 1)], false)] {
        let restore = RestoreFacts {
            probes: repair(3, logs).probes,
            ..from_snapshot("v1.36.8")
        };
        assert_eq!(
            next(&unreachable(3), &restore)
                .plan
                .unwrap()
                .safety_snapshot,
            has_quorum
        );
        assert_ne!(
            warnings_of(&unreachable(3), &restore).contains(&WarningReason::RepairKeepsNewerData),
            has_quorum
        );
    }
}

#[test]
fn warns_of_a_full_pool_and_frees_only_the_address_of_a_lost_vm() {
    let (mut facts, mut restore) = rollback(1, Phase::Preparing);
    restore.prerequisites.full_pool = Some("p".to_owned());
    let planning = RestoreFacts {
        progress: None,
        ..restore.clone()
    };
    assert_eq!(
        warnings_of(&settled(1), &planning),
        [
            WarningReason::NoFreeAddress,
            WarningReason::LoadBalancerNotChecked
        ]
    );
    facts.machines[1].provider_id.clear();
    restore.receiver = Some("new".to_owned());
    restore.prerequisites.vms = [
        vm("m1", VmState::Deleted),
        vm("m2", VmState::WithoutAddress),
    ]
    .into();
    assert_eq!(next(&facts, &restore).reason, Reason::Blocked);
    restore.probes.insert("m1".to_owned(), Probe::Silent);
    assert_eq!(
        next(&facts, &restore).step,
        Some(Step::Fence(vec!["m1".to_owned()]))
    );
}

#[test]
fn keeps_the_quorum_and_the_safety_snapshot_if_a_machine_is_deleted_early() {
    for (count, is_saved, is_fenced) in [(1, false, false), (1, true, true), (2, true, false)] {
        let (mut facts, mut restore) = rollback(count, Phase::Preparing);
        facts.machines[0].deleting = Some(facts.now);
        restore.source.as_mut().unwrap().safety_snapshot = is_saved.then(String::new);
        assert_eq!(
            matches!(next(&facts, &restore).step, Some(Step::Fence(_))),
            is_fenced,
            "{count} {is_saved}"
        );
    }
}

#[test]
fn names_the_webhook_that_refuses_the_new_machine() {
    let (mut facts, mut restore) = rollback(1, Phase::Finishing);
    facts.machines[1].node = None;
    restore.refusal = Some("failed calling webhook policy".to_owned());
    assert_waits(&facts, &restore, "failed calling webhook policy");
    assert_eq!(next(&facts, &restore).reason, Reason::Blocked);
}

fn replacing_a_worker() -> (Facts, RestoreFacts) {
    let (facts, mut restore) = rollback(1, Phase::Finishing);
    restore.progress.as_mut().unwrap().workers = Some(vec!["w".to_owned()]);
    restore.workers = vec![Worker {
        name: "w".into(),
        group: Some("md".into()),
        is_old: true,
        ..Worker::default()
    }];
    restore.groups = vec![Group {
        name: "md".into(),
        ..Group::default()
    }];
    (facts, restore)
}

#[test]
fn keeps_workers_that_core_would_not_replace_and_reports_them() {
    let (facts, mut restore) = replacing_a_worker();
    assert_eq!(
        next(&facts, &restore).step,
        Some(Step::DeleteWorker("w".to_owned()))
    );
    restore.groups[0].obstacle = Some("skew".to_owned());
    let Some(Step::Record(end)) = next(&facts, &restore).step else {
        panic!("it does not end")
    };
    assert!(
        end.phase == Phase::Completed
            && Decision::ended(&end).message.contains("workers w are kept")
    );
    assert!(
        warnings_of(
            &facts,
            &RestoreFacts {
                progress: None,
                ..restore
            }
        )
        .contains(&WarningReason::WorkersKept)
    );
}

#[test]
fn blames_no_worker_while_the_restored_cluster_does_not_answer() {
    let (mut facts, mut restore) = replacing_a_worker();
    facts.nodes = Err("timeout".to_owned());
    assert_waits(&facts, &restore, "the Nodes cannot be read");
    assert_eq!(next(&facts, &restore).reason, Reason::InProgress);

    restore.stall = Some("delete the new worker".to_owned());
    assert_waits(&facts, &restore, "to allow a repair");
    let decision = next(&facts, &restore);
    assert_eq!(decision.reason, Reason::Blocked);
    assert!(!decision.message.contains("delete the new worker"));
}

#[test]
fn repairs_while_a_survivor_is_being_deleted() {
    let mut facts = unreachable(4);
    facts.machines[0].deleting = Some(facts.now);
    let survivors = |logs| {
        started(&facts, repair(4, logs))
            .progress
            .unwrap()
            .survivors
            .into_values()
            .collect::<Vec<_>>()
    };
    assert_eq!(survivors(&[(1, 1), (1, 1)]), [2]);
    assert_eq!(survivors(&[(1, 2), (1, 1)]), [1, 2]);
    assert_waits(&facts, &repair(4, &[(1, 1)]), "is being deleted");
}

#[test]
fn warns_of_a_vm_that_may_bring_the_quorum_back() {
    for (state, expected) in [
        (VmState::PoweredOff, WarningReason::MachinePoweredOff),
        (VmState::Unknown, WarningReason::MachineStateUnknown),
    ] {
        let mut restore = repair(3, &[(1, 1)]);
        restore.prerequisites.vms = [vm("m2", state)].into();
        assert_eq!(warnings_of(&unreachable(3), &restore), [expected]);
    }
}

#[test]
fn an_unreadable_record_stops_its_restore_and_the_next() {
    let ready = confirmed(&settled(1), from_snapshot("v1.36.8"));
    let damaged = RestoreFacts {
        unreadable_record: Some(PROGRESS),
        ..ready.clone()
    };
    let decisions = decide(&settled(1), vec![damaged.clone(), ready]);
    assert!(
        decisions
            .iter()
            .all(|decision| decision.step.is_none() && decision.reason == Reason::Blocked)
    );
    assert_eq!(
        next(
            &settled(1),
            &RestoreFacts {
                is_deleted: true,
                ..damaged
            }
        )
        .step,
        Some(Step::Release)
    );
}
