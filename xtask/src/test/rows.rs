//! The rows of `cargo xtask test --all`.

use anyhow::Result;
use xtask::{needs::Need, results::CHECK_OF_RIGHTS, scenarios, tier::Tier};

use super::{simulation, whole_commands};

/// Name of the row for the tests of a tier that are not scenarios.
pub const OTHER_TESTS: &str = "tests and checks";

/// What has one result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    pub tier: Tier,
    pub name: String,
    pub kind: Kind,
}

/// What a row runs, which determines its sources.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Tests of many crates, or commands of `cargo xtask`.
    Checks,
    Simulation,
    Scenario(Vec<Need>),
    /// The check of rights. It cannot run by itself, but follows a whole tier.
    Rights,
}

impl Row {
    pub fn is(&self, tier: Tier, name: &str) -> bool {
        self.tier == tier && self.name == name
    }
}

/// Returns all rows, by tiers.
pub fn list() -> Result<Vec<Row>> {
    let row = |tier, name: &str, kind| Row {
        tier,
        name: name.to_owned(),
        kind,
    };
    let mut rows = Vec::new();
    for listed in scenarios::list()? {
        rows.push(row(listed.tier, &listed.name, Kind::Scenario(listed.needs)));
    }
    rows.push(row(Tier::E2e, CHECK_OF_RIGHTS, Kind::Rights));
    for (_, name) in simulation::parts() {
        rows.push(row(Tier::Simulation, &name, Kind::Simulation));
    }
    for scenario in whole_commands::SCENARIOS {
        rows.push(row(Tier::Node, scenario.name, Kind::Checks));
    }
    for tier in [Tier::Lint, Tier::Unit, Tier::Api, Tier::Node] {
        rows.push(row(tier, OTHER_TESTS, Kind::Checks));
    }
    rows.sort_by_key(|row| row.tier);
    Ok(rows)
}
