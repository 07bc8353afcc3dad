//! The kubelet of a machine: its certificate, static pods, node and pods.

mod ports;

use std::{collections::BTreeMap, net::IpAddr, sync::Arc, time::Duration};

use aws_lc_rs::digest;
use jiff::{SignedDuration, Timestamp};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::Instant;
use uuid::Uuid;

use super::{
    Cluster, Clusters, Credential, NodeConfig,
    connection::Connection,
    node,
    pod_host::PodHost,
    process::{Port, Process},
};
use crate::{
    api::{self, Api, LEASES, NODES, PODS, is_deleting, is_mirror, is_ready, name},
    api_server::is_bootstrap_token,
    cidr::Cidr,
    files::Files,
    leaving::Leaving,
    pki::{Certificate, Leaf},
    vm::Vm,
};

/// Pause before static pods that do not start are tried again. It doubles each time.
const FIRST_BACK_OFF: Duration = Duration::from_millis(100);
const LONGEST_BACK_OFF: Duration = Duration::from_secs(60);
/// Validity of the certificates that the cluster issues to kubelets.
const ONE_YEAR: SignedDuration = SignedDuration::from_hours(365 * 24);

/// See the [module](self).
pub struct Kubelet {
    pub vm: Arc<Vm>,
    pub clusters: Arc<Clusters>,
    pub files: Files,
    /// Address of the machine.
    pub address: IpAddr,
    pub boot_id: Uuid,
    leaving: Leaving,
    config: Mutex<Option<Arc<NodeConfig>>>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    is_stopped: bool,
    connection: Arc<Connection>,
    cluster: Option<Arc<Cluster>>,
    static_pods: BTreeMap<String, StaticPod>,
    /// Zero while all static pods run.
    back_off: Duration,
    retry_at: Option<Instant>,
    /// A kubelet registers its node once after each start.
    is_registered: bool,
    /// Number of pod addresses that were assigned.
    addresses: u32,
}

struct StaticPod {
    manifest: Value,
    /// Hash of the manifest.
    hash: String,
    process: Result<Process, String>,
}

impl StaticPod {
    fn failure(&self) -> Option<String> {
        match &self.process {
            Ok(process) => process.health().err(),
            Err(reason) => Some(reason.clone()),
        }
    }
}

impl Kubelet {
    pub fn new(vm: Arc<Vm>, clusters: Arc<Clusters>, files: Files, address: IpAddr) -> Arc<Self> {
        Arc::new(Self {
            vm,
            clusters,
            files,
            address,
            boot_id: Uuid::new_v4(),
            leaving: Leaving::default(),
            config: Mutex::default(),
            state: Mutex::default(),
        })
    }

    /// Reads the configuration again. Static pods that have not changed continue to run.
    pub fn restart(self: &Arc<Self>) {
        let Some(config) = NodeConfig::load(&self.files) else {
            return;
        };
        let authority = Certificate::from_pem(config.authority.as_bytes());
        {
            let mut state = self.state.lock();
            state.is_registered = false;
            state.connection = Arc::new(Connection::new(&config, &self.files));
            if state.cluster.is_none() {
                state.cluster = authority
                    .ok()
                    .and_then(|authority| self.clusters.by_authority(&authority.pin()));
            }
        }
        *self.config.lock() = Some(Arc::new(config));
        self.sync();
        if let Some(cluster) = self.cluster() {
            cluster.add_kubelet(self);
            self.clusters.add_machine(&cluster, &self.vm.id);
            cluster.wake();
        }
    }

    /// Ends all processes, as a power loss does.
    pub fn stop(&self) {
        let (cluster, static_pods) = {
            let mut state = self.state.lock();
            state.is_stopped = true;
            (state.cluster.take(), std::mem::take(&mut state.static_pods))
        };
        drop(static_pods);
        if let Some(cluster) = cluster {
            cluster.wake();
        }
    }

    pub fn is_running(&self) -> bool {
        !self.state.lock().is_stopped
    }

    pub fn cluster(&self) -> Option<Arc<Cluster>> {
        self.state.lock().cluster.clone()
    }

    pub fn config(&self) -> Option<Arc<NodeConfig>> {
        self.config.lock().clone()
    }

    /// Name of its node.
    pub fn node(&self) -> String {
        self.config()
            .map(|config| config.name.clone())
            .unwrap_or_default()
    }

    /// Why a static pod does not run.
    pub fn failure(&self) -> Option<String> {
        let state = self.state.lock();
        let mut failures = state
            .static_pods
            .iter()
            .filter_map(|(name, pod)| Some(format!("{name}: {}", pod.failure()?)));
        failures.next()
    }

    /// Where a port of a static pod leads.
    pub fn port(&self, component: &str, port: u16) -> Option<Port> {
        self.state
            .lock()
            .static_pods
            .get(component)?
            .process
            .as_ref()
            .ok()?
            .port(port, &self.vm.link)
    }

    /// Whether it can write to its cluster.
    pub fn is_connected(&self) -> bool {
        let (cluster, connection) = {
            let state = self.state.lock();
            (
                state.cluster.clone().filter(|_| !state.is_stopped),
                Arc::clone(&state.connection),
            )
        };
        let has_certificate = self
            .config()
            .is_some_and(|config| matches!(config.credential, Credential::Certificate(_)));
        has_certificate
            && cluster
                .is_some_and(|cluster| cluster.is_reachable(&self.vm, self.address, &connection))
    }

    /// When static pods that do not run are tried again.
    pub fn retry_after(&self) -> Option<Duration> {
        let state = self.state.lock();
        let retry_at = state.retry_at.filter(|_| !state.back_off.is_zero());
        retry_at.map(|at| {
            at.saturating_duration_since(Instant::now())
                .max(FIRST_BACK_OFF)
        })
    }

    /// Brings static pods, node and pods to their desired state.
    pub fn sync(self: &Arc<Self>) {
        let Some(config) = self.config() else { return };
        let mut state = self.state.lock();
        if state.is_stopped {
            return;
        }
        self.run_static_pods(&mut state, &config);
        let Some(cluster) = state.cluster.clone() else {
            return;
        };
        if !cluster.etcd.is_writable()
            || !cluster.is_reachable(&self.vm, self.address, &state.connection)
        {
            return;
        }
        if let Credential::Token(token) = &config.credential {
            match request_certificate(&cluster, &config, token) {
                Ok(config) => {
                    state.connection = Arc::new(Connection::new(&config, &self.files));
                    config.save(&self.files);
                    *self.config.lock() = Some(Arc::new(config));
                }
                Err(reason) => {
                    return tracing::debug!(
                        node = config.name,
                        reason,
                        "A kubelet gets no certificate."
                    );
                }
            }
        }
        let api = cluster.api("kubelet");
        if let Some(node) = self.update_node(&mut state, &config, &api) {
            self.leaving.observe(&self.files, &node);
            self.update_mirror_pods(&state, &api, &node);
            self.run_pods(&mut state, &api, &node);
        }
    }

    // === static pods ===

    fn run_static_pods(self: &Arc<Self>, state: &mut State, config: &NodeConfig) {
        state
            .static_pods
            .retain(|_, pod| config.static_pods.contains(&pod.manifest));
        let host = PodHost {
            vm: &self.vm,
            files: &self.files,
            leaving: &self.leaving,
            clusters: &self.clusters,
            authority: &config.authority,
        };
        for manifest in &config.static_pods {
            let name = name(manifest).to_owned();
            let is_running = |pod: &StaticPod| pod.process.as_ref().is_ok_and(Process::is_running);
            if state.static_pods.get(&name).is_some_and(is_running) {
                continue;
            }
            // The process that has ended must release its port before the next one starts.
            state.static_pods.remove(&name);
            let member = state
                .static_pods
                .values()
                .find_map(|pod| match &pod.process {
                    Ok(Process::Etcd(member)) => Some(member.id),
                    _ => None,
                });
            let open_ports =
                |cluster: &Arc<Cluster>, authority| ports::open(self, cluster, authority);
            let process =
                Process::start(manifest, &host, state.cluster.as_ref(), member, &open_ports);
            if let Ok(Process::Etcd(member)) = &process {
                state.cluster = Some(Arc::clone(&member.cluster));
            }
            let hash = digest::digest(&digest::SHA256, manifest.to_string().as_bytes());
            let hash = hex::encode(&hash.as_ref()[..16]);
            state.static_pods.insert(
                name,
                StaticPod {
                    manifest: manifest.clone(),
                    hash,
                    process,
                },
            );
        }
        if state.static_pods.values().all(|pod| pod.process.is_ok()) {
            state.back_off = Duration::ZERO;
        } else if state.back_off.is_zero() || state.retry_at.is_none_or(|at| at <= Instant::now()) {
            state.back_off = (state.back_off * 2).clamp(FIRST_BACK_OFF, LONGEST_BACK_OFF);
            state.retry_at = Some(Instant::now() + state.back_off);
        }
    }

    /// Keeps a mirror pod in the API for each static pod.
    fn update_mirror_pods(&self, state: &State, api: &Api<'_>, node: &Value) {
        for (component, pod) in &state.static_pods {
            let mirror = format!("{component}-{}", name(node));
            let present = api.get(PODS, "kube-system", &mirror).filter(|present| {
                let hash = &present["metadata"]["annotations"]["kubernetes.io/config.hash"];
                let is_current = *hash == pod.hash.as_str() && !is_deleting(present);
                if !is_current {
                    api.delete(PODS, present, Some(0));
                }
                is_current
            });
            let create = || {
                api.create(
                    PODS,
                    "kube-system",
                    node::mirror(&pod.manifest, &pod.hash, node),
                )
                .ok()
            };
            let Some(present) = present.or_else(create) else {
                continue;
            };
            let host = self.address.to_string();
            let now = self.vm.clock.now();
            api.update_status(
                PODS,
                &present,
                node::pod_status(&present, pod.failure().as_deref(), &host, &host, now),
            );
        }
    }

    // === node ===

    /// Registers the node and reports its status. Returns nothing if the node was deleted since it
    /// was registered.
    fn update_node(
        &self,
        state: &mut State,
        config: &NodeConfig,
        api: &Api<'_>,
    ) -> Option<Arc<Value>> {
        let found = match api.get(NODES, "", &config.name) {
            Some(found) if state.is_registered => found,
            Some(_) => api
                .merge(NODES, "", &config.name, node::object(config))
                .ok()?,
            None if state.is_registered => return None,
            None => {
                let mut object = node::object(config);
                object["spec"]["taints"] = config.taints.clone().into();
                api.create(NODES, "", object).ok()?
            }
        };
        state.is_registered = true;
        api.update_status(
            NODES,
            &found,
            node::status(&self.vm, self.address, self.boot_id, config, &found),
        );
        api.get(NODES, "", &config.name)
    }

    pub fn renew_lease(&self) {
        let (Some(cluster), node) = (self.cluster(), self.node()) else {
            return;
        };
        let api = cluster.api("kubelet");
        let now = self
            .vm
            .clock
            .now()
            .strftime("%Y-%m-%dT%H:%M:%S%.6fZ")
            .to_string();
        let spec = json!({"holderIdentity": node, "leaseDurationSeconds": 40, "renewTime": now});
        if api
            .merge(LEASES, "kube-node-lease", &node, json!({"spec": spec}))
            .is_ok()
        {
            return;
        }
        let Some(owner) = api.get(NODES, "", &node) else {
            return;
        };
        let metadata = json!({"name": node, "ownerReferences": api::owner_references(&owner)});
        let lease = json!({
            "apiVersion": "coordination.k8s.io/v1",
            "kind": "Lease",
            "metadata": metadata,
            "spec": spec,
        });
        // The next renewal repeats what fails.
        let _ = api.create(LEASES, "kube-node-lease", lease);
    }

    // === pods ===

    /// Runs the pods that are assigned to the node. Their containers execute nothing.
    fn run_pods(&self, state: &mut State, api: &Api<'_>, node: &Value) {
        let host = self.address.to_string();
        for pod in api.list(PODS) {
            if pod["spec"]["nodeName"] != name(node) || is_mirror(&pod) {
                continue;
            }
            if is_deleting(&pod) {
                if pod["status"]["phase"] == "Running" {
                    api.update_status(
                        PODS,
                        &pod,
                        node::stopped_pod_status(&pod, self.vm.clock.now()),
                    );
                }
                api.delete(PODS, &pod, Some(0));
                continue;
            }
            if is_ready(&pod) {
                continue;
            }
            let address = match (
                pod["status"]["podIP"].as_str(),
                node["spec"]["podCIDR"].as_str().and_then(Cidr::parse),
            ) {
                (Some(address), _) => address.to_owned(),
                _ if pod["spec"]["hostNetwork"] == true => host.clone(),
                (None, Some(range)) => {
                    state.addresses = state.addresses % 250 + 1;
                    range.address(state.addresses + 1).to_string()
                }
                (None, None) => continue,
            };
            let containers = pod["spec"]["containers"].as_array().into_iter().flatten();
            let mut images = containers.filter_map(|container| container["image"].as_str());
            let failure = images.find_map(|image| self.vm.settings.registries.pull(image).err());
            let status = node::pod_status(
                &pod,
                failure.as_deref(),
                &host,
                &address,
                self.vm.clock.now(),
            );
            api.update_status(PODS, &pod, status);
        }
    }
}

/// Requests a certificate with a bootstrap token. The leading controller manager issues it.
fn request_certificate(
    cluster: &Cluster,
    config: &NodeConfig,
    token: &str,
) -> Result<NodeConfig, String> {
    let manager = cluster.leader().ok_or("no controller manager runs")?;
    if !is_bootstrap_token(&cluster.server, token, cluster.now()) {
        return Err("the bootstrap token is invalid or has expired".to_owned());
    }
    let leaf = Leaf {
        name: &format!("system:node:{}", config.name),
        organisation: Some("system:nodes"),
        dns: Vec::new(),
        addresses: Vec::new(),
        not_after: cluster
            .now()
            .checked_add(ONE_YEAR)
            .unwrap_or(Timestamp::MAX),
    };
    let (certificate, _) = manager.signer.issue(&leaf)?;
    Ok(NodeConfig {
        credential: Credential::Certificate(certificate),
        ..config.clone()
    })
}
