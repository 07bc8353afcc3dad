//! Requests to the management cluster that are repeated while its API server or a webhook is busy.

use std::time::Duration;

use anyhow::{Context, Result};
use backon::{ConstantBuilder, Retryable};
use environment::kinds::{self, Kind};
use kube::{
    Api, Client, ResourceExt,
    api::{ApiResource, DynamicObject, Patch, PatchParams, PostParams},
    core::GroupVersionKind,
};
use serde_json::Value;

const RETRIES: usize = 10;
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Sends a request until it gets an answer that is final.
pub async fn retry<T, F>(send: impl FnMut() -> F) -> kube::Result<T>
where
    F: Future<Output = kube::Result<T>>,
{
    let backoff = ConstantBuilder::default()
        .with_delay(RETRY_DELAY)
        .with_max_times(RETRIES);
    let is_busy =
        |error: &kube::Error| !matches!(error, kube::Error::Api(status) if status.code < 429);
    send.retry(backoff).when(is_busy).await
}

/// Creates an object.
pub async fn create(client: &Client, namespace: &str, object: Value) -> Result<()> {
    let object: DynamicObject = serde_json::from_value(object)?;
    let types = object.types.clone().context("an object without kind")?;
    let resource = ApiResource::from_gvk(&GroupVersionKind::try_from(&types)?);
    let api: Api<DynamicObject> = Api::namespaced_with(client.clone(), namespace, &resource);
    let parameters = PostParams::default();
    match retry(|| api.create(&parameters, &object)).await {
        // An earlier attempt has succeeded, but its response was lost.
        Err(kube::Error::Api(status)) if status.code == 409 => Ok(()),
        answer => answer
            .map(drop)
            .with_context(|| format!("{} {}", types.kind, object.name_any())),
    }
}

/// Changes an object.
pub async fn patch(
    client: &Client,
    namespace: &str,
    kind: Kind,
    name: &str,
    patch: &Patch<Value>,
) -> Result<()> {
    let api = kinds::api(client, namespace, kind);
    let parameters = PatchParams::default();
    retry(|| api.patch(name, &parameters, patch))
        .await
        .map(drop)
        .with_context(|| format!("{} {name}", kind.name))
}
