//! The ClusterClass of the DCS provider, and what its variables mean for machines.

pub mod topology;
pub mod variables;

use anyhow::{Context, Result};
use kube::{ResourceExt, core::DynamicObject};
use serde_json::Value;

use crate::{
    manifest,
    object::{items, text},
};

/// Name of the class.
pub const NAME: &str = "basalt-v1";
/// Default of the variable `credentialsSecret`.
pub const CREDENTIALS_SECRET: &str = "dcs-credentials";

/// The class with its add-ons.
pub const MANIFEST: &str = include_str!("../../../infra-dcs/templates/basalt-v1.yaml");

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
