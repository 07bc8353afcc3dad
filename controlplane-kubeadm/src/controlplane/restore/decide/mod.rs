//! Chooses the next step of an `EtcdRestore`: [`plan`] until it is confirmed, and then [`run`].
//!
//! Nothing is deleted until the data is at hand and, for a snapshot, the new Machine answers. The
//! new etcd gets its data or its quorum only after the Machines of the plan are deleted, so two
//! etcd clusters never serve one cluster.

mod finish;
mod obstacle;
mod plan;
mod run;
#[cfg(test)]
mod tests;
mod warnings;

use std::{collections::BTreeMap, net::IpAddr};

use etcd::peer::{LogPosition, Member};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use operations::{
    concurrency::Operation,
    record::{PROGRESS, Progress, Source},
    restore::{EtcdRestoreSpec, Phase, Plan},
};

use self::obstacle::Obstacle;
pub use self::obstacle::Reason;
use crate::{
    controlplane::facts::Facts,
    replacement::{
        control_plane::Prerequisites,
        stall::REACTION,
        workers::{Group, Worker},
    },
};

/// What a decision about a restore depends on, in addition to the facts of its control plane.
#[derive(Clone, Debug, Default)]
pub struct RestoreFacts {
    pub name: String,
    pub uid: String,
    pub created: Timestamp,
    /// Annotation with a record that is damaged or newer.
    pub unreadable_record: Option<&'static str>,
    /// Why some of these facts could not be read.
    pub unread: Option<String>,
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
    /// Another restore of the cluster that runs, with its name.
    pub running: Option<(Operation, String)>,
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
    /// Since when each of these answers that is unclear has been so.
    pub unclear_since: BTreeMap<String, Timestamp>,
    /// What a new control plane Machine needs; read until Machines are deleted.
    pub prerequisites: Prerequisites,
    /// Whether the cluster is its own management cluster.
    pub manages_itself: bool,
    /// Whether it has a `ClusterClass`.
    pub has_topology: bool,
    /// Its workers. Those without a Node in the snapshot are old.
    pub workers: Vec<Worker>,
    /// Their groups, if one is old.
    pub groups: Vec<Group>,
    /// The answer with which the restored API server refuses Nodes or pods.
    pub refusal: Option<String>,
    /// Cause and cure if the phase makes no progress.
    pub stall: Option<String>,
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
    /// Finds the member of a Machine by its addresses or its Node. `address` is the one that has
    /// answered.
    pub fn of_member(
        address: IpAddr,
        addresses: &[IpAddr],
        node: Option<&str>,
        members: Vec<Member>,
    ) -> Self {
        let has_address = |url: &String| {
            let peer = url
                .split_once("://")
                .and_then(|(_, host)| host.parse::<std::net::SocketAddr>().ok());
            peer.is_some_and(|peer| addresses.contains(&peer.ip()))
        };
        let by_address = members
            .iter()
            .find(|member| member.urls.iter().any(has_address));
        let Some(own) =
            by_address.or_else(|| members.iter().find(|member| Some(&*member.name) == node))
        else {
            return Self::Unusable(format!(
                "etcd at {address} is not a member of its own cluster"
            ));
        };
        let voters = members
            .iter()
            .filter(|member| !member.learner)
            .map(|member| member.id)
            .collect();
        Self::Member(ProbedMember {
            address,
            id: own.id,
            voters,
            log: None,
        })
    }

    /// Returns the member if it votes.
    pub fn voter(&self) -> Option<&ProbedMember> {
        let Self::Member(member) = self else {
            return None;
        };
        member.voters.contains(&member.id).then_some(member)
    }

    /// Whether etcd is there, but a repair cannot tell which data it has.
    pub fn is_unclear(&self) -> bool {
        matches!(self, Self::Unusable(_)) || self.voter().is_some_and(|voter| voter.log.is_none())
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
    /// Makes the cluster consistent with its Machines, its spec and its CAs, and records the
    /// workers to replace.
    CleanUp(Progress),
    /// Deletes a worker, so that its group creates another.
    DeleteWorker(String),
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
    pub reason: Reason,
    /// Its message.
    pub message: String,
}

impl Decision {
    /// Returns the decision to do nothing now.
    pub fn waiting(
        progress: Option<&Progress>,
        reason: Reason,
        message: impl Into<String>,
    ) -> Self {
        Self {
            step: None,
            phase: progress.map_or(Phase::Planning, |progress| progress.phase),
            plan: progress.map(|progress| progress.plan.clone()),
            reason,
            message: message.into(),
        }
    }

    /// Returns the status of a restore that has ended.
    pub fn ended(progress: &Progress) -> Self {
        if progress.phase == Phase::Aborted {
            return Self::waiting(
                Some(progress),
                Reason::Aborted,
                "etcd has a quorum again; nothing was changed",
            );
        }
        let kept = progress.workers.as_deref().filter(|kept| !kept.is_empty());
        Self::waiting(
            Some(progress),
            Reason::Completed,
            kept.map(warnings::kept_workers).unwrap_or_default(),
        )
    }

    /// Whether the restore runs after this decision.
    pub fn is_running(&self) -> bool {
        self.phase != Phase::Planning && !self.phase.is_final()
    }

    /// Returns the operation whose first phase this decision may record.
    pub fn starts(&self) -> Option<Operation> {
        let Some(Step::Record(progress)) = &self.step else {
            return None;
        };
        self.is_running()
            .then_some(if progress.plan.survivor.is_some() {
                Operation::Repair
            } else {
                Operation::Restore
            })
    }

    fn held_by(progress: &Progress, obstacle: Obstacle) -> Self {
        Self::waiting(Some(progress), obstacle.reason, obstacle.message)
    }

    fn acting(progress: &Progress, step: Step, message: impl Into<String>) -> Self {
        Self {
            step: Some(step),
            ..Self::waiting(Some(progress), Reason::InProgress, message)
        }
    }

    fn entering(phase: Phase, progress: &Progress, now: Timestamp) -> Self {
        let progress = Progress {
            phase,
            since: now,
            ..progress.clone()
        };
        Self::acting(
            &progress,
            Step::Record(progress.clone()),
            format!("Beginning the phase {phase:?}"),
        )
    }
}

/// Returns the decision about each restore of a cluster. The first that runs or starts excludes
/// those after it.
pub fn decide(facts: &Facts, restores: Vec<RestoreFacts>) -> Vec<Decision> {
    let mut running = None;
    let decide = |restore: RestoreFacts| {
        let restore = RestoreFacts {
            running: running.clone(),
            ..restore
        };
        let decision = next(facts, &restore);
        if decision.is_running() || restore.unreadable_record == Some(PROGRESS) {
            running = Some((restore.spec.operation(), restore.name));
        }
        decision
    };
    restores.into_iter().map(decide).collect()
}

fn next(facts: &Facts, restore: &RestoreFacts) -> Decision {
    let progress = restore.progress.as_ref();
    if restore.is_deleted {
        return run::stop(facts, progress);
    }
    if let Some(annotation) = restore.unreadable_record {
        let message = format!(
            "The annotation {annotation} is damaged or of a newer release: put it back, upgrade \
             the provider, or delete this EtcdRestore and make a new one"
        );
        return Decision::waiting(progress, Reason::Blocked, message);
    }
    let decision = match (progress, &restore.unread) {
        (_, Some(error)) => {
            let reason = if progress.is_none() {
                restore.short_wait(None, facts.now)
            } else {
                Reason::InProgress
            };
            let waiting =
                Decision::waiting(progress, reason, format!("A check cannot be made: {error}"));
            // The plan stays, because its ID would not return.
            Decision {
                plan: restore.shown.clone(),
                ..waiting
            }
        }
        (None, None) => plan::next(facts, restore),
        (Some(progress), None) => run::next(facts, restore, progress),
    };
    match &restore.stall {
        Some(stall) if decision.reason == Reason::InProgress => Decision {
            reason: Reason::Blocked,
            message: format!("{}. {stall}", decision.message),
            ..decision
        },
        _ => decision,
    }
}

impl RestoreFacts {
    /// Returns the reason of a wait before the confirmation that ends soon, or needs a person.
    /// It counts from `since`, or from the creation of the restore if that is later.
    fn short_wait(&self, since: Option<Timestamp>, now: Timestamp) -> Reason {
        let start = since.map_or(self.created, |since| since.max(self.created));
        if now.duration_since(start) < REACTION {
            Reason::InProgress
        } else {
            Reason::Blocked
        }
    }

    /// Returns why the restore waits for the add-on.
    fn source_wait(&self, now: Timestamp) -> Obstacle {
        match &self.source_state {
            Some(state) if state.status == "False" => Reason::Blocked.because(&state.message),
            Some(state) => Reason::InProgress.because(&state.message),
            None => self
                .short_wait(None, now)
                .because("Waiting for the add-on backup, which must be installed"),
        }
    }

    /// Returns why a snapshot must not replace the control plane. It is checked for the plan, and
    /// before `Fencing`.
    fn obstacle(&self) -> Option<String> {
        if self.manages_itself {
            return Some(
                "The cluster manages itself, so its control plane would be deleted together with \
                 this restore: move it to another management cluster first"
                    .to_owned(),
            );
        }
        self.prerequisites
            .missing
            .as_ref()
            .map(|missing| format!("No new Machine could start, because {missing}"))
    }

    /// Returns why one of these Machines must not be deleted.
    fn retention(&self, machines: &[String]) -> Option<String> {
        let name = machines
            .iter()
            .find(|name| self.retained.contains(name) && !self.spec.assume_off.contains(name))?;
        Some(format!(
            "The VM of Machine {name} is retained, so its etcd could start again: power it off \
             for good and add the Machine to spec.assumeOff, or remove the annotation \
             cpaas.io/retain-vm"
        ))
    }
}
