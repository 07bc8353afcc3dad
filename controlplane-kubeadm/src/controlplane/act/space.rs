//! Frees the space of a nearly full etcd, and records its size.

use std::time::Duration;

use cluster_api::readings::{self, Readings};
use etcd::{Space, Task};
use kube::ResourceExt;
use manager::{ObjectKey, ReconcileError, fault};
use serde_json::json;

use super::super::{
    ControlPlaneReconciler,
    decide::{Step, Wait, space},
    observe::{ManagementState, WorkloadInspection},
    requeue::REQUEUE_AFTER_STEP,
    status::report::ReconcileReport,
};
use crate::{
    api::names::ETCD_WAS_FULL,
    workload::{self, EtcdAccess},
};

/// Time limit for a task. The defragmentation of a large database takes minutes.
const LONG_CALL: Duration = Duration::from_secs(300);

impl ControlPlaneReconciler {
    /// Runs beside any step, because a rollout can wait for days. Returns the time until it must
    /// run again.
    pub(in crate::controlplane) async fn look_after_space(
        &self,
        key: &ObjectKey,
        observed: &ManagementState,
        inspection: &WorkloadInspection,
        report: &mut ReconcileReport,
    ) -> Result<Option<Duration>, ReconcileError> {
        if report.next == Some(Err(Wait::Restoring)) || report.restoring.is_some() {
            return Ok(None);
        }
        let view = report.facts.etcd.view();
        let has_alarm = view.is_some_and(space::has_alarm);
        let measured = view.map(|view| view.space.or_quota(observed.desired.etcd_quota()));
        // The in-memory provider of Cluster API reports no size.
        let measured = measured.filter(|space| space.size > 0);
        let mut next_run = None;
        if let Some(measured) = measured {
            report.nearly_full = space::condition(measured);
            next_run = space::interval(measured, has_alarm);
            if !has_alarm && observed.annotation(ETCD_WAS_FULL).is_some() {
                self.write_annotations(observed, json!({ETCD_WAS_FULL: null}))
                    .await?;
            }
        }
        if let Some(interval) = next_run
            && self.take_due_attempt(key, interval)
        {
            match self.reclaim(observed, inspection, report, has_alarm).await {
                Ok(()) => return Ok(Some(REQUEUE_AFTER_STEP)),
                Err(error) => tracing::warn!(%error, "Cannot free the space of etcd."),
            }
        }
        self.record_readings(key, observed, report, measured)
            .await?;
        Ok(next_run)
    }

    fn take_due_attempt(&self, key: &ObjectKey, interval: Duration) -> bool {
        let now = self.clock.monotonic();
        let mut retained = self.retained.lock();
        let last = &mut retained.entry(key.clone()).or_default().reclaimed_at;
        let is_due = last.is_none_or(|last| now.saturating_sub(last) >= interval);
        if is_due {
            *last = Some(now);
        }
        is_due
    }

    async fn reclaim(
        &self,
        observed: &ManagementState,
        inspection: &WorkloadInspection,
        report: &ReconcileReport,
        has_alarm: bool,
    ) -> Result<(), ReconcileError> {
        let facts = &report.facts;
        let serves = |node: &String| {
            let machine = facts.machine_of_node(node);
            machine.is_some_and(|machine| machine.has_ready_etcd_pod && facts.has_voter(machine))
        };
        let mut nodes = inspection.remaining_nodes(observed);
        nodes.retain(serves);
        // Reconciles read the first member. It stays nearly full until all others are done.
        nodes.reverse();
        let Some(first) = nodes.first() else {
            return Err(ReconcileError::transient("no member of etcd is ready"));
        };
        let perform =
            |index: usize, task| self.perform_task(observed, inspection, &nodes[index], task);
        if has_alarm && observed.annotation(ETCD_WAS_FULL).is_none() {
            let mut spaces = Vec::new();
            for index in 0..nodes.len() {
                spaces.push(perform(index, Task::Measure).await?);
            }
            if !space::is_any_full(&spaces) {
                return Err(ReconcileError::transient(
                    "etcd has space, so its alarm was raised on purpose, and stays",
                ));
            }
            self.write_annotations(observed, json!({ETCD_WAS_FULL: ""}))
                .await?;
        }
        let spaces = etcd::reclaim(nodes.len(), has_alarm, perform).await?;
        let percent = spaces.iter().map(|space| space.percent()).max();
        tracing::info!(percent, "Compacted etcd, which was nearly full.");
        if has_alarm && !space::is_any_full(&spaces) {
            self.perform_task(observed, inspection, first, Task::Disarm)
                .await?;
        }
        Ok(())
    }

    async fn perform_task(
        &self,
        observed: &ManagementState,
        inspection: &WorkloadInspection,
        node: &str,
        task: Task,
    ) -> Result<Space, ReconcileError> {
        let EtcdAccess::Managed(options) = &inspection.access else {
            return Err(ReconcileError::transient("etcd cannot be reached"));
        };
        let mut options = options.clone();
        options.timeouts.call = LONG_CALL;
        let mut member = self
            .actor
            .pods
            .connect_etcd(inspection.client()?, node, &options)
            .await?;
        let call = member.perform(task);
        let space = match task {
            Task::Measure => call.await,
            Task::Compact => fault::around("compact-etcd", call).await,
            Task::Defragment => fault::around("defragment-etcd", call).await,
            Task::Disarm => fault::around("disarm-etcd", call).await,
        };
        Ok(space
            .map_err(workload::Error::from)?
            .or_quota(observed.desired.etcd_quota()))
    }

    /// While Machines come and go, it writes only the growth of a size that is recorded already.
    async fn record_readings(
        &self,
        key: &ObjectKey,
        observed: &ManagementState,
        report: &ReconcileReport,
        measured: Option<Space>,
    ) -> Result<(), ReconcileError> {
        let before = Readings::of(observed.control_plane.annotations());
        let is_settled =
            report.next == Some(Ok(Step::Maintain)) && report.initialized && !report.is_unreadable;
        let mut after = before.clone();
        if is_settled || before.etcd.is_some() {
            after.etcd = measured.map(space::coarse).or(before.etcd);
        }
        if is_settled {
            let retained = self.retained.lock();
            after.next_certificate = retained
                .get(key)
                .and_then(|retained| retained.certificates.next.clone());
        }
        if after == before {
            return Ok(());
        }
        let text = serde_json::to_string(&after)?;
        self.write_annotations(observed, json!({readings::ANNOTATION: text}))
            .await
    }
}
