//! Moves a pod of CoreDNS off the first machine of a new cluster.
//!
//! That machine is ready while the others are still being created, so it gets all pods, and nothing
//! else moves them. Its failure would end all name resolution for minutes.

use std::time::Duration;

use cluster_api::conditions::is_true;
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::Pod;
use kube::{
    Api, ResourceExt,
    api::{EvictParams, ListParams},
};
use manager::{ObjectKey, fault, workload::WorkloadClient};

use super::super::{ControlPlaneReconciler, observe::ManagementState};
use crate::workload::KUBE_SYSTEM;

/// Age up to which a cluster is new. Later, the place of the pods may be the owner's choice.
const NEW: SignedDuration = SignedDuration::from_hours(24);
/// Age up to which the pods are polled, because the Nodes of workers trigger no reconcile.
const POLLED: SignedDuration = SignedDuration::from_hours(1);
const POLL: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Spread {
    #[default]
    Unknown,
    /// A pod was evicted while this number of Nodes was ready. Their taints may have kept it away.
    Evicted(usize),
    Done,
}

#[derive(Debug, PartialEq, Eq)]
enum Step {
    Done,
    Wait,
    Evict(String),
}

fn next(pods: &[Pod]) -> Step {
    let node = |pod: &Pod| pod.spec.as_ref().and_then(|spec| spec.node_name.clone());
    let is_ready = |pod: &Pod| {
        let mut conditions = pod
            .status
            .iter()
            .flat_map(|status| status.conditions.iter().flatten());
        let is_ready = conditions.any(|found| found.type_ == "Ready" && found.status == "True");
        is_ready && pod.metadata.deletion_timestamp.is_none()
    };
    match pods {
        [] | [_] => Step::Done,
        _ if !pods.iter().all(is_ready) => Step::Wait,
        [first, .., last] if pods.iter().all(|pod| node(pod) == node(first)) => {
            Step::Evict(last.name_any())
        }
        _ => Step::Done,
    }
}

impl ControlPlaneReconciler {
    /// Returns the time until it must run again. No other step depends on it, so it does not fail.
    pub(super) async fn spread_dns(
        &self,
        key: &ObjectKey,
        observed: &ManagementState,
        client: &WorkloadClient,
    ) -> Option<Duration> {
        let age = observed
            .now
            .duration_since(observed.cluster.creation_timestamp()?.0);
        let before = self.retained.lock().get(key)?.dns;
        let machines = || observed.machines.iter().chain(&observed.workers);
        if age > NEW || before == Spread::Done || machines().count() < 2 {
            return None;
        }
        let ready = machines()
            .filter(|machine| is_true(machine.conditions(), "NodeReady"))
            .count();
        let mut after = before;
        if ready >= 2 && before != Spread::Evicted(ready) {
            let pods = Api::<Pod>::namespaced(client.client().clone(), KUBE_SYSTEM);
            let spread = async {
                let listed = pods
                    .list(&ListParams::default().labels("k8s-app=kube-dns"))
                    .await?;
                Ok::<_, kube::Error>(match next(&listed.items) {
                    Step::Done => Spread::Done,
                    Step::Wait => before,
                    Step::Evict(pod) => {
                        tracing::info!(
                            pod,
                            "Evicting a pod of CoreDNS, because all run on one Node."
                        );
                        fault::around("spread-dns", pods.evict(&pod, &EvictParams::default()))
                            .await?;
                        Spread::Evicted(ready)
                    }
                })
            };
            match spread.await {
                Ok(spread) => after = spread,
                Err(error) => tracing::debug!(%error, "Cannot spread the pods of CoreDNS yet."),
            }
            self.retained.lock().entry(key.clone()).or_default().dns = after;
        }
        let is_over = after == Spread::Done || after == Spread::Evicted(machines().count());
        (age < POLLED && !is_over).then_some(POLL)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn evicts_only_while_another_pod_on_that_node_serves() {
        let pod = |name: &str, node: &str, ready: &str| {
            let status = json!({"conditions": [{"type": "Ready", "status": ready}]});
            let spec = json!({"nodeName": node, "containers": []});
            serde_json::from_value(
                json!({"metadata": {"name": name}, "spec": spec, "status": status}),
            )
            .unwrap()
        };
        assert_eq!(
            next(&[pod("a", "1", "True"), pod("b", "1", "True")]),
            Step::Evict("b".to_owned())
        );
        assert_eq!(
            next(&[pod("a", "1", "False"), pod("b", "1", "True")]),
            Step::Wait
        );
        assert_eq!(
            next(&[pod("a", "1", "True"), pod("b", "2", "True")]),
            Step::Done
        );
        assert_eq!(next(&[pod("a", "1", "True")]), Step::Done);
    }
}
