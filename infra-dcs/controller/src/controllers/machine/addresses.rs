//! Finds the holder of an address that a new machine is about to use, among the objects of the management cluster.
//!
//! Claims protect an address within its pool, and the site knows only those of running guests. This check covers other
//! pools, IPAM providers, virtual addresses and stopped VMs.

use cluster_api::labels;
use kube::ResourceExt;
use manager::ObjectKey;

use crate::{
    api::{DCSCluster, DCSMachine, cluster::virtual_address},
    caches::Caches,
    records::{
        ip_claims,
        machine::MachineRecord,
        nics::{Nic, nics},
    },
};

/// An address that another object holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conflict {
    /// The IP address.
    pub address: String,
    /// Kind and name of the holder.
    pub holder: String,
}

/// Returns whether two NICs are in the same network. Tenants can use the same addresses in different port groups, so
/// without those, only the NICs of neighbours count: objects of one namespace and site.
fn share_network(one: &Nic, other: &Nic, are_neighbours: bool) -> bool {
    one.port_group.as_ref().zip(other.port_group.as_ref()).map_or(are_neighbours, |(one, other)| one == other)
}

/// Returns whether the creation of a machine's VM has begun. Two machines that begin at once both wait.
fn has_begun(machine: &DCSMachine) -> bool {
    machine.spec.vm_urn.is_some() || MachineRecord::from_machine(machine).is_ok_and(|record| record.attempt.is_some())
}

impl Caches {
    /// Returns an address of a machine, or the virtual address that it would serve, that another object holds.
    pub(super) fn find_conflict(&self, machine: &DCSMachine, infra: &DCSCluster) -> Option<Conflict> {
        let own = nics(machine);
        let served = virtual_address(infra).filter(|_| machine.labels().contains_key(labels::CONTROL_PLANE));
        let served = served.zip(own.first()).map(|(address, nic)| Nic { address: address.to_owned(), ..nic.clone() });
        let find = |nic: &Nic, is_served: bool| {
            let holder = self
                .machine_with(nic, machine, infra)
                .or_else(|| self.cluster_with(nic, infra, is_served))
                .or_else(|| self.retained_vm_with(nic, machine))?;
            Some(Conflict { address: nic.address.clone(), holder })
        };
        own.iter().find_map(|nic| find(nic, false)).or_else(|| find(&served?, true))
    }

    fn machine_with(&self, nic: &Nic, machine: &DCSMachine, infra: &DCSCluster) -> Option<String> {
        let entry = |machine: &DCSMachine| {
            let primary = nics(machine).into_iter().next().map(|nic| nic.address);
            (machine.namespace(), machine.spec.ip_host_pool_ref.clone(), primary)
        };
        let holds = |other: &DCSMachine| {
            let are_neighbours = other.namespace() == machine.namespace()
                && self.site_of(other).is_none_or(|site| site == self.site_of_infra(infra));
            let is_same = |its: &Nic| its.address == nic.address && share_network(nic, its, are_neighbours);
            // The pool decides who holds its own entries.
            entry(other) != entry(machine) && has_begun(other) && nics(other).iter().any(is_same)
        };
        let other = self.machines_with_address(&nic.address).into_iter().find(|other| holds(other))?;
        Some(format!("DCSMachine {}", ObjectKey::of(&*other)))
    }

    /// Returns the cluster whose virtual address a NIC has. `is_served` is whether that is the NIC's purpose.
    fn cluster_with(&self, nic: &Nic, infra: &DCSCluster, is_served: bool) -> Option<String> {
        let holds = |other: &DCSCluster| {
            let are_neighbours =
                other.namespace() == infra.namespace() && self.site_of_infra(other) == self.site_of_infra(infra);
            let cluster = self.cluster_of(other).map(|cluster| ObjectKey::of(&*cluster));
            let mut servers = cluster.map(|cluster| self.machines_of_cluster(&cluster)).unwrap_or_default();
            servers.retain(|machine| machine.labels().contains_key(labels::CONTROL_PLANE) && has_begun(machine));
            if servers.is_empty() {
                return are_neighbours && !is_served;
            }
            servers.iter().any(|server| nics(server).first().is_some_and(|its| share_network(nic, its, are_neighbours)))
        };
        let mut others = self.infras_with_address(&nic.address);
        others.retain(|other| !(is_served && other.uid() == infra.uid()));
        let other = others.into_iter().find(|other| holds(other))?;
        Some(format!("the load balancer of DCSCluster {}", ObjectKey::of(&*other)))
    }

    fn retained_vm_with(&self, nic: &Nic, machine: &DCSMachine) -> Option<String> {
        self.pools_retaining(&nic.address).iter().filter(|pool| pool.namespace() == machine.namespace()).find_map(
            |pool| {
                let claim = ip_claims::from_pool(pool).remove(&nic.address)?;
                Some(format!("the retained VM {} of DCSIpHostnamePool {}", claim.vm, pool.name_any()))
            },
        )
    }
}
