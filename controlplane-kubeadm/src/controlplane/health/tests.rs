use ::etcd::{Alarm, EtcdClusterView, EtcdMember};
use k8s_openapi::api::core::v1::Node;
use serde_json::json;

use super::*;
use crate::workload::{EtcdState, NodeIdentity, StaticPod};

fn checked_machine(name: &str, node: Option<&str>) -> CheckedMachine {
    CheckedMachine {
        name: name.to_owned(),
        deleting: false,
        node: node.map(str::to_owned),
        provider_id: if node.is_some() {
            format!("dcs://{name}")
        } else {
            String::new()
        },
        infrastructure_kind: "DCSMachine".to_owned(),
        expects_taint: true,
    }
}

fn node(name: &str) -> Node {
    serde_json::from_value(json!({
        "metadata": {"name": name, "labels": {"node-role.kubernetes.io/control-plane": ""}},
        "spec": {
            "taints": [{"key": "node-role.kubernetes.io/control-plane", "effect": "NoSchedule"}],
        },
        "status": {"conditions": [{"type": "Ready", "status": "True"}]},
    }))
    .unwrap()
}

fn pod(ready: bool) -> StaticPod {
    let status = if ready { "True" } else { "False" };
    serde_json::from_value(json!({
        "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": status}]},
    }))
    .unwrap()
}

fn member(id: u64, name: &str) -> EtcdMember {
    EtcdMember {
        id,
        name: name.to_owned(),
        learner: false,
        alarms: Vec::new(),
        version: String::new(),
    }
}

fn workload(names: &[&str]) -> WorkloadState {
    let components = [
        "kube-apiserver",
        "kube-controller-manager",
        "kube-scheduler",
        "etcd",
    ];
    let pods = names
        .iter()
        .flat_map(|name| components.map(|component| (format!("{component}-{name}"), pod(true))));
    let members = names
        .iter()
        .zip(1..)
        .map(|(name, id)| member(id, name))
        .collect();
    WorkloadState {
        nodes: Ok(names
            .iter()
            .map(|name| ((*name).to_owned(), node(name)))
            .collect()),
        pods: Ok(pods.collect()),
        etcd: EtcdState::Known(EtcdClusterView {
            members,
            leader: 1,
            ..EtcdClusterView::default()
        }),
    }
}

fn machine_condition<'a>(
    health: &'a HealthConditions,
    machine: &str,
    type_: &str,
) -> &'a ConditionUpdate {
    health.machines[machine]
        .iter()
        .find(|update| update.type_ == type_)
        .unwrap()
}

fn control_plane_condition<'a>(health: &'a HealthConditions, type_: &str) -> &'a ConditionUpdate {
    health
        .control_plane
        .iter()
        .find(|update| update.type_ == type_)
        .unwrap()
}

#[test]
fn reports_a_healthy_control_plane() {
    let health = evaluate(
        &[
            checked_machine("a", Some("n1")),
            checked_machine("b", Some("n2")),
        ],
        &workload(&["n1", "n2"]),
    );
    for updates in health.machines.values() {
        assert_eq!(updates.len(), 6);
        assert!(
            updates.iter().all(|update| update.status == Status::True),
            "{updates:?}"
        );
    }
    assert!(
        health
            .control_plane
            .iter()
            .all(|update| update.status == Status::True && update.reason == "Healthy")
    );
}

#[test]
fn ignores_provisioning_machines_in_control_plane_health() {
    let health = evaluate(
        &[checked_machine("a", Some("n1")), checked_machine("b", None)],
        &workload(&["n1"]),
    );
    let update = machine_condition(&health, "b", machine::API_SERVER);
    assert_eq!(
        (update.status, update.reason.as_str()),
        (Status::Unknown, "InspectionFailed")
    );
    assert_eq!(
        update.message,
        "Waiting for DCSMachine to report spec.providerID"
    );
    assert_eq!(
        control_plane_condition(&health, condition::COMPONENTS).status,
        Status::True
    );
}

#[test]
fn reports_the_reason_of_each_failure() {
    let mut workload = workload(&["n1", "n2", "n3"]);
    let pods = workload.pods.as_mut().unwrap();
    pods.remove("kube-scheduler-n1");
    pods.insert("kube-apiserver-n1".to_owned(), pod(false));
    let crashed = json!({
        "status": {
            "phase": "Running",
            "containerStatuses": [{
                "name": "etcd",
                "image": "",
                "imageID": "",
                "ready": false,
                "restartCount": 3,
                "state": {"waiting": {"reason": "CrashLoopBackOff"}},
                "lastState": {"terminated": {"exitCode": 2}},
            }],
        },
    });
    pods.insert(
        "etcd-n1".to_owned(),
        serde_json::from_value(crashed).unwrap(),
    );
    if let EtcdState::Known(view) = &mut workload.etcd {
        view.members[0].learner = true;
        view.members[1].alarms = vec![Alarm::NoSpace];
        view.members.push(member(9, "old"));
        view.leader = 2;
    }
    workload
        .nodes
        .as_mut()
        .unwrap()
        .get_mut("n3")
        .unwrap()
        .metadata
        .labels = None;
    let subjects = [
        checked_machine("a", Some("n1")),
        checked_machine("b", Some("n2")),
        checked_machine("c", Some("n3")),
    ];
    let health = evaluate(&subjects, &workload);
    let reason =
        |machine: &str, type_: &str| machine_condition(&health, machine, type_).reason.clone();
    assert_eq!(reason("a", machine::SCHEDULER), "DoesNotExist");
    assert_eq!(reason("a", machine::API_SERVER), "Provisioning");
    assert_eq!(reason("a", machine::ETCD_POD), "Failed");
    assert_eq!(reason("a", machine::ETCD_MEMBER), "NotHealthy");
    assert!(
        machine_condition(&health, "b", machine::ETCD_MEMBER)
            .message
            .contains("NOSPACE")
    );
    assert_eq!(reason("c", machine::NODE), "NotSet");
    insta::assert_snapshot!(control_plane_condition(&health, condition::ETCD).message, @r"
    * Machine a:
      * EtcdMemberHealthy: Waiting for the etcd member to be promoted from learner to voter
    * Machine b:
      * EtcdMemberHealthy: Etcd reports alarms: NOSPACE
    * Etcd member old does not have a corresponding Machine
    ");
    assert_eq!(
        control_plane_condition(&health, condition::COMPONENTS).reason,
        "NotHealthy"
    );
}

#[test]
fn compares_etcd_members_with_machines() {
    let now = "2026-01-01T12:00:00Z".parse().unwrap();
    let matching = workload(&["n1"]);
    assert!(members_match(
        &[checked_machine("a", Some("n1"))],
        &matching,
        now
    ));
    assert!(
        members_match(&[checked_machine("a", None)], &matching, now),
        "core has not found the node yet"
    );
    let mut with_orphaned_member = workload(&["n1"]);
    if let EtcdState::Known(view) = &mut with_orphaned_member.etcd {
        view.members.push(member(9, "old"));
    }
    assert!(!members_match(
        &[checked_machine("a", Some("n1"))],
        &with_orphaned_member,
        now
    ));
    let without_etcd_view = WorkloadState {
        etcd: EtcdState::Unknown("timeout".to_owned()),
        ..workload(&["n1"])
    };
    assert!(!members_match(
        &[checked_machine("a", Some("n1"))],
        &without_etcd_view,
        now
    ));
}

#[test]
fn finds_a_node_by_provider_id() {
    let mut workload = workload(&["n1", "n2"]);
    let nodes = workload.nodes.as_mut().unwrap();
    nodes
        .get_mut("n2")
        .unwrap()
        .spec
        .as_mut()
        .unwrap()
        .provider_id = Some("dcs://b".to_owned());
    let host = |node: Option<&str>, provider_id: &str| NodeIdentity {
        node: node.map(str::to_owned),
        provider_id: provider_id.to_owned(),
    };
    assert_eq!(
        workload.node_of(&host(None, "dcs://b")).as_deref(),
        Some("n2")
    );
    assert_eq!(
        workload.node_of(&host(Some("n1"), "dcs://b")).as_deref(),
        Some("n1"),
        "core's word counts first"
    );
    assert_eq!(
        workload.node_of(&host(None, "")),
        None,
        "Nodes without a provider ID match no Machine"
    );
    assert_eq!(workload.node_of(&host(None, "dcs://c")), None);
}

#[test]
fn requires_a_ready_etcd_pod_on_a_reporting_node() {
    let mut workload = workload(&["n1", "n2", "n3"]);
    assert!(has_ready_etcd_pod(&workload, "n1") && !has_ready_etcd_pod(&workload, "n9"));
    workload
        .pods
        .as_mut()
        .unwrap()
        .insert("etcd-n2".to_owned(), pod(false));
    let unknown = json!([{"type": "Ready", "status": "Unknown"}]);
    let conditions = serde_json::from_value(unknown).unwrap();
    workload
        .nodes
        .as_mut()
        .unwrap()
        .get_mut("n3")
        .unwrap()
        .status
        .as_mut()
        .unwrap()
        .conditions = Some(conditions);
    assert!(!has_ready_etcd_pod(&workload, "n2") && !has_ready_etcd_pod(&workload, "n3"));
}

#[test]
fn expects_keepalived_on_all_machines_if_one_has_it() {
    let names = ["a", "b", "c"];
    let machines = names.map(|name| checked_machine(name, Some(name)));
    let mut state = workload(&names);
    assert_eq!(
        evaluate(&machines, &state).obsolete("a"),
        [machine::KEEPALIVED]
    );

    let pods = state.pods.as_mut().unwrap();
    pods.insert("keepalived-a".to_owned(), pod(true));
    pods.insert("keepalived-b".to_owned(), pod(false));
    let health = evaluate(&machines, &state);
    let states = names.map(|name| machine_condition(&health, name, machine::KEEPALIVED).status);
    assert_eq!(states, [Status::True, Status::False, Status::False]);
    assert!(health.obsolete("c").is_empty());
    let summary = control_plane_condition(&health, condition::COMPONENTS);
    assert!(summary.message.contains("keepalived-c does not exist"));
}
