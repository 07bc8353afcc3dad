//! Divides the workers of a controller between sites, so that slow ones do not delay the others.
//!
//! A site gets another worker only while it uses fewer than are free. So one busy site uses half of
//! the workers, two use a third each, and so on. Further objects of a site are enqueued when one of
//! its workers becomes free.

use std::{
    collections::{HashMap, VecDeque},
    sync::{Arc, OnceLock},
    time::Duration,
};

use manager::{
    ControllerBuilder, ErrorCategory, Informer, Manager, ObjectKey, Outcome, ReconcileError,
    Reconciler, informer::CacheableResource,
};
use parking_lot::Mutex;

/// Delay after which a waiting object is reconciled again even if it was not enqueued.
const RETRY: Duration = Duration::from_secs(60);

type Enqueue = Box<dyn Fn(ObjectKey) + Send + Sync>;

/// Enqueues objects of a controller that is created later, because its reconciler needs this.
#[derive(Clone, Default)]
pub struct DeferredEnqueuer(Arc<OnceLock<Enqueue>>);

impl DeferredEnqueuer {
    /// Sets the function that enqueues objects.
    pub fn set(&self, enqueue: impl Fn(ObjectKey) + Send + Sync + 'static) {
        if self.0.set(Box::new(enqueue)).is_err() {
            tracing::error!(
                "The enqueuer of a controller is already set; ignoring the second one."
            );
        }
    }

    /// Enqueues an object. Does nothing before the controller exists.
    pub fn enqueue(&self, key: ObjectKey) {
        if let Some(enqueue) = self.0.get() {
            enqueue(key);
        }
    }
}

tokio::task_local! {
    /// The object that is being reconciled.
    static CURRENT: CurrentObject;
}

/// An object that is being reconciled.
#[derive(Clone)]
pub(super) struct CurrentObject {
    pub(super) controller: &'static str,
    pub(super) key: ObjectKey,
    /// Enqueues objects of its controller.
    pub(super) enqueuer: DeferredEnqueuer,
}

/// Returns the object that is being reconciled, with its controller.
pub(super) fn current() -> Option<CurrentObject> {
    CURRENT.try_with(Clone::clone).ok()
}

/// Returns the site of an object, or `None` if it has none yet.
type SiteOf = Box<dyn Fn(&ObjectKey) -> Option<String> + Send + Sync>;

/// A reconciler whose workers are divided between sites.
pub struct FairReconciler<R> {
    controller: &'static str,
    reconciler: R,
    site_of: SiteOf,
    sites: Arc<Queues>,
}

struct Queues {
    /// Number of workers of the controller.
    workers: usize,
    by_site: Mutex<HashMap<String, Queue>>,
    enqueuer: DeferredEnqueuer,
}

impl Queues {
    /// Returns whether a site may use another worker.
    fn has_room(&self, by_site: &HashMap<String, Queue>, site: &str) -> bool {
        let free = self
            .workers
            .saturating_sub(by_site.values().map(|queue| queue.running).sum());
        by_site
            .get(site)
            .is_none_or(|queue| queue.running < free.max(1))
    }
}

#[derive(Default)]
struct Queue {
    running: usize,
    waiting: VecDeque<ObjectKey>,
}

impl<R: Reconciler> FairReconciler<R> {
    /// Divides `workers` between the sites that `site_of` returns.
    pub fn new(
        controller: &'static str,
        reconciler: R,
        workers: usize,
        site_of: impl Fn(&ObjectKey) -> Option<String> + Send + Sync + 'static,
    ) -> Self {
        let sites = Queues {
            workers,
            by_site: Mutex::default(),
            enqueuer: DeferredEnqueuer::default(),
        };
        Self {
            controller,
            reconciler,
            site_of: Box::new(site_of),
            sites: Arc::new(sites),
        }
    }

    /// Adds the controller of this reconciler to the manager.
    pub fn register<K: CacheableResource>(
        self,
        manager: &mut Manager,
        primary: &Informer<K>,
    ) -> ControllerBuilder {
        let waiting = self.enqueuer();
        let workers = self.sites.workers;
        let controller = manager.controller(self.controller, primary, self, workers);
        let enqueuer = controller.enqueuer();
        waiting.set(move |key| enqueuer.enqueue(key));
        controller
    }

    /// Returns the handle that enqueues objects. It must be set after the controller is created.
    pub fn enqueuer(&self) -> DeferredEnqueuer {
        self.sites.enqueuer.clone()
    }
}

impl<R: Reconciler> Reconciler for FairReconciler<R> {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Outcome, ReconcileError> {
        let site = (self.site_of)(key);
        let worker = site
            .map(|site| WorkerSlot::acquire(&self.sites, site, key))
            .transpose()?;
        let current = CurrentObject {
            controller: self.controller,
            key: key.clone(),
            enqueuer: self.sites.enqueuer.clone(),
        };
        let outcome = CURRENT.scope(current, self.reconciler.reconcile(key)).await;
        drop(worker);
        outcome
    }
}

/// A worker that is in use for a site.
struct WorkerSlot {
    sites: Arc<Queues>,
    site: String,
}

impl WorkerSlot {
    fn acquire(sites: &Arc<Queues>, site: String, key: &ObjectKey) -> Result<Self, ReconcileError> {
        let mut by_site = sites.by_site.lock();
        let has_room = sites.has_room(&by_site, &site);
        let queue = by_site.entry(site.clone()).or_default();
        if !has_room {
            if !queue.waiting.contains(key) {
                queue.waiting.push_back(key.clone());
            }
            let message = format!(
                "{} other objects of site {site} are being reconciled",
                queue.running
            );
            return Err(ReconcileError::new(ErrorCategory::Waiting(RETRY), message));
        }
        queue.running += 1;
        drop(by_site);
        Ok(Self {
            sites: Arc::clone(sites),
            site,
        })
    }
}

impl Drop for WorkerSlot {
    fn drop(&mut self) {
        let mut by_site = self.sites.by_site.lock();
        by_site
            .entry(self.site.clone())
            .and_modify(|queue| queue.running -= 1);
        if !self.sites.has_room(&by_site, &self.site) {
            return;
        }
        let Some(queue) = by_site.get_mut(&self.site) else {
            return;
        };
        let next = queue.waiting.pop_front();
        if queue.running == 0 && next.is_none() {
            by_site.remove(&self.site);
        }
        drop(by_site);
        if let Some(next) = next {
            self.sites.enqueuer.enqueue(next);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes all the workers that a site gets.
    fn take(sites: &Arc<Queues>, site: &str) -> Vec<WorkerSlot> {
        let key = ObjectKey::new(site, "m");
        (0..100)
            .map_while(|_| WorkerSlot::acquire(sites, site.to_owned(), &key).ok())
            .collect()
    }

    #[test]
    fn slow_sites_leave_workers_to_the_others() {
        let sites = Arc::new(Queues {
            workers: 20,
            by_site: Mutex::default(),
            enqueuer: DeferredEnqueuer::default(),
        });
        let enqueued = Arc::new(Mutex::new(Vec::new()));
        let list = Arc::clone(&enqueued);
        sites
            .enqueuer
            .set(move |key| list.lock().push(key.namespace));
        let [mut first, second, third] =
            ["first", "second", "third"].map(|site| take(&sites, site));
        assert_eq!([first.len(), second.len(), third.len()], [10, 5, 3]);

        first.truncate(6);
        assert!(
            enqueued.lock().is_empty(),
            "the site still has more than its share"
        );
        first.truncate(5);
        assert_eq!(*enqueued.lock(), ["first"]);
    }
}
