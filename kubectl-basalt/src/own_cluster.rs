//! Recognizes a cluster that manages itself, on which the user of this command depends too.

use anyhow::{Context, Result};
use cluster_api::{labels::CLUSTER_NAME, v1beta2::Machine};
use k8s_openapi::api::core::v1::Node;
use kube::{Api, api::ListParams};
use kubectl_basalt::access::read::Target;

/// Returns the Machines of a cluster.
pub async fn machines(target: &Target, cluster: &str) -> Result<Vec<Machine>> {
    let api = Api::<Machine>::namespaced(target.client.clone(), &target.namespace);
    let listed = api
        .list(&ListParams::default().labels(&format!("{CLUSTER_NAME}={cluster}")))
        .await;
    Ok(listed.context("cannot list machines")?.items)
}

/// Whether a control plane Machine is a Node of the management cluster. A user who may not read
/// these Nodes is a tenant of that cluster, and does not work with its kubeconfig Secret.
pub async fn has_any(target: &Target, machines: &[Machine]) -> Result<bool> {
    let nodes = Api::<Node>::all(target.client.clone());
    for machine in machines.iter().filter(|machine| machine.is_control_plane()) {
        let Some(name) = machine.node_name() else {
            continue;
        };
        let node = match nodes.get_opt(name).await {
            Err(kube::Error::Api(status)) if status.code == 403 => return Ok(false),
            node => node.context("cannot read a Node of the management cluster")?,
        };
        if node.and_then(|node| node.spec?.provider_id).as_ref() == Some(&machine.spec.provider_id)
        {
            return Ok(true);
        }
    }
    Ok(false)
}
