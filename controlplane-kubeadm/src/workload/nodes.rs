//! Changes the Nodes of a workload cluster.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use kube::{
    Api, ResourceExt,
    api::{DeleteParams, ListParams, Patch, PatchParams, Preconditions},
};
use kubeadm::leaving;
use manager::{size_limit, workload::WorkloadClient};
use serde_json::json;

use super::{Error, read::with_timeout};

/// Annotation in which core Cluster API records the Machine of a Node.
const MACHINE: &str = "cluster.x-k8s.io/machine";

/// Deletes the Nodes that belonged to a Machine which is not in `machines`. Nodes that never had
/// one are kept. Returns the provider IDs of the remaining Nodes.
pub async fn delete_nodes_without_machine(
    client: &WorkloadClient,
    machines: &[String],
) -> Result<Vec<String>, Error> {
    let api: Api<Node> = Api::all(client.client().clone());
    let mut remaining = Vec::new();
    let without_machine = |node: Node| {
        let machine = node.annotations().get(MACHINE);
        if machine.is_some_and(|machine| !machines.contains(machine)) {
            return Some((node.name_any(), node.metadata.uid));
        }
        remaining.extend(node.spec.and_then(|spec| spec.provider_id));
        None
    };
    let listing = size_limit::list(&api, ListParams::default(), without_machine);
    for (name, uid) in with_timeout(async { Ok(listing.await?) }).await? {
        let options = DeleteParams::default().preconditions(Preconditions {
            uid,
            resource_version: None,
        });
        match api.delete(&name, &options).await {
            Err(kube::Error::Api(status)) if status.code == 404 => {}
            deleted => _ = deleted?,
        }
    }
    Ok(remaining)
}

/// Asks the API server on a Node to stop.
pub async fn mark_leaving(
    client: &WorkloadClient,
    node: &str,
    now: Timestamp,
) -> Result<(), Error> {
    let patch = Patch::Merge(json!({"metadata": {"annotations": {leaving::ANNOTATION: now}}}));
    let api: Api<Node> = Api::all(client.client().clone());
    with_timeout(async {
        Ok(api
            .patch(node, &PatchParams::default(), &patch)
            .await
            .map(drop)?)
    })
    .await
}
