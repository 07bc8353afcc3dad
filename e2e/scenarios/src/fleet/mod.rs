//! `cargo xtask bench fleet`: measures many clusters with memory guests, optionally also with
//! upstream's kubeadm providers.
//!
//! A run creates all clusters, eight at a time, and measures them while they are idle. Then it
//! upgrades them to the next patch release, adds a worker, replaces a machine of every tenth
//! cluster, removes the worker, disconnects another there, and deletes everything. Only the machines
//! are simulated. Upstream's managers come from the same Go module as core and run with their own
//! manifests and default flags, except for the feature gates that the class needs.
//!
//! The clusters are those of `examples/basic.yaml`, with the class `basalt-v1`, so the dry runs of
//! core load the webhooks. A load balancer of the site serves their endpoints, because a network has
//! only 255 VRRP router IDs. The simulated site has enough capacity, and its tasks take a fiftieth
//! of their usual time.
//!
//! CPU time and memory come from `/proc`, requests of the managers from the audit log, and all
//! others from the API server's metrics. Managers run without leader election, whose lease each
//! would renew every two seconds. The measurement watches Clusters and Machines itself; its CPU
//! time is reported as `fleet bench`. Results and plots are written to `target/bench`, and logs to
//! `target/e2e/fleet-*`.

mod actions;
mod api_server;
mod plan;
mod plot;
mod record;
mod report;
mod run;
mod state;
mod statistics;

use std::{fs, path::PathBuf};

use anyhow::{Context, Result, bail};
use environment::{
    Environment, Inputs, Setup, SiteSetup, inventory,
    network::{Guests, Network},
    site, versions,
};
use rustix::process::{Resource, getrlimit};
use xtask::{
    fleet::{Managers, Options, name},
    paths,
    progress::Progress,
};

use plan::Plan;
use record::{Pair, Run};

pub use self::statistics::Spread;

/// Runs the benchmark and prints the results.
pub async fn run(inputs: &Inputs, options: &Options, progress: &Progress) -> Result<()> {
    let mut pairs = Vec::new();
    for number in 1..=options.runs {
        let mut runs = Vec::new();
        for managers in options.measured() {
            progress.line(format!(
                "Run {number}: {} clusters of {}, {} kubeadm providers",
                options.clusters,
                name(options.shape),
                name(managers)
            ));
            let file = file(options, managers, number)?;
            runs.push(run_once(inputs, options, managers, file, progress).await?);
        }
        if let Ok([basalt, upstream]) = <[Run; 2]>::try_from(runs) {
            pairs.push(Pair { basalt, upstream });
        }
    }
    println!("\n{}", report::compare(&pairs));
    Ok(())
}

/// Runs the benchmark in a new environment. Results are printed and saved even if it fails.
async fn run_once(
    inputs: &Inputs,
    options: &Options,
    managers: Managers,
    file: PathBuf,
    progress: &Progress,
) -> Result<Run> {
    let network = Network::new(Guests::Memory)?;
    let plan = Plan::new(
        options.clusters,
        options.shape,
        &versions::pinned()?,
        network,
    )?;
    let limit = getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX);
    if limit < plan.open_files() {
        bail!(
            "the simulator needs up to {} open files, but the hard limit (ulimit -Hn) is {limit}",
            plan.open_files()
        );
    }

    let mut inventory = inventory::default(&inputs.binaries).await?;
    plan.extend(&mut inventory)?;
    let site = site::Options {
        balancers: plan.balancers(),
        inventory: Some(inventory),
        real_time: false,
    };
    let setup = Setup {
        kubeadm: managers,
        site: SiteSetup::Own(site),
        ..Setup::default()
    };
    let environment_name = format!("fleet-{}", name(managers));
    let mut environment =
        Environment::start(&environment_name, network, inputs, &setup, progress).await?;
    let managers = name(managers);
    let shape = name(options.shape);
    let mut record = Run {
        managers,
        clusters: options.clusters,
        shape,
        ..Run::default()
    };
    let result = tokio::select! {
        result = run::run(&mut environment, &plan, options, &mut record, progress) => result,
        () = ::process::wait_for_termination() => Err(anyhow::anyhow!("interrupted")),
    };
    environment.stop().await;
    fs::write(&file, serde_json::to_vec(&record)?)?;
    let plot = file.with_extension("svg");
    fs::write(&plot, plot::svg(&record)?)?;
    println!("\n{}", report::one(&record));
    println!("series: {}\nplot:   {}", file.display(), plot.display());
    result.map(|()| record)
}

/// Returns the path of the results. Runs with different options have different files.
fn file(options: &Options, managers: Managers, number: u8) -> Result<PathBuf> {
    let repeat = if number > 1 {
        format!("-run{number}")
    } else {
        String::new()
    };
    let dir = paths::target().join("bench");
    fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
    let phases = if options.short {
        "-short"
    } else if options.upgrade_only {
        "-upgrade"
    } else {
        ""
    };
    let name = format!(
        "fleet-{}x{}-{}-idle{}-secrets{}{phases}{repeat}.json",
        options.clusters,
        name(options.shape),
        name(managers),
        options.idle,
        options.foreign_secrets
    );
    Ok(dir.join(name))
}
