//! Performs the actions of a rotation. Each is safe to repeat, and the record advances only after it.

mod check;
mod clean_up;
mod publish;
mod replace;
mod secrets;

use cluster_api::{
    conditions::{ConditionUpdate, types::READY, update_conditions},
    v1beta2::Cluster,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::{ResourceExt, api::ListParams};
use manager::{
    ObjectKey, ReconcileError, fault,
    workload::{ConnectError, WorkloadClient},
};
use operations::{
    CredentialRotation, EtcdBackup,
    rotation::{CredentialRotationStatus, Step, reason},
};
use serde_json::json;

use super::{
    RotationReconciler,
    decide::{Action, Report, blocked, waiting},
    observe::Observed,
    record::{Record, State},
};

/// The names of all effects of this controller.
pub const EFFECTS: &[&str] = &[
    "own-rotation",
    "start-rotation",
    "record-rotation",
    "rotate-secret",
    "request-snapshot",
    "rotate-kubeconfig",
    "publish-authorities",
    "roll-workers",
    "evict-pod",
    "rewrite-object",
    "drop-authorities",
    "write-rotation-status",
];

/// Result of a step: what it waits for, or `None` if it has ended.
type Progress = Result<Option<Report>, ReconcileError>;

impl RotationReconciler {
    pub(super) async fn act(&self, observed: &Observed, state: Option<&State>, action: Action) -> Progress {
        match (action, state) {
            (Action::Wait(report), _) => Ok(Some(report)),
            (Action::Start, _) | (_, None) => self.start(observed).await,
            (Action::Record(record), Some(state)) => self.record(observed, state, *record).await.map(|()| None),
            (Action::WriteSecrets, Some(state)) => self.write_secrets(observed, state).await.map(|()| None),
            (Action::ReplaceWorkers(names), Some(state)) => {
                self.replace_workers(observed, state, &names).await.map(Some)
            }
            (Action::Perform, Some(state)) => {
                let mut next = observed.facts.advanced(&state.record);
                let rest = match state.record.step {
                    Step::TakeSnapshot => self.take_snapshot(observed, &state.record).await,
                    Step::Publish => self.publish(observed, state, &mut next.newest_pod).await,
                    Step::EvictPods => self.evict_pods(observed, &state.record).await,
                    Step::CleanUp => self.clean_up(observed, state).await,
                    _ => self.check(observed, state, &mut next.evidence).await,
                }?;
                if rest.is_none() {
                    self.record(observed, state, next).await?;
                }
                Ok(rest)
            }
        }
    }

    async fn connect(&self, observed: &Observed) -> Result<WorkloadClient, ReconcileError> {
        self.workload.connect(&observed.key).await.map_err(|error| match error {
            ConnectError::Management(error) => error,
            ConnectError::Unreachable(error) => ReconcileError::transient(error.to_string()),
        })
    }

    /// Waits for a snapshot from after the beginning of the step, if the cluster has backups.
    async fn take_snapshot(&self, observed: &Observed, record: &Record) -> Progress {
        let backups = match self.writer.api::<EtcdBackup>(&observed.key.namespace).list(&ListParams::default()).await {
            Err(kube::Error::Api(status)) if status.code == 404 => return Ok(None),
            listed => listed?.items,
        };
        let backups = backups.into_iter().filter(|backup| backup.spec.cluster_name == observed.key.name);
        let Some(backup) = backups.min_by_key(ResourceExt::creation_timestamp) else { return Ok(None) };
        if backup.snapshots().first().is_some_and(|newest| newest.time.0 > record.step_since) {
            return Ok(None);
        }
        // Times in objects have no fractions of seconds.
        let time = Time(record.step_since + jiff::SignedDuration::from_secs(1));
        if backup.spec.requested_at.as_ref().map(|it| it.0.as_second()) != Some(time.0.as_second()) {
            let (key, patch) = (ObjectKey::of(&backup), json!({"spec": {"requestedAt": time}}));
            fault::around("request-snapshot", self.writer.merge_unchecked::<EtcdBackup>(&key, &patch)).await?;
        }
        let message = format!(
            "Waiting for a snapshot of EtcdBackup {}; `kubectl basalt backups` shows its state",
            backup.name_any()
        );
        Ok(Some(waiting(message)))
    }

    /// Makes the Cluster the owner of a rotation.
    pub(super) async fn own(&self, rotation: &CredentialRotation, cluster: &Cluster) -> Result<(), ReconcileError> {
        let Some(patch) = operations::ownership(&rotation.metadata, cluster) else { return Ok(()) };
        fault::around("own-rotation", self.writer.merge(rotation, patch)).await.map(drop)
    }

    pub(super) async fn write_status(
        &self,
        rotation: &CredentialRotation,
        record: Option<&Record>,
        (reason, message): &Report,
    ) -> Result<(), ReconcileError> {
        let mut status: CredentialRotationStatus = rotation.status.clone().unwrap_or_default();
        let mut message = message.clone();
        if let Some(record) = record {
            let runs = record.step != Step::Done;
            (status.serial, status.stage, status.step) = (Some(record.serial), Some(record.stage), Some(record.step));
            status.evidence.clone_from(&record.evidence);
            // A Machine that cannot be replaced must not be deleted.
            let requires = |revision: &i64| *revision > 0 && runs && *reason != reason::CREDENTIALS_WRONG;
            status.control_plane_revision = Some(record.control_plane_revision).filter(requires);
            if runs {
                let back = if record.aborted { " of the way back" } else { "" };
                message = format!("{:?}{back}: {message}", record.stage);
            }
        }
        let is_ready = [reason::TARGET_REACHED, reason::COMPLETED, reason::ABORTED].contains(reason);
        let update = ConditionUpdate::new(READY, is_ready, *reason, message);
        status.conditions =
            update_conditions(&status.conditions, vec![update], rotation.metadata.generation, self.clock.now());
        fault::around("write-rotation-status", self.writer.apply_status(rotation, &status, &[])).await
    }
}
