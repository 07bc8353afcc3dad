//! Validates changes of a pool against its claims and volumes.

use std::collections::BTreeMap;

use super::Errors;
use crate::{
    api::{
        DCSIpHostnamePool,
        pool::{PersistentDisk, PoolEntry},
    },
    records::{
        disks::{self, DiskKey, DiskRecord},
        ip_claims, requests,
    },
};

/// Validates the changes of a pool, and returns warnings.
pub(super) fn validate(
    old: &DCSIpHostnamePool,
    new: &DCSIpHostnamePool,
    errors: &mut Errors,
) -> Vec<String> {
    let mut warnings = Vec::new();
    let held = ip_claims::from_pool(old);
    let recorded = disks::from_pool(old).unwrap_or_default();
    let after: BTreeMap<&str, (usize, &PoolEntry)> = new
        .spec
        .pool
        .iter()
        .enumerate()
        .map(|(index, entry)| (entry.ip(), (index, entry)))
        .collect();
    for before in &old.spec.pool {
        let ip = before.ip();
        let volume_of = |disk: &PersistentDisk| {
            recorded
                .get(&DiskKey::new(ip, disk.slot))
                .filter(|record| record.volume.is_some())
        };
        let Some((index, entry)) = after.get(ip) else {
            if let Some(claim) = held
                .get(ip)
                .filter(|claim| !claim.is_released() && !claim.vm.is_empty())
            {
                warnings.push(format!(
                    "spec.pool: the VM of DCSMachine {} keeps the address {ip}",
                    claim.machine
                ));
            }
            if before
                .persistent_disk
                .iter()
                .any(|disk| volume_of(disk).is_some())
            {
                warnings.push(format!(
                    "spec.pool: the volumes of entry {ip} are kept until their Cluster is \
                     deleted, or annotation {} lists their URNs",
                    requests::DELETE_VOLUMES
                ));
            }
            continue;
        };
        let path = format!("spec.pool[{index}].persistentDisk");
        for disk in &before.persistent_disk {
            let slot = disk.slot;
            let Some(kept) = entry.persistent_disk.iter().find(|kept| kept.slot == slot) else {
                let message = format!(
                    "slot {slot} cannot be removed while its entry exists: its volume would be \
                     orphaned"
                );
                errors.add(&path, message);
                continue;
            };
            if (&kept.format, &kept.options, &kept.pci_type)
                != (&disk.format, &disk.options, &disk.pci_type)
            {
                errors.add(
                    &path,
                    format!("format, options and pciType of slot {slot} cannot be changed"),
                );
            }
            if let Some(record) = volume_of(disk) {
                warnings.extend(with_volume(entry, (disk, kept), record, &path, errors));
            }
        }
    }
    warnings
}

/// Validates the change of a disk whose volume exists, and returns warnings.
fn with_volume(
    entry: &PoolEntry,
    (before, after): (&PersistentDisk, &PersistentDisk),
    record: &DiskRecord,
    path: &str,
    errors: &mut Errors,
) -> Vec<String> {
    let slot = before.slot;
    let mut warnings = Vec::new();
    if after.size_gib() < before.size_gib().min(record.size) {
        let message = format!(
            "slot {slot}: the volume has {} GiB and cannot shrink",
            record.size
        );
        errors.add(format!("{path}.quantityGB"), message);
    }
    let store = |disk: &PersistentDisk| {
        (
            disk.datastore_name.clone(),
            disk.datastore_cluster_name.clone(),
        )
    };
    if store(after) != store(before) {
        warnings.push(format!(
            "{path}: slot {slot}: the existing volume stays on {}; VMs still need access to that \
             datastore",
            record.datastore
        ));
    }
    if before.path != after.path
        && let Some(mounted) = &before.path
    {
        match entry
            .persistent_disk
            .iter()
            .find(|other| other.path == before.path)
        {
            Some(other) => errors.add(
                format!("{path}.path"),
                format!(
                    "the data of {mounted} is in slot {slot}, not in slot {}; keep the slot of \
                     each path",
                    other.slot
                ),
            ),
            None => warnings.push(format!(
                "{path}: slot {slot}: new VMs do not have its data at {mounted} any more"
            )),
        }
    }
    warnings
}
