//! Tests how a deleted Machine loses its etcd member, and how a control plane is deleted.

use super::*;

#[test]
fn removes_the_hook_with_the_etcd_member_after_the_drain() {
    let mut facts = settled(3);
    deleting(&mut facts, 0);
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
    let removal = MemberRemoval {
        id: member(1).id,
        node: "n1".to_owned(),
        transferees,
    };
    assert_eq!(
        next(&facts).next,
        Ok(Step::RemovePreTerminateHook {
            machine: "m1".to_owned(),
            removal: Some(removal)
        })
    );
    set(&mut facts.machines[0], "Deleting", true, "DrainingNode");
    assert_eq!(next(&facts).next, Err(Wait::Draining("m1".to_owned())));
}

#[test]
fn removes_the_hooks_of_two_deleted_machines_one_by_one() {
    let mut facts = settled(3);
    deleting(&mut facts, 0);
    deleting(&mut facts, 1);
    assert!(matches!(
        next(&facts).next,
        Ok(Step::RemovePreTerminateHook { machine, removal: Some(_) }) if machine == "m1"
    ));
    facts.machines[1].has_ready_etcd_pod = false;
    assert!(
        matches!(
            next(&facts).next,
            Ok(Step::RemovePreTerminateHook { machine, .. }) if machine == "m2"
        ),
        "the second is dead already"
    );
    facts.machines[1].has_ready_etcd_pod = true;
    set(
        &mut facts.machines[2],
        machine::ETCD_MEMBER,
        false,
        "NotHealthy",
    );
    assert_eq!(next(&facts).next, Err(Wait::Quorum("m1".to_owned())));
}

#[test]
fn removes_the_hook_of_a_machine_without_an_etcd_member() {
    let mut facts = settled(3);
    deleting(&mut facts, 0);
    view(&mut facts).members.remove(0);
    view(&mut facts).leader = member(2).id;
    assert_eq!(
        next(&facts).next,
        Ok(Step::RemovePreTerminateHook {
            machine: "m1".to_owned(),
            removal: None
        })
    );
}

/// Three Machines, of which the third is deleted while it joins: core Cluster API does not know its
/// Node yet.
fn deleted_while_joining() -> Facts {
    let mut facts = settled(3);
    deleting(&mut facts, 2);
    facts.machines[2].node = None;
    facts
}

#[test]
fn removes_the_etcd_member_of_a_machine_deleted_while_joining() {
    let mut unnamed = deleted_while_joining();
    view(&mut unnamed).members[2] = EtcdMember {
        name: String::new(),
        learner: true,
        ..member(3)
    };
    assert_eq!(
        next(&unnamed).next,
        Ok(Step::RemoveOrphanedMember {
            id: member(3).id,
            name: String::new()
        })
    );
    // The member already votes: it is removed like any other, if the rest keeps its quorum.
    let mut named = deleted_while_joining();
    let removal = MemberRemoval {
        id: member(3).id,
        node: "n3".to_owned(),
        transferees: Vec::new(),
    };
    assert_eq!(
        next(&named).next,
        Ok(Step::RemovePreTerminateHook {
            machine: "m3".to_owned(),
            removal: Some(removal)
        })
    );
    set(
        &mut named.machines[1],
        machine::ETCD_MEMBER,
        false,
        "NotHealthy",
    );
    assert_eq!(next(&named).next, Err(Wait::Quorum("m3".to_owned())));
    // Another Machine is joining too, so the member could belong to either.
    let mut two = deleted_while_joining();
    let mut other = healthy(4, 1);
    other.node = None;
    two.machines.push(other);
    assert_eq!(next(&two).next, Err(Wait::Join("m4".to_owned())));
    let mut none = deleted_while_joining();
    view(&mut none).members.pop();
    assert_eq!(
        next(&none).next,
        Ok(Step::RemovePreTerminateHook {
            machine: "m3".to_owned(),
            removal: None
        })
    );
}

#[test]
fn keeps_deleted_machines_while_etcd_would_lose_quorum() {
    let mut facts = settled(3);
    deleting(&mut facts, 0);
    set(
        &mut facts.machines[1],
        machine::ETCD_MEMBER,
        false,
        "NotHealthy",
    );
    assert_eq!(next(&facts).next, Err(Wait::Quorum("m1".to_owned())));
    let mut joining = settled(3);
    deleting(&mut joining, 0);
    view(&mut joining).members[2].learner = true;
    assert_eq!(next(&joining).next, Err(Wait::Quorum("m1".to_owned())));
    let mut unseen = settled(3);
    deleting(&mut unseen, 0);
    unseen.etcd = EtcdState::Unknown("timeout".to_owned());
    assert!(matches!(next(&unseen).next, Err(Wait::Unreachable(_))));
}

#[test]
fn waits_for_other_pre_terminate_hooks_and_deletions() {
    let mut facts = settled(3);
    deleting(&mut facts, 1);
    facts.machines[1].annotations.insert(
        format!("{}/storage", labels::PRE_TERMINATE_HOOK),
        String::new(),
    );
    assert_eq!(next(&facts).next, Err(Wait::OtherHook("m2".to_owned())));
    facts.local_kubelet_mode = false;
    assert!(matches!(
        next(&facts).next,
        Ok(Step::RemovePreTerminateHook { .. })
    ));
    deleting(&mut facts, 2);
    facts.machines[2].annotations.remove(CLEANUP_HOOK);
    assert_eq!(next(&facts).next, Err(Wait::Terminating));
}

#[test]
fn deletes_the_control_plane_after_its_workers() {
    use delete::{DeletionStep, next};
    assert_eq!(
        next(0, true, &["w".to_owned()], &[]),
        DeletionStep::Completed
    );
    assert!(matches!(
        next(3, false, &["w".to_owned()], &[]),
        DeletionStep::WaitingForWorkers { .. }
    ));
    assert!(matches!(
        next(3, false, &[], &["p".to_owned()]),
        DeletionStep::WaitingForWorkers { .. }
    ));
    assert_eq!(next(3, false, &[], &[]), DeletionStep::DeleteMachines);
    assert_eq!(next(3, true, &[], &[]), DeletionStep::WaitingForCluster);
}
