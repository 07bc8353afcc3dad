//! Persistent disks: volumes that belong to a slot of a pool entry (`ip`) and survive the VMs that
//! use them.
//!
//! ```text
//!            claimed          volume is usable         VM created
//! (no disk) ────────► Creating ──────────► Available ──────────► Attaching ──► Attached
//!                                           ▲    │                                 │ machine deleted,
//!                                           │    │ Cluster deleted or user request │ VM stopped
//!                                           │    ▼ and the entry is not claimed    ▼
//!                                           │  Deleting ──► (no disk)          Detaching
//!                                           └──────────────────────────────────────┘
//! ```
//!
//! A disk can enter `Error` from any phase, and leaves it when the cause is resolved: each
//! reconcile computes the phase from the state of the site.
//!
//! The pool controller keeps the records and calls the site. The machine controller requests
//! transitions in its own record ([`crate::records::machine::DiskRequest`]) and checks the
//! preconditions in [`readiness`]: a VM is not created before its disks exist, not started before
//! they are attached, and not deleted before they are detached. A disk is never attached while
//! another VM may use it, and never deleted while its entry is claimed. While its Cluster exists,
//! it is only deleted by a request that names its volume.

mod act;
pub mod decide;
mod limits;
mod observe;
mod outcome;
pub mod readiness;
mod status;
#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, sync::Arc};

use kube::ResourceExt;
use manager::{Manager, ReconcileError, Writer, clock::Clock, secrets::SecretCache};

pub use act::EFFECTS;
pub use observe::{PoolMachine, Suspension, data_disks, declared};
pub use status::PoolDisksStatus;

use crate::{
    api::{DCSCluster, DCSIpHostnamePool, pool::DiskPhase},
    caches::Caches,
    controllers::{management::ManagementCluster, pool_changes::PoolChanges, quota::Quota},
    records::{disks, ip_claims},
    site::Sites,
};
use decide::Plan;
use observe::{Disk, Readings};

/// Reconciles the persistent disks of all pools.
pub struct DiskReconciler {
    caches: Caches,
    writer: Writer,
    pool_changes: PoolChanges,
    quota: Quota,
    secrets: SecretCache,
    clock: Arc<dyn Clock>,
    sites: Sites,
    management: Arc<ManagementCluster>,
}

/// A disk and the plan for it.
struct Planned {
    disk: Disk,
    plan: Plan,
}

impl DiskReconciler {
    /// Creates a reconciler over these caches.
    pub fn new(
        manager: &Manager,
        caches: &Caches,
        sites: &Sites,
        management: &Arc<ManagementCluster>,
        pool_changes: &PoolChanges,
        quota: &Quota,
    ) -> Self {
        Self {
            caches: caches.clone(),
            writer: manager.writer(),
            pool_changes: pool_changes.clone(),
            quota: quota.clone(),
            secrets: manager.secrets(),
            clock: manager.clock(),
            sites: sites.clone(),
            management: Arc::clone(management),
        }
    }

    /// Reconciles the disks of a pool.
    pub async fn reconcile(
        &self,
        pool: &DCSIpHostnamePool,
    ) -> Result<PoolDisksStatus, ReconcileError> {
        let records = match disks::from_pool(pool) {
            Ok(records) => records,
            Err(message) => return Ok(PoolDisksStatus::unreadable(pool, message)),
        };
        let disks = self.caches.disks(pool, &records);
        if disks.is_empty() && records.is_empty() {
            return Ok(PoolDisksStatus::default());
        }
        let mut readings = Readings::default();
        let mut busy = BTreeSet::new();
        let mut planned = Vec::new();
        let mut running = Vec::new();
        for disk in disks {
            let plan = self
                .plan(pool, &records, &disk, &busy, &mut readings)
                .await?;
            let plan = self.delay_call(pool, &disk, &records, plan);
            running.extend(self.begin_call(pool, &disk, &plan));
            busy.extend(vm_of_call(&plan));
            planned.push(Planned { disk, plan });
        }
        let written = self.record_calls(pool, &records, &planned).await?;
        let done = self.make_calls(pool, &planned, &readings, written).await?;
        drop(running);
        Ok(PoolDisksStatus::of(
            pool,
            planned.iter().map(|planned| (&planned.disk, &planned.plan)),
            done,
            self.clock.now(),
        ))
    }
}

/// Returns the VM on which a plan starts a task. A site runs one task per VM at a time.
fn vm_of_call(plan: &Plan) -> Option<String> {
    let moving = matches!(
        plan.phase,
        Some(DiskPhase::Attaching | DiskPhase::Detaching)
    ) || matches!(plan.call, Some(decide::Call::Grow { .. }));
    if !moving {
        return None;
    }
    plan.record.as_ref()?.vm.clone()
}

/// Returns the pools that still have volumes of a cluster. They must be deleted with it, except
/// volumes of retained VMs.
pub fn pools_with_volumes_of<'a>(
    pools: impl IntoIterator<Item = &'a DCSIpHostnamePool>,
    infra: &DCSCluster,
) -> BTreeSet<String> {
    let name = infra.name_any();
    let namespace = infra.namespace();
    let holds = |pool: &&DCSIpHostnamePool| {
        let claims = ip_claims::from_pool(pool);
        let retained = |ip: &str| claims.get(ip).is_some_and(|claim| claim.retained);
        let of_cluster = |(key, record): (&disks::DiskKey, &disks::DiskRecord)| {
            record.cluster == name && !retained(&key.ip)
        };
        pool.namespace() == namespace
            && disks::from_pool(pool).map_or(true, |disks| disks.iter().any(of_cluster))
    };
    pools
        .into_iter()
        .filter(holds)
        .map(ResourceExt::name_any)
        .collect()
}
