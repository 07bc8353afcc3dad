//! Connects to a member, and reads and changes the members of its cluster.

use std::{sync::Arc, time::Duration};

use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::transport::{Channel, Endpoint, Uri};

use crate::{
    Alarm, ConnectOptions, Error, EtcdClusterView, EtcdMember, EtcdTimeouts, Space,
    api::{
        self, AlarmRequest, AlarmType, MemberListRequest, MemberRemoveRequest, MoveLeaderRequest,
        StatusRequest, cluster_client::ClusterClient, kv_client::KvClient,
        maintenance_client::MaintenanceClient,
    },
    tls::connect_named,
};

/// Size of a page of values that all have etcd's maximum size.
const MAX_RESPONSE: usize = 64 << 20;

/// A connection to one member.
pub struct EtcdClient {
    node: String,
    pub(crate) timeout: Duration,
    pub(crate) cluster: ClusterClient<Channel>,
    pub(crate) maintenance: MaintenanceClient<Channel>,
    pub(crate) kv: KvClient<Channel>,
}

impl EtcdClient {
    /// Connects to the member on `node` over `stream`. With an empty name, any member may answer.
    pub async fn connect<S>(stream: S, options: &ConnectOptions, node: &str) -> Result<Self, Error>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        // Cluster API sends the name of the pod, by which its in-memory provider selects the
        // certificate.
        let stream = connect_named(stream, options, &["h2"], &format!("etcd-{node}")).await;
        let stream = stream.map_err(|error| Error::Connect {
            node: node.to_owned(),
            reason: error.to_string(),
        })?;
        Self::connect_plain(stream, options.timeouts, node).await
    }

    /// Like [`Self::connect`], for a stream that needs no TLS.
    pub async fn connect_plain<S>(
        stream: S,
        timeouts: EtcdTimeouts,
        node: &str,
    ) -> Result<Self, Error>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let failed = |reason: String| Error::Connect {
            node: node.to_owned(),
            reason,
        };
        // The channel calls its connector again after the connection is lost. There is only one
        // stream, so that call fails.
        let once = Arc::new(Mutex::new(Some(TokioIo::new(stream))));
        let connector = tower::service_fn(move |_: Uri| {
            let taken = once.lock().take();
            let used_up = std::io::ErrorKind::NotConnected;
            async move { taken.ok_or_else(|| std::io::Error::from(used_up)) }
        });
        let endpoint = Endpoint::from_static("http://etcd").timeout(timeouts.call);
        let channel =
            tokio::time::timeout(timeouts.connect, endpoint.connect_with_connector(connector))
                .await
                .map_err(|_| {
                    failed(format!(
                        "no response within {} s",
                        timeouts.connect.as_secs()
                    ))
                })?
                .map_err(|error| failed(error.to_string()))?;
        Ok(Self {
            node: node.to_owned(),
            timeout: timeouts.call,
            cluster: ClusterClient::new(channel.clone()),
            maintenance: MaintenanceClient::new(channel.clone()),
            kv: KvClient::new(channel).max_decoding_message_size(MAX_RESPONSE),
        })
    }

    /// Returns members, leader and alarms. Only this member's version is included.
    pub async fn view(&mut self) -> Result<EtcdClusterView, Error> {
        // Together, the calls need one round trip through the port-forward.
        let mut for_status = self.maintenance.clone();
        let mut for_alarms = self.maintenance.clone();
        let (status, alarms, members) = tokio::join!(
            for_status.status(StatusRequest {}),
            for_alarms.alarm(AlarmRequest::default()),
            self.members()
        );
        let status = status
            .map_err(|status| self.refused("Status", &status))?
            .into_inner();
        let alarms = alarms
            .map_err(|status| self.refused("Alarm", &status))?
            .into_inner()
            .alarms;
        let mut members = members?;
        // A caller that knows only an address does not know the name.
        let named = members
            .iter()
            .find(|member| member.name == self.node)
            .map(|member| member.id);
        let own = named.or(status.header.as_ref().map(|header| header.member_id));
        for member in &mut members {
            let raised = alarms.iter().filter(|alarm| alarm.member_id == member.id);
            member.alarms = raised
                .filter_map(|alarm| from_alarm_code(alarm.alarm))
                .collect();
            if Some(member.id) == own {
                member.version.clone_from(&status.version);
            }
        }
        Ok(EtcdClusterView {
            members,
            leader: status.leader,
            space: Space::of(&status),
        })
    }

    /// Removes a member. Succeeds if it does not exist. Fails if its name differs from `name`: then
    /// it has started since the decision to remove it.
    pub async fn remove(&mut self, id: u64, name: &str) -> Result<(), Error> {
        let members = self.members().await?;
        let Some(found) = members.iter().find(|member| member.id == id) else {
            return Ok(());
        };
        if found.name != name {
            return Err(Error::Started(found.name.clone()));
        }
        if members.len() == 1 {
            return Err(Error::OnlyMember(id));
        }
        let removed = self.cluster.member_remove(MemberRemoveRequest { id }).await;
        removed
            .map(drop)
            .map_err(|status| self.refused("MemberRemove", &status))
    }

    /// Transfers leadership to another member. This member must be the leader.
    pub async fn move_leader(&mut self, to: u64) -> Result<(), Error> {
        let moved = self
            .maintenance
            .move_leader(MoveLeaderRequest { target_id: to })
            .await;
        moved
            .map(drop)
            .map_err(|status| self.refused("MoveLeader", &status))
    }

    pub(crate) async fn members(&mut self) -> Result<Vec<EtcdMember>, Error> {
        // Linearizable, because a member that lags behind could return an outdated list.
        let listed = self
            .cluster
            .member_list(MemberListRequest { linearizable: true })
            .await;
        let listed = listed
            .map_err(|status| self.refused("MemberList", &status))?
            .into_inner();
        let own = listed.header.map(|header| header.member_id);
        let listed = listed.members;
        // A member has no name until it has started.
        if let Some(other) = listed.iter().find(|member| {
            Some(member.id) == own && !member.name.is_empty() && member.name != self.node
        }) && !self.node.is_empty()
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

    pub(crate) fn refused(&self, call: &'static str, status: &tonic::Status) -> Error {
        let reason = format!("{}: {}", status.code(), status.message());
        Error::Call {
            node: self.node.clone(),
            call,
            reason,
        }
    }
}

pub(crate) fn from_alarm_code(alarm: i32) -> Option<Alarm> {
    match AlarmType::try_from(alarm) {
        Ok(AlarmType::None) => None,
        Ok(AlarmType::Nospace) => Some(Alarm::NoSpace),
        Ok(AlarmType::Corrupt) => Some(Alarm::Corrupt),
        Err(_) => Some(Alarm::Other),
    }
}
