//! `kubectl basalt doctor` with real API servers, for the checks that need more than objects.

use std::{path::Path, process::Output, time::Duration};

use anyhow::{Context, Result, ensure};
use environment::{Environment, cluster::Shape, network::Guests};
use serde_json::{Value, json};
use tokio::{process::Command, time::timeout};

const TIMEOUT: Duration = Duration::from_secs(120);

/// Checks a cluster that works: as an administrator, and as a user without rights.
pub async fn check(environment: &Environment, shape: &Shape) -> Result<()> {
    let management = &environment.management;
    let diagnosis = run(
        environment,
        &management.kubeconfig,
        shape,
        &["--secrets", "--network"],
    )
    .await?;
    expect(
        &diagnosis,
        &[
            "rights",
            "contract",
            "secrets",
            "keepalived",
            "power-cut",
            "etcd",
        ],
        "Ok",
    )?;
    // Memory guests serve etcd only through their API server.
    expect(
        &diagnosis,
        &["etcd-port"],
        if environment.network.guests == Guests::Sandbox {
            "Ok"
        } else {
            "Warning"
        },
    )?;

    let metadata = json!({"name": "guest", "namespace": shape.namespace});
    management
        .apply(
            &json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata})
                .to_string(),
        )
        .await?;
    let guest = management
        .service_account_kubeconfig(&shape.namespace, "guest")
        .await?;
    let diagnosis = run(
        environment,
        &guest,
        shape,
        &["--secrets", "--network", "--sites"],
    )
    .await?;
    expect(&diagnosis, &["rights"], "Warning")?;
    expect(
        &diagnosis,
        &[
            "contract",
            "secrets",
            "etcd",
            "etcd-port",
            "sites",
            "orphans",
        ],
        "Skipped",
    )
}

/// Checks the site through the adapter in the Pod of the provider.
pub async fn check_site(environment: &Environment, shape: &Shape) -> Result<()> {
    let diagnosis = run(
        environment,
        &environment.management.kubeconfig,
        shape,
        &["--sites"],
    )
    .await?;
    expect(
        &diagnosis,
        &[
            "providers",
            "leases",
            "site-clock",
            "site-drs",
            "site-storage",
            "sites",
            "orphans",
        ],
        "Ok",
    )
}

/// Runs `kubectl basalt` in the namespace of a cluster. Its exit code also depends on what a
/// scenario does not check.
pub async fn plugin(
    environment: &Environment,
    kubeconfig: &Path,
    shape: &Shape,
    arguments: &[&str],
) -> Result<Output> {
    let mut plugin = Command::new(environment.inputs.binaries.join("kubectl-basalt"));
    plugin
        .args(arguments)
        .args(["--namespace", &shape.namespace, "--kubeconfig"])
        .arg(kubeconfig);
    Ok(timeout(TIMEOUT, plugin.kill_on_drop(true).output()).await??)
}

async fn run(
    environment: &Environment,
    kubeconfig: &Path,
    shape: &Shape,
    options: &[&str],
) -> Result<Value> {
    let output = plugin(
        environment,
        kubeconfig,
        shape,
        &[&["doctor", "--output=json"], options].concat(),
    )
    .await?;
    serde_json::from_slice(&output.stdout)
        .with_context(|| String::from_utf8_lossy(&output.stderr).into_owned())
}

fn expect(diagnosis: &Value, ids: &[&str], level: &str) -> Result<()> {
    for id in ids {
        let mut checks = diagnosis["checks"].as_array().into_iter().flatten();
        let has_level = checks.any(|check| check["id"] == *id && check["level"] == level);
        ensure!(
            has_level,
            "check {id} of doctor is not {level}: {diagnosis:#}"
        );
    }
    Ok(())
}
