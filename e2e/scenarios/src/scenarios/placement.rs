//! A control plane that is distributed over compute clusters, and workers on different hosts.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context, Result, ensure};
use dcs_api::ANTI_AFFINITY;
use environment::{
    Environment,
    cluster::{Role, Shape, Source},
    edit, kinds,
    kubectl::Kubectl,
    steps, wait,
};
use serde_json::{Value, json};

/// Compute clusters of the site. The first one is in the default inventory.
pub const COMPUTE_CLUSTERS: [&str; 3] = ["compute-kubernetes", "compute-b", "compute-c"];
/// DCS migrates VMs after their boot media were removed.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Adds the other compute clusters to an inventory.
pub fn add_compute_clusters(inventory: &mut Value) -> Result<()> {
    let clusters = inventory["clusters"]
        .as_array_mut()
        .context("the inventory has no compute clusters")?;
    clusters.extend((1_u8..).zip(&COMPUTE_CLUSTERS[1..]).map(|(number, name)| {
        json!({
            "name": name,
            "hosts": [{"name": format!("CNA-{number}1"), "ip": format!("127.20.{number}.21")}],
        })
    }));
    Ok(())
}

/// Selects failure domains for the control plane, and anti-affinity for the workers.
pub fn distribute(objects: &mut [Value], shape: &Shape) -> Result<()> {
    let domains = COMPUTE_CLUSTERS.map(|name| json!({"name": name})).into();
    let workers = if shape.source == Source::Class {
        edit::set_variable(objects, "failureDomains", domains)?;
        edit::group(objects, Role::Worker)?
    } else {
        edit::first(objects, kinds::DCS_CLUSTER)?["spec"]["failureDomains"] = domains;
        if shape.workers == 0 {
            return Ok(());
        }
        &mut edit::first(objects, kinds::MACHINE_DEPLOYMENT)?["spec"]["template"]
    };
    workers["metadata"]["annotations"][ANTI_AFFINITY] = json!("true");
    Ok(())
}

/// Waits until each control plane machine is in another compute cluster, and each worker on another
/// host.
pub async fn check(environment: &Environment, shape: &Shape) -> Result<()> {
    let rule = format!(
        "capi-{}_{}",
        shape.namespace,
        shape.group_name(Role::Worker)
    );
    wait::until(TIMEOUT, async || {
        let vms = steps::vms(environment, shape).await?;
        let places = |role: &str, place: &str| -> BTreeSet<String> {
            let of_role = vms
                .iter()
                .filter(|vm| vm["name"].as_str().is_some_and(|name| name.contains(role)));
            of_role.map(|vm| vm[place].to_string()).collect()
        };
        let clusters = places("-cp-", "clusterName");
        let hosts = places("-worker-", "hostName");
        let are_distributed =
            (clusters.len(), hosts.len()) == (shape.control_plane as usize, shape.workers as usize);
        let has_rule = shape.workers < 2
            || environment
                .site
                .control("rules")
                .await?
                .to_string()
                .contains(&rule);
        let state = || {
            format!(
                "control plane in {clusters:?}, workers on {hosts:?}, their rule exists: \
                 {has_rule}"
            )
        };
        Ok(wait::met(are_distributed && has_rule, state))
    })
    .await
}

/// Checks that each node has the compute cluster of its VM as its zone and the site as its region,
/// and how many can have volumes.
pub async fn check_node_labels(
    environment: &Environment,
    shape: &Shape,
    with_disks: usize,
) -> Result<()> {
    let kubectl = Kubectl::new(environment, shape).await?;
    let nodes: Value = serde_json::from_str(
        &kubectl
            .run(&["get", "nodes", "--output=json"], None)
            .await?,
    )?;
    let mut persistent = 0;
    for vm in steps::vms(environment, shape).await? {
        let node = nodes["items"]
            .as_array()
            .into_iter()
            .flatten()
            .find(|node| node["metadata"]["name"] == vm["name"]);
        let labels = &node.unwrap_or(&Value::Null)["metadata"]["labels"];
        let is_placed = labels["topology.kubernetes.io/zone"] == vm["clusterName"]
            && labels["topology.kubernetes.io/region"] == "5A1C0D3E";
        ensure!(is_placed, "the node of {vm} has the labels {labels}");
        persistent +=
            usize::from(labels["infrastructure.cluster.x-k8s.io/persistent-disks"] == "true");
    }
    ensure!(
        persistent == with_disks,
        "{persistent} nodes of {} can have volumes",
        shape.name
    );
    Ok(())
}
