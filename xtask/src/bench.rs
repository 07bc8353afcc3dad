//! `cargo xtask bench`: builds the programs, and is replaced by the measurement.

use std::{
    os::unix::process::CommandExt,
    path::PathBuf,
    process::{Command, ExitCode},
};

use anyhow::{Context, Result, bail};
use xtask::{
    fleet::Managers,
    packages,
    progress::Progress,
    providers::{self, RELEASED},
    toolchain::{self, Build, Needs, Nodes, Selection, etcd},
};

use crate::{
    Assets, Bench, Dcs, Fleet,
    environment::{self, Prepared, sandbox_problem},
    release,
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
    Err(e2e.arg("backup").exec()).context("cannot start the measurement")
}

/// Builds what real nodes need, and returns the command of the measurements.
fn with_nodes(assets: &Assets, progress: &Progress) -> Result<Command> {
    if let Some(problem) = sandbox_problem() {
        bail!("sandbox guests cannot run on this host: {problem}");
    }
    environment::prepare_host(progress)?;
    let prepared = prepare(assets, Needs::NODES, progress)?;
    prepared.build_images(None, progress)?;
    Ok(prepared.e2e())
}

/// Measures a fleet on memory guests, optionally also with upstream's kubeadm providers.
pub fn fleet(fleet: &Fleet, progress: &Progress) -> Result<ExitCode> {
    let needs = Needs {
        nodes: Nodes::None,
        upstream: fleet.options.measured().contains(&Managers::Upstream),
    };
    let mut e2e = prepare(&fleet.assets, needs, progress)?.e2e();
    e2e.arg("fleet").args(fleet.options.arguments());
    Err(e2e.exec()).context("cannot start the measurement")
}

/// Measures the creation of many machines.
pub fn dcs(dcs: &Dcs, progress: &Progress) -> Result<ExitCode> {
    let mut e2e = prepare(&dcs.assets, Needs::default(), progress)?.e2e();
    // The API server limits the rate of new machines. Fewer garbage collections leave more CPU time
    // for that.
    e2e.env("GOGC", "400")
        .arg("dcs")
        .args(dcs.options.arguments());
    Err(e2e.exec()).context("cannot start the measurement")
}

/// Builds the Go programs and the binaries of this project for a measurement.
fn prepare(assets: &Assets, needs: Needs, progress: &Progress) -> Result<Prepared> {
    packages::ensure_build_tools(progress)?;
    let programs = Selection::new(needs, Build::Release, assets.assets.as_deref())?;
    let toolchain = programs.provide(progress)?;
    Ok(Prepared::new(toolchain, build_as_released(progress)?))
}

/// Returns a directory with the products as a release has them, and with the test platform as tests
/// build it. Linking and the features of libraries change the memory that a provider needs.
fn build_as_released(progress: &Progress) -> Result<PathBuf> {
    let platform = ["e2e", "basalt-dcs-simulator"];
    environment::build_products("test platform", &platform, progress)?;
    let of_platform = environment::binaries();
    let of_products = release::binaries::build_native_products(progress)?;

    let mut binaries = platform.map(|name| (name, of_platform.join(name))).to_vec();
    for name in providers::programs(RELEASED) {
        binaries.push((name, of_products.join(name)));
    }
    toolchain::link(&binaries)
}
