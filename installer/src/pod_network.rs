//! Proves that pods on different nodes reach each other, before the providers depend on it.

use anyhow::{Result, bail};
use kubectl_basalt::{access::pod_network, doctor::pod_network::Verdict};

use crate::kubernetes::Kubernetes;

/// Fails only for a query that was lost.
pub async fn check(own: &Kubernetes<'_>) -> Result<()> {
    let screen = &own.installation.screen;
    match pod_network::survey(&own.client).await.verdict() {
        Verdict::Works(message) => screen.detail(&message),
        Verdict::Unknown(reason) => screen.detail(&format!(
            "warning: the pod network is not proven: {reason}\n\
             `kubectl basalt doctor --pod-network` tries it again."
        )),
        Verdict::Fails(message) => {
            bail!("{message}\nAfter an edit of cluster.yaml, this command replaces the machines.")
        }
    }
    Ok(())
}
