//! What all operations that replace Machines share: the proof that a successor is possible, the
//! replacement of workers, and the rule for waits that need a person.

mod act;
pub(crate) mod control_plane;
mod current;
mod groups;
pub(crate) mod stall;
pub(crate) mod template;
pub(crate) mod workers;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ManagedFieldsEntry, ObjectMeta};
use kubeadm::api::spec::KubeadmConfigSpec;
use manager::{Manager, ReconcileError, Writer, secrets::SecretCache};
use serde_json::{Value, json};

pub use self::act::EFFECTS;
use crate::{credentials::Reader, external_objects::ExternalObjects};

/// Reads what a replacement needs, and has workers replaced.
pub(crate) struct Replacer {
    writer: Writer,
    pub secrets: SecretCache,
    objects: ExternalObjects,
}

impl Replacer {
    pub fn new(manager: &Manager) -> Self {
        let objects = ExternalObjects::new(manager.client(), manager.clock());
        Self {
            writer: manager.writer(),
            secrets: manager.secrets(),
            objects,
        }
    }
}

/// Returns the managers of a field such as `spec.rollout.after`.
fn managers<'a>(
    metadata: &'a ObjectMeta,
    field: &str,
) -> impl Iterator<Item = &'a ManagedFieldsEntry> + use<'a> {
    let pointer = format!("/f:{}", field.replace('.', "/f:"));
    let entries = metadata.managed_fields.iter().flatten();
    entries.filter(move |entry| {
        entry
            .fields_v1
            .as_ref()
            .is_some_and(|fields| fields.0.pointer(&pointer).is_some())
    })
}

/// Names the last writer of a field for a message.
pub(crate) fn owner_of(metadata: &ObjectMeta, field: &str) -> String {
    let others = managers(metadata, field)
        .filter(|entry| entry.manager.as_deref() != Some(crate::api::names::FIELD_MANAGER));
    match others
        .max_by_key(|entry| &entry.time)
        .and_then(|entry| entry.manager.as_deref())
    {
        Some("capi-topology") => "spec.topology of the Cluster (capi-topology)".to_owned(),
        Some(manager) => manager.to_owned(),
        None => "a tool or policy that has left no field manager".to_owned(),
    }
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// Describes a Secret that the files or the users of boot data need, and that is missing.
async fn missing_reference(
    reader: Reader<'_>,
    spec: &KubeadmConfigSpec,
) -> Result<Option<String>, ReconcileError> {
    let spec = json!(spec);
    for (list, field) in [("files", "contentFrom"), ("users", "passwdFrom")] {
        for item in items(&spec[list]) {
            let reference = &item[field]["secret"];
            let Some((name, key)) = reference["name"].as_str().zip(reference["key"].as_str())
            else {
                continue;
            };
            if reader
                .get(name)
                .await?
                .is_none_or(|secret| manager::secrets::value(&secret, key).is_none())
            {
                return Ok(Some(format!(
                    "Secret {name} with the key {key} of {list}.{field} is missing: create it"
                )));
            }
        }
    }
    Ok(None)
}
