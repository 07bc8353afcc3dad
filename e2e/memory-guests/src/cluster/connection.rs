//! Whether kubelets can connect to an API server: over the links of both machines, and with
//! certificates that both ends check by their own clocks.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use jiff::Timestamp;

use super::{Cluster, Credential, NodeConfig, Registration, pod_host::PodHost};
use crate::{
    clock::MachineClock,
    etcd::LocalMember,
    files::Files,
    leaving::Leaving,
    link::Link,
    pki::Certificate,
    vm::{self, Vm},
};

/// Validity of a certificate.
#[derive(Clone, Copy)]
struct Validity {
    not_before: Timestamp,
    not_after: Timestamp,
}

impl Validity {
    fn of(pem: &[u8]) -> Option<Self> {
        let certificate = Certificate::from_pem(pem).ok()?;
        Some(Self {
            not_before: certificate.not_before,
            not_after: certificate.not_after,
        })
    }

    fn contains(self, now: Timestamp) -> bool {
        self.not_before <= now && now <= self.not_after
    }
}

/// The connection of a kubelet to its API server, by its configuration.
#[derive(Default)]
pub struct Connection {
    /// `None` if the host name cannot be resolved.
    server: Option<SocketAddr>,
    /// `None` if the kubelet has a bootstrap token.
    client: Option<Validity>,
    authority: Option<Validity>,
}

impl Connection {
    pub fn new(config: &NodeConfig, files: &Files) -> Self {
        let server = config.server.rsplit_once(':').and_then(|(host, port)| {
            let host = host.trim_start_matches('[').trim_end_matches(']');
            Some(SocketAddr::new(
                vm::resolve(files, host)?,
                port.parse().ok()?,
            ))
        });
        let client = match &config.credential {
            Credential::Token(_) => None,
            Credential::Certificate(pem) => Validity::of(pem.as_bytes()),
        };
        Self {
            server,
            client,
            authority: Validity::of(config.authority.as_bytes()),
        }
    }
}

/// A running API server.
pub struct RunningApiServer {
    pub address: SocketAddr,
    etcd: Arc<LocalMember>,
    link: Link,
    leaving: Leaving,
    clock: MachineClock,
    certificate: Option<Validity>,
    client_authority: Option<Validity>,
}

impl RunningApiServer {
    pub fn new(
        address: SocketAddr,
        etcd: Arc<LocalMember>,
        host: &PodHost<'_>,
        certificate: &[u8],
        client_ca: &[u8],
    ) -> Self {
        let link = host.vm.link.clone();
        let leaving = host.leaving.clone();
        let clock = host.vm.clock.clone();
        let certificate = Validity::of(certificate);
        let client_authority = Validity::of(client_ca);
        Self {
            address,
            etcd,
            link,
            leaving,
            clock,
            certificate,
            client_authority,
        }
    }

    /// Whether it answers other machines.
    fn is_serving(&self) -> bool {
        self.etcd.is_healthy() && !self.link.is_down()
    }

    /// Whether a TLS handshake succeeds.
    fn accepts(&self, vm: &Vm, connection: &Connection) -> bool {
        let server = self.clock.now();
        let client = vm.clock.now();
        let is_valid = |validity: Option<Validity>, now| {
            validity.is_some_and(|validity| validity.contains(now))
        };
        is_valid(self.certificate, client)
            && is_valid(connection.authority, client)
            && connection
                .client
                .is_none_or(|own| own.contains(server) && is_valid(self.client_authority, server))
    }
}

impl Cluster {
    /// Registers an API server until the result is dropped.
    pub fn add_api_server(self: &Arc<Self>, server: RunningApiServer) -> Registration {
        let registration =
            self.register(|processes, id| drop(processes.api_servers.insert(id, server)));
        self.announce();
        registration
    }

    /// Reports API servers whose readiness has changed, so that load balancers need not poll.
    pub fn announce(&self) {
        let mut processes = self.processes.lock();
        let answering = processes
            .api_servers
            .values()
            .filter(|server| server.is_serving() && !server.leaving.is_active());
        let answering: BTreeSet<SocketAddr> = answering.map(|server| server.address).collect();
        let before = std::mem::replace(&mut processes.answering, answering);
        before
            .symmetric_difference(&processes.answering)
            .for_each(|address| self.around.signals.changed(*address));
    }

    /// Whether an API server answers.
    pub fn is_serving(&self) -> bool {
        self.processes
            .lock()
            .api_servers
            .values()
            .any(RunningApiServer::is_serving)
    }

    /// Whether a kubelet can connect to the API server in its configuration, directly or through a
    /// load balancer.
    pub fn is_reachable(&self, vm: &Vm, source: IpAddr, connection: &Connection) -> bool {
        let Some(address) = connection.server else {
            return false;
        };
        let back_ends = self.around.signals.behind(address);
        let processes = self.processes.lock();
        processes
            .api_servers
            .values()
            .filter(|server| back_ends.contains(&server.address))
            .any(|server| {
                // A connection within the machine does not use the link.
                let is_local = back_ends == [address] && server.address.ip() == source;
                let is_serving = if is_local {
                    server.etcd.is_healthy()
                } else {
                    server.is_serving()
                };
                is_serving && (is_local || !vm.link.is_down()) && server.accepts(vm, connection)
            })
    }
}
