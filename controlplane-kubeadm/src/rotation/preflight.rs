//! Refuses a rotation that would have no effect on the machines, or would break them.

use std::collections::BTreeSet;

use cluster_api::labels::SECRET_TYPE;
use crypto::pki;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use kubeadm::{
    api::{
        spec::{Arg, KubeadmConfigSpec},
        v1beta2::KubeadmConfigTemplate,
    },
    encryption, userdata,
};
use operations::rotation::Credential;

use crate::{api::validation::has_external_etcd, credentials::keys};

/// The settings with which users replace a credential.
struct Replacements {
    flags: &'static [&'static str],
    /// Beginnings of the names of files in the certificate directory.
    files: &'static [&'static str],
}

fn replacements(credential: Credential) -> Replacements {
    match credential {
        Credential::ClusterCA => Replacements {
            flags: &[
                "client-ca-file",
                "tls-cert-file",
                "kubelet-client-certificate",
                "kubelet-certificate-authority",
                "root-ca-file",
            ],
            files: &["ca.", "apiserver.", "apiserver-kubelet-client."],
        },
        Credential::EtcdCA => Replacements {
            flags: &[
                "etcd-cafile",
                "etcd-certfile",
                "cert-file",
                "trusted-ca-file",
                "peer-cert-file",
                "peer-trusted-ca-file",
            ],
            files: &["etcd/", "apiserver-etcd-client."],
        },
        Credential::FrontProxyCA => Replacements {
            flags: &["requestheader-client-ca-file", "proxy-client-cert-file"],
            files: &["front-proxy-"],
        },
        Credential::ServiceAccountKey => Replacements {
            flags: &[
                "service-account-key-file",
                "service-account-signing-key-file",
                "service-account-private-key-file",
            ],
            files: &["sa."],
        },
        Credential::EncryptionKey => Replacements {
            flags: &[],
            files: &[],
        },
    }
}

/// Returns the flags of all components of the control plane.
pub fn flags(spec: &KubeadmConfigSpec) -> impl Iterator<Item = &Arg> {
    spec.cluster_configuration.iter().flat_map(|cluster| {
        let server = cluster
            .api_server
            .iter()
            .flat_map(|server| &server.extra_args);
        let manager = cluster
            .controller_manager
            .iter()
            .flat_map(|manager| &manager.extra_args);
        server.chain(manager).chain(
            cluster
                .etcd
                .iter()
                .flat_map(|etcd| &etcd.local)
                .flat_map(|local| &local.extra_args),
        )
    })
}

/// Checks the spec of the control plane.
pub fn of_spec(credential: Credential, spec: &KubeadmConfigSpec) -> Result<(), String> {
    let refuse = |cause: &str| Err(format!("{credential} cannot be rotated, because {cause}"));
    let cluster = spec.cluster_configuration.clone().unwrap_or_default();
    let folder = format!("{}/", userdata::certificates_dir(&cluster));
    let Replacements {
        flags: names,
        files,
    } = replacements(credential);
    let is_own = |path: &str| {
        path.strip_prefix(&folder)
            .is_some_and(|name| files.iter().any(|prefix| name.starts_with(prefix)))
    };
    let is_signer = |flag: &Arg| {
        credential == Credential::ClusterCA
            && flag.name.starts_with("cluster-signing-")
            && flag.name.ends_with("-file")
    };
    if let Some(flag) = flags(spec)
        .find(|flag| names.contains(&&*flag.name) && !is_own(&flag.value) || is_signer(flag))
    {
        return refuse(&format!(
            "the flag {} of the control plane replaces it: remove the flag",
            flag.name
        ));
    }
    if let Some(file) = spec.files.iter().find(|file| is_own(&file.path)) {
        return refuse(&format!(
            "the file {} of the control plane replaces it: remove the file",
            file.path
        ));
    }
    match credential {
        Credential::EtcdCA | Credential::EncryptionKey if has_external_etcd(spec) => {
            refuse("etcd is external: leave it out")
        }
        Credential::EncryptionKey
            if !flags(spec)
                .any(|flag| flag.name == encryption::FLAG && flag.value == encryption::PATH) =>
        {
            refuse(&format!(
                "the API server does not read {}: leave it out",
                encryption::PATH
            ))
        }
        Credential::EncryptionKey
            if spec.files.iter().any(|file| file.path == encryption::PATH) =>
        {
            refuse(&format!(
                "it is in the files of the control plane: move the content to the key {} of \
                 Secret CLUSTER-{}, and remove the file",
                encryption::KEY,
                encryption::SUFFIX
            ))
        }
        Credential::ClusterCA if has_pins(spec) => {
            refuse("joinConfiguration.discovery has a file or caCertHashes: remove them")
        }
        Credential::ClusterCA
            if cluster.feature_gates.get("ControlPlaneKubeletLocalMode") == Some(&false) =>
        {
            refuse("the feature gate ControlPlaneKubeletLocalMode is false: remove it")
        }
        _ => Ok(()),
    }
}

/// Whether joining machines trust a CA that the user has written down.
fn has_pins(spec: &KubeadmConfigSpec) -> bool {
    let discovery = spec
        .join_configuration
        .as_ref()
        .and_then(|join| join.discovery.as_ref());
    discovery.is_some_and(|discovery| {
        discovery.file.is_some()
            || discovery
                .bootstrap_token
                .iter()
                .any(|token| !token.ca_cert_hashes.is_empty())
    })
}

/// Checks a template of workers for a rotation of the cluster CA.
pub fn of_template(template: &KubeadmConfigTemplate) -> Result<(), String> {
    if !template.spec.template.spec.as_ref().is_some_and(has_pins) {
        return Ok(());
    }
    Err(format!(
        "ClusterCA cannot be rotated, because joinConfiguration.discovery of \
         KubeadmConfigTemplate {} has a file or caCertHashes: remove them",
        template.name_any()
    ))
}

/// Returns the tool that would put the value of a Secret back, at the latest after the old key was
/// dropped.
fn managing_tool(secret: &Secret) -> Option<&str> {
    let mark = |name: &str| {
        secret
            .labels()
            .get(name)
            .or(secret.annotations().get(name))
            .map(|value| value.to_lowercase())
    };
    let is_left_by_flux = matches!(
        mark("kustomize.toolkit.fluxcd.io/ssa").as_deref(),
        Some("ifnotpresent" | "ignore")
    ) || mark("kustomize.toolkit.fluxcd.io/reconcile").as_deref()
        == Some("disabled");
    let has_mark = |name| mark(name).is_some();
    if has_mark("kustomize.toolkit.fluxcd.io/name") && !is_left_by_flux {
        return Some("Flux");
    }
    if has_mark("meta.helm.sh/release-name") {
        return Some("Helm");
    }
    if has_mark("argocd.argoproj.io/tracking-id") || has_mark("argocd.argoproj.io/instance") {
        return Some("Argo CD");
    }
    secret
        .owner_references()
        .iter()
        .map(|owner| owner.kind.as_str())
        .find(|kind| ["ExternalSecret", "SealedSecret"].contains(kind))
}

/// Checks the Secret of a credential, and returns its value.
pub fn of_secret(
    credential: Credential,
    name: &str,
    secret: Option<&Secret>,
    now: Timestamp,
) -> Result<pki::KeyPair, String> {
    let refuse = |cause: &str| {
        Err(format!(
            "{credential} cannot be rotated, because Secret {name} {cause}"
        ))
    };
    let Some(secret) = secret else {
        return refuse("does not exist: leave it out, or restore the Secret");
    };
    if let Some(tool) = managing_tool(secret) {
        return refuse(&format!(
            "is managed by {tool}, which would put its data back: release it from that tool \
             without pruning it, and remove the tool's labels, annotations and owner reference"
        ));
    }
    if secret.immutable == Some(true) {
        return refuse("is immutable: create it again without the field immutable");
    }
    let pair = keys::read(credential, secret);
    if credential == Credential::EncryptionKey {
        return match keys::encrypted_resources(&pair) {
            Some(_) => Ok(pair),
            None => refuse(
                "must have one entry for secrets or configmaps, with aescbc and at most identity \
                 after it",
            ),
        };
    }
    if secret.type_.as_deref() != Some(SECRET_TYPE) {
        return refuse(&format!(
            "is your own: leave it out, or create it again with the type {SECRET_TYPE}"
        ));
    }
    if pki::algorithm_of(&pair.key).is_err() {
        return refuse("has no valid tls.key, as with an external CA: leave it out");
    }
    if pki::split(&pair.certificate).len() != 1 {
        return refuse(
            "has a chain or a bundle: leave it out, or restore the Secret of an earlier rotation",
        );
    }
    if pki::validities(&pair.certificate)
        .iter()
        .any(|(_, end)| *end < now)
    {
        return refuse("has expired: create a new cluster");
    }
    Ok(pair)
}

/// Checks what else a rotation must replace. `unknown` are Machines whose boot data would not
/// follow it.
pub fn of_cluster(
    credentials: &BTreeSet<Credential>,
    kubeconfig: Option<&Secret>,
    unknown: &[String],
    pools: &[String],
) -> Result<(), String> {
    let replaces_workers = operations::rotation::Stage::ALL
        .iter()
        .any(|stage| stage.replaces_workers(credentials));
    if credentials.contains(&Credential::ClusterCA)
        && kubeconfig.is_none_or(|secret| secret.type_.as_deref() != Some(SECRET_TYPE))
    {
        return Err(
            "The Secret with the kubeconfig is your own: delete it, so that the provider \
             generates one"
                .to_owned(),
        );
    }
    match (unknown.first(), pools.first()) {
        (Some(name), _) if replaces_workers => Err(format!(
            "Machine {name} has no KubeadmConfig with discovery by token: replace it by one that \
             has"
        )),
        (_, Some(name)) if replaces_workers => Err(format!(
            "The machines of MachinePool {name} cannot be replaced: use a MachineDeployment"
        )),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use Credential::{ClusterCA, EncryptionKey, EtcdCA, FrontProxyCA, ServiceAccountKey};
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn names_what_replaces_a_credential() {
        let flag = |name: &str, value: &str| {
            json!({
                "clusterConfiguration": {
                    "apiServer": {"extraArgs": [{"name": name, "value": value}]},
                },
            })
        };
        let check = |credential, spec: &Value| {
            of_spec(credential, &serde_json::from_value(spec.clone()).unwrap())
        };
        let mut inline = flag(encryption::FLAG, encryption::PATH);
        assert_eq!(check(EncryptionKey, &inline), Ok(()));
        assert_eq!(
            check(
                ClusterCA,
                &flag(
                    "kubelet-certificate-authority",
                    "/etc/kubernetes/pki/ca.crt"
                )
            ),
            Ok(())
        );
        inline["files"] = json!([{"path": encryption::PATH}]);
        let external = json!({
            "external": {
                "endpoints": ["https://e"],
                "caFile": "/a",
                "certFile": "/b",
                "keyFile": "/c",
            },
        });
        for (credential, spec, cause) in [
            (
                ClusterCA,
                flag("client-ca-file", "/own.crt"),
                "flag client-ca-file",
            ),
            (
                ClusterCA,
                flag("cluster-signing-cert-file", "/etc/kubernetes/pki/ca.crt"),
                "flag cluster-signing",
            ),
            (
                ClusterCA,
                json!({
                    "joinConfiguration": {"discovery": {"bootstrapToken": {"caCertHashes": ["a"]}}},
                }),
                "caCertHashes",
            ),
            (
                ServiceAccountKey,
                json!({"files": [{"path": "/etc/kubernetes/pki/sa.key"}]}),
                "file /etc/kubernetes/pki/sa.key",
            ),
            (
                EtcdCA,
                json!({"clusterConfiguration": {"etcd": external}}),
                "external",
            ),
            (EncryptionKey, json!({}), "does not read"),
            (EncryptionKey, inline, "move the content"),
        ] {
            assert!(
                check(credential, &spec).unwrap_err().contains(cause),
                "{cause}"
            );
            assert_eq!(check(FrontProxyCA, &spec), Ok(()));
        }
    }

    #[test]
    fn refuses_authorities_that_it_cannot_replace() {
        let now = Timestamp::now();
        let pair = pki::generate_ca("a", pki::EncryptionAlgorithm::EcdsaP256, 1, now).unwrap();
        let check = |type_: &str, certificate: &str, key: &str, now| {
            let mut secret = Secret {
                type_: Some(type_.to_owned()),
                ..Secret::default()
            };
            keys::write(
                EtcdCA,
                &mut secret,
                &pki::KeyPair {
                    certificate: certificate.into(),
                    key: key.to_owned().into(),
                },
            );
            of_secret(EtcdCA, "s", Some(&secret), now)
                .err()
                .unwrap_or_default()
        };
        assert_eq!(check(SECRET_TYPE, &pair.certificate, &pair.key, now), "");
        assert!(check("Opaque", &pair.certificate, &pair.key, now).contains("your own"));
        assert!(check(SECRET_TYPE, &pair.certificate, "", now).contains("external CA"));
        assert!(check(SECRET_TYPE, &pair.certificate.repeat(2), &pair.key, now).contains("chain"));
        assert!(
            check(SECRET_TYPE, &pair.certificate, &pair.key, Timestamp::MAX).contains("expired")
        );
    }

    #[test]
    fn refuses_secrets_that_cannot_keep_a_new_value() {
        let flux = json!({"kustomize.toolkit.fluxcd.io/name": "clusters"});
        let once = json!({"kustomize.toolkit.fluxcd.io/ssa": "IfNotPresent"});
        for (secret, cause) in [
            (json!({"metadata": {}, "immutable": true}), "is immutable"),
            (json!({"metadata": {"labels": flux}}), "managed by Flux"),
            (
                json!({"metadata": {"annotations": {"argocd.argoproj.io/tracking-id": "a"}}}),
                "managed by Argo CD",
            ),
            (
                json!({"metadata": {"labels": flux, "annotations": once}}),
                "must have one entry",
            ),
        ] {
            let secret = serde_json::from_value(secret).unwrap();
            assert!(
                of_secret(EncryptionKey, "s", Some(&secret), Timestamp::now())
                    .unwrap_err()
                    .contains(cause),
                "{cause}"
            );
        }
    }
}
