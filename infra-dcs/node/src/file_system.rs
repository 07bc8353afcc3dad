//! Creates, checks and expands file systems.

use std::{fs::File, path::Path};

use anyhow::{Result, bail, ensure};

use crate::{
    disk::{Content, Disk},
    host,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileSystem {
    Ext4,
    Xfs,
}

impl FileSystem {
    pub fn parse(name: &str) -> Result<Self> {
        match name {
            "ext4" => Ok(Self::Ext4),
            "xfs" => Ok(Self::Xfs),
            _ => bail!("fsType of the PersistentVolume is {name:?}; set it to ext4 or xfs"),
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Ext4 => "ext4",
            Self::Xfs => "xfs",
        }
    }

    /// Makes a disk ready to be mounted. The file `intent` exists while the disk is formatted, so
    /// that the remains of an interrupted attempt do not count as data.
    pub fn prepare(self, disk: &Disk, may_format: bool, intent: &Path) -> Result<()> {
        if self.needs_format(&disk.content()?, intent.exists())? {
            ensure!(
                may_format,
                "the volume has no file system, and was not created for one; use volumeMode Block"
            );
            File::create(intent)?.sync_all()?;
            host::run(&match self {
                Self::Ext4 => ["mkfs.ext4", "-F", "-m0", &disk.path],
                Self::Xfs => ["mkfs.xfs", "-f", "-q", &disk.path],
            })?;
            tracing::info!(
                disk = disk.path,
                file_system = self.name(),
                "Formatted a disk."
            );
        } else if self == Self::Ext4 {
            // These codes report corrected errors. XFS repairs itself when it is mounted.
            host::run_accepting(&[0, 1, 2], &["e2fsck", "-p", &disk.path])?;
        }
        host::remove(intent)
    }

    fn needs_format(self, content: &Content, was_begun: bool) -> Result<bool> {
        match content {
            Content::Nothing => Ok(true),
            Content::Known(name) if name == self.name() => Ok(false),
            Content::Known(name) => bail!(
                "the volume contains {name}, not {}, and is not formatted; correct fsType",
                self.name()
            ),
            Content::Unfinished | Content::Unknown if was_begun => Ok(true),
            Content::Unfinished | Content::Unknown => bail!(
                "the volume has data but no complete file system, and is not formatted; repair \
                 it, or replace the claim if no pod has used it yet"
            ),
        }
    }

    /// Expands a mounted file system to the size of its disk.
    pub fn expand(self, disk: &Disk, mount_point: &str) -> Result<()> {
        let command = match self {
            Self::Ext4 => ["resize2fs", &disk.path],
            Self::Xfs => ["xfs_growfs", mount_point],
        };
        host::run(&command).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::FileExt, path::PathBuf};

    use tempfile::TempDir;

    use super::{FileSystem::*, *};

    const SIZE: u64 = 16 << 20;

    struct Fixture {
        disk: Disk,
        intent: PathBuf,
        _folder: TempDir,
    }

    fn disk_with(offset: u64, data: &[u8]) -> Fixture {
        let folder = TempDir::new().unwrap();
        let path = folder.path().join("disk").display().to_string();
        let file = File::create(&path).unwrap();
        file.set_len(SIZE).unwrap();
        file.write_all_at(data, offset).unwrap();
        Fixture {
            disk: Disk { path },
            intent: folder.path().join("intent"),
            _folder: folder,
        }
    }

    impl Fixture {
        fn refusal(&self, wanted: FileSystem, may_format: bool) -> String {
            let before = fs::read(&self.disk.path).unwrap();
            let error = wanted
                .prepare(&self.disk, may_format, &self.intent)
                .unwrap_err();
            assert!(
                fs::read(&self.disk.path).unwrap() == before,
                "the disk has changed"
            );
            error.to_string()
        }

        /// Returns the UUID of the file system.
        fn prepare(&self) -> String {
            Ext4.prepare(&self.disk, true, &self.intent).unwrap();
            assert!(!self.intent.exists());
            host::run(&["blkid", "--probe", "--match-tag=UUID", &self.disk.path]).unwrap()
        }
    }

    #[test]
    fn formats_an_empty_disk_once() {
        let empty = disk_with(0, b"");
        assert!(empty.refusal(Ext4, false).contains("volumeMode Block"));
        let first = empty.prepare();
        File::create(&empty.intent).unwrap();
        assert!(empty.refusal(Xfs, true).contains("contains ext4"));
        assert_eq!(empty.prepare(), first);
    }

    #[test]
    fn formats_only_its_own_remains() {
        let mut unfinished = [1; 128];
        unfinished[..4].copy_from_slice(b"XFSB");
        for used in [
            disk_with(70_000, b"x"),
            disk_with(SIZE - 1, b"x"),
            disk_with(0, &unfinished),
        ] {
            assert!(used.refusal(Ext4, true).contains("has data"));
            File::create(&used.intent).unwrap();
            assert!(used.prepare().contains("UUID="));
        }
    }
}
