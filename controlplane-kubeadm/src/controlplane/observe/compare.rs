//! Compares a Machine with the spec of its control plane. Differences that can be applied in place
//! do not require a rollout.

use cluster_api::{
    labels::{CLONED_FROM_GROUP_KIND, CLONED_FROM_NAME, DELETE_MACHINE, REMEDIATE_MACHINE},
    v1beta2::Machine,
};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;
use kubeadm::api::spec::{
    ClusterConfiguration, Discovery, Format, ImagePullPolicy, InitConfiguration, JoinConfiguration,
    JoinControlPlane, KubeadmConfigSpec, NodeRegistration, Timeouts,
};
use kubeadm::api::v1beta2::KubeadmConfig;
use serde_json::{Map, Value};

use super::super::{
    desired_state::DesiredState,
    facts::InPlaceUpdate,
    objects::{KubeadmCommand, LOCAL_MODE_GATE, kubeadm_config_spec},
};

/// Returns the revision of the credentials in the boot data of a KubeadmConfig; `None` while it has
/// none.
pub fn boot_revision(config: &KubeadmConfig) -> Option<i64> {
    config
        .status
        .as_ref()
        .filter(|status| !status.data_secret_name.is_empty())
        .map(|_| kubeadm::rotation::revision(config))
}

/// Returns why a Machine must be replaced, in the order of the condition's message; empty if it is
/// up to date. A missing KubeadmConfig or infrastructure object counts as up to date.
pub fn rollout_reasons(
    desired: &DesiredState,
    machine: &Machine,
    config: Option<&KubeadmConfig>,
    config_differs: bool,
    infrastructure: Option<&ObjectMeta>,
    now: Timestamp,
) -> Vec<String> {
    let mut reasons = reasons_of_age(desired, machine, now);
    if machine.spec.version != desired.version {
        reasons.push(format!(
            "Version {}, {} required",
            machine.spec.version, desired.version
        ));
    }
    if config_differs {
        reasons.push("KubeadmConfig is not up-to-date".to_owned());
    }
    if let Some(kind) =
        infrastructure.and_then(|metadata| differing_template(desired, metadata, machine))
    {
        reasons.push(format!("{kind} is not up-to-date"));
    }
    if has_old_credentials(desired, config) {
        reasons.push("Credentials are being rotated".to_owned());
    }
    if InPlaceUpdate::of(machine.annotations()) == Some(InPlaceUpdate::Interrupted) {
        reasons.push("In-place update has yet to start".to_owned());
    }
    reasons
}

/// Whether a Machine is outdated in a way that only a new Machine cures, or a user has asked for a
/// new one.
pub fn needs_replacement(
    desired: &DesiredState,
    machine: &Machine,
    config: Option<&KubeadmConfig>,
    now: Timestamp,
) -> bool {
    [DELETE_MACHINE, REMEDIATE_MACHINE]
        .iter()
        .any(|annotation| machine.annotations().contains_key(*annotation))
        || !reasons_of_age(desired, machine, now).is_empty()
        || has_old_credentials(desired, config)
}

fn reasons_of_age(desired: &DesiredState, machine: &Machine, now: Timestamp) -> Vec<String> {
    let mut reasons = Vec::new();
    let expiry = machine
        .status
        .as_ref()
        .and_then(|status| status.certificates_expiry_date.as_ref());
    if let (Some(days), Some(expiry)) = (desired.rollout_before_days, expiry)
        && days > 0
        && expiry.0.duration_since(now) < SignedDuration::from_hours(days * 24)
    {
        reasons.push("Certificates will expire soon, rolloutBefore expired".to_owned());
    }
    let created = machine
        .metadata
        .creation_timestamp
        .as_ref()
        .map(|time| time.0);
    if let (Some(after), Some(created)) = (desired.rollout_after, created)
        && created < after
        && after < now
    {
        reasons.push("KubeadmControlPlane spec.rollout.after expired".to_owned());
    }
    reasons
}

fn has_old_credentials(desired: &DesiredState, config: Option<&KubeadmConfig>) -> bool {
    config
        .and_then(boot_revision)
        .zip(desired.credentials_revision)
        .is_some_and(|(own, required)| own < required)
}

/// Returns the kind of an infrastructure object that was cloned from another template. The content
/// is not compared.
fn differing_template(
    desired: &DesiredState,
    metadata: &ObjectMeta,
    machine: &Machine,
) -> Option<String> {
    let annotations = metadata.annotations.as_ref()?;
    let name = annotations.get(CLONED_FROM_NAME)?;
    let group_kind = annotations.get(CLONED_FROM_GROUP_KIND)?;
    let is_same_template =
        name == &desired.infrastructure.name && group_kind == &desired.template_group_kind();
    (!is_same_template).then(|| machine.spec.infrastructure_ref.kind.clone())
}

/// Whether a KubeadmConfig matches that of a Machine created now.
pub fn config_matches(desired: &DesiredState, current: &KubeadmConfigSpec) -> bool {
    let are_equal = |own: &KubeadmConfigSpec, required: &KubeadmConfigSpec| {
        let own = normalize(own, required);
        let required = normalize(required, required);
        own == required || to_comparable(&own) == to_comparable(&required)
    };
    if !is_join(current) && are_equal(current, &kubeadm_config_spec(desired, KubeadmCommand::Init))
    {
        return true;
    }
    let joining = kubeadm_config_spec(desired, KubeadmCommand::Join);
    are_equal(&as_join(current, &joining), &joining)
}

/// Returns a configuration and the desired one as those of a Machine that joins, equal in all that
/// needs no rollout.
pub fn comparable_configs(desired: &DesiredState, current: &KubeadmConfigSpec) -> (Value, Value) {
    let joining = kubeadm_config_spec(desired, KubeadmCommand::Join);
    let comparable = |config: &KubeadmConfigSpec| to_comparable(&normalize(config, &joining));
    (
        comparable(&as_join(current, &joining)),
        comparable(&joining),
    )
}

fn as_join(current: &KubeadmConfigSpec, joining: &KubeadmConfigSpec) -> KubeadmConfigSpec {
    if is_join(current) {
        with_control_plane(current.clone())
    } else {
        init_as_join(current, joining)
    }
}

/// Whether a KubeadmConfig belongs to a Machine that joins. Old releases did not set
/// `controlPlane`. `joinConfiguration` alone proves nothing: the conversion from v1beta1 adds it to
/// the first Machine's configuration to hold a timeout.
pub fn is_join(config: &KubeadmConfigSpec) -> bool {
    config.join_configuration.as_ref().is_some_and(|join| {
        let has_arguments = || {
            join.node_registration
                .as_ref()
                .is_some_and(|node| !node.kubelet_extra_args.is_empty())
        };
        let has_discovery = || {
            join.discovery
                .as_ref()
                .is_some_and(|discovery| *discovery != Discovery::default())
        };
        join.control_plane.is_some() || has_discovery() || has_arguments()
    })
}

fn with_control_plane(mut config: KubeadmConfigSpec) -> KubeadmConfigSpec {
    let join = config
        .join_configuration
        .get_or_insert_with(JoinConfiguration::default);
    join.control_plane
        .get_or_insert_with(JoinControlPlane::default);
    config
}

/// Converts the configuration of the first Machine to that of one that joins.
fn init_as_join(current: &KubeadmConfigSpec, joining: &KubeadmConfigSpec) -> KubeadmConfigSpec {
    let mut config = current.clone();
    let init = config.init_configuration.take().unwrap_or_default();
    let join = joining.join_configuration.clone().unwrap_or_default();
    // Only `kubeadm init` installs add-ons, so a Machine that joins has no such phases to skip.
    let mut skip_phases = init.skip_phases;
    skip_phases.retain(|phase| !phase.starts_with("addon") || join.skip_phases.contains(phase));
    config.join_configuration = Some(JoinConfiguration {
        node_registration: init.node_registration,
        ca_cert_path: join.ca_cert_path,
        control_plane: Some(JoinControlPlane {
            local_api_endpoint: init.local_api_endpoint,
        }),
        skip_phases,
        patches: init.patches,
        timeouts: init.timeouts,
        ..JoinConfiguration::default()
    });
    config
}

/// Normalizes a configuration for comparison: equivalent values become equal, and fields that do
/// not require a new Machine are taken from `reference`.
fn normalize(config: &KubeadmConfigSpec, reference: &KubeadmConfigSpec) -> KubeadmConfigSpec {
    let mut config = config.clone();
    config.format.get_or_insert(Format::CloudConfig);
    let cluster = config
        .cluster_configuration
        .get_or_insert_with(ClusterConfiguration::default);
    let reference_cluster = reference.cluster_configuration.clone().unwrap_or_default();
    cluster.control_plane_endpoint = reference_cluster.control_plane_endpoint;
    cluster.dns = reference_cluster.dns;
    // The provider generates the certificate authorities, so kubeadm does not use their validity.
    cluster.ca_certificate_validity_period_days =
        reference_cluster.ca_certificate_validity_period_days;
    // A Machine that was created by a restore need not be replaced for it.
    if let Some(local) = cluster.etcd.as_mut().and_then(|etcd| etcd.local.as_mut()) {
        local
            .extra_args
            .retain(|argument| *argument != kubeadm::restore::existing_data());
    }
    // Machines that were created before this gate was set by default need not be replaced for it.
    cluster
        .feature_gates
        .retain(|gate, is_on| gate != LOCAL_MODE_GATE || !*is_on);
    // Fill in both sections, whichever kubeadm reads: conversion and defaults may have left values
    // in the other one.
    let init = config
        .init_configuration
        .get_or_insert_with(InitConfiguration::default);
    default_node(&mut init.node_registration);
    ignore_health_check_timeout(&mut init.timeouts);
    let join = config
        .join_configuration
        .get_or_insert_with(JoinConfiguration::default);
    default_node(&mut join.node_registration);
    ignore_health_check_timeout(&mut join.timeouts);
    join.discovery = None;
    config
}

fn to_comparable(config: &KubeadmConfigSpec) -> Value {
    // Serialization cannot fail, because the specs were parsed from JSON.
    remove_empty(serde_json::to_value(config).unwrap_or_default())
}

fn default_node(node: &mut Option<NodeRegistration>) {
    let node = node.get_or_insert_with(NodeRegistration::default);
    node.image_pull_policy
        .get_or_insert(ImagePullPolicy::IfNotPresent);
}

fn ignore_health_check_timeout(timeouts: &mut Option<Timeouts>) {
    if let Some(timeouts) = timeouts {
        timeouts.control_plane_component_health_check_seconds = None;
    }
}

/// Fields for which `false` is the same as absent. The conversion from v1beta1 removes them if they
/// are `false`.
const FALSE_BY_DEFAULT: [&str; 4] = ["readOnly", "append", "defer", "strict"];

/// Removes empty lists and objects, which are equivalent to absent fields. The exception is
/// `taints`: kubeadm adds its default taint if the list is absent, and none if it is empty.
pub fn remove_empty(value: Value) -> Value {
    match value {
        Value::Object(fields) => {
            let kept = fields
                .into_iter()
                .map(|(name, value)| (name, remove_empty(value)));
            let is_set = |(name, value): &(String, Value)| {
                let is_default =
                    *value == Value::Bool(false) && FALSE_BY_DEFAULT.contains(&name.as_str());
                name == "taints" || !is_empty(value) && !is_default
            };
            Value::Object(kept.filter(is_set).collect::<Map<_, _>>())
        }
        Value::Array(items) => Value::Array(items.into_iter().map(remove_empty).collect()),
        other => other,
    }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Object(fields) => fields.is_empty(),
        Value::Array(items) => items.is_empty(),
        _ => false,
    }
}

#[cfg(test)]
mod tests;
