//! Finds out whether the VM of a missing machine still exists.

use kube::ResourceExt;
use manager::{ObjectKey, ReconcileError};

use super::PoolReconciler;
use crate::{
    api::{DCSIpHostnamePool, DCSMachine},
    records::ip_claims::IpClaim,
    site::StepError,
};

/// Remains of a machine that was deleted without releasing its entry.
pub(super) enum Remains {
    Nothing,
    Vm,
    Unknown,
}

impl PoolReconciler {
    /// Returns the remains of a machine that no longer exists.
    pub(super) async fn find_remains(
        &self,
        pool: &DCSIpHostnamePool,
        claim: &IpClaim,
    ) -> Result<Remains, ReconcileError> {
        let namespace = pool.namespace().unwrap_or_default();
        // Releasing an entry cannot be undone, so read the machine from the API server: the cache
        // may be outdated.
        let machine = self
            .writer
            .api::<DCSMachine>(&namespace)
            .get_opt(&claim.machine)
            .await?;
        if machine.is_some_and(|machine| {
            machine.spec.ip_host_pool_ref.own_pool() == Some(pool.name_any().as_str())
        }) {
            return Ok(Remains::Unknown);
        }
        if claim.vm.is_empty() {
            return Ok(Remains::Nothing);
        }
        let cluster = self
            .caches
            .clusters
            .get(&ObjectKey::of(pool).with_name(&claim.cluster));
        // Without the site, the state of the VM is unknown. Keep the entry until the user releases
        // it.
        let Some(infra) = cluster.and_then(|cluster| self.caches.infra_of_cluster(&cluster)) else {
            return Ok(Remains::Vm);
        };
        Ok(match self.disks.has_vm(&infra, &claim.vm).await {
            Ok(true) => Remains::Vm,
            Ok(false) => Remains::Nothing,
            Err(StepError::Failed(error)) => return Err(error),
            Err(StepError::Blocked(error)) => {
                tracing::debug!(
                    %error,
                    vm = claim.vm,
                    "Could not read the VM of a missing DCSMachine."
                );
                Remains::Unknown
            }
        })
    }
}
