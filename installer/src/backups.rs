//! Sets up the backups of the cluster.

use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use backup::Key;
use kube::{
    Api, ResourceExt,
    api::{ListParams, PostParams},
};
use local_cluster::process::Process;
use operations::{EtcdBackup, backup::EtcdBackupSpec};

use crate::{
    folder,
    kubernetes::Kubernetes,
    logins,
    store::{FOLDER, Store},
    waiting,
};

const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(3600);

/// Makes the `EtcdBackup` use the store of `site.yaml`. The user's schedule is kept.
pub async fn configure(management: &Kubernetes<'_>, store: &Store<'_>) -> Result<()> {
    let cluster = &management.installation.cluster;
    let api = Api::<EtcdBackup>::namespaced(management.client.clone(), &cluster.namespace);
    let listed = api.list(&ListParams::default()).await?;
    let existing = listed
        .into_iter()
        .find(|backup| backup.spec.cluster_name == cluster.name);
    let new = EtcdBackupSpec {
        cluster_name: cluster.name.clone(),
        key_secret_name: "backup-key".to_owned(),
        ..EtcdBackupSpec::default()
    };
    let mut backup = existing.unwrap_or_else(|| EtcdBackup::new(&cluster.name, new));
    let name = backup.name_any();
    ensure!(
        backup.spec.s3.is_none() || store.bucket().is_some(),
        "EtcdBackup {name} uses a bucket; add it to site.yaml as s3, so that `rescue` finds it, or \
         delete that object to use the share"
    );
    share_keys(management, store, &backup.spec.key_secret_name).await?;
    if let Some(secret) = store.bucket_secret() {
        management.apply_secret(secret).await?;
    }
    backup.spec.s3 = store.bucket();
    backup.spec.folder = backup.spec.s3.is_none().then(|| FOLDER.to_owned());
    if backup.uid().is_some() {
        api.replace(&name, &PostParams::default(), &backup).await?;
    } else {
        api.create(&PostParams::default(), &backup).await?;
    }
    Ok(())
}

/// Gives the folder and the Secret all keys that either has, or a first one.
async fn share_keys(management: &Kubernetes<'_>, store: &Store<'_>, name: &str) -> Result<()> {
    let entries = management
        .secrets()
        .get_opt(name)
        .await?
        .and_then(|secret| secret.data);
    let of_cluster = entries.as_ref().map(Key::of_entries).transpose();
    let of_cluster = of_cluster.map_err(|what| anyhow!("Secret {name} {what}"))?;
    let of_folder = store.key()?;
    let known = [of_folder.clone(), of_cluster.clone()]
        .into_iter()
        .flatten();
    let all = known
        .reduce(|first, second| first.added_to(&second))
        .unwrap_or_else(Key::generate);
    let differs = |key: Option<Key>| key.is_none_or(|key| key.digest() != all.digest());
    // The folder comes first, so that no snapshot has a key that only the cluster knows.
    if differs(of_folder) {
        folder::replace(&management.installation.folder.backup_key(), all.to_file())?;
    }
    if differs(of_cluster) {
        let entry = entries.and_then(|entries| entries.into_keys().next());
        let value = (
            entry.as_deref().unwrap_or("backup.key"),
            Some(all.to_file().to_string()),
        );
        management
            .apply_secret(logins::secret(name, [value]))
            .await?;
    }
    Ok(())
}

/// Waits for a verified snapshot of any Cluster.
pub async fn request_snapshot(own: &Kubernetes<'_>, namespace: &str, name: &str) -> Result<()> {
    let mut plugin = own.command_in(namespace, "kubectl-basalt");
    plugin.args(["backup", name]);
    Process::start("snapshot", &mut plugin, &own.installation.folder.logs())?
        .finish(SNAPSHOT_TIMEOUT)
        .await
}

/// Waits for a verified snapshot, and checks that a rescue on this computer would find it.
pub async fn take_snapshot(own: &Kubernetes<'_>, store: &Store<'_>) -> Result<()> {
    let installation = own.installation;
    let screen = &installation.screen;
    let newest = async || anyhow::Ok(store.own().await?.snapshots().await?.into_iter().next());
    let earlier = newest().await.ok().flatten();
    let cluster = &installation.cluster;
    let request = async || request_snapshot(own, &cluster.namespace, &cluster.name).await;
    waiting::retry(screen, request).await?;
    // An NFS client lists new files with a delay.
    waiting::retry(screen, async || {
        let found = newest()
            .await?
            .filter(|found| Some(found) != earlier.as_ref());
        let found = found.ok_or_else(|| {
            anyhow!("share.directory lacks the new snapshot; mount share.address there")
        })?;
        screen.detail(&format!("{} is stored and verified", found.name));
        Ok(())
    })
    .await
}
