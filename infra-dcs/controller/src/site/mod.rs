//! Client of the adapter's machine service.
//!
//! A [`Site`] opens a session when it is first used, and again when the adapter no longer knows it.
//! While a site is unavailable, calls fail at once and a single probe checks whether it has
//! recovered; see `circuit_breaker`.

mod circuit_breaker;
pub mod credentials;
mod fair_reconciler;
mod identities;
pub mod limits;
pub mod placement;
mod queries;
pub mod request;
mod step_error;

use std::{
    collections::HashMap,
    io,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    time::Duration,
};

use aws_lc_rs::digest;
use dcs_proto::{
    MachineError,
    credentials::{Credentials, CredentialsError},
    error::Reason,
    v1::{
        self, machine_service_client::MachineServiceClient,
        metrics_service_client::MetricsServiceClient,
    },
};
use hyper_util::rt::TokioIo;
use manager::{ObjectKey, secrets::SecretCache};
use parking_lot::Mutex;
use tokio::{net::UnixStream, sync::Mutex as AsyncMutex, task::JoinSet, time::Instant};
use tonic::{
    Request, Response, Status, Streaming,
    body::Body,
    metadata::AsciiMetadataKey,
    service::{Interceptor, interceptor::InterceptedService},
    transport::{Endpoint, Uri},
};
use tower::{ServiceExt, service_fn, util::BoxCloneSyncService};

use circuit_breaker::CircuitBreaker;
use credentials::LoginBackoff;
pub use fair_reconciler::{DeferredEnqueuer, FairReconciler};
pub use identities::{Access, AccessError, Identities, Takeovers};
pub use step_error::StepError;

use crate::api::{DCSCluster, DCSClusterIdentity};

/// Timeout of a call.
const CALL: Duration = Duration::from_secs(30);
/// Time for which credentials Secrets are cached. They are not watched, and corrections should take
/// effect soon.
const LOGIN_AGE: Duration = Duration::from_secs(5);
/// That time for reads while the site accepts them. The cluster controller renews the cache at each
/// resync.
pub const ACCEPTED_LOGIN_AGE: Duration = Duration::from_secs(12 * 60);
/// Timeout for reading the metrics of the adapter. Prometheus waits for 10 seconds by default.
const METRICS: Duration = Duration::from_secs(3);
/// Timeout of an upload.
const UPLOAD: Duration = Duration::from_secs(120);
/// Maximum size of a response, in bytes.
const MESSAGE_LIMIT: usize = 16 << 20;

/// Delay before a broken task stream is opened again.
const REOPEN: Duration = Duration::from_secs(2);
/// Time after which an unused session is dropped when another login is added. Its password may be
/// outdated.
const IDLE: Duration = Duration::from_secs(3600);
/// Minimum interval between probes of an unavailable site. The adapter caches its view of a site
/// for a shorter time.
const MIN_PROBE_INTERVAL: Duration = Duration::from_secs(6);
/// Maximum interval between probes of an unavailable site.
const MAX_PROBE_INTERVAL: Duration = Duration::from_secs(28);

/// Transport for calls to the adapter: a connection, or a model of the adapter in simulations.
pub type Transport = BoxCloneSyncService<http::Request<Body>, http::Response<Body>, Status>;

/// The generated client. Its calls carry a deadline, so that the adapter can cancel abandoned work,
/// and the trace context.
pub type Client = MachineServiceClient<InterceptedService<Transport, CallContext>>;

/// Adds the deadline and the trace context to calls.
#[derive(Clone, Copy)]
pub struct CallContext {
    limit: Option<Duration>,
}

impl Interceptor for CallContext {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(limit) = self.limit {
            request.set_timeout(limit);
        }
        for (name, value) in manager::telemetry::trace_context() {
            if let (Ok(name), Ok(value)) =
                (AsciiMetadataKey::from_bytes(name.as_bytes()), value.parse())
            {
                request.metadata_mut().insert(name, value);
            }
        }
        Ok(request)
    }
}

/// What a site is called for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Any login that works will do, so the Secret is only read again after a failed call.
    Read,
    /// The settings in the Secret must be current.
    Change,
}

/// Callback for ended tasks; receives the ID of the task.
type Listener = Box<dyn Fn(&str) + Send + Sync>;

type Fingerprint = Vec<u8>;

/// Session of one login.
struct CachedSession {
    /// The session; locked while it is being opened.
    session: AsyncMutex<Option<Session>>,
    used: Mutex<Instant>,
}

struct Session {
    id: String,
    /// Task that follows the ends of the session's tasks. It is aborted when the session is
    /// dropped.
    _follower: JoinSet<()>,
}

/// Returns a digest that identifies the login without revealing it.
fn login_fingerprint(login: &Credentials) -> Fingerprint {
    let user_type = login.user_type.as_str_name();
    let share = login.media_share.clone().unwrap_or_default();
    let settings = [
        share.address.as_str(),
        &share.user,
        &share.key,
        &login.profile,
    ];
    let login_parts = [
        &login.endpoint,
        &login.user,
        login.key.as_str(),
        user_type,
        &login.site,
        &login.ca_bundle,
    ];
    digest(login, &[login_parts.as_slice(), &settings].concat())
}

/// Returns a digest that identifies the connection to the site. All logins of the site share it.
fn endpoint_fingerprint(login: &Credentials) -> Fingerprint {
    digest(login, &[&login.endpoint, &login.ca_bundle])
}

fn digest(login: &Credentials, parts: &[&str]) -> Fingerprint {
    let mut context = digest::Context::new(&digest::SHA256);
    for part in parts {
        context.update(&(part.len() as u64).to_be_bytes());
        context.update(part.as_bytes());
    }
    context.update(&[u8::from(login.insecure_skip_tls_verify)]);
    context.finish().as_ref().to_vec()
}

/// Connection to the adapter. It is cheap to clone.
#[derive(Clone)]
struct Adapter {
    transport: Transport,
    listener: Arc<OnceLock<Listener>>,
}

/// All sites that the adapter serves. It is cheap to clone.
#[derive(Clone)]
pub struct Sites {
    adapter: Adapter,
    sessions: Arc<Mutex<HashMap<Fingerprint, Arc<CachedSession>>>>,
    breakers: Arc<Mutex<HashMap<Fingerprint, Arc<CircuitBreaker>>>>,
    identities: Identities,
}

impl Sites {
    /// Connects to the adapter at a Unix socket. The connection is opened on the first call.
    pub fn at_socket(path: PathBuf) -> Self {
        // The connector ignores the URI and always connects to the socket.
        let channel = Endpoint::from_static("http://adapter")
            .connect_timeout(Duration::from_secs(5))
            .connect_with_connector_lazy(service_fn(move |_: Uri| {
                let path = path.clone();
                async move { connect_to_adapter(&path).await }
            }));
        Self::with_transport(BoxCloneSyncService::new(
            channel.map_err(|error| Status::from_error(error.into())),
        ))
    }

    /// Connects to the adapter through a transport.
    pub fn with_transport(transport: Transport) -> Self {
        let adapter = Adapter {
            transport,
            listener: Arc::default(),
        };
        Self {
            adapter,
            sessions: Arc::default(),
            breakers: Arc::default(),
            identities: Identities::default(),
        }
    }

    /// Returns the same sites for clusters that may use these identities.
    #[must_use]
    pub fn with_identities(&self, identities: &Identities) -> Self {
        Self {
            identities: identities.clone(),
            ..self.clone()
        }
    }

    /// Returns the metrics of the adapter in the `OpenMetrics` text format, or an empty text if it
    /// does not respond.
    pub async fn adapter_metrics(&self) -> String {
        let mut client = MetricsServiceClient::new(self.adapter.transport.clone());
        let read =
            tokio::time::timeout(METRICS, client.get_metrics(v1::GetMetricsRequest {})).await;
        read.ok()
            .and_then(Result::ok)
            .map(|response| response.into_inner().text)
            .unwrap_or_default()
    }

    /// Registers the callback for tasks that end at any site. Only the first registration takes
    /// effect.
    pub fn on_task_end(&self, listener: impl Fn(&str) + Send + Sync + 'static) {
        if self.adapter.listener.set(Box::new(listener)).is_err() {
            tracing::error!("A task listener is already registered; ignoring the second one.");
        }
    }

    /// Returns the site of a cluster, for a login with its own Secret or with an identity that it
    /// may use.
    pub async fn of_cluster(
        &self,
        infra: &DCSCluster,
        secrets: &SecretCache,
        purpose: Purpose,
    ) -> Result<Site, StepError<AccessError>> {
        let Access {
            secret: key,
            identity,
        } = self.identities.access(infra).map_err(StepError::Blocked)?;
        let age = if purpose == Purpose::Read && credentials::is_accepted(infra) {
            ACCEPTED_LOGIN_AGE
        } else {
            LOGIN_AGE
        };
        let Some(secret) = secrets.get_within(age, &key).await? else {
            let name = if identity.is_some() {
                key.to_string()
            } else {
                key.name
            };
            return Err(StepError::Blocked(CredentialsError::NotFound(name).into()));
        };
        let credentials = match &identity {
            Some(identity) => credentials::for_identity(&secret, identity),
            None => credentials::for_cluster(&secret, infra),
        };
        let credentials =
            credentials.map_err(|error| StepError::Blocked(AccessError::from(error)))?;
        Ok(Site {
            secret: Some((secrets.clone(), key)),
            identity,
            ..self.site(credentials)
        })
    }

    /// Returns the site for a login.
    pub fn site(&self, credentials: Credentials) -> Site {
        let breaker = self.breaker(endpoint_fingerprint(&credentials));
        let cached_session = self.cached_session(login_fingerprint(&credentials));
        Site {
            adapter: self.adapter.clone(),
            cached_session,
            credentials: Arc::new(credentials),
            breaker,
            is_probe: false,
            secret: None,
            identity: None,
        }
    }

    fn breaker(&self, endpoint_fingerprint: Fingerprint) -> Arc<CircuitBreaker> {
        let mut breakers = self.breakers.lock();
        if !breakers.contains_key(&endpoint_fingerprint) {
            // Drop unused circuit breakers. They belong to available sites, because the probe of an
            // unavailable site holds its own.
            breakers.retain(|_, breaker| Arc::strong_count(breaker) > 1);
        }
        Arc::clone(breakers.entry(endpoint_fingerprint).or_default())
    }

    fn cached_session(&self, fingerprint: Fingerprint) -> Arc<CachedSession> {
        let mut sessions = self.sessions.lock();
        if let Some(known) = sessions.get(&fingerprint) {
            *known.used.lock() = Instant::now();
            return Arc::clone(known);
        }
        sessions.retain(|_, cached_session| cached_session.used.lock().elapsed() < IDLE);
        let cached_session = Arc::new(CachedSession {
            session: AsyncMutex::default(),
            used: Mutex::new(Instant::now()),
        });
        sessions.insert(fingerprint, Arc::clone(&cached_session));
        cached_session
    }
}

impl Adapter {
    fn client(&self, limit: Option<Duration>) -> Client {
        Client::new(InterceptedService::new(
            self.transport.clone(),
            CallContext { limit },
        ))
        .max_decoding_message_size(MESSAGE_LIMIT)
        .max_encoding_message_size(MESSAGE_LIMIT * 8)
    }

    /// Reports ended tasks of a session until the adapter no longer knows the session.
    async fn watch_ended_tasks(self, session: String) {
        loop {
            let request = v1::WatchTasksRequest {
                session: session.clone(),
            };
            match self
                .client(None)
                .watch_tasks(request)
                .await
                .map(Response::into_inner)
            {
                Ok(mut ends) => self.report_ended_tasks(&mut ends).await,
                Err(status)
                    if MachineError::from(status.clone()).reason == Reason::SessionUnknown =>
                {
                    return;
                }
                Err(status) => tracing::debug!(%status, "Watching tasks failed; retrying."),
            }
            tokio::time::sleep(REOPEN).await;
        }
    }

    async fn report_ended_tasks(&self, ends: &mut Streaming<v1::Task>) {
        while let Ok(Some(task)) = ends.message().await {
            if let Some(listener) = self.listener.get() {
                listener(&task.id);
            }
        }
    }
}

/// A site, accessed with one login.
#[derive(Clone)]
pub struct Site {
    adapter: Adapter,
    cached_session: Arc<CachedSession>,
    credentials: Arc<Credentials>,
    breaker: Arc<CircuitBreaker>,
    /// Whether this is the probe of an unavailable site, whose calls are always made.
    is_probe: bool,
    /// The cached Secret with the credentials.
    secret: Option<(SecretCache, ObjectKey)>,
    identity: Option<Arc<DCSClusterIdentity>>,
}

impl Site {
    /// Returns the identity whose login is used. Its limits apply to what is created at the site.
    pub fn identity(&self) -> Option<&Arc<DCSClusterIdentity>> {
        self.identity.as_ref()
    }

    /// Returns the resource version of the credentials Secret.
    pub fn credentials_version(&self) -> &str {
        &self.credentials.version
    }

    /// Returns the pause after a refused login. The clusters of an identity share its record.
    pub fn recorded_backoff(&self, infra: &DCSCluster) -> Option<LoginBackoff> {
        let identity = self.identity();
        LoginBackoff::recorded(identity.map_or(&infra.metadata, |identity| &identity.metadata))
    }

    /// Makes the next call open a new session.
    pub async fn forget_session(&self) {
        *self.cached_session.session.lock().await = None;
    }

    /// Calls the adapter with a session. If the adapter does not know the session, it is opened
    /// again once.
    pub async fn call<T, F, Answer>(&self, call: F) -> Result<T, MachineError>
    where
        F: Fn(Client, String) -> Answer,
        Answer: Future<Output = Result<Response<T>, Status>>,
    {
        self.call_within(CALL, call).await
    }

    /// Calls the adapter like [`Site::call`], with the timeout of an upload.
    pub async fn upload<T, F, Answer>(&self, call: F) -> Result<T, MachineError>
    where
        F: Fn(Client, String) -> Answer,
        Answer: Future<Output = Result<Response<T>, Status>>,
    {
        self.call_within(UPLOAD, call).await
    }

    async fn call_within<T, F, Answer>(&self, limit: Duration, call: F) -> Result<T, MachineError>
    where
        F: Fn(Client, String) -> Answer,
        Answer: Future<Output = Result<Response<T>, Status>>,
    {
        let answer = self.call_in_session(limit, call).await;
        if let (Err(error), Some((secrets, key))) = (&answer, &self.secret)
            && error.reason != Reason::NotFound
            && secrets.cached_within(LOGIN_AGE, key).is_none()
        {
            secrets.remove(key);
        }
        answer
    }

    async fn call_in_session<T, F, Answer>(
        &self,
        limit: Duration,
        call: F,
    ) -> Result<T, MachineError>
    where
        F: Fn(Client, String) -> Answer,
        Answer: Future<Output = Result<Response<T>, Status>>,
    {
        let mut stale = None;
        loop {
            self.check_available()?;
            let session = self.session(stale.as_deref()).await?;
            match self
                .await_response(
                    limit,
                    call(self.adapter.client(Some(limit)), session.clone()),
                )
                .await
            {
                Err(error) if error.reason == Reason::SessionUnknown && stale.is_none() => {
                    stale = Some(session);
                }
                outcome => return outcome,
            }
        }
    }

    /// Fails while the site is unavailable.
    fn check_available(&self) -> Result<(), MachineError> {
        if self.is_probe {
            Ok(())
        } else {
            self.breaker.check_available()
        }
    }

    /// Waits for a response and updates the availability of the site. Uploads are not counted: they
    /// depend on a single host.
    async fn await_response<T>(
        &self,
        limit: Duration,
        answer: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, MachineError> {
        let began = Instant::now();
        let (answer, is_of_site) = match tokio::time::timeout(limit, answer).await {
            Ok(Ok(response)) => (Ok(response.into_inner()), true),
            // If the adapter is not running, the call fails at once and without details. The site
            // is not the cause.
            Ok(Err(status)) => {
                let is_of_site =
                    !status.details().is_empty() || began.elapsed() >= circuit_breaker::SLOW_CALL;
                (Err(MachineError::from(status)), is_of_site)
            }
            Err(_) => {
                let message = format!("the adapter did not respond within {} s", limit.as_secs());
                (
                    Err(MachineError::new(Reason::OutcomeUnknown, message)),
                    true,
                )
            }
        };
        if is_of_site
            && limit == CALL
            && self
                .breaker
                .record_result(answer.as_ref().err(), began.elapsed())
        {
            self.start_probe();
        }
        answer
    }

    fn start_probe(&self) {
        tokio::spawn(
            Self {
                is_probe: true,
                ..self.clone()
            }
            .probe(),
        );
    }

    /// Probes an unavailable site until it responds, then enqueues the objects that wait for it.
    async fn probe(self) {
        let mut interval = MIN_PROBE_INTERVAL;
        let mut pause = MIN_PROBE_INTERVAL;
        while self.breaker.is_probe_needed() {
            tokio::time::sleep(pause).await;
            let began = Instant::now();
            let Some(error) = self
                .properties()
                .await
                .err()
                .filter(circuit_breaker::is_unavailable)
            else {
                break;
            };
            interval = (interval * 2).min(MAX_PROBE_INTERVAL);
            let rest = interval.saturating_sub(began.elapsed());
            pause = rest
                .max(MIN_PROBE_INTERVAL)
                .max(error.retry_after.unwrap_or_default());
        }
        self.breaker.reset();
    }

    /// Returns the ID of the session. Opens one if there is none or if the current one is `stale`.
    /// Concurrent callers wait for the same session.
    async fn session(&self, stale: Option<&str>) -> Result<String, MachineError> {
        let mut known = self.cached_session.session.lock().await;
        if let Some(session) = known
            .as_ref()
            .filter(|session| Some(session.id.as_str()) != stale)
        {
            return Ok(session.id.clone());
        }
        // The site may have become unavailable while this call waited for the lock.
        self.check_available()?;
        let request = v1::OpenSessionRequest::from(&*self.credentials);
        let mut client = self.adapter.client(Some(CALL));
        let opened = self
            .await_response(CALL, client.open_session(request))
            .await?;
        let mut follower = JoinSet::new();
        follower.spawn(
            self.adapter
                .clone()
                .watch_ended_tasks(opened.session.clone()),
        );
        *known = Some(Session {
            id: opened.session.clone(),
            _follower: follower,
        });
        Ok(opened.session)
    }
}

async fn connect_to_adapter(path: &Path) -> io::Result<TokioIo<UnixStream>> {
    let stream = UnixStream::connect(path).await.map_err(|error| {
        let message = format!(
            "cannot connect to the adapter at {}: {error}; check its container or --adapter-socket",
            path.display()
        );
        io::Error::new(error.kind(), message)
    })?;
    Ok(TokioIo::new(stream))
}
