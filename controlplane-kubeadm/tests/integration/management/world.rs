//! A management cluster in memory with the provider. The tests act as the other controllers.

use std::{
    ops::Deref,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use cluster_api::v1beta2::{Cluster, Machine};
use controlplane_kubeadm::{IDENTITY, controlplane::Settings, workload::DirectConnector};
use etcd::EtcdTimeouts;
use jiff::Timestamp;
use kube::{Client, CustomResourceExt, client::Body};
use kube_model::{
    DeleteParams, ListParams, NumberedSources, Options, Patch, Server, Target, WriteParams,
    transport::HttpServer,
};
use manager::testing;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::{task::JoinHandle, time::sleep};
use tower::{ServiceExt, service_fn};

use super::workload::{Connections, Workload};

pub const CONTROL_PLANES: &str = "controlplane.cluster.x-k8s.io/v1beta2/kubeadmcontrolplanes";
pub const CLUSTERS: &str = "cluster.x-k8s.io/v1beta2/clusters";
pub const MACHINES: &str = "cluster.x-k8s.io/v1beta2/machines";
pub const CONFIGS: &str = "bootstrap.cluster.x-k8s.io/v1beta2/kubeadmconfigs";
pub const TEMPLATES: &str = "infrastructure.cluster.x-k8s.io/v1beta1/simmachinetemplates";
pub const INFRASTRUCTURE: &str = "infrastructure.cluster.x-k8s.io/v1beta1/simmachines";
pub const SECRETS: &str = "/v1/secrets";
/// Secrets that the provider creates for cluster `c` with managed etcd.
pub const KEPT: [&str; 5] = ["c-ca", "c-etcd", "c-proxy", "c-sa", "c-kubeconfig"];

/// Counts refused writes of Secrets.
#[derive(Default)]
pub struct Refusals(pub AtomicUsize);

/// An API server, with short calls for tests.
pub struct Objects(pub Arc<Server>);

/// A management cluster with the cluster `c`, and the provider while it runs.
pub struct World {
    objects: Objects,
    pub refusals: Arc<Refusals>,
    /// Verb and resource of each request of the provider, and whether it failed.
    pub requests: Arc<Mutex<Vec<(String, bool)>>>,
    pub workload: Workload,
    /// Whether lists and watches of Clusters get no answer.
    are_clusters_stale: Arc<AtomicBool>,
    process: Option<JoinHandle<()>>,
}

impl Deref for World {
    type Target = Objects;

    fn deref(&self) -> &Objects {
        &self.objects
    }
}

impl World {
    /// Creates cluster `c` with provisioned infrastructure and control plane `cp`.
    pub fn new() -> Self {
        let refusals = Arc::new(Refusals::default());
        // The garbage collector has to be slower than the provider: it would delete restored
        // objects, whose owners have other UIDs.
        let options = Options {
            collects_at_once: false,
            ..Options::default()
        };
        let server = Server::new(Arc::new(NumberedSources::default()), options);
        let count = Arc::clone(&refusals);
        let requests = Arc::<Mutex<Vec<_>>>::default();
        let log = Arc::clone(&requests);
        let server = server.with_listener(Arc::new(move |call, error| {
            log.lock().push((
                format!("{} {}", call.verb, call.target.plural),
                error.is_some(),
            ));
            if call.target.plural == "secrets" && call.verb != "get" && error.is_some() {
                count.0.fetch_add(1, Ordering::Relaxed);
            }
        }));
        let mut core = [Cluster::crd(), Machine::crd()].map(|definition| json!(definition));
        for definition in &mut core {
            // The types of this project have only the fields that providers read.
            let schema = &mut definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
            schema["properties"]["status"]["x-kubernetes-preserve-unknown-fields"] = json!(true);
        }
        let provider = controlplane_kubeadm::api::crds::definitions();
        let mut config = json!(kubeadm::api::v1beta2::KubeadmConfig::crd());
        config["metadata"]["labels"] = json!({"cluster.x-k8s.io/v1beta2": "v1beta2"});
        let others = [
            config,
            infrastructure("SimMachine"),
            infrastructure("SimMachineTemplate"),
        ];
        for definition in core.into_iter().chain(provider).chain(others.clone()) {
            server.install_definition(&definition);
        }
        let world = Self {
            objects: Objects(Arc::new(server)),
            refusals,
            requests,
            workload: Workload::new(),
            are_clusters_stale: Arc::default(),
            process: None,
        };
        for definition in others {
            world.create(
                "apiextensions.k8s.io/v1/customresourcedefinitions",
                definition,
            );
        }
        world.create(
            TEMPLATES,
            json!({"metadata": {"name": "t"}, "spec": {"template": {"spec": {}}}}),
        );
        world.create(
            CLUSTERS,
            json!({
                "metadata": {"name": "c"},
                "spec": {
                    "controlPlaneEndpoint": {"host": "127.0.0.1", "port": 6443},
                    "controlPlaneRef": {
                        "apiGroup": "controlplane.cluster.x-k8s.io",
                        "kind": "KubeadmControlPlane",
                        "name": "cp",
                    },
                },
            }),
        );
        let provisioned = json!({"initialization": {"infrastructureProvisioned": true}});
        world.patch(CLUSTERS, "c", "status", json!({"status": provisioned}));
        world.create_control_plane("cp");
        world
    }

    pub fn create_control_plane(&self, name: &str) {
        let uid = self.get(CLUSTERS, "c")["metadata"]["uid"].clone();
        let owner = json!({
            "apiVersion": "cluster.x-k8s.io/v1beta2",
            "kind": "Cluster",
            "name": "c",
            "uid": uid,
        });
        let template = json!({
            "apiGroup": "infrastructure.cluster.x-k8s.io",
            "kind": "SimMachineTemplate",
            "name": "t",
        });
        self.create(
            CONTROL_PLANES,
            json!({
                "metadata": {"name": name, "ownerReferences": [owner]},
                "spec": {
                    "replicas": 1,
                    "version": "v1.36.3",
                    "kubeadmConfigSpec": {
                        "clusterConfiguration": {"encryptionAlgorithm": "ECDSA-P256"},
                    },
                    "machineTemplate": {"spec": {"infrastructureRef": template}},
                },
            }),
        );
    }

    /// Starts the provider, and stops a running one first.
    pub fn start(&mut self) {
        let client = |server: &Arc<Server>| {
            let server = HttpServer::new(Arc::clone(server), "v1.36.3");
            let are_clusters_stale = Arc::clone(&self.are_clusters_stale);
            let service = service_fn(move |request: http::Request<Body>| {
                let is_held = are_clusters_stale.load(Ordering::Relaxed)
                    && request.uri().path().ends_with("/clusters");
                let server = server.clone();
                async move {
                    if is_held {
                        std::future::pending::<()>().await;
                    }
                    server.oneshot(with_invalid_taints(request).await).await
                }
            });
            Client::new(service, "default")
        };
        let mut manager = testing::manager(
            IDENTITY,
            client(&self.objects.0),
            client(&self.workload.objects.0),
        );
        let settings = Settings {
            concurrency: 4,
            grace_period: Duration::from_secs(300),
            etcd: EtcdTimeouts::default(),
        };
        controlplane_kubeadm::register(
            &mut manager,
            settings,
            Arc::new(Connections(Arc::clone(&self.workload.etcd))),
            Arc::new(DirectConnector),
        );
        self.stop();
        self.process = Some(tokio::spawn(async move {
            manager.run_embedded().await.unwrap();
        }));
    }

    /// Keeps later changes of Clusters from the cache of the provider.
    pub fn freeze_cached_clusters(&self) {
        self.are_clusters_stale.store(true, Ordering::Relaxed);
        self.objects.0.close_watches();
    }

    pub fn stop(&mut self) {
        if let Some(process) = self.process.take() {
            process.abort();
        }
    }

    /// Returns the first owner reference of an object.
    pub fn owner(&self, kind: &str, name: &str) -> Value {
        self.get(kind, name)["metadata"]["ownerReferences"][0].clone()
    }

    pub fn condition(&self, type_: &str) -> Value {
        self.condition_of(CONTROL_PLANES, "cp", type_)
    }

    /// Waits until the function returns a value.
    pub async fn until<T>(&self, what: &str, find: impl Fn() -> Option<T>) -> T {
        for _ in 0..300 {
            if let Some(found) = find() {
                return found;
            }
            sleep(Duration::from_secs(1)).await;
        }
        panic!("{what}: {}", self.get(CONTROL_PLANES, "cp")["status"])
    }

    /// Waits for a Machine that is not a Node yet.
    pub async fn new_machine(&self) -> String {
        let is_new = |name: &String| self.get(MACHINES, name)["status"]["nodeRef"].is_null();
        self.until("there is no new Machine", || {
            self.names(MACHINES).into_iter().find(is_new)
        })
        .await
    }

    /// Starts the next `count` Machines, each when the provider has created it, and returns their
    /// names. Each becomes a Node of the same name.
    pub async fn run_machines(&self, count: usize) -> Vec<String> {
        let mut names = Vec::new();
        for _ in 0..count {
            let name = self.new_machine().await;
            let id = format!("sim://{name}");
            self.workload.add_node(&name, &id);
            self.patch(MACHINES, &name, "", json!({"spec": {"providerID": id}}));
            let provisioned = json!({"infrastructureProvisioned": true});
            let status = json!({"initialization": provisioned, "nodeRef": {"name": name}});
            self.patch(MACHINES, &name, "status", json!({"status": status}));
            names.push(name);
        }
        names
    }

    /// Sets a condition of a Machine, as another controller.
    pub fn report(&self, machine: &str, type_: &str, status: &str, reason: &str) {
        let shown = &self.get(MACHINES, machine)["status"]["conditions"];
        let mut conditions = shown.as_array().cloned().unwrap_or_default();
        conditions.retain(|condition| condition["type"] != type_);
        conditions.push(json!({
            "type": type_,
            "status": status,
            "reason": reason,
            "message": "",
            "lastTransitionTime": Timestamp::now(),
        }));
        self.patch(
            MACHINES,
            machine,
            "status",
            json!({"status": {"conditions": conditions}}),
        );
    }

    /// Requests the remediation of a Machine, as a health check does.
    pub fn report_unhealthy(&self, machine: &str) {
        self.report(machine, "HealthCheckSucceeded", "False", "UnhealthyNode");
        self.report(machine, "OwnerRemediated", "False", "WaitingForRemediation");
    }
}

impl Objects {
    pub fn create(&self, kind: &str, mut object: Value) {
        let target = target(kind, "", "");
        object["apiVersion"] = json!(kind.rsplit_once('/').unwrap().0.trim_start_matches('/'));
        object["kind"] = json!(kind_and_namespace(&target.plural).0);
        self.0
            .create(&target, object, &WriteParams::default())
            .unwrap();
    }

    pub fn patch(&self, kind: &str, name: &str, subresource: &str, patch: Value) {
        self.0
            .patch(
                &target(kind, name, subresource),
                &Patch::Merge(patch),
                &WriteParams::default(),
            )
            .unwrap();
    }

    pub fn delete(&self, kind: &str, name: &str) {
        self.0
            .delete(&target(kind, name, ""), &DeleteParams::default())
            .unwrap();
    }

    pub fn find(&self, kind: &str, name: &str) -> Option<Arc<Value>> {
        self.0.get(&target(kind, name, ""), false).ok()
    }

    pub fn get(&self, kind: &str, name: &str) -> Arc<Value> {
        self.find(kind, name)
            .unwrap_or_else(|| panic!("{kind} {name} does not exist"))
    }

    pub fn names(&self, kind: &str) -> Vec<String> {
        let listed = self
            .0
            .list(&target(kind, "", ""), &ListParams::default())
            .unwrap();
        let name = |object: &Arc<Value>| object["metadata"]["name"].as_str().unwrap().to_owned();
        listed.into_fields().iter().map(name).collect()
    }

    /// Returns a condition of an object; null if it has none of this type.
    pub fn condition_of(&self, kind: &str, name: &str, type_: &str) -> Value {
        let conditions = self.get(kind, name)["status"]["conditions"]
            .as_array()
            .cloned()
            .unwrap_or_default();
        conditions
            .into_iter()
            .find(|condition| condition["type"] == type_)
            .unwrap_or_default()
    }
}

thread_local! {
    /// Whether core has its feature gate. Each test has its own thread.
    pub static ACCEPTS_ALL_TAINTS: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

/// Lets the API server refuse a taint with the key `refused`, as core 1.14 does with each taint.
async fn with_invalid_taints(request: http::Request<Body>) -> http::Request<Body> {
    if ACCEPTS_ALL_TAINTS.get() {
        return request;
    }
    let (mut head, body) = request.into_parts();
    let bytes = body.collect_bytes().await.unwrap();
    let text = String::from_utf8_lossy(&bytes).replace(r#""key":"refused""#, r#""key":1"#);
    // The model has no dry runs, and this write changes nothing either.
    if text.as_bytes() != bytes {
        head.uri = head
            .uri
            .to_string()
            .replace("dryRun=All", "")
            .parse()
            .unwrap();
    }
    http::Request::from_parts(head, text.into_bytes().into())
}

/// Returns the kind of a resource, and the namespace in which the tests use it.
fn kind_and_namespace(plural: &str) -> (&'static str, &'static str) {
    match plural {
        "customresourcedefinitions" => ("CustomResourceDefinition", ""),
        "kubeadmcontrolplanes" => ("KubeadmControlPlane", "default"),
        "clusters" => ("Cluster", "default"),
        "machines" => ("Machine", "default"),
        "kubeadmconfigs" => ("KubeadmConfig", "default"),
        "simmachinetemplates" => ("SimMachineTemplate", "default"),
        "simmachines" => ("SimMachine", "default"),
        "secrets" => ("Secret", "default"),
        "nodes" => ("Node", ""),
        "pods" => ("Pod", "kube-system"),
        "configmaps" => ("ConfigMap", "kube-system"),
        "deployments" => ("Deployment", "kube-system"),
        other => panic!("{other}"),
    }
}

/// Parses `group/version/plural`, as in API paths.
fn target(kind: &str, name: &str, subresource: &str) -> Target {
    let mut parts = kind.rsplitn(3, '/').map(str::to_owned);
    let plural = parts.next().unwrap();
    let version = parts.next().unwrap();
    let namespace = kind_and_namespace(&plural).1;
    Target {
        group: parts.next().unwrap_or_default(),
        version,
        plural,
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        subresource: subresource.to_owned(),
    }
}

/// Returns the CRD of an infrastructure provider's kind.
fn infrastructure(kind: &str) -> Value {
    let plural = format!("{}s", kind.to_lowercase());
    json!({
        "metadata": {
            "name": format!("{plural}.infrastructure.cluster.x-k8s.io"),
            "labels": {"cluster.x-k8s.io/v1beta2": "v1beta1"},
        },
        "spec": {
            "group": "infrastructure.cluster.x-k8s.io",
            "scope": "Namespaced",
            "names": {"kind": kind, "plural": plural},
            "versions": [{
                "name": "v1beta1",
                "served": true,
                "storage": true,
                "schema": {
                    "openAPIV3Schema": {
                        "type": "object",
                        "x-kubernetes-preserve-unknown-fields": true,
                    },
                },
            }],
        },
    })
}
