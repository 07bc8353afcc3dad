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

/// What identifies a Node and its Machine.
pub struct ListedNode {
    name: String,
    uid: Option<String>,
    /// Name of its Machine; `None` if it never had one.
    pub machine: Option<String>,
    /// Its provider ID.
    pub provider_id: Option<String>,
}

/// Lists all Nodes.
pub async fn list_nodes(client: &WorkloadClient) -> Result<Vec<ListedNode>, Error> {
    let api: Api<Node> = Api::all(client.client().clone());
    let reduce = |node: Node| {
        Some(ListedNode {
            name: node.name_any(),
            machine: node.annotations().get(MACHINE).cloned(),
            uid: node.metadata.uid,
            provider_id: node.spec.and_then(|spec| spec.provider_id),
        })
    };
    let listing = size_limit::list(&api, ListParams::default(), reduce);
    with_timeout(async { Ok(listing.await?) }).await
}

/// Deletes a Node, but no later one with its name.
pub async fn delete_node(client: &WorkloadClient, node: ListedNode) -> Result<(), Error> {
    let api: Api<Node> = Api::all(client.client().clone());
    let options = DeleteParams::default().preconditions(Preconditions {
        uid: node.uid,
        resource_version: None,
    });
    match api.delete(&node.name, &options).await {
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
        deleted => Ok(deleted.map(drop)?),
    }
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
