//! Installation of the backup add-on. Backups to a folder are in `store` of the environment's
//! directory.

use std::{fs, os::unix::fs::symlink};

use anyhow::Result;
use xtask::{fleet::Managers, progress::Progress, toolchain::etcd};

use crate::{
    environment::{Environment, Setup},
    process,
    providers::BACKUP,
};

/// Installs the add-on with clusterctl, and starts its manager.
pub async fn install(environment: &mut Environment, progress: &Progress) -> Result<()> {
    wait_until_installable(environment).await?;
    let mut init = environment
        .clusterctl
        .command(&environment.management, &["init", "--addon=backup"]);
    process::output(&mut init, None).await?;
    start_manager(environment, progress).await
}

/// Waits until `clusterctl init` can run again. While the namespace of its last probe is being
/// deleted, clusterctl takes cert-manager for missing.
pub async fn wait_until_installable(environment: &Environment) -> Result<()> {
    let mut kubectl = environment.management.kubectl();
    kubectl.args([
        "wait",
        "--for=delete",
        "--timeout=2m",
        "namespace/cert-manager-test",
    ]);
    process::output(&mut kubectl, None).await.map(drop)
}

/// Starts the manager after clusterctl has created the objects of the add-on.
pub async fn start_manager(environment: &mut Environment, progress: &Progress) -> Result<()> {
    // The store outlives a management cluster that was lost.
    let store = environment.dir.join("store");
    if !store.exists() {
        fs::create_dir(store)?;
        let releases = etcd::directory(etcd::PINNED, progress)?;
        symlink(releases, environment.dir.join("etcd-releases"))?;
    }
    environment.add_managers(&[BACKUP], &Setup::default()).await
}

/// Starts another management cluster as the target of a move. clusterctl needs each provider of the
/// source there, and an earlier scenario may have installed the add-on.
pub async fn start_move_target(source: &Environment, progress: &Progress) -> Result<Environment> {
    let mut target = source
        .start_another("target", Managers::Basalt, progress)
        .await?;
    if source.has_manager(BACKUP) {
        install(&mut target, progress).await?;
    }
    Ok(target)
}
