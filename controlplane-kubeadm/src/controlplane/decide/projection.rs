//! Projects the health of the control plane and of etcd after a change, so that a change that would
//! cost the quorum is refused before it starts.

use super::super::facts::{Facts, MachineFact};
use crate::api::names::machine;

/// The change to project.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change<'a> {
    /// Adds a Machine or a member.
    Add,
    /// Adds a member that fails right after it has joined.
    AddFailing,
    /// Removes the Machine of this name, or the member of this Node.
    Remove(&'a str),
}

/// Returns whether at least one Machine would run healthy control plane components.
pub fn has_healthy_components_after(facts: &Facts, change: Change<'_>) -> bool {
    let healthy = |machine: &&MachineFact| {
        change != Change::Remove(&machine.name)
            && (machine.has_healthy_pods(facts.managed_etcd()) || facts.still_serves(machine))
    };
    let first_machine = change == Change::Add && facts.machines.is_empty();
    first_machine || facts.machines.iter().any(|machine| healthy(&machine))
}

/// Returns whether a quorum of healthy voters would remain. False while any member is still
/// joining.
///
/// etcd also lists members that have stopped, and they count here. It refuses the removal of a
/// member itself if too few others are connected.
pub fn has_etcd_quorum_after(facts: &Facts, change: Change<'_>) -> bool {
    has_quorum_of(facts, change, |_| true)
}

/// Returns whether etcd is known not to need a Machine. The provider deletes no other Machine of
/// its own accord: of two silent Nodes, it might choose the one whose member still runs.
pub fn can_etcd_spare(facts: &Facts, leaving: &MachineFact) -> bool {
    // A kubelet that reports its etcd pod as failed or not ready leaves no doubt which Machine to
    // choose. If that member still votes, etcd refuses its removal, and the hook keeps the VM.
    let has_failed = leaving.is_false(machine::ETCD_POD);
    let counts = |other: &MachineFact| has_failed || other.has_ready_etcd_pod;
    let keeps_quorum = |node| has_quorum_of(facts, Change::Remove(node), counts);
    leaving.node.as_deref().is_none_or(keeps_quorum)
}

/// Counts the healthy voters among the Machines that `counts` selects.
fn has_quorum_of(facts: &Facts, change: Change<'_>, counts: impl Fn(&MachineFact) -> bool) -> bool {
    let Some(view) = facts.etcd.view() else {
        return false;
    };
    let mut voters = 0_usize;
    let mut unhealthy = 0_usize;
    let mut learners = 0_usize;
    if matches!(change, Change::Add | Change::AddFailing) {
        voters += 1;
        // With two members, both are needed for the quorum, and the second cannot be healthy before
        // it has joined. It counts as healthy here, or no cluster could grow beyond one member.
        // Later members count as unhealthy until they have joined.
        unhealthy += usize::from(view.members.len() > 1 || change == Change::AddFailing);
    }
    for member in &view.members {
        if member.name.is_empty() {
            learners += 1;
            unhealthy += 1;
            continue;
        }
        if change == Change::Remove(&member.name) {
            continue;
        }
        if member.learner {
            learners += 1;
        } else {
            voters += 1;
        }
        let is_healthy = match facts.machine_of_node(&member.name) {
            // The member of a deleting Machine votes until the hook is removed. If it counted as
            // unhealthy, the first of two deleting Machines could wait forever.
            Some(owner) if owner.is_deleting() => {
                owner.has_ready_etcd_pod && !member.learner && member.alarms.is_empty()
            }
            Some(owner) => owner.has_listed_voter() && counts(owner),
            // No Machine is known for this Node: it was deleted, or core Cluster API has yet to
            // find the Node, and may never do so. Nothing proves that the member is healthy.
            None => false,
        };
        unhealthy += usize::from(!is_healthy);
    }
    let quorum = voters / 2 + 1;
    learners == 0 && voters.saturating_sub(unhealthy) >= quorum
}
