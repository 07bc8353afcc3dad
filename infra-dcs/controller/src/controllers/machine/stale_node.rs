//! Recognizes the Node of an earlier machine, whose hostname a new machine has inherited.
//!
//! Core Cluster API deletes the Node of a Machine last, and by default gives up after 10 seconds. If
//! that Node is still Ready, kubeadm refuses the successor. Otherwise the new kubelet takes it over
//! with the old provider ID, and core never finds the successor's Node.

use k8s_openapi::api::core::v1::Node;

use crate::guest;

/// Returns the name of the `DCSMachine` that has left `node` behind, which has the hostname of a new
/// machine with the address `ip`. `exists` tells whether a `DCSMachine` exists.
///
/// A missing `DCSMachine` alone does not show that its VM is gone, for example after its finalizer
/// was removed by hand. So a Node that is Ready at another address is not stale.
pub(super) fn former_machine<'a>(
    node: &'a Node,
    ip: &str,
    exists: impl Fn(&str) -> bool,
) -> Option<&'a str> {
    let provider_id = node.spec.as_ref()?.provider_id.as_deref()?;
    let machine = provider_id.strip_prefix(guest::PROVIDER_ID_PREFIX)?;
    let status = node.status.iter();
    let is_ready = status
        .clone()
        .flat_map(|status| status.conditions.iter().flatten())
        .any(|condition| condition.type_ == "Ready" && condition.status == "True");
    let has_same_address = status
        .flat_map(|status| status.addresses.iter().flatten())
        .any(|address| address.address == ip);
    let is_stale = !exists(machine) && (has_same_address || !is_ready);
    is_stale.then_some(machine)
}

#[cfg(test)]
mod tests {
    use rstest::rstest;
    use serde_json::json;

    use super::*;

    #[rstest]
    #[case::just_gone(Some("dcs://gone"), "True", "10.0.0.1", Some("gone"))]
    #[case::silent(Some("dcs://gone"), "Unknown", "10.0.0.1", Some("gone"))]
    #[case::entry_has_a_new_address(Some("dcs://gone"), "Unknown", "10.0.0.2", Some("gone"))]
    #[case::runs_elsewhere(Some("dcs://gone"), "True", "10.0.0.2", None)]
    #[case::has_its_machine(Some("dcs://kept"), "Unknown", "10.0.0.1", None)]
    #[case::of_another_provider(Some("metal://gone"), "Unknown", "10.0.0.1", None)]
    #[case::joined_by_hand(None, "Unknown", "10.0.0.1", None)]
    fn finds_only_the_node_of_a_machine_that_is_gone(
        #[case] provider_id: Option<&str>,
        #[case] ready: &str,
        #[case] address: &str,
        #[case] expected: Option<&str>,
    ) {
        let node = serde_json::from_value(json!({
            "spec": {"providerID": provider_id},
            "status": {
                "conditions": [{"type": "Ready", "status": ready}],
                "addresses": [{"type": "InternalIP", "address": address}],
            },
        }))
        .unwrap();
        let found = former_machine(&node, "10.0.0.1", |name| name == "kept");
        assert_eq!(found, expected);
    }
}
