//! `HAProxy` with the configuration of the manual serves a rollout of real control plane machines.

use std::{fs, slice, time::Duration};

use anyhow::{Context, Result};
use environment::{
    Environment,
    cluster::Shape,
    example, management,
    process::{self, Process},
    site::BRIDGE,
    steps,
};
use k8s_openapi::api::core::v1::Namespace;
use kube::Api;
use tokio::process::Command;
use xtask::{progress::Progress, unpacked};

use super::common::basic;
use crate::scenarios::{
    class::file::{self, ClusterFile},
    manual,
};

pub async fn run(environment: &mut Environment, shape: &Shape, progress: &Progress) -> Result<()> {
    let page = manual::read("docs/prepare-site.md")?;
    let block = page
        .split("```")
        .find_map(|block| block.strip_prefix("haproxy\n"));
    let settings = environment.dir.join("haproxy.cfg");
    fs::write(
        &settings,
        example::localize(block.context("the page has no configuration")?, shape),
    )?;
    process::output(
        Command::new("ip").args([
            "address",
            "add",
            &shape.endpoint().to_string(),
            "dev",
            BRIDGE,
        ]),
        None,
    )
    .await?;
    let mut haproxy = Command::from(unpacked::server("usr/sbin/haproxy", progress)?);
    let _haproxy = Process::start("haproxy", haproxy.arg("-f").arg(settings), &environment.dir)?;

    let file = ClusterFile::new(environment, shape, progress).await?;
    fs::write(&file.path, basic(shape)?)?;
    file.apply(0).await?;

    let stage = progress.stage("rollout behind HAProxy");
    let kubeconfig = steps::kubeconfig(environment, shape).await?;
    fs::write(&file.path, basic(shape)?.replace("cpus: 4", "cpus: 3"))?;
    let mut requests = 0;
    let mut read = async || -> Result<()> {
        loop {
            // Each client opens a new connection, and its request needs etcd.
            let namespaces = Api::<Namespace>::all(management::client(&kubeconfig).await?);
            namespaces
                .get("default")
                .await
                .with_context(|| format!("request {requests}"))?;
            requests += 1;
            tokio::time::sleep(Duration::from_millis(250)).await;
        }
    };
    tokio::select! {
        changed = file.change() => drop(changed?),
        failed = read() => failed?,
    }
    stage.done(format!("{requests} requests, and none has failed"));
    file::delete_all(environment, slice::from_ref(shape), progress).await
}
