//! Scenarios: what users do with the clusters of one provider.

mod bootstrap;
mod causes;
mod checks;
mod clusterctl_move;
mod control_plane;
mod dcs;
mod user;
mod volumes;

pub use self::control_plane::operations::overlaps;
use crate::scenario::Scenario;

pub const ALL: &[Scenario] = &[
    bootstrap::SCENARIO,
    control_plane::SCENARIO,
    control_plane::recovery::SCENARIO,
    control_plane::rotation::SCENARIO,
    control_plane::operations::SCENARIO,
    dcs::SCENARIO,
    volumes::SCENARIO,
    causes::SCENARIO,
];
