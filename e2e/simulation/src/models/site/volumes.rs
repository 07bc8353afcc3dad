//! Volumes that survive VMs.

use dcs_controller::{api::POOL_FINALIZER, records::ip_claims};
use dcs_proto::{
    MachineError,
    error::Reason,
    owner::OwnerKind,
    v1::{self, PowerState},
};
use serde_json::Value;

use super::{Answer, Defect, Operation, Site, State, Surprise, defects::unknown_error, finished};
use crate::{
    journal::Violation,
    kinds::{ATTACHMENT, DCS_POOL},
    store::{is_deleting, items, text},
};

fn is_for_pods(owner: Option<&v1::Owner>) -> bool {
    matches!(
        owner.map(v1::Owner::kind),
        Some(OwnerKind::PodVolumes { .. })
    )
}

/// Pools wait for their own tasks. Pods share their VM, and tell a busy one from a refusal.
fn busy(error: MachineError) -> MachineError {
    MachineError::new(Reason::Busy, error.message).with_code("10300421")
}

impl Site {
    pub(super) fn create_volume(&self, request: v1::CreateVolumeRequest, fails: bool) -> v1::Task {
        let state = &mut *self.state.lock();
        if let Some(known) = state
            .volumes
            .values()
            .find(|volume| volume.name == request.name)
        {
            return finished(&known.urn);
        }
        if !is_for_pods(request.owner.as_ref()) {
            self.check_finalizer(
                DCS_POOL,
                request.owner.as_ref(),
                POOL_FINALIZER,
                &format!("volume {}", request.name),
            );
        }
        let urn = format!("urn:volumes:{}", state.new_number());
        let volume = v1::Volume {
            urn: urn.clone(),
            serial: urn.clone(),
            name: request.name,
            size_gib: request.size_gib,
            datastore_urn: request.datastore_urn,
            datastore_name: "ds".to_owned(),
            independent: true,
            persistent: true,
            owner: request.owner,
            ..v1::Volume::default()
        };
        state.volumes.insert(urn.clone(), volume);
        self.start_task(state, &urn.clone(), Operation::CreateVolume(urn), fails)
    }

    pub(super) fn attach_volume(
        &self,
        request: &v1::AttachVolumeRequest,
        fails: bool,
    ) -> Answer<v1::Task> {
        let state = &mut *self.state.lock();
        let volume = state.volume(&request.volume_urn)?;
        self.check_cluster(volume, state.vm(&request.machine_urn)?);
        if volume.bound && !volume.machine_urns.contains(&request.machine_urn) {
            let message = format!(
                "{} is attached to another VM than {}",
                volume.urn, request.machine_urn
            );
            self.report("safe volumes", message);
        }
        if volume.bound {
            return Err(MachineError::new(
                Reason::Conflict,
                "the volume is attached",
            ));
        }
        if is_for_pods(request.owner.as_ref()) {
            state
                .idle_vm(&request.machine_urn, &[PowerState::Running])
                .map_err(busy)?;
        }
        state.idle_vm(
            &request.machine_urn,
            &[PowerState::Stopped, PowerState::Running],
        )?;
        state
            .volumes
            .entry(request.volume_urn.clone())
            .and_modify(|volume| volume.bound = true);
        let operation = Operation::AttachVolume {
            volume: request.volume_urn.clone(),
            vm: request.machine_urn.clone(),
            sequence: request.sequence,
            bus: request.bus.clone(),
        };
        Ok(self.start_task(state, &request.machine_urn, operation, fails))
    }

    pub(super) fn detach_volume(
        &self,
        request: &v1::DetachVolumeRequest,
        fails: bool,
    ) -> Answer<v1::Task> {
        let state = &mut *self.state.lock();
        if !state
            .vm(&request.machine_urn)?
            .disks
            .iter()
            .any(|disk| disk.volume_urn == request.volume_urn)
        {
            return Ok(finished(&request.machine_urn));
        }
        if is_for_pods(request.owner.as_ref()) {
            self.check_unplug(state, request)?;
        } else {
            state.idle_vm(&request.machine_urn, &[PowerState::Stopped])?;
        }
        let operation = Operation::DetachVolume {
            volume: request.volume_urn.clone(),
            vm: request.machine_urn.clone(),
        };
        Ok(self.start_task(state, &request.machine_urn, operation, fails))
    }

    /// A volume is not taken from a Node that was told that it has it.
    fn check_unplug(&self, state: &State, request: &v1::DetachVolumeRequest) -> Answer<()> {
        let vm = state
            .idle_vm(
                &request.machine_urn,
                &[PowerState::Stopped, PowerState::Running],
            )
            .map_err(busy)?;
        if vm.state() == PowerState::Running && self.has(Defect::NoHotUnplug) {
            return Err(MachineError::new(Reason::Unsupported, "stop the VM").with_code("10300569"));
        }
        if vm.state() == PowerState::Running && self.has(Defect::HotUnplug(Surprise::UnknownError))
        {
            return Err(unknown_error());
        }
        let name = &state.volume(&request.volume_urn)?.name;
        for attachment in self.workload.store().within("").list(ATTACHMENT) {
            if name.ends_with(text(&attachment, "/spec/source/persistentVolumeName"))
                && attachment["spec"]["nodeName"] == vm.name
                && attachment["status"]["attached"] == true
                && !is_deleting(&attachment)
            {
                self.report(
                    "safe volumes",
                    format!("{name} is detached while {} uses it", vm.name),
                );
            }
        }
        Ok(())
    }

    /// A volume is not deleted while it is attached or its pool entry is claimed.
    pub(super) fn delete_volume(
        &self,
        request: &v1::DeleteVolumeRequest,
        fails: bool,
    ) -> Answer<v1::Task> {
        let state = &mut *self.state.lock();
        let Some(volume) = state
            .volumes
            .get(&request.urn)
            .filter(|_| !self.has(Defect::DeniesAll))
        else {
            return Ok(finished(&request.urn));
        };
        if volume.bound {
            self.report(
                "safe volumes",
                format!("{} is to be deleted while it is attached", volume.name),
            );
            return Err(MachineError::new(
                Reason::Conflict,
                "the volume is attached",
            ));
        }
        self.check_purpose(state, volume);
        if self.is_claimed(&volume.urn) {
            self.report(
                "safe volumes",
                format!(
                    "{} is to be deleted while its pool entry is claimed",
                    volume.name
                ),
            );
        }
        if state.running_task(&request.urn).is_some() {
            return Err(MachineError::new(Reason::Conflict, "the volume has a task"));
        }
        Ok(self.start_task(
            state,
            &request.urn,
            Operation::DeleteVolume(request.urn.clone()),
            fails,
        ))
    }

    /// Whether a machine has claimed the pool entry of a volume.
    fn is_claimed(&self, urn: &str) -> bool {
        self.store.list(DCS_POOL).iter().any(|pool| {
            let claims = pool["metadata"]["annotations"][ip_claims::ANNOTATION]
                .as_str()
                .unwrap_or("{}");
            let claims: Value = serde_json::from_str(claims).unwrap_or_default();
            items(pool, "/status/persistentDiskStatus").any(|disk| {
                text(disk, "/volumeUrn") == urn && claims.get(text(disk, "/ip")).is_some()
            })
        })
    }
}

impl State {
    pub(super) fn volume(&self, urn: &str) -> Answer<&v1::Volume> {
        let missing =
            || MachineError::new(Reason::NotFound, format!("volume {urn} does not exist"));
        self.volumes.get(urn).ok_or_else(missing)
    }

    pub(super) fn find_volumes(&self, request: &v1::FindVolumesRequest) -> Vec<v1::Volume> {
        let matches = |volume: &&v1::Volume| {
            if !request.urn.is_empty() {
                volume.urn == request.urn
            } else if !request.name.is_empty() {
                volume.name == request.name
            } else {
                volume.name.starts_with(&request.name_prefix)
            }
        };
        let mut found: Vec<_> = self.volumes.values().filter(matches).cloned().collect();
        for volume in &mut found {
            volume.usable &= !self.tasks.values().any(|task| {
                task.is_running()
                    && is_for_pods(volume.owner.as_ref())
                    && matches!(&task.operation, Operation::GrowDisk { volume: urn, .. } | Operation::DeleteVolume(urn) if *urn == volume.urn)
            });
            if !request.name_prefix.is_empty() && is_for_pods(volume.owner.as_ref()) {
                volume.machine_urns.clear();
            }
        }
        found
    }

    /// Applies the operation of a volume's task that has ended.
    pub(super) fn apply_to_volume(&mut self, operation: &Operation, succeeds: bool) {
        match operation {
            Operation::CreateVolume(urn) if succeeds => {
                self.volumes
                    .entry(urn.clone())
                    .and_modify(|volume| volume.usable = true);
            }
            Operation::CreateVolume(urn) => drop(self.volumes.remove(urn)),
            Operation::AttachVolume {
                volume,
                vm,
                sequence,
                bus,
            } => {
                let Some(volume) = self.volumes.get_mut(volume) else {
                    return;
                };
                let Some(machine) = self.vms.get_mut(vm).filter(|_| succeeds) else {
                    volume.bound = false;
                    return;
                };
                volume.machine_urns = vec![vm.clone()];
                machine.disks.push(v1::Disk {
                    volume_urn: volume.urn.clone(),
                    name: volume.name.clone(),
                    sequence: *sequence,
                    size_gib: volume.size_gib,
                    datastore_urn: volume.datastore_urn.clone(),
                    independent: true,
                    bus: bus.clone(),
                    serial: if is_for_pods(volume.owner.as_ref()) {
                        volume.serial.clone()
                    } else {
                        String::new()
                    },
                });
            }
            Operation::DetachVolume { volume, vm } if succeeds => {
                if let Some(vm) = self.vms.get_mut(vm) {
                    vm.disks.retain(|disk| disk.volume_urn != *volume);
                }
                if let Some(volume) = self.volumes.get_mut(volume) {
                    volume.bound = false;
                    volume.machine_urns = Vec::new();
                }
            }
            Operation::DeleteVolume(urn) if succeeds => drop(self.volumes.remove(urn)),
            _ => {}
        }
    }

    /// A volume is attached, or being attached, to one VM.
    pub(super) fn check_volumes(&self) -> Result<(), Violation> {
        for urn in self.volumes.keys() {
            let attached = self
                .vms
                .values()
                .filter(|vm| vm.disks.iter().any(|disk| disk.volume_urn == *urn));
            let attaching = self
                .tasks
                .values()
                .filter(|task| task.is_running())
                .filter_map(|task| {
                    let Operation::AttachVolume { volume, vm, .. } = &task.operation else {
                        return None;
                    };
                    (volume == urn).then_some(vm.as_str())
                });
            let mut vms: Vec<_> = attached
                .map(|vm| vm.urn.as_str())
                .chain(attaching)
                .collect();
            vms.dedup();
            if vms.len() > 1 {
                return Err(Violation::new(
                    "safe volumes",
                    format!("{urn} is attached to {}", vms.join(" and ")),
                ));
            }
        }
        Ok(())
    }
}
