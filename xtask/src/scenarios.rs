//! The scenarios as `cargo xtask test` knows them before it builds them, and which of them run.

use std::fs;

use anyhow::{Context, Result};
use clap::Args;
use serde::{Deserialize, Serialize};

use crate::{needs::Need, paths, tier::Tier};

/// The list, which `cargo xtask gen` derives from the table of the scenarios.
pub const FILE: &str = "e2e/scenarios/list.jsonl";

/// A scenario with one type of guests.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Listed {
    /// The tier that has these guests.
    pub tier: Tier,
    /// The name, which is unique in the tier.
    pub name: String,
    /// The runs that include it.
    pub when: When,
    /// Packages and builds beyond those of every environment.
    pub needs: Vec<Need>,
}

/// The test runs that include a scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub enum When {
    /// Every full run, and `--quick` too.
    Quick,
    /// Every full run. With sandbox guests, this is only for what depends on real nodes.
    Always,
    /// `--soak`, and one of these in each run of CI. The scenario has passed in less than five
    /// minutes, and needs no long build.
    InTurn,
    /// Only `--soak`, because the scenario takes too long for CI.
    Soak,
}

/// Which scenarios run.
#[derive(Args, Clone, Default)]
pub struct Choice {
    /// Run only scenarios whose name contains this text
    #[arg(long)]
    pub filter: Option<String>,
    /// Run only the quick scenario, which has memory guests
    #[arg(long, conflicts_with = "except_quick")]
    pub quick: bool,
    /// Leave out the quick scenario
    #[arg(long)]
    pub except_quick: bool,
    /// Also run scenarios that take too long for CI
    #[arg(long)]
    pub soak: bool,
    /// Run only one of the short scenarios of --soak, if it has these guests
    #[arg(long, value_name = "NUMBER")]
    pub turn: Option<usize>,
    /// Leave out the scenario with exactly this name. Can be repeated
    #[arg(long, value_name = "NAME")]
    pub except: Vec<String>,
}

/// Reads the list of the workspace.
pub fn list() -> Result<Vec<Listed>> {
    let read = || -> Result<_> {
        let text = fs::read(paths::workspace().join(FILE))?;
        let lines = serde_json::Deserializer::from_slice(&text).into_iter();
        Ok(lines.collect::<Result<_, _>>()?)
    };
    read().with_context(|| format!("cannot read {FILE}; run `cargo xtask gen`"))
}

impl Choice {
    /// Returns the scenarios of a tier that either run or are reported as skipped.
    pub fn select<'a>(&self, list: &'a [Listed], tier: Tier) -> Vec<&'a Listed> {
        let filter = self.filter.as_deref().unwrap_or_default();
        let mut selected: Vec<_> = list.iter().collect();
        if let Some(turn) = self.turn {
            selected.retain(|listed| listed.when == When::InTurn);
            selected = vec![selected.swap_remove(turn % selected.len())];
        }
        selected.retain(|listed| {
            let is_left_out = match listed.when {
                When::Quick => self.except_quick,
                When::Always | When::InTurn | When::Soak => self.quick,
            };
            listed.tier == tier
                && listed.name.contains(filter)
                && !is_left_out
                && !self.except.contains(&listed.name)
        });
        selected
    }

    /// Returns whether a scenario needs `--soak`, and the choice lacks it.
    pub fn is_too_slow(&self, listed: &Listed) -> bool {
        match listed.when {
            When::Quick | When::Always => false,
            When::InTurn => !self.soak && self.turn.is_none(),
            When::Soak => !self.soak,
        }
    }

    /// Returns whether any scenario of a full run is left out, other than the quick one.
    pub fn is_partial(&self) -> bool {
        self.quick || self.filter.is_some() || self.turn.is_some() || !self.except.is_empty()
    }

    /// Returns the arguments that give another program this choice.
    pub fn arguments(&self) -> Vec<String> {
        let flags = [
            self.quick.then_some("--quick"),
            self.except_quick.then_some("--except-quick"),
            self.soak.then_some("--soak"),
        ];
        let flags = flags.into_iter().flatten().map(str::to_owned);
        flags
            .chain(self.filter.iter().map(|text| format!("--filter={text}")))
            .chain(self.turn.map(|turn| format!("--turn={turn}")))
            .chain(self.except.iter().map(|name| format!("--except={name}")))
            .collect()
    }
}

impl Listed {
    /// Returns the first program that the scenario needs and this host lacks.
    pub fn missing_program(&self) -> Option<&'static str> {
        let programs = self.needs.iter().flat_map(|need| need.programs());
        programs
            .map(|program| program.name)
            .find(|name| crate::packages::find(name).is_none())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::command::parse_options;

    fn names(arguments: &[&str], tier: Tier) -> Vec<String> {
        let choice: Choice = parse_options(arguments).unwrap();
        let list = list().unwrap();
        let selected = choice.select(&list, tier).into_iter();
        selected.map(|listed| listed.name.clone()).collect()
    }

    #[test]
    fn the_quick_scenario_and_the_others_make_a_full_run() {
        let names = |arguments| BTreeSet::from_iter(names(arguments, Tier::E2e));
        let quick = names(&["--quick"]);
        let others = names(&["--except-quick"]);
        assert_eq!(quick.len(), 1);
        assert!(quick.is_disjoint(&others));
        assert_eq!(&quick | &others, names(&[]));
    }

    #[test]
    fn consecutive_turns_run_each_short_scenario_once() {
        let mut short = list().unwrap();
        short.retain(|listed| listed.when == When::InTurn);
        let short: Vec<_> = short.into_iter().map(|listed| listed.name).collect();
        let mut taken = Vec::new();
        for turn in short.len()..2 * short.len() {
            for tier in [Tier::E2e, Tier::Node] {
                taken.extend(names(&[&format!("--turn={turn}")], tier));
            }
        }
        assert!(!short.is_empty());
        assert_eq!(taken, short);
    }
}
