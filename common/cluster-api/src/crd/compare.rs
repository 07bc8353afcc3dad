//! Compares the schemas of two CRDs, without their descriptions.
//!
//! Tests compare the CRDs of this project with published ones. Each difference must be allowed with
//! a reason, and each reason must match a difference.

use std::collections::BTreeMap;

use serde_json::{Value, json};

/// A difference between two CRDs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// Location of the difference, such as `kubeadmconfigs v1beta2 /spec/files[]/path/maxLength`.
    pub place: String,
    /// Value in this project's CRD.
    pub generated: Option<Value>,
    /// Value in the published CRD.
    pub published: Option<Value>,
}

impl std::fmt::Display for Difference {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let shown = |side: &Option<Value>| {
            side.as_ref()
                .map_or_else(|| "nothing".to_owned(), Value::to_string)
        };
        write!(
            formatter,
            "{}: generated {}, published {}",
            self.place,
            shown(&self.generated),
            shown(&self.published)
        )
    }
}

/// An intended difference.
pub struct Allowed {
    /// Part of the [`Difference::place`] of all differences that this allows.
    pub place: &'static str,
    /// Reason for the difference.
    pub reason: &'static str,
}

/// Returns all differences in names, versions and schemas.
pub fn differences(generated: &Value, published: &Value) -> Vec<Difference> {
    let plural = generated["spec"]["names"]["plural"]
        .as_str()
        .unwrap_or_default();
    let left = properties(generated);
    let right = properties(published);
    let places = left
        .keys()
        .chain(right.keys().filter(|place| !left.contains_key(*place)));
    places
        .filter(|place| left.get(*place) != right.get(*place))
        .map(|place| Difference {
            place: format!("{plural} {place}"),
            generated: left.get(place).cloned(),
            published: right.get(place).cloned(),
        })
        .collect()
}

/// Checks that exactly the allowed places differ.
///
/// # Panics
///
/// If a difference has no reason, or a reason has no difference.
pub fn assert_allowed(found: &[Difference], allowed: &[Allowed]) {
    let (unexplained, unused) = check_allowed(found, allowed);
    assert!(
        unexplained.is_empty(),
        "differences without a reason:\n{}",
        unexplained.join("\n")
    );
    assert!(
        unused.is_empty(),
        "reasons without a difference: {unused:?}"
    );
}

/// Returns the differences that are not allowed, and the allowed places without a difference.
fn check_allowed(found: &[Difference], allowed: &[Allowed]) -> (Vec<String>, Vec<&'static str>) {
    let covers =
        |allowed: &Allowed, difference: &Difference| difference.place.contains(allowed.place);
    let unexplained = found
        .iter()
        .filter(|difference| !allowed.iter().any(|allowed| covers(allowed, difference)));
    let unused = allowed
        .iter()
        .filter(|allowed| !found.iter().any(|difference| covers(allowed, difference)));
    (
        unexplained.map(ToString::to_string).collect(),
        unused.map(|allowed| allowed.place).collect(),
    )
}

/// Returns all properties of a CRD except for descriptions, by their location.
fn properties(definition: &Value) -> BTreeMap<String, Value> {
    let mut properties = BTreeMap::new();
    for (name, value) in definition["spec"]["names"]
        .as_object()
        .into_iter()
        .flatten()
    {
        properties.insert(format!("names/{name}"), value.clone());
    }
    properties.insert("scope".to_owned(), definition["spec"]["scope"].clone());
    for version in definition["spec"]["versions"]
        .as_array()
        .into_iter()
        .flatten()
    {
        let name = version["name"].as_str().unwrap_or_default();
        for flag in ["served", "storage", "deprecated"] {
            properties.insert(
                format!("{name} {flag}"),
                json!(version[flag].as_bool().unwrap_or(false)),
            );
        }
        for (subresource, value) in version["subresources"].as_object().into_iter().flatten() {
            properties.insert(format!("{name} subresources/{subresource}"), value.clone());
        }
        for (index, column) in version["additionalPrinterColumns"]
            .as_array()
            .into_iter()
            .flatten()
            .enumerate()
        {
            for (field, value) in column
                .as_object()
                .into_iter()
                .flatten()
                .filter(|(field, _)| *field != "description")
            {
                properties.insert(format!("{name} columns/{index}/{field}"), value.clone());
            }
        }
        flatten(
            &version["schema"]["openAPIV3Schema"],
            &format!("{name} "),
            &mut properties,
        );
    }
    properties
}

fn flatten(schema: &Value, place: &str, properties: &mut BTreeMap<String, Value>) {
    for (key, value) in schema.as_object().into_iter().flatten() {
        match key.as_str() {
            "description" => {}
            "properties" => {
                for (name, inner) in value.as_object().into_iter().flatten() {
                    flatten(inner, &format!("{place}/{name}"), properties);
                }
            }
            "items" => flatten(value, &format!("{place}[]"), properties),
            "additionalProperties" if value.is_object() => {
                flatten(value, &format!("{place}{{}}"), properties);
            }
            "required" => {
                for field in value
                    .as_array()
                    .into_iter()
                    .flatten()
                    .filter_map(Value::as_str)
                {
                    properties.insert(format!("{place}/{field} required"), json!(true));
                }
            }
            "enum" => {
                let mut values: Vec<String> = value
                    .as_array()
                    .into_iter()
                    .flatten()
                    .map(Value::to_string)
                    .collect();
                values.sort();
                properties.insert(format!("{place} enum"), json!(values));
            }
            _ => {
                properties.insert(format!("{place} {key}"), value.clone());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn definition(field: &Value, columns: &Value) -> Value {
        let schema = json!({
            "type": "object",
            "properties": {"spec": {"type": "object", "properties": {"a": field}}},
        });
        json!({"spec": {"names": {"plural": "things"}, "scope": "Namespaced", "versions": [{
            "name": "v1", "served": true, "storage": true, "additionalPrinterColumns": columns,
            "schema": {"openAPIV3Schema": schema},
        }]}})
    }

    #[test]
    fn compares_constraints_but_not_descriptions() {
        let text = |limit: i32, description: &str| json!({"type": "string", "maxLength": limit, "description": description});
        let age = |description: &str| json!([{"name": "Age", "type": "date", "description": description}]);
        let generated = definition(&text(5, "generated"), &age("generated"));
        assert!(
            differences(
                &generated,
                &definition(&text(5, "published"), &age("published"))
            )
            .is_empty()
        );
        let found = differences(&generated, &definition(&text(6, ""), &json!([])));
        let places: Vec<&str> = found
            .iter()
            .map(|difference| difference.place.as_str())
            .collect();
        assert_eq!(
            places,
            [
                "things v1 /spec/a maxLength",
                "things v1 columns/0/name",
                "things v1 columns/0/type"
            ]
        );
    }

    #[test]
    fn returns_unexplained_differences_and_unused_exceptions() {
        let found = differences(
            &definition(&json!({"type": "string", "maxLength": 5}), &json!([])),
            &definition(&json!({"type": "string", "enum": ["b", "a"]}), &json!([])),
        );
        let allow = |place| Allowed {
            place,
            reason: "a test",
        };
        let (unexplained, unused) =
            check_allowed(&found, &[allow("/spec/a maxLength"), allow("/spec/b")]);
        assert_eq!(
            unexplained,
            [r#"things v1 /spec/a enum: generated nothing, published ["\"a\"","\"b\""]"#]
        );
        assert_eq!(unused, ["/spec/b"]);
    }
}
