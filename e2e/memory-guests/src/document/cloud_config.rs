//! `#cloud-config` documents, after the templates in them. Files are written; commands are
//! returned; other sections are only checked.

use base64::{Engine, prelude::BASE64_STANDARD};
use minijinja::{Environment, UndefinedBehavior, syntax::SyntaxConfig};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{checked_only, unzip, yaml};
use crate::{console::Console, files::Files};

/// First line of a document that is a template.
const TEMPLATE: &str = "## template: jinja";
const HEADER: &str = "#cloud-config";
/// Maximum number of steps of a template.
const TEMPLATE_FUEL: u64 = 1_000_000;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct CloudConfig {
    write_files: Vec<File>,
    bootcmd: Vec<String>,
    runcmd: Vec<String>,
    disk_setup: Option<Value>,
    fs_setup: Vec<FileSystem>,
    mounts: Vec<Value>,
    #[serde(rename = "users")]
    _users: Vec<User>,
    #[serde(rename = "ntp")]
    _ntp: Option<Ntp>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    path: String,
    #[serde(default)]
    content: String,
    #[serde(default)]
    encoding: String,
    #[serde(default)]
    permissions: Option<String>,
    #[serde(default)]
    append: bool,
    #[serde(default)]
    defer: bool,
    #[serde(default, rename = "owner")]
    _owner: String,
}

checked_only! {
    "snake_case":
    FileSystem { device, filesystem, label, partition, overwrite, replace_fs, extra_opts }
    Ntp { enabled, servers }
    User {
        name, gecos, groups, homedir, inactive, lock_passwd, passwd, primary_group, shell, sudo,
        ssh_authorized_keys
    }
}

/// A config drive in OpenStack's layout.
#[derive(Default)]
pub struct ConfigDrive {
    pub instance: String,
    pub hostname: String,
    /// `meta_data.json`, which templates refer to.
    pub meta_data: Value,
    pub user_data: Vec<u8>,
    /// `network_data.json`.
    pub network: Vec<u8>,
}

/// Applies the user data of a config drive. Returns the commands of `runcmd`.
pub fn apply(drive: &ConfigDrive, files: &Files, console: &Console) -> Result<String, String> {
    let text = std::str::from_utf8(&drive.user_data).map_err(|_| "the user data is not UTF-8")?;
    let rendered = match text.strip_prefix(TEMPLATE) {
        Some(template) => render(template.trim_start_matches('\n'), drive)?,
        None => text.to_owned(),
    };
    if rendered.lines().next().map(str::trim_end) != Some(HEADER) {
        return Err(format!(
            "the first line must be {HEADER:?}, or before it {TEMPLATE:?}"
        ));
    }
    let mut document = yaml::<Option<CloudConfig>>(&rendered)?.unwrap_or_default();
    document.write_files.sort_by_key(|file| file.defer);
    for file in &document.write_files {
        write(file, files).map_err(|reason| format!("write_files: {}: {reason}", file.path))?;
    }
    console.print(&format!("cloud-init: {} files", document.write_files.len()));
    document
        .bootcmd
        .iter()
        .for_each(|command| console.print(&format!("not executed: bootcmd: {command}")));
    let disks =
        document.disk_setup.iter().count() + document.fs_setup.len() + document.mounts.len();
    if disks > 0 {
        console.print("cloud-init: not executed: disk_setup, fs_setup, mounts");
    }
    let script = document.runcmd.join("\n");
    files.write(
        "/var/lib/cloud/instance/scripts/runcmd",
        0o700,
        script.as_bytes(),
    );
    Ok(script)
}

fn write(file: &File, files: &Files) -> Result<(), String> {
    let base64 = || {
        let text: String = file.content.split_whitespace().collect();
        BASE64_STANDARD
            .decode(text)
            .map_err(|_| "the content is not base64".to_owned())
    };
    let content = match file.encoding.as_str() {
        "" | "text/plain" => file.content.clone().into_bytes(),
        "b64" | "base64" => base64()?,
        "gz+b64" | "gzip+base64" | "gz+base64" | "gzip+b64" => unzip(&base64()?)?,
        other => return Err(format!("unknown encoding {other:?}")),
    };
    let mode = u32::from_str_radix(file.permissions.as_deref().unwrap_or("0644"), 8);
    let mode = mode.map_err(|_| "permissions are not an octal number such as '0644'")?;
    if file.append {
        files.append(&file.path, mode, &content);
    } else {
        files.write(&file.path, mode, content);
    }
    Ok(())
}

/// Renders a template as cloud-init does. Undefined variables are errors.
fn render(template: &str, drive: &ConfigDrive) -> Result<String, String> {
    let mut meta_data = drive.meta_data.clone();
    meta_data["local_hostname"] = json!(drive.hostname);
    meta_data["instance_id"] = json!(drive.instance);
    let v1 = json!({"local_hostname": drive.hostname, "instance_id": drive.instance});
    let variables = json!({"ds": {"meta_data": meta_data}, "v1": v1});
    // Errors contain the kind only, because the text may contain secrets.
    let wrong = |error: minijinja::Error| {
        format!(
            "template, line {}: {}",
            error.line().unwrap_or(0) + 1,
            error.kind()
        )
    };
    let mut environment = Environment::new();
    environment.set_undefined_behavior(UndefinedBehavior::Strict);
    let syntax = SyntaxConfig::builder()
        .keep_trailing_newline(true)
        .trim_blocks(true)
        .build();
    environment.set_syntax(syntax.map_err(wrong)?);
    environment.set_fuel(Some(TEMPLATE_FUEL));
    environment
        .render_str(
            template,
            minijinja::Value::from(minijinja::value::Serde(variables)),
        )
        .map_err(wrong)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn applied(text: &str) -> Result<(Files, String), String> {
        let hostname = "node-1".to_owned();
        let instance = "i".to_owned();
        let drive = ConfigDrive {
            hostname,
            instance,
            user_data: text.into(),
            ..ConfigDrive::default()
        };
        let files = Files::default();
        apply(&drive, &files, &Console::default()).map(|commands| (files, commands))
    }

    #[test]
    fn renders_templates_and_writes_files() {
        let text = "## template: jinja\n#cloud-config\nruncmd: [one, two]\nwrite_files:\n\
                    - {path: /a, permissions: '0600', content: '{{ ds.meta_data.local_hostname }}'}\n\
                    - {path: /a, append: true, encoding: b64, content: aGk=}\n";
        let (files, commands) = applied(text).unwrap();
        assert_eq!(
            (files.text("/a").unwrap().as_str(), commands.as_str()),
            ("node-1hi", "one\ntwo")
        );
    }

    #[test]
    fn rejects_unknown_keys_without_quoting_values() {
        for (text, expected) in [
            (
                "#cloud-config\nwrite_file: []\n",
                "unknown field `write_file`",
            ),
            (
                "#cloud-config\nruncmd: {secret: 1}\n",
                "invalid syntax, or a value of the wrong type",
            ),
            ("#!/bin/sh\n", "the first line must be"),
            (
                "## template: jinja\n#cloud-config\nruncmd: ['{{ secret }}']\n",
                "template, line 3: undefined value",
            ),
        ] {
            let reason = applied(text).map(drop).unwrap_err();
            assert!(
                reason.contains(expected) && !reason.contains("secret"),
                "{reason}"
            );
        }
    }
}
