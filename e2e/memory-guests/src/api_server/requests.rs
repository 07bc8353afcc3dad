//! Requests to an API server.

use std::sync::Arc;

use http::{Method, Request, StatusCode, Uri};
use http_body_util::Limited;
use hyper::body::Incoming;
use kube_model::{
    ApiError, Server,
    transport::{HttpServer, refuse},
};
use serde_json::Value;
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

use super::{
    Config, PodPorts, access, port_forward,
    wire::{Answer, parameters, plain},
};
use crate::{
    api::{Api, PODS},
    clock::MachineClock,
    etcd::LocalMember,
    leaving::Leaving,
    pki::Certificate,
};

/// Largest body of a request, as with the real API server.
const BODY_LIMIT: usize = 3 << 20;

/// See the [module](self).
pub struct Requests {
    server: Arc<Server>,
    http: HttpServer,
    clock: MachineClock,
    etcd: Arc<LocalMember>,
    ports: Arc<dyn PodPorts>,
    leaving: Leaving,
    /// Cancelled when the API server ends.
    end: CancellationToken,
}

impl Requests {
    pub fn new(
        Config {
            server,
            version,
            clock,
            etcd,
            ports,
            leaving,
            ..
        }: Config<'_>,
        end: CancellationToken,
    ) -> Self {
        Self {
            http: HttpServer::new(Arc::clone(&server), &version),
            server,
            clock,
            etcd,
            ports,
            leaving,
            end,
        }
    }

    /// Answers a request of a client, which may have a certificate of the cluster's authority.
    pub async fn answer(
        &self,
        certificate: Option<&Certificate>,
        request: Request<Incoming>,
    ) -> Answer {
        let method = request.method();
        let path = request.uri().path();
        let now = self.clock.now();
        if let Err(error) = access::check(
            &self.server,
            certificate,
            request.headers(),
            (method, path),
            now,
        ) {
            return refuse(&error);
        }
        if path == "/readyz" && self.leaving.is_active() {
            return plain(StatusCode::INTERNAL_SERVER_ERROR, "[-]shutdown failed");
        }
        if ["/healthz", "/livez", "/readyz"].contains(&path) {
            let (status, text) = if self.etcd.is_healthy() {
                (StatusCode::OK, "ok")
            } else {
                (StatusCode::INTERNAL_SERVER_ERROR, "[-]etcd failed")
            };
            return plain(status, text);
        }
        // Core Cluster API reads it to check its connection.
        if path == "/" {
            return plain(StatusCode::OK, "{}");
        }
        if path.split('/').count() > 3
            && !is_cached(request.uri())
            && let Err(error) = self
                .etcd
                .access(!matches!(*method, Method::GET | Method::HEAD))
                .await
        {
            return refuse(&ApiError::plain(&error.to_string()));
        }
        let parts: Vec<&str> = path.split('/').skip(1).collect();
        if let [
            "api",
            "v1",
            "namespaces",
            namespace,
            "pods",
            name,
            subresource @ ("log" | "portforward"),
        ] = parts[..]
        {
            let api = Api {
                server: &self.server,
                manager: "",
            };
            let Some(pod) = api.get(PODS, namespace, name) else {
                return plain(StatusCode::NOT_FOUND, "the pod does not exist");
            };
            return match subresource {
                "log" => plain(StatusCode::OK, &log(&pod)),
                _ => port_forward::answer(Arc::clone(&self.ports), &self.end, &pod, request),
            };
        }
        let answer = self
            .http
            .clone()
            .oneshot(request.map(|body| Limited::new(body, BODY_LIMIT)))
            .await;
        answer.unwrap_or_else(|error| plain(StatusCode::BAD_REQUEST, &error.to_string()))
    }
}

/// Whether the API server answers from its cache, without etcd.
fn is_cached(uri: &Uri) -> bool {
    let version = parameters(uri, "resourceVersion")
        .next()
        .unwrap_or_default();
    version == "0"
        || !version.is_empty()
            && parameters(uri, "watch").any(|value| value == "true" || value == "1")
}

/// Output of a pod. Containers execute nothing; only a component that does not start reports its
/// error.
fn log(pod: &Value) -> String {
    let waiting = &pod["status"]["containerStatuses"][0]["state"]["waiting"];
    waiting["message"]
        .as_str()
        .map(|message| format!("{message}\n"))
        .unwrap_or_default()
}
