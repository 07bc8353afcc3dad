//! Prepares what the demo and the upper test tiers need: system packages, third-party binaries, this project's binaries
//! and guest images.

use std::{
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Command, ExitCode},
    thread,
};

use anyhow::{Context, Result, anyhow, bail, ensure};
use xtask::{
    command,
    fleet::{Managers, name},
    packages, paths,
    progress::Progress,
    toolchain,
};

use crate::{Bench, BootFormat, Dcs, Demo, Fleet, Guests, Replicas, image, qemu};

/// Binaries of this project that an environment runs.
const BINARIES: &[&str] = &[
    "basalt-bootstrap-kubeadm",
    "basalt-controlplane-kubeadm",
    "basalt-dcs-adapter",
    "basalt-dcs-controller",
    "basalt-dcs-simulator",
    "e2e",
    "kubectl-basalt",
];

/// Programs that are required to build this project.
const BUILD_TOOLS: &[&str] = &["gcc", "git"];

/// Directories with everything that an environment runs.
pub struct Prepared {
    toolchain: PathBuf,
    binaries: PathBuf,
    images: PathBuf,
}

impl Prepared {
    /// Checks whether this machine can run sandbox guests. The error is the reason why not.
    pub fn probe(&self) -> Result<()> {
        command::output(Command::new(self.binaries.join("basalt-dcs-simulator")).arg("probe")).map(drop)
    }

    fn has_kvm(&self) -> bool {
        command::output(Command::new(self.binaries.join("basalt-dcs-simulator")).args(["probe", "--kvm"])).is_ok()
    }

    /// Prepares sandbox guests: installs system packages and builds images. If the kernel does not support such guests,
    /// it fails before it installs anything.
    fn make_ready_for_sandboxes(&self, progress: &Progress) -> Result<()> {
        let simulator = self.binaries.join("basalt-dcs-simulator");
        command::output(Command::new(simulator).args(["probe", "--kernel-only"]))?;
        packages::ensure(progress)?;
        self.probe()?;
        self.build_images(None)
    }

    /// Runs the simulator to build the guest images. It shows its own progress.
    pub fn build_images(&self, previous_kubernetes: Option<&Path>) -> Result<()> {
        let mut build = Command::new(self.binaries.join("basalt-dcs-simulator"));
        build.args(["image", "build", "--toolchain-bin"]).arg(&self.toolchain).arg("--cache").arg(&self.images);
        if let Some(dir) = previous_kubernetes {
            build.arg("--previous-kubernetes").arg(dir);
        }
        let status = build.status().with_context(|| format!("cannot start `{}`", command::display(&build)))?;
        if !status.success() {
            bail!("`{}` ended with {status}", command::display(&build));
        }
        Ok(())
    }

    /// Returns a command that serves the container images of the guests, and prints its URL.
    pub fn registry(&self) -> Command {
        let mut serve = Command::new(self.binaries.join("basalt-dcs-simulator"));
        serve.args(["image", "serve", "--cache"]).arg(&self.images);
        serve
    }

    /// Returns the path of a third-party binary.
    pub fn tool(&self, name: &str) -> PathBuf {
        self.toolchain.join(name)
    }

    /// Returns a command for the `e2e` binary with these directories as arguments.
    pub fn e2e(&self) -> Command {
        let mut e2e = Command::new(self.binaries.join("e2e"));
        e2e.arg("--toolchain").arg(&self.toolchain);
        e2e.arg("--binaries").arg(&self.binaries);
        e2e.arg("--images").arg(&self.images);
        e2e
    }
}

/// Build profile of this project's binaries.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Build {
    /// For tests and the demo: compiles faster.
    Debug,
    /// For benchmarks: the profile of releases.
    Release,
}

impl Build {
    fn folder(self) -> &'static str {
        match self {
            Self::Debug => "debug",
            Self::Release => "release",
        }
    }
}

fn require_root() -> Result<()> {
    if !packages::is_root() {
        bail!(
            "sandbox and QEMU guests need root: run the command again as root (`sudo -E env PATH=$PATH cargo xtask …`); \
             they make network namespaces, cgroups and mounts of their own and nothing else"
        );
    }
    Ok(())
}

/// Prepares everything for sandbox guests. Requires root.
fn prepare(assets: Option<&Path>, build: Build, progress: &Progress) -> Result<Prepared> {
    require_root()?;
    packages::ensure(progress)?;
    let prepared = prepare_processes(assets, build, progress)?;
    prepared.build_images(None)?;
    Ok(prepared)
}

/// Prepares the third-party binaries and those of this project, but no guests. Does not require root.
pub fn prepare_processes(assets: Option<&Path>, build: Build, progress: &Progress) -> Result<Prepared> {
    prepare_with(|| toolchain::ensure(assets, progress), build, progress)
}

/// Like [`prepare_processes`], and includes upstream's kubeadm providers, for tests that take over their clusters.
pub fn prepare_with_rivals(assets: Option<&Path>, progress: &Progress) -> Result<Prepared> {
    prepare_with(|| toolchain::ensure_with_rivals(assets, progress), Build::Debug, progress)
}

fn prepare_with(peers: impl FnOnce() -> Result<PathBuf> + Send, build: Build, progress: &Progress) -> Result<Prepared> {
    // Both builds have long single-threaded phases, so running them at the same time saves time.
    let toolchain = thread::scope(|scope| {
        let peers = scope.spawn(peers);
        build_products(build, progress)?;
        peers.join().map_err(|_| anyhow!("building the peers panicked"))?
    })?;
    let binaries = paths::target().join(build.folder());
    Ok(Prepared { toolchain, binaries, images: paths::cache().join("images") })
}

/// Creates a cluster and shows it. It replaces this process, so that the environment receives Ctrl-C directly.
pub fn demo(options: &Demo, progress: &Progress) -> Result<ExitCode> {
    let assets = options.peers.assets.as_deref();
    let is_root = packages::is_root();
    if matches!(options.guests, Some(Guests::Sandbox | Guests::Qemu)) {
        require_root()?;
    }
    let is_qemu = options.guests == Some(Guests::Qemu);
    ensure!(
        !is_qemu || matches!(options.boot, BootFormat::Ignition),
        "--boot: the node image reads Ignition only; omit the option, or use other --guests"
    );
    // All packages are installed now if a build tool is missing. Otherwise they are installed only when the kernel is
    // known to support sandbox guests.
    if is_root && BUILD_TOOLS.iter().any(|tool| packages::find(tool).is_none()) {
        packages::ensure(progress)?;
    }
    let prepared = prepare_processes(assets, Build::Debug, progress)?;
    let (mut guests, why) = choose(options.guests, is_root, || prepared.make_ready_for_sandboxes(progress))?;
    if let Some(why) = why {
        progress.line(format!("{why}: the machines are models in memory (--guests)."));
    }
    if is_qemu {
        packages::ensure(progress)?;
        if !prepared.has_kvm() && options.replicas.workers != Some(0) {
            progress.line("Without KVM, a control plane takes all of two cores, so only the workers run in QEMU.");
            prepared.probe().context("use a host with KVM, or --workers 0")?;
            guests = Guests::Sandbox;
        }
        prepared.build_images(None)?;
        qemu::prepare(&prepared, image::NODE_IMAGE, progress)?;
    }
    let mut e2e = prepared.e2e();
    e2e.args(["demo", "--guests", &name(guests), "--boot", &name(options.boot)]);
    e2e.args(is_qemu.then_some("--node-image"));
    add_replicas(&mut e2e, &options.replicas, is_qemu.then_some(1));
    if let Some(version) = &options.kubernetes_version {
        e2e.args(["--kubernetes-version", version]);
    }
    if options.keep {
        e2e.arg("--keep");
    }
    Err(e2e.exec()).context("cannot start the demo")
}

/// Selects the guests of a demo. If the user has not selected any and sandboxes are not available, it also returns the
/// reason. `sandbox` prepares sandbox guests; it is called only if they are selected or possible.
fn choose(
    wanted: Option<Guests>,
    is_root: bool,
    sandbox: impl FnOnce() -> Result<()>,
) -> Result<(Guests, Option<String>)> {
    match wanted {
        Some(guests @ (Guests::Memory | Guests::Qemu)) => Ok((guests, None)),
        Some(Guests::Sandbox) => sandbox().map(|()| (Guests::Sandbox, None)),
        None if !is_root => Ok((Guests::Memory, Some("Sandbox guests need root".to_owned()))),
        None => match sandbox() {
            Ok(()) => Ok((Guests::Sandbox, None)),
            Err(error) => {
                let reason = format!("{error:#}");
                let reason = reason.lines().next().unwrap_or_default().trim_end_matches(['.', ':']);
                Ok((Guests::Memory, Some(format!("Sandbox guests cannot run here: {reason}"))))
            }
        },
    }
}

/// Measures the creation and the cost of one cluster, with release builds. Replaces this process.
pub fn bench(options: &Bench, progress: &Progress) -> Result<ExitCode> {
    let prepared = prepare(options.peers.assets.as_deref(), Build::Release, progress)?;
    let mut e2e = prepared.e2e();
    e2e.arg("bench");
    add_replicas(&mut e2e, &options.replicas, None);
    Err(e2e.exec()).context("cannot start the measurement")
}

/// Measures a fleet on memory guests, optionally also with upstream's kubeadm providers. Replaces this process.
pub fn bench_fleet(fleet: &Fleet, progress: &Progress) -> Result<ExitCode> {
    let assets = fleet.peers.assets.as_deref();
    let peers = || {
        if fleet.options.runs().contains(&Managers::Upstream) {
            toolchain::ensure_with_rivals(assets, progress)
        } else {
            toolchain::ensure(assets, progress)
        }
    };
    let prepared = prepare_with(peers, Build::Release, progress)?;
    let mut e2e = prepared.e2e();
    e2e.arg("fleet").args(fleet.options.arguments());
    Err(e2e.exec()).context("cannot start the measurement")
}

/// Measures the creation of many machines. Replaces this process.
pub fn bench_dcs(dcs: &Dcs, progress: &Progress) -> Result<ExitCode> {
    let prepared = prepare_processes(dcs.peers.assets.as_deref(), Build::Release, progress)?;
    let mut e2e = prepared.e2e();
    // The API server limits the rate of new machines. Fewer garbage collections leave more CPU time for that.
    e2e.env("GOGC", "400").arg("dcs").args(dcs.options.arguments());
    Err(e2e.exec()).context("cannot start the measurement")
}

/// Passes the numbers of machines. Without `default`, those that the user has not set are the program's.
fn add_replicas(e2e: &mut Command, replicas: &Replicas, default: Option<u32>) {
    for (flag, count) in [("--control-plane", replicas.control_plane), ("--workers", replicas.workers)] {
        e2e.args(count.or(default).map(|count| format!("{flag}={count}")));
    }
}

fn build_products(build: Build, progress: &Progress) -> Result<()> {
    let stage = progress.stage(format!("cargo build ({})", build.folder()));
    let mut cargo = command::cargo();
    cargo.args(["build", "--locked", "--workspace"]);
    for binary in BINARIES {
        cargo.args(["--bin", binary]);
    }
    match build {
        // The examples enable the same features of dependencies as tests do, so the demo and the tests share one build.
        Build::Debug => cargo.arg("--examples"),
        Build::Release => cargo.arg("--release"),
    };
    command::run(&mut cargo, &stage)?;
    stage.done(format!("{} binaries", BINARIES.len()));
    Ok(())
}

/// Builds integration tests by name, from any crate, and returns their executables.
pub fn build_tests(names: &[&str], progress: &Progress) -> Result<Vec<PathBuf>> {
    let stage = progress.stage(format!("cargo test --no-run ({})", names.join(", ")));
    let mut cargo = command::cargo();
    // Building the whole workspace enables the same features of dependencies as all other builds do.
    cargo.args(["test", "--locked", "--workspace", "--no-run", "--message-format=json-render-diagnostics"]);
    for name in names {
        cargo.args(["--test", name]);
    }
    let printed = command::run_for_output(&mut cargo, &stage)?;
    let executables: Vec<PathBuf> = printed.lines().filter_map(|line| test_executable(line, names)).collect();
    if executables.len() < names.len() {
        bail!("`{}` has not told of {} executables", command::display(&cargo), names.len());
    }
    stage.done("");
    Ok(executables)
}

/// Returns the executable from a message of cargo, if it is about one of these tests. Cargo also reports libraries and
/// build scripts.
fn test_executable(line: &str, names: &[&str]) -> Option<PathBuf> {
    let message: serde_json::Value = serde_json::from_str(line).ok()?;
    let name = message["target"]["name"].as_str()?;
    names.contains(&name).then(|| message["executable"].as_str().map(PathBuf::from))?
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::panic)]
    use super::*;

    fn never() -> Result<()> {
        panic!("nothing is installed or built for guests that nobody wants")
    }

    fn fails() -> Result<()> {
        Err(anyhow!("apt-get ended with 100\nE: no network")).context("system packages")
    }

    #[test]
    fn what_was_chosen_is_done_or_fails() {
        assert!(matches!(choose(Some(Guests::Memory), true, never), Ok((Guests::Memory, None))));
        assert!(matches!(choose(Some(Guests::Sandbox), true, || Ok(())), Ok((Guests::Sandbox, None))));
        assert!(choose(Some(Guests::Sandbox), true, fails).is_err());
    }

    #[test]
    fn where_nobody_chose_memory_guests_stand_in_with_the_reason_in_a_line() {
        assert!(matches!(choose(None, true, || Ok(())), Ok((Guests::Sandbox, None))));
        let (guests, why) = choose(None, false, never).unwrap();
        assert!(guests == Guests::Memory);
        assert_eq!(why.as_deref(), Some("Sandbox guests need root"));
        let (guests, why) = choose(None, true, fails).unwrap();
        assert!(guests == Guests::Memory);
        assert_eq!(why.as_deref(), Some("Sandbox guests cannot run here: system packages: apt-get ended with 100"));
    }

    #[test]
    fn executables_of_tests_are_found_in_what_cargo_tells() {
        let told = |name: &str, executable: &str| {
            format!(r#"{{"reason":"compiler-artifact","target":{{"name":"{name}"}},"executable":{executable}}}"#)
        };
        let found = |line: &str| test_executable(line, &["conformance"]);
        assert_eq!(found(&told("conformance", "\"/deps/conformance-1\"")), Some(PathBuf::from("/deps/conformance-1")));
        assert_eq!(found(&told("conformance", "null")), None);
        assert_eq!(found(&told("serde", "null")), None);
        assert_eq!(found("not of cargo"), None);
    }
}
