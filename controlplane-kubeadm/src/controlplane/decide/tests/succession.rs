//! All Machines are deleted.

use super::*;

/// The Machines await their successors.
fn all_deleted(count: usize) -> Facts {
    let mut facts = settled(count);
    for index in 0..count {
        deleting(&mut facts, index);
        let annotations = &mut facts.machines[index].annotations;
        annotations.insert(AWAITS_SUCCESSOR.to_owned(), String::new());
    }
    facts
}

fn with_full_pool(facts: Facts, freed_by: &[&str]) -> Facts {
    let full_pool = Some(FullPool {
        message: "the pool is full".to_owned(),
        freed_by: freed_by.iter().map(|name| (*name).to_owned()).collect(),
    });
    Facts { full_pool, ..facts }
}

fn chosen(facts: &Facts) -> String {
    match next(facts).next {
        Ok(Step::Create { init: false, .. }) => "join".to_owned(),
        Ok(Step::RemovePreTerminateHook { machine, .. }) => format!("release {machine}"),
        Ok(Step::Delete { machine, .. }) => format!("delete {machine}"),
        Err(Wait::NoSuccessor(cause)) => cause,
        other => format!("{other:?}"),
    }
}

#[test]
fn exempts_the_machines_from_the_drain_before_it_creates_a_successor() {
    let mut facts = all_deleted(3);
    assert_eq!(chosen(&facts), "join");
    facts.machines[1].annotations.remove(AWAITS_SUCCESSOR);
    let machines = vec!["m2".to_owned()];
    assert_eq!(next(&facts).next, Ok(Step::Keep { machines }));
}

#[test]
fn releases_one_machine_for_each_successor() {
    let mut facts = Facts {
        replicas: 3,
        ..all_deleted(4)
    };
    facts.machines[3] = healthy(4, -59);
    assert_eq!(chosen(&facts), "release m2", "the leader is last");
    facts.machines.remove(1);
    view(&mut facts).members.remove(1);
    assert_eq!(chosen(&facts), "join");
    set(&mut facts.machines[2], machine::KEEPALIVED, false, "Failed");
    assert_eq!(next(&facts).next, Err(Wait::Successor));
}

#[test]
fn releases_one_of_three_first_if_that_frees_an_address() {
    let all = ["m1", "m2", "m3"];
    assert_eq!(chosen(&with_full_pool(all_deleted(3), &all)), "release m2");
    let one_short = Facts {
        replicas: 3,
        ..all_deleted(2)
    };
    assert_eq!(chosen(&with_full_pool(one_short, &all)), "join");
    for facts in [
        with_full_pool(all_deleted(3), &[]),
        with_full_pool(all_deleted(1), &all),
    ] {
        assert_eq!(chosen(&facts), "the pool is full");
    }
}

#[test]
fn releases_no_machine_for_a_successor_that_could_not_start() {
    let facts = Facts {
        successor_obstacle: Some("no template".to_owned()),
        max_surge: 0,
        ..all_deleted(3)
    };
    assert_eq!(chosen(&facts), "no template");
    let wait = next(&facts).next.unwrap_err();
    let message = wait.condition_message().unwrap().message;
    assert!(message.contains(CLEANUP_HOOK), "{message}");
}

#[test]
fn replaces_a_failed_successor_after_a_correction_of_the_spec() {
    let mut facts = all_deleted(1);
    facts.machines.push(MachineFact {
        node: None,
        has_served: false,
        conditions: Vec::new(),
        ..healthy(2, 0)
    });
    assert_eq!(chosen(&facts), "their successor m2 did not become a Node");
    facts.machines[1].rollout_reasons.push("Version".to_owned());
    assert_eq!(chosen(&facts), "delete m2");
}

#[test]
fn releases_a_dead_machine_before_it_creates_a_successor() {
    let mut facts = all_deleted(3);
    facts.machines[2].has_ready_etcd_pod = false;
    assert_eq!(chosen(&facts), "release m3");
}

#[test]
fn keeps_the_only_machine_of_a_silent_cluster_unless_its_vm_is_down() {
    let mut facts = Facts {
        etcd: EtcdState::Unknown("timeout".to_owned()),
        nodes: Err("timeout".to_owned()),
        ..all_deleted(1)
    };
    let is_released = |facts: &Facts| next_while_unreachable(facts, "timeout").next.is_ok();
    for (reason, expected) in [
        ("Ready", false),
        ("SiteUnreachable", false),
        ("VMStateUnknown", false),
        ("VMNotRunning", true),
        ("VMNotFound", true),
    ] {
        set(
            &mut facts.machines[0],
            machine::INFRASTRUCTURE,
            false,
            reason,
        );
        assert_eq!(is_released(&facts), expected, "{reason}");
    }
    facts.nodes = Ok(Vec::new());
    assert_eq!(chosen(&facts), "Machine m1 has no Node: restart its VM");
}

#[test]
fn releases_the_only_machine_if_it_has_no_data() {
    let external = Facts {
        etcd: EtcdState::External,
        ..all_deleted(1)
    };
    let mut first = Facts {
        initialized: false,
        has_served: false,
        ..all_deleted(1)
    };
    first.machines[0].has_served = false;
    for facts in [external, first] {
        assert_eq!(chosen(&facts), "release m1");
    }
}
