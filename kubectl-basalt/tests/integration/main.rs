//! Tests of the commands, with recorded states and API servers in the test process.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "helpers of tests fail as tests do"
)]

mod add_ons;
mod cures;
mod doctor;
mod new;
mod outages;
mod plan;
mod registry;
mod secrets;
mod sites;
mod states;
mod watch;
