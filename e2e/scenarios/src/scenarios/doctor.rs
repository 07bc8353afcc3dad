//! `kubectl basalt doctor` with real API servers, for the checks that need more than objects.

use std::{path::Path, time::Duration};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tokio::{process::Command, time::timeout};

use crate::{cluster::Shape, environment::Environment, network::Guests};

const TIMEOUT: Duration = Duration::from_secs(120);

/// Checks a cluster that works: as an administrator, and as a user without rights.
pub async fn check(environment: &Environment, shape: &Shape) -> Result<()> {
    let management = &environment.management;
    let diagnosis = run(environment, &management.kubeconfig, shape, &["--secrets", "--network"]).await?;
    expect(&diagnosis, &["rights", "contract", "secrets", "etcd"], "Ok")?;
    // Memory guests serve etcd only through their API server.
    expect(&diagnosis, &["etcd-port"], if environment.network.guests == Guests::Sandbox { "Ok" } else { "Warning" })?;

    let metadata = json!({"name": "guest", "namespace": shape.namespace});
    management.apply(&json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata}).to_string()).await?;
    let guest = management.service_account_kubeconfig(&shape.namespace, "guest").await?;
    let diagnosis = run(environment, &guest, shape, &["--secrets", "--network", "--sites"]).await?;
    expect(&diagnosis, &["rights"], "Warning")?;
    expect(&diagnosis, &["contract", "secrets", "etcd", "etcd-port", "sites", "orphans"], "Skipped")
}

/// Checks the site through the adapter in the Pod of the provider.
pub async fn check_site(environment: &Environment, shape: &Shape) -> Result<()> {
    let diagnosis = run(environment, &environment.management.kubeconfig, shape, &["--sites"]).await?;
    expect(&diagnosis, &["providers", "leases", "site-clock", "site-drs", "site-storage", "sites", "orphans"], "Ok")
}

async fn run(environment: &Environment, kubeconfig: &Path, shape: &Shape, options: &[&str]) -> Result<Value> {
    let mut doctor = Command::new(environment.inputs.binaries.join("kubectl-basalt"));
    doctor.args(["doctor", "--output=json", "--namespace", &shape.namespace]).args(options);
    // The exit code also depends on other checks, which fail where the providers have no Pods.
    let output = timeout(TIMEOUT, doctor.arg("--kubeconfig").arg(kubeconfig).kill_on_drop(true).output()).await??;
    serde_json::from_slice(&output.stdout).with_context(|| String::from_utf8_lossy(&output.stderr).into_owned())
}

fn expect(diagnosis: &Value, ids: &[&str], level: &str) -> Result<()> {
    for id in ids {
        let mut checks = diagnosis["checks"].as_array().into_iter().flatten();
        let has_level = checks.any(|check| check["id"] == *id && check["level"] == level);
        ensure!(has_level, "check {id} of doctor is not {level}: {diagnosis:#}");
    }
    Ok(())
}
