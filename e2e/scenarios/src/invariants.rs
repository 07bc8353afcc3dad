//! Invariants that every scenario checks before its clusters are deleted.

use std::{collections::BTreeSet, fs};

use anyhow::{Context, Result, bail};
use dcs_api::MachineReason;
use environment::{Environment, cluster::Shape, steps, tree};
use k8s_openapi::api::core::v1::{Event, Secret};
use kube::{
    Api,
    api::{DynamicObject, ListParams},
};
use regex::bytes::Regex;
use serde_json::Value;

/// Logs of programs that this project does not develop.
const OTHER_LOGS: &[&str] = &[
    "audit.log",
    "etcd.log",
    "kube-apiserver.log",
    "kube-controller-manager.log",
    "core.log",
];

/// Checks all invariants.
pub async fn hold(environment: &mut Environment, shape: &Shape) -> Result<()> {
    check_site(environment).await?;
    check_vms(environment, shape).await?;
    let objects = tree::objects(&environment.management.client, &shape.namespace).await?;
    check_conditions(&objects)?;
    let metrics = environment.metrics().await?;
    check_secrets(environment, shape, &objects, &metrics).await
}

/// Checks that each guest of a cluster has shut down by itself. A forced stop delays a rollout by
/// minutes, and may damage data.
pub async fn none_was_forced_off(environment: &Environment, shape: &Shape) -> Result<()> {
    let events: Api<Event> =
        Api::namespaced(environment.management.client.clone(), &shape.namespace);
    let forced = ListParams::default().fields(&format!("reason={}", MachineReason::ForcedStop));
    for event in events.list(&forced).await? {
        let machine = event.involved_object.name.unwrap_or_default();
        if machine.starts_with(&format!("{}-", shape.name)) {
            bail!(
                "the VM of {machine} was forced off: {}",
                event.message.unwrap_or_default()
            );
        }
    }
    Ok(())
}

/// No disk is attached to two VMs, no task is stuck, and no capacity is exceeded.
async fn check_site(environment: &Environment) -> Result<()> {
    let violations = environment.site.control("violations").await?;
    match violations.as_array() {
        Some(none) if none.is_empty() => Ok(()),
        _ => bail!("the site reports {violations}"),
    }
}

/// Each machine has one VM, and VM names are unique, so addresses are too.
async fn check_vms(environment: &Environment, shape: &Shape) -> Result<()> {
    let vms = steps::vms(environment, shape).await?;
    let machines = steps::machines(environment, shape).await?;
    let names: BTreeSet<&str> = vms.iter().filter_map(|vm| vm["name"].as_str()).collect();
    if vms.len() != machines.len() || names.len() != vms.len() {
        let machines: Vec<_> = machines
            .iter()
            .filter_map(|machine| machine.metadata.name.as_deref())
            .collect();
        let vms: Vec<_> = vms
            .iter()
            .map(|vm| format!("{} {} {}", vm["id"], vm["name"], vm["status"]))
            .collect();
        bail!("the machines {machines:?} have the VMs {vms:?}");
    }
    Ok(())
}

/// Each condition has a reason, and `Ready` or `Available` of a provider has a message unless it is
/// true. Core writes none for a Machine that is not available yet.
fn check_conditions(objects: &[DynamicObject]) -> Result<()> {
    for object in objects {
        let kind = object
            .types
            .as_ref()
            .map(|types| types.kind.as_str())
            .unwrap_or_default();
        let name = object.metadata.name.as_deref().unwrap_or_default();
        let is_of_core = object
            .types
            .as_ref()
            .is_some_and(|types| types.api_version.starts_with("cluster.x-k8s.io/"));
        for condition in object
            .data
            .pointer("/status/conditions")
            .and_then(Value::as_array)
            .into_iter()
            .flatten()
        {
            let text = |field: &str| condition[field].as_str().unwrap_or_default();
            let is_summary = !is_of_core && ["Ready", "Available"].contains(&text("type"));
            let needs_message =
                is_summary && text("status") != "True" && text("message").is_empty();
            if text("reason").is_empty() || needs_message {
                bail!("{kind} {name} does not explain the condition {condition}");
            }
        }
    }
    Ok(())
}

/// Logs, metrics, Events and objects contain no values of the Secrets of a namespace.
async fn check_secrets(
    environment: &Environment,
    shape: &Shape,
    objects: &[DynamicObject],
    metrics: &[(&str, String)],
) -> Result<()> {
    let client = &environment.management.client;
    let secrets: Api<Secret> = Api::namespaced(client.clone(), &shape.namespace);
    let mut values = BTreeSet::new();
    for secret in secrets.list(&ListParams::default()).await?.items {
        for (key, value) in secret.data.unwrap_or_default() {
            values.extend(secrets_of(&key, &String::from_utf8_lossy(&value.0)));
        }
    }
    if values.is_empty() {
        bail!("the namespace {} has no Secrets to check", shape.namespace);
    }
    let any: Vec<String> = values.iter().map(|value| regex::escape(value)).collect();
    let any = Regex::new(&any.join("|"))?;
    let check = |place: &str, text: &[u8]| match any.find(text) {
        // This message must not contain the value either.
        Some(found) => {
            let line = text[..found.start()].split(|byte| *byte == b'\n').count();
            bail!("{place} contains a secret in line {line}")
        }
        None => Ok(()),
    };
    for entry in fs::read_dir(environment.logs())? {
        let path = entry?.path();
        let name = path
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned();
        if !OTHER_LOGS.contains(&name.as_str()) {
            check(
                &name,
                &fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?,
            )?;
        }
    }
    for (manager, metrics) in metrics {
        check(&format!("the metrics of {manager}"), metrics.as_bytes())?;
    }
    for object in objects {
        let kind = object
            .types
            .as_ref()
            .map(|types| types.kind.as_str())
            .unwrap_or_default();
        let place = format!(
            "{kind} {}",
            object.metadata.name.as_deref().unwrap_or_default()
        );
        // Users write specs; providers write statuses and metadata.
        check(&place, object.data["status"].to_string().as_bytes())?;
        check(
            &place,
            serde_json::to_string(&object.metadata.annotations)?.as_bytes(),
        )?;
    }
    let events: Api<Event> = Api::namespaced(client.clone(), &shape.namespace);
    for event in events.list(&ListParams::default()).await?.items {
        check("an event", event.message.unwrap_or_default().as_bytes())?;
    }
    Ok(())
}

/// Returns the passwords, private keys and bootstrap tokens in the value of a Secret.
fn secrets_of(key: &str, value: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    if ["authKey", "AWS_SECRET_ACCESS_KEY"].contains(&key) {
        found.insert(value.to_owned());
    }
    found.extend(
        value
            .lines()
            .filter(|line| line.starts_with("AGE-SECRET-KEY-"))
            .map(str::to_owned),
    );
    let mut lines = value.lines();
    while let Some(line) = lines.next() {
        if line.contains("PRIVATE KEY-----") && line.contains("BEGIN") {
            found.extend(lines.next().map(str::to_owned));
        }
        if let Some(data) = line.trim().strip_prefix("client-key-data: ") {
            // All keys start with the same characters.
            found.insert(data.chars().skip(64).take(64).collect());
        }
    }
    for (at, _) in value.match_indices('.') {
        let token = at
            .checked_sub(6)
            .and_then(|from| value.get(from..at + 17))
            .filter(|token| is_token(token));
        found.extend(token.map(str::to_owned));
    }
    found.retain(|value| value.len() >= 8);
    found
}

/// Whether a text is a bootstrap token: six characters, a dot, sixteen characters.
fn is_token(text: &str) -> bool {
    let part = |text: &str, length: usize| {
        text.len() == length
            && text
                .chars()
                .all(|c| c.is_ascii_lowercase() || c.is_ascii_digit())
    };
    text.split_once('.')
        .is_some_and(|(id, secret)| part(id, 6) && part(secret, 16))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_secret_values() {
        assert_eq!(
            secrets_of("authKey", "Sup3r-Secret"),
            ["Sup3r-Secret".to_owned()].into()
        );
        let pem = "-----BEGIN CERTIFICATE-----\nMIIC\n-----END CERTIFICATE-----\n\
                   -----BEGIN RSA PRIVATE KEY-----\nMIIEowIBAAKCAQEAx\n\
                   -----END RSA PRIVATE KEY-----\n";
        assert_eq!(
            secrets_of("tls.key", pem),
            ["MIIEowIBAAKCAQEAx".to_owned()].into()
        );
        assert_eq!(
            secrets_of("value", "token: abcdef.0123456789abcdef\n"),
            ["abcdef.0123456789abcdef".to_owned()].into()
        );
        assert!(secrets_of("value", "server: https://api.example.com:6443").is_empty());
    }

    #[test]
    fn conditions_need_reasons() {
        let object = |condition: Value| {
            let resource =
                kube::api::ApiResource::from_gvk(&kube::api::GroupVersionKind::gvk("g", "v1", "K"));
            DynamicObject::new("x", &resource)
                .data(serde_json::json!({"status": {"conditions": [condition]}}))
        };
        let fine = object(
            serde_json::json!({"type": "Ready", "status": "False", "reason": "R", "message": "m"}),
        );
        let mute = object(serde_json::json!({"type": "Ready", "status": "False", "reason": "R"}));
        assert!(check_conditions(&[fine]).is_ok());
        let mut machine = mute.clone();
        machine.types.as_mut().unwrap().api_version = "cluster.x-k8s.io/v1beta2".to_owned();
        assert!(check_conditions(&[mute]).is_err());
        assert!(check_conditions(&[machine]).is_ok());
    }
}
