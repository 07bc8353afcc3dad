//! Creates clients of API servers.

use std::{
    error::Error,
    io::{self, ErrorKind},
    iter,
    time::Duration,
};

use anyhow::Result;
use http::{Method, Request, header::UPGRADE};
use hyper_util::{client::legacy, rt::TokioExecutor};
use kube::{
    Client, Config,
    client::{Body, ConfigExt, retry::RetryPolicy},
};
use tokio::time::{Sleep, sleep};
use tower::{BoxError, ServiceBuilder, retry::Policy};
use tower_http::decompression::DecompressionLayer;

/// How often a read is repeated. Each attempt can take another broken connection from the pool.
const READ_RETRIES: u32 = 10;
const READ_PAUSE: Duration = Duration::from_millis(100);

/// Returns a client that accepts compressed responses. It repeats a request if the server is
/// overloaded, and a read also if its connection breaks.
pub fn new(config: &Config) -> Result<Client> {
    let http = legacy::Client::builder(TokioExecutor::new());
    let transport = proxy::transport::build(config, config.rustls_client_config()?, &http)?;
    let service = ServiceBuilder::new()
        .layer(DecompressionLayer::new().gzip(!config.disable_compression))
        .retry(RetryPolicy::server_retry())
        .retry(RepeatReads::default())
        .service(transport);
    Ok(Client::new(service, &config.default_namespace))
}

/// Repeats a read whose connection breaks before the response begins, as client-go does. When a
/// virtual address moves, its new holder resets all open connections. An API server closes one
/// without notice after a kubelet has refused a port-forward.
#[derive(Clone, Default)]
struct RepeatReads {
    retries: u32,
}

impl<R> Policy<Request<Body>, R, BoxError> for RepeatReads {
    type Future = Sleep;

    fn retry(&mut self, _: &mut Request<Body>, result: &mut Result<R, BoxError>) -> Option<Sleep> {
        let error = result.as_ref().err()?;
        self.retries += 1;
        (self.retries <= READ_RETRIES && is_broken_connection(&**error)).then(|| sleep(READ_PAUSE))
    }

    fn clone_request(&mut self, request: &Request<Body>) -> Option<Request<Body>> {
        // With an upgrade, a GET runs a command in a pod.
        if request.method() != Method::GET || request.headers().contains_key(UPGRADE) {
            return None;
        }
        let mut copy = Request::new(Body::empty());
        copy.uri_mut().clone_from(request.uri());
        copy.headers_mut().clone_from(request.headers());
        Some(copy)
    }
}

/// A timeout or a refused connection does not count, so that an outage is reported at once.
fn is_broken_connection(error: &(dyn Error + 'static)) -> bool {
    iter::successors(Some(error), |error| cause_of(*error)).any(|cause| {
        let is_closed = cause
            .downcast_ref::<hyper::Error>()
            .is_some_and(hyper::Error::is_incomplete_message);
        let kind = cause.downcast_ref::<io::Error>().map(io::Error::kind);
        let is_reset = matches!(
            kind,
            Some(ErrorKind::ConnectionReset | ErrorKind::BrokenPipe | ErrorKind::UnexpectedEof)
        );
        is_closed || is_reset
    })
}

/// The `source` of an I/O error skips the error that it wraps, such as that of a TLS handshake.
fn cause_of<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a (dyn Error + 'static)> {
    match error.downcast_ref::<io::Error>() {
        Some(wrapper) => Some(wrapper.get_ref()?),
        None => error.source(),
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use http::request::Builder;
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpListener,
    };

    use super::*;

    struct Outcome {
        is_answered: bool,
        connections: u32,
    }

    /// Sends a request to a server that ends its first connections without an answer. It resets the
    /// first one, closes the second one, and so on.
    async fn send(request: Builder, scheme: &str, breaks: u32) -> Outcome {
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("{scheme}://{}", listener.local_addr().unwrap());
        let client = new(&Config::new(url.parse().unwrap())).unwrap();
        let mut connections = 0;
        let mut serve = async || -> Infallible {
            loop {
                let (mut stream, _) = listener.accept().await.unwrap();
                connections += 1;
                assert!(stream.read(&mut [0; 4096]).await.unwrap() > 0);
                if connections > breaks {
                    stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
                } else if connections % 2 == 1 {
                    stream.set_zero_linger().unwrap();
                }
            }
        };
        let response = tokio::select! {
            response = client.request_text(request.body(Vec::new()).unwrap()) => response,
            never = serve() => match never {},
        };
        Outcome {
            is_answered: response.is_ok(),
            connections,
        }
    }

    #[tokio::test]
    async fn a_read_outlasts_reset_and_closed_connections() {
        let outcome = send(Request::get("/api"), "http", 2).await;
        assert!(outcome.is_answered);
        assert_eq!(outcome.connections, 3);
    }

    #[tokio::test]
    async fn repeats_a_broken_handshake_up_to_the_limit() {
        let outcome = send(Request::get("/api"), "https", u32::MAX).await;
        assert!(!outcome.is_answered);
        assert_eq!(outcome.connections, 1 + READ_RETRIES);
    }

    #[tokio::test]
    async fn sends_a_request_with_an_effect_only_once() {
        let command = Request::get("/exec").header(UPGRADE, "websocket");
        for request in [Request::post("/api"), command] {
            let outcome = send(request, "http", 1).await;
            assert!(!outcome.is_answered);
            assert_eq!(outcome.connections, 1);
        }
    }

    #[test]
    fn an_outage_is_not_a_broken_connection() {
        for kind in [ErrorKind::ConnectionRefused, ErrorKind::TimedOut] {
            assert!(!is_broken_connection(&io::Error::from(kind)));
        }
    }
}
