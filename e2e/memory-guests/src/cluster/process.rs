//! Processes of static pods.

use std::{net::SocketAddr, sync::Arc};

use serde_json::Value;
use tokio::net::{TcpListener, TcpSocket};

use super::{
    Cluster, ControllerManager, Registration, connection::RunningApiServer, etcd::EtcdMember,
    pod_host::PodHost,
};
use crate::{
    api_server::{ApiServer, Config, PodPorts},
    cidr::Cidr,
    etcd::{LocalMember, MemberId},
    link::Link,
    manifest::{API_SERVER, CONTROLLER_MANAGER, ETCD, ETCD_PORT, check_files, flag},
    pki::{Authority, Certificate},
    tls::ServerFiles,
};

const BACKLOG: u32 = 1024;

/// Gives an API server its access to the pods of a cluster. The certificate is the authority of the
/// kubelets, if the API server checks them.
type OpenPorts<'a> = dyn Fn(&Arc<Cluster>, Option<Certificate>) -> Arc<dyn PodPorts> + 'a;

/// The running process of a static pod. It ends when this is dropped.
pub enum Process {
    Etcd(EtcdMember),
    ApiServer {
        address: SocketAddr,
        etcd: Arc<LocalMember>,
        _server: ApiServer,
        _registration: Registration,
    },
    ControllerManager {
        _registration: Registration,
    },
    /// The controller manager also schedules.
    Scheduler,
}

impl Process {
    /// Starts the container of a pod. `member` is the etcd member of the machine.
    pub fn start(
        pod: &Value,
        host: &PodHost<'_>,
        cluster: Option<&Arc<Cluster>>,
        member: Option<MemberId>,
        ports: &OpenPorts<'_>,
    ) -> Result<Self, String> {
        let image = pod["spec"]["containers"][0]["image"]
            .as_str()
            .unwrap_or_default();
        host.vm.settings.registries.pull(image)?;
        check_files(pod, |path| host.files.read(path).is_some())?;
        let running = || cluster.ok_or("etcd does not run");
        match pod["metadata"]["name"].as_str().unwrap_or_default() {
            ETCD => EtcdMember::start(pod, host, cluster).map(Self::Etcd),
            API_SERVER => start_api_server(
                pod,
                host,
                running()?,
                member.ok_or("etcd does not run")?,
                ports,
            ),
            CONTROLLER_MANAGER => {
                let certificate = flag(pod, "cluster-signing-cert-file");
                let key = flag(pod, "cluster-signing-key-file");
                let signer = Authority::load(host.files, certificate, key)?;
                let manager = ControllerManager {
                    signer,
                    pod_range: Cidr::parse(flag(pod, "cluster-cidr")),
                };
                let registration = running()?.register(|processes, id| {
                    drop(processes.managers.insert(id, Arc::new(manager)));
                });
                Ok(Self::ControllerManager {
                    _registration: registration,
                })
            }
            _ => Ok(Self::Scheduler),
        }
    }

    /// Whether it has not ended by itself.
    pub fn is_running(&self) -> bool {
        if let Self::Etcd(member) = self {
            member.is_running()
        } else {
            true
        }
    }

    pub fn health(&self) -> Result<(), String> {
        match self {
            Self::Etcd(member) => member.health(),
            Self::ApiServer { etcd, .. } if !etcd.is_healthy() => Err("[-]etcd failed".to_owned()),
            _ => Ok(()),
        }
    }
}

fn start_api_server(
    pod: &Value,
    host: &PodHost<'_>,
    cluster: &Arc<Cluster>,
    member: MemberId,
    ports: &OpenPorts<'_>,
) -> Result<Process, String> {
    let etcd = Arc::new(LocalMember {
        cluster: Arc::clone(&cluster.etcd.cluster),
        id: member,
    });
    if !etcd.is_healthy() {
        return Err("etcd has no leader, or its member has no vote yet".to_owned());
    }
    let read = |name: &str| host.files.read(flag(pod, name)).unwrap_or_default();
    let certificate = read("tls-cert-file");
    let key = read("tls-private-key-file");
    let client_ca = read("client-ca-file");
    let kubelet_authority = match flag(pod, "kubelet-certificate-authority") {
        "" => None,
        path => Some(Certificate::load(host.files, path)?),
    };
    let address = format!(
        "{}:{}",
        flag(pod, "advertise-address"),
        flag(pod, "secure-port")
    );
    let address: SocketAddr = address
        .parse()
        .map_err(|_| format!("{address} is not an address"))?;
    let image = pod["spec"]["containers"][0]["image"]
        .as_str()
        .unwrap_or_default();

    let config = Config {
        server: Arc::clone(&cluster.server),
        version: image
            .rsplit(':')
            .next()
            .unwrap_or_default()
            .replace('_', "+"),
        files: ServerFiles {
            certificate: &certificate,
            key: &key,
            client_ca: &client_ca,
        },
        clock: host.vm.clock.clone(),
        etcd: Arc::clone(&etcd),
        ports: ports(cluster, kubelet_authority),
        link: host.vm.link.clone(),
        leaving: host.leaving.clone(),
    };
    let server = ApiServer::start(listen(address)?, config)?;
    let running = RunningApiServer::new(address, Arc::clone(&etcd), host, &certificate, &client_ca);
    Ok(Process::ApiServer {
        address,
        etcd,
        _server: server,
        _registration: cluster.add_api_server(running),
    })
}

fn listen(address: SocketAddr) -> Result<TcpListener, String> {
    let listen = || {
        let socket = if address.is_ipv4() {
            TcpSocket::new_v4()?
        } else {
            TcpSocket::new_v6()?
        };
        // Connections of an earlier process may still be closing.
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        socket.listen(BACKLOG)
    };
    listen().map_err(|error: std::io::Error| format!("listen tcp {address}: {error}"))
}

/// Where a port of a static pod leads.
pub enum Port {
    Etcd(crate::link::LinkStream<tokio::io::DuplexStream>),
    Tcp(SocketAddr),
}

impl Process {
    pub fn port(&self, port: u16, link: &Link) -> Option<Port> {
        match self {
            Self::Etcd(member) if port == ETCD_PORT => Some(Port::Etcd(member.connect(link))),
            Self::ApiServer { address, .. } if address.port() == port => Some(Port::Tcp(*address)),
            _ => None,
        }
    }
}
