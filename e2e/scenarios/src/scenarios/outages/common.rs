//! Steps that the scenarios of outages share.

use crate::scenarios::doctor;
use anyhow::{Context, Result};
use environment::{Environment, cluster::Shape, steps, wait};
use reqwest::Method;
use serde_json::{Value, json};
use std::time::Duration;
use xtask::progress::Progress;

/// A Node is unready after a minute. The timeout is much shorter than the period after which all
/// VMs are read anyway.
pub const TIMEOUT: Duration = Duration::from_secs(240);
/// Texts that identify the commands which pause and resume health checks.
pub const PAUSE_CHECKS: &str = "cluster.x-k8s.io/paused=";
pub const RESUME_CHECKS: &str = "cluster.x-k8s.io/paused-";

/// Applies an action to VMs at the same time, and waits for its end.
pub async fn in_portal(
    environment: &Environment,
    action: &str,
    names: &[impl AsRef<str>],
) -> Result<()> {
    let names: Vec<_> = names.iter().map(AsRef::as_ref).collect();
    for name in &names {
        environment
            .site
            .request(Method::POST, &format!("vms/{name}/{action}"), &json!({}))
            .await?;
    }
    let state = if ["shut-down", "power-off"].contains(&action) {
        "stopped"
    } else {
        "running"
    };
    wait::until(TIMEOUT, async || {
        let vms = environment.site.control("vms").await?;
        let is_pending =
            |vm: &&Value| names.iter().any(|name| vm["name"] == *name) && vm["status"] != state;
        let pending = vms.as_array().into_iter().flatten().find(is_pending);
        Ok(pending.map_or(Ok(()), |vm| {
            Err(format!("VM {} is {}", vm["name"], vm["status"]))
        }))
    })
    .await
}

/// Ends all faults of the manager, hosts and datastores. Later scenarios use the same site.
pub async fn repair_site(environment: &Environment) -> Result<()> {
    let site = &environment.site;
    site.request(Method::DELETE, "faults", &Value::Null).await?;
    let sound = [
        ("hosts", json!({"status": "normal", "maintaining": false})),
        ("datastores", json!({"status": "NORMAL"})),
    ];
    for (kind, state) in sound {
        for part in site.control(kind).await?.as_array().into_iter().flatten() {
            site.request(
                Method::PUT,
                &format!("{kind}/{}", text(part, "name")?),
                &state,
            )
            .await?;
        }
    }
    Ok(())
}

pub fn text<'a>(object: &'a Value, field: &str) -> Result<&'a str> {
    object[field]
        .as_str()
        .with_context(|| format!("{object} has no {field}"))
}

/// Waits until the output of `why` is as expected, and returns it.
pub async fn why(
    environment: &Environment,
    shape: &Shape,
    progress: &Progress,
    is_expected: impl Fn(&str) -> bool,
) -> Result<String> {
    let arguments = ["why", "cluster", &shape.name];
    let output = wait::until(TIMEOUT, async || {
        tokio::time::sleep(Duration::from_secs(2)).await;
        let output = doctor::plugin(
            environment,
            &environment.management.kubeconfig,
            shape,
            &arguments,
        )
        .await?;
        let output = String::from_utf8(output.stdout)?;
        Ok(if is_expected(&output) {
            Ok(output)
        } else {
            Err(output)
        })
    })
    .await?;
    progress.line(output.trim_end());
    Ok(output)
}

/// Returns whether `why` names one cause, which contains a text.
pub fn is_only_cause(why: &str, cause: &str) -> bool {
    let causes: Vec<_> = why
        .lines()
        .filter(|line| line.starts_with("BLOCKED"))
        .collect();
    matches!(causes[..], [only] if only.contains(cause))
}

pub fn is_done(why: &str) -> bool {
    why.starts_with("DONE")
}

/// The VM of a worker.
pub struct WorkerVm {
    /// Name of the VM and of its Node.
    pub name: String,
    /// Name of the host on which the VM runs.
    pub host: String,
}

/// Returns the VM of the last worker.
pub async fn worker_vm(environment: &Environment, shape: &Shape) -> Result<WorkerVm> {
    let vms = steps::vms(environment, shape).await?;
    let worker = vms.iter().rfind(|vm| {
        vm["name"]
            .as_str()
            .is_some_and(|name| name.contains("-worker-"))
    });
    let worker = worker.context("no worker has a VM")?;
    Ok(WorkerVm {
        name: text(worker, "name")?.to_owned(),
        host: text(worker, "hostName")?.to_owned(),
    })
}
