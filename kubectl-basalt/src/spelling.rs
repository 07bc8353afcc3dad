//! Finds misspelled fields by comparing objects with their OpenAPI schemas.

use serde_json::Value;

use crate::{class, object::items};

/// Returns the candidate that a word most likely stands for.
pub fn closest<'a>(word: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let word = word.to_lowercase();
    candidates
        .into_iter()
        .map(|candidate| {
            (
                strsim::jaro_winkler(&word, &candidate.to_lowercase()),
                candidate,
            )
        })
        .filter(|(similarity, _)| *similarity > 0.8)
        .max_by(|(one, _), (other, _)| one.total_cmp(other))
        .map(|(_, candidate)| candidate)
}

/// Returns the advice for a word that is not among the candidates.
pub fn advice<'a>(word: &str, candidates: impl IntoIterator<Item = &'a str>) -> String {
    let candidates: Vec<_> = candidates.into_iter().collect();
    match closest(word, candidates.iter().copied()) {
        Some(candidate) => format!("did you mean {candidate}?"),
        None if candidates.is_empty() => "there are none".to_owned(),
        None => format!("use one of {}", candidates.join(", ")),
    }
}

/// Describes each field of an object that its kind lacks. `api` is the OpenAPI document of its
/// group and version.
pub fn unknown_fields(object: &Value, api: &Value) -> Vec<String> {
    let schemas = api["components"]["schemas"]
        .as_object()
        .into_iter()
        .flatten();
    schemas
        .filter(|(_, schema)| {
            schema["x-kubernetes-group-version-kind"][0]["kind"] == object["kind"]
        })
        .flat_map(|(_, schema)| compare("", object, schema, api))
        .collect()
}

/// Describes each variable of a Cluster's topology, and each field of one, that its class lacks.
pub fn unknown_variables(topology: &Value, class_spec: &Value) -> Vec<String> {
    let overrides = items(&topology["workers"]["machineDeployments"])
        .iter()
        .chain([&topology["controlPlane"]])
        .flat_map(|group| items(&group["variables"]["overrides"]));
    let mut found = Vec::new();
    for variable in items(&topology["variables"]).iter().chain(overrides) {
        let Some(name) = variable["name"].as_str() else {
            continue;
        };
        let unknown = unknown_parts(name, &variable["value"], class_spec);
        if unknown.is_empty() {
            continue;
        }
        let current = class::spec().unwrap_or_default();
        if unknown_parts(name, &variable["value"], &current).is_empty() {
            found.push(format!(
                "the variable {name} needs a later class; apply {}.yaml of this release first",
                class::NAME
            ));
        } else {
            found.extend(unknown);
        }
    }
    found
}

fn unknown_parts(name: &str, value: &Value, class_spec: &Value) -> Vec<String> {
    let definitions = items(&class_spec["variables"]);
    if let Some(definition) = definitions.iter().find(|known| known["name"] == name) {
        let schema = &definition["schema"]["openAPIV3Schema"];
        return compare(&format!("{name}."), value, schema, &Value::Null);
    }
    let names = definitions
        .iter()
        .filter_map(|known| known["name"].as_str());
    vec![format!("unknown variable {name}; {}", advice(name, names))]
}

fn compare(prefix: &str, value: &Value, schema: &Value, api: &Value) -> Vec<String> {
    let reference = schema["allOf"][0]["$ref"].as_str();
    let schema = reference
        .and_then(|reference| api.pointer(reference.trim_start_matches('#')))
        .unwrap_or(schema);
    match (value, schema["properties"].as_object()) {
        (Value::Array(items), _) => items
            .iter()
            .flat_map(|item| compare(prefix, item, &schema["items"], api))
            .collect(),
        (Value::Object(fields), Some(known)) => fields
            .iter()
            .flat_map(|(name, field)| match known.get(name) {
                Some(schema) => compare(&format!("{prefix}{name}."), field, schema, api),
                None => vec![format!(
                    "unknown field {prefix}{name}; {}",
                    advice(name, known.keys().map(String::as_str))
                )],
            })
            .collect(),
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn asks_for_the_current_class_if_that_has_the_variable_or_its_field() {
        let schema = json!({"items": {"properties": {"kubernetes": {}}}});
        let earlier =
            json!({"variables": [{"name": "versions", "schema": {"openAPIV3Schema": schema}}]});
        let refusal = |name: &str, value: Value| {
            let topology = json!({"variables": [{"name": name, "value": value}]});
            unknown_variables(&topology, &earlier).concat()
        };
        assert!(refusal("certSANs", json!(["a"])).contains("of this release first"));
        assert!(
            refusal("versions", json!([{"etcd": "3.6.16-0"}])).contains("of this release first")
        );
        assert!(
            refusal("versions", json!([{"kubernets": ""}])).contains("did you mean kubernetes?")
        );
    }
}
