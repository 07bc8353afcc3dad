//! Chooses the next step of a control plane from its facts, without side effects and without
//! reading any API. Only one operation runs at a time, in this order of priority:
//!
//! 1. remove etcd members that belong to no Machine
//! 2. finish the deletion of Machines, with successors first if all were deleted
//! 3. remediate unhealthy Machines
//! 4. wait for an update in place
//! 5. roll out changes of the spec
//! 6. scale up or down
//!
//! A restore or repair holds all of them, as [`operations::concurrency`] decides.
//!
//! An operation that has to wait also blocks those after it. Otherwise, a second change could start
//! while etcd's quorum depends on the outcome of the first.

pub mod adoption;
pub mod delete;
pub mod members;
pub mod nodes;
pub mod preflight;
pub mod projection;
pub mod remediate;
pub mod selection;
pub mod space;
pub mod succession;
pub mod successor;
#[cfg(test)]
pub(super) mod tests;
pub mod upgrade;

use std::{collections::BTreeMap, time::Duration};

use cluster_api::{
    conditions::ConditionUpdate,
    messages::{JOIN_BEFORE_DELETION, KEPT_WITH_DATA, UNTIL_SUCCESSOR},
};
use operations::concurrency::Operation;

use super::facts::{Facts, InPlaceUpdate, MachineFact, RemediationData};
pub use members::{MemberRemoval, Transferee};
pub use preflight::PreflightCheckResults;
use projection::{Change, has_healthy_components_after};

use crate::{
    api::names::{CLEANUP_HOOK, condition},
    workload::EtcdState,
};

/// Transfer of etcd leadership before the leader's member is removed. Without it, etcd would accept
/// no writes until the other members have elected a new leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeadershipTransfer {
    /// Node of the current leader.
    pub from: String,
    /// The members that can take over, best first.
    pub transferees: Vec<Transferee>,
}

/// A single change to the management or the workload cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// The control plane matches its spec. Only the add-ons are reconciled.
    Maintain,
    /// Removes an etcd member that belongs to no Machine.
    RemoveOrphanedMember {
        /// ID of the member.
        id: u64,
        /// Name of the member; empty if it never started.
        name: String,
    },
    /// Asks the API server of a Machine that is being deleted to leave the load balancer.
    StopApiServer {
        /// Name of its Node.
        node: String,
        /// Absent if its member is not the leader. Without its API server, the kubelet forwards no
        /// port.
        leadership_transfer: Option<LeadershipTransfer>,
    },
    /// Removes this provider's pre-terminate hook from a Machine that is being deleted, after its
    /// etcd member is removed.
    RemovePreTerminateHook {
        /// Name of the Machine.
        machine: String,
        /// How its etcd member is removed; absent if it has none.
        removal: Option<MemberRemoval>,
    },
    /// Records that deleted Machines await their successors, and exempts them from the drain.
    Keep {
        /// Names of the Machines.
        machines: Vec<String>,
    },
    /// Creates a Machine.
    Create {
        /// Whether the Machine runs `kubeadm init` instead of `kubeadm join`.
        init: bool,
        /// Failure domain; empty if there are none.
        failure_domain: String,
        /// Whether this is part of a rollout. If so, the kubeadm configuration in the workload
        /// cluster is updated first.
        rollout: bool,
    },
    /// Deletes a Machine. Its member stays the leader until its Node is drained.
    Delete {
        /// Name of the Machine.
        machine: String,
        /// Whether this is part of a rollout.
        rollout: bool,
    },
    /// Lets a runtime extension update an outdated Machine in place, and deletes the Machine if
    /// none can.
    UpdateOrDelete {
        /// Name of the Machine.
        machine: String,
    },
    /// Deletes an unhealthy Machine, to be replaced.
    Remediate {
        /// Record of the remediation, to be stored in an annotation.
        record: RemediationData,
        /// Absent if its member is not the leader. An unhealthy one hands over at once.
        leadership_transfer: Option<LeadershipTransfer>,
    },
}

/// Reason why no step is taken now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wait {
    /// Preflight checks failed.
    Preflight(PreflightCheckResults),
    /// A restore or a repair runs.
    Restoring,
    /// A Machine is being deleted.
    Terminating,
    /// A Machine is being updated in place.
    Updating,
    /// The Node of a Machine is being drained.
    Draining(String),
    /// The API server of a Machine finishes its requests for this time.
    Leaving(Duration),
    /// Another controller's pre-terminate hook blocks the deletion of a Machine.
    OtherHook(String),
    /// A Machine that is being deleted runs the only healthy control plane components.
    LastHealthy(String),
    /// Deleted Machines keep running while a successor starts.
    Successor,
    /// Deleted Machines keep running, and can get no successor for this reason.
    NoSuccessor(String),
    /// etcd would lose its quorum without the member of a Machine that is being deleted.
    Quorum(String),
    /// etcd would lose its quorum without a member that belongs to no Machine.
    OrphanedMember(String),
    /// The etcd member of a Machine is still joining. A deletion now could remove the wrong member
    /// or leave a dead voter.
    Join(String),
    /// The workload cluster or its etcd could not be read.
    Unreachable(String),
}

/// A line for the message of a condition.
pub struct ConditionMessage {
    /// Type of the condition.
    pub type_: &'static str,
    pub message: String,
}

impl Wait {
    /// Returns the type of the condition that explains the wait, and its message. `None` if another
    /// object already shows the reason.
    pub fn condition_message(&self) -> Option<ConditionMessage> {
        Some(match self {
            Self::LastHealthy(machine) => ConditionMessage {
                type_: condition::COMPONENTS,
                message: format!(
                    "Machine {machine} cannot be deleted: no other Machine has healthy control \
                     plane components"
                ),
            },
            Self::Successor => ConditionMessage {
                type_: condition::ETCD,
                message: format!("Each deleted Machine keeps running {UNTIL_SUCCESSOR}"),
            },
            Self::NoSuccessor(cause) => ConditionMessage {
                type_: condition::ETCD,
                message: format!(
                    "The deleted Machines are {KEPT_WITH_DATA} {cause}. To give up that data, \
                     remove their annotation {CLEANUP_HOOK}"
                ),
            },
            Self::Quorum(machine) => ConditionMessage {
                type_: condition::ETCD,
                message: format!(
                    "Machine {machine} cannot be deleted: etcd would lose quorum without its \
                     member"
                ),
            },
            Self::OrphanedMember(member) => ConditionMessage {
                type_: condition::ETCD,
                message: format!(
                    "Etcd member {member} cannot be removed: etcd would lose quorum without it"
                ),
            },
            Self::Join(machine) => ConditionMessage {
                type_: condition::ETCD,
                message: format!(
                    "Waiting for the etcd member of Machine {machine} {JOIN_BEFORE_DELETION}, for \
                     up to {} minutes after the start of that Machine or its Node: kubeadm may \
                     still add the member, and etcd could lose quorum if it then stopped",
                    members::JOIN_TIMEOUT.as_mins()
                ),
            },
            Self::Preflight(_)
            | Self::Restoring
            | Self::Terminating
            | Self::Updating
            | Self::Draining(_)
            | Self::Leaving(_)
            | Self::OtherHook(_)
            | Self::Unreachable(_) => {
                return None;
            }
        })
    }

    /// Returns the delay before the next reconcile.
    pub fn requeue_delay(&self) -> Duration {
        match self {
            Self::Preflight(blocked)
                if !blocked.machine_deleting && blocked.etcd_upgrade_refusal.is_none() =>
            {
                Duration::from_secs(15)
            }
            Self::Leaving(rest) => *rest,
            Self::Unreachable(_) | Self::OrphanedMember(_) | Self::Join(_) | Self::Successor => {
                Duration::from_secs(10)
            }
            _ => Duration::from_secs(30),
        }
    }
}

/// The next step, and the conditions that explain it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// The step, or the reason to wait.
    pub next: Result<Step, Wait>,
    /// Changes to `OwnerRemediated`, by Machine name; `None` removes the condition.
    pub owner_remediated: BTreeMap<String, Option<ConditionUpdate>>,
    /// Whether the recorded remediation is over, so that its annotation must be removed.
    pub is_remediation_over: bool,
}

impl Decision {
    /// Returns the failed preflight checks, which the scaling and rollout conditions report.
    pub fn blocked(&self) -> PreflightCheckResults {
        match &self.next {
            Err(Wait::Preflight(blocked)) => blocked.clone(),
            _ => PreflightCheckResults::default(),
        }
    }
}

/// Returns the next step while the workload cluster is unreachable. Without the etcd member list no
/// change is safe, with two exceptions. The only Machine may be deleted if no data that could be
/// saved ends with it. A control plane without Machines is initialized again if it has
/// never served.
pub fn next_while_unreachable(facts: &Facts, reason: &str) -> Decision {
    let next = match facts.machines.as_slice() {
        _ if is_restoring(facts) => Err(Wait::Restoring),
        [] if facts.replicas > 0 => initialize(facts),
        [only] if only.is_deleting() => next_for_deleted(facts),
        _ => Err(Wait::Unreachable(reason.to_owned())),
    };
    Decision {
        next,
        owner_remediated: BTreeMap::new(),
        is_remediation_over: false,
    }
}

/// Returns the next step of a control plane that is not being deleted.
pub fn next(facts: &Facts) -> Decision {
    let mut decision = Decision {
        next: Ok(Step::Maintain),
        owner_remediated: BTreeMap::new(),
        is_remediation_over: false,
    };
    decision.next = decide(facts, &mut decision);
    successor::hold(facts, &mut decision);
    decision
}

/// Whether a restore or a repair holds all other changes of the Machines.
pub fn is_restoring(facts: &Facts) -> bool {
    [
        Operation::Upgrade,
        Operation::Rollout,
        Operation::Remediation,
    ]
    .iter()
    .any(|own| own.obstacle(&facts.running).is_some())
}

/// Returns the next step while a Machine is being deleted.
pub fn next_for_deleted(facts: &Facts) -> Result<Step, Wait> {
    succession::next(facts).unwrap_or_else(|| members::next_deletion_step(facts))
}

/// Completes a deletion that has begun, while a restore has yet to prove its data. The last Machine
/// is left to the restore.
fn beside_restore(facts: &Facts) -> Result<Step, Wait> {
    let old = facts.without_receiver();
    let has_remaining = old.machines.iter().any(|machine| !machine.is_deleting());
    if facts.receiver.is_none() || !has_remaining {
        return Err(Wait::Restoring);
    }
    members::next_deletion_step(&old).map_err(|_| Wait::Restoring)
}

fn decide(facts: &Facts, decision: &mut Decision) -> Result<Step, Wait> {
    if is_restoring(facts) {
        return beside_restore(facts);
    }
    if let Some(step) = members::remove_orphaned_member(facts) {
        return step;
    }
    if facts.machines.iter().any(MachineFact::is_deleting) {
        return match next_for_deleted(facts) {
            // The Machine in deletion is still needed. Remediation of a broken Machine may change
            // that.
            Err(
                wait @ (Wait::Quorum(_)
                | Wait::LastHealthy(_)
                | Wait::Successor
                | Wait::NoSuccessor(_)),
            ) => remediate::next(facts, decision).ok_or(wait),
            next => next,
        };
    }
    if let Some(step) = remediate::next(facts, decision) {
        return Ok(step);
    }
    if facts
        .machines
        .iter()
        .any(|machine| machine.update() == Some(InPlaceUpdate::Running))
    {
        return Err(Wait::Updating);
    }
    // A remediation that is over must not relax the preflight checks.
    let current;
    let facts = if decision.is_remediation_over {
        current = Facts {
            remediation: None,
            ..facts.clone()
        };
        &current
    } else {
        facts
    };
    if let Some(step) = replace_uninitialized_machine(facts) {
        return Ok(step);
    }
    if facts
        .machines
        .iter()
        .any(|machine| !machine.is_up_to_date())
    {
        return roll_out(facts);
    }
    match facts.machines.len() {
        0 if facts.replicas > 0 => initialize(facts),
        present if present < facts.replicas => scale_up(facts, false),
        present if present > facts.replicas => scale_down(facts, false),
        _ => Ok(Step::Maintain),
    }
}

fn initialize(facts: &Facts) -> Result<Step, Wait> {
    // Kubelets would accept an empty cluster with the same authority, and stop all their pods.
    if facts.has_served && facts.managed_etcd() {
        return Err(Wait::Preflight(PreflightCheckResults {
            data_lost: true,
            ..PreflightCheckResults::default()
        }));
    }
    // Certificates that can be generated exist by now. A missing one was lost, or the user has yet
    // to provide it.
    if !facts.certificates_available {
        return Err(Wait::Preflight(PreflightCheckResults {
            certificates_missing: true,
            ..PreflightCheckResults::default()
        }));
    }
    // A new cluster has the address and the authority of the previous one, but starts with lower
    // resource versions. Core would resume its watch of Nodes, and never see the new one.
    if facts.is_core_connected {
        return Err(Wait::Preflight(PreflightCheckResults {
            earlier_connection: true,
            ..Default::default()
        }));
    }
    Ok(Step::Create {
        init: true,
        failure_domain: selection::failure_domain_for_new_machine(facts),
        rollout: false,
    })
}

/// Deletes the first Machine if it is outdated and never completed `kubeadm init`: no Machine can
/// join it, and there is no state to lose. This lets users correct a wrong version or setting of a
/// new control plane in its spec. Upstream would try to add a Machine first, and wait forever.
fn replace_uninitialized_machine(facts: &Facts) -> Option<Step> {
    let [first] = facts.machines.as_slice() else {
        return None;
    };
    let never_served = !facts.initialized && !first.may_hold_data();
    let is_wrong = !first.is_up_to_date() && facts.pending_version.is_none();
    let delete = || Step::Delete {
        machine: first.name.clone(),
        rollout: false,
    };
    (never_served && is_wrong).then(delete)
}

fn roll_out(facts: &Facts) -> Result<Step, Wait> {
    if let Some(cause) = upgrade::etcd_upgrade_refusal(facts) {
        return Err(Wait::Preflight(PreflightCheckResults {
            etcd_upgrade_refusal: Some(cause),
            ..PreflightCheckResults::default()
        }));
    }
    let has_room = facts.machines.len() < facts.replicas + facts.max_surge;
    if has_room
        && !facts
            .machines
            .iter()
            .any(|machine| holds_up(facts, machine))
    {
        scale_up(facts, true)
    } else {
        scale_down(facts, true)
    }
}

/// A Machine that was created from a broken spec fails the preflight checks for its successor, so
/// it is deleted first.
fn holds_up(facts: &Facts, machine: &MachineFact) -> bool {
    let has_failed = members::failed_to_join(facts, machine)
        || members::is_broken(facts, machine)
        || members::has_left(facts, machine)
        || members::is_unprovisioned(facts, machine);
    !machine.is_up_to_date()
        && has_failed
        && has_healthy_components_after(facts, Change::Remove(&machine.name))
}

fn scale_up(facts: &Facts, rollout: bool) -> Result<Step, Wait> {
    // Before the first `kubeadm init` completes there is no cluster to join. The preflight checks
    // cover this: the Machine that runs it has no Node yet.
    let blocked = preflight::scale_up(facts);
    if blocked.is_blocked() {
        return Err(Wait::Preflight(blocked));
    }
    Ok(Step::Create {
        init: false,
        failure_domain: selection::failure_domain_for_new_machine(facts),
        rollout,
    })
}

fn scale_down(facts: &Facts, rollout: bool) -> Result<Step, Wait> {
    let Some(leaving) = selection::machine_to_delete(facts) else {
        return Ok(Step::Maintain);
    };
    // The choice could fall on the Machine that a rotation has just added. A move makes all
    // Machines new, so a status that never returns does not block forever.
    if !facts.are_revisions_known && members::is_new(facts, leaving) {
        return Err(Wait::Preflight(PreflightCheckResults {
            revisions_unknown: true,
            ..PreflightCheckResults::default()
        }));
    }
    // Do not delete a joining Machine: its learner could be promoted after the member list was
    // read, and leave a dead voter.
    if members::is_joining(facts, leaving) && !members::is_unprovisioned(facts, leaving) {
        return Err(Wait::Join(leaving.name.clone()));
    }
    let blocked = preflight::scale_down(facts, leaving);
    if blocked.is_blocked() {
        return Err(Wait::Preflight(blocked));
    }
    // The transfer follows the drain, but must be possible.
    plan_leadership_transfer(facts, leaving)?;
    if rollout && may_update_in_place(facts, leaving) {
        return Ok(Step::UpdateOrDelete {
            machine: leaving.name.clone(),
        });
    }
    Ok(Step::Delete {
        machine: leaving.name.clone(),
        rollout,
    })
}

/// Returns the Machine about which an extension is asked before a rollout adds a spare one. The
/// extension may need no spare, or allow no replacement.
pub fn update_before_surge(facts: &Facts) -> Option<String> {
    let machine = selection::machine_to_delete(facts)?;
    let is_surge = facts.machines.len() >= facts.replicas;
    (is_surge && may_update_in_place(facts, machine)).then(|| machine.name.clone())
}

/// A Machine is not updated if the control plane has enough current ones without it, or if it is
/// unhealthy itself.
fn may_update_in_place(facts: &Facts, machine: &MachineFact) -> bool {
    let current = facts
        .machines
        .iter()
        .filter(|machine| machine.is_up_to_date())
        .count();
    facts.updates_in_place
        && Operation::UpdateInPlace.obstacle(&facts.running).is_none()
        && !machine.needs_replacement
        && current < facts.replicas
        && !preflight::update(facts).is_blocked()
}

/// Returns the transfer of etcd leadership that a deletion needs; `None` if the Machine's member is
/// not the leader.
fn plan_leadership_transfer(
    facts: &Facts,
    leaving: &MachineFact,
) -> Result<Option<LeadershipTransfer>, Wait> {
    if !facts.managed_etcd() {
        return Ok(None);
    }
    let Some(node) = leaving.node.as_deref() else {
        return Ok(None);
    };
    if let EtcdState::Unknown(reason) = &facts.etcd {
        return Err(Wait::Unreachable(reason.clone()));
    }
    let transferees = members::transferees(facts, leaving, node)?;
    Ok(if transferees.is_empty() {
        None
    } else {
        Some(LeadershipTransfer {
            from: node.to_owned(),
            transferees,
        })
    })
}
