//! The archive of the demo, which shows a cluster of memory guests without Rust, Go or a checkout.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::Result;
use xtask::{
    command, paths,
    progress::Progress,
    providers::{self, DEFAULT_REGISTRY, PROVIDERS},
    repository::Repository,
    toolchain::{Build, Needs, Selection},
};

use super::binaries::{self, Architecture};

/// The directory in the archive.
const NAME: &str = "basalt-demo";

const TEST_PROGRAMS: [&str; 2] = ["basalt-demo", "basalt-dcs-simulator"];

/// Files that keep the paths that they have in the checkout. The demo reads the manifests and the
/// version of Kubernetes. The lists of modules and crates state what the programs contain.
const FILES: [&str; 8] = [
    "LICENSE",
    "Cargo.lock",
    "e2e/environment/manifests/published",
    "e2e/toolchain/cluster-api/go.mod",
    "e2e/toolchain/etcd/go.mod",
    "e2e/toolchain/kubernetes/go.mod",
    "examples/basic.yaml",
    "infra-dcs/templates/basalt-v1.yaml",
];

/// Builds the Go programs that are not in the cache, and returns a directory with all of them.
pub fn go_programs(progress: &Progress) -> Result<PathBuf> {
    Selection::new(Needs::default(), Build::Debug, None)?.provide(progress)
}

/// Writes the archive for the architecture of this machine.
pub fn write(output: &Path, architecture: Architecture, progress: &Progress) -> Result<()> {
    let products = providers::programs(&PROVIDERS);
    let of_products = binaries::build_products(architecture, progress)?;
    let of_tests = binaries::build_test_programs(&TEST_PROGRAMS, architecture, progress)?;
    let of_go = go_programs(progress)?;

    let stage = progress.stage("archive of the demo");
    let parent = tempfile::tempdir_in(paths::target())?;
    let root = parent.path().join(NAME);
    fs::create_dir_all(root.join("bin"))?;
    let mut programs = Command::new("cp");
    programs
        .args(["--recursive", "--dereference"])
        .arg(of_go.join("."));
    programs.args(products.iter().map(|name| of_products.join(name)));
    programs.args(TEST_PROGRAMS.map(|name| of_tests.join(name)));
    command::output(programs.arg(root.join("bin")))?;
    let mut files = Command::new("cp");
    files.current_dir(paths::workspace());
    command::output(
        files
            .args(["--recursive", "--parents"])
            .args(FILES)
            .arg(&root),
    )?;
    fs::copy(
        paths::workspace().join("xtask/src/release/demo.sh"),
        root.join("demo"),
    )?;
    let repository = Repository {
        output: &root,
        registry: DEFAULT_REGISTRY,
        kubectl: &of_go.join("kubectl"),
    };
    repository.write_workspace()?;
    repository.write_upstream()?;
    // The demo writes a configuration with the paths of its own machine.
    fs::remove_file(root.join("clusterctl.yaml"))?;

    let archive = output.join(format!("{NAME}-linux-{}.tar.gz", architecture.go_name()));
    let mut tar = Command::new("tar");
    tar.args([
        "--create",
        "--gzip",
        "--sort=name",
        "--owner=0",
        "--group=0",
    ]);
    tar.arg("--mtime=2000-01-01T00:00:00Z")
        .arg("--file")
        .arg(&archive);
    command::run(tar.arg(NAME).current_dir(&parent), &stage)?;
    stage.done(format!(
        "{} MiB  {}",
        fs::metadata(&archive)?.len() >> 20,
        archive.display()
    ));
    Ok(())
}
