//! Describes the snapshots in the store with their defects. Files are read again when their sizes
//! or the keys change.

use jiff::Timestamp;
use kube::ResourceExt;
use manager::bounded_cache::{BoundedCache, MAX_OBJECTS};
use operations::{
    EtcdBackup,
    backup::{Defect, Snapshot},
};

use crate::{
    objects::Objects,
    problem::{Reason, Result},
    store::{Sizes, Store},
};

#[derive(Clone)]
struct Entry {
    sizes: Sizes,
    /// Digest of the keys with which it was read.
    keys: String,
    snapshot: Snapshot,
}

/// Identifies a snapshot.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Key {
    backup_uid: Option<String>,
    time: Timestamp,
}

pub struct Catalog {
    entries: BoundedCache<Key, Entry>,
    /// Snapshots whose database a restore could not open.
    damaged: BoundedCache<Key>,
}

/// Returns `None` for a file that cannot be used. A store that does not answer remains an error.
fn usable<T>(read: Result<T>) -> Result<Option<T>> {
    match read {
        Err(problem) if problem.reason == Reason::SnapshotUnusable => Ok(None),
        read => read.map(Some),
    }
}

impl Catalog {
    pub fn new() -> Self {
        Self {
            entries: BoundedCache::new(MAX_OBJECTS),
            damaged: BoundedCache::new(MAX_OBJECTS),
        }
    }

    /// Returns a snapshot; `None` if its index is damaged or has another format.
    pub async fn describe(
        &self,
        backup: &EtcdBackup,
        store: &Store,
        time: Timestamp,
        sizes: Sizes,
    ) -> Result<Option<Snapshot>> {
        let key = Key {
            backup_uid: backup.uid(),
            time,
        };
        let keys = store.key.digest();
        let known = self
            .entries
            .get(&key)
            .filter(|entry| entry.sizes == sizes && entry.keys == keys);
        if let Some(Entry { snapshot, .. }) = known {
            let defect = self
                .damaged
                .get(&key)
                .map(|()| Defect::FileUnusable)
                .or(snapshot.defect);
            return Ok(Some(Snapshot { defect, ..snapshot }));
        }
        let Some(mut snapshot) = usable(store.read_index(time).await)? else {
            return Ok(None);
        };
        let contents = usable(store.read_contents(time).await)?;
        snapshot.defect = match contents {
            None => Some(Defect::FileUnusable),
            Some(_) if sizes.database as i64 != snapshot.size => Some(Defect::FileUnusable),
            Some(contents) if Objects(&contents.objects).lacks_certificate() => {
                Some(Defect::SecretMissing)
            }
            Some(_) => snapshot.known_defect(),
        };
        self.damaged.remove(&key);
        self.entries.insert(
            key,
            Entry {
                sizes,
                keys,
                snapshot: snapshot.clone(),
            },
        );
        Ok(Some(snapshot))
    }

    /// Records the result of opening a database.
    pub fn record<T>(&self, backup: &EtcdBackup, time: Timestamp, opened: &Result<T>) {
        match opened {
            Ok(_) => self.damaged.remove(&Key {
                backup_uid: backup.uid(),
                time,
            }),
            Err(problem) if problem.reason == Reason::SnapshotUnusable => self.damaged.insert(
                Key {
                    backup_uid: backup.uid(),
                    time,
                },
                (),
            ),
            Err(_) => {}
        }
    }
}
