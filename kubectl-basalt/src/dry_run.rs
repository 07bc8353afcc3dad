//! Asks the API server what it would store for an object of a file.

use anyhow::{Context, Result};
use kube::{
    Api, Client, Error, ResourceExt,
    api::{Patch, PatchParams},
    core::{DynamicObject, GroupVersionKind, Request, params::GetParams},
    discovery::{self, Scope},
};
use kubectl_basalt::{
    access::read,
    class,
    manifest::Document,
    object::kind,
    plan::{
        Change, refusal,
        settings::{LAST_APPLIED, merge_patch},
    },
    spelling,
};
use serde_json::{Value, json};

/// Field manager of core Cluster API, which applies its own fields of a Cluster.
const TOPOLOGY_MANAGER: &str = "capi-topology";

/// The answer of the API server.
pub enum Outcome {
    Accepted(Box<Change>),
    Refused(Vec<String>),
}

/// Applies an object without storing it.
pub async fn apply(client: &Client, namespace: &str, document: &Document) -> Result<Outcome> {
    let types = document
        .object
        .types
        .as_ref()
        .context("apiVersion or kind is not a text")?;
    let wanted = GroupVersionKind::try_from(types)?;
    let group = discovery::pinned_group(client, &types.api_version.parse()?)
        .await
        .with_context(|| format!("cannot read the kinds of apiVersion {}", types.api_version))?;
    let kinds = group.versioned_resources(&wanted.version);
    let Some((resource, capabilities)) = kinds
        .iter()
        .find(|(resource, _)| resource.kind == wanted.kind)
    else {
        let advice = spelling::advice(
            &wanted.kind,
            kinds.iter().map(|(resource, _)| resource.kind.as_str()),
        );
        return Ok(Outcome::Refused(vec![format!("unknown kind; {advice}")]));
    };
    let mut written = document.written.clone();
    let api: Api<DynamicObject> = if capabilities.scope == Scope::Namespaced {
        written["metadata"]["namespace"] = json!(namespace);
        Api::namespaced_with(client.clone(), namespace, resource)
    } else {
        Api::all_with(client.clone(), resource)
    };
    let name = document.object.name_any();
    let before = api.get_opt(&name).await?;
    let (parameters, patch) = request(before.as_ref(), written.clone())?;
    match api
        .patch(&name, &parameters.dry_run().validation_strict(), &patch)
        .await
    {
        Ok(after) => Ok(Outcome::Accepted(Box::new(Change { before, after }))),
        Err(Error::Api(status)) => {
            // Without the schemas, the message of the API server remains.
            let mut problems = misspellings(client, &written).await.unwrap_or_default();
            if problems.is_empty() {
                problems = refusal::describe(kind(&document.object), &status);
            }
            Ok(Outcome::Refused(problems))
        }
        Err(error) => Err(error.into()),
    }
}

/// Returns the request of the tool that has applied the object before. Only that request removes
/// the fields that the file no longer has.
fn request(
    before: Option<&DynamicObject>,
    mut written: Value,
) -> Result<(PatchParams, Patch<Value>)> {
    let Some(before) = before else {
        return Ok((PatchParams::apply("kubectl"), Patch::Apply(written)));
    };
    let server_side = before
        .managed_fields()
        .iter()
        .filter(|entry| entry.operation.as_deref() == Some("Apply") && entry.subresource.is_none())
        .filter(|entry| {
            entry
                .fields_v1
                .as_ref()
                .is_some_and(|fields| fields.0["f:spec"].is_object())
        })
        .filter(|entry| entry.manager.as_deref() != Some(TOPOLOGY_MANAGER))
        .max_by_key(|entry| &entry.time);
    if let Some(manager) = server_side.and_then(|entry| entry.manager.as_deref()) {
        return Ok((PatchParams::apply(manager).force(), Patch::Apply(written)));
    }
    let last_applied = before
        .annotations()
        .get(LAST_APPLIED)
        .map_or("null", String::as_str);
    // kubectl always sends annotations, so it never removes those of others.
    if written["metadata"]["annotations"].is_null() {
        written["metadata"]["annotations"] = json!({});
    }
    let patch = merge_patch(&serde_json::from_str(last_applied)?, &written);
    Ok((PatchParams::default(), Patch::Merge(patch)))
}

async fn misspellings(client: &Client, written: &Value) -> Result<Vec<String>> {
    let version = written["apiVersion"].as_str().unwrap_or_default();
    let root = if version.contains('/') {
        "/openapi/v3/apis"
    } else {
        "/openapi/v3/api"
    };
    let api: Value = client
        .request(Request::new(root).get(version, &GetParams::default())?)
        .await?;
    let mut found = spelling::unknown_fields(written, &api);
    if let Some(class) = class_of(client, &serde_json::from_value(written.clone())?).await? {
        found.extend(spelling::unknown_variables(
            &written["spec"]["topology"],
            &class.data["spec"],
        ));
    }
    Ok(found)
}

/// Reads the class that an object names, if it exists.
pub async fn class_of(client: &Client, cluster: &DynamicObject) -> Result<Option<DynamicObject>> {
    let name = class::name_of(cluster);
    if name.is_empty() {
        return Ok(None);
    }
    let api = Api::namespaced_with(
        client.clone(),
        &class::namespace_of(cluster),
        &read::CLASS.resource(read::CLASS.version),
    );
    api.get_opt(name)
        .await
        .with_context(|| format!("cannot read ClusterClass {name}"))
}
