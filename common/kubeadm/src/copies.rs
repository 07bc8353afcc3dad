//! The record of the values that the bootstrap data of a machine has copied from Secrets.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Annotation of the Secret with the bootstrap data. Its value is [`Copies`] as JSON.
pub const ANNOTATION: &str = "bootstrap.cluster.x-k8s.io/secret-digests";

/// A digest for each value, by `secret/key`.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Copies(BTreeMap<String, String>);

impl Copies {
    /// Records the value of a key in a Secret.
    pub fn add(&mut self, secret: &str, key: &str, value: &[u8]) {
        let digest = crypto::pki::sha256(value);
        self.0.insert(format!("{secret}/{key}"), digest);
    }

    /// Returns whether the copy has this value, or `None` if no copy is recorded.
    pub fn has(&self, secret: &str, key: &str, value: &[u8]) -> Option<bool> {
        let digest = self.0.get(&format!("{secret}/{key}"))?;
        Some(*digest == crypto::pki::sha256(value))
    }
}
