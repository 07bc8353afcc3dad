//! Asks real nodes what runs on them. After a fault, the API server still has the earlier state.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use environment::{Environment, cluster::Shape, kubectl::Kubectl, steps};
use k8s_openapi::api::core::v1::Pod;
use kube::{ResourceExt, api::ObjectList};

use super::outages::text;

/// Returns the names of the VMs, which are those of their nodes.
pub async fn names(environment: &Environment, shape: &Shape) -> Result<Vec<String>> {
    let vms = steps::vms(environment, shape).await?;
    vms.iter()
        .map(|vm| Ok(text(vm, "name")?.to_owned()))
        .collect()
}

/// Returns the nodes on which a script succeeds.
pub async fn on_which(
    environment: &Environment,
    shape: &Shape,
    script: &str,
) -> Result<Vec<String>> {
    let mut found = Vec::new();
    for node in names(environment, shape).await? {
        if steps::run_on(environment, shape, &node, script)
            .await
            .is_ok()
        {
            found.push(node);
        }
    }
    Ok(found)
}

/// Returns the IDs of the containers that run on nodes.
pub async fn containers(
    environment: &Environment,
    shape: &Shape,
    nodes: &[String],
) -> Result<BTreeSet<String>> {
    let list = "ctr --namespace k8s.io tasks list | grep RUNNING";
    let mut found = BTreeSet::new();
    for node in nodes {
        let tasks = steps::run_on(environment, shape, node, list).await?;
        let ids = tasks.lines().filter_map(|line| line.split(' ').next());
        found.extend(ids.map(str::to_owned));
    }
    Ok(found)
}

/// Checks that each pod is ready, and that its containers run. A pod that has ended does not count,
/// because an evicted one remains beside its successor.
pub async fn check_pods(environment: &Environment, shape: &Shape) -> Result<()> {
    let get = [
        "get",
        "--request-timeout=10s",
        "--raw=/api/v1/pods?fieldSelector=status.phase!=Succeeded,status.phase!=Failed",
    ];
    let listed = Kubectl::new(environment, shape)
        .await?
        .run(&get, None)
        .await?;
    let running = containers(environment, shape, &names(environment, shape).await?).await?;
    let mut pods = serde_json::from_str::<ObjectList<Pod>>(&listed)?.items;
    pods.retain(|pod| !runs(pod, &running));
    let names: Vec<_> = pods.iter().map(ResourceExt::name_any).collect();
    ensure!(names.is_empty(), "these pods do not run: {names:?}");
    Ok(())
}

fn runs(pod: &Pod, running: &BTreeSet<String>) -> bool {
    let status = pod.status.clone().unwrap_or_default();
    let mut conditions = status.conditions.iter().flatten();
    conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
        && status.container_statuses.iter().flatten().all(|container| {
            let id = container.container_id.as_deref();
            id.is_some_and(|id| running.contains(id.trim_start_matches("containerd://")))
        })
}
