//! Installs cert-manager and the providers in the new cluster, and checks that they can work there.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use cluster_api::version::Version;
use k8s_openapi::api::{
    apps::v1::Deployment,
    core::v1::{Event, Secret},
};
use kube::{
    Api, ResourceExt,
    api::{ListParams, PostParams},
};
use kubectl_basalt::{
    access::{adapter::Adapter, read, sites},
    doctor::sites::{Severity, SiteCheck},
    object::text,
};
use local_cluster::providers::{BACKUP, DCS};
use serde_json::json;

use crate::{configuration, deployments::disruption_budget, kubernetes::Kubernetes, waiting};

/// Label of everything that clusterctl installs.
const INSTALLED: &str = "clusterctl.cluster.x-k8s.io";
const ISSUER: read::Kind = read::Kind {
    group: "cert-manager.io",
    version: "v1",
    name: "Issuer",
};
const INTERVAL: Duration = Duration::from_secs(3);
/// Pods have warnings in every healthy start, such as about a certificate that is being issued.
const WARN_AFTER: Duration = Duration::from_secs(90);
const TIMEOUT: Duration = Duration::from_secs(900);

/// Installs what is missing, upgrades what is older than the bundle, and waits until all run.
pub async fn install(own: &Kubernetes<'_>) -> Result<()> {
    let installation = own.installation;
    let mut init = Box::pin(apply(own));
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

async fn apply(own: &Kubernetes<'_>) -> Result<()> {
    let installed = own.list(read::PROVIDER).await?;
    // clusterctl takes cert-manager for installed as soon as its kinds exist. Only a provider
    // proves that an earlier run got further. Without this kind, clusterctl completes cert-manager.
    // Deleting the kind would also delete its objects.
    if installed.is_empty() && own.list(ISSUER).await?.is_empty() {
        let issuers = "--field-selector=metadata.name=issuers.cert-manager.io";
        own.kubectl(&["delete", "crd", "--selector", INSTALLED, issuers], None)
            .await?;
    }
    // The standard `restricted` forbids the volume of the share.
    for provider in [DCS, BACKUP] {
        own.label_namespace(
            provider.namespace,
            "pod-security.kubernetes.io/enforce",
            "baseline",
        )
        .await?;
    }
    let mut missing = Vec::new();
    let mut older = Vec::new();
    for provider in &own.installation.bundle.index.providers {
        match installed
            .iter()
            .find(|found| found.name_any() == provider.label)
        {
            None => missing.push(provider.argument()),
            Some(found)
                if text(found, "/version").parse::<Version>()? < provider.version.parse()? =>
            {
                older.push(provider.argument());
            }
            Some(_) => {}
        }
    }
    let configuration = configuration::kept(own.installation);
    if !older.is_empty() {
        older.insert(0, "apply".to_owned());
        own.clusterctl("upgrade", &configuration, older).await?;
    }
    if !missing.is_empty() {
        own.clusterctl("init", &configuration, missing).await?;
    }
    waiting::retry(&own.installation.screen, async || {
        update_deployments(own).await
    })
    .await
}

/// clusterctl skips a provider that has the version of its package.
async fn update_deployments(own: &Kubernetes<'_>) -> Result<()> {
    let layout = configuration::layout(own.installation)?;
    for running in deployments(own).await? {
        let wanted = layout.applied_to(json!(running));
        if let Some(budget) = disruption_budget(&wanted) {
            own.apply(&budget).await?;
        }
        let wanted: Deployment = serde_json::from_value(wanted)?;
        if wanted != running {
            Api::namespaced(own.client.clone(), &running.namespace().unwrap_or_default())
                .replace(&running.name_any(), &PostParams::default(), &wanted)
                .await?;
        }
    }
    Ok(())
}

async fn deployments(own: &Kubernetes<'_>) -> Result<Vec<Deployment>> {
    let parameters = ListParams::default().labels(INSTALLED);
    Ok(Api::all(own.client.clone()).list(&parameters).await?.items)
}

/// Returns whether a Pod is available, and all Pods have the current template.
fn is_available(deployment: &Deployment) -> bool {
    deployment.status.as_ref().is_some_and(|status| {
        status.observed_generation >= deployment.metadata.generation
            && status.updated_replicas == status.replicas
            && status.available_replicas > Some(0)
    })
}

/// Fails unless each provider renews its lease.
pub async fn ensure_running(own: &Kubernetes<'_>) -> Result<()> {
    let stopped = read::stopped_providers(&own.client).await;
    ensure!(
        stopped.unreadable.is_empty(),
        "cannot read {}",
        stopped.unreadable.join("; ")
    );
    ensure!(
        stopped.found.is_empty(),
        "a provider does not run; `kubectl basalt why` names it"
    );
    Ok(())
}

/// Describes the oldest Deployment that is not available. The later ones may depend on it.
async fn first_unavailable(own: &Kubernetes<'_>, with_warning: bool) -> Result<Option<String>> {
    let unavailable = deployments(own)
        .await?
        .into_iter()
        .filter(|deployment| !is_available(deployment));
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
        "the nodes must reach the site, and for uploads its hosts, and user 65532 on them must be \
         able to write to {}:{problems}",
        own.installation.settings.share.address
    );
    Ok(())
}
