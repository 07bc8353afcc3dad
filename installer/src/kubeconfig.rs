//! Keeps the kubeconfig in the folder valid.

use anyhow::{Context, Result, ensure};
use backup::Objects;
use crypto::pki::{self, EncryptionAlgorithm::EcdsaP256};
use jiff::Timestamp;
use kubeadm::{kubeconfig, pki::Purpose};
use tempfile::NamedTempFile;

use crate::{
    configuration, folder,
    kubernetes::{Kubernetes, explain},
    store::Store,
};

/// Connects to the cluster. If the kubeconfig is lost, has expired, or is from before a rotation,
/// the one in the last backup replaces it.
pub async fn connect<'a>(store: &Store<'a>) -> Result<Kubernetes<'a>> {
    match probe(store).await {
        Ok(own) => Ok(own),
        Err(error) => Err(explain(error, &store.installation.folder.kubeconfig()).await),
    }
}

/// Like [`connect`], with only the cause in its error.
pub async fn probe<'a>(store: &Store<'a>) -> Result<Kubernetes<'a>> {
    let installation = store.installation;
    let path = installation.folder.kubeconfig();
    let own = Kubernetes::probe(installation, path.clone()).await;
    if own.is_ok() {
        return own;
    }
    match recover(store).await {
        Ok(()) => Kubernetes::probe(installation, path).await,
        Err(error) if path.exists() => {
            installation
                .screen
                .log(&format!("kubeconfig of the backup: {error:#}"));
            own
        }
        Err(error) => Err(error.context("the folder has no kubeconfig")),
    }
}

/// Returns the kubeconfig in the last backup. If that is old, it gets a new certificate.
pub async fn stored(store: &Store<'_>) -> Result<String> {
    let objects = store.own().await?.contents.objects;
    let objects = Objects(&objects);
    let text = objects
        .kubeconfig()
        .context("the backup has no kubeconfig")?;
    let text = String::from_utf8(text)?;
    let now = Timestamp::now();
    let has_expired = |certificate: &String| pki::expiry(certificate).is_ok_and(|end| end <= now);
    let is_expired = kubeconfig::client_certificates(&text)
        .iter()
        .any(has_expired);
    match objects.authority(Purpose::ClusterCa).filter(|_| is_expired) {
        Some(authority) => Ok(kubeconfig::renew(&text, &authority, EcdsaP256, now)?),
        None => Ok(text),
    }
}

async fn recover(store: &Store<'_>) -> Result<()> {
    let installation = store.installation;
    let stored = stored(store).await?;
    let tried = folder::read_optional(&installation.folder.kubeconfig())?;
    ensure!(tried.as_ref() != Some(&stored), "it is that of the folder");
    let candidate = NamedTempFile::new_in(&installation.folder.private)?;
    std::fs::write(&candidate, &stored)?;
    Kubernetes::probe(installation, candidate.path().to_owned()).await?;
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
