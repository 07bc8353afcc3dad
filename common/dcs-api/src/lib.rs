//! The kinds of the DCS provider in `infrastructure.cluster.x-k8s.io/v1beta1`, the variables of its
//! class, and their rules. The provider and the plugin share them. This crate performs no I/O.
//!
//! Fields, limits and spelling are those of the published CRDs, including both `additionNic` and
//! `additionalNic`. Additional fields implement the v1beta2 contract of Cluster API.
//!
//! Doc comments of the types are the descriptions in the CRDs, which `kubectl explain` shows to
//! users.

pub mod add_ons;
pub mod addressing;
pub mod class;
pub mod cluster;
pub mod cluster_template;
pub mod condition_types;
pub mod crd;
pub mod groups;
pub mod identity;
pub mod limits;
pub mod machine;
mod maximums;
mod paths;
pub mod pool;
mod problem;
pub mod reasons;
pub mod remediation;
mod schema;
pub mod sequence;
pub mod service_addresses;
pub mod template;
pub mod validation;
pub mod volumes;

use cluster_api::conditions::{
    ConditionUpdate,
    v1beta1::{self, Severity},
};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use cluster_api::conditions::v1beta1::Condition;

pub use cluster::{DCSCluster, DCSClusterSpec, DCSClusterStatus};
pub use cluster_template::{DCSClusterTemplate, DCSClusterTemplateSpec};
pub use identity::{DCSClusterIdentity, DCSClusterIdentitySpec};
pub use machine::{DCSMachine, DCSMachineSpec, DCSMachineStatus};
pub use paths::Paths;
pub use pool::{DCSIpHostnamePool, DCSIpHostnamePoolSpec, DCSIpHostnamePoolStatus};
pub use problem::Problem;
pub use reasons::{
    ClusterReason, MachineReason, PoolReason, RemediationReason, TemplateReason, WaitsFor,
};
pub use remediation::{
    DCSRemediation, DCSRemediationSpec, DCSRemediationStatus, DCSRemediationTemplate,
};
pub use template::{DCSMachineTemplate, DCSMachineTemplateSpec};

/// API group of all kinds.
pub const GROUP: &str = "infrastructure.cluster.x-k8s.io";

/// Finalizer of a `DCSMachine`. It is added before anything is created at the site, and removed
/// after everything is deleted.
pub const MACHINE_FINALIZER: &str = "dcsmachine.infrastructure.cluster.x-k8s.io";
/// Finalizer of a `DCSCluster`.
pub const CLUSTER_FINALIZER: &str = "dcscluster.infrastructure.cluster.x-k8s.io";
/// Finalizer of a `DCSClusterIdentity`. It is removed after its Secret is released.
pub const IDENTITY_FINALIZER: &str = "dcsclusteridentity.infrastructure.cluster.x-k8s.io";
/// Finalizer of a `DCSIpHostnamePool`.
pub const POOL_FINALIZER: &str = "dcsiphostnamepool.infrastructure.cluster.x-k8s.io";
/// Finalizer of the `IPAddressClaim` of a `DCSMachine`. It is removed after the VM is deleted.
pub const ADDRESS_CLAIM_FINALIZER: &str = "infrastructure.cluster.x-k8s.io/dcsmachine";
/// Label of the `IPAddressClaim` of a `DCSMachine`. It selects the claim for the webhook that
/// refuses its deletion.
pub const ADDRESS_CLAIM_LABEL: &str = "infrastructure.cluster.x-k8s.io/dcs-address";
/// Type of the condition that an object has while it waits for a user.
pub const STALLED: &str = "Stalled";
/// Finalizers of the garbage collector, which it removes when the dependents of an object are
/// deleted or orphaned.
const COLLECTOR_FINALIZERS: [&str; 2] = ["foregroundDeletion", "orphan"];
/// Annotation of a `DCSMachine` and of templates for it. With the value `true`, the VMs of its
/// `MachineDeployment` run on different hosts. Core Cluster API copies it from the
/// `MachineDeployment` to existing machines.
pub const ANTI_AFFINITY: &str = "infrastructure.cluster.x-k8s.io/anti-affinity";

/// Label of a Cluster with the network plugin that an add-on installs.
pub const NETWORK_PLUGIN: &str = "infrastructure.cluster.x-k8s.io/network-plugin";
/// Words in boot data that stand for a machine's provider ID, its address, and its zone.
pub const PLACEHOLDERS: [&str; 3] = ["PROVIDER_ID", "NODE_IP", "FAILURE_DOMAIN_LABEL"];

/// `LocalReference` refers to an object in the same namespace by its name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(extend("x-kubernetes-map-type" = "atomic"))]
pub struct LocalReference {
    /// name is the name of the referenced object, which must be in the same namespace. It must not
    /// be empty.
    #[serde(default)]
    pub name: String,
}

/// Initialization reports the progress of provisioning, as Cluster API's v1beta2 contract defines
/// it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Initialization {
    /// provisioned is true once the infrastructure has been provisioned. It then remains true;
    /// later failures are reported in `conditions`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provisioned: Option<bool>,
}

/// `FailureDomain` describes a failure domain, as Cluster API's v1beta1 contract defines it.
// It is part of the published schema of `DCSMachine`, and never set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FailureDomain {
    /// attributes holds further properties of the failure domain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attributes: Option<std::collections::BTreeMap<String, String>>,
    /// controlPlane reports whether control plane machines can be placed in the failure domain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub control_plane: Option<bool>,
}

/// Returns a finalizer that an infrastructure provider must remove from an object, if there is one.
///
/// Objects that another implementation of this API created may have its finalizer. By convention,
/// the name of such a finalizer ends or begins with the API group.
pub fn provider_finalizer(object: &ObjectMeta) -> Option<&str> {
    object
        .finalizers
        .iter()
        .flatten()
        .map(String::as_str)
        .find(|finalizer| is_of_provider(finalizer))
}

/// Returns the finalizers that other components must remove from an object.
pub fn other_finalizers(object: &ObjectMeta) -> Vec<&str> {
    let finalizers = object.finalizers.iter().flatten().map(String::as_str);
    finalizers
        .filter(|finalizer| !is_of_provider(finalizer) && !COLLECTOR_FINALIZERS.contains(finalizer))
        .collect()
}

fn is_of_provider(finalizer: &str) -> bool {
    let domain = finalizer.split('/').next().unwrap_or_default();
    domain
        .strip_suffix(GROUP)
        .is_some_and(|kind| kind.is_empty() || kind.ends_with('.'))
}

/// Returns the conditions of a status, sorted by type. The transition time is kept if the status of
/// a condition has not changed.
pub fn settle_conditions(
    before: &[Condition],
    updates: Vec<ConditionUpdate>,
    generation: Option<i64>,
    now: Timestamp,
) -> Vec<Condition> {
    let with_details = |update: ConditionUpdate| {
        let severity = severity(&update.type_, &update.reason);
        Condition {
            observed_generation: generation,
            severity,
            ..update.into()
        }
    };
    let mut conditions: Vec<_> = updates.into_iter().map(with_details).collect();
    conditions.sort_by(|one, other| one.type_.cmp(&other.type_));
    v1beta1::update_conditions(before, conditions, now)
}

/// Returns the condition `Stalled`, by which GitOps tools know that waiting does not help. `cause`
/// is a condition that only a user can resolve.
pub fn stalled(cause: &ConditionUpdate) -> ConditionUpdate {
    let message = format!(
        "{}: {}",
        cause.reason,
        cause.message.lines().next().unwrap_or_default()
    );
    ConditionUpdate::new(STALLED, true, "ActionRequired", message)
}

/// Returns the severity of a condition, for the reasons whose severity the published API documents.
fn severity(type_: &str, reason: &str) -> Option<Severity> {
    match (type_, MachineReason::parse(reason)?) {
        (condition_types::STOP_PENDING, MachineReason::WaitingForStop) => Some(Severity::Info),
        (condition_types::STOP_PENDING, MachineReason::VMMidTransition) => Some(Severity::Warning),
        _ => None,
    }
}

/// Returns the condition of a type.
pub fn condition<'a>(conditions: &'a [Condition], type_: &str) -> Option<&'a Condition> {
    conditions.iter().find(|condition| condition.type_ == type_)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distinguishes_finalizers_of_infrastructure_providers() {
        let finalizers = |names: &[&str]| ObjectMeta {
            finalizers: Some(names.iter().map(|name| (*name).to_owned()).collect()),
            ..ObjectMeta::default()
        };
        for own in [
            MACHINE_FINALIZER,
            "infrastructure.cluster.x-k8s.io/dcs",
            "dcs.infrastructure.cluster.x-k8s.io/vm",
        ] {
            assert_eq!(
                provider_finalizer(&finalizers(&["example.com/backup", own])),
                Some(own)
            );
        }
        let others = finalizers(&[
            "example.com/backup",
            "machine.cluster.x-k8s.io",
            "foregroundDeletion",
        ]);
        assert_eq!(provider_finalizer(&others), None);
        assert_eq!(
            other_finalizers(&others),
            ["example.com/backup", "machine.cluster.x-k8s.io"]
        );
    }
}
