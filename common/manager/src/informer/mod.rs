//! Informers: each caches the objects of one kind with one list and watch, and has indexes and
//! event handlers.
//!
//! An [`Informer`] updates its store before it calls any subscriber, so a reconcile that an event
//! triggers finds at least that state in the cache. After a new list, subscribers receive the
//! differences to the old state, deletions included.
//!
//! kube's reflector is not used, for these reasons:
//!
//! - Only one of several tasks that wait for its readiness is notified.
//! - After a new list, a subscriber can read the old object.
//! - Shared streams lose deletions.
//!
//! `list_watch.rs` explains why kube's watcher is not used either.

mod decode;
mod filter;
mod list_watch;
mod store;

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    fmt::Debug,
    hash::Hash,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
};

use kube::{
    Api, Client, Resource, ResourceExt,
    core::{ClusterResourceScope, NamespaceResourceScope},
};
use parking_lot::RwLock;
use serde::de::DeserializeOwned;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

use decode::Decoded;
pub use filter::Admission;
use filter::{Filter, admit};
use list_watch::{ListWatch, ListWatchEvent, WatchError};
pub use store::Change;
use store::Store;

use crate::{ObjectKey, random::Random};

/// Annotation of client-side apply. It holds a copy of the object, and nothing reads it.
pub const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// A kind that an [`Informer`] can cache. Use `PartialObjectMeta<K>` to cache only the metadata of
/// objects.
pub trait CacheableResource:
    Resource<DynamicType = (), Scope: ResourceScope>
    + Clone
    + Debug
    + DeserializeOwned
    + Send
    + Sync
    + 'static
{
}

impl<K> CacheableResource for K where
    K: Resource<DynamicType = (), Scope: ResourceScope>
        + Clone
        + Debug
        + DeserializeOwned
        + Send
        + Sync
        + 'static
{
}

/// Scope of a kind: namespaced or cluster-scoped.
pub trait ResourceScope: Sized {
    /// Returns the API of a kind in one namespace, or in all. Cluster-scoped kinds ignore the
    /// namespace.
    fn api<K: Resource<DynamicType = (), Scope = Self>>(
        client: Client,
        namespace: Option<&str>,
    ) -> Api<K>;
}

impl ResourceScope for NamespaceResourceScope {
    fn api<K: Resource<DynamicType = (), Scope = Self>>(
        client: Client,
        namespace: Option<&str>,
    ) -> Api<K> {
        match namespace {
            Some(namespace) => Api::namespaced(client, namespace),
            None => Api::all(client),
        }
    }
}

impl ResourceScope for ClusterResourceScope {
    fn api<K: Resource<DynamicType = (), Scope = Self>>(client: Client, _: Option<&str>) -> Api<K> {
        Api::all(client)
    }
}

type Subscriber<K> = Box<dyn Fn(&Change<K>) + Send + Sync>;

/// The cache of one kind; cheap to clone.
pub struct Informer<K> {
    shared: Arc<Shared<K>>,
}

impl<K> Clone for Informer<K> {
    fn clone(&self) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
        }
    }
}

struct Shared<K> {
    store: RwLock<Store<K>>,
    subscribers: RwLock<Vec<Subscriber<K>>>,
    ready: watch::Sender<bool>,
    is_optional: bool,
    /// Removes fields that the process does not read.
    trim: OnceLock<fn(&mut K)>,
    filter: OnceLock<Filter<K>>,
    /// An object for which the filter had no room, in the last list or since.
    over_limit: RwLock<Option<ObjectKey>>,
    /// Requests a new list.
    relist: Notify,
    /// Number of the last list that was started.
    started_list: AtomicU64,
    /// Number of the last list that is in the cache.
    cached_list: AtomicU64,
    /// Objects that could not be decoded, with the error.
    invalid: RwLock<BTreeMap<ObjectKey, String>>,
}

impl<K: CacheableResource> Default for Informer<K> {
    fn default() -> Self {
        Self::new(false)
    }
}

impl<K: CacheableResource> Informer<K> {
    fn new(is_optional: bool) -> Self {
        let shared = Shared {
            store: RwLock::default(),
            subscribers: RwLock::default(),
            ready: watch::Sender::new(false),
            is_optional,
            trim: OnceLock::new(),
            filter: OnceLock::new(),
            over_limit: RwLock::default(),
            relist: Notify::new(),
            started_list: AtomicU64::new(0),
            cached_list: AtomicU64::new(0),
            invalid: RwLock::default(),
        };
        Self {
            shared: Arc::new(shared),
        }
    }

    /// Creates an informer of a kind whose CRD may be missing. The cache is then synced and empty
    /// until the CRD exists.
    pub fn optional() -> Self {
        Self::new(true)
    }

    /// Returns whether the API server has served the kind.
    pub fn is_served(&self) -> bool {
        // Every list has a resource version.
        self.shared.store.read().progress() > 0
    }

    /// Adds an index. `values` returns the values under which [`Informer::by_index`] finds an
    /// object. Add all indexes before the informer runs.
    #[must_use]
    pub fn index(self, name: &'static str, values: fn(&K) -> Vec<String>) -> Self {
        self.shared.store.write().add_index(name, values);
        self
    }

    /// Saves memory: `trim` removes fields from each object that no user of the cache reads.
    #[must_use]
    pub fn trimmed(self, trim: fn(&mut K)) -> Self {
        self.shared.trim.get_or_init(|| trim);
        self
    }

    /// Bounds the cache: it holds only the objects that `filter` keeps. That may remove fields. It
    /// gets the number of cached objects, or 0 for an object that is cached already.
    #[must_use]
    pub fn filtered(
        self,
        filter: impl Fn(&mut K, usize) -> Admission + Send + Sync + 'static,
    ) -> Self {
        self.shared.filter.get_or_init(|| Arc::new(filter));
        self
    }

    /// Returns an object for which the filter had no room. Only a new list ends that state.
    pub fn over_limit(&self) -> Option<ObjectKey> {
        self.shared.over_limit.read().clone()
    }

    /// Calls `subscriber` after each change, in order. It blocks the informer, so it must return
    /// quickly.
    pub fn subscribe(&self, subscriber: impl Fn(&Change<K>) + Send + Sync + 'static) {
        self.shared.subscribers.write().push(Box::new(subscriber));
    }

    /// Returns an object from the cache.
    pub fn get(&self, key: &ObjectKey) -> Option<Arc<K>> {
        self.shared.store.read().get(key)
    }

    /// Returns the objects with this value in an index, ordered by key. The index must exist.
    pub fn by_index(&self, index: &'static str, value: &str) -> Vec<Arc<K>> {
        self.shared.store.read().by_index(index, value)
    }

    /// Returns all objects, ordered by key. Reconciles and event handlers use an index instead, or
    /// the cost of each cluster grows with their number.
    pub fn all(&self) -> Vec<Arc<K>> {
        self.shared.store.read().all()
    }

    /// Returns whether the first list is complete.
    pub fn has_synced(&self) -> bool {
        *self.shared.ready.borrow()
    }

    /// Waits until the first list is complete.
    pub async fn wait_for_sync(&self) {
        // The sender lives as long as this handle, so this cannot fail.
        let _ = self.shared.ready.subscribe().wait_for(|ready| *ready).await;
    }

    /// Returns the objects that could not be decoded, with the error. The cache keeps their last
    /// valid state, if any.
    pub fn invalid(&self) -> BTreeMap<ObjectKey, String> {
        self.shared.invalid.read().clone()
    }

    /// Keeps the cache current until `stop`. It holds the objects of one namespace or of all,
    /// limited by the label selector `labels`.
    pub async fn run(
        self,
        client: Client,
        namespace: Option<String>,
        labels: Option<String>,
        random: Arc<dyn Random>,
        stop: CancellationToken,
    ) {
        let api = K::Scope::api(client, namespace.as_deref());
        let mut list_watch = ListWatch::<K>::new(api, labels, self.shared.filter.get().cloned());
        let run = async {
            loop {
                let is_listing = list_watch.is_listing();
                let list = is_listing
                    .then(|| self.shared.started_list.fetch_add(1, Ordering::Relaxed) + 1);
                let next = tokio::select! {
                    biased;
                    () = self.shared.relist.notified(), if !is_listing => None,
                    next = list_watch.next() => Some(next),
                };
                let Some(next) = next else {
                    tracing::warn!(
                        kind = %K::kind(&()),
                        "The cache is out of date. Listing again."
                    );
                    list_watch.restart();
                    continue;
                };
                match next {
                    Ok(event) => {
                        self.handle(event);
                        self.shared
                            .cached_list
                            .fetch_max(list.unwrap_or_default(), Ordering::Relaxed);
                    }
                    Err(error) => {
                        self.handle_error(&error);
                        tokio::time::sleep(list_watch.backoff(&error, random.as_ref())).await;
                    }
                }
            }
        };
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = run => {}
        }
    }

    /// Logs why a list or a watch has ended. An optional kind that is not served counts as ready.
    fn handle_error(&self, error: &WatchError) {
        let kind = K::kind(&());
        match error {
            WatchError::Ended => {}
            WatchError::NotServed(_) if self.shared.is_optional => {
                if !self.shared.ready.send_replace(true) {
                    tracing::info!(%kind, %error, "Continuing without an optional kind.");
                }
            }
            _ => tracing::warn!(%kind, %error, "Watch failed. Retrying."),
        }
    }

    fn handle(&self, event: ListWatchEvent<K>) {
        match event {
            ListWatchEvent::Listed(listing) => {
                self.shared.invalid.write().clear();
                *self.shared.over_limit.write() = listing.over_limit;
                let mut listed = HashMap::with_capacity(listing.objects.len());
                for object in listing.objects {
                    let key = ObjectKey::of(&object);
                    if let Some(object) = self.decoded(&key, object).or_else(|| self.get(&key)) {
                        listed.insert(key, object);
                    }
                }
                let initial = !self.has_synced();
                let changes = self.shared.store.write().replace(
                    listed,
                    version_number(Some(&listing.version)),
                    initial,
                );
                self.shared.ready.send_replace(true);
                self.notify(changes);
            }
            ListWatchEvent::Changed(object) => {
                let version = version_number(object.resource_version().as_deref());
                let change = self.apply(object);
                self.shared.store.write().advance(version);
                self.notify(change);
            }
            ListWatchEvent::Deleted(object) => {
                let key = ObjectKey::of(&object);
                let version = version_number(object.resource_version().as_deref());
                self.shared.invalid.write().remove(&key);
                let change = {
                    let mut store = self.shared.store.write();
                    store.advance(version);
                    store.remove(&key)
                };
                self.notify(change);
            }
            ListWatchEvent::Bookmark(version) => self
                .shared
                .store
                .write()
                .advance(version_number(Some(&version))),
        }
    }

    /// Stores an object that was created or updated, unless the filter refuses it.
    fn apply(&self, mut object: Decoded<K>) -> Option<Change<K>> {
        let key = ObjectKey::of(&object);
        let cached = match self.get(&key) {
            Some(_) => 0,
            None => self.shared.store.read().len(),
        };
        match admit(self.shared.filter.get(), &mut object, cached) {
            Admission::Keep => {
                let object = self.decoded(&key, object)?;
                self.shared.store.write().apply(object, false)
            }
            Admission::Ignore => self.shared.store.write().remove(&key),
            Admission::OverLimit => {
                let removed = self.shared.store.write().remove(&key);
                let mut over_limit = self.shared.over_limit.write();
                if over_limit.is_some() {
                    return removed;
                }
                *over_limit = Some(key.clone());
                // Subscribers learn that the cache is no longer complete.
                removed.or(Some(Change {
                    key,
                    old: None,
                    new: None,
                    initial: false,
                }))
            }
        }
    }

    /// Returns the object if it could be decoded, and records the error otherwise.
    fn decoded(&self, key: &ObjectKey, object: Decoded<K>) -> Option<Arc<K>> {
        match object.0 {
            Ok(mut object) => {
                self.shared.invalid.write().remove(key);
                if let Some(trim) = self.shared.trim.get() {
                    trim(&mut object);
                }
                Some(Arc::new(without_unused_fields(object)))
            }
            Err(invalid) => {
                tracing::error!(
                    kind = %K::kind(&()),
                    object = %key,
                    error = %invalid.reason,
                    "Cannot decode an object."
                );
                self.shared
                    .invalid
                    .write()
                    .insert(key.clone(), invalid.reason);
                None
            }
        }
    }

    fn notify(&self, changes: impl IntoIterator<Item = Change<K>>) {
        let subscribers = self.shared.subscribers.read();
        for change in changes {
            for subscriber in subscribers.iter() {
                subscriber(&change);
            }
        }
    }
}

/// Removes fields that nothing reads, to save memory.
fn without_unused_fields<K: Resource>(mut object: K) -> K {
    object.meta_mut().managed_fields = None;
    if let Some(annotations) = &mut object.meta_mut().annotations {
        annotations.remove(LAST_APPLIED);
    }
    object
}

/// State of a cache that read-your-writes compares with earlier writes.
pub trait CacheVersions: Send + Sync {
    /// Resource version of an object in the cache; `None` if the cache does not have it.
    fn resource_version(&self, key: &ObjectKey) -> Option<u64>;
    /// Resource version up to which the cache has received all events of its kind.
    fn progress(&self) -> u64;
    /// Requests a new list, and returns its number.
    fn relist(&self) -> u64;
    /// Number of the last list that is in the cache.
    fn last_list(&self) -> u64;
}

impl<K: CacheableResource> CacheVersions for Informer<K> {
    fn resource_version(&self, key: &ObjectKey) -> Option<u64> {
        self.get(key)
            .map(|object| version_number(object.resource_version().as_deref()))
    }

    fn progress(&self) -> u64 {
        self.shared.store.read().progress()
    }

    fn relist(&self) -> u64 {
        let number = self.shared.started_list.load(Ordering::Relaxed) + 1;
        self.shared.relist.notify_one();
        number
    }

    fn last_list(&self) -> u64 {
        self.shared.cached_list.load(Ordering::Relaxed)
    }
}

/// Parses a resource version. Versions are numbers in etcd, and comparable by contract since
/// Kubernetes 1.35 (KEP-5504).
pub fn version_number(version: Option<&str>) -> u64 {
    version.and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// Removes duplicate values of an index.
fn deduplicate<T: Eq + Hash>(values: Vec<T>) -> HashSet<T> {
    values.into_iter().collect()
}
