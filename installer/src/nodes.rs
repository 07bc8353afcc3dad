//! Reads the Nodes of a cluster.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use k8s_openapi::api::{coordination::v1::Lease, core::v1::Node};
use kube::{Api, Client, ResourceExt, api::ListParams};
use tokio::time::timeout;

use crate::waiting::INTERVAL;

/// A kubelet renews its Lease every ten seconds.
const RENEWAL: Duration = Duration::from_secs(22);
const TIMEOUT: Duration = Duration::from_secs(20);
const SILENT: &str = "its API server does not respond";

#[derive(Clone, Copy, Debug)]
pub struct Health {
    /// The condition lags by most of a minute, and stays as it is while the controller manager is
    /// down. So it can be from before a power cut.
    pub is_ready: bool,
    /// Whether the kubelet renews its Lease.
    pub has_heartbeat: bool,
}

pub async fn list(client: &Client) -> Result<Vec<Node>> {
    let api = Api::<Node>::all(client.clone());
    let listed = timeout(TIMEOUT, api.list(&ListParams::default())).await;
    Ok(listed.context(SILENT)??.items)
}

/// Waits until each kubelet has renewed its Lease or should have. The keys are provider IDs.
pub async fn watch(client: &Client) -> Result<BTreeMap<String, Health>> {
    let api = Api::<Lease>::namespaced(client.clone(), "kube-node-lease");
    let renewals = async || {
        let listed = timeout(TIMEOUT, api.list(&ListParams::default())).await;
        let leases = listed.context(SILENT)??.into_iter();
        let renewal = |lease: Lease| {
            (
                lease.name_any(),
                lease.spec.and_then(|spec| spec.renew_time),
            )
        };
        anyhow::Ok(leases.map(renewal).collect::<BTreeMap<_, _>>())
    };
    let before = renewals().await?;
    let started = Instant::now();
    let mut after = before.clone();
    while started.elapsed() < RENEWAL
        && after
            .iter()
            .any(|(name, time)| before.get(name) == Some(time))
    {
        tokio::time::sleep(INTERVAL).await;
        after = renewals().await?;
    }
    let health = |node: Node| {
        let name = node.name_any();
        let mut conditions = node
            .status
            .into_iter()
            .filter_map(|status| status.conditions)
            .flatten();
        let health = Health {
            is_ready: conditions
                .any(|condition| condition.type_ == "Ready" && condition.status == "True"),
            has_heartbeat: before.get(&name) != after.get(&name),
        };
        Some((node.spec?.provider_id?, health))
    };
    Ok(list(client).await?.into_iter().filter_map(health).collect())
}
