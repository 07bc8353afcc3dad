//! The providers and the plugin of a release for arm64 create a cluster in an emulator.

use std::{
    fs::{self, Permissions},
    mem,
    os::unix::fs::PermissionsExt,
    path::PathBuf,
    slice,
};

use anyhow::{Result, ensure};
use environment::{
    Environment,
    cluster::Shape,
    providers::{BACKUP, BOOTSTRAP, CONTROL_PLANE, CORE, DCS},
};
use xtask::{
    packages, paths,
    progress::Progress,
    providers::{self, PROVIDERS},
};

use super::common::basic;
use crate::scenarios::class::file::{self, ClusterFile};

pub async fn run(environment: &mut Environment, shape: &Shape, progress: &Progress) -> Result<()> {
    let emulator = packages::find("qemu-aarch64").unwrap_or_default();
    let built = paths::target().join("aarch64-unknown-linux-gnu/release");
    let wrappers = environment.dir.join("arm64");
    fs::create_dir_all(&wrappers)?;
    for name in providers::programs(&PROVIDERS) {
        let script = format!(
            "#!/bin/sh\nexec '{}' '{}' \"$@\"\n",
            emulator.display(),
            built.join(name).display()
        );
        fs::write(wrappers.join(name), script)?;
        fs::set_permissions(wrappers.join(name), Permissions::from_mode(0o755))?;
    }
    let native = use_programs(environment, wrappers).await?;
    let result = create_and_delete(environment, shape, progress).await;
    use_programs(environment, native).await?;
    result
}

/// Restarts the providers from another directory, and returns the previous one.
async fn use_programs(environment: &mut Environment, directory: PathBuf) -> Result<PathBuf> {
    let previous = mem::replace(&mut environment.inputs.binaries, directory);
    environment.restart_adapter(&[]).await?;
    environment
        .restart_managers(&[BOOTSTRAP, CONTROL_PLANE, DCS], &[])
        .await?;
    Ok(previous)
}

async fn create_and_delete(
    environment: &mut Environment,
    shape: &Shape,
    progress: &Progress,
) -> Result<()> {
    for (name, pid) in environment.pids() {
        let program = fs::read_link(format!("/proc/{pid}/exe"))?;
        ensure!(
            program.ends_with("qemu-aarch64") || name == CORE.name || name == BACKUP.name,
            "{name} is not emulated"
        );
    }
    let file = ClusterFile::new(environment, shape, progress).await?;
    fs::write(&file.path, basic(shape)?)?;
    file.change().await?;
    file::delete_all(environment, slice::from_ref(shape), progress).await
}
