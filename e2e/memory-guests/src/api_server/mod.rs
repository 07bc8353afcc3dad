//! The API server of a control plane machine: TLS, authentication, the state of etcd, and
//! port-forwards. The API servers of a cluster share one [`kube_model::Server`] with its objects,
//! as real ones share etcd.

mod access;
mod port_forward;
mod requests;
mod wire;

use std::{convert::Infallible, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use hyper::service::service_fn;
use hyper_util::{
    rt::{TokioExecutor, TokioIo, TokioTimer},
    server::conn::auto::Builder,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpStream},
    time::timeout,
};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::{CancellationToken, DropGuard};

pub use self::access::is_bootstrap_token;
use self::requests::Requests;
use crate::{
    clock::MachineClock,
    etcd::LocalMember,
    leaving::Leaving,
    link::Link,
    pki::Certificate,
    tls::{self, Clients, ServerFiles},
};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause after a connection cannot be accepted, for example because there are too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Flow control windows of HTTP/2, which limit the memory for each client.
const WINDOW: u32 = 256 * 1024;

/// A connection to a port of a pod.
pub trait PodStream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> PodStream for S {}

/// Connects port-forwards with pods.
pub trait PodPorts: Send + Sync {
    fn connect<'a>(
        &'a self,
        namespace: &'a str,
        pod: &'a str,
        port: u16,
    ) -> BoxFuture<'a, Result<Box<dyn PodStream>, String>>;
}

/// Settings of an API server.
pub struct Config<'a> {
    /// Objects of the cluster.
    pub server: Arc<kube_model::Server>,
    /// Version that it reports, for example `v1.34.2`.
    pub version: String,
    pub files: ServerFiles<'a>,
    pub clock: MachineClock,
    pub etcd: Arc<LocalMember>,
    pub ports: Arc<dyn PodPorts>,
    pub link: Link,
    pub leaving: Leaving,
}

/// A running API server. Dropping it ends all connections.
pub struct ApiServer {
    _end: DropGuard,
}

struct Listener {
    socket: TcpListener,
    link: Link,
    acceptor: TlsAcceptor,
    requests: Arc<Requests>,
}

impl ApiServer {
    pub fn start(socket: TcpListener, config: Config<'_>) -> Result<Self, String> {
        let tls = tls::server_config(
            config.files,
            Clients::Anyone,
            &config.clock,
            &["h2", "http/1.1"],
        )?;
        let end = CancellationToken::new();
        let link = config.link.clone();
        let requests = Arc::new(Requests::new(config, end.clone()));
        let listener = Listener {
            socket,
            link,
            acceptor: TlsAcceptor::from(Arc::new(tls)),
            requests,
        };
        tokio::spawn(
            end.clone()
                .run_until_cancelled_owned(listener.run(end.clone())),
        );
        Ok(Self {
            _end: end.drop_guard(),
        })
    }
}

impl Listener {
    async fn run(self, end: CancellationToken) {
        loop {
            self.link.up().await;
            match self.socket.accept().await {
                Ok((stream, _)) => {
                    let acceptor = self.acceptor.clone();
                    let requests = Arc::clone(&self.requests);
                    let connection = serve(stream, self.link.clone(), acceptor, requests);
                    tokio::spawn(end.clone().run_until_cancelled_owned(connection));
                }
                Err(error) => {
                    tracing::warn!(%error, "An API server cannot accept a connection.");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }
}

/// Serves a connection until the client closes it.
async fn serve(stream: TcpStream, link: Link, acceptor: TlsAcceptor, requests: Arc<Requests>) {
    // Answers are small and must not wait for more data.
    let _ = stream.set_nodelay(true);
    let Ok(Ok(stream)) = timeout(HANDSHAKE_TIMEOUT, acceptor.accept(link.connect(stream))).await
    else {
        return tracing::debug!("TLS handshake with an API server failed.");
    };
    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
    let client = chain
        .first()
        .and_then(|certificate| Certificate::from_der(certificate).ok())
        .map(Arc::new);
    let service = service_fn(move |request| {
        let requests = Arc::clone(&requests);
        let client = client.clone();
        async move { Ok::<_, Infallible>(requests.answer(client.as_deref(), request).await) }
    });
    let mut builder = Builder::new(TokioExecutor::new());
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT);
    builder
        .http2()
        .initial_stream_window_size(WINDOW)
        .initial_connection_window_size(WINDOW);
    // An error means that the client has closed the connection.
    let _ = builder
        .serve_connection_with_upgrades(TokioIo::new(stream), service)
        .await;
}
