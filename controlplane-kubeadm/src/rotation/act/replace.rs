//! Has workers replaced, and evicts the pods of control plane Nodes, which started before a stage
//! was published.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::{
    Api, Client, ResourceExt,
    api::{EvictParams, ListParams},
    core::PartialObjectMeta,
};
use manager::{ObjectKey, ReconcileError, fault, size_limit};

use super::{
    super::{RotationReconciler, decide::listed, observe::Observed},
    Progress, StepResult, blocked, unless_refused, waiting,
};
use crate::{
    credentials::{
        Reader,
        record::{Record, State},
    },
    replacement::workers::{self, Next, Rollouts, Worker},
};

impl RotationReconciler {
    /// Takes the next step for these old workers.
    pub(super) async fn replace_workers(
        &self,
        observed: &Observed,
        state: &State,
        old: &[String],
    ) -> Progress {
        let now = observed.facts.now;
        let reader = Reader::live(&self.secrets, &observed.key);
        let groups = self
            .replacer
            .groups(&observed.cluster, &observed.desired.version, reader)
            .await?;
        let machines = || {
            observed
                .machines
                .iter()
                .map(|(machine, _)| machine)
                .filter(|machine| !machine.is_control_plane())
        };
        let all: Vec<_> = machines()
            .map(|machine| Worker::of(machine, old.contains(&machine.name_any())))
            .collect();
        let rollouts = Rollouts {
            since: state.record.step_since,
            requested: &state.record.rollouts,
        };
        let written = match workers::next(&all, &groups, Some(rollouts), now) {
            Next::Wait => Ok(()),
            Next::Blocked(cause) => {
                let message = format!("The workers {} are old. {cause}", listed(old));
                return Ok(StepResult::Waiting(blocked(message)));
            }
            Next::RequestRollout(group) => self.request_rollout(observed, state, group).await,
            Next::Delete(name) => match machines().find(|machine| machine.name_any() == name) {
                Some(worker) => self.replacer.delete_worker(worker).await,
                None => Ok(()),
            },
        };
        let report = match unless_refused(written)? {
            StepResult::Waiting(refusal) => refusal,
            StepResult::Done => waiting(format!("Replacing the workers {}", listed(old))),
        };
        Ok(StepResult::Waiting(report))
    }

    /// After a crash between the two writes, the time in the `MachineDeployment` shows the request.
    async fn request_rollout(
        &self,
        observed: &Observed,
        state: &State,
        group: String,
    ) -> Result<(), ReconcileError> {
        self.replacer
            .request_rollout(&observed.key.with_name(&group), observed.facts.now)
            .await?;
        let mut record = state.record.clone();
        record.rollouts.insert(group, observed.facts.now);
        self.record(observed, state, record).await
    }

    /// Evicts one pod at a time. Those of workers have ended with their machines.
    pub(super) async fn evict_pods(&self, observed: &Observed, record: &Record) -> Progress {
        let client = self.connect(observed).await?;
        let mut old = control_plane_pods(client.client(), observed).await?;
        old.retain(|pod| pod.created_at <= record.newest_pod);
        old.sort_by_key(|pod| !pod.is_deleting);
        let Some(pod) = old.first() else {
            return Ok(StepResult::Done);
        };
        let ObjectKey { namespace, name } = &pod.key;
        if !pod.is_deleting {
            let api = Api::<Pod>::namespaced(client.client().clone(), namespace);
            let options = EvictParams::default();
            match fault::around("evict-pod", api.evict(name, &options)).await {
                Err(kube::Error::Api(status)) if status.code == 429 => {
                    return Ok(StepResult::Waiting(waiting(format!(
                        "A PodDisruptionBudget delays the eviction of pod {namespace}/{name}"
                    ))));
                }
                evicted => drop(evicted?),
            }
        }
        Ok(StepResult::Waiting(waiting(format!(
            "Evicting pod {namespace}/{name}"
        ))))
    }
}

/// A pod on a control plane Node.
pub(super) struct ResidentPod {
    key: ObjectKey,
    pub created_at: Option<Timestamp>,
    is_deleting: bool,
}

/// Returns the pods of the control plane Nodes that have not ended, without static pods.
pub(super) async fn control_plane_pods(
    client: &Client,
    observed: &Observed,
) -> Result<Vec<ResidentPod>, ReconcileError> {
    let select = |pod: PartialObjectMeta<Pod>| {
        let is_static = pod
            .annotations()
            .contains_key("kubernetes.io/config.mirror");
        (!is_static).then(|| ResidentPod {
            key: ObjectKey::of(&pod),
            created_at: pod.creation_timestamp().map(|time| time.0),
            is_deleting: pod.metadata.deletion_timestamp.is_some(),
        })
    };
    let api = Api::all(client.clone());
    let mut pods = Vec::new();
    for server in observed.api_servers() {
        let node = server.node;
        let selector = format!("spec.nodeName={node},status.phase!=Succeeded,status.phase!=Failed");
        pods.extend(size_limit::list(&api, ListParams::default().fields(&selector), select).await?);
    }
    Ok(pods)
}
