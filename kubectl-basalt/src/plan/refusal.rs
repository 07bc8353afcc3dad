//! Shortens the refusals of the API server, which quote values that can have passwords.

use kube::core::Status;

/// Returns whether the API server or a webhook has failed, which says nothing about the object. A
/// misspelled field in a server-side apply has the code 500 too, but no reason.
pub fn is_outage(status: &Status) -> bool {
    status.code == 429 || status.code >= 500 && !status.reason.is_empty()
}

/// Describes a server-side apply that needs force. Core takes a variable over if it adds the defaults
/// later, as when it had not read the class yet.
pub fn conflict(status: &Status) -> Option<String> {
    let mut causes = status.details.as_ref()?.causes.iter();
    let cause = causes.find(|cause| cause.reason == "FieldManagerConflict")?;
    Some(format!(
        "{}: {}; with --server-side, add --force-conflicts",
        cause.field.trim_start_matches('.'),
        cause.message
    ))
}

/// Returns one line for each cause of the refusal of an object of this kind.
pub fn describe(kind: &str, status: &Status) -> Vec<String> {
    if kind == "Secret" {
        return vec![format!("status {} {}", status.code, status.reason)];
    }
    let causes: Vec<_> = status
        .details
        .iter()
        .flat_map(|details| &details.causes)
        .map(|cause| match cause.field.as_str() {
            "" => cause.message.clone(),
            field => format!("{field}: {}", without_value(&cause.message)),
        })
        .collect();
    if causes.is_empty() {
        vec![status.message.clone()]
    } else {
        causes
    }
}

/// Removes the JSON of a whole variable, which Cluster API puts before the problem of one field.
fn without_value(message: &str) -> &str {
    ["}\": ", "]\": "]
        .iter()
        .filter_map(|end| Some(message.rsplit_once(end)?.1))
        .min_by_key(|rest| rest.len())
        .unwrap_or(message)
}
