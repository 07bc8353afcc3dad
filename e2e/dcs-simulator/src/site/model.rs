//! The objects of a site. They are saved in `state.json`.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::IpAddr,
    path::PathBuf,
};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{
    Result, VmId, cdrom, codes, drs,
    policy::{Policy, Release},
    tasks::TaskStatus,
};

/// Implements `Display` with the names in VRM's API, which are also those of the saved state.
macro_rules! display_serialized {
    ($($name:ident),*) => {
        $(impl fmt::Display for $name {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.serialize(formatter)
            }
        })*
    };
}

display_serialized!(VmStatus, Tools, Bus, VolumeStatus, TaskStatus);

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ComputeCluster {
    pub id: u64,
    pub name: String,
    /// Whether DRS is enabled.
    pub drs: bool,
    pub rules: Vec<drs::Rule>,
    /// Index of the next rule.
    pub next_rule: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Host {
    pub id: u64,
    pub name: String,
    pub ip: String,
    pub cluster: u64,
    pub cores: u32,
    pub memory_mb: u64,
    /// `normal` if it is healthy.
    pub status: String,
    /// Whether it is in maintenance mode.
    pub maintaining: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Folder {
    pub id: u64,
    pub name: String,
    /// `None` for folders of the site itself.
    pub parent: Option<u64>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Datastore {
    pub id: u64,
    pub name: String,
    /// Its datastore cluster.
    pub cluster: Option<u64>,
    pub capacity_gb: u64,
    /// Space that is used by objects that are not simulated.
    pub base_used_gb: u64,
    pub storage_type: String,
    /// Whether it supports thin volumes.
    pub thin: bool,
    /// Whether it accepts files.
    pub uploads: bool,
    /// `NORMAL` if it is healthy.
    pub status: String,
    /// Hosts that are connected to it.
    pub hosts: BTreeSet<u64>,
}

impl Datastore {
    /// Whether disks are files. Otherwise it is block storage, on which all disks are independent.
    pub fn is_virtualised(&self) -> bool {
        is_virtualised(&self.storage_type)
    }

    pub fn is_thin_only(&self) -> bool {
        self.storage_type.eq_ignore_ascii_case("eVol")
    }

    /// Returns `storageType` in VRM's API, where only the version distinguishes eVol from older
    /// storage.
    pub fn reported_type(&self) -> &str {
        if self.is_thin_only() {
            "advanceSan"
        } else {
            &self.storage_type
        }
    }
}

/// Whether disks on a type of storage are files.
pub fn is_virtualised(storage_type: &str) -> bool {
    matches!(
        storage_type.to_ascii_uppercase().as_str(),
        "LOCALPOME" | "LUNPOME" | "NAS"
    )
}

/// A network share that all hosts can read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Share {
    /// `//host/share` for CIFS, `host:/directory` for NFS.
    pub address: String,
    /// Directory on this machine. Imported VM templates keep using their disk in it.
    pub directory: PathBuf,
    /// User name for CIFS. Default: none.
    #[serde(default)]
    pub user: String,
    /// Password for CIFS.
    #[serde(default)]
    pub password: String,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DatastoreCluster {
    pub id: u64,
    pub name: String,
}

/// A distributed switch.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Switch {
    pub id: u64,
    pub name: String,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PortGroup {
    pub id: u64,
    pub switch: u64,
    pub name: String,
    /// VLAN ID, or 0 for untagged traffic.
    pub vlan: u16,
    /// Whether it reports that IP addresses are bound to MAC addresses.
    #[serde(default, rename = "ipMacBind")]
    pub ip_mac_bind: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum VmStatus {
    Running,
    Stopped,
    /// The host does not respond.
    Unknown,
    Hibernated,
    #[default]
    Creating,
    ShuttingDown,
    Migrating,
    FaultResuming,
    Starting,
    Stopping,
    Hibernating,
    Pause,
    /// The VM is in the recycle bin.
    Recycling,
}

/// State of the guest tools (`pvDriverStatus`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Tools {
    #[default]
    NotRunning,
    Starting,
    Running,
}

/// A VM or VM template.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Vm {
    pub id: u64,
    /// Unique at the site.
    pub uuid: String,
    /// Not unique.
    pub name: String,
    pub description: String,
    pub group: Option<String>,
    /// UUID that the client has chosen.
    pub external_uuid: Option<String>,
    pub custom_properties: BTreeMap<String, String>,
    pub is_template: bool,
    /// Name of the VM template, which selects the guest image.
    pub image: String,
    #[serde(default)]
    pub hardware: Hardware,
    /// `None` if it is in no folder.
    pub folder: Option<u64>,
    pub cluster: u64,
    /// Host of the last power-on.
    pub host: Option<u64>,
    /// Whether it can run on this host only.
    pub bound_to_host: bool,
    /// `reoverByHost` of the clone call. It has no effect on the guest.
    #[serde(default)]
    pub starts_with_host: bool,
    /// Whether the clone or import has switched `isAutoUpgrade` off. It has no effect on the guest.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_tools: bool,
    pub status: VmStatus,
    pub tools: Tools,
    /// Host name that the guest tools report.
    pub guest_hostname: Option<String>,
    pub cpus: u32,
    pub memory_mb: u64,
    pub nics: Vec<Nic>,
    /// Medium in the CD-ROM drive.
    pub medium: Option<cdrom::Medium>,
    /// `osOptions` of the clone call.
    pub os_options: Value,
    /// `vmCustomization` of the clone call. It has no effect on the guest.
    pub customization: Value,
    /// Milliseconds since the epoch.
    pub created: u64,
    /// Its running or waiting task.
    pub task: Option<u64>,
    /// Number of power-ons.
    pub boots: u64,
    /// Reason why the last boot of the guest failed.
    pub boot_failure: Option<String>,
}

/// Properties of a VM template that its clones inherit.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Hardware {
    /// File with the initial content of the system disk.
    pub disk_image: Option<PathBuf>,
    pub firmware: Firmware,
    /// Whether there is a CD-ROM drive.
    pub cdrom: bool,
    /// ID of the operating system, if an import has set it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub os_version: Option<u64>,
}

impl Default for Hardware {
    fn default() -> Self {
        Self {
            disk_image: None,
            firmware: Firmware::Bios,
            cdrom: true,
            os_version: None,
        }
    }
}

/// Firmware of a VM (`bootFirmware`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Firmware {
    /// Legacy BIOS.
    #[default]
    Bios,
    /// UEFI without Secure Boot.
    Uefi,
}

impl Vm {
    /// Whether it uses no resources of a host.
    pub fn is_off(&self) -> bool {
        matches!(
            self.status,
            VmStatus::Stopped | VmStatus::Creating | VmStatus::Hibernated | VmStatus::Recycling
        )
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Nic {
    pub id: u64,
    /// Name, such as `Network Adapter 0`.
    pub name: String,
    pub sequence: u32,
    pub port_group: u64,
    pub mac: String,
    /// Addresses that the guest tools report.
    pub addresses: Vec<IpAddr>,
}

/// Bus of a disk (`pciType`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Bus {
    /// virtio-blk, since release 8.
    Virtio,
    /// IDE.
    Ide,
    /// SCSI.
    Scsi,
}

impl Bus {
    pub(crate) fn default_of(release: Release) -> Self {
        if release == Release::R6 {
            Self::Ide
        } else {
            Self::Virtio
        }
    }

    pub(crate) fn exists_in(self, release: Release) -> bool {
        self != Self::Virtio || release != Release::R6
    }

    /// Parses `pciType`. Returns the default of the release if it is missing.
    pub(crate) fn parse(text: Option<&str>, release: Release) -> Result<Self> {
        let Some(text) = text else {
            return Ok(Self::default_of(release));
        };
        match text.to_ascii_uppercase().as_str() {
            "VIRTIO" if Self::Virtio.exists_in(release) => Ok(Self::Virtio),
            "IDE" => Ok(Self::Ide),
            "SCSI" => Ok(Self::Scsi),
            _ => Err(codes::BUS_TYPE.because(format!("pciType {text:?}"))),
        }
    }

    /// Whether a disk can have this sequence number. Since release 8, the CD-ROM drive has number 3
    /// on the IDE bus.
    pub(crate) fn has_slot(self, sequence: u32, policy: &Policy) -> bool {
        let is_drive = self == Self::Ide && sequence == 3 && policy.release == Release::Fc881;
        (1..=self.max_sequence(policy)).contains(&sequence) && !is_drive
    }

    pub(crate) fn max_sequence(self, policy: &Policy) -> u32 {
        match (self, policy.release) {
            (Self::Scsi, _) if policy.reference810 => 128,
            (Self::Virtio, Release::Fc881) => 25,
            (Self::Ide, Release::Fc881) => 3,
            _ => 60,
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum VolumeStatus {
    #[default]
    Creating,
    Deleting,
    /// The volume can be used.
    Use,
    Resizing,
}

/// The attachment of a volume to a VM.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Attachment {
    pub vm: u64,
    /// Sequence number on its bus. The system disk has 1.
    pub sequence: u32,
    pub bus: Bus,
    /// False while the attach task runs.
    pub done: bool,
    /// Whether it was attached after the VM was created.
    #[serde(default)]
    pub added: bool,
}

impl Attachment {
    pub fn is_system_disk(self) -> bool {
        self.sequence == 1 && !self.added
    }

    /// Returns the name of a disk that is created with its VM.
    pub fn disk_name(self, vm_name: &str) -> String {
        if self.is_system_disk() {
            format!("{}-vda", VmId(self.vm))
        } else {
            format!("{vm_name}-{:04}", self.sequence)
        }
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Volume {
    pub id: u64,
    pub uuid: String,
    /// Not unique.
    pub name: String,
    pub size_gb: u64,
    pub datastore: u64,
    pub thin: bool,
    /// Whether its space is zeroed at the first write.
    #[serde(default)]
    pub lazy_zeroed: bool,
    /// Whether snapshots exclude it.
    pub independent: bool,
    /// Whether writes survive a power-off.
    pub persistent: bool,
    pub status: VolumeStatus,
    pub attachment: Option<Attachment>,
    pub custom_properties: BTreeMap<String, String>,
    /// Its running task, unless that belongs to a VM.
    pub task: Option<u64>,
}

impl Volume {
    pub fn bytes(&self) -> u64 {
        self.size_gb << 30
    }
}
