//! Templates of `clusterctl generate cluster`, and the example of the objects that they refer to.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use xtask::paths;

use super::{Check, check, objects::NAMESPACE, published, server::Server};
use crate::{clusterctl, demo, manifests, process};

/// Variables without a default.
const VARIABLES: [(&str, &str); 7] = [
    ("DCS_CONTROL_PLANE_HOST", "127.0.0.9"),
    ("DCS_DATASTORE_CLUSTER", "nodes"),
    ("DCS_FOLDER", "kubernetes"),
    ("DCS_PORT_GROUP", "nodes"),
    ("DCS_SSH_KEY", "ssh-ed25519 AAAA user"),
    ("DCS_SWITCH", "kubernetes"),
    ("DCS_VM_TEMPLATE", "node"),
];

pub fn checks<'a>(server: &'a Server<'a>, toolchain: &'a Path) -> Result<Vec<Check<'a>>> {
    let directory = paths::workspace().join("infra-dcs/templates");
    let templates = fs::read_dir(&directory).with_context(|| format!("cannot read {}", directory.display()))?;
    let files = templates.filter(|entry| !entry.as_ref().is_ok_and(|entry| entry.path().is_dir()));
    let checks = files.map(|template| {
        let template = template?.path();
        let name = template.file_name().unwrap_or_default().to_string_lossy().into_owned();
        Ok(check(format!("{name} passes a server-side dry run"), is_accepted(server, toolchain, template)))
    });
    checks.collect()
}

async fn is_accepted(server: &Server<'_>, toolchain: &Path, template: PathBuf) -> Result<()> {
    let mut generate = clusterctl::command(toolchain, &paths::run_dir("api"));
    generate
        .args(["generate", "cluster", "generated", "--control-plane-machine-count=3", "--worker-machine-count=2"])
        .arg(format!("--kubernetes-version={}", demo::pinned_version()?))
        .arg(format!("--target-namespace={NAMESPACE}"))
        .arg("--from")
        .arg(template)
        .envs(VARIABLES);
    let objects = manifests::documents(&process::output(&mut generate, None).await?)?;
    published::applied(server, objects, true).await
}
