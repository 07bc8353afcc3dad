//! Prepares what the demo and the upper test tiers need: system packages, third-party binaries,
//! this project's binaries and guest images.

use std::{
    path::{Path, PathBuf},
    process::Command,
    sync::{Mutex, MutexGuard, PoisonError},
    thread,
};

use anyhow::{Context, Result, anyhow, ensure};
use xtask::{
    command, host, packages, paths,
    progress::Progress,
    proxy, root,
    toolchain::{Build, MINIMUM_GO, Needs, Selection, runc},
};

/// Binaries of this project that every environment runs.
pub const BINARIES: &[&str] = &[
    "basalt-bootstrap-kubeadm",
    "basalt-controlplane-kubeadm",
    "basalt-dcs-adapter",
    "basalt-dcs-controller",
    "basalt-dcs-simulator",
];

/// Directories with everything that an environment runs.
pub struct Prepared {
    toolchain: PathBuf,
    binaries: PathBuf,
    /// The guest image of this run. Another run, such as a demo, can make another one the default.
    image: Mutex<Option<PathBuf>>,
}

impl Prepared {
    /// Returns the directories for these Go programs and these binaries of the project.
    pub fn new(toolchain: PathBuf, binaries: PathBuf) -> Self {
        Self {
            toolchain,
            binaries,
            image: Mutex::default(),
        }
    }

    fn simulator(&self) -> Command {
        root::command(self.binaries.join("basalt-dcs-simulator"))
    }

    /// Returns whether QEMU guests can use KVM.
    pub fn has_kvm(&self) -> bool {
        command::output(self.simulator().args(["probe", "--kvm"])).is_ok()
    }

    /// Runs the simulator to build the guest images.
    pub fn build_images(&self, other_kubernetes: Option<&Path>, progress: &Progress) -> Result<()> {
        let runc = runc::for_sandboxes(progress)?;
        let stage = progress.stage("guest image");
        let mut build = self.simulator();
        build
            .args(["image", "build", "--toolchain-bin"])
            .arg(&self.toolchain)
            .arg("--runc")
            .arg(runc)
            .arg("--cache")
            .arg(images());
        if let Some(dir) = other_kubernetes {
            build.arg("--other-kubernetes").arg(dir);
        }
        let printed = command::run_for_output(&mut build, &stage)?;
        let image = printed
            .lines()
            .last()
            .context("the simulator named no guest image")?;
        *self.image() = Some(image.into());
        stage.done("");
        Ok(())
    }

    /// Returns a command that adds a container image to the registry of the guests. The caller adds
    /// its content.
    pub fn add_image(&self, name: &str) -> Command {
        let mut add = self.simulator();
        add.args(["image", "add", name, "--cache"])
            .arg(self.images());
        add
    }

    /// Returns a command that serves the container images of the guests, and prints its URL.
    pub fn registry(&self) -> Command {
        let mut serve = self.simulator();
        serve.args(["image", "serve", "--cache"]).arg(self.images());
        serve
    }

    /// Returns the directory of the guest image that this run has built, or else their cache.
    pub fn images(&self) -> PathBuf {
        self.image().clone().unwrap_or_else(images)
    }

    fn image(&self) -> MutexGuard<'_, Option<PathBuf>> {
        self.image.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the path of a third-party binary.
    pub fn tool(&self, name: &str) -> PathBuf {
        self.toolchain.join(name)
    }

    /// Returns a command for the program that runs scenarios and benchmarks.
    pub fn e2e(&self) -> Command {
        self.command("e2e", root::command)
    }

    /// Returns a command for a program that takes these directories as arguments.
    /// `launch` decides as which user it runs.
    pub fn command(&self, program: &str, launch: fn(PathBuf) -> Command) -> Command {
        let mut command = launch(self.binaries.join(program));
        proxy::hide(&mut command);
        command.arg("--toolchain").arg(&self.toolchain);
        command.arg("--binaries").arg(&self.binaries);
        command.arg("--images").arg(self.images());
        command
    }
}

/// Builds the binaries of this project and of third parties. `sandboxes` also builds the base of
/// the guest image, which requires root.
pub fn prepare(
    assets: Option<&Path>,
    needs: Needs,
    sandboxes: bool,
    progress: &Progress,
) -> Result<Prepared> {
    if sandboxes {
        prepare_host(progress)
    } else {
        packages::ensure_build_tools(progress)
    }?;
    let programs = Selection::new(needs, Build::Debug, assets)?;
    ensure!(
        programs.missing().is_empty() || packages::find("go").is_some(),
        "go is not installed; install Go {MINIMUM_GO} or later"
    );
    // All three have long phases that use one core or none, so running them at the same time saves
    // time.
    let toolchain = thread::scope(|scope| {
        let toolchain = scope.spawn(|| programs.provide(progress));
        let all = [BINARIES, &["e2e", "kubectl-basalt"]].concat();
        build_products("providers", &all, progress)?;
        if sandboxes {
            build_image_base(progress)?;
        }
        toolchain
            .join()
            .map_err(|_| anyhow!("the build of the Go programs panicked"))?
    })?;
    Ok(Prepared::new(toolchain, binaries()))
}

/// Runs the simulator to build the Debian system of the guest image, which needs no Go program.
pub fn build_image_base(progress: &Progress) -> Result<()> {
    let stage = progress.stage("base of the guest image");
    let mut base = root::command(binaries().join("basalt-dcs-simulator"));
    command::run(
        base.args(["image", "base", "--cache"]).arg(images()),
        &stage,
    )?;
    stage.done("");
    Ok(())
}

/// Installs the packages and loads the kernel modules of sandbox guests. Fails with the reasons if
/// they cannot run.
pub fn prepare_host(progress: &Progress) -> Result<()> {
    packages::ensure(progress)?;
    let modules = host::missing_modules();
    if !modules.is_empty() {
        progress.line(format!("Loading kernel modules: {}", modules.join(", ")));
    }
    let prepared = root::command(&*paths::THIS_PROGRAM)
        .arg("prepare-host")
        .output()
        .context("cannot start the check of the host")?;
    let problem = String::from_utf8_lossy(&prepared.stderr);
    ensure!(
        prepared.status.success(),
        "{}",
        problem.trim().trim_start_matches("error: ")
    );
    Ok(())
}

/// Returns why sandbox guests cannot run on this host, even with the packages that may be
/// installed.
pub fn sandbox_problem() -> Option<String> {
    let mut problems = host::problems(packages::can_install());
    let missing = packages::missing();
    if problems.is_empty() && !missing.is_empty() && !packages::can_install() {
        problems.push(format!("they need the packages {}", missing.join(", ")));
    }
    (!problems.is_empty()).then(|| problems.join("; "))
}

/// Returns the directory with the debug builds of this project.
pub fn binaries() -> PathBuf {
    paths::target().join("debug")
}

fn images() -> PathBuf {
    paths::cache_of_root().join("images")
}

/// Builds the add-on for backups, whose dependencies few commands need.
pub fn build_backup(progress: &Progress) -> Result<()> {
    build_products("backup", &["basalt-backup"], progress)
}

/// Builds binaries of this project. `title` names them in the progress.
pub fn build_products(title: &str, binaries: &[&str], progress: &Progress) -> Result<()> {
    let stage = progress.stage(format!("cargo build ({title})"));
    // With the same priority as Go, each build uses the cores while the other links or downloads.
    let mut cargo = command::background_cargo();
    cargo.args(["build", "--locked", "--workspace"]);
    for binary in binaries {
        cargo.args(["--bin", binary]);
    }
    // Any example enables the same features of dependencies as tests do, so the demo and the tests
    // share one build.
    cargo.args(["--example", "proto-check"]);
    command::run(&mut cargo, &stage)?;
    stage.done("");
    Ok(())
}
