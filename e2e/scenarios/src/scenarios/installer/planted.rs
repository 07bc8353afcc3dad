//! Plants secrets where a report reads, and searches the report for them and for the real ones.

use std::{fs::File, io};

use anyhow::{Result, bail, ensure};
use base64::{Engine, engine::general_purpose::STANDARD};
use environment::steps;
use flate2::read::GzDecoder;
use serde_json::json;

use super::workstation::{CIFS_PASSWORD, Workstation};
use crate::scenarios::{manual, private_registry};

/// This harmless word beside the secrets shows that the report has read their place.
const MARKER: &str = "planted";
const TOKEN: &str = "abcdef.0123456789abcdef";
const PROXY_PASSWORD: &str = "proxy-secret";

/// Writes secrets to the consoles and into an Event, and returns them with the real ones.
pub async fn plant(workstation: &Workstation<'_>) -> Result<Vec<String>> {
    let environment = workstation.environment;
    let login = STANDARD.encode(format!("puller:{}", private_registry::PASSWORD));
    let mut secrets = [
        manual::PASSWORD,
        private_registry::PASSWORD,
        &login,
        TOKEN,
        CIFS_PASSWORD,
    ]
    .map(str::to_owned)
    .to_vec();
    let text = format!(
        "{MARKER} {} http://me:{PROXY_PASSWORD}@proxy",
        secrets.join(" ")
    );
    secrets.push(PROXY_PASSWORD.to_owned());
    for vm in workstation.vms().await? {
        let print = format!(
            "(echo {text}; cat /var/lib/kubelet/pki/kubelet.key \
             /etc/kubernetes/pki/*.key) | tee /dev/console"
        );
        let printed = steps::run_in_guest(environment, &vm, &["sh", "-c", &print]).await?;
        secrets.extend(
            printed
                .lines()
                .filter(|line| line.len() == 64)
                .map(str::to_owned),
        );
    }
    ensure!(secrets.len() > 20, "the machines have printed no keys");
    let event = json!({
        "apiVersion": "v1",
        "kind": "Event",
        "metadata": {"name": MARKER},
        "involvedObject": {"namespace": "default"},
        "message": text,
    });
    workstation.create(&event).await?;
    Ok(secrets)
}

/// Fails if an archive has a secret, or lacks a file with one of these endings.
pub fn search(
    workstation: &Workstation<'_>,
    archive: &str,
    secrets: &[String],
    expected: &[&str],
) -> Result<()> {
    let mut names = Vec::new();
    let mut marked = Vec::new();
    for entry in
        tar::Archive::new(GzDecoder::new(File::open(workstation.home.join(archive))?)).entries()?
    {
        let entry = entry?;
        let name = entry.path()?.display().to_string();
        let text = io::read_to_string(entry)?;
        if let Some(index) = secrets.iter().position(|secret| text.contains(secret)) {
            bail!("{name} has secret number {index}");
        }
        marked.extend(text.contains(MARKER).then(|| name.clone()));
        names.push(name);
    }
    for place in ["/site", "/events.txt"] {
        ensure!(
            marked.iter().any(|name| name.contains(place)),
            "only {marked:?} have the marker"
        );
    }
    for ending in ["versions.txt", "conditions.json", "why.txt"]
        .iter()
        .chain(expected)
    {
        ensure!(
            names.iter().any(|name| name.ends_with(ending)),
            "{names:?} lack {ending}"
        );
    }
    Ok(())
}
