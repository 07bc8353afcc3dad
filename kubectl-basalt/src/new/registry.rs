//! The questions for the registry of a cluster.

use std::fs;

use anyhow::{Context, Result, ensure};
use crypto::pki;

use super::{
    flags::Flags,
    interview::{Interview, Question},
};
use crate::images::ImageRegistry;

/// The variable `registry` of the class.
pub struct Registry {
    pub(super) name: String,
    /// In PEM, or empty.
    pub(super) ca: String,
    /// The Secret with the login of the nodes.
    pub login_secret: Option<String>,
}

impl Registry {
    /// Asks for what the flags lack.
    pub fn collect(interview: &mut Interview<'_>, flags: &Flags) -> Result<Self> {
        let name = interview.answer(
            Question::new("registry", "Registry and path for the images"),
            flags.registry.as_deref(),
            |answer| Ok(answer.parse::<ImageRegistry>()?.to_string()),
        )?;
        let ca = interview.answer(
            Question::new("registry-ca", "File with the registry's private CA").optional(),
            flags.registry_ca.as_deref(),
            certificates,
        )?;
        Ok(Self {
            name,
            ca,
            login_secret: flags.registry_login_secret.clone(),
        })
    }
}

/// Returns only the certificates of a file, which may also have a key.
fn certificates(path: &str) -> Result<String> {
    if path.is_empty() {
        return Ok(String::new());
    }
    let bytes = fs::read(path).with_context(|| format!("cannot read {path}"))?;
    let mut blocks = pki::split(&String::from_utf8_lossy(&bytes));
    blocks.retain(|block| block.starts_with("-----BEGIN CERTIFICATE-----"));
    ensure!(!blocks.is_empty(), "{path} has no certificate in PEM");
    Ok(blocks.concat())
}
