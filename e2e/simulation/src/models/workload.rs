//! The workload cluster: hosts that boot and run kubeadm, the API server, nodes, static Pods and
//! etcd.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use jiff::Timestamp;
use kube_model::Server;
use manager::clock::Clock;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{
    Backend, Model,
    etcd::Etcd,
    kubeadm::{self, Command},
};
use crate::{
    journal::{Journal, Violation},
    kinds::{CONFIG_MAP, NODE, POD, SECRET},
    random::SeededRandom,
    store::{Store, secret_value, text},
};

mod recovery;
#[cfg(test)]
mod tests;

pub use self::recovery::{EtcdProcess, address};

/// Minimum and maximum duration of one stage of a boot.
const STAGE: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(6));
const JOIN_RETRY: Duration = Duration::from_secs(5);
/// Time after which `kubeadm join` fails.
const JOIN_TIMEOUT: Duration = Duration::from_secs(300);
/// Longer than any world.
const NEVER: Duration = Duration::from_secs(365 * 24 * 3600);
/// Label and taint of control plane nodes.
const CONTROL_PLANE: &str = "node-role.kubernetes.io/control-plane";

/// Progress of a host's boot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Booting,
    /// Waits for restored data.
    Receiving,
    /// Waits until the API server accepts the bootstrap token.
    Joining,
    /// The etcd learner was added, but has not started.
    LearnerAdded,
    /// The etcd learner and the kubelet run.
    LearnerStarted,
    Running,
    /// `kubeadm join` has failed and is not repeated.
    Failed,
}

#[derive(Clone, Debug)]
struct Host {
    provider_id: String,
    command: Command,
    stage: Stage,
    /// End of the stage.
    due: Instant,
    join_deadline: Instant,
}

impl Host {
    fn is_control_plane(&self) -> bool {
        matches!(
            self.command,
            Command::Init
                | Command::Restore
                | Command::Join {
                    control_plane: true,
                    ..
                }
        )
    }

    fn runs_etcd(&self) -> bool {
        self.is_control_plane() && matches!(self.stage, Stage::LearnerStarted | Stage::Running)
    }
}

/// A permanent defect of a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defect {
    /// kubeadm never runs.
    NeverBoots,
    /// The etcd member joins, but the kubelet does not register a node.
    NoNode,
    /// The node is registered, but its API server never becomes ready.
    FailingApiServer,
    /// The kubelet does not run. The Pods continue to run, but cannot be reached.
    StoppedKubelet,
}

impl Defect {
    /// Returns the defect of a `SimMachine`.
    pub fn from_name(name: &str) -> Option<Self> {
        match name {
            "never boots" => Some(Self::NeverBoots),
            "no node" => Some(Self::NoNode),
            "failing API server" => Some(Self::FailingApiServer),
            _ => None,
        }
    }
}

#[derive(Default)]
struct State {
    /// Host that ran `kubeadm init`.
    initialized_by: Option<String>,
    /// Whether another component knows that the cluster exists. It must not be created again then.
    is_known: bool,
    defects: BTreeMap<String, Defect>,
    /// Hosts that are never powered on.
    cancelled: BTreeSet<String>,
    /// A host with which the cluster may be lost, because a user deleted its Machine.
    expendable: Option<String>,
    /// Hosts in the plan of a restore that a user has confirmed.
    given_up: BTreeSet<String>,
    /// Whether a restore has brought back a `cluster-info` that may lack the CA of the API server.
    refuses_joins: bool,
    /// Whether hosts may have the data to join before the cluster exists.
    has_early_join_data: bool,
    hosts: BTreeMap<String, Host>,
    etcd: Etcd,
}

impl State {
    /// Returns the hosts whose etcd member runs.
    fn running(&self) -> BTreeSet<String> {
        self.hosts
            .iter()
            .filter(|(_, host)| host.runs_etcd())
            .map(|(name, _)| name.clone())
            .collect()
    }

    fn is_reachable(&self, host: &str) -> bool {
        matches!(
            self.defects.get(host),
            None | Some(Defect::FailingApiServer)
        )
    }

    /// Allows to create another cluster if this one was lost with a host before any other component
    /// knew of it.
    fn forget_lost_cluster(&mut self, host: &str) {
        let is_lost = self.etcd.members().iter().all(|member| member.host == host);
        if is_lost && (!self.is_known || self.expendable.as_deref() == Some(host)) {
            self.initialized_by = None;
            self.is_known = false;
        }
    }
}

pub struct WorkloadCluster {
    store: Store,
    journal: Arc<Journal>,
    random: SeededRandom,
    state: Mutex<State>,
    /// Shared with the connections of provider instances.
    unavailable_until: Arc<Mutex<Option<Instant>>>,
    /// End of the last injected fault.
    stopped_until: Mutex<Instant>,
    /// Whether a control plane provider manages etcd, so that `quorum` and `one join` apply.
    is_managed: AtomicBool,
}

impl WorkloadCluster {
    /// Creates a cluster without hosts.
    pub fn new(server: Arc<Server>, journal: Arc<Journal>, random: SeededRandom) -> Arc<Self> {
        Arc::new(Self {
            store: Store::new("workload", server, Arc::clone(&journal), "kube-system"),
            journal,
            random,
            state: Mutex::default(),
            unavailable_until: Arc::new(Mutex::new(Some(Instant::now() + NEVER))),
            stopped_until: Mutex::new(Instant::now()),
            is_managed: AtomicBool::new(false),
        })
    }

    pub fn set_managed(&self) {
        self.is_managed.store(true, Ordering::Relaxed);
    }

    fn is_managed(&self) -> bool {
        self.is_managed.load(Ordering::Relaxed)
    }

    pub fn unavailable_until(&self) -> Arc<Mutex<Option<Instant>>> {
        Arc::clone(&self.unavailable_until)
    }

    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Boots a host with its bootstrap data. Does nothing if it has booted before.
    pub fn power_on(&self, host: &str, provider_id: &str, bootstrap_data: &[u8]) {
        let mut state = self.state.lock();
        if state.hosts.contains_key(host) || state.cancelled.contains(host) {
            return;
        }
        let Some(command) = kubeadm::parse(bootstrap_data) else {
            let message = format!("the bootstrap data of {host} contains no kubeadm command");
            return self.journal.report(Violation::new("boots", message));
        };
        let outcome = match &command {
            Command::Init => "kubeadm init".to_owned(),
            Command::Restore => "kubeadm init on restored data".to_owned(),
            Command::Join { token, .. } => {
                format!(
                    "kubeadm join with token {}",
                    token.split('.').next().unwrap_or_default()
                )
            }
        };
        self.journal
            .record(self.store.actor(), format!("boot {host}"), outcome);
        let now = Instant::now();
        let host_state = Host {
            provider_id: provider_id.to_owned(),
            command,
            stage: Stage::Booting,
            due: now + self.stage_duration(),
            join_deadline: now + NEVER,
        };
        state.hosts.insert(host.to_owned(), host_state);
        self.journal.notify();
    }

    /// Adds a defect to a host, which can be created later.
    pub fn set_defect(&self, host: &str, defect: Defect) {
        self.journal.record(
            self.store.actor(),
            format!("add defect to {host}"),
            format!("{defect:?}"),
        );
        self.state.lock().defects.insert(host.to_owned(), defect);
        if defect == Defect::StoppedKubelet {
            self.mark_node_unknown(host);
        }
        self.journal.notify();
    }

    /// The control plane provider has reported the cluster as initialized.
    pub fn set_known(&self) {
        self.state.lock().is_known = true;
    }

    /// Prevents the first boot of a host.
    pub fn cancel(&self, host: &str) {
        self.state.lock().cancelled.insert(host.to_owned());
    }

    /// Allows that the cluster is lost with this host, and created again.
    pub fn set_expendable(&self, host: &str) {
        self.state.lock().expendable = Some(host.to_owned());
    }

    /// Deletes the host of a deleted Machine. etcd keeps its quorum, if a provider manages it.
    pub fn delete_host(&self, host: &str) {
        if self.is_managed() {
            let state = self.state.lock();
            let before = state.running();
            let after = before
                .iter()
                .filter(|running| *running != host)
                .cloned()
                .collect();
            let loses_quorum = state.etcd.has_quorum(&before) && !state.etcd.has_quorum(&after);
            if loses_quorum
                && state.expendable.as_deref() != Some(host)
                && !state.given_up.contains(host)
            {
                self.journal.report(Violation::new(
                    "quorum",
                    format!("etcd loses its quorum with {host}"),
                ));
            }
        }
        self.power_off(host);
    }

    pub fn power_off(&self, host: &str) {
        let mut state = self.state.lock();
        if state.hosts.remove(host).is_some() {
            self.journal
                .record(self.store.actor(), format!("power off {host}"), "");
            state.forget_lost_cluster(host);
            self.update_availability(&mut state);
            drop(state);
            self.mark_node_unknown(host);
        }
    }

    /// Whether a host was powered on and not off.
    pub fn has_host(&self, host: &str) -> bool {
        self.state.lock().hosts.contains_key(host)
    }

    pub fn has_hosts(&self) -> bool {
        !self.state.lock().hosts.is_empty()
    }

    pub fn has_kubelet(&self, host: &str) -> bool {
        let state = self.state.lock();
        state.hosts.contains_key(host) && state.is_reachable(host)
    }

    /// Returns a host that runs without a kubelet.
    pub fn without_kubelet(&self) -> Option<String> {
        self.running()
            .into_iter()
            .find(|host| !self.has_kubelet(host))
    }

    /// Whether the static Pods of a host can be reached.
    pub fn has_pods(&self, host: &str) -> bool {
        let state = self.state.lock();
        state.hosts.get(host).is_some_and(Host::runs_etcd) && state.is_reachable(host)
    }

    /// Returns a host that could not join.
    pub fn failed_host(&self) -> Option<String> {
        let state = self.state.lock();
        state
            .hosts
            .iter()
            .find(|(_, host)| host.stage == Stage::Failed)
            .map(|(name, _)| name.clone())
    }

    /// Lets hosts wait with `kubeadm join` until the cluster exists.
    pub fn expect_early_join_data(&self) {
        self.state.lock().has_early_join_data = true;
    }

    /// Returns the hosts whose etcd member runs.
    pub fn running(&self) -> Vec<String> {
        self.state.lock().running().into_iter().collect()
    }

    /// Returns the name of the node with a provider ID.
    pub fn find_node(&self, provider_id: &str) -> Option<String> {
        if !self.is_responding() {
            return None;
        }
        let nodes = self.store.within("").list(NODE);
        let found = nodes
            .iter()
            .find(|node| text(node, "/spec/providerID") == provider_id)?;
        self.set_known();
        Some(text(found, "/metadata/name").to_owned())
    }

    /// Deletes a node. Returns false if the API server does not respond.
    pub fn delete_node(&self, name: &str) -> bool {
        // Core does not wait for a cluster without hosts.
        if !self.is_responding() && self.has_hosts() {
            return false;
        }
        self.store.within("").delete(NODE, name);
        true
    }

    pub fn is_responding(&self) -> bool {
        self.unavailable_until
            .lock()
            .is_none_or(|until| until <= Instant::now())
    }

    /// Calls a function with etcd and the hosts whose member runs.
    pub fn with_etcd<T>(&self, call: impl FnOnce(&mut Etcd, &BTreeSet<String>) -> T) -> T {
        let state = &mut *self.state.lock();
        let running = state.running();
        let result = call(&mut state.etcd, &running);
        self.update_availability(state);
        result
    }

    fn stage_duration(&self) -> Duration {
        self.random.between(STAGE.0, STAGE.1)
    }

    /// Elects an etcd leader. The API server responds only while etcd has a quorum.
    fn update_availability(&self, state: &mut State) {
        let running = state.running();
        state.etcd.elect(&running);
        let is_available = state.initialized_by.is_some() && state.etcd.has_quorum(&running);
        let until = if is_available {
            *self.stopped_until.lock()
        } else {
            Instant::now() + NEVER
        };
        *self.unavailable_until.lock() = Some(until);
    }

    /// Ends the current stage of a host.
    fn advance(&self, state: &mut State, name: &str) {
        let Some(host) = state.hosts.get(name).cloned() else {
            return;
        };
        let duration = self.stage_duration();
        let (stage, duration) = match host.stage {
            Stage::Booting => self.boot(state, name, &host),
            Stage::Joining => (self.join(state, name, &host), duration),
            Stage::LearnerAdded => {
                state.etcd.start(name);
                if state.defects.get(name) != Some(&Defect::NoNode) {
                    self.create_node(name, &host);
                }
                (Stage::LearnerStarted, duration)
            }
            Stage::LearnerStarted => (self.promote(state, name), duration),
            Stage::Receiving | Stage::Running | Stage::Failed => (host.stage, duration),
        };
        let duration = match stage {
            Stage::Receiving | Stage::Running | Stage::Failed => NEVER,
            // Joining and promotion are retried.
            stage if stage == host.stage && stage != Stage::Booting => JOIN_RETRY,
            _ => duration,
        };
        if let Some(host) = state.hosts.get_mut(name) {
            host.stage = stage;
            host.due = Instant::now() + duration;
        }
        self.update_availability(state);
    }

    /// Starts kubeadm. Returns the next stage and its duration.
    fn boot(&self, state: &mut State, name: &str, host: &Host) -> (Stage, Duration) {
        let defect = state.defects.get(name);
        let is_init = host.command == Command::Init;
        if defect == Some(&Defect::NeverBoots) || defect.is_some() && is_init {
            return (Stage::Booting, NEVER);
        }
        if host.command == Command::Restore {
            return (Stage::Receiving, NEVER);
        }
        if !is_init {
            // A bootstrap provider would hold the data back. Stories without one have it at once.
            if state.initialized_by.is_none() && state.has_early_join_data {
                return (Stage::Booting, self.stage_duration());
            }
            if let Some(host) = state.hosts.get_mut(name) {
                host.join_deadline = Instant::now() + JOIN_TIMEOUT;
            }
            return (Stage::Joining, Duration::ZERO);
        }
        if let Some(other) = &state.initialized_by {
            let message = format!("{name} creates the cluster, which {other} has created before");
            self.journal.report(Violation::new("one cluster", message));
        }
        state.initialized_by = Some(name.to_owned());
        state.etcd.create(name);
        let document = "apiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration\n\
                        kubernetesVersion: v1.34.5\n";
        self.store.create(
            CONFIG_MAP,
            json!({
                "metadata": {"name": "kubeadm-config"},
                "data": {"ClusterConfiguration": document},
            }),
        );
        self.create_node(name, host);
        self.create_pods(state, name);
        (Stage::Running, NEVER)
    }

    /// Joins the cluster if it accepts the bootstrap token. Returns the next stage.
    fn join(&self, state: &mut State, name: &str, host: &Host) -> Stage {
        let Command::Join {
            token,
            control_plane,
        } = &host.command
        else {
            return host.stage;
        };
        let discovery = if state.refuses_joins {
            Err("cluster-info has another CA")
        } else {
            self.check_token(token)
        };
        if let Err(reason) = discovery {
            if host.join_deadline > Instant::now() {
                return Stage::Joining;
            }
            self.journal
                .record(self.store.actor(), format!("{name} cannot join"), reason);
            return Stage::Failed;
        }
        if !control_plane {
            self.create_node(name, host);
            return Stage::Running;
        }
        if state.etcd.has_learner() && self.is_managed() {
            let message = format!("{name} joins etcd while another member is joining");
            self.journal.report(Violation::new("one join", message));
        }
        let running = state.running();
        if state.etcd.add_learner(name, &running).is_ok() {
            Stage::LearnerAdded
        } else {
            Stage::Joining
        }
    }

    /// Promotes the etcd learner of a host. Returns the next stage.
    fn promote(&self, state: &mut State, name: &str) -> Stage {
        let running = state.running();
        if state.etcd.promote(name, &running).is_err() {
            return Stage::LearnerStarted;
        }
        if state.defects.get(name) != Some(&Defect::NoNode) {
            self.create_pods(state, name);
        }
        Stage::Running
    }

    fn check_token(&self, token: &str) -> Result<(), &'static str> {
        if !self.is_responding() {
            return Err("the API server does not respond");
        }
        let (id, secret) = token.split_once('.').unwrap_or_default();
        let found = self
            .store
            .get(SECRET, &format!("bootstrap-token-{id}"))
            .ok_or("the token does not exist")?;
        if secret_value(&found, "token-secret") != secret.as_bytes() {
            return Err("the token has another secret");
        }
        let is_valid = expiration(&found).is_some_and(|end| end > self.journal.clock().now());
        if is_valid {
            Ok(())
        } else {
            Err("the token has expired")
        }
    }

    fn create_node(&self, name: &str, host: &Host) {
        let (labels, taints) = if host.is_control_plane() {
            (
                json!({CONTROL_PLANE: ""}),
                json!([{"key": CONTROL_PLANE, "effect": "NoSchedule"}]),
            )
        } else {
            (json!({}), json!([]))
        };
        let spec = json!({"providerID": host.provider_id, "taints": taints});
        let nodes = self.store.within("");
        let metadata = json!({
            "name": name,
            "labels": labels,
            "annotations": {"cluster.x-k8s.io/machine": name},
        });
        nodes.create(NODE, json!({"metadata": metadata, "spec": spec}));
        let ready = json!({"type": "Ready", "status": "True", "reason": "KubeletReady"});
        nodes.merge_status(NODE, name, json!({"conditions": [ready]}));
    }

    /// Creates the static Pods of a control plane node.
    fn create_pods(&self, state: &State, name: &str) {
        for component in [
            "kube-apiserver",
            "kube-controller-manager",
            "kube-scheduler",
            "etcd",
        ] {
            let pod = format!("{component}-{name}");
            let labels = json!({"tier": "control-plane", "component": component});
            let metadata = json!({
                "name": pod,
                "labels": labels,
                "annotations": {"kubernetes.io/config.mirror": ""},
            });
            let containers = json!([{"name": component, "image": component}]);
            let spec = json!({"nodeName": name, "containers": containers});
            self.store
                .create(POD, json!({"metadata": metadata, "spec": spec}));
            let fails = component == "kube-apiserver"
                && state.defects.get(name) == Some(&Defect::FailingApiServer);
            let ready = json!([{"type": "Ready", "status": if fails { "False" } else { "True" }}]);
            self.store
                .merge_status(POD, &pod, json!({"phase": "Running", "conditions": ready}));
        }
    }

    /// Does what the node lifecycle controller does if a kubelet does not respond.
    fn mark_node_unknown(&self, name: &str) {
        let nodes = self.store.within("");
        if nodes.get(NODE, name).is_some() {
            let unknown =
                json!({"type": "Ready", "status": "Unknown", "reason": "NodeStatusUnknown"});
            nodes.merge_status(NODE, name, json!({"conditions": [unknown]}));
        }
    }

    /// Does what the token cleaner controller does.
    fn delete_expired_tokens(&self) {
        let now = self.journal.clock().now();
        for secret in self.store.list(SECRET) {
            if expiration(&secret).is_some_and(|end| end <= now) {
                self.store.delete(SECRET, text(&secret, "/metadata/name"));
            }
        }
    }

    /// Does what the Pod garbage collector does.
    fn delete_orphaned_pods(&self, state: &State) {
        if state.initialized_by.is_none() {
            return;
        }
        let nodes = self.store.within("");
        for pod in self.store.list(POD) {
            if nodes.get(NODE, text(&pod, "/spec/nodeName")).is_none() {
                self.store.force_delete(POD, text(&pod, "/metadata/name"));
            }
        }
    }
}

/// Returns the expiration of a bootstrap token.
fn expiration(secret: &Value) -> Option<Timestamp> {
    String::from_utf8(secret_value(secret, "expiration"))
        .ok()?
        .parse()
        .ok()
}

impl Model for Arc<WorkloadCluster> {
    fn step(&mut self) -> Option<Duration> {
        let now = Instant::now();
        let state = &mut *self.state.lock();
        let due: Vec<_> = state
            .hosts
            .iter()
            .filter(|(_, host)| host.due <= now)
            .map(|(name, _)| name.clone())
            .collect();
        for name in due {
            self.advance(state, &name);
        }
        self.update_availability(state);
        self.delete_expired_tokens();
        self.delete_orphaned_pods(state);
        let next = state
            .hosts
            .values()
            .map(|host| host.due)
            .filter(|due| *due >= now)
            .min();
        next.map(|due| (due - now).min(Duration::from_secs(60)))
    }
}

impl Backend for WorkloadCluster {
    fn restart(&self) {
        self.store.server().close_watches();
    }

    fn stop_responding(&self, time: Duration) {
        *self.stopped_until.lock() = Instant::now() + time;
        self.update_availability(&mut self.state.lock());
    }
}
