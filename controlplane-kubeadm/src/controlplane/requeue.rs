//! Chooses when a control plane is reconciled again if no watch event triggers it earlier.

use std::time::Duration;

use cluster_api::{conditions::Status, v1beta2::Machine};
use jiff::{SignedDuration, Timestamp};
use manager::{ObjectKey, Outcome};

use super::{
    ControlPlaneReconciler,
    facts::{Facts, MachineFact},
    observe::{ManagementState, WorkloadInspection},
    status::report::ReconcileReport,
};
use crate::api::names::machine::ETCD_MEMBER;

/// Delay of the next reconcile after a step whose result triggers no watch event.
pub(super) const REQUEUE_AFTER_STEP: Duration = Duration::from_secs(1);
/// Requeue interval while the control plane is being deleted.
pub(super) const DELETION_POLL: Duration = Duration::from_secs(30);
/// Requeue interval while a Machine is young. Progress of its etcd member triggers no watch event.
const POLL_STARTING_MACHINE: Duration = Duration::from_secs(3);
/// Requeue interval in the phases with the most progress: from the possible start of `kubeadm init`
/// until it completes, and right after a Node has registered.
const POLL_INITIALIZATION: Duration = Duration::from_millis(500);
/// Requeue interval for Machines that take longer.
const POLL: Duration = Duration::from_secs(20);
/// Requeue interval until the first Machine has its infrastructure. It is long, because Machines
/// are watched.
const POLL_INFRASTRUCTURE: Duration = Duration::from_secs(120);
/// Age up to which a Machine is young.
const STARTUP_AGE: SignedDuration = SignedDuration::from_mins(10);
/// Age up to which a Node counts as just registered.
const NEW_NODE_AGE: SignedDuration = SignedDuration::from_secs(10);
/// Requeue interval while the infrastructure template is missing.
pub(super) const TEMPLATE_RETRY: Duration = Duration::from_secs(10);

impl ControlPlaneReconciler {
    /// Limits the delay of the next reconcile. Static pods and Nodes are watched; etcd, a cluster
    /// that is only starting and an unreachable cluster are not.
    pub(super) fn limit_requeue_delay(
        &self,
        key: &ObjectKey,
        observed: &ManagementState,
        inspection: &WorkloadInspection,
        report: &ReconcileReport,
        outcome: Outcome,
    ) -> Outcome {
        let healthy = report
            .health
            .iter()
            .all(|update| update.status == Status::True);
        let waits_for_first_vm = !inspection.initialized
            && !observed.machines.is_empty()
            && !observed.may_be_initialized();
        let delay = if inspection.workload.is_err() && inspection.initialized {
            Some(self.unreachable_retry_delay(key, observed.now))
        } else if report.initialized && healthy && !report.facts.machines.is_empty() {
            None
        } else if waits_for_first_vm {
            Some(POLL_INFRASTRUCTURE)
        } else if !report.is_unreadable && waits_only_for_machines(&report.facts)
            || !observed
                .machines
                .iter()
                .any(|machine| may_be_starting(machine, observed.now))
        {
            Some(POLL)
        } else if !inspection.initialized || has_new_node(&report.facts) {
            Some(POLL_INITIALIZATION)
        } else {
            Some(POLL_STARTING_MACHINE)
        };
        let missing = observed.template.is_err().then_some(TEMPLATE_RETRY);
        outcome.requeue_within(delay).requeue_within(missing)
    }

    /// Returns the delay before an unreachable cluster is contacted again. It is short at first,
    /// because most likely only one API server stopped and a new connection reaches another, and
    /// grows with the time since the last answer.
    fn unreachable_retry_delay(&self, key: &ObjectKey, now: Timestamp) -> Duration {
        let retained = self.retained.lock();
        let since = retained
            .get(key)
            .and_then(|retained| retained.last_success.max(retained.first_attempt));
        let unreachable_for = since
            .and_then(|since| Duration::try_from(now.duration_since(since)).ok())
            .unwrap_or(POLL);
        unreachable_for.clamp(REQUEUE_AFTER_STEP, POLL)
    }
}

/// Whether a Machine may still be starting.
pub(super) fn may_be_starting(machine: &Machine, now: Timestamp) -> bool {
    machine
        .metadata
        .creation_timestamp
        .as_ref()
        .is_some_and(|time| now.duration_since(time.0) < STARTUP_AGE)
}

fn has_new_node(facts: &Facts) -> bool {
    let nodes = facts.nodes.as_deref().unwrap_or_default();
    nodes
        .iter()
        .any(|node| facts.now.duration_since(node.created) < NEW_NODE_AGE)
}

/// Whether all Machines are healthy, except some that have no VM yet or are being deleted. Their
/// progress triggers watch events.
fn waits_only_for_machines(facts: &Facts) -> bool {
    let is_awaited =
        |machine: &MachineFact| machine.is_deleting() || machine.provider_id.is_empty();
    let is_healthy = |machine: &MachineFact| {
        machine.has_healthy_pods(facts.managed_etcd())
            && (!facts.managed_etcd() || machine.is_true(ETCD_MEMBER))
    };
    facts.machines.iter().any(is_awaited)
        && facts
            .machines
            .iter()
            .all(|machine| is_awaited(machine) || is_healthy(machine))
}

#[cfg(test)]
mod tests {
    use super::{super::decide::tests::settled, *};

    #[test]
    fn polls_while_a_remaining_machine_is_unhealthy() {
        let mut facts = settled(3);
        assert!(!waits_only_for_machines(&facts));
        facts.machines[0].deleting = Some(facts.now);
        facts.machines[0].conditions.clear();
        assert!(waits_only_for_machines(&facts));
        facts.machines[1]
            .conditions
            .retain(|condition| condition.type_ != ETCD_MEMBER);
        assert!(!waits_only_for_machines(&facts));
    }
}
