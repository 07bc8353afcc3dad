//! A client that writes numbered records to a cluster, and remembers which were acknowledged.

use std::{collections::BTreeSet, convert::Infallible, path::Path, time::Duration};

use anyhow::{Result, ensure};
use environment::{kubectl::client_config, wait};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::{
    Api, Client, Config, ResourceExt,
    api::{DeleteParams, ListParams, PostParams},
};
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::steps::TIMEOUT;

/// A quota that a test can fill.
pub const SMALL_ETCD: &str = "    variables:
    - {name: controlPlaneArguments, value: {etcd: {quota-backend-bytes: '134217728'}}}
";
const INTERVAL: Duration = Duration::from_millis(500);
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

pub struct Records {
    config: Config,
    acknowledged: Mutex<BTreeSet<String>>,
}

impl Records {
    pub async fn new(kubeconfig: &Path) -> Result<Self> {
        let mut config = client_config(kubeconfig).await?;
        // It stands for a client whose connection is older than the expiry of the certificates.
        config.accept_invalid_certs = true;
        Ok(Self {
            config,
            acknowledged: Mutex::default(),
        })
    }

    /// Each call has a new connection, because the last one may end at a machine that is gone.
    fn api(&self) -> Result<Api<ConfigMap>> {
        Ok(Api::namespaced(
            Client::try_from(self.config.clone())?,
            "default",
        ))
    }

    /// Writes until it is dropped.
    pub async fn write(&self) -> Result<Infallible> {
        let mut number = 0;
        loop {
            number += 1;
            let name = format!("record-{number}");
            let record = json!({"metadata": {"name": name, "labels": {"record": ""}}});
            let record = serde_json::from_value(record)?;
            let created = timeout(
                CALL_TIMEOUT,
                self.api()?.create(&PostParams::default(), &record),
            )
            .await;
            if matches!(created, Ok(Ok(_))) {
                self.acknowledged.lock().insert(name);
            }
            sleep(INTERVAL).await;
        }
    }

    /// Writes large objects until etcd refuses them.
    pub async fn fill_etcd(&self) -> Result<()> {
        let api = self.api()?;
        let metadata = json!({"generateName": "filler-", "labels": {"filler": ""}});
        let filler = json!({"metadata": metadata, "data": {"text": "x".repeat(900_000)}});
        let filler = serde_json::from_value(filler)?;
        wait::until(TIMEOUT, async || {
            loop {
                if let Err(error) = api.create(&PostParams::default(), &filler).await {
                    let error = error.to_string();
                    return Ok(wait::met(error.contains("space exceeded"), || error));
                }
            }
        })
        .await
    }

    /// The owner deletes these objects, which still works.
    pub async fn delete_filling(&self) -> Result<()> {
        let fillers = ListParams::default().labels("filler");
        self.api()?
            .delete_collection(&DeleteParams::default(), &fillers)
            .await?;
        Ok(())
    }

    /// Fails unless the cluster accepts another record, and has all. Returns their number.
    pub async fn check(&self) -> Result<usize> {
        let before = self.acknowledged.lock().len();
        let (expected, listed) = wait::until_ok(TIMEOUT, async || {
            let expected = self.acknowledged.lock().clone();
            ensure!(expected.len() > before, "no record is accepted");
            let labelled = ListParams::default().labels("record");
            let listed = timeout(CALL_TIMEOUT, self.api()?.list_metadata(&labelled)).await??;
            Ok((expected, listed))
        })
        .await?;
        let found: BTreeSet<_> = listed.iter().map(ResourceExt::name_any).collect();
        let lost: Vec<_> = expected.difference(&found).collect();
        ensure!(
            lost.is_empty(),
            "the acknowledged records {lost:?} are lost"
        );
        Ok(expected.len())
    }
}
