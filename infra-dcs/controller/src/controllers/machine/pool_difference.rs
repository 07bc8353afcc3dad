//! Finds the machines that a change of their pool affects.
//!
//! Each new machine changes its pool several times. If each change enqueued all machines that are
//! being created, the number of reconciles would grow with the square of their number, and many of
//! them would read from the site.

use std::collections::{BTreeMap, BTreeSet};

use kube::ResourceExt;

use crate::{
    api::{DCSIpHostnamePool, DCSMachine, pool::PersistentDiskStatus},
    controllers::disks::readiness,
    records::{disks, ip_claims, machine::MachineRecord},
};

/// Difference between two versions of a pool.
pub(super) struct PoolDifference<'a> {
    old: Option<&'a DCSIpHostnamePool>,
    new: &'a DCSIpHostnamePool,
    /// `None` if the change is not limited to some entries.
    entries: Option<ChangedEntries>,
}

/// Entries whose claims or disks have changed.
struct ChangedEntries {
    addresses: BTreeSet<String>,
    /// Machines that had or have claims to them.
    machines: BTreeSet<String>,
    /// Whether one of them may be free now, or after its release delay.
    has_unused: bool,
}

impl<'a> PoolDifference<'a> {
    /// Returns `None` if nothing has changed that machines read.
    pub(super) fn between(
        old: Option<&'a DCSIpHostnamePool>,
        new: &'a DCSIpHostnamePool,
    ) -> Option<Self> {
        let entries = old.and_then(|old| ChangedEntries::between(old, new));
        entries
            .as_ref()
            .is_none_or(|entries| !entries.addresses.is_empty())
            .then_some(Self { old, new, entries })
    }

    /// Returns whether a machine of the pool must be reconciled.
    pub(super) fn affects(&self, machine: &DCSMachine) -> bool {
        let record = MachineRecord::from_machine(machine).unwrap_or_default();
        let is_deleting = machine.metadata.deletion_timestamp.is_some();
        let is_changed = |entries: &ChangedEntries| {
            entries.machines.contains(&machine.name_any())
                || record.ip().map_or(entries.has_unused || is_deleting, |ip| {
                    entries.addresses.contains(ip)
                })
        };
        // Provisioned machines only report the state of their disks, and changes of their entry.
        let entry = |pool: &'a DCSIpHostnamePool| {
            pool.spec
                .pool
                .iter()
                .find(|entry| Some(entry.ip()) == record.ip())
        };
        let is_reported = || self.old.and_then(entry) != entry(self.new);
        let disks = |pool| {
            record
                .ip()
                .and_then(|ip| readiness::condition(pool, ip, machine.spec.vm_urn.as_deref()))
        };
        self.entries.as_ref().is_none_or(is_changed)
            && (!machine.was_provisioned()
                || is_deleting
                || is_reported()
                || disks(self.old) != disks(Some(self.new)))
    }
}

impl ChangedEntries {
    fn between(old: &DCSIpHostnamePool, new: &DCSIpHostnamePool) -> Option<Self> {
        if old.spec != new.spec
            || old.metadata.deletion_timestamp != new.metadata.deletion_timestamp
        {
            return None;
        }
        let claims = [old, new].map(ip_claims::from_pool);
        let disks = [disks::from_pool(old).ok()?, disks::from_pool(new).ok()?];
        let mut addresses: BTreeSet<String> = changed_keys(&claims).cloned().collect();
        addresses.extend(changed_keys(&disks).map(|key| key.ip.clone()));
        addresses
            .extend(changed_keys(&[old, new].map(disk_statuses)).map(|(ip, _)| (*ip).to_owned()));
        let holders = claims
            .iter()
            .flat_map(|claims| addresses.iter().filter_map(|ip| claims.get(ip)));
        let machines = holders.map(|claim| claim.machine.clone()).collect();
        let has_unused = addresses.iter().any(|ip| {
            claims[1]
                .get(ip)
                .is_none_or(ip_claims::IpClaim::is_released)
        });
        Some(Self {
            addresses,
            machines,
            has_unused,
        })
    }
}

fn disk_statuses(pool: &DCSIpHostnamePool) -> BTreeMap<(&str, i64), &PersistentDiskStatus> {
    let all = pool
        .status
        .iter()
        .flat_map(|status| &status.persistent_disk_status);
    all.map(|disk| ((disk.ip.as_str(), disk.slot), disk))
        .collect()
}

fn changed_keys<K: Ord, V: PartialEq>(
    [old, new]: &[BTreeMap<K, V>; 2],
) -> impl Iterator<Item = &K> {
    old.keys()
        .chain(new.keys())
        .filter(|key| old.get(key) != new.get(key))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{
        api::{DCSMachineSpec, machine::NetworkConfig},
        records::{ip_claims::IpClaim, machine::ANNOTATION},
    };

    /// Returns a pool with these claims, and this phase of the disk of entry `b`.
    fn pool(claims: &[(&str, &str)], phase: &str) -> DCSIpHostnamePool {
        let claims = claims
            .iter()
            .map(|(ip, machine)| ((*ip).to_owned(), IpClaim::new(machine)))
            .collect();
        let (name, value) = ip_claims::to_annotation(&claims);
        let with_disk = json!({"ip": "b", "persistentDisk": [{"slot": 0, "quantityGB": 1}]});
        serde_json::from_value(json!({
            "metadata": {"name": "p", "annotations": {name: value}},
            "spec": {"pool": [{"ip": "a"}, with_disk, {"ip": "c"}]},
            "status": {
                "total": 3,
                "persistentDiskStatus": [{"ip": "b", "slot": 0, "phase": phase}],
            },
        }))
        .unwrap()
    }

    fn affected(old: Option<&DCSIpHostnamePool>, new: &DCSIpHostnamePool) -> Vec<String> {
        let machines = [
            ("cloning", Some("a")),
            ("running", Some("b")),
            ("first", None),
            ("second", None),
        ];
        let machines = machines.map(|(name, ip)| {
            let provider_id = (name == "running").then(|| "dcs://running".to_owned());
            let mut machine = DCSMachine::new(
                name,
                DCSMachineSpec {
                    provider_id,
                    ..DCSMachineSpec::default()
                },
            );
            let network = ip.map(|ip| NetworkConfig {
                ip: Some(ip.to_owned()),
                ..NetworkConfig::default()
            });
            let record = MachineRecord {
                network,
                ..MachineRecord::default()
            };
            machine
                .annotations_mut()
                .insert(ANNOTATION.to_owned(), record.to_annotation());
            machine
        });
        let Some(difference) = PoolDifference::between(old, new) else {
            return Vec::new();
        };
        machines
            .iter()
            .filter(|machine| difference.affects(machine))
            .map(ResourceExt::name_any)
            .collect()
    }

    #[test]
    fn change_of_an_entry_affects_only_its_machines() {
        let claims = [("a", "cloning"), ("b", "running"), ("c", "first")];
        let old = pool(&claims[..2], "Attaching");
        let claimed = pool(&claims, "Attaching");
        assert_eq!(affected(Some(&old), &old), [""; 0]);
        assert_eq!(affected(Some(&old), &claimed), ["first"]);
        assert_eq!(
            affected(Some(&old), &pool(&claims[..2], "Error")),
            ["running"]
        );
        assert_eq!(
            affected(Some(&claimed), &old),
            ["first", "second"],
            "an entry became free"
        );
    }

    #[test]
    fn change_of_the_spec_affects_all_machines_that_wait() {
        let new = pool(&[], "Attaching");
        let mut old = new.clone();
        old.spec.pool.pop();
        assert_eq!(affected(Some(&old), &new), ["cloning", "first", "second"]);
        assert_eq!(affected(None, &new).len(), 4);
    }
}
