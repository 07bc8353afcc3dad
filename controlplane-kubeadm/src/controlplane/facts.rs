//! Input of the decisions: plain values that `observe` takes from the caches, the workload cluster
//! and the clock. Decisions read nothing else, so tests can build any situation by hand.

use std::collections::BTreeMap;

use cluster_api::{
    conditions,
    labels::{PENDING_HOOKS, UPDATE_IN_PROGRESS},
};
use etcd::Minor;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use operations::concurrency::Operation;
use serde::{Deserialize, Serialize};

use crate::{
    api::names::{CLEANUP_HOOK, REMEDIATION_FOR, machine, reason},
    workload::EtcdState,
};

/// Everything that a decision about one control plane may depend on.
#[derive(Clone, Debug)]
pub struct Facts {
    /// Time at which the reconcile began.
    pub now: Timestamp,
    /// Desired number of Machines.
    pub replicas: usize,
    /// Machines that may exist in addition during a rollout: 0 or 1.
    pub max_surge: usize,
    /// Whether a runtime extension may update Machines in place.
    pub updates_in_place: bool,
    /// Whether the version is 1.31 or later. From then on the kubelet uses the local API server,
    /// which fails with its etcd member.
    pub local_kubelet_mode: bool,
    /// The etcd that new Machines run.
    pub etcd_target: EtcdTarget,
    /// Whether the API server has answered at least once.
    pub initialized: bool,
    /// Whether the annotation of the control plane, the status of the Cluster or the Node of a
    /// worker shows that the cluster has served.
    pub has_served: bool,
    /// Whether core Cluster API may still be connected to an API server of the cluster.
    pub is_core_connected: bool,
    /// Whether every certificate Secret exists.
    pub certificates_available: bool,
    /// Whether it is known which Machines a rotation replaces. A move drops the statuses that
    /// show it.
    pub are_revisions_known: bool,
    /// A version that the topology has yet to set in the spec. Machines are not changed before
    /// that.
    pub pending_version: Option<String>,
    /// Failure domains for control plane Machines.
    pub failure_domains: Vec<String>,
    /// The control plane's Machines, sorted by name.
    pub machines: Vec<MachineFact>,
    /// Names of further Machines, whose VMs never start again and which nothing waits for.
    pub assumed_off: Vec<String>,
    /// The restore, repair or stage of a rotation that runs.
    pub running: Vec<Operation>,
    /// The new Machine of a restore that has yet to delete the others. It is not part of their
    /// etcd.
    pub receiver: Option<String>,
    /// Why no new Machine could start, with the cure. It is only read for a step that depends on
    /// it.
    pub successor_obstacle: Option<String>,
    /// The pool of a new Machine, if it has no free address. It is only read for the successor of a
    /// deleted Machine.
    pub full_pool: Option<FullPool>,
    /// State of etcd.
    pub etcd: EtcdState,
    /// Control plane Nodes; `Err` is the reason why they could not be read.
    pub nodes: Result<Vec<NodeFact>, String>,
    /// The last Machine that was deleted by remediation, until its replacement exists.
    pub remediation: Option<RemediationData>,
    /// Limits for remediation.
    pub remediation_limits: RemediationLimits,
    /// Random number that breaks ties between failure domains.
    pub tie_breaker: u64,
}

/// A pool without a free address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FullPool {
    /// The cause and its cure.
    pub message: String,
    /// Names of the Machines whose addresses return to it.
    pub freed_by: Vec<String>,
}

/// The etcd of new Machines.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EtcdTarget {
    /// Its minor release, if that is known.
    pub minor: Option<Minor>,
    /// An argument in the spec with which it does not start.
    pub removed_flag: Option<String>,
}

/// A control plane Node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeFact {
    /// Name of the Node.
    pub name: String,
    /// Provider ID, as the infrastructure provider sets it.
    pub provider_id: String,
    /// When the Node registered.
    pub created: Timestamp,
}

/// A control plane Machine.
#[derive(Clone, Debug)]
pub struct MachineFact {
    /// Name of the Machine.
    pub name: String,
    /// Creation time.
    pub created: Timestamp,
    /// Deletion timestamp, if the Machine is being deleted.
    pub deleting: Option<Timestamp>,
    /// Name of its Node, once core Cluster API or this provider has found it.
    pub node: Option<String>,
    /// Provider ID; empty until it is known.
    pub provider_id: String,
    /// Failure domain; empty if none was chosen.
    pub failure_domain: String,
    /// Annotations of the Machine.
    pub annotations: BTreeMap<String, String>,
    /// Conditions of the Machine, with those of this provider as evaluated in this reconcile.
    pub conditions: Vec<Condition>,
    /// Whether the etcd pod is ready. The conditions of a Machine that is being deleted report only
    /// its deletion.
    pub has_ready_etcd_pod: bool,
    /// Whether the pod of the API server is ready.
    pub has_ready_api_server: bool,
    /// Whether the etcd pod exists, in any state.
    pub has_etcd_pod: bool,
    /// Whether the API server's certificate was read at least once. The KubeadmConfig records that
    /// in an annotation, which survives a move to another management cluster.
    pub has_served: bool,
    /// How its API server ends.
    pub shutdown: Shutdown,
    /// Differences from the spec that require a rollout; empty if the Machine is up to date.
    pub rollout_reasons: Vec<String>,
    /// Whether an update in place would not be enough.
    pub needs_replacement: bool,
    /// Whether it has the credentials of a rotation that has yet to replace other Machines.
    pub is_ahead_in_rotation: bool,
}

/// The hook with which core Cluster API lets an extension update a Machine.
pub const UPDATE_HOOK: &str = "UpdateMachine";

/// Stage of the in-place update of a Machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InPlaceUpdate {
    /// Its objects may have their new specs, but core Cluster API was not asked to continue.
    Interrupted,
    /// Core Cluster API calls the extension.
    Running,
}

impl InPlaceUpdate {
    /// Reads it from the annotations of a Machine.
    pub fn of(annotations: &BTreeMap<String, String>) -> Option<Self> {
        if annotations
            .get(PENDING_HOOKS)
            .is_some_and(|hooks| hooks.split(',').any(|hook| hook == UPDATE_HOOK))
        {
            return Some(Self::Running);
        }
        annotations
            .contains_key(UPDATE_IN_PROGRESS)
            .then_some(Self::Interrupted)
    }
}

/// How the API server of a Machine ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shutdown {
    /// With its Machine, because it has no delay or its Node is not ready.
    Abrupt,
    /// It can be asked to leave the load balancer.
    Possible,
    /// It was asked, and has finished its requests by this time.
    EndsAt(Timestamp),
}

impl MachineFact {
    /// Whether the Machine is being deleted.
    pub fn is_deleting(&self) -> bool {
        self.deleting.is_some()
    }

    /// Whether the condition exists and is true.
    pub fn is_true(&self, type_: &str) -> bool {
        conditions::is_true(&self.conditions, type_)
    }

    /// Whether the condition exists and is false.
    pub fn is_false(&self, type_: &str) -> bool {
        conditions::is_false(&self.conditions, type_)
    }

    /// When the host started, as far as known: when core Cluster API observed the infrastructure as
    /// provisioned, and until then the creation of the Machine.
    pub fn started(&self) -> Timestamp {
        let provisioned = conditions::get(&self.conditions, machine::INFRASTRUCTURE);
        let provisioned = provisioned.filter(|condition| condition.status == "True");
        provisioned.map_or(self.created, |condition| {
            self.created.max(condition.last_transition_time.0)
        })
    }

    /// Whether this Machine may hold all data of a control plane that is not known to be
    /// initialized. `clusterctl move` and restores from a backup drop the status, which records the
    /// initialization and the Node name. Until the workload cluster answers again, only
    /// [`MachineFact::has_served`] is known.
    pub fn may_hold_data(&self) -> bool {
        self.node.is_some() || self.has_served
    }

    /// Whether the annotation exists.
    pub fn has(&self, annotation: &str) -> bool {
        self.annotations.contains_key(annotation)
    }

    /// Whether this provider's pre-terminate hook blocks the deletion of the infrastructure.
    pub fn has_cleanup_hook(&self) -> bool {
        self.has(CLEANUP_HOOK)
    }

    /// Whether it is being deleted, and this provider no longer holds that up.
    pub fn is_released(&self) -> bool {
        self.is_deleting() && !self.has_cleanup_hook()
    }

    /// Returns the stage of its in-place update, if it has one.
    pub fn update(&self) -> Option<InPlaceUpdate> {
        InPlaceUpdate::of(&self.annotations)
    }

    /// Whether the Machine matches the spec.
    pub fn is_up_to_date(&self) -> bool {
        self.rollout_reasons.is_empty()
    }

    /// Whether the static pods are healthy, including etcd's if etcd is managed.
    pub fn has_healthy_pods(&self, managed_etcd: bool) -> bool {
        machine::COMPONENTS.iter().all(|type_| self.is_true(type_))
            && (!managed_etcd || self.is_true(machine::ETCD_POD))
    }

    /// Whether etcd lists its member as a voter without alarms, whatever the state of its pod.
    pub fn has_listed_voter(&self) -> bool {
        conditions::get(&self.conditions, machine::ETCD_MEMBER).is_some_and(|member| {
            member.status == "True" || member.reason == reason::HEALTH_UNKNOWN
        })
    }

    /// Conditions of the static pods and the etcd member that are false.
    pub fn failures(&self) -> impl Iterator<Item = &Condition> {
        let is_health = |type_: &str| machine::HEALTH.contains(&type_);
        self.conditions
            .iter()
            .filter(move |condition| condition.status == "False" && is_health(&condition.type_))
    }

    /// Whether a health check asks this provider to replace the Machine.
    pub fn needs_remediation(&self) -> bool {
        self.is_false(machine::HEALTH_CHECK) && self.is_false(machine::OWNER_REMEDIATED)
    }

    /// The remediation for which this Machine is the replacement.
    pub fn remediation_for(&self) -> Option<RemediationData> {
        RemediationData::parse(self.annotations.get(REMEDIATION_FOR)?)
    }
}

/// Record of a Machine deleted by remediation, stored as JSON in an annotation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RemediationData {
    /// Name of the deleted Machine.
    pub machine: String,
    /// When it was deleted.
    pub timestamp: Timestamp,
    /// Number of consecutive remediations before this one.
    #[serde(default)]
    pub retry_count: i32,
}

impl RemediationData {
    /// Parses the annotation. An invalid value is ignored.
    pub fn parse(annotation: &str) -> Option<Self> {
        serde_json::from_str(annotation).ok()
    }

    /// Formats the record for the annotation.
    pub fn to_annotation(&self) -> String {
        let seconds = self.timestamp.strftime("%Y-%m-%dT%H:%M:%SZ");
        serde_json::json!({
            "machine": self.machine,
            "timestamp": seconds.to_string(),
            "retryCount": self.retry_count,
        })
        .to_string()
    }
}

/// Limits for remediation.
#[derive(Clone, Copy, Debug)]
pub struct RemediationLimits {
    /// Maximum number of consecutive remediations; unlimited if absent.
    pub limit: Option<i32>,
    /// Minimum time between two remediations.
    pub period: SignedDuration,
    /// A Machine that was healthy for at least this long does not count as a failed replacement.
    pub min_healthy: SignedDuration,
}

impl Facts {
    /// Whether a Machine can be deleted without getting a successor.
    pub fn has_spare_machine(&self) -> bool {
        self.machines.len() > self.replicas
    }

    /// Returns the Node of a Machine, if it is known.
    pub fn node_of(&self, machine: &MachineFact) -> Option<&NodeFact> {
        let name = machine.node.as_ref()?;
        self.nodes.iter().flatten().find(|node| node.name == *name)
    }

    /// Returns the facts of the Machines that share one etcd.
    pub fn without_receiver(&self) -> Self {
        let mut facts = self.clone();
        facts
            .machines
            .retain(|machine| self.receiver.as_ref() != Some(&machine.name));
        facts
    }

    /// Whether etcd runs on the control plane's Machines.
    pub fn managed_etcd(&self) -> bool {
        self.etcd.is_managed()
    }

    /// Whether etcd lists a voter for a Machine.
    pub fn has_voter(&self, machine: &MachineFact) -> bool {
        let known = self.etcd.view().zip(machine.node.as_deref());
        let member = known.and_then(|(view, node)| view.member(node));
        member.is_some_and(|member| !member.learner)
    }

    /// Whether a deleted Machine still has a voter and an API server, which nothing has asked to
    /// stop.
    pub fn still_serves(&self, machine: &MachineFact) -> bool {
        machine.is_deleting()
            && machine.has_cleanup_hook()
            && machine.has_ready_etcd_pod
            && machine.has_ready_api_server
            && !matches!(machine.shutdown, Shutdown::EndsAt(_))
            && self.has_voter(machine)
    }

    /// Whether a Machine shows that the cluster serves. One that became a Node only during its
    /// deletion does not.
    pub fn has_serving_machine(&self) -> bool {
        self.machines
            .iter()
            .any(|machine| machine.has_served || machine.node.is_some() && !machine.is_deleting())
    }

    /// Finds a Machine by name.
    pub fn machine(&self, name: &str) -> Option<&MachineFact> {
        self.machines.iter().find(|machine| machine.name == name)
    }

    /// Finds the Machine of a Node.
    pub fn machine_of_node(&self, node: &str) -> Option<&MachineFact> {
        self.machines
            .iter()
            .find(|machine| machine.node.as_deref() == Some(node))
    }
}
