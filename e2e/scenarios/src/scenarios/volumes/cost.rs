//! Measures what claims cost.

use anyhow::{Context, Result, ensure};
use environment::{Environment, cluster::Shape, kubectl::Kubectl, steps};
use reqwest::Method;
use serde_json::json;
use xtask::progress::Progress;

use super::{TIMEOUT, create, finish, objects::claim, release_all, switch_on};
use crate::measure;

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
    let kubectl = &Kubectl::new(environment, shape).await?;
    let calls = async || {
        environment.site.control("counters").await?["calls"]
            .as_u64()
            .context("no counter")
    };
    let node = shape.first_worker_node();
    let claims: Vec<_> = (0..count)
        .map(|number| claim(&format!("data-{number}"), "dcs", &node))
        .collect();
    let stage = progress.stage(format!("{count} claims"));
    let calls_before = calls().await?;
    let usage_before = measure::processes(environment)?;
    create(kubectl, &claims).await?;
    let list = "get persistentvolumes --output=name";
    kubectl
        .printed(TIMEOUT, list, |volumes| volumes.lines().count() == count)
        .await?;
    let zones = kubectl
        .line("get persistentvolumes --output=jsonpath={.items[0]..values}")
        .await?;
    ensure!(
        zones == r#"["compute-kubernetes"]"#,
        "the zones are {zones}"
    );
    release_all(kubectl).await?;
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
