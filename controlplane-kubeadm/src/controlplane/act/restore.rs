//! Performs the steps of a restore, and writes its status.

use cluster_api::{
    conditions::{ConditionUpdate, types::READY, update_conditions},
    labels::{EXCLUDE_DRAINING, EXCLUDE_VOLUME_WAIT, SKIP_REMEDIATION},
    v1beta2::Cluster,
};
use jiff::Timestamp;
use kube::ResourceExt;
use manager::{ErrorCategory, ObjectKey, ReconcileError, Writer, fault};
use operations::{
    EtcdRestore,
    record::{PROGRESS, Progress},
    restore::{EtcdRestoreStatus, Phase},
};
use serde_json::json;

use super::super::{
    ControlPlaneReconciler,
    decide::{
        restore::{Decision, Step},
        selection,
    },
    facts::Facts,
    objects::{self, KubeadmCommand, NODE_DELETION_TIMEOUT},
    observe::{ManagementState, WorkloadInspection},
};
use crate::{
    api::names::{CLEANUP_HOOK, RESTORE_FINALIZER},
    workload::{self, EtcdAccess},
};

/// Makes the Cluster the owner of a restore, and returns whether that was necessary.
pub async fn own_restore(writer: &Writer, restore: &EtcdRestore, cluster: &Cluster) -> Result<bool, ReconcileError> {
    let Some(patch) = operations::ownership(&restore.metadata, cluster) else { return Ok(false) };
    fault::around("own-restore", writer.merge(restore, patch)).await.map(|_| true)
}

/// Removes the finalizer of a restore.
pub async fn release_restore(writer: &Writer, restore: &EtcdRestore) -> Result<(), ReconcileError> {
    if !restore.finalizers().iter().any(|finalizer| finalizer == RESTORE_FINALIZER) {
        return Ok(());
    }
    fault::around("release-restore", writer.remove_finalizer(restore, RESTORE_FINALIZER)).await
}

/// Writes phase, plan and the condition `Ready`.
pub async fn write_restore_status(
    writer: &Writer,
    restore: &EtcdRestore,
    decision: &Decision,
    now: Timestamp,
) -> Result<(), ReconcileError> {
    let ready = ConditionUpdate::new(READY, decision.phase == Phase::Completed, decision.reason, &decision.message);
    let conditions = update_conditions(restore.conditions(), vec![ready], restore.metadata.generation, now);
    let status = EtcdRestoreStatus { phase: Some(decision.phase), plan: decision.plan.clone(), conditions };
    fault::around("write-restore-status", writer.apply_status(restore, &status, &[])).await
}

impl ControlPlaneReconciler {
    /// Writes the status of a decision. After a step that changes the record, the next reconcile does that, unless the
    /// step has failed.
    pub(in crate::controlplane) async fn report_restore(
        &self,
        restore: &EtcdRestore,
        decision: &Decision,
        has_succeeded: bool,
    ) -> Result<(), ReconcileError> {
        let changes_record = !matches!(decision.step, None | Some(Step::CreateMachine(_) | Step::Fence(_)));
        if changes_record && has_succeeded {
            return Ok(());
        }
        let decision = Decision { phase: restore.phase(), ..decision.clone() };
        write_restore_status(&self.actor.writer, restore, &decision, self.clock.now()).await
    }

    /// Performs the step of a decision.
    pub(in crate::controlplane) async fn perform_restore_step(
        &self,
        observed: &ManagementState,
        inspection: &WorkloadInspection,
        facts: &Facts,
        restore: &EtcdRestore,
        decision: &Decision,
    ) -> Result<(), ReconcileError> {
        let Some(step) = &decision.step else { return Ok(()) };
        self.actor.confirm_machines(observed).await?;
        tracing::info!(restore = restore.name_any(), ?step, "Performing a step of a restore.");
        match step {
            Step::Record(progress) => self.record_progress(observed, restore, progress.clone()).await,
            Step::CreateMachine(name) => self.create_receiver(observed, facts, restore, name).await,
            Step::Fence(machines) => self.fence(observed, machines).await,
            Step::Repair(progress) => {
                self.repair(inspection, progress).await?;
                let finishing = Progress { phase: Phase::Finishing, since: self.clock.now(), ..progress.clone() };
                self.record_progress(observed, restore, finishing).await
            }
            Step::Complete(progress) => {
                self.clean_up(observed, inspection, progress).await?;
                self.record_progress(observed, restore, progress.clone()).await
            }
            Step::Release => release_restore(&self.actor.writer, restore).await,
        }
    }

    /// Fails if the restore has changed since the decision, for example because it was deleted.
    async fn record_progress(
        &self,
        observed: &ManagementState,
        restore: &EtcdRestore,
        mut progress: Progress,
    ) -> Result<(), ReconcileError> {
        if progress.phase == Phase::Preparing && progress.machine.is_none() {
            let name = observed.desired.machine_name(&self.random.name_suffix());
            progress.machine =
                Some(name.map_err(|error| ReconcileError::new(ErrorCategory::Terminal, error.to_string()))?);
        }
        let others = restore.finalizers().iter().map(String::as_str).filter(|name| *name != RESTORE_FINALIZER);
        let finalizers: Vec<_> = others.chain((!progress.phase.is_final()).then_some(RESTORE_FINALIZER)).collect();
        let mut patch = restore.recording(PROGRESS, &progress);
        patch["metadata"]["finalizers"] = json!(finalizers);
        fault::around("record-restore", self.actor.writer.merge(restore, patch)).await.map(drop)
    }

    /// Creates the Machine that waits for the data. Its annotations end with the first update after the restore.
    async fn create_receiver(
        &self,
        observed: &ManagementState,
        facts: &Facts,
        restore: &EtcdRestore,
        name: &str,
    ) -> Result<(), ReconcileError> {
        let (desired, template) = (&observed.desired, self.read_template(observed).await?);
        let mut config = objects::kubeadm_config(desired, name, KubeadmCommand::Init);
        config.annotations_mut().insert(kubeadm::restore::ANNOTATION.to_owned(), restore.protocol());
        kubeadm::restore::require_data(&mut config.spec.0);
        let machine = |kind: &str| {
            let mut machine =
                objects::new_machine(desired, name, &selection::failure_domain_for_new_machine(facts), kind, None);
            machine.annotations_mut().insert(SKIP_REMEDIATION.to_owned(), String::new());
            machine
        };
        self.actor.create_objects(desired, &template, config, machine).await.map(drop)
    }

    /// The deletion comes first, so that a Machine which remains after a crash still has its protections.
    async fn fence(&self, observed: &ManagementState, names: &[String]) -> Result<(), ReconcileError> {
        for machine in names.iter().filter_map(|name| observed.machine(name)) {
            self.actor.delete_machine(machine).await?;
            let annotations = json!({CLEANUP_HOOK: null, EXCLUDE_DRAINING: "", EXCLUDE_VOLUME_WAIT: ""});
            // With the value 0, core Cluster API would try forever to delete the Node.
            let patch = json!({
                "metadata": {"uid": machine.uid(), "annotations": annotations},
                "spec": {"deletion": {"nodeDeletionTimeoutSeconds": NODE_DELETION_TIMEOUT}},
            });
            let key = ObjectKey::of(&**machine);
            let patched = self.actor.writer.merge_unchecked::<cluster_api::v1beta2::Machine>(&key, &patch);
            fault::around("fence-machine", patched).await?;
        }
        Ok(())
    }

    async fn repair(&self, inspection: &WorkloadInspection, progress: &Progress) -> Result<(), ReconcileError> {
        let name = progress.plan.survivor.clone().unwrap_or_default();
        let (EtcdAccess::Managed(options), Some(own)) = (&inspection.access, progress.survivors.get(&name)) else {
            return Err(ReconcileError::transient("The Secret with the etcd CA cannot be used: restore it"));
        };
        let survivors: Vec<_> = progress.survivors.values().copied().collect();
        let mut failure = String::new();
        for address in progress.addresses.get(&name).into_iter().flatten() {
            let repair = self.machine_connector.repair(*address, *own, &survivors, options);
            match fault::around("repair-quorum", repair).await {
                Ok(()) => return Ok(()),
                Err(error) => failure = error.to_string(),
            }
        }
        Err(ReconcileError::transient(format!(
            "Waiting for etcd on Machine {name}; if a survivor is lost too, delete this EtcdRestore and make a new one: \
             {failure}"
        )))
    }

    /// Deletes the Nodes of deleted Machines, and the workers whose Nodes the snapshot does not have: a kubelet registers
    /// only when it starts.
    async fn clean_up(
        &self,
        observed: &ManagementState,
        inspection: &WorkloadInspection,
        progress: &Progress,
    ) -> Result<(), ReconcileError> {
        let own = observed.machines.iter().filter(|machine| !machine.is_deleting()).map(|machine| machine.name_any());
        let machines: Vec<_> = own.chain(observed.other_machines.iter().cloned()).collect();
        fault::around("delete-nodes", workload::delete_nodes_without_machine(inspection.client()?, &machines)).await?;
        if progress.machine.is_some() {
            self.update_kubeadm_config(observed, inspection).await?;
        }
        let workers = progress.plan.replace_workers.iter().filter(|name| observed.other_machines.contains(name));
        for worker in
            workers.filter_map(|name| self.caches.machines.get(&ObjectKey::new(&observed.desired.namespace, name)))
        {
            self.actor.delete_machine(&worker).await?;
        }
        Ok(())
    }
}
