//! Core kinds of Cluster API in version `cluster.x-k8s.io/v1beta2`, with the fields that providers
//! read.
//!
//! Unknown fields are ignored. So never replace such an object: that would remove fields that these
//! types do not have. Providers patch their metadata, and control plane providers also create
//! Machines.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// API group of the core kinds.
pub const GROUP: &str = "cluster.x-k8s.io";
/// API version of the core kinds.
pub const API_VERSION: &str = "cluster.x-k8s.io/v1beta2";

/// Desired state of a cluster.
#[derive(CustomResource, Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[kube(
    group = "cluster.x-k8s.io",
    version = "v1beta2",
    kind = "Cluster",
    namespaced,
    status = "ClusterStatus"
)]
#[kube(derive = "PartialEq", derive = "Default")]
#[serde(rename_all = "camelCase")]
pub struct ClusterSpec {
    /// Whether reconciliation of the cluster and its objects is paused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused: Option<bool>,
    /// Networks of Pods and Services.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_network: Option<ClusterNetwork>,
    /// Address of the API server. It is empty until the infrastructure or control plane provider
    /// sets it.
    #[serde(default, skip_serializing_if = "ApiEndpoint::is_zero")]
    pub control_plane_endpoint: ApiEndpoint,
    /// Reference to the control plane object, such as a KubeadmControlPlane.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub control_plane_ref: Option<ContractReference>,
    /// Reference to the infrastructure object, such as a `DCSCluster`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub infrastructure_ref: Option<ContractReference>,
    /// Topology of the cluster, if it is created from a ClusterClass.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topology: Option<Topology>,
}

/// Networks of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClusterNetwork {
    /// Port of the API server on control plane machines. Defaults to 6443.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api_server_port: Option<i32>,
    /// Address ranges of Services.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub services: Option<NetworkRanges>,
    /// Address ranges of Pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pods: Option<NetworkRanges>,
    /// DNS domain of Services. Defaults to `cluster.local`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service_domain: Option<String>,
}

/// Address ranges of a network.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NetworkRanges {
    /// Address ranges in CIDR notation: one, or one for each IP family.
    #[serde(default)]
    pub cidr_blocks: Vec<String>,
}

impl NetworkRanges {
    /// Returns the ranges separated by commas, as in kubeadm's configuration.
    pub fn joined(&self) -> String {
        self.cidr_blocks.join(",")
    }
}

/// Address of an API server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ApiEndpoint {
    /// DNS name or IP address.
    #[serde(default)]
    pub host: String,
    /// TCP port.
    #[serde(default)]
    pub port: i32,
}

impl ApiEndpoint {
    /// Returns whether host and port are both unset.
    pub fn is_zero(&self) -> bool {
        self.host.is_empty() && self.port == 0
    }

    /// Returns whether host and port are both set.
    pub fn is_valid(&self) -> bool {
        !self.host.is_empty() && self.port != 0
    }

    /// Returns `host:port`, or `None` until both are set.
    pub fn address(&self) -> Option<String> {
        self.is_valid().then(|| self.to_string())
    }
}

impl std::fmt::Display for ApiEndpoint {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.host.contains(':') {
            write!(formatter, "[{}]:{}", self.host, self.port)
        } else {
            write!(formatter, "{}:{}", self.host, self.port)
        }
    }
}

/// Reference to an object of a provider. It has no API version: that is found through the contract
/// labels of the CRD.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ContractReference {
    /// API group of the object.
    #[serde(default)]
    pub api_group: String,
    /// Kind of the object.
    #[serde(default)]
    pub kind: String,
    /// Name of the object. It is in the same namespace as the referring object.
    #[serde(default)]
    pub name: String,
}

/// Topology of a cluster, with the fields that providers read.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Topology {
    /// Desired Kubernetes version of the cluster.
    #[serde(default)]
    pub version: String,
}

/// Observed state of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClusterStatus {
    /// Conditions of the cluster.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// Progress of the initial provisioning.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub initialization: Option<ClusterInitialization>,
    /// Failure domains of the infrastructure.
    #[serde(default)]
    pub failure_domains: Vec<FailureDomain>,
}

/// Progress of a cluster's initial provisioning. A field that is `true` never becomes `false`
/// again.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClusterInitialization {
    /// Whether the infrastructure of the cluster is provisioned, so that machines can be created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub infrastructure_provisioned: Option<bool>,
    /// Whether the API server has been reachable once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub control_plane_initialized: Option<bool>,
}

/// A part of the infrastructure that can fail independently of others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FailureDomain {
    /// Name of the failure domain.
    pub name: String,
    /// Whether control plane machines can be placed in the failure domain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub control_plane: Option<bool>,
    /// Additional attributes, defined by the infrastructure provider.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub attributes: BTreeMap<String, String>,
}

impl Cluster {
    /// Returns whether the infrastructure of the cluster is provisioned.
    pub fn is_infrastructure_provisioned(&self) -> bool {
        self.initialization()
            .and_then(|facts| facts.infrastructure_provisioned)
            .unwrap_or(false)
    }

    /// Returns whether the cluster is being deleted.
    pub fn is_deleting(&self) -> bool {
        self.metadata.deletion_timestamp.is_some()
    }

    /// Returns whether the API server has been reachable once.
    pub fn is_control_plane_initialized(&self) -> bool {
        self.initialization()
            .and_then(|facts| facts.control_plane_initialized)
            .unwrap_or(false)
    }

    fn initialization(&self) -> Option<&ClusterInitialization> {
        self.status.as_ref()?.initialization.as_ref()
    }
}

/// Desired state of a machine, which hosts a Node.
#[derive(CustomResource, Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[kube(
    group = "cluster.x-k8s.io",
    version = "v1beta2",
    kind = "Machine",
    namespaced,
    status = "MachineStatus"
)]
#[kube(derive = "PartialEq", derive = "Default")]
#[serde(rename_all = "camelCase")]
pub struct MachineSpec {
    /// Name of the Cluster that the machine belongs to.
    #[serde(default)]
    pub cluster_name: String,
    /// Source of the machine's bootstrap data.
    #[serde(default)]
    pub bootstrap: Bootstrap,
    /// Reference to the infrastructure object, such as a `DCSMachine`.
    #[serde(default)]
    pub infrastructure_ref: ContractReference,
    /// Kubernetes version of the machine, with a leading `v`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub version: String,
    /// Identifier of the machine at its infrastructure provider. The Node has the same one.
    #[serde(
        default,
        skip_serializing_if = "String::is_empty",
        rename = "providerID"
    )]
    pub provider_id: String,
    /// Failure domain in which the machine is created.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub failure_domain: String,
    /// Minimum time for which the Node must be ready before the machine is available, in seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_ready_seconds: Option<i32>,
    /// Additional conditions that the machine's readiness depends on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub readiness_gates: Vec<ReadinessGate>,
    /// Timeouts for the deletion of the machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deletion: Option<MachineDeletionSpec>,
    /// Taints of the Node that core Cluster API manages.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub taints: Vec<MachineTaint>,
}

/// Source of a machine's bootstrap data.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Bootstrap {
    /// Reference to the bootstrap object, such as a KubeadmConfig.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub config_ref: Option<ContractReference>,
    /// Name of the Secret with the bootstrap data. Core Cluster API sets it when the bootstrap
    /// provider has created the Secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data_secret_name: Option<String>,
}

/// An additional condition that a Machine's readiness depends on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReadinessGate {
    /// Type of a condition in the status of the Machine. A missing condition counts as unknown.
    pub condition_type: String,
    /// Polarity of the condition. With `Positive`, the Machine is ready if the condition is `True`;
    /// with `Negative`, if it is `False`. Defaults to `Positive`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub polarity: Option<String>,
}

/// Timeouts for the deletion of a Machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MachineDeletionSpec {
    /// Maximum time for draining the Node before the Machine is deleted anyway, in seconds. 0 means
    /// no limit. Defaults to 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_drain_timeout_seconds: Option<i32>,
    /// Maximum time to wait until all volumes are detached from the Node, in seconds. 0 means no
    /// limit. Defaults to 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_volume_detach_timeout_seconds: Option<i32>,
    /// Maximum time for which the deletion of the Node is retried after the Machine is marked for
    /// deletion, in seconds. 0 means no limit. Defaults to 10.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_deletion_timeout_seconds: Option<i32>,
}

/// A taint that core Cluster API sets on the Node of a Machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MachineTaint {
    /// Key of the taint.
    pub key: String,
    /// Value of the taint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// Effect on Pods that do not tolerate the taint: `NoSchedule`, `PreferNoSchedule` or
    /// `NoExecute`.
    pub effect: String,
    /// When the taint is set. `Always` restores it if it is removed or changed; `OnInitialization`
    /// sets it once, when the Node is initialized.
    pub propagation: String,
}

/// Observed state of a machine.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MachineStatus {
    /// Conditions of the machine.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// Progress of the initial provisioning.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub initialization: Option<MachineInitialization>,
    /// Reference to the Node. It is set when core Cluster API has found the Node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_ref: Option<NodeReference>,
    /// System information that the Node reports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_info: Option<NodeInfo>,
    /// Summary of the machine's state, such as `Running`. It is informational: controllers must not
    /// depend on it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub phase: Option<String>,
    /// Addresses of the machine.
    #[serde(default)]
    pub addresses: Vec<MachineAddress>,
    /// Failure domain that the machine is in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure_domain: Option<String>,
    /// Time at which the machine's control plane certificates expire.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificates_expiry_date: Option<Time>,
    /// Progress of the machine's deletion.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deletion: Option<MachineDeletionStatus>,
}

/// Progress of a machine's initial provisioning. A field that is `true` never becomes `false`
/// again.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MachineInitialization {
    /// Whether the infrastructure of the machine is provisioned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub infrastructure_provisioned: Option<bool>,
    /// Whether the Secret with the bootstrap data exists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bootstrap_data_secret_created: Option<bool>,
}

/// Reference to a Node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeReference {
    /// Name of the Node.
    pub name: String,
}

/// System information of a Node, with the fields that providers read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeInfo {
    /// Version of the kubelet, with a leading `v`.
    #[serde(default)]
    pub kubelet_version: String,
}

/// An address of a machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MachineAddress {
    /// Type of the address: `Hostname`, `ExternalIP`, `InternalIP`, `ExternalDNS` or `InternalDNS`.
    #[serde(rename = "type")]
    pub type_: String,
    /// DNS name or IP address.
    pub address: String,
}

/// Progress of a machine's deletion.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MachineDeletionStatus {
    /// Time at which the drain of the Node began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_drain_start_time: Option<Time>,
}

impl Machine {
    /// Returns the IP addresses that the infrastructure provider reports, internal ones first.
    pub fn ip_addresses(&self) -> Vec<std::net::IpAddr> {
        let mut all: Vec<_> = self
            .status
            .iter()
            .flat_map(|status| &status.addresses)
            .collect();
        all.sort_by_key(|address| address.type_ != "InternalIP");
        all.iter()
            .filter_map(|address| address.address.parse().ok())
            .collect()
    }

    /// Returns the name of the Node, or `None` until core Cluster API has found it.
    pub fn node_name(&self) -> Option<&str> {
        Some(self.status.as_ref()?.node_ref.as_ref()?.name.as_str())
    }

    /// Returns the conditions of the machine.
    pub fn conditions(&self) -> &[Condition] {
        self.status
            .as_ref()
            .map(|status| status.conditions.as_slice())
            .unwrap_or_default()
    }

    /// Returns whether the infrastructure of the machine is provisioned. This remains true if the
    /// infrastructure is deleted.
    pub fn is_infrastructure_provisioned(&self) -> bool {
        let facts = self
            .status
            .as_ref()
            .and_then(|status| status.initialization.as_ref());
        facts
            .and_then(|facts| facts.infrastructure_provisioned)
            .unwrap_or(false)
    }

    /// Returns whether the machine is being deleted.
    pub fn is_deleting(&self) -> bool {
        self.metadata.deletion_timestamp.is_some()
    }

    /// Returns whether the deletion of the machine has passed the drain and all hooks.
    pub fn is_ready_for_termination(&self) -> bool {
        let later = [
            "WaitingForInfrastructureDeletion",
            "WaitingForBootstrapDeletion",
            "DeletingNode",
            "DeletionCompleted",
        ];
        let stage = crate::conditions::get(self.conditions(), crate::conditions::types::DELETING);
        self.is_deleting() && stage.is_some_and(|stage| later.contains(&stage.reason.as_str()))
    }

    /// Whether only the deletion of its VM remains, and a person has vouched that this VM never
    /// starts again.
    pub fn is_assumed_off(&self) -> bool {
        let annotations = || {
            self.metadata
                .annotations
                .iter()
                .flatten()
                .map(|(name, _)| name)
        };
        self.is_deleting()
            && annotations().any(|name| name == crate::labels::ASSUMED_OFF)
            && !annotations().any(|name| name.starts_with(crate::labels::PRE_TERMINATE_HOOK))
    }

    /// Returns whether the machine belongs to the control plane.
    pub fn is_control_plane(&self) -> bool {
        self.metadata
            .labels
            .as_ref()
            .is_some_and(|labels| labels.contains_key(crate::labels::CONTROL_PLANE))
    }
}

impl Cluster {
    /// Returns the conditions of the cluster.
    pub fn conditions(&self) -> &[Condition] {
        self.status
            .as_ref()
            .map(|status| status.conditions.as_slice())
            .unwrap_or_default()
    }
}

/// Desired state of a pool of machines with common bootstrap data.
#[derive(CustomResource, Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[kube(
    group = "cluster.x-k8s.io",
    version = "v1beta2",
    kind = "MachinePool",
    namespaced,
    status = "MachinePoolStatus"
)]
#[kube(derive = "PartialEq", derive = "Default")]
#[serde(rename_all = "camelCase")]
pub struct MachinePoolSpec {
    /// Name of the Cluster that the pool belongs to.
    #[serde(default)]
    pub cluster_name: String,
    /// Number of machines. Defaults to 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicas: Option<i32>,
    /// Template for the machines of the pool.
    #[serde(default)]
    pub template: MachinePoolTemplate,
}

/// Template for the machines of a pool.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct MachinePoolTemplate {
    /// Spec of the machines.
    #[serde(default)]
    pub spec: MachineSpec,
}

/// Observed state of a machine pool.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MachinePoolStatus {
    /// Progress of the initial provisioning.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub initialization: Option<MachineInitialization>,
    /// References to the Nodes of the pool.
    #[serde(default)]
    pub node_refs: Vec<NodeReference>,
}

impl MachinePool {
    /// Returns whether all machines of the pool have a Node.
    pub fn has_all_nodes(&self) -> bool {
        let nodes = self
            .status
            .as_ref()
            .map_or(0, |status| status.node_refs.len());
        usize::try_from(self.spec.replicas.unwrap_or(1)) == Ok(nodes)
    }
}
