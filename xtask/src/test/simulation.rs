//! The tier `simulation`.

use std::{
    process::Command,
    time::{Duration, SystemTime},
};

use anyhow::Result;
use xtask::{command, paths, progress::Progress};

use super::{
    options::Options,
    tally::{Tally, e2e_tally, watch},
};

/// The worlds of `--soak` take hours, so `--all` stores a result for each of these parts.
const PARTS: u32 = 20;

/// Factor for the number of worlds in a part.
const TIMES_PER_PART: u32 = 10;

/// Worlds of each scenario with `--quick`.
const QUICK_WORLDS: u32 = 6;

/// Distance between the first seeds of two days. No scenario has more worlds with `--soak`.
const SEEDS_PER_DAY: u64 = 100_000;

/// Returns the first seed of `--soak`, so that each night tries other worlds.
fn first_seed(since_epoch: Duration) -> u64 {
    since_epoch.as_secs() / (24 * 3600) * SEEDS_PER_DAY
}

/// Returns the number of each part with its name in the journal.
pub fn parts() -> impl Iterator<Item = (u32, String)> {
    (1..=PARTS).map(|part| (part, format!("worlds: part {part} of {PARTS}")))
}

/// Runs the worlds that the options select.
pub fn run(options: &Options, progress: &Progress) -> Result<Tally> {
    let mut simulation = build(options, progress)?;
    simulation.args(options.filter_arguments());
    simulation.args(options.turn.map(|turn| format!("--turn={turn}")));
    if options.soak {
        simulation.arg(format!("--times={}", PARTS * TIMES_PER_PART));
    } else if !options.has_slow_part() {
        simulation.arg(format!("--seeds={QUICK_WORLDS}"));
    }
    watch(&mut simulation, "simulation  ", e2e_tally, progress)
}

/// Runs one of the [`parts`], with all scenarios.
pub fn run_part(part: u32, options: &Options, progress: &Progress) -> Result<Tally> {
    let mut simulation = build(options, progress)?;
    simulation.arg(format!("--times={TIMES_PER_PART}"));
    simulation.arg(format!("--part={part}"));
    let prefix = format!("simulation {part}/{PARTS}  ");
    watch(&mut simulation, &prefix, e2e_tally, progress)
}

/// Builds the simulation, and returns the command that runs worlds. It is the debug build of the
/// other tiers, because only the worlds of `--soak` pay for an optimised one.
fn build(options: &Options, progress: &Progress) -> Result<Command> {
    let mut arguments = vec!["build", "--locked"];
    let folder = if options.soak {
        arguments.extend(["--package=simulation", "--profile=simulation"]);
        "simulation"
    } else {
        arguments.extend(["--workspace", "--example=proto-check", "--bin=simulation"]);
        "debug"
    };
    command::run_cargo(&arguments, progress)?;
    let mut simulation = command::background(paths::target().join(folder).join("simulation"));
    simulation.arg("run");
    if options.soak {
        let first = first_seed(SystemTime::UNIX_EPOCH.elapsed()?);
        progress.notice(format!(
            "The simulation takes today's seeds: --from={first}"
        ));
        simulation.arg(format!("--from={first}"));
    }
    Ok(simulation)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn takes_other_seeds_each_day() {
        let seeds = [0, 23, 24].map(|hours| first_seed(Duration::from_secs(hours * 3600)));
        assert_eq!(seeds, [0, 0, SEEDS_PER_DAY]);
    }
}
