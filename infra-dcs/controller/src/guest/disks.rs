//! Generates `/etc/disk-setup.sh`, which formats and mounts the disks of a machine before kubeadm
//! runs.
//!
//! The script never formats a disk with data. It keeps existing file systems, except on disks that
//! must be wiped at the first boot of a new VM. If a disk should have data but has no file system,
//! the boot fails.
//!
//! Devices are identified by their serial number, which is the UUID of their volume, and persistent
//! ones also by their label. Without either, size and content must leave no doubt about which
//! devices are persistent.

use dcs_proto::v1;

use super::shell::{fill, quoted};
use crate::api::{
    machine::DiskSpec,
    pool::PersistentDisk,
    sequence::{VIRTIO_SLOTS, bus_of, may_be_on, sequence},
};

const SCRIPT: &str = include_str!("disk-setup.sh");
/// File system of disks that have a mount point but no format.
const DEFAULT_FORMAT: &str = "ext4";
/// Start of the label of a persistent file system, which the slot follows. XFS allows 12
/// characters.
const LABEL: &str = "persist-";
/// File systems whose mkfs takes a label with `-L`.
const LABELLED: [&str; 5] = ["btrfs", "ext2", "ext3", "ext4", "xfs"];
/// Number of characters of a serial number that VIRTIO and IDE disks show.
const SERIAL_LENGTH: usize = 20;
/// Sequence number of the system disk.
const SYSTEM: u32 = 1;
/// Volumes of pods that the node plugin announces unless the node has a lower number.
const USUAL_VOLUME_SLOTS: u32 = 16;

/// Purpose of a disk, which determines what the guest may do with it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// A disk of the `DCSMachine`.
    Own {
        /// Whether it is wiped at the first boot of a new VM.
        wipe: bool,
    },
    /// A disk of the pool entry.
    Persistent {
        /// Slot in the entry.
        slot: i64,
        /// Whether it has been used before. If so, a missing file system means that data was lost.
        used: bool,
    },
    /// A disk that the VM has although it is not declared.
    #[default]
    Foreign,
}

/// A disk that the guest sets up, or must tell from those.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Disk {
    /// Number by which the script knows the disk. For a declared one, it is its sequence number.
    pub sequence: u32,
    /// Declared bus; empty if the adapter selects it.
    pub bus: String,
    /// Size in GiB.
    pub size_gib: u64,
    /// Mount point. Without one, the disk is not mounted; if it has no format either, it is not
    /// formatted.
    pub path: Option<String>,
    /// File system.
    pub format: Option<String>,
    /// Arguments for mkfs.
    pub options: Vec<String>,
    /// Mount options.
    pub mount_options: Vec<String>,
    /// Purpose of the disk.
    pub role: Role,
    /// Serial number; empty if unknown.
    pub serial: String,
}

impl Disk {
    /// Returns the slot of a persistent disk.
    pub fn slot(&self) -> Option<i64> {
        if let Role::Persistent { slot, .. } = self.role {
            Some(slot)
        } else {
            None
        }
    }
}

/// Returns the data disks that a `DCSMachine` declares, with sequence numbers starting at 2.
pub fn of_template(disks: &[DiskSpec]) -> Vec<Disk> {
    let data = disks.iter().filter(|disk| disk.system_volume != Some(true));
    data.zip(SYSTEM + 1..)
        .map(|(disk, sequence)| Disk {
            sequence,
            bus: String::new(),
            size_gib: u64::try_from(disk.quantity).unwrap_or_default(),
            path: disk.path.clone(),
            format: disk.format.clone(),
            options: disk.options.clone(),
            mount_options: disk.mount_options.clone(),
            role: Role::Own {
                wipe: disk.wipe_filesystem == Some(true),
            },
            serial: String::new(),
        })
        .collect()
}

/// Returns the persistent disks of a pool entry. Disks without a valid sequence number are omitted:
/// the pool reports them, and the machine is not started.
pub fn of_entry(
    disks: &[PersistentDisk],
    data_disks: u32,
    holds_data: impl Fn(i64) -> bool,
) -> Vec<Disk> {
    let disk = |disk: &PersistentDisk| {
        Some(Disk {
            sequence: sequence(data_disks, disk).ok()?,
            bus: bus_of(disk).to_owned(),
            size_gib: disk.size_gib(),
            path: disk.path.clone(),
            format: disk.format.clone(),
            options: disk.options.clone(),
            mount_options: disk.mount_options.clone(),
            role: Role::Persistent {
                slot: disk.slot,
                used: holds_data(disk.slot),
            },
            serial: String::new(),
        })
    };
    disks.iter().filter_map(disk).collect()
}

/// Completes declared disks with the serial numbers and sizes that the site reports, and adds the
/// VM's other data disks.
pub fn as_attached(mut disks: Vec<Disk>, attached: &[v1::Disk]) -> Vec<Disk> {
    // The system disk is listed before the disks in the first slot of other buses.
    let system = attached.iter().position(|actual| actual.sequence == SYSTEM);
    let mut others: Vec<_> = attached.iter().collect();
    if let Some(system) = system {
        others.remove(system);
    }
    for disk in &mut disks {
        let in_slot = others
            .iter()
            .enumerate()
            .filter(|(_, actual)| actual.sequence == disk.sequence);
        let is_persistent = disk.slot().is_some();
        if let Some((index, _)) =
            in_slot.min_by_key(|(_, actual)| is_persistent && !may_be_on(&disk.bus, &actual.bus))
        {
            let actual = others.remove(index);
            disk.size_gib = actual.size_gib.max(disk.size_gib);
            disk.serial = actual.serial.clone();
        }
    }
    for actual in others {
        let is_free = |number: &u32| disks.iter().all(|disk| disk.sequence != *number);
        let sequence = (actual.sequence.max(SYSTEM + 1)..u32::MAX)
            .find(is_free)
            .unwrap_or(u32::MAX);
        disks.push(Disk {
            sequence,
            size_gib: actual.size_gib,
            serial: actual.serial.clone(),
            ..Disk::default()
        });
    }
    disks
}

/// Returns the number of slots behind these disks, if the node plugin would announce more. Volumes
/// of pods get only those slots.
pub(super) fn volume_slots(disks: &[Disk]) -> Option<u32> {
    let on_bus = disks.iter().filter(|disk| may_be_on(&disk.bus, "VIRTIO"));
    let last = on_bus.map(|disk| disk.sequence).max()?;
    Some(VIRTIO_SLOTS.saturating_sub(last)).filter(|free| *free < USUAL_VOLUME_SLOTS)
}

/// Returns the script, or `None` if no disks are declared.
pub(super) fn script(instance: &str, disks: &[Disk]) -> Option<String> {
    if disks.iter().all(|disk| disk.role == Role::Foreign) {
        return None;
    }
    // A disk is mounted before those whose mount points are on it.
    let mut sorted: Vec<_> = disks.iter().collect();
    sorted.sort_by_key(|disk| disk.path.as_deref().map(std::path::Path::new));
    let lines: Vec<String> = sorted.into_iter().map(|disk| line(disk, disks)).collect();
    Some(fill(
        SCRIPT,
        &[
            ("@INSTANCE@", &quoted(instance)),
            ("@LABEL@", LABEL),
            ("@DISKS@", &lines.join("\n")),
        ],
    ))
}

/// Returns the line of a disk in the function `each_disk`, which describes the arguments.
fn line(disk: &Disk, all: &[Disk]) -> String {
    let format = disk
        .format
        .as_deref()
        .or(disk.path.as_ref().map(|_| DEFAULT_FORMAT))
        .unwrap_or_default();
    let role = match disk.role {
        Role::Own { wipe: false } => "own",
        Role::Own { wipe: true } => "wipe",
        Role::Persistent { used: false, .. } if !format.is_empty() => "new",
        Role::Persistent { used: true, .. } if !format.is_empty() => "used",
        Role::Persistent { .. } | Role::Foreign => "foreign",
    };
    let has_own_label = disk
        .options
        .iter()
        .any(|option| option.starts_with("-L") || option.starts_with("--label"));
    let label = match disk.slot() {
        Some(slot) if LABELLED.contains(&format) && !has_own_label => format!("{LABEL}{slot}"),
        _ => String::new(),
    };
    let serial = Some(visible_serial(disk))
        .filter(|serial| {
            all.iter()
                .filter(|other| visible_serial(other).contains(serial))
                .count()
                == 1
        })
        .unwrap_or_default();
    let mount_options = if disk.mount_options.is_empty() {
        "defaults".to_owned()
    } else {
        disk.mount_options.join(",")
    };
    let mut words = vec![
        &serial,
        role,
        &label,
        disk.path.as_deref().unwrap_or_default(),
        format,
        &mount_options,
    ];
    if !label.is_empty() {
        words.extend(["-L", &label]);
    }
    words.extend(disk.options.iter().map(String::as_str));
    let words: Vec<_> = words.into_iter().map(quoted).collect();
    format!(
        "  \"$1\" {} {} {}",
        disk.sequence,
        disk.size_gib,
        words.join(" ")
    )
}

/// Returns the part of a serial number that every bus shows, in the form in which the script
/// compares it. A shorter serial number could be part of any other, and is not used.
fn visible_serial(disk: &Disk) -> String {
    let visible = disk.serial.get(..SERIAL_LENGTH).unwrap_or_default();
    visible
        .chars()
        .filter(char::is_ascii_alphanumeric)
        .map(|character| character.to_ascii_lowercase())
        .collect()
}
