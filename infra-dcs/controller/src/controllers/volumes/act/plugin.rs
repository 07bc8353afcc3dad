//! Installs the node plugin. It comes with the provider, so the two always fit together.

use k8s_openapi::api::{apps::v1::DaemonSet, storage::v1::CSIDriver};
use kube::{
    Client, ResourceExt,
    api::{ApiResource, Patch, PatchParams},
};
use manager::fault;
use serde_json::{Value, json};

use super::cluster::{api, create};
use crate::controllers::volumes::objects::{Class, DEFAULT_CLASS, DRIVER, Objects};

const NAME: &str = "basalt-dcs-node";
const NAMESPACE: &str = "kube-system";
/// Annotation of the `DaemonSet` with the image that was applied. A policy may rewrite the image.
const INSTALLED: &str = "infrastructure.cluster.x-k8s.io/image";

/// Writes nothing if the cluster has this image. The `StorageClass` is created only with the first
/// one, so that users can replace it.
pub async fn install(client: &Client, objects: &Objects, image: &str) -> kube::Result<()> {
    let sets = api(
        client,
        &ApiResource::erase::<DaemonSet>(&()),
        Some(NAMESPACE),
    );
    let found = sets.get_opt(NAME).await?;
    let installed = found
        .as_ref()
        .and_then(|found| found.annotations().get(INSTALLED));
    if installed.is_some_and(|installed| installed == image) {
        return Ok(());
    }
    let write = async {
        if found.is_none() {
            unless_present(create::<CSIDriver>(client, driver()).await)?;
            unless_present(create::<Class>(client, class(objects)).await)?;
        }
        let options = PatchParams::apply(DRIVER).force();
        sets.patch(NAME, &options, &Patch::Apply(daemon_set(image)))
            .await
            .map(drop)
    };
    fault::around("volumes-install", write).await
}

fn unless_present(created: kube::Result<()>) -> kube::Result<()> {
    match created {
        Err(kube::Error::Api(status)) if status.reason == "AlreadyExists" => Ok(()),
        created => created,
    }
}

fn driver() -> Value {
    json!({
        "metadata": {"name": DRIVER},
        "spec": {"attachRequired": true, "fsGroupPolicy": "File"},
    })
}

fn class(objects: &Objects) -> Value {
    let is_default = !objects.classes.values().any(|class| class.is_default());
    json!({
        "metadata": {"name": "dcs", "annotations": {DEFAULT_CLASS: is_default.to_string()}},
        "provisioner": DRIVER,
        "allowVolumeExpansion": true,
        "reclaimPolicy": "Delete",
        "volumeBindingMode": "WaitForFirstConsumer",
    })
}

/// The plugin joins the mount namespace of the node, so its pod needs no volumes.
fn daemon_set(image: &str) -> Value {
    let labels = json!({"k8s-app": NAME});
    let container = json!({
        "name": "plugin",
        "image": image,
        "args": [format!("--driver={DRIVER}")],
        "env": [{"name": "NODE_NAME", "valueFrom": {"fieldRef": {"fieldPath": "spec.nodeName"}}}],
        "resources": {"requests": {"cpu": "10m", "memory": "32Mi"}},
        "securityContext": {"privileged": true, "runAsUser": 0, "runAsGroup": 0},
    });
    json!({
        "apiVersion": "apps/v1",
        "kind": "DaemonSet",
        "metadata": {"name": NAME, "namespace": NAMESPACE, "annotations": {INSTALLED: image}},
        "spec": {
            "selector": {"matchLabels": labels},
            "template": {
                "metadata": {"labels": labels},
                "spec": {
                    "automountServiceAccountToken": false,
                    "containers": [container],
                    "hostNetwork": true,
                    "hostPID": true,
                    "priorityClassName": "system-node-critical",
                    "tolerations": [{"operator": "Exists"}],
                },
            },
        },
    })
}
