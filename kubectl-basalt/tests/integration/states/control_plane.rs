//! Causes in the control plane and its etcd.

use cluster_api::messages::{
    ETCD_UNREACHABLE, HAS_SERVED, KEPT_WITH_DATA, LEARNER_TO_VOTER, NO_MEMBER, NO_SPACE,
    NO_SUCCESSOR,
};
use jiff::SignedDuration;
use kubectl_basalt::registry::Actor;
use kubectl_basalt::text;
use serde_json::json;

use super::{CONTROL_PLANE, blockers, blocking_conditions, changed, condition, set_condition, why};

#[test]
fn names_a_lost_quorum_and_its_vms() {
    lose_quorum("RemoteConnectionProbe", "ProbeFailed");
    lose_quorum("RemoteConnectionProbe", "NewReason");
    lose_quorum("ControlPlaneAvailable", "InspectionFailed");
    lose_quorum("ControlPlaneAvailable", "NotAvailable");
}

/// The Cluster reports the failure in this condition.
fn lose_quorum(type_: &str, reason: &str) {
    let condition =
        |type_: &str, reason: &str| json!({"type": type_, "status": "False", "reason": reason});
    let mut state = changed("done", "Cluster/demo", |cluster| {
        set_condition(cluster, condition(type_, reason));
    });
    for (_, machine) in state
        .objects
        .iter_mut()
        .filter(|(name, _)| name.starts_with("Machine/"))
    {
        machine["status"]["nodeRef"] = json!({"name": "node"});
    }
    let mut lose = |machine: &str, reason: &str| {
        set_condition(
            state
                .objects
                .get_mut(&format!("DCSMachine/{machine}"))
                .unwrap(),
            condition("VMProvisioned", reason),
        );
        text::why(&state.explain(None).unwrap(), state.now).unwrap()
    };
    assert!(!lose("demo-kcp-84l6s", "VMNotFound").contains("lost its quorum"));
    let text = lose("demo-kcp-fp5rf", "VMStateUnknown");
    assert!(text.contains("2 of 3 members may be lost"), "{text}");
    for claim in ["lost its quorum", "does not run", "basalt restore"] {
        assert!(!text.contains(claim), "{text}");
    }
    let text = lose("demo-kcp-fp5rf", "VMNotRunning");
    assert!(
        text.lines()
            .next()
            .unwrap()
            .contains("etcd has lost its quorum"),
        "{text}"
    );
    assert!(
        text.contains("2 of 3 members are lost: the VM of Machine demo-kcp-84l6s is deleted"),
        "{text}"
    );
    assert!(!text.contains("Delete the Machine"), "{text}");

    let machine = state.objects.get_mut("DCSMachine/demo-kcp-fp5rf").unwrap();
    set_condition(
        machine,
        json!({"type": "VMProvisioned", "status": "True", "reason": "Provisioned"}),
    );
    let record = json!({"missing_since": state.now}).to_string();
    machine["metadata"]["annotations"]["infrastructure.cluster.x-k8s.io/dcs-record"] =
        json!(record);
    let text = text::why(&state.explain(None).unwrap(), state.now).unwrap();
    assert!(
        text.contains("demo-kcp-fp5rf is missing at the site") && !text.contains("restore"),
        "{text}"
    );

    for (name, object) in &mut state.objects {
        if name.ends_with("Machine/demo-kcp-84l6s") || name.ends_with("Machine/demo-kcp-fp5rf") {
            object["metadata"]["deletionTimestamp"] = json!(state.now);
        }
    }
    assert!(
        !text::why(&state.explain(None).unwrap(), state.now)
            .unwrap()
            .contains("quorum")
    );
}

#[test]
fn advises_a_restart_for_the_only_machine_without_its_node() {
    let cure = |is_alone: bool| {
        let mut state = changed("done", "Machine/demo-kcp-84l6s", |machine| {
            set_condition(machine, condition("NodeReady", "False", "NodeDeleted", ""));
        });
        state.objects.retain(|name, _| {
            !is_alone || !name.contains("Machine/demo-kcp-") || name.ends_with("84l6s")
        });
        for (name, machine) in &mut state.objects {
            if name.starts_with("Machine/") {
                machine["status"]["nodeRef"] = json!({"name": "node"});
                set_condition(
                    machine,
                    condition("EtcdMemberHealthy", "True", "Healthy", ""),
                );
            }
        }
        blockers(&state).remove(0).cure.unwrap()
    };
    assert!(cure(true).starts_with("Restart the VM"), "{}", cure(true));
    assert!(
        cure(false).starts_with("Delete the Machine"),
        "{}",
        cure(false)
    );
}

/// A move leaves such a Machine if it was being deleted.
#[test]
fn names_a_removed_member_before_the_node_that_it_has_silenced() {
    let cure = |health_of_others: &str| {
        let mut state = changed("done", "Cluster/demo", |_| {});
        for (name, machine) in &mut state.objects {
            if name.starts_with("Machine/demo-kcp-") {
                machine["status"]["nodeRef"] = json!({"name": "node"});
                let health = condition("EtcdMemberHealthy", health_of_others, "Healthy", "");
                set_condition(machine, health);
            }
        }
        let machine = state.objects.get_mut("Machine/demo-kcp-84l6s").unwrap();
        let node = condition("NodeReady", "Unknown", "NodeReadyUnknown", "");
        set_condition(machine, node);
        let health = condition("EtcdMemberHealthy", "False", "NotHealthy", NO_MEMBER);
        set_condition(machine, health);
        let first = blockers(&state).remove(0);
        assert!(first.cause.starts_with("etcd has no member"), "{first:?}");
        first.cure.unwrap()
    };
    assert!(cure("True").starts_with("Delete the Machine"));
    assert!(cure("Unknown").contains("Keep the Machine"));
}

#[test]
fn names_why_deleted_machines_are_kept_and_a_full_etcd() {
    let kept = changed("done", CONTROL_PLANE, |object| {
        let health = condition("EtcdClusterHealthy", "False", "NotHealthy", KEPT_WITH_DATA);
        set_condition(object, health);
    });
    assert!(why(&kept).contains("give up all data"), "{}", why(&kept));
    let full = changed("done", "Machine/demo-kcp-84l6s", |machine| {
        let health = condition("EtcdMemberHealthy", "False", "NotHealthy", NO_SPACE);
        set_condition(machine, health);
    });
    assert!(why(&full).contains("Full etcd") && !why(&full).contains("delete"));
}

#[test]
fn shows_the_stage_of_a_rotation_and_who_must_act() {
    let now = changed("done", "Cluster/demo", |_| {}).now;
    for (reason, state) in [
        ("InProgress", "MOVING"),
        ("TargetReached", "BLOCKED"),
        ("CredentialsWrong", "BLOCKED"),
    ] {
        let rotating = json!({
            "type": "Rotating",
            "status": "True",
            "reason": reason,
            "message": "Switch: this",
            "lastTransitionTime": now,
        });
        let rotated = changed("done", "KubeadmControlPlane/demo-kcp", |control_plane| {
            set_condition(control_plane, rotating.clone());
        });
        let report = rotated.explain(None).unwrap();
        let why = text::why(&report, now).unwrap();
        let described = text::describe(&report, now).unwrap();
        assert!(
            why.starts_with(state) && why.contains("Switch: this"),
            "{why}"
        );
        assert!(
            described.contains("Rotation of credentials, Switch: this"),
            "{described}"
        );
    }
}

#[test]
fn names_lost_data_instead_of_the_connection() {
    let mut state = changed(
        "two control plane VMs off, later",
        CONTROL_PLANE,
        |object| {
            set_condition(
                object,
                condition("EtcdClusterHealthy", "Unknown", "ConnectionDown", ""),
            );
            set_condition(
                object,
                condition("ScalingUp", "True", "ScalingUp", HAS_SERVED),
            );
        },
    );
    state
        .objects
        .retain(|name, _| !name.contains("Machine/demo-kcp-"));
    assert_eq!(blocking_conditions(&state), ["ScalingUp"]);
    let text = text::why(&state.explain(None).unwrap(), state.now).unwrap();
    assert!(
        text.contains("kubectl basalt restore") && text.contains("MachineDeployment/demo-md-0"),
        "{text}"
    );
}

#[test]
fn names_what_stops_the_control_plane_first() {
    let no_successor = format!("* {NO_SUCCESSOR}: Secret demo-etcd does not exist");
    let causes = [
        (CONTROL_PLANE, condition("Rotating", "True", "Blocked", "")),
        (
            CONTROL_PLANE,
            condition("Rotating", "True", "CredentialsWrong", ""),
        ),
        (CONTROL_PLANE, condition("Restoring", "True", "Blocked", "")),
        (
            CONTROL_PLANE,
            condition("CertificatesAvailable", "False", "NotAvailable", ""),
        ),
        (
            CONTROL_PLANE,
            condition("RollingOut", "True", "RollingOut", &no_successor),
        ),
        (
            CONTROL_PLANE,
            condition("ScalingUp", "True", "ScalingUp", &no_successor),
        ),
        (
            CONTROL_PLANE,
            condition("ScalingDown", "True", "ScalingDown", &no_successor),
        ),
        (
            "Machine/demo-kcp-84l6s",
            condition(
                "OwnerRemediated",
                "False",
                "RemediationDeferred",
                &no_successor,
            ),
        ),
    ];
    for (name, cause) in causes {
        let type_ = cause["type"].as_str().unwrap();
        let mut state = changed("done", name, |object| set_condition(object, cause.clone()));
        let machine = state.objects.get_mut("Machine/demo-kcp-84l6s").unwrap();
        machine["metadata"]["annotations"][cluster_api::labels::SKIP_REMEDIATION] = json!("");
        let infrastructure = state.objects.get_mut("DCSMachine/demo-kcp-84l6s").unwrap();
        set_condition(
            infrastructure,
            condition("GuestBooted", "False", "NodeNotJoined", ""),
        );
        assert_eq!(blocking_conditions(&state), [type_, "GuestBooted"]);
        assert_eq!(blockers(&state)[0].waits_for, Actor::User);

        let state = changed("site unreachable", name, |object| {
            set_condition(object, cause.clone());
        });
        assert_eq!(blocking_conditions(&state), ["CredentialsValid", type_]);
    }
}

#[test]
fn omits_repetitions_and_consequences_of_what_stops_the_control_plane() {
    let repeated = changed("done", CONTROL_PLANE, |object| {
        set_condition(
            object,
            condition("RollingOut", "True", "RollingOut", NO_SUCCESSOR),
        );
        set_condition(
            object,
            condition("ScalingUp", "True", "ScalingUp", NO_SUCCESSOR),
        );
    });
    assert_eq!(blocking_conditions(&repeated), ["RollingOut"]);
    let mut stopped = changed("done", CONTROL_PLANE, |object| {
        set_condition(object, condition("RollingOut", "True", "RollingOut", ""));
        set_condition(
            object,
            condition("Rotating", "True", "CredentialsWrong", ""),
        );
    });
    stopped.now += SignedDuration::from_hours(1);
    assert_eq!(blocking_conditions(&stopped), ["Rotating"]);
}

#[test]
fn names_the_vm_template_of_a_node_with_another_version() {
    let done = changed("done", "Cluster/demo", |_| {});
    let worker = done.objects.keys().find_map(|name| {
        name.strip_prefix("Machine/")
            .filter(|name| name.contains("-md-"))
    });
    for (name, kubelet) in [
        ("demo-kcp-84l6s", "v1.36.3"),
        (worker.unwrap(), "v1.36.3"),
        (worker.unwrap(), "v1.36.4+a"),
    ] {
        let mut state = changed("done", &format!("Machine/{name}"), |machine| {
            machine["spec"]["version"] = json!("v1.36.4");
            machine["status"]["nodeInfo"] = json!({"kubeletVersion": kubelet});
            if name.contains("-kcp-") {
                set_condition(
                    machine,
                    condition(
                        "UpToDate",
                        "False",
                        "Updating",
                        "* Node has kubelet v1.36.3",
                    ),
                );
            }
        });
        state
            .objects
            .get_mut(&format!("DCSMachine/{name}"))
            .unwrap()["spec"]["vmTemplateName"] = json!("node-old");
        state.now += SignedDuration::from_mins(10);
        let text = text::why(&state.explain(None).unwrap(), state.now).unwrap();
        let parts = [
            "BLOCKED",
            name,
            "kubelet v1.36.3",
            "spec.version is v1.36.4, and vmTemplateName is node-old",
        ];
        assert_eq!(
            parts.map(|part| text.contains(part)),
            [kubelet == "v1.36.3"; 4],
            "{text}"
        );
    }
}

#[test]
fn names_an_etcd_that_stays_unreachable() {
    let mut state = changed("done", CONTROL_PLANE, |object| {
        set_condition(
            object,
            condition(
                "ScalingUp",
                "True",
                "ScalingUp",
                "Scaling up from 1 to 3 replicas",
            ),
        );
    });
    let mut unknown = condition(
        "EtcdClusterHealthy",
        "Unknown",
        "HealthUnknown",
        ETCD_UNREACHABLE,
    );
    unknown["lastTransitionTime"] = json!(state.now);
    set_condition(state.objects.get_mut(CONTROL_PLANE).unwrap(), unknown);
    assert!(why(&state).starts_with("MOVING"), "{}", why(&state));
    state.now += SignedDuration::from_mins(2);
    assert_eq!(blocking_conditions(&state), ["EtcdClusterHealthy"]);
}

#[test]
fn an_earlier_failure_does_not_hide_a_cluster_that_does_not_answer() {
    for (type_, reason) in [
        ("KeepalivedPodHealthy", "Failed"),
        ("SchedulerPodHealthy", "Failed"),
        ("NodeReady", "NodeNotReady"),
    ] {
        let mut state = changed("done", "Machine/demo-kcp-84l6s", |machine| {
            set_condition(machine, condition(type_, "False", reason, ""));
        });
        state.now += SignedDuration::from_mins(30);
        assert_eq!(blockers(&state)[0].condition, type_);
        set_condition(
            state.objects.get_mut("Cluster/demo").unwrap(),
            condition("RemoteConnectionProbe", "False", "ProbeFailed", ""),
        );
        assert_eq!(blockers(&state)[0].condition, "RemoteConnectionProbe");
    }
}

#[test]
fn advises_to_replace_a_machine_whose_join_was_interrupted() {
    let mut state = changed("done", "Machine/demo-kcp-84l6s", |machine| {
        set_condition(
            machine,
            condition("EtcdMemberHealthy", "False", "NotHealthy", LEARNER_TO_VOTER),
        );
        set_condition(
            machine,
            condition("NodeKubeadmLabelsAndTaintsSet", "False", "NotSet", ""),
        );
    });
    state.now += SignedDuration::from_mins(6);
    let cure = blockers(&state).remove(0).cure.unwrap();
    assert!(
        cure.contains("lost power meanwhile, delete the Machine"),
        "{cure}"
    );
}
