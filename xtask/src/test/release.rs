//! Checks what `cargo xtask release` promises.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Result, bail, ensure};
use tempfile::TempDir;
use xtask::{
    command::{self, git},
    paths,
    progress::Progress,
    providers::{BACKUP, PROVIDERS, RELEASED},
    releases::{self, Release},
};

use super::sources::state_of_code;
use crate::version::COMPONENTS;

const AMD64: &str = "--architectures=amd64";

/// Builds the release that tests install. Cargo reuses its earlier builds.
pub fn build(progress: &Progress) -> Result<()> {
    build_with(&[AMD64, "--without-demo"], progress)
}

/// Like [`build`], with the programs that the other tests run.
pub fn build_debug(progress: &Progress) -> Result<()> {
    build_with(&["--debug", "--without-demo"], progress)
}

fn build_with(options: &[&str], progress: &Progress) -> Result<()> {
    let stage = progress.stage("release");
    paths::remove_directory(&paths::test_release())?;
    command::run(release(&paths::test_release()).args(options), &stage)?;
    stage.done("");
    Ok(())
}

/// Builds the providers and the plugin for arm64.
pub fn build_for_arm64(progress: &Progress) -> Result<()> {
    let stage = progress.stage("release for arm64");
    let mut build = release(&paths::target().join("test-release-arm64"));
    build
        .args(["--architectures=arm64", "--without-load-balancer"])
        .args(PROVIDERS.map(|provider| provider.directory));
    command::run(&mut build, &stage)?;
    stage.done("");
    Ok(())
}

fn release(output: &Path) -> Command {
    let mut xtask = command::background(&*paths::THIS_PROGRAM);
    xtask.args(["release", "--output"]).arg(output);
    xtask
}

/// A clone of the workspace that has its uncommitted changes too.
struct Checkout(TempDir);

impl Checkout {
    fn new() -> Result<Self> {
        let state = state_of_code()?;
        let directory = tempfile::tempdir()?;
        let workspace = paths::workspace().display().to_string();
        git(
            directory.path(),
            &["clone", "--no-checkout", &workspace, "."],
        )?;
        git(directory.path(), &["fetch", "origin", &state])?;
        git(directory.path(), &["read-tree", "--reset", "-u", &state])?;
        Ok(Self(directory))
    }

    fn output(&self) -> PathBuf {
        self.0.path().join("target/releases")
    }

    fn release(&self) -> Command {
        let mut xtask = release(&self.output());
        xtask
            .env(paths::ROOT_VARIABLE, self.0.path())
            .env_remove("CARGO_TARGET_DIR");
        xtask
    }
}

/// A released version keeps its files, whatever the sources and the options are.
pub fn is_never_overwritten() -> Result<()> {
    let checkout = Checkout::new()?;
    let root = checkout.0.path();
    let mut versions = BTreeMap::new();
    for component in &COMPONENTS {
        versions.insert(component.name.to_owned(), component.version(root)?);
    }
    // Git compares files with a tree as it does with a commit.
    let listed = [Release {
        commit: git(root, &["write-tree"])?,
        date: String::new(),
        versions,
    }];
    fs::write(root.join(releases::FILE), serde_json::to_vec(&listed)?)?;
    let run = |arguments: &[&str]| command::output(checkout.release().args(arguments));
    let refuses = |arguments: &[&str], cause: &str| {
        let result = format!("{:?}", run(arguments));
        ensure!(result.contains(cause), "{arguments:?}: {result}");
        Ok(())
    };
    run(&["--manifests-only"])?;
    let sums = checkout.output().join("SHA256SUMS");
    let before = fs::read_to_string(&sums)?;
    refuses(
        &["--manifests-only", "--registry=other.invalid"],
        "has other content",
    )?;
    let trial = checkout
        .output()
        .join(format!("images/basalt-backup-{}", BACKUP.version()?));
    oci_image::write_layout(&trial, "trial", Vec::new())?;
    refuses(&["--manifests-only"], "was not built from")?;
    fs::remove_dir_all(trial)?;
    fs::write(root.join("backup/config/new.yaml"), "")?;
    refuses(
        &["--manifests-only"],
        "backup has changed since its release",
    )?;

    // The installer is built from the library of the add-on.
    for component in ["backup", "installer"] {
        let mut raise = Command::new(&*paths::THIS_PROGRAM);
        raise.env(paths::ROOT_VARIABLE, root);
        command::output(raise.args(["version", "raise", component, "fix"]))?;
    }
    run(&["--manifests-only"])?;
    let after = fs::read_to_string(&sums)?;
    let added: Vec<_> = after
        .lines()
        .filter(|line| !before.contains(line))
        .collect();
    ensure!(
        before.lines().all(|line| after.contains(line))
            && !added.is_empty()
            && added.iter().all(|line| line.contains("addon-backup")),
        "the files were\n{before}and are\n{after}"
    );
    Ok(())
}

/// A build in another directory gives the same digests, also if it selects only one provider.
pub fn is_reproducible(progress: &Progress) -> Result<()> {
    build(progress)?;
    let stage = progress.stage("release in another directory");
    let checkout = Checkout::new()?;
    let options = [AMD64, "--without-demo", "--without-load-balancer"];
    for provider in RELEASED {
        command::run(
            checkout.release().arg(provider.directory).args(options),
            &stage,
        )?;
        for (name, _) in provider.images {
            let layout = format!("images/{name}-{}", provider.version()?);
            let first = oci_image::digest_of_layout(&paths::test_release().join(&layout))?;
            let second = oci_image::digest_of_layout(&checkout.output().join(&layout))?;
            if first != second {
                bail!(
                    "{name} has the digests {first} and {second}; the second build is kept in {}",
                    checkout.0.keep().display()
                );
            }
            progress.line(format!("{name}  {first}"));
        }
    }
    stage.done("");
    Ok(())
}

/// The archive shows a cluster to a user without privileges, network, sources, Rust or Go.
pub fn demo_runs_alone(progress: &Progress) -> Result<()> {
    const SCRIPT: &str = r#"
        tar --extract --file "$0"
        chown --recursive 65534 .
        ip link set lo up
        for hidden in "$@"; do mount --types tmpfs none "$hidden"; done
        mkdir path
        ln --symbolic "$(command -v dirname)" "$(command -v realpath)" path
        timeout 600 setpriv --reuid=65534 --regid=65534 --clear-groups \
            env --ignore-environment "PATH=$PWD/path" basalt-demo/demo"#;
    build_with(&[AMD64], progress)?;
    let stage = progress.stage("the unpacked demo");
    let directory = tempfile::tempdir()?;
    let mut demo = Command::new("unshare");
    demo.current_dir(&directory)
        .args(["--mount", "--net", "sh", "-ec", SCRIPT]);
    demo.arg(paths::test_release().join("basalt-demo-linux-amd64.tar.gz"));
    // The workspace of CI is in the cache.
    let shown = command::run_for_output(demo.args([paths::workspace(), paths::cache()]), &stage)?;
    ensure!(
        shown.matches(" Ready ").count() == 5,
        "the demo shows\n{shown}"
    );
    stage.done("");
    Ok(())
}

/// The command of the manual accepts the signature, until the checksums change.
pub fn is_signed() -> Result<()> {
    const SCRIPT: &str = r#"
        cosign generate-key-pair
        "$0" release --manifests-only --output . --sign-key cosign.key
        verify=$(grep '^cosign verify-blob' "$1")
        $verify
        echo >> SHA256SUMS
        ! $verify"#;
    let directory = tempfile::tempdir()?;
    let mut sign = Command::new("unshare");
    sign.current_dir(&directory).env("COSIGN_PASSWORD", "test");
    sign.args(["--net", "sh", "-ec", SCRIPT])
        .arg(&*paths::THIS_PROGRAM);
    command::output(sign.arg(paths::workspace().join("docs/release.md"))).map(drop)
}

/// Runs a test of this program that cargo ignores, because it downloads packages or needs root.
pub fn run_ignored(name: &str, progress: &Progress) -> Result<()> {
    let stage = progress.stage(name);
    let mut cargo = command::cargo();
    cargo.args([
        "test",
        "--locked",
        "--workspace",
        "--bin=xtask",
        "--",
        "--ignored",
        name,
    ]);
    let printed = command::run_for_output(&mut cargo, &stage)?;
    ensure!(printed.contains(" 1 passed"), "no test has run:\n{printed}");
    stage.done("");
    Ok(())
}
