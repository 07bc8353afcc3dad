//! `DCSMachineTemplate`: a template for `DCSMachine` objects.

use std::collections::BTreeMap;

use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Condition, machine::DCSMachineSpec};

/// `DCSMachineTemplateSpec` defines the desired state of a `DCSMachineTemplate`, from which control
/// planes and groups of worker machines create `DCSMachine` objects.
#[derive(
    CustomResource, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema,
)]
#[kube(
    group = "infrastructure.cluster.x-k8s.io",
    version = "v1beta1",
    kind = "DCSMachineTemplate",
    doc = "`DCSMachineTemplate` is a template from which `DCSMachine` objects are created.",
    plural = "dcsmachinetemplates",
    shortname = "dcsmt",
    category = "cluster-api",
    namespaced,
    status = "DCSMachineTemplateStatus",
    derive = "PartialEq",
    printcolumn = r#"{"name":"VMTemplate","type":"string","jsonPath":".spec.template.spec.vmTemplateName"}"#,
    printcolumn = r#"{"name":"CPU","type":"integer","jsonPath":".spec.template.spec.vmConfig.dcsMachineCpuSpec.quantity"}"#,
    printcolumn = r#"{"name":"Memory","type":"integer","jsonPath":".spec.template.spec.vmConfig.dcsMachineMemorySpec.quantity"}"#,
    printcolumn = r#"{"name":"Pool","type":"string","jsonPath":".spec.template.spec.ipHostPoolRef.name"}"#
)]
pub struct DCSMachineTemplateSpec {
    /// template holds the metadata and spec of the `DCSMachine` objects that are created from this
    /// template. A change applies to machines created afterwards and starts no rollout; for a
    /// rollout, create another template and refer to it.
    pub template: MachineTemplate,
}

/// `MachineTemplate` holds the metadata and spec of the `DCSMachine` objects that are created from
/// a template.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MachineTemplate {
    /// metadata holds labels and annotations for the `DCSMachine` objects that are created from
    /// this template.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata: Option<TemplateMeta>,
    /// spec is the spec of the `DCSMachine` objects that are created from this template.
    /// `providerID` and `vmUrn` must be empty.
    pub spec: DCSMachineSpec,
}

/// `TemplateMeta` holds labels and annotations for the objects that are created from a template.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TemplateMeta {
    /// annotations are added to each object that is created from the template.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub annotations: Option<BTreeMap<String, String>>,
    /// labels are added to each object that is created from the template.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub labels: Option<BTreeMap<String, String>>,
}

/// `DCSMachineTemplateStatus` reports the resources of a node that is created from the template.
/// The cluster autoscaler uses it to scale node groups up from zero.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DCSMachineTemplateStatus {
    /// capacity lists the resources of a node that is created from this template: `cpu`, `memory`
    /// and, with a disk at `/var/lib/kubelet`, `ephemeral-storage`. Example: `cpu: "8"`,
    /// `memory: 16384Mi`, `ephemeral-storage: 100Gi`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub capacity: BTreeMap<String, String>,
    /// conditions has `CanCreateMachine` while a `MachineDeployment` or `KubeadmControlPlane` refers
    /// to the template. It is false if the site or the identity refuses a new VM for each of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// nodeInfo reports the architecture and operating system of a node that is created from this
    /// template.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_info: Option<NodeInfo>,
    /// observedGeneration is the generation of the template for which this status was computed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
}

/// `NodeInfo` reports the architecture and operating system of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeInfo {
    /// architecture is the CPU architecture of the VM template: `amd64` or `arm64`. It is empty
    /// until the site has reported it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub architecture: Option<String>,
    /// operatingSystem is the operating system of the node. It is always `linux`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operating_system: Option<String>,
}
