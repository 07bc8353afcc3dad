//! Brings stored objects into a management cluster.
//!
//! Unlike `clusterctl move --from-directory`, this keeps the manager of each field. Core removes
//! only fields that it manages, so otherwise a setting would outlast its removal from a Cluster.

mod directory;
mod order;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use base64::{Engine, engine::general_purpose::STANDARD};
use cluster_api::labels::{DELETE_FOR_MOVE, PAUSED};
use kube::{
    Api, Client,
    api::{ApiResource, DeleteParams, DynamicObject, Patch, PatchParams, PostParams},
    core::GroupVersion,
};
use serde_json::{Value, json};

pub use self::{directory::read, order::owners};
use crate::{
    objects::{Objects, Reference, collect_cluster, text},
    store::key::EXPORTED,
};

/// Annotation of a Cluster that a restore of its management cluster has paused, and not a person.
pub const PAUSED_BY_RESTORE: &str = "operations.cluster.x-k8s.io/paused-by-restore";
/// Its value if the objects are those of a snapshot, and so may be outdated.
pub const FROM_SNAPSHOT: &str = "from-snapshot";
/// A policy of the DCS provider refuses to delete what has this label, unless it is `false`.
pub const PROTECTED: &str = "infrastructure.cluster.x-k8s.io/protected";

/// Returns the Secret with the backup key for each `EtcdBackup`. No backup contains it.
pub fn key_secrets(objects: &[Value], key_file: &[u8]) -> Vec<Value> {
    let secret = |backup: &Value| {
        let namespace = text(backup, "/metadata/namespace");
        let name = text(backup, "/spec/keySecretName");
        let uid = format!("key-{namespace}-{name}");
        json!({
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": {"namespace": namespace, "name": name, "uid": uid},
            "data": {EXPORTED: STANDARD.encode(key_file)},
        })
    };
    Objects(objects).of_kind("EtcdBackup").map(secret).collect()
}

/// Creates the objects that do not exist, with their namespaces. New Clusters are paused. Of
/// several copies of an object, the last one counts.
pub async fn create(client: &Client, objects: &[Value]) -> Result<()> {
    for namespace in namespaces(objects) {
        create_one(client, namespace).await?;
    }
    let mut uids = BTreeMap::new();
    for object in order::owners_first(order::named(objects)) {
        let created = create_one(client, for_creation(object, &uids)).await;
        let uid = created.with_context(|| format!("cannot create {}", shown(object)))?;
        uids.insert(Reference::to(object), uid);
    }
    Ok(())
}

/// Returns the namespaces of the objects. That of a protected Cluster is protected too, because its
/// deletion would delete the Machines.
fn namespaces(objects: &[Value]) -> Vec<Value> {
    let names: BTreeSet<_> = objects
        .iter()
        .filter_map(|object| object["metadata"]["namespace"].as_str())
        .collect();
    let protected: BTreeSet<_> = Objects(objects)
        .of_kind("Cluster")
        .filter(|cluster| {
            let label = cluster["metadata"]["labels"][PROTECTED].as_str();
            label.is_some_and(|value| value != "false")
        })
        .map(|cluster| text(cluster, "/metadata/namespace"))
        .collect();
    let namespace = |name| {
        let mut metadata = json!({"name": name});
        if protected.contains(name) {
            metadata["labels"] = json!({PROTECTED: "true"});
        }
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata})
    };
    names.into_iter().map(namespace).collect()
}

/// Like [`create`], after removing the paused copies of these clusters. It removes nothing if a
/// Cluster would be refused, and is safe to repeat until a Cluster is resumed.
pub async fn replace(client: &Client, objects: &[Value]) -> Result<()> {
    let mut existing = Vec::new();
    for cluster in Objects(objects).of_kind("Cluster").map(Reference::to) {
        existing.extend(collect_cluster(client, &cluster.namespace, &cluster.name).await?);
    }
    for cluster in Objects(&existing).of_kind("Cluster") {
        ensure!(
            cluster["spec"]["paused"] == true,
            "{} is not paused, so its objects are not replaced",
            shown(cluster)
        );
    }
    for cluster in order::named(Objects(objects).of_kind("Cluster")).into_values() {
        let is_its_copy = |copy: &Value| Reference::to(copy) == Reference::to(cluster);
        if existing.iter().any(is_its_copy) {
            let accepted = ensure_accepted(client, cluster).await;
            accepted.with_context(|| format!("{} would be refused", shown(cluster)))?;
        }
    }
    for object in order::replaced(&existing, objects) {
        let removed = remove_copy(&api(client, object)?, text(object, "/metadata/name")).await;
        removed.with_context(|| format!("cannot remove the copy of {}", shown(object)))?;
    }
    create(client, objects).await
}

/// Asks the webhooks about an object that exists. The API server notices the conflict last.
async fn ensure_accepted(client: &Client, object: &Value) -> Result<()> {
    let mut new = for_creation(object, &BTreeMap::new());
    new["metadata"]["managedFields"] = Value::Null;
    let dry_run = PostParams {
        dry_run: true,
        ..PostParams::default()
    };
    let api = api(client, object)?;
    match api.create(&dry_run, &serde_json::from_value(new)?).await {
        Err(kube::Error::Api(status)) if status.code == 409 => Ok(()),
        created => Ok(created.map(drop)?),
    }
}

/// Deletes the paused copy of an object as clusterctl does, so that nothing changes at the site.
pub async fn remove_copy(api: &Api<DynamicObject>, name: &str) -> kube::Result<()> {
    let removed = async {
        patch(
            api,
            name,
            json!({"metadata": {"annotations": {DELETE_FOR_MOVE: ""}}}),
        )
        .await?;
        api.delete(name, &DeleteParams::background()).await?;
        patch(api, name, json!({"metadata": {"finalizers": null}})).await
    };
    match removed.await {
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
        result => result,
    }
}

/// Ends the pause of a Cluster.
pub async fn resume(api: &Api<DynamicObject>, name: &str) -> kube::Result<()> {
    let metadata = json!({"annotations": {PAUSED_BY_RESTORE: null}});
    patch(
        api,
        name,
        json!({"metadata": metadata, "spec": {"paused": null}}),
    )
    .await
}

/// Sends a merge patch.
pub async fn patch(api: &Api<DynamicObject>, name: &str, change: Value) -> kube::Result<()> {
    api.patch(name, &PatchParams::default(), &Patch::Merge(change))
        .await
        .map(drop)
}

/// Returns the API for the kind and the namespace of an object.
pub fn api(client: &Client, object: &Value) -> Result<Api<DynamicObject>> {
    let version: GroupVersion = text(object, "/apiVersion").parse()?;
    let resource = ApiResource::from_gvk(&version.with_kind(text(object, "/kind")));
    Ok(match object["metadata"]["namespace"].as_str() {
        Some(namespace) => Api::namespaced_with(client.clone(), namespace, &resource),
        None => Api::all_with(client.clone(), &resource),
    })
}

/// Names an object in a message.
pub fn shown(object: &Value) -> String {
    let Reference {
        kind,
        namespace,
        name,
        ..
    } = Reference::to(object);
    format!("{kind} {namespace}/{name}")
}

fn for_creation(object: &Value, uids: &BTreeMap<Reference, String>) -> Value {
    let owners = owners(object).filter_map(|owner| {
        let mut renewed = owner.clone();
        renewed["uid"] = json!(order::owner_in(uids, object, owner)?);
        Some(renewed)
    });
    let mut new = object.clone();
    new["metadata"]["ownerReferences"] = owners.collect();
    for field in ["uid", "resourceVersion"] {
        new["metadata"][field] = Value::Null;
    }
    if object["kind"] == "Cluster" {
        new["spec"]["paused"] = json!(true);
    }
    // clusterctl pauses classes while it saves them.
    if object["kind"] == "ClusterClass"
        && let Some(annotations) = new["metadata"]["annotations"].as_object_mut()
    {
        annotations.remove(PAUSED);
    }
    new
}

/// Returns the UID of the new or the existing object.
async fn create_one(client: &Client, mut object: Value) -> Result<String> {
    let api = api(client, &object)?;
    let name = text(&object, "/metadata/name").to_owned();
    if let Some(existing) = api.get_metadata_opt(&name).await? {
        ensure!(
            existing.metadata.deletion_timestamp.is_none(),
            "it is being deleted"
        );
        return Ok(existing.metadata.uid.unwrap_or_default());
    }
    // The API server gives all fields of a new object to its creator.
    let mut managers = object["metadata"]["managedFields"].take();
    let created = api
        .create(&PostParams::default(), &serde_json::from_value(object)?)
        .await?;
    if let Some(managers) = managers.as_array_mut() {
        managers.retain(|manager| manager["subresource"] != "status");
        patch(
            &api,
            &name,
            json!({"metadata": {"managedFields": managers}}),
        )
        .await?;
    }
    Ok(created.metadata.uid.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn protects_the_namespace_of_a_protected_cluster() {
        let cluster = |namespace: &str, labels: Value| {
            let metadata = json!({"namespace": namespace, "labels": labels});
            json!({"kind": "Cluster", "metadata": metadata})
        };
        let created = namespaces(&[
            cluster("a", json!({})),
            cluster("a", json!({PROTECTED: ""})),
            cluster("b", json!({PROTECTED: "false"})),
            cluster("c", json!({})),
        ]);
        let labels: Vec<_> = created
            .iter()
            .map(|namespace| namespace["metadata"]["labels"][PROTECTED].as_str())
            .collect();
        assert_eq!(labels, [Some("true"), None, None]);
    }
}
