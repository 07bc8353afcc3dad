//! Keeps the requests of a client with their responses, for `--record`. They contain secrets
//! until they are redacted.

use std::{collections::VecDeque, sync::Arc};

use parking_lot::Mutex;
use reqwest::{RequestBuilder, Response, header::HeaderMap};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Stands for the URL of an upload, which is a secret.
pub const UPLOAD: &str = "(upload)";

/// Maximum number of exchanges that are kept. The last ones show why a command has failed.
const LIMIT: usize = 5000;

/// A request and its response. Of the headers, only the version of the API is kept.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Exchange {
    /// HTTP method.
    pub method: String,
    /// Path of the URL, or [`UPLOAD`].
    pub path: String,
    /// Parameters of the URL.
    pub query: Vec<(String, String)>,
    /// Requested version of the API.
    pub version: Option<String>,
    /// Body of the request.
    pub request: Value,
    /// HTTP status; `None` if there was no response.
    pub status: Option<u16>,
    /// Body of the response.
    pub response: Value,
}

/// What a recorder has seen.
#[derive(Default)]
pub struct Recorded {
    /// The exchanges, in the order in which they ended.
    pub exchanges: VecDeque<Exchange>,
    /// Users, passwords and tokens of their headers, which a site may repeat in a body.
    pub credentials: Vec<String>,
}

/// Sends requests, and keeps them once it is started; cheap to clone.
#[derive(Clone, Default)]
pub struct Recorder(Arc<Mutex<Option<Recorded>>>);

impl Recorder {
    /// Keeps all further requests.
    pub fn start(&self) {
        *self.0.lock() = Some(Recorded::default());
    }

    /// Returns the requests since the start, and keeps no more.
    pub fn stop(&self) -> Recorded {
        self.0.lock().take().unwrap_or_default()
    }

    pub(super) async fn send(&self, request: RequestBuilder) -> reqwest::Result<Response> {
        if self.0.lock().is_none() {
            return request.send().await;
        }
        let (client, request) = request.build_split();
        let request = request?;
        let header = |name: &str| {
            request
                .headers()
                .get(name)
                .and_then(|value| value.to_str().ok())
        };
        let mut exchange = Exchange {
            method: request.method().to_string(),
            ..Exchange::default()
        };
        if header("Content-Type") == Some("application/octet-stream") {
            UPLOAD.clone_into(&mut exchange.path);
        } else {
            request.url().path().clone_into(&mut exchange.path);
            exchange.query = request.url().query_pairs().into_owned().collect();
            exchange.version = header("version").map(str::to_owned);
            exchange.request = parse(
                request
                    .body()
                    .and_then(reqwest::Body::as_bytes)
                    .unwrap_or_default(),
            );
        }
        let mut credentials = credentials_of(request.headers());
        let answer = async {
            let answer = client.execute(request).await?;
            let status = answer.status();
            let headers = answer.headers().clone();
            let body = answer.bytes().await?;
            credentials.extend(credentials_of(&headers));
            exchange.status = Some(status.as_u16());
            exchange.response = parse(&body);
            let mut copy = ::http::Response::new(body);
            *copy.status_mut() = status;
            *copy.headers_mut() = headers;
            Ok(copy.into())
        };
        let answer = answer.await;
        if let Some(recorded) = self.0.lock().as_mut() {
            if recorded.exchanges.len() == LIMIT {
                recorded.exchanges.pop_front();
            }
            recorded.exchanges.push_back(exchange);
            credentials.retain(|credential| !recorded.credentials.contains(credential));
            recorded.credentials.extend(credentials);
        }
        answer
    }
}

fn credentials_of(headers: &HeaderMap) -> Vec<String> {
    let values = ["X-Auth-User", "X-Auth-Key", "X-Auth-Token"]
        .into_iter()
        .filter_map(|name| headers.get(name));
    values
        .filter_map(|value| value.to_str().ok())
        .filter(|text| !text.is_empty())
        .map(str::to_owned)
        .collect()
}

/// Parses a body. One that is not JSON becomes a text.
fn parse(body: &[u8]) -> Value {
    if body.is_empty() {
        return Value::Null;
    }
    serde_json::from_slice(body).unwrap_or_else(|_| String::from_utf8_lossy(body).into())
}
