//! The kinds of `operations.cluster.x-k8s.io`. The add-on `backup` reconciles an [`EtcdBackup`].
//! The control plane provider leads an [`EtcdRestore`], and the add-on provides its data. The
//! provider also runs a [`CredentialRotation`]. No I/O.

pub mod backup;
pub mod concurrency;
pub mod record;
pub mod restore;
pub mod rotation;

use cluster_api::{labels::CLUSTER_NAME, owner, v1beta2::Cluster};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;
use serde_json::{Value, json};

pub use self::{backup::EtcdBackup, restore::EtcdRestore, rotation::CredentialRotation};

/// API group of the kinds.
pub const GROUP: &str = "operations.cluster.x-k8s.io";

/// The fields in the specs of a cluster's objects that name a Secret, directly or with `name`. A
/// backup stores these Secrets, and `doctor` checks them.
pub const SECRET_FIELDS: [&str; 4] = [
    "credentialSecretRef",
    "encryptionProviderConfigRef",
    "secret",
    "secretName",
];

/// Returns the patch that gives an object its Cluster as owner and label, or `None` if it has both.
/// The object is then moved and deleted with the Cluster.
pub fn ownership(metadata: &ObjectMeta, cluster: &Cluster) -> Option<Value> {
    let reference = owner::reference(cluster);
    let name = cluster.name_any();
    let owners = metadata.owner_references.as_deref().unwrap_or_default();
    if owners.contains(&reference)
        && metadata
            .labels
            .as_ref()
            .and_then(|all| all.get(CLUSTER_NAME))
            == Some(&name)
    {
        return None;
    }
    let owners: Vec<_> = owners
        .iter()
        .filter(|owner| owner.kind != reference.kind)
        .chain([&reference])
        .collect();
    Some(json!({"metadata": {"labels": {CLUSTER_NAME: name}, "ownerReferences": owners}}))
}

/// Returns the validation rule of a field that cannot be set, changed or removed later.
fn immutable(field: &str) -> Value {
    json!({
        "rule": format!(
            "has(self.{field}) == has(oldSelf.{field}) && \
             (!has(self.{field}) || self.{field} == oldSelf.{field})"
        ),
        "message": format!("{field} cannot be changed; create another object"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replaces_owner_reference_to_an_earlier_cluster() {
        let mut cluster = Cluster::new("c", Default::default());
        cluster.metadata.uid = Some("new".to_owned());
        let earlier = json!({
            "apiVersion": "cluster.x-k8s.io/v1beta2",
            "kind": "Cluster",
            "name": "c",
            "uid": "old",
        });
        let metadata = serde_json::from_value(json!({"ownerReferences": [earlier]})).unwrap();
        let owned: ObjectMeta =
            serde_json::from_value(ownership(&metadata, &cluster).unwrap()["metadata"].take())
                .unwrap();
        assert_eq!(
            owned.owner_references,
            Some(vec![owner::reference(&cluster)])
        );
        assert_eq!(ownership(&owned, &cluster), None);
    }
}
