//! The guest of a worker hangs. A `MachineHealthCheck` requests a restart, and the Machine is
//! replaced if that does not help.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cluster_api::v1beta2::Machine;
use dcs_api::{DCSRemediation, condition};
use environment::{Environment, cluster::Shape, steps, wait};
use kube::{Api, ResourceExt};
use reqwest::Method;
use serde_json::{Value, json};
use xtask::progress::Progress;

use super::crashes;
use crate::invariants;

/// Timeout for the restart or the replacement of an unhealthy machine on a busy host.
const TIMEOUT: Duration = Duration::from_secs(240);

pub async fn run(
    environment: &mut Environment,
    shapes: &[Shape],
    progress: &Progress,
) -> Result<()> {
    for shape in shapes {
        environment
            .crash_points
            .arm_effects(crashes::WITHOUT_CLASS.iter().copied())?;
        steps::create(environment, shape, progress).await?;
        environment.check_crashes_happened().await?;
        steps::apply_as_user(environment, &health_check(shape)).await?;
        let stage = progress.stage("restart of a hanging worker");
        let before = worker(environment, shape).await?;
        set_hanging(environment, shape, true).await?;
        await_restart(environment, &before).await?;
        set_hanging(environment, shape, false).await?;
        let remediations: Api<DCSRemediation> =
            Api::namespaced(environment.management.client.clone(), &shape.namespace);
        wait::until(TIMEOUT, async || {
            let remediation = remediations.get_opt(&before.name_any()).await?;
            Ok(wait::met(remediation.is_none(), || {
                format!("the Machine is unhealthy after the restart: {remediation:?}")
            }))
        })
        .await?;
        steps::nodes_ready(environment, shape, progress).await?;
        ensure!(
            worker(environment, shape).await?.uid() == before.uid(),
            "the Machine was replaced"
        );
        stage.done("");

        let stage = progress.stage("replacement of a worker that hangs again");
        set_hanging(environment, shape, true).await?;
        wait::until(TIMEOUT, async || {
            let is_replaced = worker(environment, shape)
                .await
                .is_ok_and(|worker| worker.uid() != before.uid());
            Ok(wait::met(is_replaced, || {
                "the Machine was not replaced".to_owned()
            }))
        })
        .await?;
        steps::available(environment, shape, progress).await?;
        stage.done("");
        invariants::hold(environment, shape).await?;
        steps::delete(environment, shape, progress).await?;
    }
    Ok(())
}

/// Returns a `MachineHealthCheck` for workers with a template for restarts.
fn health_check(shape: &Shape) -> [Value; 2] {
    let metadata = json!({"name": format!("{}-workers", shape.name), "namespace": shape.namespace});
    let version = "infrastructure.cluster.x-k8s.io/v1beta1";
    let kind = "DCSRemediationTemplate";
    // New nodes are not ready for some seconds, which is reported as `False`.
    let unhealthy = json!([{"type": "Ready", "status": "Unknown", "timeoutSeconds": 1}]);
    let workers = json!({
        "matchExpressions": [{"key": "cluster.x-k8s.io/control-plane", "operator": "DoesNotExist"}],
    });
    let template = json!({"apiVersion": version, "kind": kind, "name": metadata["name"]});
    [
        json!({"apiVersion": version, "kind": kind, "metadata": metadata,
            "spec": {"template": {"spec": {"timeoutSeconds": 45}}}}),
        json!({
            "apiVersion": "cluster.x-k8s.io/v1beta2",
            "kind": "MachineHealthCheck",
            "metadata": metadata,
            "spec": {
                "clusterName": shape.name,
                "selector": workers,
                "checks": {"unhealthyNodeConditions": unhealthy},
                "remediation": {"templateRef": template},
            },
        }),
    ]
}

/// Returns the only worker.
pub(super) async fn worker(environment: &Environment, shape: &Shape) -> Result<Machine> {
    let mut workers = steps::machines(environment, shape).await?;
    workers.retain(|machine| !machine.is_control_plane());
    ensure!(workers.len() == 1, "there are {} workers", workers.len());
    workers.pop().context("there is no worker")
}

async fn set_hanging(environment: &Environment, shape: &Shape, is_hanging: bool) -> Result<()> {
    let vms = steps::vms(environment, shape).await?;
    let name = vms
        .iter()
        .filter_map(|vm| vm["name"].as_str())
        .find(|name| name.contains("-worker-"));
    let path = format!("vms/{}/guest", name.context("there is no VM of a worker")?);
    environment
        .site
        .request(Method::PUT, &path, &json!({"partitioned": is_hanging}))
        .await
}

async fn await_restart(environment: &Environment, machine: &Machine) -> Result<()> {
    let namespace = machine.namespace().unwrap_or_default();
    let remediations: Api<DCSRemediation> =
        Api::namespaced(environment.management.client.clone(), &namespace);
    wait::until(TIMEOUT, async || {
        let remediation = remediations.get_opt(&machine.name_any()).await?;
        let status = remediation
            .and_then(|remediation| remediation.status)
            .unwrap_or_default();
        let reason = condition(&status.conditions, "Remediating")
            .and_then(|condition| condition.reason.clone());
        Ok(wait::met(
            reason.as_deref() == Some("WaitingForNode"),
            || format!("the VM was not restarted: {status:?}"),
        ))
    })
    .await
}
