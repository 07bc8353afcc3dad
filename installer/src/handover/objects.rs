//! Records, finds and removes the objects of a move.

use std::{collections::BTreeSet, fs};

use anyhow::{Context, Result};
use backup::transfer::{self, patch};
use cluster_api::labels::PAUSED;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::{Api, ResourceExt, api::ListParams, core::DynamicObject};
use kubectl_basalt::access::read;
use local_cluster::process::path_flag;
use serde_json::json;

use super::{
    completeness::ensure_complete,
    decide::{ClusterState, Holding},
};
use crate::{
    configuration, folder,
    kubernetes::{Kubernetes, is_paused},
    state::Object,
};

/// Runs `clusterctl move` for the namespace of the Cluster.
pub async fn run_move(source: &Kubernetes<'_>, destination: String) -> Result<()> {
    let namespace = format!("--namespace={}", source.installation.cluster.namespace);
    source
        .clusterctl(
            "move",
            &configuration::of_temporary(source.installation),
            [namespace, destination],
        )
        .await
}

/// Returns the objects that clusterctl would move. It pauses the Cluster meanwhile. Fails if the
/// move would lose a part of the Cluster.
pub async fn record(source: &Kubernetes<'_>) -> Result<BTreeSet<Object>> {
    let directory = source.installation.folder.temporary().join("objects");
    folder::remove(&directory)?;
    fs::create_dir(&directory)?;
    let of_cluster = source.objects().await?;
    run_move(source, path_flag("to-directory", &directory)).await?;
    let saved = transfer::read(&directory)?;
    ensure_complete(&of_cluster, &saved)?;
    let mut objects = BTreeSet::new();
    for object in saved {
        let DynamicObject {
            types, metadata, ..
        } = serde_json::from_value(object)?;
        let types = types.context("clusterctl has saved an object without a kind")?;
        objects.insert(Object {
            api_version: types.api_version,
            kind: types.kind,
            namespace: metadata.namespace,
            name: metadata.name.unwrap_or_default(),
        });
    }
    Ok(objects)
}

pub async fn cluster_state(management: &Kubernetes<'_>) -> Result<ClusterState> {
    Ok(match management.cluster().await? {
        None => ClusterState::Missing,
        Some(cluster) if is_paused(&cluster) || cluster.annotations().contains_key(PAUSED) => {
            ClusterState::Paused
        }
        Some(_) => ClusterState::Active,
    })
}

/// Finds the recorded objects, and the dependents that they have got since the record.
pub async fn holding(management: &Kubernetes<'_>, recorded: &BTreeSet<Object>) -> Result<Holding> {
    let is_recorded = |owner: &OwnerReference| {
        recorded
            .iter()
            .any(|object| object.kind == owner.kind && object.name == owner.name)
    };
    let kinds: BTreeSet<_> = recorded
        .iter()
        .map(|object| Object {
            name: String::new(),
            ..object.clone()
        })
        .collect();
    let mut objects = BTreeSet::new();
    for kind in kinds {
        for found in api(management, &kind)?
            .list_metadata(&ListParams::default())
            .await?
        {
            let object = Object {
                name: found.name_any(),
                ..kind.clone()
            };
            if recorded.contains(&object) || found.owner_references().iter().any(is_recorded) {
                objects.insert(object);
            }
        }
    }
    Ok(Holding {
        cluster: cluster_state(management).await?,
        objects,
    })
}

/// Ends the pauses of a move.
pub async fn resume(management: &Kubernetes<'_>) -> Result<()> {
    let classes = management.api(&read::CLASS);
    for class in classes.list_metadata(&ListParams::default()).await? {
        patch(
            &classes,
            &class.name_any(),
            json!({"metadata": {"annotations": {PAUSED: null}}}),
        )
        .await?;
    }
    let name = &management.installation.cluster.name;
    Ok(transfer::resume(&management.api(&read::CLUSTER), name).await?)
}

/// Deletes the paused copy of an object as clusterctl does, so that nothing changes at the site.
pub async fn remove_copy(management: &Kubernetes<'_>, object: &Object) -> Result<()> {
    transfer::remove_copy(&api(management, object)?, &object.name)
        .await
        .with_context(|| format!("cannot remove the copy of {} {}", object.kind, object.name))
}

fn api(management: &Kubernetes<'_>, object: &Object) -> Result<Api<DynamicObject>> {
    let head = json!({
        "apiVersion": object.api_version,
        "kind": object.kind,
        "metadata": {"namespace": object.namespace},
    });
    transfer::api(&management.client, &head)
}
