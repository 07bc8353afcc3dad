//! What enforces the network policies of a cluster.

use std::fmt;

use dcs_api::add_ons::{FLANNEL, NETWORK_POLICIES};
use kube::{ResourceExt, core::DynamicObject};
use serde::Serialize;

/// What enforces the network policies of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum NetworkPolicies {
    /// The pods of the add-on were seen to run.
    Installed,
    /// The Cluster selects the add-on, but its pods were not seen to run.
    Pending,
    /// The cluster has flannel alone.
    NotEnforced,
    /// The cluster has a network plugin of its user.
    LeftToPlugin,
}

impl NetworkPolicies {
    /// Returns what the labels of a Cluster show, or `None` if it is not from the templates.
    pub fn of(cluster: &DynamicObject) -> Option<Self> {
        let labels = cluster.labels();
        if NETWORK_POLICIES.is_on(labels) {
            Some(Self::Pending)
        } else if FLANNEL.is_on(labels) {
            Some(Self::NotEnforced)
        } else {
            let has_plugin = labels.contains_key(&FLANNEL.label());
            has_plugin.then_some(Self::LeftToPlugin)
        }
    }
}

impl fmt::Display for NetworkPolicies {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Installed => "kube-network-policies is installed",
            Self::Pending => "NOT CONFIRMED: the pods of the add-on were not seen to run",
            Self::NotEnforced => {
                "NOT ENFORCED: flannel ignores them; switch on the add-on network-policies"
            }
            Self::LeftToPlugin => "enforced only if your network plugin does that",
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn labels_alone_never_show_that_policies_are_enforced() {
        let plugin = &FLANNEL.label();
        let add_on = &NETWORK_POLICIES.label();
        for (labels, expected) in [
            (json!({}), None),
            (
                json!({plugin: "flannel", add_on: "yes"}),
                Some(NetworkPolicies::NotEnforced),
            ),
            (
                json!({plugin: "none", add_on: "false"}),
                Some(NetworkPolicies::LeftToPlugin),
            ),
            (
                json!({plugin: "flannel", add_on: "true"}),
                Some(NetworkPolicies::Pending),
            ),
        ] {
            let cluster = from_value(json!({"metadata": {"labels": labels}})).unwrap();
            assert_eq!(NetworkPolicies::of(&cluster), expected, "{labels}");
        }
    }
}
