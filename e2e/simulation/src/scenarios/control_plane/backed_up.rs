//! A cluster with a worker and encrypted Secrets, beside the real controllers of the add-on for
//! backups.

use std::sync::Arc;

use backup::Backend;
use cluster_api::labels::CLUSTER_NAME;
use kubeadm::encryption;
use manager::clock::Clock;
use operations::{EtcdBackup, backup::Snapshot};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Configuration, TIMEOUT, checks::wait_until_updated, create_cluster, start};
use crate::{
    journal::Violation,
    kinds::{
        self, BACKUP, CONFIG_TEMPLATE, DEFINITION, DEPLOYMENT, KUBEADM_CONTROL_PLANE, MACHINE,
        SECRET,
    },
    models::{
        bucket::Bucket, credentials::Credentials, databases::Databases, deployment::Deployment,
        keyring,
    },
    store::text,
    world::World,
};

const ENCRYPTION_KEY: &str = "canaryOfTheEncryptionKey01234567";
const BACKUP_KEY: &str = include_str!("../../../../../backup/tests/format-1/key");

pub struct BackedUp {
    pub credentials: Arc<Credentials>,
    pub databases: Arc<Databases>,
    pub bucket: Arc<Bucket>,
}

/// Returns the effects of both programs.
pub fn effects() -> Vec<&'static str> {
    controlplane_kubeadm::effects()
        .into_iter()
        .chain(backup::EFFECTS.lines())
        .collect()
}

/// Returns the entries of the Secret with this key for encryption.
pub fn encryption_data(secret: &str) -> Value {
    json!({
        encryption::KEY: keyring::with_key(&json!({"name": "key1", "secret": secret})).to_string(),
    })
}

/// Starts the programs and models, and creates the objects.
pub fn create(world: &World, configuration: &Configuration) -> BackedUp {
    let user = &world.user;
    let credentials = Credentials::new(world.store("credentials"), &world.workload);
    user.within("")
        .create(DEFINITION, kinds::definition(&DEPLOYMENT));
    user.within("").create(DEFINITION, EtcdBackup::definition());
    start(world, configuration, Some(Arc::clone(&credentials)));
    world.start_model("credentials", Arc::clone(&credentials));
    world.start_controller(
        "deployments",
        Deployment::new(world.store("deployments"), world.store("capi-topology")),
    );
    let cluster = BackedUp {
        databases: Databases::new(&world.workload, &credentials),
        credentials,
        bucket: Arc::default(),
    };
    let databases = Arc::clone(&cluster.databases);
    let bucket = Arc::clone(&cluster.bucket);
    world.start_provider(
        backup::IDENTITY,
        Arc::new(move |manager, _| {
            let bucket = Arc::clone(&bucket);
            backup::register(
                manager,
                databases.clone(),
                Box::new(move |folder| Backend::in_store(bucket.clone(), folder)),
            );
        }),
    );

    world.journal.add_secret(ENCRYPTION_KEY);
    user.create(
        SECRET,
        json!({
            "metadata": {"name": encryption::secret_name("c")},
            "stringData": encryption_data(ENCRYPTION_KEY),
        }),
    );
    user.create(
        SECRET,
        json!({"metadata": {"name": "key"}, "stringData": {"key": BACKUP_KEY}}),
    );
    create_cluster(user, configuration, false);
    let server = json!({"extraArgs": [{"name": encryption::FLAG, "value": encryption::PATH}]});
    user.merge(
        KUBEADM_CONTROL_PLANE,
        "cp",
        json!({"spec": {"kubeadmConfigSpec": {"clusterConfiguration": {"apiServer": server}}}}),
    );
    user.create(
        CONFIG_TEMPLATE,
        json!({
            "metadata": {"name": "md"},
            "spec": {"template": {"spec": {"format": "cloud-config"}}},
        }),
    );
    let template = json!({
        "spec": {"version": "v1.34.5", "bootstrap": {"configRef": CONFIG_TEMPLATE.reference("md")}},
    });
    user.create(
        DEPLOYMENT,
        json!({
            "metadata": {"name": "md", "labels": {CLUSTER_NAME: "c"}},
            "spec": {"replicas": 1, "template": template},
        }),
    );
    cluster
}

/// Waits until the cluster is complete, begins its backups, and returns the name of the first
/// snapshot.
pub async fn begin_backups(world: &World, replicas: u64) -> Result<String, Violation> {
    wait_until_updated(world, replicas).await?;
    let has_node = || {
        world
            .user
            .get(MACHINE, "worker-1")
            .is_some_and(|worker| !text(&worker, "/status/nodeRef/name").is_empty())
    };
    world
        .wait_until("converges", TIMEOUT, || {
            has_node()
                .then_some(())
                .ok_or("the worker has no Node".into())
        })
        .await?;
    let spec = json!({
        "clusterName": "c",
        "keySecretName": "key",
        "folder": ".",
        "interval": "9000h",
        "keep": {"last": 50},
    });
    world
        .user
        .create(BACKUP, json!({"metadata": {"name": "c"}, "spec": spec}));
    Ok(take_snapshot(world).await?.name)
}

/// Returns the listed snapshots, newest first.
pub fn snapshots(world: &World) -> Vec<Snapshot> {
    Vec::deserialize(&world.user.get(BACKUP, "c").unwrap_or_default()["status"]["snapshots"])
        .unwrap_or_default()
}

/// Returns the time of the request, in seconds since the epoch.
pub fn request_snapshot(world: &World) -> i64 {
    let newest = snapshots(world)
        .first()
        .map(|newest| newest.time.0)
        .unwrap_or_default();
    let time = world.journal.clock().now().max(newest) + jiff::SignedDuration::from_secs(1);
    world.user.merge(
        BACKUP,
        "c",
        json!({"spec": {"requestedAt": format!("{time:.0}")}}),
    );
    time.as_second()
}

/// Requests a snapshot, and waits until it is listed.
pub async fn take_snapshot(world: &World) -> Result<Snapshot, Violation> {
    let newest = || {
        snapshots(world)
            .first()
            .map(|newest| newest.time.0.as_second())
    };
    // A snapshot that has begun before the request does not answer it.
    let requested = Some(request_snapshot(world));
    let describe = || {
        format!(
            "there is no new snapshot: {}",
            world.user.get(BACKUP, "c").unwrap_or_default()["status"]
        )
    };
    world
        .wait_until("converges", TIMEOUT, || {
            (newest() >= requested).then_some(()).ok_or_else(describe)
        })
        .await?;
    Ok(snapshots(world).remove(0))
}
