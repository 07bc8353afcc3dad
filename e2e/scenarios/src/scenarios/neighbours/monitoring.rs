//! No alert fires in a healthy creation and upgrade, the dashboard has data, and real faults fire
//! their alerts.

use std::{fs, slice, time::Duration};

use anyhow::{Context, Result, ensure};
use environment::{Environment, cluster::Shape, providers::BOOTSTRAP, wait};
use regex::Regex;
use xtask::progress::Progress;

use super::{
    common::{basic, kubectl, shipped, upgraded},
    prometheus::{Prometheus, SCRAPED},
};
use crate::scenarios::{
    class::file::{self, ClusterFile},
    manual::PASSWORD,
};

const TIMEOUT: Duration = Duration::from_secs(240);

pub async fn run(environment: &mut Environment, shape: &Shape, progress: &Progress) -> Result<()> {
    environment
        .restart_managers(&SCRAPED, &["--leader-elect=true".to_owned()])
        .await?;
    let observed = observe(environment, shape, progress).await;
    environment.restart_managers(&SCRAPED, &[]).await?;
    observed?;
    file::delete_all(environment, slice::from_ref(shape), progress).await
}

async fn observe(environment: &mut Environment, shape: &Shape, progress: &Progress) -> Result<()> {
    let prometheus = Prometheus::start(environment, progress).await?;
    let file = ClusterFile::new(environment, shape, progress).await?;
    for text in [basic(shape)?, upgraded(shape)?] {
        fs::write(&file.path, text)?;
        file.apply(0).await?;
    }
    let fired = prometheus.fired("1h").await?;
    ensure!(fired.is_empty(), "a healthy cluster has fired {fired:?}");
    queries_have_data(&prometheus).await?;

    let overrides = "variables: {overrides: [{name: placement, value: \
                     {switch: dvs-kubernetes, portGroup: missing, datastore: ds-san-1}}]}";
    fs::write(
        &file.path,
        upgraded(shape)?.replace(
            "class: workers",
            &format!("class: workers\n        {overrides}"),
        ),
    )?;
    file.expect("apply --filename FILE", 0).await?;
    expect(
        &prometheus,
        &["DCSMachineNotReady", "DCSTemplateCannotCreateMachine"],
    )
    .await?;
    fs::write(&file.path, upgraded(shape)?)?;
    file.expect("apply --filename FILE", 0).await?;
    expect(&prometheus, &[]).await?;
    file.apply(0).await?;

    set_password(environment, shape, "wrong").await?;
    environment.stop_manager(BOOTSTRAP).await;
    let fired = expect(
        &prometheus,
        &[
            "ClusterAPIProviderWithoutLeader",
            "DCSClusterNotReady",
            "DCSLoginRefused",
            "DCSTemplateCannotCreateMachine",
        ],
    )
    .await;
    environment.start_manager(BOOTSTRAP).await?;
    set_password(environment, shape, PASSWORD).await?;
    fired?;
    expect(&prometheus, &[]).await
}

/// Checks each query of the dashboard, and each metric of an alert.
async fn queries_have_data(prometheus: &Prometheus) -> Result<()> {
    let dashboard = shipped("monitoring/dashboard.json")?;
    let panels = dashboard["panels"].as_array().context("no panels")?;
    let targets = panels
        .iter()
        .filter_map(|panel| panel["targets"].as_array())
        .flatten();
    let rules = shipped("monitoring/rules.yaml")?.to_string();
    // Those of backups need real nodes, and a test of the add-on checks them.
    let metric =
        Regex::new(r"\b(capdcs|capi|certificate|controller|dcs|leader|rest|workqueue)_\w+")?;
    let mut empty = Vec::new();
    for query in targets
        .filter_map(|target| target["expr"].as_str())
        .chain(metric.find_iter(&rules).map(|name| name.as_str()))
    {
        if prometheus
            .query(&query.replace("$__rate_interval", "10m"))
            .await?
            .is_empty()
        {
            empty.push(query);
        }
    }
    ensure!(empty.is_empty(), "these have no data: {empty:?}");
    Ok(())
}

/// Waits until exactly these alerts fire.
async fn expect(prometheus: &Prometheus, alerts: &[&str]) -> Result<()> {
    wait::until(TIMEOUT, async || {
        let firing = prometheus.fired("5s").await?;
        Ok(wait::met(firing.iter().eq(alerts), || {
            format!("{firing:?} fire, not {alerts:?}")
        }))
    })
    .await
}

async fn set_password(environment: &Environment, shape: &Shape, password: &str) -> Result<()> {
    let Shape {
        namespace, name, ..
    } = shape;
    let patch = serde_json::json!({"stringData": {"authKey": password}});
    kubectl(
        environment,
        &format!("patch secret dcs-credentials --namespace={namespace} --patch={patch}"),
    )
    .await?;
    // The provider does not watch Secrets.
    let mark = format!("changed={}", jiff::Timestamp::now());
    kubectl(
        environment,
        &format!("annotate dcscluster {name} --namespace={namespace} --overwrite {mark}"),
    )
    .await
    .map(drop)
}
