//! Scenarios that run commands of `cargo xtask` as a user does. They need root and `--soak`.

use anyhow::Result;
use xtask::{needs::Program, progress::Progress};

use super::{options::Options, release, tutorial};

/// A scenario that needs no environment.
pub struct Scenario {
    pub name: &'static str,
    /// What it needs of the host, beyond sandbox guests.
    pub programs: &'static [Program],
    pub function: fn(&Options, &Progress) -> Result<()>,
}

pub const SCENARIOS: [Scenario; 6] = [
    Scenario {
        name: "the tutorial works",
        programs: &[],
        function: tutorial::run,
    },
    Scenario {
        name: "release: the image of the load balancer runs its programs",
        programs: &[],
        function: |_, progress| release::run_ignored("keepalived", progress),
    },
    Scenario {
        name: "release: programs ignore the name services of their host",
        programs: &[],
        function: |_, progress| release::run_ignored("name_services", progress),
    },
    Scenario {
        name: "release: the checksums are signed without a network",
        programs: &[Program::new("cosign", &[])],
        function: |_, _| release::is_signed(),
    },
    Scenario {
        name: "release: the archive of the demo needs no checkout",
        programs: &[],
        function: |_, progress| release::demo_runs_alone(progress),
    },
    Scenario {
        name: "release: two builds give the same images",
        programs: &[],
        function: |_, progress| release::is_reproducible(progress),
    },
];
