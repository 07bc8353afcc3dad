//! Implements [`Etcd`] with the programs of etcd, a scratch directory, and connections to machines.

mod archive;
mod member;
mod receiver;
mod server;
#[cfg(test)]
mod tests;

use std::{
    fs, io,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    time::Duration,
};

use async_trait::async_trait;
use cluster_api::version::Version;
use etcd::CLIENT_PORT;
use futures::future::join_all;
use tempfile::TempDir;
use tokio::runtime::Handle;

use self::{
    receiver::Receiver,
    server::{DATA, SNAPSHOT, Server},
};
use crate::{
    data::interface::{Etcd, Identity, Members, NewCluster, Opened, Target, Uploaded, Visitor},
    problem::{Problem, Reason, Result},
    store::{Database, Store, unusable},
};

/// Prefixes of the directories in the scratch directory. Others are left alone.
const WORK: &str = "etcd-";
const KEPT: &str = "restore-";
const SEALED: &str = "sealed";

/// The scratch directory, and the directory with the releases of etcd.
pub struct Programs {
    scratch: PathBuf,
    releases: PathBuf,
}

/// Returns the rest of the names in a directory that have a prefix.
fn names_after(prefix: &str, folder: &Path) -> io::Result<Vec<String>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder)? {
        found.extend(
            entry?
                .file_name()
                .to_string_lossy()
                .strip_prefix(prefix)
                .map(str::to_owned),
        );
    }
    Ok(found)
}

fn kept_path(scratch: &Path, uid: &str) -> PathBuf {
    scratch.join(format!("{KEPT}{uid}"))
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce(Handle) -> Result<T> + Send + 'static,
) -> Result<T> {
    let runtime = Handle::current();
    tokio::task::spawn_blocking(|| work(runtime))
        .await
        .map_err(|error| Reason::InternalError.because(error))?
}

async fn connect(target: &Target) -> Option<Receiver> {
    let connect = |&address| {
        Receiver::connect(
            (address, CLIENT_PORT).into(),
            &target.protocol,
            &target.options,
        )
    };
    join_all(target.addresses.iter().map(connect))
        .await
        .into_iter()
        .flatten()
        .next()
}

impl Programs {
    /// Deletes the unfinished work of an earlier process. Prepared data stays: its control plane
    /// may be deleted already.
    pub fn new(scratch: &Path, releases: PathBuf) -> io::Result<Self> {
        fs::create_dir_all(scratch)?;
        for name in names_after(WORK, scratch)? {
            fs::remove_dir_all(scratch.join(format!("{WORK}{name}")))?;
        }
        Ok(Self {
            scratch: scratch.canonicalize()?,
            releases: std::path::absolute(releases)?,
        })
    }

    fn folder(&self) -> Result<TempDir> {
        let private = fs::Permissions::from_mode(0o700);
        tempfile::Builder::new()
            .prefix(WORK)
            .permissions(private)
            .tempdir_in(&self.scratch)
            .map_err(Problem::of_scratch)
    }
}

#[async_trait]
impl Etcd for Programs {
    async fn upload(&self, members: &Members, store: &Store, file: &str) -> Result<Uploaded> {
        let member::Member {
            client,
            version,
            revision,
            forward,
            ..
        } = member::choose(members).await?;
        let folder = self.folder()?;
        let sealed = folder.path().join(SEALED);
        // The member keeps a transaction open while it sends, so a slow store must not delay it.
        let mut stream = client.snapshot().await?;
        let key = store.key.clone();
        let path = sealed.clone();
        let seal = move |runtime: Handle| {
            archive::seal(|| Ok(runtime.block_on(stream.next_chunk())?), &key, &path)
        };
        let digest = blocking(seal).await?;
        drop(forward);
        let size = fs::metadata(&sealed).map_err(Problem::of_scratch)?.len() as i64;
        store.files.upload(file, &sealed).await?;
        Ok(Uploaded {
            digest,
            revision,
            etcd: version,
            size,
        })
    }

    async fn open(
        &self,
        store: &Store,
        file: &str,
        database: &Database,
        new: NewCluster<'_>,
    ) -> Result<Box<dyn Opened>> {
        let release = database
            .etcd
            .parse()
            .ok()
            .map(|version: Version| version.minor());
        let release = release.map(|(major, minor)| self.releases.join(format!("{major}.{minor}")));
        let release = release.filter(|release| release.is_dir()).ok_or_else(|| {
            unusable(
                file,
                &format!(
                    "is of etcd {}, which this add-on does not have: upgrade it",
                    database.etcd
                ),
            )
        })?;
        let folder = self.folder()?;
        let sealed = folder.path().join(SEALED);
        store.files.download(file, &sealed).await?;
        let plain = folder.path().join(SNAPSHOT);
        let key = store.key.clone();
        let name = file.to_owned();
        let digest = database.digest.clone();
        blocking(move |_| archive::unseal(&sealed, &key, &plain, &name, &digest)).await?;
        fs::remove_file(folder.path().join(SEALED)).map_err(Problem::of_scratch)?;
        let mut server = Server::start(
            &release,
            folder.path(),
            &new,
            new.revision - database.revision,
        )
        .await?;
        // A snapshot keeps the alarms of its cluster, which refuse writes.
        server.client.disarm().await?;
        Ok(Box::new(Running {
            server,
            folder,
            scratch: self.scratch.clone(),
        }))
    }

    async fn find_receiver(&self, target: &Target) -> Option<Identity> {
        connect(target).await.map(Receiver::into_identity)
    }

    async fn send(&self, target: &Target) -> Result<()> {
        let data = kept_path(&self.scratch, &target.uid);
        let failed = |error| {
            Reason::TransferFailed
                .because(format!("Cannot send the data to the new Machine: {error}"))
        };
        // The script listens again a moment after each connection.
        for _ in 0..10 {
            if let Some(receiver) = connect(target).await {
                return blocking(move |runtime| receiver.send(&data, &runtime).map_err(failed))
                    .await;
            }
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        Err(Reason::TransferFailed.because(
            "The new Machine no longer answers at port 2379: delete it, and another one is created",
        ))
    }

    fn kept(&self) -> Result<Vec<String>> {
        names_after(KEPT, &self.scratch).map_err(Problem::of_scratch)
    }

    fn discard(&self, uid: &str) -> Result<()> {
        // After a crash, a directory that is partly deleted must not count as prepared data.
        let trash = self.folder()?;
        match fs::rename(kept_path(&self.scratch, uid), trash.path().join(DATA)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(Problem::of_scratch(error))
            }
            _ => Ok(()),
        }
    }
}

/// The server is dropped before its directory.
struct Running {
    server: Server,
    folder: TempDir,
    scratch: PathBuf,
}

#[async_trait]
impl Opened for Running {
    async fn revision(&mut self) -> Result<i64> {
        Ok(self.server.client.revision().await?)
    }

    async fn get(&mut self, key: &str) -> Result<Option<Vec<u8>>> {
        Ok(self.server.client.get(key).await?)
    }

    async fn scan(&mut self, folder: &str, visit: Visitor<'_>) -> Result<()> {
        Ok(self.server.client.scan(folder, visit).await?)
    }

    async fn update(&mut self, key: &str, value: &[u8]) -> Result<()> {
        Ok(self.server.client.update(key, value).await?)
    }

    async fn delete(&mut self, key: &str) -> Result<()> {
        Ok(self.server.client.delete(key).await?)
    }

    async fn keep(mut self: Box<Self>, uid: &str) -> Result<()> {
        // The compaction that etcdutl has marked runs in the background. Only a later revision
        // gives one to wait for.
        let client = &mut self.server.client;
        client.put(uid, b"").await?;
        client.delete(uid).await?;
        client.compact().await?;
        client.defragment().await?;
        self.server.stop().await?;
        fs::rename(self.folder.path().join(DATA), kept_path(&self.scratch, uid))
            .map_err(Problem::of_scratch)
    }
}
