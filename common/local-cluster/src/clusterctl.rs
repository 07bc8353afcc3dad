//! clusterctl without the internet, and without the configuration of this computer's user.

use std::path::Path;

use tokio::process::Command;

use crate::process::Programs;

/// Returns a command that keeps its files in `home`.
pub fn command(programs: &Programs, home: &Path) -> Command {
    let mut clusterctl = programs.command("clusterctl");
    clusterctl
        .env("CLUSTERCTL_DISABLE_VERSIONCHECK", "true")
        .env("XDG_CONFIG_HOME", home)
        .env("HOME", home);
    clusterctl
}
