//! Stores the objects of a cluster after they have changed, also while its API server does not
//! answer.

use std::{collections::HashMap, sync::Arc, time::Duration};

use cluster_api::{conditions::ConditionUpdate, labels::CLUSTER_NAME};
use kube::{CustomResource, Resource, ResourceExt, core::PartialObjectMeta};
use manager::{
    ControllerBuilder, Informer, Manager, ObjectKey, Outcome, ReconcileError, Reconciler,
    informer::CacheableResource,
};
use operations::{EtcdBackup, backup::OBJECTS_STORED};
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::context::{Context, RETRY, cluster_of, failure, keys_of};
use crate::{
    objects::{self, Objects, text},
    problem::{Reason, Result},
    store::Contents,
};

/// Least time between two collections for a cluster.
const PAUSE: Duration = Duration::from_secs(20);
const WORKERS: usize = 4;

#[derive(CustomResource, Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[kube(
    group = "controlplane.cluster.x-k8s.io",
    version = "v1beta2",
    kind = "KubeadmControlPlane",
    namespaced
)]
struct ControlPlaneSpec {}

#[derive(CustomResource, Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[kube(
    group = "cluster.x-k8s.io",
    version = "v1beta2",
    kind = "MachineDeployment",
    namespaced
)]
struct DeploymentSpec {}

#[derive(CustomResource, Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[kube(
    group = "infrastructure.cluster.x-k8s.io",
    version = "v1beta1",
    kind = "DCSCluster",
    namespaced
)]
struct SiteSpec {}

#[derive(CustomResource, Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[kube(
    group = "infrastructure.cluster.x-k8s.io",
    version = "v1beta1",
    kind = "DCSIpHostnamePool",
    namespaced
)]
struct PoolSpec {}

/// What is known about the last collection of a backup. Objects that are not watched, such as
/// Secrets, are stored with the next change or snapshot.
#[derive(Default)]
struct Collection {
    /// When it began, by the monotonic clock.
    at: Option<Duration>,
    /// Whether it was stored, and nothing has changed since it began.
    is_current: bool,
    /// Generation of the backup with which it has failed. Another one may have the cure, and is
    /// tried at once.
    failed_generation: Option<i64>,
    /// UIDs of its objects.
    uids: Vec<String>,
}

type Collections = Arc<Mutex<HashMap<ObjectKey, Collection>>>;

struct ObjectReconciler {
    context: Arc<Context>,
    collections: Collections,
}

pub fn register(manager: &mut Manager, context: &Arc<Context>) {
    let collections = Collections::default();
    let reconciler = ObjectReconciler {
        context: Arc::clone(context),
        collections: Arc::clone(&collections),
    };
    let controller =
        manager.controller("etcdbackup-objects", &context.backups, reconciler, WORKERS);
    let watch = Watch {
        backups: context.backups.clone(),
        collections,
    };
    let controller = watch.add(controller, &context.backups);
    let controller = watch.add(controller, &context.clusters);
    let controller = watch.add(controller, &context.machines);
    let controller = watch.add(controller, &metadata::<KubeadmControlPlane>(manager));
    let controller = watch.add(controller, &metadata::<MachineDeployment>(manager));
    let controller = watch.add(controller, &metadata::<DCSCluster>(manager));
    watch.add(controller, &metadata::<DCSIpHostnamePool>(manager));
}

fn metadata<K: CacheableResource>(manager: &mut Manager) -> Informer<PartialObjectMeta<K>> {
    manager.informer(Informer::optional())
}

struct Watch {
    backups: Informer<EtcdBackup>,
    collections: Collections,
}

impl Watch {
    /// Marks the collections that a change of a spec or of the records in annotations makes
    /// outdated.
    fn add<K: CacheableResource>(
        &self,
        controller: ControllerBuilder,
        cache: &Informer<K>,
    ) -> ControllerBuilder {
        let backups = self.backups.clone();
        let collections = Arc::clone(&self.collections);
        controller.watches(cache, move |old, new| {
            let state = |object: &K| {
                let metadata = object.meta();
                (
                    metadata.generation,
                    metadata.annotations.clone(),
                    metadata.owner_references.clone(),
                )
            };
            if old.map(state) == new.map(state) {
                return Vec::new();
            }
            let Some(object) = new.or(old) else {
                return Vec::new();
            };
            let mut collections = collections.lock();
            let cluster = object
                .labels()
                .get(CLUSTER_NAME)
                .cloned()
                .unwrap_or_else(|| object.name_any());
            let mut keys = keys_of(&backups, &cluster_of(object, &cluster));
            // Clusters may share a pool.
            if K::kind(&()) == DCSIpHostnamePool::kind(&()) {
                let has_it = |collection: &Collection| {
                    object
                        .uid()
                        .is_some_and(|uid| collection.uids.contains(&uid))
                };
                keys.extend(
                    collections
                        .iter()
                        .filter(|(_, collection)| has_it(collection))
                        .map(|(key, _)| key.clone()),
                );
            }
            for key in &keys {
                collections.entry(key.clone()).or_default().is_current = false;
            }
            keys
        })
    }
}

impl Reconciler for ObjectReconciler {
    async fn reconcile(&self, key: &ObjectKey) -> std::result::Result<Outcome, ReconcileError> {
        let Some(backup) = self.context.backups.get(key) else {
            self.collections.lock().remove(key);
            return Ok(Outcome::AwaitChange);
        };
        // The backup is one of the objects, and only returns with its Cluster if that owns it.
        let cluster = self.context.cluster(&backup);
        if cluster
            .as_ref()
            .is_ok_and(|cluster| operations::ownership(&backup.metadata, cluster).is_some())
        {
            return Ok(Outcome::AwaitChange);
        }
        // Nothing is read for a paused or missing Cluster, so that does not delay the next attempt.
        if cluster.is_ok() {
            let now = self.context.clock.monotonic();
            let mut collections = self.collections.lock();
            let last = collections.entry(key.clone()).or_default();
            if last
                .failed_generation
                .take_if(|failed| Some(*failed) != backup.metadata.generation)
                .is_some()
            {
                last.at = None;
            }
            match last
                .at
                .and_then(|at| (at + PAUSE).checked_sub(now))
                .filter(|rest| !rest.is_zero())
            {
                _ if last.is_current => return Ok(Outcome::AwaitChange),
                Some(rest) => return Ok(Outcome::Requeue(rest)),
                None => (last.at, last.is_current) = (Some(now), true),
            }
        }
        let stored = self.store(key, &backup).await;
        let update = match &stored {
            Ok(()) => ConditionUpdate::new_true(OBJECTS_STORED, "Stored"),
            Err(problem) => failure(OBJECTS_STORED, problem),
        };
        let reported = self
            .context
            .report(&*backup, backup.conditions(), update)
            .await;
        if stored.is_ok() && reported.is_ok() {
            return Ok(Outcome::AwaitChange);
        }
        let mut collections = self.collections.lock();
        let last = collections.entry(key.clone()).or_default();
        last.is_current = false;
        last.failed_generation = backup.metadata.generation;
        reported.map(|()| Outcome::Requeue(RETRY))
    }
}

impl ObjectReconciler {
    /// Stores the objects, unless the newest file has the same.
    async fn store(&self, key: &ObjectKey, backup: &EtcdBackup) -> Result<()> {
        let store = self.context.store(backup).await?;
        let last = store.list_objects().await?;
        let time = self.context.next_second().await;
        let objects = objects::collect(self.context.writer.client(), backup).await?;
        let uids = objects
            .iter()
            .map(|object| text(object, "/metadata/uid").to_owned())
            .collect();
        self.collections.lock().entry(key.clone()).or_default().uids = uids;
        if let Some(newest) = last.into_iter().find(|stored| *stored <= time) {
            match store.read_objects(newest).await {
                Ok(stored) if Objects(&stored.objects).digest() == Objects(&objects).digest() => {
                    return Ok(());
                }
                Err(problem) if problem.reason != Reason::SnapshotUnusable => return Err(problem),
                _ => {}
            }
        }
        store
            .write_objects(&Contents {
                origin: store.origin.clone(),
                time,
                database: None,
                objects,
            })
            .await
    }
}
