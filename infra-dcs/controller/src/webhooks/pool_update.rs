//! Validates changes of a pool against its claims and volumes.

use std::collections::BTreeMap;

use dcs_api::validation::{Errors, ValidationResult};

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

/// Validates the changes of a pool.
pub(super) fn validate(
    old: Option<&DCSIpHostnamePool>,
    new: &DCSIpHostnamePool,
) -> ValidationResult {
    let Some(old) = old else {
        return Ok(Vec::new());
    };
    let mut errors = Errors::default();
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
        let mut disks = before.persistent_disk.iter();
        let has_volumes = disks.any(|disk| volume_of(disk).is_some());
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
            if has_volumes {
                warnings.push(format!(
                    "spec.pool: the volumes of entry {ip} are kept until their Cluster is \
                     deleted, or annotation {} lists their URNs",
                    requests::DELETE_VOLUMES
                ));
            }
            continue;
        };
        if let Some(name) = node_name(before).filter(|_| has_volumes)
            && node_name(entry) != Some(name)
        {
            warnings.push(format!(
                "spec.pool[{index}]: local PersistentVolumes are bound to the Node {name}; after \
                 its replacement under another name, no pod can use them"
            ));
        }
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
                warnings.extend(with_volume(entry, (disk, kept), record, &path, &mut errors));
            }
        }
    }
    errors.into_result(warnings)
}

fn node_name(entry: &PoolEntry) -> Option<&String> {
    entry.hostname.as_ref().or(entry.machine_name.as_ref())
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

#[cfg(test)]
mod tests {
    use rstest::rstest;
    use serde_json::{Value, from_value, json};

    use super::*;

    fn merged(mut base: Value, change: &Value) -> Value {
        json_patch::merge(&mut base, change);
        base
    }

    fn entry(ip: &str) -> Value {
        json!({"ip": ip, "machineName": "m"})
    }

    fn pool_of(entries: &[Value]) -> DCSIpHostnamePool {
        DCSIpHostnamePool::new("x", from_value(json!({"pool": entries})).unwrap())
    }

    fn fields(result: ValidationResult) -> Vec<String> {
        let errors = result.err().into_iter().flatten();
        errors.map(|error| error.field).collect()
    }

    #[rstest]
    #[case::format(json!({"format": "ext4"}), &["spec.pool[0].persistentDisk"])]
    #[case::options(json!({"options": ["-K"]}), &["spec.pool[0].persistentDisk"])]
    #[case::bus(json!({"pciType": "SCSI"}), &["spec.pool[0].persistentDisk"])]
    #[case::slot(json!({"slot": 1}), &["spec.pool[0].persistentDisk"])]
    #[case::size(json!({"quantityGB": 20}), &[])]
    #[case::path(json!({"path": "/var/other", "mountOptions": ["noatime"]}), &[])]
    fn rejects_pool_disk_change(#[case] change: Value, #[case] expected: &[&str]) {
        let disk = json!({
            "slot": 0,
            "quantityGB": 10,
            "datastoreName": "d",
            "format": "xfs",
            "path": "/var/cpaas",
        });
        let pool_with = |disk: Value| {
            pool_of(&[merged(
                entry("10.0.0.7"),
                &json!({"persistentDisk": [disk]}),
            )])
        };
        let old = pool_with(disk.clone());
        let new = pool_with(merged(disk, &change));
        assert_eq!(fields(validate(Some(&old), &new)), expected);
    }

    #[test]
    fn warns_of_removal_of_claimed_entry_and_rejects_that_of_its_disks() {
        let disk = json!({"persistentDisk": [{"slot": 0, "quantityGB": 1, "datastoreName": "d"}]});
        let mut old = pool_of(&[merged(entry("10.0.0.7"), &disk), entry("10.0.0.8")]);
        let held = ip_claims::IpClaims::from([(
            "10.0.0.7".to_owned(),
            ip_claims::IpClaim {
                vm: "urn:vm".into(),
                ..ip_claims::IpClaim::new("m-0")
            },
        )]);
        old.metadata.annotations = Some([ip_claims::to_annotation(&held)].into());
        let warnings = validate(Some(&old), &pool_of(&[entry("10.0.0.8")])).unwrap();
        assert_eq!(
            warnings,
            ["spec.pool: the VM of DCSMachine m-0 keeps the address 10.0.0.7"]
        );
        assert!(validate(Some(&old), &pool_of(&[merged(entry("10.0.0.7"), &disk)])).is_ok());
        assert_eq!(
            fields(validate(Some(&old), &pool_of(&[entry("10.0.0.7")]))),
            ["spec.pool[0].persistentDisk"]
        );
    }

    #[test]
    fn lets_existing_volume_only_grow() {
        let disk = |size: i64| {
            pool_of(&[merged(
                entry("10.0.0.7"),
                &json!({"persistentDisk": [{"slot": 0, "quantityGB": size, "datastoreName": "d"}]}),
            )])
        };
        let record = DiskRecord {
            volume: Some("urn:v".into()),
            datastore: "urn:ds".into(),
            size: 40,
            ..DiskRecord::default()
        };
        let records = disks::DiskRecords::from([(DiskKey::new("10.0.0.7", 0), record)]);
        let with_volume = |size: i64| {
            let mut pool = disk(size);
            let annotation = (
                disks::ANNOTATION.to_owned(),
                disks::to_annotation(&records).unwrap(),
            );
            pool.metadata.annotations = Some([annotation].into());
            pool
        };
        let mut elsewhere = with_volume(40);
        elsewhere.spec.pool[0].persistent_disk[0].datastore_name = Some("other".into());
        let warnings = validate(Some(&with_volume(40)), &elsewhere).unwrap();
        assert!(
            warnings.len() == 1 && warnings[0].contains("stays on urn:ds"),
            "{warnings:?}"
        );
        let mut renamed = with_volume(40);
        renamed.spec.pool[0].machine_name = Some("other".into());
        let warnings = validate(Some(&with_volume(40)), &renamed).unwrap();
        assert!(warnings[0].contains("bound to the Node m;"), "{warnings:?}");
        assert_eq!(
            fields(validate(Some(&with_volume(40)), &disk(30))),
            ["spec.pool[0].persistentDisk.quantityGB"]
        );
        assert!(validate(Some(&with_volume(40)), &disk(60)).is_ok());
        assert!(
            validate(Some(&with_volume(60)), &disk(40)).is_ok(),
            "a wrong size can be corrected"
        );
        assert!(
            validate(Some(&disk(40)), &disk(60)).is_ok(),
            "the volume does not exist yet"
        );
    }

    #[test]
    fn rejects_swap_of_mount_points_with_data() {
        let with = |paths: [&str; 2]| {
            let disk = |slot: usize| {
                json!({
                    "slot": slot,
                    "quantityGB": 1,
                    "datastoreName": "d",
                    "path": paths[slot],
                })
            };
            let mut pool = pool_of(&[merged(
                entry("10.0.0.7"),
                &json!({"persistentDisk": [disk(0), disk(1)]}),
            )]);
            let record = DiskRecord {
                volume: Some("urn:v".into()),
                size: 1,
                ..DiskRecord::default()
            };
            let records =
                disks::to_annotation(&[(DiskKey::new("10.0.0.7", 0), record)].into()).unwrap();
            pool.metadata.annotations = Some([(disks::ANNOTATION.to_owned(), records)].into());
            pool
        };
        let old = with(["/var/a", "/var/b"]);
        assert_eq!(
            fields(validate(Some(&old), &with(["/var/b", "/var/a"]))),
            ["spec.pool[0].persistentDisk.path"]
        );
        assert_eq!(
            validate(Some(&old), &with(["/var/c", "/var/b"]))
                .unwrap()
                .len(),
            1
        );
    }
}
