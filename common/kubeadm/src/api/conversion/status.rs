//! Conversion of the status of a `KubeadmConfig`.

use serde_json::{Map, Value, json};

use super::value::{object, take};

/// Converts the status from v1beta1 to v1beta2.
pub(super) fn status_to_v1beta2(object: &mut Value, restored: &Value) {
    let Some(status) = object.get_mut("status").and_then(Value::as_object_mut) else {
        return;
    };
    let ready = take(status, "ready");
    conditions_to_v1beta2(status);
    let before = restored["status"]["initialization"]["dataSecretCreated"].as_bool();
    let created = match ready.and_then(|ready| ready.as_bool()) {
        Some(true) => Some(true),
        _ => before.filter(|created| !created),
    };
    if let Some(created) = created {
        status.insert(
            "initialization".to_owned(),
            json!({"dataSecretCreated": created}),
        );
    }
    if status.is_empty()
        && let Some(fields) = object.as_object_mut()
    {
        fields.remove("status");
    }
}

/// Converts the status from v1beta2 to v1beta1.
pub(super) fn status_to_v1beta1(object: &mut Value) {
    let Some(status) = object.get_mut("status").and_then(Value::as_object_mut) else {
        return;
    };
    let created =
        take(status, "initialization").and_then(|facts| facts["dataSecretCreated"].as_bool());
    conditions_to_v1beta1(status);
    status.insert("ready".to_owned(), json!(created.unwrap_or(false)));
}

/// Moves v1beta1 conditions and failures to `deprecated.v1beta1`, and the conditions in `v1beta2`
/// to `conditions`.
pub fn conditions_to_v1beta2(status: &mut Map<String, Value>) {
    let mut v1beta1 = Map::new();
    for field in ["conditions", "failureReason", "failureMessage"] {
        if let Some(value) = take(status, field) {
            v1beta1.insert(field.to_owned(), value);
        }
    }
    if let Some(conditions) = take(status, "v1beta2")
        .and_then(|mut v1beta2| v1beta2.as_object_mut()?.remove("conditions"))
    {
        status.insert("conditions".to_owned(), conditions);
    }
    if !v1beta1.is_empty() {
        status.insert("deprecated".to_owned(), json!({"v1beta1": v1beta1}));
    }
}

/// Reverts [`conditions_to_v1beta2`].
pub fn conditions_to_v1beta1(status: &mut Map<String, Value>) {
    let v1beta2 = take(status, "conditions");
    let v1beta1 = object(status, "deprecated").and_then(|deprecated| take(deprecated, "v1beta1"));
    status.remove("deprecated");
    if let Some(conditions) = v1beta2 {
        status.insert(
            "v1beta2".to_owned(),
            Value::from_iter([("conditions", conditions)]),
        );
    }
    if let Some(Value::Object(fields)) = v1beta1 {
        for field in ["conditions", "failureReason", "failureMessage"] {
            if let Some(value) = fields.get(field) {
                status.insert(field.to_owned(), value.clone());
            }
        }
    }
}
