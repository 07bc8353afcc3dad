//! Failed hosts, datastores and managers, which hold up several machines.

use cluster_api::messages::HAS_SERVED;
use serde_json::{Value, json};

use super::{CONTROL_PLANE, State, blockers, changed, condition, set_condition, why};

/// A control plane Machine, and two workers.
const HELD_UP: [&str; 3] = [
    "demo-kcp-84l6s",
    "demo-md-0-sh9cw-c4hqd",
    "demo-md-0-sh9cw-j7vr4",
];

/// Gives the `DCSMachine` of a Machine a reason and `heldUpBy`. The Machine is not ready because of
/// that.
fn hold_up(state: &mut State, name: &str, reason: &str, held_up_by: &Value) {
    let machine = state.objects.get_mut(&format!("Machine/{name}")).unwrap();
    machine["status"]["nodeRef"] = json!({"name": name});
    set_condition(machine, condition("Ready", "False", "NotReady", ""));
    let infrastructure = state
        .objects
        .get_mut(&format!("DCSMachine/{name}"))
        .unwrap();
    set_condition(
        infrastructure,
        condition("VMProvisioned", "False", reason, ""),
    );
    set_condition(infrastructure, condition("Ready", "False", reason, ""));
    infrastructure["status"]["heldUpBy"] = held_up_by.clone();
}

#[test]
fn names_a_failed_part_of_the_site_once_with_its_machines() {
    for (kind, cause) in [
        ("Host", "Host a "),
        ("Datastore", "Datastore a "),
        ("ComputeCluster", "compute cluster a "),
    ] {
        let mut state = changed("done", "Cluster/demo", |_| {});
        for (name, reason) in
            HELD_UP
                .into_iter()
                .zip(["VMNotRunning", "VMMidTransition", "TaskFailed"])
        {
            hold_up(
                &mut state,
                name,
                reason,
                &json!({"kind": kind, "name": "a", "message": "its state"}),
            );
        }
        let text = why(&state);
        assert_eq!(
            (text.matches("BLOCKED").count(), text.matches(cause).count()),
            (1, 1),
            "{text}"
        );
        assert!(
            text.contains(&format!("  Machines   {}\n", HELD_UP.join(", "))),
            "{text}"
        );
        assert!(
            text.contains("KubeadmControlPlane/demo-kcp")
                && text.contains("MachineDeployment/demo-md-0"),
            "{text}"
        );
        assert_eq!(
            json!(blockers(&state)[0])["heldUpBy"],
            json!({"kind": kind, "name": "a"})
        );
    }
}

#[test]
fn names_each_failed_host_and_what_no_host_explains() {
    let mut state = changed("done", "Cluster/demo", |_| {});
    let parts = [("Host", "a"), ("Host", "b"), ("KindOfNewerVersion", "c")];
    for (machine, (kind, name)) in HELD_UP.into_iter().zip(parts) {
        hold_up(
            &mut state,
            machine,
            "VMNotRunning",
            &json!({"kind": kind, "name": name}),
        );
    }
    let causes: Vec<_> = blockers(&state)
        .into_iter()
        .map(|blocker| blocker.cause)
        .collect();
    assert_eq!(
        causes,
        [
            "Host a has failed.",
            "Host b has failed.",
            "The VM does not run."
        ]
    );
}

#[test]
fn ignores_the_failed_host_of_a_machine_that_works_again() {
    let state = changed("done", "DCSMachine/demo-kcp-84l6s", |machine| {
        machine["status"]["heldUpBy"] = json!({"kind": "Host", "name": "a"});
    });
    assert!(why(&state).starts_with("DONE"));
}

#[test]
fn names_a_manager_that_does_not_answer_once() {
    for reason in ["Accepted", "SiteUnreachable"] {
        let status = if reason == "Accepted" {
            "True"
        } else {
            "Unknown"
        };
        let login = condition("CredentialsValid", status, reason, "");
        let mut state = changed("done", "DCSCluster/demo", |object| {
            set_condition(object, login.clone());
        });
        hold_up(&mut state, HELD_UP[0], "SiteUnreachable", &Value::Null);
        hold_up(&mut state, HELD_UP[1], "SiteUnreachable", &Value::Null);
        hold_up(
            &mut state,
            HELD_UP[2],
            "VMNotRunning",
            &json!({"kind": "Manager"}),
        );
        let found: Vec<_> = blockers(&state)
            .into_iter()
            .map(|finding| (finding.cause, Vec::from_iter(finding.machines)))
            .collect();
        assert_eq!(
            found,
            [(
                "The site does not answer.".to_owned(),
                HELD_UP.map(str::to_owned).to_vec()
            )]
        );
    }
}

#[test]
fn names_only_the_manager_while_the_loss_of_vms_is_doubted() {
    let mut state = changed("done", CONTROL_PLANE, |object| {
        set_condition(
            object,
            condition("ScalingUp", "True", "ScalingUp", HAS_SERVED),
        );
    });
    let cluster = state.objects.get_mut("Cluster/demo").unwrap();
    set_condition(
        cluster,
        condition("RemoteConnectionProbe", "False", "ProbeFailed", ""),
    );
    for name in HELD_UP {
        hold_up(&mut state, name, "VMLossUnconfirmed", &Value::Null);
    }
    // Alone, these would be a lost quorum.
    for name in ["demo-kcp-fp5rf", "demo-kcp-lr6l7"] {
        hold_up(&mut state, name, "VMNotFound", &Value::Null);
    }
    let found: Vec<_> = blockers(&state)
        .into_iter()
        .map(|finding| (finding.condition, finding.reason, finding.others.len()))
        .collect();
    assert_eq!(
        found,
        [(
            "VMProvisioned".to_owned(),
            "VMLossUnconfirmed".to_owned(),
            2
        )]
    );
    assert_eq!(
        json!(blockers(&state)[0])["heldUpBy"],
        json!({"kind": "Manager"})
    );
}
