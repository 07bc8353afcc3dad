//! Installs cert-manager and the providers in the new cluster, and checks that they can work there.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::{
    apps::v1::Deployment,
    core::v1::{Event, Secret},
};
use kube::{Api, ResourceExt, api::ListParams};
use kubectl_basalt::{
    access::{adapter::Adapter, read, sites},
    doctor::sites::{Severity, SiteCheck},
};

use crate::{bundle::Provider, configuration, kubernetes::Kubernetes};

/// Label of everything that clusterctl installs.
const INSTALLED: &str = "clusterctl.cluster.x-k8s.io";
const INTERVAL: Duration = Duration::from_secs(3);
/// Pods have warnings in every healthy start, such as about a certificate that is being issued.
const WARN_AFTER: Duration = Duration::from_secs(90);
const TIMEOUT: Duration = Duration::from_secs(900);

pub async fn install(own: &Kubernetes<'_>) -> Result<()> {
    let installation = own.installation;
    // clusterctl takes cert-manager for installed as soon as its kinds exist. Only a provider
    // proves that an earlier run got further. Without this kind, clusterctl completes cert-manager.
    if own.list(read::PROVIDER).await?.is_empty() {
        own.kubectl(
            &[
                "delete",
                "crd",
                "--selector",
                INSTALLED,
                "--field-selector=metadata.name=issuers.cert-manager.io",
            ],
            None,
        )
        .await?;
    }
    let configuration = configuration::kept(installation);
    let providers = installation
        .bundle
        .required_providers()
        .map(Provider::argument);
    let mut init = Box::pin(own.clusterctl("init", &configuration, providers));
    let mut is_applied = false;
    let started = Instant::now();
    loop {
        tokio::select! {
            result = &mut init, if !is_applied => { result?; is_applied = true; }
            () = tokio::time::sleep(INTERVAL) => {}
        }
        let waiting = match first_unavailable(own, started.elapsed() > WARN_AFTER).await {
            Ok(None) if is_applied => return Ok(()),
            Ok(None) => "clusterctl".to_owned(),
            Ok(Some(deployment)) => deployment,
            Err(error) => format!("the API server: {error}"),
        };
        ensure!(started.elapsed() < TIMEOUT, "waited in vain for {waiting}");
        installation
            .screen
            .detail(&format!("waiting for {waiting}"));
    }
}

/// Describes the oldest Deployment without an available Pod. The later ones may depend on it.
async fn first_unavailable(own: &Kubernetes<'_>, with_warning: bool) -> Result<Option<String>> {
    let all = Api::<Deployment>::all(own.client.clone())
        .list(&ListParams::default().labels(INSTALLED))
        .await?;
    let available = |deployment: &Deployment| deployment.status.as_ref()?.available_replicas;
    let unavailable = all
        .into_iter()
        .filter(|deployment| available(deployment).unwrap_or_default() == 0);
    let Some(deployment) = unavailable.min_by_key(ResourceExt::creation_timestamp) else {
        return Ok(None);
    };
    let mut text = deployment.name_any();
    if with_warning {
        let events = Api::<Event>::namespaced(
            own.client.clone(),
            &deployment.namespace().unwrap_or_default(),
        );
        let warnings = events
            .list(&ListParams::default().fields("type=Warning"))
            .await?;
        let last = warnings
            .into_iter()
            .max_by_key(|event| event.last_timestamp.clone());
        text.extend(
            last.and_then(|event| event.message)
                .map(|message| format!(": {message}")),
        );
    }
    Ok(Some(text))
}

/// Fails unless the adapter's Pod reaches the site and can write to the share.
pub async fn check_adapter(own: &Kubernetes<'_>, login: &Secret) -> Result<()> {
    let output = Adapter::find(&own.client)
        .await?
        .run("check", &sites::as_input(login)?)
        .await?;
    let check: SiteCheck =
        serde_json::from_str(&output).context("unknown output of the adapter")?;
    let problems: String = check
        .findings
        .iter()
        .filter(|finding| finding.severity == Severity::Problem)
        .map(|finding| format!("\n  - {}: {}", finding.subject, finding.message))
        .collect();
    ensure!(
        problems.is_empty(),
        "the nodes must reach the site, and user 65532 on them must be able to write to \
         {}:{problems}",
        own.installation.settings.share.address
    );
    Ok(())
}
