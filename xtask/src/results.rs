//! Results of `cargo xtask test --all`. Each is appended to a file when its test ends, so that an
//! interrupted run loses only the tests in progress.

use std::{
    fs::{self, File},
    io::Write,
    path::Path,
};

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

/// Name of the check that follows a complete run of the scenarios with memory guests.
pub const CHECK_OF_RIGHTS: &str = "providers use all their rights, and need no others";

/// Environment variable with a regular expression that selects a part of Kubernetes' own tests.
pub const CONFORMANCE_FOCUS: &str = "BASALT_CONFORMANCE_FOCUS";

/// How a scenario, or a group of other tests, has ended.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Outcome {
    /// The tier. Two tiers can have a scenario of the same name.
    pub tier: String,
    /// The name of the scenario or the group.
    pub name: String,
    /// Whether it has passed.
    pub passed: bool,
    /// Its duration.
    pub seconds: u64,
}

impl Outcome {
    /// Adds a line to a file with a single write, because several processes share the file.
    pub fn append_to(&self, file: &Path) -> Result<()> {
        let line = serde_json::to_string(self)? + "\n";
        File::options()
            .create(true)
            .append(true)
            .open(file)
            .and_then(|mut opened| opened.write_all(line.as_bytes()))
            .with_context(|| format!("cannot write {}", file.display()))
    }
}

/// Returns the outcomes in a file, oldest first.
pub fn read(file: &Path) -> Result<Vec<Outcome>> {
    let text = fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
    let outcomes = serde_json::Deserializer::from_slice(&text).into_iter();
    outcomes
        .collect::<Result<_, _>>()
        .with_context(|| format!("{} has a damaged line; delete that line", file.display()))
}
