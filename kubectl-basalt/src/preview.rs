//! `kubectl basalt plan`: collects the facts for files, and prints the plan.

use std::collections::{BTreeMap, btree_map::Entry};

use anyhow::{Context, Result, bail, ensure};
use cluster_api::labels::MOVE;
use dcs_api::class::Group;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use kube::{Api, ResourceExt};
use kubectl_basalt::{
    access::{
        files,
        read::{self, Target},
    },
    manifest::Document,
    object::{ObjectReference, kind},
    plan::{self, Change, Facts, Obstacle, Plan, StoredSecret},
};

use crate::{
    arguments::{self, Output},
    dry_run::{self, Outcome},
    site_facts,
};

/// Prints the plan. `requested` is the value of `--namespace`.
pub async fn run(target: Target, requested: Option<&str>, options: &arguments::Plan) -> Result<u8> {
    let documents = files::objects(&options.filename, options.recursive)?;
    let mut all = Plan::default();
    for (namespace, documents) in by_namespace(documents, &target.namespace)? {
        ensure!(
            requested.is_none_or(|requested| requested == namespace),
            "the file names the namespace {namespace}, and --namespace another one"
        );
        let client = target.client.clone();
        all.append(plan(&Target { client, namespace }, &documents, options).await?);
    }
    match options.output {
        Output::Json => println!("{}", serde_json::to_string_pretty(&all)?),
        Output::Text => print!("{all}"),
    }
    Ok(all.exit_code())
}

fn by_namespace(
    documents: Vec<Document>,
    default: &str,
) -> Result<BTreeMap<String, Vec<Document>>> {
    let mut objects = documents.iter().map(|document| &document.object);
    let mut named = objects.clone().filter_map(ResourceExt::namespace);
    let other = named.find(|named| named != default);
    // kubectl would create such an object in the namespace of the kubeconfig.
    if let Some(other) = &other
        && let Some(object) =
            objects.find(|object| object.namespace().is_none() && kind(object) != "Namespace")
    {
        let object = ObjectReference::of(object);
        bail!("{object} lacks the namespace {other} of the other objects");
    }
    let mut grouped: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for document in documents {
        let namespace = document.object.namespace().or(other.clone());
        let namespace = namespace.unwrap_or_else(|| default.to_owned());
        grouped.entry(namespace).or_default().push(document);
    }
    Ok(grouped)
}

async fn plan(target: &Target, documents: &[Document], options: &arguments::Plan) -> Result<Plan> {
    let Target { client, namespace } = target;
    let saved = site_facts::saved_inventory(&options.site)?;
    let listed = read::objects(client, Some(namespace), &[read::RESOURCE_SET]).await?;
    let mut facts = Facts {
        stored: listed.complete()?,
        now: Timestamp::now(),
        ..Facts::default()
    };
    let mut refused = Plan::default();
    for document in documents {
        let object = ObjectReference::of(&document.object);
        match dry_run::apply(client, namespace, document)
            .await
            .with_context(|| object.to_string())?
        {
            Outcome::Accepted(change) => facts.changes.push(*change),
            Outcome::Refused(problems) => {
                for problem in problems {
                    refused.block(Obstacle::Refused, format!("{object}: {problem}"));
                }
            }
        }
    }
    if !refused.blockers.is_empty() {
        return Ok(refused);
    }
    for change in &facts.changes {
        facts
            .stored
            .extend(dry_run::class_of(client, &change.after).await?);
    }
    for login in facts.logins() {
        let site = site_facts::read(target, &login, saved.clone()).await;
        facts.sites.insert(login, site);
    }
    facts.secrets = secrets(target, &facts.changes).await;
    plan::new(&facts)
}

/// Returns the Secrets that the changed Clusters name, from the file or else from the API server.
async fn secrets(target: &Target, changes: &[Change]) -> BTreeMap<String, StoredSecret> {
    let describe = |secret: Secret| StoredSecret::Found {
        is_labelled: secret.labels().contains_key(MOVE),
        keys: secret.data.unwrap_or_default().into_keys().collect(),
    };
    let mut found: BTreeMap<_, _> = changes
        .iter()
        .filter(|change| kind(&change.after) == "Secret")
        .filter_map(|change| {
            Some((
                change.after.name_any(),
                describe(change.after.clone().try_parse().ok()?),
            ))
        })
        .collect();
    let api = Api::<Secret>::namespaced(target.client.clone(), &target.namespace);
    for definition in changes.iter().filter_map(Change::definition) {
        for used in definition.groups.iter().flat_map(Group::secrets) {
            if let Entry::Vacant(entry) = found.entry(used.name.to_owned()) {
                entry.insert(match api.get_opt(used.name).await {
                    Ok(secret) => secret.map_or(StoredSecret::Missing, describe),
                    Err(_) => StoredSecret::Unreadable,
                });
            }
        }
    }
    found
}
