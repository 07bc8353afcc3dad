//! `kubectl basalt new`: reads the site, asks, and writes the file.

use std::{
    fs::File,
    io::{self, IsTerminal, Write},
    path::PathBuf,
};

use anyhow::{Context, Result, bail, ensure};
use kube::{Api, ResourceExt, core::DynamicObject};
use kubectl_basalt::{
    access::{
        read::{self, Target},
        terminal,
    },
    class,
    inventory::{self, SiteFacts},
    new::{self, Ask, Model},
    orphans::Login,
};

use crate::{arguments::New, like, site_facts};

/// Writes the file. Flags can replace everything that the management cluster would provide.
pub async fn run(target: Result<Target>, options: &New) -> Result<u8> {
    let flags = &options.flags;
    let path = options
        .filename
        .clone()
        .unwrap_or_else(|| PathBuf::from(format!("{}.yaml", flags.name)));
    let file = path.display();
    ensure!(
        !path.exists(),
        "{file} exists; edit it, or name another file with --filename"
    );
    if let Ok(target) = &target {
        ensure_unused_name(target, &flags.name).await?;
    }
    // Another login can belong to another site.
    let has_login = flags.identity.is_some() || flags.credentials_secret.is_some();
    let model = match (&target, options.like.as_deref()) {
        (_, Some("")) | (Err(_), None) => None,
        (_, None) if has_login => None,
        (Ok(target), like) => like::model(target, like).await?,
        (Err(error), Some(_)) => bail!("--like: {error:#}"),
    };
    let flags = &match &model {
        Some(model) => {
            eprintln!(
                "The defaults are those of the cluster {}. Check that no other device in the subnet \
                 has the vrid in the file.",
                model.cluster.name_any()
            );
            model.complete(flags.clone())
        }
        None => flags.clone(),
    };
    let saved = site_facts::saved_inventory(&options.site)?;
    let site = match &target {
        Ok(target) => {
            let secret = flags
                .credentials_secret
                .as_deref()
                .unwrap_or(class::CREDENTIALS_SECRET);
            let login = Login::new(flags.identity.clone(), &target.namespace, secret);
            site_facts::read(target, &login, saved).await
        }
        Err(error) => SiteFacts {
            unreadable: vec![format!("the management cluster: {error:#}")],
            inventory: saved.unwrap_or_default(),
            ..SiteFacts::default()
        },
    };
    for unreadable in &site.unreadable {
        eprintln!("warning: cannot read {unreadable}");
    }
    let mut on_terminal = terminal::ask;
    let ask = io::stdin()
        .is_terminal()
        .then_some::<Ask<'_>>(&mut on_terminal);
    let additions = model.as_ref().map(Model::additions).unwrap_or_default();
    let limits = site.identity.and_then(|identity| identity.spec.limits);
    let text = new::file(
        flags,
        &inventory::allowed(&limits.unwrap_or_default()).or(site.inventory),
        additions,
        ask,
    )?;
    File::create_new(&path)
        .and_then(|mut created| created.write_all(text.as_bytes()))
        .with_context(|| format!("cannot write {file}"))?;

    let named = target
        .ok()
        .filter(|target| target.namespace != target.client.default_namespace());
    let namespace = named
        .map(|target| format!(" --namespace {}", target.namespace))
        .unwrap_or_default();
    println!("Wrote {file}. Read it, and create the cluster:");
    println!("  kubectl basalt plan --filename {file}{namespace}");
    println!("  kubectl apply --filename {file}{namespace}");
    println!("  kubectl basalt why {} --watch{namespace}", flags.name);
    Ok(0)
}

/// The file would rewrite the Cluster and its pools. A management cluster that cannot be read is
/// reported later.
async fn ensure_unused_name(target: &Target, name: &str) -> Result<()> {
    let Target { client, namespace } = target;
    let resource = read::CLUSTER.resource(read::CLUSTER.version);
    let api = Api::<DynamicObject>::namespaced_with(client.clone(), namespace, &resource);
    ensure!(
        !matches!(api.get_metadata_opt(name).await, Ok(Some(_))),
        "the cluster {namespace}/{name} exists; edit its file, or choose another name"
    );
    Ok(())
}
