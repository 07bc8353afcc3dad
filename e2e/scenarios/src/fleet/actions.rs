//! Changes of clusters, as users make them.

use std::time::Duration;

use anyhow::{Context, Result};
use environment::{
    Environment,
    cluster::{Role, Shape},
    edit, example, kinds, process, steps, wait,
};
use k8s_openapi::{
    ByteString,
    api::core::v1::{Namespace, Secret},
};
use kube::{
    Api, Client,
    api::{DeleteParams, ListParams, Patch, PostParams},
};
use serde_json::{Value, json};

use super::plan::Plan;
use crate::requests;

/// Size of an unrelated Secret.
const SECRET_SIZE: usize = 2048;

/// Creates a namespace.
pub async fn create_namespace(client: &Client, name: &str) -> Result<()> {
    let object = Namespace {
        metadata: named(name),
        ..Namespace::default()
    };
    Api::<Namespace>::all(client.clone())
        .create(&PostParams::default(), &object)
        .await?;
    Ok(())
}

/// Creates the namespace of a cluster with the credentials and the class, which all others share.
pub async fn prepare(environment: &Environment, shape: &Shape) -> Result<()> {
    steps::apply_as_user(environment, &example::prerequisites(shape)?).await?;
    let mut kubectl = environment.management.kubectl();
    kubectl
        .args([
            "wait",
            "clusterclass",
            "--all",
            "--namespace",
            &shape.namespace,
        ])
        .args(["--for=condition=VariablesReady", "--timeout=2m"]);
    process::output(&mut kubectl, None).await.map(drop)
}

/// Creates the objects of a cluster's file.
pub async fn create(client: Client, shape: Shape) -> Result<()> {
    for object in Plan::objects(&shape)? {
        requests::create(&client, &shape.namespace, object).await?;
    }
    Ok(())
}

/// Changes the number of workers.
pub async fn scale(client: Client, shape: Shape, workers: u32) -> Result<()> {
    let patch = edit::replicas_patch(Role::Worker, workers);
    patch_cluster(&client, &shape, Patch::Json(serde_json::from_value(patch)?)).await
}

/// Sets the version of Kubernetes. Core then upgrades the control plane, and after it the workers.
pub async fn upgrade(client: Client, shape: Shape, version: String) -> Result<()> {
    let patch = Patch::Merge(json!({"spec": {"topology": {"version": version}}}));
    patch_cluster(&client, &shape, patch).await
}

async fn patch_cluster(client: &Client, shape: &Shape, patch: Patch<Value>) -> Result<()> {
    requests::patch(
        client,
        &shape.namespace,
        kinds::CLUSTER,
        &shape.name,
        &patch,
    )
    .await
}

/// Asks the health check of the class to replace a machine.
pub async fn remediate(client: Client, shape: Shape, machine: String) -> Result<()> {
    let annotations = json!({"cluster.x-k8s.io/remediate-machine": ""});
    let patch = Patch::Merge(json!({"metadata": {"annotations": annotations}}));
    requests::patch(&client, &shape.namespace, kinds::MACHINE, &machine, &patch).await
}

/// Deletes a cluster.
pub async fn delete(client: Client, shape: Shape) -> Result<()> {
    let api = kinds::api(&client, &shape.namespace, kinds::CLUSTER);
    let parameters = DeleteParams::default();
    requests::retry(|| api.delete(&shape.name, &parameters))
        .await
        .map(drop)
        .with_context(|| format!("Cluster {}", shape.name))
}

/// Deletes the pools, which outlast their clusters, and waits until they no longer exist.
pub async fn clean_up(client: &Client, namespace: &str, timeout: Duration) -> Result<()> {
    let parameters = DeleteParams::default();
    let all = ListParams::default();
    let api = kinds::api(client, namespace, kinds::POOL);
    requests::retry(|| api.delete_collection(&parameters, &all)).await?;
    wait::until(timeout, async || {
        let remaining = api.list_metadata(&all).await?.items.len();
        Ok(wait::met(remaining == 0, || {
            format!("{remaining} pools remain")
        }))
    })
    .await
}

/// Creates a Secret that no provider needs.
pub async fn create_secret(client: Client, namespace: String, number: u32) -> Result<()> {
    let value = ByteString(vec![b'x'; SECRET_SIZE]);
    let secret = Secret {
        metadata: named(&format!("unrelated-{number:06}")),
        data: Some([("value".to_owned(), value)].into()),
        ..Secret::default()
    };
    let api: Api<Secret> = Api::namespaced(client, &namespace);
    let parameters = PostParams::default();
    requests::retry(|| api.create(&parameters, &secret)).await?;
    Ok(())
}

fn named(name: &str) -> kube::api::ObjectMeta {
    kube::api::ObjectMeta {
        name: Some(name.to_owned()),
        ..Default::default()
    }
}
