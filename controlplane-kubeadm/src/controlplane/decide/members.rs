//! Decisions about etcd membership: which member must be removed, and when a Machine may be
//! terminated without risking etcd's quorum.

use cluster_api::{conditions, labels::PRE_TERMINATE_HOOK};
use etcd::{EtcdClusterView, EtcdMember};
use jiff::SignedDuration;

use super::{
    super::facts::{Facts, MachineFact, Shutdown},
    LeadershipTransfer, Step, Wait,
    projection::{Change, has_etcd_quorum_after, has_healthy_components_after},
};
use crate::{
    api::names::{CLEANUP_HOOK, machine, reason},
    workload::EtcdState,
};

/// Upper limit for the time that `kubeadm join` needs from the registration of the Node until its
/// etcd member votes.
pub(super) const JOIN_TIMEOUT: SignedDuration = SignedDuration::from_mins(10);

/// Finds an etcd member that belongs to no Machine, because its Machine was deleted or its
/// `kubeadm join` failed, and returns the step that removes it. While the Node of any Machine is
/// unknown, no member is removed: it may belong to that Machine.
///
/// A member without a name was added but has not started. Its `kubeadm join` may still be running,
/// even if the Node has already registered. It is removed only if no Machine can be the one that is
/// joining.
pub fn remove_orphaned_member(facts: &Facts) -> Option<Result<Step, Wait>> {
    let view = facts.etcd.view()?;
    if facts.machines.is_empty() || facts.machines.iter().any(|machine| machine.node.is_none()) {
        return None;
    }
    let mut orphaned_members: Vec<&EtcdMember> = view
        .members
        .iter()
        .filter(|member| facts.machine_of_node(&member.name).is_none())
        .collect();
    orphaned_members.sort_by(|a, b| a.name.cmp(&b.name).then(a.id.cmp(&b.id)));
    let orphaned = *orphaned_members.first()?;
    if orphaned.name.is_empty() {
        let may_join = facts
            .machines
            .iter()
            .any(|machine| may_be_joining(facts, machine));
        return if may_join {
            None
        } else {
            Some(Ok(Step::RemoveOrphanedMember {
                id: orphaned.id,
                name: String::new(),
            }))
        };
    }
    if has_etcd_quorum_after(facts, Change::Remove(&orphaned.name)) {
        Some(Ok(Step::RemoveOrphanedMember {
            id: orphaned.id,
            name: orphaned.name.clone(),
        }))
    } else {
        Some(Err(Wait::OrphanedMember(orphaned.name.clone())))
    }
}

/// Whether the Machine's etcd member may be one that has no name yet.
fn may_be_joining(facts: &Facts, machine: &MachineFact) -> bool {
    let named = machine.node.as_ref().is_some_and(|node| {
        facts
            .etcd
            .view()
            .is_some_and(|view| view.member(node).is_some())
    });
    if named || machine.is_deleting() {
        return false;
    }
    !has_old_node(facts, machine)
}

/// Whether the Machine's Node had enough time to join.
fn has_old_node(facts: &Facts, machine: &MachineFact) -> bool {
    let node = facts.node_of(machine);
    node.is_some_and(|node| facts.now.duration_since(node.created) >= JOIN_TIMEOUT)
}

/// Whether the Machine started recently and its etcd member does not vote yet: `kubeadm join` is
/// running or has not begun. `clusterctl move` creates Machines again, but their Nodes keep their
/// age.
pub fn is_joining(facts: &Facts, machine: &MachineFact) -> bool {
    let Some(view) = facts.etcd.view() else {
        return false;
    };
    let votes = machine
        .node
        .as_deref()
        .and_then(|node| view.member(node))
        .is_some_and(|member| !member.learner);
    !votes && !has_left(facts, machine) && is_new(facts, machine) && !has_old_node(facts, machine)
}

/// Whether the Machine has served and has lost its etcd member, which nothing adds again.
/// `clusterctl move` brings such a Machine back if it was being deleted.
pub fn has_left(facts: &Facts, machine: &MachineFact) -> bool {
    let (Some(view), Some(node)) = (facts.etcd.view(), &machine.node) else {
        return false;
    };
    let may_be_its = |member: &EtcdMember| member.name.is_empty() || member.name == *node;
    machine.has_served && !view.members.iter().any(may_be_its)
}

/// Whether the Machine has no infrastructure yet, while the cluster runs on other Machines. It can
/// be deleted at once. It may still start and join, so the hook has to protect the quorum.
pub fn is_unprovisioned(facts: &Facts, machine: &MachineFact) -> bool {
    let mut members = facts.etcd.view().into_iter().flat_map(|view| &view.members);
    machine.provider_id.is_empty()
        && !machine.has_served
        && !machine.is_true(machine::INFRASTRUCTURE)
        && lacks_node(facts, machine)
        && members.all(|member| facts.machine_of_node(&member.name).is_some())
}

/// Whether `kubeadm join` may still add a member for a deleted Machine that has none.
fn may_add_member(facts: &Facts, leaving: &MachineFact) -> bool {
    if leaving.node.is_some() {
        // The Node can register first. kubeadm creates the pod only after it has added the member.
        return !leaving.has_etcd_pod && is_joining(facts, leaving);
    }
    // Neither a missing provider ID nor missing boot data proves anything: both can still come.
    let is_cancelled = conditions::get(&leaving.conditions, machine::INFRASTRUCTURE)
        .is_some_and(|ready| ready.status == "False" && ready.reason == reason::CREATION_CANCELLED);
    is_new(facts, leaving) && !is_cancelled
}

/// Whether the Machine may still become a Node.
pub fn is_new(facts: &Facts, machine: &MachineFact) -> bool {
    facts.now.duration_since(machine.started()) < JOIN_TIMEOUT
}

/// Whether the Machine had enough time to become a Node but did not, while the cluster answers and
/// runs on other Machines. Typical causes are a wrong image, flag or address.
pub fn failed_to_join(facts: &Facts, machine: &MachineFact) -> bool {
    lacks_node(facts, machine) && !is_new(facts, machine)
}

/// Whether the Machine has no Node, while the cluster answers and runs on other Machines.
fn lacks_node(facts: &Facts, machine: &MachineFact) -> bool {
    let runs_elsewhere = || {
        facts
            .machines
            .iter()
            .any(|other| other.name != machine.name && other.node.is_some())
    };
    facts.initialized && facts.nodes.is_ok() && machine.node.is_none() && runs_elsewhere()
}

/// Whether a component of the Machine has been failing for longer than a restart takes.
pub fn is_broken(facts: &Facts, machine: &MachineFact) -> bool {
    let failures = machine
        .failures()
        .map(|condition| condition.last_transition_time.0);
    !is_new(facts, machine)
        && failures
            .min()
            .is_some_and(|since| facts.now.duration_since(since) >= JOIN_TIMEOUT)
}

/// Returns the next step for the Machines that are being deleted; there must be at least one. This
/// provider's pre-terminate hook keeps the infrastructure of a Machine until its etcd member is
/// removed, one Machine at a time. The first that can proceed is chosen, because the others may be
/// waiting for exactly that.
pub fn next_deletion_step(facts: &Facts) -> Result<Step, Wait> {
    let mut deleting: Vec<_> = facts
        .machines
        .iter()
        .filter(|machine| machine.is_deleting())
        .collect();
    if deleting.iter().any(|machine| machine.is_released()) {
        return Err(Wait::Terminating);
    }
    deleting.sort_by_key(|machine| (machine.deleting, &machine.name));
    let mut waits = Vec::new();
    for leaving in deleting {
        match deletion_step(facts, leaving) {
            Ok(step) => return Ok(step),
            Err(wait) => waits.push(wait),
        }
    }
    Err(waits.into_iter().next().unwrap_or(Wait::Terminating))
}

/// Returns the next step for one of them.
pub(super) fn deletion_step(facts: &Facts, leaving: &MachineFact) -> Result<Step, Wait> {
    let other_hook = |annotation: &String| {
        annotation.starts_with(PRE_TERMINATE_HOOK) && annotation != CLEANUP_HOOK
    };
    // From 1.31 on, the kubelet uses the local API server, which fails once its etcd member is
    // removed. Other pre-terminate hooks could not finish after that, so this provider's hook is
    // removed last.
    if facts.local_kubelet_mode && leaving.annotations.keys().any(other_hook) {
        return Err(Wait::OtherHook(leaving.name.clone()));
    }
    // Core Cluster API sets this reason once the Node is drained and only pre-terminate hooks block
    // the deletion.
    let waits_for_hook = leaving.conditions.iter().any(|condition| {
        condition.type_ == "Deleting"
            && condition.status == "True"
            && condition.reason == "WaitingForPreTerminateHook"
    });
    if !waits_for_hook {
        return Err(Wait::Draining(leaving.name.clone()));
    }
    let remove_hook = Step::RemovePreTerminateHook {
        machine: leaving.name.clone(),
        removal: None,
    };
    // A last Machine whose data could be saved does not get here.
    if facts.machines.len() <= 1 {
        return Ok(remove_hook);
    }
    if !has_healthy_components_after(facts, Change::Remove(&leaving.name)) {
        return Err(Wait::LastHealthy(leaving.name.clone()));
    }
    let view = match &facts.etcd {
        EtcdState::External => {
            return stop_api_server(facts, leaving, Vec::new()).unwrap_or(Ok(remove_hook));
        }
        EtcdState::Unknown(reason) => return Err(Wait::Unreachable(reason.clone())),
        EtcdState::Known(view) => view,
    };
    if let Err(reason) = &facts.nodes {
        return Err(Wait::Unreachable(reason.clone()));
    }
    if view.members.is_empty() {
        return Err(Wait::Unreachable("etcd reports no members".to_owned()));
    }
    let Some(member) = member_of(facts, view, leaving)? else {
        // The Machine never had a member, or an earlier reconcile removed it but ended before it
        // removed the hook. Or `kubeadm join` is about to add one. Next to a single voter that
        // would cost etcd its quorum: the new member stops as soon as the Machine is deleted.
        let may_add = may_add_member(facts, leaving);
        return if may_add && !has_etcd_quorum_after(facts, Change::AddFailing) {
            Err(Wait::Join(leaving.name.clone()))
        } else {
            Ok(remove_hook)
        };
    };
    if member.name.is_empty() {
        // `kubeadm join` is still running. Remove the member first: it could be promoted after the
        // Machine is deleted, and leave a dead voter.
        return Ok(Step::RemoveOrphanedMember {
            id: member.id,
            name: String::new(),
        });
    }
    if !has_etcd_quorum_after(facts, Change::Remove(&member.name)) {
        return Err(Wait::Quorum(leaving.name.clone()));
    }
    let removal = MemberRemoval {
        id: member.id,
        node: member.name.clone(),
        transferees: transferees(facts, leaving, &member.name)?,
    };
    stop_api_server(facts, leaving, removal.transferees.clone()).unwrap_or_else(|| {
        Ok(Step::RemovePreTerminateHook {
            machine: leaving.name.clone(),
            removal: Some(removal),
        })
    })
}

/// Returns the decision while the API server of a Machine may get requests, which would fail
/// without its etcd member.
fn stop_api_server(
    facts: &Facts,
    leaving: &MachineFact,
    transferees: Vec<Transferee>,
) -> Option<Result<Step, Wait>> {
    let node = leaving.node.clone()?;
    match leaving.shutdown {
        Shutdown::Abrupt => None,
        Shutdown::Possible => {
            let leadership_transfer = (!transferees.is_empty()).then(|| LeadershipTransfer {
                from: node.clone(),
                transferees,
            });
            Some(Ok(Step::StopApiServer {
                node,
                leadership_transfer,
            }))
        }
        Shutdown::EndsAt(end) => {
            // A mark from the future must not hold up the deletion.
            let rest = end.duration_since(facts.now);
            (rest.is_positive() && rest <= SignedDuration::from_mins(1))
                .then(|| Err(Wait::Leaving(rest.unsigned_abs())))
        }
    }
}

/// Finds the etcd member of a Machine that is being deleted by its Node. A joining Machine may have
/// a member before its Node is known and before the member has a name. That member is found by
/// elimination: it can belong to no other Machine.
fn member_of<'a>(
    facts: &Facts,
    view: &'a EtcdClusterView,
    leaving: &MachineFact,
) -> Result<Option<&'a EtcdMember>, Wait> {
    let node = leaving.node.as_deref();
    if let Some(member) = node.and_then(|node| view.member(node)) {
        return Ok(Some(member));
    }
    let may_be_its = |member: &&EtcdMember| {
        let has_no_machine = facts.machine_of_node(&member.name).is_none();
        has_no_machine && (node.is_none() || member.name.is_empty())
    };
    let candidates = view.members.iter().filter(may_be_its);
    let Some(candidate) = candidates.min_by(|a, b| a.name.cmp(&b.name).then(a.id.cmp(&b.id)))
    else {
        return Ok(None);
    };
    // While another Machine joins, the candidate may be the member of that Machine.
    match facts
        .machines
        .iter()
        .find(|machine| may_be_joining(facts, machine))
    {
        Some(other) => Err(Wait::Join(other.name.clone())),
        None => Ok(Some(candidate)),
    }
}

/// Removal of an etcd member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberRemoval {
    /// ID of the member.
    pub id: u64,
    /// Name of its Node.
    pub node: String,
    /// Members that can become leader instead, best first. Empty if the member is not the leader.
    pub transferees: Vec<Transferee>,
}

/// A member that can become the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transferee {
    /// ID of the member.
    pub id: u64,
    /// Name of its Node.
    pub node: String,
}

/// Members that can become leader instead of the Machine's member, best first; empty if it is not
/// the leader.
pub fn transferees(
    facts: &Facts,
    leaving: &MachineFact,
    node: &str,
) -> Result<Vec<Transferee>, Wait> {
    let Some(view) = facts.etcd.view() else {
        return Ok(Vec::new());
    };
    if !view.members.iter().any(|member| member.id == view.leader) {
        return Err(Wait::Unreachable("etcd has no leader".to_owned()));
    }
    if !view.is_leader(node) {
        return Ok(Vec::new());
    }
    let mut candidates: Vec<_> = facts
        .machines
        .iter()
        .filter(|machine| !machine.is_deleting() || facts.still_serves(machine))
        .filter(|machine| machine.name != leaving.name)
        .filter_map(|machine| Some((machine, view.member(machine.node.as_deref()?)?)))
        .filter(|(_, member)| !member.learner)
        .collect();
    candidates.sort_by_key(|(machine, _)| {
        let first = |preferred: bool| u8::from(!preferred);
        (
            first(!machine.is_deleting()),
            first(machine.is_true(machine::ETCD_MEMBER)),
            // A new Machine may not have been checked yet.
            first(!machine.is_false(machine::HEALTH_CHECK)),
            first(machine.is_up_to_date()),
            std::cmp::Reverse(machine.created),
        )
    });
    if candidates.is_empty() {
        return Err(Wait::Unreachable(
            "no other etcd member can become the leader".to_owned(),
        ));
    }
    Ok(candidates
        .into_iter()
        .map(|(_, member)| Transferee {
            id: member.id,
            node: member.name.clone(),
        })
        .collect())
}
