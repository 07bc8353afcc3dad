//! Adds up what the clusters of an identity use, from the caches.

use std::collections::BTreeMap;

use dcs_proto::owner;
use kube::ResourceExt;
use manager::ObjectKey;

use super::decide::GroupSize;
use crate::{
    api::{DCSCluster, DCSClusterIdentity, DCSMachine, identity::Amounts},
    caches::{Caches, cluster_key},
    records::{disks, ip_claims, machine::MachineRecord},
    site::request,
};

/// Sizes of VMs and volumes, by the resource that their owner mark names.
pub(super) type Sizes = BTreeMap<String, Amounts>;

pub(super) struct Usage {
    pub(super) sizes: Sizes,
    pub(super) groups: BTreeMap<String, GroupSize>,
    pub(super) has_retained_vms: bool,
    /// The limits of the clusters whose volumes for pods the site has not listed yet.
    pub(super) unlisted: BTreeMap<ObjectKey, Amounts>,
}

/// Returns the size of a machine's VM.
pub fn size_of_vm(machine: &DCSMachine) -> Amounts {
    let placement = MachineRecord::from_machine(machine)
        .unwrap_or_default()
        .placement;
    let template_gb = placement
        .and_then(|placement| placement.template_gb)
        .unwrap_or_default();
    let disks = request::disks(&machine.spec);
    let is_sized = disks.iter().any(|disk| disk.system && disk.size_gib > 0);
    let config = machine.spec.vm_config.as_ref();
    let vm = Amounts {
        vms: 1,
        cpus: config.map_or(0, |config| config.dcs_machine_cpu_spec.quantity),
        memory_mb: config.map_or(0, |config| config.dcs_machine_memory_spec.quantity),
        storage_gb: if is_sized { 0 } else { template_gb },
    };
    disks
        .iter()
        .map(|disk| size_of_volume(disk.size_gib))
        .fold(vm, Amounts::plus)
}

pub(super) fn size_of_volume(gib: u64) -> Amounts {
    Amounts::storage(gib.try_into().unwrap_or(i64::MAX))
}

impl Usage {
    /// `reserved` has what was permitted, and may not be in the caches yet.
    pub(super) fn of(caches: &Caches, identity: &DCSClusterIdentity, reserved: &Sizes) -> Self {
        let mut usage = Self {
            sizes: Sizes::new(),
            groups: BTreeMap::new(),
            has_retained_vms: false,
            unlisted: BTreeMap::new(),
        };
        for infra in caches.infras_of_identity(&identity.name_any()) {
            // Any namespace can name the identity, and must not use up its totals by that.
            if caches.identities.access(&infra).is_ok()
                && let Some(cluster) = cluster_key(&*infra)
            {
                usage.add_cluster(caches, &infra, &cluster, reserved);
            }
        }
        let volumes = reserved.iter().filter(|(_, size)| size.vms == 0);
        usage
            .sizes
            .extend(volumes.map(|(resource, size)| (resource.clone(), *size)));
        for (name, group) in &mut usage.groups {
            group.recorded = identity
                .status
                .as_ref()
                .and_then(|status| status.granted_machines.get(name).copied());
        }
        usage
    }

    pub(super) fn total(&self) -> Amounts {
        self.sizes
            .values()
            .copied()
            .fold(Amounts::default(), Amounts::plus)
    }

    fn add_cluster(
        &mut self,
        caches: &Caches,
        infra: &DCSCluster,
        cluster: &ObjectKey,
        reserved: &Sizes,
    ) {
        for group in caches.groups_of_cluster(cluster) {
            self.groups.entry(group.name).or_default().desired = group.replicas;
        }
        for machine in caches.machines_of_cluster(cluster) {
            let resource = ObjectKey::of(&*machine).to_string();
            let size = match machine.spec.vm_urn {
                Some(_) => Some(size_of_vm(&machine)),
                None => reserved.get(&resource).copied(),
            };
            self.sizes.extend(size.map(|size| (resource, size)));
            if machine.metadata.deletion_timestamp.is_none()
                && let Some(group) = caches.group_of(&machine)
                && let Some(group) = self.groups.get_mut(&group.name)
            {
                group.machines += 1;
                group.vms += i64::from(size.is_some());
            }
        }
        for pool in caches.pools_of_infra(infra) {
            for (key, record) in disks::from_pool(&pool).unwrap_or_default() {
                if record.cluster == infra.name_any() {
                    self.sizes
                        .insert(key.resource(&pool), size_of_volume(record.size));
                }
            }
        }
        if let Some(volumes) = caches.volume_reports.of(infra).usage {
            let resource = owner::pod_volumes(&cluster.namespace, &infra.name_any());
            self.sizes
                .insert(resource, size_of_volume(volumes.total_gb));
        } else if let Some(volumes) = &infra.spec.volumes {
            self.unlisted
                .insert(ObjectKey::of(infra), size_of_volume(volumes.total_gb));
        }
        for pool in caches.pools_retaining_vms_of(cluster) {
            for claim in ip_claims::from_pool(&pool).into_values() {
                if claim.retained && claim.cluster == cluster.name {
                    self.has_retained_vms = true;
                    let unknown = Amounts {
                        vms: 1,
                        ..Amounts::default()
                    };
                    self.sizes
                        .entry(cluster.with_name(claim.machine).to_string())
                        .or_insert(claim.size.unwrap_or(unknown));
                }
            }
        }
    }
}
