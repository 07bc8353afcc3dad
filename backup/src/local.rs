//! Verifies and takes snapshots on a computer without a management cluster, for a rescue.

use std::{
    net::IpAddr,
    path::{Path, PathBuf},
    sync::Arc,
};

use etcd::ConnectOptions;
use jiff::Timestamp;
use operations::backup::Snapshot;
use serde_json::Value;

use crate::{
    data::{
        Databases, Purpose, Subject,
        interface::{Host, Members},
    },
    objects::{Objects, text},
    problem::{Problem, Result},
    programs::Programs,
    store::Latest,
};

/// The programs of etcd on this computer.
pub struct Local(Databases);

/// A member of etcd whose data is saved.
pub struct Live {
    /// Its address.
    pub address: IpAddr,
    /// Settings of the connection.
    pub options: ConnectOptions,
    /// The version of Kubernetes that has written the data.
    pub kubernetes: String,
}

impl Local {
    /// `releases` has a directory with the programs of each minor release.
    pub fn new(scratch: &Path, releases: PathBuf) -> Result<Self> {
        let programs = Programs::new(scratch, releases).map_err(Problem::of_scratch)?;
        Ok(Self(Databases::new(Arc::new(programs))))
    }

    /// Fails unless a machine of these objects could start on the snapshot of a time.
    pub async fn verify(&self, backups: &Latest, time: Timestamp, objects: &[Value]) -> Result<()> {
        let (store, contents) = backups.store.find(time).await?;
        let work = self.0.begin(Purpose::Restore).await;
        let verified = work.verify(&store, &contents, Objects(objects)).await?;
        verified.require_keys()
    }

    /// Returns the custom resources in a snapshot that are below a folder, such as `GROUP/PLURAL`.
    /// Encrypted ones are left out.
    pub async fn read(
        &self,
        backups: &Latest,
        time: Timestamp,
        folder: &str,
    ) -> Result<Vec<Value>> {
        let (store, contents) = backups.store.find(time).await?;
        let work = self.0.begin(Purpose::Restore).await;
        work.read(&store, &contents, folder).await
    }

    /// Stores a verified snapshot of a member, with these objects.
    pub async fn save(
        &self,
        backups: &Latest,
        live: Live,
        objects: Vec<Value>,
    ) -> Result<Snapshot> {
        let members = Members {
            hosts: vec![Host {
                name: live.address.to_string(),
                node: String::new(),
                addresses: vec![live.address],
            }],
            options: live.options,
            workload: None,
            attempt: 0,
            needs_quorum: false,
        };
        let now = Timestamp::now();
        let machines = Objects(&objects).of_kind("Machine");
        let subject = Subject {
            time: Timestamp::from_second(now.as_second()).unwrap_or(now),
            kubernetes: live.kubernetes,
            nodes: machines
                .map(|machine| text(machine, "/spec/providerID").to_owned())
                .collect(),
            objects,
        };
        let work = self.0.begin(Purpose::Restore).await;
        work.store(&backups.store, &members, subject).await
    }
}
