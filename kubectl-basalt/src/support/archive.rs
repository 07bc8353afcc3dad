//! Collects texts, and writes them without secrets.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    path::Path,
};

use anyhow::{Context, Result};
use base64::{Engine, engine::general_purpose::STANDARD};
use flate2::{Compression, write::GzEncoder};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;

use super::redaction::Redaction;

/// Number of bytes that an archive has of each log.
pub const LOG_LIMIT: u32 = 4 << 20;

/// An archive that is being collected.
#[derive(Default)]
pub struct Archive {
    files: BTreeMap<String, String>,
    unreadable: Vec<String>,
    secrets: BTreeSet<String>,
}

impl Archive {
    /// Adds a file, or the reason why it is missing.
    pub fn add(&mut self, name: &str, text: Result<String>) {
        if let Some(text) = self.note_error(name, text) {
            self.files.insert(name.to_owned(), text);
        }
    }

    /// Returns a value, or records why it is missing.
    pub fn note_error<T>(&mut self, name: &str, result: Result<T>) -> Option<T> {
        result
            .map_err(|error| self.unreadable.push(format!("{name}: {error:#}")))
            .ok()
    }

    /// Returns what is missing, and why.
    pub fn unreadable(&self) -> &[String] {
        &self.unreadable
    }

    /// Removes a password from all files, also from those that were added before.
    pub fn hide(&mut self, password: &str) {
        self.secrets.insert(password.trim().to_owned());
    }

    /// Hides the passwords in the Secret of a site or of a registry.
    pub fn hide_login(&mut self, secret: &Secret) {
        for (key, value) in secret.data.iter().flatten() {
            let value = String::from_utf8_lossy(&value.0);
            if key.ends_with("Key") {
                self.hide(&value);
            } else if key == "auth" {
                let encoded: String = value.split_whitespace().collect();
                let login = STANDARD.decode(&encoded).unwrap_or_default();
                self.hide(&encoded);
                self.hide(
                    String::from_utf8_lossy(&login)
                        .split_once(':')
                        .unwrap_or_default()
                        .1,
                );
            }
        }
    }

    /// Writes the archive as a tar file with gzip.
    pub fn write(&self, path: &Path) -> Result<()> {
        let redaction = Redaction::new(&self.secrets)?;
        let file =
            File::create(path).with_context(|| format!("cannot write {}", path.display()))?;
        let mut tar = tar::Builder::new(GzEncoder::new(file, Compression::default()));
        let unreadable = self.unreadable.join("\n");
        let files = self.files.iter().map(|(name, text)| (name.as_str(), text));
        for (name, text) in files.chain([("unreadable.txt", &unreadable)]) {
            let text = redaction.apply(text);
            let mut header = tar::Header::new_gnu();
            header.set_size(text.len().try_into()?);
            header.set_mode(0o644);
            header.set_mtime(Timestamp::now().as_second().try_into()?);
            tar.append_data(
                &mut header,
                format!("basalt-report/{name}"),
                text.as_bytes(),
            )?;
        }
        tar.into_inner()?.finish()?;
        Ok(())
    }
}
