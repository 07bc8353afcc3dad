//! The controller of `CredentialRotation` objects. It changes the Secrets of a cluster in three stages, has the machines
//! replaced by their normal rollouts, and probes the result. The control plane reads what it must replace from the status.

mod act;
mod decide;
mod keys;
mod observe;
mod preflight;
mod record;
#[cfg(test)]
mod tests;

use std::{sync::Arc, time::Duration};

use cluster_api::{paused, v1beta2::Cluster};
use etcd::EtcdTimeouts;
use manager::{
    BlockingExecutor, ErrorCategory, Manager, ObjectKey, Outcome, ReconcileError, Reconciler, Writer, clock::Clock,
    secrets::SecretCache, workload::WorkloadClusters,
};
use operations::{
    CredentialRotation,
    rotation::{SECRET_SUFFIX, reason},
};

pub use self::act::EFFECTS;
use self::{
    decide::{Report, blocked, waiting},
    record::State,
};
use crate::{
    api::v1beta2::KubeadmControlPlane,
    controlplane::{Caches, control_plane_of_cluster},
    workload::PodConnector,
};

const WORKERS: usize = 8;
/// Requeue interval during a step.
const POLL: Duration = Duration::from_secs(2);
/// Requeue interval while a person must act.
const RETRY: Duration = Duration::from_secs(15);
/// Requeue interval between two stages. A Secret that is edited then must hold the creation of Machines.
const GUARD: Duration = Duration::from_secs(60);

struct RotationReconciler {
    caches: Caches,
    pods: Arc<dyn PodConnector>,
    writer: Writer,
    secrets: SecretCache,
    workload: WorkloadClusters,
    clock: Arc<dyn Clock>,
    blocking_executor: BlockingExecutor,
    timeouts: EtcdTimeouts,
}

pub(crate) fn register(manager: &mut Manager, caches: &Caches, pods: Arc<dyn PodConnector>, timeouts: EtcdTimeouts) {
    let reconciler = RotationReconciler {
        caches: caches.clone(),
        pods,
        writer: manager.writer(),
        secrets: manager.secrets(),
        workload: manager.workload(),
        clock: manager.clock(),
        blocking_executor: manager.blocking_executor(),
        timeouts,
    };
    let all = caches.rotations.clone();
    manager.controller("credentialrotation", &caches.rotations, reconciler, WORKERS).watches(
        &caches.clusters,
        move |old, new| {
            let has_changed = old.map(|it| it.spec.paused) != new.map(|it| it.spec.paused);
            new.map(ObjectKey::of).filter(|key| has_changed && all.get(key).is_some()).into_iter().collect()
        },
    );
}

impl RotationReconciler {
    /// Returns the Cluster and its control plane, or why they cannot be changed.
    fn cluster(&self, rotation: &CredentialRotation) -> Result<(Arc<Cluster>, Arc<KubeadmControlPlane>), &'static str> {
        let cluster = self.caches.clusters.get(&ObjectKey::of(rotation));
        let cluster = cluster.ok_or("No Cluster has the name of this object: create it with the name of one")?;
        let control_plane = control_plane_of_cluster(&cluster).and_then(|key| self.caches.control_planes.get(&key));
        let control_plane = control_plane.ok_or("The Cluster has no KubeadmControlPlane")?;
        if cluster.is_deleting() {
            return Err("The Cluster is being deleted");
        }
        if [&rotation.metadata, &control_plane.metadata].iter().any(|it| paused::is_paused(Some(&cluster), it)) {
            return Err("The Cluster, its control plane or this object is paused: resume it");
        }
        Ok((cluster, control_plane))
    }

    /// Takes one action. Returns the report, or `None` if the next action follows at once.
    async fn proceed(
        &self,
        rotation: &CredentialRotation,
        state: &mut Option<State>,
    ) -> Result<Option<Report>, ReconcileError> {
        let (cluster, control_plane) = match self.cluster(rotation) {
            Ok(found) => found,
            Err(obstacle) => return Ok(Some(blocked(obstacle))),
        };
        self.own(rotation, &cluster).await?;
        let key = state_key(&ObjectKey::of(rotation));
        let secret = self.secrets.get_live(&key).await?;
        *state = match secret.as_deref().map(State::read).transpose() {
            Ok(state) => state,
            Err(cause) => return Ok(Some(blocked(format!("Secret {} {cause}: restore it", key.name)))),
        };
        let observed = self.observe(rotation, (cluster, &control_plane), secret, state.as_ref()).await?;
        self.act(&observed, state.as_ref(), decide::next(&observed.facts)).await
    }
}

/// Returns the key of the Secret with the state of a cluster's rotation.
fn state_key(cluster: &ObjectKey) -> ObjectKey {
    cluster.with_name(format!("{}-{SECRET_SUFFIX}", cluster.name))
}

impl Reconciler for RotationReconciler {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Outcome, ReconcileError> {
        let Some(rotation) = self.caches.rotations.get(key) else { return Ok(Outcome::AwaitChange) };
        let is_current = rotation.ready().is_some_and(|it| it.observed_generation == rotation.metadata.generation);
        if is_current && rotation.unfinished().is_none() {
            return Ok(Outcome::AwaitChange);
        }
        let (mut state, holds) = (None, rotation.ready().is_some_and(|it| it.reason == reason::CREDENTIALS_WRONG));
        let report = match self.proceed(&rotation, &mut state).await {
            Ok(None) => return Ok(Outcome::Requeue(Duration::ZERO)),
            Ok(Some(report)) => report,
            Err(error) if error.category == ErrorCategory::Conflict || state.is_none() || holds => return Err(error),
            // API servers come and go during a rotation.
            Err(error) => waiting(format!("Retrying: {error}")),
        };
        self.write_status(&rotation, state.as_ref().map(|state| &state.record), &report).await?;
        Ok(match report.0 {
            reason::IN_PROGRESS => Outcome::Requeue(POLL),
            reason::BLOCKED | reason::CREDENTIALS_WRONG => Outcome::Requeue(RETRY),
            reason::TARGET_REACHED => Outcome::Requeue(GUARD),
            _ => Outcome::AwaitChange,
        })
    }
}
