//! Selects the platform of a VM: QEMU if its VM template has a disk image, and otherwise a sandbox.

use std::{collections::BTreeSet, path::PathBuf};

use futures::future::{BoxFuture, FutureExt, join};
use guest_platform::{GuestDisk, GuestError, GuestPlatform, GuestSpec, PowerOff};

use super::{qemu::QemuGuests, sandbox::SandboxGuests};

/// An imported VM template whose name ends like this runs as a sandbox, and its disk is not booted.
const SANDBOX_SUFFIX: &str = "-sandbox";

/// Both platforms on one bridge.
pub struct ByTemplate {
    /// For VM templates with a disk image.
    pub qemu: QemuGuests,
    /// For all others.
    pub sandboxes: SandboxGuests,
}

impl ByTemplate {
    fn of(&self, id: &str) -> &dyn GuestPlatform {
        if self.qemu.has(id) {
            &self.qemu
        } else {
            &self.sandboxes
        }
    }
}

impl GuestPlatform for ByTemplate {
    fn power_on(&self, spec: GuestSpec) -> BoxFuture<'_, Result<(), GuestError>> {
        if spec.boot_disk.is_some() && !spec.image.ends_with(SANDBOX_SUFFIX) {
            self.qemu.power_on(spec)
        } else {
            self.sandboxes.power_on(spec)
        }
    }

    fn power_off<'a>(
        &'a self,
        id: &'a str,
        how: PowerOff,
    ) -> BoxFuture<'a, Result<(), GuestError>> {
        self.of(id).power_off(id, how)
    }

    fn change_cdrom<'a>(
        &'a self,
        id: &'a str,
        medium: Option<PathBuf>,
    ) -> BoxFuture<'a, Result<(), GuestError>> {
        self.of(id).change_cdrom(id, medium)
    }

    fn change_disks<'a>(&'a self, spec: &'a GuestSpec) -> BoxFuture<'a, Result<(), GuestError>> {
        self.of(&spec.id).change_disks(spec)
    }

    fn resize_disk<'a>(
        &'a self,
        id: &'a str,
        disk: &'a GuestDisk,
    ) -> BoxFuture<'a, Result<(), GuestError>> {
        self.of(id).resize_disk(id, disk)
    }

    fn destroy<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<(), GuestError>> {
        self.of(id).destroy(id)
    }

    fn keep_only<'a>(
        &'a self,
        known: &'a BTreeSet<String>,
    ) -> BoxFuture<'a, Result<(), GuestError>> {
        join(self.qemu.keep_only(known), self.sandboxes.keep_only(known))
            .map(|(one, other)| one.and(other))
            .boxed()
    }

    fn console(&self, id: &str, lines: usize) -> Vec<String> {
        self.of(id).console(id, lines)
    }

    fn shutdown(&self) -> BoxFuture<'_, ()> {
        join(self.qemu.shutdown(), self.sandboxes.shutdown())
            .map(drop)
            .boxed()
    }
}
