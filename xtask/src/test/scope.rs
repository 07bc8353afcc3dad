//! What a run has to do.

use anyhow::Result;
use xtask::{
    scenarios::{self, Choice, Listed},
    tier::Tier,
};

use super::{
    options::Options,
    rows::{OTHER_TESTS, Row},
};

/// The tiers, scenarios and other tests of a run.
pub struct Scope<'a> {
    pub options: &'a Options,
    pub tiers: Vec<Tier>,
    /// With `--all`, the only rows that run.
    rows: Option<Vec<Row>>,
    list: Vec<Listed>,
}

impl<'a> Scope<'a> {
    /// Returns all that the options select.
    pub fn of_options(options: &'a Options) -> Result<Self> {
        Ok(Self {
            options,
            tiers: options.tiers(),
            rows: None,
            list: scenarios::list()?,
        })
    }

    /// Returns some rows of `--all`.
    pub fn of_rows(options: &'a Options, rows: Vec<Row>) -> Result<Self> {
        let mut scope = Self::of_options(options)?;
        scope
            .tiers
            .retain(|tier| rows.iter().any(|row| row.tier == *tier));
        scope.rows = Some(rows);
        Ok(scope)
    }

    pub fn has_tier(&self, tier: Tier) -> bool {
        self.tiers.contains(&tier)
    }

    /// Returns whether what has this name in the table of `--all` runs.
    pub fn has(&self, tier: Tier, name: &str) -> bool {
        match &self.rows {
            Some(rows) => rows.iter().any(|row| row.is(tier, name)),
            // The filter then selects among these tests.
            None if name == OTHER_TESTS => self.has_tier(tier) && self.options.turn.is_none(),
            None => self.has_tier(tier) && self.options.matches(name),
        }
    }

    /// Returns the choice among the scenarios of a tier.
    pub fn choice(&self, tier: Tier) -> Choice {
        let mut choice = self.options.choice();
        if self.rows.is_some() {
            let of_tier = self.list.iter().filter(|listed| listed.tier == tier);
            let others = of_tier.filter(|listed| !self.has(tier, &listed.name));
            choice.except = others.map(|listed| listed.name.clone()).collect();
        }
        choice
    }

    /// Returns the scenarios of a tier that run if this host has their programs.
    pub fn scenarios(&self, tier: Tier) -> Vec<&Listed> {
        let choice = self.choice(tier);
        let mut selected = choice.select(&self.list, tier);
        selected.retain(|listed| self.has_tier(tier) && !choice.is_too_slow(listed));
        selected
    }
}
