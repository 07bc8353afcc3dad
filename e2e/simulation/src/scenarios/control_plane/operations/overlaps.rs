//! Counts which operations were requested while which others ran.

use std::collections::BTreeMap;

use operations::concurrency::Operation;
use parking_lot::Mutex;

use crate::{journal::Entry, scenario::Scenario, world::World};

const ACTION: &str = "overlaps";

#[derive(Debug, Default)]
pub struct Overlaps(Mutex<BTreeMap<String, usize>>);

fn pair(running: Operation, requested: Operation) -> String {
    format!("{requested:?} during {running:?}")
}

pub(super) fn record(world: &World, running: Operation, requested: Operation) {
    world
        .journal
        .record(world.user.actor(), ACTION, pair(running, requested));
}

impl Overlaps {
    pub fn add(&self, entries: &[Entry]) {
        for entry in entries.iter().filter(|entry| entry.action == ACTION) {
            *self.0.lock().entry(entry.outcome.clone()).or_default() += 1;
        }
    }

    /// Prints the counts of the scenario `operations`. Returns false if a pair is missing after all
    /// its worlds.
    pub fn report(&self, scenario: &Scenario, worlds: u64) -> bool {
        if scenario.name != super::SCENARIO.name {
            return true;
        }
        let counts = self.0.lock();
        let names = Operation::ALL.map(|operation| format!("{operation:?}"));
        println!("requested:     {}", names.join(" "));
        let mut missing = Vec::new();
        for (running, row) in Operation::ALL.into_iter().zip(&names) {
            let pairs = Operation::ALL.map(|requested| pair(running, requested));
            let cell = |(pair, column): (&String, &String)| {
                format!(" {:>1$}", counts.get(pair).unwrap_or(&0), column.len())
            };
            println!(
                "{row:<14}{}",
                pairs.iter().zip(&names).map(cell).collect::<String>()
            );
            missing.extend(pairs.into_iter().filter(|pair| !counts.contains_key(pair)));
        }
        let is_covered = missing.is_empty() || worlds < scenario.worlds;
        if !is_covered {
            println!("FAILED operations: never {}", missing.join(", "));
        }
        is_covered
    }
}
