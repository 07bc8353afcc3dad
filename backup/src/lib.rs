//! The add-on for backups. It takes snapshots of the etcd of workload clusters, stores them with
//! the objects of each cluster, and provides the data of a restore, which the control plane
//! provider leads.
//!
//! Only this process has the keys and the credentials of the store. Nodes get neither.

mod controllers;
mod data;
mod export;
mod import;
mod local;
pub mod manifests;
pub mod metrics;
mod objects;
mod problem;
mod programs;
mod schedule;
mod store;
pub mod transfer;
mod workload;

use std::{
    io::{self, Write},
    path::PathBuf,
    sync::Arc,
};

use anyhow::Context;
use clap::{Parser, Subcommand};
use manager::{Manager, ProviderIdentity, cli::ManagerArgs};
use rustix::fs::Mode;

pub use self::{
    controllers::{Volume, register},
    data::interface,
    local::{Live, Local},
    objects::{Objects, collect_cluster, text},
    problem::{Problem, Reason, Result},
    store::{Backend, Credentials, Database, Key, Latest, Store},
    workload::compare_nodes,
};

/// The names of all effects, one on each line.
pub const EFFECTS: &str = include_str!("../effects.txt");

/// Cluster API add-on for verified backups of etcd and of a cluster's objects
#[derive(Parser)]
#[command(name = "basalt-backup", version)]
pub struct Args {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    manager: ManagerArgs,
    /// Directory for the database that is being verified or restored. It needs three times the size
    /// of the largest database, and the size of each one that is being restored. It has plain data
    #[arg(
        long,
        env = "SCRATCH_DIR",
        default_value = "/scratch",
        value_name = "DIR"
    )]
    scratch_dir: PathBuf,
    /// Directory to which `spec.folder` of an `EtcdBackup` is relative. It must exist
    #[arg(long, env = "STORE_DIR", default_value = "/store", value_name = "DIR")]
    store_dir: PathBuf,
    /// Let the group change new files in that directory, so that another user can continue the
    /// backups
    #[arg(long, env = "STORE_GROUP_WRITABLE")]
    store_group_writable: bool,
    /// Directory with `etcd` and `etcdutl` in a directory for each minor release, such as `3.6`
    #[arg(long, env = "ETCD_DIR", default_value = "/etcd", value_name = "DIR")]
    etcd_dir: PathBuf,
}

#[derive(Subcommand)]
enum Command {
    /// Write the objects of clusters from the store to a directory, for `import`
    ///
    /// Use it after the management cluster was lost, and make sure that the old one stays off. The
    /// command needs only the store and the key. It compares the Machines of each cluster with its
    /// Nodes, so the cluster must answer. Without names of clusters, it lists those in the store.
    #[command(
        after_help = "Example:\n  basalt-backup export --s3-endpoint s3.example.com --s3-bucket \
                      backups --key backup.key --to objects default/prod\n  basalt-backup \
                      import objects"
    )]
    Export(Box<export::Options>),
    /// Create exported objects in a management cluster, and resume their Clusters
    ///
    /// Use it in place of `clusterctl move --from-directory`. That command forgets who manages each
    /// field, so a setting that you later remove from a Cluster with a class stays in force.
    Import(import::Options),
    /// Print a new backup key, as age-keygen does
    Keygen,
}

/// Names by which the add-on identifies itself.
pub const IDENTITY: ProviderIdentity = ProviderIdentity {
    name: "basalt-backup",
    provider: "addon-backup",
    version: env!("CARGO_PKG_VERSION"),
    lease: "backup-leader-election-basalt",
    field_manager: "basalt-backup",
};

/// Runs a command, or the controllers until SIGTERM or SIGINT.
pub async fn run(args: Args) -> anyhow::Result<()> {
    if let Some(command) = &args.command {
        // Only the first call can succeed, and another provider would serve as well.
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let ManagerArgs {
            namespace,
            kubeconfig,
            ..
        } = &args.manager;
        return match command {
            Command::Export(options) => export::run(options, namespace.as_deref()).await,
            Command::Import(options) => import::run(options, kubeconfig.as_deref()).await,
            Command::Keygen => Ok(io::stdout().write_all(Key::generate().to_file().as_bytes())?),
        };
    }
    if args.store_group_writable {
        rustix::process::umask(Mode::WOTH);
    }
    let programs = programs::Programs::new(&args.scratch_dir, args.etcd_dir);
    let programs = programs
        .with_context(|| format!("cannot use --scratch-dir {}", args.scratch_dir.display()))?;
    // Opening the volume blocks its thread while an NFS server hangs, so it is not repeated.
    let volume = Backend::folder(&args.store_dir, ".").ok();
    let open = move |folder: &str| match &volume {
        Some(volume) => volume.with_folder(folder),
        None => Backend::folder(&args.store_dir, folder),
    };
    let mut manager = Manager::new(args.manager, IDENTITY).await?;
    register(&mut manager, Arc::new(programs), Box::new(open));
    Ok(manager.run().await?)
}
