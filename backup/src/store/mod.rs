//! The files of a cluster in the store, in format 1. The store is the only record of its snapshots.
//!
//! ```text
//! NAMESPACE/CLUSTER/AUTHORITY/    AUTHORITY is the beginning of the hash of the cluster CA's
//!                                 public key
//!   TIME.db.gz.age                the snapshot as etcd sent it
//!   TIME.objects.age              Contents: what the snapshot is, and the objects of the cluster
//!   TIME.json                     the index: written last, and only after the snapshot was
//!                                 verified
//!   objects/TIME.age              Contents without a snapshot, after each change of the objects
//! ```
//!
//! A rotation of the cluster CA begins another directory; [`history`] finds those that belong
//! together.
//!
//! No file is overwritten. A restore trusts only the encrypted files.

mod backend;
pub mod history;
pub mod key;
mod latest;

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{Read, Write},
};

use crypto::pki;
use jiff::{Timestamp, civil::DateTime, tz::Offset};
use manager::fault;
use operations::backup::Snapshot;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::Value;

pub use self::{
    backend::{Backend, Credentials},
    key::Key,
    latest::Latest,
};
use crate::problem::{Problem, Reason, Result};

const FORMAT: u64 = 1;
/// Length of the name of a cluster's directory.
const AUTHORITY_LENGTH: usize = 16;
const TIME: &str = "%Y%m%dT%H%M%SZ";
const INDEX: &str = ".json";
const CONTENTS: &str = ".objects.age";
pub const DATABASE: &str = ".db.gz.age";
/// Directory of contents without a snapshot.
const OBJECTS_DIRECTORY: &str = "objects";
/// Suffix of their files.
const OBJECTS_SUFFIX: &str = ".age";
/// Number of these that are kept.
const KEPT_OBJECTS: usize = 10;
/// Limit for files that are read into memory.
const MAX_SIZE: u64 = 256 << 20;
pub const DAMAGED: &str = "is damaged: choose another snapshot";

/// The cluster of a directory. Its UID would change with a move, and its name alone may be used
/// again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    pub namespace: String,
    pub cluster: String,
    pub authority: String,
}

impl Origin {
    /// `certificate` is the cluster CA in PEM.
    pub fn new(
        namespace: &str,
        cluster: &str,
        certificate: &str,
    ) -> std::result::Result<Self, pki::Error> {
        let hashes = pki::public_key_hashes(certificate)?.concat();
        let authority = hashes
            .trim_start_matches("sha256:")
            .chars()
            .take(AUTHORITY_LENGTH)
            .collect();
        Ok(Self {
            namespace: namespace.to_owned(),
            cluster: cluster.to_owned(),
            authority,
        })
    }
}

/// An encrypted description of a cluster at a time.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Contents {
    pub origin: Origin,
    pub time: Timestamp,
    /// The snapshot of this time, if there is one.
    pub database: Option<Database>,
    /// Objects in the management cluster, with their Secrets.
    pub objects: Vec<Value>,
}

/// What a snapshot is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Database {
    /// SHA-256 of the database, with which the snapshot ends.
    pub digest: String,
    /// It has at least this revision.
    pub revision: i64,
    /// Version of etcd.
    pub etcd: String,
    /// Version of Kubernetes.
    pub kubernetes: String,
    /// Provider IDs of Nodes that it has.
    pub nodes: Vec<String>,
}

#[derive(Serialize)]
struct Versioned<T> {
    format: u64,
    #[serde(flatten)]
    content: T,
}

/// Returns the name of the snapshot of a time.
pub fn name_of(time: Timestamp) -> String {
    time.strftime(TIME).to_string()
}

/// Returns the time of the snapshot with a name.
pub fn time_of(name: &str) -> Option<Timestamp> {
    let time = Offset::UTC
        .to_timestamp(DateTime::strptime(TIME, name).ok()?)
        .ok()?;
    (name_of(time) == name).then_some(time)
}

pub fn unusable(file: &str, what: &str) -> Problem {
    Reason::SnapshotUnusable.because(format!("The file {file} {what}"))
}

fn encode(content: &impl Serialize) -> Vec<u8> {
    // These types have only text as keys, so this cannot fail.
    serde_json::to_vec(&Versioned {
        format: FORMAT,
        content,
    })
    .unwrap_or_default()
}

/// The error of the parser is dropped, because it may quote a Secret.
fn decode<T: DeserializeOwned>(file: &str, text: &[u8]) -> Result<T> {
    let value: Value = serde_json::from_slice(text).map_err(|_| unusable(file, DAMAGED))?;
    match value["format"].as_u64() {
        Some(format) if format > FORMAT => Err(unusable(
            file,
            &format!("has format {format}, and this version reads {FORMAT}: upgrade the add-on"),
        )),
        _ => serde_json::from_value(value).map_err(|_| unusable(file, DAMAGED)),
    }
}

/// The snapshots in a directory, by their times.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stored {
    /// Those that have all files.
    pub indexed: BTreeMap<Timestamp, Sizes>,
    /// Those that lack one.
    pub incomplete: BTreeSet<Timestamp>,
}

/// Sizes of the files of a snapshot in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sizes {
    pub database: u64,
    pub contents: u64,
    pub index: u64,
}

/// The directory of a cluster, with its keys.
#[derive(Clone)]
pub struct Store {
    /// Its files.
    pub files: Backend,
    pub(crate) key: Key,
    pub(crate) origin: Origin,
    root: Backend,
}

impl Store {
    pub(crate) fn new(root: &Backend, key: Key, origin: Origin) -> Self {
        Self {
            files: root
                .below(&origin.namespace)
                .below(&origin.cluster)
                .below(&origin.authority),
            key,
            origin,
            root: root.clone(),
        }
    }

    /// Lists the snapshots. Files with other names are ignored, and never deleted.
    pub(crate) async fn list(&self) -> Result<Stored> {
        let files = self.files.list().await?.files;
        let times = files.keys().filter_map(|file| {
            [INDEX, DATABASE, CONTENTS]
                .into_iter()
                .find_map(|suffix| time_of(file.strip_suffix(suffix)?))
        });
        let mut stored = Stored::default();
        for time in times {
            let size = |suffix| files.get(&format!("{}{suffix}", name_of(time))).copied();
            match [DATABASE, CONTENTS, INDEX].map(size) {
                [Some(database), Some(contents), Some(index)] => {
                    let sizes = Sizes {
                        database,
                        contents,
                        index,
                    };
                    stored.indexed.insert(time, sizes);
                }
                _ => _ = stored.incomplete.insert(time),
            }
        }
        Ok(stored)
    }

    pub(crate) async fn read_index(&self, time: Timestamp) -> Result<Snapshot> {
        let file = format!("{}{INDEX}", name_of(time));
        let text = self.files.read(&file, MAX_SIZE).await?.unwrap_or_default();
        let index: Snapshot = decode(&file, &text)?;
        if index.time.0 == time && index.name == name_of(time) {
            Ok(index)
        } else {
            Err(unusable(&file, DAMAGED))
        }
    }

    pub(crate) async fn write_index(&self, index: &Snapshot) -> Result<()> {
        fault::around(
            "store-index",
            self.files
                .write(&format!("{}{INDEX}", index.name), encode(index)),
        )
        .await
    }

    /// Deletes a snapshot, its index first.
    pub(crate) async fn delete(&self, time: Timestamp) -> Result<()> {
        for suffix in [INDEX, DATABASE, CONTENTS] {
            fault::around(
                "delete-snapshot",
                self.files.delete(&format!("{}{suffix}", name_of(time))),
            )
            .await?;
        }
        Ok(())
    }

    /// Reads the contents of a snapshot.
    pub(crate) async fn read_contents(&self, time: Timestamp) -> Result<Contents> {
        self.open(&self.files, CONTENTS, time).await
    }

    /// Writes the contents of a snapshot.
    pub(crate) async fn write_contents(&self, contents: &Contents) -> Result<()> {
        let file = format!("{}{CONTENTS}", name_of(contents.time));
        fault::around(
            "store-contents",
            self.files.write(&file, self.seal(contents)?),
        )
        .await
    }

    /// Returns the times of the contents without a snapshot, newest first.
    pub(crate) async fn list_objects(&self) -> Result<Vec<Timestamp>> {
        let files = self.files.below(OBJECTS_DIRECTORY).list().await?.files;
        let mut times: Vec<_> = files
            .keys()
            .filter_map(|file| time_of(file.strip_suffix(OBJECTS_SUFFIX)?))
            .collect();
        times.sort_by(|one, other| other.cmp(one));
        Ok(times)
    }

    /// Reads contents without a snapshot.
    pub(crate) async fn read_objects(&self, time: Timestamp) -> Result<Contents> {
        self.open(&self.files.below(OBJECTS_DIRECTORY), OBJECTS_SUFFIX, time)
            .await
    }

    /// Writes contents without a snapshot, and deletes the oldest.
    pub(crate) async fn write_objects(&self, contents: &Contents) -> Result<()> {
        let files = self.files.below(OBJECTS_DIRECTORY);
        let name = |time| format!("{}{OBJECTS_SUFFIX}", name_of(time));
        fault::around(
            "store-objects",
            files.write(&name(contents.time), self.seal(contents)?),
        )
        .await?;
        let earlier = self
            .list_objects()
            .await?
            .into_iter()
            .filter(|time| *time <= contents.time);
        // A store may lock its newer files, which must not keep the older ones.
        for time in earlier
            .skip(KEPT_OBJECTS)
            .collect::<Vec<_>>()
            .into_iter()
            .rev()
        {
            if let Err(problem) = fault::around("delete-objects", files.delete(&name(time))).await {
                tracing::warn!(%problem, "Cannot delete earlier objects.");
            }
        }
        Ok(())
    }

    fn seal(&self, contents: &Contents) -> Result<Vec<u8>> {
        let sealed = self.key.encrypt(Vec::new()).and_then(|mut writer| {
            writer.write_all(&encode(contents))?;
            writer.finish()
        });
        sealed.map_err(|error| Reason::InternalError.because(format!("Cannot encrypt: {error}")))
    }

    async fn open(&self, files: &Backend, suffix: &str, time: Timestamp) -> Result<Contents> {
        let file = format!("{}{suffix}", name_of(time));
        let missing = || {
            unusable(
                &file,
                "is not in the store of this cluster: `kubectl basalt backups` lists those that \
                 are",
            )
        };
        let sealed = files.read(&file, MAX_SIZE).await?.ok_or_else(missing)?;
        let mut text = Vec::new();
        let mut reader = self
            .key
            .decrypt(sealed.as_slice())
            .map_err(|what| unusable(&file, what))?;
        reader
            .read_to_end(&mut text)
            .map_err(|_| unusable(&file, DAMAGED))?;
        let contents: Contents = decode(&file, &text)?;
        if contents.origin != self.origin {
            return Err(unusable(
                &file,
                "belongs to another cluster, or to an earlier one with this name",
            ));
        }
        if contents.time != time {
            return Err(unusable(
                &file,
                &format!("was renamed: it belongs to {}", name_of(contents.time)),
            ));
        }
        Ok(contents)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures::future::{self, BoxFuture};
    use manager::fault::{CrashHook, CrashPosition};
    use tokio::sync::Notify;

    use super::*;

    #[test]
    fn refuses_a_newer_format() {
        let message = decode::<Contents>("file", br#"{"format": 2}"#)
            .err()
            .unwrap()
            .message;
        assert_eq!(
            message,
            "The file file has format 2, and this version reads 1: upgrade the add-on"
        );
    }

    fn store_in(root: &std::path::Path) -> Store {
        let key = Key::parse(key::tests::line().as_bytes()).unwrap();
        let origin = Origin {
            namespace: "n".into(),
            cluster: "c".into(),
            authority: "a".into(),
        };
        Store::new(&Backend::folder(root, ".").unwrap(), key, origin)
    }

    async fn write_objects_at(store: &Store, second: i64) {
        let contents = Contents {
            origin: store.origin.clone(),
            time: Timestamp::from_second(second).unwrap(),
            database: None,
            objects: vec![],
        };
        store.write_objects(&contents).await.unwrap();
    }

    /// Returns the seconds of the stored objects, oldest first.
    async fn stored_seconds(store: &Store) -> Vec<i64> {
        let times = store.list_objects().await.unwrap();
        times.into_iter().rev().map(Timestamp::as_second).collect()
    }

    #[tokio::test]
    async fn keeps_ten_files_of_objects_and_those_of_others() {
        let root = tempfile::tempdir().unwrap();
        let store = store_in(root.path());
        let files = store.files.below(OBJECTS_DIRECTORY);
        files.write("notes.age", Vec::new()).await.unwrap();
        for second in 1..=12 {
            write_objects_at(&store, second).await;
        }
        assert_eq!(stored_seconds(&store).await, (3..=12).collect::<Vec<_>>());
        assert!(root.path().join("n/c/a/objects/notes.age").exists());
    }

    struct CrashAtDeletion {
        position: CrashPosition,
        reached: Notify,
    }

    impl CrashHook for CrashAtDeletion {
        fn reach(&self, effect: &'static str, position: CrashPosition) -> BoxFuture<'static, ()> {
            if effect != "delete-objects" || position != self.position {
                return Box::pin(future::ready(()));
            }
            self.reached.notify_one();
            Box::pin(future::pending())
        }
    }

    #[tokio::test]
    async fn keeps_the_newest_objects_through_a_crash_at_their_deletion() {
        for (position, oldest) in [(CrashPosition::Before, 1), (CrashPosition::After, 2)] {
            let root = tempfile::tempdir().unwrap();
            let store = store_in(root.path());
            for second in 1..=10 {
                write_objects_at(&store, second).await;
            }
            let hook = Arc::new(CrashAtDeletion {
                position,
                reached: Notify::new(),
            });
            let crashing = fault::with_hook(Some(hook.clone()), write_objects_at(&store, 11));
            tokio::select! {
                () = crashing => panic!("the crash point was not reached"),
                () = hook.reached.notified() => {}
            }
            assert_eq!(
                stored_seconds(&store).await,
                (oldest..=11).collect::<Vec<_>>()
            );
            write_objects_at(&store, 12).await;
            assert_eq!(stored_seconds(&store).await, (3..=12).collect::<Vec<_>>());
        }
    }
}
