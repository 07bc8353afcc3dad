//! Draws edits from `edits.yaml`.

use std::fs;

use anyhow::{Context, Result};
use environment::{cluster::Shape, example};
use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};
use serde_json::Value;
use xtask::paths;

use crate::scenarios::class::{
    content::mark,
    state::{CONTROL_PLANE, items, text},
};

/// The parts of the file, for one cluster.
pub struct Edits {
    pub first: Value,
    ordinary: Value,
    mistakes: Value,
}

impl Edits {
    pub fn of(shape: &Shape) -> Result<Self> {
        let path = paths::workspace().join("e2e/scenarios/src/scenarios/class/drawn/edits.yaml");
        let text = example::localize(&fs::read_to_string(path)?, shape);
        let mut all: Value = serde_saphyr::from_str(&text)?;
        Ok(Self {
            first: all["first"].take(),
            ordinary: all["ordinary"].take(),
            mistakes: all["mistakes"].take(),
        })
    }

    /// Returns an edit for a Cluster.
    pub fn draw(&self, cluster: &Value, random: &mut StdRng) -> Result<Value> {
        let list = if random.random_bool(0.3) {
            &self.mistakes
        } else {
            &self.ordinary
        };
        let edit = choose(items(list).choose(random).context("no edits")?, random);
        let topology = &cluster["spec"]["topology"];
        let groups = items(&topology["workers"]["machineDeployments"]);
        let workers = groups
            .choose(random)
            .map_or("workers", |group| text(&group["name"]));
        let group = if random.random_bool(0.25) {
            CONTROL_PLANE
        } else {
            workers
        };
        let version = text(&topology["version"]);
        Ok(edit
            .to_string()
            .replace("WORKERS", workers)
            .replace("GROUP", group)
            .replace("VERSION", version)
            .replace("NEXT_PATCH", &environment::versions::patch_after(version)?)
            .replace("MARK", &mark(random.random_range(0..10_000)))
            .replace("NOW", &format!("{:.0}", jiff::Timestamp::now()))
            .parse()?)
    }
}

/// Replaces each `oneOf` by one of its items.
fn choose(value: &Value, random: &mut StdRng) -> Value {
    if let Some(chosen) = items(&value["oneOf"]).choose(random) {
        return choose(chosen, random);
    }
    match value {
        Value::Array(all) => all.iter().map(|item| choose(item, random)).collect(),
        Value::Object(fields) => fields
            .iter()
            .map(|(name, field)| (name, choose(field, random)))
            .collect(),
        other => other.clone(),
    }
}
