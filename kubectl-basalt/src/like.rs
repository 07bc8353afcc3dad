//! Reads the cluster that `--like` names, and runs `kubectl basalt namespace`.

use anyhow::{Context, Result, ensure};
use cluster_api::labels::MOVE;
use k8s_openapi::api::core::v1::Secret;
use kube::{
    Api, ResourceExt,
    api::{ApiResource, DynamicObject, Patch, PatchParams},
    core::{GroupVersionKind, TypeMeta},
};
use kubectl_basalt::{
    access::read::{self, Target},
    class, manifest,
    new::Model,
    object::Objects,
};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::own_cluster;

/// Returns the named cluster, or else the one in the namespace that manages itself.
pub async fn model(target: &Target, like: Option<&str>) -> Result<Option<Model>> {
    const KINDS: [read::Kind; 4] = [read::CLUSTER, read::DCS_CLUSTER, read::POOL, read::BACKUP];
    let name = like.unwrap_or_default();
    let (namespace, name) = name.split_once('/').unwrap_or((&target.namespace, name));
    // Clusters of other namespaces have router IDs too, but a team cannot list them.
    let mut listed = read::optional(&target.client, None, &KINDS).await;
    if !listed.errors.is_empty() {
        listed = read::optional(&target.client, Some(namespace), &KINDS).await;
    }
    let objects = Objects::new(listed.objects);
    let mut candidates = objects.of_kind("Cluster").filter(|cluster| {
        class::name_of(cluster) == class::NAME && cluster.namespace().as_deref() == Some(namespace)
    });
    if like.is_some() {
        let cluster = candidates
            .find(|cluster| cluster.name_any() == name)
            .with_context(|| {
                format!(
                    "--like: cannot read a Cluster {namespace}/{name} of the class {}",
                    class::NAME
                )
            })?;
        return Ok(Some(Model::new(cluster, &objects)));
    }
    for cluster in candidates {
        let machines = own_cluster::machines(target, &cluster.name_any())
            .await
            .unwrap_or_default();
        if own_cluster::has_any(target, &machines).await? {
            return Ok(Some(Model::new(cluster, &objects)));
        }
    }
    Ok(None)
}

/// Gives a namespace the class, and the Secrets of a cluster.
pub async fn prepare_namespace(target: &Target, namespace: &str, like: Option<&str>) -> Result<u8> {
    let model = model(target, like).await?.with_context(|| {
        format!(
            "no cluster in namespace {} manages itself; name one with --like",
            target.namespace
        )
    })?;
    let source = model.cluster.namespace().unwrap_or_default();
    ensure!(
        source != namespace,
        "{namespace} is the namespace of that cluster; name another one"
    );
    let mut objects = manifest::documents(class::MANIFEST)?;
    let secrets = Api::<Secret>::namespaced(target.client.clone(), &source);
    for name in model.secrets() {
        let secret = secrets
            .get(name)
            .await
            .with_context(|| format!("cannot read Secret {source}/{name}"))?;
        let metadata = json!({"name": name, "labels": {MOVE: ""}});
        objects.push(json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": secret.data}));
    }
    let created = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}});
    apply(target, None, &created).await?;
    for object in &objects {
        apply(target, Some(namespace), object).await?;
    }
    println!(
        "Namespace {namespace} has the class, and the Secrets {}.",
        model.secrets().join(", ")
    );
    println!(
        "  kubectl basalt new NAME --namespace {namespace} --like {source}/{}",
        model.cluster.name_any()
    );
    Ok(0)
}

/// Without force, a login or a key that someone else has written is not replaced.
async fn apply(target: &Target, namespace: Option<&str>, object: &Value) -> Result<()> {
    let resource =
        ApiResource::from_gvk(&GroupVersionKind::try_from(TypeMeta::deserialize(object)?)?);
    let client = target.client.clone();
    let api: Api<DynamicObject> = match namespace {
        Some(namespace) => Api::namespaced_with(client, namespace, &resource),
        None => Api::all_with(client, &resource),
    };
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    api.patch(
        name,
        &PatchParams::apply("kubectl-basalt"),
        &Patch::Apply(object),
    )
    .await
    .with_context(|| format!("cannot apply {} {name}", resource.kind))?;
    Ok(())
}
