mod servers;
mod tokens;

use crypto::pki::KeyPair;
use jiff::{SignedDuration, Timestamp};
use kubeadm::{
    api::{spec::EncryptionAlgorithm, v1beta2::KubeadmConfigStatus},
    pki::Purpose,
    token::Token,
};
use rstest::rstest;

use self::servers::{Failure, Servers};
use super::{
    super::{
        decide::{decide, tests::facts},
        init_lock,
    },
    *,
};

const CONFIG: &str = "/apis/bootstrap.cluster.x-k8s.io/v1beta2/namespaces/ns/kubeadmconfigs/m";
const SECRETS: &str = "/api/v1/namespaces/ns/secrets";
const DATA: &str = "/api/v1/namespaces/ns/secrets/m";
const CONFIG_MAPS: &str = "/api/v1/namespaces/ns/configmaps";
const LOCK: &str = "/api/v1/namespaces/ns/configmaps/c-lock";
const CLUSTER: &str = "/apis/cluster.x-k8s.io/v1beta2/namespaces/ns/clusters/c";
const MACHINES: &str = "/apis/cluster.x-k8s.io/v1beta2/namespaces/ns/machines";
const TOKENS: &str = "/workload/api/v1/namespaces/kube-system/secrets";
const TTL: Duration = Duration::from_secs(900);

/// Management cluster, workload cluster and actor. Each reconcile reads the config from the API
/// server.
struct World {
    servers: Servers,
    actor: Actor,
    change: Value,
    ca: KeyPair,
}

impl World {
    /// Creates a world for control plane machine `m` of cluster `c`. `change` is merged into the
    /// default facts.
    fn new(mut change: Value) -> Self {
        let servers = Servers::new();
        let facts = facts(change.clone());
        servers.put(CONFIG, json!(*facts.config));
        servers.put(CLUSTER, json!(*facts.cluster));
        servers.put(
            &format!("{MACHINES}/m"),
            json!({"kind": "Machine", "metadata": {"name": "m"}}),
        );
        // The API server chooses the UID.
        let cluster = servers.get(CLUSTER).unwrap();
        change["cluster"]["metadata"]["uid"] = cluster["metadata"]["uid"].clone();
        let ca = Purpose::ClusterCa
            .generate(EncryptionAlgorithm::EcdsaP256, None, Timestamp::now())
            .unwrap();
        let kubeconfig = kubeadm::kubeconfig::generate(
            "c",
            "https://127.0.0.1:6443",
            &ca,
            EncryptionAlgorithm::EcdsaP256,
            Timestamp::now(),
        )
        .unwrap();
        let actor = Actor::new(&servers.manager(), Settings { token_ttl: TTL });
        let world = Self {
            servers,
            actor,
            change,
            ca,
        };
        world.put_secret("c-kubeconfig", &[("value", &kubeconfig)]);
        world
    }

    /// Creates a world in which the control plane is initialized and the machine joins as a worker.
    fn of_worker(change: Value) -> Self {
        let mut all = json!({
            "cluster": {"status": {"initialization": {"controlPlaneInitialized": true}}},
            "machine": {"metadata": {"labels": null}},
        });
        json_patch::merge(&mut all, &change);
        let world = Self::new(all);
        world.put_secret("c-ca", &[("tls.crt", &world.ca.certificate)]);
        world
    }

    fn put_secret(&self, name: &str, data: &[(&str, &str)]) {
        let data: serde_json::Map<_, _> = data
            .iter()
            .map(|(key, value)| ((*key).to_owned(), bytes(value)))
            .collect();
        self.servers.put(
            &format!("{SECRETS}/{name}"),
            json!({"metadata": {"name": name, "namespace": "ns"}, "type": "Opaque", "data": data}),
        );
    }

    /// Sets the config of the first machine as owner of a Secret, like Cluster API's own provider.
    fn own_by_config(&self, name: &str) {
        let path = format!("{SECRETS}/{name}");
        let mut secret = self.servers.get(&path).unwrap();
        secret["metadata"]["ownerReferences"] = json!([{
            "apiVersion": "bootstrap.cluster.x-k8s.io/v1beta2",
            "kind": "KubeadmConfig",
            "name": "first",
            "uid": "uid-first",
            "controller": true,
        }]);
        self.servers.put(&path, secret);
    }

    fn facts(&self) -> Facts {
        let mut facts = facts(self.change.clone());
        let config: kubeadm::api::v1beta2::KubeadmConfig =
            serde_json::from_value(self.servers.get(CONFIG).unwrap()).unwrap();
        facts.config = config.into();
        facts
    }

    /// Reconciles the config once, like the controller does.
    async fn reconcile(&self) -> (Result<Outcome, ReconcileError>, KubeadmConfigStatus) {
        let mut facts = self.facts();
        let mut step = decide(&facts);
        if step.requires_data_secret() {
            match self.actor.check_data_secret(&facts).await {
                Ok(secret) => facts.data_secret = secret,
                Err(error) => return (Err(error), KubeadmConfigStatus::default()),
            }
            step = decide(&facts);
        }
        let mut report = Report::new(&facts);
        let outcome = self.actor.act(&facts, step, &mut report).await;
        let status = report.to_status(&facts, outcome.is_ok(), Timestamp::now());
        let written = self
            .actor
            .write_status(&facts, &report, outcome.is_ok())
            .await;
        (
            outcome.and_then(|outcome| written.map(|()| outcome)),
            status,
        )
    }

    /// Reconciles until the bootstrap data exists.
    async fn reconcile_until_stable(&self) {
        for _ in 0..6 {
            let _ = self.reconcile().await;
            if self.facts().config.is_data_secret_created() {
                return;
            }
        }
        panic!(
            "no bootstrap data after six reconciles: {:?}",
            self.reconcile().await
        );
    }

    fn boot_data(&self) -> String {
        text(&self.servers.get(DATA).unwrap()["data"]["value"])
    }

    fn recorded_token(&self) -> Token {
        let config = self.servers.get(CONFIG).unwrap();
        let token = config
            .pointer("/spec/joinConfiguration/discovery/bootstrapToken/token")
            .unwrap();
        Token::parse(token.as_str().unwrap()).unwrap()
    }

    fn put_token(&self, token: &Token, age: i64) {
        let created = Timestamp::now() - SignedDuration::from_secs(age);
        let secret = token.secret(TTL, created);
        self.servers.put(
            &format!("{TOKENS}/{}", token.secret_name()),
            serde_json::to_value(secret).unwrap(),
        );
    }

    fn writes(&self) -> Vec<String> {
        self.servers
            .requests()
            .into_iter()
            .filter(|request| !request.starts_with("GET"))
            .collect()
    }
}

fn bytes(text: &str) -> Value {
    serde_json::to_value(k8s_openapi::ByteString(text.as_bytes().to_vec())).unwrap()
}

fn text(value: &Value) -> String {
    let bytes: k8s_openapi::ByteString = serde_json::from_value(value.clone()).unwrap();
    String::from_utf8(bytes.0).unwrap()
}

fn condition<'a>(status: &'a KubeadmConfigStatus, type_: &str) -> (&'a str, &'a str) {
    let condition = cluster_api::conditions::get(&status.conditions, type_).unwrap();
    (condition.status.as_str(), condition.message.as_str())
}

fn fast_keys() -> Value {
    json!({"config": {"spec": {"clusterConfiguration": {"encryptionAlgorithm": "ECDSA-P256"}}}})
}

#[tokio::test]
async fn initializes_cluster_then_reads_only_its_secret() {
    let mut world = World::new(fast_keys());
    let (outcome, status) = world.reconcile().await;
    assert_eq!(outcome.unwrap(), Outcome::AwaitChange);
    assert_eq!(
        (
            condition(&status, "Ready"),
            status.data_secret_name.as_str()
        ),
        (("True", ""), "m")
    );
    let lock = world.servers.get(LOCK).unwrap();
    assert_eq!(lock["data"]["lock-information"], "{\"machineName\":\"m\"}");
    for name in ["c-ca", "c-etcd", "c-proxy", "c-sa"] {
        let secret = world.servers.get(&format!("{SECRETS}/{name}")).unwrap();
        assert!(
            world
                .boot_data()
                .contains(text(&secret["data"]["tls.crt"]).lines().nth(1).unwrap()),
            "{name}"
        );
    }
    let config = world.servers.get(CONFIG).unwrap();
    assert_eq!(
        config["spec"]["clusterConfiguration"]["controlPlaneEndpoint"],
        "10.0.0.1:6443"
    );
    world.servers.requests();
    world.reconcile().await.0.unwrap();
    assert_eq!(world.servers.requests(), [format!("GET {DATA}")]);
    let runs =
        json!({"machine": {"status": {"initialization": {"infrastructureProvisioned": true}}}});
    json_patch::merge(&mut world.change, &runs);
    world.reconcile().await.0.unwrap();
    assert_eq!(world.servers.requests(), [format!("GET {DATA}")]);
}

#[tokio::test]
async fn restores_owner_and_label_of_data_secret() {
    let runs =
        json!({"machine": {"status": {"initialization": {"infrastructureProvisioned": true}}}});
    let mut change = fast_keys();
    json_patch::merge(&mut change, &runs);
    let world = World::new(change);
    world.reconcile_until_stable().await;
    world.reconcile().await.0.unwrap();
    let before = world.servers.get(DATA).unwrap();
    let mut stripped = before.clone();
    for field in ["ownerReferences", "labels"] {
        stripped["metadata"][field] = Value::Null;
    }
    world.servers.put(DATA, stripped);
    world.reconcile().await.0.unwrap();
    let after = world.servers.get(DATA).unwrap();
    for field in ["ownerReferences", "labels"] {
        assert_eq!(after["metadata"][field], before["metadata"][field]);
    }
}

/// Otherwise no machine would initialize the cluster.
#[tokio::test]
async fn releases_lock_when_bootstrap_data_is_too_large() {
    let world = World::new(fast_keys());
    let large = "x".repeat(1 << 20);
    let mut config = world.servers.get(CONFIG).unwrap();
    config["spec"]["files"] = json!([{"path": "/a", "content": large}]);
    world.servers.put(CONFIG, config.clone());
    let (outcome, status) = world.reconcile().await;
    assert_eq!(outcome.unwrap_err().category, ErrorCategory::Terminal);
    assert!(
        condition(&status, "DataSecretAvailable")
            .1
            .starts_with("the bootstrap data has ")
    );
    assert!(world.servers.get(LOCK).is_none());
    let events = world
        .servers
        .list("/apis/events.k8s.io/v1/namespaces/ns/events");
    assert_eq!(events.len(), 1);
    assert_eq!(events[0]["reason"], "DataSecretGenerationFailed");
    config["spec"]["files"] = json!([]);
    config["spec"]["clusterConfiguration"]["controlPlaneEndpoint"] = json!("10.0.0.1:6443");
    world.servers.put(CONFIG, config);
    world.reconcile_until_stable().await;
    assert!(world.servers.get(LOCK).is_some());
}

#[tokio::test]
async fn releases_lock_when_quota_forbids_certificate_endpoint_or_bootstrap_data() {
    for write in 1..=6 {
        let world = World::new(fast_keys());
        world.servers.fail_at(write, Failure::Forbidden);
        assert!(world.reconcile().await.0.unwrap_err().is_rejected());
        assert!(world.servers.get(LOCK).is_none(), "{write}");
        world.reconcile_until_stable().await;
        assert!(world.servers.get(LOCK).is_some(), "{write}");
    }
}

#[rstest]
#[case::incomplete(json!({}), "Secret c-proxy has no tls.crt")]
#[case::missing(
    json!({
        "external": {"endpoints": ["https://e"], "caFile": "/a", "certFile": "/b", "keyFile": "/c"},
    }),
    "Secret c-etcd does not exist"
)]
#[tokio::test]
async fn releases_lock_when_certificate_of_user_is(#[case] etcd: Value, #[case] problem: &str) {
    let mut change = fast_keys();
    change["config"]["spec"]["clusterConfiguration"]["etcd"] = etcd;
    let world = World::new(change);
    world.put_secret("c-proxy", &[("tls.key", "K")]);
    let (outcome, status) = world.reconcile().await;
    assert_eq!(outcome.unwrap(), Outcome::Requeue(WAIT_FOR_INPUT));
    assert_eq!(condition(&status, "CertificatesAvailable").1, problem);
    assert!(world.servers.get(LOCK).is_none());
}

#[tokio::test]
async fn keeps_condition_of_pool_when_token_rotation_fails() {
    let world = pool(1).await;
    let token = world.recorded_token();
    world.put_token(&token, 500);
    world.servers.fail_at(0, Failure::Rejected);
    let (outcome, status) = world.reconcile().await;
    assert!(outcome.is_err());
    assert_eq!(condition(&status, "DataSecretAvailable").0, "True");
}

/// Wherever the process crashes while it initializes a cluster, the next one completes exactly one
/// cluster.
#[rstest]
#[tokio::test]
async fn init_survives_crash_at_every_write(
    #[values(Failure::Rejected, Failure::ResponseLost)] failure: Failure,
) {
    for write in 0.. {
        let world = World::new(fast_keys());
        world.servers.fail_at(write, failure);
        let _ = world.reconcile().await;
        if !world.servers.stop_failing() {
            assert!(
                write >= 8,
                "writes: lock, four certificates, endpoint, data, status"
            );
            return;
        }
        world.reconcile_until_stable().await;
        for name in ["c-ca", "c-etcd", "c-proxy", "c-sa"] {
            let secret = world.servers.get(&format!("{SECRETS}/{name}")).unwrap();
            let certificate = text(&secret["data"]["tls.crt"]);
            assert!(
                world
                    .boot_data()
                    .contains(certificate.lines().nth(1).unwrap()),
                "{failure:?} {write}: {name}"
            );
        }
    }
}

/// Wherever the process crashes while it creates a token, the machine gets a token that exists and
/// is recorded.
#[rstest]
#[tokio::test]
async fn join_survives_crash_at_every_write(
    #[values(Failure::Rejected, Failure::ResponseLost)] failure: Failure,
) {
    for write in 0.. {
        let world = World::of_worker(json!({}));
        world.servers.fail_at(write, failure);
        for _ in 0..3 {
            let _ = world.reconcile().await;
        }
        if !world.servers.stop_failing() {
            assert!(write >= 4, "writes: token, spec, data, status");
            return;
        }
        // Requests to the workload cluster pause briefly after a failure.
        tokio::time::sleep(Duration::from_millis(10)).await;
        world.reconcile_until_stable().await;
        let token = world.recorded_token();
        assert!(
            world.boot_data().contains(&token.expose()),
            "{failure:?} {write}"
        );
        assert!(
            world
                .servers
                .get(&format!("{TOKENS}/{}", token.secret_name()))
                .is_some(),
            "{failure:?} {write}"
        );
    }
}

#[tokio::test]
async fn records_one_token_before_creating_bootstrap_data() {
    let world = World::of_worker(json!({}));
    let (outcome, _) = world.reconcile().await;
    assert_eq!(outcome.unwrap(), Outcome::Requeue(WAIT_FOR_RECORD));
    assert!(world.servers.get(DATA).is_none());
    let token = world.recorded_token();
    world
        .servers
        .put(LOCK, json!({"metadata": {"name": "c-lock"}}));
    let (outcome, status) = world.reconcile().await;
    assert_eq!(outcome.unwrap(), Outcome::Requeue(TTL / 3));
    assert_eq!(condition(&status, "Ready"), ("True", ""));
    assert_eq!(world.recorded_token(), token);
    assert_eq!(world.servers.list(TOKENS).len(), 1);
    assert!(
        world.servers.get(LOCK).is_none(),
        "the cluster is initialized, so the lock must be released"
    );
    let config = world.servers.get(CONFIG).unwrap();
    assert_eq!(config.pointer("/spec/joinConfiguration/controlPlane"), None);
}

#[tokio::test]
async fn records_control_plane_join_in_spec() {
    let world = World::of_worker(
        json!({"machine": {"metadata": {"labels": {"cluster.x-k8s.io/control-plane": ""}}}}),
    );
    for name in ["c-ca", "c-etcd", "c-proxy", "c-sa"] {
        world.put_secret(
            name,
            &[("tls.crt", &world.ca.certificate), ("tls.key", "K")],
        );
    }
    world.reconcile_until_stable().await;
    let config = world.servers.get(CONFIG).unwrap();
    assert_eq!(
        config.pointer("/spec/joinConfiguration/controlPlane"),
        Some(&json!({}))
    );
    assert!(
        world
            .boot_data()
            .contains("/etc/kubernetes/pki/etcd/ca.key")
    );
}

#[tokio::test]
async fn waits_for_lock_until_its_holder_is_deleted() {
    let world = World::new(fast_keys());
    world.servers.put(
        LOCK,
        serde_json::to_value(init_lock::held_by(&world.facts().cluster, "other")).unwrap(),
    );
    world.servers.put(
        &format!("{MACHINES}/other"),
        json!({"kind": "Machine", "metadata": {"name": "other"}}),
    );
    let (outcome, status) = world.reconcile().await;
    assert_eq!(outcome.unwrap(), Outcome::Requeue(WAIT_FOR_INIT));
    let waits = (
        "False",
        "Waiting for Machine other to initialize the control plane",
    );
    assert_eq!(condition(&status, "DataSecretAvailable"), waits);
    assert!(world.servers.get(LOCK).is_some() && world.servers.get(DATA).is_none());
    world.servers.remove(&format!("{MACHINES}/other"));
    world.reconcile().await.0.unwrap();
    assert!(
        world.servers.get(LOCK).is_none(),
        "a stale lock is removed, and acquired by the next reconcile"
    );
    world.reconcile().await.0.unwrap();
    assert!(world.servers.get(DATA).is_some());
}

/// A slow reconcile may find the lock free again, as it is released after the cluster has been
/// initialized.
#[tokio::test]
async fn returns_lock_when_cluster_is_already_initialized() {
    let world = World::new(fast_keys());
    let initialized = json!({"initialization": {"controlPlaneInitialized": true}});
    let cluster =
        json!({"kind": "Cluster", "metadata": {"name": "c"}, "spec": {}, "status": initialized});
    world.servers.put(CLUSTER, cluster);
    let (outcome, status) = world.reconcile().await;
    assert_eq!(outcome.unwrap(), Outcome::Requeue(WAIT_FOR_RECORD));
    assert_eq!(condition(&status, "DataSecretAvailable").0, "False");
    assert!(world.servers.get(LOCK).is_none() && world.servers.get(DATA).is_none());
}

/// Secrets owned by the config of a machine would be deleted together with the machine.
#[tokio::test]
async fn cluster_owns_certificate_secrets() {
    let world = World::new(fast_keys());
    world.reconcile_until_stable().await;
    let authority = format!("{SECRETS}/c-ca");
    let secret = world.servers.get(&authority).unwrap();
    let cluster = secret["metadata"]["ownerReferences"].clone();
    assert_eq!(cluster[0]["kind"], "Cluster");
    world.own_by_config("c-ca");
    let etcd = format!("{SECRETS}/c-etcd");
    let mut brought = world.servers.get(&etcd).unwrap();
    brought["metadata"]["ownerReferences"] =
        json!([{"apiVersion": "v1", "kind": "ConfigMap", "name": "u", "uid": "u"}]);
    world.servers.put(&etcd, brought.clone());
    let facts = world.facts();
    world
        .actor
        .find_or_create_certificates(&facts)
        .await
        .unwrap();
    assert_eq!(
        world.servers.get(&authority).unwrap()["metadata"]["ownerReferences"],
        cluster
    );
    assert_eq!(
        world.servers.get(&etcd).unwrap()["metadata"]["ownerReferences"],
        brought["metadata"]["ownerReferences"]
    );
    // The cache must not hide that the Secret was deleted.
    world.servers.remove(&authority);
    world
        .actor
        .find_or_create_certificates(&facts)
        .await
        .unwrap();
    let recreated = world.servers.get(&authority).unwrap();
    assert_ne!(recreated["data"]["tls.crt"], secret["data"]["tls.crt"]);
}

#[rstest]
#[case::owned_by_cluster(json!({}), "Cluster", 4)]
#[case::unchanged_with_control_plane_object(
    json!({"controlPlaneRef": {"apiGroup": "g", "kind": "K", "name": "k"}}),
    "KubeadmConfig",
    0
)]
#[tokio::test]
async fn certificates_of_first_config_in_running_cluster(
    #[case] spec: Value,
    #[case] owner: &str,
    #[case] reads: usize,
) {
    let machine = json!({"spec": {"bootstrap": {"dataSecretName": "m"}}});
    let world = World::new(json!({"machine": machine, "cluster": {"spec": spec}}));
    let names = ["m", "c-ca", "c-etcd", "c-proxy", "c-sa"];
    for name in names {
        world.put_secret(name, &[]);
        world.own_by_config(name);
    }
    world.reconcile().await.0.unwrap();
    for name in &names[1..] {
        let secret = world.servers.get(&format!("{SECRETS}/{name}")).unwrap();
        assert_eq!(
            secret["metadata"]["ownerReferences"][0]["kind"], owner,
            "{name}"
        );
    }
    let read = |request: &&String| request.starts_with(&format!("GET {SECRETS}/c-"));
    assert_eq!(world.servers.requests().iter().filter(read).count(), reads);
    world.reconcile().await.0.unwrap();
    assert_eq!(world.servers.requests(), [format!("GET {DATA}")]);
}

#[tokio::test]
async fn reports_invalid_lock_and_keeps_it() {
    let world = World::new(fast_keys());
    world.servers.put(
        LOCK,
        json!({"metadata": {"name": "c-lock"}, "data": {"lock-information": "?"}}),
    );
    let (_, status) = world.reconcile().await;
    assert!(
        condition(&status, "DataSecretAvailable")
            .1
            .starts_with("ConfigMap c-lock does not name the Machine")
    );
    assert!(world.servers.get(LOCK).is_some());
}

#[tokio::test]
async fn reports_missing_secret_until_it_exists() {
    let file = json!({"path": "/a", "contentFrom": {"secret": {"name": "files", "key": "k"}}});
    for (world, takes) in [
        (
            World::new(json!({"config": {"spec": {"files": [file]}}})),
            CONFIG_MAPS,
        ),
        (
            World::of_worker(json!({"config": {"spec": {"files": [file]}}})),
            TOKENS,
        ),
    ] {
        let (outcome, status) = world.reconcile().await;
        assert_eq!(outcome.unwrap(), Outcome::Requeue(WAIT_FOR_INPUT));
        let missing = ("False", "files[0].contentFrom: Secret files does not exist");
        assert_eq!(condition(&status, "DataSecretAvailable"), missing);
        assert!(
            world.servers.list(takes).is_empty(),
            "no lock or token is created for an invalid config"
        );
        world.put_secret("files", &[("other", "x")]);
        assert_eq!(
            condition(&world.reconcile().await.1, "DataSecretAvailable").1,
            "files[0].contentFrom: Secret files has no key k"
        );
        world.put_secret("files", &[("k", "it is here")]);
        world.reconcile_until_stable().await;
        assert!(world.boot_data().contains("it is here"));
    }
}

#[tokio::test]
async fn invalid_version_is_terminal_and_takes_no_lock_or_token() {
    let bad = json!({"machine": {"spec": {"version": "latest"}}});
    for (world, takes) in [
        (World::new(bad.clone()), CONFIG_MAPS),
        (World::of_worker(bad), TOKENS),
    ] {
        let (outcome, status) = world.reconcile().await;
        assert_eq!(outcome.unwrap_err().category, ErrorCategory::Terminal);
        assert!(
            condition(&status, "DataSecretAvailable")
                .1
                .starts_with("Machine spec.version: ")
        );
        assert_eq!(status.observed_generation, None);
        assert!(world.servers.list(takes).is_empty());
    }
}

#[tokio::test]
async fn reports_missing_and_incomplete_certificates() {
    let managed = json!({
        "cluster": {"spec": {"controlPlaneRef": {"apiGroup": "g", "kind": "K", "name": "k"}}},
    });
    let world = World::new(managed);
    let (_, status) = world.reconcile().await;
    assert_eq!(
        condition(&status, "CertificatesAvailable"),
        ("Unknown", "Secret c-ca does not exist")
    );
    assert!(
        world.servers.get(LOCK).is_none(),
        "the lock is not acquired before the control plane provider has created the certificates"
    );
    world.put_secret("c-ca", &[("tls.crt", "C"), ("tls.key", "K")]);
    world.put_secret("c-etcd", &[("tls.key", "K")]);
    assert_eq!(
        condition(&world.reconcile().await.1, "CertificatesAvailable").1,
        "Secret c-etcd has no tls.crt"
    );
    for name in ["c-etcd", "c-proxy", "c-sa"] {
        world.put_secret(name, &[("tls.crt", "C"), ("tls.key", "K")]);
    }
    world.reconcile_until_stable().await;
}

#[tokio::test]
async fn retries_when_ca_is_invalid() {
    let world = World::of_worker(json!({}));
    world.put_secret("c-ca", &[("tls.crt", "no PEM")]);
    let (outcome, status) = world.reconcile().await;
    assert_eq!(
        outcome.unwrap_err().category,
        ErrorCategory::Waiting(WAIT_FOR_INPUT)
    );
    assert!(
        condition(&status, "DataSecretAvailable")
            .1
            .starts_with("Secret c-ca, tls.crt: ")
    );
    assert!(world.servers.list(TOKENS).is_empty());
}

#[tokio::test]
async fn reports_secret_of_another_owner_and_keeps_it() {
    let world = World::new(fast_keys());
    let owner = json!([{
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "name": "x",
        "uid": "x",
        "controller": true,
    }]);
    world.servers.put(
        DATA,
        json!({"metadata": {"name": "m", "ownerReferences": owner}, "data": {"value": "eA=="}}),
    );
    let (outcome, status) = world.reconcile().await;
    assert_eq!(
        outcome.unwrap_err().category,
        ErrorCategory::Waiting(WAIT_FOR_INPUT)
    );
    let expected = (
        "False",
        "Secret m exists and belongs to ConfigMap x; delete or rename it",
    );
    assert_eq!(condition(&status, "DataSecretAvailable"), expected);
    assert_eq!(world.boot_data(), "x");
    assert!(
        world.servers.get(LOCK).is_none(),
        "another machine may initialize the cluster"
    );
    world.servers.remove(DATA);
    world.reconcile_until_stable().await;
}

#[tokio::test]
async fn recreates_data_secret_deleted_before_boot() {
    let world = World::of_worker(json!({}));
    world.reconcile_until_stable().await;
    let before = world.boot_data();
    let token = world.recorded_token();
    world.servers.remove(DATA);
    world.reconcile().await.0.unwrap();
    assert_eq!((world.boot_data(), world.recorded_token()), (before, token));
}

#[tokio::test]
async fn restores_status_and_secret_owner_after_move() {
    let world = World::new(json!({"machine": {"spec": {"bootstrap": {"dataSecretName": "m"}}}}));
    world.servers.put(
        DATA,
        json!({
            "metadata": {"name": "m", "namespace": "ns"},
            "data": {"value": "eA=="},
        }),
    );
    let (outcome, status) = world.reconcile().await;
    assert_eq!(outcome.unwrap(), Outcome::AwaitChange);
    assert_eq!(
        (
            condition(&status, "Ready"),
            status.data_secret_name.as_str()
        ),
        (("True", ""), "m")
    );
    let secret = world.servers.get(DATA).unwrap();
    assert_eq!(
        secret["metadata"]["ownerReferences"][0]["uid"],
        world.facts().config.uid().unwrap()
    );
    assert_eq!(secret["data"]["value"], "eA==");
}

#[tokio::test]
async fn waits_for_unreachable_workload_cluster() {
    let world = World::of_worker(json!({}));
    world.servers.remove(&format!("{SECRETS}/c-kubeconfig"));
    let (outcome, status) = world.reconcile().await;
    assert!(matches!(
        outcome.unwrap_err().category,
        ErrorCategory::Waiting(_)
    ));
    let waits = (
        "False",
        "Waiting for the workload cluster: Secret c-kubeconfig does not exist yet",
    );
    assert_eq!(condition(&status, "DataSecretAvailable"), waits);
}

#[tokio::test]
async fn template_uses_control_plane_version() {
    let file = json!({
        "path": "/a",
        "content": "at {{ .controlPlane.version }}",
        "contentFormat": "Template",
    });
    let reference = json!({
        "apiGroup": "controlplane.cluster.x-k8s.io",
        "kind": "KubeadmControlPlane",
        "name": "k",
    });
    let world = World::of_worker(json!({
        "config": {"spec": {"files": [file]}},
        "cluster": {"spec": {"controlPlaneRef": reference}},
    }));
    let (_, status) = world.reconcile().await;
    let missing = "files[0].contentFormat: KubeadmControlPlane k does not exist";
    assert_eq!(condition(&status, "DataSecretAvailable").1, missing);
    world.servers.put(
        "/apis/controlplane.cluster.x-k8s.io/v1beta2/namespaces/ns/kubeadmcontrolplanes/k",
        json!({
            "apiVersion": "controlplane.cluster.x-k8s.io/v1beta2",
            "kind": "KubeadmControlPlane",
            "metadata": {"name": "k"},
            "spec": {"version": "v1.34.5-3"},
        }),
    );
    world.reconcile_until_stable().await;
    assert!(world.boot_data().contains("at v1.34.5-3"));
}

#[tokio::test]
async fn updates_only_status_of_paused_config() {
    let world = World::new(json!({"cluster": {"spec": {"paused": true}}}));
    world.reconcile().await.0.unwrap();
    assert_eq!(world.writes(), [format!("PATCH {CONFIG}/status")]);
    let config = world.facts().config;
    assert!(cluster_api::conditions::is_true(
        config.conditions(),
        "Paused"
    ));
}

/// Creates a worker pool whose bootstrap data exists.
async fn pool(nodes: usize) -> World {
    let nodes: Vec<_> = (0..nodes)
        .map(|node| json!({"name": format!("n{node}")}))
        .collect();
    let pool = json!({
        "metadata": {"name": "p", "namespace": "ns"},
        "spec": {
            "clusterName": "c",
            "template": {"spec": {"clusterName": "c", "version": "v1.36.3"}},
        },
        "status": {"nodeRefs": nodes},
    });
    let world = World::of_worker(json!({"pool": pool}));
    world.reconcile_until_stable().await;
    world
}

#[test]
fn effects_list_matches_crash_points() {
    let sources = [
        include_str!("mod.rs"),
        include_str!("certificates.rs"),
        include_str!("init_lock.rs"),
        include_str!("tokens.rs"),
    ];
    let used: Vec<_> = sources
        .iter()
        .flat_map(|source| source.split("fault::around(").skip(1))
        .filter_map(|rest| rest.trim_start().strip_prefix('"')?.split('"').next())
        .collect();
    for effect in EFFECTS {
        assert!(
            used.contains(effect),
            "{effect} is in EFFECTS but has no crash point"
        );
    }
    for effect in used {
        assert!(EFFECTS.contains(&effect), "{effect} is missing in EFFECTS");
    }
}
