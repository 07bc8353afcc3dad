//! Finds the holder of an address that a new machine is about to use, among the objects of the
//! management cluster.
//!
//! Claims protect an address within its pool, and the site knows only those of running guests. This
//! check covers other pools, IPAM providers, endpoints, stopped VMs, and pools that assign an
//! address twice.

use cluster_api::{ipam::IPAddressClaim, labels};
use kube::{Resource, ResourceExt};
use manager::ObjectKey;

use super::decide::protects_address;
use crate::{
    addressing::Contradiction,
    api::{
        ADDRESS_CLAIM_LABEL, DCSCluster, DCSIpHostnamePool, DCSMachine, cluster::virtual_address,
    },
    caches::Caches,
    records::{
        machine::MachineRecord,
        nics::{Nic, nics, of_vms_without_machine},
    },
};

/// The reason for which a machine cannot use its addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Conflict {
    /// Another object holds one of them.
    Held {
        /// The IP address.
        address: String,
        /// Kind and name of the holder.
        holder: String,
    },
    /// Another object holds an address that the node would announce for Services.
    ServiceAddressHeld {
        /// The IP address.
        address: String,
        /// Kind and name of the holder.
        holder: String,
    },
    /// They contradict each other, or the settings of the cluster.
    Contradiction(Contradiction),
}

/// Returns whether two NICs are in the same network. Tenants can use the same addresses in
/// different port groups, so without those, only the NICs of neighbours count: objects of one
/// namespace and site.
fn share_network(one: &Nic, other: &Nic, are_neighbours: bool) -> bool {
    one.port_group
        .as_ref()
        .zip(other.port_group.as_ref())
        .map_or(are_neighbours, |(one, other)| one == other)
}

/// Returns whether the creation of a machine's VM has begun. Two machines that begin at once both
/// wait.
pub(super) fn has_begun(machine: &DCSMachine) -> bool {
    machine.spec.vm_urn.is_some()
        || MachineRecord::from_machine(machine).is_ok_and(|record| record.attempt.is_some())
}

fn is_control_plane(machine: &DCSMachine) -> bool {
    machine.labels().contains_key(labels::CONTROL_PLANE)
}

/// Names an object for the users of another one, who may have no access to other namespaces.
pub(super) fn name_for<K: Resource<DynamicType = ()>>(own: &impl Resource, object: &K) -> String {
    if object.namespace() == own.namespace() {
        format!("{} {}", K::kind(&()), ObjectKey::of(object))
    } else {
        format!("a {} of another namespace", K::kind(&()))
    }
}

impl Caches {
    /// Returns why a machine cannot use one of its addresses, or the virtual address that it would
    /// serve.
    pub(super) fn find_conflict(
        &self,
        machine: &DCSMachine,
        infra: &DCSCluster,
    ) -> Option<Conflict> {
        let own = nics(machine);
        let served = match (virtual_address(infra), own.first()) {
            (Some(address), Some(nic)) if is_control_plane(machine) => Some(Nic {
                address: address.to_owned(),
                ..nic.clone()
            }),
            _ => None,
        };
        let find = |nic: &Nic, is_served: bool| {
            let holder = self
                .machine_with(nic, machine, infra)
                .or_else(|| self.cluster_with(nic, machine, infra, is_served))
                .or_else(|| self.services_with(nic, infra))
                .or_else(|| self.pool_with(nic, machine))
                .or_else(|| self.claim_with(nic, machine))?;
            Some(Conflict::Held {
                address: nic.address.clone(),
                holder,
            })
        };
        let held = own
            .iter()
            .find_map(|nic| find(nic, false))
            .or_else(|| find(&served?, true));
        held.or_else(|| self.find_service_conflict(machine, infra))
            .or_else(|| {
                self.find_contradiction(machine, infra)
                    .map(Conflict::Contradiction)
            })
    }

    fn machine_with(&self, nic: &Nic, machine: &DCSMachine, infra: &DCSCluster) -> Option<String> {
        let entry = |machine: &DCSMachine| {
            let pool = &machine.spec.ip_host_pool_ref;
            let primary = nics(machine).into_iter().next();
            (
                machine.namespace(),
                format!("{} {pool}", pool.group()),
                primary.map(|nic| nic.address),
            )
        };
        let holds = |other: &DCSMachine| {
            // A pool has only one network for an address, whatever port groups its machines have.
            if entry(other) == entry(machine) {
                return self.uses_address_despite_pool(other);
            }
            let are_neighbours = other.namespace() == machine.namespace()
                && self
                    .site_of(other)
                    .is_none_or(|site| site == self.site_of_infra(infra));
            let is_same =
                |its: &Nic| its.address == nic.address && share_network(nic, its, are_neighbours);
            has_begun(other) && nics(other).iter().any(is_same)
        };
        let mut others = self.machines_with_address(&nic.address);
        others.retain(|other| ObjectKey::of(&**other) != ObjectKey::of(machine));
        others
            .iter()
            .find(|other| holds(other))
            .map(|other| name_for(machine, &**other))
    }

    /// Returns whether a machine uses an address that its pool has given to another one, for
    /// example after a restore.
    fn uses_address_despite_pool(&self, machine: &DCSMachine) -> bool {
        // The pool can assign the address again as soon as the VM is deleted, before the DCSMachine
        // is.
        let is_claimed = self
            .address_claims
            .get(&ObjectKey::of(machine))
            .is_some_and(|claim| protects_address(&claim));
        let is_ending = machine.metadata.deletion_timestamp.is_some()
            && self
                .owner_of(machine)
                .is_none_or(|owner| owner.is_deleting());
        if is_ending && !is_claimed {
            return false;
        }
        // A machine that has lost its entry of a DCSIpHostnamePool creates no VM.
        let has_own_pool = machine.spec.ip_host_pool_ref.own_pool().is_some();
        if has_own_pool {
            machine.spec.vm_urn.is_some()
        } else {
            has_begun(machine)
        }
    }

    /// Returns the cluster whose endpoint a NIC has. `is_served` is whether that is the NIC's
    /// purpose.
    fn cluster_with(
        &self,
        nic: &Nic,
        machine: &DCSMachine,
        infra: &DCSCluster,
        is_served: bool,
    ) -> Option<String> {
        let holds = |other: &DCSCluster| {
            let are_neighbours = other.namespace() == infra.namespace()
                && self.site_of_infra(other) == self.site_of_infra(infra);
            let cluster = self
                .cluster_of(other)
                .map(|cluster| ObjectKey::of(&*cluster));
            let mut servers = cluster
                .map(|cluster| self.machines_of_cluster(&cluster))
                .unwrap_or_default();
            servers.retain(|machine| is_control_plane(machine) && has_begun(machine));
            if servers.is_empty() {
                return are_neighbours && !is_served;
            }
            servers.iter().any(|server| {
                nics(server)
                    .first()
                    .is_some_and(|its| share_network(nic, its, are_neighbours))
            })
        };
        // A cluster without a load balancer has the address of its only control plane machine as
        // its endpoint.
        let is_endpoint =
            is_served || (is_control_plane(machine) && virtual_address(infra).is_none());
        let mut others = self.infras_with_address(&nic.address);
        others.retain(|other| !(is_endpoint && other.uid() == infra.uid()));
        let other = others.into_iter().find(|other| holds(other))?;
        Some(format!(
            "the load balancer of {}",
            name_for(machine, &*other)
        ))
    }

    /// Returns a VM of a pool that was retained, or whose machine has disappeared.
    fn pool_with(&self, nic: &Nic, machine: &DCSMachine) -> Option<String> {
        let holder = |pool: &DCSIpHostnamePool| {
            let claim = of_vms_without_machine(pool)
                .into_iter()
                .find(|held| held.address == nic.address)?
                .claim;
            // The pool may not have noticed yet that a restore has brought this machine back.
            let is_other = claim.retained || claim.machine != machine.name_any();
            is_other.then(|| {
                format!(
                    "the retained VM {} of DCSIpHostnamePool {}",
                    claim.vm,
                    pool.name_any()
                )
            })
        };
        let pools = self.pools_retaining(&nic.address);
        pools
            .iter()
            .filter(|pool| pool.namespace() == machine.namespace())
            .find_map(|pool| holder(pool))
    }

    /// Like [`Self::pool_with`], for addresses of IPAM providers.
    fn claim_with(&self, nic: &Nic, machine: &DCSMachine) -> Option<String> {
        let is_of_vm = |claim: &IPAddressClaim| {
            claim.namespace() == machine.namespace()
                && claim.labels().contains_key(ADDRESS_CLAIM_LABEL)
                && claim.metadata.deletion_timestamp.is_none()
                && self.machines.get(&ObjectKey::of(claim)).is_none()
        };
        let claim = self
            .claims_with_address(&nic.address)
            .into_iter()
            .find(|claim| is_of_vm(claim))?;
        Some(format!(
            "the retained VM of IPAddressClaim {}",
            claim.name_any()
        ))
    }
}
