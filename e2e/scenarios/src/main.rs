//! The program that `cargo xtask test` and `cargo xtask bench` start.

use std::process::ExitCode;

use anyhow::Result;
use clap::{Parser, Subcommand};
use e2e::{api_tier, bench, dcs_bench, fleet, scenarios, tally::Tally};
use environment::{Inputs, cluster::Replicas, network::Guests, program};
use xtask::{fleet::name, progress::Progress, tier::Tier};

/// Run tests and benchmarks with all components. `cargo xtask` builds what this needs,
/// and starts it.
#[derive(Parser)]
#[command(version)]
struct Cli {
    #[command(flatten)]
    inputs: Inputs,
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Measure one cluster
    Bench(Replicas),
    /// Measure the backup of a large database
    Backup,
    /// Measure many clusters with memory guests
    Fleet(xtask::fleet::Options),
    /// Measure many machines at one site
    Dcs(xtask::dcs_bench::Options),
    /// Run the scenarios
    Run(scenarios::Options),
    /// Check CRDs, webhooks and RBAC with a real API server
    Api(api_tier::Options),
}

#[tokio::main]
async fn main() -> ExitCode {
    let cli = Cli::parse();
    let network_namespace = match &cli.task {
        Task::Bench(_) | Task::Backup => Some("bench"),
        Task::Run(options) => {
            (options.guests != Guests::Memory).then_some(options.environment.as_str())
        }
        Task::Fleet(_) | Task::Dcs(_) | Task::Api(_) => None,
    };
    program::run(network_namespace, async |progress| {
        run(&cli.task, &cli.inputs, progress).await
    })
    .await
}

async fn run(task: &Task, inputs: &Inputs, progress: &Progress) -> Result<ExitCode> {
    match task {
        Task::Bench(replicas) => bench::run(inputs, replicas, progress).await?,
        Task::Backup => bench::backup(inputs, progress).await?,
        Task::Fleet(options) => fleet::run(inputs, options, progress).await?,
        Task::Dcs(options) => dcs_bench::run(inputs, options, progress).await?,
        Task::Run(options) => {
            let tally = scenarios::run(inputs, options, progress).await?;
            return Ok(finish(options.tier(), tally));
        }
        Task::Api(options) => {
            let tally = api_tier::run(inputs, options, progress).await?;
            return Ok(finish(Tier::Api, tally));
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints the line that `cargo xtask test` reads, and returns the exit code.
fn finish(tier: Tier, tally: Tally) -> ExitCode {
    let tier = name(tier);
    let Tally {
        passed,
        failed,
        skipped,
    } = tally;
    println!("{tier}: {passed} passed, {failed} failed, {skipped} skipped");
    if failed == 0 {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}
