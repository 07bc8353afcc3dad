//! The KubeadmControlPlane controller. A reconcile reads the management cluster and the workload
//! cluster (`observe`), selects the next step (`decide`, pure functions over `facts`), executes it
//! and writes the status (`act`).

mod act;
mod decide;
mod desired_state;
mod expiry;
mod facts;
mod health;
mod in_place;
pub mod metrics;
mod objects;
mod observe;
mod rechecks;
mod requeue;
pub mod restore;
mod scale_up;
mod status;
mod verdict;
mod watches;

use std::{collections::HashMap, sync::Arc, time::Duration};

use cluster_api::{
    conditions::{ConditionUpdate, Status},
    labels::{CLUSTER_NAME, DELETE_FOR_MOVE},
    owner, paused,
    v1beta2::{Cluster, GROUP},
};
use etcd::EtcdTimeouts;
use jiff::Timestamp;
use kube::ResourceExt;
use manager::{
    ErrorCategory, EventRecorder, ObjectKey, Outcome, ReconcileError, Reconciler, StatusDelay,
    clock::Clock, extensions::Extensions, random::Random, rechecks::Rechecks,
    workload::WorkloadClusters,
};
use parking_lot::Mutex;

pub use self::{act::EFFECTS, status::events::EVENTS};
use self::{
    act::{Actor, secrets::ClusterSecrets},
    decide::delete::DeletionStep,
    observe::{ClusterReadiness, ComparedConfigs, ManagementState},
    requeue::{DELETION_POLL, REQUEUE_AFTER_STEP},
    scale_up::ScaleUp,
    status::{events, report::ReconcileReport},
};
pub(crate) use self::{
    desired_state::DesiredState,
    health::aggregate::join_names,
    observe::{BY_CLUSTER, Caches, compare::boot_revision, control_plane_of_cluster},
    watches::register,
};
use crate::{
    api::{names::FINALIZER, v1beta2::KubeadmControlPlane},
    external_objects::{ExternalObjects, machine_pools},
    replacement::Replacer,
    workload::{MachineConnector, OpenEtcd, WorkloadWatcher},
};

/// Settings from command line flags.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// Maximum number of control planes to reconcile concurrently.
    pub concurrency: usize,
    /// How long health conditions are kept while the workload cluster is unreachable. After that,
    /// they are set to `Unknown`.
    pub grace_period: Duration,
    /// Timeouts for etcd.
    pub etcd: EtcdTimeouts,
}

/// Reconciles KubeadmControlPlane objects.
struct ControlPlaneReconciler {
    caches: Caches,
    actor: Actor,
    replacer: Replacer,
    external_objects: Arc<ExternalObjects>,
    rechecks: Rechecks,
    status_delay: StatusDelay,
    /// Absent without the feature gate `InPlaceUpdates`.
    extensions: Option<Extensions>,
    secrets: ClusterSecrets,
    workload: WorkloadClusters,
    machine_connector: Arc<dyn MachineConnector>,
    watcher: WorkloadWatcher,
    /// Connections to the etcd of control planes whose Machines are changing.
    open_etcd: Mutex<HashMap<ObjectKey, OpenEtcd>>,
    clock: Arc<dyn Clock>,
    random: Arc<dyn Random>,
    events: EventRecorder,
    metrics: Arc<manager::metrics::Metrics>,
    grace_period: Duration,
    /// State kept between reconciles, by control plane. All of it can be lost: a restart begins
    /// without it.
    retained: Mutex<HashMap<ObjectKey, RetainedState>>,
}

#[derive(Clone, Debug)]
struct AddOnsCheck {
    at: Duration,
    /// The desired state with which the add-ons were compared.
    desired: String,
}

/// The response with which an extension holds a rollout. Events must not repeat the call early.
#[derive(Clone, Debug)]
struct HeldRollout {
    hold: verdict::Hold,
    machine: String,
    /// Generation of the control plane about which the extension was asked.
    generation: Option<i64>,
    until: Duration,
}

/// State of a control plane kept between reconciles.
#[derive(Clone, Debug, Default)]
struct RetainedState {
    /// Time of the first attempt to connect to the workload cluster.
    first_attempt: Option<Timestamp>,
    /// Time of the last successful read of the workload cluster.
    last_success: Option<Timestamp>,
    /// When this process last removed the etcd member of a Machine.
    member_removed_at: Option<Duration>,
    /// The last check that has found the add-ons up to date.
    add_ons: Option<AddOnsCheck>,
    /// Whether this process has added the finalizer, so that no other one has created a Machine.
    is_new: bool,
    /// The scale-up whose last step created a Machine.
    scale_up: Option<ScaleUp>,
    /// The last response of an extension that held the rollout.
    held: Option<HeldRollout>,
    /// What the Machines have answered to the probes of a restore.
    probes: restore::ProbeHistory,
    /// Since when each reconcile has found a problem, without a new read of the Secrets.
    problem_since: Option<Duration>,
    /// Digest of what users can change in the control plane, as of the last reconcile.
    edits: Option<u64>,
    /// Whether each KubeadmConfig matched in the last reconcile.
    compared: Option<ComparedConfigs>,
    /// What was read of its certificates.
    certificates: expiry::Readings,
    /// When this process last tried to free the space of etcd.
    reclaimed_at: Option<Duration>,
    /// What this process knows of the pods of CoreDNS.
    dns: act::Spread,
    /// The Cluster for which metrics are exported.
    cluster: Option<ObjectKey>,
}

impl ControlPlaneReconciler {
    /// Drops the state and the metrics of a deleted control plane.
    fn forget(&self, key: &ObjectKey) {
        if let Some(cluster) = self
            .retained
            .lock()
            .remove(key)
            .and_then(|retained| retained.cluster)
        {
            expiry::export(&self.metrics, &cluster, &[]);
            self.secrets.forget(&cluster);
        }
        self.rechecks.forget(key);
        self.disconnect(key);
    }

    /// Closes the connections that outlast a reconcile.
    fn disconnect(&self, key: &ObjectKey) {
        self.watcher.stop(key);
        self.open_etcd.lock().remove(key);
    }

    /// Reconciles a control plane that is not paused.
    async fn reconcile_control_plane(
        &self,
        key: &ObjectKey,
        control_plane: Arc<KubeadmControlPlane>,
        cluster: Arc<Cluster>,
        paused: ConditionUpdate,
    ) -> Result<Outcome, ReconcileError> {
        let now = self.clock.now();
        self.expire_cached_reads(&control_plane, &cluster);
        let mut compared = self
            .retained
            .lock()
            .get_mut(key)
            .and_then(|retained| retained.compared.take());
        let mut observed = ManagementState::read(
            &self.caches,
            &self.external_objects,
            control_plane,
            cluster,
            now,
            &mut compared,
        )
        .await?;
        self.retained
            .lock()
            .entry(key.clone())
            .or_default()
            .compared = compared;
        let refused_taints = observed.drop_refused_taints(&self.actor.writer).await;
        let mut report = ReconcileReport::new(&observed, paused);
        if let Some(refusal) = decide::adoption::refusal(&observed) {
            report.failure = Some(refusal.clone());
            self.write_status(&observed, &report, false).await?;
            self.emit_events(&observed, [events::adoption_refused(&refusal)])
                .await;
            return Err(ReconcileError::new(ErrorCategory::Terminal, refusal));
        }
        if !observed.orphans.is_empty() && !observed.is_deleting() {
            self.actor.adopt_machines(&observed).await?;
            return Ok(Outcome::Requeue(REQUEUE_AFTER_STEP));
        }
        let result = if observed.is_deleting() {
            self.reconcile_delete(key, &observed, &mut report).await
        } else {
            self.reconcile_normal(key, &observed, &mut report).await
        };
        // Conflicts are expected and retried. Every other error is reported in the conditions.
        let failure = result
            .as_ref()
            .err()
            .filter(|error| error.category != ErrorCategory::Conflict);
        report.failure = failure
            .map(ToString::to_string)
            .or_else(|| report.add_ons.clone())
            .or(refused_taints);
        let has_problem = failure.is_some() || report.is_unreadable || report.expiring.is_some();
        let next_read = self.plan_next_read(key, &observed, has_problem);
        let completed = report.deletion == Some(DeletionStep::Completed);
        let written = if completed {
            Ok(None)
        } else {
            self.write_status(&observed, &report, result.is_ok()).await
        };
        self.emit_events(&observed, events::collect(&report, result.as_ref().err()))
            .await;
        let outcome = result?;
        let status_delay = written?;
        if completed {
            self.actor.remove_finalizer(&observed).await?;
            self.forget(key);
            self.secrets.forget(&ObjectKey::of(&*observed.cluster));
            self.workload.forget(&ObjectKey::of(&*observed.cluster));
            return Ok(Outcome::AwaitChange);
        }
        Ok(outcome
            .requeue_within(status_delay)
            .requeue_within(next_read))
    }

    async fn reconcile_normal(
        &self,
        key: &ObjectKey,
        observed: &ManagementState,
        report: &mut ReconcileReport,
    ) -> Result<Outcome, ReconcileError> {
        if !self.prepare(observed, report).await? {
            return Ok(Outcome::AwaitChange);
        }

        let inspection = self.inspect_workload(key, observed).await?;
        let readiness = ClusterReadiness {
            initialized: inspection.initialized,
            certificates_available: report.certificates.status == Status::True,
        };
        report.add_inspection(
            observed,
            &inspection,
            readiness,
            self.random.below(u64::MAX),
        );
        report.facts.updates_in_place = self.extensions.is_some();
        report.expiring = self.check_expiry(key, observed).await?;
        self.observe_successor(observed, &mut report.facts).await?;
        let restores = self
            .observe_restores(key, observed, &inspection, &report.facts)
            .await;

        let of_restores = restore::decide(&report.facts, restores);
        report
            .facts
            .running
            .extend(of_restores.iter().filter_map(restore::Decision::starts));
        let decision = match (&inspection.workload, inspection.initialized) {
            (Err(reason), true) => decide::next_while_unreachable(&report.facts, reason),
            _ => decide::next(&report.facts),
        };
        report.add_decision(&decision);

        let poll = self
            .act_on_restores(observed, &inspection, report, of_restores)
            .await?;
        let acted = self
            .act(key, observed, &inspection, report, &decision)
            .await;
        // A full etcd can be why the step has failed.
        let next_run = self
            .look_after_space(key, observed, &inspection, report)
            .await;
        Ok(acted?.requeue_within(poll).requeue_within(next_run?))
    }

    /// Deletes the Machines of a control plane that is being deleted.
    async fn reconcile_delete(
        &self,
        key: &ObjectKey,
        observed: &ManagementState,
        report: &mut ReconcileReport,
    ) -> Result<Outcome, ReconcileError> {
        let readiness = ClusterReadiness {
            initialized: observed.control_plane.is_initialized(),
            certificates_available: true,
        };
        report.facts = observed.facts(Err("the control plane is being deleted"), readiness, 0);
        if let Ok(inspection) = self.inspect_workload(key, observed).await {
            report.add_inspection(observed, &inspection, readiness, 0);
        }
        let pools = if observed.machines.is_empty() {
            Vec::new()
        } else {
            machine_pools(
                self.actor.writer.client(),
                &ObjectKey::of(&*observed.cluster),
            )
            .await?
        };
        let deletion = decide::delete::next(
            observed.machines.len(),
            !observed.cluster.is_deleting(),
            &observed.other_machines,
            &pools,
        );
        report.deletion = Some(deletion.clone());
        match deletion {
            DeletionStep::Completed | DeletionStep::WaitingForCluster => {
                return Ok(Outcome::AwaitChange);
            }
            DeletionStep::WaitingForWorkers { .. } => {}
            DeletionStep::DeleteMachines => self.actor.delete_machines(&observed.machines).await?,
        }
        Ok(Outcome::Requeue(DELETION_POLL))
    }
}

impl Reconciler for ControlPlaneReconciler {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Outcome, ReconcileError> {
        let Some(control_plane) = self.caches.control_planes.get(key) else {
            self.forget(key);
            return Ok(Outcome::AwaitChange);
        };
        let deleting = control_plane.metadata.deletion_timestamp.is_some();
        let owner =
            owner::of_kind(&control_plane.metadata, GROUP, "Cluster").map(|owner| &owner.name);
        // Core Cluster API adds the owner reference, which triggers another reconcile. It does not
        // if the Cluster was deleted without its dependents, but waits for the control plane all
        // the same.
        let name = match owner {
            None if deleting => control_plane.labels().get(CLUSTER_NAME),
            owner => owner,
        };
        let Some(cluster_key) = name.map(|name| key.with_name(name)) else {
            return Ok(Outcome::AwaitChange);
        };
        let Some(cluster) = self.caches.clusters.get(&cluster_key) else {
            return Err(ReconcileError::transient(format!(
                "Cluster {cluster_key} is not in the cache yet"
            )));
        };
        // `clusterctl move` removes the finalizer just before it deletes the object.
        let is_leaving = control_plane.annotations().contains_key(DELETE_FOR_MOVE);
        if !deleting
            && !is_leaving
            && !control_plane
                .finalizers()
                .iter()
                .any(|finalizer| finalizer == FINALIZER)
        {
            self.actor.add_finalizer(&control_plane).await?;
            self.retained.lock().entry(key.clone()).or_default().is_new = true;
            return Ok(Outcome::AwaitChange);
        }
        let pause = paused::condition(Some(&cluster), &control_plane.metadata);
        if paused::is_paused(Some(&cluster), &control_plane.metadata) {
            self.disconnect(key);
            self.rechecks.forget(key);
            self.write_paused(&control_plane, pause).await?;
            return Ok(Outcome::AwaitChange);
        }
        self.reconcile_control_plane(key, control_plane, cluster, pause)
            .await
    }
}
