//! Boot media on a network share. The adapter writes them to a directory where the share is
//! mounted, and the hosts of the site read them from the share.

use std::{
    fs,
    io::{self, Write},
    os::unix::fs::{OpenOptionsExt, PermissionsExt},
    path::{Path, PathBuf},
    time::Duration,
};

use dcs_proto::{
    MachineError,
    error::{MEDIA_SHARE, Reason},
    v1::MediaShare,
};
use rustix::fs::Access;
use tokio::sync::Semaphore;

use crate::{
    fault,
    session::Session,
    vrm::ownership::{Medium, Permit},
};

/// Timeout for writing or deleting a file. The server of the share may not respond.
const LIMIT: Duration = Duration::from_secs(60);

/// Returns VRM's name for the protocol of a medium on a share, or `None` if the path is not on a
/// share.
pub(super) fn protocol(path: &str) -> Option<&'static str> {
    if path.starts_with("//") {
        Some("cifs")
    } else {
        path.contains(":/").then_some("nfs")
    }
}

/// Returns the path by which hosts read a file.
pub(super) fn path(share: &MediaShare, name: &str) -> String {
    format!("{}/{name}", share.address)
}

/// Checks that the adapter can write to the share.
pub(crate) async fn check(session: &Session) -> Result<(), MachineError> {
    run(session, check_directory).await
}

fn check_directory(directory: &Path) -> Result<(), MachineError> {
    rustix::fs::access(directory, Access::WRITE_OK | Access::EXEC_OK)
        .map_err(|error| failure(directory, &error.into()))
}

/// Writes a file, unless one with the same name and size exists. Returns the path by which hosts
/// read it.
pub(super) async fn put(
    session: &Session,
    share: &MediaShare,
    medium: &Permit<'_, Medium>,
    image: Vec<u8>,
) -> Result<String, MachineError> {
    let name = &medium.object().name;
    let file = session.media_directory.join(name);
    let mode = session.protection.media_mode;
    let written = run(session, move |directory| {
        check_directory(directory)?;
        if fs::metadata(&file).is_ok_and(|found| found.len() == image.len() as u64) {
            return Ok(());
        }
        // A host must not read a partial file.
        let partial = partial_of(&file);
        let written = write(&partial, &image, mode).and_then(|()| fs::rename(&partial, &file));
        written.map_err(|error| failure(&file, &error))
    });
    fault::around("vrm-upload", written).await?;
    Ok(path(share, name))
}

/// Writes a file, which has its mode before it has any content.
fn write(path: &Path, content: &[u8], mode: Option<u32>) -> io::Result<()> {
    let mut file = fs::File::options()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(mode.unwrap_or(0o666))
        .open(path)?;
    if let Some(mode) = mode {
        // The umask has reduced the mode of a new file, and an existing one has kept its own.
        file.set_permissions(fs::Permissions::from_mode(mode))?;
    }
    file.write_all(content)
}

/// Deletes a file if it exists.
pub(super) async fn delete(
    session: &Session,
    medium: &Permit<'_, Medium>,
) -> Result<(), MachineError> {
    let name = medium.object().name.clone();
    let deleted = run(session, move |directory| {
        let file = directory.join(name);
        // Without a share, the directory can be a read-only volume, which also refuses to delete
        // missing files.
        let exists = |file: &PathBuf| !matches!(file.try_exists(), Ok(false));
        [partial_of(&file), file]
            .into_iter()
            .filter(exists)
            .try_for_each(|file| match fs::remove_file(&file) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    Err(failure(&file, &error))
                }
                _ => Ok(()),
            })
    });
    fault::around("vrm-delete-media", deleted).await
}

/// Returns the names of the files on the share.
pub(crate) async fn list(session: &Session) -> Result<Vec<String>, MachineError> {
    run(session, |directory| {
        check_directory(directory)?;
        let entries = fs::read_dir(directory).map_err(|error| failure(directory, &error))?;
        Ok(entries
            .flatten()
            .map(|entry| entry.file_name().to_string_lossy().into_owned())
            .collect())
    })
    .await
}

fn partial_of(file: &Path) -> PathBuf {
    file.with_extension("part")
}

/// Runs work in the directory of the share.
async fn run<T: Send + 'static>(
    session: &Session,
    work: impl FnOnce(&Path) -> Result<T, MachineError> + Send + 'static,
) -> Result<T, MachineError> {
    static THREADS: Semaphore = Semaphore::const_new(8);
    run_within(&THREADS, LIMIT, &session.media_directory, work).await
}

/// A thread that waits for the server cannot be ended, and keeps its permit. Without a limit,
/// retries would take all threads, which also resolve the names of sites.
async fn run_within<T: Send + 'static>(
    threads: &'static Semaphore,
    limit: Duration,
    directory: &Path,
    work: impl FnOnce(&Path) -> Result<T, MachineError> + Send + 'static,
) -> Result<T, MachineError> {
    let finished = async {
        let permit = threads.acquire().await;
        let directory = directory.to_owned();
        let thread = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            work(&directory)
        });
        let ended = thread.await;
        ended.map_err(|error| MachineError::new(Reason::Busy, error.to_string()))?
    };
    tokio::time::timeout(limit, finished)
        .await
        .unwrap_or_else(|_| {
            let error = MachineError::new(
                Reason::Busy,
                "the server of the media share does not respond",
            );
            Err(error.about(MEDIA_SHARE, directory.display().to_string()))
        })
}

fn failure(path: &Path, error: &io::Error) -> MachineError {
    let reason = match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Reason::Capacity,
        io::ErrorKind::NotFound
        | io::ErrorKind::PermissionDenied
        | io::ErrorKind::ReadOnlyFilesystem => Reason::Unsupported,
        _ => Reason::Busy,
    };
    let message = format!(
        "cannot write to {} in the adapter, where mediaShare must be mounted: {error}; install \
         the provider with DCS_MEDIA_VOLUME_TYPE and DCS_MEDIA_VOLUME_SOURCE, or with the \
         component media-share",
        path.display()
    );
    MachineError::new(reason, message)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn a_hanging_share_is_named_and_takes_no_further_threads() {
        static THREADS: Semaphore = Semaphore::const_new(1);
        let directory = Path::new("/media");
        let short = Duration::from_millis(20);
        let (server, response) = mpsc::channel::<()>();
        let hang = move |_: &Path| {
            let _ = response.recv();
            Ok(())
        };
        let first = run_within(&THREADS, short, directory, hang).await;
        let second = run_within(&THREADS, short, directory, |_| Ok(())).await;
        for result in [first, second] {
            assert!(result.unwrap_err().is_about(MEDIA_SHARE));
        }
        drop(server);
        run_within(&THREADS, LIMIT, directory, |_| Ok(()))
            .await
            .unwrap();
    }
}
