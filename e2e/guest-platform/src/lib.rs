//! Interface between the simulated site, which has disks, NICs and power states, and the platforms
//! that run the guests of its VMs.
//!
//! The site calls a [`GuestPlatform`], which reports [`GuestEvent`]s over a bounded channel. Disks
//! keep their content when a VM is powered off. A platform that does not use the disks' files saves
//! their content with the state of the site.

use std::{collections::BTreeSet, io, net::IpAddr, path::PathBuf};

use futures::future::BoxFuture;
use serde_json::Value;

use contents::Contents;

pub mod clock;
pub mod contents;
pub mod faults;
pub mod iso;
pub mod signals;
pub mod tls;

/// Hardware of a VM at power-on.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct GuestSpec {
    /// VM ID at the site, such as `i-0000000A`.
    pub id: String,
    /// Name of the VM. The guest's configuration sets its host name.
    pub name: String,
    /// Name of the VM template.
    pub image: String,
    /// Disk image of the VM template, if it has one.
    #[serde(default)]
    pub boot_disk: Option<BootDisk>,
    /// Virtual CPUs.
    pub cpus: u32,
    /// Memory in MiB.
    pub memory_mb: u64,
    /// All disks, in any order.
    pub disks: Vec<GuestDisk>,
    /// All NICs.
    pub nics: Vec<GuestNic>,
    /// ISO image in the CD-ROM drive.
    pub cdrom: Option<PathBuf>,
}

/// Initial content of a system disk.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct BootDisk {
    /// File in the format qcow2 or VHD. All clones of the VM template share it, so it must not be
    /// changed.
    pub path: PathBuf,
    /// Whether the firmware is UEFI instead of BIOS.
    pub uefi: bool,
}

/// Bus of a disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Bus {
    /// virtio-blk.
    #[default]
    Virtio,
    /// SCSI.
    Scsi,
    /// IDE.
    Ide,
}

/// One disk of a machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct GuestDisk {
    /// Sequence number at the site, which determines the order of the guest's disks. The system
    /// disk has 1.
    pub sequence: u32,
    /// Sparse file with the content.
    pub path: PathBuf,
    /// Size in bytes.
    pub size_bytes: u64,
    /// Volume ID at the site.
    pub volume_id: String,
    /// Bus to which the disk is attached.
    #[serde(default)]
    pub bus: Bus,
    /// Serial number: the UUID of the volume, as the API of the site reports it.
    #[serde(default)]
    pub serial: String,
    /// Whether the VM boots from this disk.
    pub system: bool,
}

/// One NIC of a machine.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct GuestNic {
    /// Index; 0 is the primary NIC.
    pub index: u32,
    /// MAC address, such as `28:6e:d4:00:00:01`.
    pub mac: String,
    /// Name of its port group.
    pub port_group: String,
}

/// Mode of a power-off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PowerOff {
    /// The guest shuts down. The call returns when the VM is off.
    Safe,
    /// The VM is powered off immediately.
    Force,
}

/// Reason why a VM has stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StopReason {
    /// The guest shut down.
    PoweredOffInside,
    /// The VM was powered off, or the guest crashed.
    Killed,
    /// The guest did not boot. Contains the error and the last console output.
    BootFailed(String),
}

/// Event of a VM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GuestEvent {
    /// A line of console output.
    Console {
        /// VM ID.
        id: String,
        /// Text without control characters.
        line: String,
    },
    /// The guest tools run, or the addresses or the host name have changed.
    ToolsRunning {
        /// VM ID.
        id: String,
        /// MAC addresses of NICs and their global IP addresses.
        addresses: Vec<(String, IpAddr)>,
        /// Host name.
        hostname: String,
    },
    /// The VM is off.
    Stopped {
        /// VM ID.
        id: String,
        /// Reason.
        reason: StopReason,
    },
}

/// Errors of platforms.
#[derive(Debug, thiserror::Error)]
pub enum GuestError {
    /// The VM is already on.
    #[error("machine {0} is already running")]
    AlreadyRunning(String),
    /// The VM is off.
    #[error("machine {0} is not running; power it on first")]
    NotRunning(String),
    /// The guest did not shut down before the timeout.
    #[error("machine {0} did not shut down within {1:?}")]
    ShutdownTimeout(String, std::time::Duration),
    /// The boot medium cannot be read.
    #[error("the CD-ROM of machine {id} is unreadable: {reason}")]
    Cdrom {
        /// VM ID.
        id: String,
        /// Description of the error.
        reason: String,
    },
    /// An operation of the host failed.
    #[error("{0}")]
    Host(String),
}

impl From<anyhow::Error> for GuestError {
    fn from(error: anyhow::Error) -> Self {
        Self::Host(format!("{error:#}"))
    }
}

/// Runs guests. All calls are idempotent. Calls for one VM take effect in their order.
pub trait GuestPlatform: Send + Sync {
    /// Powers a VM on. The boot is reported by events.
    fn power_on(&self, spec: GuestSpec) -> BoxFuture<'_, Result<(), GuestError>>;
    /// Powers a VM off, and returns when it is off.
    fn power_off<'a>(&'a self, id: &'a str, how: PowerOff)
    -> BoxFuture<'a, Result<(), GuestError>>;
    /// Inserts an ISO image into the drive of a running VM, or ejects it. By default, guests read
    /// it at power-on only.
    fn change_cdrom<'a>(
        &'a self,
        _id: &'a str,
        _medium: Option<PathBuf>,
    ) -> BoxFuture<'a, Result<(), GuestError>> {
        Box::pin(std::future::ready(Ok(())))
    }
    /// Plugs and unplugs data disks of a running VM, so that it has those of `spec`. By default,
    /// guests find their disks at power-on only.
    fn change_disks<'a>(&'a self, _spec: &'a GuestSpec) -> BoxFuture<'a, Result<(), GuestError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Shows a running VM the new size of a disk. By default, guests read it at power-on only.
    fn resize_disk<'a>(
        &'a self,
        _id: &'a str,
        _disk: &'a GuestDisk,
    ) -> BoxFuture<'a, Result<(), GuestError>> {
        Box::pin(std::future::ready(Ok(())))
    }
    /// Powers a VM off and deletes the content of its system disk. Does nothing if the VM does not
    /// exist.
    fn destroy<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<(), GuestError>>;
    /// Destroys all VMs that are not in `known`. An earlier process may have left them, and their
    /// IDs are used again.
    fn keep_only<'a>(
        &'a self,
        known: &'a BTreeSet<String>,
    ) -> BoxFuture<'a, Result<(), GuestError>>;
    /// Returns the last lines of console output, also of a VM that is off.
    fn console(&self, id: &str, lines: usize) -> Vec<String>;
    /// Powers all VMs off and releases all resources of the host.
    fn shutdown(&self) -> BoxFuture<'_, ()>;
    /// Saves the content of disks that is not in their files. The result is passed to
    /// [`GuestPlatform::restore`].
    fn save(&self, _contents: &mut Contents) -> io::Result<Value> {
        Ok(Value::Null)
    }
    /// Restores the content of disks. All VMs must be off.
    fn restore(&self, _contents: &Contents, _saved: &Value) -> io::Result<()> {
        Ok(())
    }
    /// Returns the interface for faults.
    fn fault_injection(&self) -> &dyn faults::FaultInjection {
        &faults::NoFaultInjection
    }
}
