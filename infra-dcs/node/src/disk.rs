//! Finds the disk of a volume, and what it contains.

use std::{
    fs::{self, File},
    io::{Seek, SeekFrom},
    os::unix::fs::{FileExt, MetadataExt},
};

use anyhow::{Context, Result, ensure};
use rustix::fs::{major, minor};

use crate::host;

/// Size of the parts at both ends of a disk that must have only zeros, in bytes.
const SAMPLE: usize = 4 << 20;
/// Position of the flag that `mkfs.xfs` clears at its end. No kernel mounts a disk that has it.
const XFS_IN_PROGRESS: usize = 126;

/// What a disk contains.
#[derive(Debug, PartialEq, Eq)]
pub enum Content {
    Nothing,
    /// An XFS whose creation was interrupted.
    Unfinished,
    /// A file system, partition table or other format with this name.
    Known(String),
    /// Data without a signature.
    Unknown,
}

pub struct Disk {
    pub path: String,
}

impl Disk {
    /// The ID of a volume is its serial number, of which VIRTIO shows 20 characters.
    pub fn of_volume(id: &str) -> Result<Self> {
        ensure!(
            id.chars()
                .all(|letter| letter.is_ascii_alphanumeric() || letter == '-'),
            "the volumeHandle must be the UUID of a volume"
        );
        let link = format!("/dev/disk/by-id/virtio-{id:.20}");
        let device = fs::canonicalize(&link).with_context(|| {
            format!("the node has no disk {link} yet; see the Events of the claim")
        })?;
        Ok(Self {
            path: device.to_string_lossy().into_owned(),
        })
    }

    pub fn is_mounted_at(&self, path: &str) -> Result<bool> {
        let device = fs::metadata(&self.path)?.rdev();
        Ok(host::mounted_at(path)? == Some(format!("{}:{}", major(device), minor(device))))
    }

    /// Returns the size in bytes.
    pub fn size(&self) -> Result<u64> {
        Ok(File::open(&self.path)?.seek(SeekFrom::End(0))?)
    }

    /// The disk is also read here, because `blkid` reports an unreadable one as empty.
    pub fn content(&self) -> Result<Content> {
        let file = File::open(&self.path)?;
        let read = |offset| {
            let mut sample = vec![0; SAMPLE];
            file.read_exact_at(&mut sample, offset).map(|()| sample)
        };
        let start = read(0)?;
        let end = read(self.size()?.saturating_sub(SAMPLE as u64))?;
        if start.starts_with(b"XFSB") && start[XFS_IN_PROGRESS] == 1 {
            return Ok(Content::Unfinished);
        }
        let tags = ["--match-tag=TYPE", "--match-tag=PTTYPE"];
        let probe = [
            "blkid",
            "--probe",
            "--output=value",
            tags[0],
            tags[1],
            &self.path,
        ];
        let found = host::run_accepting(&[0, 2], &probe)?;
        Ok(if !found.is_empty() {
            Content::Known(found)
        } else if start == end && start == vec![0; SAMPLE] {
            Content::Nothing
        } else {
            Content::Unknown
        })
    }
}
