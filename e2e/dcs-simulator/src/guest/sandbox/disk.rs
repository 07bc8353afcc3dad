//! Data disks, which are loop devices of the volumes' backing files.

use std::{
    fs, io,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result};
use guest_platform::GuestDisk;
use rustix::fs::{FileType, Mode, major, makedev, minor, mknodat};
use tokio::process::Command;
use tracing::debug;

use super::command;

const BLOCK_DEVICES: &str = "/sys/block";

/// Major number of loop devices.
const LOOP_MAJOR: u32 = 7;

/// A loop device, and its name in the guest.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Device {
    /// Name in the guest, such as `vdb`.
    pub name: String,
    /// Minor number of the loop device.
    pub minor: u32,
    /// Serial number.
    #[serde(default)]
    pub serial: String,
}

impl Device {
    /// Creates the node in the `/dev` of a guest, and the link of udev.
    pub fn show(&self, dev: &Path) -> Result<()> {
        create_node(&dev.join(&self.name), self.minor)?;
        if !self.serial.is_empty() {
            symlink(format!("../../{}", self.name), self.link(dev))?;
        }
        Ok(())
    }

    /// VIRTIO disks show 20 characters of their serial number.
    fn link(&self, dev: &Path) -> PathBuf {
        dev.join(format!("disk/by-id/virtio-{:.20}", self.serial))
    }
}

/// The data disks of a running guest.
#[derive(Default)]
pub struct Plugged {
    pub devices: Vec<Device>,
    /// Number of the file system at its `/dev`, once it has booted.
    pub dev_number: Option<u64>,
}

impl Plugged {
    /// Plugs and unplugs disks. Unlike a real disk, a loop device works until it is unmounted.
    pub async fn change(&mut self, dev: &Path, disks: &[GuestDisk]) -> Result<()> {
        let is_gone = |device: &Device| disks.iter().all(|disk| disk.serial != device.serial);
        while let Some(index) = self.devices.iter().position(is_gone) {
            let device = self.devices.remove(index);
            detach(device.minor).await?;
            fs::remove_file(device.link(dev))?;
            fs::remove_file(dev.join(device.name))?;
        }
        for disk in disks.iter().filter(|disk| !disk.system) {
            if self.find(disk).is_none() {
                let mut names = (1..=disks.len()).map(device_name);
                let device = Device {
                    name: names
                        .find(|name| !dev.join(name).exists())
                        .context("no free name")?,
                    minor: attach(&disk.path).await?,
                    serial: disk.serial.clone(),
                };
                self.devices.push(device.clone());
                device.show(dev)?;
            }
        }
        Ok(())
    }

    /// Gives a disk the size of its file.
    pub async fn resize(&self, disk: &GuestDisk) -> Result<()> {
        if let Some(device) = self.find(disk) {
            let path = format!("/dev/loop{}", device.minor);
            command::output(Command::new("losetup").args(["--set-capacity", &path])).await?;
        }
        Ok(())
    }

    /// Returns the loop devices of a stopped guest. Its kubelet adds one for each raw volume.
    pub async fn take(&mut self) -> Vec<u32> {
        let mut minors: Vec<_> = self.devices.drain(..).map(|device| device.minor).collect();
        if let Some(dev) = self.dev_number {
            let list = ["--list", "--noheadings", "--output=NAME,BACK-MAJ:MIN"];
            let listed = command::output(Command::new("losetup").args(list)).await;
            let backing = format!(" {}:{}", major(dev), minor(dev));
            minors.extend(listed.unwrap_or_default().lines().filter_map(|line| {
                let name = line.trim().strip_suffix(&backing)?.trim();
                name.strip_prefix("/dev/loop")?.parse::<u32>().ok()
            }));
        }
        minors
    }

    fn find(&self, disk: &GuestDisk) -> Option<&Device> {
        self.devices
            .iter()
            .find(|device| device.serial == disk.serial)
    }
}

/// Returns the data disks with their names, sorted by sequence number. The system disk is `vda`.
pub fn names(disks: &[GuestDisk]) -> Vec<(String, &GuestDisk)> {
    let mut data: Vec<_> = disks.iter().filter(|disk| !disk.system).collect();
    data.sort_by_key(|disk| disk.sequence);
    data.into_iter()
        .enumerate()
        .map(|(index, disk)| (device_name(index + 1), disk))
        .collect()
}

/// Returns `vda` for index 0, and `vdaa` for index 26.
fn device_name(index: usize) -> String {
    let letter = |index: usize| char::from(b'a' + u8::try_from(index % 26).unwrap_or_default());
    if index < 26 {
        format!("vd{}", letter(index))
    } else {
        format!("vd{}{}", letter(index / 26 - 1), letter(index))
    }
}

/// Attaches a file to a free loop device. Returns its minor number.
pub async fn attach(file: &Path) -> Result<u32> {
    // Another process can use the free device first.
    let mut last = None;
    for _ in 0..20 {
        let free = command::output(Command::new("losetup").arg("--find")).await?;
        let device = PathBuf::from(free.trim());
        let minor = free
            .trim()
            .strip_prefix("/dev/loop")
            .and_then(|minor| minor.parse().ok());
        let minor: u32 = minor.with_context(|| format!("losetup --find: {free}"))?;
        create_node(&device, minor)?;
        match command::output(Command::new("losetup").arg(&device).arg(file)).await {
            Ok(_) => {
                disable_write_cache(minor);
                return Ok(minor);
            }
            Err(error) => last = Some(error),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Err(last.unwrap_or_else(|| anyhow::anyhow!("there is no free loop device")))
}

/// Reports a disk without a volatile cache, so that flushes of the guest do not wait for the host's
/// disk. The host keeps the data when a VM is powered off.
fn disable_write_cache(minor: u32) {
    let path = format!("{BLOCK_DEVICES}/loop{minor}/queue/write_cache");
    if let Err(error) = fs::write(&path, "write through") {
        debug!(path, %error, "Cannot disable the write cache of a disk.");
    }
}

/// Creates the device node, which is missing on hosts without udev.
pub fn create_node(device: &Path, minor: u32) -> Result<()> {
    let created = mknodat(
        rustix::fs::CWD,
        device,
        FileType::BlockDevice,
        Mode::from_raw_mode(0o600),
        makedev(LOOP_MAJOR, minor),
    );
    match created {
        Err(error) if error != rustix::io::Errno::EXIST => {
            Err(error).with_context(|| format!("device node {}", device.display()))
        }
        _ => Ok(()),
    }
}

/// Detaches a loop device. If it is mounted, the kernel detaches it after the last unmount.
pub async fn detach(minor: u32) -> Result<()> {
    let result = command::output(
        Command::new("losetup")
            .arg("--detach")
            .arg(format!("/dev/loop{minor}")),
    )
    .await;
    // The end of its VM can detach the device at the same time.
    let is_attached = Path::new(BLOCK_DEVICES)
        .join(format!("loop{minor}/loop/backing_file"))
        .exists();
    if is_attached {
        result.map(drop)
    } else {
        Ok(())
    }
}

/// Returns the loop devices whose backing file is in a directory.
pub fn attached_below(dir: &Path) -> io::Result<Vec<u32>> {
    attached(Path::new(BLOCK_DEVICES), dir)
}

fn attached(devices: &Path, dir: &Path) -> io::Result<Vec<u32>> {
    let mut minors = Vec::new();
    for entry in fs::read_dir(devices)? {
        let entry = entry?;
        let name = entry.file_name();
        let Some(minor) = name
            .to_str()
            .and_then(|name| name.strip_prefix("loop")?.parse().ok())
        else {
            continue;
        };
        // Free devices have no backing file.
        let Ok(file) = fs::read_to_string(entry.path().join("loop/backing_file")) else {
            continue;
        };
        // The kernel marks deleted backing files.
        if Path::new(file.trim_end_matches('\n').trim_end_matches(" (deleted)")).starts_with(dir) {
            minors.push(minor);
        }
    }
    minors.sort_unstable();
    Ok(minors)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn disk(sequence: u32, system: bool) -> GuestDisk {
        GuestDisk {
            sequence,
            path: format!("/v/{sequence}").into(),
            system,
            ..GuestDisk::default()
        }
    }

    #[test]
    fn finds_devices_by_backing_file() {
        let devices = tempfile::tempdir().unwrap();
        for (name, file) in [
            ("loop3", "/data/site/disks/a b.img"),
            ("loop11", "/data/site/disks/gone.img (deleted)"),
            ("loop2", "/data/site-2/disks/volume-1.img"),
            ("vda", "/data/site/disks/c.img"),
        ] {
            fs::create_dir_all(devices.path().join(name).join("loop")).unwrap();
            fs::write(
                devices.path().join(name).join("loop/backing_file"),
                format!("{file}\n"),
            )
            .unwrap();
        }
        fs::create_dir_all(devices.path().join("loop0")).unwrap();
        assert_eq!(
            attached(devices.path(), Path::new("/data/site")).unwrap(),
            [3, 11]
        );
    }

    #[test]
    fn names_data_disks_by_sequence_number() {
        let disks = [disk(7, false), disk(1, true), disk(2, false)];
        assert_eq!(
            names(&disks),
            [("vdb".to_owned(), &disks[2]), ("vdc".to_owned(), &disks[0])]
        );
        assert_eq!(device_name(25), "vdz");
        assert_eq!(device_name(26), "vdaa");
        assert_eq!(device_name(53), "vdbb");
    }
}
