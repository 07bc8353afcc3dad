//! gRPC services of an etcd member over one connection.

use std::{sync::Arc, time::Duration};

use hyper::server::conn::http2;
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    service::TowerToHyperService,
};
use rustls::ServerConfig;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::timeout,
};
use tokio_rustls::TlsAcceptor;
use tonic::{Request, Response, Status, service::Routes};

use self::api::{
    alarm_request::AlarmAction,
    cluster_server::{Cluster, ClusterServer},
    maintenance_server::{Maintenance, MaintenanceServer},
};
use super::{Alarm, EtcdCluster, Member, MemberId, Model};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

#[allow(clippy::all, clippy::pedantic, unused_qualifications)]
pub mod api {
    tonic::include_proto!("etcdserverpb");
}

/// Serves a member on a connection, until the member stops or the client leaves.
pub async fn serve<S>(cluster: Arc<EtcdCluster>, id: MemberId, stream: S, tls: Arc<ServerConfig>)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let Some(stopped) = cluster.connection(id) else {
        return;
    };
    let serving = async {
        let Ok(Ok(stream)) =
            timeout(HANDSHAKE_TIMEOUT, TlsAcceptor::from(tls).accept(stream)).await
        else {
            return tracing::debug!(member = %id, "TLS handshake with etcd failed.");
        };
        let service = Service { cluster, id };
        let routes = Routes::new(ClusterServer::new(service.clone()))
            .add_service(MaintenanceServer::new(service));
        let service = TowerToHyperService::new(routes.prepare());
        // An error means that the client has left.
        let _ = http2::Builder::new(TokioExecutor::new())
            .serve_connection(TokioIo::new(stream), service)
            .await;
    };
    tokio::select! {
        () = stopped.cancelled() => {}
        () = serving => {}
    }
}

#[derive(Clone)]
struct Service {
    cluster: Arc<EtcdCluster>,
    id: MemberId,
}

impl Service {
    fn header(&self) -> api::ResponseHeader {
        api::ResponseHeader {
            member_id: self.id.0,
            ..api::ResponseHeader::default()
        }
    }

    async fn members(&self) -> Result<Vec<api::Member>, Status> {
        let members = self.cluster.call(|model| model.list(self.id)).await?;
        let to_api = |Member {
                          id,
                          name,
                          peer_url,
                          client_url,
                          is_learner,
                      }| api::Member {
            id: id.0,
            name,
            peer_ur_ls: vec![peer_url],
            client_ur_ls: if client_url.is_empty() {
                Vec::new()
            } else {
                vec![client_url]
            },
            is_learner,
        };
        Ok(members.into_iter().map(to_api).collect())
    }
}

fn alarm_type(alarm: Alarm) -> api::AlarmType {
    match alarm {
        Alarm::NoSpace => api::AlarmType::Nospace,
        Alarm::Corrupt => api::AlarmType::Corrupt,
    }
}

#[tonic::async_trait]
impl Cluster for Service {
    /// Members join by kubeadm, which adds them without this service.
    async fn member_add(
        &self,
        _: Request<api::MemberAddRequest>,
    ) -> Result<Response<api::MemberAddResponse>, Status> {
        Err(Status::unimplemented(
            "members of memory guests are only added by `kubeadm join`",
        ))
    }

    async fn member_remove(
        &self,
        request: Request<api::MemberRemoveRequest>,
    ) -> Result<Response<api::MemberRemoveResponse>, Status> {
        let id = MemberId(request.into_inner().id);
        self.cluster
            .update(|model| model.remove(self.id, id))
            .await?;
        let members = self.members().await.unwrap_or_default();
        Ok(Response::new(api::MemberRemoveResponse {
            header: Some(self.header()),
            members,
        }))
    }

    async fn member_list(
        &self,
        _: Request<api::MemberListRequest>,
    ) -> Result<Response<api::MemberListResponse>, Status> {
        Ok(Response::new(api::MemberListResponse {
            header: Some(self.header()),
            members: self.members().await?,
        }))
    }
}

#[tonic::async_trait]
impl Maintenance for Service {
    async fn alarm(
        &self,
        request: Request<api::AlarmRequest>,
    ) -> Result<Response<api::AlarmResponse>, Status> {
        let request = request.into_inner();
        let is_requested =
            |alarm: Alarm| [0, i32::from(alarm_type(alarm))].contains(&request.alarm);
        if request.action() == AlarmAction::Deactivate {
            let id = MemberId(request.member_id);
            for alarm in [Alarm::NoSpace, Alarm::Corrupt]
                .into_iter()
                .filter(|alarm| is_requested(*alarm))
            {
                self.cluster
                    .update(|model| model.disarm(self.id, id, alarm))
                    .await?;
            }
        }
        self.cluster.call(|model| model.list(self.id)).await?;
        let alarms = self
            .cluster
            .read(|model| model.alarms().collect::<Vec<_>>());
        let alarms = alarms.into_iter().filter(|(_, alarm)| is_requested(*alarm));
        let to_api = |(id, alarm): (MemberId, Alarm)| api::AlarmMember {
            member_id: id.0,
            alarm: alarm_type(alarm).into(),
        };
        Ok(Response::new(api::AlarmResponse {
            header: Some(self.header()),
            alarms: alarms.map(to_api).collect(),
        }))
    }

    async fn status(
        &self,
        _: Request<api::StatusRequest>,
    ) -> Result<Response<api::StatusResponse>, Status> {
        let leader = self.cluster.read(Model::leader);
        let alarms = self
            .cluster
            .read(|model| model.alarms().collect::<Vec<_>>());
        let alarms = alarms
            .iter()
            .map(|(id, alarm)| format!("memberID:{} alarm:{}", id.0, alarm.name()));
        let no_leader = leader.is_none().then(|| super::Error::NoLeader.to_string());
        Ok(Response::new(api::StatusResponse {
            header: Some(self.header()),
            version: self.cluster.version().to_owned(),
            leader: leader.map_or(0, |leader| leader.0),
            errors: no_leader.into_iter().chain(alarms).collect(),
            ..Default::default()
        }))
    }

    async fn move_leader(
        &self,
        request: Request<api::MoveLeaderRequest>,
    ) -> Result<Response<api::MoveLeaderResponse>, Status> {
        let target = MemberId(request.into_inner().target_id);
        self.cluster
            .update(|model| model.move_leader(self.id, target))
            .await?;
        Ok(Response::new(api::MoveLeaderResponse {
            header: Some(self.header()),
        }))
    }
}
