//! Writes the conditions of Machines, the status of the control plane and Events. Details of a
//! status may be delayed.

use std::time::Duration;

use cluster_api::{
    conditions::{ConditionUpdate, update_conditions},
    v1beta2::Machine,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{
    Api,
    api::{ApiResource, DynamicObject},
};
use manager::{ObjectKey, ReconcileError, fault};
use serde_json::json;

use super::{
    super::{ControlPlaneReconciler, observe::ManagementState},
    Actor,
};
use crate::{
    api::{
        names::{
            condition::{ETCD_NEARLY_FULL, EXPIRING, RECONCILING, RESTORING, ROTATING},
            machine,
        },
        v1beta2::KubeadmControlPlane,
    },
    controlplane::status::{
        delay::{self, Change},
        events::WarningEvent,
        report::{self, ReconcileReport, merge_conditions},
    },
};

impl ControlPlaneReconciler {
    /// Records Events on the control plane.
    pub(in crate::controlplane) async fn emit_events(
        &self,
        observed: &ManagementState,
        events: impl IntoIterator<Item = WarningEvent>,
    ) {
        for WarningEvent {
            action,
            reason,
            note,
        } in events
        {
            self.events
                .warning(&*observed.control_plane, action, reason, &note)
                .await;
        }
    }

    /// Sets the `Paused` condition and leaves all others as they are.
    pub(in crate::controlplane) async fn write_paused(
        &self,
        control_plane: &KubeadmControlPlane,
        pause: ConditionUpdate,
    ) -> Result<(), ReconcileError> {
        let before = control_plane.conditions();
        let generation = control_plane.metadata.generation;
        let updates = before
            .iter()
            .filter(|condition| condition.type_ != pause.type_)
            .map(ConditionUpdate::from)
            .chain([pause.clone()]);
        let mut status = control_plane.status.clone().unwrap_or_default();
        let kept = before
            .iter()
            .filter(|condition| condition.type_ != pause.type_)
            .cloned();
        let paused = update_conditions(before, updates.collect(), generation, self.clock.now());
        let paused = paused
            .into_iter()
            .filter(|condition| condition.type_ == pause.type_);
        status.conditions = kept.chain(paused).collect();
        fault::around(
            "write-status",
            self.actor.writer.apply_status(control_plane, &status, &[]),
        )
        .await
    }

    /// Writes the conditions of the Machines and the status of the control plane. Details may be
    /// delayed; the result is then the time until they must be written.
    pub(in crate::controlplane) async fn write_status(
        &self,
        observed: &ManagementState,
        report: &ReconcileReport,
        succeeded: bool,
    ) -> Result<Option<Duration>, ReconcileError> {
        let key = ObjectKey::of(&*observed.control_plane);
        let removed_at = self
            .retained
            .lock()
            .get(&key)
            .and_then(|retained| retained.member_removed_at);
        if report.is_unreadable
            && let Some(delay) = delay::expected_outage(removed_at, self.clock.monotonic())
        {
            return Ok(Some(delay));
        }
        let mut changes = Vec::new();
        let mut outcome = Ok(());
        for fact in &report.facts.machines {
            let Some(machine) = observed.machine(&fact.name) else {
                continue;
            };
            let owner_remediated = report.owner_remediated.get(&fact.name);
            let (updates, removed): (Vec<_>, &[&str]) = match owner_remediated {
                Some(None) => (Vec::new(), &[machine::OWNER_REMEDIATED]),
                Some(Some(update)) => (vec![update.clone()], &[]),
                None => (Vec::new(), &[]),
            };
            if owner_remediated == Some(&None) {
                // Health checks also set a deprecated v1beta1 condition of this type, on which
                // v1beta1's `Ready` depends.
                outcome = outcome.and(
                    self.actor
                        .remove_v1beta1_conditions(machine, &[machine::OWNER_REMEDIATED])
                        .await,
                );
            }
            let generation = machine.metadata.generation;
            let desired =
                merge_conditions(&fact.conditions, updates, removed, generation, observed.now);
            let change = delay::condition_change(machine, &desired, report.initialized);
            changes.extend(change.map(|change| (machine, change, desired)));
        }
        let status = report::build_status(observed, report, succeeded);
        let is_starting = succeeded && !observed.certificates_in_use && observed.template.is_ok();
        let step = report.next.as_ref().and_then(|next| next.as_ref().ok());
        let is_outdated = succeeded
            && observed.control_plane.is_initialized()
            && delay::is_outdated(step, &observed.machines);
        let change =
            delay::status_change(observed.control_plane.status.as_ref(), &status, is_starting)
                .map(|change| if is_outdated { Change::Detail } else { change });
        let has_details = changes
            .iter()
            .map(|(_, change, _)| *change)
            .chain(change)
            .any(|change| change == Change::Detail);
        let delay = self.status_delay.remaining(&key, has_details);
        let is_due = |change| change == Change::Significant || delay.is_none();
        for (machine, _, desired) in changes.iter().filter(|(_, change, _)| is_due(*change)) {
            // A conflict on one Machine must not keep the others, or the status, from being
            // written.
            outcome = outcome.and(self.actor.write_machine_conditions(machine, desired).await);
        }
        if change.is_some_and(is_due) {
            let write = self.actor.writer.apply_status(
                &*observed.control_plane,
                &status,
                &[ETCD_NEARLY_FULL, EXPIRING, RECONCILING, RESTORING, ROTATING],
            );
            outcome = outcome.and(fault::around("write-status", write).await);
        }
        outcome.map(|()| delay)
    }
}

impl Actor {
    /// Writes this provider's conditions to a Machine; `desired` has the conditions of all
    /// controllers.
    async fn write_machine_conditions(
        &self,
        machine: &Machine,
        desired: &[Condition],
    ) -> Result<(), ReconcileError> {
        let (owned, shared): (Vec<_>, Vec<_>) = desired.iter().cloned().partition(is_owned);
        let are_unchanged = shared.iter().eq(machine
            .conditions()
            .iter()
            .filter(|condition| !is_owned(condition)));
        // An apply does not remove a condition that a merge has written.
        let are_kept = machine
            .conditions()
            .iter()
            .all(|shown| desired.iter().any(|kept| kept.type_ == shown.type_));
        let write = async {
            if are_unchanged && are_kept {
                // Each condition is a separate entry with its own manager, so concurrent writes by
                // core Cluster API do not conflict.
                return self.writer.apply_conditions(machine, &owned).await;
            }
            // `OwnerRemediated` is shared with health checks: they set it, and this provider
            // answers it and removes it in the end. The merge fails if the condition changed since
            // it was read.
            let patch = json!({"status": {"conditions": desired}});
            self.writer.merge_status(machine, patch).await
        };
        fault::around("write-machine-conditions", write).await
    }

    /// Removes deprecated v1beta1 conditions of these types from a Machine. Cluster API's own
    /// provider wrote them; after it was replaced by this one, they would never be updated again.
    /// The caches do not hold them, so the Machine is read from the API server.
    pub(super) async fn remove_v1beta1_conditions(
        &self,
        machine: &Machine,
        types: &[&str],
    ) -> Result<(), ReconcileError> {
        let key = ObjectKey::of(machine);
        let client = self.writer.api::<Machine>(&key.namespace).into_client();
        let api: Api<DynamicObject> =
            Api::namespaced_with(client, &key.namespace, &ApiResource::erase::<Machine>(&()));
        let Some(live) = api.get_opt(&key.name).await? else {
            return Ok(());
        };
        let shown = live.data["status"]["deprecated"]["v1beta1"]["conditions"].as_array();
        let (removed, kept): (Vec<_>, Vec<_>) =
            shown.into_iter().flatten().partition(|condition| {
                condition["type"]
                    .as_str()
                    .is_some_and(|type_| types.contains(&type_))
            });
        if removed.is_empty() {
            return Ok(());
        }
        let read = Machine {
            metadata: live.metadata.clone(),
            spec: machine.spec.clone(),
            status: None,
        };
        let patch = json!({"status": {"deprecated": {"v1beta1": {"conditions": kept}}}});
        fault::around(
            "write-machine-conditions",
            self.writer.merge_status(&read, patch),
        )
        .await
    }
}

fn is_owned(condition: &Condition) -> bool {
    machine::OWNED.contains(&condition.type_.as_str())
}
