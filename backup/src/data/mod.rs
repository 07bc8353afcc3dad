//! Work on databases: storing a snapshot, verifying it, and preparing it for a new Machine. One runs at a time.

mod archive;
mod encryption;
mod receiver;
mod server;
#[cfg(test)]
mod tests;

use std::{
    fs, io,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use cluster_api::version::Version;
use etcd::{EtcdClient, PEER_PORT};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use manager::fault;
use operations::backup::{SecretsCheck, Snapshot};
use serde_json::Value;
use tempfile::TempDir;
use tokio::{
    runtime::Handle,
    sync::{Mutex, MutexGuard},
};

use self::server::{DATA, SNAPSHOT, Server};
pub use self::{receiver::Receiver, server::Identity};
use crate::{
    objects::Objects,
    problem::{Problem, Reason, Result},
    store::{Contents, DATABASE, Database, Store, name_of, unusable},
};

/// Prefix of the directories in the scratch directory. Others are left alone.
const PREFIX: &str = "etcd-";
const SEALED: &str = "sealed";
/// A restore raises the revision to this multiple of the Unix time, which no cluster reaches by writing. A fixed amount
/// would go backwards when a snapshot is restored twice.
const REVISIONS_PER_SECOND: i64 = 100_000;

/// The scratch directory, and the programs of etcd.
pub struct Scratch {
    root: PathBuf,
    programs: PathBuf,
    turn: Mutex<()>,
}

/// The use of the scratch directory by one operation. Its files are deleted when it is dropped.
pub struct Work<'a> {
    folder: TempDir,
    programs: &'a Path,
    _turn: MutexGuard<'a, ()>,
}

/// What is known about a cluster before its snapshot.
pub struct Subject {
    pub time: Timestamp,
    /// Version of etcd.
    pub etcd: String,
    /// Version of Kubernetes.
    pub kubernetes: String,
    /// Provider IDs of its Nodes.
    pub nodes: Vec<String>,
    pub objects: Vec<Value>,
}

/// What the verification of a snapshot has found.
pub struct Verified {
    pub revision: i64,
    pub secrets: SecretsCheck,
    /// Provider and name of the key with that result.
    pub key: String,
}

impl Scratch {
    /// Deletes what an earlier process has left.
    pub fn new(root: &Path, programs: PathBuf) -> io::Result<Self> {
        fs::create_dir_all(root)?;
        for entry in fs::read_dir(root)? {
            let entry = entry?;
            if entry.file_name().to_string_lossy().starts_with(PREFIX) {
                fs::remove_dir_all(entry.path())?;
            }
        }
        Ok(Self { root: root.canonicalize()?, programs: std::path::absolute(programs)?, turn: Mutex::default() })
    }

    /// Waits until no other operation runs.
    pub async fn begin(&self) -> Result<Work<'_>> {
        let turn = self.turn.lock().await;
        let private = fs::Permissions::from_mode(0o700);
        let folder = tempfile::Builder::new().prefix(PREFIX).permissions(private).tempdir_in(&self.root);
        Ok(Work { folder: folder.map_err(Problem::of_scratch)?, programs: &self.programs, _turn: turn })
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce(Handle) -> Result<T> + Send + 'static) -> Result<T> {
    let runtime = Handle::current();
    tokio::task::spawn_blocking(|| work(runtime)).await.map_err(|error| Reason::InternalError.because(error))?
}

impl Work<'_> {
    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Stores a snapshot of a member, reads it back, and only then writes its index.
    pub async fn store(&self, store: &Store, mut member: EtcdClient, subject: Subject) -> Result<Snapshot> {
        let Subject { time, etcd, kubernetes, nodes, objects } = subject;
        let (name, revision, started) = (name_of(time), member.revision().await?, std::time::Instant::now());
        // The member keeps a transaction open while it sends, so a slow store must not delay it.
        let (mut stream, key, sealed) = (member.snapshot().await?, store.key.clone(), self.path(SEALED));
        let digest =
            blocking(move |runtime| archive::seal(|| Ok(runtime.block_on(stream.next_chunk())?), &key, &sealed));
        let digest = digest.await?;
        let size = fs::metadata(self.path(SEALED)).map_err(Problem::of_scratch)?.len() as i64;
        fault::around("store-database", store.files.upload(&format!("{name}{DATABASE}"), &self.path(SEALED))).await?;
        let stored = started.elapsed().as_secs_f64();
        let database = Some(Database { digest, revision, etcd, kubernetes: kubernetes.clone(), nodes });
        store.write_contents(&Contents { origin: store.origin.clone(), time, database, objects }).await?;

        let contents = store.read_contents(time).await?;
        let Verified { revision, secrets, .. } = self.verify(store, &contents, &Objects(&contents.objects)).await?;
        let index = Snapshot { name, time: Time(time), revision, size, version: kubernetes, secrets };
        store.write_index(&index).await?;
        let verified = started.elapsed().as_secs_f64();
        tracing::info!(snapshot = index.name, size, stored, verified, "Stored a snapshot.");
        Ok(index)
    }

    /// Restores a snapshot from the store and reads it, with the settings and the keys in `objects`.
    pub async fn verify(&self, store: &Store, contents: &Contents, objects: &Objects<'_>) -> Result<Verified> {
        let member = Identity { name: "verification".to_owned(), peer: ([127, 0, 0, 1], PEER_PORT).into() };
        let (mut server, revision) = self.open(store, contents, objects, &member, 0).await?;
        let (secrets, key) = encryption::check(&mut server.client, objects).await?;
        server.stop().await?;
        Ok(Verified { revision, secrets, key })
    }

    /// Makes the data directory of a new member from a snapshot.
    pub async fn prepare(
        &self,
        store: &Store,
        contents: &Contents,
        objects: &Objects<'_>,
        member: &Identity,
        now: Timestamp,
    ) -> Result<()> {
        let (mut server, _) =
            self.open(store, contents, objects, member, now.as_second() * REVISIONS_PER_SECOND).await?;
        server.client.disarm().await?;
        // Pools reuse host names. A kubelet adopts the Node with its name, whose provider ID cannot change.
        server.client.delete(&format!("{}/minions/{}", objects.etcd_prefix(), member.name)).await?;
        server.client.defragment().await?;
        server.stop().await
    }

    /// Sends the prepared data directory.
    pub async fn send(&self, receiver: Receiver) -> Result<()> {
        let data = self.path(DATA);
        let failed =
            |error| Reason::TransferFailed.because(format!("Cannot send the data to the new Machine: {error}"));
        fault::around("send-data", blocking(move |runtime| receiver.send(&data, &runtime).map_err(failed))).await
    }

    /// Starts etcd on a snapshot with at least the revision `raised`, and returns its revision.
    async fn open(
        &self,
        store: &Store,
        contents: &Contents,
        objects: &Objects<'_>,
        member: &Identity,
        raised: i64,
    ) -> Result<(Server, i64)> {
        let file = format!("{}{DATABASE}", name_of(contents.time));
        let database = contents.database.as_ref().ok_or_else(|| unusable(&file, "is not a snapshot"))?;
        let release = database.etcd.parse().ok().map(|version: Version| version.minor());
        let release = release.map(|(major, minor)| self.programs.join(format!("{major}.{minor}")));
        let release = release.filter(|release| release.is_dir()).ok_or_else(|| {
            unusable(&file, &format!("is of etcd {}, which this add-on does not have: upgrade it", database.etcd))
        })?;
        let (sealed, plain) = (self.path(SEALED), self.path(SNAPSHOT));
        store.files.download(&file, &sealed).await?;
        let (key, name, digest) = (store.key.clone(), file.clone(), database.digest.clone());
        blocking(move |_| archive::unseal(&sealed, &key, &plain, &name, &digest)).await?;
        fs::remove_file(self.path(SEALED)).map_err(Problem::of_scratch)?;
        let mut server = Server::start(&release, self.folder.path(), member, raised - database.revision).await?;
        let (revision, prefix) = (server.client.revision().await?, objects.etcd_prefix());
        if revision < database.revision.max(raised) {
            return Err(unusable(&file, "has an older revision than its cluster had"));
        }
        if server.client.get(&format!("{prefix}/namespaces/kube-system")).await?.is_none() {
            return Err(unusable(&file, &format!("has no namespace kube-system below the etcd-prefix {prefix}")));
        }
        Ok((server, revision))
    }
}
