//! Managers that may only access one namespace (`deploy/namespaced`), and their metrics
//! (`deploy/monitoring`).

use std::time::Duration;

use anyhow::Result;
use environment::{management::Management, managers::Manager, manifests, providers::DCS, wait};
use serde_json::{Value, json};
use xtask::paths;

use super::{objects, server::Server};

/// Timeout for the first reconcile, which adds most metrics.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Restarts the managers as leaders with the roles of the overlay, and reads their metrics with the
/// role for Prometheus.
pub async fn metrics_exist(
    server: &Server<'_>,
    management: &Management,
    managers: &mut [Manager],
) -> Result<()> {
    for manager in managers.iter_mut() {
        manager.process.stop().await;
        server
            .kubectl(
                &[
                    "delete",
                    "leases",
                    "--all",
                    "--namespace",
                    manager.provider().namespace,
                ],
                None,
            )
            .await?;
    }
    server
        .kubectl(
            &[
                "delete",
                "clusterrolebindings",
                "--selector=cluster.x-k8s.io/provider",
            ],
            None,
        )
        .await?;
    let monitoring = render(server, "monitoring").await?;
    let mut access = render(server, "namespaced").await?;
    access.extend(monitoring.iter().cloned());
    access.retain(|object| {
        ["ServiceAccount", "Role"]
            .iter()
            .any(|kind| object["kind"].to_string().contains(kind))
    });
    management.apply(&manifests::list(&access)).await?;
    for manager in managers.iter_mut() {
        manager.installed.add_arguments(vec![
            "--namespace=default".to_owned(),
            "--insecure-diagnostics=false".to_owned(),
        ]);
        manager.start_again()?;
        manager.wait_ready().await?;
    }
    let pool = objects::with(
        objects::example("dcs_pool", "operations")?,
        "/metadata/namespace",
        json!("default"),
    );
    management.apply(&manifests::list(&[pool])).await?;

    let token = [
        "create",
        "token",
        "basalt-metrics-reader",
        "--namespace",
        DCS.namespace,
    ];
    let token = server.kubectl(&token, None).await?;
    let client = reqwest::Client::builder()
        .tls_danger_accept_invalid_certs(true)
        .build()?;
    wait::until(TIMEOUT, async || {
        let mut all = String::new();
        for manager in managers.iter() {
            let request = client.get(format!(
                "https://127.0.0.1:{}/metrics",
                manager.installed.diagnostics_port()
            ));
            all += &request
                .bearer_auth(token.trim())
                .send()
                .await?
                .error_for_status()?
                .text()
                .await?;
        }
        Ok(wait::met(all.contains("dcs_pool_entries{"), || {
            "the pool has no metrics".to_owned()
        }))
    })
    .await
}

async fn render(server: &Server<'_>, overlay: &str) -> Result<Vec<Value>> {
    let folder = paths::workspace().join("deploy").join(overlay);
    manifests::documents(
        &server
            .kubectl(&["kustomize", &folder.to_string_lossy()], None)
            .await?,
    )
}
