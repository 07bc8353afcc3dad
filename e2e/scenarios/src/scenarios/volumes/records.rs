//! A `StatefulSet` that writes numbered records to an XFS, an ext4 and a raw volume.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use environment::{kubectl::Kubectl, wait};
use serde_json::{Value, json};

use super::{TIMEOUT, wait_until_none_is_left};

/// Returns a further claim of the class `ext4`.
pub fn claim(name: &str, size: &str) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": {"name": name},
        "spec": {
            "storageClassName": "ext4",
            "accessModes": ["ReadWriteOnce"],
            "resources": {"requests": {"storage": size}},
        },
    })
}

pub struct Records {
    acknowledged: BTreeSet<String>,
    /// The Node of the pod at the last check.
    pub node: String,
}

impl Records {
    pub async fn start(kubectl: &Kubectl<'_>) -> Result<Self> {
        kubectl
            .run(
                &["apply", "--filename=-"],
                Some(include_bytes!("records.yaml")),
            )
            .await?;
        let mut records = Self {
            acknowledged: BTreeSet::new(),
            node: String::new(),
        };
        records.check(kubectl).await?;
        Ok(records)
    }

    /// Waits until the pod runs, and finds all records that it has ever printed on each volume.
    pub async fn check(&mut self, kubectl: &Kubectl<'_>) -> Result<()> {
        let run = async |command: &str| kubectl.line(command).await;
        let contents = wait::until_ok(TIMEOUT, async || {
            ensure!(
                !run("logs records-0 --since=3s").await?.is_empty(),
                "the pod does not write"
            );
            self.acknowledged
                .extend(run("logs records-0").await?.lines().map(str::to_owned));
            let mut contents = Vec::new();
            for file in ["/xfs/records", "/ext4/records", "/dev/raw"] {
                let read = format!("exec records-0 -- dd if={file} count=1000 status=none");
                contents.push((file, run(&read).await?));
            }
            Ok(contents)
        })
        .await?;
        for (file, content) in contents {
            let stored: BTreeSet<_> = content.split(['\n', '\0']).collect();
            for record in &self.acknowledged {
                ensure!(
                    stored.contains(record.as_str()),
                    "{file} lacks the record {record}"
                );
            }
        }
        self.node = run("get pod records-0 --output=jsonpath={.spec.nodeName}").await?;
        Ok(())
    }

    pub fn count(&self) -> usize {
        self.acknowledged.len()
    }

    /// Moves the pod to another Node.
    pub async fn drain(&mut self, kubectl: &Kubectl<'_>) -> Result<()> {
        let node = self.node.clone();
        kubectl
            .line(&format!("drain {node} --pod-selector=app=records"))
            .await?;
        self.check(kubectl).await?;
        ensure!(self.node != node, "the pod has not moved");
        kubectl.line(&format!("uncordon {node}")).await.map(drop)
    }

    /// Moves the pod from the only worker to the only control plane machine.
    pub async fn drain_to_control_plane(&mut self, kubectl: &Kubectl<'_>) -> Result<()> {
        const ROLE: &str = "node-role.kubernetes.io/control-plane";
        let taint = format!("taint nodes --selector={ROLE} {ROLE}:NoSchedule");
        kubectl.line(&format!("{taint}-")).await?;
        self.drain(kubectl).await?;
        kubectl.line(&taint).await.map(drop)
    }

    /// The claim, and the statistics of the kubelet, show the new size while the pod runs.
    pub async fn expand(&self, kubectl: &Kubectl<'_>, file_system: &str) -> Result<()> {
        let claims = format!("pvc {file_system}-records-0 raw-records-0");
        let run = async |command: String| kubectl.line(&command).await;
        let larger = json!({"spec": {"resources": {"requests": {"storage": "2.5Gi"}}}});
        run(format!("patch {claims} --patch={larger}")).await?;
        wait::until_ok(TIMEOUT, async || {
            let sizes = run(format!(
                "get {claims} --output=jsonpath={{..capacity.storage}}"
            ))
            .await?;
            ensure!(sizes == "3Gi 3Gi", "the claims have {sizes}");
            let summary: Value = run(format!(
                "get --raw=/api/v1/nodes/{}/proxy/stats/summary",
                self.node
            ))
            .await?
            .parse()?;
            let pods = summary["pods"].as_array().into_iter().flatten();
            let mut volumes = pods.filter_map(|pod| pod["volume"].as_array()).flatten();
            let usage = volumes
                .find(|volume| volume["name"] == file_system)
                .context("no statistics")?;
            ensure!(usage["capacityBytes"].as_u64() > Some(5 << 29), "{usage}");
            Ok(())
        })
        .await
    }

    pub async fn delete(self, kubectl: &Kubectl<'_>) -> Result<()> {
        kubectl
            .line("delete statefulset,pvc --all --wait=false")
            .await?;
        wait_until_none_is_left(kubectl).await
    }
}
