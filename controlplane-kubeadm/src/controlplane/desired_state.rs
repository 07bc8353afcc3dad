//! Desired state of a control plane: its spec with defaults filled in and strings parsed.

use std::{collections::BTreeMap, sync::Arc};

use cluster_api::{
    v1beta2::{
        Cluster, ContractReference, Machine, MachineDeletionSpec, MachineTaint, ReadinessGate,
    },
    version::Version,
};
use jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;
use kubeadm::api::spec::{ClusterConfiguration, EncryptionAlgorithm, KubeadmConfigSpec};

use super::facts::RemediationLimits;
use crate::api::{
    naming::{self, NamingError},
    v1beta2::{KubeadmControlPlane, Remediation},
    validation::has_external_etcd,
};
use crate::replacement::control_plane::Subject;

/// Desired state of a control plane.
#[derive(Clone, Debug)]
pub struct DesiredState {
    /// Name of the KubeadmControlPlane.
    pub name: String,
    /// Namespace of the KubeadmControlPlane.
    pub namespace: String,
    /// UID of the KubeadmControlPlane.
    pub uid: String,
    /// Name of the Cluster.
    pub cluster: String,
    /// Control plane endpoint as `host:port`, once it is known.
    pub endpoint: Option<String>,
    /// Desired number of Machines; absent until defaulted.
    pub replicas: Option<i32>,
    /// Kubernetes version, as the user wrote it.
    pub version: String,
    /// Labels for Machines.
    pub labels: BTreeMap<String, String>,
    /// Annotations for Machines.
    pub annotations: BTreeMap<String, String>,
    /// Infrastructure template of the Machines.
    pub infrastructure: ContractReference,
    /// Readiness gates of the Machines, in addition to those of this provider.
    pub readiness_gates: Vec<ReadinessGate>,
    /// Timeouts for the deletion of Machines.
    pub deletion: Option<MachineDeletionSpec>,
    /// Taints that core Cluster API maintains on the Nodes.
    pub taints: Vec<MachineTaint>,
    /// kubeadm configuration of the Machines.
    pub config: KubeadmConfigSpec,
    /// Machines created before this time are replaced once it has passed.
    pub rollout_after: Option<Timestamp>,
    /// Machines are replaced this many days before their certificates expire.
    pub rollout_before_days: Option<i64>,
    /// Machines with a lower revision of the credentials are replaced. Only a rotation sets it.
    pub credentials_revision: Option<i64>,
    /// Machines that may exist in addition to `replicas` during a rollout.
    pub max_surge: usize,
    /// Limits for remediation.
    pub remediation_limits: RemediationLimits,
    /// Template for the names of Machines.
    pub naming: String,
}

/// Default template for the names of Machines.
pub const DEFAULT_NAMING: &str = "{{ .kubeadmControlPlane.name }}-{{ .random }}";

impl DesiredState {
    /// Returns what the next Machine beside these depends on.
    pub fn subject<'a>(
        &'a self,
        cluster: &'a Cluster,
        machines: &'a [Arc<Machine>],
    ) -> Subject<'a> {
        Subject {
            cluster,
            config: &self.config,
            template: &self.infrastructure,
            machines,
        }
    }

    /// Returns the desired state of a control plane and its Cluster.
    pub fn of(control_plane: &KubeadmControlPlane, cluster: &Cluster) -> Self {
        let spec = &control_plane.spec;
        let template = &spec.machine_template;
        let metadata = template.metadata.clone().unwrap_or_default();
        let rollout = spec.rollout.clone().unwrap_or_default();
        let before = rollout
            .before
            .as_ref()
            .and_then(|before| before.certificates_expiry_days);
        let naming = spec
            .machine_naming
            .as_ref()
            .map(|naming| naming.template.clone());
        Self {
            name: control_plane.name_any(),
            namespace: control_plane.namespace().unwrap_or_default(),
            uid: control_plane.uid().unwrap_or_default(),
            cluster: cluster.name_any(),
            endpoint: cluster.spec.control_plane_endpoint.address(),
            replicas: spec.replicas,
            version: spec.version.clone(),
            labels: metadata.labels,
            annotations: metadata.annotations,
            infrastructure: infrastructure_template_of(control_plane),
            readiness_gates: template.spec.readiness_gates.clone(),
            deletion: template.spec.deletion.clone(),
            taints: template.spec.taints.clone(),
            config: spec.kubeadm_config_spec.clone().unwrap_or_default(),
            rollout_after: rollout.after.as_ref().map(|after| after.0),
            rollout_before_days: before.map(i64::from),
            credentials_revision: None,
            max_surge: rollout
                .max_surge()
                .and_then(|surge| usize::try_from(surge).ok())
                .unwrap_or(0),
            remediation_limits: remediation_limits(spec.remediation.as_ref()),
            naming: naming
                .filter(|template| !template.is_empty())
                .unwrap_or_else(|| DEFAULT_NAMING.to_owned()),
        }
    }

    /// Returns the parsed version; `None` if it is invalid, which admission refuses.
    pub fn parsed_version(&self) -> Option<Version> {
        self.version.parse().ok()
    }

    /// Returns the settings that apply to the whole cluster.
    pub fn cluster_configuration(&self) -> Option<&ClusterConfiguration> {
        self.config.cluster_configuration.as_ref()
    }

    /// Returns the quota of etcd in bytes, if the spec sets one.
    pub fn etcd_quota(&self) -> Option<i64> {
        let local = self
            .cluster_configuration()?
            .etcd
            .as_ref()?
            .local
            .as_ref()?;
        let mut arguments = local.extra_args.iter();
        let quota = arguments.rfind(|argument| argument.name == "quota-backend-bytes")?;
        quota.value.parse().ok()
    }

    /// Whether etcd runs on the control plane's Machines.
    pub fn has_managed_etcd(&self) -> bool {
        !has_external_etcd(&self.config)
    }

    /// Key algorithm of the certificate authorities. Defaults to RSA-2048, as in kubeadm.
    pub fn algorithm(&self) -> EncryptionAlgorithm {
        self.chosen_algorithm().unwrap_or_default()
    }

    /// Key algorithm of the admin kubeconfig. Defaults to the one that is cheapest, both to
    /// generate and in every TLS handshake.
    pub fn client_algorithm(&self) -> EncryptionAlgorithm {
        self.chosen_algorithm()
            .unwrap_or(EncryptionAlgorithm::EcdsaP256)
    }

    fn chosen_algorithm(&self) -> Option<EncryptionAlgorithm> {
        self.cluster_configuration()
            .and_then(|cluster| cluster.encryption_algorithm)
    }

    /// Returns a name for a new Machine; `random` has five characters.
    pub fn machine_name(&self, random: &str) -> Result<String, NamingError> {
        naming::render(&self.naming, &self.cluster, &self.name, random)
    }
}

/// Returns a reference to the infrastructure template of the control plane's Machines.
pub fn infrastructure_template_of(control_plane: &KubeadmControlPlane) -> ContractReference {
    let reference = &control_plane.spec.machine_template.spec.infrastructure_ref;
    ContractReference {
        api_group: reference.api_group.clone(),
        kind: reference.kind.clone(),
        name: reference.name.clone(),
    }
}

fn remediation_limits(remediation: Option<&Remediation>) -> RemediationLimits {
    let seconds = |configured: Option<i32>, default: i32| {
        SignedDuration::from_secs(i64::from(configured.unwrap_or(default)))
    };
    RemediationLimits {
        limit: remediation.and_then(|remediation| remediation.max_retry),
        period: seconds(
            remediation.and_then(|remediation| remediation.retry_period_seconds),
            0,
        ),
        min_healthy: seconds(
            remediation.and_then(|remediation| remediation.min_healthy_period_seconds),
            3600,
        ),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use jiff::SignedDuration;
    use kubeadm::api::spec::{Arg, InitConfiguration, JoinConfiguration, NodeRegistration};
    use rstest::rstest;

    use super::*;

    /// A control plane with three Machines and kubelet flags.
    pub(crate) fn sample_desired_state() -> DesiredState {
        let flags = vec![Arg {
            name: "v".to_owned(),
            value: "2".to_owned(),
        }];
        let node = NodeRegistration {
            kubelet_extra_args: flags,
            ..NodeRegistration::default()
        };
        DesiredState {
            name: "cp".to_owned(),
            namespace: "ns".to_owned(),
            uid: "kcp-uid".to_owned(),
            cluster: "c".to_owned(),
            endpoint: Some("10.0.0.1:6443".to_owned()),
            replicas: Some(3),
            version: "v1.34.5-3".to_owned(),
            labels: BTreeMap::from([("team".to_owned(), "a".to_owned())]),
            annotations: BTreeMap::from([("note".to_owned(), "b".to_owned())]),
            infrastructure: ContractReference {
                api_group: "infrastructure.cluster.x-k8s.io".to_owned(),
                kind: "DCSMachineTemplate".to_owned(),
                name: "masters".to_owned(),
            },
            readiness_gates: Vec::new(),
            deletion: None,
            taints: Vec::new(),
            config: KubeadmConfigSpec {
                cluster_configuration: Some(ClusterConfiguration::default()),
                init_configuration: Some(InitConfiguration {
                    node_registration: Some(node.clone()),
                    ..InitConfiguration::default()
                }),
                join_configuration: Some(JoinConfiguration {
                    node_registration: Some(node),
                    ..JoinConfiguration::default()
                }),
                ..KubeadmConfigSpec::default()
            },
            rollout_after: None,
            rollout_before_days: None,
            credentials_revision: None,
            max_surge: 1,
            remediation_limits: RemediationLimits {
                limit: None,
                period: SignedDuration::ZERO,
                min_healthy: SignedDuration::from_hours(1),
            },
            naming: DEFAULT_NAMING.to_owned(),
        }
    }

    #[rstest]
    #[case(DEFAULT_NAMING, "cp-x7x7x")]
    #[case("{{.cluster.name}}-cp-{{.random}}", "c-cp-x7x7x")]
    #[case(
        r#"{{ printf "%.1s" .kubeadmControlPlane.name }}-{{ .random }}"#,
        "c-x7x7x"
    )]
    #[case(
        r#"{{ if eq .cluster.name "c" }}prod{{ else }}test{{ end }}-{{ .random }}"#,
        "prod-x7x7x"
    )]
    fn renders_machine_names_from_the_template(#[case] template: &str, #[case] name: &str) {
        let desired = DesiredState {
            naming: template.to_owned(),
            ..sample_desired_state()
        };
        assert_eq!(desired.machine_name("x7x7x").unwrap(), name);
    }

    #[test]
    fn truncates_long_names_and_reports_unknown_variables() {
        let long = DesiredState {
            name: "n".repeat(80),
            ..sample_desired_state()
        };
        let name = long.machine_name("x7x7x").unwrap();
        assert!(name.len() == 63 && name.ends_with("x7x7x"));
        let wrong = DesiredState {
            naming: "{{ .machine }}-{{ .random }}".to_owned(),
            ..sample_desired_state()
        };
        assert!(
            wrong
                .machine_name("x7x7x")
                .unwrap_err()
                .to_string()
                .contains("machine")
        );
    }
}
