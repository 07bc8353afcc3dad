//! Finds the directories of one cluster, which has one for each cluster CA that it has had.
//!
//! Only encrypted files link them. The last objects of a directory are from the rotation that left
//! it, and so have the next CA. If the add-on did not run then, the first files of the next
//! directory are the link: they have the earlier CA, and the UID from before any later move. A
//! cluster that is created again with the same name shares no CA and no UID with the earlier one.

use std::collections::BTreeSet;

use crypto::pki;
use jiff::Timestamp;
use kubeadm::pki::Purpose;
use operations::rotation::SECRET_SUFFIX;

use super::{Contents, Origin, Store};
use crate::{
    objects::{Objects, text},
    problem::{Reason, Result},
};

/// A file with objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectsFile {
    pub time: Timestamp,
    is_of_snapshot: bool,
}

/// Returns what identifies the cluster of some objects: its UID, and the directories of its CAs.
fn marks(contents: &Contents) -> BTreeSet<String> {
    let Origin {
        namespace, cluster, ..
    } = &contents.origin;
    let objects = Objects(&contents.objects);
    let rotation = format!("{cluster}-{SECRET_SUFFIX}");
    let bundles = [
        objects.secret(&Purpose::ClusterCa.secret_name(cluster), "tls.crt"),
        objects.secret(&rotation, "ClusterCA.original.crt"),
        objects.secret(&rotation, "ClusterCA.generated.crt"),
    ];
    // The later certificates of a chain may have signed the CAs of other clusters.
    let certificates = bundles.into_iter().flatten().filter_map(|bundle| {
        pki::split(&String::from_utf8_lossy(&bundle))
            .into_iter()
            .next()
    });
    let origins =
        certificates.filter_map(|certificate| Origin::new(namespace, cluster, &certificate).ok());
    let uids = objects
        .of_kind("Cluster")
        .map(|object| text(object, "/metadata/uid").to_owned());
    origins.map(|origin| origin.authority).chain(uids).collect()
}

impl Store {
    /// Lists the files with objects, oldest first.
    pub(crate) async fn objects_files(&self) -> Result<BTreeSet<ObjectsFile>> {
        let of_snapshots = self
            .list()
            .await?
            .indexed
            .into_keys()
            .map(|time| ObjectsFile {
                time,
                is_of_snapshot: true,
            });
        let alone = self
            .list_objects()
            .await?
            .into_iter()
            .map(|time| ObjectsFile {
                time,
                is_of_snapshot: false,
            });
        Ok(of_snapshots.chain(alone).collect())
    }

    pub(crate) async fn read_file(&self, file: ObjectsFile) -> Result<Contents> {
        if file.is_of_snapshot {
            self.read_contents(file.time).await
        } else {
            self.read_objects(file.time).await
        }
    }

    /// Returns the name of the directory, and the marks in its oldest and its newest file.
    async fn marks(&self) -> Result<BTreeSet<String>> {
        let mut files = self.objects_files().await?.into_iter();
        let mut marks = BTreeSet::from([self.origin.authority.clone()]);
        marks.extend(self.first_marks(files.by_ref().rev()).await?);
        marks.extend(self.first_marks(files).await?);
        Ok(marks)
    }

    /// Returns the marks in the first of these files that opens.
    async fn first_marks(
        &self,
        files: impl Iterator<Item = ObjectsFile>,
    ) -> Result<BTreeSet<String>> {
        for file in files {
            match self.read_file(file).await {
                Err(problem) if problem.reason == Reason::SnapshotUnusable => {}
                contents => return Ok(marks(&contents?)),
            }
        }
        Ok(BTreeSet::new())
    }

    /// Returns this directory, followed by the others of its cluster.
    pub(crate) async fn history(&self) -> Result<Vec<Self>> {
        let cluster = self
            .root
            .below(&self.origin.namespace)
            .below(&self.origin.cluster);
        let names = cluster.list().await?.directories;
        let mut others = Vec::new();
        for authority in names
            .into_iter()
            .filter(|name| *name != self.origin.authority)
        {
            let other = Self::new(
                &self.root,
                self.key.clone(),
                Origin {
                    authority,
                    ..self.origin.clone()
                },
            );
            others.push((other.marks().await?, other));
        }
        let mut history = vec![self.clone()];
        let mut known = if others.is_empty() {
            BTreeSet::new()
        } else {
            self.marks().await?
        };
        while let Some(index) = others
            .iter()
            .position(|(marks, _)| !marks.is_disjoint(&known))
        {
            let (marks, related) = others.remove(index);
            known.extend(marks);
            history.push(related);
        }
        Ok(history)
    }

    /// Returns the directory of the cluster that has a snapshot, and its contents.
    pub(crate) async fn find(&self, time: Timestamp) -> Result<(Self, Contents)> {
        let mut found = self.clone();
        for store in self.history().await?.into_iter().skip(1) {
            let stored = store.list().await?;
            if stored.indexed.contains_key(&time) || stored.incomplete.contains(&time) {
                found = store;
            }
        }
        let contents = found.read_contents(time).await?;
        Ok((found, contents))
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::ByteString;
    use serde_json::json;

    use super::*;
    use crate::store::{Backend, Key, key};

    /// Writes files into the directories of four CAs, and returns the CAs in the history of the
    /// last one. A file has the CA of its directory, the generated CA, and the UID of the Cluster.
    async fn history(files: &[(usize, usize, &str)]) -> Vec<usize> {
        let folder = tempfile::tempdir().unwrap();
        let root = Backend::folder(folder.path(), ".").unwrap();
        let key = Key::parse(key::tests::line().as_bytes()).unwrap();
        let generate = |()| {
            pki::generate_ca(
                "ca",
                pki::EncryptionAlgorithm::EcdsaP256,
                1,
                Timestamp::UNIX_EPOCH,
            )
            .unwrap()
            .certificate
        };
        let authorities = [(); 4].map(generate);
        let stores = authorities.each_ref().map(|authority| {
            Store::new(
                &root,
                key.clone(),
                Origin::new("n", "c", authority).unwrap(),
            )
        });
        for (second, &(own, next, uid)) in (0..).zip(files) {
            let generated = ByteString(authorities[next].clone().into());
            let data = json!({"ClusterCA.generated.crt": generated});
            let objects = vec![
                json!({"kind": "Secret", "metadata": {"name": "c-rotation"}, "data": data}),
                json!({"kind": "Cluster", "metadata": {"uid": uid}}),
            ];
            let contents = Contents {
                origin: stores[own].origin.clone(),
                time: Timestamp::from_second(second).unwrap(),
                database: None,
                objects,
            };
            stores[own].write_objects(&contents).await.unwrap();
        }
        let index = |found: Store| stores.iter().position(|store| store.origin == found.origin);
        let found = stores[3].history().await.unwrap();
        found.into_iter().filter_map(index).collect()
    }

    #[tokio::test]
    async fn finds_the_directories_of_earlier_authorities_but_not_of_earlier_clusters() {
        // The cluster is moved between its rotations.
        let files = [(0, 0, "deleted"), (1, 2, "own"), (2, 3, "moved")];
        assert_eq!(history(&files).await, [3, 2, 1]);
    }

    #[tokio::test]
    async fn finds_a_directory_without_a_file_of_its_rotation_after_a_move() {
        let files = [
            (0, 0, "deleted"),
            (2, 2, "own"),
            (3, 3, "own"),
            (3, 3, "moved"),
        ];
        assert_eq!(history(&files).await, [3, 2]);
    }
}
