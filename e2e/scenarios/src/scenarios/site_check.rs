//! Runs `check --create` of the adapter.

use std::{fmt, fs, path::PathBuf, time::Duration};

use anyhow::{Context, Result};
use environment::{Environment, cluster::Shape, process::path_flag};
use serde::Deserialize;
use serde_json::Value;
use tokio::process::Command;
use xtask::paths;

const TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Deserialize)]
struct Report {
    findings: Vec<Finding>,
}

/// An item of the adapter's output.
#[derive(Debug, Deserialize)]
pub struct Finding {
    pub severity: Severity,
    pub subject: String,
    pub message: String,
}

#[derive(Debug, PartialEq, Eq, Deserialize)]
pub enum Severity {
    Ok,
    Warning,
    Problem,
}

impl fmt::Display for Finding {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            out,
            "{:?} {}: {}",
            self.severity, self.subject, self.message
        )
    }
}

/// Returns the directory of the share for boot media.
pub fn media_directory() -> PathBuf {
    paths::image_share().join("media")
}

/// Checks the site with the Secret among the objects of a cluster. `placement` has the flags that
/// name objects of the site. Returns the steps of the trial, and the problems of the site other
/// than those of its hosts.
pub async fn run(
    environment: &Environment,
    shape: &Shape,
    objects: &[Value],
    placement: &[String],
) -> Result<Vec<Finding>> {
    let secret = objects.iter().find(|object| object["kind"] == "Secret");
    let file = environment.dir.join(format!("{}-login.json", shape.name));
    fs::write(&file, secret.context("no Secret")?.to_string())?;
    // The only control plane machine does not need this address.
    let address = shape
        .control_plane_addresses()
        .pop()
        .context("no address")?;
    let mut check = Command::new(environment.inputs.binaries.join("basalt-dcs-adapter"));
    check.arg("check").arg(file).args(placement);
    check.args([
        "--create",
        "--brief",
        "--output=json",
        "--calls-per-second=100",
    ]);
    check.args([
        path_flag("ca-file", &environment.site.ca),
        path_flag("media-directory", media_directory()),
        format!("--address={address}"),
    ]);
    // The address is on loopback, where the SSH server of this computer would answer.
    check.args(["--mask=16", "--boot-timeout=20", "--probe-port=1"]);
    // The simulator picks its port for uploads itself, so the check is given a closed one, and its
    // findings about hosts are dropped. The trial uploads to the URL that the site answers with.
    check.arg("--upload-port=1");
    let output = tokio::time::timeout(TIMEOUT, check.kill_on_drop(true).output())
        .await
        .context("the check has not ended")??;
    let Report { mut findings } = serde_json::from_slice(&output.stdout)
        .with_context(|| String::from_utf8_lossy(&output.stderr).into_owned())?;
    findings.retain(|finding| !finding.subject.starts_with("host "));
    // With guests, the simulator detaches no volumes from running VMs.
    findings.retain(|finding| {
        finding.subject != "detach volume" || finding.severity != Severity::Warning
    });
    Ok(findings)
}
