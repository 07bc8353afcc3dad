//! A client that writes through the load balancer every 100 ms, each time on a new connection.

use std::{
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::{
    Api, Client, Config,
    api::{Patch, PatchParams},
    config::{KubeConfigOptions, Kubeconfig},
};
use parking_lot::Mutex;
use serde_json::json;
use tokio::task::{JoinHandle, JoinSet};
use xtask::progress::Progress;

const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Default)]
struct Tally {
    sent: usize,
    failures: Vec<String>,
    slowest: Duration,
}

pub struct Writer {
    config: Arc<Mutex<Config>>,
    tally: Arc<Mutex<Tally>>,
    task: JoinHandle<()>,
}

async fn config(kubeconfig: &Path) -> Result<Config> {
    let mut config =
        Config::from_custom_kubeconfig(Kubeconfig::read_from(kubeconfig)?, &KubeConfigOptions::default()).await?;
    config.default_retry = false;
    Ok(config)
}

async fn write(config: Config, number: usize) -> Result<()> {
    let name = format!("written-{}", number % 50);
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"number": number.to_string()}});
    let api = Api::<ConfigMap>::namespaced(Client::try_from(config)?, "default");
    let (options, patch) = (PatchParams::apply("writer"), Patch::Apply(map));
    tokio::time::timeout(TIMEOUT, api.patch(&name, &options, &patch)).await.context("no response")??;
    Ok(())
}

impl Writer {
    pub async fn start(kubeconfig: &Path) -> Result<Self> {
        write(config(kubeconfig).await?, usize::MAX).await?;
        let (config, tally) = (Arc::new(Mutex::new(config(kubeconfig).await?)), Arc::new(Mutex::new(Tally::default())));
        let (current, counted) = (Arc::clone(&config), Arc::clone(&tally));
        let task = tokio::spawn(async move {
            let mut requests = JoinSet::new();
            for number in 0.. {
                let (config, tally, started) = (current.lock().clone(), Arc::clone(&counted), Instant::now());
                requests.spawn(async move {
                    let written = write(config, number).await;
                    let mut tally = tally.lock();
                    (tally.sent, tally.slowest) = (tally.sent + 1, tally.slowest.max(started.elapsed()));
                    tally
                        .failures
                        .extend(written.err().map(|error| format!("{:.0} {error:#}", jiff::Timestamp::now())));
                });
                tokio::time::sleep(Duration::from_millis(100)).await;
                while requests.try_join_next().is_some() {}
            }
        });
        Ok(Self { config, tally, task })
    }

    /// Continues with another kubeconfig.
    pub async fn reload(&self, kubeconfig: &Path) -> Result<()> {
        *self.config.lock() = config(kubeconfig).await?;
        Ok(())
    }

    /// Prints the figures, and fails if a write has.
    pub fn finish(self, progress: &Progress) -> Result<()> {
        let Tally { sent, failures, slowest } = &*self.tally.lock();
        progress.line(format!("{} of {sent} writes failed; the slowest took {slowest:.1?}", failures.len()));
        ensure!(*sent > 0 && failures.is_empty(), "writes failed:\n{}", failures[..failures.len().min(40)].join("\n"));
        Ok(())
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.task.abort();
    }
}
