//! Clients of API servers. They set timeouts and honor `Retry-After`, which kube's defaults do not.

use std::{sync::Arc, task, time::Duration};

use futures::future::BoxFuture;
use http::{HeaderMap, StatusCode, header};
use http_body_util::{BodyExt, Either, Full};
use hyper_util::{
    client::legacy,
    rt::{TokioExecutor, TokioTimer},
};
use kube::{
    Client, Config,
    client::{Body, ClientBuilder, ConfigExt, DynBody},
};
use rustls::{ClientConfig, client::Resumption};
use serde_json::{Value, json};
use tower::{BoxError, Layer, Service};

use crate::{
    metrics::{Metrics, RequestLabels},
    rate_limit::{Limiter, RateLimit},
    size_limit,
};

/// Timeout for a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for a request and its response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// Size of the read buffer per connection to a workload cluster, and so the limit of a response's
/// headers, in bytes. By default the buffer grows to the size of the largest response and never
/// shrinks.
const READ_BUFFER_SIZE: usize = 8 * 1024;
/// Limit of that buffer for other connections.
const MAX_BUFFER_SIZE: usize = 32 * 1024;
/// Time after which an unused connection to a workload cluster is closed.
const IDLE_CONNECTION: Duration = Duration::from_secs(10);

/// A client could not be created.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// There is no usable kubeconfig.
    #[error(transparent)]
    Kubeconfig(#[from] proxy::kubeconfig::Error),
    /// The proxy, the name of the server or the credentials are invalid.
    #[error(transparent)]
    Transport(#[from] proxy::transport::Error),
    /// The TLS configuration or the address is invalid.
    #[error("{0}")]
    Kube(#[from] kube::Error),
}

/// Two clients of one API server: one with a timeout per request, one for long-lived connections.
#[derive(Clone)]
pub struct Clients {
    /// For requests with a single response.
    pub call: Client,
    /// For watches and port-forwards.
    pub stream: Client,
}

/// How the requests of [`Clients`] are counted and limited.
#[derive(Clone, Default)]
pub struct Requests {
    /// Where they are counted.
    pub metrics: Option<Arc<Metrics>>,
    /// Limit for those with a single response.
    pub limit: Option<RateLimit>,
}

impl Requests {
    /// Returns the layers of the clients of a host.
    fn layers(&self, host: &str) -> Layers {
        let counted = self.metrics.as_ref().map(|metrics| HostMetrics {
            metrics: Arc::clone(metrics),
            host: host.into(),
        });
        let stream = ResponseLayer {
            counted,
            limiter: None,
            limits_size: false,
        };
        let limiter = self.limit.map(|limit| Arc::new(Limiter::new(limit)));
        Layers {
            call: ResponseLayer {
                limiter,
                ..stream.clone()
            },
            stream,
        }
    }
}

/// The layers of [`Clients`].
struct Layers {
    call: ResponseLayer,
    stream: ResponseLayer,
}

/// Creates a client whose background tasks run on the current runtime. A server with its own
/// runtime must not depend on the runtime of others.
pub type ClientFactory = Arc<dyn Fn() -> Result<Client, ClientError> + Send + Sync>;

/// Creates the clients of a workload cluster.
pub type WorkloadClientFactory = Arc<dyn Fn(Config) -> Result<Clients, ClientError> + Send + Sync>;

/// Returns a function that creates clients with this user agent.
///
/// There may be a thousand workload clusters, so the clients are small: the two of a cluster share
/// their TLS configuration, which caches a single session, and all are counted under the host
/// `workload`. Their responses have a [limit](size_limit).
pub fn workload_client_factory(user_agent: &str, requests: Requests) -> WorkloadClientFactory {
    let user_agent = user_agent.to_owned();
    Arc::new(move |config| {
        let mut tls = config.rustls_client_config()?;
        tls.resumption = Resumption::in_memory_sessions(1);
        let mut http = legacy::Client::builder(TokioExecutor::new());
        http.http1_read_buf_exact_size(READ_BUFFER_SIZE)
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_CONNECTION);
        let ClientConfigs { call, stream } = client_configs(config, &user_agent);
        let build = |config, layer| build_with(config, tls.clone(), &http, layer);
        let mut layers = requests.layers("workload");
        layers.call.limits_size = true;
        layers.stream.limits_size = true;
        Ok(Clients {
            call: build(&call, &layers.call)?,
            stream: build(&stream, &layers.stream)?,
        })
    })
}

/// Creates the clients of a configuration.
pub fn clients(
    config: Config,
    user_agent: &str,
    requests: &Requests,
) -> Result<Clients, ClientError> {
    let layers = requests.layers(host(&config));
    let ClientConfigs { call, stream } = client_configs(config, user_agent);
    // An API server whose etcd member was removed still accepts watches, but has no events. Only a
    // new connection reaches another one.
    let mut unpooled = http_settings();
    unpooled.pool_max_idle_per_host(0);
    Ok(Clients {
        call: build(&call, &layers.call)?,
        stream: build_with(
            &stream,
            stream.rustls_client_config()?,
            &unpooled,
            &layers.stream,
        )?,
    })
}

fn host(config: &Config) -> &str {
    config
        .cluster_url
        .authority()
        .map_or("", http::uri::Authority::as_str)
}

/// The configurations of the two [`Clients`].
struct ClientConfigs {
    call: Config,
    stream: Config,
}

fn client_configs(config: Config, user_agent: &str) -> ClientConfigs {
    let stream = with_timeouts(config, user_agent, None);
    let mut call = stream.clone();
    call.read_timeout = Some(REQUEST_TIMEOUT);
    ClientConfigs { call, stream }
}

/// Returns a function that creates clients whose requests time out after `limit`.
pub fn client_factory(
    config: Config,
    user_agent: &str,
    limit: Duration,
    metrics: &Arc<Metrics>,
) -> ClientFactory {
    let layer = ResponseLayer {
        counted: Some(HostMetrics {
            metrics: Arc::clone(metrics),
            host: host(&config).into(),
        }),
        limiter: None,
        limits_size: false,
    };
    let config = with_timeouts(config, user_agent, Some(limit));
    Arc::new(move || build(&config, &layer))
}

fn with_timeouts(mut config: Config, user_agent: &str, read: Option<Duration>) -> Config {
    config.connect_timeout = Some(CONNECT_TIMEOUT);
    config.write_timeout = Some(REQUEST_TIMEOUT);
    config.read_timeout = read;
    // Otherwise the idle time of a connection counts towards the timeout of the next response.
    config.reset_reader_on_write = true;
    // The work queue retries. A retry inside of a request would block a worker.
    config.default_retry = false;
    if let Ok(agent) = user_agent.parse() {
        config.headers.push((header::USER_AGENT, agent));
    }
    config
}

fn http_settings() -> legacy::Builder {
    let mut http = legacy::Client::builder(TokioExecutor::new());
    http.http1_max_buf_size(MAX_BUFFER_SIZE);
    http
}

fn build(config: &Config, layer: &ResponseLayer) -> Result<Client, ClientError> {
    build_with(
        config,
        config.rustls_client_config()?,
        &http_settings(),
        layer,
    )
}

fn build_with(
    config: &Config,
    tls: ClientConfig,
    http: &legacy::Builder,
    layer: &ResponseLayer,
) -> Result<Client, ClientError> {
    let service = proxy::transport::build(config, tls, http)?;
    Ok(
        ClientBuilder::new(service, config.default_namespace.clone())
            .with_layer(layer)
            .build(),
    )
}

/// Where the responses of one host are counted.
#[derive(Clone)]
struct HostMetrics {
    metrics: Arc<Metrics>,
    host: Arc<str>,
}

/// Delays requests, counts responses, and copies the `Retry-After` header into the error. An
/// overloaded API server answers in plain text, for which kube would drop the header.
#[derive(Clone)]
struct ResponseLayer {
    /// `None` if responses are not counted.
    counted: Option<HostMetrics>,
    limiter: Option<Arc<Limiter>>,
    limits_size: bool,
}

impl<S> Layer<S> for ResponseLayer {
    type Service = ResponseService<S>;

    fn layer(&self, inner: S) -> ResponseService<S> {
        ResponseService {
            inner,
            layer: self.clone(),
        }
    }
}

struct ResponseService<S> {
    inner: S,
    layer: ResponseLayer,
}

type ApiResponse = http::Response<Either<Box<DynBody>, Full<bytes::Bytes>>>;

impl<S> Service<http::Request<Body>> for ResponseService<S>
where
    S: Service<http::Request<Body>, Response = http::Response<Box<DynBody>>, Error = BoxError>,
    S::Future: Send + 'static,
{
    type Response = ApiResponse;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<ApiResponse, BoxError>>;

    fn poll_ready(&mut self, context: &mut task::Context<'_>) -> task::Poll<Result<(), BoxError>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let layer = self.layer.clone();
        let method = request.method().to_string();
        let query = request.uri().query().unwrap_or_default();
        let is_watch = query.split('&').any(|pair| pair == "watch=true");
        let response = self.inner.call(request);
        Box::pin(async move {
            // Nothing is sent before the response is awaited.
            if let Some(limiter) = layer.limiter {
                tokio::time::sleep(limiter.reserve()?).await;
            }
            let response = response.await;
            if let Some(HostMetrics { metrics, host }) = layer.counted {
                let code = response
                    .as_ref()
                    .map_or(0, |response| response.status().as_u16());
                let labels = RequestLabels {
                    method: method.into(),
                    code,
                    host,
                };
                metrics.requests.get_or_create(&labels).inc();
            }
            let mut response = response?;
            if layer.limits_size {
                response = response.map(|body| size_limit::limited(body, is_watch));
            }
            with_complete_status(response).await
        })
    }
}

/// Returns the response. An overload response becomes a `Status` with the delay from its
/// `Retry-After` header. An error in JSON that is not a `Status` becomes one, because kube would
/// drop its code.
async fn with_complete_status(
    response: http::Response<Box<DynBody>>,
) -> Result<ApiResponse, BoxError> {
    let code = response.status();
    if !code.is_client_error() && !code.is_server_error() {
        return Ok(response.map(Either::Left));
    }
    let wait = match code {
        StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE => {
            retry_after_header(response.headers())
        }
        _ => None,
    };
    let (mut parts, body) = response.into_parts();
    let text = body.collect().await?.to_bytes();
    let document: Value = serde_json::from_slice(&text).unwrap_or_default();
    if !document.is_object() && wait.is_none() {
        return Ok(http::Response::from_parts(
            parts,
            Either::Right(Full::from(text)),
        ));
    }
    // Cluster API's in-memory provider wraps its errors.
    let found = [&document, &document["ErrStatus"]]
        .into_iter()
        .find(|status| status["code"].is_u64());
    let mut status = found.cloned().unwrap_or_else(|| {
        json!({
            "kind": "Status",
            "apiVersion": "v1",
            "status": "Failure",
            "code": code.as_u16(),
            "reason": wait.map_or("", |_| "TooManyRequests"),
            "message": String::from_utf8_lossy(&text).trim(),
        })
    });
    if wait.is_some() && status["details"]["retryAfterSeconds"].as_u64().unwrap_or(0) == 0 {
        json_patch::merge(
            &mut status,
            &json!({"details": {"retryAfterSeconds": wait}}),
        );
    }
    parts.headers.remove(header::CONTENT_LENGTH);
    Ok(http::Response::from_parts(
        parts,
        Either::Right(Full::from(status.to_string())),
    ))
}

fn retry_after_header(headers: &HeaderMap) -> Option<u32> {
    headers
        .get(header::RETRY_AFTER)?
        .to_str()
        .ok()?
        .parse()
        .ok()
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
        net::{TcpListener, TcpStream},
    };

    use super::*;

    /// Answers each request with the number of its connection.
    async fn serve(connection: TcpStream, number: u8) {
        let response = format!("HTTP/1.1 200 OK\r\ncontent-length: 1\r\n\r\n{number}");
        let mut lines = BufReader::new(connection).lines();
        while let Ok(Some(line)) = lines.next_line().await {
            if line.is_empty() {
                lines
                    .get_mut()
                    .write_all(response.as_bytes())
                    .await
                    .unwrap();
            }
        }
    }

    #[tokio::test]
    async fn each_watch_gets_a_new_connection() {
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            for number in 0..10 {
                tokio::spawn(serve(listener.accept().await.unwrap().0, number));
            }
        });
        let config = Config::new(url.parse().unwrap());
        let Clients { call, stream } = clients(config, "test", &Requests::default()).unwrap();
        let mut numbers = String::new();
        for client in [&stream, &stream, &call, &call] {
            let request = http::Request::get("/").body(Vec::new()).unwrap();
            numbers += &client.request_text(request).await.unwrap();
            // A task returns the connection to the pool.
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        assert_eq!(numbers, "0122");
    }
}
