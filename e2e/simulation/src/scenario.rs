//! What a run needs to know of a scenario.

use futures::future::BoxFuture;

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
