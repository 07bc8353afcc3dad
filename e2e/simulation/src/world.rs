//! A simulated world: API servers, instances of one provider, models of all other components, and
//! injected faults.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use jiff::Timestamp;
use kube_model::{Options, Patch, Server, Sources, Target, WriteParams, transport::HttpServer};
use manager::{
    ProviderIdentity,
    clock::Clock,
    random::Random,
    webhook::{Operation, Request},
};
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::{
    clock::SimClock,
    faults::{FaultPlan, TimedFault},
    instance::{Environment, Instance, Register},
    journal::{Journal, Violation},
    kinds::{self, CLUSTER, DEFINITION, LEASE, SIM_CLUSTER, SIM_MACHINE, SIM_TEMPLATE},
    models::{self, Backend, Model, core::Core, workload::WorkloadCluster},
    network::ApiServer,
    random::SeededRandom,
    store::{Kind, Store, text},
};

/// Namespace of the Cluster.
const NAMESPACE: &str = "ns";
const LEASE_NAMESPACE: &str = "default";
/// Kubernetes version that the API servers report.
const VERSION: &str = "v1.36.8";
/// Interval at which delayed faults check whether faults are still suspended.
const SUSPENSION_POLL: Duration = Duration::from_secs(20);
/// Minimum and maximum time until the model of a controller reacts to a change.
const REACTION: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(900));

/// Time, UIDs and random names of an API server.
struct ServerSources {
    clock: SimClock,
    random: SeededRandom,
    uids: AtomicU64,
}

impl Sources for ServerSources {
    fn now(&self) -> Timestamp {
        self.clock.now()
    }

    fn uid(&self) -> String {
        format!(
            "00000000-0000-4000-8000-{:012}",
            self.uids.fetch_add(1, Ordering::Relaxed)
        )
    }

    fn name_suffix(&self) -> String {
        self.random.name_suffix()
    }
}

pub struct World {
    pub journal: Arc<Journal>,
    pub faults: Arc<FaultPlan>,
    pub random: Arc<SeededRandom>,
    /// Objects of the management cluster, written as its user.
    pub user: Store,
    pub workload: Arc<WorkloadCluster>,
    environment: Environment,
    backend: Arc<dyn Backend>,
    instances: Mutex<Vec<Arc<Instance>>>,
}

impl World {
    /// Creates the world of a seed with empty clusters. Must be called in the runtime of the world.
    pub fn new(seed: u64, faults: Arc<FaultPlan>) -> Self {
        let clock = SimClock::new();
        let random = Arc::new(SeededRandom::new(seed));
        let journal = Journal::new(clock.clone());
        let sources = |name| {
            Arc::new(ServerSources {
                clock: clock.clone(),
                random: random.stream(name),
                uids: AtomicU64::new(0),
            }) as Arc<dyn Sources>
        };
        let management = Arc::new(Server::with_registry(
            sources("management"),
            Options::default(),
            kinds::registry(),
        ));
        let workload_server = Arc::new(Server::new(sources("workload"), Options::default()));
        let user = Store::new(
            "user",
            Arc::clone(&management),
            Arc::clone(&journal),
            NAMESPACE,
        );
        let workload_random = random.stream("workload cluster");
        let workload = WorkloadCluster::new(
            Arc::clone(&workload_server),
            Arc::clone(&journal),
            workload_random,
        );
        let environment = Environment {
            journal: Arc::clone(&journal),
            faults: Arc::clone(&faults),
            random: Arc::clone(&random),
            management: api_server(&management, "", Arc::default()),
            workload: api_server(&workload_server, "workload", workload.unavailable_until()),
            is_paused: Arc::default(),
            webhooks: Arc::default(),
        };
        let backend = Arc::clone(&workload) as Arc<dyn Backend>;
        let world = Self {
            journal,
            faults,
            random,
            user,
            workload,
            environment,
            backend,
            instances: Mutex::default(),
        };
        world.start_models();
        world
    }

    fn start_models(&self) {
        let cluster_scope = self.user.within("");
        cluster_scope.create(kinds::NAMESPACE, json!({"metadata": {"name": NAMESPACE}}));
        for kind in [SIM_CLUSTER, SIM_MACHINE, SIM_TEMPLATE] {
            cluster_scope.create(DEFINITION, kinds::definition(&kind));
        }
        self.start_controller(
            "core",
            Core::new(self.store("core"), Arc::clone(&self.workload)),
        );
        self.start_model("life", Arc::clone(&self.workload));
    }

    /// Returns access to the management cluster for an actor.
    pub fn store(&self, actor: &str) -> Store {
        Store::new(
            actor,
            Arc::clone(self.user.server()),
            Arc::clone(&self.journal),
            NAMESPACE,
        )
    }

    /// Starts the model of a controller, which reacts to changes with a delay.
    pub fn start_controller(&self, name: &str, model: impl Model + 'static) {
        let random = self.random.stream(&format!("pace of {name}"));
        tokio::spawn(models::run(
            model,
            Arc::clone(&self.journal),
            random,
            REACTION,
        ));
    }

    /// Starts a model that acts at its own times, with the random numbers of this stream.
    pub fn start_model(&self, stream: &str, model: impl Model + 'static) {
        let random = self.random.stream(stream);
        tokio::spawn(models::run(
            model,
            Arc::clone(&self.journal),
            random,
            (Duration::ZERO, Duration::ZERO),
        ));
    }

    /// Sets the server that fails instead of the workload cluster.
    pub fn set_backend(&mut self, backend: Arc<dyn Backend>) {
        self.backend = backend;
    }

    /// Starts the instances of a provider, and the faults. In one world of four there are two
    /// instances, which elect a leader.
    pub fn start_provider(&self, identity: ProviderIdentity, register: Register) {
        let is_pair = self.random.stream("instances").one_in(4);
        let instances: Vec<_> = (0..if is_pair { 2 } else { 1 })
            .map(|index| {
                Instance::new(
                    identity,
                    index,
                    Arc::clone(&register),
                    &self.environment,
                    is_pair,
                )
            })
            .collect();
        for instance in &instances {
            tokio::spawn(Arc::clone(instance).run());
        }
        self.instances.lock().extend(instances.iter().cloned());
        let injector = FaultInjector {
            faults: Arc::clone(&self.faults),
            instances,
            backend: Arc::clone(&self.backend),
            store: self.user.clone(),
        };
        tokio::spawn(injector.run());
    }

    /// Passes a request of a user through the provider's webhooks, and returns whether they accept
    /// it. Each process must accept it, because the last one may not have filled its caches, and
    /// would then get no requests.
    pub fn admit(&self, kind: Kind, request: &mut Request) -> bool {
        let path = |verb: &str| {
            format!(
                "/{verb}-{}-{}-{}",
                kind.group.replace('.', "-"),
                kind.version,
                kind.kind.to_lowercase()
            )
        };
        let verbs = if request.operation == Operation::Delete {
            &["validate"][..]
        } else {
            &["mutate", "validate"]
        };
        let all = self.environment.webhooks.lock().clone();
        let result = all.iter().try_for_each(|webhooks| {
            verbs
                .iter()
                .try_for_each(|verb| webhooks.admit(&path(verb), request).map(drop))
        });
        if let Err(errors) = &result {
            self.journal.record(
                self.user.actor(),
                format!("{:?} {}", request.operation, kind.plural),
                format!("refused: {errors:?}"),
            );
        }
        result.is_ok()
    }

    /// Replaces each process of the providers by one with empty caches.
    pub fn restart_providers(&self) {
        for instance in &*self.instances.lock() {
            instance.kill();
        }
    }

    /// Cuts each process of the providers off the network. Responses on their way are lost.
    #[cfg(test)]
    pub fn isolate_providers(&self, time: Duration) {
        for instance in &*self.instances.lock() {
            instance.network().isolate(time);
        }
    }

    /// Returns the flag that is set during [`World::pause`].
    pub fn pause_flag(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.environment.is_paused)
    }

    /// Pauses the Cluster for this time.
    pub async fn pause(&self, time: Duration) {
        self.user
            .merge(CLUSTER, "c", json!({"spec": {"paused": true}}));
        self.environment.is_paused.store(true, Ordering::Relaxed);
        sleep(time).await;
        self.environment.is_paused.store(false, Ordering::Relaxed);
        self.user
            .merge(CLUSTER, "c", json!({"spec": {"paused": false}}));
    }

    /// Waits until `goal` succeeds. It returns what is missing.
    pub async fn wait_until(
        &self,
        rule: &'static str,
        limit: Duration,
        goal: impl Fn() -> Result<(), String>,
    ) -> Result<(), Violation> {
        let changes = self.journal.subscribe();
        let deadline = Instant::now() + limit;
        loop {
            let Err(missing) = goal() else { return Ok(()) };
            let now = Instant::now();
            if now >= deadline {
                return Err(Violation::new(
                    rule,
                    format!("not within {} s: {missing}", limit.as_secs()),
                ));
            }
            // Some goals depend on time only.
            let pause = (deadline - now).min(Duration::from_secs(30));
            drop(timeout(pause, changes.notified()).await);
        }
    }
}

/// Injects the faults that occur at a time.
struct FaultInjector {
    faults: Arc<FaultPlan>,
    instances: Vec<Arc<Instance>>,
    backend: Arc<dyn Backend>,
    store: Store,
}

impl FaultInjector {
    async fn run(self) {
        let start = Instant::now();
        let actor = Arc::from("faults");
        for (at, fault) in self.faults.timed() {
            sleep_until(start + at).await;
            while self.faults.is_suspended() {
                sleep(SUSPENSION_POLL).await;
            }
            self.store
                .journal()
                .record_fault(&actor, format!("{fault:?}"));
            self.inject(fault);
        }
    }

    fn inject(&self, fault: TimedFault) {
        let instance = |index: usize| &self.instances[index % self.instances.len()];
        match fault {
            TimedFault::Kill(index) => instance(index).kill(),
            TimedFault::Isolate(index, time) => instance(index).network().isolate(time),
            TimedFault::IsolateLeader(time) => self.leader().network().isolate(time),
            TimedFault::DelayEvents(index, time) => instance(index).network().delay_events(time),
            TimedFault::CloseWatches => self.store.server().close_watches(),
            TimedFault::Compact => {
                self.store.server().compact();
                self.store.server().close_watches();
            }
            TimedFault::RestartBackend => self.backend.restart(),
            TimedFault::StopBackend(time) => self.backend.stop_responding(time),
        }
    }

    /// Returns the instance that holds the Lease, or the first one.
    fn leader(&self) -> &Arc<Instance> {
        let leases = self.store.within(LEASE_NAMESPACE).list(LEASE);
        let holders: Vec<_> = leases
            .iter()
            .map(|lease| text(lease, "/spec/holderIdentity"))
            .collect();
        let is_leader = |instance: &&Arc<Instance>| {
            holders
                .iter()
                .any(|holder| holder.starts_with(&*instance.network().instance))
        };
        self.instances
            .iter()
            .find(is_leader)
            .unwrap_or(&self.instances[0])
    }
}

fn api_server(
    server: &Arc<Server>,
    label: &'static str,
    unavailable_until: Arc<Mutex<Option<Instant>>>,
) -> ApiServer {
    let model = Arc::clone(server);
    ApiServer {
        http: HttpServer::new(Arc::clone(server), VERSION),
        label,
        unavailable_until,
        cause_conflict: Arc::new(move |path| annotate(&model, path)),
    }
}

/// Changes an annotation of the object of a path. Does nothing if the object does not exist.
fn annotate(server: &Server, path: &str) {
    let parts: Vec<_> = path.split('/').filter(|part| !part.is_empty()).collect();
    let (group, version, rest) = match parts.as_slice() {
        ["api", version, rest @ ..] => ("", *version, rest),
        ["apis", group, version, rest @ ..] => (*group, *version, rest),
        _ => return,
    };
    let ["namespaces", namespace, plural, name, ..] = rest else {
        return;
    };
    let target = Target {
        group: group.to_owned(),
        version: version.to_owned(),
        plural: (*plural).to_owned(),
        namespace: (*namespace).to_owned(),
        name: (*name).to_owned(),
        subresource: String::new(),
    };
    let change =
        json!({"metadata": {"annotations": {"example.com/seen": server.version().to_string()}}});
    let params = WriteParams {
        manager: "other".into(),
        ..WriteParams::default()
    };
    drop(server.patch(&target, &Patch::Merge(change), &params));
}

/// Worlds without faults, for tests of the invariants.
#[cfg(test)]
pub mod testing {
    use super::*;

    fn runtime() -> tokio::runtime::Runtime {
        tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .unwrap()
    }

    pub fn run<T>(action: impl AsyncFnOnce(&World) -> T) -> T {
        runtime().block_on(async { action(&World::new(1, Arc::default())).await })
    }

    /// Returns the rule that an action violates, at the latest after `limit`.
    pub fn violated_rule<T>(
        limit: Duration,
        action: impl AsyncFnOnce(&World) -> T,
    ) -> Option<&'static str> {
        run(async |world| {
            action(world).await;
            world.journal.run_checks();
            timeout(limit, world.journal.wait_for_violation())
                .await
                .ok()
                .map(|violation| violation.rule)
        })
    }

    /// Runs a story that must end within some hours, and violate no invariant.
    pub fn play(story: impl AsyncFnOnce(World) -> Result<(), Violation>) {
        runtime().block_on(async {
            let world = World::new(1, Arc::default());
            let journal = Arc::clone(&world.journal);
            let result = tokio::select! {
                biased;
                violation = journal.wait_for_violation() => Err(violation),
                result = timeout(Duration::from_secs(8 * 3600), story(world)) => result.unwrap(),
            };
            for entry in journal.entries() {
                println!("{entry}");
            }
            result.unwrap();
        });
    }
}
