//! Completes boot data in cloud-config format, which cloud-init reads from a config drive.

use base64::{Engine, engine::general_purpose::STANDARD};
use ignition::{contains_token, data_url, replace_tokens, yaml};
use serde_json::{Value, json};

use super::{Addition, Changes, DISK_SETUP_PATH, NODE_ADDRESS_PATH, RenderError, TextFile};

/// First lines of a cloud-config document: the format, and before it the marker of a Jinja
/// template.
const HEADER: &str = "#cloud-config\n";
const TEMPLATE_HEADER: &str = "## template: jinja\n";
const COMMANDS: &str = "runcmd";

/// Returns the setting with which cloud-init keeps its instance at boots without the medium. It
/// would otherwise take the machine for a new one, and replace its network configuration and host
/// keys.
pub(super) fn keep_instance() -> Addition {
    Addition::at(
        "/etc/cloud/cloud.cfg.d/90-dcs.cfg",
        "manual_cache_clean: true\n",
        0o644,
    )
}

/// Adds files and commands, and replaces placeholders in existing files.
pub(super) fn complete(value: &[u8], changes: &Changes<'_>) -> Result<Vec<u8>, RenderError> {
    let wrong = |reason: String| RenderError::CloudConfig(reason);
    let text = std::str::from_utf8(value).map_err(|_| wrong("not UTF-8".to_owned()))?;
    let is_template = text.starts_with("## template: jinja");
    if !text.lines().any(|line| line.trim() == "#cloud-config") {
        return Err(wrong("the line \"#cloud-config\" is missing".to_owned()));
    }
    let mut document: Value =
        serde_saphyr::from_str(text).map_err(|error| wrong(error.to_string()))?;
    if document.is_null() {
        document = json!({});
    }
    let fields = document
        .as_object_mut()
        .ok_or_else(|| wrong("not a map".to_owned()))?;
    let files = fields.entry("write_files").or_insert_with(|| json!([]));
    let files = files
        .as_array_mut()
        .ok_or_else(|| wrong("write_files is not a list".to_owned()))?;
    for file in files.iter_mut() {
        change_file(file, changes)?;
    }
    for addition in &changes.files {
        let path = &addition.path;
        let present = files.iter().position(|file| file["path"] == path.as_str());
        match present {
            Some(_) if addition.yields => continue,
            Some(index) => {
                files.remove(index);
            }
            None => {}
        }
        files.push(json!({
            "path": path,
            "owner": "root:root",
            "permissions": format!("0{:o}", addition.mode),
            // Encode the content, so that neither YAML nor the template engine interprets it.
            "encoding": "b64",
            "content": STANDARD.encode(&addition.content),
        }));
    }
    let commands = fields.entry(COMMANDS).or_insert(Value::Null);
    if commands.is_null() {
        *commands = json!([]);
    }
    add_commands(
        commands
            .as_array_mut()
            .ok_or_else(|| wrong("runcmd is not a list".to_owned()))?,
        changes.has_disks(),
    );
    let body = yaml::document(&document);
    let header = if is_template { TEMPLATE_HEADER } else { "" };
    Ok(format!("{header}{HEADER}{body}").into_bytes())
}

/// Makes the commands wait for the address and the disks. cloud-init runs them as one script, which
/// continues after errors.
fn add_commands(commands: &mut Vec<Value>, has_disks: bool) {
    let guarded = |script: &str| json!(format!("bash {script} || exit 1"));
    if has_disks {
        // The disks are set up where the user calls the script, because earlier commands may
        // install what it needs.
        let texts = commands.iter().map(Value::to_string);
        let mut before_kubeadm = texts
            .take_while(|text| !text.contains("kubeadm init") && !text.contains("kubeadm join"));
        let position = before_kubeadm
            .position(|text| text.contains(DISK_SETUP_PATH))
            .unwrap_or_default();
        commands.insert(position, guarded(DISK_SETUP_PATH));
    }
    commands.insert(0, guarded(NODE_ADDRESS_PATH));
}

/// Returns the compression of a file in base64 as `data_url` names it, or `None` for a file in
/// plain text.
fn packing(file: &Value) -> Option<&'static str> {
    match file["encoding"].as_str()? {
        "b64" | "base64" => Some(""),
        "gz+b64" | "gzip+base64" | "gz+base64" | "gzip+b64" => Some("gzip"),
        _ => None,
    }
}

/// Returns the content of a file, or `None` if it is not text.
fn text_of(file: &Value) -> Result<Option<String>, data_url::DataUrlError> {
    let Some(content) = file["content"].as_str() else {
        return Ok(None);
    };
    let Some(gzip) = packing(file) else {
        return Ok(Some(content.to_owned()));
    };
    Ok(String::from_utf8(data_url::unpack(&format!("data:;base64,{content}"), gzip)?).ok())
}

fn change_file(file: &mut Value, changes: &Changes<'_>) -> Result<(), RenderError> {
    let path = file["path"].as_str().unwrap_or_default().to_owned();
    let broken = |source| {
        RenderError::Placeholder(ignition::PlaceholderError {
            path: path.clone(),
            source,
        })
    };
    let Some(text) = text_of(file).map_err(broken)? else {
        return Ok(());
    };
    let changed = replace_tokens(&text, changes.tokens);
    if let Some(replaced) = &changed
        && let Some((token, _)) = changes
            .tokens
            .iter()
            .find(|(token, _)| contains_token(replaced, token))
    {
        return Err(RenderError::PlaceholderLeft { path, token });
    }
    let changed = changes
        .of_kubeadm(&path, changed.as_ref().unwrap_or(&text))
        .or(changed);
    let Some(changed) = changed else {
        return Ok(());
    };
    file["content"] = match packing(file) {
        Some(gzip) => {
            let url = data_url::pack(changed.as_bytes(), gzip).map_err(broken)?;
            json!(
                url.split_once(',')
                    .map(|(_, data)| data)
                    .unwrap_or_default()
            )
        }
        None => json!(changed),
    };
    Ok(())
}

/// Returns whether a document writes a file.
pub(super) fn has_file(value: &[u8], path: &str) -> bool {
    let document: Value =
        serde_saphyr::from_str(&String::from_utf8_lossy(value)).unwrap_or_default();
    document["write_files"]
        .as_array()
        .into_iter()
        .flatten()
        .any(|file| file["path"] == path)
}

/// Returns the paths and contents of all text files, and the commands. Returns nothing if the
/// document is invalid.
pub(super) fn texts(value: &[u8]) -> Vec<TextFile> {
    let document: Value =
        serde_saphyr::from_str(&String::from_utf8_lossy(value)).unwrap_or_default();
    let files = document["write_files"].as_array().into_iter().flatten();
    let files = files.filter_map(|file| {
        Some(TextFile {
            path: file["path"].as_str()?.to_owned(),
            text: text_of(file).ok()??,
        })
    });
    let commands = document[COMMANDS].as_array().into_iter().flatten();
    let commands: Vec<_> = commands.filter_map(Value::as_str).collect();
    files
        .chain([TextFile {
            path: COMMANDS.to_owned(),
            text: commands.join("\n"),
        }])
        .collect()
}

/// Returns `meta_data.json` of a config drive.
pub(super) fn meta_data(instance: &str, hostname: &str) -> Result<Vec<u8>, RenderError> {
    Ok(serde_json::to_vec(
        &json!({"uuid": instance, "hostname": hostname, "name": hostname}),
    )?)
}
