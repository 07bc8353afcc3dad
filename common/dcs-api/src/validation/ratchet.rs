//! Accepts updates of objects that violate newer rules, as long as the update does not change the
//! invalid fields.

use cluster_api::FieldError;
use serde::Serialize;
use serde_json::Value;

/// Returns the errors that an update introduces. An error is not new if the stored object has the
/// same error in the same field with the same value. Items of lists may have moved.
pub fn added<K: Serialize>(
    errors: Vec<FieldError>,
    new: &K,
    old: &K,
    validate_old: impl FnOnce() -> Vec<FieldError>,
) -> Vec<FieldError> {
    if errors.is_empty() {
        return errors;
    }
    let (Ok(new), Ok(old)) = (serde_json::to_value(new), serde_json::to_value(old)) else {
        return errors;
    };
    let mut known = validate_old();
    let is_added = |error: &FieldError| {
        let same = known.iter().position(|known| {
            known.message == error.message
                && without_indexes(&known.field) == without_indexes(&error.field)
                && value_at(&old, &known.field) == value_at(&new, &error.field)
        });
        same.map(|index| known.swap_remove(index)).is_none()
    };
    let mut errors = errors;
    errors.retain(is_added);
    errors
}

/// Splits a path such as `spec.pool[1].ip` into its parts. Keys in brackets may contain dots.
fn parts(path: &str) -> Vec<&str> {
    let mut parts = Vec::new();
    let mut rest = path;
    while !rest.is_empty() {
        let (part, after) = match rest.strip_prefix('[') {
            Some(bracketed) => bracketed.split_once(']').unwrap_or((bracketed, "")),
            None => rest.split_at(rest.find(['.', '[']).unwrap_or(rest.len())),
        };
        parts.push(part);
        rest = after.strip_prefix('.').unwrap_or(after);
    }
    parts
}

fn is_index(part: &str) -> bool {
    !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit())
}

fn without_indexes(path: &str) -> Vec<&str> {
    parts(path)
        .into_iter()
        .filter(|part| !is_index(part))
        .collect()
}

fn value_at<'a>(object: &'a Value, path: &str) -> Option<&'a Value> {
    parts(path)
        .into_iter()
        .try_fold(object, |value, part| match value {
            Value::Array(items) => items.get(part.parse::<usize>().ok()?),
            other => other.get(part),
        })
}

#[cfg(test)]
mod tests {
    use rstest::rstest;
    use serde_json::json;

    use super::*;

    #[test]
    fn splits_path_at_dots_and_brackets() {
        assert_eq!(parts("spec.pool[12].ip"), ["spec", "pool", "12", "ip"]);
        assert_eq!(
            parts("metadata.labels[a.b/c]"),
            ["metadata", "labels", "a.b/c"]
        );
    }

    #[rstest]
    #[case::unchanged(json!(["A", "b"]), "l[0]", 0)]
    #[case::moved(json!(["b", "A"]), "l[1]", 0)]
    #[case::changed(json!(["B", "b"]), "l[0]", 1)]
    #[case::other_field(json!(["A"]), "m[0]", 1)]
    fn ignores_errors_of_stored_object(
        #[case] new: Value,
        #[case] field: &str,
        #[case] expected: usize,
    ) {
        let old = json!({"l": ["A", "b"]});
        let new = json!({"l": new});
        let found = added(
            vec![FieldError::new(field, "upper case")],
            &new,
            &old,
            || vec![FieldError::new("l[0]", "upper case")],
        );
        assert_eq!(found.len(), expected);
    }
}
