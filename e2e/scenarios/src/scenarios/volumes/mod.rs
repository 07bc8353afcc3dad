//! Volumes for pods.

pub mod cost;
pub mod life;
mod records;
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
    let run = async |command: &str| kubectl(environment, shape, command).await;
    switch_on(environment, shape, &[]).await?;
    let mut records = Records::start(environment, shape).await?;
    records.expand(environment, "ext4").await?;
    let taint = format!(
        "taint node {} node-role.kubernetes.io/control-plane:NoSchedule",
        shape.first_control_plane_node()
    );
    run(&format!("{taint}-")).await?;
    records.drain(environment).await?;
    run(&taint).await?;
    records.delete(environment).await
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
    let words: Vec<_> = command.split_whitespace().collect();
    Kubectl::new(environment, shape)
        .await?
        .run(&words, None)
        .await
}

async fn wait_until_none_is_left(environment: &Environment, shape: &Shape) -> Result<()> {
    wait::until_ok(TIMEOUT, async || {
        let left = kubectl(environment, shape, "get persistentvolumes --output=name").await?;
        ensure!(left.is_empty(), "these remain: {left}");
        Ok(())
    })
    .await
}

/// The deletion of the cluster fails if a volume remains at the site.
async fn finish(environment: &mut Environment, shape: &Shape, progress: &Progress) -> Result<()> {
    wait_until_none_is_left(environment, shape).await?;
    invariants::hold(environment, shape).await?;
    steps::delete(environment, shape, progress).await
}
