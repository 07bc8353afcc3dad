//! The hardware of a QEMU guest, which is that of an x86 VM of DCS: i440FX, virtio NICs, and a CD
//! drive on IDE.

use std::{fs, path::Path};

use anyhow::{Context, Result};
use guest_platform::{BootDisk, Bus, GuestDisk, GuestSpec};

use crate::guest::sandbox::network;

/// UEFI firmware of the Debian package ovmf.
const OVMF: &str = "/usr/share/ovmf/OVMF.fd";
/// An AMD processor: on those of Intel, Linux changes page tables at each system call, which is
/// slow to emulate. So is AVX.
const EMULATED_CPU: &str = "qemu64,+ssse3,+sse4.1,+sse4.2,+popcnt,+aes,+pclmulqdq,+rdrand";
/// File with the changes to the disk image, in the directory of the VM.
const SYSTEM_DISK: &str = "system.qcow2";

/// Whether KVM runs ordinary guests. Some hosts without hardware support have `/dev/kvm` for
/// special kernels.
pub fn has_kvm() -> bool {
    let cpus = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    cpus.split_whitespace()
        .any(|flag| flag == "vmx" || flag == "svm")
        && fs::File::options()
            .read(true)
            .write(true)
            .open("/dev/kvm")
            .is_ok()
}

/// Returns the arguments with which `qemu-img` creates the system disk, or gives it its current
/// size.
pub fn system_disk(spec: &GuestSpec, image: &BootDisk, dir: &Path) -> Result<Vec<String>> {
    let size = spec
        .disks
        .iter()
        .find(|disk| disk.system)
        .context("it has no system disk")?
        .size_bytes
        .to_string();
    let file = dir.join(SYSTEM_DISK).display().to_string();
    let base = image.path.display().to_string();
    let format = if image
        .path
        .extension()
        .is_some_and(|extension| extension == "vhd")
    {
        "vpc"
    } else {
        "qcow2"
    };
    let arguments: &[&str] = if dir.join(SYSTEM_DISK).exists() {
        &["resize", &file, &size]
    } else {
        &[
            "create", "-f", "qcow2", "-F", format, "-b", &base, &file, &size,
        ]
    };
    Ok(arguments
        .iter()
        .map(|argument| (*argument).to_owned())
        .collect())
}

/// Returns the arguments of QEMU, which runs in the directory of the VM and prints the serial port.
pub fn arguments(spec: &GuestSpec, image: &BootDisk, has_kvm: bool) -> Vec<String> {
    let mut all: Vec<String> = ["-nodefaults", "-display", "none"]
        .map(str::to_owned)
        .into();
    let mut add = |flag: &str, value: &str| all.extend([flag.to_owned(), value.to_owned()]);
    let cores = std::thread::available_parallelism()
        .map_or(1, |cores| u32::try_from(cores.get()).unwrap_or(u32::MAX));
    add("-accel", if has_kvm { "kvm" } else { "tcg" });
    add("-cpu", if has_kvm { "host" } else { EMULATED_CPU });
    // Emulated CPUs wait for each other, so more of them than cores are slower. kubeadm needs two.
    add("-smp", &spec.cpus.min(cores.max(2)).to_string());
    add("-m", &spec.memory_mb.to_string());
    if image.uefi {
        add("-bios", OVMF);
    }
    add("-serial", "stdio");
    add("-qmp", "unix:monitor,server=on,wait=off");
    for nic in &spec.nics {
        let index = nic.index;
        let tap = network::port_name(&spec.id, nic.index);
        add(
            "-netdev",
            &format!("tap,id=nic{index},ifname={tap},script=no,downscript=no"),
        );
        // Slot 3 gives the first NIC the name ens3.
        add(
            "-device",
            &format!(
                "virtio-net-pci,netdev=nic{index},mac={},addr={:x},romfile=",
                nic.mac,
                index + 3
            ),
        );
    }
    add("-device", "virtio-serial-pci");
    add("-chardev", "socket,id=agent,path=agent,server=on,wait=off");
    add(
        "-device",
        "virtserialport,chardev=agent,name=org.qemu.guest_agent.0",
    );
    let medium = spec
        .cdrom
        .as_deref()
        .map(|file| format!(",format=raw,file={}", escaped(file)))
        .unwrap_or_default();
    add("-drive", &format!("if=none,id=medium,media=cdrom{medium}"));
    add("-device", "ide-cd,id=cd,drive=medium,bus=ide.1,unit=0");
    add("-device", "virtio-scsi-pci");
    let mut disks: Vec<_> = spec.disks.iter().collect();
    disks.sort_by_key(|disk| disk.sequence);
    for disk in disks {
        add("-drive", &drive(disk));
        add("-device", &device(disk));
    }
    all
}

/// Returns the options for the file of a disk.
pub fn drive(disk: &GuestDisk) -> String {
    let (file, format) = if disk.system {
        (SYSTEM_DISK.into(), "qcow2")
    } else {
        (escaped(&disk.path), "raw")
    };
    format!(
        "if=none,id=disk{},file={file},format={format},cache=unsafe",
        disk.volume_id
    )
}

/// Returns the options for the device of a disk.
pub fn device(disk: &GuestDisk) -> String {
    let GuestDisk {
        volume_id, serial, ..
    } = disk;
    let model = match disk.bus {
        Bus::Virtio => "virtio-blk-pci".to_owned(),
        Bus::Scsi => format!("scsi-hd,device_id={serial}"),
        Bus::Ide => "ide-hd".to_owned(),
    };
    let boot = if disk.system { ",bootindex=1" } else { "" };
    format!("{model},id=device{volume_id},drive=disk{volume_id},serial={serial}{boot}")
}

/// Returns a path as the value of an option of QEMU.
fn escaped(path: &Path) -> String {
    path.display().to_string().replace(',', ",,")
}
