//! What the controllers share: caches, the store of a backup, and taking a snapshot.

use std::{sync::Arc, time::Duration};

use cluster_api::{
    conditions::{ConditionUpdate, update_conditions},
    labels::MOVE,
    paused,
    v1beta2::{Cluster, Machine},
    version::Version,
};
use crypto::pki::KeyPair;
use etcd::{ConnectOptions, EtcdTimeouts};
use jiff::Timestamp;
use k8s_openapi::{api::core::v1::Secret, apimachinery::pkg::apis::meta::v1::Condition};
use kube::{Resource, ResourceExt};
use kubeadm::pki::Purpose;
use manager::{
    Informer, Manager, ObjectKey, ReconcileError, WritableResource, Writer,
    clock::Clock,
    fault,
    secrets::{SecretCache, value},
    workload::WorkloadClusters,
};
use operations::{EtcdBackup, EtcdRestore, backup::Snapshot, concurrency::Operation};
use serde_json::json;

use super::catalog::Catalog;
use crate::{
    data::{
        self, Databases, Subject,
        interface::{Etcd, Host, Members},
    },
    objects::{self, Objects},
    problem::{Problem, Reason, Result},
    store::{Backend, Credentials, Key, Origin, Store},
    workload,
};

/// Name of the index by namespace and cluster.
pub const BY_CLUSTER: &str = "cluster";
/// Requeue interval after a problem. Changes of Secrets and of the store trigger no reconcile.
pub const RETRY: Duration = Duration::from_secs(15);

/// Opens the directory of `spec.folder`.
pub type Volume = Box<dyn Fn(&str) -> Result<Backend> + Send + Sync>;

pub struct Context {
    pub backups: Informer<EtcdBackup>,
    pub restores: Informer<EtcdRestore>,
    pub clusters: Informer<Cluster>,
    pub machines: Informer<Machine>,
    pub writer: Writer,
    pub clock: Arc<dyn Clock>,
    pub databases: Databases,
    pub catalog: Catalog,
    secrets: SecretCache,
    workload: WorkloadClusters,
    volume: Volume,
}

/// Returns the value in the index [`BY_CLUSTER`] of an object that belongs to a cluster in its
/// namespace.
pub fn cluster_of(object: &impl Resource, cluster: &str) -> String {
    ObjectKey::of(object).with_name(cluster).to_string()
}

/// Returns the keys of the objects of a cluster.
pub fn keys_of<K: manager::informer::CacheableResource>(
    cache: &Informer<K>,
    cluster: &str,
) -> Vec<ObjectKey> {
    cache
        .by_index(BY_CLUSTER, cluster)
        .iter()
        .map(|object| ObjectKey::of(&**object))
        .collect()
}

pub fn failure(type_: &str, problem: &Problem) -> ConditionUpdate {
    ConditionUpdate::new(
        type_,
        false,
        format!("{:?}", problem.reason),
        &problem.message,
    )
}

impl Context {
    pub fn new(manager: &mut Manager, etcd: Arc<dyn Etcd>, volume: Volume) -> Self {
        let backups = Informer::<EtcdBackup>::default().index(BY_CLUSTER, |backup| {
            vec![cluster_of(backup, &backup.spec.cluster_name)]
        });
        let restores = Informer::<EtcdRestore>::optional().index(BY_CLUSTER, |restore| {
            vec![cluster_of(restore, &restore.spec.cluster_name)]
        });
        let machines = Informer::<Machine>::default().index(BY_CLUSTER, |machine| {
            vec![cluster_of(machine, &machine.spec.cluster_name)]
        });
        Self {
            backups: manager.informer(backups),
            restores: manager.informer(restores),
            clusters: manager.informer(Informer::default()),
            machines: manager.informer(machines),
            writer: manager.writer(),
            clock: manager.clock(),
            databases: Databases::new(etcd),
            catalog: Catalog::new(),
            secrets: manager.secrets(),
            workload: manager.workload(),
            volume,
        }
    }

    /// Returns the backup of a cluster: the oldest, if there are several.
    pub fn backup_of(&self, cluster: &str) -> Option<Arc<EtcdBackup>> {
        self.backups
            .by_index(BY_CLUSTER, cluster)
            .into_iter()
            .min_by_key(|backup| backup.metadata.creation_timestamp.clone())
    }

    /// Returns the Cluster of a backup, if the backup is in effect.
    pub fn cluster(&self, backup: &EtcdBackup) -> Result<Arc<Cluster>> {
        let name = &backup.spec.cluster_name;
        let unavailable =
            |state: &str| Reason::ClusterUnavailable.because(format!("Cluster {name} {state}"));
        let cluster = self.clusters.get(&ObjectKey::of(backup).with_name(name));
        let cluster = cluster.ok_or_else(|| {
            unavailable("does not exist in this namespace: check spec.clusterName")
        })?;
        if let Some(first) = self
            .backup_of(&cluster_of(backup, name))
            .filter(|first| first.uid() != backup.uid())
        {
            let message = format!(
                "Cluster {name} has the EtcdBackup {} already: delete one",
                first.name_any()
            );
            return Err(Reason::InvalidSettings.because(message));
        }
        let running = Operation::of_cluster(
            cluster.is_deleting(),
            paused::is_paused(Some(&cluster), &backup.metadata),
        );
        if let Some((_, reason)) = Operation::Snapshot.obstacle(&running) {
            return Err(unavailable(&format!("is not backed up, because {reason}")));
        }
        Ok(cluster)
    }

    async fn secret(&self, backup: &EtcdBackup, name: &str, cure: &str) -> Result<Arc<Secret>> {
        let secret = self
            .secrets
            .get(&ObjectKey::of(backup).with_name(name))
            .await?;
        secret.ok_or_else(|| {
            Reason::InvalidSettings.because(format!("Secret {name} does not exist: {cure}"))
        })
    }

    /// Reads a Secret of the spec, and labels it so that `clusterctl move` takes it along.
    async fn own_secret(&self, backup: &EtcdBackup, name: &str) -> Result<Arc<Secret>> {
        let secret = self.secret(backup, name, "create it").await?;
        if !secret.labels().contains_key(MOVE) {
            let key = ObjectKey::of(&*secret);
            let patch = json!({"metadata": {"labels": {MOVE: ""}}});
            self.secrets.remove(&key);
            // A policy that protects the Secret must not prevent backups.
            let labelled = self.writer.merge_unchecked::<Secret>(&key, &patch);
            if let Err(error) = fault::around("label-backup-secret", labelled).await {
                tracing::warn!(
                    %error,
                    secret = name,
                    "Cannot label a Secret, so clusterctl move leaves it behind."
                );
            }
        }
        Ok(secret)
    }

    async fn key_pair(&self, backup: &EtcdBackup, purpose: Purpose) -> Result<KeyPair> {
        let name = purpose.secret_name(&backup.spec.cluster_name);
        let secret = self
            .secret(
                backup,
                &name,
                "wait until the cluster is created, or restore it",
            )
            .await?;
        let text =
            |key| String::from_utf8_lossy(value(&secret, key).unwrap_or_default()).into_owned();
        Ok(KeyPair {
            certificate: text("tls.crt"),
            key: text("tls.key").into(),
        })
    }

    /// Returns the directory of a backup in its store.
    pub async fn store(&self, backup: &EtcdBackup) -> Result<Store> {
        self.cluster(backup)?;
        let invalid = |secret: &str, what: &str| {
            Reason::InvalidSettings.because(format!("Secret {secret} {what}"))
        };
        let name = &backup.spec.key_secret_name;
        let secret = self.own_secret(backup, name).await?;
        let key = Key::of_entries(secret.data.as_ref().unwrap_or(&Default::default()));
        let key = key.map_err(|what| invalid(name, what))?;
        let root = if let Some(s3) = &backup.spec.s3 {
            let secret = self.own_secret(backup, &s3.secret_name).await?;
            let entry = |key: &str| {
                let text = value(&secret, key).and_then(|bytes| std::str::from_utf8(bytes).ok());
                text.ok_or_else(|| invalid(&s3.secret_name, &format!("must have the entry {key}")))
            };
            let id = entry("AWS_ACCESS_KEY_ID")?;
            let authority = value(&secret, "ca.crt");
            Backend::s3(
                s3,
                &Credentials {
                    id,
                    secret: entry("AWS_SECRET_ACCESS_KEY")?,
                    authority,
                },
            )?
        } else {
            (self.volume)(backup.spec.folder.as_deref().unwrap_or_default())?
        };
        let cluster = &backup.spec.cluster_name;
        let authority = self.key_pair(backup, Purpose::ClusterCa).await?;
        let origin = Origin::new(
            &backup.namespace().unwrap_or_default(),
            cluster,
            &authority.certificate,
        );
        let origin = origin.map_err(|error| {
            invalid(
                &Purpose::ClusterCa.secret_name(cluster),
                &format!("is wrong: {error}"),
            )
        })?;
        Ok(Store::new(&root, key, origin))
    }

    /// Returns the settings for connections to the etcd of a cluster.
    pub async fn etcd(&self, backup: &EtcdBackup) -> Result<ConnectOptions> {
        let invalid = |error: &dyn ToString| Reason::InvalidSettings.because(error.to_string());
        let authority = self.key_pair(backup, Purpose::EtcdCa).await?;
        let client = if authority.key.is_empty() {
            self.key_pair(backup, Purpose::ApiServerEtcdClient).await?
        } else {
            etcd::issue_client(&authority, self.clock.now()).map_err(|error| invalid(&error))?
        };
        ConnectOptions::new(&authority, &client, EtcdTimeouts::default())
            .map_err(|error| invalid(&error))
    }

    /// Waits for the next full second and returns it. Names of files have no finer time.
    pub async fn next_second(&self) -> Timestamp {
        let now = self.clock.now();
        tokio::time::sleep(Duration::from_millis(
            u64::try_from(1000 - now.subsec_millisecond()).unwrap_or(1000),
        ))
        .await;
        Timestamp::from_second(now.as_second() + 1).unwrap_or(now)
    }

    /// Returns the Machines of the cluster of a backup that have a VM.
    pub fn machines_of(&self, backup: &EtcdBackup) -> Vec<Arc<Machine>> {
        let mut machines = self
            .machines
            .by_index(BY_CLUSTER, &cluster_of(backup, &backup.spec.cluster_name));
        machines
            .retain(|machine| !machine.spec.provider_id.is_empty() && !machine.is_assumed_off());
        machines
    }

    /// Returns the newest version of Kubernetes in the control plane, of the Machines with a Node
    /// if there are any.
    pub fn version_of(&self, backup: &EtcdBackup) -> Option<String> {
        let numbers = |machine: &Machine| {
            machine
                .spec
                .version
                .parse()
                .ok()
                .map(|version: Version| version.numbers())
        };
        let machines = self
            .machines_of(backup)
            .into_iter()
            .filter(|machine| machine.is_control_plane());
        let newest =
            machines.max_by_key(|machine| (machine.node_name().is_some(), numbers(machine)));
        newest.map(|machine| machine.spec.version.clone())
    }

    /// Takes a snapshot, also while the API server does not answer. `attempt` is the number of
    /// earlier failures.
    pub async fn take_snapshot(
        &self,
        backup: &EtcdBackup,
        store: &Store,
        purpose: data::Purpose,
        attempt: usize,
    ) -> Result<Snapshot> {
        // A cluster that hangs must not hold the turn, so it is read first.
        let read = async {
            let workload = self
                .workload
                .connect(&ObjectKey::of(backup).with_name(&backup.spec.cluster_name))
                .await
                .ok()?;
            let nodes = workload::provider_ids(workload.client()).await.ok()?;
            Some((workload, nodes))
        };
        let (workload, nodes) = read.await.unzip();
        let work = self.databases.begin(purpose).await;
        let time = self.next_second().await;
        let objects = objects::collect(self.writer.client(), backup).await?;
        if Objects(&objects).has_external_etcd() {
            return Err(Reason::ClusterUnavailable
                .because("The cluster has an external etcd: back it up with its own tools"));
        }
        let machines = self.machines_of(backup);
        let joined = machines
            .iter()
            .filter(|machine| machine.node_name().is_some());
        let nodes = nodes.unwrap_or_else(|| {
            joined
                .map(|machine| machine.spec.provider_id.clone())
                .collect()
        });
        let host = |machine: &Arc<Machine>| Host {
            name: machine.name_any(),
            node: machine.node_name().unwrap_or_default().to_owned(),
            addresses: machine.ip_addresses(),
        };
        let hosts = machines
            .iter()
            .filter(|machine| machine.is_control_plane())
            .map(host)
            .collect();
        let members = Members {
            hosts,
            options: self.etcd(backup).await?,
            workload,
            attempt,
            needs_quorum: true,
        };
        let kubernetes = self.version_of(backup).unwrap_or_default();
        work.store(
            store,
            &members,
            Subject {
                time,
                kubernetes,
                nodes,
                objects,
            },
        )
        .await
    }

    /// Deletes prepared data that no restore is going to send.
    pub fn discard_unused_data(&self) -> Result<()> {
        for uid in self.databases.etcd.kept()? {
            let is_target = |machine: Arc<Machine>| machine.uid().as_ref() == Some(&uid);
            let needs_it = |restore: &Arc<EtcdRestore>| {
                restore.running_operation().is_some()
                    && self.new_machine(restore).is_some_and(is_target)
            };
            if !self.restores.all().iter().any(needs_it) {
                self.databases.etcd.discard(&uid)?;
            }
        }
        Ok(())
    }

    /// Returns the Machine that gets the data of a restore.
    pub fn new_machine(&self, restore: &EtcdRestore) -> Option<Arc<Machine>> {
        self.machines
            .get(&ObjectKey::of(restore).with_name(restore.progress()?.machine?))
    }

    /// Sets one condition with its own field manager, unless the object has it.
    pub async fn report<K: WritableResource>(
        &self,
        object: &K,
        shown: &[Condition],
        update: ConditionUpdate,
    ) -> std::result::Result<(), ReconcileError> {
        let conditions = update_conditions(
            shown,
            vec![update],
            object.meta().generation,
            self.clock.now(),
        );
        if conditions.iter().all(|condition| shown.contains(condition)) {
            return Ok(());
        }
        let writer = self.writer.with_manager("basalt-backup-condition");
        fault::around(
            "write-backup-status",
            writer.apply_conditions(object, &conditions),
        )
        .await
    }
}
