//! Rules for the repository as a whole.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "helpers of tests fail as tests do"
)]

mod dependencies;
mod effects;
mod frozen_templates;
mod libraries;
mod links;
mod node_image;
mod upstream_crds;
