//! The network between a provider instance and the servers that it calls: latencies, lost messages,
//! errors and delayed watch events.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures::{StreamExt, future::BoxFuture};
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Full, StreamBody, combinators::UnsyncBoxBody};
use hyper::body::Frame;
use kube::client::Body;
use kube_model::transport::{AnswerBody, HttpServer};
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::{Instant, sleep, sleep_until};
use tower::{BoxError, Service};

use crate::{
    faults::{CallFault, EventFault, FaultPlan},
    journal::Journal,
    random::SeededRandom,
};

/// Time after which clients stop waiting for a response (`manager::client`).
pub const CLIENT_TIMEOUT: Duration = Duration::from_secs(15);
/// Minimum and maximum latency of a request or response.
const LATENCY: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(12));
/// Minimum and maximum latency of a watch event.
const EVENT_LATENCY: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(30));

/// Part of the watch event of a paused Cluster.
pub const PAUSED: &[u8] = br#""paused":true"#;

#[derive(Clone, Copy, Debug, thiserror::Error)]
pub enum CallError {
    #[error("the connection was lost")]
    ConnectionLost,
    #[error("the server does not respond")]
    NoResponse,
}

/// The network of one instance, from its start to its end.
pub struct Network {
    /// Name of the instance.
    pub instance: Arc<str>,
    pub journal: Arc<Journal>,
    pub faults: Arc<FaultPlan>,
    random: SeededRandom,
    is_closed: AtomicBool,
    isolated_until: Mutex<Instant>,
    events_delayed_until: Mutex<Instant>,
    /// Time at which the instance received the event that the Cluster is paused.
    paused_since: Mutex<Option<Instant>>,
    /// Watches that were opened in an earlier generation are closed.
    watch_generation: AtomicU64,
}

impl Network {
    pub fn new(
        instance: &str,
        journal: &Arc<Journal>,
        faults: &Arc<FaultPlan>,
        random: &SeededRandom,
    ) -> Arc<Self> {
        let now = Instant::now();
        Arc::new(Self {
            instance: instance.into(),
            journal: Arc::clone(journal),
            faults: Arc::clone(faults),
            random: random.stream(instance),
            is_closed: AtomicBool::new(false),
            isolated_until: Mutex::new(now),
            events_delayed_until: Mutex::new(now),
            paused_since: Mutex::default(),
            watch_generation: AtomicU64::new(0),
        })
    }

    /// Closes the network of a killed instance. Calls of tasks that still run never return.
    pub fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
    }

    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }

    /// Breaks all connections, and lets calls fail for this time.
    pub fn isolate(&self, time: Duration) {
        *self.isolated_until.lock() = Instant::now() + time;
        self.watch_generation.fetch_add(1, Ordering::Relaxed);
    }

    /// Delays all watch events until this time has passed.
    pub fn delay_events(&self, time: Duration) {
        *self.events_delayed_until.lock() = Instant::now() + time;
    }

    fn is_isolated(&self) -> bool {
        *self.isolated_until.lock() > Instant::now()
    }

    /// Delivers a request to a server. Returns the fault that the server has to apply, if any.
    pub async fn send(
        &self,
        call: &str,
        is_responding: impl FnOnce() -> bool,
    ) -> Result<Option<CallFault>, CallError> {
        let fault = self.faults.next_call();
        if self.is_closed() {
            return std::future::pending().await;
        }
        sleep(self.random.between(LATENCY.0, LATENCY.1)).await;
        if let Some(fault) = fault {
            self.journal
                .record_fault(&self.instance, format!("{fault:?}: {call}"));
        }
        if self.is_isolated() {
            sleep(CLIENT_TIMEOUT).await;
            self.journal.record(&self.instance, call, "isolated");
            return Err(CallError::ConnectionLost);
        }
        match fault {
            Some(CallFault::LoseRequest) => return Err(CallError::ConnectionLost),
            Some(CallFault::Slow(time)) => sleep(time.min(CLIENT_TIMEOUT)).await,
            _ => {}
        }
        if !is_responding() {
            sleep(CLIENT_TIMEOUT).await;
            self.journal.record(&self.instance, call, "no response");
            return Err(CallError::NoResponse);
        }
        Ok(fault)
    }

    /// Delivers the response of a call with this fault.
    pub async fn receive(&self, fault: Option<CallFault>) -> Result<(), CallError> {
        sleep(self.random.between(LATENCY.0, LATENCY.1)).await;
        if self.is_closed() {
            return std::future::pending().await;
        }
        let is_lost = fault == Some(CallFault::LoseResponse) || self.is_isolated();
        if is_lost {
            Err(CallError::ConnectionLost)
        } else {
            Ok(())
        }
    }

    /// Returns since when the instance knows that the Cluster is paused.
    pub fn paused_since(&self) -> Option<Instant> {
        *self.paused_since.lock()
    }

    /// Handles a watch event of a Cluster.
    pub fn receive_cluster(&self, event: &[u8]) {
        let contains = |text: &[u8]| event.windows(text.len()).any(|part| part == text);
        // The event of a deletion has the last state, which is not that of a successor.
        let is_paused = contains(PAUSED) && !contains(br#""type":"DELETED""#);
        let mut since = self.paused_since.lock();
        *since = if is_paused {
            since.or_else(|| Some(Instant::now()))
        } else {
            None
        };
    }

    /// Waits for the latency of a watch event. `previous` is the time of the event before. Returns
    /// false if the connection is broken.
    async fn deliver_event(
        &self,
        generation: u64,
        previous: &mut Instant,
        fault: Option<EventFault>,
    ) -> bool {
        let mut due = Instant::now() + self.random.between(EVENT_LATENCY.0, EVENT_LATENCY.1);
        if let Some(EventFault::Delay(time)) = fault {
            due += time;
        }
        let delayed_until = *self.events_delayed_until.lock();
        *previous = due.max(delayed_until).max(*previous);
        sleep_until(*previous).await;
        let is_open =
            generation == self.watch_generation.load(Ordering::Relaxed) && !self.is_closed();
        is_open && fault != Some(EventFault::Lose)
    }
}

type ApiResponse = Response<UnsyncBoxBody<Bytes, BoxError>>;

/// An API server of the world.
#[derive(Clone)]
pub struct ApiServer {
    pub http: HttpServer,
    /// Prefix of its calls in the journal. Empty for the management cluster.
    pub label: &'static str,
    pub unavailable_until: Arc<Mutex<Option<Instant>>>,
    /// Writes the object of a path, so that a client that has read it before gets a conflict.
    pub cause_conflict: Arc<dyn Fn(&str) + Send + Sync>,
}

impl ApiServer {
    fn is_responding(&self) -> bool {
        self.unavailable_until
            .lock()
            .is_none_or(|until| until <= Instant::now())
    }
}

/// The connection of an instance to an API server, as a service for `kube::Client::new`.
#[derive(Clone)]
pub struct ApiConnection {
    network: Arc<Network>,
    server: ApiServer,
}

impl ApiConnection {
    pub fn new(network: Arc<Network>, server: ApiServer) -> Self {
        Self { network, server }
    }

    async fn handle(self, request: Request<Body>) -> Result<ApiResponse, BoxError> {
        let Self {
            network,
            mut server,
        } = self;
        let call = describe(&request, server.label);
        let is_write = request.method() != http::Method::GET;
        let is_watch = request
            .uri()
            .query()
            .is_some_and(|query| query.contains("watch=1") || query.contains("watch=true"));
        let fault = network.send(&call, || server.is_responding()).await?;
        if network.faults.forbidden.lock().contains(&*call) {
            network.journal.record(&network.instance, call, "403");
            return Ok(failure(StatusCode::FORBIDDEN, "Forbidden", None));
        }
        if request
            .uri()
            .query()
            .is_some_and(|query| query.contains("dryRun"))
        {
            return dry_run(server, request).await;
        }
        match fault {
            Some(CallFault::Refuse(number)) => {
                let refusal = refusal(number);
                network
                    .journal
                    .record(&network.instance, call, refusal.status().as_str());
                return Ok(refusal);
            }
            Some(CallFault::ProcessLate(time)) if is_write => {
                tokio::spawn(async move {
                    sleep(time).await;
                    let response = server.http.call(request).await;
                    record(&network, &call, is_write, &response);
                });
                sleep(CLIENT_TIMEOUT).await;
                return Err(CallError::NoResponse.into());
            }
            Some(CallFault::Conflict) if is_write => (server.cause_conflict)(request.uri().path()),
            _ => {}
        }
        let generation = network.watch_generation.load(Ordering::Relaxed);
        let response = server.http.call(request).await;
        record(&network, &call, is_write, &response);
        network.receive(fault).await?;
        let response = response?;
        Ok(if is_watch {
            delay_events(network, generation, &call, response)
        } else {
            response.map(|body| body.map_err(Into::into).boxed_unsync())
        })
    }
}

/// Records a call, and checks the invariants if it was a successful write.
fn record(
    network: &Network,
    call: &str,
    is_write: bool,
    response: &Result<Response<AnswerBody>, BoxError>,
) {
    let outcome = response
        .as_ref()
        .map_or_else(ToString::to_string, |response| {
            response.status().as_str().to_owned()
        });
    network.journal.record(&network.instance, call, outcome);
    if is_write
        && response
            .as_ref()
            .is_ok_and(|response| response.status().is_success())
    {
        network.journal.notify();
        network.journal.run_checks();
    }
}

/// A watch whose events are being delivered.
struct Watch {
    body: AnswerBody,
    /// Time at which the previous event was delivered.
    previous: Instant,
    /// Event that is delivered a second time.
    duplicate: Option<Bytes>,
}

/// Delays the events of a watch and applies their faults.
fn delay_events(
    network: Arc<Network>,
    generation: u64,
    call: &str,
    response: Response<AnswerBody>,
) -> ApiResponse {
    let opened = Instant::now();
    let call: Arc<str> = call.into();
    response.map(|body| {
        let watch = Watch {
            body,
            previous: opened,
            duplicate: None,
        };
        let events = futures::stream::unfold(Some(watch), move |watch| {
            let network = Arc::clone(&network);
            let call = Arc::clone(&call);
            async move {
                let mut watch = watch?;
                if let Some(event) = watch.duplicate.take() {
                    return Some((Ok(Frame::data(event)), Some(watch)));
                }
                let Ok(frame) = watch.body.frame().await?;
                let fault = network.faults.next_event();
                if let Some(fault) = fault {
                    network
                        .journal
                        .record_fault(&network.instance, format!("{fault:?}: event of {call}"));
                }
                if !network
                    .deliver_event(generation, &mut watch.previous, fault)
                    .await
                {
                    return Some((Err(BoxError::from(CallError::ConnectionLost)), None));
                }
                if let Some(event) = frame
                    .data_ref()
                    .filter(|_| call.ends_with("watch clusters"))
                {
                    network.receive_cluster(event);
                }
                if fault == Some(EventFault::Duplicate) {
                    watch.duplicate = frame.data_ref().cloned();
                }
                Some((Ok(frame), Some(watch)))
            }
        });
        StreamBody::new(events.boxed()).boxed_unsync()
    })
}

/// Returns an error response of an overloaded or broken API server.
fn refusal(number: u8) -> ApiResponse {
    let (code, reason, retry_after) = match number % 4 {
        0 => (
            StatusCode::TOO_MANY_REQUESTS,
            "TooManyRequests",
            Some(1 + u32::from(number) % 5),
        ),
        1 => (StatusCode::INTERNAL_SERVER_ERROR, "InternalError", None),
        2 => (StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable", None),
        _ => (StatusCode::GATEWAY_TIMEOUT, "Timeout", None),
    };
    failure(code, reason, retry_after)
}

/// The model API server has no dry runs, so only policies refuse one. The answer is the new object,
/// or the stored one.
async fn dry_run(mut server: ApiServer, request: Request<Body>) -> Result<ApiResponse, BoxError> {
    if request.method() == http::Method::POST {
        return Ok(Response::new(
            request.into_body().map_err(Into::into).boxed_unsync(),
        ));
    }
    let stored = server
        .http
        .call(Request::get(request.uri().path()).body(Body::empty())?)
        .await?;
    Ok(stored.map(|body| body.map_err(Into::into).boxed_unsync()))
}

fn failure(code: StatusCode, reason: &str, retry_after: Option<u32>) -> ApiResponse {
    let mut status = json!({
        "kind": "Status",
        "apiVersion": "v1",
        "status": "Failure",
        "code": code.as_u16(),
        "reason": reason,
        "message": "injected error",
    });
    if let Some(seconds) = retry_after {
        status["details"] = json!({"retryAfterSeconds": seconds});
    }
    let mut response = Response::new(
        Full::from(status.to_string())
            .map_err(|never| match never {})
            .boxed_unsync(),
    );
    *response.status_mut() = code;
    response.headers_mut().insert(
        http::header::CONTENT_TYPE,
        http::HeaderValue::from_static("application/json"),
    );
    response
}

/// Describes a request for the journal: verb, plural, name and subresource.
fn describe(request: &Request<Body>, label: &str) -> String {
    let path = request.uri().path();
    let query = request.uri().query().unwrap_or_default();
    let parts: Vec<_> = path.split('/').filter(|part| !part.is_empty()).collect();
    let object = match parts.as_slice() {
        ["api", _, rest @ ..] | ["apis", _, _, rest @ ..] => match rest {
            ["namespaces", _, rest @ ..] if !rest.is_empty() => rest.join("/"),
            rest => rest.join("/"),
        },
        other => other.join("/"),
    };
    let content_type = request
        .headers()
        .get(http::header::CONTENT_TYPE)
        .and_then(|value| value.to_str().ok());
    let verb = match request.method().as_str() {
        "GET" if query.contains("watch=") => "watch",
        "GET" => "get",
        "POST" => "create",
        "PUT" => "update",
        "PATCH" if content_type.is_some_and(|value| value.starts_with("application/apply")) => {
            "apply"
        }
        "PATCH" => "patch",
        "DELETE" => "delete",
        other => other,
    };
    let server = if label.is_empty() {
        String::new()
    } else {
        format!("{label}: ")
    };
    format!("{server}{verb} {object}")
}

impl Service<Request<Body>> for ApiConnection {
    type Response = ApiResponse;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<ApiResponse, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        Box::pin(self.clone().handle(request))
    }
}
