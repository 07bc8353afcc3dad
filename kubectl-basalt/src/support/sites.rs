//! What an archive has of the sites: the output of the adapter's command `report`.

use anyhow::{Context, Result, bail};
use kube::{Client, ResourceExt};
use serde_json::Value;

use super::archive::Archive;
use crate::{
    access::{
        adapter::{self, Adapter},
        sites,
    },
    object::{Objects, is_true, text},
    orphans::{self, Site},
};

/// Each console costs calls at the site.
const CONSOLES: usize = 10;

/// Adds the sites of the clusters, through the adapter's Pod.
pub async fn add_sites(archive: &mut Archive, client: &Client, objects: &Objects) {
    let arguments = adapter_arguments(objects);
    let arguments: Vec<_> = arguments.iter().map(String::as_str).collect();
    for (site, number) in orphans::sites(objects, None).iter().zip(1..) {
        let output = read(archive, client, site, &arguments).await;
        add_site(
            archive,
            &format!("site-{number}.json"),
            output.with_context(|| site.login.to_string()),
        );
    }
}

async fn read(
    archive: &mut Archive,
    client: &Client,
    site: &Site,
    arguments: &[&str],
) -> Result<String> {
    // The passwords must be hidden in the other files even if the adapter does not run.
    let found = Adapter::find(client).await;
    let namespace = found
        .as_ref()
        .map_or(adapter::DEFAULT_NAMESPACE, Adapter::namespace);
    let secret = sites::credentials(client, namespace, &site.login).await?;
    archive.hide_login(&secret);
    if let Some(refusal) = &site.refusal {
        bail!("{refusal}");
    }
    found?.output(arguments, &sites::as_input(&secret)?).await
}

/// Adds the output of the adapter, with indentation.
pub fn add_site(archive: &mut Archive, name: &str, output: Result<String>) {
    archive.add(
        name,
        output.and_then(|output| Ok(format!("{:#}", output.parse::<Value>()?))),
    );
}

/// Returns the adapter's command. Machines that are not ready come first among the consoles.
pub fn adapter_arguments(objects: &Objects) -> Vec<String> {
    let mut machines: Vec<_> = objects.of_kind("Machine").collect();
    machines.sort_by_key(|machine| is_true(machine, "Ready"));
    let consoles = machines.into_iter().take(CONSOLES).map(|machine| {
        format!(
            "--console={}/{}",
            machine.namespace().unwrap_or_default(),
            text(machine, "/spec/infrastructureRef/name")
        )
    });
    ["report".to_owned()].into_iter().chain(consoles).collect()
}
