//! Starts and restarts VMs.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tokio::time::timeout;

use super::{decide, facts::Facts};
use crate::{
    adapter::Adapter,
    kubeconfig,
    probe::{self, Ports},
    providers,
    store::Store,
    vms::{self, Action},
    waiting,
};

/// Time from the start of its VMs in which an intact cluster answers.
pub const BOOT_TIME: Duration = Duration::from_secs(300);
/// Time in which a virtual address follows the first API server.
const ENDPOINT_TIME: Duration = Duration::from_secs(60);

pub struct Power<'a> {
    pub adapter: &'a Adapter<'a>,
    pub store: &'a Store<'a>,
    pub facts: &'a Facts,
}

impl Power<'_> {
    pub async fn start(&self, urns: &[String]) -> Result<()> {
        vms::change(self.adapter, Action::Start, urns).await?;
        // The objects can be outdated, so a quorum is possible although they show none.
        let has_started_etcd = self.facts.hosts.iter().any(|host| {
            host.may_have_etcd() && host.vm.as_ref().is_some_and(|vm| urns.contains(&vm.urn))
        });
        if decide::expects_quorum(self.facts) {
            self.settle(Duration::MAX).await;
        } else if has_started_etcd {
            self.wait_for_cluster().await;
        }
        Ok(())
    }

    /// Each member that has served must return before the next VM is stopped.
    pub async fn restart(&self, urns: &[String]) -> Result<()> {
        let screen = &self.adapter.installation.screen;
        for host in &self.facts.hosts {
            let Some(vm) = host.vm.as_ref().filter(|vm| urns.contains(&vm.urn)) else {
                continue;
            };
            for action in [Action::Stop, Action::Start] {
                vms::change(self.adapter, action, std::slice::from_ref(&vm.urn)).await?;
            }
            let has_served = host
                .member()
                .map_or(host.ports.has_etcd_handshake, |member| member.has_quorum);
            if let Some(address) = host.address.filter(|_| has_served) {
                let returned = waiting::retry(screen, async || {
                    ensure!(
                        Ports::of(address).await.has_etcd_handshake,
                        "etcd does not answer"
                    );
                    Ok(())
                });
                let context =
                    || format!("{} has not returned, so no other VM is restarted", vm.name);
                returned.await.with_context(context)?;
            }
        }
        self.wait_for_cluster().await;
        Ok(())
    }

    /// Gives the cluster time to return. The next examination finds out whether it has.
    pub async fn wait_for_cluster(&self) {
        self.settle(BOOT_TIME).await;
    }

    async fn settle(&self, limit: Duration) {
        let screen = &self.adapter.installation.screen;
        if !matches!(
            timeout(limit, probe::connect_patiently(self.store)).await,
            Ok(Ok(_))
        ) {
            return;
        }
        let providers = waiting::retry(screen, async || {
            providers::ensure_running(&probe::connect(self.store).await?).await
        });
        let _ = timeout(BOOT_TIME, providers).await;
        let endpoint = waiting::retry(screen, async || kubeconfig::connect(self.store).await);
        let _ = timeout(ENDPOINT_TIME, endpoint).await;
    }
}
