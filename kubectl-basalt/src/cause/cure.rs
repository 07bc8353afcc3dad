//! Chooses the cure of a problem. One that destroys something is only given if the state of etcd
//! shows that no data is lost which could be saved.

use std::{collections::BTreeSet, fmt};

use cluster_api::{conditions::types::REMOTE_CONNECTION_PROBE, labels::CERTIFICATES_EXPIRY};
use kube::{ResourceExt, core::DynamicObject};

use super::conditions::recorded_time;
use crate::{
    cluster::{ClusterView, MACHINE_RECORD, MachineView},
    object::{condition, deleted, is_true},
    registry::{Destroys, Problem},
};

/// The safe cure of a problem without one of its own.
const CORRECT: &str = "Correct what the message reports.";

/// The etcd of a cluster, as the objects in the management cluster show it.
#[derive(Clone, Debug)]
pub struct Etcd {
    /// The Machines that have its data. An external etcd has none.
    pub members: Vec<Member>,
    /// The result of core Cluster API's probe of the API server, if it has one.
    pub answers: Option<bool>,
}

/// A Machine with a member of etcd.
#[derive(Clone, Debug)]
pub struct Member {
    /// Name of the Machine.
    pub name: String,
    /// State of its VM.
    pub vm: Vm,
    /// Whether the member is known to vote.
    pub is_healthy: bool,
}

/// What the infrastructure provider reports of a VM.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Vm {
    /// Nothing shows that it is down.
    Running,
    /// It is switched off.
    Stopped,
    /// The site does not know its state, so it may still run.
    Unknown,
    /// The site has not found it, and the provider does not believe that yet.
    Missing,
    /// It no longer exists.
    Deleted,
}

/// Why a cure is not safe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Objection {
    OnlyCopy,
    Quorum,
    MayAnswer,
    MayExist,
    HasData,
}

impl fmt::Display for Objection {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::OnlyCopy => "Keep the Machine: it has the only copy of etcd's data.",
            Self::Quorum => "Keep the Machine: etcd is not known to have a quorum without it.",
            Self::MayAnswer => {
                "Cluster API has not found the API server silent yet, so ask again in a minute."
            }
            Self::MayExist => "The provider is still checking whether the missing VMs exist.",
            Self::HasData => "The VMs that exist have the newest data.",
        })
    }
}

impl Etcd {
    pub(super) fn of(view: &ClusterView<'_>) -> Self {
        let is_stacked = |owner: &DynamicObject| {
            let external = "/spec/kubeadmConfigSpec/clusterConfiguration/etcd/external";
            owner.data.pointer(external).is_none()
        };
        let groups = view.groups.iter();
        let machines = groups
            .filter(|group| group.is_control_plane && group.owner.is_some_and(is_stacked))
            .flat_map(|group| &group.machines);
        Self {
            members: machines
                .filter_map(|machine| Member::of(machine, view))
                .collect(),
            answers: condition(view.object, REMOTE_CONNECTION_PROBE)
                .map(|probe| probe.status == "True"),
        }
    }

    /// Returns the cure of a problem that these Machines have.
    pub fn cure(
        &self,
        problem: &Problem,
        has_class: bool,
        machines: &BTreeSet<String>,
    ) -> Option<String> {
        let with_class = problem.with_class.as_ref().filter(|_| has_class);
        let cure = with_class.or(problem.cure.as_ref())?;
        let affected: Vec<_> = self
            .members
            .iter()
            .filter(|member| machines.contains(&member.name))
            .collect();
        let objection = match problem.destroys {
            Some(Destroys::Machine) => affected
                .iter()
                .find_map(|member| self.objection_to_deletion(member)),
            Some(Destroys::Members) => self.objection_to_recovery(self.members.len() / 2),
            Some(Destroys::Data) => self.objection_to_recovery(0),
            Some(Destroys::Other) | None => None,
        };
        Some(match objection {
            Some(objection) => {
                let safe = problem.safe_cure.as_deref().unwrap_or(CORRECT);
                format!("{safe} {objection}")
            }
            None if problem.destroys == Some(Destroys::Machine) && affected.len() > 1 => {
                format!("{cure} Replace one control plane Machine at a time.")
            }
            None => cure.clone(),
        })
    }

    fn objection_to_deletion(&self, leaving: &Member) -> Option<Objection> {
        let count = self.members.len();
        let healthy = self
            .members
            .iter()
            .filter(|member| member.is_healthy)
            .count();
        let remaining = healthy - usize::from(leaving.is_healthy);
        let has_quorum = self.answers == Some(true) && healthy * 2 > count;
        if count == 1 {
            return Some(Objection::OnlyCopy);
        }
        (!has_quorum || remaining * 2 < count).then_some(Objection::Quorum)
    }

    /// `survivors` is the highest number of running members with which the recovery is the best way.
    fn objection_to_recovery(&self, survivors: usize) -> Option<Objection> {
        let count = |vm| self.members.iter().filter(|member| member.vm == vm).count();
        if count(Vm::Missing) > 0 {
            Some(Objection::MayExist)
        } else if count(Vm::Stopped) + count(Vm::Unknown) > 0 || count(Vm::Running) > survivors {
            Some(Objection::HasData)
        } else {
            (self.answers != Some(false)).then_some(Objection::MayAnswer)
        }
    }
}

impl Member {
    fn of(machine: &MachineView<'_>, view: &ClusterView<'_>) -> Option<Self> {
        let object = machine.object;
        let has_node = object.data.pointer("/status/nodeRef").is_some();
        // Unlike the statuses, this annotation survives a move.
        let has_served = machine
            .config
            .is_some_and(|config| config.annotations().contains_key(CERTIFICATES_EXPIRY));
        let is_deleted = deleted(object).is_some();
        // Core deletes the VM of a Machine only after its member was removed.
        let has_left = is_deleted
            && machine
                .infrastructure
                .is_none_or(|vm| deleted(vm).is_some());
        if has_left || !(has_served || has_node && view.is_initialized()) {
            return None;
        }
        let vm = machine
            .infrastructure
            .map_or(Vm::Running, |infrastructure| {
                match condition(infrastructure, "VMProvisioned").map(|found| found.reason) {
                    Some("VMNotFound") => Vm::Deleted,
                    Some("VMNotRunning") => Vm::Stopped,
                    Some("VMStateUnknown") => Vm::Unknown,
                    // The provider waits half a minute before it reports that, because a site that
                    // starts may not list a VM.
                    _ => recorded_time(infrastructure, MACHINE_RECORD, "/missing_since")
                        .map_or(Vm::Running, |_| Vm::Missing),
                }
            });
        // The other conditions of a deleted Machine report only its deletion.
        let health = if is_deleted {
            "NodeReady"
        } else {
            "EtcdMemberHealthy"
        };
        Some(Self {
            name: object.name_any(),
            vm,
            is_healthy: vm == Vm::Running && is_true(object, health),
        })
    }
}
