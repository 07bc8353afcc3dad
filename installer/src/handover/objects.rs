//! Records, finds and removes the objects of a move.

use std::{collections::BTreeSet, fs};

use anyhow::{Context, Result};
use cluster_api::labels::{DELETE_FOR_MOVE, PAUSED};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::{
    Api, ResourceExt,
    api::{DeleteParams, ListParams, Patch, PatchParams},
    core::{ApiResource, DynamicObject, GroupVersion},
};
use kubectl_basalt::access::read;
use local_cluster::process::path_flag;
use serde_json::{Value, json};

use super::decide::{ClusterState, Holding};
use crate::{configuration, folder, kubernetes::Kubernetes, state::Object};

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

/// Returns the objects that clusterctl would move. It pauses the Cluster meanwhile.
pub async fn record(source: &Kubernetes<'_>) -> Result<BTreeSet<Object>> {
    let directory = source.installation.folder.temporary().join("objects");
    folder::remove(&directory)?;
    fs::create_dir(&directory)?;
    run_move(source, path_flag("to-directory", &directory)).await?;
    let mut objects = BTreeSet::new();
    for file in fs::read_dir(&directory)? {
        let DynamicObject {
            types, metadata, ..
        } = serde_json::from_slice(&fs::read(file?.path())?)?;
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
        Some(cluster)
            if cluster.data["spec"]["paused"] == true
                || cluster.annotations().contains_key(PAUSED) =>
        {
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
    Ok(patch(
        &management.api(&read::CLUSTER),
        name,
        json!({"spec": {"paused": null}}),
    )
    .await?)
}

/// Deletes the paused copy of an object as clusterctl does, so that nothing changes at the site.
pub async fn remove_copy(management: &Kubernetes<'_>, object: &Object) -> Result<()> {
    let api = api(management, object)?;
    let removed = async {
        patch(
            &api,
            &object.name,
            json!({"metadata": {"annotations": {DELETE_FOR_MOVE: ""}}}),
        )
        .await?;
        api.delete(&object.name, &DeleteParams::background())
            .await?;
        patch(
            &api,
            &object.name,
            json!({"metadata": {"finalizers": null}}),
        )
        .await
    };
    match removed.await {
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
        result => result
            .with_context(|| format!("cannot remove the copy of {} {}", object.kind, object.name)),
    }
}

async fn patch(api: &Api<DynamicObject>, name: &str, change: Value) -> kube::Result<()> {
    api.patch(name, &PatchParams::default(), &Patch::Merge(change))
        .await
        .map(drop)
}

fn api(management: &Kubernetes<'_>, object: &Object) -> Result<Api<DynamicObject>> {
    let kind = object
        .api_version
        .parse::<GroupVersion>()?
        .with_kind(&object.kind);
    let resource = ApiResource::from_gvk(&kind);
    let client = management.client.clone();
    Ok(match &object.namespace {
        Some(namespace) => Api::namespaced_with(client, namespace, &resource),
        None => Api::all_with(client, &resource),
    })
}
