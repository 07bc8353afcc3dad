//! The runbooks for a planned shutdown, a power cut and the maintenance of a host. In each, a VM
//! stays off for longer than the health checks allow. No Machine, VM or persistent volume may be
//! replaced.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context, Result, ensure};
use environment::{
    Environment,
    cluster::{Role, Shape},
    edit,
    kubectl::Kubectl,
    providers::ALL,
    steps, wait,
};
use kube::ResourceExt;
use reqwest::Method;
use serde_json::{Value, json};
use xtask::progress::Progress;

use super::common::{
    PAUSE_CHECKS, RESUME_CHECKS, TIMEOUT, in_portal, is_done, is_only_cause, repair_site, text,
    why, worker_vm,
};
use crate::{
    invariants,
    scenarios::{
        clusterctl::{persistent_volumes, with_persistent_disks},
        recovery,
        user::User,
        workload,
    },
};

/// Time after which the health checks replace a Machine whose kubelet is silent, in place of ten
/// minutes.
const PATIENCE: Duration = Duration::from_secs(5);

pub(super) async fn run(
    environment: &mut Environment,
    shape: &Shape,
    progress: &Progress,
) -> Result<()> {
    let mut user = User::new(environment, shape, progress)?;
    user.timeout = TIMEOUT;
    create(environment, &user).await?;
    recovery::data::write(environment, shape, "before").await?;
    let before = identities(environment, shape).await?;
    let unharmed = async |environment: &Environment, runbook: &str| {
        why(environment, shape, progress, is_done).await?;
        // A health check acts within seconds after it is resumed.
        tokio::time::sleep(PATIENCE * 2).await;
        let after = identities(environment, shape).await?;
        ensure!(
            before == after,
            "the {runbook} changed\n{before:#}\nto\n{after:#}"
        );
        workload::check_etcd_members(environment, shape).await?;
        recovery::data::expect(environment, shape, &["before"]).await
    };
    shut_down_and_start(environment, &user).await?;
    unharmed(environment, "shutdown").await?;
    cut_power(environment, &user).await?;
    unharmed(environment, "power cut").await?;
    maintain_host(environment, &mut user).await?;
    unharmed(environment, "maintenance").await?;
    check_health_checks_act(environment, shape).await?;
    steps::available(environment, shape, progress).await?;
    invariants::hold(environment, shape).await
}

/// Creates a cluster with persistent disks, whose control plane has a VM on each of the three
/// hosts.
async fn create(environment: &mut Environment, user: &User<'_>) -> Result<()> {
    let shape = &user.shape;
    let mut objects = with_persistent_disks(shape)?;
    edit::set_variable(&mut objects, "controlPlaneHA", json!(true))?;
    let silent =
        json!({"type": "Ready", "status": "Unknown", "timeoutSeconds": PATIENCE.as_secs()});
    for role in [Role::ControlPlane, Role::Worker] {
        edit::group(&mut objects, role)?["healthCheck"] =
            json!({"checks": {"unhealthyNodeConditions": [silent]}});
    }
    steps::apply_as_user(environment, &objects).await?;
    steps::available(environment, shape, user.progress).await?;
    steps::media_deleted(environment, shape).await?;
    let spread = format!(
        "kubectl wait --for condition=ControlPlaneHAReady --timeout 3m dcscluster/{}",
        shape.name
    );
    user.run(environment, &spread).await?;
    why(environment, shape, user.progress, is_done)
        .await
        .map(drop)
}

/// Returns the Machines that are not being deleted, the VMs, and the persistent volumes with their
/// VMs.
async fn identities(environment: &Environment, shape: &Shape) -> Result<Value> {
    let machines = steps::machines(environment, shape).await?;
    let machines: BTreeSet<_> = machines
        .iter()
        .filter(|machine| !machine.is_deleting())
        .map(ResourceExt::name_any)
        .collect();
    let vms: Vec<_> = steps::vms(environment, shape)
        .await?
        .iter()
        .map(|vm| vm["id"].clone())
        .collect();
    Ok(json!({
        "machines": machines,
        "vms": vms,
        "volumes": persistent_volumes(environment, shape).await?,
    }))
}

async fn shut_down_and_start(environment: &mut Environment, user: &User<'_>) -> Result<()> {
    let stage = user.progress.stage("planned shutdown");
    let listed = user.follow(environment, "CONTROL-PLANE:").await?;
    let rows = listed
        .lines()
        .skip_while(|line| !line.starts_with("VM "))
        .skip(1);
    let mut workers = Vec::new();
    let mut control_plane = Vec::new();
    for row in rows {
        let vm = row.split(' ').next().unwrap_or_default();
        if row.ends_with("<none>") {
            workers.push(vm);
        } else {
            control_plane.push(vm);
        }
    }
    let (late, others) = workers
        .split_last()
        .with_context(|| format!("no worker is listed:\n{listed}"))?;
    in_portal(environment, "shut-down", &workers).await?;
    in_portal(environment, "shut-down", &control_plane).await?;
    environment.restart_managers(&ALL, &[]).await?;

    in_portal(environment, "power-on", &control_plane).await?;
    in_portal(environment, "power-on", others).await?;
    outlast_health_checks(environment, &user.shape, late).await?;
    in_portal(environment, "power-on", &[late]).await?;
    user.follow(environment, "nodes --all").await?;
    stage.done("");
    Ok(())
}

/// The providers lose power too, and return before the manager.
async fn cut_power(environment: &mut Environment, user: &User<'_>) -> Result<()> {
    let shape = &user.shape;
    let progress = user.progress;
    let stage = progress.stage("power cut");
    let late = worker_vm(environment, shape).await?.name;
    let vms = steps::vms(environment, shape).await?;
    let names = vms
        .iter()
        .map(|vm| text(vm, "name"))
        .collect::<Result<Vec<_>>>()?;
    for provider in ALL {
        environment.stop_manager(provider).await;
    }
    environment
        .site
        .request(Method::POST, "faults", &json!({"fault": "dropBefore"}))
        .await?;
    in_portal(environment, "power-off", &names).await?;
    environment
        .site
        .request(Method::POST, "restart", &json!({}))
        .await?;

    environment.restart_adapter(&[]).await?;
    environment.restart_managers(&ALL, &[]).await?;
    user.follow(environment, PAUSE_CHECKS).await?;
    why(environment, shape, progress, |why| {
        why.matches("The site does not answer").count() == 1
    })
    .await?;
    repair_site(environment).await?;
    why(environment, shape, progress, |why| {
        why.contains("3 of 3 members are lost")
    })
    .await?;
    let (control_plane, mut workers): (Vec<_>, Vec<_>) =
        names.into_iter().partition(|name| name.contains("-cp-"));
    workers.retain(|name| *name != late);
    in_portal(environment, "power-on", &control_plane).await?;
    in_portal(environment, "power-on", &workers).await?;
    outlast_health_checks(environment, shape, &late).await?;
    why(environment, shape, progress, |why| {
        is_only_cause(why, "The VM does not run")
    })
    .await?;
    in_portal(environment, "power-on", &[&late]).await?;
    user.follow(environment, RESUME_CHECKS).await?;
    stage.done("");
    Ok(())
}

/// Workers are migrated. The rule of the control plane leaves no host for its VM, which is stopped
/// instead.
async fn maintain_host(environment: &mut Environment, user: &mut User<'_>) -> Result<()> {
    let stage = user.progress.stage("maintenance of a host");
    let host = worker_vm(environment, &user.shape).await?.host;
    user.follow(environment, "condition=CDROMDetached").await?;
    user.follow(environment, PAUSE_CHECKS).await?;
    environment
        .site
        .request(
            Method::PUT,
            &format!("hosts/{host}"),
            &json!({"maintaining": true}),
        )
        .await?;
    let vms = steps::vms(environment, &user.shape).await?;
    let names = vms
        .iter()
        .filter(|vm| vm["hostName"] == host)
        .map(|vm| text(vm, "name"));
    let (kept, workers): (Vec<_>, Vec<_>) = names
        .collect::<Result<Vec<_>>>()?
        .into_iter()
        .partition(|name| name.contains("-cp-"));
    in_portal(environment, "migrate", &workers).await?;
    let refusal = in_portal(environment, "migrate", &kept)
        .await
        .err()
        .context("the rule has allowed the migration")?;
    ensure!(
        refusal.to_string().contains("scheduling rules"),
        "{refusal}"
    );

    let node = kept.first().context("the host has no control plane VM")?;
    user.values.push(("NODE", (*node).to_owned()));
    user.follow(environment, " drain ").await?;
    in_portal(environment, "shut-down", &kept).await?;
    let vms = steps::vms(environment, &user.shape).await?;
    ensure!(
        !vms.iter()
            .any(|vm| vm["hostName"] == host && vm["status"] != "stopped"),
        "{host} still runs a VM"
    );
    outlast_health_checks(environment, &user.shape, node).await?;
    repair_site(environment).await?;
    in_portal(environment, "power-on", &kept).await?;
    user.follow(environment, " uncordon ").await?;
    user.follow(environment, RESUME_CHECKS).await?;
    stage.done("");
    Ok(())
}

/// Checks that the runbooks have protected the machines, and left the health checks working: they
/// replace a stopped worker.
async fn check_health_checks_act(environment: &Environment, shape: &Shape) -> Result<()> {
    let worker = worker_vm(environment, shape).await?.name;
    let before = identities(environment, shape).await?;
    in_portal(environment, "shut-down", &[&worker]).await?;
    wait::until(TIMEOUT, async || {
        let is_replaced = identities(environment, shape).await?["machines"] != before["machines"];
        Ok(wait::met(is_replaced, || {
            format!("no health check has replaced {worker}")
        }))
    })
    .await
}

/// Waits until a health check that was not paused would have replaced the machine of a stopped
/// Node.
async fn outlast_health_checks(environment: &Environment, shape: &Shape, node: &str) -> Result<()> {
    let kubectl = Kubectl::new(environment, shape).await?;
    let get = [
        "get",
        "node",
        node,
        r#"--output=jsonpath={.status.conditions[?(@.type=="Ready")].status}"#,
    ];
    wait::until(TIMEOUT, async || {
        let ready = kubectl
            .run(&get, None)
            .await
            .unwrap_or_else(|error| error.to_string());
        Ok(wait::met(ready == "Unknown", || {
            format!("Ready of Node {node} is {ready}")
        }))
    })
    .await?;
    tokio::time::sleep(PATIENCE * 3).await;
    Ok(())
}
