//! Performs the steps of a restore, and writes its status.

mod add_ons;

use std::time::Duration;

use cluster_api::{
    conditions::{ConditionUpdate, types::READY, update_conditions},
    labels::{ASSUMED_OFF, EXCLUDE_DRAINING, EXCLUDE_VOLUME_WAIT, QUORUM_LOST, SKIP_REMEDIATION},
    v1beta2::{Cluster, Machine},
};
use jiff::Timestamp;
use kube::ResourceExt;
use manager::{ErrorCategory, ObjectKey, ReconcileError, Writer, fault, secrets::text};
use operations::{
    EtcdRestore,
    record::{PROGRESS, Progress},
    restore::{EtcdRestoreStatus, Phase},
    rotation::Credential,
};
use serde_json::json;

use super::decide::{Decision, Reason, Step};
use crate::{
    api::names::{CLEANUP_HOOK, RESTORE_FINALIZER, condition::RESTORING},
    controlplane::{
        ControlPlaneReconciler,
        decide::{nodes::Cleanup, selection},
        facts::Facts,
        objects::{self, KubeadmCommand, NODE_DELETION_TIMEOUT},
        observe::{ManagementState, WorkloadInspection},
        status::report::ReconcileReport,
    },
    credentials::Reader,
    workload::{self, EtcdAccess},
};

/// The names of the effects that only restores have.
pub const EFFECTS: &[&str] = &[
    "own-restore",
    "record-restore",
    "fence-machine",
    "repair-quorum",
    "delete-nodes",
    "restore-authorities",
    "reset-add-ons",
    "assume-off",
    "write-restore-status",
    "release-restore",
];

/// Requeue interval while a restore runs. etcd and the API server start without a watch event.
const POLL_RUNNING: Duration = Duration::from_secs(2);
/// Requeue interval while a person must act, or the plan depends on probes of machines.
const POLL_WAITING: Duration = Duration::from_secs(10);

/// Requeue interval of a refused plan, whose cure may be an object that is not watched.
const POLL_REFUSED: Duration = Duration::from_secs(120);

/// Makes the Cluster the owner of a restore, and returns whether that was necessary.
pub async fn own_restore(
    writer: &Writer,
    restore: &EtcdRestore,
    cluster: &Cluster,
) -> Result<bool, ReconcileError> {
    let Some(patch) = operations::ownership(&restore.metadata, cluster) else {
        return Ok(false);
    };
    fault::around("own-restore", writer.merge(restore, patch))
        .await
        .map(|_| true)
}

/// Removes the finalizer of a restore.
pub async fn release_restore(writer: &Writer, restore: &EtcdRestore) -> Result<(), ReconcileError> {
    if !restore
        .finalizers()
        .iter()
        .any(|finalizer| finalizer == RESTORE_FINALIZER)
    {
        return Ok(());
    }
    fault::around(
        "release-restore",
        writer.remove_finalizer(restore, RESTORE_FINALIZER),
    )
    .await
}

/// Writes phase, plan and the condition `Ready`.
pub async fn write_restore_status(
    writer: &Writer,
    restore: &EtcdRestore,
    decision: &Decision,
    now: Timestamp,
) -> Result<(), ReconcileError> {
    let ready = ConditionUpdate::new(
        READY,
        decision.phase == Phase::Completed,
        decision.reason.as_str(),
        &decision.message,
    );
    let conditions = update_conditions(
        restore.conditions(),
        vec![ready],
        restore.metadata.generation,
        now,
    );
    let status = EtcdRestoreStatus {
        phase: Some(decision.phase),
        plan: decision.plan.clone(),
        conditions,
    };
    fault::around(
        "write-restore-status",
        writer.apply_status(restore, &status, &[]),
    )
    .await
}

impl ControlPlaneReconciler {
    /// Performs and reports the decision about each of `observed.restores`. Returns the time until
    /// the next ones.
    pub(in crate::controlplane) async fn act_on_restores(
        &self,
        observed: &ManagementState,
        inspection: &WorkloadInspection,
        report: &mut ReconcileReport,
        decisions: Vec<Decision>,
    ) -> Result<Option<Duration>, ReconcileError> {
        report.restoring = None;
        let mut delays = Vec::new();
        for (restore, mut decision) in observed.restores.iter().zip(decisions) {
            let performed = self
                .perform_restore_step(observed, inspection, &report.facts, restore, &decision)
                .await;
            let failure = performed
                .as_ref()
                .err()
                .filter(|error| error.category != ErrorCategory::Conflict);
            if let Some(error) = failure {
                let needs_person = decision.reason == Reason::Blocked
                    || error.is_rejected() && restore.is_running();
                decision.reason = if needs_person {
                    Reason::Blocked
                } else {
                    Reason::InProgress
                };
                decision.message = error.to_string();
            }
            // A record that was written may be reported as failed.
            if restore.is_running() || decision.is_running() {
                let message = format!("EtcdRestore {}: {}", restore.name_any(), decision.message);
                report.restoring = Some(ConditionUpdate::new(
                    RESTORING,
                    true,
                    decision.reason.as_str(),
                    message,
                ));
                delays.push(if decision.reason == Reason::Blocked {
                    POLL_WAITING
                } else {
                    POLL_RUNNING
                });
            } else if decision.reason == Reason::InProgress || report.facts.etcd.view().is_none() {
                delays.push(POLL_WAITING);
            } else if decision.reason == Reason::Blocked && !restore.spec.is_repair() {
                // A repair has nothing to wait for while etcd has a quorum.
                delays.push(POLL_REFUSED);
            }
            if performed.is_ok() || failure.is_some() {
                self.report_restore(restore, &decision, performed.is_ok())
                    .await?;
            }
        }
        Ok(delays.into_iter().min())
    }

    /// Writes the status of a decision. After a step that changes the record, the next reconcile
    /// does that, unless the step has failed.
    async fn report_restore(
        &self,
        restore: &EtcdRestore,
        decision: &Decision,
        has_succeeded: bool,
    ) -> Result<(), ReconcileError> {
        let changes_record = !matches!(
            decision.step,
            None | Some(Step::CreateMachine(_) | Step::Fence(_) | Step::DeleteWorker(_))
        );
        if changes_record && has_succeeded {
            return Ok(());
        }
        let decision = Decision {
            phase: restore.phase(),
            ..decision.clone()
        };
        write_restore_status(&self.actor.writer, restore, &decision, self.clock.now()).await
    }

    /// Performs the step of a decision.
    async fn perform_restore_step(
        &self,
        observed: &ManagementState,
        inspection: &WorkloadInspection,
        facts: &Facts,
        restore: &EtcdRestore,
        decision: &Decision,
    ) -> Result<(), ReconcileError> {
        let Some(step) = &decision.step else {
            return Ok(());
        };
        self.actor.confirm_caches(observed).await?;
        tracing::info!(
            restore = restore.name_any(),
            ?step,
            "Performing a step of a restore."
        );
        match step {
            Step::Record(progress) => {
                self.record_progress(observed, restore, progress.clone())
                    .await
            }
            Step::CreateMachine(name) => self.create_receiver(observed, facts, restore, name).await,
            Step::Fence(machines) => self.fence(observed, restore, machines).await,
            Step::Repair(progress) => {
                self.repair(inspection, progress).await?;
                let finishing = Progress {
                    phase: Phase::Finishing,
                    since: self.clock.now(),
                    ..progress.clone()
                };
                self.record_progress(observed, restore, finishing).await
            }
            Step::CleanUp(progress) => {
                if let Some(snapshot) = &progress.plan.data_time {
                    add_ons::reset(&self.actor.writer, &observed.cluster, snapshot.0).await?;
                }
                let workers = Some(self.clean_up(observed, inspection, restore).await?);
                self.record_progress(
                    observed,
                    restore,
                    Progress {
                        workers,
                        since: self.clock.now(),
                        ..progress.clone()
                    },
                )
                .await
            }
            Step::DeleteWorker(name) => match observed
                .workers
                .iter()
                .find(|worker| worker.name_any() == *name)
            {
                Some(worker) => self.replacer.delete_worker(worker).await,
                None => Ok(()),
            },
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
            progress.machine = Some(name.map_err(|error| {
                ReconcileError::new(ErrorCategory::Terminal, error.to_string())
            })?);
        }
        let others = restore
            .finalizers()
            .iter()
            .map(String::as_str)
            .filter(|name| *name != RESTORE_FINALIZER);
        let finalizers: Vec<_> = others
            .chain((!progress.phase.is_final()).then_some(RESTORE_FINALIZER))
            .collect();
        let mut patch = restore.recording(PROGRESS, &progress);
        patch["metadata"]["finalizers"] = json!(finalizers);
        fault::around("record-restore", self.actor.writer.merge(restore, patch))
            .await
            .map(drop)
    }

    /// Creates the Machine that waits for the data. Its annotations end with the first update after
    /// the restore.
    async fn create_receiver(
        &self,
        observed: &ManagementState,
        facts: &Facts,
        restore: &EtcdRestore,
        name: &str,
    ) -> Result<(), ReconcileError> {
        let desired = &observed.desired;
        let template = self.read_template(observed).await?;
        let mut config = objects::kubeadm_config(desired, name, KubeadmCommand::Init);
        config
            .annotations_mut()
            .insert(kubeadm::restore::ANNOTATION.to_owned(), restore.protocol());
        kubeadm::restore::require_data(&mut config.spec.0);
        let machine = |kind: &str| {
            let mut machine = objects::new_machine(
                desired,
                name,
                &selection::failure_domain_for_new_machine(facts),
                kind,
                None,
            );
            machine
                .annotations_mut()
                .insert(SKIP_REMEDIATION.to_owned(), String::new());
            machine
        };
        self.actor
            .create_objects(desired, &template, config, machine)
            .await
            .map(drop)
    }

    /// The deletion comes first, so that a Machine which remains after a crash still has its
    /// protections.
    async fn fence(
        &self,
        observed: &ManagementState,
        restore: &EtcdRestore,
        names: &[String],
    ) -> Result<(), ReconcileError> {
        for machine in names.iter().filter_map(|name| observed.machine(name)) {
            self.actor.delete_machine(machine).await?;
            let annotations = json!({
                CLEANUP_HOOK: null,
                EXCLUDE_DRAINING: "",
                EXCLUDE_VOLUME_WAIT: "",
                QUORUM_LOST: restore.spec.is_repair().then_some(""),
            });
            // With the value 0, core Cluster API would try forever to delete the Node.
            let patch = json!({
                "metadata": {"uid": machine.uid(), "annotations": annotations},
                "spec": {"deletion": {"nodeDeletionTimeoutSeconds": NODE_DELETION_TIMEOUT}},
            });
            let key = ObjectKey::of(&**machine);
            let patched = self.actor.writer.merge_unchecked::<Machine>(&key, &patch);
            fault::around("fence-machine", patched).await?;
        }
        Ok(())
    }

    async fn repair(
        &self,
        inspection: &WorkloadInspection,
        progress: &Progress,
    ) -> Result<(), ReconcileError> {
        let name = progress.plan.survivor.clone().unwrap_or_default();
        let (EtcdAccess::Managed(options), Some(own)) =
            (&inspection.access, progress.survivors.get(&name))
        else {
            return Err(ReconcileError::transient(
                "The Secret with the etcd CA cannot be used: restore it",
            ));
        };
        let survivors: Vec<_> = progress.survivors.values().copied().collect();
        let mut failure = String::new();
        for address in progress.addresses.get(&name).into_iter().flatten() {
            let repair = self
                .machine_connector
                .repair(*address, *own, &survivors, options);
            match fault::around("repair-quorum", repair).await {
                Ok(()) => return Ok(()),
                Err(error) => failure = error.to_string(),
            }
        }
        Err(ReconcileError::transient(format!(
            "Waiting for etcd on Machine {name}; if a survivor is lost too, delete this \
             EtcdRestore and make a new one: {failure}"
        )))
    }

    /// Deletes the Nodes of deleted Machines. Returns the workers that a snapshot does not know: a
    /// kubelet registers only when it starts, and a machine that has yet to join has lost its
    /// token.
    async fn clean_up(
        &self,
        observed: &ManagementState,
        inspection: &WorkloadInspection,
        restore: &EtcdRestore,
    ) -> Result<Vec<String>, ReconcileError> {
        let client = inspection.client()?;
        let vouched = restore
            .spec
            .assume_off
            .iter()
            .filter_map(|name| observed.machine(name));
        for machine in vouched.filter(|machine| machine.is_deleting()) {
            fault::around(
                "assume-off",
                self.actor.annotate(&**machine, json!({ASSUMED_OFF: ""})),
            )
            .await?;
        }
        let deletion = self
            .actor
            .delete_nodes_without_machine(observed, client, Cleanup::Restore);
        let nodes = fault::around("delete-nodes", deletion).await?;
        if restore.spec.is_repair() {
            return Ok(Vec::new());
        }
        self.update_kubeadm_config(observed, inspection).await?;
        if let Some(bundle) = self
            .rotated_authorities(&ObjectKey::of(&*observed.cluster))
            .await?
        {
            fault::around(
                "restore-authorities",
                workload::publish_for_joins(client.client(), &bundle),
            )
            .await?;
        }
        let booted = observed
            .workers
            .iter()
            .filter(|worker| worker.spec.bootstrap.data_secret_name.is_some());
        Ok(booted
            .filter(|worker| !nodes.contains(&worker.spec.provider_id))
            .map(|worker| worker.name_any())
            .collect())
    }

    /// Returns the CAs for joining machines, if a snapshot can have others.
    async fn rotated_authorities(
        &self,
        cluster: &ObjectKey,
    ) -> Result<Option<String>, ReconcileError> {
        let reader = Reader::live(&self.replacer.secrets, cluster);
        let state = reader.state().await?;
        let authority = reader.of(Credential::ClusterCA).await?;
        let authority = authority.ok_or_else(|| {
            ReconcileError::transient("The Secret with the cluster CA is missing: restore it")
        })?;
        let was_rotated = state.is_some() || kubeadm::rotation::revision(&*authority) > 0;
        Ok(state
            .and_then(|state| state.authorities_for_joins())
            .or_else(|| was_rotated.then(|| text(&authority, "tls.crt"))))
    }
}
