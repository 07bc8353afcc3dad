//! A worker is scaled away while a second management cluster holds the VMs, and another while the
//! manager denies all VMs.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use environment::{
    Environment,
    cluster::{Role, Shape},
    kinds, steps, wait,
};
use kube::api::ListParams;
use reqwest::Method;
use serde_json::{Value, json};
use xtask::progress::Progress;

use super::user::User;

const TIMEOUT: Duration = Duration::from_secs(90);
/// UID of the second management cluster.
const RIVAL: &str = "00000000-0000-4000-8000-000000000002";

/// The VM is kept until a person has chosen this management cluster as the manual says.
pub async fn survive_dispute(
    environment: &mut Environment,
    shape: &mut Shape,
    progress: &Progress,
) -> Result<()> {
    let stage = progress.stage("a second management cluster marks the VMs");
    let vms = steps::vms(environment, shape).await?;
    for vm in &vms {
        let mark = vm["description"]
            .as_str()
            .context("a VM has no description")?;
        let replace = |word: &str| {
            if word.starts_with("management=") {
                format!("management={RIVAL}")
            } else {
                word.to_owned()
            }
        };
        let mark = mark.split(' ').map(replace).collect::<Vec<_>>().join(" ");
        let path = format!(
            "vms/{}/description",
            vm["name"].as_str().unwrap_or_default()
        );
        environment
            .site
            .request(Method::PUT, &path, &json!(mark))
            .await?;
    }
    remove_worker_until(environment, shape, "ManagementClusterDisputed").await?;
    let running = steps::vms(environment, shape)
        .await?
        .into_iter()
        .filter(|vm| vm["status"] == "running")
        .count();
    ensure!(
        running == vms.len(),
        "only {running} of {} VMs run during the dispute",
        vms.len()
    );
    let mut user = User::new(environment, shape, progress)?;
    user.values.push(("OTHER", RIVAL.to_owned()));
    user.follow(environment, "take-over-from=").await?;
    stage.done("");
    is_removed(environment, shape, progress).await
}

/// The `DCSMachine` keeps its finalizer, and deletes the VM when the manager has recovered.
pub async fn survive_denial(
    environment: &mut Environment,
    shape: &mut Shape,
    progress: &Progress,
) -> Result<()> {
    let stage = progress.stage("the manager denies all VMs");
    let denial =
        json!({"path": "*/vms/i-*", "fault": {"refuse": {"status": 400, "code": 10_300_001}}});
    environment
        .site
        .request(Method::POST, "faults", &denial)
        .await?;
    let doubted = remove_worker_until(environment, shape, "VMLossUnconfirmed").await;
    environment
        .site
        .request(Method::DELETE, "faults", &Value::Null)
        .await?;
    doubted?;
    stage.done("");
    is_removed(environment, shape, progress).await
}

/// Scales a worker away, and waits until its deleted `DCSMachine` reports a reason.
async fn remove_worker_until(
    environment: &Environment,
    shape: &mut Shape,
    reason: &str,
) -> Result<()> {
    shape.workers -= 1;
    steps::set_replicas(environment, shape, Role::Worker, shape.workers).await?;
    let machines = kinds::api(
        &environment.management.client,
        &shape.namespace,
        kinds::DCS_MACHINE,
    );
    wait::until(TIMEOUT, async || {
        let mut deleted = machines.list(&ListParams::default()).await?.items;
        deleted.retain(|machine| machine.metadata.deletion_timestamp.is_some());
        let statuses: String = deleted
            .iter()
            .map(|machine| machine.data["status"].to_string())
            .collect();
        Ok(wait::met(statuses.contains(reason), || {
            format!("no deleted DCSMachine reports {reason}: {statuses}")
        }))
    })
    .await
}

async fn is_removed(
    environment: &mut Environment,
    shape: &mut Shape,
    progress: &Progress,
) -> Result<()> {
    let control_plane = shape.control_plane;
    let workers = shape.workers;
    steps::scale(environment, shape, control_plane, workers, progress).await?;
    let vms = steps::vms(environment, shape).await?;
    ensure!(
        u32::try_from(vms.len())? == control_plane + workers,
        "the VM of the worker remains: {vms:?}"
    );
    Ok(())
}
