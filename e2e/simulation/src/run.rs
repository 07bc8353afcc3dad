//! Runs one world, or many on several threads.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use manager::fault::CrashPosition;
use parking_lot::Mutex;

use crate::{
    faults::{Fault, FaultPlan, Progress},
    instance::CRASHES_AT,
    journal::{COUNTED, Entry, Journal, Violation},
    logs::CapturedLogs,
    random::SeededRandom,
    scenario::Scenario,
    scenarios::overlaps::Overlaps,
    world::World,
};

#[cfg(test)]
mod tests;

/// Maximum duration of one world, in simulated time.
const TIME_LIMIT: Duration = Duration::from_secs(8 * 3600);
/// Logs are searched for secrets in one of this many worlds, because formatting them takes time.
const LOG_INTERVAL: u64 = 16;

/// Result of one world.
#[derive(Clone, Debug, Default)]
pub struct Run {
    pub seed: u64,
    pub faults: Vec<Fault>,
    pub entries: Vec<Entry>,
    pub violation: Option<Violation>,
    /// Simulated time.
    pub duration: Duration,
    pub progress: Progress,
}

pub fn plan(scenario: &Scenario, seed: u64) -> FaultPlan {
    FaultPlan::from_seed(
        &SeededRandom::new(seed),
        scenario.size,
        &(scenario.effects)(),
        &(scenario.mistakes)(),
    )
}

/// Runs one world with all of its faults, or only those of these indexes.
pub fn one(scenario: &Scenario, seed: u64, only: Option<&BTreeSet<usize>>) -> Run {
    let plan = plan(scenario, seed);
    let plan = Arc::new(only.map_or_else(
        || FaultPlan::new(plan.faults().to_vec()),
        |indexes| plan.only(indexes),
    ));
    let runtime = match tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
    {
        Ok(runtime) => runtime,
        Err(error) => {
            let violation = Some(Violation::new(
                "harness",
                format!("cannot create a runtime: {error}"),
            ));
            return Run {
                seed,
                violation,
                ..Run::default()
            };
        }
    };
    let logs = seed.is_multiple_of(LOG_INTERVAL).then(CapturedLogs::start);
    runtime.block_on(async {
        let world = World::new(seed, Arc::clone(&plan));
        let journal = Arc::clone(&world.journal);
        let result = tokio::select! {
            biased;
            violation = journal.wait_for_violation() => Err(violation),
            result = (scenario.run)(world) => result,
            () = tokio::time::sleep(TIME_LIMIT) => Err(Violation::new("converges", "the scenario does not end")),
        };
        journal.remove_checks();
        let result = result.and_then(|()| logs.map_or(Ok(()), |logs| check_logs(logs, &journal)));
        Run {
            seed,
            faults: plan.faults().to_vec(),
            entries: journal.entries(),
            violation: result.err(),
            duration: journal.clock().elapsed(),
            progress: plan.progress(),
        }
    })
}

/// Logs contain no secrets.
fn check_logs(logs: CapturedLogs, journal: &Journal) -> Result<(), Violation> {
    let found = logs.find(&journal.secrets());
    found.map_or(Ok(()), |line| {
        Err(Violation::new(
            "no secrets",
            format!("a log line contains a secret: {line}"),
        ))
    })
}

/// Counts the results of many worlds.
#[derive(Debug, Default)]
pub struct Tally {
    pub passed: AtomicU64,
    /// Crash points at which an instance was killed.
    crash_points: Mutex<BTreeSet<String>>,
    pub overlaps: Overlaps,
    /// Number of worlds with each rare case.
    pub cases: Mutex<BTreeMap<String, u64>>,
}

impl Tally {
    fn add(&self, run: &Run) {
        self.overlaps.add(&run.entries);
        for entry in run.entries.iter().filter(|entry| entry.action == COUNTED) {
            *self.cases.lock().entry(entry.outcome.clone()).or_default() += 1;
        }
        let faults = run.entries.iter().filter(|entry| entry.is_fault);
        let reached = faults.filter_map(|entry| entry.action.strip_prefix(CRASHES_AT));
        self.crash_points.lock().extend(reached.map(str::to_owned));
    }

    /// Returns the crash points at which no instance was killed.
    pub fn unused_crash_points(&self, scenario: &Scenario) -> Vec<String> {
        let used = self.crash_points.lock();
        let all = (scenario.effects)()
            .into_iter()
            .flat_map(|effect| CrashPosition::ALL.map(|position| position.file_name(effect)));
        all.filter(|point| !used.contains(point)).collect()
    }
}

/// Runs worlds of consecutive seeds until `max_failures` of them fail or `is_over` returns true.
/// Returns the failed ones.
pub fn many(
    scenario: &Scenario,
    seeds: std::ops::Range<u64>,
    threads: usize,
    max_failures: usize,
    is_over: impl Fn() -> bool + Sync,
    tally: &Tally,
) -> Vec<Run> {
    let next = AtomicU64::new(seeds.start);
    let failures = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..threads.max(1) {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.end || failures.lock().len() >= max_failures || is_over() {
                        return;
                    }
                    let run = one(scenario, seed, None);
                    tally.add(&run);
                    if run.violation.is_some() {
                        failures.lock().push(run);
                    } else {
                        tally.passed.fetch_add(1, Ordering::Relaxed);
                    }
                }
            });
        }
    });
    failures.into_inner()
}

/// Finds a small set of faults, by index, with which a run violates the same rule. Removes half of
/// the faults first, and single ones at the end.
pub fn minimize(scenario: &Scenario, failed: &Run) -> (BTreeSet<usize>, Run) {
    let rule = |run: &Run| run.violation.as_ref().map(|violation| violation.rule);
    let mut kept: BTreeSet<usize> = (0..failed.faults.len()).collect();
    let mut smallest = failed.clone();
    let mut size = kept.len().div_ceil(2);
    while size > 0 {
        let indexes: Vec<_> = kept.iter().copied().collect();
        for removed in indexes.chunks(size) {
            let fewer: BTreeSet<_> = kept
                .iter()
                .copied()
                .filter(|index| !removed.contains(index))
                .collect();
            let run = one(scenario, failed.seed, Some(&fewer));
            if rule(&run) == rule(failed) {
                kept = fewer;
                smallest = run;
            }
        }
        size = if size == 1 { 0 } else { size.div_ceil(2) };
    }
    (kept, smallest)
}
