//! Measures what claims cost. Memory guests have no controller for claims, so this annotates and
//! releases them.

use anyhow::{Context, Result, ensure};
use environment::{Environment, cluster::Shape, kubectl::Kubectl, manifests, steps, wait};
use reqwest::Method;
use serde_json::json;
use xtask::progress::Progress;

use super::{TIMEOUT, finish, kubectl, switch_on, wait_until_none_is_left};
use crate::measure;

const DRIVER: &str = "dcs.infrastructure.cluster.x-k8s.io";

pub async fn run(environment: &mut Environment, shape: &Shape, progress: &Progress) -> Result<()> {
    steps::create(environment, shape, progress).await?;
    steps::media_deleted(environment, shape).await?;
    // Only the second is connected to all hosts of the worker's compute cluster.
    let datastores = ["of-one-host", "of-one-zone"];
    let hosts = ["CNA-01", "CNA-02", "CNA-03"];
    for (name, hosts) in datastores.iter().zip([&hosts[..1], &hosts]) {
        let datastore = json!({"name": name, "capacityGb": 1000, "hosts": hosts});
        environment
            .site
            .request(Method::POST, "datastores", &datastore)
            .await?;
    }
    switch_on(environment, shape, &datastores).await?;
    let few = calls_for(20, environment, shape, progress).await?;
    let many = calls_for(200, environment, shape, progress).await?;
    ensure!(
        many <= 15 * few,
        "the calls for each claim have grown by more than a half"
    );
    finish(environment, shape, progress).await
}

/// Creates and deletes volumes, and returns the calls to the site.
async fn calls_for(
    count: usize,
    environment: &Environment,
    shape: &Shape,
    progress: &Progress,
) -> Result<u64> {
    let run = async |command: &str| kubectl(environment, shape, command).await;
    let calls = async || {
        environment.site.control("counters").await?["calls"]
            .as_u64()
            .context("no counter")
    };
    let annotations = json!({
        "volume.kubernetes.io/storage-provisioner": DRIVER,
        "volume.kubernetes.io/selected-node": shape.first_worker_node(),
    });
    let claim = |number| {
        json!({
            "apiVersion": "v1",
            "kind": "PersistentVolumeClaim",
            "metadata": {"name": format!("data-{number}"), "annotations": annotations},
            "spec": {"storageClassName": "dcs", "resources": {"requests": {"storage": "1Gi"}}},
        })
    };
    let claims = manifests::list(&(0..count).map(claim).collect::<Vec<_>>());
    let stage = progress.stage(format!("{count} claims"));
    let calls_before = calls().await?;
    let usage_before = measure::processes(environment)?;
    let create = ["create", "--validate=false", "--filename=-"];
    Kubectl::new(environment, shape)
        .await?
        .run(&create, Some(claims.as_bytes()))
        .await?;
    let volumes = wait::until_ok(TIMEOUT, async || {
        let volumes = run("get persistentvolumes --output=name").await?;
        ensure!(
            volumes.lines().count() == count,
            "only these exist: {volumes}"
        );
        Ok(volumes)
    })
    .await?;
    let zones = run("get persistentvolumes --output=jsonpath={.items[0]..values}").await?;
    ensure!(
        zones == r#"["compute-kubernetes"]"#,
        "the zones are {zones}"
    );
    run("delete persistentvolumeclaims --all --wait=false").await?;
    let released = json!({"status": {"phase": "Released"}});
    run(&format!(
        "patch {volumes} --subresource=status --type=merge --patch={released}"
    ))
    .await?;
    wait_until_none_is_left(&Kubectl::new(environment, shape).await?).await?;
    let calls = calls().await? - calls_before;
    let used = measure::used_since(&usage_before, &measure::processes(environment)?);
    let used = used
        .get("dcs-controller")
        .context("the controller does not run")?;
    stage.done(format!(
        "{calls} calls, {:.1} s of CPU, {:.0} MiB",
        used.cpu_seconds, used.peak_mib
    ));
    Ok(calls)
}
