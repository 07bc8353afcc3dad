//! Rules for `metadata` that hold for every kind (`apimachinery/pkg/api/validation`,
//! `registry/rest`).

use serde_json::{Map, Value, json};

use crate::{errors::FieldError, object, registry::Resource};

/// The fields of `ObjectMeta`. Others are removed, as decoding into the type does.
const KNOWN: [&str; 15] = [
    "annotations",
    "creationTimestamp",
    "deletionGracePeriodSeconds",
    "deletionTimestamp",
    "finalizers",
    "generateName",
    "generation",
    "labels",
    "managedFields",
    "name",
    "namespace",
    "ownerReferences",
    "resourceVersion",
    "selfLink",
    "uid",
];
/// Maximum size of all annotations of an object.
const ANNOTATION_BYTES: usize = 256 * 1024;
const SUBDOMAIN: &str = "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric \
                         characters, '-' or '.', and must start and end with an alphanumeric \
                         character (e.g. 'example.com', regex used for validation is \
                         '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')";
const LABEL: &str = "must be at most 63 alphanumeric characters, '-', '_' or '.', and must start \
                     and end with an alphanumeric character";

/// Removes what decoding into `ObjectMeta` removes: unknown fields, nulls, and empty lists, maps
/// and texts. An empty list of managed fields is kept, because it requests their removal.
pub fn normalise(object: &mut Value) {
    let Some(fields) = object.as_object_mut() else {
        return;
    };
    let metadata = fields
        .entry("metadata")
        .or_insert_with(|| Value::Object(Map::new()));
    if metadata.is_null() {
        *metadata = Value::Object(Map::new());
    }
    let Some(metadata) = metadata.as_object_mut() else {
        return;
    };
    metadata.retain(|name, value| {
        let is_empty = match &*value {
            Value::Null => true,
            Value::Object(fields) => fields.is_empty(),
            Value::Array(items) => items.is_empty() && name != "managedFields",
            Value::String(text) => text.is_empty(),
            Value::Number(number) => number.as_i64() == Some(0) && name == "generation",
            Value::Bool(_) => false,
        };
        !is_empty && KNOWN.contains(&name.as_str())
    });
    for name in ["labels", "annotations"] {
        if let Some(texts) = metadata.get_mut(name).and_then(Value::as_object_mut) {
            texts
                .values_mut()
                .filter(|value| value.is_null())
                .for_each(|value| *value = json!(""));
        }
    }
}

/// Validates the metadata of a new or changed object.
pub fn validate(resource: &Resource, object: &Value) -> Vec<FieldError> {
    let mut errors = Vec::new();
    let name = object::name(object);
    if name.is_empty() {
        errors.push(FieldError::required(
            "metadata.name",
            "name or generateName is required",
        ));
    } else if resource.behaviour.has_path_names {
        if [".", ".."].contains(&name) || name.contains(['/', '%']) {
            errors.push(FieldError::invalid(
                "metadata.name",
                name,
                "must be a valid path segment name",
            ));
        }
    } else if !is_subdomain(name) {
        errors.push(FieldError::invalid("metadata.name", name, SUBDOMAIN));
    }
    errors.extend(validate_maps(object));
    errors.extend(validate_owners(object));
    for (index, finalizer) in object::finalizers(object).into_iter().enumerate() {
        let is_standard = ["orphan", "foregroundDeletion", "kubernetes"].contains(&finalizer);
        if !resource.behaviour.is_custom && !finalizer.contains('/') && !is_standard {
            let why = "name is neither a standard finalizer name nor is it fully qualified";
            errors.push(FieldError::invalid(
                format!("metadata.finalizers[{index}]"),
                finalizer,
                why,
            ));
        }
    }
    errors
}

/// Validates a change of metadata.
pub fn validate_update(new: &Value, old: &Value) -> Vec<FieldError> {
    let mut errors = Vec::new();
    if object::is_deleting(old) {
        let before = object::finalizers(old);
        let added: Vec<_> = object::finalizers(new)
            .into_iter()
            .filter(|name| !before.contains(name))
            .collect();
        if !added.is_empty() {
            let shown: Vec<_> = added.iter().map(|name| format!("{name:?}")).collect();
            errors.push(FieldError::forbidden(
                "metadata.finalizers",
                format!(
                    "no new finalizers can be added if the object is being deleted, found new \
                     finalizers []string{{{}}}",
                    shown.join(", ")
                ),
            ));
        }
    }
    for name in [
        "name",
        "namespace",
        "uid",
        "deletionTimestamp",
        "deletionGracePeriodSeconds",
    ] {
        let new = &new["metadata"][name];
        let old = &old["metadata"][name];
        if new != old {
            errors.push(FieldError::invalid(
                format!("metadata.{name}"),
                new.clone(),
                "field is immutable",
            ));
        }
    }
    errors
}

fn validate_maps(object: &Value) -> Vec<FieldError> {
    let texts = |name: &str| {
        let map = object
            .get("metadata")
            .and_then(|metadata| metadata.get(name))
            .and_then(Value::as_object);
        map.into_iter()
            .flatten()
            .map(|(key, value)| (key.as_str(), value.as_str().unwrap_or_default()))
    };
    let mut errors = Vec::new();
    for (key, value) in texts("labels") {
        let wrong = [
            (key, is_qualified_name(key)),
            (value, value.is_empty() || is_label(value)),
        ];
        let wrong = wrong.into_iter().filter(|(_, is_valid)| !is_valid);
        errors.extend(wrong.map(|(text, _)| FieldError::invalid("metadata.labels", text, LABEL)));
    }
    let invalid = texts("annotations").filter(|(key, _)| !is_qualified_name(&key.to_lowercase()));
    errors.extend(invalid.map(|(key, _)| FieldError::invalid("metadata.annotations", key, LABEL)));
    if texts("annotations")
        .map(|(key, value)| key.len() + value.len())
        .sum::<usize>()
        > ANNOTATION_BYTES
    {
        let body = format!("Too long: may not be more than {ANNOTATION_BYTES} bytes");
        errors.push(FieldError {
            field: "metadata.annotations".into(),
            reason: "FieldValueTooLong",
            body,
        });
    }
    errors
}

fn validate_owners(object: &Value) -> Vec<FieldError> {
    let mut errors = Vec::new();
    for (index, owner) in object::owners(object).enumerate() {
        for name in ["apiVersion", "kind", "name", "uid"] {
            if owner
                .get(name)
                .and_then(Value::as_str)
                .is_none_or(str::is_empty)
            {
                errors.push(FieldError::required(
                    format!("metadata.ownerReferences[{index}].{name}"),
                    "must not be empty",
                ));
            }
        }
    }
    if object::owners(object)
        .filter(|owner| owner["controller"] == true)
        .count()
        > 1
    {
        let references = object["metadata"]["ownerReferences"].clone();
        let why = "Only one reference can have Controller set to true";
        errors.push(FieldError::invalid(
            "metadata.ownerReferences",
            references,
            why,
        ));
    }
    errors
}

/// Whether a text is a DNS subdomain (`IsDNS1123Subdomain`).
fn is_subdomain(text: &str) -> bool {
    let is_alphanumeric = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let is_part = |part: &str| {
        part.starts_with(is_alphanumeric)
            && part.ends_with(is_alphanumeric)
            && part.chars().all(|c| is_alphanumeric(c) || c == '-')
    };
    text.len() <= 253 && text.split('.').all(is_part)
}

fn is_label(text: &str) -> bool {
    let is_alphanumeric = |c: char| c.is_ascii_alphanumeric();
    text.len() <= 63
        && text.starts_with(is_alphanumeric)
        && text.ends_with(is_alphanumeric)
        && text
            .chars()
            .all(|c| is_alphanumeric(c) || "-_.".contains(c))
}

/// Whether a text is a name with an optional domain before it, such as `example.com/name`.
fn is_qualified_name(text: &str) -> bool {
    match text.split_once('/') {
        Some((domain, name)) => is_subdomain(domain) && is_label(name),
        None => is_label(text),
    }
}
