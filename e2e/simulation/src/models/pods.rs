//! Connections of the control plane provider to etcd: port-forwards to its Pods, and direct ones to
//! its hosts.

use std::{
    net::IpAddr,
    sync::{Arc, LazyLock},
};

use ::etcd::{self as client, ConnectOptions, EtcdClusterView, peer};
use controlplane_kubeadm::workload::{
    Answer, Error, EtcdConnection, MachineConnector, PodConnector, Visitor, probe,
};
use crypto::pki::{self, EncryptionAlgorithm, KeyPair};
use futures::{FutureExt, future::BoxFuture};
use jiff::Timestamp;
use manager::workload::WorkloadClient;

use super::{
    credentials::Credentials,
    etcd::{EtcdError, Member},
    workload::{EtcdProcess, WorkloadCluster},
};
use crate::{faults::CallFault, journal::Violation, network::Network};

const ETCD_VERSION: &str = "3.6.5";
/// The certificate of all servers in a world without a model of credentials. It expires after the
/// end of every world.
static CERTIFICATE: LazyLock<Option<String>> = LazyLock::new(|| {
    let issued = pki::generate_ca(
        "server",
        EncryptionAlgorithm::EcdsaP256,
        36_500,
        Timestamp::UNIX_EPOCH,
    );
    issued.ok().map(|pair| pair.certificate)
});

#[derive(Clone)]
pub struct ModelPods {
    pub network: Arc<Network>,
    pub workload: Arc<WorkloadCluster>,
    pub credentials: Option<Arc<Credentials>>,
}

impl ModelPods {
    /// Calls the Pod of a node.
    async fn call<T>(
        &self,
        call: &'static str,
        node: &str,
        work: impl FnOnce() -> Result<T, EtcdError>,
    ) -> Result<T, client::Error> {
        self.call_host(call, node, true, work).await
    }

    /// Calls a static Pod, or the kubelet.
    async fn call_host<T>(
        &self,
        call: &'static str,
        node: &str,
        is_pod: bool,
        work: impl FnOnce() -> Result<T, EtcdError>,
    ) -> Result<T, client::Error> {
        let network = &self.network;
        let entry = format!("etcd on {node}: {call}");
        let lost = || client::Error::Connect {
            node: node.to_owned(),
            reason: "the connection was lost".to_owned(),
        };
        let failed = |reason: String| client::Error::Call {
            node: node.to_owned(),
            call,
            reason,
        };
        let fault = network
            .send(&entry, || self.workload.is_responding())
            .await
            .map_err(|_| lost())?;
        if matches!(
            fault,
            Some(CallFault::Refuse(_) | CallFault::ProcessLate(_))
        ) {
            network.journal.record(&network.instance, entry, "refused");
            return Err(failed(
                "Unavailable: etcdserver: request timed out".to_owned(),
            ));
        }
        if !self.workload.has_kubelet(node) || is_pod && !self.workload.has_pods(node) {
            network
                .journal
                .record(&network.instance, entry, "the member does not run");
            return Err(lost());
        }
        let result = work().map_err(|error| error.to_string());
        network.journal.record(
            &network.instance,
            entry,
            result.as_ref().err().cloned().unwrap_or_default(),
        );
        network.journal.run_checks();
        network.receive(fault).await.map_err(|_| lost())?;
        result.map_err(failed)
    }
}

impl PodConnector for ModelPods {
    fn connect_etcd<'a>(
        &'a self,
        _: &'a WorkloadClient,
        node: &'a str,
        _: &'a ConnectOptions,
    ) -> BoxFuture<'a, Result<Box<dyn EtcdConnection>, Error>> {
        async move {
            self.call("connect", node, || Ok(())).await?;
            Ok(Box::new(ModelConnection {
                pods: self.clone(),
                node: node.to_owned(),
            }) as Box<dyn EtcdConnection>)
        }
        .boxed()
    }

    fn ask<'a>(
        &'a self,
        _: &'a WorkloadClient,
        server: &'a probe::Server,
        identity: Option<&'a KeyPair>,
        request: probe::Request<'a>,
    ) -> BoxFuture<'a, Result<probe::Answer, Error>> {
        let answer = move || match &self.credentials {
            Some(credentials) => credentials.answer(server, identity, request),
            None => Some(probe::Answer {
                certificate: CERTIFICATE.clone()?,
                accepts: false,
                body: String::new(),
            }),
        };
        async move {
            let answer = self
                .call_host(
                    "read certificate",
                    &server.node,
                    server.port != probe::KUBELET_PORT,
                    || Ok(answer()),
                )
                .await?;
            answer
                .filter(|_| server.pod.is_some())
                .ok_or_else(|| Error::Content("no response".to_owned()))
        }
        .boxed()
    }
}

impl ModelPods {
    /// Calls the peer port of a host, which does not depend on the API server.
    async fn call_peer<T>(
        &self,
        call: &str,
        address: IpAddr,
        work: impl FnOnce() -> T,
    ) -> Result<T, peer::Error> {
        let network = &self.network;
        let entry = format!("etcd at {address}: {call}");
        let port = (address, 2380).into();
        if self.workload.etcd_at(address) != EtcdProcess::Member {
            return Err(peer::Error::Closed(port));
        }
        let lost = |_| peer::Error::Failed(port, "the connection was lost".to_owned());
        let fault = network.send(&entry, || true).await.map_err(lost)?;
        let result = work();
        network.journal.record(&network.instance, entry, "");
        network.receive(fault).await.map_err(lost).map(|()| result)
    }
}

impl MachineConnector for ModelPods {
    fn probe<'a>(&'a self, address: IpAddr, _: &'a ConnectOptions) -> BoxFuture<'a, Answer> {
        let listed = |member: &Member| {
            let urls = vec![format!(
                "https://{}:2380",
                super::workload::address(&member.host)
            )];
            peer::Member {
                id: member.id,
                name: member.host.clone(),
                urls,
                learner: member.is_learner,
            }
        };
        let members = move || {
            self.workload
                .with_etcd(|etcd, _| etcd.members().iter().map(listed).collect())
        };
        let answer = move |members| match members {
            Ok(members) => Answer::Members(members),
            Err(peer::Error::Closed(_)) => match self.workload.etcd_at(address) {
                EtcdProcess::Removed => Answer::Kubelet,
                EtcdProcess::Member | EtcdProcess::Absent => Answer::Nothing,
            },
            Err(error) => Answer::Unusable(error.to_string()),
        };
        self.call_peer("read members", address, members)
            .map(answer)
            .boxed()
    }

    fn log_position<'a>(
        &'a self,
        address: IpAddr,
        _: u64,
        _: u64,
        _: &'a ConnectOptions,
    ) -> BoxFuture<'a, Result<Option<peer::LogPosition>, peer::Error>> {
        let position = || {
            self.workload.with_etcd(|etcd, _| {
                (etcd.leader() == 0).then_some(peer::LogPosition { term: 1, index: 1 })
            })
        };
        self.call_peer("read log", address, position).boxed()
    }

    fn repair<'a>(
        &'a self,
        address: IpAddr,
        _: u64,
        survivors: &'a [u64],
        _: &'a ConnectOptions,
    ) -> BoxFuture<'a, Result<(), peer::Error>> {
        self.call_peer("repair", address, || self.workload.repair(survivors))
            .boxed()
    }
}

/// A connection to the member of a node.
struct ModelConnection {
    pods: ModelPods,
    node: String,
}

impl EtcdConnection for ModelConnection {
    /// The model has no database, so it is never full.
    fn perform(&mut self, _: client::Task) -> BoxFuture<'_, Result<client::Space, client::Error>> {
        let measure = || Ok(client::Space::default());
        self.pods.call("measure", &self.node, measure).boxed()
    }

    fn view(&mut self) -> BoxFuture<'_, Result<EtcdClusterView, client::Error>> {
        let view = || {
            self.pods.workload.with_etcd(|etcd, _| {
                let member = |member: &Member| client::EtcdMember {
                    id: member.id,
                    name: if member.is_started {
                        member.host.clone()
                    } else {
                        String::new()
                    },
                    learner: member.is_learner,
                    alarms: Vec::new(),
                    version: if member.host == self.node {
                        ETCD_VERSION.to_owned()
                    } else {
                        String::new()
                    },
                };
                Ok(EtcdClusterView {
                    members: etcd.members().iter().map(member).collect(),
                    leader: etcd.leader(),
                    space: client::Space::default(),
                })
            })
        };
        self.pods.call("read members", &self.node, view).boxed()
    }

    fn remove<'a>(
        &'a mut self,
        id: u64,
        name: &'a str,
    ) -> BoxFuture<'a, Result<(), client::Error>> {
        async move {
            let workload = &self.pods.workload;
            let members = workload.with_etcd(|etcd, _| etcd.members().to_vec());
            let Some(found) = members.iter().find(|member| member.id == id) else {
                return Ok(());
            };
            let current_name = if found.is_started {
                found.host.as_str()
            } else {
                ""
            };
            if current_name != name {
                return Err(client::Error::Started(current_name.to_owned()));
            }
            if members.len() == 1 {
                return Err(client::Error::OnlyMember(id));
            }
            let remove = || {
                let removed = workload.with_etcd(|etcd, running| etcd.remove(id, running));
                if removed == Err(EtcdError::NotEnoughStarted) {
                    let message =
                        format!("etcd would lose its quorum without member {}", found.host);
                    self.pods
                        .network
                        .journal
                        .report(Violation::new("quorum", message));
                }
                removed
            };
            self.pods.call("remove member", &self.node, remove).await
        }
        .boxed()
    }

    fn scan<'a>(
        &'a mut self,
        folder: &'a str,
        visit: Visitor<'a>,
    ) -> BoxFuture<'a, Result<(), client::Error>> {
        let connection = &*self;
        let scan = move || {
            let stored = connection
                .pods
                .credentials
                .iter()
                .flat_map(|credentials| credentials.stored());
            stored
                .filter(|(key, _)| key.starts_with(folder))
                .for_each(|(key, value)| visit(key.as_bytes(), &value));
            Ok(())
        };
        connection
            .pods
            .call("read values", &connection.node, scan)
            .boxed()
    }

    fn move_leader(&mut self, to: u64) -> BoxFuture<'_, Result<(), client::Error>> {
        let connection = &*self;
        let move_leader = move || {
            connection
                .pods
                .workload
                .with_etcd(|etcd, running| etcd.move_leader(&connection.node, to, running))
        };
        connection
            .pods
            .call("move leader", &connection.node, move_leader)
            .boxed()
    }
}
