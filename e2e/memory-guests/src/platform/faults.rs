//! Faults of machines and clusters that tests inject.

use std::{collections::BTreeMap, sync::Arc};

use futures::future::{BoxFuture, FutureExt, try_join_all};
use guest_platform::{
    GuestError, StopReason,
    faults::{Disruption, FaultInjection, GuestCluster, GuestFaults, GuestFaultsPatch},
};

use super::{MemoryGuests, Power, Site};
use crate::{console::Console, guest::Guest};

/// Applies the faults that only a running machine has.
pub(super) fn apply(guest: &Guest, faults: GuestFaults) {
    guest.set_partitioned(faults.partitioned);
    guest.set_clock_skew_ms(faults.clock_skew_ms);
}

impl Site {
    /// Waits until the boot of a host is not held.
    pub(super) async fn wait_for_release(&self, host: &str, console: &Console) {
        let fits = |name: &String| {
            name.strip_suffix('*')
                .map_or(name == host, |prefix| host.starts_with(prefix))
        };
        let mut held = self.held.subscribe();
        if held.borrow().iter().any(fits) {
            console.print("The boot is held before kubeadm.");
        }
        // The sender belongs to the site, so it is not closed.
        let _ = held.wait_for(|names| !names.iter().any(fits)).await;
    }

    /// Changes the faults of a machine, whether it is on or off.
    pub(super) fn patch_faults(&self, id: &str, change: GuestFaultsPatch) -> GuestFaults {
        let (faults, guest) = self.entry(id, |entry| {
            entry.faults = entry.faults.patched(change);
            entry.disk.set(entry.faults);
            (
                entry.faults,
                entry
                    .running
                    .as_ref()
                    .map(|running| Arc::clone(&running.guest)),
            )
        });
        if let Some(guest) = guest {
            apply(&guest, faults);
        }
        self.clusters.apply_faults_of(id);
        faults
    }
}

impl FaultInjection for MemoryGuests {
    fn faults(&self, id: &str) -> Result<GuestFaults, GuestError> {
        Ok(self
            .0
            .machines
            .lock()
            .get(id)
            .map(|entry| entry.faults)
            .unwrap_or_default())
    }

    fn patch_faults(&self, id: &str, change: GuestFaultsPatch) -> Result<GuestFaults, GuestError> {
        Ok(self.0.patch_faults(id, change))
    }

    fn patch_cluster_faults(
        &self,
        cluster: &str,
        change: GuestFaultsPatch,
    ) -> Result<Option<GuestFaults>, GuestError> {
        let Some((faults, machines)) = self.0.clusters.patch_faults(cluster, change) else {
            return Ok(None);
        };
        for machine in machines {
            self.0.patch_faults(&machine, change);
        }
        Ok(Some(faults))
    }

    fn files(&self, id: &str) -> Result<BTreeMap<String, String>, GuestError> {
        let paths = self.0.entry(id, |entry| entry.disks.clone());
        let disks = self.0.disks.lock().all();
        let own = disks.iter().filter(|(path, _)| paths.contains(path));
        Ok(own.flat_map(|(_, files)| files.texts()).collect())
    }

    fn hold_boots(&self, hosts: Vec<String>) -> Result<(), GuestError> {
        self.0.held.send_replace(hosts);
        Ok(())
    }

    fn disrupt<'a>(
        &'a self,
        id: &'a str,
        disruption: Disruption,
    ) -> BoxFuture<'a, Result<(), GuestError>> {
        async move {
            let power = self.0.entry(id, |entry| {
                entry
                    .running
                    .as_ref()
                    .map(|running| Arc::clone(&running.power))
            });
            let power = power.ok_or_else(|| GuestError::NotRunning(id.to_owned()))?;
            match disruption {
                Disruption::Crash => self.0.stop(id, StopReason::Killed).await,
                Disruption::Reboot => {
                    power.send_if_modified(|power| {
                        let is_on = *power == Power::On;
                        if is_on {
                            *power = Power::Reboot;
                        }
                        is_on
                    });
                }
            }
            Ok(())
        }
        .boxed()
    }

    fn disrupt_cluster<'a>(
        &'a self,
        cluster: &'a str,
        disruption: Disruption,
    ) -> BoxFuture<'a, Result<bool, GuestError>> {
        async move {
            let Some(machines) = self.0.clusters.machines_of(cluster) else {
                return Ok(false);
            };
            let struck = machines.iter().map(|machine| async move {
                match self.disrupt(machine, disruption).await {
                    Err(GuestError::NotRunning(_)) => Ok(()),
                    outcome => outcome,
                }
            });
            try_join_all(struck).await.map(|_| true)
        }
        .boxed()
    }

    fn clusters(&self) -> Vec<GuestCluster> {
        self.0.clusters.describe()
    }
}
