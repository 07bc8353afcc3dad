//! The end-to-end scenarios, the checks with a real API server, and the benchmarks. The crate
//! `environment` starts the components for them.
//!
//! The modules are listed in layers. A module never imports one of a later layer.

// Checks, measurements and requests.
mod conformance;
mod effects;
mod invariants;
mod measure;
mod requests;
pub mod tally;

// Benchmarks with many machines.
pub mod dcs_bench;
pub mod fleet;

// Tests.
pub mod api_tier;
pub mod scenarios;

// Benchmarks of one cluster, which use steps of the scenarios.
pub mod bench;
