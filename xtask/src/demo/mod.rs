//! `cargo xtask demo`: builds what the demo needs, and starts each of its stages as early as
//! possible.
//!
//! ```text
//! builds:  providers, Go programs for management │ programs of nodes, guest image │ plugin, add-on
//! demo:                                          │ management cluster             │ site, cluster
//! ```

mod estimate;
mod guests;
mod running;
mod sudo;

use std::{
    panic,
    process::{Command, ExitCode},
    thread,
};

use anyhow::{Context, Result, ensure};
use xtask::{
    fleet::name,
    milestone::Milestone,
    packages, paths,
    progress::Progress,
    root,
    run_folder::RunFolder,
    toolchain::{Build, Needs, Nodes, Selection, etcd},
};

use self::{estimate::Estimate, running::Running};
use crate::{
    BootFormat, Demo, Guests,
    environment::{self, BINARIES, Prepared},
    image, qemu,
};

/// The program that runs the demo.
const PROGRAM: &str = "basalt-demo";

/// Creates a cluster and shows it.
pub fn run(options: &Demo, progress: &Progress) -> Result<ExitCode> {
    let is_qemu = options.guests == Some(Guests::Qemu);
    ensure!(
        !is_qemu || matches!(options.boot, BootFormat::Ignition),
        "--boot: the node image reads Ignition only; omit the option, or use other --guests"
    );
    ensure!(
        !is_qemu || options.flavor.is_none(),
        "--flavor: QEMU guests always use the default template; omit the option"
    );
    let guests = guests::select(options, progress)?;
    let uses_sudo = guests != Guests::Memory && root::uses_sudo();
    let user_folder = uses_sudo
        .then(|| RunFolder::take(paths::run_dir("demo")))
        .transpose()?;
    let nodes = match guests {
        Guests::Memory => Nodes::None,
        Guests::Sandbox if options.flavor.is_none() && !options.keep => Nodes::Minimal,
        Guests::Sandbox | Guests::Qemu => Nodes::Complete,
    };
    let needs = Needs {
        nodes,
        upstream: false,
    };
    let mut programs = Selection::new(needs, Build::Debug, options.assets.assets.as_deref())?;
    programs.use_installed(progress)?;
    let has_providers = environment::binaries().join(PROGRAM).is_file();
    let cores = thread::available_parallelism().map_or(1, usize::from);
    let estimate = Estimate::new(has_providers, &programs.missing(), guests, cores);
    announce(guests, &estimate, progress);
    packages::ensure_build_tools(progress)?;

    let status = || {
        let remaining = estimate.remaining(&progress.finished(), progress.elapsed());
        format!(
            "about {} until the cluster is ready",
            estimate::in_minutes(remaining)
        )
    };
    let mut demo = progress.with_status(status, || {
        start(options, guests, &programs, user_folder.as_ref(), progress)
    })?;
    demo.report(Milestone::GuestImages);
    if options.keep && !demo.is_ending() {
        build_tools(guests, progress)?;
        demo.report(Milestone::Tools);
    }
    demo.wait()
}

/// Starts the demo when its management cluster can run, and returns when its machines can boot.
/// Only a demo that runs through sudo has a `user_folder`.
fn start(
    options: &Demo,
    guests: Guests,
    programs: &Selection,
    user_folder: Option<&RunFolder>,
    progress: &Progress,
) -> Result<Running> {
    let toolchain = thread::scope(|scope| {
        let toolchain = scope.spawn(|| programs.management().provide(progress));
        let binaries = [BINARIES, &[PROGRAM]].concat();
        environment::build_products("providers", &binaries, progress)?;
        if guests != Guests::Memory {
            environment::build_image_base(progress)?;
        }
        toolchain
            .join()
            .unwrap_or_else(|cause| panic::resume_unwind(cause))
    })?;
    let management = Prepared::new(toolchain, environment::binaries());
    let mut command = command(options, guests, &management, progress)?;
    if let Some(folder) = user_folder {
        sudo::prepare(folder, &management.tool("kubectl"), &mut command)?;
    }
    let demo = Running::start(command, progress)?;
    if guests != Guests::Memory {
        let nodes = Prepared::new(programs.provide(progress)?, environment::binaries());
        nodes.build_images(None, progress)?;
        if guests == Guests::Qemu {
            qemu::prepare(&nodes, image::NODE_IMAGE, progress)?;
        }
    }
    Ok(demo)
}

/// Builds what only the user of a running cluster needs. Memory guests have no data to back up.
fn build_tools(guests: Guests, progress: &Progress) -> Result<()> {
    environment::build_products("plugin", &["kubectl-basalt"], progress)?;
    if guests != Guests::Memory {
        packages::ensure_for_test("age", progress)?;
        environment::build_backup(progress)?;
        etcd::directory(etcd::PINNED, progress)?;
    }
    Ok(())
}

fn command(
    options: &Demo,
    mut guests: Guests,
    prepared: &Prepared,
    progress: &Progress,
) -> Result<Command> {
    let is_qemu = guests == Guests::Qemu;
    if is_qemu && !prepared.has_kvm() && options.replicas.workers != Some(0) {
        progress.line(
            "Without KVM, a control plane takes all of two cores, so only the workers run in QEMU.",
        );
        environment::prepare_host(progress)
            .context("sandbox guests cannot run; use a host with KVM, or --workers 0")?;
        guests = Guests::Sandbox;
    }
    let mut demo = match guests {
        Guests::Memory => prepared.command(PROGRAM, Command::new),
        Guests::Sandbox | Guests::Qemu => prepared.command(PROGRAM, root::command),
    };
    demo.args(["--guests", &name(guests), "--boot", &name(options.boot)]);
    demo.args(is_qemu.then_some("--node-image"));
    demo.args(options.keep.then_some("--keep"));
    if let Some(flavor) = options.flavor {
        demo.args(["--flavor", &name(flavor)]);
    }
    if let Some(version) = &options.kubernetes_version {
        demo.arg(format!("--kubernetes-version={version}"));
    }
    options.replicas.pass(&mut demo, is_qemu.then_some(1));
    Ok(demo)
}

/// Prints how long the demo takes, and what it changes on the host.
fn announce(guests: Guests, estimate: &Estimate, progress: &Progress) {
    let total = estimate::in_minutes(estimate.remaining(&[], progress.elapsed()));
    progress.line(format!("The cluster will be ready in about {total}."));
    if estimate.has_builds() {
        progress.line(format!(
            "That includes builds, which later runs reuse from {} and {}.",
            paths::target().display(),
            paths::cache().display()
        ));
    }
    if guests != Guests::Memory {
        progress
            .line("Namespaces, cgroups, mounts and loop devices are created and removed again.");
        progress.line("fs.inotify.max_user_instances is raised to 8192 until the next reboot.");
    }
}
