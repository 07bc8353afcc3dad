//! Performs the actions of a rotation. Each is safe to repeat, and the record advances only after
//! it.

mod check;
mod clean_up;
mod publish;
mod replace;
mod secrets;
mod snapshot;
mod start;

use cluster_api::{
    conditions::{ConditionUpdate, types::READY, update_conditions},
    paused,
    v1beta2::Cluster,
};
use manager::{
    ReconcileError, fault,
    workload::{ConnectError, WorkloadClient},
};
use operations::{
    CredentialRotation,
    rotation::{CredentialRotationStatus, Step},
};

use super::{
    RotationReconciler,
    decide::{Action, Facts},
    observe::Observed,
    report::{Reason, Report, blocked, waiting},
};
use crate::credentials::record::State;

/// The names of all effects of this controller.
pub const EFFECTS: &[&str] = &[
    "own-rotation",
    "start-rotation",
    "record-rotation",
    "rotate-secret",
    "request-snapshot",
    "rotate-kubeconfig",
    "publish-authorities",
    "evict-pod",
    "rewrite-object",
    "drop-authorities",
    "write-rotation-status",
];

/// How far a step has come in this reconcile.
pub(super) enum StepResult {
    /// The step has ended, and the next action follows at once.
    Done,
    /// The step continues in a later reconcile.
    Waiting(Report),
}

type Progress = Result<StepResult, ReconcileError>;

/// Reports a write that the management cluster refuses, because only a person can change that.
fn unless_refused(written: Result<(), ReconcileError>) -> Progress {
    match written {
        Err(error) if error.is_rejected() => Ok(StepResult::Waiting(blocked(format!(
            "{error}. Permit this write, or abort the rotation"
        )))),
        written => written.map(|()| StepResult::Done),
    }
}

impl RotationReconciler {
    pub(super) async fn act(
        &self,
        observed: &Observed,
        state: Option<&State>,
        action: Action,
    ) -> Progress {
        match (action, state) {
            (Action::Wait(report), _) => Ok(StepResult::Waiting(report)),
            (Action::Start, _) | (_, None) => self.start(observed).await,
            (Action::Record(record), Some(state)) => {
                unless_refused(self.record(observed, state, *record).await)
            }
            (Action::WriteSecrets, Some(state)) => {
                unless_refused(self.write_secrets(observed, state).await)
            }
            (Action::ReplaceWorkers(names), Some(state)) => {
                self.replace_workers(observed, state, &names).await
            }
            (Action::Perform, Some(state)) => self.perform(observed, state).await,
        }
    }

    /// Continues the step of the record, and advances the record if the step ends.
    async fn perform(&self, observed: &Observed, state: &State) -> Progress {
        let mut next = observed.facts.advanced(&state.record);
        let result = match state.record.step {
            Step::TakeSnapshot => match self.take_snapshot(observed, state).await? {
                StepResult::Done if state.record.written().is_none() => {
                    self.check_start(observed, state).await?
                }
                result => result,
            },
            Step::Publish => self.publish(observed, state, &mut next.newest_pod).await?,
            Step::EvictPods => self.evict_pods(observed, &state.record).await?,
            Step::CleanUp => self.clean_up(observed, state).await?,
            _ => self.check(observed, state, &mut next.evidence).await?,
        };
        if let StepResult::Waiting(_) = result {
            return Ok(result);
        }
        if next.step == Step::Done {
            self.request_last_snapshot(observed).await?;
        }
        unless_refused(self.record(observed, state, next).await)
    }

    async fn connect(&self, observed: &Observed) -> Result<WorkloadClient, ReconcileError> {
        self.workload
            .connect(&observed.key)
            .await
            .map_err(|error| match error {
                ConnectError::Management(error) => error,
                ConnectError::Unreachable(error) => ReconcileError::transient(error.to_string()),
            })
    }

    /// Makes the Cluster the owner of a rotation.
    pub(super) async fn own(
        &self,
        rotation: &CredentialRotation,
        cluster: &Cluster,
    ) -> Result<(), ReconcileError> {
        let Some(patch) = operations::ownership(&rotation.metadata, cluster) else {
            return Ok(());
        };
        fault::around("own-rotation", self.writer.merge(rotation, patch))
            .await
            .map(drop)
    }

    pub(super) async fn write_status(
        &self,
        rotation: &CredentialRotation,
        facts: Option<&Facts>,
        report: &Report,
    ) -> Result<(), ReconcileError> {
        let mut status: CredentialRotationStatus = rotation.status.clone().unwrap_or_default();
        let reason = report.reason;
        let mut message = report.message.clone();
        // A Machine that cannot be replaced must not be deleted, and a paused rotation replaces
        // none.
        let keeps_machines =
            reason == Reason::CredentialsWrong || paused::is_paused(None, &rotation.metadata);
        if keeps_machines {
            status.control_plane_revision = None;
        } else if let Some(facts) = facts {
            status.control_plane_revision = facts.demanded_revision();
        }
        if let Some(record) = facts.and_then(|facts| facts.record.as_ref()) {
            let runs = record.step != Step::Done;
            status.serial = Some(record.serial);
            status.stage = Some(record.stage);
            status.step = Some(record.step);
            let is_of_earlier_run = !runs && !reason.is_final();
            status.evidence = if is_of_earlier_run {
                Vec::new()
            } else {
                record.evidence.clone()
            };
            if runs {
                let back = if record.aborted {
                    " of the way back"
                } else {
                    ""
                };
                message = format!("{:?}{back}: {message}", record.stage);
            }
        }
        let is_ready = reason == Reason::TargetReached || reason.is_final();
        let update = ConditionUpdate::new(READY, is_ready, reason.as_str(), message);
        status.conditions = update_conditions(
            &status.conditions,
            vec![update],
            rotation.metadata.generation,
            self.clock.now(),
        );
        fault::around(
            "write-rotation-status",
            self.writer.apply_status(rotation, &status, &[]),
        )
        .await
    }
}
