//! Generates the static pod with which the control plane machines serve the virtual IP address of
//! their cluster.
//!
//! keepalived needs no API server, so it also serves the address while `kubeadm init` creates the
//! first one.

use super::Addition;
use crate::api::cluster::{LoadBalancer, LoadBalancerType};

const CONFIGURATION: &str = include_str!("keepalived.conf");
const MANIFEST: &str = include_str!("keepalived.yaml");
/// Placeholder of the NIC. If it remains, the guest replaces it by the NIC with the address of the
/// node.
const INTERFACE: &str = "@INTERFACE@";
pub(super) const STATIC_PODS: &str = "/etc/kubernetes/manifests";

/// Returns the manifest and the configuration of the pod, or nothing if the provider does not serve
/// the address. Files of the user with the same paths are kept.
pub(super) fn files(balancer: &LoadBalancer) -> Vec<Addition> {
    let (LoadBalancerType::Internal, Some(image), Some(vrid)) =
        (balancer.type_, &balancer.image, balancer.vrid)
    else {
        return Vec::new();
    };
    let interface = balancer
        .interface
        .as_deref()
        .filter(|name| !name.is_empty())
        .unwrap_or(INTERFACE);
    let configuration = CONFIGURATION
        .replace("@PORT@", &balancer.port.to_string())
        .replace(INTERFACE, interface)
        .replace("@VRID@", &vrid.to_string())
        .replace("@ADDRESS@", &balancer.host);
    let files = [
        Addition::at("/etc/keepalived/keepalived.conf", configuration, 0o644),
        Addition::at(
            format!("{STATIC_PODS}/keepalived.yaml"),
            MANIFEST.replace("@IMAGE@", image),
            0o600,
        ),
    ];
    files
        .map(|file| Addition {
            yields: true,
            ..file
        })
        .into()
}
