//! The [`Manager`]: holds the clients, caches, controllers and webhooks of a provider until they
//! are started.

use std::{sync::Arc, time::Duration};

use cluster_api::v1beta2::Cluster;
use futures::future::BoxFuture;
use http::Uri;
use kube::{Client, Resource, ResourceExt};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use process::telemetry::{self, Telemetry};

use crate::{
    ObjectKey,
    blocking::BlockingExecutor,
    cli::{FeatureGates, ManagerArgs},
    client::{self, ClientError, ClientFactory, Clients, Requests, WorkloadClientFactory},
    clock::{Clock, SystemClock},
    crd_migrator::CrdMigrator,
    events::EventRecorder,
    extensions::Extensions,
    informer::{CacheableResource, Change, Informer},
    leader::LEASE_REQUEST_TIMEOUT,
    metrics::{Metrics, QueueLabels},
    own_cluster::{InCluster, OwnCluster},
    queue::Priority,
    random::{Random, SystemRandom},
    read_your_writes::UnobservedWrites,
    rechecks::Rechecks,
    secrets::SecretCache,
    shutdown::Shutdown,
    tls::CertificateError,
    webhook::Webhooks,
    worker::{Enqueuer, Reconciler, WatchFilterMatch, Worker},
    workload::WorkloadClusters,
    writer::Writer,
};

/// Names under which this process appears in the management cluster.
#[derive(Clone, Copy, Debug)]
pub struct ProviderIdentity {
    /// Name of the binary. It appears in Events, traces and the user agent.
    pub name: &'static str,
    /// Name of the provider: the value of the label `cluster.x-k8s.io/provider` on all objects of
    /// its installation.
    pub provider: &'static str,
    /// Version of the provider.
    pub version: &'static str,
    /// Name of the Lease for leader election.
    pub lease: &'static str,
    /// Field manager of all writes.
    pub field_manager: &'static str,
}

/// Reasons why a manager does not start, or stops.
#[derive(Debug, thiserror::Error)]
pub enum ManagerError {
    /// The kubeconfig or service account of the management cluster is missing or invalid.
    #[error("cannot create a client for the management cluster: {0}")]
    Client(#[from] ClientError),
    /// A server cannot listen on its address.
    #[error("cannot start a server: {0}")]
    Listen(#[from] std::io::Error),
    /// The webhook certificate cannot be read.
    #[error("webhook certificate: {0}")]
    Certificate(#[from] CertificateError),
    /// A flag, or a combination of flags, is invalid.
    #[error("{0}")]
    Flags(String),
    /// Objects of these kinds could not be listed.
    #[error(
        "cannot list {0}; check that the CRDs exist, and that the user may list and watch these \
         objects"
    )]
    Unreadable(String),
    /// A task of this process panicked.
    #[error("a background task failed: {0}")]
    TaskPanicked(String),
    /// The lease was lost: another process holds it, or it could not be renewed in time.
    #[error("leader election lost")]
    LeaseLost,
}

/// The pod that this process runs in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodIdentity {
    /// Name of the pod. It is part of the lease's holder identity, so that users can find the
    /// leader.
    pub name: String,
    /// Namespace of the pod. The Lease is created in it.
    pub namespace: String,
    /// How the pod reaches its own cluster; `None` if this process does not use the pod's service
    /// account.
    pub in_cluster: Option<InCluster>,
}

impl PodIdentity {
    /// Reads the pod from `POD_NAME` (or `HOSTNAME`) and `POD_NAMESPACE`. Outside of a pod, it is
    /// `default/<process>`. `server` is the address of the management cluster.
    fn from_environment(process: &str, server: &Uri) -> Self {
        let is_own = std::env::var("KUBERNETES_SERVICE_HOST").is_ok_and(|own| {
            server
                .host()
                .is_some_and(|host| host.trim_matches(['[', ']']) == own)
        });
        let in_cluster = match std::env::var("POD_UID") {
            Ok(pod_uid) if is_own => Some(InCluster {
                pod_uid,
                server: server.clone(),
            }),
            _ => None,
        };
        let name = std::env::var("POD_NAME").or_else(|_| std::env::var("HOSTNAME"));
        Self {
            name: name.unwrap_or_else(|_| process.to_owned()),
            namespace: std::env::var("POD_NAMESPACE").unwrap_or_else(|_| "default".to_owned()),
            in_cluster,
        }
    }
}

/// Everything that a manager takes from its environment: clients, time and randomness. Tests and
/// simulations replace them.
#[derive(Clone)]
pub struct Dependencies {
    /// The pod that this process runs in.
    pub pod: PodIdentity,
    /// Clients of the management cluster.
    pub clients: Clients,
    /// Creates clients for servers that run on a runtime of their own.
    pub client_factory: ClientFactory,
    /// Source of all times, timeouts and ages.
    pub clock: Arc<dyn Clock>,
    /// Source of all randomness, except for keys.
    pub random: Arc<dyn Random>,
    /// Creates the clients of workload clusters.
    pub workload_client_factory: WorkloadClientFactory,
    /// Runs computations that would block a worker.
    pub blocking_executor: BlockingExecutor,
    /// Injects crashes in a simulated process; `None` in a real one.
    pub crashes: Option<Arc<dyn fault::CrashHook>>,
    /// Metrics of this process. The clients already count their requests in them.
    pub metrics: Arc<Metrics>,
}

/// Builds a task from the token that stops it.
pub(crate) type TaskBuilder<Stop> = Box<dyn FnOnce(Stop) -> BoxFuture<'static, ()> + Send>;

/// A cache of any kind, for readiness and diagnostics.
pub(crate) trait CacheStatus: Send + Sync {
    /// Plural name of the cached kind.
    fn name(&self) -> String;
    /// Name of the CRD of the cached kind.
    fn crd_name(&self) -> String;
    fn has_synced(&self) -> bool;
    fn wait_for_sync(&self) -> BoxFuture<'_, ()>;
    fn state(&self) -> Value;
}

impl<K: CacheableResource> CacheStatus for Informer<K> {
    fn name(&self) -> String {
        K::plural(&()).into_owned()
    }

    fn crd_name(&self) -> String {
        format!("{}.{}", K::plural(&()), K::group(&()))
    }

    fn has_synced(&self) -> bool {
        Informer::has_synced(self)
    }

    fn wait_for_sync(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.wait_for_sync())
    }

    fn state(&self) -> Value {
        let invalid: std::collections::BTreeMap<_, _> = self
            .invalid()
            .into_iter()
            .map(|(key, reason)| (key.to_string(), reason))
            .collect();
        json!({
            "ready": Informer::has_synced(self),
            "objects": self.all().len(),
            "undecodable": invalid,
        })
    }
}

/// A provider's process. Add caches, controllers and webhooks, then call [`Manager::run`].
pub struct Manager {
    pub(crate) args: ManagerArgs,
    pub(crate) identity: ProviderIdentity,
    pub(crate) dependencies: Dependencies,
    pub(crate) telemetry: Option<Telemetry>,
    unobserved_writes: Arc<UnobservedWrites>,
    writer: Writer,
    secrets: SecretCache,
    pub(crate) workload: WorkloadClusters,
    pub(crate) informers: Vec<TaskBuilder<CancellationToken>>,
    pub(crate) caches: Vec<Arc<dyn CacheStatus>>,
    pub(crate) controllers: Vec<TaskBuilder<Shutdown>>,
    pub(crate) queues: Vec<(&'static str, Enqueuer)>,
    pub(crate) webhooks: Webhooks,
    /// Names of the CRDs that this provider converts between versions.
    pub(crate) converted_crds: &'static [&'static str],
}

impl Manager {
    /// Creates a manager from its flags: initializes logs and traces, reads the kubeconfig and
    /// creates the clients. It does not connect to the API server yet.
    pub async fn new(args: ManagerArgs, identity: ProviderIdentity) -> Result<Self, ManagerError> {
        let telemetry = telemetry::init(&args.telemetry, identity.name, identity.version)
            .map_err(ManagerError::Flags)?;
        // Fails only if a provider is already installed, for example by another test in the same
        // process.
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let metrics = Arc::new(Metrics::default());
        let user_agent = user_agent(identity);
        let kubeconfig = args
            .kubeconfig
            .as_deref()
            .filter(|path| !path.as_os_str().is_empty());
        let config = proxy::kubeconfig::load(kubeconfig, None)
            .await
            .map_err(ClientError::from)?;
        let requests = |limit| Requests {
            metrics: Some(Arc::clone(&metrics)),
            limit,
        };
        let dependencies = Dependencies {
            pod: PodIdentity::from_environment(identity.name, &config.cluster_url),
            client_factory: client::client_factory(
                config.clone(),
                &user_agent,
                LEASE_REQUEST_TIMEOUT,
                &metrics,
            ),
            clients: client::clients(
                config,
                &user_agent,
                &requests(args.requests.of_management()),
            )?,
            clock: Arc::new(SystemClock),
            random: Arc::new(SystemRandom),
            workload_client_factory: client::workload_client_factory(
                &user_agent,
                requests(args.requests.of_workload()),
            ),
            blocking_executor: BlockingExecutor::default(),
            crashes: None,
            metrics,
        };
        Ok(Self {
            telemetry: Some(telemetry),
            ..Self::with_dependencies(args, identity, dependencies)
        })
    }

    /// Creates a manager from the given dependencies. The caller initializes logs and traces.
    pub fn with_dependencies(
        args: ManagerArgs,
        identity: ProviderIdentity,
        dependencies: Dependencies,
    ) -> Self {
        let unobserved_writes = Arc::new(UnobservedWrites::default());
        let call = &dependencies.clients.call;
        let clock = &dependencies.clock;
        let writer = Writer::new(
            call.clone(),
            identity.field_manager,
            Arc::clone(&unobserved_writes),
            Arc::clone(clock),
        );
        let secrets = SecretCache::new(call.clone(), Arc::clone(clock));
        let workload = WorkloadClusters::new(
            secrets.clone(),
            Arc::clone(clock),
            Arc::clone(&dependencies.workload_client_factory),
            Arc::clone(&dependencies.metrics),
            OwnCluster::new(&dependencies.pod),
        );
        Self {
            args,
            identity,
            dependencies,
            telemetry: None,
            unobserved_writes,
            writer,
            secrets,
            workload,
            informers: Vec::new(),
            caches: Vec::new(),
            controllers: Vec::new(),
            queues: Vec::new(),
            webhooks: Webhooks::default(),
            converted_crds: &[],
        }
    }

    /// Client for live reads. Every request has a timeout.
    pub fn client(&self) -> Client {
        self.dependencies.clients.call.clone()
    }

    /// The clock of this process.
    pub fn clock(&self) -> Arc<dyn Clock> {
        Arc::clone(&self.dependencies.clock)
    }

    /// The random source of this process.
    pub fn random(&self) -> Arc<dyn Random> {
        Arc::clone(&self.dependencies.random)
    }

    /// Runs computations that would block a worker, such as the generation of keys.
    pub fn blocking_executor(&self) -> BlockingExecutor {
        self.dependencies.blocking_executor
    }

    /// Writes to the management cluster. Reconcilers must write through it: other writes are not
    /// covered by read-your-writes.
    pub fn writer(&self) -> Writer {
        self.writer.clone()
    }

    /// Records Events about objects.
    pub fn events(&self) -> EventRecorder {
        EventRecorder::new(self.writer.clone(), self.clock(), self.identity.name)
    }

    /// Reads Secrets by name, with a short cache.
    pub fn secrets(&self) -> SecretCache {
        self.secrets.clone()
    }

    /// Schedules the reads of objects that are not watched. Call it before a controller watches
    /// `clusters`.
    pub fn rechecks(&self, clusters: &Informer<Cluster>) -> Rechecks {
        Rechecks::new(clusters, self.clock(), self.random(), self.args.sync_period)
    }

    /// Calls runtime extensions.
    pub fn extensions(&self) -> Extensions {
        let args = self.args.extensions.clone();
        let user_agent = user_agent(self.identity).into();
        Extensions {
            client: self.client(),
            args,
            user_agent,
        }
    }

    /// Connects to workload clusters.
    pub fn workload(&self) -> WorkloadClusters {
        self.workload.clone()
    }

    /// Metrics of this process.
    pub fn metrics(&self) -> Arc<Metrics> {
        Arc::clone(&self.dependencies.metrics)
    }

    /// Namespace in which the provider is installed.
    pub fn pod_namespace(&self) -> &str {
        &self.dependencies.pod.namespace
    }

    /// Feature gates from `--feature-gates`.
    pub fn feature_gates(&self) -> &FeatureGates {
        &self.args.feature_gates
    }

    /// Starts a cache of one kind with the manager. Controllers start only after its first list is
    /// complete.
    ///
    /// The cache holds the namespace of `--namespace`, or all namespaces.
    pub fn informer<K: CacheableResource>(&mut self, informer: Informer<K>) -> Informer<K> {
        self.unobserved_writes
            .add_cache::<K>(Arc::new(informer.clone()));
        let namespace = self.namespace().map(str::to_owned);
        let client = self.dependencies.clients.stream.clone();
        let run = informer.clone();
        let random = Arc::clone(&self.dependencies.random);
        self.informers.push(Box::new(move |stop| {
            Box::pin(run.run(client, namespace, None, random, stop))
        }));
        self.caches.push(Arc::new(informer.clone()));
        informer
    }

    /// Adds a controller that reconciles the objects of the kind in `primary`.
    ///
    /// Each change to an object enqueues its key. At most `concurrency` objects are reconciled at a
    /// time. Objects that do not match `--watch-filter` are ignored. Deleted objects are reconciled
    /// one last time, so that the controller can clean up after them.
    pub fn controller<K: CacheableResource, R: Reconciler>(
        &mut self,
        name: &'static str,
        primary: &Informer<K>,
        reconciler: R,
        concurrency: usize,
    ) -> ControllerBuilder {
        let adds = self
            .dependencies
            .metrics
            .queue_adds
            .get_or_create_owned(&QueueLabels::for_controller(name));
        let enqueuer = Enqueuer::new(adds, self.clock());
        enqueuer.export_unfinished_work(name, &self.dependencies.metrics);
        let primary_enqueuer = enqueuer.clone();
        primary.subscribe(move |change| primary_enqueuer.add(change.key.clone(), priority(change)));
        let cache = primary.clone();
        let filter = self.args.watch_filter.clone();
        let match_watch_filter = move |key: &ObjectKey| match cache.get(key) {
            Some(object) if matches_watch_filter(object.as_ref(), &filter) => {
                WatchFilterMatch::Included
            }
            Some(_) => WatchFilterMatch::Excluded,
            None => WatchFilterMatch::NotFound,
        };
        let cache = primary.clone();
        let worker = Worker {
            cluster_of: Box::new(move |key| cluster_name(cache.get(key)?.as_ref())),
            name,
            reconciler: Arc::new(reconciler),
            enqueuer: enqueuer.clone(),
            concurrency: concurrency.max(1),
            resync: self.args.sync_period,
            unobserved_writes: Arc::clone(&self.unobserved_writes),
            metrics: Arc::clone(&self.dependencies.metrics),
            clock: Arc::clone(&self.dependencies.clock),
            random: Arc::clone(&self.dependencies.random),
            crashes: self.dependencies.crashes.clone(),
            match_watch_filter: Box::new(match_watch_filter),
        };
        self.controllers
            .push(Box::new(move |shutdown| Box::pin(worker.run(shutdown))));
        self.queues.push((name, enqueuer.clone()));
        ControllerBuilder { enqueuer }
    }

    /// Sets the webhooks to serve. All replicas serve them, whether they lead or not.
    pub fn webhooks(&mut self, webhooks: Webhooks) {
        self.webhooks = webhooks;
    }

    /// Returns the webhooks that were set.
    pub fn served_webhooks(&self) -> Webhooks {
        self.webhooks.clone()
    }

    /// Returns the namespace that the controllers watch. An empty flag means all, as in upstream's
    /// managers.
    fn namespace(&self) -> Option<&str> {
        self.args
            .namespace
            .as_deref()
            .filter(|namespace| !namespace.is_empty())
    }

    /// Registers the CRDs with several versions, between which the webhooks of this provider
    /// convert. The leader migrates their objects to the storage version, and readiness does not
    /// depend on their caches. A manager of one namespace does not migrate, because it cannot list
    /// all objects.
    pub fn converts(&mut self, crds: &'static [&'static str]) {
        self.converted_crds = crds;
        if self.namespace().is_some() {
            return;
        }
        let migrator = CrdMigrator {
            client: self.client(),
            crds,
            phases: self.args.crd_migration_phases,
            sync_period: self.args.sync_period,
            random: self.random(),
        };
        self.controllers
            .push(Box::new(move |shutdown| Box::pin(migrator.run(shutdown))));
    }
}

/// Adds further triggers to a controller.
pub struct ControllerBuilder {
    enqueuer: Enqueuer,
}

impl ControllerBuilder {
    /// Watches another kind. Each change to an object enqueues the keys that `keys` returns for its
    /// old and new state.
    pub fn watches<K: CacheableResource>(
        self,
        informer: &Informer<K>,
        keys: impl Fn(Option<&K>, Option<&K>) -> Vec<ObjectKey> + Send + Sync + 'static,
    ) -> Self {
        self.watches_within(informer, keys, |_, _| None)
    }

    /// Like [`Self::watches`], if some changes are not urgent. A change for which `delay` returns a
    /// time shares the next reconcile, which begins after that time at the latest.
    pub fn watches_within<K: CacheableResource>(
        self,
        informer: &Informer<K>,
        keys: impl Fn(Option<&K>, Option<&K>) -> Vec<ObjectKey> + Send + Sync + 'static,
        delay: fn(Option<&K>, Option<&K>) -> Option<Duration>,
    ) -> Self {
        let enqueuer = self.enqueuer.clone();
        informer.subscribe(move |change: &Change<K>| {
            let old = change.old.as_deref();
            let new = change.new.as_deref();
            for key in keys(old, new) {
                match delay(old, new) {
                    Some(delay) => enqueuer.add_after(key, delay, priority(change)),
                    None => enqueuer.add(key, priority(change)),
                }
            }
        });
        self
    }

    /// Returns a handle that enqueues keys for reasons other than a watch event, such as the end of
    /// an external task.
    pub fn enqueuer(&self) -> Enqueuer {
        self.enqueuer.clone()
    }
}

/// The first list contains every object. Its keys get the lower priority, so that changes by users
/// are reconciled before them.
fn priority<K>(change: &Change<K>) -> Priority {
    if change.initial {
        Priority::Resync
    } else {
        Priority::Changed
    }
}

/// Returns the name of the Cluster that an object belongs to.
fn cluster_name<K: Resource>(object: &K) -> Option<String> {
    let owner = || {
        Some(
            &cluster_api::owner::of_kind(object.meta(), cluster_api::v1beta2::GROUP, "Cluster")?
                .name,
        )
    };
    object
        .labels()
        .get(cluster_api::labels::CLUSTER_NAME)
        .or_else(owner)
        .cloned()
}

fn user_agent(identity: ProviderIdentity) -> String {
    format!("{}/{}", identity.name, identity.version)
}

fn matches_watch_filter<K: Resource>(object: &K, filter: &str) -> bool {
    filter.is_empty()
        || object
            .labels()
            .get(cluster_api::labels::WATCH_FILTER)
            .is_some_and(|value| value == filter)
}
