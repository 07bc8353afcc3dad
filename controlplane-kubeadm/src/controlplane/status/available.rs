//! The condition `Available`: whether the API of the workload cluster can be used. That takes a
//! quorum of healthy etcd members, one ready Machine with healthy components, and the cluster's
//! certificates.

use cluster_api::conditions::{self, ConditionUpdate, Status};
use jiff::{SignedDuration, Timestamp};

use super::{
    super::facts::{Facts, MachineFact},
    StatusInputs, is_failing_for,
};
use crate::{
    api::names::{condition, machine, reason},
    workload::EtcdState,
};

/// Shorter failures are not reported, because pods may restart.
const MIN_FAILURE_TIME: SignedDuration = SignedDuration::from_secs(10);
/// After the first initialization, etcd may be unreachable for this long.
const ETCD_GRACE_PERIOD: SignedDuration = SignedDuration::from_mins(2);

/// State of the cluster as a whole.
#[derive(Clone, Copy, Debug)]
pub struct ClusterState {
    /// Whether `kubeadm init` has completed.
    pub initialized: bool,
    /// Time at which it completed.
    pub since: Option<Timestamp>,
    /// Whether the etcd members match the Machines.
    pub members_match: bool,
}

pub(super) fn evaluate(inputs: &StatusInputs<'_>) -> ConditionUpdate {
    let facts = inputs.facts;
    let cluster_state = inputs.cluster_state;
    let not = |message: String| {
        ConditionUpdate::new(condition::AVAILABLE, Status::False, "NotAvailable", message)
    };
    if !cluster_state.initialized {
        return not("Control plane not yet initialized".to_owned());
    }
    if let EtcdState::Unknown(error) = &facts.etcd {
        let young = cluster_state
            .since
            .is_none_or(|since| facts.now.duration_since(since) < ETCD_GRACE_PERIOD);
        if young {
            return not("Waiting for etcd to report the list of members".to_owned());
        }
        let message = format!("Failed to get etcd members: {error}");
        return ConditionUpdate::new(
            condition::AVAILABLE,
            Status::Unknown,
            reason::INSPECTION_FAILED,
            message,
        );
    }
    if facts.managed_etcd() && !cluster_state.members_match {
        return not(
            "The list of etcd members does not match the list of Machines and Nodes".to_owned(),
        );
    }
    let components = components(facts);
    let etcd = facts.managed_etcd().then(|| etcd(facts));
    let certificates = inputs.certificates.status == Status::True;
    let has_quorum = etcd
        .as_ref()
        .is_none_or(|etcd| etcd.healthy >= etcd.quorum());
    let is_ready = facts.machines.iter().any(is_ready);
    let available = inputs.deletion.is_none()
        && has_quorum
        && components.healthy > 0
        && is_ready
        && certificates;
    let mut lines = Vec::new();
    if available {
        lines.extend(components.line());
        lines.extend(etcd.and_then(|etcd| etcd.line()));
        return ConditionUpdate::new(
            condition::AVAILABLE,
            Status::True,
            "Available",
            lines.join("\n"),
        );
    }
    if inputs.deletion.is_some() {
        lines.push("* Control plane metadata.deletionTimestamp is set".to_owned());
    }
    if !certificates {
        lines.push("* Control plane certificates are not available".to_owned());
    }
    if !has_quorum && let Some(etcd) = etcd {
        lines.push(etcd.counts());
    }
    if components.healthy == 0 {
        lines.push(
            "* There are no Machines with healthy control plane components, at least 1 required"
                .to_owned(),
        );
    } else if !is_ready {
        lines.push("* There are no ready Machines, at least 1 required".to_owned());
    }
    not(lines.join("\n"))
}

/// Whether core Cluster API finds no fault with a Machine. A missing network plugin does not count,
/// because users install it when the control plane is available.
fn is_ready(machine: &MachineFact) -> bool {
    let get = |type_: &str| conditions::get(&machine.conditions, type_);
    get("Ready").is_none_or(|ready| ready.status == "True")
        || get("NodeReady").is_some_and(|node| node.message.contains("NetworkPluginNotReady"))
}

#[derive(Default)]
struct ComponentCounts {
    healthy: usize,
    failing: usize,
    machines: usize,
}

impl ComponentCounts {
    fn line(&self) -> Option<String> {
        let healthy = self.healthy;
        let failing = self.failing;
        let all = self.machines;
        (failing > 0).then(|| {
            format!(
                "* {healthy} of {all} Machines have healthy control plane components, at least 1 \
                 required"
            )
        })
    }
}

fn components(facts: &Facts) -> ComponentCounts {
    let mut found = ComponentCounts::default();
    let mut types = machine::COMPONENTS.to_vec();
    if facts.managed_etcd() {
        types.extend([machine::ETCD_POD, machine::ETCD_MEMBER]);
    }
    for machine in facts
        .machines
        .iter()
        .filter(|machine| !machine.provider_id.is_empty())
    {
        found.machines += 1;
        if types.iter().all(|type_| machine.is_true(type_)) {
            found.healthy += 1;
        } else if types
            .iter()
            .any(|type_| is_failing_for(machine, type_, facts.now, MIN_FAILURE_TIME))
        {
            found.failing += 1;
        }
    }
    found
}

#[derive(Default)]
struct MemberCounts {
    voters: usize,
    learners: usize,
    healthy: usize,
    failing: usize,
}

impl MemberCounts {
    fn quorum(&self) -> usize {
        self.voters / 2 + 1
    }

    fn line(&self) -> Option<String> {
        (self.failing > 0).then(|| self.counts())
    }

    fn counts(&self) -> String {
        let learners = if self.learners > 0 {
            format!(" ({} learners)", self.learners)
        } else {
            String::new()
        };
        let all = self.voters + self.learners;
        format!(
            "* {} of {all} etcd members{learners} are healthy, at least {} healthy members \
             required for etcd quorum",
            self.healthy,
            self.quorum()
        )
    }
}

fn etcd(facts: &Facts) -> MemberCounts {
    let mut found = MemberCounts::default();
    let without_node = facts
        .machines
        .iter()
        .filter(|machine| machine.node.is_none())
        .count();
    // If exactly one Machine has no known Node yet, one member without a Machine must belong to it.
    let mut is_unassigned = without_node == 1;
    for member in facts
        .etcd
        .view()
        .map(|view| view.members.as_slice())
        .unwrap_or_default()
    {
        if member.name.is_empty() || member.learner {
            found.learners += 1;
        } else {
            found.voters += 1;
        }
        if member.name.is_empty() {
            found.healthy += 1;
            continue;
        }
        match facts.machine_of_node(&member.name) {
            // etcd has a leader then, so silent Nodes are not a sign of a lost quorum.
            Some(owner) if owner.has_listed_voter() => found.healthy += 1,
            Some(owner) => found.failing += usize::from(fails(owner, facts.now)),
            None if is_unassigned => {
                is_unassigned = false;
                found.healthy += 1;
            }
            None => found.failing += 1,
        }
    }
    found
}

fn fails(machine: &MachineFact, now: Timestamp) -> bool {
    is_failing_for(machine, machine::ETCD_MEMBER, now, MIN_FAILURE_TIME)
}
