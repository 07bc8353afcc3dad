//! The objects of a cluster in the management cluster, without types.

mod collect;
mod references;

use base64::{Engine, engine::general_purpose::STANDARD};
use crypto::pki::KeyPair;
use kubeadm::{
    encryption::{self, Configuration},
    pki::Purpose,
};
use serde_json::Value;

pub use self::{
    collect::{collect, collect_cluster},
    references::{GROUPS, Reference},
};

/// Returns a text field, or an empty text.
pub fn text<'a>(value: &'a Value, pointer: &str) -> &'a str {
    value
        .pointer(pointer)
        .and_then(Value::as_str)
        .unwrap_or_default()
}

/// Returns the items of a list.
pub fn items<'a>(value: &'a Value, pointer: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    value
        .pointer(pointer)
        .and_then(Value::as_array)
        .into_iter()
        .flatten()
}

/// The objects of one cluster.
#[derive(Clone, Copy)]
pub struct Objects<'a>(pub &'a [Value]);

impl<'a> Objects<'a> {
    /// Returns those of one kind.
    pub fn of_kind(self, kind: &'a str) -> impl Iterator<Item = &'a Value> {
        self.0.iter().filter(move |object| object["kind"] == kind)
    }

    /// Returns an entry of a Secret.
    pub fn secret(self, name: &str, key: &str) -> Option<Vec<u8>> {
        let secret = self
            .of_kind("Secret")
            .find(|secret| secret["metadata"]["name"] == name)?;
        STANDARD.decode(secret["data"][key].as_str()?).ok()
    }

    fn kubeadm(self) -> &'a Value {
        self.of_kind("KubeadmControlPlane")
            .next()
            .map_or(
                &Value::Null,
                |control_plane| &control_plane["spec"]["kubeadmConfigSpec"],
            )
    }

    fn api_server_argument(self, name: &str) -> Option<&'a str> {
        let mut arguments = items(self.kubeadm(), "/clusterConfiguration/apiServer/extraArgs");
        arguments.find(|argument| argument["name"] == name)?["value"].as_str()
    }

    fn cluster_name(self) -> &'a str {
        self.of_kind("Cluster")
            .next()
            .map_or("", |cluster| text(cluster, "/metadata/name"))
    }

    /// Returns the name of the `DCSClusterIdentity` of the cluster, which is not among the objects.
    pub fn identity(self) -> Option<&'a str> {
        references::identity_name(&self.of_kind("DCSCluster").next()?["spec"])
    }

    /// Returns the administrator's kubeconfig of the cluster.
    pub fn kubeconfig(self) -> Option<Vec<u8>> {
        self.secret(&format!("{}-kubeconfig", self.cluster_name()), "value")
    }

    /// Returns a CA of the cluster with its key.
    pub fn authority(self, purpose: Purpose) -> Option<KeyPair> {
        let name = purpose.secret_name(self.cluster_name());
        let entry = |key| String::from_utf8(self.secret(&name, key)?).ok();
        Some(KeyPair {
            certificate: entry("tls.crt")?,
            key: entry("tls.key")?.into(),
        })
    }

    pub(crate) fn has_external_etcd(self) -> bool {
        self.kubeadm()
            .pointer("/clusterConfiguration/etcd/external")
            .is_some()
    }

    /// Whether a Secret is missing without which the control plane gets no new Machine.
    pub fn lacks_certificate(self) -> bool {
        let is_missing = |purpose: Purpose| {
            self.secret(&purpose.secret_name(self.cluster_name()), "tls.crt")
                .is_none()
        };
        self.of_kind("KubeadmControlPlane").next().is_some()
            && Purpose::STACKED.into_iter().any(is_missing)
    }

    /// Returns the prefix of all keys of the API server.
    pub fn etcd_prefix(self) -> String {
        format!(
            "/{}",
            self.api_server_argument("etcd-prefix")
                .unwrap_or("registry")
                .trim_matches('/')
        )
    }

    /// Returns the configurations for encryption that a new machine can get: that in the files of
    /// the control plane, and the Secret of the DCS provider, which chooses the one in use. `None`
    /// if it may come from elsewhere, such as the VM template.
    pub fn encryption(self) -> Option<Vec<Configuration>> {
        let Some(path) = self.api_server_argument(encryption::FLAG) else {
            return Some(Vec::new());
        };
        let file = items(self.kubeadm(), "/files").find(|file| file["path"] == path);
        let infrastructure = self.of_kind("DCSCluster").next();
        let generated = encryption::secret_name(self.cluster_name());
        let name = infrastructure
            .and_then(|site| site["spec"]["encryptionProviderConfigRef"]["name"].as_str());
        let secret = self.secret(name.unwrap_or(&generated), encryption::KEY);
        let has_secret = path == encryption::PATH && (infrastructure.is_some() || secret.is_some());
        if file.is_none() && !has_secret {
            return None;
        }
        let mut contents = Vec::new();
        if let Some(file) = file {
            let name = text(file, "/contentFrom/secret/name");
            let key = text(file, "/contentFrom/secret/key");
            let content = if name.is_empty() {
                Some(text(file, "/content").into())
            } else {
                self.secret(name, key)
            };
            contents.extend(match (text(file, "/encoding"), content) {
                ("", content) | (_, content @ None) => content,
                ("base64", Some(content)) => Some(STANDARD.decode(content.trim_ascii()).ok()?),
                _ => return None,
            });
        }
        if has_secret {
            contents.extend(secret);
        }
        contents
            .iter()
            .map(|content| Configuration::parse(content))
            .collect()
    }

    /// Returns a value that changes with everything but the fields that the API server maintains.
    pub fn digest(self) -> String {
        let essence = |object: &Value| {
            let mut object = object.clone();
            for field in ["resourceVersion", "generation", "managedFields"] {
                object["metadata"][field] = Value::Null;
            }
            object.to_string()
        };
        crypto::pki::sha256(self.0.iter().map(essence).collect::<String>().as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn finds_configurations_for_encryption_in_files_and_secrets() {
        let found = |path: &str, files: Value, secret: &str| {
            let server =
                json!({"extraArgs": [{"name": "encryption-provider-config", "value": path}]});
            let spec = json!({
                "kubeadmConfigSpec": {
                    "clusterConfiguration": {"apiServer": server},
                    "files": files,
                },
            });
            Objects(&[
                json!({"kind": "Cluster", "metadata": {"name": "c"}}),
                json!({"kind": "DCSCluster"}),
                json!({"kind": "KubeadmControlPlane", "spec": spec}),
                json!({
                    "kind": "Secret",
                    "metadata": {"name": secret},
                    "data": {encryption::KEY: STANDARD.encode("secret")},
                }),
            ])
            .encryption()
        };
        let path = encryption::PATH;
        let generated = "c-encryption-provider";
        let parsed = |texts: &[&str]| {
            texts
                .iter()
                .map(|text| Configuration::parse(text.as_bytes()))
                .collect()
        };
        assert!(
            found(path, json!([{"path": path, "content": "file"}]), generated)
                == parsed(&["file", "secret"])
        );
        assert!(found(path, json!([]), generated) == parsed(&["secret"]));
        assert!(found(path, json!([]), "other") == parsed(&[]));
        assert!(found("/in/the/template", json!([]), generated).is_none());
    }

    #[test]
    fn notices_a_missing_certificate() {
        let secret = |suffix| {
            json!({
                "kind": "Secret",
                "metadata": {"name": format!("c-{suffix}")},
                "data": {"tls.crt": ""},
            })
        };
        let mut objects = vec![
            json!({"kind": "Cluster", "metadata": {"name": "c"}}),
            json!({"kind": "KubeadmControlPlane"}),
        ];
        objects.extend(["ca", "etcd", "proxy"].map(secret));
        assert!(Objects(&objects).lacks_certificate());
        objects.push(secret("sa"));
        assert!(!Objects(&objects).lacks_certificate());
    }
}
