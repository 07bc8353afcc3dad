//! Validates updates: which fields are immutable, and which version changes are supported.

use cluster_api::version::Version;
use kubeadm::api::{
    conversion::remove_empty, defaulting::previous_defaults, validation::Violation,
};
use serde_json::{Value, json};

use super::{add, dns_version};
use crate::api::names::SKIP_CORE_DNS;

/// Mutable fields. A trailing `*` matches everything with this prefix.
const MUTABLE: &[&str] = &[
    "spec.replicas",
    "spec.version",
    "spec.rollout*",
    "spec.remediation*",
    "spec.machineNaming*",
    "spec.machineTemplate.metadata*",
    "spec.machineTemplate.spec*",
    "spec.kubeadmConfigSpec.clusterConfiguration.etcd*",
    "spec.kubeadmConfigSpec.clusterConfiguration.dns*",
    "spec.kubeadmConfigSpec.clusterConfiguration.imageRepository",
    "spec.kubeadmConfigSpec.clusterConfiguration.featureGates*",
    "spec.kubeadmConfigSpec.clusterConfiguration.apiServer*",
    "spec.kubeadmConfigSpec.clusterConfiguration.controllerManager*",
    "spec.kubeadmConfigSpec.clusterConfiguration.scheduler*",
    "spec.kubeadmConfigSpec.clusterConfiguration.certificateValidityPeriodDays",
    "spec.kubeadmConfigSpec.clusterConfiguration.caCertificateValidityPeriodDays",
    "spec.kubeadmConfigSpec.clusterConfiguration.encryptionAlgorithm",
    "spec.kubeadmConfigSpec.initConfiguration.*",
    "spec.kubeadmConfigSpec.joinConfiguration.*",
    "spec.kubeadmConfigSpec.bootCommands",
    "spec.kubeadmConfigSpec.preKubeadmCommands",
    "spec.kubeadmConfigSpec.postKubeadmCommands",
    "spec.kubeadmConfigSpec.files",
    "spec.kubeadmConfigSpec.users",
    "spec.kubeadmConfigSpec.ntp*",
    "spec.kubeadmConfigSpec.ignition*",
    "spec.kubeadmConfigSpec.diskSetup*",
    "spec.kubeadmConfigSpec.format",
    "spec.kubeadmConfigSpec.mounts",
    "spec.kubeadmConfigSpec.verbosity",
];

/// Removes violations that the object had before the update, at fields that the update does not
/// change: an object that was stored under other rules can still be updated.
pub fn retain_new(found: &mut Vec<Violation>, before: &[Violation], old: &Value, new: &Value) {
    found.retain(|violation| {
        !before.contains(violation) || at(old, &violation.field) != at(new, &violation.field)
    });
}

/// Returns the value of a field such as `spec.files[1].path`, or of its closest parent that exists.
fn at<'a>(object: &'a Value, field: &str) -> &'a Value {
    let steps = field
        .split(['.', '['])
        .map(|step| step.trim_end_matches(']'));
    let mut place = object;
    for step in steps {
        let inner = match place {
            Value::Array(items) => step.parse().ok().and_then(|index: usize| items.get(index)),
            _ => place.get(step),
        };
        let Some(inner) = inner else { break };
        place = inner;
    }
    place
}

fn skips_minor_version(from: &Version, to: &Version) -> bool {
    let (from_major, from_minor) = from.minor();
    let (to_major, to_minor) = to.minor();
    to_major == from_major && to_minor >= from_minor + 2
}

/// Returns all violations by the update of a control plane.
pub fn validate_update(old: &Value, new: &Value) -> Vec<Violation> {
    let mut found = Vec::new();
    let mut changed = Vec::new();
    differences(&pruned(old), &pruned(new), "spec".to_owned(), &mut changed);
    for place in changed.into_iter().filter(|place| !is_mutable(place)) {
        add(&mut found, place, "cannot be modified");
    }
    let version = |object: &Value| {
        object["spec"]["version"]
            .as_str()
            .and_then(|text| text.parse::<Version>().ok())
    };
    if let (Some(old), Some(new)) = (version(old), version(new))
        && skips_minor_version(&old, &new)
    {
        let message =
            format!("cannot be changed from {old} to {new}: minor versions cannot be skipped");
        add(&mut found, "spec.version", message);
    }
    let oldest = old["status"]["version"]
        .as_str()
        .and_then(|text| text.parse::<Version>().ok());
    if let (Some(oldest), Some(old), Some(new)) = (oldest, version(old), version(new))
        && new != old
        && skips_minor_version(&oldest, &new)
    {
        let message = format!(
            "cannot be changed to {new} while Machines have {oldest}: wait until the upgrade to \
             {old} is complete"
        );
        add(&mut found, "spec.version", message);
    }
    let external = |object: &Value| {
        !object["spec"]["kubeadmConfigSpec"]["clusterConfiguration"]["etcd"]["external"].is_null()
    };
    if external(old) != external(new) {
        let field = "spec.kubeadmConfigSpec.clusterConfiguration.etcd.external";
        add(
            &mut found,
            field,
            "cannot change between stacked and external etcd",
        );
    }
    found
}

/// Warns of a lower tag of CoreDNS. Only the controller knows whether the higher one has run.
pub fn lowered_dns(old: &Value, new: &Value) -> Option<String> {
    let version = |object: &Value| {
        let tag = object.pointer("/spec/kubeadmConfigSpec/clusterConfiguration/dns/imageTag")?;
        dns_version(tag.as_str()?)
    };
    let is_managed = new["metadata"]["annotations"].get(SKIP_CORE_DNS).is_none();
    (version(new)? < version(old)? && is_managed).then(|| {
        format!(
            "spec.kubeadmConfigSpec.clusterConfiguration.dns.imageTag: a CoreDNS that runs is not \
             downgraded; to manage it yourself, set the annotation {SKIP_CORE_DNS}"
        )
    })
}

/// Returns all violations by the update of a control plane template. Its spec is immutable.
pub fn validate_template_update(old: &Value, new: &Value) -> Vec<Violation> {
    let old = comparable(old);
    let new = comparable(new);
    let mut changed = Vec::new();
    differences(&old, &new, "spec.template.spec".to_owned(), &mut changed);
    let mut found = Vec::new();
    for place in changed {
        add(
            &mut found,
            place,
            "cannot be modified: create a new template and refer to it",
        );
    }
    found
}

/// Returns the spec of an object without empty structures, which are equivalent to absent ones.
fn pruned(object: &Value) -> Value {
    let mut spec = object["spec"].clone();
    remove_empty(&mut spec);
    spec
}

/// Returns the spec of a template with the defaults that older releases set, so that they do not
/// count as a change.
fn comparable(object: &Value) -> Value {
    let mut spec = object
        .pointer("/spec/template/spec")
        .cloned()
        .unwrap_or_else(|| json!({}));
    previous_defaults(&mut spec["kubeadmConfigSpec"]);
    let default = json!({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1}});
    if spec["rollout"]["strategy"].is_null() {
        spec["rollout"]["strategy"] = default;
    }
    spec
}

/// Finds the paths of all fields that differ.
fn differences(old: &Value, new: &Value, place: String, found: &mut Vec<String>) {
    match (old, new) {
        (Value::Object(before), Value::Object(after)) => {
            let names: std::collections::BTreeSet<_> = before.keys().chain(after.keys()).collect();
            for name in names {
                let before = before.get(name).unwrap_or(&Value::Null);
                let after = after.get(name).unwrap_or(&Value::Null);
                let below = if place.is_empty() {
                    name.clone()
                } else {
                    format!("{place}.{name}")
                };
                differences(before, after, below, found);
            }
        }
        // Of a new structure, each field is a difference.
        (Value::Null, Value::Object(after)) => {
            for (name, value) in after {
                differences(&Value::Null, value, format!("{place}.{name}"), found);
            }
        }
        (before, after) if before != after => found.push(place),
        _ => {}
    }
}

fn is_mutable(place: &str) -> bool {
    let matches = |allowed: &&str| match allowed.strip_suffix('*') {
        Some(prefix) => place.starts_with(prefix),
        None => place == *allowed,
    };
    MUTABLE.iter().any(matches)
}
