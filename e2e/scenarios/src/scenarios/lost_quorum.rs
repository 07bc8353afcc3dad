//! Two of three control plane VMs are deleted at the site.

use std::time::Duration;

use anyhow::{Result, ensure};
use environment::{Environment, cluster::Shape, steps, wait};
use xtask::progress::Progress;

use super::doctor;

/// Much shorter than the period after which all VMs are read anyway.
const TIMEOUT: Duration = Duration::from_secs(240);

/// `kubectl basalt why` must name the lost quorum, and the cluster can still be deleted.
pub async fn run(environment: &mut Environment, shape: &Shape, progress: &Progress) -> Result<()> {
    steps::create(environment, shape, progress).await?;
    steps::media_deleted(environment, shape).await?;
    for number in 1..=2 {
        let vm = format!("{}-cp-{number}", shape.name);
        environment.site.delete_vm(&vm).await?;
    }
    is_named(environment, shape, progress).await?;
    steps::delete(environment, shape, progress).await
}

/// Waits until `why` names the loss of two of three members.
pub async fn is_named(environment: &Environment, shape: &Shape, progress: &Progress) -> Result<()> {
    let stage = progress.stage("why names the lost quorum");
    // No load balancer drops the last API server, which answers core until its kubelet ends it.
    let timeout = if shape.has_virtual_address {
        2 * TIMEOUT
    } else {
        TIMEOUT
    };
    let why = wait::until(timeout, async || {
        tokio::time::sleep(Duration::from_secs(2)).await;
        let arguments = ["why", "cluster", &shape.name];
        let why = doctor::plugin(
            environment,
            &environment.management.kubeconfig,
            shape,
            &arguments,
        )
        .await?;
        let why = String::from_utf8(why.stdout)?;
        Ok(if why.contains("2 of 3 members are lost") {
            Ok(why)
        } else {
            Err(why)
        })
    })
    .await?;
    ensure!(
        !why.contains("Delete the Machine"),
        "the advice is wrong:\n{why}"
    );
    stage.done("");
    progress.line(why);
    Ok(())
}
