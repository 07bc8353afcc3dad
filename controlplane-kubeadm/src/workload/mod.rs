//! Access to the workload cluster: reads its Nodes, static pods and etcd members, and maintains
//! kubeadm's configuration and the add-ons.

mod add_ons;
mod admission;
mod cluster_info;
mod kubeadm_config;
mod machines;
mod nodes;
mod open_etcd;
mod pods;
pub mod probe;
mod read;
mod static_pods;
mod watcher;

use std::{collections::BTreeMap, time::Duration};

use k8s_openapi::api::core::v1::Node;
use manager::{ErrorCategory, ReconcileError, size_limit};

pub use add_ons::{AddOns, upgrade_add_ons};
pub use admission::refusal_of_new_machine;
pub use cluster_info::publish_for_joins;
pub use kubeadm_config::{DesiredKubeadmConfig, ensure_rbac, write_kubeadm_config};
pub use machines::{Answer, DirectConnector, MachineConnector};
pub use nodes::{ListedNode, delete_node, list_nodes, mark_leaving};
pub use open_etcd::OpenEtcd;
pub use pods::{EtcdConnection, PodConnector, PortForwardConnector, Visitor};
pub use read::{EtcdAccess, is_initialized, read};
pub use static_pods::StaticPod;
pub use watcher::WorkloadWatcher;

use etcd::EtcdClusterView;

/// Namespace of the control plane's pods and configuration.
pub const KUBE_SYSTEM: &str = "kube-system";

/// Requeue interval while an object in the workload cluster has unexpected content.
const CONTENT_RETRY: Duration = Duration::from_secs(60);
/// Label and taint key of control plane Nodes.
pub const NODE_ROLE: &str = "node-role.kubernetes.io/control-plane";
/// Label selector of the control plane's static pods. That of keepalived has no label `tier`.
const CONTROL_PLANE_PODS: &str =
    "component in (etcd,kube-apiserver,kube-controller-manager,kube-scheduler,keepalived)";

/// Identifies a Machine in its workload cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeIdentity {
    /// Name of its Node, once core Cluster API has found it.
    pub node: Option<String>,
    /// Provider ID; empty until it is known.
    pub provider_id: String,
}

/// State of a workload cluster as read by one reconcile.
#[derive(Clone, Debug)]
pub struct WorkloadState {
    /// Control plane Nodes by name; `Err` is the reason why they could not be read.
    pub nodes: Result<BTreeMap<String, Node>, String>,
    /// Static pods by name; `Err` is the reason why they could not be read.
    pub pods: Result<BTreeMap<String, StaticPod>, String>,
    /// State of etcd.
    pub etcd: EtcdState,
}

impl WorkloadState {
    /// Returns a Machine's Node: the one that core Cluster API found, or else the control plane
    /// Node with the same provider ID. Core may notice only after half a minute that a cluster
    /// answers, and reconciles should not wait for that.
    pub fn node_of(&self, machine: &NodeIdentity) -> Option<String> {
        machine
            .node
            .clone()
            .or_else(|| find_node_by_provider_id(self.nodes.as_ref().ok()?, &machine.provider_id))
    }
}

fn find_node_by_provider_id(nodes: &BTreeMap<String, Node>, provider_id: &str) -> Option<String> {
    let is_it = |node: &Node| {
        node.spec
            .as_ref()
            .and_then(|spec| spec.provider_id.as_deref())
            == Some(provider_id)
    };
    let found = nodes
        .iter()
        .find(|(_, node)| !provider_id.is_empty() && is_it(node));
    found.map(|(name, _)| name.clone())
}

/// State of etcd as far as it is known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EtcdState {
    /// etcd is external: the user manages it.
    External,
    /// etcd is managed by this provider, but its members could not be read, for this reason.
    Unknown(String),
    /// etcd is managed by this provider.
    Known(EtcdClusterView),
}

impl EtcdState {
    /// Whether etcd runs on the control plane's Machines.
    pub fn is_managed(&self) -> bool {
        !matches!(self, Self::External)
    }

    /// The member list, if it is known.
    pub fn view(&self) -> Option<&EtcdClusterView> {
        match self {
            Self::Known(view) => Some(view),
            Self::External | Self::Unknown(_) => None,
        }
    }

    /// Returns the member list, or why it is unknown.
    pub fn known(&self) -> Result<&EtcdClusterView, &str> {
        match self {
            Self::Known(view) => Ok(view),
            Self::Unknown(reason) => Err(reason),
            Self::External => Err("etcd is external"),
        }
    }
}

/// Why an operation in a workload cluster failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A request to the API server failed.
    #[error("workload cluster: {}", manager::with_cause(.0))]
    Api(#[from] kube::Error),
    /// A request to the API server timed out.
    #[error(
        "the API server of the workload cluster did not respond within {} s",
        read::READ_TIMEOUT.as_secs()
    )]
    Timeout,
    /// A request to etcd failed.
    #[error(transparent)]
    Etcd(#[from] etcd::Error),
    /// The certificates for etcd cannot be used.
    #[error(transparent)]
    Tls(#[from] etcd::TlsError),
    /// An object in the workload cluster has unexpected content.
    #[error("{0}")]
    Content(String),
}

impl From<Error> for ReconcileError {
    fn from(error: Error) -> Self {
        match error {
            Error::Api(error) => Self::from(error).context("workload cluster"),
            Error::Content(reason) => Self::new(ErrorCategory::Waiting(CONTENT_RETRY), reason),
            other => Self::transient(other.to_string()),
        }
    }
}

impl Error {
    /// Whether the API server could not be reached.
    pub fn is_unreachable(&self) -> bool {
        match self {
            Self::Api(kube::Error::Api(_) | kube::Error::SerdeError(_)) => false,
            Self::Api(error) => !size_limit::is_too_large(error),
            Self::Timeout => true,
            Self::Etcd(_) | Self::Tls(_) | Self::Content(_) => false,
        }
    }
}
