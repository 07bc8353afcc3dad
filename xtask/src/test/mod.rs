//! `cargo xtask test`: runs all tests in tiers, and prints the totals.
//!
//! Scenarios often wait, so the unit tests run beside them. Lint and simulation take the CPU time
//! that remains. The tiers with servers run one after another, because the etcd of a real node
//! misses its deadlines if it shares two cores with them.

mod all;
mod artifact;
mod clippy;
mod host_programs;
mod journal;
mod lint;
mod options;
mod preparation;
mod programs;
mod proxies;
mod release;
mod rows;
mod scope;
mod simulation;
mod sources;
mod summary;
mod tally;
mod tiers;
mod tutorial;
mod whole_commands;

use std::{
    fs::{self, File},
    panic,
    process::ExitCode,
    thread,
};

use anyhow::{Context, Result};
use xtask::{fleet::name, paths, progress::Progress, tier::Tier};

pub use self::options::Options;
use self::{
    programs::TestPrograms,
    scope::Scope,
    summary::{Summary, TierResult},
    tiers::Tiers,
};

/// Runs the selected tiers. If a tier fails, the others still run.
pub fn run(options: &Options, progress: Progress) -> Result<ExitCode> {
    if options.all {
        return all::run(options, &progress);
    }
    if options.has_slow_part() {
        return Ok(run_tiers(options, &progress)?.print(&progress));
    }
    fs::create_dir_all(paths::target())?;
    let path = paths::target().join("test.log");
    let log = File::create(&path).with_context(|| format!("cannot create {}", path.display()))?;
    let progress = progress.with_log(log);
    progress.notice(format!("The whole output goes to {}.", path.display()));
    let summary = progress.with_status(
        || status(options, &progress),
        || run_tiers(options, &progress),
    )?;
    Ok(summary.print(&progress))
}

/// Describes the tiers that have not ended, and what runs now.
fn status(options: &Options, progress: &Progress) -> String {
    let finished = progress.finished();
    let is_open = |tier: &Tier| !finished.iter().any(|stage| stage.name == stage_name(*tier));
    let tiers = options.tiers().into_iter();
    let open: Vec<_> = tiers.filter(is_open).map(name).collect();
    format!(
        "remaining: {}; running: {}",
        open.join(", "),
        progress.running().join(", ")
    )
}

fn stage_name(tier: Tier) -> String {
    format!("tier {}", name(tier))
}

fn run_tiers(options: &Options, progress: &Progress) -> Result<Summary> {
    let is_quick = !options.has_slow_part();
    let scope = Scope::of_options(options)?;
    host_programs::provide(&scope, progress)?;
    let prepared = preparation::prepare(&scope, progress)?;
    let programs = if options.wants(Tier::Unit) {
        TestPrograms::build_all(progress)?
    } else {
        TestPrograms::default()
    };
    let tiers = Tiers {
        options,
        scope,
        prepared,
        programs,
        journal: None,
        progress,
    };
    for tier in [Tier::E2e, Tier::Node] {
        if options.wants(tier) {
            tiers.provide_needs(tier)?;
        }
    }
    let build_time = progress.elapsed();
    let run_lane = |lane: &[Tier]| -> Vec<_> {
        let wanted = lane.iter().filter(|tier| options.wants(**tier));
        wanted.map(|&tier| run_tier(&tiers, tier)).collect()
    };
    let with_servers = || run_lane(&[Tier::E2e, Tier::Api, Tier::Node]);
    let results = beside(
        || run_lane(&[Tier::Simulation, Tier::Lint]),
        || beside(|| run_lane(&[Tier::Unit]), with_servers),
    );
    Ok(Summary {
        results,
        build_time,
        total_time: progress.elapsed(),
        is_quick,
        denies_skips: options.deny_skips,
    })
}

/// Runs two lanes of tiers at the same time.
fn beside(
    first: impl FnOnce() -> Vec<TierResult>,
    second: impl FnOnce() -> Vec<TierResult> + Send,
) -> Vec<TierResult> {
    thread::scope(|scope| {
        let second = scope.spawn(second);
        let mut results = first();
        results.extend(
            second
                .join()
                .unwrap_or_else(|cause| panic::resume_unwind(cause)),
        );
        results
    })
}

fn run_tier(tiers: &Tiers<'_>, tier: Tier) -> TierResult {
    let name = stage_name(tier);
    let stage = tiers.progress.stage(&name);
    let tally = tiers.run(tier);
    let time = stage.done(format!("ended with {} failures", tally.failed));
    TierResult { tier, tally, time }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::{Cli, Task};

    #[test]
    fn status_names_no_finished_step() {
        let Task::Test(options) = Cli::parse_from(["xtask", "test", "--tier=lint"]).command else {
            unreachable!()
        };
        let progress = Progress::default();
        let _clippy = progress.stage("clippy");
        progress.stage("formatting").done("");
        progress.stage("versions").fail("");
        assert_eq!(
            status(&options, &progress),
            "remaining: lint; running: clippy"
        );
    }
}
