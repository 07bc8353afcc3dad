//! Workload clusters from the files in `examples`, with the names and addresses of an environment.

use std::fs;

use anyhow::{Context, Result};
use serde_json::{Value, json};
use xtask::{paths, repository};

use crate::{cluster::Shape, inventory::IMAGE, manifests, network::Guests, versions};

/// The examples have the addresses from 10.0.1.10 on, in the order of a cluster's block.
const FIRST_HOST: u16 = 10;

/// Returns the text of an example for a cluster.
pub fn read(name: &str, shape: &Shape) -> Result<String> {
    let path = paths::workspace().join(format!("examples/{name}.yaml"));
    let text =
        fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
    Ok(localize(&text, shape)
        .replace(&versions::pinned()?, &shape.version)
        .replace(
            "Plane:\n      replicas: 3",
            &format!("Plane:\n      replicas: {}", shape.control_plane),
        )
        .replace(
            "workers\n        replicas: 2",
            &format!("workers\n        replicas: {}", shape.workers),
        ))
}

/// Replaces the names and addresses of the examples in a text.
pub fn localize(text: &str, shape: &Shape) -> String {
    let router = shape.network.address(0, 1).to_string();
    let mut text = text.to_owned();
    for offset in 0..32 {
        text = text.replace(
            &format!("10.0.1.{}", FIRST_HOST + offset),
            &shape.address(offset).to_string(),
        );
    }
    for name in ["demo", "prod", "shop"] {
        text = text.replace(&format!(": {name}"), &format!(": {}", shape.name));
    }
    if shape.network.guests == Guests::Sandbox {
        // A sandbox has the clock of the host, and no program to set it.
        text = text.replace("\n      - 10.0.0.3", " []");
    }
    text.replace("10.0.1.1", &router)
        .replace("10.0.0.2", &router)
        .replace(r#"mask: "24""#, r#"mask: "16""#)
        .replace("vrid: 10", &format!("vrid: {}", shape.index + 1))
        .replace("-20261201-093000-verified", "")
        .replace("-20261215-101500-verified", "")
}

/// Leaves the endpoint of an example to the load balancer of the site.
pub fn behind_load_balancer(text: &str) -> String {
    text.split_inclusive('\n')
        .filter(|line| !line.contains("vrid:"))
        .collect()
}

/// Returns the basic example, with the VM template of the cluster.
pub fn basic(shape: &Shape) -> Result<String> {
    let mut text = read("basic", shape)?;
    if !shape.has_virtual_address {
        text = behind_load_balancer(&text);
    }
    Ok(text.replace(&format!("{IMAGE}-{}", shape.version), &shape.vm_template))
}

/// Returns what the examples need: the namespace, the credentials, and the class of the release.
pub fn prerequisites(shape: &Shape) -> Result<Vec<Value>> {
    let mut objects = shape.published()?;
    objects.retain(|object| object["kind"] == "Namespace" || object["kind"] == "Secret");
    for secret in objects
        .iter_mut()
        .filter(|object| object["kind"] == "Secret")
    {
        secret["metadata"]["name"] = json!("dcs-credentials");
    }
    objects.extend(in_namespace(&repository::class()?, shape)?);
    Ok(objects)
}

/// Returns the objects of a text, in the namespace of a cluster.
pub fn in_namespace(text: &str, shape: &Shape) -> Result<Vec<Value>> {
    let mut objects = manifests::documents(text)?;
    for object in &mut objects {
        object["metadata"]["namespace"] = json!(shape.namespace);
    }
    Ok(objects)
}
