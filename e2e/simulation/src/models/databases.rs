//! The programs of etcd and the scratch directory of the add-on. A database has the Nodes, the
//! `ConfigMaps` and the encrypted Secrets of the workload cluster, and a restore brings back
//! exactly what the add-on has left in it.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use async_trait::async_trait;
use backup::{
    Database, Reason, Result,
    interface::{Etcd, Identity, Members, NewCluster, Opened, Target, Uploaded, Visitor},
};
use crypto::pki::sha256;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{credentials::Credentials, etcd::Contents, workload::WorkloadCluster};
use crate::{
    kinds::{CONFIG_MAP, NODE},
    store::{Kind, text},
};

/// Duration of an upload, and of a download.
const TRANSFER: Duration = Duration::from_secs(12);
/// The objects in a database: their folder, kind and namespace.
const FOLDERS: [(&str, Kind, &str); 3] = [
    ("/registry/minions/", NODE, ""),
    (
        "/registry/configmaps/kube-system/",
        CONFIG_MAP,
        "kube-system",
    ),
    (
        "/registry/configmaps/kube-public/",
        CONFIG_MAP,
        "kube-public",
    ),
];

pub struct Databases {
    workload: Arc<WorkloadCluster>,
    credentials: Arc<Credentials>,
    /// Prepared data by Machine. It outlasts a process, as an `emptyDir` does.
    kept: Arc<Mutex<BTreeMap<String, Contents>>>,
    upload_ends: Mutex<Instant>,
}

impl Databases {
    pub fn new(workload: &Arc<WorkloadCluster>, credentials: &Arc<Credentials>) -> Arc<Self> {
        let upload_ends = Mutex::new(Instant::now());
        Arc::new(Self {
            workload: Arc::clone(workload),
            credentials: Arc::clone(credentials),
            kept: Arc::default(),
            upload_ends,
        })
    }

    pub fn is_uploading(&self) -> bool {
        *self.upload_ends.lock() > Instant::now()
    }

    fn receiver(&self, target: &Target) -> Option<String> {
        self.workload
            .host_at(*target.addresses.first()?)
            .filter(|host| self.workload.is_receiving(host))
    }
}

#[async_trait]
impl Etcd for Databases {
    async fn upload(
        &self,
        members: &Members,
        store: &backup::Store,
        file: &str,
    ) -> Result<Uploaded> {
        let addresses = members.hosts.iter().flat_map(|host| &host.addresses);
        let hosts: Vec<_> = addresses
            .filter_map(|address| self.workload.host_at(*address))
            .collect();
        if !self.workload.with_etcd(|etcd, running| {
            etcd.has_quorum(running) && hosts.iter().any(|host| running.contains(host))
        }) {
            return Err(Reason::SnapshotFailed.because("No member has a leader"));
        }
        let mut values = self.credentials.stored();
        for (folder, kind, namespace) in FOLDERS {
            for object in self.workload.store().within(namespace).list(kind) {
                values.insert(
                    format!("{folder}{}", text(&object, "/metadata/name")),
                    object.to_string().into_bytes(),
                );
            }
        }
        *self.upload_ends.lock() = Instant::now() + TRANSFER;
        sleep(TRANSFER).await;
        let content = serde_json::to_vec(&values).unwrap_or_default();
        let uploaded = Uploaded {
            digest: sha256(&content),
            revision: 1,
            etcd: "3.6.5".to_owned(),
            size: content.len() as i64,
        };
        store.files.write(file, content).await.map(|()| uploaded)
    }

    async fn open(
        &self,
        store: &backup::Store,
        file: &str,
        database: &Database,
        new: NewCluster<'_>,
    ) -> Result<Box<dyn Opened>> {
        sleep(TRANSFER).await;
        let content = store
            .files
            .read(file, u64::MAX)
            .await?
            .filter(|content| sha256(content) == database.digest);
        let values = content.and_then(|content| serde_json::from_slice(&content).ok());
        let values = values.ok_or_else(|| {
            Reason::SnapshotUnusable.because(format!("The file {file} is damaged"))
        })?;
        Ok(Box::new(Private {
            values,
            revision: new.revision.max(1),
            kept: Arc::clone(&self.kept),
        }))
    }

    async fn find_receiver(&self, target: &Target) -> Option<Identity> {
        self.receiver(target).map(|name| Identity {
            name,
            peer: (target.addresses[0], etcd::PEER_PORT).into(),
        })
    }

    async fn send(&self, target: &Target) -> Result<()> {
        let values = self.kept.lock().get(&target.uid).cloned();
        let (host, values) = self
            .receiver(target)
            .zip(values)
            .ok_or_else(|| Reason::TransferFailed.because("No receiver"))?;
        for (folder, kind, namespace) in FOLDERS {
            let store = self.workload.store().within(namespace);
            store
                .list(kind)
                .iter()
                .for_each(|object| store.delete(kind, text(object, "/metadata/name")));
            for (_, value) in values.iter().filter(|(path, _)| path.starts_with(folder)) {
                let mut object: Value = serde_json::from_slice(value).unwrap_or_default();
                let stored = object["metadata"].take();
                object["metadata"] = json!({
                    "name": stored["name"],
                    "labels": stored["labels"],
                    "annotations": stored["annotations"],
                });
                store.create(kind, object);
            }
        }
        self.credentials.load(&host, &values);
        self.workload.load(&host);
        Ok(())
    }

    fn kept(&self) -> Result<Vec<String>> {
        Ok(self.kept.lock().keys().cloned().collect())
    }

    fn discard(&self, uid: &str) -> Result<()> {
        self.kept.lock().remove(uid);
        Ok(())
    }
}

struct Private {
    values: Contents,
    revision: i64,
    kept: Arc<Mutex<BTreeMap<String, Contents>>>,
}

#[async_trait]
impl Opened for Private {
    async fn revision(&mut self) -> Result<i64> {
        Ok(self.revision)
    }

    async fn get(&mut self, key: &str) -> Result<Option<Vec<u8>>> {
        Ok(self.values.get(key).cloned())
    }

    async fn scan(&mut self, folder: &str, visit: Visitor<'_>) -> Result<()> {
        self.values
            .iter()
            .filter(|(path, _)| path.starts_with(folder))
            .for_each(|(path, value)| visit(path.as_bytes(), value));
        Ok(())
    }

    async fn update(&mut self, key: &str, value: &[u8]) -> Result<()> {
        self.values.insert(key.to_owned(), value.to_vec());
        Ok(())
    }

    async fn delete(&mut self, key: &str) -> Result<()> {
        self.values.remove(key);
        Ok(())
    }

    async fn keep(self: Box<Self>, uid: &str) -> Result<()> {
        self.kept.lock().insert(uid.to_owned(), self.values);
        Ok(())
    }
}
