//! `DCSRemediation` and its template: the restart of a VM whose node is unhealthy, before the
//! Machine is replaced.

use std::time::Duration;

use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Condition, schema, template::TemplateMeta};

/// `DCSRemediationSpec` limits the restarts of a VM.
#[derive(
    CustomResource, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema,
)]
#[kube(
    group = "infrastructure.cluster.x-k8s.io",
    version = "v1beta1",
    kind = "DCSRemediation",
    doc = "`DCSRemediation` requests the restart of the VM of an unhealthy Machine. A \
           MachineHealthCheck creates it with the name of the Machine, and deletes it when the \
           Machine is healthy.",
    plural = "dcsremediations",
    shortname = "dcsr",
    category = "cluster-api",
    namespaced,
    status = "DCSRemediationStatus",
    derive = "PartialEq",
    printcolumn = r#"{"name":"Cluster","type":"string","jsonPath":".metadata.labels.cluster\\.x-k8s\\.io/cluster-name"}"#,
    printcolumn = r#"{"name":"Restarts","type":"integer","jsonPath":".status.restarts"}"#,
    printcolumn = r#"{"name":"Remediating","type":"string","jsonPath":".status.conditions[?(@.type==\"Remediating\")].status"}"#,
    printcolumn = r#"{"name":"Reason","type":"string","jsonPath":".status.conditions[?(@.type==\"Remediating\")].reason"}"#,
    printcolumn = r#"{"name":"Age","type":"date","jsonPath":".metadata.creationTimestamp"}"#
)]
#[serde(rename_all = "camelCase")]
pub struct DCSRemediationSpec {
    /// retryLimit is the number of times that the VM is restarted, from 1 to 10. If the Machine is
    /// still unhealthy afterwards, its owner replaces it. Default: 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::integer")]
    pub retry_limit: Option<i64>,
    /// timeoutSeconds is the time within which the Machine must become healthy after each restart,
    /// at least 30. A new failure within this time counts towards `retryLimit`. Default: 600.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::integer")]
    pub timeout_seconds: Option<i64>,
}

impl DCSRemediationSpec {
    /// Returns the number of times that the VM is restarted.
    pub fn retry_limit(&self) -> u32 {
        self.retry_limit
            .and_then(|limit| limit.try_into().ok())
            .unwrap_or(1)
    }

    /// Returns the time within which the Machine must become healthy after a restart.
    pub fn timeout(&self) -> Duration {
        Duration::from_secs(
            self.timeout_seconds
                .and_then(|seconds| seconds.try_into().ok())
                .unwrap_or(600),
        )
    }
}

/// `DCSRemediationStatus` defines the observed state of a `DCSRemediation`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DCSRemediationStatus {
    /// conditions report the state of the remediation. `Remediating` is True while the VM is being
    /// restarted and the node has time to recover, and False if the VM is not restarted (again);
    /// its message gives the reason.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// restarts is the number of restarts that were requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::integer")]
    pub restarts: Option<u32>,
}

/// `DCSRemediationTemplateSpec` defines the desired state of a `DCSRemediationTemplate`.
#[derive(
    CustomResource, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema,
)]
#[kube(
    group = "infrastructure.cluster.x-k8s.io",
    version = "v1beta1",
    kind = "DCSRemediationTemplate",
    doc = "`DCSRemediationTemplate` is a template from which a MachineHealthCheck creates \
           `DCSRemediation` objects. Name it in `spec.remediation.templateRef` of the \
           MachineHealthCheck.",
    plural = "dcsremediationtemplates",
    shortname = "dcsrt",
    category = "cluster-api",
    namespaced,
    derive = "PartialEq",
    printcolumn = r#"{"name":"RetryLimit","type":"integer","jsonPath":".spec.template.spec.retryLimit"}"#,
    printcolumn = r#"{"name":"Timeout","type":"integer","jsonPath":".spec.template.spec.timeoutSeconds"}"#,
    printcolumn = r#"{"name":"Age","type":"date","jsonPath":".metadata.creationTimestamp"}"#
)]
pub struct DCSRemediationTemplateSpec {
    /// template holds the metadata and spec of the `DCSRemediation` objects that are created from
    /// this template.
    pub template: RemediationTemplate,
}

/// `RemediationTemplate` holds the metadata and spec of the `DCSRemediation` objects that are
/// created from a template.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RemediationTemplate {
    /// metadata holds labels and annotations for the `DCSRemediation` objects that are created from
    /// this template.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata: Option<TemplateMeta>,
    /// spec is the spec of the `DCSRemediation` objects that are created from this template. It can
    /// be empty.
    pub spec: DCSRemediationSpec,
}
