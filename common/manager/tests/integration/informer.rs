//! Informers against an API server that fails in various ways.

use std::{sync::Arc, time::Duration};

use k8s_openapi::api::core::v1::ConfigMap;
use kube::ResourceExt;
use manager::{
    Informer, ObjectKey,
    informer::{Admission, CacheVersions},
    random::SystemRandom,
};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::stub::{Stub, object, stub};

struct Cache {
    informer: Informer<ConfigMap>,
    /// Changes that the subscriber received: name, old and new version, and whether the change came
    /// from the first list.
    changes: Arc<Mutex<Vec<(String, String, bool)>>>,
    stop: CancellationToken,
}

impl Drop for Cache {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

impl Cache {
    fn start() -> (Self, Stub) {
        Self::of(Informer::default())
    }

    fn of(informer: Informer<ConfigMap>) -> (Self, Stub) {
        let (client, stub) = stub();
        let stop = CancellationToken::new();
        let changes: Arc<Mutex<Vec<_>>> = Arc::default();
        let recorded = Arc::clone(&changes);
        let reader = informer.clone();
        informer.subscribe(move |change| {
            let version = |object: &Option<Arc<ConfigMap>>| {
                object
                    .as_ref()
                    .and_then(|object| object.resource_version())
                    .unwrap_or_else(|| "-".to_owned())
            };
            let cached = reader.get(&change.key);
            assert_eq!(
                version(&cached),
                version(&change.new),
                "the store is updated before subscribers are called"
            );
            let what = format!("{}>{}", version(&change.old), version(&change.new));
            recorded
                .lock()
                .push((change.key.name.clone(), what, change.initial));
        });
        tokio::spawn(informer.clone().run(
            client,
            None,
            None,
            Arc::new(SystemRandom),
            stop.clone(),
        ));
        (
            Self {
                informer,
                changes,
                stop,
            },
            stub,
        )
    }

    /// Returns the changes received since the last call, as text.
    async fn changes(&self) -> Vec<String> {
        tokio::time::sleep(Duration::from_millis(1)).await;
        self.changes
            .lock()
            .drain(..)
            .map(|(name, what, _)| format!("{name} {what}"))
            .collect()
    }

    fn names(&self) -> Vec<String> {
        self.informer
            .all()
            .iter()
            .map(|object| object.name_any())
            .collect()
    }
}

fn page(objects: &[Value], version: u64, more: &str) -> Value {
    json!({"kind": "ConfigMapList", "apiVersion": "v1", "items": objects,
        "metadata": {"resourceVersion": version.to_string(), "continue": more}})
}

#[tokio::test(start_paused = true)]
async fn a_filter_bounds_the_cache_in_lists_and_watches() {
    let filter = |map: &mut ConfigMap, cached| match map.name_any().as_str() {
        "foreign" => Admission::Ignore,
        _ if cached < 2 => Admission::Keep,
        _ => Admission::OverLimit,
    };
    let (cache, mut stub) = Cache::of(Informer::default().filtered(filter));
    let over_limit = || cache.informer.over_limit().map(|key| key.name);
    let listed = ["foreign", "a", "b", "c"].map(|name| object(name, 1));
    let _first_watch = stub.next().await.list(&listed, 5);
    assert_eq!(cache.changes().await, ["a ->1", "b ->1"]);
    assert_eq!(over_limit().as_deref(), Some("c"));

    cache.informer.relist();
    let watch = stub.next().await.list(&listed[..3], 6);
    assert!(cache.changes().await.is_empty() && over_limit().is_none());
    for (name, version) in [("a", 7), ("foreign", 8), ("d", 9), ("e", 10)] {
        watch.event("MODIFIED", &object(name, version));
    }
    assert_eq!(cache.changes().await, ["a 1>7", "d ->-"]);
    assert_eq!(over_limit().as_deref(), Some("d"));
    assert_eq!(cache.names(), ["a", "b"]);
}

#[tokio::test(start_paused = true)]
async fn watches_changes_after_list() {
    let (cache, mut stub) = Cache::start();
    assert!(!cache.informer.has_synced());
    let watch = stub.next().await.list(&[object("a", 1), object("b", 2)], 5);
    cache.informer.wait_for_sync().await;
    assert_eq!(cache.changes().await, ["a ->1", "b ->2"]);
    watch.event("MODIFIED", &object("a", 6));
    watch.event("DELETED", &object("b", 7));
    watch.event("ADDED", &object("c", 8));
    watch.event("MODIFIED", &object("a", 6));
    assert_eq!(
        cache.changes().await,
        ["a 1>6", "b 2>-", "c ->8"],
        "subscribers receive only changed objects"
    );
    assert_eq!(cache.names(), ["a", "c"]);
}

#[tokio::test(start_paused = true)]
async fn marks_only_objects_of_first_list_as_initial() {
    let (cache, mut stub) = Cache::start();
    let watch = stub.next().await.list(&[object("a", 1)], 1);
    cache.informer.wait_for_sync().await;
    watch.event("ADDED", &object("b", 2));
    watch.gone();
    let _watch = stub
        .next()
        .await
        .list(&[object("a", 1), object("b", 2), object("c", 3)], 3);
    tokio::time::sleep(Duration::from_millis(1)).await;
    let initial: Vec<_> = cache
        .changes
        .lock()
        .iter()
        .map(|(name, _, initial)| (name.clone(), *initial))
        .collect();
    assert_eq!(
        initial,
        [
            ("a".to_owned(), true),
            ("b".to_owned(), false),
            ("c".to_owned(), false)
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn new_list_reports_changed_and_deleted_objects() {
    let (cache, mut stub) = Cache::start();
    let watch = stub.next().await.list(
        &[object("changed", 1), object("gone", 2), object("same", 3)],
        3,
    );
    cache.informer.wait_for_sync().await;
    cache.changes().await;
    watch.gone();
    let watch = stub.next().await.watch();
    watch.event("ADDED", &object("changed", 9));
    assert_eq!(
        cache.changes().await,
        Vec::<String>::new(),
        "an incomplete list is not used"
    );
    assert_eq!(cache.names(), ["changed", "gone", "same"]);
    watch.event("ADDED", &object("same", 3));
    watch.event("ADDED", &object("new", 8));
    watch.event(
        "BOOKMARK",
        &json!({"kind": "ConfigMap", "apiVersion": "v1", "metadata":
        {"resourceVersion": "9", "annotations": {"k8s.io/initial-events-end": "true"}}}),
    );
    assert_eq!(
        cache.changes().await,
        ["gone 2>-", "changed 1>9", "new ->8"]
    );
}

#[tokio::test(start_paused = true)]
async fn lists_again_when_resource_version_is_expired() {
    let (cache, mut stub) = Cache::start();
    drop(stub.next().await.list(&[object("a", 1)], 1));
    cache.informer.wait_for_sync().await;
    let resumed = stub.next().await;
    assert!(
        resumed.query.contains("resourceVersion=1") && !resumed.is_streamed_list(),
        "{}",
        resumed.query
    );
    resumed.fail(410, "Expired", 0);
    let listed = stub.next().await;
    assert!(listed.is_streamed_list(), "{}", listed.query);
    let _watch = listed.list(&[object("a", 4)], 4);
    tokio::time::sleep(Duration::from_millis(1)).await;
    assert_eq!(
        cache
            .informer
            .get(&ObjectKey::new("ns", "a"))
            .unwrap()
            .resource_version()
            .unwrap(),
        "4"
    );
}

#[tokio::test(start_paused = true)]
async fn falls_back_to_paged_lists() {
    for refusal in [400, 422] {
        let (cache, mut stub) = Cache::start();
        stub.next().await.fail(refusal, "Invalid", 0);
        let first = stub.next().await;
        assert!(
            first.query.contains("limit=50") && !first.query.contains("watch=true"),
            "{}",
            first.query
        );
        first.json(&page(&[object("a", 1)], 7, "more"));
        let second = stub.next().await;
        assert!(second.query.contains("continue=more"), "{}", second.query);
        assert!(!cache.informer.has_synced());
        second.json(&page(&[object("b", 2)], 7, ""));
        let watch = stub.next().await;
        assert!(watch.query.contains("resourceVersion=7"), "{}", watch.query);
        assert_eq!(cache.names(), ["a", "b"]);
        watch.watch().gone();
        assert!(
            !stub.next().await.is_streamed_list(),
            "streaming is not requested again"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn list_times_out_only_without_events() {
    let (cache, mut stub) = Cache::start();
    let watch = stub.next().await.watch();
    for version in 1..=5 {
        tokio::time::sleep(Duration::from_secs(30)).await;
        watch.event("ADDED", &object("a", version));
    }
    assert!(stub.is_quiet_for(Duration::from_secs(59)).await && !cache.informer.has_synced());
    let _watch = stub.next().await.list(&[object("b", 9)], 9);
    cache.informer.wait_for_sync().await;
    assert_eq!(cache.names(), ["b"]);
}

#[tokio::test(start_paused = true)]
async fn resumes_dropped_watch_from_last_bookmark() {
    let (cache, mut stub) = Cache::start();
    let watch = stub.next().await.list(&[object("a", 1)], 1);
    cache.informer.wait_for_sync().await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    watch.bookmark(40);
    tokio::time::sleep(Duration::from_millis(1)).await;
    drop(watch);
    let before = Instant::now();
    let resumed = stub.next().await;
    assert!(
        resumed.query.contains("resourceVersion=40"),
        "{}",
        resumed.query
    );
    assert!(
        before.elapsed() < Duration::from_millis(10),
        "a watch that lasted is reopened immediately"
    );
    assert_eq!(
        cache.changes().await,
        ["a ->1"],
        "the watch continues without a new list"
    );
}

#[tokio::test(start_paused = true)]
async fn backs_off_when_watch_ends_at_once() {
    let (cache, mut stub) = Cache::start();
    let _ = stub.next().await.list(&[], 1);
    cache.informer.wait_for_sync().await;
    let began = Instant::now();
    for _ in 0..10 {
        drop(stub.next().await.watch());
    }
    assert!(
        began.elapsed() > Duration::from_secs(60),
        "ten tries took {:?}",
        began.elapsed()
    );
}

#[tokio::test(start_paused = true)]
async fn reopens_idle_watch() {
    let (cache, mut stub) = Cache::start();
    let _silent = stub.next().await.list(&[object("a", 1)], 3);
    cache.informer.wait_for_sync().await;
    assert!(stub.is_quiet_for(Duration::from_secs(299)).await);
    assert!(stub.next().await.query.contains("resourceVersion=3"));
}

#[tokio::test(start_paused = true)]
async fn honors_retry_after_of_overloaded_server() {
    let (_cache, mut stub) = Cache::start();
    stub.next().await.fail(429, "TooManyRequests", 17);
    let began = Instant::now();
    stub.next().await.fail(503, "ServiceUnavailable", 0);
    assert!(began.elapsed() >= Duration::from_secs(17));
    let began = Instant::now();
    let _watch = stub.next().await.list(&[], 1);
    assert!(began.elapsed() < Duration::from_secs(3));
}

#[tokio::test(start_paused = true)]
async fn invalid_object_keeps_its_last_valid_state() {
    let (cache, mut stub) = Cache::start();
    let broken = |name: &str, version: u64| {
        let mut broken = object(name, version);
        broken["data"] = json!("not a map");
        broken
    };
    let watch = stub
        .next()
        .await
        .list(&[object("a", 1), broken("b", 2), object("c", 3)], 3);
    cache.informer.wait_for_sync().await;
    assert_eq!(cache.names(), ["a", "c"]);
    watch.event("MODIFIED", &broken("a", 4));
    tokio::time::sleep(Duration::from_millis(1)).await;
    assert_eq!(
        cache
            .informer
            .get(&ObjectKey::new("ns", "a"))
            .unwrap()
            .resource_version()
            .unwrap(),
        "1"
    );
    assert_eq!(cache.informer.invalid().len(), 2);
    watch.event("MODIFIED", &object("a", 5));
    tokio::time::sleep(Duration::from_millis(1)).await;
    assert_eq!(
        cache
            .informer
            .get(&ObjectKey::new("ns", "a"))
            .unwrap()
            .resource_version()
            .unwrap(),
        "5"
    );
    assert_eq!(cache.informer.invalid().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn optional_cache_is_empty_until_kind_is_served() {
    let (client, mut stub) = stub();
    let informer = Informer::<ConfigMap>::optional();
    let stop = CancellationToken::new();
    tokio::spawn(
        informer
            .clone()
            .run(client, None, None, Arc::new(SystemRandom), stop.clone()),
    );
    stub.next().await.fail(404, "NotFound", 0);
    stub.next()
        .await
        .json(&json!({"kind": "APIGroupList", "apiVersion": "v1", "groups": []}));
    informer.wait_for_sync().await;
    assert!(!informer.is_served());
    let _watch = stub.next().await.list(&[object("a", 1)], 1);
    tokio::time::sleep(Duration::from_millis(1)).await;
    assert_eq!((informer.is_served(), informer.all().len()), (true, 1));
    stop.cancel();
}

#[tokio::test(start_paused = true)]
async fn lists_in_pages_if_the_storage_of_the_server_cannot_stream() {
    let (cache, mut stub) = Cache::start();
    stub.next().await.fail(500, "InternalError", 0);
    let request = stub.next().await;
    assert!(!request.is_streamed_list());
    request.json(&page(&[object("a", 1)], 1, ""));
    assert_eq!(cache.changes().await, ["a ->1"]);
}

#[tokio::test(start_paused = true)]
async fn lists_again_after_the_storage_was_restored() {
    let (cache, mut stub) = Cache::start();
    let watch = stub.next().await.list(&[object("a", 900)], 900);
    let status = json!({
        "kind": "Status",
        "apiVersion": "v1",
        "status": "Failure",
        "code": 504,
        "reason": "Timeout",
        "message": "Too large resource version: 900, current: 5",
        "metadata": {},
    });
    watch.event("ERROR", &status);
    let _watch = stub.next().await.list(&[object("a", 5)], 5);
    assert_eq!(cache.changes().await, ["a ->900", "a 900>5"]);
}
