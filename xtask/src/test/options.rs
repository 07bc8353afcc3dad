//! The options of `cargo xtask test`, and what they select.

use std::path::PathBuf;

use clap::{Args, ValueEnum, builder::FalseyValueParser};
use xtask::{scenarios::Choice, tier::Tier, toolchain};

/// Options of `cargo xtask test`.
#[derive(Args)]
pub struct Options {
    /// Run what to run before each commit: lint, unit tests and one cluster.
    /// Prints failures and a summary, and writes the rest to target/test.log. With --tier api or
    /// --tier simulation, runs a short part of that tier
    #[arg(long, conflicts_with_all = ["except_quick", "soak"])]
    quick: bool,
    /// Run only what --quick leaves out
    #[arg(long, conflicts_with = "soak")]
    except_quick: bool,
    /// Run only these tiers [default: all]
    #[arg(long, value_enum)]
    tier: Vec<Tier>,
    /// Run only tests and scenarios whose name contains this text
    #[arg(long)]
    pub filter: Option<String>,
    /// Also run tests that take too long for CI
    #[arg(long, default_value_if("all", "true", "true"))]
    pub soak: bool,
    /// Run everything that a release needs, with --soak, and end with a table of all scenarios.
    /// Results go to test-results.jsonl, and a row runs only if its sources have changed since. With
    /// --filter, the matching rows run again
    #[arg(long, conflicts_with_all = ["quick", "except_quick", "record"])]
    pub all: bool,
    /// With --all, do not repeat what has passed with older code. The table names that commit
    #[arg(long, requires = "all")]
    pub keep_older: bool,
    /// With --all, begin with the rows that have gone longest without a current result, and start
    /// none that would end after this many minutes. A row that has begun is never stopped
    #[arg(long, requires = "all", value_parser = clap::value_parser!(u32).range(1..))]
    pub minutes: Option<u32>,
    /// Run only one of the short scenarios of --soak, and a third of the simulation. Consecutive
    /// numbers select them in turn
    #[arg(long, value_name = "NUMBER")]
    #[arg(conflicts_with_all = ["quick", "except_quick", "soak", "all", "filter", "tier"])]
    pub turn: Option<usize>,
    /// Give the scenarios that install a release one with debug builds, which saves half an hour
    #[arg(long, requires = "soak", conflicts_with = "all")]
    pub debug_release: bool,
    /// Fail if a test is skipped because this host lacks a program or a privilege
    #[arg(long, env = "BASALT_DENY_SKIPS", value_parser = FalseyValueParser::new())]
    pub deny_skips: bool,
    /// Record real output again. With `--tier node --filter conformance`, that is the reference for
    /// memory guests. With `--tier node --soak --filter tutorial`, it is the output in the tutorial
    #[arg(long)]
    pub record: bool,
    /// Directory with `kube-apiserver`, and any other Go programs such as `etcd` and `kubectl`, to
    /// use instead of building them
    #[arg(long, env = toolchain::USER_ASSETS, value_name = "DIR")]
    pub assets: Option<PathBuf>,
}

impl Options {
    /// Returns whether the tests of `--quick` run.
    pub fn has_quick_part(&self) -> bool {
        !self.except_quick
    }

    /// Returns whether the tests that `--quick` leaves out run.
    pub fn has_slow_part(&self) -> bool {
        !self.quick
    }

    /// Returns whether any test of a tier runs.
    pub fn wants(&self, tier: Tier) -> bool {
        let has_tests = match tier {
            _ if self.turn.is_some() => matches!(tier, Tier::Simulation | Tier::E2e | Tier::Node),
            Tier::Unit => self.has_quick_part(),
            Tier::Node => self.has_slow_part(),
            Tier::Simulation | Tier::Api => self.has_slow_part() || self.tier.contains(&tier),
            Tier::Lint | Tier::E2e => true,
        };
        has_tests && (self.tier.is_empty() || self.tier.contains(&tier))
    }

    /// Returns whether the filter selects a test.
    pub fn matches(&self, name: &str) -> bool {
        self.filter
            .as_ref()
            .is_none_or(|filter| name.contains(filter))
    }

    /// Returns the filter for tests that are not scenarios. With `--all`, the filter names rows of
    /// the table, and one row stands for all these tests of a tier.
    pub fn test_filter(&self) -> Option<&str> {
        self.filter.as_deref().filter(|_| !self.all)
    }

    /// Returns the arguments that pass the filter on.
    pub fn filter_arguments(&self) -> impl Iterator<Item = &str> {
        self.filter.iter().flat_map(|filter| ["--filter", filter])
    }

    /// Returns the tiers of which any test runs.
    pub fn tiers(&self) -> Vec<Tier> {
        let all = Tier::value_variants().iter().copied();
        all.filter(|tier| self.wants(*tier)).collect()
    }

    /// Returns which scenarios the options select.
    pub fn choice(&self) -> Choice {
        Choice {
            filter: self.filter.clone(),
            quick: self.quick,
            except_quick: self.except_quick,
            soak: self.soak,
            turn: self.turn,
            except: Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::{Command, FromArgMatches};

    use super::*;

    fn parse(arguments: &[&str]) -> Options {
        let command = Options::augment_args(Command::new("test").no_binary_name(true));
        Options::from_arg_matches(&command.get_matches_from(arguments)).unwrap()
    }

    #[test]
    fn a_row_of_the_table_never_runs_in_part() {
        assert_eq!(parse(&["--filter=checks"]).test_filter(), Some("checks"));
        assert_eq!(parse(&["--all", "--filter=checks"]).test_filter(), None);
    }
}
