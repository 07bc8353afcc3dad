//! `kubectl basalt plan`: collects the facts for a file, and prints the plan.

use std::{collections::btree_map::Entry, fs, io, path::Path};

use anyhow::{Context, Result, bail, ensure};
use jiff::Timestamp;
use kube::ResourceExt;
use kubectl_basalt::{
    access::read::{self, Target},
    manifest::{self, Document},
    object::{ObjectReference, kind},
    plan::{self, Facts, Obstacle, Plan},
};

use crate::{
    arguments::{self, Output},
    dry_run::{self, Outcome},
    site_facts,
};

/// Prints the plan. `requested` is the value of `--namespace`.
pub async fn run(
    mut target: Target,
    requested: Option<&str>,
    options: &arguments::Plan,
) -> Result<u8> {
    let file = options.filename.display();
    let documents = documents(&options.filename).with_context(|| format!("cannot read {file}"))?;
    if let Some(named) = manifest::namespace(&documents)
        .with_context(|| file.to_string())?
        .filter(|named| *named != target.namespace)
    {
        ensure!(
            requested.is_none(),
            "{file} names the namespace {named}, and --namespace another one"
        );
        // kubectl would create such an object in the namespace of the kubeconfig.
        let mut others = documents.iter().map(|document| &document.object);
        if let Some(object) =
            others.find(|object| object.namespace().is_none() && kind(object) != "Namespace")
        {
            bail!(
                "{file}: {} lacks the namespace {named} of the other objects",
                ObjectReference::of(object)
            );
        }
        target.namespace = named;
    }
    let plan = plan(&target, &documents, options).await?;
    match options.output {
        Output::Json => println!("{}", serde_json::to_string_pretty(&plan)?),
        Output::Text => print!("{plan}"),
    }
    Ok(plan.exit_code())
}

fn documents(path: &Path) -> Result<Vec<Document>> {
    let text = if path == Path::new("-") {
        io::read_to_string(io::stdin())
    } else {
        fs::read_to_string(path)
    };
    manifest::objects(&text?)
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
        if let Some(login) = change.login()
            && let Entry::Vacant(entry) = facts.sites.entry(login)
        {
            let site = site_facts::read(target, entry.key(), saved.clone()).await;
            entry.insert(site);
        }
    }
    plan::new(&facts)
}
