//! Runs the selected scenarios, and prints a line for each. `cargo xtask test` reads these lines.

use std::{
    fs::File,
    io::ErrorKind,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, anyhow};
use environment::{
    Environment, Inputs, Setup, SiteSetup, cluster::Shape, inventory, network::Network, site,
    steps, versions, vm_template,
};
use xtask::{paths, progress::Progress};

use super::{
    chinese_names, earlier_releases, installer, manual,
    options::Options,
    permissions, placement,
    scenario::{Scenario, ScenarioContext},
    selection,
};
use crate::tally::Tally;

/// Timeout for the deletion of the clusters of a failed scenario.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(120);

/// Runs the selected scenarios in one environment, or lists them.
pub async fn run(inputs: &Inputs, options: &Options, progress: &Progress) -> Result<Tally> {
    let mut tally = Tally::default();
    let mut running = Vec::new();
    let mut skipped = Vec::new();
    for listed in options.choice.select(&selection::list(), options.tier()) {
        let scenario = selection::scenario(listed).context("a listed scenario is missing")?;
        if options.choice.is_too_slow(listed) {
            skipped.push((scenario, "--soak".to_owned()));
        } else if let Some(program) = listed.missing_program() {
            skipped.push((scenario, format!("{program} is not installed")));
        } else {
            running.push(scenario);
        }
    }
    if options.list {
        for scenario in running {
            println!("{}", scenario.name);
        }
        for (scenario, reason) in skipped {
            println!("{}  ({reason})", scenario.name);
        }
        return Ok(tally);
    }
    for (scenario, reason) in skipped {
        if claim(options, scenario)? {
            println!("skipped {} ({reason})", scenario.name);
            tally.skipped += 1;
        }
    }
    run_all(&running, inputs, options, &mut tally, progress).await?;
    Ok(tally)
}

/// Runs each scenario that no other process has claimed. The environment starts with the first one.
async fn run_all(
    scenarios: &[&Scenario],
    inputs: &Inputs,
    options: &Options,
    tally: &mut Tally,
    progress: &Progress,
) -> Result<()> {
    let mut environment = None;
    let mut result = Ok(());
    for scenario in scenarios {
        if !claim(options, scenario)? {
            continue;
        }
        let environment = match &mut environment {
            Some(environment) => environment,
            None => environment.insert(start(inputs, options, scenarios, progress).await?),
        };
        let passed = tokio::select! {
            // Ctrl-C also ends the programs of a scenario, which must not count as its failure.
            biased;
            () = ::process::wait_for_termination() => Err(anyhow!("interrupted")),
            passed = run_one(scenario, environment, options, progress) => passed,
        };
        match passed {
            Ok(true) => tally.passed += 1,
            Ok(false) => tally.failed += 1,
            Err(error) => {
                result = Err(error);
                break;
            }
        }
    }
    if let Some(environment) = environment {
        if result.is_ok() {
            result = permissions::check(&environment, options, tally, scenarios.len()).await;
        }
        environment.stop().await;
    }
    result
}

/// Returns true if no other process has run a scenario or is running it.
fn claim(options: &Options, scenario: &Scenario) -> Result<bool> {
    let Some(shared) = &options.shared else {
        return Ok(true);
    };
    match File::create_new(shared.join(scenario.name.replace(' ', "-"))) {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(false),
        Err(error) => Err(error.into()),
    }
}

async fn start(
    inputs: &Inputs,
    options: &Options,
    scenarios: &[&Scenario],
    progress: &Progress,
) -> Result<Environment> {
    let network = Network::new(options.guests)?;
    let mut balancers = vec![manual::balancer(network)];
    for scenario in scenarios {
        let shapes = scenario.shapes(network)?.into_iter();
        let balanced = shapes.filter(|shape| !shape.has_virtual_address);
        balancers.extend(balanced.map(|shape| shape.balancer()));
    }
    let mut inventory = inventory::default(&inputs.binaries).await?;
    let pinned = versions::pinned()?;
    let previous = versions::previous()?;
    for other in [
        versions::patch_after(&pinned)?,
        versions::patch_after(&previous)?,
        format!("{previous}-{}", earlier_releases::IMAGE),
        pinned,
        previous,
    ] {
        inventory::add_image(&mut inventory, &other)?;
    }
    placement::add_compute_clusters(&mut inventory)?;
    chinese_names::add_to(&mut inventory)?;
    vm_template::add_share(&mut inventory);
    installer::add_share(&mut inventory, &paths::run_dir(&options.environment))?;
    let site = site::Options {
        balancers,
        inventory: Some(inventory),
        ..site::Options::default()
    };
    let setup = Setup {
        site: SiteSetup::Own(site),
        ..Setup::default()
    };
    Environment::start(&options.environment, network, inputs, &setup, progress).await
}

/// Runs the scenario, and prints and returns whether it passed.
async fn run_one(
    scenario: &Scenario,
    environment: &mut Environment,
    options: &Options,
    progress: &Progress,
) -> Result<bool> {
    let shapes = scenario.shapes(environment.network)?;
    let started = Instant::now();
    let context = ScenarioContext {
        environment,
        shapes: &shapes,
        options,
        progress,
    };
    let result = (scenario.function)(context)
        .await
        .and_then(|()| environment.check_processes());
    let seconds = started.elapsed().as_secs();
    options.add_result(scenario.name, result.is_ok(), seconds)?;
    let Err(error) = result else {
        println!("ok      {} ({seconds} s)", scenario.name);
        return Ok(true);
    };
    println!("FAILED  {} ({seconds} s): {error:#}", scenario.name);
    steps::dump(environment, scenario.name, &shapes).await;
    clean_up(environment, &shapes, progress).await;
    Ok(false)
}

/// Deletes the clusters of a failed scenario, so that they do not slow down the next one.
async fn clean_up(environment: &mut Environment, shapes: &[Shape], progress: &Progress) {
    // Deletion needs all processes. Errors are expected here: the scenario has failed.
    let _ = environment.disarm().await;
    for shape in shapes {
        if let Err(error) =
            steps::delete_within(environment, shape, CLEANUP_TIMEOUT, progress).await
        {
            println!("        cannot delete {}: {error:#}", shape.name);
        }
    }
}
