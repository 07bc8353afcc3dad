//! Kubernetes versions of workload clusters.

use anyhow::{Context, Result};
use xtask::toolchain;

/// Returns the Kubernetes version of the guest images.
pub fn pinned() -> Result<String> {
    toolchain::version_of("kubernetes")
}

/// Returns the release of the minor version before, with which upgrades begin.
pub fn previous() -> Result<String> {
    toolchain::version_of("kubernetes-previous")
}

/// Returns the next patch release.
pub fn patch_after(version: &str) -> Result<String> {
    let next = || {
        let (minor, patch) = version.rsplit_once('.')?;
        Some(format!("{minor}.{}", patch.parse::<u32>().ok()? + 1))
    };
    next().with_context(|| format!("{version:?} is not a version"))
}
