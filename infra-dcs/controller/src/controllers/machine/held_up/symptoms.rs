//! Decides whether a machine has a symptom that a fault of the site can cause. Machines that run,
//! and those that are created or deleted in the usual time, have none.

use cluster_api::conditions::{self, ConditionUpdate, Status, types::REMOTE_CONNECTION_PROBE};
use jiff::{SignedDuration, Timestamp};

use crate::{
    api::{MachineReason, condition_types, pool::PersistentDiskStatus},
    controllers::machine::MachineContext,
};

/// Reasons that a failed host, datastore or manager can cause.
const REASONS: &[MachineReason] = &[
    MachineReason::AssumedOff,
    MachineReason::BootFailed,
    MachineReason::CreateFailed,
    MachineReason::DatastoreNotUploadable,
    MachineReason::HostUploadUnreachable,
    MachineReason::NodeNotJoined,
    MachineReason::PlacementFailed,
    MachineReason::PlacementStalled,
    MachineReason::Restarting,
    MachineReason::SiteBusy,
    MachineReason::SiteUnreachable,
    MachineReason::TaskFailed,
    MachineReason::UnexpectedResponse,
    MachineReason::VMMidTransition,
    MachineReason::VMNotRunning,
    MachineReason::VMStateUnknown,
    MachineReason::VMStopped,
];
/// Time within which a VM is usually deleted, and a new Node becomes ready.
const USUAL: SignedDuration = SignedDuration::from_mins(5);
/// Time by which the manager may notice a failed host later than Kubernetes.
const MANAGER_LAG: SignedDuration = SignedDuration::from_mins(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Symptom {
    /// The Node has stopped so recently that the site may not report the cause yet.
    NodeJustLost,
    Stuck,
}

/// Returns the symptom of a machine that reports these conditions.
pub(super) fn find(
    context: &MachineContext,
    reported: &[ConditionUpdate],
    now: Timestamp,
) -> Option<Symptom> {
    let metadata = &context.machine.metadata;
    let waits: Vec<_> = reported
        .iter()
        .filter(|condition| condition.status == Status::False)
        .collect();
    let has_reason = waits
        .iter()
        .filter_map(|condition| MachineReason::of(condition))
        .any(|reason| REASONS.contains(&reason));
    // A disk keeps its phase while the pool repeats a refused step.
    let waits_for_disks = waits
        .iter()
        .any(|condition| condition.type_ == condition_types::DISKS);
    let has_failing_disk =
        waits_for_disks && persistent_disks(context).any(|disk| disk.last_error.is_some());
    // A failure alternates with the steps of the next attempt.
    let was_held_up = context
        .machine
        .status
        .as_ref()
        .is_some_and(|status| status.held_up_by.is_some());
    let is_retrying = was_held_up && !waits.is_empty();
    let deleted_for = metadata
        .deletion_timestamp
        .as_ref()
        .map(|time| now.duration_since(time.0));
    if has_reason || has_failing_disk || is_retrying || deleted_for.is_some_and(|time| time > USUAL)
    {
        return Some(Symptom::Stuck);
    }
    // The Node of a deleted machine is expected to stop.
    if deleted_for.is_some() {
        return None;
    }
    let lost_at = node_lost_at(context, now)?;
    Some(if now.duration_since(lost_at) < MANAGER_LAG {
        Symptom::NodeJustLost
    } else {
        Symptom::Stuck
    })
}

/// Returns the states of the persistent disks of the machine's pool entry.
pub(super) fn persistent_disks(
    context: &MachineContext,
) -> impl Iterator<Item = &PersistentDiskStatus> {
    let status = context.pool.as_ref().and_then(|pool| pool.status.as_ref());
    let disks = status
        .into_iter()
        .flat_map(|status| &status.persistent_disk_status);
    disks.filter(|disk| Some(disk.ip.as_str()) == context.record.ip())
}

/// Returns since when a Node that has joined does not work.
fn node_lost_at(context: &MachineContext, now: Timestamp) -> Option<Timestamp> {
    let owner = context
        .owner
        .as_deref()
        .filter(|owner| owner.node_name().is_some())?;
    let probe = conditions::get(
        context.cluster.as_ref()?.conditions(),
        REMOTE_CONNECTION_PROBE,
    );
    if let Some(failed) = probe.filter(|probe| probe.status == "False") {
        // Without the API server, nothing is known about workers.
        return owner
            .is_control_plane()
            .then_some(failed.last_transition_time.0);
    }
    let ready = conditions::get(owner.conditions(), "NodeReady")?;
    let since = ready.last_transition_time.0;
    let is_lost =
        ready.status == "Unknown" || ready.status == "False" && now.duration_since(since) > USUAL;
    is_lost.then_some(since)
}
