//! Reads the state of a workload cluster for one reconcile: Nodes, static pods, and etcd through
//! one of its members.

use std::{collections::BTreeMap, time::Duration};

use futures::future::join_all;
use k8s_openapi::api::core::v1::{ConfigMap, Node};
use kube::{Api, ResourceExt, api::ListParams};
use manager::workload::WorkloadClient;

use super::{
    Error, EtcdState, KUBE_SYSTEM, NODE_ROLE, NodeIdentity, OpenEtcd, PodConnector, WorkloadState,
    static_pods,
};
use etcd::{ConnectOptions, EtcdClusterView, EtcdMember, Minor};

/// Name of the `ConfigMap` with kubeadm's configuration.
const KUBEADM_CONFIG: &str = "kubeadm-config";
/// Timeout of a read. An API server that lost its etcd member leaves requests pending, and a new
/// connection may reach another one.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// How etcd is reached.
#[derive(Clone)]
pub enum EtcdAccess {
    /// etcd is external and is not contacted.
    External,
    /// The certificates for etcd cannot be used, for this reason.
    Unavailable(String),
    /// Through the pods of its members.
    Managed(ConnectOptions),
}

/// Whether `kubeadm init` has completed, which shows in its stored configuration.
pub async fn is_initialized(client: &WorkloadClient) -> Result<bool, Error> {
    let maps: Api<ConfigMap> = Api::namespaced(client.client().clone(), KUBE_SYSTEM);
    with_timeout(async { Ok(maps.get_opt(KUBEADM_CONFIG).await?.is_some()) }).await
}

pub(super) async fn with_timeout<T>(
    read: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    tokio::time::timeout(READ_TIMEOUT, read)
        .await
        .unwrap_or(Err(Error::Timeout))
}

/// Reads everything that conditions and decisions depend on. `machines` are the Machines in the
/// order in which their etcd members are tried. An error means that the API server is unreachable;
/// requests that it refuses become part of the result. Before an upgrade of etcd to `upgrade`, the
/// version of every member is read. `open` is tried first, and is then the connection through which
/// etcd has answered.
pub async fn read(
    client: &WorkloadClient,
    pods: &dyn PodConnector,
    machines: &[NodeIdentity],
    access: &EtcdAccess,
    upgrade: Option<Minor>,
    open: &mut Option<OpenEtcd>,
) -> Result<WorkloadState, Error> {
    // In sequence, both use the same connection.
    let nodes = match with_timeout(read_nodes(client, machines)).await {
        Err(error) if error.is_unreachable() => return Err(error),
        answer => answer,
    };
    let pods_read = match with_timeout(static_pods::list(client.client())).await {
        Err(error) if error.is_unreachable() => return Err(error),
        answer => answer,
    };
    let mut workload = WorkloadState {
        nodes: nodes.map_err(|refusal| refusal.to_string()),
        pods: pods_read.map_err(|refusal| refusal.to_string()),
        etcd: EtcdState::External,
    };
    workload.etcd = match access {
        EtcdAccess::External => EtcdState::External,
        EtcdAccess::Unavailable(reason) => EtcdState::Unknown(reason.clone()),
        EtcdAccess::Managed(options) => {
            let nodes: Vec<_> = machines
                .iter()
                .filter_map(|machine| workload.node_of(machine))
                .collect();
            let mut etcd = read_etcd(client, pods, &nodes, options, open).await;
            if let EtcdState::Known(view) = &mut etcd
                && upgrade.is_some_and(|target| !view.runs(target))
            {
                read_member_versions(client, pods, view, options).await;
            }
            etcd
        }
    };
    Ok(workload)
}

/// Reads the version of each member for which it is unknown. Unreachable members are skipped,
/// because their health already blocks changes.
async fn read_member_versions(
    client: &WorkloadClient,
    pods: &dyn PodConnector,
    view: &mut EtcdClusterView,
    options: &ConnectOptions,
) {
    let has_unknown_version =
        |member: &&mut EtcdMember| member.version.is_empty() && !member.name.is_empty();
    let reads = view
        .members
        .iter_mut()
        .filter(has_unknown_version)
        .map(async |member| {
            let Ok(mut etcd) = pods.connect_etcd(client, &member.name, options).await else {
                return;
            };
            let view_of_member = etcd.view().await.unwrap_or_default();
            member.version = view_of_member
                .member(&member.name)
                .map(|view_of_member| view_of_member.version.clone())
                .unwrap_or_default();
        });
    join_all(reads).await;
}

async fn read_nodes(
    client: &WorkloadClient,
    machines: &[NodeIdentity],
) -> Result<BTreeMap<String, Node>, Error> {
    let api: Api<Node> = Api::all(client.client().clone());
    let listed = api.list(&ListParams::default().labels(NODE_ROLE)).await?;
    let mut nodes: BTreeMap<_, _> = listed
        .items
        .into_iter()
        .map(|node| (node.name_any(), node))
        .collect();
    for name in machines.iter().filter_map(|machine| machine.node.as_ref()) {
        // A Node that lost its label still belongs to its Machine.
        if !nodes.contains_key(name)
            && let Some(node) = api.get_opt(name).await?
        {
            nodes.insert(name.clone(), node);
        }
    }
    Ok(nodes)
}

async fn read_etcd(
    client: &WorkloadClient,
    pods: &dyn PodConnector,
    nodes: &[String],
    options: &ConnectOptions,
    open: &mut Option<OpenEtcd>,
) -> EtcdState {
    if let Some(open) = open
        && let Some(view) = open.view(nodes).await
    {
        return EtcdState::Known(view);
    }
    *open = None;
    let mut failure = "no Machine has a Node yet".to_owned();
    for node in nodes {
        let read = async {
            let mut etcd = pods.connect_etcd(client, node, options).await?;
            let view = etcd.view().await?;
            *open = Some(OpenEtcd::new(node, etcd));
            Ok::<_, Error>(view)
        };
        match read.await {
            Ok(view) => return EtcdState::Known(view),
            Err(error) => failure = error.to_string(),
        }
    }
    EtcdState::Unknown(failure)
}
