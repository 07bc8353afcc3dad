//! Restores are part of the reconcile of their control plane, so that no other step runs at the same time.

use std::time::Duration;

use cluster_api::conditions::ConditionUpdate;
use kube::ResourceExt;
use manager::{ErrorCategory, ObjectKey, ReconcileError};
use operations::restore::reason;

use super::{
    ControlPlaneReconciler,
    decide::restore,
    observe::{ManagementState, WorkloadInspection},
    status::report::ReconcileReport,
};
use crate::api::names::condition::RESTORING;

/// Requeue interval while a restore runs. etcd and the API server start without a watch event.
const POLL_RUNNING: Duration = Duration::from_secs(2);
/// Requeue interval while the plan depends on probes of machines.
const POLL_PLANNING: Duration = Duration::from_secs(10);

impl ControlPlaneReconciler {
    /// Takes the next step of each restore, and returns the time until the one after it. Sets `report.restoring` if the
    /// control plane must do nothing else.
    pub(super) async fn reconcile_restores(
        &self,
        key: &ObjectKey,
        observed: &ManagementState,
        inspection: &WorkloadInspection,
        report: &mut ReconcileReport,
    ) -> Result<Option<Duration>, ReconcileError> {
        report.restoring = None;
        let (mut running, mut delay) = (None, None);
        for object in &observed.restores {
            let facts = self.observe_restore(key, observed, inspection, &report.facts, object, running.clone()).await;
            let mut decision = restore::next(&report.facts, &facts);
            let performed = self.perform_restore_step(observed, inspection, &report.facts, object, &decision).await;
            if let Some(error) = performed.as_ref().err().filter(|error| error.category != ErrorCategory::Conflict) {
                decision = restore::Decision { reason: reason::IN_PROGRESS, message: error.to_string(), ..decision };
            }
            // A record that was written may be reported as failed.
            if object.is_running() || decision.is_running() {
                let message = format!("EtcdRestore {}: {}", object.name_any(), decision.message);
                let reason = if decision.reason == reason::BLOCKED { reason::BLOCKED } else { reason::IN_PROGRESS };
                report.restoring = Some(ConditionUpdate::new(RESTORING, true, reason, message));
                (running, delay) = (Some(object.name_any()), Some(POLL_RUNNING));
            } else if !facts.probes.is_empty() {
                delay = delay.or(Some(POLL_PLANNING));
            }
            if !performed.as_ref().is_err_and(|error| error.category == ErrorCategory::Conflict) {
                self.report_restore(object, &decision, performed.is_ok()).await?;
            }
        }
        if observed.restores.is_empty() {
            self.retained.lock().entry(key.clone()).or_default().without_etcd.clear();
        }
        Ok(delay)
    }
}
