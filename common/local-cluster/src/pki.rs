//! Certificates of the management cluster: one CA for etcd, the API server, clients and webhooks.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr},
    path::{Path, PathBuf},
};

use anyhow::Result;
use crypto::pki::{self, CertificateConfig, EncryptionAlgorithm, KeyPair};
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::providers::ALL;

const ALGORITHM: EncryptionAlgorithm = EncryptionAlgorithm::EcdsaP256;
const LOCALHOST: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
/// Address of the Service of the API server.
const SERVICE: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 96, 0, 1));

/// Certificates and keys in a directory.
pub struct Pki {
    dir: PathBuf,
}

impl Pki {
    /// Keeps the CA and the key of the tokens if the directory has them, and issues all other
    /// certificates again, so that none expires in a cluster that was stopped for a long time.
    pub fn open(dir: &Path) -> Result<Self> {
        if !dir.exists() {
            create_keys(dir)?;
        }
        let pki = Self {
            dir: dir.to_path_buf(),
        };
        fs::create_dir_all(pki.webhook_dir())?;
        let ca = KeyPair {
            certificate: fs::read_to_string(pki.ca())?,
            key: fs::read_to_string(pki.key("ca"))?.into(),
        };
        let api_server = [
            "localhost",
            "kubernetes",
            "kubernetes.default",
            "kubernetes.default.svc",
        ];
        let services: Vec<String> = ALL
            .iter()
            .map(|provider| format!("*.{}.svc", provider.namespace))
            .collect();
        let services: Vec<&str> = services.iter().map(String::as_str).collect();
        let named = |name| CertificateConfig {
            name,
            organisations: &[],
            dns: &[],
            addresses: &[],
            server: true,
            client: true,
        };
        for (file, config) in [
            (
                "etcd",
                CertificateConfig {
                    dns: &["localhost"],
                    addresses: &[LOCALHOST],
                    ..named("etcd")
                },
            ),
            ("etcd-client", named("kube-apiserver-etcd-client")),
            (
                "apiserver",
                CertificateConfig {
                    dns: &api_server,
                    addresses: &[LOCALHOST, SERVICE],
                    ..named("kube-apiserver")
                },
            ),
            (
                "admin",
                CertificateConfig {
                    organisations: &["system:masters"],
                    ..named("admin")
                },
            ),
            (
                "controller-manager",
                named("system:kube-controller-manager"),
            ),
            (
                "webhook/tls",
                CertificateConfig {
                    dns: &services,
                    ..named("webhook")
                },
            ),
        ] {
            let KeyPair { certificate, key } =
                pki::issue(&ca, &config, ALGORITHM, Timestamp::now())?;
            fs::write(pki.certificate(file), certificate)?;
            fs::write(pki.key(file), key)?;
        }
        Ok(pki)
    }

    /// Path of the CA certificate.
    pub fn ca(&self) -> PathBuf {
        self.certificate("ca")
    }

    /// Path of a certificate.
    pub fn certificate(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}.crt"))
    }

    /// Path of a key.
    pub fn key(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}.key"))
    }

    /// Directory with `tls.crt` and `tls.key` for webhook servers.
    pub fn webhook_dir(&self) -> PathBuf {
        self.dir.join("webhook")
    }

    /// Key that signs service account tokens.
    pub fn service_account_private(&self) -> PathBuf {
        self.dir.join("sa.key")
    }

    /// Key that verifies service account tokens.
    pub fn service_account_public(&self) -> PathBuf {
        self.dir.join("sa.pub")
    }

    /// Returns a kubeconfig with a client certificate.
    pub fn client_kubeconfig(&self, server: &str, user: &str) -> String {
        let credentials =
            json!({"client-certificate": self.certificate(user), "client-key": self.key(user)});
        self.kubeconfig(server, &credentials, "default")
    }

    /// Returns a kubeconfig with a bearer token.
    pub fn token_kubeconfig(&self, server: &str, token: &str, namespace: &str) -> String {
        self.kubeconfig(server, &json!({"token": token}), namespace)
    }

    fn kubeconfig(&self, server: &str, credentials: &Value, namespace: &str) -> String {
        let cluster = json!({"server": server, "certificate-authority": self.ca()});
        let context = json!({"cluster": "management", "user": "user", "namespace": namespace});
        let kubeconfig = json!({
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "management",
            "clusters": [{"name": "management", "cluster": cluster}],
            "users": [{"name": "user", "user": credentials}],
            "contexts": [{"name": "management", "context": context}],
        });
        kubeconfig.to_string()
    }
}

/// Creates the directory with the lasting keys. It appears only when they are on the disk.
fn create_keys(dir: &Path) -> Result<()> {
    let partial = Pki {
        dir: dir.with_extension("partial"),
    };
    fs::create_dir_all(&partial.dir)?;
    let ca = pki::generate_ca(
        "basalt-management",
        ALGORITHM,
        pki::CA_DAYS,
        Timestamp::now(),
    )?;
    let tokens = pki::generate_key_pair(EncryptionAlgorithm::Rsa2048)?;
    for (path, text) in [
        (partial.ca(), &ca.certificate),
        (partial.key("ca"), &ca.key),
        (partial.service_account_public(), &tokens.certificate),
        (partial.service_account_private(), &tokens.key),
    ] {
        fs::write(&path, text)?;
        fs::File::open(path)?.sync_all()?;
    }
    Ok(fs::rename(partial.dir, dir)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_its_keys_and_repairs_other_files() {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("pki");
        let read = |path| fs::read_to_string(path).unwrap();
        let first = Pki::open(&dir).unwrap();
        let ca = read(first.ca());
        let token_key = read(first.service_account_private());
        fs::write(first.certificate("admin"), "").unwrap();

        let second = Pki::open(&dir).unwrap();
        assert_eq!(read(second.service_account_private()), token_key);
        assert!(pki::is_issued_by(&read(second.certificate("admin")), &ca));
    }
}
