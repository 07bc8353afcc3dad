//! Effects after all control plane Machines were deleted.

use cluster_api::labels::{EXCLUDE_DRAINING, EXCLUDE_VOLUME_WAIT};
use manager::{ReconcileError, fault};
use serde_json::json;

use super::{
    super::{
        decide::nodes::Cleanup,
        observe::{ManagementState, WorkloadInspection},
    },
    Actor,
};
use crate::api::names::AWAITS_SUCCESSOR;

impl Actor {
    /// Records that Machines await their successors, and exempts them from the drain.
    pub(super) async fn keep_machines(
        &self,
        observed: &ManagementState,
        names: &[String],
    ) -> Result<(), ReconcileError> {
        for machine in names.iter().filter_map(|name| observed.machine(name)) {
            let annotations =
                json!({AWAITS_SUCCESSOR: "", EXCLUDE_DRAINING: "", EXCLUDE_VOLUME_WAIT: ""});
            fault::around("keep-machine", self.annotate(&**machine, annotations)).await?;
        }
        Ok(())
    }

    /// Deletes the Nodes of Machines that are gone with their VMs. Core Cluster API leaves them
    /// while all control plane Machines are deleted, and a new machine with such a name cannot join.
    /// A failure must not hold up the successors, so the next reconcile tries again.
    pub(super) async fn delete_left_nodes(
        &self,
        observed: &ManagementState,
        inspection: &WorkloadInspection,
    ) {
        let (Some(client), Ok(_)) = (&inspection.client, &inspection.workload) else {
            return;
        };
        let deletion = self.delete_nodes_without_machine(observed, client, Cleanup::Succession);
        if let Err(error) = fault::around("delete-left-nodes", deletion).await {
            tracing::warn!(%error, "Cannot delete the Nodes of deleted Machines.");
        }
    }
}
