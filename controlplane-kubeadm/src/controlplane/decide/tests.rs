mod deletion;
mod membership;
mod remediation;
mod rollout;
mod simulation;
mod succession;

use std::collections::BTreeMap;

use cluster_api::{conditions, labels};
use etcd::{EtcdClusterView, EtcdMember};
use jiff::{SignedDuration, Timestamp, ToSpan};
use proptest::{prelude::*, test_runner::RngSeed};

use super::{
    super::facts::{FullPool, MachineFact, NodeFact, RemediationLimits, Shutdown},
    *,
};
use crate::{
    api::names::{AWAITS_SUCCESSOR, CLEANUP_HOOK, REMEDIATION_FOR, machine},
    workload::EtcdState,
};

fn now() -> Timestamp {
    "2026-01-01T12:00:00Z".parse().unwrap()
}

fn set(machine: &mut MachineFact, type_: &str, holds: bool, reason: &str) {
    machine
        .conditions
        .retain(|condition| condition.type_ != type_);
    machine.conditions.extend(conditions::update_conditions(
        &[],
        vec![ConditionUpdate::new(type_, holds, reason, "")],
        None,
        now(),
    ));
}

/// A healthy Machine `m<index>` on Node `n<index>`, created an hour and `age` minutes ago.
fn healthy(index: usize, age: i64) -> MachineFact {
    let mut machine = MachineFact {
        name: format!("m{index}"),
        created: now() - (60 + age).minutes(),
        deleting: None,
        node: Some(format!("n{index}")),
        provider_id: format!("p{index}"),
        failure_domain: String::new(),
        annotations: BTreeMap::from([(CLEANUP_HOOK.to_owned(), String::new())]),
        conditions: Vec::new(),
        shutdown: Shutdown::Abrupt,
        has_ready_etcd_pod: true,
        has_ready_api_server: true,
        has_etcd_pod: true,
        has_served: true,
        rollout_reasons: Vec::new(),
        needs_replacement: false,
        is_ahead_in_rotation: false,
    };
    for type_ in machine::HEALTH {
        set(&mut machine, type_, true, "Running");
    }
    machine
}

fn member(index: usize) -> EtcdMember {
    let id = 0xf000_0000_0000_0000 + index as u64;
    let name = format!("n{index}");
    let version = "3.5.21".to_owned();
    EtcdMember {
        id,
        name,
        learner: false,
        alarms: Vec::new(),
        version,
    }
}

fn node(index: usize, age: i64) -> NodeFact {
    NodeFact {
        name: format!("n{index}"),
        provider_id: format!("p{index}"),
        created: now() - age.minutes(),
    }
}

/// A control plane with `count` healthy Machines and nothing to do. The first Machine's etcd member
/// is the leader.
pub(in crate::controlplane) fn settled(count: usize) -> Facts {
    let members: Vec<_> = (1..=count).map(member).collect();
    Facts {
        now: now(),
        replicas: count,
        max_surge: 1,
        updates_in_place: false,
        local_kubelet_mode: true,
        etcd_target: super::super::facts::EtcdTarget::default(),
        initialized: true,
        has_served: count > 0,
        is_core_connected: false,
        certificates_available: true,
        are_revisions_known: true,
        pending_version: None,
        failure_domains: Vec::new(),
        machines: (1..=count)
            .map(|index| healthy(index, 10 - index as i64))
            .collect(),
        etcd: EtcdState::Known(EtcdClusterView {
            leader: members.first().map_or(0, |member| member.id),
            members,
            ..EtcdClusterView::default()
        }),
        nodes: Ok((1..=count).map(|index| node(index, 50)).collect()),
        remediation: None,
        remediation_limits: RemediationLimits {
            limit: None,
            period: SignedDuration::ZERO,
            min_healthy: SignedDuration::from_hours(1),
        },
        assumed_off: Vec::new(),
        running: Vec::new(),
        receiver: None,
        successor_obstacle: None,
        full_pool: None,
        tie_breaker: 0,
    }
}

fn view(facts: &mut Facts) -> &mut EtcdClusterView {
    match &mut facts.etcd {
        EtcdState::Known(view) => view,
        _ => panic!("etcd is known here"),
    }
}

fn deleting(facts: &mut Facts, index: usize) {
    let machine = &mut facts.machines[index];
    machine.deleting = Some(now() - 1.minutes());
    set(machine, "Deleting", true, "WaitingForPreTerminateHook");
    set(machine, machine::ETCD_MEMBER, false, "Deleting");
    for type_ in &machine::HEALTH[..4] {
        set(machine, type_, false, "Deleting");
    }
}

fn blocked(facts: &Facts) -> PreflightCheckResults {
    match next(facts).next {
        Err(Wait::Preflight(blocked)) => blocked,
        other => panic!("expected preflight checks to block, got {other:?}"),
    }
}

#[test]
fn changes_no_machine_when_the_spec_is_met() {
    assert_eq!(next(&settled(3)).next, Ok(Step::Maintain));
}

#[test]
fn initializes_the_cluster_with_the_first_machine() {
    let facts = Facts {
        replicas: 3,
        initialized: false,
        failure_domains: vec!["a".to_owned()],
        ..settled(0)
    };
    let create = Step::Create {
        init: true,
        failure_domain: "a".to_owned(),
        rollout: false,
    };
    assert_eq!(next(&facts).next, Ok(create));
}

#[test]
fn waits_for_certificates_before_the_first_machine() {
    let facts = Facts {
        replicas: 3,
        certificates_available: false,
        ..settled(0)
    };
    assert!(blocked(&facts).certificates_missing);
}

#[test]
fn replaces_an_uninitialized_first_machine_after_a_spec_change() {
    let mut facts = Facts {
        replicas: 3,
        initialized: false,
        etcd: EtcdState::Unknown("not initialized".to_owned()),
        ..settled(1)
    };
    let first = &mut facts.machines[0];
    first.node = None;
    first.has_served = false;
    first.rollout_reasons = vec!["version".to_owned()];
    first.conditions.clear();
    let delete = Step::Delete {
        machine: first.name.clone(),
        rollout: false,
    };
    assert_eq!(next(&facts).next, Ok(delete));

    // A Machine that may hold the cluster's state is kept while the workload cluster is
    // unreachable.
    let mut served = facts.clone();
    served.machines[0].has_served = true;
    let mut registered = facts.clone();
    registered.machines[0].node = Some("n1".to_owned());
    let initialized = Facts {
        initialized: true,
        ..facts.clone()
    };
    let changing = Facts {
        pending_version: Some("v1.36.3".to_owned()),
        ..facts.clone()
    };
    for facts in [served, registered, initialized, changing] {
        assert!(blocked(&facts).is_blocked());
    }
    facts.machines[0].rollout_reasons.clear();
    assert!(
        blocked(&facts).is_blocked(),
        "a machine that boots is given its time"
    );
}

#[test]
fn adds_the_second_machine_after_the_first_is_healthy() {
    let mut facts = Facts {
        replicas: 3,
        initialized: false,
        etcd: EtcdState::Unknown("not initialized".to_owned()),
        ..settled(1)
    };
    facts.machines[0].node = None;
    facts.machines[0].conditions.clear();
    let blocked = blocked(&facts);
    assert!(blocked.components_unhealthy && blocked.etcd_unhealthy);
    let healthy = Facts {
        replicas: 3,
        ..settled(1)
    };
    assert_eq!(
        next(&healthy).next,
        Ok(Step::Create {
            init: false,
            failure_domain: String::new(),
            rollout: false
        })
    );
}

#[test]
fn blocks_scale_up_on_missing_certificates_pending_versions_and_learners() {
    let mut facts = Facts {
        replicas: 5,
        ..settled(3)
    };
    facts.certificates_available = false;
    assert!(blocked(&facts).certificates_missing);
    facts.pending_version = Some("v1.35.0".to_owned());
    assert_eq!(
        blocked(&facts).lines(),
        ["* waiting for a version upgrade to v1.35.0 to be propagated"]
    );
    let mut joining = Facts {
        replicas: 5,
        ..settled(3)
    };
    view(&mut joining).members[2].learner = true;
    set(
        &mut joining.machines[2],
        machine::ETCD_MEMBER,
        false,
        "NotHealthy",
    );
    assert!(blocked(&joining).etcd_unhealthy);
}

#[test]
fn scales_down_the_oldest_machine_and_transfers_leadership_to_the_newest_after_the_drain() {
    let mut facts = Facts {
        replicas: 1,
        ..settled(3)
    };
    let transferees = vec![
        Transferee {
            id: member(3).id,
            node: "n3".to_owned(),
        },
        Transferee {
            id: member(2).id,
            node: "n2".to_owned(),
        },
    ];
    let delete = Step::Delete {
        machine: "m1".to_owned(),
        rollout: false,
    };
    assert_eq!(next(&facts).next, Ok(delete));
    deleting(&mut facts, 0);
    let Ok(Step::RemovePreTerminateHook {
        removal: Some(removal),
        ..
    }) = next(&facts).next
    else {
        panic!()
    };
    assert_eq!(removal.transferees, transferees);
}

#[test]
fn scales_down_the_machine_with_the_delete_annotation() {
    let mut facts = Facts {
        replicas: 1,
        ..settled(3)
    };
    facts.machines[1]
        .annotations
        .insert(labels::DELETE_MACHINE.to_owned(), String::new());
    assert!(matches!(next(&facts).next, Ok(Step::Delete { machine, .. }) if machine == "m2"));
}

#[test]
fn scales_down_the_failure_domain_with_the_most_machines() {
    let mut facts = Facts {
        replicas: 1,
        failure_domains: vec!["a".to_owned(), "b".to_owned()],
        ..settled(3)
    };
    for (machine, domain) in facts.machines.iter_mut().zip(["a", "b", "b"]) {
        machine.failure_domain = domain.to_owned();
    }
    assert!(matches!(next(&facts).next, Ok(Step::Delete { machine, .. }) if machine == "m2"));
}

#[test]
fn deletes_an_unhealthy_machine_before_one_that_quorum_needs() {
    let mut facts = settled(3);
    deleting(&mut facts, 1);
    unhealthy(&mut facts.machines[0]);
    facts.machines[0].has_ready_etcd_pod = false;
    set(
        &mut facts.machines[0],
        machine::ETCD_MEMBER,
        false,
        "NotHealthy",
    );
    assert!(
        matches!(next(&facts).next, Ok(Step::Remediate { record, .. }) if record.machine == "m1")
    );
    // Its deletion began later than the other's, but it is the one that can proceed.
    let other = facts.machines[1].deleting;
    deleting(&mut facts, 0);
    facts.machines[0].deleting = other.map(|time| time + 1.seconds());
    view(&mut facts).leader = member(3).id;
    assert!(matches!(
        next(&facts).next,
        Ok(Step::RemovePreTerminateHook { machine, removal: Some(_) }) if machine == "m1"
    ));
}

/// A Machine was to be replaced, and matches the spec again while its replacement joins.
#[test]
fn waits_for_a_join_in_progress_when_a_rollout_is_reverted() {
    let mut facts = Facts {
        replicas: 1,
        ..settled(2)
    };
    facts.machines[1]
        .rollout_reasons
        .push("Version v1.35.0, v1.34.5 required".to_owned());
    facts.machines[1].created = now() - 1.minutes();
    facts.nodes = Ok(vec![node(1, 50), node(2, 1)]);
    let joined = facts.clone();
    view(&mut facts).members[1].learner = true;
    set(
        &mut facts.machines[1],
        machine::ETCD_MEMBER,
        false,
        "NotHealthy",
    );
    assert_eq!(next(&facts).next, Err(Wait::Join("m2".to_owned())));
    view(&mut facts).members.pop();
    facts.machines[1].node = None;
    assert_eq!(
        next(&facts).next,
        Err(Wait::Join("m2".to_owned())),
        "it may begin at any moment"
    );
    facts.machines[1].created = now() - 30.minutes();
    assert!(
        matches!(next(&facts).next, Ok(Step::Delete { machine, .. }) if machine == "m2"),
        "it failed"
    );
    assert!(matches!(next(&joined).next, Ok(Step::Delete { machine, .. }) if machine == "m2"));
}

#[test]
fn changes_no_machine_of_an_unreachable_cluster() {
    let mut one_of_two = settled(2);
    deleting(&mut one_of_two, 0);
    for facts in [
        settled(1),
        one_of_two,
        Facts {
            replicas: 3,
            ..settled(1)
        },
        settled(0),
    ] {
        assert_eq!(
            next_while_unreachable(&facts, "timeout").next,
            Err(Wait::Unreachable("timeout".to_owned()))
        );
    }
}

/// For example, the user deletes the only Machine after its host was lost.
#[test]
fn never_initializes_a_cluster_that_has_served() {
    // A move drops the status, which shows that the cluster is initialized.
    for initialized in [true, false] {
        let facts = Facts {
            replicas: 3,
            has_served: true,
            initialized,
            ..settled(0)
        };
        assert!(next(&facts).blocked().data_lost);
        assert!(
            next_while_unreachable(&facts, "timeout")
                .blocked()
                .data_lost
        );
        assert!(
            !next(&Facts {
                etcd: EtcdState::External,
                ..facts
            })
            .blocked()
            .data_lost,
            "its data remains"
        );
    }
}

#[test]
fn does_not_count_a_machine_that_became_a_node_during_its_deletion() {
    let mut facts = settled(1);
    facts.machines[0].has_served = false;
    assert!(facts.has_serving_machine());
    deleting(&mut facts, 0);
    assert!(!facts.has_serving_machine());
    facts.machines[0].has_served = true;
    assert!(facts.has_serving_machine());
}

#[test]
fn initializes_again_if_the_first_machine_never_became_a_node() {
    let facts = Facts {
        replicas: 1,
        ..settled(0)
    };
    assert!(matches!(
        next_while_unreachable(&facts, "timeout").next,
        Ok(Step::Create { init: true, .. })
    ));
}

#[test]
fn keeps_an_orphaned_member_that_may_be_joining() {
    let mut facts = settled(3);
    // The Node of the third Machine has registered, but its learner has not started yet.
    view(&mut facts).members[2] = EtcdMember {
        name: String::new(),
        learner: true,
        ..member(3)
    };
    facts.nodes.as_mut().unwrap()[2].created = now() - 2.minutes();
    set(
        &mut facts.machines[2],
        machine::ETCD_MEMBER,
        false,
        "NotHealthy",
    );
    assert_eq!(
        next(&facts).next,
        Ok(Step::Maintain),
        "a join may take that long"
    );
    facts.machines[2].node = None;
    assert!(
        !matches!(next(&facts).next, Ok(Step::RemoveOrphanedMember { .. })),
        "its machine is being provisioned"
    );
    facts.machines[2].node = Some("n3".to_owned());
    facts.nodes.as_mut().unwrap()[2].created = now() - 30.minutes();
    assert_eq!(
        next(&facts).next,
        Ok(Step::RemoveOrphanedMember {
            id: member(3).id,
            name: String::new()
        })
    );
}

#[test]
fn removes_an_orphaned_member_unless_quorum_needs_it() {
    let mut facts = settled(3);
    view(&mut facts).members.push(member(9));
    assert_eq!(
        next(&facts).next,
        Ok(Step::RemoveOrphanedMember {
            id: member(9).id,
            name: "n9".to_owned()
        })
    );
    set(
        &mut facts.machines[1],
        machine::ETCD_MEMBER,
        false,
        "NotHealthy",
    );
    set(
        &mut facts.machines[2],
        machine::ETCD_MEMBER,
        false,
        "NotHealthy",
    );
    assert_eq!(
        next(&facts).next,
        Err(Wait::OrphanedMember("n9".to_owned()))
    );
}

#[test]
fn rolls_out_within_max_surge() {
    let mut facts = settled(3);
    facts.machines.iter_mut().for_each(|machine| {
        machine
            .rollout_reasons
            .push("Version v1.34.0, v1.35.0 required".to_owned());
    });
    assert_eq!(
        next(&facts).next,
        Ok(Step::Create {
            init: false,
            failure_domain: String::new(),
            rollout: true
        })
    );
    let mut surged = Facts {
        replicas: 3,
        ..settled(4)
    };
    surged.machines[1]
        .rollout_reasons
        .push("KubeadmConfig is not up-to-date".to_owned());
    assert!(matches!(
        next(&surged).next,
        Ok(Step::Delete { machine, rollout: true, .. }) if machine == "m2"
    ));
    facts.max_surge = 0;
    // The oldest leads etcd.
    assert!(matches!(
        next(&facts).next,
        Ok(Step::Delete { machine, rollout: true, .. }) if machine == "m2"
    ));
}

fn unhealthy(machine: &mut MachineFact) {
    set(machine, machine::HEALTH_CHECK, false, "NodeStartupTimeout");
    set(
        machine,
        machine::OWNER_REMEDIATED,
        false,
        "WaitingForRemediation",
    );
}

#[test]
fn initializes_again_only_after_core_has_disconnected() {
    let mut facts = Facts {
        replicas: 1,
        is_core_connected: true,
        ..settled(0)
    };
    assert!(blocked(&facts).earlier_connection);
    facts.is_core_connected = false;
    assert!(matches!(
        next(&facts).next,
        Ok(Step::Create { init: true, .. })
    ));
}
