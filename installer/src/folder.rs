//! The folder of an installation.

use std::{
    fs::{self, DirBuilder, File, Permissions, TryLockError},
    io::{ErrorKind, Write},
    os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt},
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, bail, ensure};
use tempfile::NamedTempFile;

pub const SITE_FILE: &str = "site.yaml";
pub const CLUSTER_FILE: &str = "cluster.yaml";

/// A folder that no other process of the installer uses.
pub struct Folder {
    /// The absolute path.
    pub path: PathBuf,
    /// The path as the user has typed it.
    pub shown: PathBuf,
    /// The directory with all keys, which only this user can read.
    pub private: PathBuf,
    _lock: File,
}

impl Folder {
    pub fn lock(typed: &Path) -> Result<Self> {
        let shown = typed.display();
        ensure!(
            typed.join(SITE_FILE).is_file(),
            "{shown} has no {SITE_FILE}; name the folder that `basalt-install init` has written"
        );
        let path = typed.canonicalize()?;
        let private = path.join("private");
        create_private(&private)
            .with_context(|| format!("cannot keep keys in {}", private.display()))?;
        let lock = File::create(private.join("lock"))?;
        match lock.try_lock() {
            Err(TryLockError::WouldBlock) => {
                bail!("another basalt-install uses {shown}; wait for it, or interrupt it")
            }
            result => result.with_context(|| format!("cannot lock {shown}"))?,
        }
        Ok(Self {
            path,
            shown: typed.components().collect(),
            private,
            _lock: lock,
        })
    }

    pub fn logs(&self) -> PathBuf {
        self.private.join("logs")
    }

    /// Returns the directory with the site's answers to the last run of each command of the adapter.
    pub fn records(&self) -> PathBuf {
        self.private.join("records")
    }

    /// Returns the path of the new cluster's kubeconfig.
    pub fn kubeconfig(&self) -> PathBuf {
        self.private.join("kubeconfig")
    }

    pub fn backup_key(&self) -> PathBuf {
        self.private.join("backup.key")
    }

    /// Returns the path of a kubeconfig with the address of one machine.
    pub fn direct_kubeconfig(&self) -> PathBuf {
        self.private.join("direct.kubeconfig")
    }

    /// Returns the directory in which a rescue keeps objects.
    pub fn rescue(&self) -> PathBuf {
        self.private.join("rescue")
    }

    /// Returns the directory with the data and the keys of the temporary management cluster.
    pub fn temporary(&self) -> PathBuf {
        self.private.join("temporary")
    }
}

fn create_private(directory: &Path) -> Result<()> {
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(directory.join("logs"))?;
    // A copy of the folder may have lost its mode.
    fs::set_permissions(directory, Permissions::from_mode(0o700))?;
    ensure!(
        directory.metadata()?.mode() & 0o777 == 0o700,
        "its file system lets others read it; move the folder to a local disk"
    );
    Ok(fs::write(directory.join(".gitignore"), "*\n")?)
}

/// Replaces a file, which only this user can read. After a power cut, it has the old or the new
/// content.
pub fn replace(path: &Path, content: impl AsRef<[u8]>) -> Result<()> {
    let write = || -> Result<()> {
        let directory = path.parent().context("it has no directory")?;
        fs::create_dir_all(directory)?;
        let mut file = NamedTempFile::new_in(directory)?;
        file.write_all(content.as_ref())?;
        file.as_file().sync_all()?;
        file.persist(path)?;
        Ok(File::open(directory)?.sync_all()?)
    };
    write().with_context(|| format!("cannot write {}", path.display()))
}

/// Reads a file that may not exist.
pub fn read_optional(path: &Path) -> Result<Option<String>> {
    match fs::read_to_string(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result
            .map(Some)
            .with_context(|| format!("cannot read {}", path.display())),
    }
}

/// Removes a file or a directory, if it exists.
pub fn remove(path: &Path) -> Result<()> {
    let removed = if path.is_dir() {
        fs::remove_dir_all(path)
    } else {
        fs::remove_file(path)
    };
    match removed {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result.with_context(|| format!("cannot remove {}", path.display())),
    }
}
