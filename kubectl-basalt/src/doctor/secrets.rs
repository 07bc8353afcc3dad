//! Checks that the Secrets of a cluster exist, and that its nodes have their present values.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use k8s_openapi::api::core::v1::Secret;
use kube::{ResourceExt, core::DynamicObject};
use kubeadm::copies::{self, Copies};
use operations::SECRET_FIELDS;
use serde_json::Value;

use super::{Finding, Found, Level, listed, name};
use crate::{
    add_ons,
    cluster::{ClusterView, Group, MACHINE_RECORD, MachineView},
    object::{ObjectReference, Objects, deleted, items, kind, text},
    outdated::restart_command,
};

/// The Secrets that exist.
#[derive(Clone, Default)]
pub struct Stored(pub BTreeMap<ObjectReference, Secret>);

impl fmt::Debug for Stored {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_set().entries(self.0.keys()).finish()
    }
}

/// What the check needs of a Secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    /// That it exists, and its annotations.
    Metadata,
    /// Also its values, because nodes get copies.
    Values,
}

/// A Secret in the namespace of a cluster, with the key that nodes get.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Reference {
    name: String,
    key: Option<String>,
}

/// Returns the Secrets that [`check`] needs.
pub fn to_read(objects: &Objects) -> BTreeMap<ObjectReference, Part> {
    let mut parts = BTreeMap::new();
    for view in ClusterView::all(objects) {
        let with_copies = view.machines().filter(|one| !copied(one).is_empty());
        let data = with_copies.filter_map(|machine| whole(data_secret(machine)));
        for Reference { name, key } in required(objects, &view).into_iter().chain(data) {
            let part = key.map_or(Part::Metadata, |_| Part::Values);
            let known = parts.entry(secret_of(view.object, &name)).or_insert(part);
            *known = part.max(*known);
        }
    }
    parts
}

pub(super) fn check(objects: &Objects, stored: &Stored) -> Found {
    let mut found = BTreeSet::new();
    for view in ClusterView::all(objects) {
        for Reference { name, key } in required(objects, &view) {
            let secret = secret_of(view.object, &name);
            let problem = match (stored.0.get(&secret), key) {
                (None, _) => "does not exist".to_owned(),
                (Some(secret), Some(key)) if value(secret, &key).is_none() => {
                    format!("lacks the key {key}")
                }
                _ => continue,
            };
            let message = format!("Secret {}/{name} {problem}", secret.namespace);
            found.insert(Finding::new(Level::Failure, message));
        }
        for group in &view.groups {
            found.extend(outdated_copies(view.object, group, stored));
        }
    }
    found.into_iter().collect()
}

/// Returns the Secrets that a cluster refers to, except that of an identity. The check
/// `credentials` covers that one, which a team cannot read.
fn required(objects: &Objects, view: &ClusterView<'_>) -> BTreeSet<Reference> {
    let cluster = view.object.name_any();
    let mut found = BTreeSet::new();
    for owner in view.groups.iter().filter_map(|group| group.owner) {
        if kind(owner) == "KubeadmControlPlane" && view.is_initialized() {
            let purposes = ["ca", "etcd", "proxy", "sa", "kubeconfig"];
            found.extend(
                purposes
                    .iter()
                    .filter_map(|end| whole(&format!("{cluster}-{end}"))),
            );
        }
        let template = objects.referenced(owner, "/spec/template/spec/bootstrap/configRef");
        add_named(&template.unwrap_or(owner).data["spec"], &mut found);
    }
    if let Some(infrastructure) = view.infrastructure {
        let mut spec = infrastructure.data["spec"].clone();
        if !text(infrastructure, "/spec/identityRef/name").is_empty() {
            spec["credentialSecretRef"] = Value::Null;
        }
        add_named(&spec, &mut found);
        let has_own = !text(infrastructure, "/spec/encryptionProviderConfigRef/name").is_empty();
        if !has_own && view.machines().any(has_key_from_secret) {
            found.extend(whole(&kubeadm::encryption::secret_name(&cluster)));
        }
    }
    let sets = add_ons::selected(objects, view.object).into_iter();
    let resources = sets.flat_map(|set| items(&set.data["spec"]["resources"]));
    let of_sets = resources.filter(|resource| resource["kind"] == "Secret");
    found.extend(of_sets.filter_map(|resource| whole(resource["name"].as_str()?)));
    for backup in objects.of_kind("EtcdBackup") {
        if backup.namespace() == view.object.namespace()
            && text(backup, "/spec/clusterName") == cluster
        {
            add_named(&backup.data["spec"], &mut found);
            found.extend(whole(text(backup, "/spec/keySecretName")));
        }
    }
    found
}

/// Adds the Secrets that the fields of a spec name.
fn add_named(spec: &Value, found: &mut BTreeSet<Reference>) {
    for (field, value) in spec.as_object().into_iter().flatten() {
        let name = value.as_str().or(value["name"].as_str());
        match name.filter(|_| SECRET_FIELDS.contains(&field.as_str())) {
            Some(name) => found.extend(whole(name).map(|secret| Reference {
                key: value["key"].as_str().map(str::to_owned),
                ..secret
            })),
            None => add_named(value, found),
        }
    }
    for item in items(spec) {
        add_named(item, found);
    }
}

fn has_key_from_secret(machine: &MachineView<'_>) -> bool {
    let record = machine.infrastructure.and_then(|infrastructure| {
        serde_json::from_str::<Value>(infrastructure.annotations().get(MACHINE_RECORD)?).ok()
    });
    let keys = record
        .as_ref()
        .and_then(|all| all.pointer("/media/encryption"));
    keys.is_some_and(|keys| keys["from_files"] != true)
}

/// Returns the values that a Machine has got, unless it is being replaced anyway.
fn copied(machine: &MachineView<'_>) -> BTreeSet<Reference> {
    let mut found = BTreeSet::new();
    let is_staying = machine.is_up_to_date() && deleted(machine.object).is_none();
    if let Some(config) = machine.config
        && is_staying
        && !data_secret(machine).is_empty()
    {
        add_named(&config.data["spec"], &mut found);
    }
    found
}

fn outdated_copies(cluster: &DynamicObject, group: &Group<'_>, stored: &Stored) -> Found {
    let mut machines = BTreeMap::<_, Vec<_>>::new();
    for machine in &group.machines {
        let data = stored.0.get(&secret_of(cluster, data_secret(machine)));
        let record = data.and_then(|data| data.annotations().get(copies::ANNOTATION));
        let copies = record.and_then(|record| serde_json::from_str::<Copies>(record).ok());
        let copies = copies.unwrap_or_default();
        for Reference { name, key } in copied(machine) {
            let key = key.unwrap_or_default();
            let secret = stored.0.get(&secret_of(cluster, &name));
            let Some(value) = secret.and_then(|secret| value(secret, &key)) else {
                continue;
            };
            let level = match copies.has(&name, &key, value) {
                Some(true) => continue,
                Some(false) => Level::Warning,
                None => Level::Skipped,
            };
            let names = machines.entry((level, name, key)).or_default();
            names.push(machine.object.name_any());
        }
    }
    let cure = match group.owner {
        Some(owner) if !cluster.data["spec"]["topology"].is_object() => {
            format!("run `{}`", restart_command(owner))
        }
        _ => "set rollout.after of their group to the present time".to_owned(),
    };
    let describe = |((level, secret, key), names): ((Level, String, String), Vec<String>)| {
        let finding = match level {
            Level::Warning => "an outdated copy",
            _ => "a copy of unknown age",
        };
        let message = format!(
            "{}: {} got {finding} of the key {key} of Secret {secret}; to replace them, {cure}",
            name(cluster),
            listed(&names)
        );
        Finding::new(level, message)
    };
    machines.into_iter().map(describe).collect()
}

fn data_secret<'a>(machine: &MachineView<'a>) -> &'a str {
    text(machine.object, "/spec/bootstrap/dataSecretName")
}

fn value<'a>(secret: &'a Secret, key: &str) -> Option<&'a [u8]> {
    Some(&secret.data.as_ref()?.get(key)?.0)
}

/// Returns a reference to a Secret as a whole, unless its name is empty.
fn whole(name: &str) -> Option<Reference> {
    (!name.is_empty()).then(|| Reference {
        name: name.to_owned(),
        key: None,
    })
}

fn secret_of(cluster: &DynamicObject, name: &str) -> ObjectReference {
    ObjectReference {
        kind: "Secret".to_owned(),
        namespace: cluster.namespace().unwrap_or_default(),
        name: name.to_owned(),
    }
}
