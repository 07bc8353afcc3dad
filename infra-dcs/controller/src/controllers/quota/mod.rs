//! Keeps the VMs and volumes of a `DCSClusterIdentity` within its totals, and reports their sum.

mod decide;
mod observe;
mod status;

use std::{collections::BTreeMap, sync::Arc};

use jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;
use manager::ObjectKey;
use parking_lot::Mutex;

pub use observe::size_of_vm;
use observe::{Usage, size_of_volume};
pub use status::{EFFECTS, register};

use crate::{
    api::{
        DCSCluster, DCSMachine,
        identity::{Amounts, TotalLimits},
        limits::check_totals,
    },
    caches::Caches,
};

/// Time within which the caches show a permitted VM or volume. A queued machine asks again earlier.
const RESERVED_FOR: SignedDuration = SignedDuration::from_mins(5);

/// Permits one request after another, so that two cannot take the same room. It is cheap to clone.
#[derive(Clone)]
pub struct Quota {
    caches: Caches,
    reservations: Arc<Mutex<BTreeMap<String, Reservation>>>,
}

struct Reservation {
    identity: String,
    size: Amounts,
    at: Timestamp,
}

/// A VM or volume that is about to be created or expanded.
pub struct Request<'a> {
    resource: String,
    size: Amounts,
    /// The machine that cannot be created without it.
    needed_by: Option<&'a DCSMachine>,
    is_for_pods: bool,
}

impl<'a> Request<'a> {
    /// Requests the VM of a machine.
    pub fn vm(machine: &'a DCSMachine) -> Self {
        Self {
            resource: ObjectKey::of(machine).to_string(),
            size: size_of_vm(machine),
            needed_by: Some(machine),
            is_for_pods: false,
        }
    }

    /// Requests a size for the volume of a disk, which a machine uses.
    pub fn volume(resource: &str, gib: u64, machine: Option<&'a DCSMachine>) -> Self {
        Self {
            resource: resource.to_owned(),
            size: size_of_volume(gib),
            needed_by: machine.filter(|machine| !machine.was_provisioned()),
            is_for_pods: false,
        }
    }

    /// Requests a sum of sizes for the volumes of a cluster's pods.
    pub fn pod_volumes(resource: &str, gib: u64) -> Self {
        Self {
            is_for_pods: true,
            ..Self::volume(resource, gib, None)
        }
    }
}

impl Quota {
    /// Creates the quota of all identities.
    pub fn new(caches: &Caches) -> Self {
        Self {
            caches: caches.clone(),
            reservations: Arc::default(),
        }
    }

    /// Reserves room for a request of a cluster, or returns the limit that forbids it.
    pub fn permit(
        &self,
        infra: &DCSCluster,
        request: Request<'_>,
        now: Timestamp,
    ) -> Result<(), String> {
        let Some(identity) = self.caches.identities.named_by(infra) else {
            return Ok(());
        };
        let Some(limits) = identity
            .spec
            .limits
            .as_ref()
            .and_then(|limits| limits.total)
        else {
            return Ok(());
        };
        let name = identity.name_any();
        let mut reservations = self.reservations.lock();
        reservations.retain(|resource, known| {
            *resource != request.resource && now.duration_since(known.at) < RESERVED_FOR
        });
        let reserved = reservations
            .iter()
            .filter(|(_, known)| known.identity == name)
            .map(|(resource, known)| (resource.clone(), known.size))
            .collect();
        let mut usage = Usage::of(&self.caches, &identity, &reserved);
        usage.sizes.remove(&request.resource);
        if !request
            .needed_by
            .is_some_and(|machine| self.must_start(machine, &usage, limits))
        {
            check_totals(&name, limits, usage.total(), request.size)?;
        }
        // A move drops the status with the usage. Machines do not wait for the next list, because
        // a site that cannot list volumes would then keep them from being repaired.
        if request.is_for_pods {
            usage.unlisted.remove(&ObjectKey::of(infra));
            let used = usage.total();
            if let Some(cluster) = decide::taking_room(limits, used, request.size, usage.unlisted) {
                return Err(format!(
                    "the volumes of DCSCluster {cluster} are not listed yet, so all of its \
                     volumes.totalGB counts for DCSClusterIdentity {name}; resume that cluster, or \
                     lower its limit"
                ));
            }
        }
        reservations.insert(
            request.resource,
            Reservation {
                identity: name,
                size: request.size,
                at: now,
            },
        );
        Ok(())
    }

    /// Returns whether a machine replaces another, or its VM was permitted already.
    fn must_start(&self, machine: &DCSMachine, usage: &Usage, limits: TotalLimits) -> bool {
        let may_replace = decide::may_replace(limits, usage.total(), usage.has_retained_vms);
        let group = self
            .caches
            .group_of(machine)
            .and_then(|group| usage.groups.get(&group.name));
        machine.spec.vm_urn.is_some() || may_replace && group.is_some_and(|group| group.has_room())
    }
}
