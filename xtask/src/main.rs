//! `cargo xtask`: commands for development, tests and the demo.

mod add_ons;
mod bench;
mod bundle;
mod clean;
mod demo;
mod doctor;
mod environment;
mod generate;
mod image;
mod qemu;
mod release;
mod shipped;
mod test;
mod test_images;
mod version;

use std::{
    path::PathBuf,
    process::{Command, ExitCode},
    sync::LazyLock,
};

use anyhow::Result;
use clap::{Args, Parser, Subcommand, ValueEnum};
use xtask::{dcs_bench, fleet, host, packages, paths, progress::Progress, toolchain};

/// Build, run and test Basalt.
///
/// `demo` creates a Kubernetes cluster on a simulated DCS site on this machine. `test --quick` runs
/// the tests to run before each commit.
#[derive(Parser)]
#[command(name = "cargo xtask", version, disable_help_subcommand = true)]
struct Cli {
    #[command(subcommand)]
    command: Task,
    /// Install no system packages. What needs a missing one fails, is skipped, or uses memory
    /// guests
    #[arg(long, global = true)]
    no_install: bool,
}

#[derive(Subcommand)]
enum Task {
    /// Create a Kubernetes cluster on a simulated DCS site and show its creation
    Demo(Demo),
    /// Run the tests. The last line is `N passed, N failed, N skipped`
    Test(test::Options),
    /// Measure the time, memory and requests of one cluster, or of a fleet, with release builds
    Bench(Bench),
    /// Generate CRDs, RBAC roles and references from the Rust types, apply the versions in
    /// versions.txt, and check the compatibility of the gRPC protocol
    Gen {
        /// Write no files, and fail if a generated file is out of date
        #[arg(long)]
        check: bool,
    },
    /// Show the version of each component, and fail if one has changed since its release
    Version {
        #[command(subcommand)]
        action: Option<version::Action>,
    },
    /// Build images, manifests and a clusterctl repository of the providers
    Release(release::Options),
    /// Build the immutable image of nodes, as qcow2 and as OVF for DCS
    Image(Box<image::Options>),
    /// Build one archive with everything that `basalt-install` needs at a site
    Bundle(bundle::Options),
    /// Build the pinned versions of Kubernetes, etcd, core Cluster API, containerd and CoreDNS into
    /// the cache
    Toolchain(Assets),
    /// Check the programs and the kernel of this machine, and print the command that installs
    /// missing packages
    Doctor {
        /// Install the missing system packages. Requires root on Debian or Ubuntu
        #[arg(long)]
        fix: bool,
    },
    /// Remove processes, mounts, network namespaces and cgroups that a killed run left behind
    Clean {
        /// Remove those of a run with real nodes, through sudo
        #[arg(long)]
        sudo: bool,
    },
    /// Root's step of `demo`: load kernel modules, and check that sandbox guests can run
    #[command(hide = true)]
    PrepareHost,
    /// Root's step of `image`: build the disk that is requested in a directory
    #[command(hide = true)]
    ImageDisk { exchange: PathBuf },
}

/// Source of the third-party binaries.
#[derive(Args, Clone)]
struct Assets {
    /// Directory with `kube-apiserver`, and any other Go programs such as `etcd` and `kubectl`, to
    /// use instead of building them
    #[arg(long, env = toolchain::USER_ASSETS, value_name = "DIR")]
    assets: Option<PathBuf>,
}

/// Format of a machine's bootstrap data.
#[derive(Clone, Copy, ValueEnum)]
enum BootFormat {
    Ignition,
    CloudConfig,
}

/// A flavor of the templates.
#[derive(Clone, Copy, ValueEnum)]
enum Flavor {
    /// Disks are deleted with their machine
    Default,
    /// The next machine gets the disks of a pool entry. It needs 3 control plane machines
    PersistentDisks,
    /// The cluster is made from the ClusterClass `dcs`
    Topology,
    /// No template, but examples/basic.yaml with the class `basalt-v1`, as in the tutorial
    Class,
}

/// Implementation of the machines on the simulated site.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Guests {
    /// Linux sandboxes that run the real Kubernetes components. They require root
    Sandbox,
    /// Models in the simulator's memory. They need no privileges and start within seconds
    Memory,
    /// Virtual machines that boot the node image, for a cluster from the default template. They
    /// require root. Without KVM, a worker takes ten minutes, and the control plane is a sandbox
    /// unless there are no workers
    Qemu,
}

/// Number of machines of a cluster.
#[derive(Args)]
struct Replicas {
    /// Number of control plane machines. Must be odd [default: 3, and 1 with QEMU]
    #[arg(long, value_parser = odd)]
    control_plane: Option<u32>,
    /// Number of worker machines [default: 2, and 1 with QEMU]
    #[arg(long)]
    workers: Option<u32>,
}

impl Replicas {
    /// Passes the numbers of machines. Without `default`, those that the user has not set are the
    /// program's.
    fn pass(&self, e2e: &mut Command, default: Option<u32>) {
        for (flag, count) in [
            ("--control-plane", self.control_plane),
            ("--workers", self.workers),
        ] {
            e2e.args(count.or(default).map(|count| format!("{flag}={count}")));
        }
    }
}

#[derive(Args)]
struct Demo {
    #[command(flatten)]
    replicas: Replicas,
    /// Format of the bootstrap data
    #[arg(long, value_enum, default_value = "ignition")]
    boot: BootFormat,
    /// Create the cluster from this flavor of the templates [default: the manifests of the
    /// published DCS provider]
    #[arg(long, value_enum)]
    flavor: Option<Flavor>,
    /// Implementation of the machines [default: sandbox as root or with --sudo, if this machine
    /// supports it; otherwise memory]
    #[arg(long, value_enum)]
    guests: Option<Guests>,
    /// Use real nodes if this machine supports them. Builds run as you, and only the steps that
    /// need root run through sudo. `--guests sandbox` and `--guests qemu` use sudo too
    #[arg(long)]
    sudo: bool,
    /// Kubernetes version of the cluster. It can have a vendor suffix, such as v1.36.3-1 [default:
    /// the pinned version]
    #[arg(long)]
    kubernetes_version: Option<String>,
    /// Keep the cluster running until Ctrl-C, with the add-on for backups, and print the command
    /// for a shell in which kubectl works
    #[arg(long)]
    keep: bool,
    #[command(flatten)]
    assets: Assets,
}

#[derive(Args)]
#[command(args_conflicts_with_subcommands = true)]
struct Bench {
    #[command(flatten)]
    replicas: Replicas,
    #[command(flatten)]
    assets: Assets,
    #[command(subcommand)]
    of: Option<BenchOf>,
}

#[derive(Subcommand)]
enum BenchOf {
    /// Measure many clusters with memory guests, from creation to deletion. Does not require root
    Fleet(Fleet),
    /// Measure the creation of many machines at one or more sites with memory guests. Does not
    /// require root
    Dcs(Dcs),
    /// Measure the snapshot and the restore of a database of 1 GiB on real nodes, beside `etcdctl`
    /// and `gzip`
    Backup(Assets),
}

#[derive(Args)]
struct Fleet {
    #[command(flatten)]
    options: fleet::Options,
    #[command(flatten)]
    assets: Assets,
}

#[derive(Args)]
struct Dcs {
    #[command(flatten)]
    options: dcs_bench::Options,
    #[command(flatten)]
    assets: Assets,
}

fn odd(text: &str) -> Result<u32, String> {
    match text.parse() {
        Ok(number) if number % 2 == 1 => Ok(number),
        _ => Err("must be an odd number: etcd needs a majority".to_owned()),
    }
}

fn main() -> ExitCode {
    LazyLock::force(&paths::THIS_PROGRAM);
    let cli = Cli::parse();
    if cli.no_install {
        packages::forbid_installation();
    }
    match run(cli.command) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(task: Task) -> Result<ExitCode> {
    let progress = Progress::default();
    match task {
        Task::Demo(demo) => demo::run(&demo, &progress),
        Task::Bench(Bench {
            of: Some(BenchOf::Fleet(fleet)),
            ..
        }) => bench::fleet(&fleet, &progress),
        Task::Bench(Bench {
            of: Some(BenchOf::Dcs(dcs)),
            ..
        }) => bench::dcs(&dcs, &progress),
        Task::Bench(Bench {
            of: Some(BenchOf::Backup(assets)),
            ..
        }) => bench::backup(&assets, &progress),
        Task::Bench(options) => bench::cluster(&options, &progress),
        Task::Test(options) => test::run(&options, progress),
        Task::Gen { check } => generate::run(check, &progress).map(|()| ExitCode::SUCCESS),
        Task::Version { action } => version::run(action.as_ref()).map(|()| ExitCode::SUCCESS),
        Task::Release(options) => release::run(&options, &progress).map(|()| ExitCode::SUCCESS),
        Task::Bundle(options) => bundle::run(&options, &progress).map(|()| ExitCode::SUCCESS),
        Task::Image(options) => image::run(&options, &progress).map(|()| ExitCode::SUCCESS),
        Task::Toolchain(Assets { assets }) => {
            let programs = toolchain::Selection::new(
                toolchain::Needs::NODES,
                toolchain::Build::Debug,
                assets.as_deref(),
            )?;
            println!("{}", programs.provide(&progress)?.display());
            Ok(ExitCode::SUCCESS)
        }
        Task::Doctor { fix } => doctor::run(fix, &progress),
        Task::Clean { sudo } => clean::run(sudo, &progress).map(|()| ExitCode::SUCCESS),
        Task::PrepareHost => host::prepare().map(|()| ExitCode::SUCCESS),
        Task::ImageDisk { exchange } => {
            image::disk::build_as_root(&exchange, &progress).map(|()| ExitCode::SUCCESS)
        }
    }
}
