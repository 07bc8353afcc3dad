//! `DCSCluster`: credentials, site and API endpoint of a cluster.

use cluster_api::v1beta2::FailureDomain;
use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use super::{
    Condition, Initialization, LocalReference,
    identity::IdentityReference,
    schema,
    volumes::{VolumeUsage, Volumes},
};

/// `DCSClusterSpec` defines the desired state of a `DCSCluster`: the DCS site that runs the
/// cluster's VMs, the credentials for it, and the endpoint of the API server.
#[derive(
    CustomResource, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema,
)]
#[kube(
    group = "infrastructure.cluster.x-k8s.io",
    version = "v1beta1",
    kind = "DCSCluster",
    doc = "`DCSCluster` connects a Cluster to the DCS site that runs its VMs.",
    plural = "dcsclusters",
    shortname = "dcsc",
    category = "cluster-api",
    namespaced,
    status = "DCSClusterStatus",
    derive = "PartialEq",
    printcolumn = r#"{"name":"Cluster","type":"string","jsonPath":".metadata.labels.cluster\\.x-k8s\\.io/cluster-name"}"#,
    printcolumn = r#"{"name":"Ready","type":"boolean","jsonPath":".status.ready"}"#,
    printcolumn = r#"{"name":"Endpoint","type":"string","jsonPath":".spec.controlPlaneEndpoint.host"}"#,
    printcolumn = r#"{"name":"Site","type":"string","jsonPath":".spec.site"}"#,
    printcolumn = r#"{"name":"HA","type":"boolean","jsonPath":".spec.controlPlaneHA.enabled"}"#,
    printcolumn = r#"{"name":"Age","type":"date","jsonPath":".metadata.creationTimestamp"}"#
)]
#[serde(rename_all = "camelCase")]
pub struct DCSClusterSpec {
    /// controlPlaneEndpoint is the address at which clients reach the workload cluster's API
    /// server. Cluster API copies it to the Cluster. Leave it empty: the provider sets it to `host`
    /// and `port` of `controlPlaneLoadBalancer`. A value of your own must be the same, and cannot
    /// be changed once the infrastructure is ready.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub control_plane_endpoint: Option<ApiEndpoint>,
    /// controlPlaneHA configures whether DCS keeps the control plane VMs on different hosts. By
    /// default it does not.
    #[serde(
        default,
        rename = "controlPlaneHA",
        skip_serializing_if = "Option::is_none"
    )]
    pub control_plane_ha: Option<ControlPlaneHA>,
    /// controlPlaneLoadBalancer describes the address at which the API server is exposed, and the
    /// component that serves it. It cannot be changed once the infrastructure is ready.
    pub control_plane_load_balancer: LoadBalancer,
    /// credentialSecretRef names the Secret with the login for the DCS site, in the namespace of
    /// this object. Required keys are `endpoint` (such as `https://10.0.0.1:7443`), `authUser` and
    /// `authKey`; optional ones are `userType`, `site`, `caBundle` and `insecureSkipTLSVerify`. To
    /// rotate the password, change the Secret. Required unless `identityRef` is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credential_secret_ref: Option<LocalReference>,
    /// encryptionProviderConfigRef names a Secret in the namespace of this object whose key
    /// `encryption-provider.conf` holds the API server's encryption configuration. Without it, the
    /// provider generates an encryption key for the cluster. Set it on clusters that restore etcd
    /// data of another cluster, such as the standby of a disaster recovery pair: both need the same
    /// key. It cannot be changed once the infrastructure is ready.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption_provider_config_ref: Option<LocalReference>,
    /// failureDomains lists the compute clusters of the site over which Cluster API distributes new
    /// control plane machines. Their VMs need the same datastores and port groups in each compute
    /// cluster. Existing machines are not moved. Without it, the VMs run in the compute cluster
    /// that the machine template selects.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 100))]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub failure_domains: Vec<ComputeClusterReference>,
    /// identityRef names the `DCSClusterIdentity` whose login is used. It takes precedence over
    /// `credentialSecretRef`. It can be added or changed without replacing a machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity_ref: Option<IdentityReference>,
    /// networkType names the network plugin (CNI) of the workload cluster. It must be `kube-ovn`,
    /// but has no effect: the provider installs no network plugin, and works with any.
    pub network_type: String,
    /// serviceAddresses lists the IP addresses that the cluster gives to Services of type
    /// `LoadBalancer`. Each item is an address, a range such as `10.0.1.100-10.0.1.119`, or a
    /// subnet such as `10.0.1.128/28`; at most 1,024 addresses in all. No machine and no other
    /// cluster in the same network may use them. The provider writes them to the Secret
    /// `<cluster>-service-addresses`, with which the templates configure the add-on. A change
    /// replaces no machine.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 128), inner(length(max = 100)))]
    pub service_addresses: Vec<String>,
    /// site is the ID of the DCS site that runs the VMs, such as `5A1C0D3E`. It may be omitted when
    /// the identity or the credentials Secret names the site; if both are set, they must be the
    /// same. It cannot be changed once the infrastructure is ready.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<String>,
    /// volumes lets the claims of pods get disks of the site, and installs the node plugin for them
    /// in the workload cluster. It is experimental. A change replaces no machine. It cannot be
    /// removed while such volumes exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volumes: Option<Volumes>,
}

impl DCSClusterSpec {
    /// Returns the name of the cluster's identity.
    pub fn identity_name(&self) -> Option<&str> {
        self.identity_ref
            .as_ref()
            .map(|reference| reference.name.as_str())
            .filter(|name| !name.is_empty())
    }

    /// Returns the name of the cluster's own Secret with credentials, unless an identity replaces
    /// it.
    pub fn secret_name(&self) -> Option<&str> {
        if self.identity_name().is_some() {
            return None;
        }
        self.credential_secret_ref
            .as_ref()
            .map(|reference| reference.name.as_str())
            .filter(|name| !name.is_empty())
    }
}

/// `ComputeClusterReference` selects a compute cluster of the site as a failure domain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ComputeClusterReference {
    /// controlPlane selects whether control plane machines can be placed in the compute cluster.
    /// Defaults to true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub control_plane: Option<bool>,
    /// name is the exact name of the compute cluster. At most 256 characters.
    #[schemars(length(min = 1, max = 256))]
    pub name: String,
}

/// `ApiEndpoint` is the address of an API server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ApiEndpoint {
    /// host is the IP address or DNS name of the API server, without a scheme or port. At most 512
    /// characters.
    #[schemars(length(max = 512))]
    pub host: String,
    /// port is the TCP port of the API server, usually 6443.
    pub port: i32,
}

/// `ControlPlaneHA` configures how control plane VMs are distributed over hosts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ControlPlaneHA {
    /// enabled creates a DRS rule that keeps the control plane VMs on different hosts, in each
    /// compute cluster that has several of them. The provider updates the rule when control plane
    /// machines are added or removed; DCS places the VMs. Defaults to false; setting it back to
    /// false deletes the rule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub enabled: Option<bool>,
}

/// `LoadBalancerType` selects the component that serves the address of the API server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum LoadBalancerType {
    /// The control plane machines serve a virtual IP address.
    Internal,
    /// A load balancer outside the cluster serves the address.
    #[default]
    External,
}

/// `LoadBalancer` describes how the API server is exposed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LoadBalancer {
    /// host is the address of the API server: an IP address or a DNS name, without a scheme or
    /// port. With `type: internal` it must be an IPv4 address that no pool entry uses. A cluster
    /// with one control plane machine and no load balancer may use the IP address of that machine.
    pub host: String,
    /// image is a container image with keepalived and curl. With `type: internal`, the provider
    /// adds a static pod with this image to new control plane machines, which serves the virtual IP
    /// address. Defaults to the provider's flag `--load-balancer-image`, except in clusters whose
    /// first machine was created without that pod or had its own. Once the infrastructure is ready,
    /// it can be added or changed, but not removed. Ignored with `type: external`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512), regex(pattern = r"^[A-Za-z0-9._:/@-]+$"))]
    pub image: Option<String>,
    /// interface is the network interface of the control plane machines that holds the virtual IP
    /// address, such as `eth0`, with `type: internal`. Empty means the interface with the node's IP
    /// address. At most 15 characters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 15), regex(pattern = r"^[A-Za-z0-9_.:-]*$"))]
    pub interface: Option<String>,
    /// port is the TCP port at which the API server is exposed, from 1 to 65535; usually 6443. With
    /// `type: internal`, the API servers must listen on the same port: `localAPIEndpoint.bindPort`
    /// of kubeadm, which defaults to 6443.
    #[schemars(schema_with = "schema::port")]
    pub port: i32,
    /// type selects the component that serves the address. `external`: a load balancer that you
    /// operate; it forwards TCP connections to the control plane machines. `internal`: a virtual IP
    /// address that the control plane machines serve themselves, by a static pod that the provider
    /// adds, or by one in the KubeadmControlPlane's `files`.
    #[serde(rename = "type")]
    pub type_: LoadBalancerType,
    /// vrid is the VRRP router ID of the virtual IP address, from 1 to 255, unique in its network.
    /// Required with `type: internal`, ignored with `type: external`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::int64")]
    pub vrid: Option<i64>,
}

/// `DCSClusterStatus` defines the observed state of a `DCSCluster`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DCSClusterStatus {
    /// conditions lists the observed conditions of the `DCSCluster`. `Ready` summarizes them;
    /// `CredentialsValid` reports whether the site accepts the login, `FailureDomainsReady` whether
    /// the compute clusters of `spec.failureDomains` are usable, `ControlPlaneHAReady` and
    /// `WorkerAntiAffinityReady` whether VMs run on different hosts, and `Paused` whether
    /// reconciliation is paused.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// controlPlaneHA reports the DRS rule that keeps the control plane VMs on different hosts. It
    /// is empty while no compute cluster has such a rule.
    #[serde(
        default,
        rename = "controlPlaneHA",
        skip_serializing_if = "Option::is_none"
    )]
    pub control_plane_ha: Option<ControlPlaneHAStatus>,
    /// failureDomains lists the usable compute clusters of `spec.failureDomains`: `name`,
    /// `controlPlane`, and `attributes` with their number of hosts, CPU cores (`cpu`) and `memory`.
    /// Cluster API copies it to the Cluster.
    // The published schema has a map, as in the v1beta1 contract. Core Cluster API reads a list, so
    // the schema accepts both.
    #[serde(
        default,
        deserialize_with = "list_or_empty",
        skip_serializing_if = "Vec::is_empty"
    )]
    #[schemars(schema_with = "schema::anything")]
    pub failure_domains: Vec<FailureDomain>,
    /// initialization reports whether the infrastructure has been provisioned, as Cluster API's
    /// v1beta2 contract defines it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub initialization: Option<Initialization>,
    /// observedGeneration is the generation for which this status was computed, or -1 before the
    /// first time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// ready is true once the site has accepted the login and the endpoint of the API server is
    /// known. It then remains true; later failures are reported in `conditions`. Cluster API's
    /// v1beta1 contract reads this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ready: Option<bool>,
    /// volumes reports the volumes for pods. The condition `VolumesReady` names those that wait.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volumes: Option<VolumeUsage>,
}

/// Reads a list. Anything else counts as empty.
fn list_or_empty<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<FailureDomain>, D::Error> {
    Ok(serde_json::from_value(Value::deserialize(deserializer)?).unwrap_or_default())
}

/// `ControlPlaneHAStatus` reports the DRS rule of the control plane VMs, as of the last
/// reconciliation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ControlPlaneHAStatus {
    /// clusterUrn is the URN of the DCS compute cluster that has the rule. It is empty if several
    /// have one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_urn: Option<String>,
    /// members lists the control plane VMs that the rule keeps on different hosts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub members: Option<Vec<ControlPlaneHAMember>>,
    /// ruleIndex is the index of the rule in the compute cluster `clusterUrn`, assigned by DCS. It
    /// can change when other rules are deleted; use `ruleName` to identify the rule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::integer")]
    pub rule_index: Option<i64>,
    /// ruleName is the name of the rule in DCS: `capi-<namespace>-<name of the DCSCluster>-cp`,
    /// shortened to 255 characters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rule_name: Option<String>,
}

/// `ControlPlaneHAMember` is a control plane VM in the DRS rule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ControlPlaneHAMember {
    /// machineName is the name of the `DCSMachine` that owns the VM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine_name: Option<String>,
    /// vmUrn is the URN of the VM in DCS, such as `urn:sites:5A1C0D3E:vms:i-000004A7`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vm_urn: Option<String>,
}

/// Returns the virtual IP address of a cluster with an internal load balancer.
pub fn virtual_address(cluster: &DCSCluster) -> Option<&str> {
    let balancer = &cluster.spec.control_plane_load_balancer;
    (balancer.type_ == LoadBalancerType::Internal).then_some(balancer.host.as_str())
}
