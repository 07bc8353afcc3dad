//! Reads the inventory of a site and the limits of an identity, as far as the user may.

use std::{
    fs,
    io::{self, IsTerminal},
};

use anyhow::{Context, Result, bail, ensure};
use kubectl_basalt::{
    access::{
        adapter::Adapter,
        read::{self, Target},
        sites,
    },
    inventory::{Inventory, SiteFacts},
    object::Objects,
    orphans::{self, Login},
};

use crate::arguments::Site;

/// Reads the file of `--inventory`.
pub fn saved_inventory(options: &Site) -> Result<Option<Inventory>> {
    let Some(path) = &options.inventory else {
        return Ok(None);
    };
    let read = || {
        let inventory: Inventory =
            serde_json::from_str(fs::read_to_string(path)?.trim_start_matches('\u{feff}'))?;
        ensure!(
            inventory != Inventory::default(),
            "it is not the output of the adapter's command `inventory`"
        );
        Ok(Some(inventory))
    };
    read().with_context(|| format!("--inventory: cannot read {}", path.display()))
}

/// Returns the facts. The site is asked only if no inventory is saved.
pub async fn read(target: &Target, login: &Login, saved: Option<Inventory>) -> SiteFacts {
    let mut facts = SiteFacts::default();
    if let Login::Identity(name) = login
        && let Err(error) = add_identity(&mut facts, target, name).await
    {
        facts
            .unreadable
            .push(format!("the limits of {login}: {error:#}"));
    }
    let inventory = match saved {
        Some(saved) => Ok(saved),
        None => inventory(target, login).await,
    };
    match inventory {
        Ok(inventory) => facts.inventory = inventory,
        Err(error) => facts
            .unreadable
            .push(format!("the names at the site: {error}")),
    }
    facts
}

async fn add_identity(facts: &mut SiteFacts, target: &Target, name: &str) -> Result<()> {
    let identity = sites::identity(&target.client, name).await?;
    facts.identity = Some(identity.try_parse()?);
    Ok(())
}

async fn inventory(target: &Target, login: &Login) -> Result<Inventory> {
    let client = &target.client;
    let adapter = Adapter::find(client).await?;
    // Another attempt with refused credentials could lock the user.
    let clusters = read::optional(client, Some(&target.namespace), &[read::DCS_CLUSTER]).await;
    for site in orphans::sites(&Objects::new(clusters.objects), None) {
        if site.login == *login
            && let Some(refusal) = site.refusal
        {
            bail!("{refusal}");
        }
    }
    let secret = match sites::credentials(client, adapter.namespace(), login).await {
        Ok(secret) => secret,
        Err(error) => bail!("{login}: {error}"),
    };
    if io::stderr().is_terminal() {
        eprintln!("Reading the site of {login} …");
    }

    let output = adapter.run("inventory", &sites::as_input(&secret)?).await?;
    serde_json::from_str(&output).context("the provider has another version")
}
