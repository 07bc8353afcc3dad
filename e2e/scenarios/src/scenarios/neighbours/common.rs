//! What the scenarios of neighbours share.

use std::{fs, net::TcpListener, path::Path};

use anyhow::Result;
use environment::{Environment, cluster::Shape, example, process, versions};
use serde_json::Value;
use xtask::paths;

/// Returns `examples/basic.yaml` for a load balancer.
pub fn basic(shape: &Shape) -> Result<String> {
    Ok(example::behind_load_balancer(&example::read(
        "basic", shape,
    )?))
}

/// Returns that file with the next patch release.
pub fn upgraded(shape: &Shape) -> Result<String> {
    let next = versions::patch_after(&shape.version)?;
    let item = format!("- {{kubernetes: {next}, vmTemplate: basalt-node-{next}}}");
    Ok(basic(shape)?
        .replace(
            &format!("version: {}", shape.version),
            &format!("version: {next}"),
        )
        .replace("- kubernetes:", &format!("{item}\n      - kubernetes:")))
}

/// Reads a file in `deploy`, in YAML or JSON.
pub fn shipped(path: &str) -> Result<Value> {
    Ok(serde_saphyr::from_str(&fs::read_to_string(
        paths::workspace().join("deploy").join(path),
    )?)?)
}

pub fn free_port() -> Result<u16> {
    Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?.port())
}

/// Runs kubectl for the management cluster. Spaces separate the arguments.
pub async fn kubectl(environment: &Environment, arguments: &str) -> Result<String> {
    process::output(
        environment.management.kubectl().args(arguments.split(' ')),
        None,
    )
    .await
}

/// Applies the CRDs of a file or directory, and waits until they are served.
pub async fn install_crds(environment: &Environment, path: &Path) -> Result<()> {
    for verb in [
        ["apply", "--server-side"],
        ["wait", "--for=condition=Established"],
    ] {
        process::output(
            environment
                .management
                .kubectl()
                .args(verb)
                .arg("--filename")
                .arg(path),
            None,
        )
        .await?;
    }
    Ok(())
}
