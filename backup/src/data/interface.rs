//! What the add-on needs of etcd's programs, of its members and of new machines. The simulation has
//! a model of it.

use std::net::{IpAddr, SocketAddr};

use async_trait::async_trait;
use etcd::ConnectOptions;
use manager::workload::WorkloadClient;

use crate::{
    problem::Result,
    store::{Database, Store},
};

/// The members of a cluster's etcd.
pub struct Members {
    /// Their machines.
    pub hosts: Vec<Host>,
    /// Settings of connections to them.
    pub options: ConnectOptions,
    /// The API server, if it answers. It forwards the port of a member that cannot be reached
    /// directly.
    pub workload: Option<WorkloadClient>,
    /// Number of earlier failures. Each attempt begins with another member.
    pub attempt: usize,
    /// Whether a member without a quorum is refused. It may lack acknowledged writes.
    pub needs_quorum: bool,
}

/// A control plane machine.
pub struct Host {
    /// Name of its Machine.
    pub name: String,
    /// Name of its Node; empty while that is unknown, as after a move without the API server.
    pub node: String,
    /// Its addresses.
    pub addresses: Vec<IpAddr>,
}

/// A database that was copied to the store.
pub struct Uploaded {
    /// Its SHA-256.
    pub digest: String,
    /// It has at least this revision.
    pub revision: i64,
    /// Version of etcd.
    pub etcd: String,
    /// Size of the file in bytes.
    pub size: i64,
}

/// The only member of a restored cluster.
pub struct Identity {
    /// Its name, which is that of its Node.
    pub name: String,
    /// Its address for other members.
    pub peer: SocketAddr,
}

/// The new Machine of a restore.
pub struct Target {
    /// Its UID, which names its prepared data and makes the ID of its etcd cluster unique.
    pub uid: String,
    /// Its addresses.
    pub addresses: Vec<IpAddr>,
    /// Name of the protocol that only it accepts.
    pub protocol: String,
    /// Settings of connections to it.
    pub options: ConnectOptions,
}

/// The etcd cluster that is made from a snapshot.
pub struct NewCluster<'a> {
    /// Its member.
    pub member: &'a Identity,
    /// Together with the address of the member, this determines the IDs of both.
    pub token: &'a str,
    /// It has at least this revision.
    pub revision: i64,
}

/// Receives keys with their values.
pub type Visitor<'a> = &'a mut (dyn FnMut(&[u8], &[u8]) + Send);

/// Moves whole databases.
#[async_trait]
pub trait Etcd: Send + Sync {
    /// Stores the snapshot of a healthy member as `file`.
    async fn upload(&self, members: &Members, store: &Store, file: &str) -> Result<Uploaded>;
    /// Downloads a snapshot, checks its digest, and starts a private etcd on it.
    async fn open(
        &self,
        store: &Store,
        file: &str,
        database: &Database,
        new: NewCluster<'_>,
    ) -> Result<Box<dyn Opened>>;
    /// Returns the member that a new Machine is going to run, if it waits for its data.
    async fn find_receiver(&self, target: &Target) -> Option<Identity>;
    /// Sends the data that was kept for a Machine.
    async fn send(&self, target: &Target) -> Result<()>;
    /// Returns the UIDs of the Machines for which data is kept.
    fn kept(&self) -> Result<Vec<String>>;
    /// Deletes the data of one.
    fn discard(&self, uid: &str) -> Result<()>;
}

/// A private etcd. Dropping it deletes its data.
#[async_trait]
pub trait Opened: Send {
    /// Returns the current revision.
    async fn revision(&mut self) -> Result<i64>;
    /// Returns the value of a key.
    async fn get(&mut self, key: &str) -> Result<Option<Vec<u8>>>;
    /// Visits the keys below `folder/`.
    async fn scan(&mut self, folder: &str, visit: Visitor<'_>) -> Result<()>;
    /// Changes the value of an existing key.
    async fn update(&mut self, key: &str, value: &[u8]) -> Result<()>;
    /// Deletes a key if it exists.
    async fn delete(&mut self, key: &str) -> Result<()>;
    /// Removes the history, and keeps the data for the Machine with this UID.
    async fn keep(self: Box<Self>, uid: &str) -> Result<()>;
}
