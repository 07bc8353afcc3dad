//! Finds the backups of a cluster by its name alone, when no management cluster has its CA.

use std::cmp::Reverse;

use jiff::Timestamp;
use operations::backup::Snapshot;

use super::{Backend, Contents, Key, Origin, Store, history::ObjectsFile};
use crate::problem::{Problem, Reason, Result};

/// What a store has of one cluster with some name.
pub struct Latest {
    /// Its newest objects that can be read.
    pub contents: Contents,
    /// Why a newer file cannot be read.
    pub unreadable: Option<Problem>,
    pub(crate) store: Store,
}

/// A directory with the files that have objects, oldest first.
struct Directory {
    store: Store,
    files: Vec<ObjectsFile>,
}

/// Returns the directories with files of clusters with a name, the last written first.
async fn directories(
    root: &Backend,
    key: &Key,
    namespace: &str,
    cluster: &str,
) -> Result<Vec<Directory>> {
    let mut found = Vec::new();
    let listed = root.below(namespace).below(cluster).list().await?;
    for authority in listed.directories {
        let origin = Origin {
            namespace: namespace.to_owned(),
            cluster: cluster.to_owned(),
            authority,
        };
        let store = Store::new(root, key.clone(), origin);
        let files = Vec::from_iter(store.objects_files().await?);
        found.extend((!files.is_empty()).then_some(Directory { store, files }));
    }
    found.sort_by_key(|directory| Reverse(directory.files.last().copied()));
    Ok(found)
}

impl Latest {
    /// Returns the last cluster with a name, or `None` if the store has none.
    pub async fn find(
        root: &Backend,
        key: &Key,
        namespace: &str,
        cluster: &str,
    ) -> Result<Option<Self>> {
        let found = directories(root, key, namespace, cluster).await?;
        match found.into_iter().next() {
            Some(last) => Self::open(last).await,
            None => Ok(None),
        }
    }

    /// Returns the clusters that had the name before the last one, and that the key opens.
    pub async fn earlier(
        root: &Backend,
        key: &Key,
        namespace: &str,
        cluster: &str,
    ) -> Result<Vec<Self>> {
        let mut earlier = Vec::new();
        let mut known = Vec::new();
        for directory in directories(root, key, namespace, cluster).await? {
            if known.contains(&directory.store.origin) {
                continue;
            }
            let is_last = known.is_empty();
            let history = directory.store.history().await?;
            known.extend(history.into_iter().map(|store| store.origin));
            if is_last {
                continue;
            }
            match Self::open(directory).await {
                Err(problem) if problem.reason == Reason::SnapshotUnusable => {}
                opened => earlier.extend(opened?),
            }
        }
        Ok(earlier)
    }

    /// Returns when a cluster with a name was last backed up, with any key.
    pub async fn last_write(
        root: &Backend,
        namespace: &str,
        cluster: &str,
    ) -> Result<Option<Timestamp>> {
        let found = directories(root, &Key::generate(), namespace, cluster).await?;
        Ok(found.first().and_then(|last| Some(last.files.last()?.time)))
    }

    async fn open(Directory { store, files }: Directory) -> Result<Option<Self>> {
        let mut unreadable = None;
        for file in files.into_iter().rev() {
            match store.read_file(file).await {
                Ok(contents) => {
                    return Ok(Some(Self {
                        contents,
                        unreadable,
                        store,
                    }));
                }
                Err(problem) if problem.reason == Reason::SnapshotUnusable => {
                    unreadable = unreadable.or(Some(problem));
                }
                Err(problem) => return Err(problem),
            }
        }
        unreadable.map_or(Ok(None), Err)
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

#[cfg(test)]
mod tests {
    use super::*;

    async fn write(root: &Backend, key: &Key, authority: &str, second: i64) {
        let origin = Origin {
            namespace: "n".into(),
            cluster: "c".into(),
            authority: authority.into(),
        };
        let contents = Contents {
            origin: origin.clone(),
            time: Timestamp::from_second(second).unwrap(),
            database: None,
            objects: Vec::new(),
        };
        let store = Store::new(root, key.clone(), origin);
        store.write_objects(&contents).await.unwrap();
    }

    #[tokio::test]
    async fn reports_newer_files_of_another_key_and_finds_earlier_clusters() {
        let folder = tempfile::tempdir().unwrap();
        let root = Backend::folder(folder.path(), ".").unwrap();
        assert_eq!(Latest::last_write(&root, "n", "c").await, Ok(None));
        let [key, other] = [Key::generate(), Key::generate()];
        write(&root, &other, "foreign", 1).await;
        write(&root, &key, "deleted", 2).await;
        write(&root, &key, "present", 3).await;
        write(&root, &other, "present", 4).await;

        let last = Latest::find(&root, &key, "n", "c").await.unwrap().unwrap();
        assert!(last.contents.time.as_second() == 3 && last.unreadable.is_some());
        let earlier = Latest::earlier(&root, &key, "n", "c").await.unwrap();
        let times = earlier.iter().map(|one| one.contents.time.as_second());
        assert_eq!(times.collect::<Vec<_>>(), [2]);
        let written = Latest::last_write(&root, "n", "c").await.unwrap();
        assert_eq!(written.map(Timestamp::as_second), Some(4));
    }
}
