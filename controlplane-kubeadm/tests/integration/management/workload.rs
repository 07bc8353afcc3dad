//! A workload cluster in memory. Its etcd accepts all changes, unless a test injects faults.

use std::sync::Arc;

use controlplane_kubeadm::workload::{Error, EtcdConnection, PodConnector, Visitor, probe};
use crypto::pki::{EncryptionAlgorithm, KeyPair, generate_ca};
use etcd::{ConnectOptions, EtcdClusterView, EtcdMember, Space, Task};
use futures::future::{BoxFuture, ready};
use kube_model::{NumberedSources, Options, Server};
use manager::workload::WorkloadClient;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::world::Objects;

pub const CONFIG_MAPS: &str = "/v1/configmaps";
pub const NODES: &str = "/v1/nodes";
const PODS: &str = "/v1/pods";
const ROLE: &str = "node-role.kubernetes.io/control-plane";

/// The API server and the etcd of a workload cluster.
pub struct Workload {
    pub objects: Objects,
    pub etcd: Arc<Mutex<Etcd>>,
}

/// State of etcd, and its faults.
#[derive(Default)]
pub struct Etcd {
    pub view: EtcdClusterView,
    /// Node whose pods cannot be reached.
    pub unreachable: Option<String>,
    /// The Node of each attempt to connect.
    pub dialled: Vec<String>,
    /// Whether etcd refuses to change its leader and members.
    pub refuses: bool,
    /// Whether a member that has not started yet is added after the next read.
    pub gains_member: bool,
    /// The tasks that have changed it. All members have the same space.
    pub tasks: Vec<Task>,
}

impl Etcd {
    fn add(&mut self, name: &str) {
        let id = self
            .view
            .members
            .iter()
            .map(|member| member.id)
            .max()
            .unwrap_or_default()
            + 1;
        let learner = name.is_empty();
        let version = "3.6.5".to_owned();
        self.view.members.push(EtcdMember {
            id,
            name: name.to_owned(),
            learner,
            alarms: Vec::new(),
            version,
        });
        if self.view.leader == 0 {
            self.view.leader = id;
        }
    }
}

impl Workload {
    /// Creates a cluster that `kubeadm init` has yet to initialize.
    pub fn new() -> Self {
        let server = Server::new(Arc::new(NumberedSources::default()), Options::default());
        Self {
            objects: Objects(Arc::new(server)),
            etcd: Arc::default(),
        }
    }

    /// Adds a healthy control plane Node as kubeadm does. The first one initializes the cluster.
    pub fn add_node(&self, name: &str, provider_id: &str) {
        if self.objects.find(CONFIG_MAPS, "kubeadm-config").is_none() {
            let document = "apiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration\n\
                            kubernetesVersion: v1.36.3\n";
            let data = json!({"ClusterConfiguration": document});
            self.objects.create(
                CONFIG_MAPS,
                json!({"metadata": {"name": "kubeadm-config"}, "data": data}),
            );
        }
        let taint = json!({"key": ROLE, "effect": "NoSchedule"});
        self.objects.create(
            NODES,
            json!({
                "metadata": {"name": name, "labels": {ROLE: ""}},
                "spec": {"providerID": provider_id, "taints": [taint]},
            }),
        );
        for component in [
            "kube-apiserver",
            "kube-controller-manager",
            "kube-scheduler",
            "etcd",
        ] {
            let pod = format!("{component}-{name}");
            let containers = json!([{"name": component, "image": component}]);
            self.objects.create(
                PODS,
                json!({
                    "metadata": {"name": pod, "labels": {"component": component}},
                    "spec": {"nodeName": name, "containers": containers},
                }),
            );
            let ready =
                json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]});
            self.objects
                .patch(PODS, &pod, "status", json!({"status": ready}));
        }
        self.etcd.lock().add(name);
    }

    /// Returns kubeadm's configuration, which Machines read when they join.
    pub fn kubeadm_config(&self) -> Value {
        self.objects.get(CONFIG_MAPS, "kubeadm-config")["data"].clone()
    }
}

/// The provider's connections to control plane pods.
pub struct Connections(pub Arc<Mutex<Etcd>>);

impl Connections {
    fn reach(&self, node: &str) -> Result<(), Error> {
        if self.0.lock().unreachable.as_deref() == Some(node) {
            let reason = "the kubelet does not respond".to_owned();
            return Err(etcd::Error::Connect {
                node: node.to_owned(),
                reason,
            }
            .into());
        }
        Ok(())
    }

    fn change(
        &self,
        call: &'static str,
        change: impl FnOnce(&mut EtcdClusterView),
    ) -> Result<(), etcd::Error> {
        let mut etcd = self.0.lock();
        if etcd.refuses {
            let reason = "etcdserver: request timed out".to_owned();
            return Err(etcd::Error::Call {
                node: "any".to_owned(),
                call,
                reason,
            });
        }
        change(&mut etcd.view);
        Ok(())
    }
}

impl PodConnector for Connections {
    fn connect_etcd<'a>(
        &'a self,
        _: &'a WorkloadClient,
        node: &'a str,
        _: &'a ConnectOptions,
    ) -> BoxFuture<'a, Result<Box<dyn EtcdConnection>, Error>> {
        self.0.lock().dialled.push(node.to_owned());
        let connected = || Box::new(Self(Arc::clone(&self.0))) as Box<dyn EtcdConnection>;
        Box::pin(ready(self.reach(node).map(|()| connected())))
    }

    fn ask<'a>(
        &'a self,
        _: &'a WorkloadClient,
        server: &'a probe::Server,
        _: Option<&'a KeyPair>,
        _: probe::Request<'a>,
    ) -> BoxFuture<'a, Result<probe::Answer, Error>> {
        let issued = "2099-12-31T00:00:00Z".parse().unwrap();
        let certificate = generate_ca("server", EncryptionAlgorithm::EcdsaP256, 1, issued)
            .unwrap()
            .certificate;
        Box::pin(ready(self.reach(&server.node).map(|()| probe::Answer {
            certificate,
            accepts: false,
            body: String::new(),
        })))
    }
}

impl EtcdConnection for Connections {
    fn view(&mut self) -> BoxFuture<'_, Result<EtcdClusterView, etcd::Error>> {
        let mut etcd = self.0.lock();
        let view = etcd.view.clone();
        if std::mem::take(&mut etcd.gains_member) {
            etcd.add("");
        }
        Box::pin(ready(Ok(view)))
    }

    fn remove<'a>(&'a mut self, id: u64, _: &'a str) -> BoxFuture<'a, Result<(), etcd::Error>> {
        Box::pin(ready(self.change("MemberRemove", |view| {
            view.members.retain(|member| member.id != id);
            if view.leader == id {
                view.leader = view.members.first().map_or(0, |member| member.id);
            }
        })))
    }

    fn perform(&mut self, task: Task) -> BoxFuture<'_, Result<Space, etcd::Error>> {
        let changed = self.change("Task", |view| match task {
            Task::Measure | Task::Compact => {}
            Task::Defragment => view.space.size = view.space.in_use,
            Task::Disarm => view
                .members
                .iter_mut()
                .for_each(|member| member.alarms.clear()),
        });
        let mut etcd = self.0.lock();
        etcd.tasks.extend((task != Task::Measure).then_some(task));
        Box::pin(ready(changed.map(|()| etcd.view.space)))
    }

    fn scan<'a>(
        &'a mut self,
        _: &'a str,
        _: Visitor<'a>,
    ) -> BoxFuture<'a, Result<(), etcd::Error>> {
        Box::pin(ready(Ok(())))
    }

    fn move_leader(&mut self, to: u64) -> BoxFuture<'_, Result<(), etcd::Error>> {
        Box::pin(ready(self.change("MoveLeader", |view| view.leader = to)))
    }
}
