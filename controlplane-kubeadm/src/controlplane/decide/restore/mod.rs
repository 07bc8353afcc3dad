//! Chooses the next step of an `EtcdRestore`: [`plan`] until it is confirmed, and then [`run`].
//!
//! Nothing is deleted until the data is proven and, for a snapshot, the new Machine answers. The new etcd gets its data
//! or its quorum only after the Machines of the plan are deleted, so two etcd clusters never serve one cluster.

mod plan;
mod run;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, net::IpAddr};

use etcd::peer::{LogPosition, Member};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use operations::{
    record::{Progress, Source},
    restore::{EtcdRestoreSpec, Phase, Plan, reason},
};

use super::super::facts::Facts;

/// What a decision about a restore depends on, in addition to the facts of its control plane.
#[derive(Clone, Debug, Default)]
pub struct RestoreFacts {
    pub uid: String,
    pub spec: EtcdRestoreSpec,
    pub is_deleted: bool,
    /// The record of the confirmed plan.
    pub progress: Option<Progress>,
    /// The plan in the status.
    pub shown: Option<Plan>,
    /// The record of the add-on.
    pub source: Option<Source>,
    /// The condition of the add-on.
    pub source_state: Option<Condition>,
    /// Name of another restore of the cluster that runs.
    pub running: Option<String>,
    /// Minor version of Kubernetes in the spec of the control plane.
    pub version: Option<(u64, u64)>,
    /// Machines whose VMs remain when they are deleted.
    pub retained: Vec<String>,
    /// UID of the Machine that receives the snapshot.
    pub receiver: Option<String>,
    /// Addresses by Machine.
    pub addresses: BTreeMap<String, Vec<IpAddr>>,
    /// What answers at these addresses. Machines are only probed if the decision depends on it.
    pub probes: BTreeMap<String, Probe>,
}

/// What answers at the addresses of a Machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Probe {
    /// The Machine reports no address.
    NoAddress,
    /// Nothing.
    Silent,
    /// A kubelet but no etcd, since this time.
    OnlyKubelet(Timestamp),
    /// A server at the peer port that cannot be used, for this reason.
    Unusable(String),
    /// A member of etcd.
    Member(ProbedMember),
}

/// A member of etcd that answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProbedMember {
    pub address: IpAddr,
    pub id: u64,
    /// The voters of its cluster, as far as it knows.
    pub voters: Vec<u64>,
    /// The end of its log, if it asks for votes.
    pub log: Option<LogPosition>,
}

impl ProbedMember {
    /// Whether these members are more than half of the voters.
    pub fn has_quorum(&self, members: &[u64]) -> bool {
        self.voters.iter().filter(|id| members.contains(id)).count() * 2 > self.voters.len()
    }
}

impl Probe {
    /// Finds the member of a Machine by its addresses or its Node. `address` is the one that has answered.
    pub fn of_member(address: IpAddr, addresses: &[IpAddr], node: Option<&str>, members: Vec<Member>) -> Self {
        let has_address = |url: &String| {
            let peer = url.split_once("://").and_then(|(_, host)| host.parse::<std::net::SocketAddr>().ok());
            peer.is_some_and(|peer| addresses.contains(&peer.ip()))
        };
        let by_address = members.iter().find(|member| member.urls.iter().any(has_address));
        let Some(own) = by_address.or_else(|| members.iter().find(|member| Some(&*member.name) == node)) else {
            return Self::Unusable(format!("etcd at {address} is not a member of its own cluster"));
        };
        let voters = members.iter().filter(|member| !member.learner).map(|member| member.id).collect();
        Self::Member(ProbedMember { address, id: own.id, voters, log: None })
    }

    /// Returns the member if it votes.
    pub fn voter(&self) -> Option<&ProbedMember> {
        let Self::Member(member) = self else { return None };
        member.voters.contains(&member.id).then_some(member)
    }
}

/// A change by a restore.
#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// Records the beginning of a phase. The name of the new Machine is chosen with the first.
    Record(Progress),
    /// Creates the Machine that receives the snapshot.
    CreateMachine(String),
    /// Deletes Machines without draining them and without removing their etcd members.
    Fence(Vec<String>),
    /// Removes all members but the survivors.
    Repair(Progress),
    /// Makes the cluster consistent with its Machines and its spec, and records the end.
    Complete(Progress),
    /// Lets the deletion of the restore continue.
    Release,
}

/// The next step, and the status that explains it.
#[derive(Clone, Debug, PartialEq)]
pub struct Decision {
    pub step: Option<Step>,
    pub phase: Phase,
    pub plan: Option<Plan>,
    /// Reason of the condition `Ready`.
    pub reason: &'static str,
    /// Its message.
    pub message: String,
}

impl Decision {
    /// Returns the decision to do nothing now.
    pub fn waiting(progress: Option<&Progress>, reason: &'static str, message: impl Into<String>) -> Self {
        let (phase, plan) = progress.map_or((Phase::Planning, None), |it| (it.phase, Some(it.plan.clone())));
        Self { step: None, phase, plan, reason, message: message.into() }
    }

    /// Returns the status of a restore that has ended.
    pub fn ended(progress: &Progress) -> Self {
        match progress.phase {
            Phase::Aborted => {
                Self::waiting(Some(progress), reason::ABORTED, "etcd has a quorum again; nothing was changed")
            }
            _ => Self::waiting(Some(progress), reason::COMPLETED, ""),
        }
    }

    /// Whether the restore runs after this decision.
    pub fn is_running(&self) -> bool {
        self.phase != Phase::Planning && !self.phase.is_final()
    }

    fn acting(progress: &Progress, step: Step, message: impl Into<String>) -> Self {
        Self { step: Some(step), ..Self::waiting(Some(progress), reason::IN_PROGRESS, message) }
    }

    fn entering(phase: Phase, progress: &Progress, now: Timestamp) -> Self {
        let progress = Progress { phase, since: now, ..progress.clone() };
        Self::acting(&progress, Step::Record(progress.clone()), format!("Beginning the phase {phase:?}"))
    }
}

/// Returns the next step.
pub fn next(facts: &Facts, restore: &RestoreFacts) -> Decision {
    match &restore.progress {
        None => plan::next(facts, restore),
        Some(progress) => run::next(facts, restore, progress),
    }
}

impl RestoreFacts {
    /// Returns reason and message of a wait for the add-on.
    fn source_wait(&self) -> (&'static str, String) {
        match &self.source_state {
            Some(state) if state.status == "False" => (reason::BLOCKED, state.message.clone()),
            Some(state) => (reason::IN_PROGRESS, state.message.clone()),
            None => (reason::IN_PROGRESS, "Waiting for the add-on backup, which must be installed".to_owned()),
        }
    }

    /// Returns why one of these Machines must not be deleted.
    fn retention(&self, machines: &[String]) -> Option<String> {
        let name = machines.iter().find(|name| self.retained.contains(name) && !self.spec.assume_off.contains(name))?;
        Some(format!(
            "The VM of Machine {name} is retained, so its etcd could start again: power it off for good and add the \
             Machine to spec.assumeOff, or remove the annotation cpaas.io/retain-vm"
        ))
    }
}
