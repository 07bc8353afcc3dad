//! Decides whether to believe a site that does not find the VM of a machine.
//!
//! A manager that is starting or has lost its database denies VMs that run. Acting on that would
//! leave them behind, give their addresses to other machines, or create them a second time.

use cluster_api::{
    conditions::{self, Status, types::REMOTE_CONNECTION_PROBE},
    labels::QUORUM_LOST,
    v1beta2::Machine,
};
use dcs_proto::v1::TaskState;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::ResourceExt;

use super::{
    Decision, Fact, Facts, Reading,
    conditions::false_condition,
    plan::{MISSING, wait},
};
use crate::{
    api::{MachineReason, condition_types},
    records::{
        machine::Work,
        requests::{self, CONFIRM_LOST},
    },
};

/// Time for which the VM of a provisioned machine must be missing before that is reported.
const GRACE: SignedDuration = SignedDuration::from_secs(30);

/// Time within which core Cluster API reads the Nodes after a move or restore.
const FIRST_CONTACT: SignedDuration = SignedDuration::from_secs(90);

/// Returns the time at which the missing VM of a provisioned machine is reported.
pub(super) fn end_of_grace(missing_since: Timestamp) -> Timestamp {
    missing_since.checked_add(GRACE).unwrap_or(Timestamp::MAX)
}

/// Returns a decision that waits while the site does not find the VM, and that answer is doubtful.
pub(super) fn check(facts: &Facts<'_>) -> Option<Decision> {
    let vm = missing_vm(facts)?;
    let is_confirmed = requests::items(facts.machine, CONFIRM_LOST).contains(vm);
    if is_confirmed || has_deleted_it(facts) {
        return None;
    }
    let doubt = match &facts.finds_vms {
        Reading::Unread => return Some(Decision::Need(Fact::Inventory)),
        Reading::Failed(_) => "and cannot be asked for other VMs",
        Reading::Known(false) => "but still lists it, or finds no other VM or VM template either",
        Reading::Known(true) if is_node_ready(facts) => "although its Node is Ready",
        Reading::Known(true) if is_node_cut_off(facts) => {
            "and its Node was Ready until the removal of its etcd member"
        }
        Reading::Known(true) if awaits_node(facts) => "and its Node has not been read yet",
        Reading::Known(true) => return None,
    };
    let message = format!(
        "the site does not find VM {vm}, {doubt}; check the manager of the site. Only if the VM \
         is really lost, set annotation {CONFIRM_LOST} of the DCSMachine to {vm}"
    );
    Some(wait(
        false_condition(
            condition_types::PROVISIONED,
            MachineReason::VMLossUnconfirmed,
            message,
        ),
        Some(MISSING),
    ))
}

/// Returns the URN or, without one, the UUID of a VM on whose absence the next decision would rest.
fn missing_vm<'a>(facts: &Facts<'a>) -> Option<&'a str> {
    let Some(urn) = &facts.machine.spec.vm_urn else {
        // A creation needs no doubt: the site refuses a second VM with the same UUID.
        let is_deleting = facts.machine.metadata.deletion_timestamp.is_some();
        let is_missing = matches!(&facts.vms_of_attempt, Reading::Known(found) if found.is_empty());
        let attempt = facts.record.attempt.as_ref()?;
        return (is_deleting && is_missing).then_some(attempt.id.as_str());
    };
    let is_early = facts.is_provisioned()
        && facts
            .record
            .missing_since
            .is_none_or(|since| facts.now < end_of_grace(since));
    (matches!(facts.vm, Reading::Known(None)) && !is_early).then_some(urn)
}

/// Returns whether the task that deletes the VM has succeeded.
fn has_deleted_it(facts: &Facts<'_>) -> bool {
    facts
        .record
        .task
        .as_ref()
        .is_some_and(|task| task.work == Work::Delete)
        && matches!(&facts.task, Reading::Known(task) if task.state() == TaskState::Done)
}

/// Returns the Machine's condition `NodeReady`, unless it is outdated. A Machine keeps the last
/// state of its Node while the API server does not answer.
///
/// Only core's own probe shows that, and a confirmed repair of the quorum. The availability of the
/// control plane does not, because it follows from what this provider reports about the VMs.
fn node_condition<'a>(facts: &Facts<'a>) -> Option<&'a Condition> {
    let owner = facts.owner?;
    let is_outdated = conditions::is_false(facts.cluster?.conditions(), REMOTE_CONNECTION_PROBE)
        || owner.annotations().contains_key(QUORUM_LOST);
    conditions::get(owner.conditions(), "NodeReady").filter(|_| !is_outdated)
}

/// Returns whether the Node is Ready now.
pub(super) fn is_node_ready(facts: &Facts<'_>) -> bool {
    node_condition(facts).is_some_and(|ready| ready.status == Status::True.as_str())
}

/// Returns whether the deletion of a control plane Machine explains why its Node is silent.
///
/// The kubelet reports to the API server on its own VM, and that server fails without its etcd
/// member. The member is removed before the `DCSMachine` is deleted, so a Node that falls silent
/// later says nothing about the VM.
fn is_node_cut_off(facts: &Facts<'_>) -> bool {
    let Some(deleted) = &facts.machine.metadata.deletion_timestamp else {
        return false;
    };
    let has_lost_its_member = facts.owner.is_some_and(Machine::is_control_plane)
        && facts.cluster.is_some_and(|cluster| !cluster.is_deleting());
    // After a shutdown has begun, the provider may have deleted the VM without getting an answer.
    let is_untouched = facts.record.stop.is_none();
    let fell_silent_later = node_condition(facts).is_some_and(|ready| {
        ready.status == Status::Unknown.as_str() && ready.last_transition_time > *deleted
    });
    has_lost_its_member && is_untouched && fell_silent_later
}

/// Returns whether a move or restore has just dropped what was known of the Node.
fn awaits_node(facts: &Facts<'_>) -> bool {
    !facts.record.is_held_by(facts.machine) && is_node_unread(facts)
}

/// Returns whether the `DCSMachine` is new, and core has not reported the state of its Node yet.
///
/// Core names the Node earlier: it reports the state only once the control plane counts as
/// initialized again.
pub(super) fn is_node_unread(facts: &Facts<'_>) -> bool {
    let created = facts.machine.metadata.creation_timestamp.as_ref();
    let is_unread = |owner: &Machine| {
        let ready = conditions::get(owner.conditions(), "NodeReady");
        owner.node_name().is_none() || ready.is_none_or(|ready| ready.reason == "InspectionFailed")
    };
    facts.machine.was_provisioned()
        && facts.owner.is_some_and(is_unread)
        && created.is_some_and(|created| facts.now.duration_since(created.0) < FIRST_CONTACT)
}
