//! Persistent state of a machine, stored as an annotation of its `DCSMachine`. The status is
//! rebuilt from it.

use dcs_proto::v1;
use jiff::{SignedDuration, Timestamp};
use manager::ObjectKey;
use serde::{Deserialize, Serialize};

use super::{encryption::KeysInUse, format};
use crate::api::{DCSMachine, MachineReason, machine::NetworkConfig};

/// Annotation with the record.
pub const ANNOTATION: &str = "infrastructure.cluster.x-k8s.io/dcs-record";

/// Persistent state of a machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachineRecord {
    /// `namespace/name` of the `DCSMachine` to which the record and the VM belong. In any other,
    /// the record is a copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub object: Option<String>,
    /// UID of the `DCSMachine` when the mark of its VM named this management cluster. A move or a
    /// restore gives the object another UID. If the mark changes while the UID remains, a second
    /// management cluster runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_as: Option<String>,
    /// UID of that second management cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rival: Option<String>,
    /// Copy of the claimed pool entry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network: Option<NetworkConfig>,
    /// URNs of the site's objects to which the names in the spec were resolved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub placement: Option<Placement>,
    /// The current attempt to create the VM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attempt: Option<Attempt>,
    /// Whether an upload of the boot medium has started whose outcome is not recorded.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub uploading: bool,
    /// Boot medium of the VM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub media: Option<Media>,
    /// URNs of the volumes that were created with the VM. Only these are deleted with it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<String>,
    /// UID of the `DCSMachine` for which the site was asked to mark the VM, until the mark is seen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub marked_for: Option<String>,
    /// Whether the VM has been moved into its folder.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub moved: bool,
    /// Running task at the site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task: Option<Task>,
    /// Time of the first start of the VM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Timestamp>,
    /// Time since which a provisioned VM is missing at the site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing_since: Option<Timestamp>,
    /// Request to the pool to attach or detach the disks of the claimed entry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disks: Option<DiskRequest>,
    /// Progress of the shutdown that precedes the deletion or the start of the VM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop: Option<Shutdown>,
    /// URN of the last volume that the site was asked to detach from the stopped VM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detaching: Option<String>,
    /// Last restart of the VM that a `DCSRemediation` requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restart: Option<Restart>,
}

/// Restart of a VM whose Machine is unhealthy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restart {
    /// Time of the request, which identifies it.
    pub requested_at: Timestamp,
    /// Number of restarts in a row, including this one; 0 if it is unknown.
    #[serde(default)]
    pub number: u32,
    /// Time at which the VM was running again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completed_at: Option<Timestamp>,
}

/// Progress of a shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shutdown {
    /// Start of the shutdown, from which the timeout counts.
    pub since: Timestamp,
    /// Whether the site refused a safe stop because the guest tools are not running.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub without_tools: bool,
}

/// Request to the pool of a machine to attach or detach the persistent disks of its entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DiskRequest {
    /// Attach the disks to the VM, which has not been started yet.
    Attach,
    /// Detach the disks from the stopped VM, which is about to be deleted.
    Detach,
}

/// URNs to which the names in the spec were resolved. Only the URNs are used afterwards, so objects
/// can be renamed at the site.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// URN of the VM template.
    pub template: String,
    /// Size of its system disk, in GB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub template_gb: Option<i64>,
    /// URN of the compute cluster.
    pub compute_cluster: String,
    /// URN of the VM folder; empty for the root folder of the site.
    pub folder: String,
    /// URNs of the port groups, starting with that of the primary NIC. If empty, the NICs of the VM
    /// template are kept.
    pub port_groups: Vec<String>,
    /// URNs of the datastores of the disks, starting with that of the system disk.
    pub disk_datastores: Vec<String>,
    /// URN of the boot medium's datastore.
    pub media_datastore: String,
    /// Failure domain of the owner Machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure_domain: Option<String>,
}

/// An attempt to create the VM. It is recorded before the call that creates the VM.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    /// Number of the attempt, starting at 1.
    pub number: u32,
    /// UUID of the attempt, which also identifies the VM at the site.
    pub id: String,
    /// Start of the attempt.
    pub at: Timestamp,
    /// Earliest time to create the VM, set after a failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_before: Option<Timestamp>,
    /// Failure of the previous attempt, or of this one while its VM is being deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_failure: Option<String>,
    /// Condition reason for that failure; `CreateFailed` if empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_reason: Option<String>,
}

impl Attempt {
    /// Creates the first attempt of a machine.
    pub fn first(id: String, now: Timestamp) -> Self {
        Self {
            number: 1,
            id,
            at: now,
            not_before: None,
            last_failure: None,
            last_reason: None,
        }
    }

    /// Returns the next attempt after this one failed at `now`. The delay before it doubles with
    /// each failure, from 30 seconds to 8 minutes. It keeps the ID; the caller replaces the ID if a
    /// VM was created with it.
    pub fn retry(&self, reason: Option<MachineReason>, failure: String, now: Timestamp) -> Self {
        let pause =
            SignedDuration::from_secs((30_i64 << self.number.min(5).saturating_sub(1)).min(600));
        Self {
            number: self.number.saturating_add(1),
            id: self.id.clone(),
            at: now,
            not_before: now.checked_add(pause).ok(),
            last_failure: Some(failure),
            last_reason: reason.map(String::from),
        }
    }
}

/// ISO image with the boot data of a machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Media {
    /// Path of the file at the site.
    pub path: String,
    /// URN of the datastore.
    pub datastore: String,
    /// Digest of the boot data in the file.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub data: String,
    /// Slots of the persistent disks that the boot data sets up in the guest.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub slots: Vec<i64>,
    /// Whether the medium has been detached from the VM.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub detached: bool,
    /// Whether the file has been deleted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deleted: bool,
    /// Whether the file could not be found for its deletion, and may still exist.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub remains: bool,
    /// Encryption keys in the boot data of a control plane machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<KeysInUse>,
    /// Time until which an upload whose response was lost may create the file again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<Timestamp>,
    /// Whether the VM's drive accepts the medium only while the VM is running.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub on_power: bool,
    /// Number of requests to attach the medium to the stopped VM that the site has answered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub early_attachments: Option<u32>,
    /// Time at which the site last accepted a request to attach the medium.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attached_at: Option<Timestamp>,
    /// Time at which the VM was restarted, because its guest had started before the medium was
    /// attached.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reset_at: Option<Timestamp>,
    /// Default image with which the boot data serves the virtual address of the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load_balancer_image: Option<String>,
    /// Whether the boot data has a pod of keepalived that starts again after a crash. That of
    /// version 0.3 and earlier does not, and `kubectl basalt doctor` names its machines.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keepalived_restarts: bool,
}

impl Media {
    /// Returns whether the stopped VM is not offered the medium again.
    pub fn needs_running_vm(&self) -> bool {
        self.on_power || self.early_attachments >= Some(dcs_proto::ATTACHMENTS_BEFORE_START)
    }
}

/// Operation of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Work {
    /// Clone the VM.
    Create,
    /// Move the VM into its folder.
    Move,
    /// Expand a disk.
    GrowDisk,
    /// Attach the boot medium.
    AttachMedia,
    /// Start the VM.
    PowerOn,
    /// Detach the boot medium.
    DetachMedia,
    /// Stop the VM.
    PowerOff,
    /// Restart the VM with its boot medium.
    Reset,
    /// Detach a volume that was not created for the VM.
    DetachVolume,
    /// Delete the VM.
    Delete,
}

impl Work {
    /// Returns the name of the step in messages.
    pub fn doing(self) -> &'static str {
        match self {
            Self::Create => "creating the VM",
            Self::Move => "moving the VM into its folder",
            Self::GrowDisk => "expanding a disk",
            Self::AttachMedia => "attaching the boot medium",
            Self::PowerOn => "starting the VM",
            Self::DetachMedia => "detaching the boot medium",
            Self::PowerOff => "stopping the VM",
            Self::Reset => "restarting the VM with its boot medium",
            Self::DetachVolume => {
                "detaching a volume; until then the stopped VM is kept, because its deletion \
                 would delete the volume"
            }
            Self::Delete => "deleting the VM",
        }
    }
}

/// A running task at the site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Task {
    /// ID of the task at the site.
    pub id: String,
    /// Operation of the task.
    pub work: Work,
    /// Start of the task.
    pub since: Timestamp,
    /// Last change of the progress; recorded for long tasks only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seen: Option<TaskProgress>,
}

/// Progress of a task at a point in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskProgress {
    /// Progress in percent, from 0 to 100.
    pub progress: u32,
    /// Time at which this progress was first observed.
    pub at: Timestamp,
}

impl MachineRecord {
    /// Parses the record of a machine. Fails if the annotation exists but cannot be parsed: acting
    /// without the record could create a second VM.
    pub fn from_machine(machine: &DCSMachine) -> Result<Self, String> {
        Ok(format::read(&machine.metadata, ANNOTATION)?.unwrap_or_default())
    }

    /// Returns whether the first start of the VM is recorded.
    pub fn was_started(&self) -> bool {
        self.started_at.is_some()
    }

    /// Returns the value of the annotation.
    pub fn to_annotation(&self) -> String {
        format::write(self)
    }

    /// Returns the IP address of the claimed pool entry.
    pub fn ip(&self) -> Option<&str> {
        self.network.as_ref()?.ip.as_deref()
    }

    /// Counts a request to attach the boot medium, unless the VM has been started.
    pub fn count_attachment(&mut self) {
        if !self.was_started()
            && let Some(media) = &mut self.media
        {
            media.early_attachments = Some(
                media
                    .early_attachments
                    .unwrap_or_default()
                    .saturating_add(1),
            );
        }
    }

    /// Returns whether the record, or the VM that it names, belongs to another `DCSMachine`.
    pub fn is_copy(&self, machine: &DCSMachine) -> bool {
        self.object
            .as_ref()
            .is_some_and(|object| *object != ObjectKey::of(machine).to_string())
    }

    /// Returns whether this very object has held the VM.
    pub fn is_held_by(&self, machine: &DCSMachine) -> bool {
        self.held_as.is_some() && self.held_as == machine.metadata.uid
    }

    /// Returns the other management cluster that this very object has found in the mark of its VM.
    pub fn rival_of(&self, machine: &DCSMachine) -> Option<&String> {
        let rival = self.rival.as_ref()?;
        self.is_held_by(machine).then_some(rival)
    }

    /// Records that a machine holds its VM, alone or beside another management cluster.
    pub fn hold(&mut self, machine: &DCSMachine, rival: Option<&str>) {
        self.held_as.clone_from(&machine.metadata.uid);
        self.rival = rival.map(str::to_owned);
        self.marked_for = None;
    }
}

/// Returns whether a machine is a copy of another. It has no VM, holds no address, and is in no
/// rule.
pub fn is_copy(machine: &DCSMachine) -> bool {
    MachineRecord::from_machine(machine).is_ok_and(|record| record.is_copy(machine))
}

/// Returns whether the site shows that a VM belongs to a machine. If its mark was overwritten, the
/// VM still has the machine's UID as its group, and users cannot choose a UID.
pub fn owns(machine: &DCSMachine, vm: &v1::Machine) -> bool {
    match &vm.owner {
        Some(mark) => mark.resource == ObjectKey::of(machine).to_string(),
        None => machine.metadata.uid.as_ref() == Some(&vm.group),
    }
}

/// Returns the name of the VM at the site.
pub fn vm_name(machine: &DCSMachine, record: &MachineRecord) -> String {
    let network = record.network.as_ref();
    network
        .and_then(|network| network.machine_name.clone())
        .unwrap_or_else(|| machine.metadata.name.clone().unwrap_or_default())
}
