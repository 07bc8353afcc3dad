//! `cargo xtask demo`: creates a cluster and shows it.

mod builds;
mod rebuilt;
mod screen;
mod shell;

use std::{net::Ipv4Addr, pin::pin, time::Instant};

use anyhow::{Context, Result, anyhow, bail};
use clap::Args;
use kube::api::{Patch, PatchParams};
use serde_json::json;
use xtask::{milestone::Milestone, paths, progress::Progress};

use self::{builds::Builds, shell::Shell};
use crate::{
    backup,
    cluster::{BootFormat, Replicas, Shape, Source},
    environment::{Environment, Setup, SiteSetup},
    flavor::{self, Flavor},
    inputs::Inputs,
    inventory, kinds,
    management::add_ons,
    mirror::Mirror,
    network::{Guests, Network},
    qemu, site, steps, versions, vm_template,
};

/// Options of the demo.
#[derive(Args, Clone)]
pub struct Options {
    #[command(flatten)]
    replicas: Replicas,
    /// Boot configuration that the bootstrap provider writes
    #[arg(long, value_enum, default_value = "ignition")]
    pub boot: BootFormat,
    /// Flavor of the templates to use instead of the published manifests
    #[arg(long, value_enum)]
    pub flavor: Option<Flavor>,
    /// Kubernetes version of the cluster [default: the pinned version]
    #[arg(long)]
    pub kubernetes_version: Option<String>,
    /// Keep everything running until Ctrl-C
    #[arg(long)]
    pub keep: bool,
    /// Use the default template, and QEMU guests with the node image as workers. With
    /// `--guests qemu`, all machines are
    #[arg(long, required_if_eq("guests", "qemu"))]
    pub node_image: bool,
    /// Type of the machines
    #[arg(long, value_enum, default_value = "sandbox")]
    pub guests: Guests,
}

/// Creates a cluster, shows it, and stops everything, with `--keep` after Ctrl-C.
pub async fn run(inputs: &Inputs, options: &Options, progress: &Progress) -> Result<()> {
    let shape = shape(options)?;
    let mut builds = if inputs.is_archive() {
        Builds::finished()
    } else {
        Builds::from_standard_input()
    };
    let mut inventory = inventory::default(&inputs.binaries).await?;
    vm_template::add_share(&mut inventory);
    let balancers = match shape.source {
        _ if shape.has_virtual_address => Vec::new(),
        Source::Class => vec![shape.balancer()],
        _ => vec![format!("{},{}", shape.balancer(), spare_address(&shape))],
    };
    let site = site::Options {
        balancers,
        inventory: Some(inventory),
        real_time: false,
    };
    let setup = Setup {
        site: SiteSetup::Own(site),
        ..Setup::default()
    };
    let closed = builds.clone().closed();
    let mut interrupted = pin!(async {
        tokio::select! {
            () = ::process::wait_for_termination() => {}
            () = closed, if !inputs.is_archive() => {}
        }
    });
    let images = builds.wait_for(Milestone::GuestImages);
    let start = Environment::start_early("demo", shape.network, inputs, &setup, images, progress);
    let mut environment = tokio::select! {
        started = start => started?,
        () = &mut interrupted => bail!("interrupted"),
    };
    let shown = tokio::select! {
        shown = show(&mut environment, &shape, options, &mut builds, progress) => shown,
        () = &mut interrupted => Err(anyhow!("interrupted")),
    };
    if shown.is_ok() && options.keep {
        tokio::select! {
            () = interrupted => {}
            never = rebuilt::restart_after_builds(&mut environment, progress) => match never {},
        }
    }
    let result = shown.map(drop);
    let stage = progress.stage("stopping");
    let logs = environment.logs().to_path_buf();
    environment.stop().await;
    // The disks take gigabytes. After a failure, they may hold the logs that explain it.
    if result.is_ok() {
        paths::remove_directory(&paths::demo_disks())?;
    }
    stage.done(format!("logs: {}", logs.display()));
    result
}

/// Returns the address of the control plane's fourth pool entry.
fn spare_address(shape: &Shape) -> Ipv4Addr {
    shape.address(4)
}

/// Returns the cluster that the options describe.
fn shape(options: &Options) -> Result<Shape> {
    let pinned = versions::pinned()?;
    let version = options
        .kubernetes_version
        .clone()
        .unwrap_or_else(|| pinned.clone());
    if !version.starts_with(&pinned) {
        bail!(
            "--kubernetes-version {version}: the guest images contain {pinned}; only a suffix may \
             be added"
        );
    }
    let Replicas {
        control_plane,
        workers,
    } = options.replicas;
    if options.flavor.is_some() && (workers > 2 || control_plane > 3) {
        bail!(
            "--flavor: the pools of the demo have addresses for 3 control plane machines and 2 \
             workers"
        );
    }
    if options.flavor == Some(Flavor::Class) && options.boot != BootFormat::Ignition {
        bail!("--boot: the file of --flavor class uses Ignition; omit the option");
    }
    let network = Network::new(options.guests)?;
    let has_class = options.flavor == Some(Flavor::Class);
    Ok(Shape {
        control_plane,
        workers,
        boot: options.boot,
        source: if has_class {
            Source::Class
        } else {
            Source::Published
        },
        // Memory guests cannot run keepalived.
        has_virtual_address: has_class && options.guests != Guests::Memory,
        ..Shape::new("demo", version, network)
    })
}

/// What must live as long as the cluster does.
struct Services {
    _mirror: Option<Mirror>,
    _shell: Option<Shell>,
}

async fn show(
    environment: &mut Environment,
    shape: &Shape,
    options: &Options,
    builds: &mut Builds,
    progress: &Progress,
) -> Result<Services> {
    let started = Instant::now();
    let has_file = options.flavor == Some(Flavor::Class);
    let mut mirror = None;
    if options.node_image {
        let template =
            vm_template::import(environment, shape, "basalt-node", "bios", progress).await?;
        let mirror = mirror.insert(Mirror::start(shape.network).await?);
        let objects = qemu::render(environment, shape, mirror, &template).await?;
        steps::apply_as_user(environment, &objects).await?;
        steps::available_within(environment, shape, qemu::TIMEOUT, progress).await?;
    } else if let Some(flavor) = options.flavor {
        let objects = flavor::render(environment, shape, flavor, &[]).await?;
        steps::apply_as_user(environment, &objects).await?;
        steps::available(environment, shape, progress).await?;
    } else {
        steps::create(environment, shape, progress).await?;
    }
    let creation = started.elapsed();
    steps::nodes_ready(environment, shape, progress).await?;

    if options.keep {
        builds.wait_for(Milestone::Tools).await?;
        if shape.network.guests != Guests::Memory {
            let stage = progress.stage("backup add-on");
            backup::install(environment, progress).await?;
            if !has_file {
                add_spare_entry(environment, shape).await?;
            }
            stage.done("");
        }
        add_ons::issue_certificates(&environment.management).await?;
        add_ons::report_managers(&environment.management).await?;
    }
    screen::print_cluster(environment, shape, creation, progress).await?;
    let mut shell = None;
    if options.keep {
        let shell = shell.insert(Shell::create(environment, shape, has_file).await?);
        screen::print_commands(environment, shape, shell);
    } else {
        screen::print_next_steps(environment);
    }
    Ok(Services {
        _mirror: mirror,
        _shell: shell,
    })
}

/// Adds an entry to the pool of the control plane, because a restore boots a new machine before it
/// deletes the old ones.
async fn add_spare_entry(environment: &Environment, shape: &Shape) -> Result<()> {
    let pools = kinds::api(
        &environment.management.client,
        &shape.namespace,
        kinds::POOL,
    );
    let name = format!("{}-cp-pool", shape.name);
    let mut pool = pools.get(&name).await?;
    let entries = pool.data["spec"]["pool"]
        .as_array_mut()
        .context("the pool has no entries")?;
    let mut spare = entries.last().cloned().context("the pool is empty")?;
    let host = format!("{}-cp-spare", shape.name);
    spare["hostname"] = json!(host);
    spare["machineName"] = json!(host);
    spare["ip"] = json!(spare_address(shape));
    spare["additionNic"] = json!([]);
    entries.push(spare);
    let patch = Patch::Merge(json!({"spec": {"pool": entries}}));
    pools.patch(&name, &PatchParams::default(), &patch).await?;
    Ok(())
}
