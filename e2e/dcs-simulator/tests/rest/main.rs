//! Tests of the REST API over TLS, of uploads and of the control API.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "helpers of tests fail as tests do"
)]

mod bodies;
mod calls;
mod check;
mod check_guest;
mod client;
mod differences;
mod faults;
mod guesses;
mod import;
mod inventory;
mod page;
mod record;
mod state;
