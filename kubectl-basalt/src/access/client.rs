//! Creates clients of API servers.

use anyhow::Result;
use hyper_util::{client::legacy, rt::TokioExecutor};
use kube::{
    Client, Config,
    client::{ConfigExt, retry::RetryPolicy},
};
use tower::ServiceBuilder;
use tower_http::decompression::DecompressionLayer;

/// Returns a client that accepts compressed responses, and retries if the server is overloaded.
pub fn new(config: &Config) -> Result<Client> {
    let http = legacy::Client::builder(TokioExecutor::new());
    let transport = proxy::transport::build(config, config.rustls_client_config()?, &http)?;
    let service = ServiceBuilder::new()
        .layer(DecompressionLayer::new().gzip(!config.disable_compression))
        .retry(RetryPolicy::server_retry())
        .service(transport);
    Ok(Client::new(service, &config.default_namespace))
}
