//! Changes etcd in the workload cluster: transfers leadership and removes members.

use manager::{ErrorCategory, ReconcileError, fault};

use super::{
    super::{
        ControlPlaneReconciler,
        decide::{self, LeadershipTransfer, MemberRemoval, Step, Transferee},
        facts::Facts,
        observe::{ManagementState, WorkloadInspection},
    },
    Actor,
};
use crate::{
    controlplane::status::report::ReconcileReport,
    workload::{self, EtcdAccess},
};

impl ControlPlaneReconciler {
    /// Removes the etcd member of a Machine, if it has one, and returns whether it did. The member
    /// list is read again just before, and the decision is repeated on it: a joining Machine may
    /// have become a member in between.
    pub(super) async fn remove_machine_from_etcd(
        &self,
        observed: &ManagementState,
        inspection: &WorkloadInspection,
        report: &ReconcileReport,
        machine: &str,
        removal: Option<&MemberRemoval>,
    ) -> Result<bool, ReconcileError> {
        // The last Machine is deleted without its etcd member, because etcd may not respond any
        // more.
        if observed.machines.len() <= 1 || !observed.desired.has_managed_etcd() {
            return Ok(false);
        }
        let client = inspection.client()?;
        let fresh = workload::read(
            client,
            &*self.actor.pods,
            &observed.node_identities(),
            &inspection.access,
            None,
            &mut None,
        )
        .await;
        let facts = Facts {
            etcd: fresh?.etcd,
            ..report.facts.without_receiver()
        };
        let removal = match decide::next_for_deleted(&facts) {
            Ok(Step::RemovePreTerminateHook {
                machine: next,
                removal: None,
            }) if next == machine => return Ok(false),
            Ok(Step::RemovePreTerminateHook {
                machine: next,
                removal: Some(fresh),
            }) if next == machine && Some(&fresh) == removal => fresh,
            _ => {
                let message =
                    "the etcd members changed since the decision: the next reconcile decides again";
                return Err(ReconcileError::new(ErrorCategory::Conflict, message));
            }
        };
        if !removal.transferees.is_empty() {
            self.actor
                .move_leader(inspection, &removal.node, &removal.transferees)
                .await?;
        }
        let mut through = inspection.remaining_nodes(observed);
        through.retain(|node| *node != removal.node);
        self.actor
            .remove_etcd_member(inspection, removal.id, &removal.node, &through)
            .await?;
        Ok(true)
    }

    /// Transfers etcd leadership before the leader's Machine is deleted.
    pub(super) async fn transfer_leadership(
        &self,
        inspection: &WorkloadInspection,
        leadership_transfer: Option<&LeadershipTransfer>,
    ) -> Result<(), ReconcileError> {
        let Some(LeadershipTransfer { from, transferees }) = leadership_transfer else {
            return Ok(());
        };
        self.actor.move_leader(inspection, from, transferees).await
    }
}

impl Actor {
    /// Transfers etcd's leadership to the first of `transferees` that accepts it. Only the leader
    /// can do that. A leader that is unreachable, for example because its kubelet or container
    /// runtime failed, stays leader until its member is removed and the others elect a new one.
    async fn move_leader(
        &self,
        inspection: &WorkloadInspection,
        from: &str,
        transferees: &[Transferee],
    ) -> Result<(), ReconcileError> {
        let client = inspection.client()?;
        let EtcdAccess::Managed(options) = &inspection.access else {
            return Ok(());
        };
        let connect = async {
            let mut member = self.pods.connect_etcd(client, from, options).await?;
            let is_leader = member.view().await?.is_leader(from);
            Ok::<_, workload::Error>(is_leader.then_some(member))
        };
        let mut leader = match connect.await {
            Ok(Some(leader)) => leader,
            Ok(None) => return Ok(()),
            Err(error) => {
                tracing::warn!(
                    %error,
                    node = from,
                    "Cannot transfer etcd leadership: the leader is unreachable."
                );
                return Ok(());
            }
        };
        let mut failure = None;
        for Transferee { id, node } in transferees {
            tracing::info!(from, transferee = node, "Transferring etcd leadership.");
            match fault::around("move-etcd-leader", leader.move_leader(*id)).await {
                Ok(()) => return Ok(()),
                Err(error) => failure = Some(error),
            }
        }
        failure.map_or(Ok(()), |error| Err(workload::Error::from(error).into()))
    }

    /// Removes an etcd member through the first other Node that responds.
    pub(super) async fn remove_etcd_member(
        &self,
        inspection: &WorkloadInspection,
        id: u64,
        name: &str,
        through: &[String],
    ) -> Result<(), ReconcileError> {
        let client = inspection.client()?;
        let EtcdAccess::Managed(options) = &inspection.access else {
            return Ok(());
        };
        let mut failure =
            workload::Error::Content("no Node with another etcd member is known".to_owned());
        for node in through {
            match self.pods.connect_etcd(client, node, options).await {
                Ok(mut etcd) => {
                    let removed = fault::around("remove-etcd-member", etcd.remove(id, name)).await;
                    return Ok(removed.map_err(workload::Error::from)?);
                }
                Err(error) => failure = error,
            }
        }
        Err(failure.into())
    }
}
