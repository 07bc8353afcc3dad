//! The site as a model without I/O, except that it reads network shares. Times are parameters, in
//! milliseconds since the epoch. Everything that must happen outside, such as the power of guests,
//! is returned as an [`Effect`] for the engine.
//!
//! A volume has at most one attachment, and the disks of a VM are computed from it, so no disk can
//! be attached twice.
//!
//! All calls share one lock. Calls that are made for each machine therefore use indexes, and lists
//! render one page only.

use std::{collections::BTreeMap, path::PathBuf};

use serde::{Deserialize, Serialize};

pub(crate) mod cdrom;
pub(crate) mod clone;
pub(crate) mod codes;
pub(crate) mod deletion;
pub(crate) mod drs;
pub(crate) mod files;
pub(crate) mod import;
pub mod inventory;
pub(crate) mod ovf;
pub(crate) mod policy;
pub(crate) mod power;
pub mod sessions;
pub(crate) mod tasks;
pub(crate) mod vm_changes;
pub(crate) mod volumes;

mod customization;
mod folders;
mod invariants;
mod model;
mod placement;
mod shares;
mod table;
#[cfg(test)]
mod tests;
mod urn;

pub(crate) use codes::{Code, VrmError};
pub(crate) use model::*;
pub use model::{Bus, Firmware};
use table::Table;
pub(crate) use urn::{Entity, VmId};

pub(crate) type Result<T, E = VrmError> = std::result::Result<T, E>;

/// The state of a site. It is saved in `state.json`, without sessions and upload tickets.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Site {
    pub id: String,
    pub name: String,
    pub ip: String,
    pub policy: policy::Policy,
    pub latency: policy::Latency,
    /// Users by name.
    pub users: BTreeMap<String, sessions::User>,
    /// Sessions by token.
    #[serde(skip)]
    pub sessions: BTreeMap<String, sessions::Session>,
    pub clusters: BTreeMap<u64, ComputeCluster>,
    pub hosts: BTreeMap<u64, Host>,
    pub folders: BTreeMap<u64, Folder>,
    pub datastores: BTreeMap<u64, Datastore>,
    pub datastore_clusters: BTreeMap<u64, DatastoreCluster>,
    #[serde(default)]
    pub shares: Vec<Share>,
    pub switches: BTreeMap<u64, Switch>,
    pub port_groups: BTreeMap<u64, PortGroup>,
    /// VMs and VM templates.
    pub vms: BTreeMap<u64, Vm>,
    pub volumes: Table<Volume>,
    pub tasks: Table<tasks::Task>,
    pub files: BTreeMap<u64, files::File>,
    /// Upload tickets by path.
    #[serde(skip)]
    pub uploads: BTreeMap<String, files::Ticket>,
    /// Faults of future tasks.
    #[serde(default)]
    pub task_faults: Vec<tasks::TaskFault>,
    /// Time up to which tasks have ended.
    #[serde(skip)]
    pub now: u64,
    /// Effects that the engine has not processed yet.
    #[serde(skip)]
    pub effects: Vec<Effect>,
    /// Number of changes, for the audit log.
    pub changes: u64,
    next_ids: BTreeMap<u64, u64>,
    random: u64,
}

/// Something that the engine has to do, in the order of their creation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Changes the size of a volume's backing file.
    SizeDisk {
        volume: u64,
        bytes: u64,
        vm: Option<u64>,
    },
    /// Creates a volume's backing file, or erases its content.
    BlankDisk { volume: u64, bytes: u64 },
    /// Removes a volume's backing file.
    RemoveDisk { volume: u64 },
    /// Removes an uploaded file.
    RemoveFile { file: u64 },
    /// Reads the files of an import, and calls [`Site::package_verified`].
    VerifyPackage { task: u64, descriptor: PathBuf },
    /// Powers a guest on, and calls [`Site::powered_on`].
    PowerOn { task: u64, vm: u64 },
    /// Powers a guest off, and calls [`Site::powered_off`]. With `safe`, the guest shuts down.
    PowerOff { task: u64, vm: u64, safe: bool },
    /// Shows a guest the current content of its CD-ROM drive.
    ChangeCd { vm: u64 },
    /// Shows a running guest its current disks.
    ChangeDisks { vm: u64 },
    /// Deletes the guest of a deleted VM.
    Destroy { vm: u64 },
}

impl Site {
    /// Returns a new ID of the range that starts after `base`. Each kind of object has its own
    /// range.
    fn id_after(&mut self, base: u64) -> u64 {
        let next = self.next_ids.entry(base).or_insert(base);
        *next += 1;
        *next
    }

    /// Returns a random number that depends on the seed of the site only (`SplitMix64`).
    pub fn random(&mut self) -> u64 {
        self.random = self.random.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.random ^ (self.random >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed ^ (mixed >> 31)
    }

    fn new_uuid(&mut self) -> String {
        let bytes = (u128::from(self.random()) << 64 | u128::from(self.random())).to_be_bytes();
        uuid::Builder::from_random_bytes(bytes)
            .into_uuid()
            .to_string()
    }

    fn new_mac(&mut self) -> String {
        let [.., high, middle, low] = self.id_after(0x88_C600).to_be_bytes();
        format!("28:6e:d4:{high:02x}:{middle:02x}:{low:02x}")
    }

    fn changed(&mut self) {
        self.changes += 1;
    }

    pub fn urn(&self, entity: Entity) -> String {
        entity.urn(&self.id)
    }

    pub fn parse(&self, urn: &str) -> Option<Entity> {
        Entity::parse(&self.id, urn)
    }

    /// Adds a VM or VM template, and assigns its ID.
    fn add_vm(&mut self, vm: Vm) -> u64 {
        let id = self.id_after(0x4A0);
        self.vms.insert(id, Vm { id, ..vm });
        id
    }

    /// Changes a VM if it exists.
    pub fn update_vm(&mut self, id: u64, change: impl FnOnce(&mut Vm)) {
        if let Some(vm) = self.vms.get_mut(&id) {
            change(vm);
        }
    }

    /// Returns a NIC with its own ID and MAC address.
    fn new_nic(&mut self, nic: Nic) -> Nic {
        Nic {
            id: self.id_after(5_000),
            mac: self.new_mac(),
            addresses: vec![],
            ..nic
        }
    }

    /// Adds a volume. If it is new, it gets an ID. On block storage, all volumes are independent.
    fn add_volume(&mut self, mut volume: Volume) -> u64 {
        if volume.id == 0 {
            volume.id = self.id_after(900);
            volume.uuid = self.new_uuid();
        }
        if volume.name.is_empty() {
            volume.name = format!("volume-{}", volume.id);
        }
        volume.independent |= !self.datastores[&volume.datastore].is_virtualised();
        let id = volume.id;
        self.volumes.insert(volume);
        id
    }

    /// Returns the disks of a VM by bus and sequence number, including those whose attach task
    /// runs.
    pub fn disks_of(&self, vm: u64) -> Vec<(&Volume, Attachment)> {
        let of_vm = self.volumes.of_vm(vm);
        let mut disks: Vec<_> = of_vm
            .filter_map(|volume| Some((volume, volume.attachment?)))
            .collect();
        disks.sort_by_key(|(_, at)| (at.bus, at.sequence));
        disks
    }

    pub fn used_gb(&self, datastore: u64) -> u64 {
        let volumes = self
            .volumes
            .values()
            .filter(|volume| volume.datastore == datastore);
        let volumes: u64 = volumes
            .map(|volume| space_gb(volume.size_gb, volume.thin))
            .sum();
        let files: u64 = self
            .files
            .values()
            .filter(|file| file.datastore == datastore)
            .map(|file| file.size >> 30)
            .sum();
        self.datastores
            .get(&datastore)
            .map_or(0, |store| store.base_used_gb)
            + volumes
            + files
    }

    pub fn free_gb(&self, datastore: u64) -> u64 {
        let capacity = self
            .datastores
            .get(&datastore)
            .map_or(0, |store| store.capacity_gb);
        capacity.saturating_sub(self.used_gb(datastore))
    }
}

/// Returns the space that a volume uses. Thin volumes use a twentieth of their size.
pub(crate) fn space_gb(size_gb: u64, thin: bool) -> u64 {
    if thin { size_gb.div_ceil(20) } else { size_gb }
}
