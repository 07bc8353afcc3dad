//! Protects the cluster from a deletion by mistake, and the share from its pods.

use anyhow::Result;
use backup::transfer::{PROTECTED, patch};
use kubectl_basalt::{access::read, manifest};
use serde_json::json;

use crate::kubernetes::Kubernetes;

/// Labels the Cluster, the pools in its file, and their namespace.
pub async fn add(own: &Kubernetes<'_>) -> Result<()> {
    let cluster = &own.installation.cluster;
    own.label_namespace(&cluster.namespace, PROTECTED, "true")
        .await?;
    let label = json!({"metadata": {"labels": {PROTECTED: "true"}}});
    let pools = own.api(&read::POOL);
    for name in cluster.pool_names() {
        // The file can have an edit that is not applied yet.
        if pools.get_metadata_opt(&name).await?.is_some() {
            patch(&pools, &name, label.clone()).await?;
        }
    }
    Ok(patch(&own.api(&read::CLUSTER), &cluster.name, label).await?)
}

pub async fn remove(temporary: &Kubernetes<'_>) -> Result<()> {
    let kinds = "clusters.cluster.x-k8s.io,dcsiphostnamepools";
    temporary
        .kubectl(&["label", kinds, "--all", &format!("{PROTECTED}-")], None)
        .await
}

/// Refuses pods that name an NFS server. Without Pod Security, they could mount it themselves.
pub async fn refuse_nfs_volumes(own: &Kubernetes<'_>) -> Result<()> {
    if own.installation.cluster.enforces_pod_security() {
        for object in manifest::documents(include_str!("nfs-policy.yaml"))? {
            own.apply(&object).await?;
        }
    }
    Ok(())
}
