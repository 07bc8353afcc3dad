//! Connects the [`Permits`] with the reconciles of machines.

use std::sync::OnceLock;

use jiff::Timestamp;
use manager::ObjectKey;
use parking_lot::{Mutex, MutexGuard};

use super::{
    MachineContext,
    permits::{Permits, Standing},
};
use crate::{
    caches::Caches,
    records::machine::{MachineRecord, Work},
    site::DeferredEnqueuer,
};

/// The queue of machines that are about to create their VMs.
pub(super) struct CreationQueue {
    caches: Caches,
    permits: OnceLock<Mutex<Permits>>,
    /// Enqueues the machines whose turn has come.
    pub(super) enqueuer: DeferredEnqueuer,
}

impl CreationQueue {
    pub(super) fn new(caches: &Caches) -> Self {
        Self {
            caches: caches.clone(),
            permits: OnceLock::new(),
            enqueuer: DeferredEnqueuer::default(),
        }
    }

    /// Returns whether a machine may create its VM now.
    pub(super) fn request(&self, context: &MachineContext, now: Timestamp) -> bool {
        let Some(infra) = &context.infra else {
            return false;
        };
        self.permits(now)
            .request(&self.caches.site_of_infra(infra), &context.machine, now)
    }

    /// Applies the result of a reconcile.
    pub(super) fn update(&self, context: &MachineContext, standing: Standing, now: Timestamp) {
        match (standing, &context.infra) {
            (Standing::Proceeding, _) => {}
            (Standing::Cloning, Some(infra)) => {
                self.permits(now)
                    .count_clone(&self.caches.site_of_infra(infra), &context.key, now);
            }
            (Standing::Cloning | Standing::Outside, _) => self.leave(&context.key, now),
        }
    }

    /// Takes the permit or the place of a machine, and enqueues the next ones.
    pub(super) fn leave(&self, key: &ObjectKey, now: Timestamp) {
        let next = self.permits(now).leave(key, now);
        for key in next {
            self.enqueuer.enqueue(key);
        }
    }

    /// The first reconcile counts the clones that an earlier process has started. Their own
    /// reconciles correct that.
    fn permits(&self, now: Timestamp) -> MutexGuard<'_, Permits> {
        let with_running_clones = || {
            let mut permits = Permits::default();
            for machine in self.caches.machines.all() {
                let task = MachineRecord::from_machine(&machine)
                    .ok()
                    .and_then(|record| record.task);
                let is_cloning = task.is_some_and(|task| task.work == Work::Create);
                if is_cloning && let Some(site) = self.caches.site_of(&*machine) {
                    permits.count_clone(&site, &ObjectKey::of(&*machine), now);
                }
            }
            Mutex::new(permits)
        };
        self.permits.get_or_init(with_running_clones).lock()
    }
}
