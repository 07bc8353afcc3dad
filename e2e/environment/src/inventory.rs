//! The inventory with which the simulated site starts: hosts, datastores and VM templates.

use std::path::Path;

use anyhow::{Context, Result};
use serde_json::{Value, json};
use tokio::process::Command;

use crate::process;

/// VM template of the pinned Kubernetes version.
pub const IMAGE: &str = "basalt-node";

/// Number of machines with 8 GB of memory that fit on a host of the default site.
const MACHINES_PER_HOST: usize = 60;

/// Returns the default inventory of the simulator.
pub async fn default(binaries: &Path) -> Result<Value> {
    let mut simulator = Command::new(binaries.join("basalt-dcs-simulator"));
    let inventory = process::output(simulator.arg("inventory"), None).await?;
    serde_json::from_str(&inventory).context("the simulator's inventory is not JSON")
}

/// Adds hosts and storage for this number of machines to an inventory.
pub fn add_capacity(site: &mut Value, machines: usize) -> Result<()> {
    let hosts = site
        .pointer_mut("/clusters/0/hosts")
        .and_then(Value::as_array_mut);
    let hosts = hosts.context("the simulator's inventory has no hosts")?;
    let first = hosts
        .first()
        .cloned()
        .context("the simulator's inventory has no host")?;
    for number in hosts.len() + 1..=machines.div_ceil(MACHINES_PER_HOST) {
        let mut host = first.clone();
        host["name"] = json!(format!("CNA-{number:02}"));
        host["ip"] = json!(format!("127.20.1.{number}"));
        hosts.push(host);
    }
    for store in site["datastores"].as_array_mut().into_iter().flatten() {
        store["capacityGb"] = json!(10_000_000);
    }
    Ok(())
}

/// Adds the VM template of another Kubernetes version to an inventory.
pub fn add_image(site: &mut Value, version: &str) -> Result<()> {
    let images = site["templates"]
        .as_array_mut()
        .context("the simulator's inventory has no templates")?;
    let mut image = images
        .iter()
        .find(|image| image["name"] == IMAGE)
        .cloned()
        .with_context(|| format!("the simulator's inventory has no {IMAGE}"))?;
    image["name"] = json!(format!("{IMAGE}-{version}"));
    images.push(image);
    Ok(())
}
