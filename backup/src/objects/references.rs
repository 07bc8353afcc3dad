//! Finds the objects that an object refers to.

use serde_json::Value;

use super::text;

pub const CORE: &str = "cluster.x-k8s.io";
pub const ADDONS: &str = "addons.cluster.x-k8s.io";
pub const IPAM: &str = "ipam.cluster.x-k8s.io";
const INFRASTRUCTURE: &str = "infrastructure.cluster.x-k8s.io";
/// The groups whose objects are stored, in addition to Secrets and `ConfigMaps`.
pub const GROUPS: [&str; 6] = [
    CORE,
    ADDONS,
    IPAM,
    INFRASTRUCTURE,
    "bootstrap.cluster.x-k8s.io",
    "controlplane.cluster.x-k8s.io",
];

/// Kind with the login of several teams. A team can read its backups, so they contain neither it
/// nor its Secret.
pub const IDENTITY: &str = "DCSClusterIdentity";

/// Returns the name of the identity in the spec of a `DCSCluster`.
pub fn identity_name(spec: &Value) -> Option<&str> {
    Some(text(spec, "/identityRef/name")).filter(|name| !name.is_empty())
}

/// Returns the object that a field names without its kind.
fn implied(field: &str, namespace: &str, name: &str) -> Option<Reference> {
    let to = |group: &str, kind: &str| Some(Reference::new(group, kind, namespace, name));
    match field {
        "dataSecretName" => to("", "Secret"),
        _ if operations::SECRET_FIELDS.contains(&field) => to("", "Secret"),
        "ipHostPoolRef" => to(INFRASTRUCTURE, "DCSIpHostnamePool"),
        "classRef" => to(CORE, "ClusterClass"),
        "clusterResourceSetName" => to(ADDONS, "ClusterResourceSet"),
        "addressRef" => to(IPAM, "IPAddress"),
        _ => None,
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reference {
    pub group: String,
    pub kind: String,
    pub namespace: String,
    pub name: String,
}

impl Reference {
    pub fn new(group: &str, kind: &str, namespace: &str, name: &str) -> Self {
        Self {
            group: group.to_owned(),
            kind: kind.to_owned(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        }
    }

    pub fn to(object: &Value) -> Self {
        let group = cluster_api::owner::group_of(text(object, "/apiVersion"));
        Self::new(
            group,
            text(object, "/kind"),
            text(object, "/metadata/namespace"),
            text(object, "/metadata/name"),
        )
    }
}

/// Returns the references of an object of a cluster in `home`. Only a class and its templates may
/// be in another namespace, so that the author of an object cannot have the Secrets of others
/// stored.
pub fn of(object: &Value, home: &str) -> Vec<Reference> {
    let mut found = Vec::new();
    let namespace = text(object, "/metadata/namespace");
    walk("spec", &object["spec"], namespace, &mut found);
    walk(
        "addressRef",
        &object["status"]["addressRef"],
        namespace,
        &mut found,
    );
    found.retain(|reference| {
        let is_known = GROUPS.contains(&&*reference.group)
            || reference.group.is_empty() && ["Secret", "ConfigMap"].contains(&&*reference.kind);
        let is_name = |text: &str| {
            text.starts_with(char::is_alphanumeric)
                && text
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(&byte))
        };
        let is_shared = reference.kind == "ClusterClass" || reference.kind.ends_with("Template");
        is_known
            && reference.kind != IDENTITY
            && is_name(&reference.name)
            && is_name(&reference.namespace)
            && (reference.namespace == home || is_shared)
    });
    found
}

fn walk(field: &str, value: &Value, namespace: &str, found: &mut Vec<Reference>) {
    let name = value.as_str().or(value["name"].as_str());
    if let (Some(kind), Some(name)) = (value["kind"].as_str(), name) {
        let group = value["apiGroup"]
            .as_str()
            .unwrap_or(cluster_api::owner::group_of(text(value, "/apiVersion")));
        found.push(Reference::new(group, kind, namespace, name));
    } else if let Some(name) = name {
        let other = value["namespace"]
            .as_str()
            .filter(|other| field == "classRef" && !other.is_empty());
        found.extend(implied(field, other.unwrap_or(namespace), name));
    }
    match value {
        Value::Object(fields) => {
            // The Secret that an identity has replaced may still have the same password.
            let is_used =
                |field: &str| field != "credentialSecretRef" || identity_name(value).is_none();
            for (field, value) in fields.iter().filter(|(field, _)| is_used(field)) {
                walk(field, value, namespace, found);
            }
        }
        Value::Array(items) => items
            .iter()
            .for_each(|item| walk("", item, namespace, found)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn found(namespace: &str, spec: &Value) -> Vec<String> {
        let object = json!({"metadata": {"namespace": namespace}, "spec": spec});
        let mut all: Vec<_> = of(&object, "home")
            .iter()
            .map(|reference| {
                format!(
                    "{} {}/{}",
                    reference.kind, reference.namespace, reference.name
                )
            })
            .collect();
        all.sort();
        all
    }

    #[test]
    fn follows_references_with_and_without_kind() {
        let spec = json!({
            "topology": {"classRef": {"name": "class", "namespace": "shared"}},
            "infrastructureRef": {"apiGroup": INFRASTRUCTURE, "kind": "DCSCluster", "name": "c"},
            "files": [
                {"contentFrom": {"secret": {"name": "file", "key": "k"}}},
                {"secret": {"name": "{{ .name }}"}},
            ],
            "other": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "d"},
        });
        assert_eq!(
            found("home", &spec),
            [
                "ClusterClass shared/class",
                "DCSCluster home/c",
                "Secret home/file"
            ]
        );
    }

    #[test]
    fn follows_no_reference_to_an_identity_or_the_secret_that_it_replaces() {
        let spec = |identity: &str| {
            json!({"identityRef": {"name": identity}, "credentialSecretRef": {"name": "s"},
                "other": {"apiGroup": INFRASTRUCTURE, "kind": IDENTITY, "name": "blue"}})
        };
        assert_eq!(found("home", &spec("blue")), [""; 0]);
        assert_eq!(found("home", &spec("")), ["Secret home/s"]);
    }

    #[test]
    fn follows_no_reference_to_a_secret_in_another_namespace() {
        let reference = json!({"credentialSecretRef": {"name": "s", "namespace": "other"}});
        assert_eq!(found("home", &reference), ["Secret home/s"]);
        assert_eq!(found("shared", &reference), [""; 0]);
    }
}
