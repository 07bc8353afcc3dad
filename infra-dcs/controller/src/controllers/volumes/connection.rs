//! Watches the requests of one workload cluster.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use futures::StreamExt;
use http_body_util::{BodyStream, StreamBody};
use kube::{Client, ResourceExt, client::Body};
use manager::{Informer, informer::CacheableResource, random::Random, workload::WorkloadClient};
use tokio_util::sync::{CancellationToken, DropGuard};
use tower::{BoxError, service_fn};

use super::objects::{Attachment, Claim, Class, DRIVER, Objects, PersistentVolume};

/// MiB that one connection receives before it ends. That bounds its caches, whatever the
/// administrator of the cluster stores.
pub(super) const BUDGET_MIB: usize = 32;

/// Enqueues the cluster.
pub(super) type Notify = Arc<dyn Fn() + Send + Sync>;

pub(super) struct Connection {
    pub client: Client,
    claims: Informer<Claim>,
    classes: Informer<Class>,
    volumes: Informer<PersistentVolume>,
    attachments: Informer<Attachment>,
    stop: DropGuard,
}

/// What the watches of a connection share.
#[derive(Clone)]
struct Link {
    random: Arc<dyn Random>,
    notify: Notify,
    received: Arc<AtomicUsize>,
    stop: CancellationToken,
}

impl Link {
    fn watch<K: CacheableResource>(&self, client: &Client) -> Informer<K> {
        let informer = Informer::default();
        let notify = Arc::clone(&self.notify);
        informer.subscribe(move |_| notify());
        let random = Arc::clone(&self.random);
        tokio::spawn(
            informer
                .clone()
                .run(client.clone(), None, None, random, self.stop.clone()),
        );
        informer
    }

    fn count(&self, bytes: usize) -> Result<(), BoxError> {
        if self.received.fetch_add(bytes, Ordering::Relaxed) + bytes > BUDGET_MIB << 20 {
            self.stop.cancel();
            (self.notify)();
            return Err("the connection has reached its limit".into());
        }
        Ok(())
    }

    fn metered(&self, client: &Client) -> Client {
        let link = self.clone();
        let client = client.clone();
        let service = service_fn(move |request| {
            let link = link.clone();
            let client = client.clone();
            let meter = |body: Body| {
                StreamBody::new(BodyStream::new(body).map(move |frame| {
                    let frame = frame?;
                    link.count(frame.data_ref().map_or(0, |data| data[..].len()))?;
                    Ok::<_, BoxError>(frame)
                }))
            };
            async move {
                client
                    .send(request)
                    .await
                    .map(|response| response.map(meter))
            }
        });
        Client::new(service, "default")
    }
}

impl Connection {
    /// Starts the watches, which end when the connection is dropped.
    pub fn open(workload: &WorkloadClient, random: Arc<dyn Random>, notify: Notify) -> Self {
        let link = Link {
            random,
            notify,
            received: Arc::default(),
            stop: CancellationToken::new(),
        };
        let stream = link.metered(workload.stream());
        Self {
            client: link.metered(workload.client()),
            claims: link.watch(&stream),
            classes: link.watch(&stream),
            volumes: link.watch(&stream),
            attachments: link.watch(&stream),
            stop: link.stop.drop_guard(),
        }
    }

    pub fn is_spent(&self) -> bool {
        self.stop.token().is_cancelled()
    }

    pub fn has_synced(&self) -> bool {
        self.claims.has_synced()
            && self.classes.has_synced()
            && self.volumes.has_synced()
            && self.attachments.has_synced()
    }

    pub fn objects(&self) -> Objects {
        let mut objects = Objects {
            claims: self.claims.all(),
            classes: by_name(&self.classes),
            volumes: by_name(&self.volumes),
            attachments: self.attachments.all(),
        };
        objects
            .volumes
            .retain(|_, volume| volume.spec.csi.driver == DRIVER);
        objects
            .attachments
            .retain(|attachment| attachment.spec.attacher == DRIVER);
        objects
    }
}

fn by_name<K: CacheableResource>(informer: &Informer<K>) -> BTreeMap<String, Arc<K>> {
    informer
        .all()
        .into_iter()
        .map(|object| (object.name_any(), object))
        .collect()
}

#[cfg(test)]
mod tests {
    use manager::random::SystemRandom;

    use super::*;

    #[tokio::test]
    async fn ends_when_all_responses_together_exceed_the_budget() {
        let server = service_fn(async |_| {
            Ok::<_, BoxError>(http::Response::new(Body::from(vec![
                b' ';
                BUDGET_MIB << 19
            ])))
        });
        let link = Link {
            random: Arc::new(SystemRandom),
            notify: Arc::new(|| {}),
            received: Arc::default(),
            stop: CancellationToken::new(),
        };
        let client = link.metered(&Client::new(server, "default"));
        for is_over in [false, false, true] {
            let response = client.request_text(http::Request::default()).await;
            assert_eq!([response.is_err(), link.stop.is_cancelled()], [is_over; 2]);
        }
    }
}
