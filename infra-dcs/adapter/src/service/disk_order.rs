//! Finds the system disk of a VM. Each bus numbers its slots from 1, so a volume that was attached
//! to another bus can have the same sequence number.

use crate::vrm::wire::{Disk, Vm, is_true};

/// Returns the system disk. If several disks have the first slot of a bus, the site's flag decides.
/// Without it, volumes that others attach differ by being independent, by a name that is not derived
/// from the ID or the name of the VM, and by the bus SCSI, which CSI drivers use.
pub(crate) fn system_disk(vm: &Vm) -> Option<&Disk> {
    let candidates = vm
        .vm_config
        .disks
        .iter()
        .flatten()
        .filter(|disk| disk.sequence_num == 1);
    let id = vm.urn.rsplit(':').next().unwrap_or_default();
    candidates.min_by_key(|disk| {
        let name = disk.disk_name.as_deref().unwrap_or_default();
        (
            !is_true(&disk.system_volume),
            disk.indep_disk == Some(true),
            name != format!("{id}-vda"),
            !name.starts_with(&vm.name),
            disk.pci_type.as_deref() == Some("SCSI"),
        )
    })
}

/// Returns the disks by bus and slot, starting with the bus of the system disk.
pub(super) fn sorted(vm: &Vm) -> Vec<Disk> {
    let system_bus = system_disk(vm).and_then(|disk| disk.pci_type.as_ref());
    let mut disks = vm.vm_config.disks.clone().unwrap_or_default();
    disks.sort_by_key(|disk| {
        (
            disk.pci_type.as_ref() != system_bus,
            disk.pci_type.clone(),
            disk.sequence_num,
        )
    });
    disks
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn prefers_the_system_disk_to_one_that_is_named_after_the_vm() {
        let foreign = json!({"sequenceNum": 1, "diskName": "node-data"});
        for system in [
            json!({"sequenceNum": 1, "diskName": "renamed", "systemVolume": true}),
            json!({"sequenceNum": 1, "diskName": "i-0000000A-vda"}),
        ] {
            let vm = json!({
                "urn": "urn:sites:S:vms:i-0000000A",
                "name": "node",
                "vmConfig": {"disks": [foreign, system]},
            });
            let vm: Vm = serde_json::from_value(vm).unwrap();
            assert_eq!(
                json!(system_disk(&vm).unwrap().disk_name),
                system["diskName"]
            );
        }
    }
}
