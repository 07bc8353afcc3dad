//! Asks the API server what it would store for an object of a file.

use anyhow::{Context, Result, bail};
use kube::{
    Api, Client, ResourceExt,
    api::{Patch, PatchParams},
    client::Body,
    core::{DynamicObject, GroupVersionKind, Request, Status, params::GetParams},
    discovery::{self, Scope},
};
use kubectl_basalt::{
    access::read,
    class,
    manifest::Document,
    object::kind,
    plan::{
        Change, refusal,
        settings::{self, LAST_APPLIED, merge_patch},
    },
    spelling,
};
use serde_json::{Value, json};

/// Field manager of core Cluster API, which applies its own fields of a Cluster.
const TOPOLOGY_MANAGER: &str = "capi-topology";
/// Field manager of `kubectl apply` without `--server-side`.
const CLIENT_SIDE_MANAGER: &str = "kubectl-client-side-apply";
const SERVER_SIDE_MANAGER: &str = "kubectl";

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
    let mut results = Vec::new();
    for (parameters, patch) in requests(before.as_ref(), &written)? {
        let dry_run = async |parameters: PatchParams| {
            let parameters = parameters.dry_run().validation_strict();
            let request = Request::new(api.resource_url()).patch(&name, &parameters, &patch)?;
            send(client, request.map(Body::from)).await
        };
        let mut answer = dry_run(parameters.clone()).await?;
        if let Some(warning) = answer.as_ref().err().and_then(refusal::conflict) {
            answer = dry_run(parameters.force()).await?;
            if let Ok(stored) = &mut answer {
                stored.warnings.push(warning);
            }
        }
        match answer {
            Ok(stored) => results.push(stored),
            Err(status) if refusal::is_outage(&status) => {
                let causes = refusal::describe(kind(&document.object), &status);
                bail!("the dry run has failed; try again: {}", causes.join("; "));
            }
            // The user may never use the tool of the second request again.
            Err(_) if !results.is_empty() => {}
            Err(status) => {
                // Without the schemas, the message of the API server remains.
                let mut problems = misspellings(client, &written).await.unwrap_or_default();
                if problems.is_empty() {
                    problems = refusal::describe(kind(&document.object), &status);
                }
                return Ok(Outcome::Refused(problems));
            }
        }
    }
    let differs = |one: Option<&DynamicObject>, other: &Stored| {
        !settings::changed(one, &other.object).is_empty()
    };
    let depends_on_tool = matches!(&results[..], [one, other] if differs(Some(&one.object), other));
    // "Already applied" must hold for both tools.
    results.sort_by_key(|stored| !differs(before.as_ref(), stored));
    let Stored { object, warnings } = results.into_iter().next().context("no request")?;
    Ok(Outcome::Accepted(Box::new(Change {
        before,
        after: object,
        warnings,
        depends_on_tool,
    })))
}

/// What the API server would store.
struct Stored {
    object: DynamicObject,
    warnings: Vec<String>,
}

/// The methods of `Api` drop the headers, which have the warnings.
async fn send(client: &Client, request: http::Request<Body>) -> Result<Result<Stored, Status>> {
    let (head, body) = client.send(request).await?.into_parts();
    let body = body.collect_bytes().await?;
    if !head.status.is_success() {
        let status = serde_json::from_slice(&body)
            .with_context(|| format!("the API server answers {}", head.status))?;
        return Ok(Err(status));
    }
    let headers = head.headers.get_all(http::header::WARNING).iter();
    let warnings = headers.map(|header| {
        let text = String::from_utf8_lossy(header.as_bytes());
        let quoted = text.trim_start_matches("299 - ");
        serde_json::from_str(quoted).unwrap_or_else(|_| quoted.to_owned())
    });
    Ok(Ok(Stored {
        object: serde_json::from_slice(&body)?,
        warnings: warnings.collect(),
    }))
}

/// Returns the request of each tool that has applied the object before, that of the last one first.
/// Only such a request removes the fields that the file no longer has.
fn requests(
    before: Option<&DynamicObject>,
    written: &Value,
) -> Result<Vec<(PatchParams, Patch<Value>)>> {
    let server_side = |manager: &str| {
        let mut parameters = PatchParams::apply(manager);
        // Flux and Argo CD always take their fields back.
        parameters.force = manager != SERVER_SIDE_MANAGER;
        (parameters, Patch::Apply(written.clone()))
    };
    let Some(before) = before else {
        return Ok(vec![server_side(SERVER_SIDE_MANAGER)]);
    };
    let last_server_side = before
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
    let Some(applied) = last_server_side else {
        return Ok(vec![client_side(before, written)?]);
    };
    let mut requests = vec![server_side(applied.manager.as_deref().unwrap_or_default())];
    let mut entries = before.managed_fields().iter();
    if let Some(entry) = entries.find(|entry| entry.manager.as_deref() == Some(CLIENT_SIDE_MANAGER))
    {
        requests.insert(
            usize::from(entry.time < applied.time),
            client_side(before, written)?,
        );
    }
    Ok(requests)
}

fn client_side(before: &DynamicObject, written: &Value) -> Result<(PatchParams, Patch<Value>)> {
    let last_applied = before
        .annotations()
        .get(LAST_APPLIED)
        .map_or("null", String::as_str);
    let mut written = written.clone();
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
