//! Selects the machine conditions that are also reported as warning Events: problems that users
//! must solve or should know of.

use cluster_api::conditions::{ConditionUpdate, Status};

use crate::api::MachineReason;

manager::event_reasons! {
    /// The VM is created in a datastore that has little free space left.
    DATASTORE_ALMOST_FULL = "DatastoreAlmostFull";
    /// The VM is created, but two of its settings contradict each other, which may keep its node
    /// from working.
    SETTINGS_DOUBTFUL = "SettingsDoubtful";
    /// The Node of a deleted machine still had the hostname of this new machine, and was deleted.
    STALE_NODE_DELETED = "StaleNodeDeleted";
    /// A volume that others had attached to the VM was detached and kept before the VM was deleted.
    VOLUME_DETACHED = "VolumeDetached";
    /// The VM was kept because of the annotation `cpaas.io/retain-vm`, and its address remains in
    /// use.
    VM_RETAINED = "VMRetained";
}

/// A warning Event.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct WarningEvent<'a> {
    pub(super) action: &'static str,
    pub(super) reason: &'a str,
    pub(super) note: &'a str,
}

/// Note of Events about missing space. The condition message contains the current free space, which
/// would create a new Event at each change.
const NO_SPACE: &str = "the site does not have enough free space for the VM; see the condition \
                        VMProvisioned for details";

/// Returns the Events for these conditions. Only the first line of a message is used: further lines
/// are console output, which changes constantly.
pub(super) fn from_conditions(
    conditions: &[ConditionUpdate],
) -> impl Iterator<Item = WarningEvent<'_>> {
    conditions
        .iter()
        .filter(|condition| condition.status == Status::False)
        .filter_map(|condition| {
            let reason = MachineReason::of(condition)?;
            let action = reason.description().event?;
            let first_line = condition.message.lines().next().unwrap_or_default();
            let note = if reason == MachineReason::InsufficientCapacity {
                NO_SPACE
            } else {
                first_line
            };
            Some(WarningEvent {
                action,
                reason: &condition.reason,
                note,
            })
        })
}
