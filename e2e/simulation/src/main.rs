//! `simulation` runs the controllers of a provider, unchanged, in simulated worlds with injected
//! faults.
//!
//! ```text
//!  seed ──► fault plan            random numbers ──► latencies, names, tokens
//!              │                      │
//!  provider ──network──► kube-model ◄──store── models of core Cluster API, infrastructure, kubeadm, the DCS site
//!                            │
//!                            └──► journal ──► invariants, checked after each change
//! ```
//!
//! A world runs on one thread, with a clock that stops while any task can run. The same seed
//! therefore always gives the same journal.

use std::{
    collections::BTreeSet,
    ops::Range,
    process::ExitCode,
    sync::{
        atomic::Ordering,
        mpsc::{self, RecvTimeoutError},
    },
    time::{Duration, Instant},
};

use clap::{Args, Parser};

mod clock;
mod faults;
mod instance;
mod journal;
mod kinds;
mod logs;
mod models;
mod network;
mod random;
mod run;
mod scenario;
mod scenarios;
mod store;
mod world;

use faults::Progress;
use run::{Run, Tally};
use scenario::Scenario;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Interval of progress messages.
const PROGRESS: Duration = Duration::from_secs(10);

/// Runs the controllers of Basalt in simulated worlds with injected faults.
#[derive(Parser)]
#[command(name = "simulation", version)]
enum Command {
    /// Run the worlds of many seeds
    Run(RunOptions),
    /// Repeat one world and print its journal
    Replay(ReplayOptions),
}

#[derive(Args)]
struct RunOptions {
    /// Run only scenarios whose name contains this text
    #[arg(long)]
    filter: Option<String>,
    /// Worlds per scenario [default: depends on the scenario]
    #[arg(long)]
    seeds: Option<u64>,
    /// Factor for the number of worlds
    #[arg(long, default_value_t = 1)]
    times: u64,
    /// First seed
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// Continue after the seeds that the same command has with lower parts
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    part: u64,
    /// Run only a third of the worlds. Consecutive numbers select the thirds in turn
    #[arg(long, value_name = "NUMBER")]
    turn: Option<u64>,
    /// Number of worlds that run at the same time [default: number of processors]
    #[arg(long)]
    threads: Option<usize>,
    /// Stop a scenario after this many failed worlds
    #[arg(long, default_value_t = 3)]
    failures: usize,
    /// Stop after this many seconds
    #[arg(long)]
    seconds: Option<u64>,
}

impl RunOptions {
    /// Returns the seeds of a scenario that has this number of worlds by default.
    fn seeds_for(&self, worlds: u64) -> Range<u64> {
        let count = self.seeds.unwrap_or(worlds).saturating_mul(self.times);
        let end_of = |part| self.from.saturating_add(count.saturating_mul(part));
        let start = end_of(self.part - 1);
        let end = end_of(self.part);
        let Some(turn) = self.turn else {
            return start..end;
        };
        let start_of = |third: u64| start + (end - start).saturating_mul(third) / 3;
        start_of(turn % 3)..start_of(turn % 3 + 1)
    }
}

#[derive(Args)]
struct ReplayOptions {
    /// Name of the scenario
    #[arg(long)]
    scenario: String,
    /// Seed of the world
    #[arg(long)]
    seed: u64,
    /// Inject only the faults with these numbers, separated by commas, or `none`
    #[arg(long, value_name = "NUMBERS")]
    faults: Option<String>,
    /// Print the logs of the provider
    #[arg(long)]
    log: bool,
}

fn main() -> ExitCode {
    let is_successful = match Command::parse() {
        Command::Run(options) => run_all(&options),
        Command::Replay(options) => replay(&options),
    };
    if is_successful {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

fn run_all(options: &RunOptions) -> bool {
    let threads = options
        .threads
        .or_else(|| std::thread::available_parallelism().ok().map(usize::from))
        .unwrap_or(1);
    let end = options
        .seconds
        .map(|seconds| Instant::now() + Duration::from_secs(seconds));
    let is_over = || end.is_some_and(|end| Instant::now() >= end);
    let is_selected = |scenario: &&Scenario| {
        options
            .filter
            .as_ref()
            .is_none_or(|text| scenario.name.contains(text.as_str()))
    };
    let mut passed = 0;
    let mut failed = 0;
    let mut all_worlds = 0;
    for scenario in scenarios::ALL.iter().filter(is_selected) {
        let start = Instant::now();
        let seeds = options.seeds_for(scenario.worlds);
        let worlds = seeds.end - seeds.start;
        println!("{}: seeds {seeds:?}", scenario.name);
        let tally = Tally::default();
        let failures = with_progress(scenario, &tally, worlds, || {
            run::many(scenario, seeds, threads, options.failures, is_over, &tally)
        });
        let count = tally.passed.load(Ordering::Relaxed);
        println!(
            "{}: {count} worlds in {:.1} s",
            scenario.name,
            start.elapsed().as_secs_f64()
        );
        for (case, worlds) in &*tally.cases.lock() {
            println!("{}: {worlds} with {case}", scenario.name);
        }
        let unused = tally.unused_crash_points(scenario);
        if !unused.is_empty() {
            println!("{}: no crash at {}", scenario.name, unused.join(", "));
        }
        for run in &failures {
            report(scenario, run);
        }
        let is_covered = tally.overlaps.report(scenario, count);
        all_worlds += count;
        *(if failures.is_empty() && is_covered {
            &mut passed
        } else {
            &mut failed
        }) += 1;
    }
    println!("worlds: {all_worlds}");
    println!("simulation: {passed} passed, {failed} failed, 0 skipped");
    // A filter for other tiers can select no scenario.
    failed == 0
}

/// Prints the number of passed worlds while `work` runs.
fn with_progress<T>(
    scenario: &Scenario,
    tally: &Tally,
    worlds: u64,
    work: impl FnOnce() -> T,
) -> T {
    let (running, ended) = mpsc::channel::<()>();
    std::thread::scope(|scope| {
        scope.spawn(move || {
            while ended.recv_timeout(PROGRESS) == Err(RecvTimeoutError::Timeout) {
                println!(
                    "{}: {} of {worlds} worlds",
                    scenario.name,
                    tally.passed.load(Ordering::Relaxed)
                );
            }
        });
        let result = work();
        drop(running);
        result
    })
}

/// Reduces a failed world to the faults that it needs, and prints it with the commands that repeat
/// it.
fn report(scenario: &Scenario, failed: &Run) {
    let (kept, smallest) = run::minimize(scenario, failed);
    let name = scenario.name;
    let seed = failed.seed;
    let count = failed.faults.len();
    println!(
        "\nFAILED {name} seed {seed}, reduced from {count} faults to {}",
        kept.len()
    );
    print(&smallest);
    let numbers = kept
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(",");
    let numbers = if numbers.is_empty() { "none" } else { &numbers };
    println!(
        "repeat with: cargo run -p simulation -- replay --scenario {name} --seed {seed} --faults \
         {numbers}"
    );
    println!(
        "with all faults: cargo run -p simulation -- replay --scenario {name} --seed {seed}\n"
    );
}

fn replay(options: &ReplayOptions) -> bool {
    let Some(scenario) = scenarios::ALL
        .iter()
        .find(|scenario| scenario.name == options.scenario)
    else {
        let names: Vec<_> = scenarios::ALL
            .iter()
            .map(|scenario| scenario.name)
            .collect();
        eprintln!(
            "error: unknown scenario {}; possible values: {}",
            options.scenario,
            names.join(", ")
        );
        return false;
    };
    if options.log {
        tracing_subscriber::fmt()
            .with_max_level(tracing::Level::DEBUG)
            .with_writer(std::io::stderr)
            .init();
    }
    let parse = |text: &String| {
        text.split(',')
            .filter_map(|number| number.trim().parse().ok())
            .collect()
    };
    let only: Option<BTreeSet<usize>> = options.faults.as_ref().map(parse);
    let run = run::one(scenario, options.seed, only.as_ref());
    print(&run);
    run.violation.is_none()
}

fn print(run: &Run) {
    run.entries.iter().for_each(|entry| println!("{entry}"));
    run.faults
        .iter()
        .for_each(|fault| println!("fault: {fault}"));
    let Progress {
        calls,
        events,
        crash_points,
    } = run.progress;
    println!(
        "{:.1} s, {calls} calls, {events} events, {crash_points} crash points",
        run.duration.as_secs_f64()
    );
    match &run.violation {
        None => println!("passed"),
        Some(violation) => println!("violated {violation}"),
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case("--times=10", 0..300)]
    #[case("--times=10 --part=2", 300..600)]
    #[case("--from=7 --seeds=5 --part=3", 17..22)]
    #[case("--seeds=8 --turn=3", 0..2)]
    #[case("--seeds=8 --turn=4", 2..5)]
    #[case("--seeds=8 --turn=5", 5..8)]
    fn a_part_begins_where_the_one_before_ends(#[case] line: &str, #[case] seeds: Range<u64>) {
        let arguments = ["simulation", "run"].into_iter().chain(line.split(' '));
        let Command::Run(options) = Command::parse_from(arguments) else {
            panic!("not a run");
        };
        assert_eq!(options.seeds_for(30), seeds);
    }
}
