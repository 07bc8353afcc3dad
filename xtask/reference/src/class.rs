//! Variables of the ClusterClass, from their schemas.

use anyhow::Result;
use kubectl_basalt::{
    class::variables::{Replaces, Scope, effects},
    object::{is_empty, items},
};
use serde_json::Value;

use crate::markdown::cell;

const INTRODUCTION: &str = "\
# Variables of the class

The [file of a cluster](../clusters.md) sets these variables of `basalt-v1`. A group can override
those whose change replaces machines *by group*; only the machines whose value changes are replaced.

Beside the limits in the table, all [bootstrap data](../boot-data.md) of one machine must fit into 1 MiB.

| Variable | Type | Limits | Default | A change replaces | Description |
|---|---|---|---|---|---|
";

/// Returns the page for the spec of the class.
pub fn page(class: &Value) -> Result<String> {
    let effects = effects(class)?;
    let mut page = INTRODUCTION.to_owned();
    for variable in items(&class["variables"]) {
        let name = variable["name"].as_str().unwrap_or_default();
        let effect = effects[name];
        let machines = match effect.replaces {
            Replaces::Nothing => "nothing",
            Replaces::ControlPlane => "the control plane",
            Replaces::Workers => "workers",
            Replaces::All => "all machines",
        };
        let replaces = match effect.scope {
            Scope::Cluster => machines.to_owned(),
            Scope::Group => format!("{machines}, by group"),
        };
        page += &rows(
            name,
            &variable["schema"]["openAPIV3Schema"],
            variable["required"] == true,
            &replaces,
        );
    }
    Ok(page)
}

fn rows(path: &str, schema: &Value, is_required: bool, replaces: &str) -> String {
    let default = match &schema["default"] {
        _ if is_required => "required".to_owned(),
        default if is_empty(default) => String::new(),
        default => format!("`{default}`"),
    };
    let description = cell(schema["description"].as_str().unwrap_or_default());
    let mut text = format!(
        "| `{path}` | {} | {} | {default} | {replaces} | {description} |\n",
        type_of(schema),
        limits(schema).join(", ")
    );
    let (separator, object) = schema
        .get("items")
        .map_or((".", schema), |item| ("[].", item));
    for (name, field) in object["properties"].as_object().into_iter().flatten() {
        let is_required = items(&object["required"])
            .iter()
            .any(|required| required == name);
        text += &rows(&format!("{path}{separator}{name}"), field, is_required, "");
    }
    text
}

fn limits(schema: &Value) -> Vec<String> {
    let mut found = Vec::new();
    for (key, before, after) in [
        ("minimum", "at least ", ""),
        ("maximum", "at most ", ""),
        ("maxItems", "", " items"),
        ("maxProperties", "", " entries"),
        ("maxLength", "", " characters"),
    ] {
        found.extend(
            schema
                .get(key)
                .map(|limit| format!("{before}{limit}{after}")),
        );
    }
    let inner = schema.get("items").or(schema.get("additionalProperties"));
    found.extend(
        inner
            .into_iter()
            .flat_map(limits)
            .map(|limit| format!("each {limit}")),
    );
    found
}

fn type_of(schema: &Value) -> String {
    let values: Vec<_> = items(&schema["enum"])
        .iter()
        .filter_map(Value::as_str)
        .collect();
    match (schema.get("items"), schema.get("additionalProperties")) {
        (Some(item), _) => format!("list of {}", type_of(item)),
        (_, Some(value)) => format!("map of {}", type_of(value)),
        _ if values.is_empty() => schema["type"].as_str().unwrap_or_default().to_owned(),
        _ => format!("`{}`", values.join("`, `")),
    }
}
