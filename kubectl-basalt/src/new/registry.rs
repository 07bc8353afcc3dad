//! The questions for the registry of a cluster.

use std::fs;

use anyhow::{Context, Result, ensure};
use crypto::pki;
use serde::Deserialize;

use super::{
    flags::Flags,
    interview::{Interview, Question, path_in},
};
use crate::images::ImageRegistry;

/// The variable `registry` of the class.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Registry {
    pub(super) name: String,
    /// In PEM, or empty.
    pub(super) ca: String,
    /// The Secret with the login of the nodes.
    pub login_secret: Option<String>,
}

impl Registry {
    /// Returns the registry of the flags. Without a name, they change that of another cluster.
    pub(super) fn of_flags(
        interview: &mut Interview<'_>,
        flags: &Flags,
        inherited: Option<Self>,
    ) -> Result<Option<Self>> {
        if let (None, Some(inherited)) = (&flags.registry, inherited) {
            return Ok(Some(Self {
                name: inherited.name,
                ca: flags
                    .registry_ca
                    .as_deref()
                    .map_or(Ok(inherited.ca), certificates)?,
                login_secret: flags
                    .registry_login_secret
                    .clone()
                    .or(inherited.login_secret),
            }));
        }
        let given = [
            &flags.registry,
            &flags.registry_ca,
            &flags.registry_login_secret,
        ];
        given
            .into_iter()
            .any(Option::is_some)
            .then(|| Self::collect(interview, flags))
            .transpose()
    }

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
    let bytes = fs::read(path_in(path)).with_context(|| format!("cannot read {path}"))?;
    let mut blocks = pki::split(&String::from_utf8_lossy(&bytes));
    blocks.retain(|block| block.starts_with("-----BEGIN CERTIFICATE-----"));
    ensure!(!blocks.is_empty(), "{path} has no certificate in PEM");
    Ok(blocks.concat())
}

#[cfg(test)]
mod tests {
    use std::env;

    use super::*;

    #[test]
    fn finds_a_file_from_the_home_directory() {
        let home = env::home_dir().unwrap();
        let to_root = "../".repeat(home.components().count());
        let answer = format!("~/{to_root}{}/Cargo.toml", env!("CARGO_MANIFEST_DIR"));
        let error = certificates(&answer).unwrap_err().to_string();
        assert!(error.ends_with("has no certificate in PEM"), "{error}");
    }
}
