//! The directory of an environment (`target/e2e/<name>`). Files remain until the next run of the
//! same name.

use std::{
    fs::{self, File, TryLockError},
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, bail};

use crate::paths;

/// A locked directory. The lock ends with the process.
#[derive(Debug)]
pub struct RunFolder {
    path: PathBuf,
    _lock: File,
}

impl RunFolder {
    /// Locks and empties a directory.
    pub fn take(path: PathBuf) -> Result<Self> {
        if let Some(parent) = path.parent() {
            fs::create_dir_all(parent)
                .with_context(|| format!("cannot create {}", parent.display()))?;
        }
        // The lock must not be in the directory, which is emptied.
        let lock = lock(&path.with_extension("lock"))?;
        paths::remove_directory(&path)?;
        fs::create_dir_all(&path).with_context(|| format!("cannot create {}", path.display()))?;
        Ok(Self { path, _lock: lock })
    }

    /// Path of the directory.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

/// Locks a file until the returned handle is dropped. Fails if another process has locked it.
pub fn lock(path: &Path) -> Result<File> {
    let lock = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(path);
    let lock = lock.with_context(|| format!("cannot open {}", path.display()))?;
    match lock.try_lock() {
        Ok(()) => Ok(lock),
        Err(TryLockError::WouldBlock) => {
            bail!("{} is locked by another run", path.display())
        }
        Err(TryLockError::Error(error)) => {
            Err(error).with_context(|| format!("cannot lock {}", path.display()))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_are_locked_and_emptied() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("deep/demo");
        let first = RunFolder::take(path.clone()).unwrap();
        fs::write(first.path().join("log"), "mine").unwrap();
        let refused = RunFolder::take(path.clone()).unwrap_err().to_string();
        assert!(refused.contains("locked by another run"), "{refused}");
        assert!(
            path.join("log").exists(),
            "the locked directory is unchanged"
        );
        drop(first);
        let second = RunFolder::take(path.clone()).unwrap();
        assert!(!second.path().join("log").exists());
    }
}
