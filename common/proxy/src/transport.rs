//! Sends requests to an API server.

use http::{Request, Response};
use http_body_util::BodyExt;
use hyper_rustls::{FixedServerNameResolver, HttpsConnectorBuilder};
use hyper_timeout::TimeoutConnector;
use hyper_util::client::legacy;
use kube::{
    Config,
    client::{Body, ConfigExt, DynBody},
};
use rustls::{
    ClientConfig,
    pki_types::{InvalidDnsNameError, ServerName},
};
use tower::{BoxError, ServiceBuilder, util::BoxCloneService};

use crate::{InvalidProxy, connector::connector};

/// The service for a [`kube::Client`].
pub type Transport = BoxCloneService<Request<Body>, Response<Box<DynBody>>, BoxError>;

/// A configuration cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The proxy is invalid.
    #[error(transparent)]
    Proxy(#[from] InvalidProxy),
    /// `tls-server-name` of the kubeconfig is invalid.
    #[error("tls-server-name: {0}")]
    ServerName(#[from] InvalidDnsNameError),
    /// The credentials or the headers are invalid.
    #[error(transparent)]
    Kube(#[from] kube::Error),
}

/// Builds a service as kube does, but with keepalive and proxies, and without retries, tracing and
/// compression. kube cannot read the compressed streamed lists of Kubernetes 1.37.
pub fn build(
    config: &Config,
    tls: ClientConfig,
    http: &legacy::Builder,
) -> Result<Transport, Error> {
    let tcp = connector(config, &tls)?;
    let mut https = HttpsConnectorBuilder::new()
        .with_tls_config(tls)
        .https_or_http();
    if let Some(name) = &config.tls_server_name {
        https = https.with_server_name_resolver(FixedServerNameResolver::new(
            ServerName::try_from(name.clone())?,
        ));
    }
    let mut connector = TimeoutConnector::new(https.enable_http1().wrap_connector(tcp));
    connector.set_connect_timeout(config.connect_timeout);
    connector.set_read_timeout(config.read_timeout);
    connector.set_write_timeout(config.write_timeout);
    connector.set_reset_reader_on_write(config.reset_reader_on_write);
    let client: legacy::Client<_, Body> = http.build(connector);
    let service = ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .option_layer(config.auth_layer()?)
        .layer(config.extra_headers_layer()?)
        .map_err(BoxError::from)
        .map_response(|response: Response<_>| {
            response.map(|body| Box::new(BodyExt::map_err(body, BoxError::from)) as Box<DynBody>)
        })
        .service(client);
    Ok(Transport::new(service))
}
