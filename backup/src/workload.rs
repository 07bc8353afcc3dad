//! Reads a workload cluster through its API server.

use anyhow::anyhow;
use k8s_openapi::api::core::v1::Node;
use kube::{Api, Client, api::ListParams};
use manager::{
    client::{Requests, clients},
    size_limit,
};

use crate::{
    objects::{Objects, items, text},
    problem::{Problem, Reason, Result},
};

pub fn unavailable(error: kube::Error) -> Problem {
    Reason::ClusterUnavailable.because(format!(
        "The workload cluster cannot be read: {}",
        manager::with_cause(&error)
    ))
}

/// Returns the provider IDs of all Nodes.
pub async fn provider_ids(client: &Client) -> Result<Vec<String>> {
    let select = |node: Node| node.spec?.provider_id;
    let listed = size_limit::list(&Api::all(client.clone()), ListParams::default(), select).await;
    listed.map_err(unavailable)
}

/// Describes each Machine without a Node, and each Node without a Machine.
pub async fn compare_nodes(objects: Objects<'_>) -> anyhow::Result<Vec<String>> {
    let config = manager::workload::config(&objects.kubeconfig().unwrap_or_default()).await;
    let config = config.map_err(|error| anyhow!(error))?;
    let client = clients(config, crate::IDENTITY.name, &Requests::default())?.call;
    Ok(differences(objects, &provider_ids(&client).await?))
}

fn differences(objects: Objects<'_>, nodes: &[String]) -> Vec<String> {
    let machines: Vec<_> = objects
        .of_kind("Machine")
        .map(|machine| (text(machine, "/spec/providerID"), machine))
        .collect();
    let pooled: Vec<_> = objects
        .of_kind("MachinePool")
        .flat_map(|pool| items(pool, "/spec/providerIDList"))
        .collect();
    let has_machine = |node: &&String| {
        machines.iter().any(|(id, _)| id == node) || pooled.iter().any(|id| *id == *node)
    };
    let unknown = nodes
        .iter()
        .filter(|node| !has_machine(node))
        .map(|node| format!("The Node {node} has no Machine."));
    let missing = machines
        .iter()
        .filter(|(id, _)| !nodes.iter().any(|node| node == id));
    unknown
        .chain(missing.map(|(_, machine)| {
            format!("Machine {} has no Node.", text(machine, "/metadata/name"))
        }))
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn finds_differences_in_both_directions() {
        let machine = |name: &str| {
            let spec = json!({"providerID": format!("dcs://{name}")});
            json!({"kind": "Machine", "metadata": {"name": name}, "spec": spec})
        };
        let found = differences(
            Objects(&[machine("a"), machine("b")]),
            &["dcs://a".to_owned(), "dcs://c".to_owned()],
        );
        assert_eq!(
            found,
            ["The Node dcs://c has no Machine.", "Machine b has no Node."]
        );
    }
}
