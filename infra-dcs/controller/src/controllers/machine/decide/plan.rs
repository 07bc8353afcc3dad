//! Steps of a machine, and functions that build plans from them.

use std::time::Duration;

use cluster_api::conditions::ConditionUpdate;
use dcs_proto::v1;
use jiff::Timestamp;

use super::{Decision, Fact, ReadError, Reading, conditions::blocked_by_error};
use crate::{
    api::{condition_types, machine::NetworkConfig, pool::PoolEntry},
    records::{
        machine::{Attempt, DiskRequest, MachineRecord},
        restart::RestartRequest,
    },
};

/// Poll interval for tasks that take seconds.
pub(super) const SOON: Duration = Duration::from_secs(2);
/// Poll interval for longer tasks.
pub(super) const POLL: Duration = Duration::from_secs(10);
/// Interval at which missing objects are checked again.
pub(super) const MISSING: Duration = Duration::from_secs(20);
/// Interval at which a running VM is checked while something is wrong with it.
pub(super) const WATCH: Duration = Duration::from_secs(60);

/// The next step of a machine.
#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// Do nothing.
    Wait,
    /// Add the finalizer, before anything is created at the site.
    AddFinalizer,
    /// Claim an entry in the pool's record.
    ClaimEntry(PoolEntry),
    /// Record the entry or address that is assigned to the machine.
    RecordEntry(Box<NetworkConfig>),
    /// Create the `IPAddressClaim`.
    CreateAddressClaim,
    /// Restore the owners, labels and finalizer of the `IPAddressClaim`.
    RepairAddressClaim,
    /// Delete the `IPAddressClaim`.
    DeleteAddressClaim,
    /// Remove the finalizer from the `IPAddressClaim`, so that it can be deleted.
    ReleaseAddressClaim,
    /// Keep the `IPAddressClaim` for a VM that keeps running.
    RetainAddressClaim,
    /// Restore the record of a machine whose VM exists without one.
    RestoreRecord(Box<MachineRecord>),
    /// Remove an entry from the record that belongs to another machine or does not exist. It has
    /// not been used yet.
    ForgetEntry,
    /// Resolve the names in the spec and record the URNs.
    ResolvePlacement,
    /// Record a new attempt, before the VM is created.
    BeginAttempt,
    /// Create the VM.
    CreateVm,
    /// Record the URN of a VM that an earlier call created.
    AdoptVm(String),
    /// Delete a second VM of the same attempt, given by its URN.
    DeleteDuplicate(String),
    /// Record the progress of the task that creates the VM, in percent.
    RecordProgress(u32),
    /// Record why the attempt has failed, before the deletion of its VM replaces the failed task.
    RecordFailure(String),
    /// Record that the VM runs although its drive is empty, so that it needs its boot medium now.
    RecordStartWithoutMedia,
    /// Move the VM into the folder with this URN.
    MoveToFolder(String),
    /// Expand a disk that the site created too small.
    GrowDisk(Growth),
    /// Request the pool to attach or detach the persistent disks.
    RequestDisks(DiskRequest),
    /// Complete the boot data for the NICs and disks of this VM, and upload it.
    UploadMedia(Box<v1::Machine>),
    /// Attach the boot medium.
    AttachMedia,
    /// Start the VM.
    PowerOn,
    /// Set the provider ID, because the VM is running. This ends the creation of a machine.
    SetProviderId,
    /// Restart the VM, whose guest has missed its boot medium.
    Reset,
    /// Write the owner mark of the VM.
    Mark(Mark),
    /// Record what the owner mark of the VM shows.
    RecordMark(Box<MachineRecord>),
    /// Record whether the VM is missing at the site.
    RecordMissing(bool),
    /// Detach the boot medium.
    DetachMedia,
    /// Delete the boot medium.
    DeleteMedia,
    /// Record the start of the shutdown.
    BeginShutdown,
    /// Request a safe stop, which the guest carries out.
    PowerOff,
    /// Power the VM off.
    ForcePowerOff,
    /// Record the start of a restart on request, before the VM is stopped.
    BeginRestart(RestartRequest),
    /// Record that the VM has stopped and can be started.
    EndShutdown,
    /// Record that the VM runs again.
    EndRestart,
    /// Detach a volume that was not created for the VM.
    DetachVolume(Box<v1::Disk>),
    /// Delete the VM and the volumes with these URNs.
    DeleteVm(Vec<String>),
    /// Record the next attempt after the VM of the last one was deleted.
    NextAttempt(Attempt),
    /// Release the pool entry.
    ReleaseEntry,
    /// Mark the pool entry as retained by the VM, which keeps running.
    RetainEntry,
    /// Take the Machine out of its `MachineSet` with this merge patch.
    LeaveMachineSet(serde_json::Value),
    /// Delete the Machine again, which has left its set.
    DeleteOwner,
    /// Remove the finalizer.
    RemoveFinalizer,
}

/// Purpose of an owner mark that is written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mark {
    /// The VM has no mark yet.
    TakeOver,
    /// The mark names only this management cluster: after a move, a restore or the choice of a
    /// person.
    Own,
    /// The mark also names the management cluster with this UID, which has taken the VM.
    Contest(String),
}

/// Expansion of a disk that is too small.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Growth {
    /// URN of the volume.
    pub volume: String,
    /// Desired size, in GiB.
    pub gib: u64,
}

/// A step, the conditions to report, and the time of the next reconcile.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The next step.
    pub step: Step,
    /// Conditions to report. `Ready` and `Paused` are computed with the status.
    pub conditions: Vec<ConditionUpdate>,
    /// Delay before the next reconcile; `None` if a watch triggers it.
    pub requeue_after: Option<Duration>,
}

pub(super) fn plan(step: Step) -> Decision {
    Decision::Plan(Plan {
        step,
        conditions: Vec::new(),
        requeue_after: Some(Duration::ZERO),
    })
}

pub(super) fn plan_with_condition(
    step: Step,
    condition: ConditionUpdate,
    requeue_after: Duration,
) -> Decision {
    Decision::Plan(Plan {
        step,
        conditions: vec![condition],
        requeue_after: Some(requeue_after),
    })
}

pub(super) fn wait(condition: ConditionUpdate, requeue_after: Option<Duration>) -> Decision {
    Decision::Plan(Plan {
        step: Step::Wait,
        conditions: vec![condition],
        requeue_after,
    })
}

pub(super) fn time_until(now: Timestamp, moment: Timestamp) -> Duration {
    Duration::try_from(moment.duration_since(now))
        .unwrap_or_default()
        .max(Duration::from_secs(1))
}

/// Returns the value of a reading, or the decision that reads it or reports why it is unavailable.
#[allow(
    clippy::result_large_err,
    reason = "a decision is not an error; created once per reconcile"
)]
pub(super) fn require<'a, T>(
    reading: &'a Reading<T>,
    fact: Fact,
    doing: &str,
) -> Result<&'a T, Decision> {
    match reading {
        Reading::Unread => Err(Decision::Need(fact)),
        Reading::Failed(error) => Err(wait_for_site(doing, error)),
        Reading::Known(value) => Ok(value),
    }
}

/// Reports that the site is unavailable, and waits.
pub(super) fn wait_for_site(doing: &str, error: &ReadError) -> Decision {
    match error {
        ReadError::Site(error) => {
            let blocked = blocked_by_error(condition_types::PROVISIONED, doing, error);
            wait(blocked.condition, Some(blocked.requeue_after))
        }
        ReadError::Unavailable(condition) => wait(condition.clone(), Some(MISSING)),
    }
}
