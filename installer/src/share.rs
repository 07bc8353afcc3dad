//! The NFS share, as this computer has mounted it.

use std::{
    fs::{Permissions, TryLockError},
    os::unix::fs::{MetadataExt, PermissionsExt, chown},
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use rustix::fs::{NFS_SUPER_MAGIC, statfs, statvfs};
use tokio::{
    fs::{self, File},
    io::BufReader,
};

use crate::site_file::Share;

/// The user and the group of the adapter in its Pod.
const ADAPTER_ID: u32 = 65532;

/// Fails if the files cannot be copied to the share. Returns what may fail later.
pub fn check(share: &Path, files: &[PathBuf]) -> Result<Vec<String>> {
    let shown = share.display();
    tempfile::NamedTempFile::new_in(share)
        .with_context(|| format!("cannot write to {shown}; mount the share there for your user"))?;
    let mut needed = 0;
    for file in files.iter().filter(|file| !has(share, file)) {
        needed += file.metadata()?.len();
    }
    check_space(share, needed)?;

    let mut doubts = Vec::new();
    if statfs(share)?.f_type != NFS_SUPER_MAGIC {
        doubts.push(format!(
            "{shown} is not an NFS mount; that works only on the NFS server itself"
        ));
    }
    let directory = share.metadata()?;
    let allows = |bit: u32| directory.mode() & bit != 0;
    if !(directory.uid() == ADAPTER_ID
        || directory.gid() == ADAPTER_ID && allows(0o020)
        || allows(0o002))
    {
        doubts.push(format!(
            "user {ADAPTER_ID} must be able to write to {shown}, but its mode does not allow that"
        ));
    }
    Ok(doubts)
}

/// Creates the directory for backups, and returns its group. The add-on in the cluster and that of
/// a rescue run as different users, so all files in it belong to this group.
pub fn prepare_backups(share: &Share) -> Result<u32> {
    let directory = share.backups();
    if !directory.try_exists()? {
        let new = tempfile::tempdir_in(&share.directory)?;
        // If the user is not in the group of the share, the user's own serves as well.
        let _ = chown(&new, None, Some(share.directory.metadata()?.gid()));
        std::fs::set_permissions(&new, Permissions::from_mode(0o2775))?;
        std::fs::rename(&new, &directory)
            .with_context(|| format!("cannot create {}", directory.display()))?;
    }
    Ok(directory.metadata()?.gid())
}

/// Keeps other computers from rescuing the same cluster while the file is open. A repair does not
/// need the share, so it goes on without the file.
pub fn lock_rescue(share: &Share, cluster: &str) -> Result<Option<std::fs::File>> {
    let path = share
        .directory
        .join(format!("rescue-{}.lock", cluster.replace('/', "_")));
    let Ok(file) = std::fs::File::create(&path) else {
        return Ok(None);
    };
    // This fails for the file of another user, who has done the same.
    let _ = file.set_permissions(Permissions::from_mode(0o666));
    // A share without locks must not prevent a rescue.
    ensure!(
        !matches!(file.try_lock(), Err(TryLockError::WouldBlock)),
        "another basalt-install is rescuing {cluster}; wait for it, or interrupt it"
    );
    Ok(Some(file))
}

pub fn check_space(directory: &Path, bytes: u64) -> Result<()> {
    let space = statvfs(directory)?;
    let free = space.f_bavail.saturating_mul(space.f_frsize);
    ensure!(
        free >= bytes,
        "{} needs {} MiB, but has {} MiB free",
        directory.display(),
        bytes.div_ceil(1 << 20),
        free >> 20
    );
    Ok(())
}

/// Returns whether the share has a complete copy of a file.
pub fn has(share: &Path, file: &Path) -> bool {
    let size = |path: &Path| path.metadata().ok().map(|metadata| metadata.len());
    size(&copy_of(share, file)) == size(file)
}

/// Copies a file, which gets its name when it is complete. The hosts can read it with any umask.
pub async fn copy(share: &Path, file: &Path) -> Result<()> {
    let target = copy_of(share, file);
    let partial = target.with_extension("partial");
    let copied = async {
        let mut source = BufReader::with_capacity(1 << 20, File::open(file).await?);
        let mut copy = File::create(&partial).await?;
        tokio::io::copy_buf(&mut source, &mut copy).await?;
        copy.set_permissions(Permissions::from_mode(0o644)).await?;
        copy.sync_all().await?;
        fs::rename(&partial, &target).await
    };
    copied
        .await
        .with_context(|| format!("cannot write {}", target.display()))
}

fn copy_of(share: &Path, file: &Path) -> PathBuf {
    share.join(file.file_name().unwrap_or_default())
}
