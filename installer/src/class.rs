//! Gives each namespace the variables and the add-ons that the class has gained.

use anyhow::Result;
use backup::transfer;
use kube::{ResourceExt, api::PostParams};
use kubectl_basalt::{
    access::read,
    class::{self, Origin},
    manifest,
};
use serde_json::json;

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
