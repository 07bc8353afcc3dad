//! Volumes for pods.

pub mod backup;
pub mod cost;
pub mod life;
pub mod neighbour;
mod objects;
pub mod records;
pub mod suite;
pub mod trials;

use std::time::Duration;

use anyhow::Result;
use environment::{Environment, cluster::Shape, kubectl::Kubectl, manifests, steps, wait};
use serde_json::{Value, json};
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

async fn create(kubectl: &Kubectl<'_>, objects: &[Value]) -> Result<()> {
    let create = ["create", "--validate=false", "--filename=-"];
    let list = manifests::list(objects);
    kubectl.run(&create, Some(list.as_bytes())).await.map(drop)
}

/// Deletes all claims of memory guests, and releases their volumes as Kubernetes would.
async fn release_all(kubectl: &Kubectl<'_>) -> Result<()> {
    let volumes = kubectl.line("get persistentvolumes --output=name").await?;
    let released = json!({"status": {"phase": "Released"}});
    for command in [
        "delete persistentvolumeclaims,volumeattachments --all --wait=false".to_owned(),
        format!("patch {volumes} --subresource=status --type=merge --patch={released}"),
    ] {
        kubectl.line(&command).await?;
    }
    wait_until_none_is_left(kubectl).await
}

async fn wait_until_none_is_left(kubectl: &Kubectl<'_>) -> Result<()> {
    let list = "get persistentvolumes --output=name";
    kubectl
        .printed(TIMEOUT, list, str::is_empty)
        .await
        .map(drop)
}

/// The deletion of the cluster fails if a volume remains at the site.
pub async fn finish(
    environment: &mut Environment,
    shape: &Shape,
    progress: &Progress,
) -> Result<()> {
    wait_until_none_is_left(&Kubectl::new(environment, shape).await?).await?;
    invariants::hold(environment, shape).await?;
    steps::delete(environment, shape, progress).await
}
