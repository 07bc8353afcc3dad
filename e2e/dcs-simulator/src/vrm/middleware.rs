//! Handles every call to VRM and to the hosts: injected faults, API version, token and audit log.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use axum::{
    Json,
    body::{Body, Bytes, to_bytes},
    extract::{Request, State},
    middleware::Next,
    response::{IntoResponse, Response},
};
use http::{HeaderMap, HeaderValue, StatusCode, header};
use serde_json::{Value, json};

use super::Caller;
use crate::{
    audit::Record,
    engine::Engine,
    faults::{Call, Fault},
    site::{Code, Result, VrmError, codes},
};

/// Supported versions of the API.
const VERSIONS: &[&str] = &["5.1", "6.0", "6.3", "6.5", "8.0", "8.0.1", "8.1"];

/// Maximum size of the body of a call to VRM.
const MAX_BODY: usize = 2 << 20;

/// Response extension: the connection is closed instead of sending the response.
#[derive(Clone, Copy, Debug)]
pub struct Dropped;

/// Response extension: user name of a login, for the audit log.
#[derive(Clone, Debug)]
pub(super) struct LoginName(pub String);

/// Handles a call to a listener, `vrm` or `host`.
pub async fn handle(
    State((engine, listener)): State<(Arc<Engine>, &'static str)>,
    mut request: Request,
    next: Next,
) -> Response {
    let start = Instant::now();
    let time = engine.clock.now();
    let method = request.method().to_string();
    let path = request.uri().path().to_owned();
    let path_and_query = request
        .uri()
        .path_and_query()
        .map_or_else(|| path.clone(), ToString::to_string);
    let effects = Arc::new(AtomicU64::new(0));
    let task = Arc::new(AtomicU64::new(0));

    // Uploads to hosts are streamed.
    let mut body = Bytes::new();
    if listener == "vrm" {
        let Ok(read) = to_bytes(std::mem::take(request.body_mut()), MAX_BODY).await else {
            return StatusCode::PAYLOAD_TOO_LARGE.into_response();
        };
        body = read;
        *request.body_mut() = body.clone().into();
    }
    let query = request.uri().query().unwrap_or_default();
    let call = Call {
        listener,
        method: &method,
        path: &path,
        text: &format!("{query} {}", String::from_utf8_lossy(&body)),
    };
    let random = || engine.with(|site, _| site.random());
    let fault = engine.faults.lock().next(time, &call, random);
    if let Some(Fault::IgnoreFields(pointers)) = &fault
        && let Ok(document) = serde_json::from_slice(&body)
    {
        *request.body_mut() = without_fields(document, pointers).to_string().into();
    }
    let mut user = String::new();
    let mut response = match fail_before(&engine, fault.as_ref()).await {
        Some(response) => response,
        None => match authenticate(&engine, listener, &path, request.headers()) {
            Ok(name) => {
                user.clone_from(&name);
                let caller = Caller {
                    engine: engine.clone(),
                    user: name,
                    effects: effects.clone(),
                    task: task.clone(),
                    fault: fault.clone(),
                };
                request.extensions_mut().insert(caller);
                if let Some(fault) = &fault {
                    request.extensions_mut().insert(fault.clone());
                }
                fail_after(fault.as_ref(), next.run(request).await)
            }
            Err(error) => error.into_response(),
        },
    };
    if let Some(name) = response.extensions_mut().remove::<LoginName>() {
        user = name.0;
    }
    let is_dropped = response.extensions().get::<Dropped>().is_some();
    engine.audit.write(Record {
        time,
        listener,
        user,
        method,
        // The path of an upload is a secret.
        path: if listener == "host" {
            "/fileupload/…".to_owned()
        } else {
            path_and_query
        },
        status: if is_dropped {
            0
        } else {
            response.status().as_u16()
        },
        code: response.extensions().get::<Code>().map(ToString::to_string),
        effects: effects.load(Ordering::Relaxed),
        task: Some(task.load(Ordering::Relaxed)).filter(|task| *task != 0),
        fault: fault.map(|fault| format!("{fault:?}")),
        took: u64::try_from(start.elapsed().as_millis()).unwrap_or(u64::MAX),
        ..Record::default()
    });
    set_date(response, time)
}

fn without_fields(mut document: Value, pointers: &[String]) -> Value {
    for (parent, name) in pointers
        .iter()
        .filter_map(|pointer| pointer.rsplit_once('/'))
    {
        if let Some(Value::Object(fields)) = document.pointer_mut(parent) {
            fields.remove(name);
        }
    }
    document
}

/// Sets the header `Date` to the clock of the site, which tests can change.
fn set_date(mut response: Response, time: u64) -> Response {
    let date = jiff::Timestamp::from_millisecond(i64::try_from(time).unwrap_or(i64::MAX))
        .unwrap_or_default();
    if let Ok(date) = HeaderValue::from_str(&date.strftime("%a, %d %b %Y %H:%M:%S GMT").to_string())
    {
        response.headers_mut().insert(header::DATE, date);
    }
    response
}

/// Applies faults that occur before a call is processed. Returns the response if it is not
/// processed.
async fn fail_before(engine: &Engine, fault: Option<&Fault>) -> Option<Response> {
    match fault? {
        Fault::Refuse { status, code } => {
            let mut response = VrmError::from(Code(*code)).into_response();
            *response.status_mut() =
                StatusCode::from_u16(*status).unwrap_or(StatusCode::BAD_REQUEST);
            Some(response)
        }
        Fault::Html { status } => {
            let status = StatusCode::from_u16(*status).unwrap_or(StatusCode::BAD_GATEWAY);
            let page = "<html><head><title>Error</title></head><body><h1>The gateway \
                        failed</h1></body></html>";
            Some((status, [(header::CONTENT_TYPE, "text/html")], page).into_response())
        }
        Fault::Throttle { after } => {
            let body = Json(
                json!({"errorCode": codes::BUSY.to_string(), "errorDes": codes::text(codes::BUSY)}),
            );
            Some(
                (
                    StatusCode::TOO_MANY_REQUESTS,
                    [(header::RETRY_AFTER, after.to_string())],
                    body,
                )
                    .into_response(),
            )
        }
        Fault::DropBefore => {
            let mut response = StatusCode::OK.into_response();
            response.extensions_mut().insert(Dropped);
            Some(response)
        }
        Fault::Delay { ms } => {
            tokio::time::sleep(Duration::from_millis(*ms)).await;
            None
        }
        Fault::ExpireToken => {
            engine.with(|site, _| site.sessions.clear());
            None
        }
        Fault::EmptyList => Some(Json(json!({"total": 0})).into_response()),
        Fault::Ignore => Some(Json(json!({})).into_response()),
        Fault::DropAfter
        | Fault::Garbage
        | Fault::Truncate { .. }
        | Fault::IgnoreFields(_)
        | Fault::Task(_) => None,
    }
}

/// Applies faults that occur after a call was processed.
fn fail_after(fault: Option<&Fault>, mut response: Response) -> Response {
    match fault {
        Some(Fault::DropAfter) => {
            response.extensions_mut().insert(Dropped);
            response
        }
        Some(Fault::Garbage) => {
            *response.body_mut() = Body::from("{\"urn\": \"urn:sites:");
            response.headers_mut().remove(header::CONTENT_LENGTH);
            response
        }
        _ => response,
    }
}

/// Checks API version and token. Returns the name of the user, or an empty one if the call needs no
/// token.
fn authenticate(
    engine: &Engine,
    listener: &str,
    path: &str,
    headers: &HeaderMap,
) -> Result<String> {
    if listener == "host" || path == "/service/versions" {
        return Ok(String::new());
    }
    check_version(headers)?;
    let is_required = engine.with(|site, _| site.policy.requires_content_type);
    check_content_type(headers, is_required)?;
    if path == "/service/session" {
        return Ok(String::new());
    }
    let token = headers
        .get("X-Auth-Token")
        .and_then(|token| token.to_str().ok())
        .unwrap_or_default();
    engine.with(|site, now| {
        let user = site.authenticate(now, token)?;
        let site_id = path
            .strip_prefix("/service/sites/")
            .and_then(|rest| rest.split('/').next());
        match site_id {
            Some(id) if id != site.id => Err(codes::SITE_NOT_FOUND.because(id)),
            _ => Ok(user),
        }
    })
}

fn check_content_type(headers: &HeaderMap, is_required: bool) -> Result<()> {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let has_body = text("Content-Length").is_some_and(|length| length != "0")
        || text("Transfer-Encoding").is_some();
    let is_json = text("Content-Type")
        .is_some_and(|kind| kind.to_ascii_lowercase().starts_with("application/json"));
    if (has_body || is_required) && !is_json {
        return Err(codes::BAD_PARAMETER.because("Content-Type must be application/json"));
    }
    Ok(())
}

fn check_version(headers: &HeaderMap) -> Result<()> {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let accepted = text("Accept").and_then(|accept| {
        accept.split(';').find_map(|part| {
            part.trim()
                .to_ascii_lowercase()
                .strip_prefix("version=")
                .map(str::to_owned)
        })
    });
    let version = accepted
        .or_else(|| text("version").map(str::to_owned))
        .ok_or(codes::VERSION)?;
    let version = version.trim_start_matches(['v', 'V']);
    if VERSIONS.contains(&version) {
        Ok(())
    } else {
        Err(codes::VERSION.because(version))
    }
}
