//! Validation rules that the schema cannot express. Each error names the field and how to correct
//! it.

pub mod class;
mod cluster;
mod load_balancer;
mod machine;
mod pool;
mod pool_entries;
mod pool_reference;
pub mod ratchet;
pub mod related_objects;
mod remediation;

use std::net::IpAddr;

use cluster_api::FieldError;
use kubeadm::api::{v1beta2::TemplateMeta, validation::validate_metadata};
use serde::Serialize;

pub use cluster::{abandoned_volumes, cluster, cluster_template};
pub use load_balancer::missing_image;
pub use machine::{machine, template};
pub use pool::pool;
pub use remediation::{remediation, remediation_template};

/// Result of a validation: warnings if the object is valid, otherwise the errors.
pub type ValidationResult = Result<Vec<String>, Vec<FieldError>>;

/// Requirement for names that become part of other names.
const DNS_LABEL: &str =
    "must be 1 to 63 lower-case letters, digits and hyphens, and not begin or end with a hyphen";

/// The invalid fields of an object.
#[derive(Default)]
pub struct Errors(Vec<FieldError>);

/// What the validation of one object has found.
#[derive(Default)]
struct Findings {
    errors: Errors,
    warnings: Vec<String>,
}

impl Errors {
    /// Adds an invalid field.
    pub fn add(&mut self, field: impl Into<String>, message: impl Into<String>) {
        self.0.push(FieldError::new(field, message));
    }

    /// Removes the errors that the stored object already has; see [`ratchet`].
    fn of_update<K: Serialize>(
        self,
        new: &K,
        old: Option<&K>,
        validate: impl FnOnce(&K) -> Self,
    ) -> Self {
        let Some(old) = old else { return self };
        Self(ratchet::added(self.0, new, old, || validate(old).0))
    }

    /// Returns the errors, or else the warnings.
    pub fn into_result(self, warnings: Vec<String>) -> ValidationResult {
        if self.0.is_empty() {
            Ok(warnings)
        } else {
            Err(self.0)
        }
    }
}

fn template_metadata(metadata: Option<&crate::template::TemplateMeta>, errors: &mut Errors) {
    let Some(metadata) = metadata else { return };
    let metadata = TemplateMeta {
        labels: metadata.labels.clone().unwrap_or_default(),
        annotations: metadata.annotations.clone().unwrap_or_default(),
    };
    for found in validate_metadata(&metadata, "spec.template.metadata") {
        errors.add(found.field, found.message);
    }
}

/// Validates a mount point, which is inserted into the disk setup script and fstab.
fn mount_point(path: &str, field: &str, errors: &mut Errors) {
    let plain = |character: char| character.is_ascii_alphanumeric() || "/._-".contains(character);
    if !path.starts_with('/')
        || path.len() < 2
        || !path.chars().all(plain)
        || path.split('/').any(|part| part == "..")
    {
        errors.add(
            field,
            "must be an absolute path of letters, digits, '.', '_', '-' and '/'",
        );
    }
}

fn format_is_valid(format: Option<&String>, field: &str, errors: &mut Errors) {
    if let Some(format) = format
        && (format.is_empty()
            || !format
                .chars()
                .all(|character| character.is_ascii_alphanumeric()))
    {
        errors.add(
            field,
            "must be the name of a file system, such as xfs or ext4",
        );
    }
}

fn exclusive(
    path: &str,
    (field, value): (&str, Option<&String>),
    (other_field, other_value): (&str, Option<&String>),
    errors: &mut Errors,
) {
    if !is_empty(value) && !is_empty(other_value) {
        errors.add(
            format!("{path}.{other_field}"),
            format!("cannot be combined with {field}; set only one of them"),
        );
    }
}

fn is_empty(text: Option<&String>) -> bool {
    text.is_none_or(String::is_empty)
}

fn dns_servers(servers: Option<&String>, path: &str, errors: &mut Errors) {
    for server in servers
        .iter()
        .flat_map(|servers| servers.split(';'))
        .map(str::trim)
        .filter(|text| !text.is_empty())
    {
        if server.parse::<IpAddr>().is_err() {
            errors.add(
                format!("{path}.dns"),
                format!("{server:?} must be an IP address; separate servers with ';'"),
            );
        }
    }
}

fn is_dns_label(name: &str) -> bool {
    let inner = |character: char| {
        character.is_ascii_lowercase() || character.is_ascii_digit() || character == '-'
    };
    (1..=63).contains(&name.len())
        && name.chars().all(inner)
        && !name.starts_with('-')
        && !name.ends_with('-')
}

#[cfg(test)]
mod tests;
