//! `kubectl basalt why` names a failed host, datastore or manager once, and the cluster continues
//! after the repair.

use anyhow::{Context, Result, ensure};
use environment::{
    Environment,
    cluster::Shape,
    kinds::{self, MACHINE},
    process, steps,
};
use kube::{ResourceExt, api::DeleteParams};
use reqwest::Method;
use serde_json::json;
use xtask::progress::Progress;

use super::common::{WorkerVm, is_done, is_only_cause, repair_site, why, worker_vm};
use crate::invariants;

pub(super) async fn run(
    environment: &mut Environment,
    shape: &Shape,
    progress: &Progress,
) -> Result<()> {
    steps::create(environment, shape, progress).await?;
    steps::media_deleted(environment, shape).await?;
    fail_host(environment, shape, progress).await?;
    fail_datastore(environment, shape, progress).await?;
    fail_manager(environment, shape, progress).await?;
    invariants::hold(environment, shape).await
}

/// The Machine on a failed host is deleted, as a health check would do. Its VM is kept until the
/// host returns.
async fn fail_host(environment: &Environment, shape: &Shape, progress: &Progress) -> Result<()> {
    let stage = progress.stage("failed host");
    let site = &environment.site;
    let WorkerVm { name: vm, host } = worker_vm(environment, shape).await?;
    let machines = steps::machines(environment, shape).await?;
    let machine = machines
        .iter()
        .find(|machine| machine.node_name() == Some(&vm));
    let machine = machine.context("the VM has no Machine")?.name_any();
    site.request(
        Method::PUT,
        &format!("hosts/{host}"),
        &json!({"status": "fault"}),
    )
    .await?;
    site.request(
        Method::PUT,
        &format!("vms/{vm}/guest"),
        &json!({"partitioned": true}),
    )
    .await?;
    site.request(
        Method::PUT,
        &format!("vms/{vm}/status"),
        &json!({"status": "unknown"}),
    )
    .await?;
    let names_host = |why: &str| {
        is_only_cause(why, &format!("Host {host} has failed"))
            && why.contains(&format!("Machines   {machine}\n"))
    };
    why(environment, shape, progress, names_host).await?;

    let api = kinds::api(&environment.management.client, &shape.namespace, MACHINE);
    api.delete(&machine, &DeleteParams::default()).await?;
    let mut waits = environment.management.kubectl();
    waits.args([
        "wait",
        "--for=condition=VMStopPending=False",
        "--timeout=150s",
        "--namespace",
        &shape.namespace,
    ]);
    process::output(waits.arg(format!("dcsmachine/{machine}")), None).await?;
    why(environment, shape, progress, names_host).await?;

    repair_site(environment).await?;
    site.request(
        Method::PUT,
        &format!("vms/{vm}/guest"),
        &json!({"partitioned": false}),
    )
    .await?;
    site.request(
        Method::PUT,
        &format!("vms/{vm}/status"),
        &json!({"status": "running"}),
    )
    .await?;
    why(environment, shape, progress, is_done).await?;
    stage.done("");
    Ok(())
}

/// A worker is added while no datastore of its datastore cluster works.
async fn fail_datastore(
    environment: &Environment,
    shape: &Shape,
    progress: &Progress,
) -> Result<()> {
    let stage = progress.stage("failed datastore");
    for name in ["ds-san-1", "ds-san-2"] {
        environment
            .site
            .request(
                Method::PUT,
                &format!("datastores/{name}"),
                &json!({"status": "ABNORMAL"}),
            )
            .await?;
    }
    scale(environment, shape, shape.workers + 1).await?;
    let output = why(environment, shape, progress, |why| {
        is_only_cause(why, "Datastore ds-san-1 ")
    })
    .await?;
    ensure!(
        output.contains("ABNORMAL"),
        "the state of the datastore is missing:\n{output}"
    );
    repair_site(environment).await?;
    why(environment, shape, progress, is_done).await?;
    stage.done("");
    Ok(())
}

/// Two workers are deleted while the manager does not answer.
async fn fail_manager(environment: &Environment, shape: &Shape, progress: &Progress) -> Result<()> {
    let stage = progress.stage("failed manager");
    environment
        .site
        .request(Method::POST, "faults", &json!({"fault": "dropBefore"}))
        .await?;
    scale(environment, shape, shape.workers - 1).await?;
    let names_two =
        |line: &str| line.starts_with("  Machines ") && line.matches("-workers-").count() == 2;
    let names_manager =
        |why: &str| is_only_cause(why, "The site does not answer") && why.lines().any(names_two);
    why(environment, shape, progress, names_manager).await?;
    repair_site(environment).await?;
    why(environment, shape, progress, is_done).await?;
    stage.done("");
    Ok(())
}

/// Sets the number of workers, and does not wait for them.
async fn scale(environment: &Environment, shape: &Shape, workers: u32) -> Result<()> {
    let mut scale = environment.management.kubectl();
    scale.args([
        "scale",
        "--namespace",
        &shape.namespace,
        &format!("machinedeployment/{}-workers", shape.name),
    ]);
    process::output(scale.arg(format!("--replicas={workers}")), None)
        .await
        .map(drop)
}
