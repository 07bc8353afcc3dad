//! The webhook server: admission and conversion webhooks over TLS. It runs on every replica,
//! whether that leads or not.

mod admission;
mod certificate_manager;
mod conversion;
pub mod deletion;
pub mod replacement;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use axum::{
    Router,
    body::Bytes,
    extract::{DefaultBodyLimit, MatchedPath, Request as HttpRequest},
    http::StatusCode,
    middleware::{Next, from_fn},
    response::{IntoResponse, Response},
    routing::{MethodRouter, post},
};
use serde_json::Value;
use tower_http::{catch_panic::CatchPanicLayer, timeout::TimeoutLayer};

pub use admission::{Operation, Request};
pub(crate) use certificate_manager::{CertificateManager, WebhookInstallation};
pub use cluster_api::FieldError;

use crate::metrics::{Metrics, PathLabel, WebhookLabels};

/// Timeout of a response. The API server's own timeout is 10 seconds.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(8);

/// Maximum size of an admission request, in bytes.
const ADMISSION_LIMIT: usize = 8 << 20;
/// Maximum size of a conversion request, in bytes. One request can contain a whole list of objects.
const CONVERSION_LIMIT: usize = 64 << 20;

/// Size from which an admission request is handled on a blocking thread, in bytes. Smaller ones
/// take a few milliseconds at most.
const BLOCKING_SIZE: usize = 256 << 10;

/// Admits a request, whose object it may change. Returns warnings for the user.
type Admission = Arc<dyn Fn(&mut Request) -> Result<Vec<String>, Vec<FieldError>> + Send + Sync>;

/// The webhooks of a provider.
#[derive(Clone, Default)]
pub struct Webhooks {
    router: Router,
    admissions: BTreeMap<String, Admission>,
}

impl Webhooks {
    /// Adds a defaulting webhook. `default` sets the default values in the object.
    #[must_use]
    pub fn mutate(
        mut self,
        path: &str,
        default: fn(&mut Value, &Request) -> Result<(), Vec<FieldError>>,
    ) -> Self {
        let admit = move |request: &mut Request| {
            let mut object = request.object.clone();
            default(&mut object, request)?;
            request.object = object;
            Ok(Vec::new())
        };
        self.admissions.insert(path.to_owned(), Arc::new(admit));
        self.route(
            path,
            admission_handler(move |body| admission::mutate(body, default)),
        )
    }

    /// Adds a validating webhook. `validate` returns warnings for the user, or an error for each
    /// invalid field.
    #[must_use]
    pub fn validate(
        mut self,
        path: &str,
        validate: impl Fn(&Request) -> Result<Vec<String>, Vec<FieldError>>
        + Clone
        + Send
        + Sync
        + 'static,
    ) -> Self {
        let admit = validate.clone();
        self.admissions
            .insert(path.to_owned(), Arc::new(move |request| admit(request)));
        self.route(
            path,
            admission_handler(move |body| admission::validate(body, &validate)),
        )
    }

    /// Runs the admission webhook of a path, if there is one, for an API server in the same
    /// process.
    pub fn admit(&self, path: &str, request: &mut Request) -> Result<Vec<String>, Vec<FieldError>> {
        self.admissions
            .get(path)
            .map_or(Ok(Vec::new()), |admit| admit(request))
    }

    fn route(self, path: &str, handler: MethodRouter) -> Self {
        Self {
            router: self.router.route(path, handler),
            ..self
        }
    }

    /// Adds a conversion webhook. `convert` converts an object to the given API version.
    #[must_use]
    pub fn convert<F>(
        self,
        path: &str,
        convert: impl Fn(Value, String) -> F + Clone + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<Value, String>> + Send,
    {
        let answer = move |body: Bytes| async move { conversion::convert(&body, convert).await };
        self.route(
            path,
            post(answer).layer(DefaultBodyLimit::max(CONVERSION_LIMIT)),
        )
    }

    /// Returns the routes. Responses are limited in time and counted, and a panic is answered with
    /// an HTTP error.
    pub(crate) fn router(&self, metrics: Arc<Metrics>) -> Router {
        let count = from_fn(move |request: HttpRequest, next: Next| {
            count(Arc::clone(&metrics), request, next)
        });
        let timeout = TimeoutLayer::with_status_code(StatusCode::GATEWAY_TIMEOUT, RESPONSE_TIMEOUT);
        let layers = (count, CatchPanicLayer::new(), timeout);
        self.router.clone().layer(layers)
    }

    /// Returns whether there are no webhooks.
    pub(crate) fn is_empty(&self) -> bool {
        !self.router.has_routes()
    }
}

/// Runs an admission webhook. A large object takes a while, which must not block the controllers.
fn admission_handler(
    handle: impl Fn(&[u8]) -> Response + Clone + Send + Sync + 'static,
) -> MethodRouter {
    let answer = move |body: Bytes| async move {
        if body.len() < BLOCKING_SIZE {
            return handle(&body);
        }
        match tokio::task::spawn_blocking(move || handle(&body)).await {
            Ok(answer) => answer,
            Err(error) => {
                tracing::error!(%error, "Webhook panicked.");
                StatusCode::INTERNAL_SERVER_ERROR.into_response()
            }
        }
    };
    post(answer).layer(DefaultBodyLimit::max(ADMISSION_LIMIT))
}

async fn count(metrics: Arc<Metrics>, request: HttpRequest, next: Next) -> Response {
    let path = request
        .extensions()
        .get::<MatchedPath>()
        .map(|path| Arc::from(path.as_str()));
    let started = tokio::time::Instant::now();
    let answer = next.run(request).await;
    if let Some(webhook) = path {
        let label = PathLabel {
            webhook: Arc::clone(&webhook),
        };
        metrics
            .webhook_seconds
            .get_or_create(&label)
            .observe(started.elapsed().as_secs_f64());
        metrics
            .webhooks
            .get_or_create(&WebhookLabels {
                webhook,
                code: answer.status().as_u16(),
            })
            .inc();
    }
    answer
}
