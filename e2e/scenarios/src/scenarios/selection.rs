//! Decides which scenarios run, and which are skipped.

use environment::network::Guests;

use super::{
    options::Options,
    scenario::{Scenario, Variant, When},
    table::SCENARIOS,
};

/// A scenario that the options select, with its variant for their guests.
pub struct Selected {
    pub scenario: &'static Scenario,
    pub variant: &'static Variant,
}

fn variants() -> impl Iterator<Item = Selected> {
    SCENARIOS.iter().flat_map(|scenario| {
        scenario
            .variants
            .iter()
            .map(move |variant| Selected { scenario, variant })
    })
}

/// Returns the names of all scenarios that work with these guests.
pub fn names(guests: Guests) -> Vec<&'static str> {
    let with_guests = variants().filter(|selected| selected.variant.guests == guests);
    with_guests.map(|selected| selected.scenario.name).collect()
}

/// Returns the scenarios that either run or are reported as skipped.
pub fn select(options: &Options) -> Vec<Selected> {
    let filter = options.filter.as_deref().unwrap_or_default();
    let mut selected: Vec<_> = variants().collect();
    if let Some(turn) = options.turn {
        selected.retain(|selected| selected.variant.when == When::InTurn);
        selected = vec![selected.swap_remove(turn % selected.len())];
    }
    selected.retain(|Selected { scenario, variant }| {
        let is_left_out = match variant.when {
            When::Quick => options.except_quick,
            When::Always | When::InTurn | When::Soak => options.quick,
        };
        variant.guests == options.guests
            && scenario.name.contains(filter)
            && !is_left_out
            && !options.except.iter().any(|name| name == scenario.name)
    });
    selected
}

impl Selected {
    /// Whether the scenario needs `--soak`, and the options lack it.
    pub fn is_too_slow(&self, options: &Options) -> bool {
        match self.variant.when {
            When::Quick | When::Always => false,
            When::InTurn => !options.soak && options.turn.is_none(),
            When::Soak => !options.soak,
        }
    }

    /// Returns why the scenario is skipped, if it is. A missing program counts only for a scenario
    /// that would run, because the programs of the others are not installed.
    pub fn reason_to_skip(
        &self,
        options: &Options,
        is_installed: impl Fn(&str) -> bool,
    ) -> Option<String> {
        if self.is_too_slow(options) {
            return Some("--soak".to_owned());
        }
        let mut programs = self.variant.needs.iter().filter_map(|need| need.program());
        let missing = programs.find(|program| !is_installed(program))?;
        Some(format!("{missing} is not installed"))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Cli {
        #[command(flatten)]
        options: Options,
    }

    fn scenarios(command: &str) -> impl Iterator<Item = &'static Scenario> {
        let options = Cli::try_parse_from(command.split(' ')).unwrap().options;
        select(&options)
            .into_iter()
            .map(|selected| selected.scenario)
    }

    #[test]
    fn the_quick_scenario_and_the_others_make_a_full_run() {
        let names =
            |command| -> BTreeSet<_> { scenarios(command).map(|scenario| scenario.name).collect() };
        let quick = names("run --quick");
        let others = names("run --guests memory --except-quick");
        assert_eq!(quick.len(), 1);
        assert!(quick.is_disjoint(&others));
        assert_eq!(&quick | &others, names("run --guests memory"));
    }

    #[test]
    fn consecutive_turns_run_each_short_scenario_once() {
        let short = variants().filter(|selected| selected.variant.when == When::InTurn);
        let short: Vec<_> = short.map(|selected| selected.scenario.name).collect();
        let mut taken = Vec::new();
        for turn in short.len()..2 * short.len() {
            for guests in ["memory", "sandbox"] {
                let command = format!("run --guests {guests} --turn {turn}");
                taken.extend(scenarios(&command).map(|scenario| scenario.name));
            }
        }
        assert!(!short.is_empty());
        assert_eq!(taken, short);
    }

    #[test]
    fn only_a_scenario_that_would_run_misses_a_program() {
        let reason_without_skopeo = |command: &str| {
            let options = Cli::try_parse_from(command.split(' ')).unwrap().options;
            select(&options)[0].reason_to_skip(&options, |program| program != "skopeo")
        };
        let air_gap = "run --guests sandbox --filter internet";
        assert_eq!(reason_without_skopeo(air_gap).unwrap(), "--soak");
        assert_eq!(
            reason_without_skopeo(&format!("{air_gap} --soak")).unwrap(),
            "skopeo is not installed"
        );
    }

    #[test]
    fn clusters_of_one_environment_have_different_indexes() {
        for command in ["run --guests memory", "run --guests sandbox"] {
            let mut used = BTreeSet::new();
            for cluster in scenarios(command).flat_map(|scenario| scenario.clusters) {
                assert!(
                    used.insert(cluster.index),
                    "{} is used twice",
                    cluster.index
                );
            }
        }
    }
}
