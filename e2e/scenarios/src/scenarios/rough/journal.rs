//! Writes numbered records through the virtual address to etcd, and through a `LoadBalancer` to the
//! volumes of two pods.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    sync::Arc,
    time::Duration,
};

use anyhow::{Result, ensure};
use environment::{Environment, cluster::Shape, kubectl::Kubectl, management, steps, wait};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::{Api, api::PostParams};
use parking_lot::Mutex;
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

const ETCD: &str = "etcd";
const STORES: [&str; 3] = [ETCD, "journal-0", "journal-1"];
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// Time within which each store must acknowledge a write when all pods run.
const TIMEOUT: Duration = Duration::from_secs(180);

/// The acknowledged records by their store.
type Acknowledged = Mutex<BTreeMap<String, Vec<String>>>;

/// Writes until it is dropped.
pub struct Journal {
    acknowledged: Arc<Acknowledged>,
    _writer: JoinSet<()>,
}

impl Journal {
    /// Creates the workload, whose Service gets `address`.
    pub async fn start(
        environment: &Environment,
        shape: &Shape,
        address: Ipv4Addr,
    ) -> Result<Self> {
        let kubectl = Kubectl::new(environment, shape).await?;
        kubectl
            .run(
                &["apply", "--filename=-"],
                Some(include_bytes!("workload.yaml")),
            )
            .await?;
        let client = management::client(&steps::kubeconfig(environment, shape).await?).await?;
        let maps = Api::namespaced(client, "default");
        // After a reboot, a connection can reach the pod that now has the old address of another.
        let http = reqwest::Client::builder()
            .no_proxy()
            .pool_max_idle_per_host(0)
            .timeout(CALL_TIMEOUT)
            .build()?;
        let acknowledged = Arc::<Acknowledged>::default();
        let shared = Arc::clone(&acknowledged);
        let mut writer = JoinSet::new();
        writer.spawn(async move {
            for number in 0..u32::MAX {
                let record = format!("record-{number}");
                let (in_etcd, in_pod) =
                    tokio::join!(to_etcd(&maps, &record), to_pod(&http, address, &record));
                for store in [in_etcd, in_pod].into_iter().flatten() {
                    shared.lock().entry(store).or_default().push(record.clone());
                }
                sleep(Duration::from_secs(1)).await;
            }
        });
        Ok(Self {
            acknowledged,
            _writer: writer,
        })
    }

    /// Checks that each store takes a new record, and has all that it has acknowledged. Returns
    /// their number.
    pub async fn check(&self, environment: &Environment, shape: &Shape) -> Result<usize> {
        let kubectl = Kubectl::new(environment, shape).await?;
        let before = self.acknowledged.lock().clone();
        for store in STORES {
            let command = if store == ETCD {
                "get configmaps --output=jsonpath={.items[*].metadata.name}".to_owned()
            } else {
                format!("exec {store} -- cat /data/records")
            };
            let stored = wait::until_ok(TIMEOUT, async || {
                ensure!(
                    self.acknowledged.lock().get(store) != before.get(store),
                    "{store} takes no write"
                );
                kubectl
                    .run(&command.split(' ').collect::<Vec<_>>(), None)
                    .await
            })
            .await?;
            let stored: BTreeSet<_> = stored.split_whitespace().collect();
            let records = before.get(store).into_iter().flatten();
            let lost: Vec<_> = records
                .filter(|record| !stored.contains(record.as_str()))
                .collect();
            ensure!(lost.is_empty(), "{store} has lost {lost:?}");
        }
        Ok(before.values().map(Vec::len).sum())
    }
}

async fn to_etcd(maps: &Api<ConfigMap>, record: &str) -> Result<String> {
    let mut map = ConfigMap::default();
    map.metadata.name = Some(record.to_owned());
    timeout(CALL_TIMEOUT, maps.create(&PostParams::default(), &map)).await??;
    Ok(ETCD.to_owned())
}

async fn to_pod(http: &reqwest::Client, address: Ipv4Addr, record: &str) -> Result<String> {
    let response = http
        .put(format!("http://{address}/{record}"))
        .send()
        .await?;
    Ok(response.error_for_status()?.text().await?)
}
