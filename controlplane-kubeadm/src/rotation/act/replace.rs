//! Has workers replaced, and evicts the pods of control plane Nodes, which started before a stage was published.

use cluster_api::labels::DEPLOYMENT_NAME;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use kube::{
    Api, Client, ResourceExt,
    api::{EvictParams, ListParams, Patch, PatchParams},
};
use manager::{ReconcileError, fault};
use serde_json::{Value, json};

use super::{
    super::{
        RotationReconciler,
        decide::{Report, listed},
        observe::Observed,
        record::{Record, State},
    },
    Progress, blocked, waiting,
};
use crate::external_objects::core_api;

/// Time in which core begins a rollout.
const PATIENCE: SignedDuration = SignedDuration::from_mins(1);

/// What to do about a `MachineDeployment` with old workers.
#[derive(Debug, PartialEq, Eq)]
enum Rollout {
    Request,
    Runs,
    Impossible(&'static str),
}

/// `since` is the time from which new workers get current credentials.
fn rollout(deployment: &Value, since: Timestamp, now: Timestamp) -> Rollout {
    let (spec, conditions) = (&deployment["spec"], deployment["status"]["conditions"].as_array());
    let is_true =
        |type_: &str| conditions.into_iter().flatten().any(|it| it["type"] == type_ && it["status"] == "True");
    let requested = spec["rollout"]["after"].as_str().and_then(|text| text.parse::<Timestamp>().ok());
    match requested.filter(|time| time.as_second() >= since.as_second() && *time <= now) {
        _ if spec["paused"] == true || is_true("Paused") => Rollout::Impossible("is paused: resume it"),
        _ if spec["rollout"]["strategy"]["type"] == "OnDelete" => {
            Rollout::Impossible("has the strategy OnDelete: delete them")
        }
        Some(time) if now.duration_since(time) < PATIENCE => Rollout::Runs,
        _ if ["RollingOut", "ScalingDown"].into_iter().any(is_true) => Rollout::Runs,
        _ => Rollout::Request,
    }
}

impl RotationReconciler {
    /// Requests the rollout of one `MachineDeployment` at a time, and again if it ends with old workers.
    pub(super) async fn replace_workers(
        &self,
        observed: &Observed,
        state: &State,
        old: &[String],
    ) -> Result<Report, ReconcileError> {
        let machines = observed.machines.iter().map(|(machine, _)| machine).filter(|it| old.contains(&it.name_any()));
        let remaining: Vec<_> = machines.filter(|machine| !machine.is_deleting()).collect();
        let in_progress = waiting(format!("Replacing the workers {}", listed(old)));
        let Some(name) = remaining.iter().filter_map(|machine| machine.labels().get(DEPLOYMENT_NAME)).min() else {
            let single = blocked(format!("The old workers {} have no MachineDeployment: replace them", listed(old)));
            return Ok(if remaining.is_empty() { in_progress } else { single });
        };
        let api = core_api(self.writer.client(), "MachineDeployment", &observed.key.namespace);
        let now = observed.facts.now;
        match rollout(&api.get(name).await?.data, state.record.step_since, now) {
            Rollout::Runs => {}
            Rollout::Impossible(cause) => {
                return Ok(blocked(format!(
                    "The workers {} are old, and MachineDeployment {name} {cause}",
                    listed(old)
                )));
            }
            Rollout::Request => {
                let after = now.strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
                let (options, patch) =
                    (PatchParams::default(), Patch::Merge(json!({"spec": {"rollout": {"after": after}}})));
                fault::around("roll-workers", api.patch(name, &options, &patch)).await?;
            }
        }
        Ok(in_progress)
    }

    /// Evicts one pod at a time. Those of workers have ended with their machines.
    pub(super) async fn evict_pods(&self, observed: &Observed, record: &Record) -> Progress {
        let client = self.connect(observed).await?;
        let mut old = control_plane_pods(client.client(), observed).await?;
        old.retain(|pod| pod.creation_timestamp().map(|time| time.0) <= record.newest_pod);
        old.sort_by_key(|pod| pod.metadata.deletion_timestamp.is_none());
        let Some(pod) = old.first() else { return Ok(None) };
        let (namespace, name) = (pod.namespace().unwrap_or_default(), pod.name_any());
        if pod.metadata.deletion_timestamp.is_none() {
            let (api, options) = (Api::<Pod>::namespaced(client.client().clone(), &namespace), EvictParams::default());
            match fault::around("evict-pod", api.evict(&name, &options)).await {
                Err(kube::Error::Api(status)) if status.code == 429 => {
                    return Ok(Some(waiting(format!(
                        "A PodDisruptionBudget delays the eviction of pod {namespace}/{name}"
                    ))));
                }
                evicted => drop(evicted?),
            }
        }
        Ok(Some(waiting(format!("Evicting pod {namespace}/{name}"))))
    }
}

/// Returns the pods of the control plane Nodes that have not ended, without static pods.
pub(super) async fn control_plane_pods(
    client: &Client,
    observed: &Observed,
) -> Result<Vec<kube::core::PartialObjectMeta<Pod>>, ReconcileError> {
    let mut pods = Vec::new();
    for (node, _) in observed.control_plane() {
        let selector = format!("spec.nodeName={node},status.phase!=Succeeded,status.phase!=Failed");
        pods.extend(Api::<Pod>::all(client.clone()).list_metadata(&ListParams::default().fields(&selector)).await?);
    }
    pods.retain(|pod| !pod.annotations().contains_key("kubernetes.io/config.mirror"));
    Ok(pods)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_a_rollout_again_only_after_it_has_ended() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let of = |spec: Value, condition: &str, now| {
            rollout(
                &json!({"spec": spec, "status": {"conditions": [{"type": condition, "status": "True"}]}}),
                at(100),
                at(now),
            )
        };
        let after = |second| json!({"rollout": {"after": at(second)}});
        assert_eq!(of(after(99), "Available", 101), Rollout::Request);
        assert_eq!(of(after(9999), "Available", 101), Rollout::Request);
        assert_eq!(of(after(100), "Available", 101), Rollout::Runs);
        assert_eq!(of(after(100), "RollingOut", 900), Rollout::Runs);
        assert_eq!(of(after(100), "Available", 900), Rollout::Request);
        for spec in [json!({"paused": true}), json!({"rollout": {"strategy": {"type": "OnDelete"}}})] {
            assert!(matches!(of(spec, "Available", 101), Rollout::Impossible(_)));
        }
    }
}
