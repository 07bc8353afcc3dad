//! Detects changes of objects that a control plane depends on and that are not watched: its cluster's certificate and
//! kubeconfig Secrets, and the infrastructure template. The resource versions of their metadata are polled. A change
//! drops the cached copies and triggers a reconcile, which restores a lost owner reference or finds a restored Secret.

use std::{collections::HashMap, sync::Arc, time::Duration};

use cluster_api::{owner, v1beta2::GROUP};
use futures::future::try_join_all;
use k8s_openapi::api::core::v1::Secret;
use kube::{Api, Client, ResourceExt, api::GetParams};
use kubeadm::{kubeconfig, pki::Purpose};
use manager::{
    Enqueuer, ErrorCategory, Informer, Manager, ObjectKey, Outcome, ReconcileError, Reconciler, clock::Clock,
    random::Random, secrets::SecretCache,
};
use parking_lot::Mutex;

use crate::{
    api::{v1beta2::KubeadmControlPlane, validation::has_external_etcd},
    controlplane::desired_state::infrastructure_template_of,
    external_objects::ExternalObjects,
};

/// Time between two polls of a control plane's objects. A poll takes a handful of metadata reads.
const POLL_INTERVAL: Duration = Duration::from_secs(90);
/// Maximum number of control planes polled at the same time.
const MAX_CONCURRENT_POLLS: usize = 4;

/// Polls the metadata of objects that are not watched.
pub struct MetadataPoller {
    control_planes: Informer<KubeadmControlPlane>,
    client: Client,
    secrets: SecretCache,
    external_objects: Arc<ExternalObjects>,
    clock: Arc<dyn Clock>,
    random: Arc<dyn Random>,
    trigger: Enqueuer,
    polled: Mutex<HashMap<ObjectKey, LastPoll>>,
}

/// The last poll of a control plane's objects.
struct LastPoll {
    next: Duration,
    versions: Option<Vec<Option<String>>>,
}

impl MetadataPoller {
    /// Registers the poller with the manager. `trigger` enqueues control planes.
    pub fn register(
        manager: &mut Manager,
        control_planes: &Informer<KubeadmControlPlane>,
        external_objects: Arc<ExternalObjects>,
        trigger: Enqueuer,
    ) {
        let poller = Self {
            control_planes: control_planes.clone(),
            client: manager.client(),
            secrets: manager.secrets(),
            external_objects,
            clock: manager.clock(),
            random: manager.random(),
            trigger,
            polled: Mutex::default(),
        };
        let _ = manager.controller("kubeadmcontrolplane-unwatched", control_planes, poller, MAX_CONCURRENT_POLLS);
    }

    /// Returns the resource versions of a control plane's objects; `None` for one that does not exist.
    async fn versions(
        &self,
        control_plane: &KubeadmControlPlane,
        secrets: &[ObjectKey],
    ) -> Result<Vec<Option<String>>, ReconcileError> {
        let namespace = control_plane.namespace().unwrap_or_default();
        let api: Api<Secret> = Api::namespaced(self.client.clone(), &namespace);
        // Any version is good enough, so the API server can answer from its own cache.
        let any = GetParams::any();
        let reads = secrets.iter().map(|key| api.get_metadata_opt_with(&key.name, &any));
        let found = try_join_all(reads).await?;
        let mut versions: Vec<_> = found.into_iter().map(|found| found?.metadata.resource_version).collect();
        versions.push(
            match self.external_objects.live_metadata(&infrastructure_template_of(control_plane), &namespace).await {
                Ok(found) => found.and_then(|metadata| metadata.resource_version),
                Err(error) if matches!(error.category, ErrorCategory::Waiting(_)) => None,
                Err(error) => return Err(error),
            },
        );
        Ok(versions)
    }
}

impl Reconciler for MetadataPoller {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Outcome, ReconcileError> {
        let control_plane = self.control_planes.get(key).filter(|found| found.metadata.deletion_timestamp.is_none());
        let cluster = control_plane.as_ref().and_then(|found| owner::of_kind(&found.metadata, GROUP, "Cluster"));
        let (Some(control_plane), Some(cluster)) = (&control_plane, cluster) else {
            self.polled.lock().remove(key);
            return Ok(Outcome::AwaitChange);
        };
        let now = self.clock.monotonic();
        let millis = u64::try_from(POLL_INTERVAL.as_millis()).unwrap_or(u64::MAX);
        // Spread the first polls: after a start, all control planes are found at once.
        let first = || LastPoll { next: now + Duration::from_millis(self.random.below(millis)), versions: None };
        let next = self.polled.lock().entry(key.clone()).or_insert_with(first).next;
        if let Some(left) = next.checked_sub(now).filter(|left| !left.is_zero()) {
            return Ok(Outcome::Requeue(left));
        }
        let secrets: Vec<_> =
            secret_names(&cluster.name, control_plane).into_iter().map(|name| key.with_name(name)).collect();
        let versions = self.versions(control_plane, &secrets).await?;
        let polled = LastPoll { next: now + POLL_INTERVAL, versions: Some(versions.clone()) };
        let before = self.polled.lock().insert(key.clone(), polled).and_then(|before| before.versions);
        // The first poll has nothing to compare with. Changes since the last reconcile are unknown then, so it counts
        // as a change.
        if before != Some(versions) {
            for secret in &secrets {
                self.secrets.remove(secret);
            }
            self.external_objects.forget(&infrastructure_template_of(control_plane), &key.namespace);
            self.trigger.enqueue_resync(key.clone());
        }
        Ok(Outcome::Requeue(POLL_INTERVAL))
    }
}

/// Returns the names of a cluster's certificate and kubeconfig Secrets.
fn secret_names(cluster: &str, control_plane: &KubeadmControlPlane) -> Vec<String> {
    let has_external_etcd = control_plane.spec.kubeadm_config_spec.as_ref().is_some_and(has_external_etcd);
    let purposes = Purpose::for_control_plane(has_external_etcd);
    let certificates = purposes.into_iter().map(|purpose| purpose.secret_name(cluster));
    certificates.chain([kubeconfig::secret_name(cluster)]).collect()
}
