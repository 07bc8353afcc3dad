//! Changes of clusters, as users make them.

use std::time::Duration;

use anyhow::{Context, Result};
use backon::{ConstantBuilder, Retryable};
use environment::{
    cluster::{Role, Shape},
    kinds::{self, CONTROL_PLANE, Kind, MACHINE_DEPLOYMENT},
    wait,
};
use k8s_openapi::{
    ByteString,
    api::core::v1::{Namespace, Secret},
};
use kube::{
    Api, Client,
    api::{ApiResource, DeleteParams, DynamicObject, ListParams, Patch, PatchParams, PostParams},
    core::GroupVersionKind,
};
use serde_json::{Value, json};

use super::plan::Plan;

/// Kinds that Cluster API does not own.
const UNOWNED: &[Kind] = &[kinds::POOL, kinds::TEMPLATE, kinds::KUBEADM_CONFIG_TEMPLATE];

/// Retries when the API server is busy.
const RETRIES: usize = 10;
const RETRY_DELAY: Duration = Duration::from_secs(1);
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

/// Creates all objects of a cluster.
pub async fn create(client: Client, shape: Shape) -> Result<()> {
    for object in Plan::objects(&shape)? {
        let kind = object["kind"].as_str().unwrap_or_default().to_owned();
        create_one(&client, &shape.namespace, object)
            .await
            .with_context(|| format!("{kind} of {}", shape.name))?;
    }
    Ok(())
}

async fn create_one(client: &Client, namespace: &str, object: Value) -> Result<()> {
    let object: DynamicObject = serde_json::from_value(object)?;
    let types = object.types.clone().context("an object without kind")?;
    let resource = ApiResource::from_gvk(&GroupVersionKind::try_from(&types)?);
    let api: Api<DynamicObject> = Api::namespaced_with(client.clone(), namespace, &resource);
    let parameters = PostParams::default();
    match (|| api.create(&parameters, &object))
        .retry(backoff())
        .when(is_busy)
        .await
    {
        // An earlier attempt has succeeded, but its response was lost.
        Err(kube::Error::Api(status)) if status.code == 409 => Ok(()),
        answer => Ok(answer.map(drop)?),
    }
}

/// Changes the number of workers.
pub async fn scale(client: Client, shape: Shape, workers: u32) -> Result<()> {
    let deployment = shape.group_name(Role::Worker);
    change(
        &client,
        &shape,
        MACHINE_DEPLOYMENT,
        &deployment,
        json!({"spec": {"replicas": workers}}),
    )
    .await
}

/// Upgrades the machines of a role with a new machine template.
pub async fn upgrade(client: Client, shape: Shape, role: Role, version: String) -> Result<()> {
    upgrade_with(client, shape, role, version, None).await
}

/// [`upgrade`] with a change of the control plane's `kubeadmConfigSpec` in the same step.
pub async fn upgrade_with(
    client: Client,
    shape: Shape,
    role: Role,
    version: String,
    config: Option<Value>,
) -> Result<()> {
    let template = Plan::template_of(&shape, role, &version)?;
    let reference = json!({"name": template["metadata"]["name"]});
    create_one(&client, &shape.namespace, template)
        .await
        .context("the template of the new version")?;
    let (kind, name, spec) = match role {
        Role::ControlPlane => {
            let machine = json!({"spec": {"infrastructureRef": reference}});
            let config = config.unwrap_or_else(|| json!({}));
            let spec = json!({
                "version": version,
                "machineTemplate": machine,
                "kubeadmConfigSpec": config,
            });
            (CONTROL_PLANE, shape.group_name(Role::ControlPlane), spec)
        }
        Role::Worker => {
            let machine = json!({"version": version, "infrastructureRef": reference});
            (
                MACHINE_DEPLOYMENT,
                shape.group_name(Role::Worker),
                json!({"template": {"spec": machine}}),
            )
        }
    };
    change(&client, &shape, kind, &name, json!({"spec": spec})).await
}

/// Requests the replacement of a machine, which needs a `MachineHealthCheck`.
pub async fn remediate(client: Client, shape: Shape, machine: String) -> Result<()> {
    let cluster = &shape.name;
    let labels = json!({"cluster.x-k8s.io/cluster-name": shape.name});
    let unknown = json!({"type": "Ready", "status": "Unknown", "timeoutSeconds": 300});
    let check = json!({
        "apiVersion": "cluster.x-k8s.io/v1beta2", "kind": "MachineHealthCheck",
        "metadata": {"name": cluster},
        "spec": {
            "clusterName": cluster, "selector": {"matchLabels": labels},
            "checks": {"unhealthyNodeConditions": [unknown]},
        },
    });
    create_one(&client, &shape.namespace, check)
        .await
        .context("the health check")?;
    let annotation =
        json!({"metadata": {"annotations": {"cluster.x-k8s.io/remediate-machine": ""}}});
    change(&client, &shape, kinds::MACHINE, &machine, annotation).await
}

async fn change(
    client: &Client,
    shape: &Shape,
    kind: Kind,
    name: &str,
    patch: Value,
) -> Result<()> {
    let api = kinds::api(client, &shape.namespace, kind);
    let parameters = PatchParams::default();
    let patch = Patch::Merge(patch);
    let result = (|| api.patch(name, &parameters, &patch))
        .retry(backoff())
        .when(is_busy)
        .await;
    result
        .map(drop)
        .with_context(|| format!("{} {name}", kind.name))
}

/// Deletes a cluster.
pub async fn delete(client: Client, shape: Shape) -> Result<()> {
    let api = kinds::api(&client, &shape.namespace, kinds::CLUSTER);
    let parameters = DeleteParams::default();
    let result = (|| api.delete(&shape.name, &parameters))
        .retry(backoff())
        .when(is_busy)
        .await;
    result
        .map(drop)
        .with_context(|| format!("Cluster {}", shape.name))
}

/// Deletes the objects that Cluster API does not own, and waits until they no longer exist.
pub async fn clean_up(client: &Client, namespace: &str, timeout: Duration) -> Result<()> {
    let parameters = DeleteParams::default();
    let all = ListParams::default();
    for resource in UNOWNED {
        let api = kinds::api(client, namespace, *resource);
        (|| api.delete_collection(&parameters, &all))
            .retry(backoff())
            .when(is_busy)
            .await?;
        wait::until(timeout, async || {
            let remaining = api.list_metadata(&all).await?.items.len();
            Ok(wait::met(remaining == 0, || {
                format!("{remaining} objects of kind {} remain", resource.name)
            }))
        })
        .await?;
    }
    Ok(())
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
    Ok((|| api.create(&parameters, &secret))
        .retry(backoff())
        .when(is_busy)
        .await
        .map(drop)?)
}

fn backoff() -> ConstantBuilder {
    ConstantBuilder::default()
        .with_delay(RETRY_DELAY)
        .with_max_times(RETRIES)
}

/// Whether the API server or a webhook was busy or did not respond.
fn is_busy(error: &kube::Error) -> bool {
    !matches!(error, kube::Error::Api(status) if status.code < 429)
}

fn named(name: &str) -> kube::api::ObjectMeta {
    kube::api::ObjectMeta {
        name: Some(name.to_owned()),
        ..Default::default()
    }
}
