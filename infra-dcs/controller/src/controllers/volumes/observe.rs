//! Finds the nodes of a cluster in the caches, and reads its tasks and volumes from the site.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use dcs_proto::{
    MachineError,
    error::Reason,
    v1::{self, TaskState},
};
use kube::ResourceExt;
use manager::ObjectKey;

use super::{
    inventory::{Inventory, Node},
    objects::Objects,
    work::Work,
};
use crate::{api::DCSMachine, caches::Caches, records::machine::is_copy, site::Site};

/// Time within which the site shows the effect of a call whose response was lost.
const LATE_EFFECT: Duration = Duration::from_secs(120);

/// Returns the nodes of a Cluster. A copy of its objects has none, so it serves no request.
pub(super) fn nodes(caches: &Caches, cluster: &ObjectKey) -> Vec<Node> {
    let node = |machine: &DCSMachine| {
        let owner = caches.owner_of(machine).filter(|_| !is_copy(machine))?;
        let mut conditions = owner.conditions().iter();
        Some(Node {
            name: owner.node_name()?.to_owned(),
            vm: machine.spec.vm_urn.clone()?,
            machine: machine.name_any(),
            is_control_plane: owner.is_control_plane(),
            is_ready: conditions.any(|found| found.type_ == "NodeReady" && found.status == "True"),
            is_ending: owner.is_ready_for_termination(),
        })
    };
    caches
        .machines_of_cluster(cluster)
        .iter()
        .filter_map(|machine| node(machine))
        .collect()
}

/// Removes the tasks that have ended, and returns whether there were any.
pub(super) async fn end_tasks(
    site: &Site,
    work: &mut Work,
    inventory: &mut Inventory,
    now: Duration,
) -> bool {
    let mut ended = Vec::new();
    for (volume, task) in &work.tasks {
        let is_old = now >= task.since + LATE_EFFECT;
        let failure = match task.id.as_deref() {
            None if is_old => None,
            None => continue,
            Some("") => None,
            Some(id) => match site.task(id).await {
                Ok(found) if found.state() != TaskState::Running => found.failure,
                Err(error) if is_old && error.is_refusal() => None,
                Ok(_) | Err(_) => continue,
            },
        };
        if let Some(progress) = work.requests.get_mut(&task.request) {
            progress.failure = failure.map(|failure| MachineError::from(&failure).into());
        }
        ended.push(volume.clone());
    }
    work.tasks.retain(|volume, _| !ended.contains(volume));
    for volume in inventory
        .volumes
        .values_mut()
        .filter(|volume| ended.contains(&volume.name))
    {
        volume.machine_urns.clear();
    }
    !ended.is_empty()
}

/// Reads the volumes of one cluster.
pub(super) struct Reader<'a> {
    pub site: &'a Site,
    pub owner: &'a v1::Owner,
    pub nodes: &'a [Node],
    pub objects: &'a Objects,
    pub work: &'a Work,
}

type Volumes = BTreeMap<String, v1::Volume>;

impl Reader<'_> {
    /// While nothing changes, this needs only one list.
    pub async fn refresh(&self, inventory: &mut Inventory) -> Result<(), MachineError> {
        let mut volumes = list(self.site, self.owner, inventory).await?;
        for (serial, volume) in &mut volumes {
            if let Some(known) = inventory.volumes.get(serial)
                && volume.bound
                && volume.machine_urns.is_empty()
                && self
                    .nodes
                    .iter()
                    .any(|node| known.machine_urns.contains(&node.vm))
            {
                volume.machine_urns = known.machine_urns.clone();
            }
        }
        self.find_holders(&mut volumes).await?;
        inventory.volumes = volumes;
        Ok(())
    }

    /// A list shows only whether a volume is attached. Most are where the cluster wants them, so
    /// one read of a VM explains several. A volume whose holder cannot be read waits alone.
    async fn find_holders(&self, volumes: &mut Volumes) -> Result<(), MachineError> {
        let is_unexplained = |volume: &v1::Volume| {
            volume.bound
                && volume.machine_urns.is_empty()
                && !self.work.tasks.contains_key(&volume.name)
        };
        let expected = self.objects.attachments.iter().filter_map(|attachment| {
            let volume = volumes.get(self.objects.volume_of(attachment)?.handle())?;
            is_unexplained(volume).then_some(&attachment.spec.node_name)
        });
        let expected: BTreeSet<_> = expected.collect();
        for node in self
            .nodes
            .iter()
            .filter(|node| expected.contains(&node.name))
        {
            let vm = unless_refused(self.site.find_vm(&node.vm).await)?;
            for disk in vm.into_iter().flat_map(|vm| vm.disks) {
                if let Some(volume) = volumes.get_mut(&disk.serial) {
                    volume.machine_urns = vec![node.vm.clone()];
                }
            }
        }
        for volume in volumes.values_mut().filter(|volume| is_unexplained(volume)) {
            if let Some(found) = unless_refused(read(self.site, volume).await)? {
                *volume = found;
            }
        }
        Ok(())
    }
}

/// Lists the volumes of one cluster. The list does not show which VMs have them.
pub(super) async fn list(
    site: &Site,
    owner: &v1::Owner,
    known: &Inventory,
) -> Result<Volumes, MachineError> {
    let query = v1::FindVolumesRequest {
        name_prefix: known.prefix.clone(),
        ..Default::default()
    };
    let mut listed = site.find_volumes(query).await?;
    if listed.is_empty() && !site.finds_any(v1::InventoryKind::Volumes).await? {
        return Err(MachineError::new(
            Reason::Busy,
            "it finds no volume at all; check its manager",
        ));
    }
    // A list can skip a volume if another is deleted between two of its pages.
    let urns: BTreeSet<_> = listed.iter().map(|volume| volume.urn.clone()).collect();
    for missing in known
        .volumes
        .values()
        .filter(|volume| !urns.contains(&volume.urn))
    {
        listed.extend(read(site, missing).await?);
    }
    listed.retain(|volume| {
        volume
            .owner
            .as_ref()
            .is_none_or(|mark| mark.resource == owner.resource)
    });
    if listed.iter().any(|volume| volume.serial.is_empty()) {
        return Err(MachineError::new(
            Reason::Unsupported,
            "it lists volumes without their UUIDs",
        ));
    }
    Ok(listed
        .into_iter()
        .map(|volume| (volume.serial.clone(), volume))
        .collect())
}

async fn read(site: &Site, volume: &v1::Volume) -> Result<Option<v1::Volume>, MachineError> {
    let query = v1::FindVolumesRequest {
        urn: volume.urn.clone(),
        ..Default::default()
    };
    let found = site.find_volumes(query).await?;
    Ok(found
        .into_iter()
        .find(|found| found.serial == volume.serial))
}

fn unless_refused<T>(result: Result<Option<T>, MachineError>) -> Result<Option<T>, MachineError> {
    result.or_else(|error| {
        if error.is_refusal() {
            Ok(None)
        } else {
            Err(error)
        }
    })
}
