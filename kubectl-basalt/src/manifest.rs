//! Reads files with Kubernetes objects, as people write them.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, anyhow, ensure};
use kube::{ResourceExt, core::DynamicObject};
use serde_json::Value;

use crate::{object::ObjectReference, spelling};

/// Returns the documents of a file in YAML or JSON. A list is replaced by its items.
pub fn documents(text: &str) -> Result<Vec<Value>> {
    let text = text.trim_start_matches('\u{feff}');
    // YAML cannot have several objects of JSON in a row, as `jq` prints them.
    let as_json = serde_json::Deserializer::from_str(text).into_iter();
    let documents: Vec<Value> = match as_json.collect::<Result<Vec<_>, _>>() {
        Ok(stream) if stream.len() > 1 => stream,
        // The excerpt of the file could show a Secret.
        _ => serde_saphyr::from_multiple(text)
            .map_err(|error| anyhow!("{}", error.without_snippet()))?,
    };
    let documents = documents
        .into_iter()
        .flat_map(|document| match document.get("items") {
            Some(Value::Array(items)) => items.clone(),
            _ => vec![document],
        });
    Ok(documents.filter(|document| !document.is_null()).collect())
}

/// An object in a file.
#[derive(Debug)]
pub struct Document {
    /// All fields, also those that its kind does not have.
    pub written: Value,
    /// The object.
    pub object: DynamicObject,
}

/// Returns the objects of a file. Each document must be one, and none may occur twice.
pub fn objects(text: &str) -> Result<Vec<Document>> {
    let objects = any_objects(text)?;
    ensure!(!objects.is_empty(), "it has no Kubernetes objects");
    ensure_unique(&objects)?;
    Ok(objects)
}

/// Returns the objects of one of several files.
pub fn any_objects(text: &str) -> Result<Vec<Document>> {
    let numbered = documents(text)?.into_iter().zip(1..);
    numbered
        .map(|(written, number)| {
            let object = object(&written).with_context(|| format!("document {number}"))?;
            Ok(Document { written, object })
        })
        .collect()
}

/// Fails if an object occurs twice. One without a namespace may be in that of the other.
pub fn ensure_unique(documents: &[Document]) -> Result<()> {
    let mut seen: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for document in documents {
        let reference = ObjectReference::of(&document.object);
        let own = &reference.namespace;
        let namespaces = seen.entry(reference.to_string()).or_default();
        let is_same = |other: &String| other == own || other.is_empty() || own.is_empty();
        ensure!(
            !namespaces.iter().any(is_same),
            "{reference} occurs twice; remove one"
        );
        namespaces.push(reference.namespace);
    }
    Ok(())
}

fn object(written: &Value) -> Result<DynamicObject> {
    for (parent, field) in [
        (written, "apiVersion"),
        (written, "kind"),
        (written, "metadata"),
        (&written["metadata"], "name"),
    ] {
        let present = parent
            .as_object()
            .into_iter()
            .flat_map(|fields| fields.keys());
        let hint = spelling::closest(field, present.map(String::as_str))
            .map(|found| format!("; is {found} misspelled or empty?"));
        ensure!(
            !parent[field].is_null(),
            "{field} is missing{}",
            hint.unwrap_or_default()
        );
    }
    // These become parts of a URL.
    for field in ["name", "namespace"] {
        let name = written["metadata"][field].as_str().unwrap_or_default();
        let is_valid = name
            .chars()
            .all(|letter| letter.is_ascii_alphanumeric() || "-.:_".contains(letter));
        ensure!(
            is_valid,
            "metadata.{field}: {name:?} is not valid; use lower-case letters, digits and hyphens"
        );
    }
    serde_json::from_value(written.clone())
        .context("metadata: put names, labels and annotations such as \"true\" and \"3\" in quotes")
}

/// Returns the namespace that the objects name, if any does.
pub fn namespace(documents: &[Document]) -> Result<Option<String>> {
    let mut named: BTreeSet<_> = documents
        .iter()
        .filter_map(|document| document.object.namespace())
        .collect();
    ensure!(
        named.len() < 2,
        "its objects are in the namespaces {named:?}; use one file for each"
    );
    Ok(named.pop_first())
}
