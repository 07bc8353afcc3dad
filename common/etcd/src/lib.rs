//! Client for the etcd cluster of a workload cluster.
//!
//! An [`EtcdClient`] talks to one member over one connection, which the caller opens, usually as a
//! port-forward to the member's pod. The server must present a certificate of the cluster's etcd
//! CA, and be the member of the requested Node. [`peer`] gives a member that has lost its quorum a
//! new one.

mod client;
mod data;
pub mod peer;
mod space;
mod status;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod tls;

use std::{sync::Arc, time::Duration};

use cluster_api::version::Version;

pub use self::{
    client::EtcdClient,
    data::SnapshotStream,
    space::{Space, Task, reclaim},
    status::MemberStatus,
    tls::{TlsError, client_config, connect_tls, connect_unverified, issue_client},
};

#[allow(missing_docs, clippy::all, clippy::pedantic, unused_qualifications)]
mod api {
    tonic::include_proto!("etcdserverpb");
}

/// Port on which members serve clients.
pub const CLIENT_PORT: u16 = 2379;
/// Port on which members serve each other.
pub const PEER_PORT: u16 = 2380;

/// A minor release of etcd, such as `(3, 6)`.
pub type Minor = (u64, u64);

/// Timeouts for a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EtcdTimeouts {
    /// Timeout for connecting, including the TLS handshake.
    pub connect: Duration,
    /// Timeout for a single call.
    pub call: Duration,
}

impl Default for EtcdTimeouts {
    fn default() -> Self {
        Self {
            connect: Duration::from_secs(10),
            call: Duration::from_secs(15),
        }
    }
}

/// Settings for connections to members.
#[derive(Clone)]
pub struct ConnectOptions {
    /// Client certificate and trusted authority.
    pub tls: Arc<rustls::ClientConfig>,
    /// Timeouts for connecting and calls.
    pub timeouts: EtcdTimeouts,
}

/// A member of an etcd cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EtcdMember {
    /// ID of the member. It may be too large for a JSON number to hold exactly.
    pub id: u64,
    /// Name of its Node; empty until the member has started for the first time.
    pub name: String,
    /// Whether the member is a learner, which does not vote yet.
    pub learner: bool,
    /// Active alarms of the member.
    pub alarms: Vec<Alarm>,
    /// Version of etcd that it runs, such as `3.6.5`; empty if it was not read from the member
    /// itself.
    pub version: String,
}

impl EtcdMember {
    /// Returns major, minor and patch number of its version, if it is known.
    pub fn parsed_version(&self) -> Option<(u64, u64, u64)> {
        self.version
            .parse()
            .ok()
            .map(|version: Version| version.numbers())
    }
}

/// An etcd alarm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Alarm {
    /// The database has reached its size limit.
    NoSpace,
    /// The data differs from that of other members.
    Corrupt,
    /// An alarm that this client does not know.
    Other,
}

impl Alarm {
    /// Returns the name that etcd uses.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::NoSpace => "NOSPACE",
            Self::Corrupt => "CORRUPT",
            Self::Other => "UNKNOWN",
        }
    }
}

/// An etcd cluster as reported by one of its members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EtcdClusterView {
    /// Members of the cluster.
    pub members: Vec<EtcdMember>,
    /// ID of the leader; 0 if there is none.
    pub leader: u64,
    /// The space of the member that has answered.
    pub space: Space,
}

impl EtcdClusterView {
    /// Returns the member on a Node.
    pub fn member(&self, node: &str) -> Option<&EtcdMember> {
        self.members
            .iter()
            .find(|member| !node.is_empty() && member.name == node)
    }

    /// Whether any member is known to run a minor release or a later one.
    pub fn runs(&self, release: Minor) -> bool {
        self.members
            .iter()
            .filter_map(EtcdMember::parsed_version)
            .any(|(major, minor, _)| (major, minor) >= release)
    }

    /// Whether the member on a Node is the leader.
    pub fn is_leader(&self, node: &str) -> bool {
        self.member(node)
            .is_some_and(|member| member.id == self.leader)
    }
}

/// Why a request to etcd failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The connection failed.
    #[error("cannot connect to etcd on Node {node}: {reason}")]
    Connect {
        /// Node of the member.
        node: String,
        /// Reason of the failure.
        reason: String,
    },
    /// A call failed.
    #[error("{call} failed on the etcd member on Node {node}: {reason}")]
    Call {
        /// Node of the member.
        node: String,
        /// Name of the call.
        call: &'static str,
        /// Error that etcd returned.
        reason: String,
    },
    /// The member was to be removed because it had never started, but it has started since.
    #[error("etcd member {0} has started since the decision to remove it")]
    Started(String),
    /// The only member of a cluster cannot be removed.
    #[error("etcd member {0:x} cannot be removed: it is the only member")]
    OnlyMember(u64),
}

#[cfg(test)]
mod tests;
