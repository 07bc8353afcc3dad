//! Authentication and authorization for the diagnostics endpoint, as in other Kubernetes
//! components.
//!
//! A `TokenReview` authenticates the caller, and a `SubjectAccessReview` checks whether the user
//! may `get` (or `put`) the path. Results are cached for a short time, by a digest of token, method
//! and path.

use std::{sync::Arc, time::Duration};

use aws_lc_rs::digest;
use http::{HeaderMap, Method, StatusCode, header};
use k8s_openapi::api::{
    authentication::v1::{TokenReview, TokenReviewSpec, UserInfo},
    authorization::v1::{NonResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec},
};
use kube::{Api, Client, api::PostParams};

use crate::{bounded_cache::BoundedCache, clock::Clock, error::with_cause};

/// Timeout of one review.
const REVIEW_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for which an accepted request is cached.
const ACCEPTED_TTL: Duration = Duration::from_secs(60);
/// Time for which a refused request is cached.
const REFUSED_TTL: Duration = Duration::from_secs(10);
/// Maximum number of cached results. Callers without permissions can fill the cache, too.
const MAX_RESULTS: usize = 1024;

/// Authorizes requests.
pub(crate) struct DiagnosticsAuth {
    client: Client,
    clock: Arc<dyn Clock>,
    /// Results by the digest of their request.
    results: BoundedCache<Vec<u8>, CachedResult>,
}

#[derive(Clone)]
struct CachedResult {
    until: Duration,
    result: Result<(), StatusCode>,
}

/// What the API server has decided about a request.
enum Verdict {
    Allowed,
    Unauthenticated,
    Forbidden,
}

impl DiagnosticsAuth {
    pub(crate) fn new(client: Client, clock: Arc<dyn Clock>) -> Self {
        Self {
            client,
            clock,
            results: BoundedCache::new(MAX_RESULTS),
        }
    }

    /// Authorizes a request. The error is the HTTP status to answer with.
    pub(crate) async fn authorize(
        &self,
        method: &Method,
        path: &str,
        headers: &HeaderMap,
    ) -> Result<(), StatusCode> {
        let token = headers
            .get(header::AUTHORIZATION)
            .and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
        let token = token
            .map(str::trim)
            .filter(|token| !token.is_empty())
            .ok_or(StatusCode::UNAUTHORIZED)?;
        let mut request_digest = digest::Context::new(&digest::SHA256);
        for part in [method.as_str(), path, token] {
            request_digest.update(&(part.len() as u64).to_be_bytes());
            request_digest.update(part.as_bytes());
        }
        let request_digest = request_digest.finish().as_ref().to_vec();
        let now = self.clock.monotonic();
        if let Some(CachedResult { until, result }) = self.results.get(&request_digest)
            && now < until
        {
            return result;
        }
        // Failed reviews are not cached.
        let verdict = match tokio::time::timeout(
            REVIEW_TIMEOUT * 2,
            self.review(method, path, token),
        )
        .await
        {
            Ok(Ok(verdict)) => verdict,
            Ok(Err(error)) => {
                tracing::warn!(
                    error = with_cause(&error),
                    "Cannot authorize a request for diagnostics."
                );
                return Err(StatusCode::SERVICE_UNAVAILABLE);
            }
            Err(_) => return Err(StatusCode::SERVICE_UNAVAILABLE),
        };
        let result = match verdict {
            Verdict::Allowed => Ok(()),
            Verdict::Unauthenticated => Err(StatusCode::UNAUTHORIZED),
            Verdict::Forbidden => Err(StatusCode::FORBIDDEN),
        };
        let ttl = if result.is_ok() {
            ACCEPTED_TTL
        } else {
            REFUSED_TTL
        };
        let until = now + ttl;
        self.results
            .insert(request_digest, CachedResult { until, result });
        result
    }

    async fn review(
        &self,
        method: &Method,
        path: &str,
        token: &str,
    ) -> Result<Verdict, kube::Error> {
        let Some(user) = self.user(token).await? else {
            return Ok(Verdict::Unauthenticated);
        };
        let spec = SubjectAccessReviewSpec {
            user: user.username,
            uid: user.uid,
            groups: user.groups,
            extra: user.extra,
            non_resource_attributes: Some(NonResourceAttributes {
                path: Some(path.to_owned()),
                verb: Some(method.as_str().to_ascii_lowercase()),
            }),
            ..SubjectAccessReviewSpec::default()
        };
        let review = SubjectAccessReview {
            spec,
            ..SubjectAccessReview::default()
        };
        let answer = Api::all(self.client.clone())
            .create(&PostParams::default(), &review)
            .await?;
        let allowed = answer
            .status
            .is_some_and(|status| status.allowed && status.denied != Some(true));
        Ok(if allowed {
            Verdict::Allowed
        } else {
            Verdict::Forbidden
        })
    }

    async fn user(&self, token: &str) -> Result<Option<UserInfo>, kube::Error> {
        let spec = TokenReviewSpec {
            token: Some(token.to_owned()),
            ..TokenReviewSpec::default()
        };
        let review = TokenReview {
            spec,
            ..TokenReview::default()
        };
        let answer = Api::<TokenReview>::all(self.client.clone())
            .create(&PostParams::default(), &review)
            .await?;
        let status = answer.status.unwrap_or_default();
        if status.authenticated != Some(true) {
            return Ok(None);
        }
        Ok(status.user)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use http::{Request, Response};
    use kube::client::Body;
    use serde_json::{Value, json};

    use super::*;
    use crate::clock::SystemClock;

    /// An API server that knows the tokens `reader` and `unprivileged`, and lets only `reader` get
    /// `/metrics`.
    fn auth() -> (DiagnosticsAuth, Arc<AtomicUsize>) {
        let reviews = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&reviews);
        let service = tower::service_fn(move |request: Request<Body>| {
            counted.fetch_add(1, Ordering::SeqCst);
            async move {
                let path = request.uri().path().to_owned();
                let body = request.into_body().collect_bytes().await?;
                let mut review: Value = serde_json::from_slice(&body)?;
                let token = review["spec"]["token"]
                    .as_str()
                    .unwrap_or_default()
                    .to_owned();
                review["status"] = if path.ends_with("/tokenreviews") {
                    let user = json!({"username": token, "groups": ["g"]});
                    json!({
                        "authenticated": token == "reader" || token == "unprivileged",
                        "user": user,
                    })
                } else {
                    let spec = &review["spec"];
                    let read = json!({"path": "/metrics", "verb": "get"});
                    json!({
                        "allowed": spec["user"] == "reader" && spec["nonResourceAttributes"] == read,
                    })
                };
                Ok::<_, tower::BoxError>(Response::new(Body::from(review.to_string().into_bytes())))
            }
        });
        (
            DiagnosticsAuth::new(Client::new(service, "default"), Arc::new(SystemClock)),
            reviews,
        )
    }

    async fn authorize(
        auth: &DiagnosticsAuth,
        path: &str,
        token: Option<&str>,
    ) -> Result<(), StatusCode> {
        let mut headers = HeaderMap::new();
        if let Some(token) = token {
            headers.insert(
                header::AUTHORIZATION,
                format!("Bearer {token}").parse().unwrap(),
            );
        }
        auth.authorize(&Method::GET, path, &headers).await
    }

    #[tokio::test(start_paused = true)]
    async fn allows_only_authorized_users() {
        let (auth, _) = auth();
        assert_eq!(
            authorize(&auth, "/metrics", None).await,
            Err(StatusCode::UNAUTHORIZED)
        );
        assert_eq!(
            authorize(&auth, "/metrics", Some("forged")).await,
            Err(StatusCode::UNAUTHORIZED)
        );
        assert_eq!(
            authorize(&auth, "/metrics", Some("unprivileged")).await,
            Err(StatusCode::FORBIDDEN)
        );
        assert_eq!(authorize(&auth, "/metrics", Some("reader")).await, Ok(()));
        assert_eq!(
            authorize(&auth, "/debug/state", Some("reader")).await,
            Err(StatusCode::FORBIDDEN)
        );
    }

    #[tokio::test(start_paused = true)]
    async fn caches_authorization_for_a_minute() {
        let (auth, reviews) = auth();
        for _ in 0..5 {
            authorize(&auth, "/metrics", Some("reader")).await.unwrap();
        }
        assert_eq!(reviews.load(Ordering::SeqCst), 2);
        tokio::time::sleep(ACCEPTED_TTL).await;
        authorize(&auth, "/metrics", Some("reader")).await.unwrap();
        assert_eq!(reviews.load(Ordering::SeqCst), 4);
    }
}
