//! Cloning of VMs and VM templates.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::Value;

use super::{
    Attachment, Bus, Effect, Entity, Firmware, Nic, Result, Site, Vm, VmStatus, Volume,
    VolumeStatus,
    cdrom::{self, Medium},
    codes, customization,
    policy::Release,
    space_gb,
    tasks::{Accepted, Work},
    volumes::check_properties,
};

/// The system disk's sequence number.
const SYSTEM_DISK: u32 = 1;

/// Body of the clone call. Like VRM, the simulator ignores unknown fields.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct CloneRequest {
    name: Option<String>,
    description: Option<String>,
    group: Option<String>,
    location: Option<String>,
    parent_obj_urn: Option<String>,
    is_template: Option<bool>,
    is_link_clone: Option<bool>,
    auto_boot: Option<bool>,
    is_binding_host: Option<bool>,
    #[serde(rename = "clonedVmUUID")]
    cloned_vm_uuid: Option<String>,
    os_options: Option<Value>,
    vm_config: Option<ConfigRequest>,
    vm_customization: Option<Value>,
    custom_properties: Option<BTreeMap<String, String>>,
    cd_rom_protocol: Option<String>,
    cd_rom_device_path: Option<String>,
    cd_rom_attach_at_power_on: Option<bool>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct ConfigRequest {
    pub cpu: Option<CpuRequest>,
    pub memory: Option<MemoryRequest>,
    pub disks: Option<Vec<DiskRequest>>,
    pub nics: Option<Vec<NicRequest>>,
    pub properties: PropertiesRequest,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct PropertiesRequest {
    /// Only imports set it. Clones have that of their original.
    pub boot_firmware: Option<Firmware>,
    /// VRM spells the field this way.
    reover_by_host: bool,
    pub is_auto_upgrade: Option<bool>,
}

#[derive(Clone, Debug, Deserialize)]
pub(super) struct CpuRequest {
    pub quantity: u32,
}

#[derive(Clone, Debug, Deserialize)]
pub(super) struct MemoryRequest {
    #[serde(rename = "quantityMB", alias = "quantityMb")]
    pub quantity_mb: u64,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct DiskRequest {
    sequence_num: u32,
    pci_type: Option<String>,
    #[serde(rename = "quantityGB", alias = "quantityGb")]
    quantity_gb: Option<u64>,
    datastore_urn: Option<String>,
    /// An existing volume, which is attached instead of a new one.
    volume_urn: Option<String>,
    is_data_copy: Option<bool>,
    is_thin: Option<bool>,
    indep_disk: Option<bool>,
    persistent_disk: Option<bool>,
    vol_type: Option<u8>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct NicRequest {
    name: Option<String>,
    port_group_urn: Option<String>,
    sequence_num: Option<u32>,
}

impl Site {
    /// Creates a VM or VM template from another one. It exists immediately, in state `creating`.
    pub fn clone_vm(
        &mut self,
        now: u64,
        user: &str,
        source: u64,
        request: CloneRequest,
    ) -> Result<Accepted> {
        let original = self.clone_source(source)?;
        let name = request.name.clone().unwrap_or_default();
        check_texts(
            Some(&name),
            request.description.as_deref(),
            request.group.as_deref(),
        )?;
        if request.is_link_clone == Some(true) {
            return Err(codes::BAD_PARAMETER
                .because("isLinkClone: the site does not support linked clones"));
        }
        check_properties(
            request
                .custom_properties
                .as_ref()
                .unwrap_or(&BTreeMap::new()),
        )?;
        let uuid = match &request.cloned_vm_uuid {
            None => self.new_uuid(),
            Some(text) => self.check_uuid(text)?,
        };
        let binds_host = request.is_binding_host == Some(true);
        let (cluster, host) =
            self.clone_location(request.location.as_deref(), &original, binds_host)?;
        let folder = match request.parent_obj_urn.as_deref() {
            None => original.folder,
            urn => self.folder_of(urn)?,
        };
        let config = request.vm_config.clone().unwrap_or_default();
        let cpus = config.cpu.map_or(original.cpus, |cpu| cpu.quantity);
        let memory_mb = config
            .memory
            .map_or(original.memory_mb, |memory| memory.quantity_mb);
        check_sizes(cpus, memory_mb)?;
        let disks = self.plan_disks(&original, config.disks.as_deref())?;
        self.check_space(cluster, &disks)?;
        let nics = self.plan_nics(&original, config.nics.as_deref())?;
        let customization = request.vm_customization.clone().unwrap_or_default();
        customization::check(&customization, nics.len(), self.policy.release)?;
        let medium = self.clone_medium(&request, now)?;
        if medium.is_some() && !original.hardware.cdrom {
            return codes::NO_CD_DRIVE.refuse();
        }

        let templates = (original.is_template, request.is_template == Some(true));
        let vm = Vm {
            uuid,
            name: name.clone(),
            description: request.description.unwrap_or_default(),
            group: request.group,
            custom_properties: request.custom_properties.unwrap_or_default(),
            is_template: templates.1,
            image: original.image,
            hardware: original.hardware,
            folder: if self.policy.clone_takes_folder {
                folder
            } else {
                original.folder
            },
            cluster,
            host,
            bound_to_host: host.is_some(),
            starts_with_host: config.properties.reover_by_host,
            keeps_tools: config.properties.is_auto_upgrade == Some(false),
            cpus,
            memory_mb,
            nics,
            medium,
            os_options: request.os_options.unwrap_or_default(),
            customization,
            created: now,
            ..Vm::default()
        };
        let id = self.add_with_devices(vm, disks);
        let boot = request.auto_boot.unwrap_or(true) && !templates.1;
        Ok(self.accept(
            now,
            user,
            Work::Deploy {
                vm: id,
                source,
                boot,
                templates,
            },
            Entity::Vm(id),
            name,
        ))
    }

    /// Adds a VM with its planned NICs and disks. Returns its ID.
    pub(super) fn add_with_devices(&mut self, mut vm: Vm, disks: Vec<(Volume, Attachment)>) -> u64 {
        vm.nics = vm.nics.into_iter().map(|nic| self.new_nic(nic)).collect();
        let name = vm.name.clone();
        let id = self.add_vm(vm);
        for (disk, at) in disks {
            let at = Attachment { vm: id, ..at };
            let name = if disk.id == 0 {
                at.disk_name(&name)
            } else {
                disk.name
            };
            self.add_volume(Volume {
                name,
                attachment: Some(at),
                ..disk
            });
        }
        id
    }

    /// Returns a copy of the VM or VM template that is cloned. Several clones of it can be created
    /// at the same time.
    fn clone_source(&self, id: u64) -> Result<Vm> {
        let vm = self.vm(id)?;
        self.check_task(vm, "CloneVM")?;
        match (vm.is_template, vm.status) {
            (_, VmStatus::Stopped) => Ok(vm.clone()),
            (false, VmStatus::Running) => codes::STOP_FIRST.refuse(),
            (_, other) => Err(codes::VM_STATE.because(other)),
        }
    }

    /// Returns the compute cluster of a clone, and its host if it is bound to one.
    pub(super) fn clone_location(
        &self,
        urn: Option<&str>,
        original: &Vm,
        binds_host: bool,
    ) -> Result<(u64, Option<u64>)> {
        match urn.map(|urn| self.parse(urn)) {
            None | Some(Some(Entity::Cluster(_))) if binds_host => {
                Err(codes::BAD_LOCATION.because("isBindingHost requires a host as location"))
            }
            None => Ok((original.cluster, None)),
            Some(Some(Entity::Cluster(id))) if self.clusters.contains_key(&id) => Ok((id, None)),
            Some(Some(Entity::Host(id))) if binds_host => self
                .hosts
                .get(&id)
                .map(|host| (host.cluster, Some(id)))
                .ok_or_else(|| codes::BAD_LOCATION.into()),
            Some(_) => Err(codes::BAD_LOCATION.because(urn.unwrap_or_default())),
        }
    }

    fn check_uuid(&self, text: &str) -> Result<String> {
        // VRM accepts no other notation than the one with hyphens.
        let uuid = uuid::Uuid::parse_str(text)
            .ok()
            .filter(|_| text.len() == 36)
            .map(|uuid| uuid.to_string());
        let uuid = uuid.ok_or_else(|| {
            codes::BAD_PARAMETER.because(format!("clonedVmUUID: {text:?} is not a UUID"))
        })?;
        if self.vms.values().any(|vm| vm.uuid == uuid) {
            return codes::UUID_USED.refuse();
        }
        Ok(uuid)
    }

    /// Returns the datastore of a URN if volumes can be created on it.
    pub(super) fn usable_datastore(&self, urn: &str) -> Result<u64> {
        let Some(Entity::Datastore(id)) = self.parse(urn) else {
            return Err(codes::BAD_URN.because(format!("datastoreUrn {urn:?}")));
        };
        let datastore = self
            .datastores
            .get(&id)
            .ok_or_else(|| codes::DATASTORE_NOT_FOUND.because(urn))?;
        match datastore.status.as_str() {
            "NORMAL" => Ok(id),
            "READONLY" | "WRITE_PROTECT" => codes::DATASTORE_READ_ONLY.refuse(),
            "ABNORMAL" => codes::DATASTORE_ABNORMAL.refuse(),
            other => Err(codes::DATASTORE_STATE.because(other)),
        }
    }

    /// Determines the disks of a clone. Without `requested`, they are copies of the original's. New
    /// ones have no ID.
    pub(super) fn plan_disks(
        &self,
        original: &Vm,
        requested: Option<&[DiskRequest]>,
    ) -> Result<Vec<(Volume, Attachment)>> {
        let originals = self.disks_of(original.id);
        let Some(requested) = requested else {
            let copy = |volume: &Volume| Volume {
                size_gb: volume.size_gb,
                datastore: volume.datastore,
                thin: volume.thin,
                persistent: true,
                ..Volume::default()
            };
            return Ok(originals
                .into_iter()
                .map(|(volume, at)| (copy(volume), at))
                .collect());
        };
        let max = if self.policy.release == Release::R6 {
            11
        } else {
            25
        };
        if requested.len() > max {
            return Err(
                codes::BAD_DISKS.because(format!("{} disks, at most {max}", requested.len()))
            );
        }
        let plan = |disk: &DiskRequest| {
            self.plan_disk(
                originals
                    .iter()
                    .find(|(_, at)| at.sequence == disk.sequence_num),
                disk,
            )
        };
        let planned: Vec<_> = requested.iter().map(plan).collect::<Result<_>>()?;
        let mut sequences = BTreeSet::new();
        let mut volumes = BTreeSet::new();
        for (volume, at) in &planned {
            if !at.bus.has_slot(at.sequence, &self.policy) || !sequences.insert(at.sequence) {
                return Err(codes::SLOT_TAKEN.because(format!("sequenceNum {}", at.sequence)));
            }
            if volume.id != 0 && !volumes.insert(volume.id) {
                return Err(codes::BAD_DISKS.because("volumeUrn: two disks have the same volume"));
            }
        }
        if !sequences.contains(&SYSTEM_DISK) {
            return Err(codes::BAD_DISKS.because("the system disk (sequenceNum 1) is missing"));
        }
        Ok(planned)
    }

    /// Determines a disk. By default it is a copy of the original's disk with the same sequence
    /// number.
    fn plan_disk(
        &self,
        original: Option<&(&Volume, Attachment)>,
        disk: &DiskRequest,
    ) -> Result<(Volume, Attachment)> {
        let sequence = disk.sequence_num;
        if sequence == SYSTEM_DISK
            && (disk.volume_urn.is_some() || disk.is_data_copy == Some(false))
        {
            return Err(codes::BAD_DISKS.because("the system disk (sequenceNum 1) must be a copy"));
        }
        let bus = match (disk.pci_type.as_deref(), original) {
            (None, Some((_, at))) => at.bus,
            (name, _) => Bus::parse(name, self.policy.release)?,
        };
        let volume = match &disk.volume_urn {
            Some(urn) => {
                let Some(Entity::Volume(volume)) = self.parse(urn) else {
                    return codes::BAD_URN.refuse();
                };
                self.free_volume(volume)?.clone()
            }
            None => self.plan_volume(original.map(|(volume, _)| *volume), disk)?,
        };
        Ok((
            volume,
            Attachment {
                vm: 0,
                sequence,
                bus,
                done: true,
                added: false,
            },
        ))
    }

    fn plan_volume(&self, original: Option<&Volume>, disk: &DiskRequest) -> Result<Volume> {
        let missing = |field: &str| {
            codes::BAD_DISKS.because(format!("disk {}: {field} is missing", disk.sequence_num))
        };
        let datastore = self.usable_datastore(
            disk.datastore_urn
                .as_deref()
                .ok_or_else(|| missing("datastoreUrn"))?,
        )?;
        let copied = original
            .filter(|_| disk.is_data_copy.unwrap_or(true))
            .map(|volume| volume.size_gb);
        let size_gb = match (copied, disk.quantity_gb) {
            (Some(size), Some(requested)) if self.policy.clone_grows_disks => requested.max(size),
            (Some(size), _) => size,
            (None, Some(requested)) if requested > 0 => requested,
            (None, _) => return Err(missing("quantityGB")),
        };
        let thin = disk.is_thin.unwrap_or(false);
        self.check_volume(datastore, size_gb, thin, disk.vol_type)?;
        let lazy_zeroed = !thin && disk.vol_type == Some(1);
        let independent = disk.indep_disk.unwrap_or(false);
        let persistent = disk.persistent_disk.unwrap_or(true);
        Ok(Volume {
            size_gb,
            datastore,
            thin,
            lazy_zeroed,
            independent,
            persistent,
            ..Volume::default()
        })
    }

    /// Checks that the datastores have enough space, and that one host is connected to all of them.
    pub(super) fn check_space(&self, cluster: u64, disks: &[(Volume, Attachment)]) -> Result<()> {
        let mut required: BTreeMap<u64, u64> = BTreeMap::new();
        for (volume, _) in disks {
            let gb = if volume.id == 0 {
                space_gb(volume.size_gb, volume.thin)
            } else {
                0
            };
            *required.entry(volume.datastore).or_default() += gb;
        }
        for (datastore, gb) in &required {
            let free = self.free_gb(*datastore);
            if *gb > free {
                let name = &self.datastores[datastore].name;
                return Err(
                    codes::NO_SPACE.because(format!("{name}: {gb} GB required, {free} GB free"))
                );
            }
        }
        let datastores: Vec<u64> = required.into_keys().collect();
        if self.hosts_with(cluster, &datastores).is_empty() {
            return Err(codes::NO_PLACEMENT
                .because("no host of the cluster is connected to all datastores of the VM"));
        }
        Ok(())
    }

    /// Determines the NICs of a clone. Without `requested`, they are those of the original.
    pub(super) fn plan_nics(
        &self,
        source: &Vm,
        requested: Option<&[NicRequest]>,
    ) -> Result<Vec<Nic>> {
        let Some(requested) = requested else {
            return Ok(source.nics.clone());
        };
        if requested.len() > 12 {
            return Err(codes::BAD_NICS.because("at most 12 NICs"));
        }
        let mut names = BTreeSet::new();
        let mut sequences = BTreeSet::new();
        let mut planned = vec![];
        for (index, nic) in requested.iter().enumerate() {
            let name = nic
                .name
                .clone()
                .unwrap_or_else(|| format!("Network Adapter {index}"));
            let sequence = nic
                .sequence_num
                .unwrap_or(u32::try_from(index).unwrap_or(u32::MAX));
            if !names.insert(name.clone()) || !sequences.insert(sequence) || sequence > 15 {
                return Err(
                    codes::BAD_NICS.because(format!("NIC {name:?}, sequenceNum {sequence}"))
                );
            }
            let original = source.nics.iter().find(|known| known.name == name);
            let port_group = match (&nic.port_group_urn, original) {
                (Some(urn), _) => self.port_group(urn)?,
                (None, Some(original)) => original.port_group,
                (None, None) => {
                    return Err(
                        codes::BAD_NICS.because(format!("NIC {name:?} has no portGroupUrn"))
                    );
                }
            };
            planned.push(Nic {
                name,
                sequence,
                port_group,
                ..Nic::default()
            });
        }
        planned.sort_by_key(|nic| nic.sequence);
        Ok(planned)
    }

    fn port_group(&self, urn: &str) -> Result<u64> {
        match self.parse(urn) {
            Some(Entity::PortGroup(switch, id))
                if self
                    .port_groups
                    .get(&id)
                    .is_some_and(|group| group.switch == switch) =>
            {
                Ok(id)
            }
            _ => Err(codes::PORT_GROUP_NOT_FOUND.because(urn)),
        }
    }

    /// Returns the medium of a clone. Release 6 ignores the fields.
    fn clone_medium(&self, request: &CloneRequest, now: u64) -> Result<Option<Medium>> {
        let path = request
            .cd_rom_device_path
            .as_deref()
            .filter(|_| self.policy.release != Release::R6);
        let Some(path) = path else { return Ok(None) };
        let medium = Medium::new(
            path,
            request.cd_rom_protocol.as_deref(),
            self.policy.release,
            now,
        )?;
        if medium.protocol != cdrom::FILE {
            return codes::CD_PROTOCOL.refuse();
        }
        self.medium_file(&medium)?;
        Ok(Some(medium).filter(|_| request.cd_rom_attach_at_power_on == Some(true)))
    }

    /// Ends a successful deployment, or starts the VM as its second part.
    pub(super) fn deployed(&mut self, now: u64, task: u64, id: u64, boot: bool) {
        for (volume, bytes) in self.new_disks(id) {
            self.volumes
                .change(volume, |volume| volume.status = VolumeStatus::Use);
            self.effects.push(Effect::BlankDisk { volume, bytes });
        }
        self.update_vm(id, |vm| vm.status = VmStatus::Stopped);
        if boot {
            self.place_and_start(now, task, id, true);
        } else {
            self.succeed(now, task, None);
        }
    }

    /// Returns the disks that a deployment creates, with their sizes in bytes.
    fn new_disks(&self, vm: u64) -> Vec<(u64, u64)> {
        let created = self
            .volumes
            .of_vm(vm)
            .filter(|volume| volume.status == VolumeStatus::Creating);
        created.map(|volume| (volume.id, volume.bytes())).collect()
    }

    /// Ends a failed deployment. A VM without disks remains unless `vanish` is true. Volumes that
    /// existed before are detached.
    pub(super) fn deploy_failed(&mut self, id: u64, vanish: bool) {
        for (volume, _) in self.new_disks(id) {
            self.volumes.remove(volume);
        }
        let existing: Vec<u64> = self.volumes.of_vm(id).map(|volume| volume.id).collect();
        for volume in existing {
            self.volumes
                .change(volume, |volume| volume.attachment = None);
        }
        if vanish {
            self.vms.remove(&id);
        }
        self.update_vm(id, |vm| vm.status = VmStatus::Stopped);
    }
}

/// Checks the lengths of the texts of a VM.
pub(super) fn check_texts(
    name: Option<&str>,
    description: Option<&str>,
    group: Option<&str>,
) -> Result<()> {
    let is_long =
        |text: Option<&str>, max: usize| text.is_some_and(|text| text.chars().count() > max);
    if is_long(name, 256) || is_long(description, 1024) || is_long(group, 1024) {
        return Err(codes::BAD_PARAMETER
            .because("name: at most 256 characters, description and group: 1024"));
    }
    Ok(())
}

/// Checks the number of virtual CPUs and the size of the memory.
pub(super) fn check_sizes(cpus: u32, memory_mb: u64) -> Result<()> {
    if !(1..=64).contains(&cpus) || !(128..=1_048_576).contains(&memory_mb) {
        return Err(codes::BAD_PARAMETER
            .because("cpu.quantity must be 1…64, memory.quantityMB 128…1048576"));
    }
    Ok(())
}
