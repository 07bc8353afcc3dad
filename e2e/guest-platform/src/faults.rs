//! Faults that tests inject into guests through the control API of the simulator.

use std::collections::BTreeMap;

use futures::future::{BoxFuture, FutureExt};
use serde::{Deserialize, Serialize};

use super::GuestError;

/// Faults of a VM. They last until they are removed, also when the VM is powered off.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct GuestFaults {
    /// Network connections stall, and new ones are not established.
    pub partitioned: bool,
    /// Writes take half a second if the etcd member of this VM is the leader.
    pub slow_disk: bool,
    /// Difference between the VM's clock and the correct time, in milliseconds.
    pub clock_skew_ms: i64,
    /// The etcd member raises the alarm `NOSPACE`. After a client has disarmed it, the next write
    /// raises it again.
    pub etcd_no_space: bool,
    /// The etcd member raises the alarm `CORRUPT`.
    pub etcd_corrupt: bool,
}

/// A change of [`GuestFaults`]. Missing fields do not change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct GuestFaultsPatch {
    /// See [`GuestFaults::partitioned`].
    pub partitioned: Option<bool>,
    /// See [`GuestFaults::slow_disk`].
    pub slow_disk: Option<bool>,
    /// See [`GuestFaults::clock_skew_ms`].
    pub clock_skew_ms: Option<i64>,
    /// See [`GuestFaults::etcd_no_space`].
    pub etcd_no_space: Option<bool>,
    /// See [`GuestFaults::etcd_corrupt`].
    pub etcd_corrupt: Option<bool>,
}

impl GuestFaults {
    /// Returns the faults after a change.
    #[must_use]
    pub fn patched(self, change: GuestFaultsPatch) -> Self {
        Self {
            partitioned: change.partitioned.unwrap_or(self.partitioned),
            slow_disk: change.slow_disk.unwrap_or(self.slow_disk),
            clock_skew_ms: change.clock_skew_ms.unwrap_or(self.clock_skew_ms),
            etcd_no_space: change.etcd_no_space.unwrap_or(self.etcd_no_space),
            etcd_corrupt: change.etcd_corrupt.unwrap_or(self.etcd_corrupt),
        }
    }

    /// Returns a patch that adds these faults to those of another VM, or `None` without faults.
    pub fn as_patch(self) -> Option<GuestFaultsPatch> {
        let change = GuestFaultsPatch {
            partitioned: self.partitioned.then_some(true),
            slow_disk: self.slow_disk.then_some(true),
            clock_skew_ms: (self.clock_skew_ms != 0).then_some(self.clock_skew_ms),
            etcd_no_space: self.etcd_no_space.then_some(true),
            etcd_corrupt: self.etcd_corrupt.then_some(true),
        };
        (self != Self::default()).then_some(change)
    }
}

/// A fault that happens once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disruption {
    /// The guest stops, and the site reports that the VM is off.
    Crash,
    /// The guest boots again from its disks. The site reports no change.
    Reboot,
}

/// A Kubernetes cluster on VMs of the site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct GuestCluster {
    /// ID of the cluster.
    pub id: String,
    /// Hash of the public key of its certificate authority, `sha256:<hex>`, as `kubeadm join` takes
    /// it.
    pub authority: String,
    /// Whether an API server responds.
    pub serving: bool,
    /// IDs of its VMs that are on, sorted.
    pub machines: Vec<String>,
    /// Its etcd members.
    pub members: Vec<GuestMember>,
}

/// An etcd member of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct GuestMember {
    /// Name of the member, which is that of its Node. Empty until it has started.
    pub name: String,
    /// Whether it is a learner.
    pub is_learner: bool,
    /// Whether it is running.
    pub running: bool,
    /// Its alarms: `NOSPACE`, `CORRUPT`.
    pub alarms: Vec<&'static str>,
}

/// Injects faults into guests. By default, all calls return an error.
pub trait FaultInjection: Send + Sync {
    /// Returns the faults of a VM.
    fn faults(&self, id: &str) -> Result<GuestFaults, GuestError> {
        let _ = id;
        Err(unsupported())
    }

    /// Changes the faults of a VM.
    fn patch_faults(&self, id: &str, change: GuestFaultsPatch) -> Result<GuestFaults, GuestError> {
        let _ = (id, change);
        Err(unsupported())
    }

    /// Changes the faults of all VMs of a cluster, including VMs that are off or join later.
    /// `cluster` is its ID or the hash of its certificate authority. Returns `None` if the cluster
    /// does not exist.
    fn patch_cluster_faults(
        &self,
        cluster: &str,
        change: GuestFaultsPatch,
    ) -> Result<Option<GuestFaults>, GuestError> {
        let _ = (cluster, change);
        Err(unsupported())
    }

    /// Holds the boot of guests with these host names before kubeadm, and releases all others. A
    /// name may end in `*`.
    fn hold_boots(&self, hosts: Vec<String>) -> Result<(), GuestError> {
        let _ = hosts;
        Err(unsupported())
    }

    /// Crashes or reboots the guest of a VM.
    fn disrupt<'a>(
        &'a self,
        id: &'a str,
        disruption: Disruption,
    ) -> BoxFuture<'a, Result<(), GuestError>> {
        let _ = (id, disruption);
        std::future::ready(Err(unsupported())).boxed()
    }

    /// Crashes or reboots all running guests of a cluster. `cluster` is its ID or the hash of its
    /// certificate authority. Returns false if the cluster does not exist.
    fn disrupt_cluster<'a>(
        &'a self,
        cluster: &'a str,
        disruption: Disruption,
    ) -> BoxFuture<'a, Result<bool, GuestError>> {
        let _ = (cluster, disruption);
        std::future::ready(Err(unsupported())).boxed()
    }

    /// Returns the text of each file that the guest of a VM has written, by its path.
    fn files(&self, id: &str) -> Result<BTreeMap<String, String>, GuestError> {
        let _ = id;
        Err(unsupported())
    }

    /// Returns the clusters on the VMs of the site.
    fn clusters(&self) -> Vec<GuestCluster> {
        Vec::new()
    }
}

/// A platform without support for faults.
#[derive(Clone, Copy, Debug)]
pub struct NoFaultInjection;

impl FaultInjection for NoFaultInjection {}

fn unsupported() -> GuestError {
    GuestError::Host(
        "only memory guests support faults; start the simulator with --guests memory".into(),
    )
}
