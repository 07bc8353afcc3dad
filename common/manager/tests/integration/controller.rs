//! A complete manager against an API server whose responses the test controls.

use std::{collections::HashMap, sync::Arc, time::Duration};

use clap::Parser;
use k8s_openapi::api::core::v1::ConfigMap;
use manager::{
    BlockingExecutor, Dependencies, ErrorCategory, Informer, Manager, ObjectKey, Outcome,
    PodIdentity, ProviderIdentity, ReconcileError, Reconciler, RunningManager, Writer,
    cli::ManagerArgs,
    client::{self, Clients},
    clock::SystemClock,
    metrics::Metrics,
    random::SystemRandom,
    webhook::Webhooks,
};
use parking_lot::Mutex;
use serde_json::json;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::Instant,
};

use crate::stub::{Stub, object, stub};

#[derive(Parser)]
struct Cli {
    #[command(flatten)]
    manager: ManagerArgs,
}

/// Behavior of a reconcile, by the name of its object.
#[derive(Clone, Copy)]
enum Behavior {
    Settle,
    Take(Duration),
    Fail(ErrorCategory),
    Panic,
    Write,
    /// Ends when the test has removed this behavior.
    Hold,
}

#[derive(Clone)]
struct Recorder {
    behaviors: Arc<Mutex<HashMap<&'static str, Behavior>>>,
    reconciles: Arc<Mutex<Vec<(String, Instant)>>>,
    ended: Arc<Mutex<Vec<String>>>,
    writer: Writer,
}

impl Reconciler for Recorder {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Outcome, ReconcileError> {
        self.reconciles
            .lock()
            .push((key.name.clone(), Instant::now()));
        let behavior = self
            .behaviors
            .lock()
            .get(key.name.as_str())
            .copied()
            .unwrap_or(Behavior::Settle);
        match behavior {
            Behavior::Settle => {}
            Behavior::Take(time) => tokio::time::sleep(time).await,
            Behavior::Fail(category) => {
                return Err(ReconcileError::new(category, "as the test wants it"));
            }
            Behavior::Panic => panic!("as the test wants it"),
            Behavior::Hold => {
                while self.behaviors.lock().contains_key(key.name.as_str()) {
                    after(0.01).await;
                }
            }
            Behavior::Write => {
                self.writer
                    .merge_unchecked::<ConfigMap>(key, &json!({"data": {"by": "us"}}))
                    .await?;
            }
        }
        self.ended.lock().push(key.name.clone());
        Ok(Outcome::AwaitChange)
    }
}

struct Process {
    running: RunningManager,
    recorder: Recorder,
    metrics: Arc<Metrics>,
    stub: Stub,
}

/// Creates a manager without caches and controllers, and the API server that it connects to.
fn manager(flags: &[&str]) -> (Manager, Stub) {
    manager_with(flags, |default| default)
}

pub fn manager_with(
    flags: &[&str],
    change: impl FnOnce(Dependencies) -> Dependencies,
) -> (Manager, Stub) {
    let (client, stub) = stub();
    let basic = [
        "test",
        "--health-addr=127.0.0.1:0",
        "--diagnostics-address=127.0.0.1:0",
        "--insecure-diagnostics",
    ];
    let args = Cli::parse_from(basic.iter().chain(flags)).manager;
    let identity = ProviderIdentity {
        name: "test",
        provider: "test",
        version: "1",
        lease: "lease",
        field_manager: "test",
    };
    let own = client.clone();
    let dependencies = Dependencies {
        pod: PodIdentity {
            name: "test".into(),
            namespace: "default".into(),
            in_cluster: None,
        },
        clients: Clients {
            call: client.clone(),
            stream: client,
        },
        client_factory: Arc::new(move || Ok(own.clone())),
        clock: Arc::new(SystemClock),
        random: Arc::new(SystemRandom),
        workload_client_factory: client::workload_client_factory(
            "test",
            client::Requests::default(),
        ),
        blocking_executor: BlockingExecutor::default(),
        crashes: None,
        metrics: Arc::default(),
    };
    (
        Manager::with_dependencies(args, identity, change(dependencies)),
        stub,
    )
}

async fn process(flags: &[&str], behaviors: &[(&'static str, Behavior)]) -> Process {
    let (manager, stub) = manager(flags);
    start(manager, stub, behaviors).await
}

async fn start(
    mut manager: Manager,
    stub: Stub,
    behaviors: &[(&'static str, Behavior)],
) -> Process {
    let metrics = manager.metrics();
    let recorder = Recorder {
        behaviors: Arc::new(Mutex::new(behaviors.iter().copied().collect())),
        reconciles: Arc::default(),
        ended: Arc::default(),
        writer: manager.writer(),
    };
    let objects = manager.informer(Informer::<ConfigMap>::default());
    manager
        .controller("test", &objects, recorder.clone(), 1)
        .watches_within(
            &objects,
            |_, new| {
                let key = new.map(ObjectKey::of).filter(|key| key.name == "detail");
                key.iter().map(|key| key.with_name("owner")).collect()
            },
            |_, _| Some(Duration::from_secs(5)),
        );
    let running = manager.start().await.unwrap();
    Process {
        running,
        recorder,
        metrics,
        stub,
    }
}

impl Process {
    fn reconciles(&self) -> Vec<String> {
        self.recorder
            .reconciles
            .lock()
            .iter()
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// Time between the first two reconciles of an object.
    fn pause(&self, name: &str) -> Duration {
        let reconciles = self.recorder.reconciles.lock();
        let at: Vec<_> = reconciles
            .iter()
            .filter(|(reconciled, _)| reconciled == name)
            .map(|(_, at)| *at)
            .collect();
        at[1] - at[0]
    }
}

async fn after(seconds: f64) {
    tokio::time::sleep(Duration::from_secs_f64(seconds)).await;
}

#[tokio::test(start_paused = true)]
async fn reconciles_new_objects_before_initial_list() {
    let mut process = process(&[], &[("a", Behavior::Take(Duration::from_secs(5)))]).await;
    let watch = process
        .stub
        .next()
        .await
        .list(&[object("a", 1), object("b", 2), object("c", 3)], 3);
    after(1.0).await;
    watch.event("ADDED", &object("new", 4));
    after(10.0).await;
    assert_eq!(process.reconciles(), ["a", "new", "b", "c"]);
}

#[tokio::test(start_paused = true)]
async fn changes_that_are_not_urgent_share_a_later_reconcile() {
    let mut process = process(&[], &[]).await;
    let watch = process.stub.next().await.list(&[], 1);
    for version in [2, 3] {
        watch.event("MODIFIED", &object("detail", version));
        after(2.0).await;
    }
    assert_eq!(process.reconciles(), ["detail", "detail"]);
    after(10.0).await;
    assert_eq!(process.reconciles(), ["detail", "detail", "owner"]);
}

#[tokio::test(start_paused = true)]
async fn does_not_reconcile_before_caches_have_synced() {
    let mut process = process(&[], &[]).await;
    let watch = process.stub.next().await.watch();
    watch.event("ADDED", &object("a", 1));
    after(40.0).await;
    assert!(process.reconciles().is_empty());
}

#[tokio::test]
async fn is_ready_before_converted_kinds_are_listed() {
    let cases: [(&'static [&'static str], &str); 2] = [(&["configmaps."], "200"), (&[], "503")];
    for (converted, status) in cases {
        let (mut manager, _stub) = manager(&[]);
        manager.informer(Informer::<ConfigMap>::default());
        manager.converts(converted);
        let running = manager.start().await.unwrap();
        let mut probe = TcpStream::connect(running.addresses.health).await.unwrap();
        probe
            .write_all(b"GET /readyz HTTP/1.0\r\n\r\n")
            .await
            .unwrap();
        let mut answer = String::new();
        probe.read_to_string(&mut answer).await.unwrap();
        assert_eq!(answer.split(' ').nth(1), Some(status), "{answer}");
        running.shutdown().begin();
    }
}

#[tokio::test(start_paused = true)]
async fn error_category_determines_retry_delay() {
    let minute = Duration::from_secs(60);
    let behaviors = [
        ("conflict", Behavior::Fail(ErrorCategory::Conflict)),
        (
            "throttled",
            Behavior::Fail(ErrorCategory::Throttled(minute)),
        ),
        ("terminal", Behavior::Fail(ErrorCategory::Terminal)),
        ("transient", Behavior::Fail(ErrorCategory::Transient)),
    ];
    let mut process = process(&["--sync-period=10m"], &behaviors).await;
    let objects: Vec<_> = behaviors
        .iter()
        .zip(1..)
        .map(|((name, _), version)| object(name, version))
        .collect();
    let watch = process.stub.next().await.list(&objects, 9);
    after(700.0).await;
    assert_eq!(process.pause("conflict").as_millis() / 10, 10);
    assert!(process.pause("transient") < Duration::from_millis(60));
    assert!((minute..minute * 2).contains(&process.pause("throttled")));
    assert!(process.pause("terminal") >= minute * 10);
    drop(watch);
}

#[tokio::test(start_paused = true)]
async fn panic_does_not_affect_other_objects() {
    let mut process = process(&[], &[("a", Behavior::Panic)]).await;
    let _watch = process
        .stub
        .next()
        .await
        .list(&[object("a", 1), object("b", 2)], 2);
    after(5.0).await;
    assert_eq!(process.reconciles(), ["a", "b"]);
    assert!(
        process
            .metrics
            .render()
            .contains(r#"controller_runtime_reconcile_panics_total{controller="test"} 1"#)
    );
    after(70.0).await;
    assert_eq!(
        process.reconciles(),
        ["a", "b", "a"],
        "it is retried with a long delay"
    );
}

#[tokio::test(start_paused = true)]
async fn reconcile_waits_until_cache_observes_earlier_writes() {
    let mut process = process(&[], &[("a", Behavior::Write)]).await;
    let watch = process.stub.next().await.list(&[object("a", 1)], 1);
    let write = process.stub.next().await;
    assert_eq!(write.method, "PATCH");
    write.json(&object("a", 7));
    after(0.1).await;
    watch.event("MODIFIED", &object("a", 5));
    after(20.0).await;
    assert_eq!(
        process.reconciles(),
        ["a"],
        "version 5 is older than the written one"
    );
    watch.event("MODIFIED", &object("a", 7));
    let write = process.stub.next().await;
    write.json(&object("a", 7));
    assert_eq!(process.reconciles(), ["a", "a"]);
}

#[tokio::test(start_paused = true)]
async fn retries_after_conflict_and_throttling() {
    let mut process = process(&[], &[("a", Behavior::Write)]).await;
    let _watch = process.stub.next().await.list(&[object("a", 1)], 1);
    process.stub.next().await.fail(409, "Conflict", 0);
    process.stub.next().await.fail(429, "TooManyRequests", 30);
    process.stub.next().await.json(&object("a", 2));
    let reconciles = process.recorder.reconciles.lock().clone();
    assert!(reconciles[1].1 - reconciles[0].1 < Duration::from_millis(200));
    assert!(
        reconciles[2].1 - reconciles[1].1 >= Duration::from_secs(30),
        "the delay is that of the `Retry-After` header"
    );
}

#[tokio::test(start_paused = true)]
async fn empty_namespace_flag_selects_all_namespaces() {
    for (flag, path) in [
        ("--namespace=", "/api/v1/configmaps"),
        ("--namespace=ns", "/api/v1/namespaces/ns/configmaps"),
    ] {
        assert_eq!(process(&[flag], &[]).await.stub.next().await.path, path);
    }
}

#[tokio::test(start_paused = true)]
async fn ignores_objects_that_do_not_match_watch_filter() {
    let mut process = process(&["--watch-filter=mine"], &[]).await;
    let mut matching = object("matching", 1);
    matching["metadata"]["labels"] = json!({"cluster.x-k8s.io/watch-filter": "mine"});
    let watch = process
        .stub
        .next()
        .await
        .list(&[matching, object("others", 2)], 2);
    watch.event("MODIFIED", &object("others", 3));
    after(1.0).await;
    assert_eq!(process.reconciles(), ["matching"]);
}

#[tokio::test(start_paused = true)]
async fn shutdown_waits_for_reconcile_in_progress() {
    let mut process = process(&[], &[("a", Behavior::Take(Duration::from_secs(5)))]).await;
    let _watch = process
        .stub
        .next()
        .await
        .list(&[object("a", 1), object("b", 2)], 2);
    after(1.0).await;
    process.running.shutdown().begin();
    process.running.wait().await.unwrap();
    assert_eq!(*process.recorder.ended.lock(), ["a"]);
    assert_eq!(process.recorder.reconciles.lock().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn shutdown_aborts_reconcile_after_timeout() {
    let mut process = process(&[], &[("a", Behavior::Take(Duration::from_secs(100)))]).await;
    let _watch = process.stub.next().await.list(&[object("a", 1)], 1);
    after(1.0).await;
    let began = Instant::now();
    process.running.shutdown().begin();
    process.running.wait().await.unwrap();
    assert!(
        began.elapsed() < Duration::from_secs(10),
        "{:?}",
        began.elapsed()
    );
    assert!(process.recorder.ended.lock().is_empty());
}

#[tokio::test(start_paused = true)]
async fn backs_off_after_repeated_conflicts() {
    let mut process = process(&[], &[("a", Behavior::Fail(ErrorCategory::Conflict))]).await;
    let _watch = process.stub.next().await.list(&[object("a", 1)], 1);
    after(60.0).await;
    assert!(
        (6..20).contains(&process.reconciles().len()),
        "{}",
        process.reconciles().len()
    );
}

#[tokio::test]
async fn serves_webhooks_until_the_last_reconcile_has_ended() {
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let dir = tempfile::tempdir().unwrap();
    let pair = rcgen::generate_simple_self_signed(["a".to_owned()]).unwrap();
    std::fs::write(dir.path().join("tls.crt"), pair.cert.pem()).unwrap();
    std::fs::write(dir.path().join("tls.key"), pair.signing_key.serialize_pem()).unwrap();
    let port = std::net::TcpListener::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap()
        .port();
    let flags = [
        format!("--webhook-port={port}"),
        format!("--webhook-cert-dir={}", dir.path().display()),
    ];
    let (mut manager, stub) = manager(&["--webhook-bind-address=127.0.0.1", &flags[0], &flags[1]]);
    manager.webhooks(Webhooks::default().mutate("/mutate", |_, _| Ok(())));
    let mut process = start(manager, stub, &[("a", Behavior::Hold)]).await;
    let address = process.running.webhooks.unwrap();
    let _watch = process.stub.next().await.list(&[object("a", 1)], 1);
    while process.reconciles().is_empty() {
        after(0.01).await;
    }
    process.running.shutdown().begin();
    after(0.2).await;
    assert!(TcpStream::connect(address).await.is_ok());
    process.recorder.behaviors.lock().clear();
    process.running.wait().await.unwrap();
    assert!(TcpStream::connect(address).await.is_err());
}
