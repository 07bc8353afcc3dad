//! The `ConfigMap` `kubeadm-config`, from which `kubeadm join` reads the cluster's configuration,
//! and the role bindings that newer releases of kubeadm expect. Both are updated before the first
//! Machine of a new version joins.

use cluster_api::version::Version;
use k8s_openapi::api::{
    core::v1::ConfigMap,
    rbac::v1::{ClusterRoleBinding, RoleRef, Subject},
};
use kube::{
    Api,
    api::{ListParams, ObjectMeta, Patch, PatchParams, PostParams},
};
use kubeadm::{
    api::spec::{ClusterConfiguration, ImageMeta, InitConfiguration},
    config::{self, ClusterFacts, KubeadmApiVersion},
};
use manager::{size_limit, workload::WorkloadClient};
use serde_json::{Map, Value, json};

use super::{Error, KUBE_SYSTEM};

const NAME: &str = "kubeadm-config";
const KEY: &str = "ClusterConfiguration";
/// The group of `admin.conf`, and the name of its role binding.
const ADMINS: &str = "kubeadm:cluster-admins";

/// Desired content of the configuration.
#[derive(Clone, Debug)]
pub struct DesiredKubeadmConfig<'a> {
    /// Version of the Machines that will join.
    pub version: &'a Version,
    /// The same version as the user wrote it.
    pub version_text: &'a str,
    /// Settings of the cluster; if absent, only the version is changed.
    pub cluster: Option<&'a ClusterConfiguration>,
}

/// Returns the updated configuration; `None` if it needs no change. Fields that this provider does
/// not manage keep their value: networks, names, the DNS add-on and the validity of the certificate
/// authorities.
fn update_cluster_configuration(
    stored: &str,
    target: &DesiredKubeadmConfig<'_>,
) -> Result<Option<String>, Error> {
    let bad = |reason: &dyn std::fmt::Display| {
        Error::Content(format!(
            "ConfigMap {KUBE_SYSTEM}/{NAME}, key {KEY}: {reason}"
        ))
    };
    let before: Value = if stored.trim().is_empty() {
        json!({})
    } else {
        serde_saphyr::from_str(stored).map_err(|error| bad(&error))?
    };
    let before = before
        .as_object()
        .cloned()
        .ok_or_else(|| bad(&"the value is not a YAML mapping"))?;
    let api = KubeadmApiVersion::for_version(target.version).map_err(|error| bad(&error))?;
    let facts = ClusterFacts {
        version: target.version_text.to_owned(),
        ..ClusterFacts::default()
    };
    let cluster = target.cluster.cloned().unwrap_or_default();
    let (rendered, _) = config::init(api, &cluster, &InitConfiguration::default(), &facts)
        .map_err(|error| bad(&error))?;
    let rendered: Map<String, Value> =
        serde_saphyr::from_str(&rendered).map_err(|error| bad(&error))?;
    let mut after = before.clone();
    let mut replaced = vec!["apiVersion", "kind", "kubernetesVersion"];
    if target.cluster.is_some() {
        replaced.extend([
            "featureGates",
            "apiServer",
            "controllerManager",
            "scheduler",
            "certificateValidityPeriod",
            "encryptionAlgorithm",
            "etcd",
        ]);
        if !cluster.image_repository.is_empty() {
            replaced.push("imageRepository");
        }
    } else if before.get("apiVersion") != rendered.get("apiVersion") {
        return Err(bad(&"this Kubernetes version needs another format: set \
                         spec.kubeadmConfigSpec.clusterConfiguration"));
    }
    for field in replaced {
        match rendered.get(field) {
            Some(value) => after.insert(field.to_owned(), value.clone()),
            None => after.remove(field),
        };
    }
    if is_equivalent(&before, &after) {
        return Ok(None);
    }
    serde_saphyr::to_string(&after)
        .map(Some)
        .map_err(|error| bad(&error))
}

/// Compares two configurations. Empty fields and kubeadm's defaults are ignored.
fn is_equivalent(before: &Map<String, Value>, after: &Map<String, Value>) -> bool {
    fn plain(value: &Value) -> Value {
        match value {
            Value::Object(fields) => {
                let kept = fields
                    .iter()
                    .map(|(name, value)| (name.clone(), plain(value)));
                let means_nothing = |name: &str, value: &Value| {
                    matches!(value, Value::Null)
                        || value.as_object().is_some_and(Map::is_empty)
                        || value.as_array().is_some_and(Vec::is_empty)
                        || value == ""
                        || name == "dataDir" && value == "/var/lib/etcd"
                };
                Value::Object(
                    kept.filter(|(name, value)| !means_nothing(name, value))
                        .collect(),
                )
            }
            Value::Array(items) => Value::Array(items.iter().map(plain).collect()),
            other => other.clone(),
        }
    }
    plain(&Value::Object(before.clone())) == plain(&Value::Object(after.clone()))
}

/// Updates the stored configuration if it differs from the target.
pub async fn write_kubeadm_config(
    client: &WorkloadClient,
    target: &DesiredKubeadmConfig<'_>,
) -> Result<(), Error> {
    edit(client, |stored| {
        update_cluster_configuration(stored, target)
    })
    .await
}

/// Updates the image of the DNS add-on in the stored configuration if it differs.
pub(super) async fn write_dns(
    client: &WorkloadClient,
    dns: Option<&ImageMeta>,
) -> Result<(), Error> {
    edit(client, |stored| {
        let bad = |reason: &dyn std::fmt::Display| {
            Error::Content(format!(
                "ConfigMap {KUBE_SYSTEM}/{NAME}, key {KEY}: {reason}"
            ))
        };
        let mut document: Map<String, Value> =
            serde_saphyr::from_str(stored).map_err(|error| bad(&error))?;
        let desired =
            serde_json::to_value(dns.cloned().unwrap_or_default()).map_err(|error| bad(&error))?;
        if document.get("dns").unwrap_or(&json!({})) == &desired {
            return Ok(None);
        }
        document.insert("dns".to_owned(), desired);
        serde_saphyr::to_string(&document)
            .map(Some)
            .map_err(|error| bad(&error))
    })
    .await
}

async fn edit(
    client: &WorkloadClient,
    change: impl Fn(&str) -> Result<Option<String>, Error>,
) -> Result<(), Error> {
    let maps: Api<ConfigMap> = Api::namespaced(client.client().clone(), KUBE_SYSTEM);
    let found = maps.get(NAME).await?;
    let stored = found.data.as_ref().and_then(|data| data.get(KEY));
    let stored = stored.ok_or_else(|| {
        Error::Content(format!("ConfigMap {KUBE_SYSTEM}/{NAME} has no key {KEY}"))
    })?;
    let Some(text) = change(stored)? else {
        return Ok(());
    };
    // The resource version prevents overwriting a concurrent change. The next reconcile tries
    // again.
    let patch = json!({
        "metadata": {"resourceVersion": found.metadata.resource_version},
        "data": {KEY: text},
    });
    maps.patch(NAME, &PatchParams::default(), &Patch::Merge(&patch))
        .await?;
    Ok(())
}

/// Creates the role bindings that kubeadm introduced in 1.29 and 1.37 and that newer Machines rely
/// on. Existing ones are not changed. A user may replace that of the administrators, but
/// `kubeadm join` fails if their group has none.
pub async fn ensure_rbac(client: &WorkloadClient, version: &Version) -> Result<(), Error> {
    if version.is_at_least(1, 38) {
        return Ok(());
    }
    let bindings: Api<ClusterRoleBinding> = Api::all(client.client().clone());
    let desired = [
        (ADMINS, "cluster-admin", "Group", ADMINS),
        (
            "kubeadm:apiserver-kubelet-client",
            "system:kubelet-api-admin",
            "User",
            "kube-apiserver-kubelet-client",
        ),
    ];
    for (name, role, kind, subject) in desired {
        if bindings.get_opt(name).await?.is_some() {
            continue;
        }
        if name == ADMINS {
            let select = |binding| binds_admins(&binding).then_some(());
            let found = size_limit::list(&bindings, ListParams::default(), select).await?;
            if !found.is_empty() {
                continue;
            }
        }
        let group = "rbac.authorization.k8s.io".to_owned();
        let binding = ClusterRoleBinding {
            metadata: ObjectMeta {
                name: Some(name.to_owned()),
                ..ObjectMeta::default()
            },
            role_ref: RoleRef {
                api_group: group.clone(),
                kind: "ClusterRole".to_owned(),
                name: role.to_owned(),
            },
            subjects: Some(vec![Subject {
                api_group: Some(group),
                kind: kind.to_owned(),
                name: subject.to_owned(),
                namespace: None,
            }]),
        };
        match bindings.create(&PostParams::default(), &binding).await {
            Ok(_) => {}
            Err(kube::Error::Api(status)) if status.reason == "AlreadyExists" => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

fn binds_admins(binding: &ClusterRoleBinding) -> bool {
    binding
        .subjects
        .iter()
        .flatten()
        .any(|subject| subject.kind == "Group" && subject.name == ADMINS)
}

#[cfg(test)]
mod tests {
    use kubeadm::api::spec::{ApiServer, Arg};

    use super::*;

    const STORED: &str = "apiServer: {}\napiVersion: kubeadm.k8s.io/v1beta4\ncaCertificateValidityPeriod: 87600h0m0s\n\
        certificatesDir: /etc/kubernetes/pki\nclusterName: c\ncontrolPlaneEndpoint: 10.0.0.1:6443\ncontrollerManager: {}\n\
        dns:\n  imageTag: v1.12.1\netcd:\n  local:\n    dataDir: /var/lib/etcd\nimageRepository: registry.example\n\
        kind: ClusterConfiguration\nkubernetesVersion: v1.34.5\nnetworking:\n  dnsDomain: cluster.local\n  podSubnet: 10.2.0.0/16\n\
        scheduler: {}\n";

    fn target<'a>(
        version: &'a Version,
        text: &'a str,
        cluster: &'a ClusterConfiguration,
    ) -> DesiredKubeadmConfig<'a> {
        DesiredKubeadmConfig {
            version,
            version_text: text,
            cluster: Some(cluster),
        }
    }

    #[test]
    fn skips_an_unchanged_cluster_configuration() {
        let version = "v1.34.5".parse().unwrap();
        let cluster = ClusterConfiguration::default();
        assert_eq!(
            update_cluster_configuration(STORED, &target(&version, "v1.34.5", &cluster)).unwrap(),
            None
        );
    }

    #[test]
    fn updates_version_and_settings_and_keeps_other_fields() {
        let version = "v1.35.6-acp.1".parse().unwrap();
        let api_server = ApiServer {
            extra_args: vec![Arg {
                name: "v".to_owned(),
                value: "2".to_owned(),
            }],
            ..ApiServer::default()
        };
        let cluster = ClusterConfiguration {
            api_server: Some(api_server),
            ..ClusterConfiguration::default()
        };
        let text =
            update_cluster_configuration(STORED, &target(&version, "v1.35.6-acp.1", &cluster))
                .unwrap()
                .unwrap();
        let after: Value = serde_saphyr::from_str(&text).unwrap();
        assert_eq!(after["kubernetesVersion"], "v1.35.6-acp.1");
        assert_eq!(after["apiServer"]["extraArgs"][0]["name"], "v");
        assert_eq!(after["networking"]["podSubnet"], "10.2.0.0/16");
        assert_eq!(after["imageRepository"], "registry.example");
        assert_eq!(after["dns"]["imageTag"], "v1.12.1");
        assert_eq!(after["caCertificateValidityPeriod"], "87600h0m0s");
        assert_eq!(after["clusterName"], "c");
    }

    #[test]
    fn fills_an_empty_configuration_and_refuses_an_invalid_one() {
        let version = "v1.34.5".parse().unwrap();
        let cluster = ClusterConfiguration::default();
        assert!(
            update_cluster_configuration("", &target(&version, "v1.34.5", &cluster))
                .unwrap()
                .unwrap()
                .contains("v1.34.5")
        );
        let error = update_cluster_configuration("- a", &target(&version, "v1.34.5", &cluster))
            .unwrap_err();
        assert!(error.to_string().contains("kubeadm-config"));
    }

    #[test]
    fn recognizes_a_replacement_for_the_binding_of_administrators() {
        let binding = |kind: &str, name: &str| ClusterRoleBinding {
            subjects: Some(vec![Subject {
                kind: kind.to_owned(),
                name: name.to_owned(),
                ..Subject::default()
            }]),
            ..ClusterRoleBinding::default()
        };
        assert!(binds_admins(&binding("Group", ADMINS)));
        assert!(!binds_admins(&binding("User", ADMINS)));
        assert!(!binds_admins(&binding("Group", "system:masters")));
    }
}
