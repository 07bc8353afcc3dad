//! Tests the programs behind real proxies.

use std::env;

use anyhow::Result;
use xtask::packages;

use super::{programs::TestTarget::Integration, tally::Tally, tiers::Tiers};
use crate::environment;

/// The proxies and their packages. The package `tinyproxy` would start a service.
const PROXIES: [(&str, &str); 2] = [("tinyproxy", "tinyproxy-bin"), ("microsocks", "microsocks")];

/// Runs the selected tests. They are skipped if the proxies cannot be installed.
pub fn run(tiers: &Tiers<'_>) -> Result<Tally> {
    let Some(mut tests) = tiers.ignored_if_selected(Integration("proxies"))? else {
        return Ok(Tally::default());
    };
    if let Err(reason) = packages::require(&PROXIES, tiers.progress) {
        return Ok(Tally::skipped("real proxies", &format!("{reason:#}")));
    }
    environment::build_backup(tiers.progress)?;
    let kubectl = tiers.prepared()?.tool("kubectl");
    let directories = env::join_paths([environment::binaries(), kubectl.with_file_name("")])?;
    tiers.run_tests(tests.env("BASALT_PROGRAMS", directories))
}
