//! Code that `cargo xtask` shares with the end-to-end tests: paths, commands, progress, third-party
//! binaries and system packages.

pub mod cloud_init;
pub mod command;
pub mod dcs_bench;
pub mod debian_host;
pub mod fleet;
pub mod host;
pub mod manual;
pub mod milestone;
pub mod needs;
pub mod packages;
pub mod paths;
pub mod pins;
pub mod progress;
pub mod providers;
pub mod proxy;
pub mod releases;
pub mod repository;
pub mod results;
pub mod root;
pub mod run_folder;
pub mod scenarios;
pub mod tier;
pub mod toolchain;
pub mod unpacked;
