//! Computes the bus and sequence number with which a disk is attached to a VM.

use crate::pool::PersistentDisk;

/// A VM has this many slots for VIRTIO disks.
pub const VIRTIO_SLOTS: u32 = 25;

/// Returns the sequence number of a persistent disk: after the system disk, which has 1, and the
/// machine's data disks.
pub fn sequence(data_disks: u32, declared: &PersistentDisk) -> Result<u32, String> {
    // Most sites support VIRTIO, and the adapter selects it there.
    let bus = Some(bus_of(declared))
        .filter(|bus| !bus.is_empty())
        .unwrap_or("VIRTIO");
    let last = match bus {
        "VIRTIO" => VIRTIO_SLOTS,
        // Sites before release 8.10 have 60 slots, and refuse the others themselves.
        "SCSI" => 128,
        "IDE" => 3,
        other => {
            return Err(format!(
                "pciType {other:?} is not supported; use VIRTIO, SCSI or IDE"
            ));
        }
    };
    let sequence = i64::from(data_disks)
        .saturating_add(2)
        .saturating_add(declared.slot);
    match u32::try_from(sequence) {
        Ok(sequence) if sequence <= last => Ok(sequence),
        _ => Err(format!(
            "slot {} after {data_disks} data disks requires sequence number {sequence}, but the \
             {bus} bus ends at {last}; use a lower slot",
            declared.slot
        )),
    }
}

/// Returns the slot that corresponds to a sequence number if the template has `data_disks` data
/// disks.
pub fn slot_of(sequence: u32, data_disks: u32) -> Option<i64> {
    let slot = i64::from(sequence) - 1 - i64::from(data_disks) - 1;
    (slot >= 0).then_some(slot)
}

/// Returns the declared bus of a disk, or an empty text if the adapter selects it.
pub fn bus_of(declared: &PersistentDisk) -> &str {
    declared.pci_type.as_deref().unwrap_or_default()
}

/// Returns whether a disk with the `declared` bus may be on the bus that a site reports. Each bus
/// has its own slots. Without a declaration, the bus is VIRTIO, or IDE at a site that lacks it.
pub fn may_be_on(declared: &str, reported: &str) -> bool {
    reported.is_empty() || declared == reported || (declared.is_empty() && reported != "SCSI")
}
