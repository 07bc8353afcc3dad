//! Connections to servers inside the control plane's pods: etcd members, individual API servers,
//! and kubelets.

use crypto::pki::KeyPair;
use etcd::{ConnectOptions, EtcdClient, EtcdClusterView, Space, Task};
use futures::future::BoxFuture;
use manager::workload::{PortForward, WorkloadClient};

use super::{
    Error, KUBE_SYSTEM,
    probe::{self, Answer, Request, Server, no_stream},
};

/// Receives a key of etcd and its value.
pub type Visitor<'a> = &'a mut (dyn FnMut(&[u8], &[u8]) + Send);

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

    /// Sends a request to a server. Anything but a clear acceptance or refusal is an error.
    fn ask<'a>(
        &'a self,
        client: &'a WorkloadClient,
        server: &'a Server,
        identity: Option<&'a KeyPair>,
        request: Request<'a>,
    ) -> BoxFuture<'a, Result<Answer, Error>>;
}

/// A connection to an etcd member, through which the etcd cluster is read and changed. See
/// [`EtcdClient`] for the guarantees of each call.
pub trait EtcdConnection: Send {
    /// Returns members, leader and alarms. Only this member's version is included.
    fn view(&mut self) -> BoxFuture<'_, Result<EtcdClusterView, etcd::Error>>;
    /// Removes a member. Succeeds if it does not exist, and fails if its name differs from `name`.
    fn remove<'a>(&'a mut self, id: u64, name: &'a str) -> BoxFuture<'a, Result<(), etcd::Error>>;
    /// Transfers leadership to another member. This member must be the leader.
    fn move_leader(&mut self, to: u64) -> BoxFuture<'_, Result<(), etcd::Error>>;
    /// Performs a task, and returns the space of this member afterwards.
    fn perform(&mut self, task: Task) -> BoxFuture<'_, Result<Space, etcd::Error>>;
    /// Visits each key below `folder/`.
    fn scan<'a>(
        &'a mut self,
        folder: &'a str,
        visit: Visitor<'a>,
    ) -> BoxFuture<'a, Result<(), etcd::Error>>;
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
            let mut forward = client
                .port_forward(KUBE_SYSTEM, &format!("etcd-{node}"), etcd::CLIENT_PORT)
                .await?;
            let stream = forward.take_stream().ok_or_else(no_stream)?;
            let client = match EtcdClient::connect(stream, options, node).await {
                Ok(client) => client,
                Err(error) => {
                    let reported = forward
                        .take_error()
                        .await
                        .map(|reason| etcd::Error::Connect {
                            node: node.to_owned(),
                            reason,
                        });
                    return Err(reported.unwrap_or(error).into());
                }
            };
            Ok(Box::new(PortForwardedEtcd {
                client,
                _forward: forward,
            }) as Box<dyn EtcdConnection>)
        })
    }

    fn ask<'a>(
        &'a self,
        client: &'a WorkloadClient,
        server: &'a Server,
        identity: Option<&'a KeyPair>,
        request: Request<'a>,
    ) -> BoxFuture<'a, Result<Answer, Error>> {
        Box::pin(probe::ask(client, server, identity, request))
    }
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

    fn perform(&mut self, task: Task) -> BoxFuture<'_, Result<Space, etcd::Error>> {
        Box::pin(self.client.perform(task))
    }

    fn scan<'a>(
        &'a mut self,
        folder: &'a str,
        visit: Visitor<'a>,
    ) -> BoxFuture<'a, Result<(), etcd::Error>> {
        Box::pin(self.client.scan(folder, visit))
    }
}
