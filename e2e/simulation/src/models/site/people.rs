//! What administrators do at the site, and the invariants that protect their data.

use std::collections::BTreeMap;

use cluster_api::labels::PRE_TERMINATE_HOOK;
use dcs_proto::v1::{self, PowerState};

use super::{PORT_GROUP_URN, Site, State};
use crate::{
    kinds::{CLUSTER, MACHINE},
    store::{at, is_deleting},
};

fn name_of(owner: Option<&v1::Owner>, field: fn(&v1::Owner) -> &String) -> &str {
    owner
        .and_then(|owner| field(owner).rsplit('/').next())
        .unwrap_or_default()
}

impl Site {
    /// Order: a VM that has booted is only stopped after the hooks of its Machine, which is being
    /// deleted.
    pub(super) fn check_order(&self, state: &State, urn: &str) {
        let Some(vm) = state
            .vms
            .get(urn)
            .filter(|_| state.networks.contains_key(urn))
        else {
            return;
        };
        let Some(machine) = self
            .store_of(vm.owner.as_ref())
            .get(MACHINE, name_of(vm.owner.as_ref(), |owner| &owner.resource))
        else {
            return;
        };
        let mut annotations = at(&machine, "/metadata/annotations")
            .and_then(|all| all.as_object())
            .into_iter()
            .flatten();
        if !is_deleting(&machine)
            || annotations.any(|(name, _)| name.starts_with(PRE_TERMINATE_HOOK))
        {
            self.report(
                "order",
                format!(
                    "VM {} is stopped before the drain and the hooks of its Machine",
                    vm.name
                ),
            );
        }
    }

    /// Data: a volume is only deleted with its Cluster, or if a user has given it up.
    pub(super) fn check_purpose(&self, state: &State, volume: &v1::Volume) {
        let cluster = self.store_of(volume.owner.as_ref()).get(
            CLUSTER,
            name_of(volume.owner.as_ref(), |owner| &owner.cluster),
        );
        if volume.owner.is_none()
            || cluster.is_some_and(|cluster| !is_deleting(&cluster))
                && !state.given_up.contains(&volume.urn)
        {
            self.report(
                "data",
                format!(
                    "volume {} is deleted, although nobody has asked for that",
                    volume.name
                ),
            );
        }
    }

    /// Data: a volume is only attached to VMs of its cluster.
    pub(super) fn check_cluster(&self, volume: &v1::Volume, vm: &v1::Machine) {
        let [of_volume, of_vm] =
            [&volume.owner, &vm.owner].map(|owner| name_of(owner.as_ref(), |owner| &owner.cluster));
        if of_volume != of_vm {
            self.report(
                "data",
                format!(
                    "volume {} of cluster {of_volume} is attached to a VM of {of_vm}",
                    volume.name
                ),
            );
        }
    }

    /// Attaches a volume of somebody else to a VM.
    pub fn attach_foreign_volume(&self, vm: &str, independent: bool) {
        let state = &mut *self.state.lock();
        let urn = format!("urn:volumes:{}", state.new_number());
        let Some(vm) = state.vms.values_mut().find(|found| found.name == vm) else {
            return;
        };
        let name = "db-data".to_owned();
        let bus = "VIRTIO".to_owned();
        vm.disks.push(v1::Disk {
            volume_urn: urn.clone(),
            name: name.clone(),
            sequence: 9,
            independent,
            bus,
            ..v1::Disk::default()
        });
        let volume = v1::Volume {
            urn: urn.clone(),
            name,
            bound: true,
            machine_urns: vec![vm.urn.clone()],
            ..v1::Volume::default()
        };
        state.volumes.insert(urn, volume);
    }

    /// Adds a running VM without a mark, whose guest reports these addresses. Returns its URN.
    pub fn add_foreign_vm(&self, name: &str, addresses: Vec<String>) -> String {
        let urn = format!("urn:vms:{name}");
        let state = &mut *self.state.lock();
        let nics = vec![v1::Nic {
            port_group_urn: PORT_GROUP_URN.to_owned(),
            addresses,
            ..v1::Nic::default()
        }];
        state.vms.insert(
            urn.clone(),
            v1::Machine {
                urn: urn.clone(),
                name: name.to_owned(),
                nics,
                ..Default::default()
            },
        );
        state.set_state(&urn, PowerState::Running);
        urn
    }

    /// Changes a VM. Returns whether it exists.
    pub fn change_vm(&self, name: &str, change: impl FnOnce(&mut v1::Machine)) -> bool {
        self.state
            .lock()
            .vms
            .values_mut()
            .find(|vm| vm.name == name)
            .map(change)
            .is_some()
    }

    /// Changes the volumes, which are given by their URNs.
    pub fn change_volumes<T>(
        &self,
        change: impl FnOnce(&mut BTreeMap<String, v1::Volume>) -> T,
    ) -> T {
        change(&mut self.state.lock().volumes)
    }

    /// Lets the provider find the data disks of a VM as volumes. The model otherwise lists only
    /// separate ones.
    pub fn list_disks_as_volumes(&self, name: &str) {
        let state = &mut *self.state.lock();
        let Some(vm) = state.vms.values().find(|vm| vm.name == name) else {
            return;
        };
        for disk in vm.disks.iter().skip(1) {
            let volume = v1::Volume {
                urn: disk.volume_urn.clone(),
                name: disk.name.clone(),
                size_gib: disk.size_gib,
                datastore_name: "ds".to_owned(),
                usable: true,
                bound: true,
                machine_urns: vec![vm.urn.clone()],
                ..v1::Volume::default()
            };
            state.volumes.insert(volume.urn.clone(), volume);
        }
    }

    /// Lets all running tasks fail.
    pub fn cancel_tasks(&self) {
        self.state
            .lock()
            .tasks
            .values_mut()
            .filter(|task| task.is_running())
            .for_each(|task| task.fails = true);
    }

    pub fn start_vm(&self, name: &str) {
        let state = &mut *self.state.lock();
        if let Some(urn) = state
            .vms
            .values()
            .find(|vm| vm.name == name)
            .map(|vm| vm.urn.clone())
        {
            state.set_state(&urn, PowerState::Running);
            self.boot(state, &urn);
        }
    }

    /// Lets the provider delete a volume.
    pub fn give_up_volume(&self, urn: &str) {
        self.state.lock().given_up.push(urn.to_owned());
    }

    pub fn has_volume(&self, urn: &str) -> bool {
        self.state.lock().volumes.contains_key(urn)
    }

    /// Checks that all attached persistent volumes have a size.
    pub fn check_sizes(&self, gib: u64) -> Result<(), String> {
        let state = self.state.lock();
        let other = state
            .volumes
            .values()
            .find(|volume| volume.bound && volume.owner.is_some() && volume.size_gib != gib);
        other.map_or(Ok(()), |volume| {
            Err(format!(
                "volume {} has {} GiB",
                volume.name, volume.size_gib
            ))
        })
    }

    /// Writes the marks of all VMs and volumes as another management cluster does that has got
    /// their objects.
    pub fn mark_for(&self, management_cluster: &str) {
        let state = &mut *self.state.lock();
        let owners = state
            .vms
            .values_mut()
            .map(|vm| &mut vm.owner)
            .chain(state.volumes.values_mut().map(|volume| &mut volume.owner));
        for owner in owners.flatten() {
            management_cluster.clone_into(&mut owner.management_cluster);
            owner.rival_management_cluster.clear();
        }
    }

    /// Adds a second management cluster to the marks of all VMs.
    pub fn contest_for(&self, rival: &str) {
        let state = &mut *self.state.lock();
        let marks = state.vms.values_mut().filter_map(|vm| vm.owner.as_mut());
        marks.for_each(|mark| rival.clone_into(&mut mark.rival_management_cluster));
    }

    /// Hides the marks of all VMs, as if another implementation of the API had created them.
    pub fn remove_marks(&self) {
        let state = &mut *self.state.lock();
        state.unmarked.extend(state.vms.keys().cloned());
    }

    /// Checks that each VM has a mark, and that each mark of a VM meets a condition.
    pub fn check_marks(&self, is_right: impl Fn(&v1::Owner) -> bool) -> Result<(), String> {
        let state = self.state.lock();
        let wrong = state
            .vms
            .values()
            .find(|vm| state.unmarked.contains(&vm.urn) || !vm.owner.iter().all(&is_right));
        wrong.map_or(Ok(()), |vm| {
            Err(format!("VM {} has the mark {:?}", vm.name, vm.owner))
        })
    }

    /// Checks that no volume shows the mark of a management cluster.
    pub fn check_volume_marks(&self, previous: &str) -> Result<(), String> {
        let state = self.state.lock();
        let mut marks = state
            .volumes
            .values()
            .filter_map(|volume| self.show_volume(volume.clone())?.owner);
        let old = marks.find(|mark| mark.management_cluster == previous);
        old.map_or(Ok(()), |mark| {
            Err(format!("{} has the old mark", mark.resource))
        })
    }

    pub fn stop_vm_named(&self, name: &str) {
        let state = &mut *self.state.lock();
        if let Some(urn) = state
            .vms
            .values()
            .find(|vm| vm.name == name)
            .map(|vm| vm.urn.clone())
        {
            state.set_state(&urn, PowerState::Stopped);
            self.workload.power_off(name);
        }
    }

    /// Deletes a VM, and keeps the volumes that were attached to it.
    pub fn remove_vm(&self, urn: &str) {
        let state = &mut *self.state.lock();
        state.networks.remove(urn);
        if let Some(vm) = state.vms.remove(urn) {
            self.workload.power_off(&vm.name);
            state
                .media
                .retain(|path, _| !path.starts_with(&format!("iso/{}-", vm.name)));
        }
        for volume in state
            .volumes
            .values_mut()
            .filter(|volume| volume.machine_urns == [urn])
        {
            volume.bound = false;
            volume.machine_urns = Vec::new();
        }
    }

    /// Deletes one of these volumes. Returns whether one exists.
    pub fn lose_volume(&self, urns: &[&str]) -> bool {
        let state = &mut *self.state.lock();
        let mut usable = state.volumes.iter().filter(|(_, volume)| volume.usable);
        let Some((urn, _)) = usable.find(|(urn, _)| urns.contains(&urn.as_str())) else {
            return false;
        };
        let urn = urn.clone();
        state.volumes.remove(&urn);
        state
            .vms
            .values_mut()
            .for_each(|vm| vm.disks.retain(|disk| disk.volume_urn != urn));
        true
    }
}
