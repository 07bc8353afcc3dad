//! Health of the static pods and Nodes of the control plane.

use std::collections::{BTreeMap, BTreeSet};

use cluster_api::{
    conditions::{ConditionUpdate, Status},
    messages::WITHOUT_MACHINE,
};
use k8s_openapi::api::core::v1::{ContainerStatus, Node};
use kube::ResourceExt;

use super::{CheckedMachine, waiting_for_node};
use crate::{
    api::names::{machine, reason},
    workload::{NODE_ROLE, StaticPod, WorkloadState},
};

/// Taint that the node lifecycle controller sets on unreachable Nodes.
const UNREACHABLE: &str = "node.kubernetes.io/unreachable";

/// Conditions of the Machines, and errors that belong to no Machine.
pub(super) struct PodHealth {
    pub(super) updates: BTreeMap<String, Vec<ConditionUpdate>>,
    pub(super) errors: Vec<String>,
}

/// A static pod of a Machine.
struct Component {
    name: &'static str,
    /// Type of the condition that reports on it.
    type_: &'static str,
}

impl Component {
    fn condition(&self, node_name: &str, node: &Node, workload: &WorkloadState) -> ConditionUpdate {
        let unknown = |message: String| {
            ConditionUpdate::new(
                self.type_,
                Status::Unknown,
                reason::INSPECTION_FAILED,
                message,
            )
        };
        if is_ready_unknown(node) {
            return unknown(format!(
                "Node {node_name} does not report its status: the status of its Pods may be \
                 outdated"
            ));
        }
        match &workload.pods {
            Ok(pods) => pod_condition(self.type_, &format!("{}-{node_name}", self.name), pods),
            Err(error) => unknown(format!("Failed to get Pods: {error}")),
        }
    }
}

fn components(
    machines: &[CheckedMachine],
    workload: &WorkloadState,
    managed_etcd: bool,
) -> Vec<Component> {
    let mut components = vec![
        Component {
            name: "kube-apiserver",
            type_: machine::API_SERVER,
        },
        Component {
            name: "kube-controller-manager",
            type_: machine::CONTROLLER_MANAGER,
        },
        Component {
            name: "kube-scheduler",
            type_: machine::SCHEDULER,
        },
    ];
    if managed_etcd {
        components.push(Component {
            name: "etcd",
            type_: machine::ETCD_POD,
        });
    }
    // No field of the spec asks for this pod, so one Machine that has it shows that all need it.
    let has_keepalived = workload.pods.as_ref().is_ok_and(|pods| {
        let mut nodes = machines.iter().filter_map(|machine| machine.node.as_ref());
        nodes.any(|node| pods.contains_key(&format!("keepalived-{node}")))
    });
    if has_keepalived {
        components.push(Component {
            name: "keepalived",
            type_: machine::KEEPALIVED,
        });
    }
    components
}

pub(super) fn evaluate(
    machines: &[CheckedMachine],
    workload: &WorkloadState,
    managed_etcd: bool,
) -> PodHealth {
    let components = components(machines, workload, managed_etcd);
    let all = |status: Status, reason: &str, message: &str| -> Vec<ConditionUpdate> {
        let types = std::iter::once(machine::NODE)
            .chain(components.iter().map(|component| component.type_));
        types
            .map(|type_| ConditionUpdate::new(type_, status, reason, message))
            .collect()
    };
    let failed = |message: &str| all(Status::Unknown, reason::INSPECTION_FAILED, message);
    let mut updates = BTreeMap::new();
    for machine in machines {
        let node = match &workload.nodes {
            Err(error) => {
                updates.insert(
                    machine.name.clone(),
                    failed(&format!("Failed to get Nodes: {error}")),
                );
                continue;
            }
            Ok(nodes) => machine.node.as_ref().and_then(|name| nodes.get(name)),
        };
        let conditions = match (&machine.node, node) {
            _ if machine.deleting => {
                let mut updates = all(Status::False, reason::DELETING, "Machine is deleting");
                if let Some(node) = node {
                    updates[0] = node_condition(node, machine.expects_taint);
                }
                updates
            }
            (None, _) => failed(&waiting_for_node(machine)),
            (Some(name), None) => failed(&format!("Node {name} does not exist")),
            (Some(name), Some(node)) if is_unreachable(node) => {
                failed(&format!("Node {name} is unreachable"))
            }
            (Some(name), Some(node)) => {
                let pod = |component: &Component| component.condition(name, node, workload);
                std::iter::once(node_condition(node, machine.expects_taint))
                    .chain(components.iter().map(pod))
                    .collect()
            }
        };
        updates.insert(machine.name.clone(), conditions);
    }
    PodHealth {
        errors: nodes_without_machine(machines, workload),
        updates,
    }
}

/// Whether the etcd pod of a Node is ready.
pub fn has_ready_etcd_pod(workload: &WorkloadState, node: &str) -> bool {
    has_ready_pod(workload, machine::ETCD_POD, "etcd", node)
}

/// Whether the API server of a Node is ready.
pub fn has_ready_api_server(workload: &WorkloadState, node: &str) -> bool {
    has_ready_pod(workload, machine::API_SERVER, "kube-apiserver", node)
}

/// False if the Node does not report its state, because its pods may be outdated then.
fn has_ready_pod(workload: &WorkloadState, type_: &str, component: &str, node: &str) -> bool {
    let found = workload
        .nodes
        .as_ref()
        .ok()
        .and_then(|nodes| nodes.get(node));
    let reports_state = found.is_some_and(|node| !is_unreachable(node) && !is_ready_unknown(node));
    reports_state
        && workload.pods.as_ref().is_ok_and(|pods| {
            pod_condition(type_, &format!("{component}-{node}"), pods).status == Status::True
        })
}

/// Returns errors only if every Machine has a Node. Otherwise, an unknown Node may belong to one of
/// them.
fn nodes_without_machine(machines: &[CheckedMachine], workload: &WorkloadState) -> Vec<String> {
    let Ok(nodes) = &workload.nodes else {
        return Vec::new();
    };
    if machines
        .iter()
        .any(|machine| !machine.deleting && machine.node.is_none())
    {
        return Vec::new();
    }
    let owned: BTreeSet<&str> = machines
        .iter()
        .filter_map(|machine| machine.node.as_deref())
        .collect();
    let unknown_nodes = nodes.values().filter(|node| {
        node.labels().contains_key(NODE_ROLE) && !owned.contains(node.name_any().as_str())
    });
    unknown_nodes
        .map(|node| format!("Control plane Node {} {WITHOUT_MACHINE}", node.name_any()))
        .collect()
}

fn is_unreachable(node: &Node) -> bool {
    let taints = node
        .spec
        .as_ref()
        .and_then(|spec| spec.taints.as_deref())
        .unwrap_or_default();
    taints
        .iter()
        .any(|taint| taint.key == UNREACHABLE && taint.effect == "NoExecute")
}

fn is_ready_unknown(node: &Node) -> bool {
    let conditions = node
        .status
        .as_ref()
        .and_then(|status| status.conditions.as_deref())
        .unwrap_or_default();
    conditions
        .iter()
        .any(|condition| condition.type_ == "Ready" && condition.status == "Unknown")
}

fn node_condition(node: &Node, expects_taint: bool) -> ConditionUpdate {
    let mut missing = Vec::new();
    if !node.labels().contains_key(NODE_ROLE) {
        missing.push(format!("label {NODE_ROLE}"));
    }
    let taints = node
        .spec
        .as_ref()
        .and_then(|spec| spec.taints.as_deref())
        .unwrap_or_default();
    if expects_taint
        && !taints
            .iter()
            .any(|taint| taint.key == NODE_ROLE && taint.effect == "NoSchedule")
    {
        missing.push(format!("taint {NODE_ROLE}:NoSchedule"));
    }
    if missing.is_empty() {
        ConditionUpdate::new_true(machine::NODE, "Set")
    } else {
        let message = format!(
            "Node {} does not have the {}",
            node.name_any(),
            missing.join(" and the ")
        );
        ConditionUpdate::new(machine::NODE, Status::False, "NotSet", message)
    }
}

fn pod_condition(type_: &str, name: &str, pods: &BTreeMap<String, StaticPod>) -> ConditionUpdate {
    let update =
        |status, reason: &str, message: &str| ConditionUpdate::new(type_, status, reason, message);
    let Some(pod) = pods.get(name) else {
        return update(
            Status::False,
            "DoesNotExist",
            &format!("Pod {name} does not exist"),
        );
    };
    let Some(status) = pod.status.as_ref() else {
        return update(
            Status::Unknown,
            reason::INSPECTION_FAILED,
            &format!("Pod {name} has no status"),
        );
    };
    let is_true = |expected: &str| {
        status
            .conditions
            .as_deref()
            .unwrap_or_default()
            .iter()
            .any(|found| found.type_ == expected && found.status == "True")
    };
    match status.phase.as_deref() {
        Some("Pending") => {
            let message = match (is_true("PodScheduled"), is_true("Initialized")) {
                (false, _) => "Waiting to be scheduled",
                (true, false) => "Running init containers",
                (true, true) => "",
            };
            update(Status::False, "Provisioning", message)
        }
        Some("Running") if is_true("Ready") => update(Status::True, "Running", ""),
        Some("Running") => running_pod_condition(
            type_,
            status.container_statuses.as_deref().unwrap_or_default(),
        ),
        Some("Succeeded" | "Failed") => update(
            Status::False,
            "Failed",
            &format!(
                "Pod {name} has the phase {}",
                status.phase.as_deref().unwrap_or_default()
            ),
        ),
        _ => update(
            Status::Unknown,
            reason::INSPECTION_FAILED,
            &format!("Pod {name} has an unknown phase"),
        ),
    }
}

/// Returns the condition for a pod that is running but not ready.
fn running_pod_condition(type_: &str, containers: &[ContainerStatus]) -> ConditionUpdate {
    let state = |container: &ContainerStatus| container.state.clone().unwrap_or_default();
    let waiting: Vec<_> = containers
        .iter()
        .filter(|container| state(container).waiting.is_some())
        .collect();
    if !waiting.is_empty() {
        let failed_before = |container: &&ContainerStatus| {
            let last = container
                .last_state
                .as_ref()
                .and_then(|state| state.terminated.as_ref());
            last.is_some_and(|terminated| terminated.exit_code != 0)
        };
        let reason = if waiting.iter().any(failed_before) {
            "Failed"
        } else {
            "Provisioning"
        };
        let reasons = waiting
            .iter()
            .filter_map(|container| state(container).waiting?.reason);
        return ConditionUpdate::new(
            type_,
            Status::False,
            reason,
            reasons.collect::<Vec<_>>().join(", "),
        );
    }
    let terminated: Vec<_> = containers
        .iter()
        .filter_map(|container| state(container).terminated)
        .collect();
    if !terminated.is_empty() {
        let reasons = terminated
            .into_iter()
            .filter_map(|terminated| terminated.reason);
        return ConditionUpdate::new(
            type_,
            Status::False,
            "Failed",
            reasons.collect::<Vec<_>>().join(", "),
        );
    }
    ConditionUpdate::new(
        type_,
        Status::False,
        "Provisioning",
        "Waiting for startup or readiness probes",
    )
}
