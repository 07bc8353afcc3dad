//! Protects the Secrets of a cluster: the encryption configuration, and the credentials of the
//! site. Secrets are not watched. The first is checked every hour, the second whenever the cluster
//! controller has read it.

use std::{mem, sync::Arc, time::Duration};

use cluster_api::{
    labels::MOVE,
    owner, paused,
    v1beta2::{Cluster, GROUP as CORE},
};
use k8s_openapi::api::core::v1::Secret;
use kube::{ResourceExt, api::ListParams};
use manager::{
    Enqueuer, Informer, Manager, ObjectKey, Outcome, ReconcileError, Reconciler, Writer,
    bounded_cache::{BoundedCache, MAX_OBJECTS},
    clock::Clock,
    fault,
    rechecks::{HOURLY, Rechecks, may_have_paused},
    secrets::SecretCache,
};
use serde_json::{Value, json};
use tokio::sync::Mutex;

use crate::{
    api::{CLUSTER_FINALIZER, DCSCluster},
    caches::Caches,
    controllers::{
        encryption,
        infra::{is_external, map_cluster},
    },
    site::{ACCEPTED_LOGIN_AGE, credentials::is_accepted},
};

/// Names of all effects of this controller, for crash tests.
pub const EFFECTS: &[&str] = &[
    "encryption-keep-secret",
    "credentials-record",
    "credentials-protect",
    "credentials-release",
];

/// Annotation of a `DCSCluster` with the name of the Secret that has its finalizer. It is written
/// before the finalizer.
pub(crate) const PROTECTED: &str = "infrastructure.cluster.x-k8s.io/dcs-credentials";
/// Maximum length of a cluster's name in a finalizer.
const NAME_LIMIT: usize = 63;
/// Time within which a cluster is deleted after its Secret if both are deleted by the same command.
const DELETION_WINDOW: Duration = Duration::from_secs(20);

/// Reconciles the Secrets of `DCSCluster`s.
pub struct SecretReconciler {
    caches: Caches,
    secrets: ProtectedSecrets,
    rechecks: Rechecks,
    clock: Arc<dyn Clock>,
    /// When each Secret, by UID, was first seen deleted.
    deletions: BoundedCache<String, Duration>,
}

impl SecretReconciler {
    /// Creates a reconciler over these caches.
    pub fn new(manager: &Manager, caches: &Caches, secrets: &ProtectedSecrets) -> Self {
        Self {
            caches: caches.clone(),
            secrets: secrets.clone(),
            rechecks: manager.rechecks(&caches.clusters),
            clock: manager.clock(),
            deletions: BoundedCache::new(MAX_OBJECTS),
        }
    }

    async fn repair_encryption_secret(
        &self,
        infra: &DCSCluster,
        cluster: &Cluster,
    ) -> Result<(), ReconcileError> {
        let reference = infra.spec.encryption_provider_config_ref.as_ref();
        let name = reference.map_or_else(
            || encryption::secret_name(cluster),
            |reference| reference.name.clone(),
        );
        let Some(secret) = self
            .secrets
            .cache
            .get_live(&ObjectKey::of(infra).with_name(name))
            .await?
        else {
            // A Secret that this provider creates has its owner from the start.
            if reference.is_some() {
                self.rechecks.forget(&ObjectKey::of(infra));
            }
            return Ok(());
        };
        // Clusters can share a referenced Secret, so none owns it.
        let patch = match reference {
            Some(_) => (!secret.labels().contains_key(MOVE))
                .then(|| json!({"metadata": {"labels": {MOVE: ""}}})),
            None => encryption::correction(&secret, cluster),
        };
        let Some(patch) = patch else { return Ok(()) };
        self.secrets
            .merge("encryption-keep-secret", &secret, patch)
            .await
    }

    /// Keeps the credentials until all objects at the site are deleted, in whatever order the
    /// manifests are deleted.
    async fn protect_credentials(
        &self,
        infra: &DCSCluster,
        cluster: &Cluster,
    ) -> Result<Option<Duration>, ReconcileError> {
        let name = infra.spec.secret_name();
        let protected = infra.annotations().get(PROTECTED).map(String::as_str);
        if protected.is_some() && protected != name {
            self.secrets.release(infra).await?;
        }
        // The Secret of an identity is not among the manifests of a cluster.
        let Some(name) = name else {
            return self.record_protected(infra, None).await.map(|()| None);
        };
        let key = ObjectKey::of(infra).with_name(name);
        let secret = match self
            .secrets
            .cache
            .get_within(ACCEPTED_LOGIN_AGE, &key)
            .await?
        {
            // A deleted Secret may have been replaced since it was cached.
            Some(cached) if cached.metadata.deletion_timestamp.is_some() => {
                self.secrets.cache.get_live(&key).await?
            }
            cached => cached,
        };
        let Some(secret) = secret else {
            return Ok(None);
        };
        if secret.metadata.deletion_timestamp.is_some() {
            // If the cluster is not deleted shortly after its Secret, the user is replacing the
            // Secret.
            let left = DELETION_WINDOW.saturating_sub(self.time_since_deletion(&secret));
            if !left.is_zero() {
                return Ok(Some(left));
            }
            // The release cannot be undone, so read the cluster from the API server: the cache may
            // be outdated.
            let clusters = self
                .secrets
                .writer
                .api::<Cluster>(&infra.namespace().unwrap_or_default());
            let current =
                ListParams::default().fields(&format!("metadata.name={}", cluster.name_any()));
            if clusters
                .list(&current)
                .await?
                .iter()
                .all(|cluster| cluster.metadata.deletion_timestamp.is_some())
            {
                return Ok(None);
            }
            self.secrets.release(infra).await?;
            return Ok(None);
        }
        // A refused login is repeated when the Secret changes, so the Secret is not changed until a
        // login was accepted.
        if is_accepted(infra) && protection(&secret, infra).is_some() {
            self.record_protected(infra, Some(name)).await?;
            self.secrets.protect(&key, infra).await?;
        }
        Ok(None)
    }

    /// Counts from when this process first saw the deletion. The timestamp in the Secret is from
    /// the clock of the API server, which can differ by more than [`DELETION_WINDOW`].
    fn time_since_deletion(&self, secret: &Secret) -> Duration {
        let uid = secret.uid().unwrap_or_default();
        let now = self.clock.monotonic();
        let first_seen = self.deletions.get(&uid).unwrap_or(now);
        self.deletions.insert(uid, first_seen);
        now.saturating_sub(first_seen)
    }

    async fn record_protected(
        &self,
        infra: &DCSCluster,
        name: Option<&str>,
    ) -> Result<(), ReconcileError> {
        if infra.annotations().get(PROTECTED).map(String::as_str) == name {
            return Ok(());
        }
        let patch = json!({"metadata": {"annotations": {PROTECTED: name}}});
        fault::around(
            "credentials-record",
            self.secrets.writer.merge(infra, patch),
        )
        .await
        .map(drop)
    }
}

impl Reconciler for SecretReconciler {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Outcome, ReconcileError> {
        let Some(infra) = self.caches.infras.get(key) else {
            return Ok(Outcome::AwaitChange);
        };
        let cluster = owner::of_kind(&infra.metadata, CORE, "Cluster")
            .and_then(|_| self.caches.cluster_of(&*infra));
        let Some(cluster) = cluster else {
            return Ok(Outcome::AwaitChange);
        };
        let is_deleting = infra.metadata.deletion_timestamp.is_some()
            || cluster.metadata.deletion_timestamp.is_some();
        if is_deleting || is_external(&infra) || paused::is_paused(Some(&cluster), &infra.metadata)
        {
            self.rechecks.forget(key);
            return Ok(Outcome::AwaitChange);
        }
        if self.rechecks.take_due(&*infra, &cluster, HOURLY) {
            self.repair_encryption_secret(&infra, &cluster)
                .await
                .inspect_err(|_| self.rechecks.forget(key))?;
        }
        let outcome = Outcome::AwaitChange.requeue_within(self.rechecks.requeue_after(key, HOURLY));
        // A cluster with this finalizer releases the credentials before it is deleted. Without the
        // finalizer, the Secret would keep its own forever.
        if !infra
            .finalizers()
            .iter()
            .any(|finalizer| finalizer == CLUSTER_FINALIZER)
        {
            return Ok(outcome);
        }
        Ok(outcome.requeue_within(self.protect_credentials(&infra, &cluster).await?))
    }
}

/// Adds the controller to the manager. Returns a handle that enqueues clusters.
pub fn register(
    manager: &mut Manager,
    caches: &Caches,
    reconciler: SecretReconciler,
    workers: usize,
) -> Enqueuer {
    let map = |old: Option<&Cluster>, new: Option<&Cluster>| {
        map_cluster(
            old.filter(|old| new.is_none_or(|new| !may_have_paused(old, new))),
            new,
        )
    };
    manager
        .controller("dcscluster-secrets", &caches.infras, reconciler, workers)
        .watches(&caches.clusters, map)
        .enqueuer()
}

/// Adds and removes the finalizers of credentials Secrets; cheap to clone.
#[derive(Clone)]
pub struct ProtectedSecrets {
    writer: Writer,
    cache: SecretCache,
    infras: Informer<DCSCluster>,
    /// Held from the read of a Secret to its write. If the clusters that share a Secret wrote it at
    /// the same time, all but one of them would fail on a conflict.
    writing: Arc<Mutex<()>>,
}

impl ProtectedSecrets {
    /// Creates it with the writer and the Secret cache of the manager.
    pub fn new(manager: &Manager, caches: &Caches) -> Self {
        Self {
            writer: manager.writer(),
            cache: manager.secrets(),
            infras: caches.infras.clone(),
            writing: Arc::default(),
        }
    }

    /// Adds the finalizer of a cluster to its credentials Secret.
    async fn protect(&self, key: &ObjectKey, infra: &DCSCluster) -> Result<(), ReconcileError> {
        let _writing = self.writing.lock().await;
        let Some(secret) = self.cache.get_within(ACCEPTED_LOGIN_AGE, key).await? else {
            return Ok(());
        };
        let Some(patch) = protection(&secret, infra) else {
            return Ok(());
        };
        self.merge("credentials-protect", &secret, patch).await
    }

    /// Removes the finalizer from the credentials Secret of a cluster, and those of clusters that
    /// were deleted by force.
    pub async fn release(&self, infra: &DCSCluster) -> Result<(), ReconcileError> {
        let Some(name) = infra.annotations().get(PROTECTED) else {
            return Ok(());
        };
        let key = ObjectKey::of(infra).with_name(name);
        let _writing = self.writing.lock().await;
        let Some(secret) = self.cache.get_live(&key).await? else {
            return Ok(());
        };
        self.cache.remove(&key);
        let mut secret = Arc::unwrap_or_clone(secret);
        let own = finalizer(infra);
        for present in mem::take(secret.finalizers_mut()) {
            if present == own || !self.is_left_over(&key, &present).await? {
                secret.finalizers_mut().push(present);
            }
        }
        // This writes the whole list.
        fault::around(
            "credentials-release",
            self.writer.remove_finalizer(&secret, &own),
        )
        .await
    }

    /// Whether a finalizer of a Secret is that of a `DCSCluster` that does not exist.
    async fn is_left_over(
        &self,
        secret: &ObjectKey,
        finalizer: &str,
    ) -> Result<bool, ReconcileError> {
        let Some((CLUSTER_FINALIZER, name)) = finalizer.split_once('/') else {
            return Ok(false);
        };
        if self.infras.get(&secret.with_name(name)).is_some() {
            return Ok(false);
        }
        // The cache lacks new clusters, and those of a manager with another watch filter.
        let by_name = ListParams::default().fields(&format!("metadata.name={name}"));
        Ok(self
            .writer
            .api::<DCSCluster>(&secret.namespace)
            .list(&by_name)
            .await?
            .items
            .is_empty())
    }

    async fn merge(
        &self,
        effect: &'static str,
        secret: &Secret,
        patch: Value,
    ) -> Result<(), ReconcileError> {
        let key = ObjectKey::of(secret);
        // The Secret stays in the cache meanwhile, because other clusters would each read it.
        let written = fault::around(effect, self.writer.merge(secret, patch))
            .await
            .inspect_err(|_| self.cache.remove(&key))?;
        self.cache.insert(&key, written);
        Ok(())
    }
}

/// Returns the finalizer of a cluster on its credentials Secret. Clusters may share a Secret, so
/// each has its own finalizer.
fn finalizer(infra: &DCSCluster) -> String {
    format!("{CLUSTER_FINALIZER}/{}", infra.name_any())
}

/// Returns the patch that adds the finalizer and the label for `clusterctl move` to a credentials
/// Secret, or `None` if it has both.
fn protection(secret: &Secret, infra: &DCSCluster) -> Option<Value> {
    let finalizer = finalizer(infra);
    let is_protected =
        secret.finalizers().contains(&finalizer) && secret.labels().contains_key(MOVE);
    // Names of clusters that were created before names were validated may be too long for a
    // finalizer.
    if is_protected || infra.name_any().len() > NAME_LIMIT {
        return None;
    }
    let others = secret
        .finalizers()
        .iter()
        .filter(|known| **known != finalizer);
    let finalizers: Vec<&String> = others.chain([&finalizer]).collect();
    Some(json!({"metadata": {"finalizers": finalizers, "labels": {MOVE: ""}}}))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::DCSClusterSpec;

    #[test]
    fn protects_secret_once_per_cluster() {
        let infra = |name: &str| DCSCluster::new(name, DCSClusterSpec::default());
        let mut secret = Secret::default();
        secret.metadata.finalizers = Some(vec![finalizer(&infra("a"))]);
        let expected = json!({
            "metadata": {
                "labels": {MOVE: ""},
                "finalizers": [
                    "dcscluster.infrastructure.cluster.x-k8s.io/a",
                    "dcscluster.infrastructure.cluster.x-k8s.io/b",
                ],
            },
        });
        assert_eq!(protection(&secret, &infra("b")), Some(expected));
        assert!(
            protection(&secret, &infra("a")).is_some(),
            "`clusterctl move` would not move it"
        );
        secret.metadata.labels = Some([(MOVE.to_owned(), String::new())].into());
        assert_eq!(protection(&secret, &infra("a")), None);
    }
}
