//! The API servers of a management cluster and a workload cluster, in memory. Tests name objects by
//! their paths. Each write of the provider can be made to fail, before or after it is stored.

use std::sync::{Arc, Mutex};

use http::{Method, Request};
use kube::{Client, client::Body};
use kube_model::{
    ApiError, DeleteParams, ListParams, NumberedSources, Options, Qualified, Server, Target,
    WriteParams,
    transport::{HttpServer, refuse},
};
use manager::{Manager, testing};
use serde_json::{Value, json};
use tower::{ServiceExt, service_fn};

/// Prefix of the paths of the workload cluster.
const WORKLOAD: &str = "/workload";

/// Failure mode of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The write is rejected.
    Rejected,
    /// The write is stored, but the response is an error.
    ResponseLost,
    /// A quota forbids the write. Other requests succeed.
    Forbidden,
}

/// The requests of the provider to both servers.
#[derive(Default)]
struct Traffic {
    requests: Vec<String>,
    writes: usize,
    /// Number of the first failing write, starting at 0.
    failing: Option<(usize, Failure)>,
}

impl Traffic {
    /// Records a request, and returns how it fails.
    fn record(&mut self, method: &Method, path: &str) -> Option<Failure> {
        self.requests.push(format!("{method} {path}"));
        let is_write = method != Method::GET;
        self.writes += usize::from(is_write);
        let (at, failure) = self.failing?;
        if is_write && self.writes == at + 1 {
            return Some(failure);
        }
        // A crashed process would not send any further requests.
        (self.writes > at && failure != Failure::Forbidden).then_some(Failure::Rejected)
    }
}

pub struct Servers {
    management: Arc<Server>,
    workload: Arc<Server>,
    traffic: Arc<Mutex<Traffic>>,
}

impl Servers {
    /// Creates both servers. The management cluster has the namespace `ns`.
    pub fn new() -> Self {
        // Some tests name owners that do not exist.
        let options = Options {
            collects_at_once: false,
            ..Options::default()
        };
        let server = || Arc::new(Server::new(Arc::new(NumberedSources::default()), options));
        let servers = Self {
            management: server(),
            workload: server(),
            traffic: Arc::default(),
        };
        let mut config = definition("bootstrap.cluster.x-k8s.io", "v1beta2", "KubeadmConfig");
        config["spec"]["versions"][0]["subresources"] = json!({"status": {}});
        for definition in [
            config,
            definition("cluster.x-k8s.io", "v1beta2", "Cluster"),
            definition("cluster.x-k8s.io", "v1beta2", "Machine"),
            definition(
                "controlplane.cluster.x-k8s.io",
                "v1beta2",
                "KubeadmControlPlane",
            ),
            definition("events.k8s.io", "v1", "Event"),
        ] {
            assert!(servers.management.install_definition(&definition));
        }
        servers.put("/api/v1/namespaces/ns", json!({"metadata": {"name": "ns"}}));
        servers
    }

    /// Returns a manager for the management cluster. Any kubeconfig leads to the workload cluster.
    pub fn manager(&self) -> Manager {
        testing::manager(
            crate::IDENTITY,
            self.client(&self.management, ""),
            self.client(&self.workload, WORKLOAD),
        )
    }

    fn client(&self, server: &Arc<Server>, prefix: &'static str) -> Client {
        let server = HttpServer::new(Arc::clone(server), "v1.36.3");
        let traffic = Arc::clone(&self.traffic);
        let service = service_fn(move |request: Request<Body>| {
            let path = format!("{prefix}{}", request.uri().path());
            let failure = traffic.lock().unwrap().record(request.method(), &path);
            let server = server.clone();
            async move {
                let error = match failure {
                    None => return server.oneshot(request).await,
                    Some(Failure::Rejected) => ApiError::internal("the request is rejected"),
                    Some(Failure::ResponseLost) => {
                        server.oneshot(request).await?;
                        ApiError::internal("the response is lost")
                    }
                    Some(Failure::Forbidden) => {
                        let objects = Qualified {
                            group: "",
                            resource: "objects",
                        };
                        ApiError::forbidden(objects, &path, "exceeded quota")
                    }
                };
                Ok(refuse(&error))
            }
        });
        Client::new(service, "default")
    }

    /// Creates or replaces the object at a path.
    pub fn put(&self, path: &str, mut object: Value) {
        let (server, target) = self.locate(path);
        let params = WriteParams {
            manager: "user".to_owned(),
            force: false,
        };
        if let Some(present) = self.get(path) {
            object["metadata"]["resourceVersion"] = present["metadata"]["resourceVersion"].clone();
            server.update(&target, object, &params).unwrap();
        } else {
            server.create(&target, object, &params).unwrap();
        }
    }

    /// Returns the object at a path.
    pub fn get(&self, path: &str) -> Option<Value> {
        let (server, target) = self.locate(path);
        server.get(&target, false).ok().map(Arc::unwrap_or_clone)
    }

    /// Deletes the object at a path.
    pub fn remove(&self, path: &str) {
        let (server, target) = self.locate(path);
        server.delete(&target, &DeleteParams::default()).unwrap();
    }

    /// Returns the objects of a collection.
    pub fn list(&self, path: &str) -> Vec<Arc<Value>> {
        let (server, target) = self.locate(path);
        server
            .list(&target, &ListParams::default())
            .unwrap()
            .into_fields()
    }

    fn locate(&self, path: &str) -> (&Server, Target) {
        match path.strip_prefix(WORKLOAD) {
            Some(path) => (&self.workload, target(path)),
            None => (&self.management, target(path)),
        }
    }

    /// Fails the write with this number, and all later requests unless it is forbidden. 0 is the
    /// next write.
    pub fn fail_at(&self, write: usize, failure: Failure) {
        let mut traffic = self.traffic.lock().unwrap();
        traffic.failing = Some((traffic.writes + write, failure));
    }

    /// Stops failing. Returns whether a request failed.
    pub fn stop_failing(&self) -> bool {
        let mut traffic = self.traffic.lock().unwrap();
        let failing = traffic.failing.take();
        failing.is_some_and(|(at, _)| traffic.writes > at)
    }

    /// Returns the requests since the last call, as `METHOD path`.
    pub fn requests(&self) -> Vec<String> {
        std::mem::take(&mut self.traffic.lock().unwrap().requests)
    }
}

fn target(path: &str) -> Target {
    let segments: Vec<_> = path.split('/').skip(1).collect();
    let (group, rest) = match segments.as_slice() {
        ["apis", group, rest @ ..] => (*group, rest),
        core => ("", &core[1..]),
    };
    let (namespace, object) = match &rest[1..] {
        ["namespaces", namespace, object @ ..] if !object.is_empty() => (*namespace, object),
        object => ("", object),
    };
    Target {
        group: group.to_owned(),
        version: rest[0].to_owned(),
        namespace: namespace.to_owned(),
        plural: object[0].to_owned(),
        name: object.get(1).copied().unwrap_or_default().to_owned(),
        ..Target::default()
    }
}

/// Returns a CRD that accepts all fields, so that tests can store incomplete and oversized objects.
fn definition(group: &str, version: &str, kind: &str) -> Value {
    let any = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    let mut schema = any.clone();
    schema["properties"] = json!({"spec": any, "status": any});
    json!({"spec": {
        "group": group,
        "scope": "Namespaced",
        "names": {"kind": kind, "plural": format!("{}s", kind.to_lowercase())},
        "versions": [{"name": version, "served": true, "schema": {"openAPIV3Schema": schema}}],
    }})
}
