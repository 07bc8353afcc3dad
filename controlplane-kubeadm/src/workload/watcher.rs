//! Watches the control plane Nodes and pods of workload clusters, only to trigger reconciles.
//! Decisions always read the workload cluster live, so a lost watch delays a reconcile but never
//! leads to a decision on outdated state.

use std::{
    collections::HashMap,
    pin::pin,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures::StreamExt;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::{
    Api, Client, Resource, ResourceExt,
    api::{WatchEvent, WatchParams},
};
use manager::{ObjectKey, workload::WorkloadClient};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio::{
    task::AbortHandle,
    time::{Instant, sleep, timeout_at},
};

use super::{CONTROL_PLANE_PODS, KUBE_SYSTEM, NODE_ROLE};

/// Timeout after which the API server ends a watch, in seconds. API servers accept any timeout
/// below five minutes.
const WATCH_TIMEOUT_SECONDS: u32 = 290;
/// A watch that is still open this long after its timeout has lost its connection.
const LOST_WATCH_MARGIN: Duration = Duration::from_secs(10);
/// Number of Nodes or pods at which a watch fails. No control plane has so many.
const MAX_OBJECTS: usize = 1000;

/// Delays before watches are started again.
#[derive(Clone, Copy)]
struct WatchDelays {
    /// Delay after a watch ended as planned.
    restart: Duration,
    /// Minimum time until a failed watch is reported. The reconcile that follows starts the watches
    /// again, so a watch that is refused at once would otherwise cause a tight loop.
    failure: Duration,
}

const WATCH_DELAYS: WatchDelays = WatchDelays {
    restart: Duration::from_secs(1),
    failure: Duration::from_secs(20),
};

type EnqueueFn = Box<dyn Fn(ObjectKey) + Send + Sync>;

/// Watches the control plane pods and Nodes of workload clusters and enqueues the control plane
/// when their state changes. Cheap to clone.
#[derive(Clone, Default)]
pub struct WorkloadWatcher {
    enqueue: Arc<OnceLock<EnqueueFn>>,
    running: Arc<Mutex<HashMap<ObjectKey, AbortHandle>>>,
}

impl WorkloadWatcher {
    /// Sets the function that enqueues a control plane. Must be called once.
    pub fn on_change(&self, enqueue: impl Fn(ObjectKey) + Send + Sync + 'static) {
        let _ = self.enqueue.set(Box::new(enqueue));
    }

    /// Starts watching the workload cluster of a control plane, unless a watch is running.
    pub fn watch(&self, key: &ObjectKey, client: &WorkloadClient) {
        let mut running = self.running.lock();
        if running.get(key).is_some_and(|task| !task.is_finished()) {
            return;
        }
        let enqueue = Arc::clone(&self.enqueue);
        let name = key.clone();
        let client = client.stream().clone();
        let notify = move || {
            if let Some(enqueue) = enqueue.get() {
                enqueue(name.clone());
            }
        };
        running.insert(
            key.clone(),
            tokio::spawn(watch(client, WATCH_DELAYS, notify)).abort_handle(),
        );
    }

    /// Stops watching, because the control plane was deleted or its connection dropped.
    pub fn stop(&self, key: &ObjectKey) {
        if let Some(task) = self.running.lock().remove(key) {
            task.abort();
        }
    }
}

/// Reports changes until a watch fails, and then the failure.
async fn watch(client: Client, delays: WatchDelays, notify: impl Fn()) {
    let begun = Instant::now();
    let nodes = watch_objects(
        Api::<Node>::all(client.clone()),
        NODE_ROLE,
        node_state,
        delays,
        &notify,
    );
    let pods = watch_objects(
        Api::<Pod>::namespaced(client, KUBE_SYSTEM),
        CONTROL_PLANE_PODS,
        pod_state,
        delays,
        &notify,
    );
    tokio::select! {
        biased;
        () = nodes => {}
        () = pods => {}
    }
    sleep(delays.failure.saturating_sub(begun.elapsed())).await;
    notify();
}

/// Reports objects whose state changed. Returns when the watch fails.
async fn watch_objects<K>(
    api: Api<K>,
    labels: &str,
    state: fn(&K) -> String,
    delays: WatchDelays,
    notify: &impl Fn(),
) where
    K: Resource<DynamicType = ()> + Clone + std::fmt::Debug + DeserializeOwned,
{
    let mut known = HashMap::new();
    let mut bookmark: Option<String> = None;
    let parameters = WatchParams::default()
        .labels(labels)
        .timeout(WATCH_TIMEOUT_SECONDS);
    loop {
        let deadline =
            Instant::now() + Duration::from_secs(WATCH_TIMEOUT_SECONDS.into()) + LOST_WATCH_MARGIN;
        // The API server sends a bookmark before it ends a watch. Without one, start from any
        // version: existing objects arrive first, and are compared with the state known before.
        let resumed = bookmark.take();
        let version = resumed.as_deref().unwrap_or("0");
        let Ok(events) = api.watch(&parameters, version).await else {
            return;
        };
        let mut events = pin!(events);
        loop {
            let changed = match timeout_at(deadline, events.next()).await {
                Ok(Some(Ok(WatchEvent::Added(object) | WatchEvent::Modified(object)))) => {
                    let shown = state(&object);
                    known.insert(object.name_any(), shown.clone()) != Some(shown)
                }
                Ok(Some(Ok(WatchEvent::Deleted(object)))) => {
                    known.remove(&object.name_any()).is_some()
                }
                Ok(Some(Ok(WatchEvent::Bookmark(mark)))) => {
                    bookmark = Some(mark.metadata.resource_version);
                    false
                }
                // Another API server may not know the version.
                Ok(Some(Ok(WatchEvent::Error(_)))) if resumed.is_some() => break,
                Ok(None) => break,
                Ok(Some(Ok(WatchEvent::Error(_)) | Err(_))) | Err(_) => return,
            };
            if known.len() > MAX_OBJECTS {
                return;
            }
            if changed {
                notify();
            }
        }
        sleep(delays.restart).await;
    }
}

/// Returns the part of a Node that health depends on. Heartbeats and images are left out, because
/// they change constantly.
fn node_state(node: &Node) -> String {
    let taints = node
        .spec
        .as_ref()
        .and_then(|spec| spec.taints.as_deref())
        .unwrap_or_default();
    let taints: Vec<_> = taints
        .iter()
        .map(|taint| format!("{}:{}", taint.key, taint.effect))
        .collect();
    let conditions = node
        .status
        .as_ref()
        .and_then(|status| status.conditions.as_deref())
        .unwrap_or_default();
    let ready = conditions
        .iter()
        .find(|condition| condition.type_ == "Ready");
    format!(
        "{:?} {}",
        ready.map(|condition| &condition.status),
        taints.join(",")
    )
}

/// Returns the part of a static pod that health depends on.
fn pod_state(pod: &Pod) -> String {
    let Some(status) = &pod.status else {
        return String::new();
    };
    let ready = status
        .conditions
        .iter()
        .flatten()
        .find(|condition| condition.type_ == "Ready");
    let containers: Vec<_> = status
        .container_statuses
        .iter()
        .flatten()
        .map(|container| &container.state)
        .collect();
    let waiting: Vec<_> = containers
        .iter()
        .filter_map(|state| {
            state
                .as_ref()?
                .waiting
                .as_ref()
                .map(|waiting| waiting.reason.as_deref())
        })
        .collect();
    format!(
        "{:?} {:?} {waiting:?}",
        status.phase,
        ready.map(|condition| &condition.status)
    )
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use kube::client::Body;
    use serde_json::{Value, json};

    use super::*;

    fn pod(name: &str, ready: &str, heartbeat: u32) -> Value {
        let conditions = json!([{"type": "Ready", "status": ready}]);
        json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": name, "resourceVersion": heartbeat.to_string()},
            "status": {"phase": "Running", "conditions": conditions},
        })
    }

    /// An API server that answers each watch of pods with the next of `streams`, and refuses it
    /// after the last. Each has the version at which it must start. Watches of Nodes get no events.
    fn server(streams: Vec<(&'static str, Vec<Value>)>) -> Client {
        let streams = Arc::new(Mutex::new(streams.into_iter()));
        let service = tower::service_fn(move |request: http::Request<Body>| {
            let next = if request.uri().path().ends_with("/pods") {
                streams.lock().next()
            } else {
                None
            };
            if let Some((version, _)) = &next {
                let expected = format!("resourceVersion={version}");
                assert!(request.uri().query().unwrap().contains(&expected));
            }
            let is_pods = request.uri().path().ends_with("/pods");
            async move {
                let (code, body) = match next {
                    Some((_, events)) => (
                        200,
                        events
                            .iter()
                            .map(|event| format!("{event}\n"))
                            .collect::<String>(),
                    ),
                    None if is_pods => (
                        403,
                        json!({"kind": "Status", "code": 403, "status": "Failure"}).to_string(),
                    ),
                    None => std::future::pending().await,
                };
                http::Response::builder()
                    .status(code)
                    .body(Body::from(body.into_bytes()))
            }
        });
        Client::new(service, "default")
    }

    #[tokio::test]
    async fn reports_each_change_of_state_once_and_the_end_of_the_watch() {
        let event = |type_: &str, object: Value| json!({"type": type_, "object": object});
        let client = server(vec![
            (
                "0",
                vec![
                    event("ADDED", pod("etcd-n1", "False", 1)),
                    event("MODIFIED", pod("etcd-n1", "False", 2)),
                    event("MODIFIED", pod("etcd-n1", "True", 3)),
                    event("BOOKMARK", pod("", "", 7)),
                ],
            ),
            ("7", vec![event("ERROR", json!({"code": 410}))]),
            // The watch was started again: unchanged objects are not reported, deleted ones are.
            (
                "0",
                vec![
                    event("ADDED", pod("etcd-n1", "True", 3)),
                    event("DELETED", pod("etcd-n1", "True", 8)),
                ],
            ),
        ]);
        let notifications = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&notifications);
        let begun = Instant::now();
        let delays = WatchDelays {
            restart: Duration::ZERO,
            failure: Duration::from_millis(50),
        };
        watch(client, delays, move || {
            counter.fetch_add(1, Ordering::SeqCst);
        })
        .await;
        assert_eq!(
            notifications.load(Ordering::SeqCst),
            4,
            "created, ready, deleted, and the failure of the watch"
        );
        assert!(
            begun.elapsed() >= delays.failure,
            "a refused watch does not cause a tight loop"
        );
    }
}
