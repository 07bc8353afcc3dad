//! Creation, change, attachment and deletion of volumes.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::{
    Attachment, Bus, Effect, Entity, Result, Site, VmStatus, Volume, VolumeStatus, codes, space_gb,
    tasks::{Accepted, Work},
};

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct VolumeRequest {
    name: Option<String>,
    #[serde(rename = "quantityGB", alias = "quantityGb")]
    quantity_gb: u64,
    datastore_urn: String,
    is_thin: Option<bool>,
    indep_disk: Option<bool>,
    persistent_disk: Option<bool>,
    vol_type: Option<u8>,
    #[serde(rename = "type")]
    kind: Option<String>,
    custom_properties: BTreeMap<String, String>,
}

/// Change of a volume. Missing fields stay the same.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct VolumeChange {
    name: Option<String>,
    indep_disk: Option<bool>,
    persistent_disk: Option<bool>,
    #[serde(rename = "type")]
    kind: Option<String>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct AttachRequest {
    vol_urn: String,
    pci_type: Option<String>,
    sequence_num: Option<u32>,
}

impl Site {
    pub fn volume(&self, id: u64) -> Result<&Volume> {
        self.volumes
            .get(&id)
            .ok_or_else(|| codes::VOLUME_NOT_FOUND.because(id))
    }

    pub fn volume_of(&self, urn: &str) -> Result<&Volume> {
        match self.parse(urn) {
            Some(Entity::Volume(id)) => self.volume(id),
            _ => Err(codes::BAD_URN.because(format!("volUrn {urn:?}"))),
        }
    }

    /// Returns a volume that can be attached.
    pub(super) fn free_volume(&self, id: u64) -> Result<&Volume> {
        let volume = self.volume(id)?;
        match (volume.status, volume.attachment) {
            (VolumeStatus::Use, None) => Ok(volume),
            (VolumeStatus::Use, Some(_)) => codes::ATTACHED_ELSEWHERE.refuse(),
            (status, _) => Err(codes::VOLUME_STATE.because(status)),
        }
    }

    /// Checks that a datastore supports volumes of this size and type. `vol_type` is 1 for lazily
    /// zeroed ones, and has no effect on thin ones.
    pub(super) fn check_volume(
        &self,
        datastore: u64,
        size_gb: u64,
        thin: bool,
        vol_type: Option<u8>,
    ) -> Result<()> {
        let datastore = &self.datastores[&datastore];
        let max = max_volume_gb(&datastore.storage_type);
        if !(1..=max).contains(&size_gb) {
            return Err(codes::BAD_PARAMETER.because(format!(
                "quantityGB must be 1…{max} on {}",
                datastore.storage_type
            )));
        }
        if thin && !datastore.thin {
            return codes::THIN_UNSUPPORTED.refuse();
        }
        if !thin && datastore.is_thin_only() {
            return codes::THIN_REQUIRED.refuse();
        }
        if !thin && vol_type == Some(1) && !datastore.is_virtualised() {
            return codes::LAZY_ZEROED_UNSUPPORTED.refuse();
        }
        Ok(())
    }

    fn accept_volume(&mut self, now: u64, user: &str, id: u64, work: Work) -> Accepted {
        let name = self
            .volumes
            .get(&id)
            .map(|volume| volume.name.clone())
            .unwrap_or_default();
        self.accept(now, user, work, Entity::Volume(id), name)
    }

    pub fn create_volume(
        &mut self,
        now: u64,
        user: &str,
        request: VolumeRequest,
    ) -> Result<Accepted> {
        check_name(request.name.as_deref())?;
        if request.kind.as_deref().is_some_and(|kind| kind != "normal") {
            return Err(codes::VOLUME_TYPE.because("type must be normal"));
        }
        check_properties(&request.custom_properties)?;
        let datastore = self.usable_datastore(&request.datastore_urn)?;
        let thin = request.is_thin.unwrap_or(false);
        self.check_volume(datastore, request.quantity_gb, thin, request.vol_type)?;
        if space_gb(request.quantity_gb, thin) > self.free_gb(datastore) {
            return codes::VOLUME_NO_SPACE.refuse();
        }
        let id = self.add_volume(Volume {
            name: request.name.unwrap_or_default(),
            size_gb: request.quantity_gb,
            datastore,
            thin,
            lazy_zeroed: !thin && request.vol_type == Some(1),
            independent: request.indep_disk.unwrap_or(false),
            persistent: request.persistent_disk.unwrap_or(true),
            custom_properties: request.custom_properties,
            ..Volume::default()
        });
        Ok(self.accept_volume(now, user, id, Work::CreateVolume { volume: id }))
    }

    pub fn change_volume(&mut self, id: u64, change: VolumeChange) -> Result<()> {
        let is_block_storage = !self.datastores[&self.volume(id)?.datastore].is_virtualised();
        if change.kind.as_deref().is_some_and(|kind| kind != "normal") {
            return codes::VOLUME_TYPE.refuse();
        }
        check_name(change.name.as_deref())?;
        self.volumes.change(id, |volume| {
            volume.name = change.name.unwrap_or_else(|| volume.name.clone());
            volume.independent =
                change.indep_disk.unwrap_or(volume.independent) || is_block_storage;
            volume.persistent = change.persistent_disk.unwrap_or(volume.persistent);
        });
        self.changed();
        Ok(())
    }

    /// Sets custom properties of a volume. An empty value removes a property.
    pub fn set_custom_properties(
        &mut self,
        urn: &str,
        changes: BTreeMap<String, String>,
    ) -> Result<()> {
        let volume = self.volume_of(urn)?;
        let id = volume.id;
        let mut properties = volume.custom_properties.clone();
        merge_properties(&mut properties, changes)?;
        self.volumes
            .change(id, |volume| volume.custom_properties = properties);
        self.changed();
        Ok(())
    }

    pub fn delete_volume(&mut self, now: u64, user: &str, id: u64) -> Result<Accepted> {
        let volume = self.volume(id)?;
        if volume.attachment.is_some() {
            return codes::VOLUME_BOUND.refuse();
        }
        match volume.status {
            VolumeStatus::Use => {}
            VolumeStatus::Creating => return codes::VOLUME_CREATING.refuse(),
            other => return Err(codes::VOLUME_STATE.because(other)),
        }
        self.volumes
            .change(id, |volume| volume.status = VolumeStatus::Deleting);
        Ok(self.accept_volume(now, user, id, Work::DeleteVolume { volume: id }))
    }

    /// Attaches a volume to a running or stopped VM.
    pub fn attach_volume(
        &mut self,
        now: u64,
        user: &str,
        vm: u64,
        request: &AttachRequest,
    ) -> Result<Accepted> {
        let release = self.policy.release;
        if self.vm(vm)?.is_template {
            return codes::TEMPLATE_CLONING_ATTACH.refuse();
        }
        let volume = self.volume_of(&request.vol_urn)?;
        match volume.attachment {
            Some(at) if at.vm == vm => return codes::ATTACHED_HERE.refuse(),
            Some(_) => return codes::ATTACHED_ELSEWHERE.refuse(),
            None => self.free_volume(volume.id)?,
        };
        let machine = self.idle(vm, "AttachVolume")?;
        let (can_plug, _) = self.hot_plug(machine.hardware.os_version);
        match machine.status {
            VmStatus::Stopped => {}
            VmStatus::Running if can_plug => {}
            VmStatus::Running => return codes::STOP_FIRST.refuse(),
            _ => return codes::RUNNING_OR_STOPPED.refuse(),
        }
        if self
            .hosts_with(machine.cluster, &[volume.datastore])
            .is_empty()
        {
            return codes::DATASTORE_NOT_CONNECTED.refuse();
        }
        let bus = Bus::parse(request.pci_type.as_deref(), release)?;
        let used: Vec<u32> = self
            .disks_of(vm)
            .iter()
            .filter(|(_, at)| at.bus == bus)
            .map(|(_, at)| at.sequence)
            .collect();
        let is_free =
            |sequence: &u32| bus.has_slot(*sequence, &self.policy) && !used.contains(sequence);
        let sequence = match request.sequence_num {
            Some(requested) => Some(requested).filter(is_free),
            None => (1..=bus.max_sequence(&self.policy)).find(is_free),
        };
        let Some(sequence) = sequence else {
            return Err(codes::SLOT_TAKEN
                .because(format!("sequenceNum {:?}, {}", request.sequence_num, bus)));
        };
        let id = volume.id;
        self.volumes.change(id, |volume| {
            volume.attachment = Some(Attachment {
                vm,
                sequence,
                bus,
                done: false,
                added: true,
            });
        });
        Ok(self.accept_vm(now, user, vm, Work::Attach { vm, volume: id }))
    }

    /// Detaches a volume. With `blank`, its content is erased.
    pub fn detach_volume(
        &mut self,
        now: u64,
        user: &str,
        vm: u64,
        urn: &str,
        blank: bool,
    ) -> Result<Accepted> {
        self.vm(vm)?;
        let volume = self.volume_of(urn)?;
        match volume.attachment {
            None => return codes::DETACHED_ALREADY.refuse(),
            Some(at) if at.vm != vm => return codes::NOT_ATTACHED.refuse(),
            Some(at) if at.is_system_disk() => return codes::SYSTEM_DISK.refuse(),
            Some(_) => {}
        }
        let machine = self.idle(vm, "DetachVolume")?;
        let (_, can_unplug) = self.hot_plug(machine.hardware.os_version);
        match machine.status {
            VmStatus::Stopped => {}
            VmStatus::Running if can_unplug => {}
            VmStatus::Running => return codes::NO_HOT_UNPLUG.refuse(),
            _ => return codes::RUNNING_OR_STOPPED.refuse(),
        }
        let volume = volume.id;
        Ok(self.accept_vm(now, user, vm, Work::Detach { vm, volume, blank }))
    }

    /// Expands a volume to a new total size. With `vm`, it must be attached to that VM, otherwise
    /// to none.
    pub fn expand_volume(
        &mut self,
        now: u64,
        user: &str,
        vm: Option<u64>,
        id: u64,
        size_mb: u64,
    ) -> Result<Accepted> {
        let volume = self.volume(id)?;
        match (vm, volume.attachment) {
            (None, Some(_)) => return codes::VOLUME_BOUND_EXPAND.refuse(),
            (Some(_), None) => return codes::VOLUME_IS_FREE.refuse(),
            (Some(vm), Some(at)) if at.vm != vm => return codes::VOLUME_ELSEWHERE.refuse(),
            _ => {}
        }
        if volume.status != VolumeStatus::Use {
            return Err(codes::VOLUME_STATE.because(volume.status));
        }
        if !size_mb.is_multiple_of(1024) {
            return Err(codes::BAD_PARAMETER.because("size must be a multiple of 1024 MB"));
        }
        let size_gb = size_mb / 1024;
        if size_gb <= volume.size_gb {
            return codes::NOT_LARGER.refuse();
        }
        self.check_volume(volume.datastore, size_gb, volume.thin, None)?;
        let added = space_gb(size_gb, volume.thin) - space_gb(volume.size_gb, volume.thin);
        if added > self.free_gb(volume.datastore) {
            return codes::VOLUME_NO_SPACE.refuse();
        }
        if let Some(vm) = vm
            && !matches!(
                self.idle(vm, "ExpandVolume")?.status,
                VmStatus::Running | VmStatus::Stopped
            )
        {
            return codes::RUNNING_OR_STOPPED.refuse();
        }
        let is_on_nas = self.datastores[&volume.datastore]
            .storage_type
            .eq_ignore_ascii_case("NAS");
        if is_on_nas && !volume.thin && self.is_running(vm) {
            return codes::THICK_ON_NAS.refuse();
        }
        self.volumes
            .change(id, |volume| volume.status = VolumeStatus::Resizing);
        Ok(self.accept_volume(
            now,
            user,
            id,
            Work::Expand {
                volume: id,
                vm,
                size_gb,
            },
        ))
    }

    fn is_running(&self, vm: Option<u64>) -> bool {
        vm.and_then(|vm| self.vms.get(&vm))
            .is_some_and(|vm| vm.status == VmStatus::Running)
    }

    /// Ends a successful task of a volume.
    pub(super) fn complete_volume(&mut self, now: u64, task: u64, work: &Work) {
        let id = work.volume().unwrap_or_default();
        if matches!(work, Work::DeleteVolume { .. }) {
            self.remove_volume(id);
            return self.succeed(now, task, None);
        }
        let is_unseen = !self.policy.disk_hot_expand
            && matches!(work, Work::Expand { vm, .. } if self.is_running(*vm));
        let effect = self.volumes.change(id, |volume| {
            match work {
                Work::CreateVolume { .. } => volume.status = VolumeStatus::Use,
                Work::Expand { size_gb, .. } => {
                    volume.size_gb = *size_gb;
                    volume.status = VolumeStatus::Use;
                }
                Work::Attach { .. } => {
                    volume.attachment = volume.attachment.map(|at| Attachment { done: true, ..at });
                }
                _ => volume.attachment = None,
            }
            let bytes = volume.bytes();
            match work {
                Work::CreateVolume { .. } | Work::Detach { blank: true, .. } => {
                    Some(Effect::BlankDisk { volume: id, bytes })
                }
                Work::Expand { vm, .. } => Some(Effect::SizeDisk {
                    volume: id,
                    bytes,
                    vm: vm.filter(|_| !is_unseen),
                }),
                _ => None,
            }
        });
        if let Work::Attach { vm, .. } | Work::Detach { vm, .. } = *work
            && self.is_running(Some(vm))
        {
            self.effects.push(Effect::ChangeDisks { vm });
        }
        self.effects.extend(effect.flatten());
        if is_unseen {
            self.fail(now, task, codes::EXPANDED_OFFLINE);
        } else {
            self.succeed(now, task, None);
        }
    }
}

/// Returns the maximum size of a volume on a type of storage.
fn max_volume_gb(storage_type: &str) -> u64 {
    match storage_type.to_ascii_lowercase().as_str() {
        "local" | "advancesan" => 2_048,
        "localpome" => 16_383,
        "lun" | "san" => 30 << 10,
        "dsware" | "fusionstorage" => 32_768,
        _ => 64 << 10,
    }
}

fn check_name(name: Option<&str>) -> Result<()> {
    if name.is_some_and(|name| name.chars().count() > 256) {
        return Err(codes::BAD_PARAMETER.because("name: at most 256 characters"));
    }
    Ok(())
}

pub(super) fn check_properties(properties: &BTreeMap<String, String>) -> Result<()> {
    if properties.len() > 10 {
        return codes::TOO_MANY_PROPERTIES.refuse();
    }
    if properties
        .iter()
        .any(|(key, value)| key.chars().count() > 128 || value.chars().count() > 256)
    {
        return Err(
            codes::BAD_PARAMETER.because("customProperties: names ≤128, values ≤256 characters")
        );
    }
    Ok(())
}

/// Changes custom properties. An empty value removes a property.
pub(super) fn merge_properties(
    into: &mut BTreeMap<String, String>,
    changes: BTreeMap<String, String>,
) -> Result<()> {
    for (key, value) in changes {
        if value.is_empty() {
            into.remove(&key);
        } else {
            into.insert(key, value);
        }
    }
    check_properties(into)
}
