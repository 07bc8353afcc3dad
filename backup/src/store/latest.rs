//! Finds the backups of a cluster by its name alone, when no management cluster has its CA.

use std::cmp::Reverse;

use operations::backup::Snapshot;

use super::{Backend, Contents, Key, Origin, Store};
use crate::problem::{Reason, Result};

/// What a store has of the last cluster with some name.
pub struct Latest {
    /// Its newest objects that can be read.
    pub contents: Contents,
    store: Store,
}

impl Latest {
    /// Returns `None` if the store has no such cluster.
    pub async fn find(
        root: &Backend,
        key: &Key,
        namespace: &str,
        cluster: &str,
    ) -> Result<Option<Self>> {
        let mut directories = Vec::new();
        for authority in root
            .below(namespace)
            .below(cluster)
            .list()
            .await?
            .directories
        {
            let origin = Origin {
                namespace: namespace.to_owned(),
                cluster: cluster.to_owned(),
                authority,
            };
            let store = Store::new(root, key.clone(), origin);
            directories.push((store.objects_files().await?, store));
        }
        // Another directory can belong to a deleted cluster.
        let Some((files, store)) = directories
            .into_iter()
            .max_by_key(|(files, _)| files.last().copied())
        else {
            return Ok(None);
        };
        let mut unusable = None;
        for file in files.into_iter().rev() {
            match store.read_file(file).await {
                Ok(contents) => return Ok(Some(Self { contents, store })),
                Err(problem) if problem.reason == Reason::SnapshotUnusable => {
                    unusable = unusable.or(Some(problem));
                }
                Err(problem) => return Err(problem),
            }
        }
        unusable.map_or(Ok(None), Err)
    }

    /// Returns its snapshots, newest first, also those from before a rotation of its CA.
    pub async fn snapshots(&self) -> Result<Vec<Snapshot>> {
        let mut snapshots = Vec::new();
        for store in self.store.history().await? {
            for time in store.list().await?.indexed.into_keys() {
                match store.read_index(time).await {
                    Err(problem) if problem.reason == Reason::SnapshotUnusable => {}
                    index => snapshots.push(index?),
                }
            }
        }
        snapshots.sort_by_key(|snapshot| Reverse(snapshot.time.0));
        Ok(snapshots)
    }
}
