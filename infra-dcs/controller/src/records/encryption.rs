//! The encryption keys that a control plane machine has got, as part of its record.

use aws_lc_rs::digest;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The encryption configuration that a control plane machine has got.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeysInUse {
    /// Whether it is from the files of the machine's KubeadmConfig, and not from a Secret.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub from_files: bool,
    /// Fingerprints of the keys with which the API server writes; empty if they are unknown.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<String>,
}

impl KeysInUse {
    /// Describes a configuration.
    pub fn of(configuration: &str, from_files: bool) -> Self {
        Self { from_files, keys: fingerprints(configuration, 1) }
    }
}

/// Returns the fingerprints of the first keys of each resource. etcd's values name the provider and the key, so these
/// are part of a fingerprint. It does not reveal a random key.
pub fn fingerprints(configuration: &str, count: usize) -> Vec<String> {
    let document: Value = serde_saphyr::from_str(configuration).unwrap_or_default();
    let items = |list: &Value| list.as_array().cloned().unwrap_or_default();
    let mut found = Vec::new();
    for resource in items(&document["resources"]) {
        for provider in items(&resource["providers"]).iter().take(count) {
            for (kind, settings) in provider.as_object().into_iter().flatten() {
                for key in items(&settings["keys"]).iter().take(count) {
                    let hash =
                        digest::digest(&digest::SHA256, format!("{kind} {} {}", key["name"], key["secret"]).as_bytes());
                    found.push(hex::encode(&hash.as_ref()[..6]));
                }
            }
        }
    }
    found
}
