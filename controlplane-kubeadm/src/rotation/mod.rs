//! The controller of `CredentialRotation` objects. It changes the Secrets of a cluster in three
//! stages, has the machines replaced by their normal rollouts, and probes the result. The control
//! plane reads what it must replace from the status.

mod act;
mod decide;
mod observe;
mod preflight;
mod report;
#[cfg(test)]
mod tests;

use std::{sync::Arc, time::Duration};

use cluster_api::{paused, v1beta2::Cluster};
use etcd::EtcdTimeouts;
use manager::{
    BlockingExecutor, ErrorCategory, Manager, ObjectKey, Outcome, ReconcileError, Reconciler,
    Writer, clock::Clock, secrets::SecretCache, workload::WorkloadClusters,
};
use operations::{CredentialRotation, concurrency::Operation};

pub use self::act::EFFECTS;
use self::{
    act::StepResult,
    report::{Reason, Report, blocked, waiting},
};
use crate::{
    api::v1beta2::KubeadmControlPlane,
    controlplane::{Caches, control_plane_of_cluster},
    credentials::{record::State, state_key},
    replacement::Replacer,
    workload::PodConnector,
};

const WORKERS: usize = 8;
/// Requeue interval during a step.
const POLL: Duration = Duration::from_secs(2);
/// Requeue interval while a person must act.
const RETRY: Duration = Duration::from_secs(15);
/// Requeue interval between two stages, in which a Secret may be edited.
const GUARD: Duration = Duration::from_secs(60);

struct RotationReconciler {
    caches: Caches,
    pods: Arc<dyn PodConnector>,
    writer: Writer,
    replacer: Replacer,
    secrets: SecretCache,
    workload: WorkloadClusters,
    clock: Arc<dyn Clock>,
    blocking_executor: BlockingExecutor,
    timeouts: EtcdTimeouts,
}

pub(crate) fn register(
    manager: &mut Manager,
    caches: &Caches,
    pods: Arc<dyn PodConnector>,
    timeouts: EtcdTimeouts,
) {
    let reconciler = RotationReconciler {
        caches: caches.clone(),
        pods,
        replacer: Replacer::new(manager),
        writer: manager.writer(),
        secrets: manager.secrets(),
        workload: manager.workload(),
        clock: manager.clock(),
        blocking_executor: manager.blocking_executor(),
        timeouts,
    };
    let all = caches.rotations.clone();
    manager
        .controller("credentialrotation", &caches.rotations, reconciler, WORKERS)
        .watches(&caches.clusters, move |old, new| {
            let has_changed =
                old.map(|cluster| cluster.spec.paused) != new.map(|cluster| cluster.spec.paused);
            new.map(ObjectKey::of)
                .filter(|key| has_changed && all.get(key).is_some())
                .into_iter()
                .collect()
        });
}

impl RotationReconciler {
    /// Returns the Cluster and its control plane, or why they cannot be changed.
    fn cluster(
        &self,
        rotation: &CredentialRotation,
    ) -> Result<(Arc<Cluster>, Arc<KubeadmControlPlane>), String> {
        let cluster = self.caches.clusters.get(&ObjectKey::of(rotation));
        let cluster = cluster
            .ok_or("No Cluster has the name of this object: create it with the name of one")?;
        let control_plane =
            control_plane_of_cluster(&cluster).and_then(|key| self.caches.control_planes.get(&key));
        let control_plane = control_plane.ok_or("The Cluster has no KubeadmControlPlane")?;
        let is_paused = [&rotation.metadata, &control_plane.metadata]
            .iter()
            .any(|object| paused::is_paused(Some(&cluster), object));
        let running = Operation::of_cluster(cluster.is_deleting(), is_paused);
        match rotation
            .running_stage()
            .map_or(Operation::Trust, Operation::from)
            .obstacle(&running)
        {
            Some((_, reason)) => Err(format!("The rotation holds, because {reason}")),
            None => Ok((cluster, control_plane)),
        }
    }

    /// Takes one action and reports it.
    async fn proceed(&self, rotation: &CredentialRotation) -> Result<Outcome, ReconcileError> {
        let hold = async |report: Report| {
            self.write_status(rotation, None, &report)
                .await
                .map(|()| next_reconcile(&report))
        };
        let (cluster, control_plane) = match self.cluster(rotation) {
            Ok(found) => found,
            Err(obstacle) => return hold(decide::held(rotation, obstacle)).await,
        };
        self.own(rotation, &cluster).await?;
        let key = state_key(&ObjectKey::of(rotation));
        let secret = self.secrets.get_live(&key).await?;
        let state = match secret.as_deref().map(State::read).transpose() {
            Ok(None) if rotation.running_stage().is_some() => {
                Err("was deleted during the rotation")
            }
            state => state,
        };
        let state = match state {
            Ok(state) => state,
            Err(cause) => {
                return hold(blocked(format!("Secret {} {cause}: restore it", key.name))).await;
            }
        };
        let observed = self
            .observe(rotation, cluster, &control_plane, secret, state.as_ref())
            .await?;
        let report = match self
            .act(&observed, state.as_ref(), decide::next(&observed.facts))
            .await
        {
            Ok(StepResult::Done) => return Ok(Outcome::Requeue(Duration::ZERO)),
            Ok(StepResult::Waiting(report)) => report,
            Err(error) if error.category == ErrorCategory::Conflict => return Err(error),
            // API servers come and go during a rotation.
            Err(error) => waiting(format!("Retrying: {error}")),
        };
        let report = observed.facts.escalated(report);
        self.write_status(rotation, Some(&observed.facts), &report)
            .await?;
        Ok(next_reconcile(&report))
    }
}

fn next_reconcile(report: &Report) -> Outcome {
    if report.needs_new_spec {
        return Outcome::AwaitChange;
    }
    match report.reason {
        Reason::InProgress => Outcome::Requeue(POLL),
        Reason::Blocked | Reason::CredentialsWrong => Outcome::Requeue(RETRY),
        Reason::TargetReached => Outcome::Requeue(GUARD),
        Reason::Completed | Reason::Aborted => Outcome::AwaitChange,
    }
}

impl Reconciler for RotationReconciler {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Outcome, ReconcileError> {
        let Some(rotation) = self.caches.rotations.get(key) else {
            return Ok(Outcome::AwaitChange);
        };
        let is_current = rotation
            .ready()
            .is_some_and(|ready| ready.observed_generation == rotation.metadata.generation);
        if is_current && rotation.unfinished().is_none() {
            return Ok(Outcome::AwaitChange);
        }
        self.proceed(&rotation).await
    }
}
