//! Client for the REST API of VRM. All sessions of the same site and account share one client.

pub mod codes;
mod http;
mod login;
pub mod marks;
pub mod ownership;
mod presented;
mod rate_limiter;
mod read;
mod recorder;
mod trust;
mod upload;
pub mod wire;

use std::{collections::HashMap, sync::Arc, time::Duration};

use dcs_proto::{MachineError, error::Reason};
use jiff::Timestamp;
use parking_lot::Mutex;
use reqwest::Method;
use secrecy::ExposeSecret;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::{
    sync::{Mutex as AsyncMutex, Semaphore},
    time::Instant,
};
use tracing::Instrument;
use url::Url;

use crate::metrics::{MetricsRegistry, SiteMetrics};
pub use http::{UNTRUSTED, authority};
pub use login::{Account, Grant, Login};
pub use presented::presented_certificate;
pub use rate_limiter::Rate;
use rate_limiter::RateLimiter;
use read::CachedResponse;
pub use recorder::{Exchange, Recorded, Recorder, UPLOAD};
pub use trust::{Trust, certificates};

/// API version of the first request. If the site does not support it, the client switches to
/// another.
const VERSION: &str = "8.1";
/// Maximum number of concurrent calls per site.
const MAX_CONCURRENT: usize = 10;
/// Maximum time that a call waits while the site is overloaded. Beyond that, it fails and the
/// caller retries.
const MAX_DELAY: Duration = Duration::from_secs(2);

/// Effect of a call on the site. It determines how a lost response is handled.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Effect {
    /// Read-only. The call can be repeated.
    Read,
    /// The call changes the site. After a lost response, its outcome is unknown.
    Write,
}

/// Client for one site and one account.
pub struct Vrm {
    http: reqwest::Client,
    base: Url,
    login: Login,
    recorder: Recorder,
    version: Mutex<String>,
    calls: Semaphore,
    rate_limiter: Mutex<RateLimiter>,
    metrics: SiteMetrics,
    cache: Mutex<HashMap<String, Arc<AsyncMutex<Option<CachedResponse>>>>>,
}

impl Vrm {
    /// Creates a client. It sends no request yet.
    pub fn new(
        account: Account,
        trust: &Trust,
        rate: Rate,
        metrics: &MetricsRegistry,
        recorder: Recorder,
    ) -> Result<Arc<Self>, MachineError> {
        let base: Url = account.endpoint.parse().map_err(|error| {
            MachineError::new(
                Reason::Invalid,
                format!("endpoint: {:?} is not a URL: {error}", account.endpoint),
            )
        })?;
        if !matches!(base.scheme(), "http" | "https") {
            return Err(MachineError::new(
                Reason::Invalid,
                "endpoint: must begin with http:// or https://",
            ));
        }
        let http = http::client(&base, trust)?;
        let login = Login::new(account, recorder.clone())?;
        Ok(Arc::new(Self {
            http,
            metrics: metrics.site(&base),
            base,
            login,
            recorder,
            version: Mutex::new(VERSION.to_owned()),
            calls: Semaphore::new(MAX_CONCURRENT),
            rate_limiter: Mutex::new(RateLimiter::new(rate, Instant::now())),
            cache: Mutex::default(),
        }))
    }

    /// Prepares the login for a new session. No login is attempted before `not_before`, the Unix
    /// time in seconds.
    pub async fn prepare_login(&self, credentials_version: &str, not_before: i64) {
        self.login.prepare(credentials_version, not_before).await;
    }

    /// Whether the site refused the credentials, so that login attempts are suspended.
    pub fn is_refused(&self) -> bool {
        self.login.is_refused()
    }

    /// Returns what the site reported at the current login.
    pub async fn grant(&self) -> Grant {
        self.login.grant().await
    }

    /// Returns the limit for calls to the site.
    pub fn rate(&self) -> Rate {
        self.rate_limiter.lock().rate()
    }

    /// Metrics of the site.
    pub fn metrics(&self) -> &SiteMetrics {
        &self.metrics
    }

    /// Returns the name of the user.
    pub fn user(&self) -> &str {
        self.login.user()
    }

    /// Returns whether the site accepts the credentials, if that is known.
    pub fn is_login_accepted(&self) -> Option<bool> {
        self.login.is_accepted()
    }

    /// Sends a request that changes the site. Other modules need an [`ownership::Permit`] for that.
    async fn send<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        query: &[(&str, &str)],
        body: Option<&Value>,
    ) -> Result<T, MachineError> {
        let value = self
            .call(method.clone(), path, query, body, Effect::Write)
            .await?;
        if let Some(task) = task_path(value["taskUri"].as_str(), value["taskUrn"].as_str()) {
            self.metrics.start_task(task, &method, path);
        }
        decode(path, value)
    }

    /// Sends a POST request that only reads.
    pub async fn query<T: DeserializeOwned>(
        &self,
        path: &str,
        body: Option<&Value>,
    ) -> Result<T, MachineError> {
        let value = self
            .call(Method::POST, path, &[], body, Effect::Read)
            .await?;
        decode(path, value)
    }

    /// Returns the time of the site with a precision of one second, if its responses contain it.
    pub async fn time(&self) -> Option<Timestamp> {
        let answer = self.versions().await?;
        jiff::fmt::rfc2822::parse(answer.headers().get("Date")?.to_str().ok()?)
            .ok()
            .map(|date| date.timestamp())
    }

    /// Requests the versions of the API, which needs no login.
    async fn versions(&self) -> Option<reqwest::Response> {
        let request = http::request(
            &self.http,
            Method::GET,
            &self.base,
            "/service/versions",
            None,
        )
        .ok()?;
        self.recorder.send(request).await.ok()
    }

    async fn call(
        &self,
        method: Method,
        path: &str,
        query: &[(&str, &str)],
        body: Option<&Value>,
        effect: Effect,
    ) -> Result<Value, MachineError> {
        const READS: u32 = 3;
        // Do not retry after this time: an unreachable site must not block its callers.
        const LONGEST: Duration = Duration::from_secs(3);
        let begun = Instant::now();
        let mut attempt = 0;
        loop {
            attempt += 1;
            let result = self.call_once(&method, path, query, body, effect).await;
            let Err(error) = result else { return result };
            if error.reason == Reason::NotFound && !codes::has_code(&error) {
                return Err(self.verify_not_found(path, error).await);
            }
            // Retry only if the site is unreachable. An overloaded site needs fewer calls, not
            // more.
            let is_worth_it =
                error.reason == Reason::Unreachable && attempt < READS && begun.elapsed() < LONGEST;
            if effect == Effect::Write || !is_worth_it {
                return Err(error);
            }
            tokio::time::sleep(Duration::from_millis(250) * 2_u32.pow(attempt)).await;
        }
    }

    /// Verifies a 404 without error code. If the site itself cannot be read either, the 404 comes
    /// from a gateway and does not show that the object is missing.
    async fn verify_not_found(&self, path: &str, error: MachineError) -> MachineError {
        let site: Vec<&str> = path.split('/').take(4).collect();
        let site = site.join("/");
        if site == path {
            return error;
        }
        match self
            .call_once(&Method::GET, &site, &[], None, Effect::Read)
            .await
        {
            Ok(_) => error,
            Err(_) => MachineError::new(
                Reason::Unreachable,
                format!("{site} is not readable, so the 404 for {path} is inconclusive"),
            ),
        }
    }

    /// Sends a call once. If the site refuses the API version, which has no effect, sends it again
    /// in another one.
    async fn call_once(
        &self,
        method: &Method,
        path: &str,
        query: &[(&str, &str)],
        body: Option<&Value>,
        effect: Effect,
    ) -> Result<Value, MachineError> {
        let _permit = self.metrics.measure_wait(self.calls.acquire()).await;
        let version = self.version.lock().clone();
        let answer = self
            .call_with_version(&version, method, path, query, body, effect)
            .await;
        match answer {
            Err(error) if codes::is_version_refused(&error) => {
                let other = self.find_other_version(&version).await.ok_or(error)?;
                self.version.lock().clone_from(&other);
                self.call_with_version(&other, method, path, query, body, effect)
                    .await
            }
            answer => answer,
        }
    }

    /// Returns the latest API version that the site supports, unless it is the refused one.
    async fn find_other_version(&self, refused: &str) -> Option<String> {
        let known = http::read(self.versions().await?, Effect::Read)
            .await
            .ok()?;
        let versions = known["versions"]
            .as_array()?
            .iter()
            .filter_map(|known| known["version"].as_str());
        let numbers = |text: &&str| {
            text.split('.')
                .map(|part| part.parse().unwrap_or(0))
                .collect::<Vec<u32>>()
        };
        let newest = versions
            .map(|text| text.trim_start_matches('v'))
            .max_by_key(numbers)?;
        (newest != refused).then(|| newest.to_owned())
    }

    /// Sends a call in an API version. If the token has expired, which has no effect, logs in and
    /// sends it again.
    async fn call_with_version(
        &self,
        version: &str,
        method: &Method,
        path: &str,
        query: &[(&str, &str)],
        body: Option<&Value>,
        effect: Effect,
    ) -> Result<Value, MachineError> {
        let mut renewed = false;
        loop {
            let started = self.metrics.measure_wait(self.wait_for_turn()).await;
            let started = started
                .inspect_err(|error| self.metrics.count_call(method, path, Some(error.reason)))?;
            let token = self
                .login
                .token(&self.http, &self.base, version, &self.metrics)
                .await;
            let token = token.inspect_err(|error| self.record_outcome(started, Some(error)))?;
            let mut request =
                http::request(&self.http, method.clone(), &self.base, path, Some(version))?
                    .query(query);
            request = request.header("X-Auth-Token", token.expose_secret());
            if let Some(body) = body {
                request = request.json(body);
            }
            let sent = Instant::now();
            let answer = async {
                match self.recorder.send(request).await {
                    Ok(answer) => http::read(answer, effect)
                        .await
                        .map_err(|error| mark_outcome_unknown(error, effect)),
                    Err(error) => Err(from_lost_request(&error, effect)),
                }
            };
            let answer = answer.instrument(tracing::info_span!("vrm", %method, path));
            let answer = self.metrics.measure_call(method, path, answer).await;
            let took = sent.elapsed();
            let error = match answer {
                Ok(value) => {
                    self.record_outcome(started, None);
                    tracing::debug!(%method, path, ?took, "The site responded.");
                    return Ok(value);
                }
                Err(error) => self.login.without_secrets(error, Some(&token)),
            };
            tracing::debug!(
                %method,
                path,
                ?took,
                reason = error.reason.as_str_name(),
                %error,
                "The site refused a call."
            );
            self.record_outcome(started, Some(&error));
            if !codes::is_session_end(&error) || renewed {
                return Err(error);
            }
            renewed = true;
            self.login.forget(&token).await;
        }
    }

    /// Waits until a call may start, and returns its start time. Returns an error instead of
    /// waiting long while the site is overloaded.
    async fn wait_for_turn(&self) -> Result<Instant, MachineError> {
        loop {
            let given = Instant::now();
            let next = self.rate_limiter.lock().schedule(given);
            let left = match next {
                Err(left) => left,
                Ok(at) => {
                    tokio::time::sleep_until(at).await;
                    let now = Instant::now();
                    let held = self.rate_limiter.lock().remaining_pause(given, now);
                    let Some(left) = held else { return Ok(now) };
                    left
                }
            };
            if left > MAX_DELAY {
                let message = "the site is overloaded; calls are paused until it has recovered";
                return Err(MachineError::new(Reason::Throttled, message).retry_after(left));
            }
            tokio::time::sleep(left).await;
        }
    }

    /// Adjusts the rate of calls to the outcome of a call.
    fn record_outcome(&self, started: Instant, error: Option<&MachineError>) {
        let mut rate_limiter = self.rate_limiter.lock();
        match error.map(|error| (error.reason, error.retry_after)) {
            Some((Reason::Throttled, retry_after)) => {
                rate_limiter.record_refusal(started, Instant::now(), retry_after);
            }
            Some((Reason::Unreachable | Reason::OutcomeUnknown, _)) => {}
            _ => rate_limiter.record_response(started),
        }
    }
}

/// Marks the outcome of a write as unknown if a gateway answered it: the site may have received the
/// request.
fn mark_outcome_unknown(error: MachineError, effect: Effect) -> MachineError {
    if effect == Effect::Write && error.reason == Reason::Unreachable {
        return MachineError {
            reason: Reason::OutcomeUnknown,
            ..error
        };
    }
    error
}

/// Converts a request without response. If the site may have received it, the outcome of a write is
/// unknown.
fn from_lost_request(error: &reqwest::Error, effect: Effect) -> MachineError {
    let unreachable = http::unreachable("the site", error);
    if effect == Effect::Write && !error.is_connect() {
        return MachineError {
            reason: Reason::OutcomeUnknown,
            ..unreachable
        };
    }
    unreachable
}

fn decode<T: DeserializeOwned>(path: &str, value: Value) -> Result<T, MachineError> {
    serde_json::from_value(wire::without_nulls(value)).map_err(|error| {
        MachineError::new(
            Reason::Unsupported,
            format!("the response to {path} is invalid: {error}"),
        )
    })
}

/// Returns the path of the task that a response names by its URI or URN.
pub fn task_path(uri: Option<&str>, urn: Option<&str>) -> Option<String> {
    uri.map(absolute).or_else(|| path_of(urn?).ok())
}

/// Converts a URI to a path. Examples in the reference of release 8.10 lack the first slash.
pub fn absolute(uri: &str) -> String {
    format!("/{}", uri.trim_start_matches('/'))
}

/// Converts a URN to a path: `urn:sites:5A1C0D3E:vms:i-1` becomes
/// `/service/sites/5A1C0D3E/vms/i-1`.
pub fn path_of(urn: &str) -> Result<String, MachineError> {
    match urn.strip_prefix("urn:") {
        // Folders are an exception: `folders` in the URN, `folder` in the path.
        Some(rest) if !rest.contains(['/', '?', '#', '.']) => Ok(format!(
            "/service/{}",
            rest.replace(':', "/").replace("/folders/", "/folder/")
        )),
        _ => Err(MachineError::new(
            Reason::Invalid,
            format!("{urn:?} is not a URN of the site"),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn converts_urn_to_path() {
        assert_eq!(
            path_of("urn:sites:5A:vms:i-0A").unwrap(),
            "/service/sites/5A/vms/i-0A"
        );
        assert_eq!(
            path_of("urn:sites:5A:folders:391").unwrap(),
            "/service/sites/5A/folder/391"
        );
        for bad in ["", "vms", "urn:sites:5A/../x", "urn:sites:5A?x"] {
            assert_eq!(path_of(bad).unwrap_err().reason, Reason::Invalid);
        }
    }
}
