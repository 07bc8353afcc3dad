//! Deletes the Nodes that remain of Machines.

use std::collections::BTreeSet;

use cluster_api::{labels::CLUSTER_NAME, v1beta2::Machine};
use kube::ResourceExt;
use manager::{ReconcileError, workload::WorkloadClient};

use super::{super::observe::ManagementState, Actor};
use crate::workload::{self, ListedNode};

impl Actor {
    /// Deletes the Nodes whose Machine is gone, or `has_left`. Nodes that never had a Machine are
    /// kept. Returns the provider IDs of the remaining Nodes.
    pub(in crate::controlplane) async fn delete_nodes_without_machine(
        &self,
        observed: &ManagementState,
        client: &WorkloadClient,
        has_left: fn(&Machine) -> bool,
    ) -> Result<Vec<String>, ReconcileError> {
        let nodes = workload::list_nodes(client).await?;
        let own = observed.machines.iter();
        let mut machines: BTreeSet<_> = own
            .filter(|machine| !has_left(machine))
            .map(|machine| machine.name_any())
            .chain(observed.other_machines.iter().cloned())
            .collect();
        // A kubelet registers only when it starts, so a Node that is deleted by mistake does not
        // return. The cache may lack a new Machine, but a list that follows that of the Nodes
        // cannot.
        if nodes.iter().any(|node| lacks_machine(node, &machines)) {
            let selector = format!("{CLUSTER_NAME}={}", observed.cluster.name_any());
            let live = self.list_machines(observed, &selector).await?;
            let staying = live.iter().filter(|machine| !has_left(machine));
            machines.extend(staying.map(ResourceExt::name_any));
        }
        let mut remaining = Vec::new();
        for node in nodes {
            if lacks_machine(&node, &machines) {
                workload::delete_node(client, node).await?;
            } else {
                remaining.extend(node.provider_id);
            }
        }
        Ok(remaining)
    }
}

fn lacks_machine(node: &ListedNode, machines: &BTreeSet<String>) -> bool {
    let machine = node.machine.as_ref();
    machine.is_some_and(|machine| !machines.contains(machine))
}
