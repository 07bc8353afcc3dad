//! Separates the volumes that were created with a VM from those that others have attached to it. The site deletes both
//! with the VM.

use dcs_proto::v1;

use crate::{api::DCSMachineSpec, site::request};

/// Returns the URNs of the volumes that may be deleted with a VM. `recorded` are those that it had before its first start.
///
/// Without that record, they are the disks that the spec declares. They have the bus of the system disk, and are only
/// independent if that is, as on block storage.
pub(super) fn own(spec: &DCSMachineSpec, recorded: &[String], vm: &v1::Machine) -> Vec<String> {
    if !recorded.is_empty() {
        return recorded.to_vec();
    }
    let Some(system) = vm.disks.iter().find(|disk| disk.sequence == 1) else { return Vec::new() };
    let declared = request::disks(spec).len().max(1);
    let is_own = |disk: &&v1::Disk| {
        usize::try_from(disk.sequence).is_ok_and(|sequence| sequence <= declared)
            && (&disk.bus, disk.independent) == (&system.bus, system.independent)
    };
    vm.disks.iter().filter(is_own).map(|disk| disk.volume_urn.clone()).collect()
}

/// Returns the volumes to record before the first start. A spec without disks gets all those of the VM template.
pub(super) fn of_clone(spec: &DCSMachineSpec, vm: &v1::Machine, persistent: &[String]) -> Vec<String> {
    let declared = request::disks(spec).len();
    let is_declared = |disk: &v1::Disk| declared == 0 || usize::try_from(disk.sequence).is_ok_and(|it| it <= declared);
    let cloned = vm.disks.iter().filter(|disk| is_declared(disk) && !persistent.contains(&disk.volume_urn));
    cloned.map(|disk| disk.volume_urn.clone()).collect()
}
