//! Scenarios: what users do with the clusters of one provider.

mod bootstrap;
mod causes;
mod checks;
mod clusterctl_move;
mod control_plane;
mod dcs;
mod user;

use futures::future::BoxFuture;

pub use self::control_plane::operations::overlaps;
use crate::{faults::RunSize, journal::Violation, world::World};

#[derive(Clone, Copy)]
pub struct Scenario {
    /// Name in commands.
    pub name: &'static str,
    pub size: RunSize,
    /// Number of worlds in the simulation tier. Providers that can lose data have more.
    pub worlds: u64,
    /// Returns the effects of the provider, which name its crash points.
    pub effects: fn() -> Vec<&'static str>,
    /// Returns the names of the mistakes that its users make.
    pub mistakes: fn() -> Vec<&'static str>,
    pub run: fn(World) -> BoxFuture<'static, Result<(), Violation>>,
}

pub const ALL: &[Scenario] = &[
    bootstrap::SCENARIO,
    control_plane::SCENARIO,
    control_plane::recovery::SCENARIO,
    control_plane::rotation::SCENARIO,
    control_plane::operations::SCENARIO,
    dcs::SCENARIO,
    causes::SCENARIO,
];

/// Password of the DCS site. It must not appear in statuses, annotations and logs.
pub const PASSWORD: &str = "canary-9f3a5c";
