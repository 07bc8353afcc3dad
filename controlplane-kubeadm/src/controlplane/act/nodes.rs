//! Deletes the Nodes that remain of Machines.

use cluster_api::labels::CLUSTER_NAME;
use kube::ResourceExt;
use manager::{ReconcileError, workload::WorkloadClient};

use super::{
    super::{
        decide::nodes::{Cleanup, Staying},
        observe::ManagementState,
    },
    Actor,
};
use crate::workload::{self, ListedNode};

impl Actor {
    /// Deletes the Nodes whose Machine is gone or has left. Returns the provider IDs of the
    /// remaining Nodes.
    pub(in crate::controlplane) async fn delete_nodes_without_machine(
        &self,
        observed: &ManagementState,
        client: &WorkloadClient,
        cleanup: Cleanup,
    ) -> Result<Vec<String>, ReconcileError> {
        let nodes = workload::list_nodes(client).await?;
        let mut staying = Staying::new(cleanup, &observed.other_machines);
        for machine in &observed.machines {
            staying.add(machine);
        }
        // A kubelet registers only when it starts, so a Node that is deleted by mistake does not
        // return. The cache may lack a new Machine, but a list that follows that of the Nodes
        // cannot.
        let lacks_machine = |node: &ListedNode| staying.lacks(node.machine.as_deref());
        if nodes.iter().any(lacks_machine) {
            let selector = format!("{CLUSTER_NAME}={}", observed.cluster.name_any());
            for machine in self.list_machines(observed, &selector).await? {
                staying.add(&machine);
            }
        }
        let mut remaining = Vec::new();
        for node in nodes {
            if staying.lacks(node.machine.as_deref()) {
                workload::delete_node(client, node).await?;
            } else {
                remaining.extend(node.provider_id);
            }
        }
        Ok(remaining)
    }
}
