//! Generates the cluster's kubeconfig, which a control plane provider usually does.

use std::time::Duration;

use crypto::pki::{EncryptionAlgorithm, KeyPair};
use kubeadm::kubeconfig;
use manager::clock::Clock;
use serde_json::json;

use super::Model;
use crate::{
    journal::Violation,
    kinds::{CLUSTER, SECRET},
    store::{Store, is_deleting, secret_value, text},
};

pub struct Kubeconfig {
    pub store: Store,
}

impl Model for Kubeconfig {
    fn step(&mut self) -> Option<Duration> {
        let name = kubeconfig::secret_name("c");
        let cluster = self.store.get(CLUSTER, "c")?;
        let ca = self.store.get(SECRET, "c-ca")?;
        if self.store.get(SECRET, &name).is_some() || is_deleting(&cluster) {
            return None;
        }
        let part = |key| String::from_utf8(secret_value(&ca, key)).unwrap_or_default();
        let pair = KeyPair {
            certificate: part("tls.crt"),
            key: part("tls.key").into(),
        };
        let now = self.store.journal().clock().now();
        let generated = kubeconfig::generate(
            "c",
            "https://10.0.0.1:6443",
            &pair,
            EncryptionAlgorithm::EcdsaP256,
            now,
        );
        let Ok(content) = generated else {
            self.store.journal().report(Violation::new(
                "certificates",
                "the cluster's CA cannot sign certificates",
            ));
            return None;
        };
        let uid = text(&cluster, "/metadata/uid");
        let owner = json!({
            "apiVersion": CLUSTER.api_version(),
            "kind": "Cluster",
            "name": "c",
            "uid": uid,
        });
        let labels = json!({"cluster.x-k8s.io/cluster-name": "c"});
        self.store.create(
            SECRET,
            json!({
                "metadata": {"name": name, "ownerReferences": [owner], "labels": labels},
                "type": "cluster.x-k8s.io/secret", "stringData": {"value": content},
            }),
        );
        None
    }
}
