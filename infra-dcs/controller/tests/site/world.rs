//! The provider in a management cluster in memory, with the stub as its site.

use std::{sync::Arc, time::Duration};

use cluster_api::{
    labels,
    v1beta2::{Cluster, Machine},
};
use dcs_controller::{
    Concurrency, IDENTITY,
    api::{self, DCSCluster, DCSIpHostnamePool, DCSMachine},
    controllers::Defaults,
    records::{
        ip_claims::{self, IpClaims},
        machine,
    },
    register,
};
use futures::TryFutureExt;
use k8s_openapi::api::{core::v1::Secret, events::v1::Event};
use kube::{Client, CustomResourceExt, Resource, client::Body};
use kube_model::{
    DeleteParams, ListParams, NumberedSources, Options, Patch, Server, Target, WriteParams,
    transport::HttpServer,
};
use manager::{Manager, Webhooks, testing};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tower::ServiceExt;

use super::stub::{State, in_process};

/// Time of an attempt or a claim that is long past.
pub const LONG_AGO: &str = "2020-01-01T00:00:00Z";

/// The management cluster and the site.
#[derive(Clone)]
pub struct World {
    pub site: Arc<Mutex<State>>,
    /// The path of each request that has failed on a conflict.
    pub conflicts: Arc<Mutex<Vec<String>>>,
    server: Arc<Server>,
}

fn target<K: Resource<DynamicType = ()>>(name: &str, subresource: &str) -> Target {
    let is_global = ["Namespace", "DCSClusterIdentity"].contains(&&*K::kind(&()));
    Target {
        group: K::group(&()).into_owned(),
        version: K::version(&()).into_owned(),
        plural: K::plural(&()).into_owned(),
        namespace: if is_global { "" } else { "default" }.to_owned(),
        name: name.to_owned(),
        subresource: subresource.to_owned(),
    }
}

impl World {
    /// Creates Cluster `c` with its `DCSCluster` and the credentials.
    pub fn new() -> Self {
        // Owner references have no real UIDs, so the garbage collector is off.
        let options = Options {
            collects_at_once: false,
            ..Options::default()
        };
        let server = Arc::new(Server::new(Arc::new(NumberedSources::default()), options));
        let core = [Cluster::crd(), Machine::crd()].map(|definition| json!(definition));
        let events = json!({
            "spec": {
                "group": "events.k8s.io",
                "scope": "Namespaced",
                "names": {"kind": "Event", "plural": "events"},
                "versions": [{
                    "name": "v1",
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
        });
        for definition in core
            .into_iter()
            .chain(api::crd::definitions())
            .chain([events])
        {
            assert!(server.install_definition(&definition));
        }
        let world = Self {
            site: Arc::default(),
            conflicts: Arc::default(),
            server,
        };
        let login = json!({
            "endpoint": "https://127.0.0.1:7443",
            "authUser": "capi",
            "authKey": "canary-password",
        });
        world.create::<Secret>(json!({"metadata": {"name": "login"}, "stringData": login}));
        world.create_cluster("c", "127.0.0.1");
        world
    }

    /// Creates a Cluster and its `DCSCluster`, with the credentials of all others.
    pub fn create_cluster(&self, name: &str, host: &str) {
        let infra = json!({"apiGroup": api::GROUP, "kind": "DCSCluster", "name": name});
        self.create::<Cluster>(
            json!({"metadata": {"name": name}, "spec": {"infrastructureRef": infra}}),
        );
        let labels = json!({labels::CLUSTER_NAME: name});
        let owners = [owner("Cluster", name)];
        self.create::<DCSCluster>(json!({
            "metadata": {"name": name, "labels": labels, "ownerReferences": owners},
            "spec": {
                "controlPlaneLoadBalancer": {"type": "external", "host": host, "port": 6443},
                "controlPlaneEndpoint": {"host": host, "port": 6443},
                "credentialSecretRef": {"name": "login"},
                "networkType": "kube-ovn",
            },
        }));
    }

    /// Adds a kind to the management cluster.
    pub fn install<K: CustomResourceExt>(&self) {
        assert!(self.server.install_definition(&json!(K::crd())));
    }

    /// Returns a manager of the provider without controllers.
    pub fn manager(&self) -> Manager {
        let server = HttpServer::new(Arc::clone(&self.server), "v1.36.3");
        let conflicts = Arc::clone(&self.conflicts);
        let counting = tower::service_fn(move |request: http::Request<Body>| {
            let path = request.uri().path().to_owned();
            let conflicts = Arc::clone(&conflicts);
            server.clone().oneshot(request).inspect_ok(move |response| {
                if response.status() == http::StatusCode::CONFLICT {
                    conflicts.lock().push(path);
                }
            })
        });
        let client = Client::new(counting, "default");
        testing::manager(IDENTITY, client.clone(), client)
    }

    /// Starts the provider, and returns its webhooks. It ends with the test.
    pub fn start(&self) -> Webhooks {
        let mut manager = self.manager();
        let workers = Concurrency {
            machines: 4,
            clusters: 4,
        };
        let load_balancer_image = Some("registry.local/default".to_owned());
        let defaults = Defaults {
            stop_timeout: Duration::from_secs(300),
            load_balancer_image,
            volume_plugin_image: None,
        };
        register(&mut manager, &in_process(&self.site), workers, &defaults);
        let webhooks = manager.served_webhooks();
        tokio::spawn(manager.run_embedded());
        webhooks
    }

    pub fn create<K: Resource<DynamicType = ()>>(&self, mut object: Value) {
        object["apiVersion"] = json!(K::api_version(&()));
        object["kind"] = json!(K::kind(&()));
        self.server
            .create(&target::<K>("", ""), object, &WriteParams::default())
            .unwrap();
    }

    /// Merges a patch into an object, or into its status if the patch has one.
    pub fn change<K: Resource<DynamicType = ()>>(&self, name: &str, patch: Value) {
        let subresource = if patch.get("status").is_some() {
            "status"
        } else {
            ""
        };
        self.server
            .patch(
                &target::<K>(name, subresource),
                &Patch::Merge(patch),
                &WriteParams::default(),
            )
            .unwrap();
    }

    pub fn delete<K: Resource<DynamicType = ()>>(&self, name: &str) {
        self.server
            .delete(&target::<K>(name, ""), &DeleteParams::default())
            .unwrap();
    }

    /// Deletes a Machine and its `DCSMachine`, as core Cluster API does after the drain.
    pub fn delete_machine(&self, name: &str) {
        self.change::<Machine>(
            name,
            json!({"metadata": {"finalizers": ["machine.cluster.x-k8s.io"]}}),
        );
        self.delete::<Machine>(name);
        let stage = json!({
            "type": "Deleting",
            "status": "True",
            "reason": "WaitingForInfrastructureDeletion",
            "message": "",
            "lastTransitionTime": "2026-01-01T00:00:00Z",
        });
        self.change::<Machine>(name, json!({"status": {"conditions": [stage]}}));
        self.delete::<DCSMachine>(name);
    }

    pub fn get<K: Resource<DynamicType = ()> + DeserializeOwned>(&self, name: &str) -> Option<K> {
        let found = self.server.get(&target::<K>(name, ""), false).ok()?;
        Some(serde_json::from_value((*found).clone()).unwrap())
    }

    /// Creates pool `pool` with two entries, `10.0.0.7` and `10.0.0.8`, and these claims.
    pub fn create_pool(&self, claims: &Value) {
        let entry = |ip: &str| json!({"ip": ip, "mask": "24", "gateway": "10.0.0.1"});
        self.create::<DCSIpHostnamePool>(json!({
            "metadata": {
                "name": "pool",
                "annotations": {ip_claims::ANNOTATION: claims.to_string()},
            },
            "spec": {"pool": [entry("10.0.0.7"), entry("10.0.0.8")]},
        }));
    }

    pub fn claims(&self) -> IpClaims {
        ip_claims::from_pool(&self.get("pool").unwrap())
    }

    /// Creates a Machine of the cluster, and its `DCSMachine` with these fields of its record.
    pub fn create_machine(&self, name: &str, mut record: Value) {
        record["version"] = json!(1);
        let bootstrap = json!({"dataSecretName": "boot"});
        self.create::<Machine>(json!({
            "metadata": {"name": name},
            "spec": {"clusterName": "c", "bootstrap": bootstrap},
        }));
        self.create::<DCSMachine>(json!({
            "metadata": {
                "name": name,
                "labels": {labels::CLUSTER_NAME: "c"},
                "finalizers": [api::MACHINE_FINALIZER],
                "ownerReferences": [owner("Machine", name)],
                "annotations": {machine::ANNOTATION: record.to_string()},
            },
            "spec": {
                "vmTemplateName": "t",
                "ipHostPoolRef": {"name": "pool"},
                "vmConfig": {
                    "dcsMachineCpuSpec": {"quantity": 4},
                    "dcsMachineMemorySpec": {"quantity": 8192},
                    "dcsMachineDiskSpec": [{
                        "quantity": 0,
                        "systemVolume": true,
                        "datastoreName": "ds",
                    }],
                },
            },
        }));
    }

    /// Returns whether there is an Event with this reason about an object.
    pub fn has_event(&self, kind: &str, name: &str, reason: &str) -> bool {
        let listed = self
            .server
            .list(&target::<Event>("", ""), &ListParams::default())
            .unwrap()
            .into_fields();
        listed.iter().any(|event| {
            let about = &event["regarding"];
            about["kind"] == kind && about["name"] == name && event["reason"] == reason
        })
    }

    /// Waits until `found` returns a value, for at most an hour of simulated time.
    pub async fn until<T>(&self, what: &str, found: impl Fn() -> Option<T>) -> T {
        for _ in 0..3600 {
            if let Some(found) = found() {
                return found;
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        panic!("not {what}");
    }
}

pub fn owner(kind: &str, name: &str) -> Value {
    json!({
        "apiVersion": "cluster.x-k8s.io/v1beta2",
        "kind": kind,
        "name": name,
        "uid": format!("uid-{name}"),
    })
}
