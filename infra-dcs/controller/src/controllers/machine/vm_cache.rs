//! Short-lived cache of VMs read from the site.
//!
//! The steps that start a new machine follow each other within seconds, and each write triggers
//! more reconciles. They share one read of the VM.

use std::collections::HashMap;

use cluster_api::conditions::ConditionUpdate;
use dcs_proto::v1::{self, PowerState, TaskState};
use jiff::{SignedDuration, Timestamp};
use manager::ObjectKey;
use parking_lot::Mutex;

use super::{MachineContext, decide::Step};

/// Time for which a cached VM is enough to keep waiting. It is shorter than the poll interval for
/// short tasks.
const LIFETIME: SignedDuration = SignedDuration::from_millis(1500);
/// Time for which it is enough to give a new VM its boot medium and to take that away again.
const BOOT_LIFETIME: SignedDuration = SignedDuration::from_secs(15);

/// Cache of recently read VMs by machine.
#[derive(Default)]
pub(super) struct VmCache {
    entries: Mutex<HashMap<ObjectKey, CachedVm>>,
}

/// A VM as it was read.
#[derive(Clone)]
pub(super) struct CachedVm {
    /// `None` if it does not exist.
    pub(super) vm: Option<v1::Machine>,
    at: Timestamp,
    key: CacheKey,
    /// Whether the boot medium of the machine had yet to be deleted.
    is_new: bool,
}

/// State of a machine at the time of a read. The end of a task and a change of its disks invalidate
/// the cached VM.
#[derive(Clone, PartialEq)]
struct CacheKey {
    urn: String,
    is_task_running: bool,
    /// Condition of the persistent disks as reported by the pool.
    disks: Option<ConditionUpdate>,
}

impl CacheKey {
    fn of(context: &MachineContext, task: Option<TaskState>) -> Self {
        Self {
            urn: context.vm_urn(),
            is_task_running: task == Some(TaskState::Running),
            disks: context.disks(),
        }
    }
}

impl CachedVm {
    /// Returns whether a step can rest on this read. No step that stops or deletes something does.
    pub(super) fn is_enough_for(&self, step: &Step, now: Timestamp) -> bool {
        let is_new_and =
            |state| self.is_new && self.vm.as_ref().is_some_and(|vm| vm.state() == state);
        match step {
            Step::Wait => self.is_younger(LIFETIME, now) || is_new_and(PowerState::Running),
            Step::AttachMedia | Step::PowerOn => is_new_and(PowerState::Stopped),
            Step::DetachMedia => is_new_and(PowerState::Running),
            _ => false,
        }
    }

    fn is_younger(&self, lifetime: SignedDuration, now: Timestamp) -> bool {
        let age = now.duration_since(self.at);
        !age.is_negative() && age < lifetime
    }

    fn is_valid(&self, now: Timestamp) -> bool {
        self.is_younger(if self.is_new { BOOT_LIFETIME } else { LIFETIME }, now)
    }
}

impl VmCache {
    /// Returns the VM if it was read recently and the state of the machine has not changed since.
    /// `task` is the current state of the recorded task.
    pub(super) fn get(
        &self,
        context: &MachineContext,
        task: Option<TaskState>,
        now: Timestamp,
    ) -> Option<CachedVm> {
        let entries = self.entries.lock();
        let cached = entries
            .get(&context.key)
            .filter(|cached| cached.is_valid(now));
        cached
            .filter(|cached| cached.key == CacheKey::of(context, task))
            .cloned()
    }

    /// Caches a VM and removes expired ones.
    pub(super) fn insert(
        &self,
        context: &MachineContext,
        task: Option<TaskState>,
        vm: Option<v1::Machine>,
        now: Timestamp,
    ) {
        let media = context.record.media.as_ref();
        let is_new = context.machine.metadata.deletion_timestamp.is_none()
            && media.map_or(!context.machine.was_provisioned(), |media| !media.deleted);
        let mut entries = self.entries.lock();
        entries.retain(|_, cached| cached.is_valid(now));
        entries.insert(
            context.key.clone(),
            CachedVm {
                vm,
                at: now,
                key: CacheKey::of(context, task),
                is_new,
            },
        );
    }

    /// Removes the VM of a machine. Call it before a call that changes the VM.
    pub(super) fn remove(&self, key: &ObjectKey) {
        self.entries.lock().remove(key);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;
    use crate::records::machine::MachineRecord;

    #[test]
    fn serves_the_start_of_a_vm_until_its_disks_change() {
        let now = Timestamp::UNIX_EPOCH;
        let context = |phase: &str| {
            let machine = json!({
                "apiVersion": "infrastructure.cluster.x-k8s.io/v1beta1",
                "kind": "DCSMachine",
                "metadata": {"name": "m"},
                "spec": {
                    "vmTemplateName": "t",
                    "ipHostPoolRef": {"name": "p"},
                    "vmUrn": "urn:vm",
                    "vmConfig": {
                        "dcsMachineCpuSpec": {"quantity": 4},
                        "dcsMachineMemorySpec": {"quantity": 8192},
                    },
                },
            });
            let pool = json!({
                "apiVersion": "infrastructure.cluster.x-k8s.io/v1beta1",
                "kind": "DCSIpHostnamePool",
                "metadata": {"name": "p"},
                "spec": {
                    "pool": [{
                        "ip": "10.0.0.7",
                        "mask": "24",
                        "persistentDisk": [{"slot": 0, "quantityGB": 10}],
                    }],
                },
                "status": {
                    "persistentDiskStatus": [{
                        "ip": "10.0.0.7",
                        "slot": 0,
                        "phase": phase,
                        "attachedVmUrn": "urn:vm",
                    }],
                },
            });
            let pool: crate::api::DCSIpHostnamePool = serde_json::from_value(pool).unwrap();
            let network = Some(pool.spec.pool[0].network());
            MachineContext {
                key: ObjectKey::new("ns", "m"),
                machine: Arc::new(serde_json::from_value(machine).unwrap()),
                record: MachineRecord {
                    network,
                    ..MachineRecord::default()
                },
                owner: None,
                cluster: None,
                infra: None,
                pool: Some(Arc::new(pool)),
                address_claim: None,
                address: None,
            }
        };
        let vm_cache = VmCache::default();
        let stopped = v1::Machine {
            state: PowerState::Stopped.into(),
            ..v1::Machine::default()
        };
        vm_cache.insert(&context("Attaching"), None, Some(stopped), now);
        let cached = vm_cache
            .get(&context("Attaching"), None, now + LIFETIME)
            .unwrap();
        assert!(
            cached.is_enough_for(&Step::Wait, now)
                && cached.is_enough_for(&Step::PowerOn, now + LIFETIME)
        );
        assert!(!cached.is_enough_for(&Step::Wait, now + LIFETIME));
        assert!(!cached.is_enough_for(&Step::DeleteVm(Vec::new()), now));
        assert!(vm_cache.get(&context("Attached"), None, now).is_none());
        assert!(
            vm_cache
                .get(&context("Attaching"), None, now + BOOT_LIFETIME)
                .is_none()
        );
    }
}
