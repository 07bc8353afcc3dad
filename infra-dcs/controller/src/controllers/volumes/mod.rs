//! Gives the pods of a workload cluster volumes of the site. It does the work of a CSI controller
//! and its sidecars, but in the management cluster, so that the workload cluster needs no login.
//!
//! Nothing is recorded in the management cluster. The workload cluster has the requests, and the
//! site has the volumes under names that follow from them. So a move or a restore loses nothing.

mod act;
mod connection;
mod decide;
mod index;
mod inventory;
mod limits;
mod objects;
mod observe;
mod parameters;
mod pass;
mod quantity;
mod status;
mod step;
#[cfg(test)]
mod tests;
mod watches;
mod work;

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use cluster_api::{conditions::ConditionUpdate, paused};
use dcs_api::volumes::Volumes;
use dcs_proto::{owner, v1};
use manager::{
    Enqueuer, Manager, ObjectKey, Outcome, ReconcileError, Reconciler, clock::Clock,
    random::Random, secrets::SecretCache, with_cause, workload::WorkloadClusters,
};
use parking_lot::Mutex;

pub use self::{act::EFFECTS, objects::DRIVER, watches::register};
use self::{
    connection::Connection,
    inventory::{Inventory, Node},
    limits::Known,
    objects::Objects,
    pass::{Pass, State, Summary},
    work::Failure,
};
use crate::{
    api::DCSCluster,
    caches::{Caches, cluster_key},
    controllers::{STATUS_DELAY, infra::is_external, management::ManagementCluster, quota::Quota},
    records::{management::left_to, volumes::VolumeReport},
    site::{DeferredEnqueuer, Purpose, Site, Sites, StepError},
};

/// Pause after each pass, in which further events can arrive.
const PAUSE: Duration = Duration::from_millis(250);
/// Delay after the workload cluster has failed.
const RETRY: Duration = Duration::from_secs(10);
/// Delay after the site has not counted the volumes.
const RECOUNT: Duration = Duration::from_secs(60);
/// Time in which a new connection must list the objects.
const SYNC: Duration = Duration::from_secs(60);
/// Time for which a new connection waits for its claims, before it serves the other requests.
const CLAIMS_SYNC: Duration = Duration::from_secs(10);
/// Interval at which a kind is listed again while it exceeds its limit.
const RELIST: Duration = Duration::from_secs(100);
/// Age at which a connection is renewed, with the current kubeconfig.
const RENEWAL: Duration = Duration::from_secs(3600);

/// Reconciles the volumes of each `DCSCluster` that has `spec.volumes`.
pub struct VolumeReconciler {
    caches: Caches,
    sites: Sites,
    workload: WorkloadClusters,
    secrets: SecretCache,
    clock: Arc<dyn Clock>,
    random: Arc<dyn Random>,
    management: Arc<ManagementCluster>,
    quota: Quota,
    plugin_image: Option<String>,
    /// Enqueues a cluster in the controller that writes its status.
    statuses: Enqueuer,
    enqueuer: DeferredEnqueuer,
    memories: Mutex<HashMap<ObjectKey, Memory>>,
    /// The clusters whose volumes were counted since this process may change them.
    counted: Mutex<HashSet<ObjectKey>>,
}

/// What is kept of a cluster between its reconciles.
#[derive(Default)]
struct Memory {
    nodes: Vec<Node>,
    settings: Volumes,
    connection: Option<Connection>,
    connected_at: Duration,
    next_relist: Duration,
    has_plugin: bool,
    state: State,
    not_before: Duration,
    /// When the status must get the report that has changed.
    report_due: Option<Duration>,
}

impl Memory {
    /// A watch of an API server that has died ends only after minutes, so each change of the
    /// control plane renews the connection. That also covers a restore and a rotation of the CA.
    fn follow(&mut self, nodes: Vec<Node>, settings: &Volumes) {
        let is_server = |node: &&Node| node.is_control_plane;
        if self
            .nodes
            .iter()
            .filter(is_server)
            .ne(nodes.iter().filter(is_server))
        {
            self.connection = None;
        }
        if self.nodes != nodes || self.settings != *settings {
            for progress in self.state.work.requests.values_mut() {
                progress.not_before = Duration::ZERO;
            }
        }
        self.nodes = nodes;
        self.settings = settings.clone();
    }

    /// Lets the objects of the site's volumes into the caches, and finds out whether those that
    /// were left out fit now. Returns the delay of the next check.
    fn complete_caches(&mut self, objects: &Objects, now: Duration) -> Option<Duration> {
        let connection = self.connection.as_ref()?;
        connection.prefer(Known::new(&self.state.inventory, objects));
        if objects.omissions.is_empty() {
            return None;
        }
        if now >= self.next_relist && self.state.listed_at.is_some() {
            connection.complete();
            self.next_relist = now + RELIST;
        }
        Some(SYNC / 4)
    }

    fn disconnect(
        &mut self,
        condition: ConditionUpdate,
        delay: Duration,
        now: Duration,
    ) -> Summary {
        self.connection = None;
        self.not_before = now + delay;
        Summary {
            condition,
            again_after: Some(delay),
        }
    }
}

impl VolumeReconciler {
    /// Creates a reconciler over these caches.
    pub fn new(
        manager: &Manager,
        caches: &Caches,
        sites: &Sites,
        management: &Arc<ManagementCluster>,
        quota: &Quota,
        plugin_image: Option<String>,
        statuses: Enqueuer,
    ) -> Self {
        Self {
            caches: caches.clone(),
            sites: sites.clone(),
            workload: manager.workload(),
            secrets: manager.secrets(),
            clock: manager.clock(),
            random: manager.random(),
            management: Arc::clone(management),
            quota: quota.clone(),
            plugin_image,
            statuses,
            enqueuer: DeferredEnqueuer::default(),
            memories: Mutex::default(),
            counted: Mutex::default(),
        }
    }

    /// Returns whether this management cluster may change the volumes of a cluster now.
    fn may_act(&self, key: &ObjectKey, management_cluster: &str) -> bool {
        let Some(infra) = self.caches.infras.get(key) else {
            return false;
        };
        self.caches.cluster_of(&*infra).is_some_and(|cluster| {
            !paused::is_paused(Some(&cluster), &infra.metadata)
                && !is_external(&infra)
                && left_to(&infra, management_cluster).is_none()
                && self.caches.rival_of(&ObjectKey::of(&*cluster)).is_none()
        })
    }

    async fn site(&self, infra: &DCSCluster) -> Result<Result<Site, Failure>, ReconcileError> {
        let site = self.sites.of_cluster(infra, &self.secrets, Purpose::Read);
        match site.await {
            Ok(site) => Ok(Ok(site)),
            Err(StepError::Blocked(error)) => Ok(Err(Failure::for_owner(
                "the cluster has no login at the site",
                error,
            ))),
            Err(StepError::Failed(error)) => Err(error),
        }
    }

    async fn owner(
        &self,
        key: &ObjectKey,
        cluster: &ObjectKey,
    ) -> Result<v1::Owner, ReconcileError> {
        Ok(v1::Owner {
            management_cluster: self.management.uid().await?,
            resource: owner::pod_volumes(&key.namespace, &key.name),
            cluster: cluster.to_string(),
            ..v1::Owner::default()
        })
    }

    /// Finds the usage of a cluster that has no Node or does not answer. A move drops the usage in
    /// the status, a restore brings an old one back, and the other clusters of its identity depend
    /// on it. Returns the delay of another attempt.
    async fn count(
        &self,
        infra: &DCSCluster,
        cluster: &ObjectKey,
    ) -> Result<Option<Duration>, ReconcileError> {
        let key = ObjectKey::of(infra);
        if self.counted.lock().contains(&key) {
            return Ok(None);
        }
        // The DCSCluster reports a missing login or a silent site.
        let Ok(site) = self.site(infra).await? else {
            return Ok(Some(RECOUNT));
        };
        let mut inventory = Inventory::new(infra);
        let owner = self.owner(&key, cluster).await?;
        match observe::list(&site, &owner, &inventory).await {
            Ok(volumes) => inventory.volumes = volumes,
            Err(error) => {
                tracing::debug!(%error, "Cannot count the volumes.");
                return Ok(Some(RECOUNT));
            }
        }
        let mut report = self.caches.volume_reports.of(infra);
        report.usage = Some(inventory.listed());
        if self.caches.volume_reports.replace(infra, report) {
            self.statuses.enqueue(key.clone());
        }
        self.counted.lock().insert(key);
        Ok(None)
    }

    /// Returns `None` while a new connection lists the objects.
    async fn serve(
        &self,
        infra: &DCSCluster,
        cluster: &ObjectKey,
        memory: &mut Memory,
    ) -> Result<Option<Summary>, ReconcileError> {
        let key = ObjectKey::of(infra);
        if let Err(summary) = self.connect(&key, cluster, memory).await {
            return Ok(Some(summary));
        }
        let is_late = self.clock.monotonic() >= memory.connected_at + CLAIMS_SYNC;
        let is_ready = |found: &&Connection| found.has_synced() && (found.has_claims() || is_late);
        let Some(connection) = memory.connection.as_ref().filter(is_ready) else {
            return Ok(None);
        };
        let objects = connection.objects();
        let installed = match &self.plugin_image {
            _ if memory.has_plugin => Ok(()),
            Some(image) => act::plugin::install(&connection.client, &objects, image)
                .await
                .map_err(|error| with_cause(&error)),
            None => Err("set the provider's flag --volume-plugin-image".to_owned()),
        };
        memory.has_plugin = installed.is_ok();
        let site = self.site(infra).await?;
        let owner = self.owner(&key, cluster).await?;
        let pass = Pass {
            infra,
            settings: &memory.settings,
            owner: &owner,
            nodes: &memory.nodes,
            objects: &objects,
            client: &connection.client,
            quota: &self.quota,
            recent_calls: &self.caches.recent_calls,
            clock: &*self.clock,
            may_act: &|| self.may_act(&key, &owner.management_cluster),
        };
        let passed = pass.run(site, &mut memory.state).await;
        let now = self.clock.monotonic();
        let mut summary = match (passed, installed) {
            (Ok(summary), Ok(())) => summary,
            // An earlier plugin may still run, so the requests were served anyway.
            (Ok(summary), Err(cause)) => Summary {
                condition: status::waiting(&format!("cannot install the node plugin: {cause}")),
                again_after: summary.again_after.or(Some(SYNC)),
            },
            (Err(cause), _) => memory.disconnect(status::unknown(&cause), RETRY, now),
        };
        let for_caches = memory.complete_caches(&objects, now);
        summary.again_after = summary.again_after.into_iter().chain(for_caches).min();
        Ok(Some(summary))
    }

    /// Opens or renews the connection.
    async fn connect(
        &self,
        key: &ObjectKey,
        cluster: &ObjectKey,
        memory: &mut Memory,
    ) -> Result<(), Summary> {
        let now = self.clock.monotonic();
        if let Some(connection) = &memory.connection {
            let age = now.saturating_sub(memory.connected_at);
            if !connection.has_synced() && age >= SYNC {
                let cause = "the workload cluster does not list its volumes";
                return Err(memory.disconnect(status::unknown(cause), RETRY, now));
            }
            if age < RENEWAL {
                return Ok(());
            }
        }
        let connected = self.workload.connect(cluster).await;
        let client = connected
            .map_err(|error| memory.disconnect(status::unknown(&error.to_string()), RETRY, now))?;
        let enqueuer = self.enqueuer.clone();
        let key = key.clone();
        let notify = Arc::new(move || enqueuer.enqueue(key.clone()));
        let known = Known::new(&memory.state.inventory, &Objects::default());
        let random = Arc::clone(&self.random);
        memory.connection = Some(Connection::open(&client, known, random, notify));
        memory.connected_at = now;
        memory.has_plugin = false;
        Ok(())
    }

    /// Passes a summary on to the status. Changes are combined, because each costs a reconcile of
    /// the whole `DCSCluster`.
    fn report(&self, infra: &DCSCluster, summary: Summary, memory: &mut Memory) -> Outcome {
        let now = self.clock.monotonic();
        let reports = &self.caches.volume_reports;
        let listed = memory
            .state
            .listed_at
            .map(|_| memory.state.inventory.listed());
        let report = VolumeReport {
            condition: Some(summary.condition),
            usage: listed.or(reports.of(infra).usage),
        };
        if reports.replace(infra, report) {
            memory.report_due.get_or_insert(now + STATUS_DELAY);
        }
        if memory.report_due.take_if(|due| now >= *due).is_some() {
            self.statuses.enqueue(ObjectKey::of(infra));
        }
        memory.not_before = memory.not_before.max(now + PAUSE);
        Outcome::AwaitChange
            .requeue_within(summary.again_after)
            .requeue_within(memory.report_due.map(|due| due.saturating_sub(now)))
    }

    /// Drops the memory of a cluster that is not served, because another manager may change its
    /// volumes. Its last report remains, so that they still count.
    fn rest(&self, key: &ObjectKey) -> Outcome {
        let memory = self.memories.lock().remove(key);
        if memory.is_some_and(|memory| memory.report_due.is_some()) {
            self.statuses.enqueue(key.clone());
        }
        Outcome::AwaitChange
    }

    /// Drops the report too, for a cluster that is gone or has no volumes.
    fn forget(&self, key: &ObjectKey) -> Outcome {
        self.caches.volume_reports.remove(key);
        self.counted.lock().remove(key);
        self.rest(key)
    }
}

impl Reconciler for VolumeReconciler {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Outcome, ReconcileError> {
        let Some(infra) = self.caches.infras.get(key) else {
            return Ok(self.forget(key));
        };
        let (Some(settings), Some(cluster)) = (&infra.spec.volumes, cluster_key(&*infra)) else {
            return Ok(self.forget(key));
        };
        if !self.may_act(key, &self.management.uid().await?) {
            self.counted.lock().remove(key);
            return Ok(self.rest(key));
        }
        let not_before = self
            .memories
            .lock()
            .get(key)
            .map(|memory| memory.not_before);
        let delay = not_before
            .unwrap_or_default()
            .saturating_sub(self.clock.monotonic());
        if !delay.is_zero() {
            return Ok(Outcome::Requeue(delay));
        }
        let nodes = observe::nodes(&self.caches, &cluster);
        if nodes.is_empty() {
            let recount = self.count(&infra, &cluster).await?;
            return Ok(self.rest(key).requeue_within(recount));
        }
        let mut memory = self.memories.lock().remove(key).unwrap_or_default();
        memory.state.inventory.prefix = inventory::prefix(&infra);
        memory.follow(nodes, settings);
        let served = self.serve(&infra, &cluster, &mut memory).await;
        let outcome = served.map(|summary| match summary {
            Some(summary) => self.report(&infra, summary, &mut memory),
            None => Outcome::Requeue(PAUSE),
        });
        let is_disconnected = memory.connection.is_none();
        self.memories.lock().insert(key.clone(), memory);
        if is_disconnected {
            self.count(&infra, &cluster).await?;
        }
        outcome
    }
}
