//! Volumes for pods.

pub mod cost;
pub mod life;
pub mod records;
pub mod suite;

use std::time::Duration;

use anyhow::{Result, ensure};
use environment::{Environment, cluster::Shape, kubectl::Kubectl, steps, wait};
use serde_json::json;
use xtask::progress::Progress;

use self::records::Records;
use crate::invariants;

/// Kubernetes waits six minutes for a dead node to unmount a volume.
const TIMEOUT: Duration = Duration::from_secs(720);

/// The only worker mounts volumes, expands ext4, and passes them to the control plane machine.
pub async fn move_off_worker(environment: &Environment, shape: &Shape) -> Result<()> {
    switch_on(environment, shape, &[]).await?;
    let kubectl = &Kubectl::new(environment, shape).await?;
    let mut records = Records::start(kubectl).await?;
    records.expand(kubectl, "ext4").await?;
    records.drain_to_control_plane(kubectl).await?;
    records.delete(kubectl).await
}

/// Adds the variable to a running cluster, and waits for its `StorageClass`.
async fn switch_on(environment: &Environment, shape: &Shape, datastores: &[&str]) -> Result<()> {
    let value = json!({"datastores": datastores, "datastoreClusters": ["dsc-kubernetes"], "totalGB": 500, "maxVolumes": 200});
    let variable = json!({"name": "volumes", "value": value});
    let patch = json!([{"op": "add", "path": "/spec/topology/variables/0", "value": variable}]);
    steps::patch_cluster(environment, shape, &patch).await?;
    wait::until_ok(TIMEOUT, async || {
        kubectl(environment, shape, "get storageclass dcs").await
    })
    .await
    .map(drop)
}

async fn kubectl(environment: &Environment, shape: &Shape, command: &str) -> Result<String> {
    Kubectl::new(environment, shape).await?.line(command).await
}

async fn wait_until_none_is_left(kubectl: &Kubectl<'_>) -> Result<()> {
    wait::until_ok(TIMEOUT, async || {
        let left = kubectl.line("get persistentvolumes --output=name").await?;
        ensure!(left.is_empty(), "these remain: {left}");
        Ok(())
    })
    .await
}

/// The deletion of the cluster fails if a volume remains at the site.
async fn finish(environment: &mut Environment, shape: &Shape, progress: &Progress) -> Result<()> {
    wait_until_none_is_left(&Kubectl::new(environment, shape).await?).await?;
    invariants::hold(environment, shape).await?;
    steps::delete(environment, shape, progress).await
}
