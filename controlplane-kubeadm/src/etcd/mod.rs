//! Client for the etcd cluster of a workload cluster: reads members, leader and alarms, removes members and transfers
//! leadership.
//!
//! A client talks to one member over one connection, which the caller opens (in production a port-forward to the
//! member's pod). The server must present a certificate of the cluster's etcd CA, and be the member of the requested Node.

mod tls;

use std::{sync::Arc, time::Duration};

use cluster_api::version::Version;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::transport::{Channel, Endpoint, Uri};

pub use tls::{TlsError, client_config, peer_certificate};

#[allow(missing_docs, clippy::all, clippy::pedantic, unused_qualifications)]
mod api {
    tonic::include_proto!("etcdserverpb");
}

use api::{
    AlarmRequest, AlarmType, MemberListRequest, MemberRemoveRequest, MoveLeaderRequest, StatusRequest,
    cluster_client::ClusterClient, maintenance_client::MaintenanceClient,
};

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
        Self { connect: Duration::from_secs(10), call: Duration::from_secs(15) }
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
    /// Version of etcd that it runs, such as `3.6.5`; empty if it was not read from the member itself.
    pub version: String,
}

impl EtcdMember {
    /// Returns major, minor and patch number of its version, if it is known.
    pub fn parsed_version(&self) -> Option<(u64, u64, u64)> {
        self.version.parse().ok().map(|version: Version| version.numbers())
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
}

impl EtcdClusterView {
    /// Returns the member on a Node.
    pub fn member(&self, node: &str) -> Option<&EtcdMember> {
        self.members.iter().find(|member| !node.is_empty() && member.name == node)
    }

    /// Whether any member is known to run a minor release or a later one.
    pub fn runs(&self, minor: Minor) -> bool {
        self.members.iter().filter_map(EtcdMember::parsed_version).any(|release| (release.0, release.1) >= minor)
    }

    /// Whether the member on a Node is the leader.
    pub fn is_leader(&self, node: &str) -> bool {
        self.member(node).is_some_and(|member| member.id == self.leader)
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

/// A connection to one member.
pub struct EtcdClient {
    node: String,
    cluster: ClusterClient<Channel>,
    maintenance: MaintenanceClient<Channel>,
}

impl EtcdClient {
    /// Connects to the member on `node` over `stream`.
    pub async fn connect<S>(stream: S, options: &ConnectOptions, node: &str) -> Result<Self, Error>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let failed = |reason: String| Error::Connect { node: node.to_owned(), reason };
        let name = ServerName::try_from(node.to_owned()).map_err(|error| failed(error.to_string()))?;
        let connecting = async {
            let stream = tokio_rustls::TlsConnector::from(Arc::clone(&options.tls)).connect(name, stream).await;
            let stream = stream.map_err(|error| failed(error.to_string()))?;
            // The channel calls its connector again after the connection is lost. There is only one stream, so that
            // call fails.
            let once = Arc::new(Mutex::new(Some(TokioIo::new(stream))));
            let connector = tower::service_fn(move |_: Uri| {
                let taken = once.lock().take();
                async move { taken.ok_or_else(|| std::io::Error::from(std::io::ErrorKind::NotConnected)) }
            });
            let endpoint =
                Endpoint::try_from(format!("http://{node}:2379")).map_err(|error| failed(error.to_string()))?;
            let endpoint = endpoint.timeout(options.timeouts.call);
            endpoint.connect_with_connector(connector).await.map_err(|error| failed(error.to_string()))
        };
        let channel = tokio::time::timeout(options.timeouts.connect, connecting)
            .await
            .map_err(|_| failed(format!("no response within {} s", options.timeouts.connect.as_secs())))??;
        Ok(Self {
            node: node.to_owned(),
            cluster: ClusterClient::new(channel.clone()),
            maintenance: MaintenanceClient::new(channel),
        })
    }

    /// Returns members, leader and alarms. Only this member's version is included.
    pub async fn view(&mut self) -> Result<EtcdClusterView, Error> {
        let status = self.maintenance.status(StatusRequest {}).await;
        let status = status.map_err(|status| self.refused("Status", &status))?.into_inner();
        let alarms = self.maintenance.alarm(AlarmRequest::default()).await;
        let alarms = alarms.map_err(|status| self.refused("Alarm", &status))?.into_inner().alarms;
        let mut members = self.members().await?;
        for member in &mut members {
            let raised = alarms.iter().filter(|alarm| alarm.member_id == member.id);
            member.alarms = raised.filter_map(|alarm| from_alarm_code(alarm.alarm)).collect();
            if member.name == self.node {
                member.version.clone_from(&status.version);
            }
        }
        Ok(EtcdClusterView { members, leader: status.leader })
    }

    /// Removes a member. Succeeds if it does not exist. Fails if its name differs from `name`: then it has started
    /// since the decision to remove it.
    pub async fn remove(&mut self, id: u64, name: &str) -> Result<(), Error> {
        let members = self.members().await?;
        let Some(found) = members.iter().find(|member| member.id == id) else { return Ok(()) };
        if found.name != name {
            return Err(Error::Started(found.name.clone()));
        }
        if members.len() == 1 {
            return Err(Error::OnlyMember(id));
        }
        let removed = self.cluster.member_remove(MemberRemoveRequest { id }).await;
        removed.map(drop).map_err(|status| self.refused("MemberRemove", &status))
    }

    /// Transfers leadership to another member. This member must be the leader.
    pub async fn move_leader(&mut self, to: u64) -> Result<(), Error> {
        let moved = self.maintenance.move_leader(MoveLeaderRequest { target_id: to }).await;
        moved.map(drop).map_err(|status| self.refused("MoveLeader", &status))
    }

    async fn members(&mut self) -> Result<Vec<EtcdMember>, Error> {
        // Linearizable, because a member that lags behind could return an outdated list.
        let listed = self.cluster.member_list(MemberListRequest { linearizable: true }).await;
        let listed = listed.map_err(|status| self.refused("MemberList", &status))?.into_inner();
        let (own, listed) = (listed.header.map(|header| header.member_id), listed.members);
        // A member has no name until it has started.
        if let Some(other) = listed.iter().find(|it| Some(it.id) == own && !it.name.is_empty() && it.name != self.node)
        {
            return Err(Error::Connect {
                node: self.node.clone(),
                reason: format!("member {} has answered", other.name),
            });
        }
        let member = |member: api::Member| EtcdMember {
            id: member.id,
            name: member.name,
            learner: member.is_learner,
            alarms: vec![],
            version: String::new(),
        };
        Ok(listed.into_iter().map(member).collect())
    }

    fn refused(&self, call: &'static str, status: &tonic::Status) -> Error {
        let reason = format!("{}: {}", status.code(), status.message());
        Error::Call { node: self.node.clone(), call, reason }
    }
}

fn from_alarm_code(alarm: i32) -> Option<Alarm> {
    match AlarmType::try_from(alarm) {
        Ok(AlarmType::None) => None,
        Ok(AlarmType::Nospace) => Some(Alarm::NoSpace),
        Ok(AlarmType::Corrupt) => Some(Alarm::Corrupt),
        Err(_) => Some(Alarm::Other),
    }
}

#[cfg(test)]
mod tests;
