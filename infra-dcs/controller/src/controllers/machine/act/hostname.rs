//! Frees the hostname of a new machine in the workload cluster.

use cluster_api::v1beta2::Cluster;
use k8s_openapi::api::core::v1::Node;
use kube::{
    Api,
    api::{DeleteParams, Preconditions},
};
use manager::{ReconcileError, fault, workload::ConnectError};

use crate::controllers::machine::{MachineContext, MachineReconciler, events, stale_node, status};

impl MachineReconciler {
    /// Deletes the stale Node with the hostname of a machine that has not booted yet.
    ///
    /// A failure holds nothing up: a restore creates a machine while no API server runs, and
    /// networks need not let this provider reach one. If the machine then fails to join, its
    /// successor tries again.
    pub(super) async fn free_hostname(&self, context: &MachineContext) {
        let cluster = context.cluster.as_deref();
        if !cluster.is_some_and(Cluster::is_control_plane_initialized) {
            return;
        }
        if let Err(error) = self.delete_stale_node(context).await {
            tracing::info!(%error, "Cannot check for a stale Node with the machine's hostname.");
        }
    }

    async fn delete_stale_node(&self, context: &MachineContext) -> Result<(), ConnectError> {
        let workload = self.workload.connect(&context.cluster_key()).await?;
        let nodes = Api::<Node>::all(workload.client().clone());
        let name = status::hostname(&context.machine, &context.record);
        let Some(node) = nodes.get_opt(&name).await.map_err(ReconcileError::from)? else {
            return Ok(());
        };
        let ip = context.record.ip().unwrap_or_default();
        let exists = |machine: &str| {
            let key = context.key.with_name(machine);
            self.caches.machines.get(&key).is_some()
        };
        let Some(former) = stale_node::former_machine(&node, ip, exists) else {
            return Ok(());
        };
        let options = DeleteParams::default().preconditions(Preconditions {
            uid: node.metadata.uid.clone(),
            resource_version: None,
        });
        fault::around("machine-delete-stale-node", nodes.delete(&name, &options))
            .await
            .map_err(ReconcileError::from)?;
        let note =
            format!("deleted Node {name}, which remained of the deleted DCSMachine {former}");
        self.emit_warning(context, "Booting", events::STALE_NODE_DELETED, &note)
            .await;
        Ok(())
    }
}
