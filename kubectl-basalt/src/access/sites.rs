//! Lets the adapter read the sites of `DCSClusters` with the credentials in their Secrets.

use std::{
    collections::{BTreeSet, HashSet},
    fmt::Debug,
    io::{self, IsTerminal},
};

use crate::{
    doctor::sites::Sites,
    object::{Objects, text},
    orphans::{self, Login, Site},
};
use anyhow::{Context, Result, bail};
use k8s_openapi::api::core::v1::Secret;
use kube::{
    Api, Client, Error,
    core::{ApiResource, DynamicObject, GroupVersionKind, ObjectList},
};
use serde::de::DeserializeOwned;

use super::{adapter::Adapter, read};

/// Resources whose complete lists the adapter compares with a site.
pub const COMPARED: [&str; 3] = ["dcsmachines", "dcsiphostnamepools", "dcsclusters"];

/// Returns the objects for the adapter's command `orphans`, and the sites of a namespace, or of all.
pub async fn compared_objects(
    client: &Client,
    namespace: Option<&str>,
) -> Result<(Vec<u8>, BTreeSet<Site>)> {
    let mut input = Vec::new();
    // The claims of retained VMs. Without an IPAM provider or the right to list them,
    // there are none.
    if let Ok(claims) = read::address_claims(client).await {
        input.extend_from_slice(claims.as_bytes());
    }
    let mut clusters = String::new();
    for plural in COMPARED {
        clusters = read::complete_list(client, plural).await?;
        input.extend_from_slice(clusters.as_bytes());
    }
    input.extend(serde_json::to_vec(
        &read::management_cluster(client).await?,
    )?);
    let clusters: ObjectList<DynamicObject> = serde_json::from_str(&clusters)?;
    let sites = orphans::sites(&Objects::new(clusters.items), namespace);
    Ok((input, sites))
}

/// Lists the objects without owner at the sites of a namespace, or of all.
pub async fn orphans(client: &Client, namespace: Option<&str>) -> Result<orphans::Report> {
    let (input, sites) = compared_objects(client, namespace).await?;
    let mut report = orphans::Report::default();
    report.unreadable = run_at_each(client, &sites, "orphans", &input, |_, output| {
        report.add(output)
    })
    .await?;
    Ok(report)
}

/// Checks the sites of a namespace, or of all. Also returns what could not be read.
pub async fn check(
    client: &Client,
    objects: &Objects,
    namespace: Option<&str>,
) -> read::Partial<Sites> {
    let mut found = Sites::default();
    let add = |site: &str, output: &str| {
        found
            .checked
            .push((site.to_owned(), serde_json::from_str(output)?));
        Ok(())
    };
    let errors = run_at_each(
        client,
        &orphans::sites(objects, namespace),
        "check",
        &[],
        add,
    )
    .await;
    let describe = |error: anyhow::Error| format!("sites: {error:#}");
    let mut unreadable = BTreeSet::from_iter(errors.unwrap_or_else(|error| vec![describe(error)]));
    found.has_unchecked = !unreadable.is_empty();
    if !found.has_failed_login() {
        match orphans(client, namespace).await {
            Ok(report) => unreadable.extend(found.orphans.insert(report).unreadable.clone()),
            Err(error) => unreadable.extend([describe(error)]),
        }
    }
    read::Partial {
        found,
        unreadable: unreadable.into_iter().collect(),
    }
}

/// Runs a command of the adapter once for each site, with its Secret after `input`. `add` gets the
/// name of the site and the output. Returns the sites that could not be read, and why.
async fn run_at_each(
    client: &Client,
    sites: &BTreeSet<Site>,
    command: &str,
    input: &[u8],
    mut add: impl FnMut(&str, &str) -> serde_json::Result<()>,
) -> Result<Vec<String>> {
    if sites.is_empty() {
        return Ok(Vec::new());
    }
    let adapter = Adapter::find(client).await?;
    let mut done = HashSet::new();
    let mut unreadable = Vec::new();
    for site in sites {
        let name = format!("site of {}", site.login);
        let result = async {
            if let Some(refusal) = &site.refusal {
                bail!("{refusal}");
            }
            let secret = credentials(client, adapter.namespace(), &site.login).await?;
            if !done.contains(&destination(&secret)) {
                if io::stderr().is_terminal() {
                    eprintln!("Running `{command}` for the {name} …");
                }
                let input = [input, &as_input(&secret)?].concat();
                add(&name, &adapter.run(command, &input).await?)
                    .context("the provider has another version")?;
                done.insert(destination(&secret));
            }
            Ok(())
        };
        if let Err(error) = result.await {
            unreadable.push(format!("{name}: {error:#}"));
        }
    }
    Ok(unreadable)
}

/// Reads the Secret of a site, with the ID of the site. The Secrets of identities are in the
/// namespace of the provider.
pub async fn credentials(
    client: &Client,
    provider_namespace: &str,
    login: &Login,
) -> Result<Secret> {
    let (namespace, name, site) = match login {
        Login::Secret { secret, site } => {
            (secret.namespace.as_str(), secret.name.clone(), site.clone())
        }
        Login::Identity(name) => {
            let identity = identity(client, name).await?;
            let field = |pointer| text(&identity, pointer).to_owned();
            (
                provider_namespace,
                field("/spec/secretName"),
                field("/spec/site"),
            )
        }
    };
    let mut secret: Secret = get(Api::namespaced(client.clone(), namespace), &name).await?;
    if !site.is_empty() {
        secret.string_data = Some([("site".to_owned(), site)].into());
    }
    Ok(secret)
}

/// Returns a Secret as one line, after which the adapter does not wait for more input.
pub fn as_input(secret: &Secret) -> Result<Vec<u8>> {
    Ok((serde_json::to_string(secret)? + "\n").into_bytes())
}

/// Reads a `DCSClusterIdentity`.
pub async fn identity(client: &Client, name: &str) -> Result<DynamicObject> {
    let kind = GroupVersionKind::gvk(read::INFRASTRUCTURE, "v1beta1", "DCSClusterIdentity");
    get(
        Api::all_with(client.clone(), &ApiResource::from_gvk(&kind)),
        name,
    )
    .await
}

async fn get<K: Clone + Debug + DeserializeOwned>(api: Api<K>, name: &str) -> Result<K> {
    match api.get(name).await {
        Err(Error::Api(status)) if status.code == 403 => bail!("the right to get it is missing"),
        result => Ok(result?),
    }
}

/// Returns the endpoint and the site that a Secret selects. The values identify a site, and must
/// not be printed.
fn destination(secret: &Secret) -> [Vec<u8>; 2] {
    let value = |key: &str| {
        let written = secret
            .string_data
            .as_ref()
            .and_then(|data| Some(data.get(key)?.clone().into_bytes()));
        let value = written
            .or_else(|| Some(secret.data.as_ref()?.get(key)?.0.clone()))
            .unwrap_or_default();
        value.trim_ascii().to_vec()
    };
    ["endpoint", "site"].map(value)
}
