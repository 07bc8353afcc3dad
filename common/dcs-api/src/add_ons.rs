//! The add-ons of the class: the labels that select them, and what they run.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::core::{Selector, SelectorExt};
use serde::Deserialize;
use serde_json::Value;

/// Prefix of all labels.
pub const PREFIX: &str = "infrastructure.cluster.x-k8s.io/";

/// An add-on.
#[derive(Debug)]
pub struct AddOn {
    /// Its name in the manual.
    pub name: &'static str,
    label: &'static str,
    /// The value of the label that switches it on.
    pub value: &'static str,
    /// Namespace of its pods.
    pub namespace: &'static str,
    /// Name of its `DaemonSet`, whose pods tolerate all taints.
    pub daemon_set: Option<&'static str>,
    /// Name of its `Deployment`.
    pub deployment: Option<&'static str>,
    /// Whether all its pods tolerate the taint of the control plane.
    pub tolerates_control_plane: bool,
}

/// The network plugin.
pub const FLANNEL: AddOn = AddOn {
    name: "flannel",
    label: "network-plugin",
    value: "flannel",
    namespace: "kube-system",
    daemon_set: Some("flannel"),
    deployment: None,
    tolerates_control_plane: true,
};
/// The provisioner of volumes on the disks of nodes.
pub const STORAGE: AddOn = AddOn {
    name: "storage",
    label: "storage",
    value: "local-path",
    namespace: "local-path-storage",
    daemon_set: None,
    deployment: Some("local-path-provisioner"),
    tolerates_control_plane: false,
};
/// The load balancer for Services.
pub const METALLB: AddOn = AddOn {
    name: "metallb",
    label: "service-load-balancer",
    value: "metallb",
    namespace: "metallb-system",
    daemon_set: Some("speaker"),
    deployment: Some("controller"),
    tolerates_control_plane: false,
};
/// What enforces `NetworkPolicies`.
pub const NETWORK_POLICIES: AddOn = AddOn {
    name: "network-policies",
    label: "network-policies",
    value: "true",
    namespace: "kube-system",
    daemon_set: Some("kube-network-policies"),
    deployment: None,
    tolerates_control_plane: true,
};
const METRICS_SERVER: AddOn = AddOn {
    name: "metrics-server",
    label: "metrics-server",
    value: "true",
    namespace: "kube-system",
    daemon_set: None,
    deployment: Some("metrics-server"),
    tolerates_control_plane: true,
};
/// All add-ons.
pub const ALL: [&AddOn; 5] = [
    &FLANNEL,
    &STORAGE,
    &METALLB,
    &NETWORK_POLICIES,
    &METRICS_SERVER,
];

impl AddOn {
    /// Returns the label that switches it on.
    pub fn label(&self) -> String {
        format!("{PREFIX}{}", self.label)
    }

    /// Returns the label that selects its version.
    pub fn version_label(&self) -> String {
        format!("{}-version", self.label())
    }

    /// Returns whether the labels of a Cluster switch it on.
    pub fn is_on(&self, labels: &BTreeMap<String, String>) -> bool {
        labels
            .get(&self.label())
            .is_some_and(|value| value == self.value)
    }

    /// Returns whether the spec of a `ClusterResourceSet` selects Clusters by its label.
    pub fn is_installed_by(&self, set: &Value) -> bool {
        set["clusterSelector"]["matchLabels"][self.label()].is_string()
    }
}

/// Returns whether the spec of a set selects these labels, or `None` if its selector is invalid.
pub fn selects(spec: &Value, labels: &BTreeMap<String, String>) -> Option<bool> {
    let selector = LabelSelector::deserialize(&spec["clusterSelector"]).ok()?;
    Some(Selector::try_from(selector).ok()?.matches(labels))
}

/// Returns the name of the Secret with the addresses that `MetalLB` announces in a cluster.
pub fn address_secret(cluster: &str) -> String {
    format!("{cluster}-service-addresses")
}
