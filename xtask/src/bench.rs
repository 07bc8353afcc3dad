//! `cargo xtask bench`: builds releases of all binaries, and is replaced by the measurement.

use std::{
    os::unix::process::CommandExt,
    process::{Command, ExitCode},
};

use anyhow::{Context, Result, bail};
use xtask::{
    fleet::Managers,
    packages,
    progress::Progress,
    toolchain::{Needs, Nodes, etcd},
};

use crate::{
    Assets, Bench, Dcs, Fleet,
    environment::{Build, prepare, sandbox_problem},
};

/// Measures the creation and the cost of one cluster.
pub fn cluster(options: &Bench, progress: &Progress) -> Result<ExitCode> {
    let mut e2e = with_nodes(&options.assets, progress)?;
    options.replicas.pass(e2e.arg("bench"), None);
    Err(e2e.exec()).context("cannot start the measurement")
}

/// Measures the snapshot and the restore of a large database.
pub fn backup(assets: &Assets, progress: &Progress) -> Result<ExitCode> {
    let mut e2e = with_nodes(assets, progress)?;
    packages::ensure_for_test("age", progress)?;
    etcd::directory(etcd::PINNED, progress)?;
    crate::environment::build_backup(Build::Release, progress)?;
    Err(e2e.arg("backup").exec()).context("cannot start the measurement")
}

/// Builds what real nodes need, and returns the command of the measurements.
fn with_nodes(assets: &Assets, progress: &Progress) -> Result<Command> {
    if let Some(problem) = sandbox_problem() {
        bail!("sandbox guests cannot run on this host: {problem}");
    }
    let prepared = prepare(
        assets.assets.as_deref(),
        Needs::NODES,
        Build::Release,
        true,
        progress,
    )?;
    prepared.build_images(None, progress)?;
    Ok(prepared.e2e())
}

/// Measures a fleet on memory guests, optionally also with upstream's kubeadm providers.
pub fn fleet(fleet: &Fleet, progress: &Progress) -> Result<ExitCode> {
    let needs = Needs {
        nodes: Nodes::None,
        upstream: fleet.options.measured().contains(&Managers::Upstream),
    };
    let mut e2e = prepare(
        fleet.assets.assets.as_deref(),
        needs,
        Build::Release,
        false,
        progress,
    )?
    .e2e();
    e2e.arg("fleet").args(fleet.options.arguments());
    Err(e2e.exec()).context("cannot start the measurement")
}

/// Measures the creation of many machines.
pub fn dcs(dcs: &Dcs, progress: &Progress) -> Result<ExitCode> {
    let mut e2e = prepare(
        dcs.assets.assets.as_deref(),
        Needs::default(),
        Build::Release,
        false,
        progress,
    )?
    .e2e();
    // The API server limits the rate of new machines. Fewer garbage collections leave more CPU time
    // for that.
    e2e.env("GOGC", "400")
        .arg("dcs")
        .args(dcs.options.arguments());
    Err(e2e.exec()).context("cannot start the measurement")
}
