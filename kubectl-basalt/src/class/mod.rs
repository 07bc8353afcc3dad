//! The ClusterClass of the DCS provider, and what its variables mean for machines.

pub mod variables;

use anyhow::{Context, Result};
use dcs_api::class::Definition;
pub use dcs_api::class::NAME;
use kube::{ResourceExt, core::DynamicObject};
use serde_json::{Value, json};

use crate::{
    manifest,
    object::{items, text},
};

/// Default of the variable `credentialsSecret`.
pub const CREDENTIALS_SECRET: &str = "dcs-credentials";

/// The class with its add-ons.
pub const MANIFEST: &str = include_str!("../../../infra-dcs/templates/basalt-v1.yaml");

/// Digests of the patches in earlier releases. They render the same from the variables that they have.
const EARLIER_PATCHES: [&str; 2] = [
    "043521571e906ca68f378bc21ef5934aa2b899da8c513a4149a6fb47be62c026",
    "57e75d29f501d82919d2a1c51d213ee4be7e21a47748ea7870c3092188436920",
];

/// Where the patches of a stored class come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// This release.
    Current,
    /// An earlier release.
    Earlier,
    /// A user, or a later release.
    Other,
}

/// Returns the origin of a stored class.
pub fn origin(class: &DynamicObject) -> Result<Origin> {
    let patches = &class.data["spec"]["patches"];
    let digest = crypto::pki::sha256(patches.to_string().as_bytes());
    Ok(if *patches == spec()?["patches"] {
        Origin::Current
    } else if EARLIER_PATCHES.contains(&digest.as_str()) {
        Origin::Earlier
    } else {
        Origin::Other
    })
}

/// Reads a Cluster of the class that has its defaults.
pub fn definition(cluster: &DynamicObject) -> Option<Definition> {
    Definition::read(&json!(cluster))
}

/// Returns the spec of the class as it is released.
pub fn spec() -> Result<Value> {
    let class = manifest::documents(MANIFEST)?
        .into_iter()
        .find(|object| object["kind"] == "ClusterClass");
    Ok(class.context("the manifest has no ClusterClass")?["spec"].take())
}

/// Returns the name of a Cluster's class, or an empty text.
pub fn name_of(cluster: &DynamicObject) -> &str {
    text(cluster, "/spec/topology/classRef/name")
}

/// Returns the namespace of a Cluster's class.
pub fn namespace_of(cluster: &DynamicObject) -> String {
    match text(cluster, "/spec/topology/classRef/namespace") {
        "" => cluster.namespace().unwrap_or_default(),
        other => other.to_owned(),
    }
}

/// Returns the value of a Cluster's variable, or null.
pub fn variable<'a>(cluster: &'a DynamicObject, name: &str) -> &'a Value {
    let variables = items(&cluster.data["spec"]["topology"]["variables"]);
    let found = variables.iter().find(|variable| variable["name"] == name);
    found.map_or(&Value::Null, |variable| &variable["value"])
}
