//! The tiers of `cargo xtask test`.

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

/// A group of tests with the same needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Tier {
    /// Formatting, clippy, generated files, dependencies, the book and examples in comments
    Lint,
    /// Unit tests, property tests and snapshots. Servers run in the test's own process
    Unit,
    /// Controllers in simulated environments with injected faults
    Simulation,
    /// CRDs, webhooks and RBAC with a real etcd and API server
    Api,
    /// All components with memory guests
    E2e,
    /// All components with sandbox guests. Requires root
    Node,
}
