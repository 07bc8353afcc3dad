//! Names of DRS exclusion rules, and the annotations of a `DCSCluster` that list those that may
//! exist.

use std::collections::BTreeSet;

use cluster_api::labels;
use kube::ResourceExt;

use super::disks::DiskKey;
use crate::api::{DCSCluster, DCSMachine, cluster::ControlPlaneHAStatus};

/// Annotation of a `DCSCluster` with the name of rules that were taken over from another
/// implementation of this API.
pub const TAKEN_OVER: &str = "infrastructure.cluster.x-k8s.io/dcs-rule-name";

/// Maximum length of a rule's name.
const NAME_LIMIT: usize = 255;

/// Role of machines in their cluster. The rules of a role share a condition and an annotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Machines of the control plane.
    ControlPlane,
    /// Workers with the anti-affinity annotation.
    Workers,
}

/// Identifies a rule at the site.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RuleKey {
    /// URN of the compute cluster.
    pub compute_cluster: String,
    /// Name of the rule.
    pub name: String,
}

impl Role {
    /// All roles.
    pub const ALL: [Self; 2] = [Self::ControlPlane, Self::Workers];

    /// Annotation of a `DCSCluster` with the rules that may exist, as a JSON list. It is written
    /// before the rules. Unlike the status, it survives `clusterctl move`.
    pub fn annotation(self) -> &'static str {
        match self {
            Self::ControlPlane => "infrastructure.cluster.x-k8s.io/dcs-rule-clusters",
            Self::Workers => "infrastructure.cluster.x-k8s.io/dcs-worker-rules",
        }
    }

    /// Returns the rules in the annotation. Those of another namespace, which a copy of its
    /// `DCSCluster` lists, are ignored.
    pub fn recorded(self, infra: &DCSCluster) -> BTreeSet<RuleKey> {
        let json = infra.annotations().get(self.annotation());
        let rules: Vec<String> = json
            .and_then(|json| serde_json::from_str(json).ok())
            .unwrap_or_default();
        let is_own = |rule: &RuleKey| match self {
            Self::ControlPlane => rule.name == control_plane_rule(infra),
            Self::Workers => rule.name.starts_with(&worker_prefix(infra)),
        };
        rules
            .iter()
            .map(|rule| RuleKey::from_record(rule, infra))
            .filter(is_own)
            .collect()
    }

    /// Returns the rules that may exist at the site.
    pub fn known(self, infra: &DCSCluster) -> BTreeSet<RuleKey> {
        let reported = match self {
            Self::ControlPlane => current_status(infra).and_then(|rule| rule.cluster_urn),
            Self::Workers => None,
        };
        let reported = reported.map(|compute_cluster| RuleKey {
            compute_cluster,
            name: control_plane_rule(infra),
        });
        self.recorded(infra).into_iter().chain(reported).collect()
    }
}

impl RuleKey {
    /// Parses an item of the annotation: the URN of the compute cluster and, unless it is the rule
    /// of the control plane, a slash and the name.
    fn from_record(record: &str, infra: &DCSCluster) -> Self {
        let (compute_cluster, name) = match record.split_once('/') {
            Some((compute_cluster, name)) => (compute_cluster, name.to_owned()),
            None => (record, control_plane_rule(infra)),
        };
        Self {
            compute_cluster: compute_cluster.to_owned(),
            name,
        }
    }

    /// Returns whether this provider would choose the name for a rule of the cluster.
    pub fn has_generated_name(&self, infra: &DCSCluster) -> bool {
        self.name == default_name(infra) || self.name.starts_with(&worker_prefix(infra))
    }

    /// Returns the item of the annotation for this rule.
    pub fn to_record(&self, infra: &DCSCluster) -> String {
        if self.name == control_plane_rule(infra) {
            return self.compute_cluster.clone();
        }
        format!("{}/{}", self.compute_cluster, self.name)
    }
}

/// Returns the reported rules of the control plane.
pub fn current_status(infra: &DCSCluster) -> Option<ControlPlaneHAStatus> {
    infra.status.as_ref()?.control_plane_ha.clone()
}

/// Returns the name of the control plane's rules. Rules that another implementation of this API
/// created keep their name.
pub fn control_plane_rule(infra: &DCSCluster) -> String {
    let reported = || {
        current_status(infra)?
            .rule_name
            .filter(|name| !name.is_empty())
    };
    let known = infra
        .annotations()
        .get(TAKEN_OVER)
        .cloned()
        .or_else(reported);
    known.unwrap_or_else(|| default_name(infra))
}

/// Returns the name of the rules that this provider creates for a control plane.
pub fn default_name(infra: &DCSCluster) -> String {
    shortened(format!(
        "capi-{}-{}-cp",
        infra.namespace().unwrap_or_default(),
        infra.name_any()
    ))
}

/// Returns the name of the rules of a worker's `MachineDeployment`. The underscore distinguishes it
/// from that of a control plane.
pub fn worker_rule(machine: &DCSMachine) -> String {
    let deployment = machine
        .labels()
        .get(labels::DEPLOYMENT_NAME)
        .cloned()
        .unwrap_or_default();
    shortened(format!("{}{deployment}", worker_prefix(machine)))
}

fn worker_prefix(object: &impl ResourceExt) -> String {
    format!("capi-{}_", object.namespace().unwrap_or_default())
}

fn shortened(name: String) -> String {
    if name.len() <= NAME_LIMIT {
        return name;
    }
    // Kubernetes names are ASCII, so the name can be cut anywhere. The hash keeps long names
    // unique.
    DiskKey::new(&name, 0).volume_name(&name[..NAME_LIMIT - 9])
}
