//! Reads objects of the management cluster with one call for each kind.

use std::{path::PathBuf, time::Duration};

use anyhow::{Context, Result, bail};
use clap::Args;
use futures::future::join_all;
use jiff::Timestamp;
use k8s_openapi::api::{
    apps::v1::Deployment,
    coordination::v1::Lease,
    core::v1::{Namespace, Pod},
};
use kube::{
    Api, Client, Config,
    client::Body,
    core::{
        ApiResource, DynamicObject, GroupVersionKind, Request, TypeMeta,
        params::{GetParams, ListParams},
    },
};

use super::client;
use crate::{
    object::{ListError, Objects},
    providers::{self, StoppedProvider},
};

/// Timeout for a call.
pub const TIMEOUT: Duration = Duration::from_secs(30);
/// Number of Secrets, rights or clusters that are checked at the same time.
pub const PARALLEL: usize = 8;

const ADD_ONS: &str = "addons.cluster.x-k8s.io";
const BOOTSTRAP: &str = "bootstrap.cluster.x-k8s.io";
const CORE: &str = "cluster.x-k8s.io";
/// API group of the DCS provider.
pub const INFRASTRUCTURE: &str = "infrastructure.cluster.x-k8s.io";

/// A kind of objects.
pub struct Kind {
    /// API group.
    pub group: &'static str,
    /// The version that the plugin knows. If it is not served, the preferred one is read.
    pub version: &'static str,
    /// Name of the kind.
    pub name: &'static str,
}

impl Kind {
    const fn new(group: &'static str, version: &'static str, name: &'static str) -> Self {
        Self {
            group,
            version,
            name,
        }
    }

    /// Returns the resource of this kind in a version.
    pub fn resource(&self, version: &str) -> ApiResource {
        ApiResource::from_gvk(&GroupVersionKind::gvk(self.group, version, self.name))
    }
}

/// The kind of clusters.
pub const CLUSTER: Kind = Kind::new(CORE, "v1beta2", "Cluster");
/// The kind in which clusterctl lists the installed providers.
pub const PROVIDER: Kind = Kind::new("clusterctl.cluster.x-k8s.io", "v1alpha3", "Provider");
/// The kind of classes.
pub const CLASS: Kind = Kind::new(CORE, "v1beta2", "ClusterClass");
/// The kind that names the site of a cluster.
pub const DCS_CLUSTER: Kind = Kind::new(INFRASTRUCTURE, "v1beta1", "DCSCluster");
/// The kind of machines.
pub const MACHINE: Kind = Kind::new(CORE, "v1beta2", "Machine");
/// The kind of pools of addresses.
pub const POOL: Kind = Kind::new(INFRASTRUCTURE, "v1beta1", "DCSIpHostnamePool");
/// The kind of backups.
pub const BACKUP: Kind = Kind::new(operations::GROUP, "v1alpha1", "EtcdBackup");
/// The kind of add-ons.
pub const RESOURCE_SET: Kind = Kind::new(ADD_ONS, "v1beta2", "ClusterResourceSet");
/// The kind of control planes.
pub const CONTROL_PLANE: Kind = Kind::new(
    "controlplane.cluster.x-k8s.io",
    "v1beta2",
    "KubeadmControlPlane",
);
const MACHINE_SET: Kind = Kind::new(CORE, "v1beta2", "MachineSet");
const CONFIG: Kind = Kind::new(BOOTSTRAP, "v1beta2", "KubeadmConfig");
const CONFIG_TEMPLATE: Kind = Kind::new(BOOTSTRAP, "v1beta2", "KubeadmConfigTemplate");
const MACHINE_TEMPLATE: Kind = Kind::new(INFRASTRUCTURE, "v1beta1", "DCSMachineTemplate");

/// Kinds that `describe` and `why` read, and those that `doctor` reads.
pub const COMMON: [Kind; 8] = [
    CLUSTER,
    MACHINE,
    Kind::new(CORE, "v1beta2", "MachineDeployment"),
    Kind::new(CORE, "v1beta2", "MachineHealthCheck"),
    CONTROL_PLANE,
    DCS_CLUSTER,
    Kind::new(INFRASTRUCTURE, "v1beta1", "DCSMachine"),
    POOL,
];
/// Further kinds for `describe` and `why`.
pub const OWNERS: [Kind; 2] = [MACHINE_SET, CONFIG];
/// Further kinds for `clusters`.
pub const OVERVIEW: [Kind; 3] = [MACHINE_SET, CONFIG, BACKUP];
/// Further kinds for `doctor`.
pub const DOCTOR: [Kind; 2] = [MACHINE_TEMPLATE, BACKUP];

/// Kinds that add details to `describe` and `why`. No cause depends on them.
pub const DETAILS: [Kind; 4] = [
    RESOURCE_SET,
    Kind::new(ADD_ONS, "v1beta2", "ClusterResourceSetBinding"),
    CONFIG_TEMPLATE,
    MACHINE_TEMPLATE,
];

/// Kinds without which `doctor` skips a check, but succeeds.
pub const DOCTOR_DETAILS: [Kind; 3] = [RESOURCE_SET, CONFIG, CONFIG_TEMPLATE];

/// The result of listing several kinds.
pub struct Listed {
    /// The objects of all kinds.
    pub objects: Vec<DynamicObject>,
    /// The kinds that could not be read.
    pub errors: Vec<ListError>,
}

impl Listed {
    /// Returns the objects if all kinds could be read.
    pub fn complete(self) -> Result<Vec<DynamicObject>> {
        match self.errors.first() {
            Some(error) => bail!("cannot list {error}"),
            None => Ok(self.objects),
        }
    }
}

/// A result that may be incomplete.
pub struct Partial<T> {
    /// What was read.
    pub found: T,
    /// What could not be read, and why.
    pub unreadable: Vec<String>,
}

/// The flags that select a cluster and a namespace.
#[derive(Args, Default)]
#[command(about = None, long_about = None)]
pub struct Connection {
    /// Namespace of the objects [default: that of the kubeconfig]
    #[arg(short, long, global = true)]
    pub namespace: Option<String>,
    /// Path of the kubeconfig [default: that of kubectl]
    #[arg(long, global = true)]
    pub kubeconfig: Option<PathBuf>,
    /// Context of the kubeconfig
    #[arg(long, global = true)]
    pub context: Option<String>,
}

impl Connection {
    /// Reads the kubeconfig.
    pub(super) async fn config(&self) -> Result<Config> {
        Ok(proxy::kubeconfig::load(self.kubeconfig.as_deref(), self.context.as_deref()).await?)
    }
}

/// A client, and the namespace to read.
pub struct Target {
    /// Client of the management cluster.
    pub client: Client,
    /// The namespace of the flags, or else of the kubeconfig.
    pub namespace: String,
}

/// Creates a client as kubectl does. `silence` is the maximum time without data.
pub async fn connect(connection: &Connection, silence: Duration) -> Result<Target> {
    let mut config = connection.config().await?;
    config.connect_timeout = Some(TIMEOUT);
    config.read_timeout = Some(silence);
    // Otherwise the time that a connection was idle counts for its next request.
    config.reset_reader_on_write = true;
    let namespace = connection
        .namespace
        .clone()
        .unwrap_or_else(|| config.default_namespace.clone());
    Ok(Target {
        client: client::new(&config)?,
        namespace,
    })
}

/// Reads the objects of a namespace, or of all. Also returns what could not be read.
pub async fn objects(client: &Client, namespace: Option<&str>, further: &[Kind]) -> Result<Listed> {
    let groups = client
        .list_api_groups()
        .await
        .context("cannot read from the management cluster")?
        .groups;
    let version_of = |group: &str, known: &str| {
        let group = groups.iter().find(|served| served.name == group)?;
        let is_served = group
            .versions
            .iter()
            .any(|version| version.version == known);
        if is_served {
            Some(known.to_owned())
        } else {
            Some(group.preferred_version.as_ref()?.version.clone())
        }
    };
    if version_of(CORE, "").is_none() {
        bail!(
            "the cluster does not serve {CORE}; select the management cluster with --kubeconfig \
             or --context"
        );
    }
    let lists = COMMON.iter().chain(further).filter_map(|kind| {
        let resource = kind.resource(&version_of(kind.group, kind.version)?);
        Some(list(client, namespace, resource, ListParams::default()))
    });
    Ok(collect(join_all(lists).await))
}

/// Reads the kinds that `describe` and `why` use.
pub async fn to_explain(client: &Client, namespace: Option<&str>) -> Result<Listed> {
    let mut listed = objects(client, namespace, &OWNERS).await?;
    listed
        .objects
        .extend(optional(client, namespace, &DETAILS).await.objects);
    Ok(listed)
}

/// Reads kinds in the version that the plugin knows, for callers that can do without them.
pub async fn optional(client: &Client, namespace: Option<&str>, kinds: &[Kind]) -> Listed {
    let lists = kinds.iter().map(|kind| {
        list(
            client,
            namespace,
            kind.resource(kind.version),
            ListParams::default(),
        )
    });
    collect(join_all(lists).await)
}

/// Separates what was read from the errors.
fn collect(results: Vec<Result<Vec<DynamicObject>, ListError>>) -> Listed {
    let mut objects = Vec::new();
    let mut errors = Vec::new();
    for result in results {
        match result {
            Ok(items) => objects.extend(items),
            Err(error) => errors.push(error),
        }
    }
    Listed { objects, errors }
}

/// Reads the objects of the installation of core Cluster API and its providers, in all namespaces.
pub async fn installation(client: &Client) -> Listed {
    let labelled = || ListParams::default().labels("cluster.x-k8s.io/provider");
    let kinds = [
        ("apps", "Deployment", labelled()),
        (
            "admissionregistration.k8s.io",
            "ValidatingWebhookConfiguration",
            labelled(),
        ),
        (
            "admissionregistration.k8s.io",
            "MutatingWebhookConfiguration",
            labelled(),
        ),
        (
            "apiextensions.k8s.io",
            "CustomResourceDefinition",
            labelled(),
        ),
        // They have the labels of their Service.
        ("discovery.k8s.io", "EndpointSlice", labelled()),
        ("coordination.k8s.io", "Lease", ListParams::default()),
        (
            "",
            "Event",
            ListParams::default().fields("reason=DatastoreAlmostFull"),
        ),
    ];
    let lists = kinds.into_iter().map(|(group, kind, parameters)| {
        list(
            client,
            None,
            ApiResource::from_gvk(&GroupVersionKind::gvk(group, "v1", kind)),
            parameters,
        )
    });
    collect(join_all(lists).await)
}

/// Returns the providers that do not run. What cannot be read shows nothing.
pub async fn stopped_providers(client: &Client) -> Partial<Vec<StoppedProvider>> {
    let labelled = || ListParams::default().labels(providers::SELECTOR);
    let of_managers = ListParams::default().fields("metadata.namespace!=kube-node-lease");
    let lists = [
        list(
            client,
            None,
            ApiResource::erase::<Deployment>(&()),
            labelled(),
        ),
        list(client, None, ApiResource::erase::<Lease>(&()), of_managers),
    ];
    let (lists, time) = tokio::join!(join_all(lists), server_time(client));
    let Listed {
        mut objects,
        errors,
    } = collect(lists);
    let mut unreadable: Vec<_> = errors.iter().map(ToString::to_string).collect();
    if time.is_none() {
        unreadable.push("the time of the API server".to_owned());
    }
    let mut found = providers::stopped(&Objects::new(objects.clone()), time);
    if !found.is_empty() {
        let pods = list(client, None, ApiResource::erase::<Pod>(&()), labelled()).await;
        objects.extend(collect(vec![pods]).objects);
        found = providers::stopped(&Objects::new(objects), time);
    }
    Partial { found, unreadable }
}

/// Returns the time of the API server, with a precision of one second.
pub async fn server_time(client: &Client) -> Option<Timestamp> {
    let request = Request::new("")
        .get("version", &GetParams::default())
        .ok()?
        .map(Body::from);
    let answer = client.send(request).await.ok()?;
    let date = answer.headers().get("date")?.to_str().ok()?;
    jiff::fmt::rfc2822::parse(date)
        .ok()
        .map(|date| date.timestamp())
}

/// Returns the complete list of a kind of the infrastructure provider in all namespaces, as the API
/// server sends it.
pub async fn complete_list(client: &Client, plural: &str) -> Result<String> {
    let request = Request::new(format!("/apis/{INFRASTRUCTURE}/v1beta1/{plural}"))
        .list(&ListParams::default())?;
    client
        .request_text(request)
        .await
        .with_context(|| format!("cannot list {plural} in all namespaces"))
}

/// Returns all `IPAddressClaim`s as JSON.
pub async fn address_claims(client: &Client) -> Result<String> {
    let request = Request::new("/apis/ipam.cluster.x-k8s.io/v1beta2/ipaddressclaims")
        .list(&ListParams::default())?;
    Ok(client.request_text(request).await?)
}

/// Returns the namespace whose UID identifies the management cluster.
pub async fn management_cluster(client: &Client) -> Result<Namespace> {
    let api: Api<Namespace> = Api::all(client.clone());
    api.get("kube-system")
        .await
        .context("cannot get Namespace kube-system")
}

async fn list(
    client: &Client,
    namespace: Option<&str>,
    resource: ApiResource,
    parameters: ListParams,
) -> Result<Vec<DynamicObject>, ListError> {
    let api: Api<DynamicObject> = match namespace {
        Some(namespace) => Api::namespaced_with(client.clone(), namespace, &resource),
        None => Api::all_with(client.clone(), &resource),
    };
    let with_types = |object| {
        let types = TypeMeta {
            api_version: resource.api_version.clone(),
            kind: resource.kind.clone(),
        };
        DynamicObject {
            types: Some(types),
            ..object
        }
    };
    match api.list(&parameters).await {
        Ok(list) => Ok(list.items.into_iter().map(with_types).collect()),
        // The provider with this kind is not installed.
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(Vec::new()),
        Err(error) => Err(ListError {
            resource: resource.plural,
            message: error.to_string(),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clusters_need_at_most_ten_lists() {
        assert!(COMMON.len() + OWNERS.len() <= 10);
        assert!(COMMON.len() + DOCTOR.len() <= 10);
    }
}
