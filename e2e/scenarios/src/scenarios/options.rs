//! The options of `e2e run`.

use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use environment::network::Guests;
use xtask::{results::Outcome, scenarios::Choice, tier::Tier};

use super::manual;

/// Which scenarios run, and where.
#[derive(Args, Clone)]
pub struct Options {
    /// Type of the machines
    #[arg(
        long,
        value_enum,
        default_value = "sandbox",
        default_value_if("quick", "true", "memory")
    )]
    pub guests: Guests,
    /// Name of the environment
    #[arg(long, default_value = "test")]
    pub environment: String,
    /// Directory that several processes share to run each scenario only once
    #[arg(long, value_name = "DIR")]
    pub shared: Option<PathBuf>,
    /// Which scenarios run.
    #[command(flatten)]
    pub choice: Choice,
    /// Also print the result of each scenario as a line of JSON
    #[arg(long)]
    pub print_outcomes: bool,
    /// Replace the conformance record
    #[arg(long)]
    pub record: bool,
    /// List the scenarios and stop
    #[arg(long)]
    pub list: bool,
}

/// Returns the tier of `cargo xtask test` that has these guests.
pub fn tier_of(guests: Guests) -> Tier {
    if guests == Guests::Memory {
        Tier::E2e
    } else {
        Tier::Node
    }
}

impl Options {
    /// Returns the tier of its guests.
    pub fn tier(&self) -> Tier {
        tier_of(self.guests)
    }

    /// Prints the result of what has just ended, with `--print-outcomes`.
    pub fn add_result(&self, name: &str, passed: bool, seconds: u64) -> Result<()> {
        let outcome = Outcome {
            tier: self.tier(),
            name: name.to_owned(),
            passed,
            seconds,
            has_read_manual: manual::take_was_read(),
        };
        if self.print_outcomes {
            println!("{}", serde_json::to_string(&outcome)?);
        }
        Ok(())
    }
}
