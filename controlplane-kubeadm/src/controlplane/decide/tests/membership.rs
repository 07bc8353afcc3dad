//! Checks one decision from random states of the Machines and their etcd members.

use super::*;

/// Actual state of a Machine and its etcd member, from which the member list and the conditions are
/// derived.
#[derive(Clone, Debug)]
struct ActualState {
    has_machine: bool,
    has_node: bool,
    is_member: bool,
    named: bool,
    learner: bool,
    healthy: bool,
    deleting: bool,
    outdated: bool,
    unhealthy: bool,
    node_age: i64,
}

fn actual_state() -> impl Strategy<Value = ActualState> {
    let often = || prop::bool::weighted(0.85);
    let seldom = || prop::bool::weighted(0.15);
    let shape = (often(), often(), often(), often(), seldom(), often());
    (shape, (seldom(), seldom(), seldom(), 0..60_i64)).prop_map(|(shape, rest)| {
        let (has_machine, has_node, is_member, named, learner, healthy) = shape;
        let (deleting, outdated, unhealthy, node_age) = rest;
        // A member that never started cannot have been promoted.
        let learner = learner || !named;
        ActualState {
            has_machine,
            has_node,
            is_member,
            named,
            learner,
            healthy,
            deleting,
            outdated,
            unhealthy,
            node_age,
        }
    })
}

fn facts_of(states: &[ActualState], replicas: usize, max_surge: usize, leader: usize) -> Facts {
    let mut facts = Facts {
        replicas,
        max_surge,
        ..settled(0)
    };
    let mut members = Vec::new();
    let mut nodes = Vec::new();
    for (index, state) in states.iter().enumerate() {
        if state.is_member {
            let name = if state.named {
                format!("n{index}")
            } else {
                String::new()
            };
            members.push(EtcdMember {
                name,
                learner: state.learner,
                ..member(index)
            });
        }
        if !state.has_machine {
            continue;
        }
        let mut machine = healthy(index, index as i64);
        machine.has_ready_etcd_pod = state.healthy && state.has_node;
        machine.has_ready_api_server = machine.has_ready_etcd_pod;
        let is_healthy =
            state.healthy && state.is_member && state.named && !state.learner && !state.deleting;
        set(&mut machine, machine::ETCD_MEMBER, is_healthy, "Judged");
        if !state.healthy {
            set(&mut machine, machine::API_SERVER, false, "Failed");
        }
        if state.has_node {
            nodes.push(node(index, state.node_age));
        } else {
            machine.node = None;
            machine.conditions.clear();
        }
        if state.outdated {
            machine.rollout_reasons.push("Version".to_owned());
        }
        if state.unhealthy {
            unhealthy(&mut machine);
        }
        if state.deleting {
            machine.deleting = Some(now());
            set(&mut machine, "Deleting", true, "WaitingForPreTerminateHook");
        }
        facts.machines.push(machine);
    }
    let leader = members
        .get(leader % members.len().max(1))
        .map_or(0, |member| member.id);
    facts.etcd = EtcdState::Known(EtcdClusterView {
        members,
        leader,
        ..EtcdClusterView::default()
    });
    facts.nodes = Ok(nodes);
    facts
}

/// Returns the number of healthy voters and the quorum of etcd without the member `removed`.
fn after(states: &[ActualState], removed: Option<usize>) -> (usize, usize) {
    let left = states
        .iter()
        .enumerate()
        .filter(|(index, state)| state.is_member && Some(*index) != removed);
    let voters: Vec<_> = left
        .map(|(_, state)| state)
        .filter(|state| state.named && !state.learner)
        .collect();
    // A Machine that is being deleted still serves etcd. The health of a member without a Machine
    // or Node is unknown.
    let healthy = voters
        .iter()
        .filter(|state| state.healthy && state.has_machine && state.has_node)
        .count();
    (healthy, voters.len() / 2 + 1)
}

fn index_of(id: u64) -> usize {
    usize::try_from(id - member(0).id).unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 4000,
        rng_seed: RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    /// From any state of the cluster, a step that changes etcd's membership leaves a quorum of
    /// healthy voters, removes no member that may be joining, adds none while another joins, and
    /// removes at most one Machine at a time.
    #[test]
    fn membership_changes_keep_quorum(
        states in prop::collection::vec(actual_state(), 0..8),
        replicas in prop::sample::select(vec![1_usize, 3, 5]),
        max_surge in 0..2_usize,
        leader in 0..8_usize,
    ) {
        let facts = facts_of(&states, replicas, max_surge, leader);
        match next(&facts).next {
            Ok(Step::StopApiServer { .. }) => prop_assert!(false, "these API servers have no delay"),
            Ok(Step::UpdateOrDelete { .. }) => prop_assert!(false, "the feature gate is off"),
            Ok(Step::RemoveOrphanedMember { id, name }) => {
                let index = index_of(id);
                prop_assert!(
                    facts.machines.iter().all(|machine| machine.node.as_deref() != Some(name.as_str()))
                );
                if name.is_empty() {
                    // The member does not vote, so its removal cannot cost the quorum. But no
                    // Machine may be joining with it.
                    let remaining = |(_, state): &(usize, &ActualState)| state.has_machine && !state.deleting;
                    for (index, state) in states.iter().enumerate().filter(remaining) {
                        let named = states[index].is_member && states[index].named;
                        prop_assert!(state.has_node && (named || state.node_age >= 10));
                    }
                } else {
                    let (healthy, quorum) = after(&states, Some(index));
                    prop_assert!(healthy >= quorum, "{healthy} of {quorum}");
                }
            }
            Ok(Step::RemovePreTerminateHook { removal: Some(removal), .. }) => {
                let (healthy, quorum) = after(&states, Some(index_of(removal.id)));
                prop_assert!(healthy >= quorum, "{healthy} of {quorum}");
                prop_assert!(states.iter().enumerate().all(|(index, state)| {
                    !state.is_member || !state.learner || index == index_of(removal.id)
                }), "a member is joining");
                let can_lead = |id: u64| !states[index_of(id)].learner && id != removal.id;
                prop_assert!(removal.transferees.iter().all(|transferee| can_lead(transferee.id)));
            }
            Ok(Step::Create { init, .. }) => {
                prop_assert_eq!(init, facts.machines.is_empty());
                prop_assert!(facts.machines.iter().all(|machine| !machine.is_deleting()));
                prop_assert!(init || states.iter().all(|state| {
                    !state.is_member || !state.learner || !state.has_machine
                }), "a member is joining");
                prop_assert!(facts.machines.len() < replicas + max_surge);
            }
            Ok(Step::Delete { .. }) => {
                prop_assert!(facts.machines.iter().all(|machine| !machine.is_deleting()));
            }
            Ok(Step::Remediate { record, .. }) => {
                let index: usize = record.machine[1..].parse().unwrap();
                let (healthy, quorum) = after(&states, Some(index));
                prop_assert!(!states[index].deleting && states[index].unhealthy);
                prop_assert!(healthy >= quorum || !states[index].has_node, "{healthy} of {quorum}");
            }
            Ok(Step::RemovePreTerminateHook { machine, removal: None }) => {
                // Its infrastructure is deleted next, so it must not leave an etcd member behind.
                let index: usize = machine[1..].parse().unwrap();
                prop_assert!(
                    !states[index].is_member,
                    "{machine} leaves a member behind"
                );
            }
            Ok(Step::Maintain | Step::Keep { .. }) | Err(_) => {}
        }
    }
}
