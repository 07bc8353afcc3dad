//! A client that writes to the endpoint of a cluster every 100 ms, each time on a new connection.

use std::{
    fs,
    path::Path,
    pin::pin,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use environment::{Environment, kubectl::client_config, providers::CONTROL_PLANE};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::{
    Api, Client, Config,
    api::{Patch, PatchParams},
};
use parking_lot::Mutex;
use serde_json::json;
use tokio::task::{JoinHandle, JoinSet};
use xtask::progress::Progress;

use crate::scenarios::arp;

/// A leader of etcd drops the writes that reach it while it hands over, which it gives up after a
/// second.
const HANDOVER: Duration = Duration::from_secs(2);
/// Time in which the move of a virtual address excuses a write. keepalived takes longer to notice a
/// failed API server, so the writes that such a server has lost still count.
const IN_PROGRESS: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Default)]
struct Tally {
    sent: usize,
    failures: Vec<Failure>,
    slowest: Duration,
}

/// A write that has failed.
#[derive(Debug)]
struct Failure {
    began: Timestamp,
    /// Whether it was in progress when the virtual address moved, which breaks all connections.
    met_move: bool,
    error: String,
}

pub struct Writer {
    config: Arc<Mutex<Config>>,
    tally: Arc<Mutex<Tally>>,
    task: JoinHandle<()>,
    started: Timestamp,
}

async fn config(kubeconfig: &Path) -> Result<Config> {
    let mut config = client_config(kubeconfig).await?;
    config.default_retry = false;
    Ok(config)
}

async fn write(config: Config, number: usize) -> Result<()> {
    let name = format!("written-{}", number % 50);
    let map = json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": name},
        "data": {"number": number.to_string()},
    });
    let api = Api::<ConfigMap>::namespaced(Client::try_from(config)?, "default");
    let options = PatchParams::apply("writer");
    let patch = Patch::Apply(map);
    tokio::time::timeout(TIMEOUT, api.patch(&name, &options, &patch))
        .await
        .context("no response")??;
    Ok(())
}

/// Writes once, and describes the failure, if any.
async fn attempt(config: Config, number: usize) -> Option<Failure> {
    let address = config.cluster_url.host().unwrap_or_default().to_owned();
    let began = Timestamp::now();
    let before = arp::table();
    let mut request = pin!(write(config, number));
    let early = tokio::time::timeout(IN_PROGRESS, &mut request).await;
    let met_move = arp::has_moved(&address, &before, &arp::table());
    let written = match early {
        Ok(written) => written,
        Err(_) => request.await,
    };
    written.err().map(|error| Failure {
        began,
        met_move,
        error: format!("{error:#}"),
    })
}

impl Writer {
    pub async fn start(kubeconfig: &Path) -> Result<Self> {
        write(config(kubeconfig).await?, usize::MAX).await?;
        let config = Arc::new(Mutex::new(config(kubeconfig).await?));
        let tally = Arc::new(Mutex::new(Tally::default()));
        let current = Arc::clone(&config);
        let counted = Arc::clone(&tally);
        let task = tokio::spawn(async move {
            let mut requests = JoinSet::new();
            for number in 0.. {
                let config = current.lock().clone();
                let tally = Arc::clone(&counted);
                let started = Instant::now();
                requests.spawn(async move {
                    let failure = attempt(config, number).await;
                    let mut tally = tally.lock();
                    tally.sent += 1;
                    tally.slowest = tally.slowest.max(started.elapsed());
                    tally.failures.extend(failure);
                });
                tokio::time::sleep(Duration::from_millis(100)).await;
                while requests.try_join_next().is_some() {}
            }
        });
        Ok(Self {
            config,
            tally,
            task,
            started: Timestamp::now(),
        })
    }

    /// Continues with another kubeconfig.
    pub async fn reload(&self, kubeconfig: &Path) -> Result<()> {
        *self.config.lock() = config(kubeconfig).await?;
        Ok(())
    }

    /// Prints the figures. Each rollout must have transferred etcd's leadership once. A write may
    /// have failed only in etcd at such a moment, or because the virtual address moved.
    pub fn finish(
        self,
        environment: &Environment,
        rollouts: usize,
        progress: &Progress,
    ) -> Result<()> {
        let log = fs::read_to_string(
            environment
                .logs()
                .join(format!("{}.log", CONTROL_PLANE.name)),
        )?;
        let times = log
            .lines()
            .filter(|line| line.contains(" transferee="))
            .filter_map(|line| line.split(' ').next()?.parse().ok());
        let transfers: Vec<Timestamp> = times.filter(|time| *time >= self.started).collect();
        let Tally {
            sent,
            failures,
            slowest,
        } = &*self.tally.lock();
        progress.line(format!(
            "{} of {sent} writes failed, {} of them at a move of the address; the slowest took \
             {slowest:.1?}; transfers of leadership: {}",
            failures.len(),
            failures.iter().filter(|failure| failure.met_move).count(),
            transfers.len()
        ));
        ensure!(
            transfers.len() == rollouts,
            "{rollouts} rollouts have transferred the leadership at {transfers:?}"
        );
        let is_at_transfer = |began: &Timestamp| {
            transfers
                .iter()
                .any(|time| time.duration_since(*began).unsigned_abs() <= HANDOVER)
        };
        let others: Vec<_> = failures
            .iter()
            .filter(|failure| !failure.met_move)
            .filter(|Failure { began, error, .. }| {
                !(is_at_transfer(began) && error.contains("etcdserver"))
            })
            .take(40)
            .collect();
        ensure!(
            *sent > 0 && others.is_empty(),
            "writes failed apart from the transfers at {transfers:?}: {others:#?}"
        );
        Ok(())
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.task.abort();
    }
}
