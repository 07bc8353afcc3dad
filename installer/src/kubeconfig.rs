//! Keeps the kubeconfig in the folder valid.

use anyhow::{Context, Result};
use backup::Objects;
use tempfile::NamedTempFile;

use crate::{configuration, folder, kubernetes::Kubernetes, store::Store, waiting};

/// Connects to the cluster. If the kubeconfig is lost, has expired, or is from before a rotation,
/// the one in the last backup replaces it.
pub async fn connect<'a>(store: &Store<'a>) -> Result<Kubernetes<'a>> {
    let installation = store.installation;
    let own = Kubernetes::own(installation).await;
    if own.is_ok() {
        return own;
    }
    match recover(store).await {
        Ok(()) => Kubernetes::own(installation).await,
        Err(error) if installation.folder.kubeconfig().exists() => {
            installation
                .screen
                .log(&format!("kubeconfig of the backup: {error:#}"));
            own
        }
        Err(error) => Err(error.context("the folder has no kubeconfig")),
    }
}

/// Like [`connect`], for a cluster that is known to return. While its machines start, it can stop
/// answering again.
pub async fn connect_patiently<'a>(store: &Store<'a>) -> Result<Kubernetes<'a>> {
    waiting::retry(&store.installation.screen, async || connect(store).await).await
}

async fn recover(store: &Store<'_>) -> Result<()> {
    let installation = store.installation;
    let objects = store.own().await?.contents.objects;
    let stored = Objects(&objects)
        .kubeconfig()
        .context("the backup has no kubeconfig")?;
    let candidate = NamedTempFile::new_in(&installation.folder.private)?;
    std::fs::write(&candidate, &stored)?;
    Kubernetes::connect(installation, candidate.path().to_owned()).await?;
    folder::replace(&installation.folder.kubeconfig(), stored)?;
    installation
        .screen
        .print("The kubeconfig was renewed from the backup.");
    configuration::write_variables(installation)
}

/// Saves the kubeconfig of the control plane provider, which renews it half a year before its end.
pub async fn save(management: &Kubernetes<'_>) -> Result<()> {
    let installation = management.installation;
    let name = format!("{}-kubeconfig", installation.cluster.name);
    let mut entries = management
        .secrets()
        .get(&name)
        .await?
        .data
        .unwrap_or_default();
    let kubeconfig = entries
        .remove("value")
        .context("the cluster has no kubeconfig")?;
    folder::replace(&installation.folder.kubeconfig(), kubeconfig.0)
}
