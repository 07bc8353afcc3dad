//! The Secret with the bootstrap data: format, owner, and handling of existing Secrets with the
//! same name. Pure.

use std::collections::BTreeMap;

use cluster_api::{labels, owner};
use k8s_openapi::{
    ByteString,
    api::core::v1::Secret,
    apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference},
};
use kube::ResourceExt;
use kubeadm::copies::{self, Copies};
use serde_json::{Map, Value, json};

use super::{observe::Facts, references::ResolvedReferences, render::Error};

/// Maximum size of the data of a Secret, in bytes.
const LIMIT: usize = 1024 * 1024;

/// Returns the Secret for bootstrap data.
pub fn new_secret(facts: &Facts, value: Vec<u8>) -> Result<Secret, Error> {
    let format = facts.config.spec.0.format.unwrap_or_default().as_str();
    let size = value.len() + format.len();
    if size > LIMIT {
        let cure = "shorten files and commands, or download them in preKubeadmCommands";
        return Err(Error::Field(format!(
            "the bootstrap data has {size} bytes, but a Secret can contain only {LIMIT}; {cure}"
        )));
    }
    let mut secret = Secret::default();
    secret.metadata.name = Some(facts.config.name_any());
    secret.metadata.namespace = facts.config.namespace();
    secret.metadata.labels =
        Some([(labels::CLUSTER_NAME.to_owned(), facts.cluster.name_any())].into());
    secret.metadata.owner_references =
        Some(vec![owner::controller_reference(facts.config.as_ref())]);
    secret.type_ = Some(labels::SECRET_TYPE.to_owned());
    secret.data = Some(BTreeMap::from([
        ("value".to_owned(), ByteString(value)),
        ("format".to_owned(), ByteString(format.as_bytes().to_vec())),
    ]));
    Ok(secret)
}

/// Records which values of other Secrets the data has, so that an outdated copy can be found.
pub fn record_copies(secret: &mut Secret, resolved: &ResolvedReferences) {
    if resolved.values.is_empty() {
        return;
    }
    let mut copies = Copies::default();
    for ((name, key), value) in &resolved.values {
        copies.add(name, key, value);
    }
    let record = json!(copies).to_string();
    let annotations = secret.annotations_mut();
    annotations.insert(copies::ANNOTATION.to_owned(), record);
}

/// Relation of an existing Secret to the desired one with the same name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExistingSecret {
    /// The Secret already has the desired data.
    UpToDate,
    /// The Secret may be replaced: it has other data, and belongs to this config or has no
    /// controller.
    Outdated,
    /// The Secret must not be overwritten. The text explains why and how to resolve it.
    Conflicting(String),
}

/// Compares an existing Secret with the desired one.
pub fn compare(existing: &Secret, desired: &Secret) -> ExistingSecret {
    let name = existing.name_any();
    let owner_of_desired = desired.owner_references().first();
    if let Some(other) = owner::controller_of(&existing.metadata)
        && Some(&other.uid) != owner_of_desired.map(|owner| &owner.uid)
    {
        let text = format!(
            "Secret {name} exists and belongs to {} {}; delete or rename it",
            other.kind, other.name
        );
        return ExistingSecret::Conflicting(text);
    }
    if existing.metadata.deletion_timestamp.is_some() {
        return ExistingSecret::Conflicting(format!("Secret {name} is being deleted"));
    }
    if existing.type_ != desired.type_ {
        let type_ = existing.type_.as_deref().unwrap_or("Opaque");
        let text = format!(
            "Secret {name} exists with type {type_}, which cannot be changed; delete or rename it"
        );
        return ExistingSecret::Conflicting(text);
    }
    if existing.data == desired.data {
        ExistingSecret::UpToDate
    } else {
        ExistingSecret::Outdated
    }
}

/// Whether a Secret may contain the bootstrap data of this config.
pub fn is_of(secret: &Secret, facts: &Facts) -> bool {
    let is_owned_by_config =
        |owner: &OwnerReference| Some(&owner.uid) == facts.config.metadata.uid.as_ref();
    secret.type_.as_deref() == Some(labels::SECRET_TYPE)
        && owner::controller_of(&secret.metadata).is_none_or(is_owned_by_config)
}

/// Returns the metadata patch that restores owner reference and label of the Secret. They are lost
/// when a backup is restored, and old owner references may have an outdated API version. The error
/// names another controlling owner.
pub fn repair(meta: &ObjectMeta, facts: &Facts) -> Result<Option<Value>, String> {
    let mut change = Map::new();
    if let Some(owners) = owners(meta, facts)? {
        change.insert("ownerReferences".to_owned(), json!(owners));
    }
    let cluster = facts.cluster.name_any();
    if meta
        .labels
        .as_ref()
        .and_then(|labels| labels.get(labels::CLUSTER_NAME))
        != Some(&cluster)
    {
        change.insert("labels".to_owned(), json!({labels::CLUSTER_NAME: cluster}));
    }
    Ok((!change.is_empty()).then_some(Value::Object(change)))
}

/// Returns the desired owner references, or `None` if no change is needed.
fn owners(meta: &ObjectMeta, facts: &Facts) -> Result<Option<Vec<OwnerReference>>, String> {
    let desired = owner::controller_reference(facts.config.as_ref());
    let present = meta.owner_references.as_deref().unwrap_or_default();
    let is_desired = |owner: &OwnerReference| {
        (&owner.api_version, &owner.kind, &owner.name, &owner.uid)
            == (
                &desired.api_version,
                &desired.kind,
                &desired.name,
                &desired.uid,
            )
            && owner.controller == Some(true)
    };
    if present.iter().any(is_desired) {
        return Ok(None);
    }
    if let Some(other) = owner::controller_of(meta).filter(|other| other.kind != desired.kind) {
        let name = meta.name.as_deref().unwrap_or_default();
        return Err(format!(
            "Secret {name} belongs to {} {}",
            other.kind, other.name
        ));
    }
    let is_stale = |owner: &OwnerReference| {
        let group = owner::group_of(&owner.api_version);
        group == owner::group_of(&desired.api_version)
            && (&owner.kind, &owner.name) == (&desired.kind, &desired.name)
    };
    let mut owners: Vec<_> = present
        .iter()
        .filter(|owner| !is_stale(owner))
        .cloned()
        .collect();
    // An object with two controller references would be rejected.
    for owner in &mut owners {
        owner.controller = owner.controller.filter(|is| !is);
    }
    owners.push(desired);
    Ok(Some(owners))
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::{super::decide::tests::facts, *};

    fn desired() -> Secret {
        new_secret(&facts(json!({})), b"new".to_vec()).unwrap()
    }

    #[rstest]
    #[case::same_data(json!({}), ExistingSecret::UpToDate)]
    #[case::other_data(json!({"data": {"value": "b2xk"}}), ExistingSecret::Outdated)]
    #[case::without_owner(
        json!({"metadata": {"ownerReferences": null}, "data": {"value": "b2xk"}}),
        ExistingSecret::Outdated
    )]
    #[case::owned_by_earlier_config(
        json!({
            "metadata": {
                "ownerReferences": [{
                    "apiVersion": "bootstrap.cluster.x-k8s.io/v1beta2",
                    "kind": "KubeadmConfig",
                    "name": "m",
                    "uid": "earlier",
                    "controller": true,
                }],
            },
        }),
        ExistingSecret::Conflicting("Secret m exists and belongs to KubeadmConfig m; delete or rename it".into())
    )]
    #[case::other_type(
        json!({"type": "Opaque"}),
        ExistingSecret::Conflicting("Secret m exists with type Opaque, which cannot be changed; delete or rename it".into())
    )]
    #[case::being_deleted(
        json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}}),
        ExistingSecret::Conflicting("Secret m is being deleted".into())
    )]
    fn compares_existing_secret(#[case] change: Value, #[case] expected: ExistingSecret) {
        let mut existing = serde_json::to_value(desired()).unwrap();
        json_patch::merge(&mut existing, &change);
        assert_eq!(
            compare(&serde_json::from_value(existing).unwrap(), &desired()),
            expected
        );
    }

    #[test]
    fn data_secret_matches_contract() {
        insta::assert_json_snapshot!(
            new_secret(
                &facts(json!({"config": {"spec": {"format": "ignition"}}})),
                b"x".to_vec()
            )
            .unwrap()
        );
    }

    #[test]
    fn refuses_data_larger_than_a_secret() {
        let error = new_secret(&facts(json!({})), vec![0; LIMIT])
            .unwrap_err()
            .to_string();
        assert!(
            error.starts_with(
                "the bootstrap data has 1048588 bytes, but a Secret can contain only 1048576;"
            ),
            "{error}"
        );
    }

    #[test]
    fn adds_missing_owner_and_replaces_stale_one() {
        let facts = facts(json!({}));
        let meta = |owners: Value| -> ObjectMeta {
            serde_json::from_value(json!({"name": "m", "ownerReferences": owners})).unwrap()
        };
        assert_eq!(owners(&desired().metadata, &facts), Ok(None));
        let added = owners(&meta(json!(null)), &facts).unwrap().unwrap();
        assert_eq!(
            (added.len(), added[0].uid.as_str(), added[0].controller),
            (1, "u-config", Some(true))
        );
        let other = json!({"apiVersion": "v1", "kind": "ConfigMap", "name": "x", "uid": "x"});
        let stale = json!({
            "apiVersion": "bootstrap.cluster.x-k8s.io/v1beta1",
            "kind": "KubeadmConfig",
            "name": "m",
            "uid": "old",
            "controller": true,
        });
        let replaced = owners(&meta(json!([other, stale])), &facts)
            .unwrap()
            .unwrap();
        let uids: Vec<_> = replaced.iter().map(|owner| owner.uid.as_str()).collect();
        assert_eq!(uids, ["x", "u-config"]);
        let controlled = json!([{
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "name": "x",
            "uid": "x",
            "controller": true,
        }]);
        assert_eq!(
            owners(&meta(controlled), &facts),
            Err("Secret m belongs to ConfigMap x".to_owned())
        );
    }

    #[test]
    fn adds_missing_label() {
        let facts = facts(json!({}));
        let mut meta = desired().metadata;
        assert_eq!(repair(&meta, &facts), Ok(None));
        meta.labels = None;
        assert_eq!(
            repair(&meta, &facts),
            Ok(Some(
                json!({"labels": {"cluster.x-k8s.io/cluster-name": "c"}})
            ))
        );
    }
}
