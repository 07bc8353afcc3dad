//! Schemas for fields whose derived schema would differ from the published CRDs.

use schemars::{Schema, SchemaGenerator, json_schema};
use serde_json::json;

/// Returns the schema of an `integer` without a format, as controller-gen generates it for Go's
/// `int`.
pub(super) fn integer(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"type": "integer"})
}

/// Returns the schema of an `integer` that is at least 0.
pub(super) fn integer_from_0(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"type": "integer", "minimum": 0})
}

/// Returns the schema of an `integer` that is at least 1.
pub(super) fn integer_from_1(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"type": "integer", "minimum": 1})
}

/// Returns the schema of a 64-bit `integer`.
pub(super) fn int64(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"type": "integer", "format": "int64"})
}

/// Returns the schema of a port number.
pub(super) fn port(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"type": "integer", "format": "int32", "minimum": 1, "maximum": 65535})
}

/// Returns the schema of a timestamp.
pub(super) fn date_time(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"type": "string", "format": "date-time"})
}

/// Returns the schema of a field with any value.
pub(super) fn anything(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"x-kubernetes-preserve-unknown-fields": true})
}

/// Returns the schema of a label selector.
pub(super) fn label_selector(_: &mut SchemaGenerator) -> Schema {
    let text = json!({"type": "string"});
    let requirement = json!({
        "type": "object",
        "required": ["key", "operator"],
        "properties": {
            "key": {"description": "key is the name of the label.", "type": "string"},
            "operator": {
                "description": "operator relates the label to `values`.",
                "type": "string",
                "enum": ["In", "NotIn", "Exists", "DoesNotExist"],
            },
            "values": {
                "description": "values lists values of the label. `In` and `NotIn` require it.",
                "type": "array",
                "minItems": 1,
                "items": text,
            },
        },
    });
    json_schema!({"type": "object", "x-kubernetes-map-type": "atomic", "properties": {
        "matchExpressions": {"description": "matchExpressions lists requirements that the labels must all meet.",
            "type": "array", "items": requirement},
        "matchLabels": {"description": "matchLabels lists labels that must all have the given value.",
            "type": "object", "additionalProperties": text},
    }})
}
