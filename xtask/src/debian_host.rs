//! An ordinary Debian system with Debian's kernel, on which a scenario tries sandbox guests.

use std::{fs, path::PathBuf};

use anyhow::{Context, Result};
use sha2::{Digest, Sha256};

use crate::{command, paths, progress::Progress, root};

/// The system runs programs that were built outside, so its C library must not be older.
const RELEASE: &str = "trixie";
const PACKAGES: &str = "linux-image-amd64,systemd-sysv,udev,kmod,iproute2,procps";

/// Returns the root file system. Builds it if it is not in the cache.
pub fn root(progress: &Progress) -> Result<PathBuf> {
    let key = Sha256::digest(format!("{RELEASE} {PACKAGES}"));
    let system = paths::cache().join(format!("debian-host-{key:.16x}"));
    if system.is_dir() {
        return Ok(system);
    }
    let stage = progress.stage("Debian with its kernel");
    let partial = tempfile::tempdir_in(paths::cache())?;
    let unfinished = partial.path().join("root");
    // In a mount namespace, because an interrupted installation leaves mounts in the target.
    let mut install = root::command("unshare");
    install
        .args(["--mount", "mmdebstrap", "--variant=minbase"])
        .args(["--dpkgopt=force-unsafe-io", "--include", PACKAGES, RELEASE])
        .arg(&unfinished)
        .args(std::env::var_os("BASALT_DEBIAN_MIRROR"));
    command::run(&mut install, &stage)
        .context("cannot install Debian; check the network, or set BASALT_DEBIAN_MIRROR")?;
    fs::rename(unfinished, &system)?;
    stage.done("");
    Ok(system)
}
