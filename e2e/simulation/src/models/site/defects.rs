//! Lasting defects of a site, which an administrator must repair.

use std::time::Duration;

use dcs_proto::{MachineError, error::Reason, v1};

use super::{Operation, PORT_GROUP, Site, State};
use crate::models::Backend;

/// Name that no object of the site has.
const MISSING: &str = "missing";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defect {
    /// No object of a type, such as "VM template", can be used, for this reason.
    Unresolved(&'static str, Reason),
    /// The site reports a fault.
    Abnormal,
    /// All hosts are in maintenance.
    NoHosts,
    /// The tasks of a method fail.
    TasksFail(&'static str),
    ClonesHang,
    /// A clone leaves two running VMs, and no response.
    ClonesTwice,
    /// Tasks that expand a disk succeed without effect.
    DisksDoNotGrow,
    /// Changes of the properties of a volume succeed without effect.
    VolumesKeepProperties,
    /// Guests power their VM off at once.
    GuestsPowerOff,
    /// The console of this VM shows an error of kubeadm.
    BootError(&'static str),
    /// Datastores do not list their files, so they cannot be deleted.
    FilesAreUnlisted,
    /// The manager finds no VM, VM template or volume.
    DeniesAll,
    /// The manager does not find this VM.
    Denies(&'static str),
    /// The site has no custom properties, so volumes have no marks.
    KeepsNoVolumeMarks,
    /// Only stopped VMs release a disk.
    NoHotUnplug,
    /// The same, but the site does not say so.
    HotUnplug(Surprise),
    /// All calls of a method for volumes end like this.
    Surprises(&'static str, Surprise),
}

/// An answer that no document about the site describes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Surprise {
    /// The call is refused with an unknown error number.
    UnknownError,
    /// Its task fails with one.
    FailedTask,
    /// Its task succeeds without effect.
    NoEffect,
}

/// Returns what the adapter makes of an unknown error number.
pub(super) fn unknown_error() -> MachineError {
    let error = MachineError::new(Reason::Busy, "injected error");
    error.unexpected().with_code("19999999")
}

impl Site {
    pub fn add_defect(&self, defect: Defect) {
        self.defects.lock().push(defect);
    }

    pub(super) fn has(&self, defect: Defect) -> bool {
        self.has_any(|known| known == defect)
    }

    pub(super) fn has_any(&self, matches: impl Fn(Defect) -> bool) -> bool {
        self.defects.lock().iter().copied().any(matches)
    }

    /// Returns whether a task meets a surprise.
    pub(super) fn surprises(&self, state: &State, operation: &Operation, how: Surprise) -> bool {
        let method = match operation {
            Operation::CreateVolume(_) => "CreateVolume",
            Operation::AttachVolume { .. } => "AttachVolume",
            Operation::DetachVolume { vm, .. } => {
                let is_running = state
                    .vm(vm)
                    .is_ok_and(|vm| vm.state() == v1::PowerState::Running);
                if is_running && self.has(Defect::HotUnplug(how)) {
                    return true;
                }
                "DetachVolume"
            }
            // A system disk that does not grow needs a person, and has a scenario of its own.
            Operation::GrowDisk { volume, .. } if state.volumes.contains_key(volume) => "GrowDisk",
            Operation::DeleteVolume(_) => "DeleteVolume",
            _ => return false,
        };
        self.has(Defect::Surprises(method, how))
    }

    /// Refuses all later calls of a method.
    pub fn refuse(&self, method: &'static str, error: MachineError) {
        self.refusals.lock().insert(method, error);
    }

    /// Ends all refusals, defects and outages. The site gets no new features.
    pub fn repair(&self) {
        self.refusals.lock().clear();
        self.defects
            .lock()
            .retain(|defect| *defect == Defect::KeepsNoVolumeMarks);
        self.stop_responding(Duration::ZERO);
        self.journal.notify();
    }

    /// Returns the objects of a request that cannot be used. No datastore supports lazily zeroed
    /// disks.
    pub(super) fn unresolved(&self, request: &v1::ResolvePlacementRequest) -> Vec<v1::Unresolved> {
        let references = [
            ("VM template", &request.template),
            ("compute cluster", &request.compute_cluster),
            ("folder", &request.folder),
        ];
        let references = references
            .into_iter()
            .filter_map(|(kind, reference)| Some((kind, &reference.as_ref()?.name)));
        let networks = request.networks.iter().flat_map(|network| {
            [
                ("switch", &network.switch_name),
                (PORT_GROUP, &network.port_group_name),
            ]
        });
        let datastores = request
            .datastores
            .iter()
            .map(|datastore| ("datastore", &datastore.name));
        let is_lazy = request
            .datastores
            .iter()
            .any(|datastore| datastore.provisioning() == v1::Provisioning::LazyZeroed);
        let defects = self.defects.lock();
        let check = |(kind, name): (&str, &String)| {
            let reason = match defects
                .iter()
                .find(|defect| matches!(defect, Defect::Unresolved(of, _) if *of == kind))
            {
                Some(Defect::Unresolved(_, reason)) => *reason,
                _ if kind == "VM template" && defects.contains(&Defect::DeniesAll) => {
                    Reason::NotFound
                }
                _ if name == MISSING => Reason::NotFound,
                _ if kind == "datastore" && is_lazy => Reason::Invalid,
                _ => return None,
            };
            Some(v1::Unresolved {
                kind: kind.to_owned(),
                name: name.clone(),
                reason: reason.into(),
                ..v1::Unresolved::default()
            })
        };
        references
            .chain(networks)
            .chain(datastores)
            .filter_map(check)
            .collect()
    }
}
