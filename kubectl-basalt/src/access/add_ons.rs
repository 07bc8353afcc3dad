//! Reads in workload clusters whether their add-ons run.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Result, anyhow};
use futures::{StreamExt, future::try_join_all, stream};
use k8s_openapi::api::core::v1::Pod;
use kube::{
    Api, Client,
    api::ListParams,
    core::{ApiResource, DynamicObject, GroupVersionKind},
};
use tokio::time::{Instant, timeout_at};

use super::workload::client_of;
use crate::{
    add_ons::running::{self, Observed, Selected, State},
    object::{ObjectReference, deleted, is_true},
};

/// Time for all clusters together. Many users have no route to a workload cluster.
const TIME: Duration = Duration::from_secs(4);
/// Number of clusters that are read at the same time.
const PARALLEL: usize = 64;

/// Returns the add-ons of those Clusters that have an API server.
pub async fn observe<'a>(
    management: &Client,
    clusters: impl Iterator<Item = &'a DynamicObject>,
) -> BTreeMap<ObjectReference, Vec<Observed>> {
    let deadline = Instant::now() + TIME;
    let clusters = clusters.filter(|cluster| {
        let is_serving = is_true(cluster, "ControlPlaneInitialized") && deleted(cluster).is_none();
        is_serving && running::selected(cluster).next().is_some()
    });
    let reads = stream::iter(clusters).map(async |cluster| {
        let late = |_| Err(anyhow!("no answer within {} s", TIME.as_secs()));
        let read = timeout_at(deadline, of_cluster(management, cluster)).await;
        let observed = read.unwrap_or_else(late).unwrap_or_else(|error| {
            let unknown = |one: Selected<'_>| one.observed(State::Unknown, error.to_string());
            running::selected(cluster).map(unknown).collect()
        });
        (ObjectReference::of(cluster), observed)
    });
    reads.buffer_unordered(PARALLEL).collect().await
}

async fn of_cluster(management: &Client, cluster: &DynamicObject) -> Result<Vec<Observed>> {
    let client = client_of(management, &ObjectReference::of(cluster)).await?;
    try_join_all(running::selected(cluster).map(|one| of_add_on(&client, one))).await
}

async fn of_add_on(client: &Client, selected: Selected<'_>) -> Result<Observed> {
    let add_on = selected.add_on;
    for (kind, name) in [
        ("Deployment", add_on.deployment),
        ("DaemonSet", add_on.daemon_set),
    ] {
        let Some(name) = name else { continue };
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk("apps", "v1", kind));
        let api = Api::namespaced_with(client.clone(), add_on.namespace, &resource);
        let Some(workload) = api.get_opt(name).await? else {
            return Ok(selected.lacks(kind, name));
        };
        let mut pods = Vec::new();
        if !running::is_rolled_out(&workload) {
            let api = Api::<Pod>::namespaced(client.clone(), add_on.namespace);
            let of_workload = ListParams::default().labels(&format!("k8s-app={name}"));
            pods = api.list(&of_workload).await?.items;
        }
        let observed = selected.judge(&workload, &pods);
        if observed.state != State::Installed {
            return Ok(observed);
        }
    }
    Ok(selected.observed(State::Installed, String::new()))
}
