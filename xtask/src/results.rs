//! What `e2e run` tells `cargo xtask test --all` when a scenario has ended.

use serde::{Deserialize, Serialize};

use crate::tier::Tier;

/// Name of the check that follows a complete run of the scenarios with memory guests.
pub const CHECK_OF_RIGHTS: &str = "providers use all their rights, and need no others";

/// Environment variable with a regular expression that selects a part of Kubernetes' own tests.
pub const CONFORMANCE_FOCUS: &str = "BASALT_CONFORMANCE_FOCUS";

/// Environment variable with the names of the only cases that a scenario runs.
pub const CASES: &str = "BASALT_CASE";

/// Environment variable with the minutes for which a scenario draws new rounds.
pub const MINUTES: &str = "BASALT_MINUTES";

/// The duration without [`MINUTES`], and the shortest one that counts as a result.
pub const DEFAULT_MINUTES: u64 = 60;

/// How a scenario, or a group of other tests, has ended.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Outcome {
    /// The tier. Two tiers can have a scenario of the same name.
    pub tier: Tier,
    /// The name of the scenario or the group.
    pub name: String,
    /// Whether it has passed.
    pub passed: bool,
    /// Its duration.
    pub seconds: u64,
    /// Whether a scenario has read the manual, which then belongs to its sources.
    pub has_read_manual: bool,
}
