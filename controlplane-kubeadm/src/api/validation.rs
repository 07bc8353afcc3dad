//! Validates the control plane kinds at admission, by rules that their schemas cannot express.

mod update;

use cluster_api::{v1beta2::MachineTaint, version::Version};
use kubeadm::api::{
    spec::KubeadmConfigSpec,
    v1beta2::TemplateMeta,
    validation::{self as bootstrap, Violation, dns_version},
};

use super::{
    naming::{self, NamingError},
    v1beta2::{KubeadmControlPlaneSpec, KubeadmControlPlaneTemplateSpec, MachineNaming, Rollout},
};
pub use update::{lowered_dns, retain_new, validate_template_update, validate_update};

/// Feature gates that affect validation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FeatureGates {
    /// `KubeadmBootstrapFormatIgnition`: allows the bootstrap format `ignition`.
    pub ignition: bool,
    /// `MachineTaintPropagation`: allows taints, which core Cluster API sets on the Nodes.
    pub taints: bool,
}

/// Returns all violations in the spec of a control plane.
pub fn validate(spec: &KubeadmControlPlaneSpec, gates: FeatureGates) -> Vec<Violation> {
    let mut found = Vec::new();
    let config = spec.kubeadm_config_spec.clone().unwrap_or_default();
    match spec.replicas {
        None => add(&mut found, "spec.replicas", "must be set"),
        Some(replicas) if replicas <= 0 => {
            add(&mut found, "spec.replicas", "must be greater than 0");
        }
        Some(replicas) if replicas % 2 == 0 && !has_external_etcd(&config) => {
            add(
                &mut found,
                "spec.replicas",
                "must be odd unless etcd is external: an additional etcd member would not \
                 tolerate more failures",
            );
        }
        Some(_) => {}
    }
    if !spec.version.starts_with('v') || spec.version.parse::<Version>().is_err() {
        let message = format!(
            "{:?} is not a version such as v1.36.3 or v1.34.5-3",
            spec.version
        );
        add(&mut found, "spec.version", message);
    }
    let machines = &spec.machine_template;
    metadata(
        machines.metadata.as_ref(),
        "spec.machineTemplate.metadata",
        &mut found,
    );
    taints(
        &machines.spec.taints,
        "spec.machineTemplate.spec.taints",
        gates,
        &mut found,
    );
    rollout(
        spec.rollout.as_ref(),
        &config,
        spec.replicas,
        "spec",
        &mut found,
    );
    machine_naming(spec.machine_naming.as_ref(), "spec", &mut found);
    kubeadm_config(&config, "spec.kubeadmConfigSpec", gates, &mut found);
    found
}

/// Feature gates of kubeadm, with the first minor version of Kubernetes that does not have them.
const REMOVED_GATES: [(&str, u64); 5] = [
    ("EtcdLearnerMode", 33),
    ("WaitForAllControlPlaneComponents", 35),
    ("ControlPlaneKubeletLocalMode", 36),
    ("NodeLocalCRISocket", 37),
    ("PublicKeysECDSA", 37),
];

/// Returns a warning for each feature gate that kubeadm has removed. They are not violations,
/// because `kubeadm join` ignores them.
pub fn warnings(spec: &KubeadmControlPlaneSpec) -> Vec<String> {
    let Ok(version) = spec.version.parse::<Version>() else {
        return Vec::new();
    };
    let cluster = spec
        .kubeadm_config_spec
        .as_ref()
        .and_then(|config| config.cluster_configuration.as_ref());
    let is_set =
        |gate: &str| cluster.is_some_and(|cluster| cluster.feature_gates.contains_key(gate));
    let field = "spec.kubeadmConfigSpec.clusterConfiguration.featureGates";
    REMOVED_GATES
        .iter()
        .filter(|(gate, minor)| version.is_at_least(1, *minor) && is_set(gate))
        .map(|(gate, minor)| {
            format!("{field}: remove {gate}, with which `kubeadm init` fails from 1.{minor} on")
        })
        .collect()
}

/// Returns all violations in the spec of a control plane template. Fields that the Cluster's
/// topology sets are validated in the control plane.
pub fn validate_template(
    spec: &KubeadmControlPlaneTemplateSpec,
    gates: FeatureGates,
) -> Vec<Violation> {
    const PATH: &str = "spec.template.spec";
    let mut found = Vec::new();
    metadata(
        spec.template.metadata.as_ref(),
        "spec.template.metadata",
        &mut found,
    );
    let Some(template) = &spec.template.spec else {
        return found;
    };
    if let Some(machines) = &template.machine_template {
        metadata(
            machines.metadata.as_ref(),
            &format!("{PATH}.machineTemplate.metadata"),
            &mut found,
        );
        let machine_taints = machines
            .spec
            .as_ref()
            .map(|spec| spec.taints.as_slice())
            .unwrap_or_default();
        taints(
            machine_taints,
            &format!("{PATH}.machineTemplate.spec.taints"),
            gates,
            &mut found,
        );
    }
    let config = template.kubeadm_config_spec.clone().unwrap_or_default();
    rollout(template.rollout.as_ref(), &config, None, PATH, &mut found);
    machine_naming(template.machine_naming.as_ref(), PATH, &mut found);
    kubeadm_config(
        &config,
        &format!("{PATH}.kubeadmConfigSpec"),
        gates,
        &mut found,
    );
    found
}

fn add(found: &mut Vec<Violation>, field: impl Into<String>, message: impl Into<String>) {
    found.push(Violation {
        field: field.into(),
        message: message.into(),
    });
}

/// Whether etcd is external, so that it does not run on the control plane Machines.
pub(crate) fn has_external_etcd(config: &KubeadmConfigSpec) -> bool {
    let etcd = config
        .cluster_configuration
        .as_ref()
        .and_then(|cluster| cluster.etcd.as_ref());
    etcd.is_some_and(|etcd| etcd.external.is_some())
}

fn metadata(metadata: Option<&TemplateMeta>, path: &str, found: &mut Vec<Violation>) {
    found.extend(
        metadata
            .into_iter()
            .flat_map(|metadata| bootstrap::validate_metadata(metadata, path)),
    );
}

/// Validates the rollout settings. `replicas` is `None` for a template, because the topology sets
/// it.
fn rollout(
    rollout: Option<&Rollout>,
    config: &KubeadmConfigSpec,
    replicas: Option<i32>,
    path: &str,
    found: &mut Vec<Violation>,
) {
    let field = format!("{path}.rollout.strategy.rollingUpdate.maxSurge");
    match rollout.map_or(Some(1), Rollout::max_surge) {
        Some(1) => {}
        // An invalid number of replicas is reported for its own field.
        Some(0) if replicas.is_some_and(|replicas| (1..3).contains(&replicas)) => {
            add(
                found,
                field,
                "must be 1 with fewer than 3 replicas: etcd would lose quorum without one of its \
                 members",
            );
        }
        Some(0) => {}
        _ => add(found, field, "must be 0 or 1"),
    }
    let cluster = config.cluster_configuration.as_ref();
    let Some(days) = cluster.and_then(|cluster| cluster.certificate_validity_period_days) else {
        return;
    };
    let authority = cluster.and_then(|cluster| cluster.ca_certificate_validity_period_days);
    if days > authority.unwrap_or(crypto::pki::CA_DAYS) {
        let field =
            format!("{path}.kubeadmConfigSpec.clusterConfiguration.certificateValidityPeriodDays");
        add(
            found,
            field,
            "must not be longer than caCertificateValidityPeriodDays",
        );
    }
    let before = rollout.and_then(|rollout| rollout.before.as_ref()?.certificates_expiry_days);
    if before.is_some_and(|before| before >= days) {
        let field = format!("{path}.rollout.before.certificatesExpiryDays");
        add(
            found,
            field,
            "must be less than certificateValidityPeriodDays, or Machines would always be replaced",
        );
    }
}

fn machine_naming(naming: Option<&MachineNaming>, path: &str, found: &mut Vec<Violation>) {
    let template = naming
        .map(|naming| naming.template.as_str())
        .unwrap_or_default();
    if template.is_empty() {
        return;
    }
    let field = format!("{path}.machineNaming.template");
    if !template.contains("{{ .random }}") {
        add(found, field.clone(), "must contain {{ .random }}");
    }
    match naming::render(template, "cluster", "kubeadmcontrolplane", "x7x7x") {
        Err(NamingError(error)) => add(found, field, error.to_string()),
        Ok(name) if !bootstrap::is_subdomain(&name) => {
            add(
                found,
                field,
                format!(
                    "must generate DNS names in lower case, but generates names such as {name:?}"
                ),
            );
        }
        Ok(_) => {}
    }
}

fn taints(taints: &[MachineTaint], path: &str, gates: FeatureGates, found: &mut Vec<Violation>) {
    if !taints.is_empty() && !gates.taints {
        add(
            found,
            path,
            "can be set only if the MachineTaintPropagation feature gate is enabled",
        );
    }
    for (index, taint) in taints.iter().enumerate() {
        let reason = match taint.key.as_str() {
            "node.cluster.x-k8s.io/uninitialized" | "node.cluster.x-k8s.io/outdated-revision" => {
                Some("is reserved for Cluster API")
            }
            "node.kubernetes.io/out-of-service" => None,
            "node-role.kubernetes.io/master" => {
                Some("is deprecated: use node-role.kubernetes.io/control-plane")
            }
            key if key.starts_with("node.kubernetes.io/") => Some(
                "is reserved for Kubernetes: only node.kubernetes.io/out-of-service is allowed",
            ),
            key if key.starts_with("node.cloudprovider.kubernetes.io/") => {
                Some("is reserved for cloud providers")
            }
            key => bootstrap::qualified_name(key).err(),
        };
        if let Some(reason) = reason {
            add(
                found,
                format!("{path}[{index}].key"),
                format!("{:?} {reason}", taint.key),
            );
        }
    }
}

fn kubeadm_config(
    config: &KubeadmConfigSpec,
    path: &str,
    gates: FeatureGates,
    found: &mut Vec<Violation>,
) {
    if let Some(cluster) = &config.cluster_configuration {
        let path = format!("{path}.clusterConfiguration");
        if cluster
            .etcd
            .as_ref()
            .is_some_and(|etcd| etcd.local.is_some() && etcd.external.is_some())
        {
            add(
                found,
                format!("{path}.etcd.local"),
                "cannot be set together with external",
            );
        }
        let dns = cluster
            .dns
            .as_ref()
            .map(|dns| dns.image_tag.as_str())
            .unwrap_or_default();
        let etcd = cluster
            .etcd
            .as_ref()
            .and_then(|etcd| Some(etcd.local.as_ref()?.image_tag.as_str()));
        for (field, tag) in [
            ("dns.imageTag", dns),
            ("etcd.local.imageTag", etcd.unwrap_or_default()),
        ] {
            if !tag
                .chars()
                .all(|letter| letter.is_ascii_alphanumeric() || "_.-".contains(letter))
            {
                add(
                    found,
                    format!("{path}.{field}"),
                    "must be an image tag: only letters, digits, '_', '.' and '-' are allowed",
                );
            }
        }
        if !dns.is_empty() && dns_version(dns).is_none() {
            let message =
                format!("{dns:?} must begin with the version of CoreDNS, for example v1.12.4");
            add(found, format!("{path}.dns.imageTag"), message);
        }
    }
    found.extend(bootstrap::validate(config, path, gates.ignition));
    found.extend(bootstrap::validate_health_check_timeouts(config, path));
}

#[cfg(test)]
mod tests;
