//! Rules for a `KubeadmConfigSpec` that its schema cannot express. Webhooks of both kubeadm
//! providers check them.

use std::collections::{BTreeMap, HashSet};

use super::{
    files::{DiskSetup, Encoding, File, TableType, User},
    spec::{Format, KubeadmConfigSpec},
    v1beta2::TemplateMeta,
};
use crate::token::Token;

/// An invalid field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// Path of the field.
    pub field: String,
    /// The rule that the field violates.
    pub message: String,
}

/// Returns all violations in a spec at `path`. `ignition` is the feature gate for the Ignition
/// format.
pub fn validate(spec: &KubeadmConfigSpec, path: &str, ignition: bool) -> Vec<Violation> {
    let mut found = Vec::new();
    files(&spec.files, path, &mut found);
    users(&spec.users, path, &mut found);
    formats(spec, path, ignition, &mut found);
    if let Some(setup) = &spec.disk_setup {
        disks(setup, path, &mut found);
    }
    let tokens = spec
        .init_configuration
        .iter()
        .flat_map(|init| &init.bootstrap_tokens)
        .enumerate();
    for (index, _) in tokens.filter(|(_, token)| Token::parse(&token.token).is_err()) {
        let field = format!("{path}.initConfiguration.bootstrapTokens[{index}].token");
        add(
            &mut found,
            field,
            "must be of the form [a-z0-9]{6}.[a-z0-9]{16}",
        );
    }
    let discovery = spec
        .join_configuration
        .as_ref()
        .and_then(|join| join.discovery.as_ref());
    let config = discovery.and_then(|discovery| discovery.file.as_ref()?.kube_config.as_ref());
    if config
        .is_some_and(|config| config.user.auth_provider.is_some() && config.user.exec.is_some())
    {
        let field = format!("{path}.joinConfiguration.discovery.file.kubeConfig.user");
        add(
            &mut found,
            field,
            "authProvider and exec cannot both be set",
        );
    }
    found
}

/// Checks that the machine that initializes a control plane and those that join it have the same
/// timeout for health checks, as v1beta1 has a single field for both.
pub fn validate_health_check_timeouts(spec: &KubeadmConfigSpec, path: &str) -> Vec<Violation> {
    let limit = |timeouts: Option<&super::spec::Timeouts>| {
        timeouts?.control_plane_component_health_check_seconds
    };
    let init = limit(
        spec.init_configuration
            .as_ref()
            .and_then(|init| init.timeouts.as_ref()),
    );
    let join = limit(
        spec.join_configuration
            .as_ref()
            .and_then(|join| join.timeouts.as_ref()),
    );
    let mut found = Vec::new();
    if init != join {
        let shown = |limit: Option<i32>| {
            limit.map_or_else(|| "unset".to_owned(), |limit| limit.to_string())
        };
        for section in ["initConfiguration", "joinConfiguration"] {
            let message = format!(
                "must be the same in initConfiguration ({}) and joinConfiguration ({})",
                shown(init),
                shown(join)
            );
            add(
                &mut found,
                format!("{path}.{section}.timeouts.controlPlaneComponentHealthCheckSeconds"),
                message,
            );
        }
    }
    found
}

/// Returns all violations in the labels and annotations of a template.
pub fn validate_metadata(metadata: &TemplateMeta, path: &str) -> Vec<Violation> {
    let mut found = Vec::new();
    for (key, value) in &metadata.labels {
        if let Err(reason) = qualified_name(key) {
            add(&mut found, format!("{path}.labels[{key}]"), reason);
        }
        if !value.is_empty() && !is_name(value) {
            let reason = format!(
                "{value:?} must be at most 63 letters, digits, '-', '_' and '.', with a letter or \
                 digit at both ends"
            );
            add(&mut found, format!("{path}.labels[{key}]"), reason);
        }
    }
    for key in metadata.annotations.keys() {
        // The prefix of an annotation may contain upper-case letters.
        if let Err(reason) = qualified_name(&key.to_lowercase()) {
            add(&mut found, format!("{path}.annotations[{key}]"), reason);
        }
    }
    if size(&metadata.annotations) > ANNOTATIONS_LIMIT {
        add(
            &mut found,
            format!("{path}.annotations"),
            format!("must not exceed {ANNOTATIONS_LIMIT} bytes in total"),
        );
    }
    found
}

/// Maximum total size of the annotations of an object, in bytes.
const ANNOTATIONS_LIMIT: usize = 256 * 1024;

fn size(map: &BTreeMap<String, String>) -> usize {
    map.iter().map(|(key, value)| key.len() + value.len()).sum()
}

/// Checks that a text can be the key of a label or taint. The error explains the format.
pub fn qualified_name(key: &str) -> Result<(), &'static str> {
    let (prefix, name) = key
        .split_once('/')
        .map_or((None, key), |(prefix, name)| (Some(prefix), name));
    if !is_name(name) {
        return Err(
            "the name must be 1 to 63 letters, digits, '-', '_' and '.', with a letter or digit \
             at both ends",
        );
    }
    if prefix.is_some_and(|prefix| !is_subdomain(prefix)) {
        return Err(
            "the prefix before '/' must be a DNS name of lower-case letters, digits, '-' and '.'",
        );
    }
    Ok(())
}

fn is_name(text: &str) -> bool {
    let is_edge = |edge: Option<char>| edge.is_some_and(|edge| edge.is_ascii_alphanumeric());
    let is_inner = |inner: char| inner.is_ascii_alphanumeric() || "-_.".contains(inner);
    text.len() <= 63
        && is_edge(text.chars().next())
        && is_edge(text.chars().last())
        && text.chars().all(is_inner)
}

/// Whether a text is a DNS-1123 subdomain, as names of objects must be.
pub fn is_subdomain(text: &str) -> bool {
    let is_inner =
        |inner: char| inner.is_ascii_lowercase() || inner.is_ascii_digit() || inner == '-';
    let is_label = |label: &str| {
        !label.is_empty()
            && !label.starts_with('-')
            && !label.ends_with('-')
            && label.chars().all(is_inner)
    };
    text.len() <= 253 && text.split('.').all(is_label)
}

/// Returns major, minor and patch number of CoreDNS from an image tag: `v1.12.4`, `1.12`,
/// `v1.12.4-v4.2.3`.
pub fn dns_version(tag: &str) -> Option<(u64, u64, u64)> {
    let numbers = tag.strip_prefix('v').unwrap_or(tag);
    let end = numbers
        .find(|letter: char| !letter.is_ascii_digit() && letter != '.')
        .unwrap_or(numbers.len());
    if !numbers[end..].is_empty() && !numbers[end..].starts_with(['-', '_']) {
        return None;
    }
    let mut parts = numbers[..end].split('.').map(|part| part.parse().ok());
    let version = (
        parts.next()??,
        parts.next().unwrap_or(Some(0))?,
        parts.next().unwrap_or(Some(0))?,
    );
    parts.next().is_none().then_some(version)
}

fn add(found: &mut Vec<Violation>, field: String, message: impl Into<String>) {
    found.push(Violation {
        field,
        message: message.into(),
    });
}

fn files(files: &[File], path: &str, found: &mut Vec<Violation>) {
    let mut paths = HashSet::new();
    for (index, file) in files.iter().enumerate() {
        let field = format!("{path}.files[{index}]");
        if !file.content.is_empty() && file.content_from.is_some() {
            add(
                found,
                field.clone(),
                "content and contentFrom cannot both be set",
            );
        }
        if let Some(source) = &file.content_from {
            required(
                &source.secret.name,
                format!("{field}.contentFrom.secret.name"),
                found,
            );
            required(
                &source.secret.key,
                format!("{field}.contentFrom.secret.key"),
                found,
            );
        }
        if !paths.insert(&file.path) {
            add(
                found,
                format!("{field}.path"),
                format!("{} is already used by another file", file.path),
            );
        }
    }
}

fn users(users: &[User], path: &str, found: &mut Vec<Violation>) {
    for (index, user) in users.iter().enumerate() {
        let field = format!("{path}.users[{index}]");
        if !user.passwd.is_empty() && user.passwd_from.is_some() {
            add(
                found,
                field.clone(),
                "passwd and passwdFrom cannot both be set",
            );
        }
        if let Some(source) = &user.passwd_from {
            required(
                &source.secret.name,
                format!("{field}.passwdFrom.secret.name"),
                found,
            );
            required(
                &source.secret.key,
                format!("{field}.passwdFrom.secret.key"),
                found,
            );
        }
    }
}

fn disks(setup: &DiskSetup, path: &str, found: &mut Vec<Violation>) {
    for (index, partition) in setup.partitions.iter().enumerate() {
        let field = format!("{path}.diskSetup.partitions[{index}]");
        let sum: i32 = partition
            .disk_layout
            .iter()
            .map(|part| part.percentage)
            .sum();
        if sum > 100 {
            add(
                found,
                format!("{field}.diskLayout"),
                format!("the percentages must not exceed 100 in total, but add up to {sum}"),
            );
        }
        // Only the schema of v1beta2 checks this.
        if partition.layout.is_some() && !partition.disk_layout.is_empty() {
            add(found, field, "layout and diskLayout cannot both be set");
        }
    }
}

fn required(value: &str, field: String, found: &mut Vec<Violation>) {
    if value.is_empty() {
        add(found, field, "must not be empty");
    }
}

fn formats(spec: &KubeadmConfigSpec, path: &str, enabled: bool, found: &mut Vec<Violation>) {
    let is_ignition = spec.format == Some(Format::Ignition);
    if !enabled {
        let gate = "can be set only if the KubeadmBootstrapFormatIgnition feature gate is enabled";
        if is_ignition {
            add(found, format!("{path}.format"), gate);
        }
        if spec.ignition.is_some() {
            add(found, format!("{path}.ignition"), gate);
        }
        return;
    }
    if !is_ignition {
        if spec.ignition.is_some() {
            add(
                found,
                format!("{path}.format"),
                "must be \"ignition\" when the ignition field is set",
            );
        }
        return;
    }
    let unsupported = "is not supported when format is \"ignition\"";
    for (index, user) in spec
        .users
        .iter()
        .enumerate()
        .filter(|(_, user)| user.inactive == Some(true))
    {
        add(
            found,
            format!("{path}.users[{index}].inactive"),
            format!("{unsupported} (user {})", user.name),
        );
    }
    for (index, file) in spec.files.iter().enumerate() {
        if file.defer == Some(true) {
            add(found, format!("{path}.files[{index}].defer"), unsupported);
        }
        if matches!(file.encoding, Some(Encoding::Gzip | Encoding::GzipBase64)) {
            add(
                found,
                format!("{path}.files[{index}].encoding"),
                unsupported,
            );
        }
    }
    if !spec.boot_commands.is_empty() {
        add(found, format!("{path}.bootCommands"), unsupported);
    }
    let Some(setup) = &spec.disk_setup else {
        return;
    };
    for (index, partition) in setup.partitions.iter().enumerate() {
        if partition
            .table_type
            .is_some_and(|table| table != TableType::Gpt)
        {
            let field = format!("{path}.diskSetup.partitions[{index}].tableType");
            add(found, field, "must be \"gpt\" when format is \"ignition\"");
        }
    }
    for (index, filesystem) in setup.filesystems.iter().enumerate() {
        let field = format!("{path}.diskSetup.filesystems[{index}]");
        if !filesystem.replace_fs.is_empty() {
            add(found, format!("{field}.replaceFS"), unsupported);
        }
        if !filesystem.partition.is_empty() {
            add(found, format!("{field}.partition"), unsupported);
        }
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;
    use serde_json::{Value, json};

    use super::*;

    #[rstest]
    #[case(
        json!({
            "files": [{
                "path": "/a",
                "content": "x",
                "contentFrom": {"secret": {"name": "s", "key": "k"}},
            }],
        }),
        "spec.files[0]"
    )]
    #[case(json!({"files": [{"path": "/a"}, {"path": "/a"}]}), "spec.files[1].path")]
    #[case(
        json!({"users": [{"name": "u", "passwdFrom": {"secret": {"name": "", "key": "k"}}}]}),
        "spec.users[0].passwdFrom.secret.name"
    )]
    #[case(json!({"ignition": {"containerLinuxConfig": {"strict": true}}}), "spec.format")]
    #[case(json!({"format": "ignition", "bootCommands": ["x"]}), "spec.bootCommands")]
    #[case(
        json!({"format": "ignition", "files": [{"path": "/a", "defer": true}]}),
        "spec.files[0].defer"
    )]
    #[case(
        json!({"format": "ignition", "files": [{"path": "/a", "encoding": "gzip"}]}),
        "spec.files[0].encoding"
    )]
    #[case(
        json!({"format": "ignition", "users": [{"name": "u", "inactive": true}]}),
        "spec.users[0].inactive"
    )]
    #[case(
        json!({
            "diskSetup": {
                "partitions": [{
                    "device": "/dev/b",
                    "diskLayout": [{"percentage": 70}, {"percentage": 31}],
                }],
            },
        }),
        "spec.diskSetup.partitions[0].diskLayout"
    )]
    #[case(
        json!({
            "diskSetup": {
                "partitions": [{
                    "device": "/dev/b",
                    "layout": true,
                    "diskLayout": [{"percentage": 70}],
                }],
            },
        }),
        "spec.diskSetup.partitions[0]"
    )]
    #[case(
        json!({"files": [{"path": "/a", "contentFrom": {"secret": {"name": "s", "key": ""}}}]}),
        "spec.files[0].contentFrom.secret.key"
    )]
    #[case(
        json!({
            "users": [{
                "name": "u",
                "passwd": "x",
                "passwdFrom": {"secret": {"name": "s", "key": "k"}},
            }],
        }),
        "spec.users[0]"
    )]
    #[case(
        json!({
            "format": "ignition",
            "diskSetup": {"partitions": [{"device": "/dev/b", "layout": true, "tableType": "mbr"}]},
        }),
        "spec.diskSetup.partitions[0].tableType"
    )]
    #[case(
        json!({
            "format": "ignition",
            "diskSetup": {
                "filesystems": [{"device": "/dev/b", "filesystem": "xfs", "replaceFS": "ntfs"}],
            },
        }),
        "spec.diskSetup.filesystems[0].replaceFS"
    )]
    #[case(
        json!({
            "format": "ignition",
            "diskSetup": {
                "filesystems": [{"device": "/dev/b", "filesystem": "xfs", "partition": "auto"}],
            },
        }),
        "spec.diskSetup.filesystems[0].partition"
    )]
    #[case(
        json!({"initConfiguration": {"bootstrapTokens": [{"token": "ABCDEF.0123456789abcdef"}]}}),
        "spec.initConfiguration.bootstrapTokens[0].token"
    )]
    #[case(
        json!({
            "joinConfiguration": {
                "discovery": {
                    "file": {
                        "kubeConfigPath": "/a",
                        "kubeConfig": {
                            "user": {"exec": {"command": "a"}, "authProvider": {"name": "b"}},
                        },
                    },
                },
            },
        }),
        "spec.joinConfiguration.discovery.file.kubeConfig.user"
    )]
    fn violation_names_its_field(#[case] spec: Value, #[case] field: &str) {
        let spec: KubeadmConfigSpec = serde_json::from_value(spec).unwrap();
        let fields: Vec<_> = validate(&spec, "spec", true)
            .into_iter()
            .map(|found| found.field)
            .collect();
        assert_eq!(fields, [field]);
    }

    #[test]
    fn accepts_fields_that_the_format_supports() {
        let spec = json!({
            "format": "ignition",
            "ignition": {"containerLinuxConfig": {"strict": true}},
            "files": [{"path": "/a", "encoding": "base64"}, {"path": "/b"}],
            "users": [{"name": "u", "inactive": false}],
            "diskSetup": {
                "partitions": [{
                    "device": "/dev/b",
                    "tableType": "gpt",
                    "diskLayout": [{"percentage": 60}, {"percentage": 40}],
                }],
                "filesystems": [{"device": "/dev/b", "filesystem": "xfs"}],
            },
            "initConfiguration": {"bootstrapTokens": [{"token": "abcdef.0123456789abcdef"}]},
        });
        assert_eq!(
            validate(&serde_json::from_value(spec).unwrap(), "spec", true),
            []
        );
    }

    #[rstest]
    #[case(json!({}), true)]
    #[case(
        json!({"initConfiguration": {"timeouts": {"controlPlaneComponentHealthCheckSeconds": 9}}}),
        false
    )]
    #[case(
        json!({"joinConfiguration": {"timeouts": {"controlPlaneComponentHealthCheckSeconds": 9}}}),
        false
    )]
    #[case(json!({
        "initConfiguration": {"timeouts": {"controlPlaneComponentHealthCheckSeconds": 9}},
        "joinConfiguration": {"timeouts": {"controlPlaneComponentHealthCheckSeconds": 9}},
    }), true)]
    fn requires_equal_health_check_timeouts(#[case] spec: Value, #[case] fits: bool) {
        let found = validate_health_check_timeouts(&serde_json::from_value(spec).unwrap(), "spec");
        assert_eq!(found.is_empty(), fits, "{found:?}");
        assert!(
            fits || found[1].field
                == "spec.joinConfiguration.timeouts.controlPlaneComponentHealthCheckSeconds"
        );
    }

    #[rstest]
    #[case(
        json!({
            "labels": {"a": "", "node-role.kubernetes.io/control-plane": "", "x.y/Z_1": "v1.2-3"},
            "annotations": {"Example.com/a": "any text: {}"},
        }),
        &[]
    )]
    #[case(json!({"labels": {"-a": "b"}}), &["m.labels[-a]"])]
    #[case(json!({"labels": {"A.b/c": "d"}}), &["m.labels[A.b/c]"])]
    #[case(json!({"labels": {"a": "b c"}}), &["m.labels[a]"])]
    #[case(json!({"labels": {"a/b/c": ""}}), &["m.labels[a/b/c]"])]
    #[case(json!({"annotations": {"a b": ""}}), &["m.annotations[a b]"])]
    fn validates_template_metadata(#[case] metadata: Value, #[case] fields: &[&str]) {
        let found = validate_metadata(&serde_json::from_value(metadata).unwrap(), "m");
        assert_eq!(
            found
                .iter()
                .map(|found| found.field.as_str())
                .collect::<Vec<_>>(),
            fields
        );
    }

    #[test]
    fn limits_total_size_of_annotations() {
        let metadata = TemplateMeta {
            annotations: [("a".to_owned(), "x".repeat(ANNOTATIONS_LIMIT))].into(),
            ..Default::default()
        };
        assert_eq!(validate_metadata(&metadata, "m")[0].field, "m.annotations");
    }

    #[test]
    fn refuses_ignition_when_gate_is_disabled() {
        let spec: KubeadmConfigSpec =
            serde_json::from_value(json!({"format": "ignition"})).unwrap();
        assert_eq!(validate(&spec, "spec", false)[0].field, "spec.format");
        assert!(validate(&spec, "spec", true).is_empty());
    }
}
