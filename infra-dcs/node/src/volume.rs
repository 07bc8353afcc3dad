//! What the kubelet asks of a volume. Each call can be repeated after a crash at any point.

use std::{
    fs::{self, File},
    path::Path,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};

use crate::{
    csi::{ExpandRequest, PublishRequest, StageRequest, Unit, Usage, VolumeAtPath},
    disk::Disk,
    file_system::FileSystem,
    host,
};

/// Attribute of a volume that the provider has created for a file system.
const MAY_FORMAT: &str = "formatIfEmpty";
/// Time in which a guest notices that a disk has grown. The kubelet waits two minutes for a call.
const RESCAN: Duration = Duration::from_secs(30);

/// The site has expanded a disk, but the guest will not see that while the disk stays attached.
#[derive(Debug, thiserror::Error)]
#[error("the node does not see the new size of the disk; move the pod to another node")]
pub struct OldSize;

/// Mounts the file system once for all pods of the node. `state` is the folder of the plugin.
pub fn stage(request: StageRequest, state: &Path) -> Result<()> {
    let disk = Disk::of_volume(&request.volume_id)?;
    let target = &request.staging_target_path;
    let Some(mount) = request.volume_capability.unwrap_or_default().mount else {
        return Ok(());
    };
    if disk.is_mounted_at(target)? {
        return Ok(());
    }
    // A disk that was detached by force leaves its mount, and returns as another device.
    host::unmount(target)?;
    let file_system = FileSystem::parse(&mount.fs_type)?;
    let may_format = request
        .volume_context
        .get(MAY_FORMAT)
        .is_some_and(|value| value == "true");
    let intent = state.join(format!("formatting-{}", request.volume_id));
    file_system.prepare(&disk, may_format, &intent)?;
    let options = [vec!["defaults".to_owned()], mount.mount_flags]
        .concat()
        .join(",");
    host::run(&[
        "mount",
        "-t",
        file_system.name(),
        "-o",
        &options,
        "--",
        &disk.path,
        target,
    ])
    .map(drop)
}

/// Gives the file system or the device to one pod.
pub fn publish(request: PublishRequest) -> Result<()> {
    let disk = Disk::of_volume(&request.volume_id)?;
    let target = &request.target_path;
    let has_file_system = request
        .volume_capability
        .unwrap_or_default()
        .mount
        .is_some();
    if has_file_system {
        let staged = &request.staging_target_path;
        // The pod would otherwise write to a disk of the node.
        ensure!(
            disk.is_mounted_at(staged)?,
            "the volume is not mounted at {staged}; delete the pod"
        );
        if !disk.is_mounted_at(target)? {
            host::unmount(target)?;
            fs::create_dir_all(target)?;
            host::run(&["mount", "--bind", "--", staged, target])?;
        }
    } else if host::mounted_at(target)?.is_none() {
        File::create(target)?;
        host::run(&["mount", "--bind", "--", &disk.path, target])?;
    }
    if request.readonly {
        host::run(&["mount", "-o", "remount,bind,ro", "--", target])?;
    }
    Ok(())
}

/// Takes the volume from a pod. The disk may be detached already.
pub fn unpublish(request: VolumeAtPath) -> Result<()> {
    host::unmount(&request.path)?;
    host::remove(Path::new(&request.path))
}

pub fn expand(request: ExpandRequest) -> Result<()> {
    let disk = Disk::of_volume(&request.volume_id)?;
    let required = request.capacity_range.unwrap_or_default().required_bytes;
    wait_for_size(required, RESCAN, || disk.size())?;
    match request.volume_capability.unwrap_or_default().mount {
        Some(mount) => {
            FileSystem::parse(&mount.fs_type)?.expand(&disk, &request.staging_target_path)
        }
        None => Ok(()),
    }
}

/// The kubelet does not ask again after [`OldSize`], so a slow guest gets some time.
pub fn wait_for_size(
    required: u64,
    patience: Duration,
    size: impl Fn() -> Result<u64>,
) -> Result<()> {
    let started = Instant::now();
    while size()? < required {
        ensure!(started.elapsed() < patience, OldSize);
        thread::sleep(Duration::from_millis(500));
    }
    Ok(())
}

pub fn usage(request: VolumeAtPath) -> Result<Vec<Usage>> {
    if !fs::metadata(&request.path)?.is_dir() {
        let total = Disk::of_volume(&request.volume_id)?.size()?;
        return Ok(vec![Usage {
            total,
            unit: Unit::Bytes.into(),
            ..Usage::default()
        }]);
    }
    let found = rustix::fs::statvfs(&request.path)?;
    let bytes = Usage {
        available: found.f_bavail * found.f_frsize,
        total: found.f_blocks * found.f_frsize,
        used: found.f_blocks.saturating_sub(found.f_bfree) * found.f_frsize,
        unit: Unit::Bytes.into(),
    };
    let inodes = Usage {
        available: found.f_ffree,
        total: found.f_files,
        used: found.f_files.saturating_sub(found.f_ffree),
        unit: Unit::Inodes.into(),
    };
    Ok(vec![bytes, inodes])
}
