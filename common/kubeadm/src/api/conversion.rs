//! Conversion between v1beta1 and v1beta2.
//!
//! Objects are converted as JSON, so that unknown fields are not lost. Like upstream, a conversion
//! to v1beta1 stores the v1beta2 object without its metadata in the annotation
//! `cluster.x-k8s.io/conversion-data`. From this annotation, a conversion to v1beta2 restores the
//! fields that v1beta1 does not have.

#[cfg(feature = "testing")]
pub mod round_trip;
#[cfg(feature = "testing")]
pub mod samples;
mod spec;
mod status;
mod value;

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

pub use spec::{spec_to_v1beta1, spec_to_v1beta2};
pub use status::{conditions_to_v1beta1, conditions_to_v1beta2};
pub use value::{
    go_duration, object, remove_empty, remove_empty_at, seconds_to_duration, take, take_seconds,
};

use cluster_api::labels::CONVERSION_DATA;

/// Errors of conversions.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum ConvertError {
    /// The kind or version is not supported.
    #[error("cannot convert {from} {kind} to {to}")]
    Unknown {
        /// Kind of the object.
        kind: String,
        /// Current API version.
        from: String,
        /// Desired API version.
        to: String,
    },
    /// The value of a field has no equivalent in the other version. The text names the field.
    #[error("{0}")]
    Field(String),
}

/// Converts a `KubeadmConfig` or `KubeadmConfigTemplate` to another API version of its group.
pub fn convert(object: Value, desired: &str) -> Result<Value, ConvertError> {
    let kind = object["kind"].as_str().unwrap_or_default().to_owned();
    let (place, has_status): (&'static [&'static str], bool) = match kind.as_str() {
        "KubeadmConfig" => (&["spec"], true),
        "KubeadmConfigTemplate" => (&["spec", "template", "spec"], false),
        _ => return Err(unknown(&object, desired)),
    };
    convert_with(
        object,
        desired,
        |object, restored| {
            if let Some(spec) = at_mut(object, place) {
                spec_to_v1beta2(spec, at(restored, place), &place.join("."))?;
            }
            remove_empty_at(object, place);
            if has_status {
                status::status_to_v1beta2(object, restored);
            } else {
                remove_empty_at(object, &["spec", "template", "metadata"]);
            }
            Ok(())
        },
        |object| {
            if let Some(spec) = at_mut(object, place) {
                spec_to_v1beta1(spec);
            }
            if has_status {
                status::status_to_v1beta1(object);
            }
            Ok(())
        },
    )
}

/// Converts an object with functions for its kind, and handles the annotation. `up` converts to
/// v1beta2. It also gets the v1beta2 object from the annotation, or `Null`. `down` converts to
/// v1beta1.
pub fn convert_with(
    mut object: Value,
    desired: &str,
    up: impl FnOnce(&mut Value, &Value) -> Result<(), ConvertError>,
    down: impl FnOnce(&mut Value) -> Result<(), ConvertError>,
) -> Result<Value, ConvertError> {
    let from = object["apiVersion"].as_str().unwrap_or_default().to_owned();
    if from == desired {
        return Ok(object);
    }
    let same_group = cluster_api::owner::group_of(&from) == cluster_api::owner::group_of(desired);
    match (same_group, version_of(&from), version_of(desired)) {
        (true, "v1beta1", "v1beta2") => {
            let restored = take_annotation(&mut object);
            up(&mut object, &restored)?;
        }
        (true, "v1beta2", "v1beta1") => {
            let hub = without_metadata(&object);
            down(&mut object)?;
            put_annotation(&mut object, hub);
        }
        _ => return Err(unknown(&object, desired)),
    }
    object["apiVersion"] = json!(desired);
    Ok(object)
}

fn unknown(object: &Value, desired: &str) -> ConvertError {
    ConvertError::Unknown {
        kind: object["kind"].as_str().unwrap_or_default().to_owned(),
        from: object["apiVersion"].as_str().unwrap_or_default().to_owned(),
        to: desired.to_owned(),
    }
}

fn version_of(api_version: &str) -> &str {
    api_version.rsplit('/').next().unwrap_or_default()
}

/// Returns the content of an object as JSON.
fn without_metadata(object: &Value) -> String {
    let is_content = |(field, _): &(&String, &Value)| {
        !["metadata", "apiVersion", "kind"].contains(&field.as_str())
    };
    let content: BTreeMap<_, _> = object
        .as_object()
        .into_iter()
        .flatten()
        .filter(is_content)
        .collect();
    serde_json::to_string(&content).unwrap_or_default()
}

fn take_annotation(object: &mut Value) -> Value {
    let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) else {
        return Value::Null;
    };
    let Some(annotations) = metadata
        .get_mut("annotations")
        .and_then(Value::as_object_mut)
    else {
        return Value::Null;
    };
    let text = annotations.remove(CONVERSION_DATA);
    if annotations.is_empty() {
        metadata.remove("annotations");
    }
    // A user may have changed the annotation. It is ignored if it is invalid.
    text.as_ref()
        .and_then(Value::as_str)
        .and_then(|text| serde_json::from_str(text).ok())
        .unwrap_or_default()
}

fn put_annotation(object: &mut Value, hub: String) {
    if let Some(fields) = object.as_object_mut() {
        let metadata = fields
            .entry("metadata")
            .or_insert_with(|| Value::Object(Map::new()));
        if let Some(metadata) = metadata.as_object_mut() {
            let annotations = metadata
                .entry("annotations")
                .or_insert_with(|| Value::Object(Map::new()));
            annotations[CONVERSION_DATA] = Value::String(hub);
        }
    }
}

/// Returns the value at a path of field names.
pub fn at<'a>(value: &'a Value, path: &[&str]) -> &'a Value {
    path.iter().fold(value, |value, field| &value[*field])
}

/// Returns the object at a path of field names.
pub fn at_mut<'a>(value: &'a mut Value, path: &[&str]) -> Option<&'a mut Map<String, Value>> {
    let mut place = value;
    for field in path {
        place = place.get_mut(*field)?;
    }
    place.as_object_mut()
}

#[cfg(test)]
mod tests;
