//! The kinds of Cluster API that create machines from a template, with the few fields that this
//! provider reads.

use cluster_api::v1beta2::ContractReference;
use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Desired state of a group of workers.
#[derive(CustomResource, Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[kube(
    group = "cluster.x-k8s.io",
    version = "v1beta2",
    kind = "MachineDeployment",
    namespaced,
    derive = "PartialEq"
)]
#[serde(default, rename_all = "camelCase")]
pub struct MachineDeploymentSpec {
    /// Name of the Cluster.
    pub cluster_name: String,
    /// Desired number of Machines.
    pub replicas: Option<i64>,
    /// What its Machines are made of.
    pub template: Template,
}

/// Desired state of a control plane.
#[derive(CustomResource, Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[kube(
    group = "controlplane.cluster.x-k8s.io",
    version = "v1beta2",
    kind = "KubeadmControlPlane",
    namespaced,
    derive = "PartialEq"
)]
#[serde(default, rename_all = "camelCase")]
pub struct KubeadmControlPlaneSpec {
    /// Desired number of Machines.
    pub replicas: Option<i64>,
    /// What its Machines are made of.
    pub machine_template: Template,
}

/// Template of Machines.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Template {
    /// Spec of the Machines.
    pub spec: TemplateSpec,
}

/// Spec of the Machines of a template.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct TemplateSpec {
    /// Template of their infrastructure.
    pub infrastructure_ref: ContractReference,
    /// Failure domain of workers.
    pub failure_domain: Option<String>,
}
