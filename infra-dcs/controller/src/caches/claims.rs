//! Finds the objects that claim the same VM or volume, and clusters whose VMs another management
//! cluster holds too.

use jiff::Timestamp;
use kube::Resource;
use manager::ObjectKey;

use super::{Caches, labeled_cluster};
use crate::{
    api::{DCSIpHostnamePool, DCSMachine},
    records::{
        disks::{self, DiskKey, DiskRecord},
        machine::{self, MachineRecord},
    },
};

/// Index of `DCSMachine`s by the URN of their VM, and of pools by the URNs of their volumes. Copies
/// claim nothing.
pub(super) const BY_CLAIM: &str = "claim";
/// Index of `DCSMachine`s that have recorded a rival management cluster; values are
/// `namespace/name` of the Cluster.
pub(super) const BY_DISPUTE: &str = "dispute";

/// Another object with the same claim. Users cannot choose the age of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Claimant {
    /// It was created before the object that asks.
    Older,
    /// It was created after it.
    Younger,
}

/// The claim of another pool to a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VolumeClaim {
    /// Age of that pool.
    pub claimant: Claimant,
    /// Whether its record names the disk, as it does after the claim was first checked.
    pub is_checked: bool,
}

pub(super) fn claimed_vm(machine: &DCSMachine) -> Vec<String> {
    match &machine.spec.vm_urn {
        Some(urn) if !machine::is_copy(machine) => vec![urn.clone()],
        _ => Vec::new(),
    }
}

pub(super) fn claimed_volumes(pool: &DCSIpHostnamePool) -> Vec<String> {
    own_records(pool)
        .filter_map(|record| record.volume)
        .collect()
}

pub(super) fn disputed_cluster(machine: &DCSMachine) -> Vec<String> {
    recorded_rival(machine)
        .map(|_| labeled_cluster(machine))
        .unwrap_or_default()
}

fn recorded_rival(machine: &DCSMachine) -> Option<String> {
    let record = MachineRecord::from_machine(machine).ok()?;
    if record.is_copy(machine) {
        return None;
    }
    record.rival_of(machine).cloned()
}

fn own_records(pool: &DCSIpHostnamePool) -> impl Iterator<Item = DiskRecord> {
    let is_own = |(key, record): &(DiskKey, DiskRecord)| !record.is_copy(&key.resource(pool));
    disks::from_pool(pool)
        .unwrap_or_default()
        .into_iter()
        .filter(is_own)
        .map(|(_, record)| record)
}

fn age(object: &impl Resource) -> (Option<Timestamp>, ObjectKey) {
    (
        object.meta().creation_timestamp.as_ref().map(|time| time.0),
        ObjectKey::of(object),
    )
}

fn claimant<K: Resource>(asking: &K, other: &K) -> Claimant {
    if age(other) < age(asking) {
        Claimant::Older
    } else {
        Claimant::Younger
    }
}

impl Caches {
    /// Returns the oldest other `DCSMachine` that claims the VM of a machine.
    pub fn other_claim_to_vm(&self, machine: &DCSMachine) -> Option<Claimant> {
        let mut others = self
            .machines
            .by_index(BY_CLAIM, machine.spec.vm_urn.as_ref()?);
        others.retain(|other| ObjectKey::of(&**other) != ObjectKey::of(machine));
        others
            .iter()
            .min_by_key(|other| age(&***other))
            .map(|other| claimant(machine, other))
    }

    /// Returns the strongest claim of another pool to a volume.
    pub fn other_claim_to_volume(
        &self,
        pool: &DCSIpHostnamePool,
        urn: &str,
    ) -> Option<VolumeClaim> {
        let mut others = self.pools.by_index(BY_CLAIM, urn);
        others.retain(|other| ObjectKey::of(&**other) != ObjectKey::of(pool));
        let claims = others.iter().filter_map(|other| {
            let record = own_records(other).find(|record| record.volume.as_deref() == Some(urn))?;
            Some(VolumeClaim {
                claimant: claimant(pool, other),
                is_checked: !record.disk.is_empty(),
            })
        });
        claims.max_by_key(|claim| (claim.is_checked, claim.claimant == Claimant::Older))
    }

    /// Returns the UID of another management cluster that holds a VM of a Cluster, or was chosen
    /// for one.
    pub fn rival_of(&self, cluster: &ObjectKey) -> Option<String> {
        self.machines
            .by_index(BY_DISPUTE, &cluster.to_string())
            .iter()
            .filter_map(|machine| recorded_rival(machine))
            .min()
    }
}
