//! Keeps the class of each namespace current, after an upgrade and after a restore.

use std::collections::BTreeMap;

use anyhow::Result;
use backup::{Objects, transfer};
use kube::{ResourceExt, api::PostParams};
use kubectl_basalt::{
    access::read,
    class::{self, Origin},
    manifest,
};
use serde_json::{Value, json};

use crate::kubernetes::Kubernetes;

/// Existing files render the same objects afterwards. That is not known of edited patches.
pub async fn upgrade(own: &Kubernetes<'_>) -> Result<()> {
    let screen = &own.installation.screen;
    let mut classes = own.list(read::CLASS).await?;
    classes.retain(|stored| stored.name_any() == class::NAME);
    for stored in classes {
        let namespace = stored.namespace().unwrap_or_default();
        match class::origin(&stored)? {
            Origin::Current => add_missing_objects(own, &namespace).await?,
            Origin::Other => screen.detail(&format!(
                "warning: the class in namespace {namespace} was edited or is newer than this \
                 installer, and stays as it is"
            )),
            Origin::Earlier => {
                add_missing_objects(own, &namespace).await?;
                let spec = class::spec()?;
                let grown = json!({"variables": spec["variables"], "patches": spec["patches"]});
                let api = transfer::api(&own.client, &json!(stored))?;
                transfer::patch(&api, class::NAME, json!({"spec": grown})).await?;
                screen.detail(&format!("the class in namespace {namespace} is upgraded"));
            }
        }
    }
    Ok(())
}

/// Gives the classes of a restored snapshot the specs that the returning objects were made with. An
/// earlier class would refuse their variables, or render other machines.
pub async fn restore(own: &Kubernetes<'_>, objects: &[Value]) -> Result<()> {
    let is_of_class = |object: &&Value| {
        object["kind"] == "ClusterClass"
            || transfer::owners(object).any(|owner| owner["kind"] == "ClusterClass")
    };
    let parts: Vec<_> = objects.iter().filter(is_of_class).cloned().collect();
    transfer::create(&own.client, &parts).await?;
    // Of several copies, the last one counts.
    let classes = Objects(&parts).of_kind("ClusterClass");
    let classes: BTreeMap<_, _> = classes
        .map(|class| (transfer::shown(class), class))
        .collect();
    for (shown, class) in classes {
        let api = transfer::api(&own.client, class)?;
        let name = backup::text(class, "/metadata/name");
        let mut restored = api.get(name).await?;
        restored.data["spec"] = class["spec"].clone();
        match api.replace(name, &PostParams::default(), &restored).await {
            // A Cluster of the snapshot uses what the class has lost since.
            Err(kube::Error::Api(status)) if [403, 422].contains(&status.code) => {
                let screen = &own.installation.screen;
                screen.detail(&format!(
                    "warning: {shown} stays that of the snapshot: {}",
                    status.message
                ));
            }
            replaced => _ = replaced?,
        }
    }
    Ok(())
}

async fn add_missing_objects(own: &Kubernetes<'_>, namespace: &str) -> Result<()> {
    for mut object in manifest::documents(class::MANIFEST)? {
        object["metadata"]["namespace"] = json!(namespace);
        let api = transfer::api(&own.client, &object)?;
        let name = backup::text(&object, "/metadata/name");
        if api.get_metadata_opt(name).await?.is_none() {
            api.create(&PostParams::default(), &serde_json::from_value(object)?)
                .await?;
        }
    }
    Ok(())
}
