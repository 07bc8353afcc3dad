//! Reads the objects that another management cluster needs to take a cluster over. Secrets are read
//! by name.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, hash_map::Entry},
    fmt::Debug,
    time::Duration,
};

use cluster_api::labels::CLUSTER_NAME;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::{
    Api, Client,
    api::{ApiResource, DynamicObject, ListParams},
    discovery::{self, ApiGroup, Scope},
};
use kubeadm::pki::Purpose;
use manager::ObjectKey;
use operations::EtcdBackup;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{
    Objects, items,
    references::{self, ADDONS, CORE, IDENTITY, IPAM, Reference},
};
use crate::problem::{Reason, Result};

/// Kinds that nothing refers to. They are found by the label of the cluster.
const LABELLED: [(&str, &str); 6] = [
    (CORE, "Machine"),
    (CORE, "MachineSet"),
    (CORE, "MachineDeployment"),
    (CORE, "MachinePool"),
    (CORE, "MachineHealthCheck"),
    (IPAM, "IPAddressClaim"),
];

/// How often a list is repeated that the API server has asked to send later.
const LIST_RETRIES: u32 = 10;
/// Pause before each repetition.
const LIST_PAUSE: Duration = Duration::from_secs(1);

/// Returns the objects of the cluster of a backup in a fixed order, without their status. The key
/// of the backup is not among them.
pub async fn collect(client: &Client, backup: &EtcdBackup) -> Result<Vec<Value>> {
    let cluster = ObjectKey::of(backup).with_name(&backup.spec.cluster_name);
    let objects = collect_from(client, &cluster, Some(backup)).await?;
    // These objects would replace the last complete ones.
    let is_leaving = |cluster: &Value| !cluster["metadata"]["deletionTimestamp"].is_null();
    if Objects(&objects).of_kind("Cluster").all(is_leaving) {
        let message = format!("Cluster {} is being deleted", cluster.name);
        return Err(Reason::ClusterUnavailable.because(message));
    }
    Ok(objects)
}

/// Like [`collect`], for a cluster that need not have a backup, and may be partly deleted.
pub async fn collect_cluster(client: &Client, namespace: &str, name: &str) -> Result<Vec<Value>> {
    let api = Api::<EtcdBackup>::namespaced(client.clone(), namespace);
    let backups = match list(&api, &ListParams::default()).await {
        Err(kube::Error::Api(status)) if status.code == 404 => Vec::new(),
        listed => listed?,
    };
    let backup = backups
        .iter()
        .find(|backup| backup.spec.cluster_name == name);
    collect_from(client, &ObjectKey::new(namespace, name), backup).await
}

async fn collect_from(
    client: &Client,
    cluster: &ObjectKey,
    backup: Option<&EtcdBackup>,
) -> Result<Vec<Value>> {
    let ObjectKey { namespace, name } = cluster.clone();
    let mut kinds = Kinds {
        client,
        groups: HashMap::new(),
    };
    let mut pending = Vec::from_iter(backup.map(|backup| json!(backup)));
    for (group, kind) in LABELLED {
        let Some((api, resource)) = kinds.api(group, kind, &namespace).await? else {
            continue;
        };
        let of_cluster = ListParams::default().labels(&format!("{CLUSTER_NAME}={name}"));
        let listed = list(&api, &of_cluster).await?;
        pending.extend(
            listed
                .into_iter()
                .map(|object| with_type(object, &resource)),
        );
    }
    let suffixes = Purpose::for_control_plane(true)
        .into_iter()
        .map(Purpose::suffix);
    let secrets = suffixes.chain([
        "kubeconfig",
        kubeadm::encryption::SUFFIX,
        operations::rotation::SECRET_SUFFIX,
    ]);
    let secrets =
        secrets.map(|suffix| Reference::new("", "Secret", &namespace, &format!("{name}-{suffix}")));
    let cluster = Reference::new(CORE, "Cluster", &namespace, &name);
    let binding = Reference::new(ADDONS, "ClusterResourceSetBinding", &namespace, &name);
    let mut wanted: Vec<_> = secrets
        .chain([
            binding,
            Reference::new(operations::GROUP, "CredentialRotation", &namespace, &name),
            cluster,
        ])
        .collect();
    let key =
        backup.map(|backup| Reference::new("", "Secret", &namespace, &backup.spec.key_secret_name));
    let mut seen: BTreeSet<_> = pending.iter().map(Reference::to).chain(key).collect();
    let mut found = BTreeMap::new();
    loop {
        for mut object in pending.drain(..) {
            wanted.extend(references::of(&object, &namespace));
            object
                .as_object_mut()
                .and_then(|fields| fields.remove("status"));
            found.insert(Reference::to(&object), object);
        }
        let Some(next) = wanted.pop() else { break };
        if seen.insert(next.clone())
            && let Some((api, resource)) =
                kinds.api(&next.group, &next.kind, &next.namespace).await?
        {
            pending.extend(
                api.get_opt(&next.name)
                    .await?
                    .map(|object| with_type(object, &resource)),
            );
        }
    }
    Ok(found
        .into_values()
        .filter(|object| !is_of_identity(object))
        .collect())
}

/// Lists objects. An API server starts the cache of a custom kind at the first request for it, and
/// answers lists with 429 until the cache is ready. So after each of its starts, it refuses the
/// first list of every kind that nobody watches.
async fn list<K: Clone + Debug + DeserializeOwned>(
    api: &Api<K>,
    parameters: &ListParams,
) -> kube::Result<Vec<K>> {
    let mut retries = 0;
    loop {
        match api.list(parameters).await {
            Err(kube::Error::Api(status)) if status.code == 429 && retries < LIST_RETRIES => {
                retries += 1;
                tokio::time::sleep(LIST_PAUSE).await;
            }
            listed => return Ok(listed?.items),
        }
    }
}

/// Returns whether an object is the Secret of an identity. A cluster in the namespace of the
/// provider can refer to it.
fn is_of_identity(object: &Value) -> bool {
    items(object, "/metadata/ownerReferences").any(|owner| owner["kind"] == IDENTITY)
}

fn with_type(object: DynamicObject, resource: &ApiResource) -> Value {
    let mut object = json!(object);
    object["apiVersion"] = json!(resource.api_version);
    object["kind"] = json!(resource.kind);
    object
}

/// The kinds of the management cluster. They are read for each collection: a version that
/// is no longer served would look like a missing object.
struct Kinds<'a> {
    client: &'a Client,
    groups: HashMap<String, Option<ApiGroup>>,
}

impl Kinds<'_> {
    async fn api(
        &mut self,
        group: &str,
        kind: &str,
        namespace: &str,
    ) -> Result<Option<(Api<DynamicObject>, ApiResource)>> {
        let (resource, scope) = match kind {
            "Secret" if group.is_empty() => (ApiResource::erase::<Secret>(&()), Scope::Namespaced),
            _ if group.is_empty() => (ApiResource::erase::<ConfigMap>(&()), Scope::Namespaced),
            _ => {
                let served = self
                    .group(group)
                    .await?
                    .map(ApiGroup::resources_by_stability)
                    .unwrap_or_default();
                let Some((resource, capabilities)) = served
                    .into_iter()
                    .find(|(resource, _)| resource.kind == kind)
                else {
                    return Ok(None);
                };
                (resource, capabilities.scope)
            }
        };
        let api = match scope {
            Scope::Namespaced => Api::namespaced_with(self.client.clone(), namespace, &resource),
            Scope::Cluster => Api::all_with(self.client.clone(), &resource),
        };
        Ok(Some((api, resource)))
    }

    async fn group(&mut self, name: &str) -> Result<Option<&ApiGroup>> {
        Ok(Option::as_ref(match self.groups.entry(name.to_owned()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(match discovery::group(self.client, name).await {
                Err(kube::Error::Discovery(_)) => None,
                group => Some(group?),
            }),
        }))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use cluster_api::v1beta2::{Cluster, Machine};
    use kube::{CustomResourceExt, api::PostParams, client::Body, core::Status};
    use kube_model::{NumberedSources, Options, Server, transport::HttpServer};
    use serde_json::from_value;
    use tower::{ServiceExt, service_fn};

    use super::*;

    /// Returns a client of a server with the Cluster `c`, which refuses this many lists of Machines.
    async fn with_cluster(mut refusals: u32) -> Client {
        let options = Options {
            collects_at_once: false,
            ..Options::default()
        };
        let server = Arc::new(Server::new(Arc::new(NumberedSources::default()), options));
        assert!(
            [Cluster::crd(), Machine::crd()]
                .iter()
                .all(|kind| server.install_definition(&json!(kind)))
        );
        let server = HttpServer::new(server, "v1.36.3");
        let service = service_fn(move |request: http::Request<Body>| {
            let is_refused = refusals > 0 && request.uri().path().ends_with("/machines");
            refusals -= u32::from(is_refused);
            let server = server.clone();
            async move {
                if is_refused {
                    let status = Status::failure("storage is (re)initializing", "TooManyRequests");
                    return Err(kube::Error::Api(status.with_code(429).boxed()).into());
                }
                server.oneshot(request).await
            }
        });
        let client = Client::new(service, "default");
        let cluster = Cluster::new("c", Default::default());
        Api::default_namespaced(client.clone())
            .create(&PostParams::default(), &cluster)
            .await
            .unwrap();
        client
    }

    #[tokio::test(start_paused = true)]
    async fn waits_a_limited_time_for_the_cache_of_an_api_server() {
        let starting = with_cluster(LIST_RETRIES).await;
        let objects = collect_cluster(&starting, "default", "c").await.unwrap();
        assert_eq!(Objects(&objects).of_kind("Cluster").count(), 1);

        let stuck = with_cluster(LIST_RETRIES + 1).await;
        let problem = collect_cluster(&stuck, "default", "c").await.unwrap_err();
        assert!(problem.message.contains("initializing"), "{problem:?}");
    }

    #[tokio::test]
    async fn omits_the_secret_of_an_identity() {
        let client = with_cluster(0).await;
        let create = PostParams::default();
        for (name, kind) in [("c-ca", "Cluster"), ("site", IDENTITY)] {
            let owner = json!({"apiVersion": "a/v1", "kind": kind, "name": "o", "uid": "u"});
            let secret: Secret =
                from_value(json!({"metadata": {"name": name, "ownerReferences": [owner]}}))
                    .unwrap();
            Api::default_namespaced(client.clone())
                .create(&create, &secret)
                .await
                .unwrap();
        }
        let s3 = json!({"endpoint": "https://127.0.0.1", "bucket": "b", "secretName": "site"});
        let spec = json!({"clusterName": "c", "keySecretName": "key", "s3": s3});
        let backup =
            from_value(json!({"metadata": {"name": "b", "namespace": "default"}, "spec": spec}))
                .unwrap();
        let objects = collect(&client, &backup).await.unwrap();
        let secrets: Vec<_> = Objects(&objects)
            .of_kind("Secret")
            .map(|secret| &secret["metadata"]["name"])
            .collect();
        assert_eq!(secrets, ["c-ca"]);
    }
}
