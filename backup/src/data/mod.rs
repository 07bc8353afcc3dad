//! Work on databases: storing a snapshot, verifying it, and preparing it for a new Machine. One
//! runs at a time.

pub mod interface;
mod keys;

use std::sync::Arc;

use etcd::PEER_PORT;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kubeadm::encryption::Encrypted;
use manager::fault;
use operations::backup::{SecretsCheck, Snapshot};
use serde_json::Value;
use tokio::sync::{Mutex, MutexGuard};

use self::{
    interface::{Etcd, Identity, Members, NewCluster, Opened, Uploaded},
    keys::Keys,
};
use crate::{
    objects::Objects,
    problem::{Reason, Result},
    store::{Contents, DATABASE, Database, Origin, Store, name_of, unusable},
    transfer::{FROM_SNAPSHOT, PAUSED_BY_RESTORE},
};

/// A restore raises the revision to this multiple of the Unix time, which no cluster reaches by
/// writing. A fixed amount would go backwards when a snapshot is restored twice.
pub const REVISIONS_PER_SECOND: i64 = 100_000;

/// Gives the scratch space to one operation at a time.
pub struct Databases {
    pub etcd: Arc<dyn Etcd>,
    turn: Mutex<()>,
    /// Snapshots wait here first, so that a restore waits for at most one of them.
    snapshot_queue: Mutex<()>,
}

/// What a turn is needed for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    Backup,
    Restore,
}

/// The turn of one operation.
pub struct Work<'a> {
    etcd: &'a dyn Etcd,
    _turn: MutexGuard<'a, ()>,
    _place: Option<MutexGuard<'a, ()>>,
}

/// What is known about a cluster before its snapshot.
pub struct Subject {
    pub time: Timestamp,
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
    key: String,
}

impl Verified {
    /// Fails if a new machine could not read the Secrets.
    pub fn require_keys(&self) -> Result<()> {
        if self.secrets != SecretsCheck::Unreadable {
            return Ok(());
        }
        Err(Reason::SnapshotUnusable.because(format!(
            "A new machine would not have the key \"{}\" of Secrets in the snapshot: add it to \
             the configuration for encryption; a running machine or `basalt-backup export --at` \
             may have it",
            self.key
        )))
    }
}

impl Databases {
    pub fn new(etcd: Arc<dyn Etcd>) -> Self {
        Self {
            etcd,
            turn: Mutex::default(),
            snapshot_queue: Mutex::default(),
        }
    }

    /// Waits until no other operation runs.
    pub async fn begin(&self, purpose: Purpose) -> Work<'_> {
        let place = if purpose == Purpose::Backup {
            Some(self.snapshot_queue.lock().await)
        } else {
            None
        };
        Work {
            etcd: &*self.etcd,
            _turn: self.turn.lock().await,
            _place: place,
        }
    }
}

impl Work<'_> {
    /// Stores a snapshot of a member, reads it back, and only then writes its index.
    pub async fn store(
        &self,
        store: &Store,
        members: &Members,
        subject: Subject,
    ) -> Result<Snapshot> {
        let Subject {
            time,
            kubernetes,
            nodes,
            objects,
        } = subject;
        let name = name_of(time);
        let file = format!("{name}{DATABASE}");
        let started = std::time::Instant::now();
        let Uploaded {
            digest,
            revision,
            etcd,
            size,
        } = fault::around("store-database", self.etcd.upload(members, store, &file)).await?;
        let stored = started.elapsed().as_secs_f64();
        let database = Some(Database {
            digest,
            revision,
            etcd,
            kubernetes: kubernetes.clone(),
            nodes,
        });
        store
            .write_contents(&Contents {
                origin: store.origin.clone(),
                time,
                database,
                objects,
            })
            .await?;

        let contents = store.read_contents(time).await?;
        let Verified {
            revision, secrets, ..
        } = self
            .verify(store, &contents, Objects(&contents.objects))
            .await?;
        let index = Snapshot {
            name,
            time: Time(time),
            revision,
            size,
            version: kubernetes,
            secrets,
            defect: None,
        };
        store.write_index(&index).await?;
        let verified = started.elapsed().as_secs_f64();
        tracing::info!(
            snapshot = index.name,
            size,
            stored,
            verified,
            "Stored a snapshot."
        );
        Ok(index)
    }

    /// Restores a snapshot from the store and reads it, with the settings and the keys in
    /// `objects`.
    pub async fn verify(
        &self,
        store: &Store,
        contents: &Contents,
        objects: Objects<'_>,
    ) -> Result<Verified> {
        let (_, verified) = self.inspect(store, contents, objects).await?;
        Ok(verified)
    }

    /// Returns the JSON values that a snapshot has below a folder of the API server.
    pub async fn read(
        &self,
        store: &Store,
        contents: &Contents,
        folder: &str,
    ) -> Result<Vec<Value>> {
        let objects = Objects(&contents.objects);
        let (mut database, _) = self.inspect(store, contents, objects).await?;
        let mut found = Vec::new();
        let mut add =
            |_: &[u8], value: &[u8]| found.extend(serde_json::from_slice::<Value>(value).ok());
        let folder = format!("{}/{folder}", objects.etcd_prefix());
        database.scan(&folder, &mut add).await?;
        Ok(found)
    }

    async fn inspect(
        &self,
        store: &Store,
        contents: &Contents,
        objects: Objects<'_>,
    ) -> Result<(Box<dyn Opened>, Verified)> {
        let member = Identity {
            name: "verification".to_owned(),
            peer: ([127, 0, 0, 1], PEER_PORT).into(),
        };
        let new = NewCluster {
            member: &member,
            token: &member.name,
            revision: 0,
        };
        self.open(store, contents, objects, new).await
    }

    /// Makes the data of a new Machine from a snapshot, and keeps it under the token of its
    /// cluster. `objects` are the current ones.
    pub async fn prepare(
        &self,
        store: &Store,
        contents: &Contents,
        objects: Objects<'_>,
        new: NewCluster<'_>,
    ) -> Result<()> {
        let NewCluster { member, token, .. } = new;
        let (mut database, verified) = self.open(store, contents, objects, new).await?;
        verified.require_keys()?;
        let prefix = objects.etcd_prefix();
        let keys = Keys::new(Objects(&contents.objects), objects);
        rewrite(&mut *database, &prefix, |path, value| {
            keys.renewed(path, value)
        })
        .await?;
        pause_own_clusters(&mut *database, &prefix, &contents.origin, &keys).await?;
        // Pools reuse host names. A kubelet adopts the Node with its name, whose provider ID cannot
        // change.
        database
            .delete(&format!("{prefix}/minions/{}", member.name))
            .await?;
        // It may have CAs that a rotation has dropped. API servers create it again, but never
        // remove one.
        database
            .delete(&format!(
                "{prefix}/configmaps/kube-system/extension-apiserver-authentication"
            ))
            .await?;
        database.keep(token).await
    }

    async fn open(
        &self,
        store: &Store,
        contents: &Contents,
        objects: Objects<'_>,
        new: NewCluster<'_>,
    ) -> Result<(Box<dyn Opened>, Verified)> {
        let file = format!("{}{DATABASE}", name_of(contents.time));
        let described = contents
            .database
            .as_ref()
            .ok_or_else(|| unusable(&file, "is not a snapshot"))?;
        let least_revision = described.revision.max(new.revision);
        let mut database = self.etcd.open(store, &file, described, new).await?;
        let revision = database.revision().await?;
        if revision < least_revision {
            return Err(unusable(
                &file,
                "has an older revision than its cluster had",
            ));
        }
        let prefix = objects.etcd_prefix();
        if database
            .get(&format!("{prefix}/namespaces/kube-system"))
            .await?
            .is_none()
        {
            return Err(unusable(
                &file,
                &format!("has no namespace kube-system below the etcd-prefix {prefix}"),
            ));
        }
        let keys = Keys::new(Objects(&contents.objects), objects);
        let mut verified = Verified {
            revision,
            secrets: SecretsCheck::Readable,
            key: String::new(),
        };
        let mut keep_worst = |path: &[u8], value: &[u8]| {
            let result = keys.check(path, value);
            if result > verified.secrets
                && let Some(encrypted) = Encrypted::parse(path, value)
            {
                verified.secrets = result;
                verified.key = format!("{} {}", encrypted.provider, encrypted.key);
            }
        };
        database
            .scan(&format!("{prefix}/secrets"), &mut keep_worst)
            .await?;
        Ok((database, verified))
    }
}

/// Replaces the values below a folder for which `change` returns another one. Only their keys are
/// held in memory.
async fn rewrite(
    database: &mut dyn Opened,
    folder: &str,
    change: impl Fn(&[u8], &[u8]) -> Option<Vec<u8>> + Sync,
) -> Result<()> {
    let mut paths = Vec::new();
    let mut collect = |path: &[u8], value: &[u8]| {
        paths.extend(change(path, value).map(|_| String::from_utf8_lossy(path).into_owned()));
    };
    database.scan(folder, &mut collect).await?;
    for path in paths {
        if let Some(changed) = database
            .get(&path)
            .await?
            .and_then(|value| change(path.as_bytes(), &value))
        {
            database.update(&path, &changed).await?;
        }
    }
    Ok(())
}

/// A cluster that has managed itself returns with its providers and with outdated Machines, which
/// must not act beside the management cluster that restores it.
async fn pause_own_clusters(
    database: &mut dyn Opened,
    prefix: &str,
    origin: &Origin,
    keys: &Keys,
) -> Result<()> {
    let folder = format!("{prefix}/cluster.x-k8s.io/clusters");
    let pause = |path: &[u8], value: &[u8]| {
        let encrypted = Encrypted::parse(path, value);
        let plain = encrypted
            .as_ref()
            .map_or_else(|| Some(value.to_vec()), |value| keys.decrypt(value))?;
        let mut cluster: Value = serde_json::from_slice(&plain).ok()?;
        let spec = cluster.get_mut("spec")?.as_object_mut()?;
        let was_active = spec.insert("paused".to_owned(), true.into()) != Some(true.into());
        if was_active
            || cluster["metadata"]["annotations"]
                .get(PAUSED_BY_RESTORE)
                .is_some()
        {
            cluster["metadata"]["annotations"][PAUSED_BY_RESTORE] = FROM_SNAPSHOT.into();
        }
        let paused = cluster.to_string().into_bytes();
        if encrypted.is_some() {
            keys.encrypt(path, &paused)
        } else {
            Some(paused)
        }
    };
    let own = format!("{folder}/{}/{}", origin.namespace, origin.cluster);
    match database.get(&own).await? {
        None => Ok(()),
        Some(value) if pause(own.as_bytes(), &value).is_some() => {
            rewrite(database, &folder, pause).await
        }
        Some(_) => Err(Reason::SnapshotUnusable.because(
            "The cluster has managed itself, and its Clusters cannot be paused in the snapshot \
             because of their encryption: choose a snapshot from before the move",
        )),
    }
}
