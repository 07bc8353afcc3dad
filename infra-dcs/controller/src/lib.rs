//! Cluster API infrastructure provider for Huawei DCS.
//!
//! This crate has the controllers. It calls the sites through the machine service of
//! the adapter, and is independent of the API of DCS.
//!
//! Each module uses only those before it: [`records`], [`site`],
//! [`guest`], [`caches`], [`controllers`], [`webhooks`], [`metrics`], [`takeover`].

pub mod caches;
pub mod controllers;
pub mod guest;
pub mod metrics;
pub mod records;
pub mod site;
pub mod takeover;
pub mod webhooks;

use std::{path::PathBuf, sync::Arc, time::Duration};

use clap::{Parser, Subcommand};
pub use dcs_api::{self as api, addressing};
use manager::{Manager, ObjectKey, ProviderIdentity, cli::ManagerArgs};

use crate::{
    caches::Caches,
    controllers::{
        Defaults, add_ons,
        cluster::{self, ClusterReconciler},
        disks::{self, DiskReconciler},
        identity,
        machine::{self, MachineReconciler},
        management::ManagementCluster,
        pool::{self, PoolReconciler},
        pool_changes::PoolChanges,
        quota::{self, Quota},
        remediation::{self, RemediationReconciler},
        secrets::{self, ProtectedSecrets, SecretReconciler},
        template::{self, TemplateReconciler},
        volumes::{self, VolumeReconciler},
    },
    site::Sites,
    takeover::TakeoverError,
};

/// Cluster API infrastructure provider for Huawei DCS. Runs Kubernetes nodes as virtual machines.
#[derive(Parser)]
#[command(name = "basalt-dcs-controller", version)]
pub struct Args {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    manager: ManagerArgs,
    /// Path of the Unix socket on which the adapter listens
    #[arg(
        long,
        env = "ADAPTER_SOCKET",
        default_value = "/run/basalt/machine.sock",
        value_name = "PATH"
    )]
    adapter_socket: PathBuf,
    /// Maximum number of machines to reconcile concurrently. Machines of one site use at most half
    /// of it
    #[arg(long, env = "DCSMACHINE_CONCURRENCY", default_value_t = 20)]
    dcsmachine_concurrency: usize,
    /// Maximum number of clusters to reconcile concurrently. It also applies to pools and machine
    /// templates
    #[arg(long, env = "DCSCLUSTER_CONCURRENCY", default_value_t = 10)]
    dcscluster_concurrency: usize,
    /// Time to wait for the guest of a deleted machine to shut down before its VM is powered off
    #[arg(long, env = "VM_STOP_TIMEOUT", default_value = "5m")]
    #[arg(value_parser = manager::cli::duration, value_name = "DURATION")]
    vm_stop_timeout: Duration,
    /// Container image with keepalived and curl for new clusters whose load balancer has the type
    /// internal and no image
    #[arg(long, env = "LOAD_BALANCER_IMAGE", value_parser = image_name, value_name = "IMAGE")]
    load_balancer_image: Option<String>,
    /// Container image of the node plugin, which the provider installs in clusters with volumes
    #[arg(long, env = "VOLUME_PLUGIN_IMAGE", value_parser = image_name, value_name = "IMAGE")]
    volume_plugin_image: Option<String>,
}

/// Accepts the characters that `image` of a load balancer may have.
fn image_name(text: &str) -> Result<String, &'static str> {
    let is_valid = text
        .chars()
        .all(|character| character.is_ascii_alphanumeric() || "._:/@-".contains(character));
    is_valid
        .then(|| text.to_owned())
        .ok_or("must be the name of an image, such as registry.example.com/keepalived:2")
}

/// Commands that do not run the controllers.
#[derive(Subcommand)]
enum Command {
    /// Print how this provider will take over the clusters of the published DCS provider
    ///
    /// The command only reads objects of the management cluster, and does not call a site. It
    /// prints what the controllers will do with each cluster, pool and machine after they start.
    /// Lines that begin with an exclamation mark need a decision; the exit code is 1 if there are
    /// any.
    Takeover,
}

/// Names of all effects of this provider, for crash tests.
pub fn effects() -> impl Iterator<Item = &'static str> {
    let effects = machine::EFFECTS
        .iter()
        .chain(cluster::EFFECTS)
        .chain(pool::EFFECTS);
    let effects = effects.chain(identity::EFFECTS).chain(quota::EFFECTS);
    effects
        .chain(disks::EFFECTS)
        .chain(template::EFFECTS)
        .chain(secrets::EFFECTS)
        .chain(remediation::EFFECTS)
        .chain(volumes::EFFECTS)
        .chain(add_ons::EFFECTS)
        .copied()
}

/// Identity of this provider's process.
pub const IDENTITY: ProviderIdentity = ProviderIdentity {
    name: "basalt-dcs-controller",
    provider: "infrastructure-dcs",
    version: env!("CARGO_PKG_VERSION"),
    lease: "controller-leader-election-capdcs",
    field_manager: "basalt-dcs-controller",
};

/// Maximum number of objects that are reconciled at the same time.
#[derive(Clone, Copy, Debug)]
pub struct Concurrency {
    /// Machines.
    pub machines: usize,
    /// Clusters; the same number applies to pools and templates.
    pub clusters: usize,
}

/// Runs the provider until it receives a termination signal, or another command.
pub async fn run(args: Args) -> Result<(), TakeoverError> {
    let mut manager = Manager::new(args.manager, IDENTITY).await?;
    if let Some(Command::Takeover) = args.command {
        return takeover::run(manager).await;
    }
    let concurrency = Concurrency {
        machines: args.dcsmachine_concurrency,
        clusters: args.dcscluster_concurrency,
    };
    let sites = Sites::at_socket(args.adapter_socket);
    let load_balancer_image = args.load_balancer_image.filter(|image| !image.is_empty());
    register(
        &mut manager,
        &sites,
        concurrency,
        &Defaults {
            stop_timeout: args.vm_stop_timeout,
            load_balancer_image,
            volume_plugin_image: args.volume_plugin_image.filter(|image| !image.is_empty()),
        },
    );
    manager.metrics().include_sidecar(move || {
        let sites = sites.clone();
        Box::pin(async move { sites.adapter_metrics().await })
    });
    Ok(manager.run().await?)
}

/// Adds the controllers and webhooks of this provider to a manager.
pub fn register(
    manager: &mut Manager,
    sites: &Sites,
    concurrency: Concurrency,
    defaults: &Defaults,
) {
    let caches = Caches::new(manager);
    let sites = &sites.with_identities(&caches.identities);
    let management = Arc::new(ManagementCluster::new(manager.client()));
    let pool_changes = PoolChanges::new(&caches.pools);
    let quota = Quota::new(&caches);

    let reconciler = MachineReconciler::new(
        manager,
        &caches,
        sites,
        &management,
        &pool_changes,
        &quota,
        defaults.clone(),
    );
    let machines = machine::register(manager, &caches, reconciler, concurrency.machines);
    let reconciler = RemediationReconciler::new(manager, &caches, defaults.stop_timeout);
    remediation::register(manager, &caches, reconciler, concurrency.clusters);
    let reconciler = TemplateReconciler::new(manager, &caches, sites);
    template::register(manager, &caches, reconciler, concurrency.clusters);
    let protected = ProtectedSecrets::new(manager, &caches);
    let reconciler = SecretReconciler::new(manager, &caches, &protected);
    let secret_checks = secrets::register(manager, &caches, reconciler, concurrency.clusters);
    let reconciler = ClusterReconciler::new(
        manager,
        &caches,
        sites,
        &management,
        protected,
        secret_checks,
    );
    let statuses = cluster::register(manager, &caches, reconciler, concurrency.clusters);

    let image = defaults.volume_plugin_image.clone();
    let reconciler = VolumeReconciler::new(
        manager,
        &caches,
        sites,
        &management,
        &quota,
        image,
        statuses,
    );
    volumes::register(manager, &caches, reconciler, concurrency.clusters);
    add_ons::register(manager, &caches, concurrency.clusters);
    identity::register(manager, &caches.identities);
    quota::register(manager, &caches);
    let disks = DiskReconciler::new(manager, &caches, sites, &management, &pool_changes, &quota);
    let reconciler = PoolReconciler::new(manager, &caches, disks, pool_changes);
    let pools = pool::register(manager, &caches, reconciler, concurrency.clusters);

    manager.webhooks(webhooks::routes(
        &caches,
        defaults.load_balancer_image.is_some(),
    ));
    metrics::register(manager, &caches);
    sites.on_task_end(move |task| {
        caches
            .machines_of_task(task)
            .iter()
            .for_each(|machine| machines.enqueue(ObjectKey::of(&**machine)));
        caches
            .pools_of_task(task)
            .iter()
            .for_each(|pool| pools.enqueue(ObjectKey::of(&**pool)));
    });
}
