//! `DCSClusterTemplate`: a template for the `DCSCluster` objects of a ClusterClass.

use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{cluster::DCSClusterSpec, template::TemplateMeta};

/// `DCSClusterTemplateSpec` defines the desired state of a `DCSClusterTemplate`, from which a
/// ClusterClass creates `DCSCluster` objects.
#[derive(
    CustomResource, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema,
)]
#[kube(
    group = "infrastructure.cluster.x-k8s.io",
    version = "v1beta1",
    kind = "DCSClusterTemplate",
    doc = "`DCSClusterTemplate` is a template from which a ClusterClass creates `DCSCluster` \
           objects.",
    plural = "dcsclustertemplates",
    shortname = "dcsct",
    category = "cluster-api",
    namespaced,
    derive = "PartialEq",
    printcolumn = r#"{"name":"Site","type":"string","jsonPath":".spec.template.spec.site"}"#,
    printcolumn = r#"{"name":"Age","type":"date","jsonPath":".metadata.creationTimestamp"}"#
)]
pub struct DCSClusterTemplateSpec {
    /// template holds the metadata and spec of the `DCSCluster` objects that are created from this
    /// template.
    pub template: ClusterTemplate,
}

/// `ClusterTemplate` holds the metadata and spec of the `DCSCluster` objects that are created from
/// a template.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClusterTemplate {
    /// metadata holds labels and annotations for the `DCSCluster` objects that are created from
    /// this template.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata: Option<TemplateMeta>,
    /// spec is the spec of the `DCSCluster` objects that are created from this template. It cannot
    /// be changed: create another template and refer to it in the ClusterClass. Values that differ
    /// between clusters, such as the address of the API server, are set by patches of the
    /// ClusterClass.
    pub spec: DCSClusterSpec,
}
