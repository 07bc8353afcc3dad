//! Reads the Secrets of clusters for `doctor --secrets`, each by its name.

use anyhow::{Context, Result};
use futures::{StreamExt, TryStreamExt, stream};
use k8s_openapi::api::core::v1::Secret;
use kube::{Api, Client};

use super::read::PARALLEL;
use crate::{
    doctor::secrets::{Part, Stored, to_read},
    object::Objects,
};

/// Returns those that exist.
pub async fn read(client: &Client, objects: &Objects) -> Result<Stored> {
    let reads = stream::iter(to_read(objects)).map(async |(secret, part)| {
        let api = Api::<Secret>::namespaced(client.clone(), &secret.namespace);
        let found = match part {
            Part::Values => api.get_opt(&secret.name).await,
            Part::Metadata => api.get_metadata_opt(&secret.name).await.map(|found| {
                found.map(|found| Secret {
                    metadata: found.metadata,
                    ..Secret::default()
                })
            }),
        };
        let found =
            found.with_context(|| format!("Secret {}/{}", secret.namespace, secret.name))?;
        anyhow::Ok(found.map(|found| (secret, found)))
    });
    let found: Vec<_> = reads.buffered(PARALLEL).try_collect().await?;
    Ok(Stored(found.into_iter().flatten().collect()))
}
