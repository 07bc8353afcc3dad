//! Connections to servers inside the control plane's pods: etcd members, and individual API servers.

use std::time::Duration;

use crypto::pki;
use futures::future::BoxFuture;
use jiff::Timestamp;
use manager::workload::{PortForward, WorkloadClient};

use super::{Error, KUBE_SYSTEM};
use etcd::{ConnectOptions, EtcdClient, EtcdClusterView};

/// Timeout for reading a serving certificate.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(15);

/// Connects to control plane pods of a workload cluster. In production this uses its API server
/// ([`PortForwardConnector`]); simulations implement it themselves.
pub trait PodConnector: Send + Sync + 'static {
    /// Connects to the etcd member on a Node.
    fn connect_etcd<'a>(
        &'a self,
        client: &'a WorkloadClient,
        node: &'a str,
        options: &'a ConnectOptions,
    ) -> BoxFuture<'a, Result<Box<dyn EtcdConnection>, Error>>;

    /// Returns when the certificate of the API server on a Node expires.
    fn read_certificate_expiry<'a>(
        &'a self,
        client: &'a WorkloadClient,
        node: &'a str,
        port: u16,
    ) -> BoxFuture<'a, Result<Timestamp, Error>>;
}

/// A connection to an etcd member, through which the etcd cluster is read and changed. See [`EtcdClient`] for the
/// guarantees of each call.
pub trait EtcdConnection: Send {
    /// Returns members, leader and alarms. Only this member's version is included.
    fn view(&mut self) -> BoxFuture<'_, Result<EtcdClusterView, etcd::Error>>;
    /// Removes a member. Succeeds if it does not exist, and fails if its name differs from `name`.
    fn remove<'a>(&'a mut self, id: u64, name: &'a str) -> BoxFuture<'a, Result<(), etcd::Error>>;
    /// Transfers leadership to another member. This member must be the leader.
    fn move_leader(&mut self, to: u64) -> BoxFuture<'_, Result<(), etcd::Error>>;
}

/// Connects through port-forwards of the workload cluster's API server.
#[derive(Clone, Copy, Debug, Default)]
pub struct PortForwardConnector;

impl PodConnector for PortForwardConnector {
    fn connect_etcd<'a>(
        &'a self,
        client: &'a WorkloadClient,
        node: &'a str,
        options: &'a ConnectOptions,
    ) -> BoxFuture<'a, Result<Box<dyn EtcdConnection>, Error>> {
        Box::pin(async move {
            let (client, forward) = forward_etcd(client, node, options).await?;
            Ok(Box::new(PortForwardedEtcd { client, _forward: forward }) as Box<dyn EtcdConnection>)
        })
    }

    fn read_certificate_expiry<'a>(
        &'a self,
        client: &'a WorkloadClient,
        node: &'a str,
        port: u16,
    ) -> BoxFuture<'a, Result<Timestamp, Error>> {
        Box::pin(async move {
            let mut forward = client.port_forward(KUBE_SYSTEM, &format!("kube-apiserver-{node}"), port).await?;
            let stream = forward.take_stream().ok_or_else(no_stream)?;
            let handshake = etcd::peer_certificate(stream, "kube-apiserver");
            let der = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await.map_err(|_| {
                Error::Content(format!("the API server on Node {node} did not present a certificate in time"))
            })??;
            pki::expiry(&der).map_err(|error| {
                Error::Content(format!("the certificate of the API server on Node {node} is invalid: {error}"))
            })
        })
    }
}

/// Connects to the etcd member on a Node. The port-forward carries the connection.
pub async fn forward_etcd(
    client: &WorkloadClient,
    node: &str,
    options: &ConnectOptions,
) -> Result<(EtcdClient, PortForward), Error> {
    let mut forward = client.port_forward(KUBE_SYSTEM, &format!("etcd-{node}"), etcd::CLIENT_PORT).await?;
    let stream = forward.take_stream().ok_or_else(no_stream)?;
    let client = match EtcdClient::connect(stream, options, node).await {
        Ok(client) => client,
        Err(error) => {
            let reported =
                forward.take_error().await.map(|reason| etcd::Error::Connect { node: node.to_owned(), reason });
            return Err(reported.unwrap_or(error).into());
        }
    };
    Ok((client, forward))
}

pub(super) fn no_stream() -> Error {
    Error::Content("the port-forward has no stream".to_owned())
}

/// A connection to a member, with the port-forward that carries it.
struct PortForwardedEtcd {
    client: EtcdClient,
    _forward: PortForward,
}

impl EtcdConnection for PortForwardedEtcd {
    fn view(&mut self) -> BoxFuture<'_, Result<EtcdClusterView, etcd::Error>> {
        Box::pin(self.client.view())
    }

    fn remove<'a>(&'a mut self, id: u64, name: &'a str) -> BoxFuture<'a, Result<(), etcd::Error>> {
        Box::pin(self.client.remove(id, name))
    }

    fn move_leader(&mut self, to: u64) -> BoxFuture<'_, Result<(), etcd::Error>> {
        Box::pin(self.client.move_leader(to))
    }
}
