//! Tests rollouts that are blocked by a mistake in the spec, by an etcd version that cannot be
//! upgraded, or by a join in progress.

use kubeadm::api::spec::{Etcd as EtcdConfiguration, LocalEtcd};
use rstest::rstest;

use super::{
    super::super::desired_state::{DesiredState, tests::sample_desired_state},
    *,
};

/// Healthy outdated Machines and a last one that never became a Node, because it was created from a
/// broken spec that was corrected since.
fn corrected_mistake(healthy: usize, age: i64) -> Facts {
    let mut facts = Facts {
        replicas: 3,
        ..settled(healthy + 1)
    };
    facts.machines.iter_mut().for_each(|machine| {
        machine
            .rollout_reasons
            .push("KubeadmConfig is not up-to-date".to_owned());
    });
    let failed = &mut facts.machines[healthy];
    failed.node = None;
    failed.has_served = false;
    failed.created = now() - age.minutes();
    failed.conditions.clear();
    view(&mut facts).members.pop();
    facts
}

#[rstest]
#[case::max_surge_1(3, 1)]
#[case::max_surge_0(2, 0)]
#[case::while_the_control_plane_grows(1, 1)]
fn removes_an_outdated_machine_that_never_became_a_node_first(
    #[case] healthy: usize,
    #[case] max_surge: usize,
) {
    let facts = Facts {
        max_surge,
        ..corrected_mistake(healthy, 11)
    };
    let name = format!("m{}", healthy + 1);
    assert_eq!(
        next(&facts).next,
        Ok(Step::Delete {
            machine: name,
            rollout: true
        })
    );
    let young = Facts {
        max_surge,
        ..corrected_mistake(healthy, 9)
    };
    assert!(blocked(&young).is_blocked(), "it may still become one");
}

#[test]
fn lets_an_api_server_leave_before_its_member_is_removed() {
    let mut facts = settled(3);
    let ago = |seconds: i64| now() - seconds.seconds();
    deleting(&mut facts, 0);
    let mut step = |shutdown| {
        facts.machines[0].shutdown = shutdown;
        next(&facts).next
    };
    assert!(matches!(
        step(Shutdown::Possible),
        Ok(Step::StopApiServer {
            leadership_transfer: Some(_),
            ..
        })
    ));
    assert_eq!(
        step(Shutdown::EndsAt(ago(-7))),
        Err(Wait::Leaving(Duration::from_secs(7)))
    );
    for shutdown in [
        Shutdown::Abrupt,
        Shutdown::EndsAt(ago(0)),
        Shutdown::EndsAt(ago(-3600)),
    ] {
        assert!(matches!(
            step(shutdown),
            Ok(Step::RemovePreTerminateHook {
                removal: Some(_),
                ..
            })
        ));
    }
}

#[test]
fn removes_machines_that_never_became_nodes_one_after_the_other() {
    let mut facts = corrected_mistake(3, 11);
    let node = None;
    let conditions = Vec::new();
    facts.machines[2] = MachineFact {
        node,
        conditions,
        has_served: false,
        ..facts.machines[2].clone()
    };
    view(&mut facts).members.pop();
    assert!(matches!(next(&facts).next, Ok(Step::Delete { machine, .. }) if machine == "m3"));
}

/// A mistake in the spec while the control plane scales up: the second Machine is a Node, but its
/// API server never starts.
#[test]
fn removes_an_outdated_machine_that_stays_broken_before_it_adds_one() {
    let broken = |count: usize, minutes: i64| {
        let mut facts = Facts {
            replicas: 3,
            ..settled(count)
        };
        facts.machines.iter_mut().for_each(|machine| {
            machine
                .rollout_reasons
                .push("KubeadmConfig is not up-to-date".to_owned());
        });
        let last = &mut facts.machines[count - 1];
        set(last, machine::API_SERVER, false, "Failed");
        last.conditions
            .iter_mut()
            .for_each(|condition| condition.last_transition_time.0 = now() - minutes.minutes());
        facts
    };
    assert!(matches!(
        next(&broken(2, 11)).next,
        Ok(Step::Delete { machine, rollout: true, .. }) if machine == "m2"
    ));
    assert!(
        blocked(&broken(2, 9)).components_unhealthy,
        "it may recover"
    );
    assert!(
        blocked(&broken(1, 11)).components_unhealthy,
        "the only machine stays"
    );
    for runs_etcd in [true, false] {
        let mut facts = broken(3, 11);
        set(&mut facts.machines[0], machine::API_SERVER, false, "Failed");
        facts.machines[0].has_ready_etcd_pod = runs_etcd;
        let checked = preflight::scale_down(&facts, &facts.machines[2]);
        assert_eq!(
            checked.components_unhealthy, !runs_etcd,
            "it stays if etcd may need it"
        );
    }
}

/// `clusterctl move` creates a Machine without the deletion that was in progress.
#[test]
fn continues_a_deletion_that_a_move_interrupted() {
    let mut facts = Facts {
        max_surge: 0,
        ..settled(3)
    };
    for machine in &mut facts.machines {
        machine.created = now() - 1.minutes();
        machine.conditions = Vec::new();
        machine
            .rollout_reasons
            .push("Version v1.35.0, v1.36.0 required".to_owned());
        for type_ in machine::HEALTH {
            set(machine, type_, machine.name != "m2", "Running");
        }
    }
    view(&mut facts).members.remove(1);
    facts.nodes = Ok((1..=3).map(|index| node(index, 2)).collect());
    let expected = Step::Delete {
        machine: "m2".to_owned(),
        rollout: true,
    };
    assert_eq!(next(&facts).next, Ok(expected));
}

/// After a move, neither `rollout.after` nor a status shows at once which Machine is outdated.
#[test]
fn scales_down_the_machine_with_the_oldest_node_after_a_move() {
    let mut facts = Facts {
        replicas: 1,
        ..settled(2)
    };
    for machine in &mut facts.machines {
        machine.created = now();
    }
    facts.nodes.as_mut().unwrap()[0].created = now() - 1.minutes();
    assert!(matches!(next(&facts).next, Ok(Step::Delete { machine, .. }) if machine == "m2"));
}

#[test]
fn keeps_the_only_machine_whose_node_is_not_known() {
    for initialized in [true, false] {
        let mut facts = Facts {
            initialized,
            ..settled(1)
        };
        facts.machines[0].node = None;
        facts.machines[0].rollout_reasons.push("Version".to_owned());
        assert!(blocked(&facts).is_blocked());
    }
}

#[test]
fn reports_the_machine_that_blocks_a_rollout() {
    let mut facts = corrected_mistake(3, 11);
    facts.machines[3].rollout_reasons.clear();
    let blocked = blocked(&facts);
    assert_eq!(blocked.failed_to_join, ["m4"]);
    assert!(
        blocked
            .lines()
            .iter()
            .any(|line| line.contains("Machine m4 did not become a Node"))
    );
}

#[test]
fn scales_down_a_broken_machine_before_a_healthy_one() {
    let mut facts = Facts {
        replicas: 1,
        ..settled(2)
    };
    set(&mut facts.machines[1], machine::API_SERVER, false, "Failed");
    assert!(matches!(next(&facts).next, Ok(Step::Delete { machine, .. }) if machine == "m2"));
    let mut facts = Facts {
        replicas: 1,
        ..corrected_mistake(1, 11)
    };
    facts
        .machines
        .iter_mut()
        .for_each(|machine| machine.rollout_reasons.clear());
    assert!(matches!(next(&facts).next, Ok(Step::Delete { machine, .. }) if machine == "m2"));
}

fn before_upgrade(versions: &[&str], target: (u64, u64)) -> Facts {
    let mut facts = settled(3);
    facts.etcd_target.minor = Some(target);
    facts
        .machines
        .iter_mut()
        .for_each(|machine| machine.rollout_reasons.push("Version".to_owned()));
    for (member, version) in view(&mut facts).members.iter_mut().zip(versions) {
        member.version = (*version).to_owned();
    }
    facts
}

#[test]
fn checks_the_step_to_etcd_3_7() {
    let refusal = |facts: &Facts| blocked(facts).etcd_upgrade_refusal.unwrap();
    assert!(refusal(&before_upgrade(&["3.5.26"; 3], (3, 7))).contains("the latest 3.6 release"));
    let mut facts = before_upgrade(&["3.6.17", "3.6.8", "3.6.17"], (3, 7));
    assert!(matches!(next(&facts).next, Ok(Step::Create { .. })));
    assert!(
        upgrade::etcd_upgrade_warning(&facts)
            .unwrap()
            .contains("3.6.11")
    );
    assert_eq!(
        upgrade::etcd_upgrade_warning(&before_upgrade(&["3.6.11"; 3], (3, 7))),
        None
    );
    facts.etcd_target.removed_flag = Some("experimental-a".to_owned());
    assert!(refusal(&facts).contains("experimental-a"));
}

#[rstest]
#[case::too_old(&["3.5.15", "3.5.15", "3.5.15"], true)]
#[case::one_is_too_old(&["3.5.21", "3.5.19", "3.5.21"], true)]
#[case::recent(&["3.5.20", "3.5.21", "3.5.26"], false)]
#[case::under_way(&["3.5.15", "3.5.15", "3.6.5"], false)]
#[case::not_known(&["", "", ""], false)]
fn refuses_etcd_3_6_while_a_member_is_older_than_3_5_20(
    #[case] versions: &[&str],
    #[case] is_refused: bool,
) {
    let mut facts = before_upgrade(versions, (3, 6));
    if !is_refused {
        assert!(matches!(next(&facts).next, Ok(Step::Create { .. })));
        return;
    }
    let cause = blocked(&facts).etcd_upgrade_refusal.unwrap();
    assert!(
        cause.contains("etcd.local.imageTag") && cause.contains("3.5.26"),
        "{cause}"
    );
    facts.etcd_target.minor = Some((3, 5));
    assert!(
        matches!(next(&facts).next, Ok(Step::Create { .. })),
        "new machines keep etcd 3.5"
    );
}

#[rstest]
#[case::kubernetes_1_33("v1.33.5", "", 5)]
#[case::kubernetes_1_34("v1.34.5-3", "", 6)]
#[case::kubernetes_1_37("v1.37.3", "", 7)]
#[case::release_3_5_kept("v1.34.5", "3.5.26-0", 5)]
#[case::release_3_6_chosen("v1.33.5", "v3.6.5", 6)]
fn finds_the_etcd_of_new_machines(#[case] version: &str, #[case] tag: &str, #[case] expected: u64) {
    let local = LocalEtcd {
        image_tag: tag.to_owned(),
        ..LocalEtcd::default()
    };
    let mut desired = DesiredState {
        version: version.to_owned(),
        ..sample_desired_state()
    };
    let cluster = desired.config.cluster_configuration.get_or_insert_default();
    cluster.etcd = Some(EtcdConfiguration {
        local: Some(local),
        external: None,
    });
    assert_eq!(upgrade::etcd_target(&desired).minor, Some((3, expected)));
}

/// The user deletes the second Machine while it is about to join a single voter.
#[test]
fn keeps_the_hook_of_a_deleted_machine_that_may_join_a_single_voter() {
    let mut facts = Facts {
        replicas: 1,
        ..settled(2)
    };
    deleting(&mut facts, 1);
    facts.machines[1].node = None;
    facts.machines[1].created = now() - 1.minutes();
    view(&mut facts).members.pop();
    assert_eq!(next(&facts).next, Err(Wait::Join("m2".to_owned())));
    let wait = next(&facts).next.unwrap_err();
    let message = wait.condition_message().unwrap().message;
    assert!(
        message.contains("up to 10 minutes") && message.contains("quorum"),
        "{message}"
    );
    facts.machines[1].created = now() - 11.minutes();
    assert_eq!(
        next(&facts).next,
        Ok(Step::RemovePreTerminateHook {
            machine: "m2".to_owned(),
            removal: None
        })
    );
}

/// Three outdated Machines, which an extension may update.
fn updatable() -> Facts {
    let mut facts = Facts {
        max_surge: 0,
        updates_in_place: true,
        ..settled(3)
    };
    facts
        .machines
        .iter_mut()
        .for_each(|machine| machine.rollout_reasons.push("Version".to_owned()));
    facts
}

#[rstest]
#[case::outdated(|_: &mut Facts| (), true)]
#[case::without_the_gate(|facts: &mut Facts| facts.updates_in_place = false, false)]
#[case::old_or_marked(|facts: &mut Facts| facts.machines[0].needs_replacement = true, false)]
#[case::unhealthy(
    |facts: &mut Facts| set(&mut facts.machines[0], machine::SCHEDULER, false, "Failed"),
    false
)]
#[case::rotating(|facts: &mut Facts| facts.running.push(Operation::Trust), false)]
#[case::one_too_many(|facts: &mut Facts| {
    facts.replicas = 2;
    facts.machines[1..].iter_mut().for_each(|machine| machine.rollout_reasons.clear());
}, false)]
fn updates_a_healthy_machine_in_place_of_its_deletion(
    #[case] change: fn(&mut Facts),
    #[case] is_updated: bool,
) {
    let mut facts = updatable();
    view(&mut facts).leader = member(3).id;
    change(&mut facts);
    match next(&facts).next {
        Ok(Step::UpdateOrDelete { machine, .. }) if is_updated => assert_eq!(machine, "m1"),
        Ok(Step::Delete { machine, .. }) if !is_updated => assert_eq!(machine, "m1"),
        other => panic!("{other:?}"),
    }
}

#[test]
fn completes_one_update_before_any_other_change() {
    use cluster_api::labels::{PENDING_HOOKS, UPDATE_IN_PROGRESS};
    let mut facts = updatable();
    facts.machines[2]
        .annotations
        .insert(UPDATE_IN_PROGRESS.to_owned(), String::new());
    assert_eq!(
        next(&facts).next,
        Ok(Step::UpdateOrDelete {
            machine: "m3".to_owned()
        })
    );
    facts.machines[2]
        .annotations
        .insert(PENDING_HOOKS.to_owned(), "Other,UpdateMachine".to_owned());
    for (replicas, updates_in_place) in [(3, true), (3, false), (5, true)] {
        assert_eq!(
            next(&Facts {
                replicas,
                updates_in_place,
                ..facts.clone()
            })
            .next,
            Err(Wait::Updating)
        );
    }
}

#[test]
fn keeps_the_leader_until_a_current_member_can_take_over() {
    let mut facts = Facts {
        updates_in_place: false,
        ..updatable()
    };
    assert_eq!(
        next(&facts).next,
        Ok(Step::Delete {
            machine: "m2".to_owned(),
            rollout: true
        })
    );
    facts.machines[1].rollout_reasons.clear();
    assert_eq!(
        next(&facts).next,
        Ok(Step::Delete {
            machine: "m1".to_owned(),
            rollout: true
        })
    );
}

#[test]
fn deletes_no_machine_whose_successor_could_not_start() {
    let successor_obstacle = Some("Secret c-sa is missing".to_owned());
    let mut facts = Facts {
        updates_in_place: false,
        successor_obstacle,
        ..updatable()
    };
    assert!(blocked(&facts).lines()[0].contains("Secret c-sa"));
    assert!(
        matches!(
            next(&Facts {
                replicas: 1,
                ..facts.clone()
            })
            .next,
            Ok(Step::Delete { .. })
        ),
        "it needs none"
    );
    unhealthy(&mut facts.machines[2]);
    let decision = next(&facts);
    assert!(
        decision.next.is_err()
            && decision.owner_remediated["m3"]
                .as_ref()
                .unwrap()
                .message
                .contains("Secret c-sa")
    );
}

#[test]
fn only_completes_a_deletion_while_a_restore_prepares() {
    let mut facts = Facts {
        running: vec![Operation::Restore],
        receiver: Some("new".to_owned()),
        ..updatable()
    };
    assert_eq!(next(&facts).next, Err(Wait::Restoring));
    deleting(&mut facts, 1);
    assert!(matches!(
        next(&facts).next,
        Ok(Step::RemovePreTerminateHook {
            removal: Some(_),
            ..
        })
    ));
    assert_eq!(
        next(&Facts {
            receiver: None,
            ..facts
        })
        .next,
        Err(Wait::Restoring)
    );
}

#[test]
fn asks_the_extension_before_it_adds_a_spare_machine_but_not_a_missing_one() {
    let mut facts = updatable();
    facts.max_surge = 1;
    assert_eq!(update_before_surge(&facts).as_deref(), Some("m2"));
    facts.replicas = 5;
    assert_eq!(update_before_surge(&facts), None);
}

#[rstest]
#[case::max_surge_1(3, 1)]
#[case::max_surge_0(2, 0)]
#[case::while_the_control_plane_grows(1, 1)]
fn deletes_an_outdated_machine_without_infrastructure_at_once(
    #[case] healthy: usize,
    #[case] max_surge: usize,
) {
    let mut facts = corrected_mistake(healthy, 1);
    facts.max_surge = max_surge;
    facts.machines[healthy].provider_id.clear();
    let machine = facts.machines[healthy].name.clone();
    assert_eq!(
        next(&facts).next,
        Ok(Step::Delete {
            machine,
            rollout: true
        })
    );
    view(&mut facts).members.push(member(9));
    assert!(next(&facts).next.is_err(), "it has begun to join");
}

#[rstest]
#[case::cancelled("CreationCancelled", None, false, true)]
#[case::without_boot_data("WaitingForBootstrapData", None, false, false)]
#[case::node_before_member("NotReady", Some("n2"), false, false)]
#[case::member_removed("NotReady", Some("n2"), true, true)]
fn releases_a_new_machine_beside_a_single_voter_only_if_it_cannot_join(
    #[case] reason: &str,
    #[case] name: Option<&str>,
    #[case] has_etcd_pod: bool,
    #[case] is_released: bool,
) {
    let mut facts = corrected_mistake(1, 1);
    facts.nodes = Ok(vec![node(1, 50), node(2, 0)]);
    deleting(&mut facts, 1);
    let leaving = &mut facts.machines[1];
    leaving.provider_id.clear();
    leaving.node = name.map(str::to_owned);
    leaving.has_etcd_pod = has_etcd_pod;
    set(leaving, machine::INFRASTRUCTURE, false, reason);
    let wait = (!is_released).then(|| Wait::Join("m2".to_owned()));
    assert_eq!(next(&facts).next.err(), wait);
}

#[test]
fn keeps_the_machine_that_an_interrupted_rotation_has_just_added() {
    let mut facts = corrected_mistake(3, 1);
    for machine in &mut facts.machines {
        machine.rollout_reasons.clear();
    }
    facts.machines[3].provider_id.clear();
    let deletion = Ok(Step::Delete {
        machine: "m4".to_owned(),
        rollout: false,
    });
    assert_eq!(next(&facts).next, deletion);
    facts.machines[3].is_ahead_in_rotation = true;
    assert!(matches!(next(&facts).next, Err(Wait::Preflight(_))));
    facts.now = now() + 11.minutes();
    assert_eq!(next(&facts).next, deletion);
}

#[test]
fn scales_down_after_a_move_when_the_revisions_of_credentials_are_known() {
    let mut facts = Facts {
        replicas: 3,
        are_revisions_known: false,
        ..settled(4)
    };
    for machine in &mut facts.machines {
        machine.created = now();
    }
    assert!(blocked(&facts).revisions_unknown);
    facts.now = now() + 11.minutes();
    assert!(matches!(next(&facts).next, Ok(Step::Delete { .. })));
}

#[rstest]
#[case::the_last_one([true, false, false], true)]
#[case::another_one_works([true, false, true], false)]
#[case::a_failed_one([false, false, true], false)]
fn keeps_the_machine_that_alone_serves_the_virtual_address(
    #[case] runs: [bool; 3],
    #[case] is_kept: bool,
) {
    let mut facts = settled(3);
    for (fact, runs) in facts.machines.iter_mut().zip(runs) {
        set(fact, machine::KEEPALIVED, runs, "Any");
    }
    let checked = preflight::scale_down(&facts, &facts.machines[0]);
    assert_eq!(checked.is_blocked(), is_kept);
    assert!(!preflight::scale_up(&facts).is_blocked());
}

#[test]
fn keeps_a_broken_machine_that_alone_serves_the_virtual_address() {
    let mut facts = settled(3);
    for fact in &mut facts.machines[..2] {
        set(fact, machine::SCHEDULER, false, "Failed");
        fact.rollout_reasons.push("Outdated".to_owned());
    }
    facts.now += 1.hours();
    assert!(!preflight::scale_down(&facts, &facts.machines[0]).is_blocked());
    set(&mut facts.machines[0], machine::KEEPALIVED, true, "Running");
    assert!(preflight::scale_down(&facts, &facts.machines[0]).is_blocked());
}
