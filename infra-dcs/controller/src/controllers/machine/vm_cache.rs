//! Short-lived cache of VMs read from the site.
//!
//! While a machine is being created, writes to its object trigger bursts of reconciles. Those that only wait use the
//! cached VM instead of reading it from the site.

use std::collections::HashMap;

use cluster_api::conditions::ConditionUpdate;
use dcs_proto::v1::{self, TaskState};
use jiff::{SignedDuration, Timestamp};
use manager::ObjectKey;
use parking_lot::Mutex;

use super::{MachineContext, decide::Reading};
use crate::records::machine::MachineRecord;

/// Lifetime of a cached VM. It is shorter than the poll interval for short tasks.
const LIFETIME: SignedDuration = SignedDuration::from_millis(1500);

/// Cache of recently read VMs by machine.
#[derive(Default)]
pub(super) struct VmCache {
    entries: Mutex<HashMap<ObjectKey, CachedVm>>,
}

struct CachedVm {
    at: Timestamp,
    key: CacheKey,
    vm: Option<v1::Machine>,
}

/// State of a machine at the time of a read. Any change to the VM or its disks by this provider, and the end of any
/// task, changes it and thereby invalidates the cached VM.
#[derive(PartialEq)]
struct CacheKey {
    urn: String,
    record: MachineRecord,
    task: Option<TaskState>,
    /// Condition of the persistent disks as reported by the pool.
    disks: Option<ConditionUpdate>,
}

impl CacheKey {
    fn of(context: &MachineContext, task: Option<TaskState>) -> Self {
        Self { urn: context.vm_urn(), record: context.record.clone(), task, disks: context.disks() }
    }
}

impl VmCache {
    /// Returns the VM if it was read within [`LIFETIME`] and the state of the machine has not changed since. `task` is
    /// the current state of the recorded task.
    pub(super) fn get(
        &self,
        context: &MachineContext,
        task: Option<TaskState>,
        now: Timestamp,
    ) -> Reading<Option<v1::Machine>> {
        let entries = self.entries.lock();
        let cached = entries.get(&context.key).filter(|cached| is_valid(cached, now));
        let cached = cached.filter(|cached| cached.key == CacheKey::of(context, task));
        cached.map_or(Reading::Unread, |cached| Reading::Known(cached.vm.clone()))
    }

    /// Caches a VM and removes expired ones.
    pub(super) fn insert(
        &self,
        context: &MachineContext,
        task: Option<TaskState>,
        vm: Option<v1::Machine>,
        now: Timestamp,
    ) {
        let mut entries = self.entries.lock();
        entries.retain(|_, cached| is_valid(cached, now));
        entries.insert(context.key.clone(), CachedVm { at: now, key: CacheKey::of(context, task), vm });
    }
}

fn is_valid(cached: &CachedVm, now: Timestamp) -> bool {
    let age = now.duration_since(cached.at);
    !age.is_negative() && age < LIFETIME
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;

    #[test]
    fn invalidates_vm_when_disks_are_attached() {
        let now = Timestamp::UNIX_EPOCH;
        let context = |phase: &str| {
            let machine = json!({"apiVersion": "infrastructure.cluster.x-k8s.io/v1beta1", "kind": "DCSMachine",
                "metadata": {"name": "m"}, "spec": {"vmTemplateName": "t", "ipHostPoolRef": {"name": "p"}, "vmUrn": "urn:vm",
                "vmConfig": {"dcsMachineCpuSpec": {"quantity": 4}, "dcsMachineMemorySpec": {"quantity": 8192}}}});
            let pool = json!({"apiVersion": "infrastructure.cluster.x-k8s.io/v1beta1", "kind": "DCSIpHostnamePool",
                "metadata": {"name": "p"},
                "spec": {"pool": [{"ip": "10.0.0.7", "mask": "24", "persistentDisk": [{"slot": 0, "quantityGB": 10}]}]},
                "status": {"persistentDiskStatus": [{"ip": "10.0.0.7", "slot": 0, "phase": phase, "attachedVmUrn": "urn:vm"}]}});
            let pool: crate::api::DCSIpHostnamePool = serde_json::from_value(pool).unwrap();
            let network = Some(pool.spec.pool[0].network());
            MachineContext {
                key: ObjectKey::new("ns", "m"),
                machine: Arc::new(serde_json::from_value(machine).unwrap()),
                record: MachineRecord { network, ..MachineRecord::default() },
                owner: None,
                cluster: None,
                infra: None,
                pool: Some(Arc::new(pool)),
                address_claim: None,
                address: None,
            }
        };
        let vm_cache = VmCache::default();
        vm_cache.insert(&context("Attaching"), None, Some(v1::Machine::default()), now);
        assert!(matches!(vm_cache.get(&context("Attaching"), None, now), Reading::Known(_)));
        assert!(matches!(vm_cache.get(&context("Attached"), None, now), Reading::Unread));
    }
}
