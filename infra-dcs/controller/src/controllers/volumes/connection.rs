//! Watches the requests of one workload cluster.

use std::{collections::BTreeMap, sync::Arc};

use kube::{Client, ResourceExt};
use manager::{
    Informer,
    informer::{CacheVersions, CacheableResource},
    random::Random,
    workload::WorkloadClient,
};
use parking_lot::RwLock;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{
    limits::{self, Cached, Known},
    objects::{Attachment, Claim, Class, Objects, PersistentVolume},
};

/// Enqueues the cluster.
pub(super) type Notify = Arc<dyn Fn() + Send + Sync>;

pub(super) struct Connection {
    pub client: Client,
    claims: Informer<Claim>,
    classes: Informer<Class>,
    volumes: Informer<PersistentVolume>,
    attachments: Informer<Attachment>,
    known: Arc<RwLock<Known>>,
    _stop: DropGuard,
}

/// What the watches of a connection share.
struct Link {
    client: Client,
    random: Arc<dyn Random>,
    notify: Notify,
    known: Arc<RwLock<Known>>,
    stop: CancellationToken,
}

impl Link {
    fn watch<K: CacheableResource + Cached>(&self) -> Informer<K> {
        let known = Arc::clone(&self.known);
        let informer = Informer::default()
            .filtered(move |object, cached| limits::admit(object, cached, &known.read()));
        let notify = Arc::clone(&self.notify);
        informer.subscribe(move |_| notify());
        let random = Arc::clone(&self.random);
        let stop = self.stop.clone();
        let client = self.client.clone();
        tokio::spawn(informer.clone().run(client, None, None, random, stop));
        informer
    }
}

impl Connection {
    /// Starts the watches, which end when the connection is dropped.
    pub fn open(
        workload: &WorkloadClient,
        known: Known,
        random: Arc<dyn Random>,
        notify: Notify,
    ) -> Self {
        let link = Link {
            client: workload.stream().clone(),
            random,
            notify,
            known: Arc::new(RwLock::new(known)),
            stop: CancellationToken::new(),
        };
        Self {
            client: workload.client().clone(),
            claims: link.watch(),
            classes: link.watch(),
            volumes: link.watch(),
            attachments: link.watch(),
            known: link.known,
            _stop: link.stop.drop_guard(),
        }
    }

    /// Returns whether the kinds are listed that only administrators create.
    pub fn has_synced(&self) -> bool {
        self.classes.has_synced() && self.volumes.has_synced() && self.attachments.has_synced()
    }

    pub fn has_claims(&self) -> bool {
        self.claims.has_synced()
    }

    /// Names the volumes whose objects are cached even past the limit.
    pub fn prefer(&self, known: Known) {
        *self.known.write() = known;
    }

    /// Lists each kind again of which objects were left out.
    pub fn complete(&self) {
        relist_if_over_limit(&self.claims);
        relist_if_over_limit(&self.classes);
        relist_if_over_limit(&self.volumes);
        relist_if_over_limit(&self.attachments);
    }

    pub fn objects(&self) -> Objects {
        let unlisted = "the cluster has not listed its claims yet; it may have too many large ones";
        let omissions = [
            (!self.has_claims()).then(|| unlisted.to_owned()),
            omission(&self.claims),
            omission(&self.classes),
            omission(&self.volumes),
            omission(&self.attachments),
        ];
        Objects {
            claims: self.claims.all(),
            classes: by_name(&self.classes),
            volumes: by_name(&self.volumes),
            attachments: self.attachments.all(),
            omissions: omissions.into_iter().flatten().collect(),
            lacks_volumes: self.volumes.over_limit().is_some(),
        }
    }
}

fn relist_if_over_limit<K: CacheableResource>(informer: &Informer<K>) {
    if informer.over_limit().is_some() {
        informer.relist();
    }
}

fn omission<K: CacheableResource>(informer: &Informer<K>) -> Option<String> {
    Some(limits::describe(&informer.over_limit()?, &informer.all()))
}

fn by_name<K: CacheableResource>(informer: &Informer<K>) -> BTreeMap<String, Arc<K>> {
    informer
        .all()
        .into_iter()
        .map(|object| (object.name_any(), object))
        .collect()
}
