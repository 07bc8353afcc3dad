//! The `DCSRemediation` controller requests restarts of the VM of an unhealthy Machine. If they do
//! not help or are not possible, the owner of the Machine replaces it, as without remediation.
//!
//! This controller does not call the site. It records each request in the `DCSRemediation`; the
//! `DCSMachine` controller restarts the VM and records the result in the `DCSMachine`.

use std::{sync::Arc, time::Duration};

use cluster_api::{
    conditions::{self, ConditionUpdate},
    owner, paused,
    v1beta2::{Cluster, GROUP as CORE, Machine},
};
use jiff::Timestamp;
use manager::{
    ErrorCategory, EventRecorder, Manager, ObjectKey, Outcome, ReconcileError, Reconciler, Writer,
    clock::Clock, fault,
};
use serde_json::json;

use crate::{
    api::{
        DCSMachine, DCSRemediation, DCSRemediationSpec, DCSRemediationStatus, MachineReason,
        Problem, RemediationReason, condition, condition_types, settle_conditions,
    },
    caches::Caches,
    records::{
        format,
        machine::{ANNOTATION, MachineRecord, Restart},
        restart::{RestartRequest, restart_request},
    },
};

/// Names of all effects of this controller, for crash tests.
pub const EFFECTS: &[&str] = &[
    "remediation-request-restart",
    "remediation-warn",
    "remediation-hand-over",
    "remediation-status",
];

/// Condition of a `DCSRemediation`: whether the provider tries to repair the Machine.
const REMEDIATING: &str = "Remediating";
/// Condition of a Machine, set by core Cluster API: whether the Machine is healthy.
const HEALTH_CHECK: &str = "HealthCheckSucceeded";
/// Condition of a Machine. False requests its owner to replace it.
const OWNER_REMEDIATED: &str = "OwnerRemediated";

/// Reconciles `DCSRemediation`s.
pub struct RemediationReconciler {
    caches: Caches,
    writer: Writer,
    events: EventRecorder,
    clock: Arc<dyn Clock>,
    stop_timeout: Duration,
}

struct Facts<'a> {
    limits: &'a DCSRemediationSpec,
    request: Option<RestartRequest>,
    /// Creation time of the `DCSRemediation`.
    created: Timestamp,
    owner: &'a Machine,
    machine: Option<&'a DCSMachine>,
    /// Time that guests have to shut down by default.
    stop_timeout: Duration,
    now: Timestamp,
}

#[derive(Debug, PartialEq, Eq)]
enum Step {
    Wait,
    /// Request a restart of the VM.
    Restart(RestartRequest),
    /// Request the owner to replace the Machine.
    HandOver,
}

/// The next step, the condition to report, and the time of the next reconcile.
struct Plan {
    step: Step,
    condition: ConditionUpdate,
    requeue_after: Option<Duration>,
}

fn decide(facts: &Facts<'_>) -> Plan {
    let plan = |step, is_remediating: bool, reason: RemediationReason, message: String| Plan {
        step,
        condition: ConditionUpdate::new(REMEDIATING, is_remediating, reason, message),
        requeue_after: None,
    };
    let conditions = facts.owner.conditions();
    if facts.owner.is_deleting() {
        return plan(
            Step::Wait,
            false,
            RemediationReason::MachineDeleting,
            "the Machine is being deleted".to_owned(),
        );
    }
    if conditions::is_true(conditions, HEALTH_CHECK) {
        return plan(
            Step::Wait,
            false,
            RemediationReason::MachineHealthy,
            "the Machine is healthy".to_owned(),
        );
    }
    // Do not replace the condition of an owner that has begun.
    let hand_over = if conditions::is_false(conditions, OWNER_REMEDIATED) {
        Step::Wait
    } else {
        Step::HandOver
    };
    if let Some(obstacle) = find_obstacle(facts) {
        return plan(hand_over, false, obstacle.reason, obstacle.message);
    }
    let give_up = |message| {
        plan(
            hand_over,
            false,
            RemediationReason::RetryLimitReached,
            message,
        )
    };
    let limit = facts.limits.retry_limit();
    let timeout = facts.limits.timeout();
    let restarting = |step, number| {
        plan(
            step,
            true,
            RemediationReason::Restarting,
            format!("the VM is being restarted (restart {number} of {limit})"),
        )
    };
    let request_restart = |number| {
        let at = facts.now;
        restarting(Step::Restart(RestartRequest { number, at }), number)
    };
    let Some(request) = facts.request else {
        // A health check deletes its request when the Machine is healthy. A failure soon after that
        // is the same one.
        let is_recent = |at: Timestamp| {
            at.checked_add(timeout)
                .is_ok_and(|deadline| facts.created < deadline)
        };
        let last =
            restart_of(facts.machine).filter(|restart| restart.completed_at.is_some_and(is_recent));
        let number = last.map_or(1, |restart| restart.number.max(1).saturating_add(1));
        let message = format!(
            "the Machine failed again within {} s after a restart of its VM",
            timeout.as_secs()
        );
        return if number <= limit {
            request_restart(number)
        } else {
            give_up(message)
        };
    };
    let completed_at =
        restart_of(facts.machine).filter(|restart| restart.requested_at == request.at);
    let completed_at = completed_at.and_then(|restart| restart.completed_at);
    let deadline = deadline(facts, request, completed_at);
    if facts.now < deadline {
        let message = format!(
            "the VM was restarted; the Machine has {} s to become healthy",
            timeout.as_secs()
        );
        let waiting = match completed_at {
            Some(_) => plan(Step::Wait, true, RemediationReason::WaitingForNode, message),
            None => restarting(Step::Wait, request.number),
        };
        let rest = Duration::try_from(deadline.duration_since(facts.now)).unwrap_or_default();
        return Plan {
            requeue_after: Some(rest.max(Duration::from_secs(1))),
            ..waiting
        };
    }
    if request.number < limit {
        return request_restart(request.number + 1);
    }
    let message = match completed_at {
        Some(_) => "the Machine did not become healthy after a restart of its VM",
        None => "the VM could not be restarted in time; see the conditions of the DCSMachine",
    };
    give_up(message.to_owned())
}

/// Returns the time by which a restart must have made the Machine healthy.
fn deadline(
    facts: &Facts<'_>,
    request: RestartRequest,
    completed_at: Option<Timestamp>,
) -> Timestamp {
    let stop_timeout = facts.machine.map_or(facts.stop_timeout, |machine| {
        machine.spec.stop_timeout(facts.stop_timeout)
    });
    // If the site does not restart the VM, the Machine must not wait forever.
    let started_at = completed_at.or_else(|| request.at.checked_add(stop_timeout).ok());
    started_at
        .and_then(|at| at.checked_add(facts.limits.timeout()).ok())
        .unwrap_or(Timestamp::MAX)
}

/// Returns the reason for which the VM must not be restarted, or a restart cannot help.
fn find_obstacle(facts: &Facts<'_>) -> Option<Problem<RemediationReason>> {
    let Some(machine) = facts
        .machine
        .filter(|machine| machine.metadata.deletion_timestamp.is_none())
    else {
        return Some(Problem::new(
            RemediationReason::DCSMachineNotFound,
            "the DCSMachine does not exist or is being deleted",
        ));
    };
    let conditions = machine
        .status
        .as_ref()
        .map(|status| status.conditions.as_slice())
        .unwrap_or_default();
    let provisioned = condition(conditions, condition_types::PROVISIONED);
    if facts.owner.is_control_plane() {
        // The owner knows the members of etcd, and replaces a machine only if the others have a
        // quorum.
        Some(Problem::new(
            RemediationReason::ControlPlaneMachine,
            "VMs of control plane machines are not restarted, because etcd could lose its quorum",
        ))
    } else if facts.owner.node_name().is_none() {
        Some(Problem::new(
            RemediationReason::NodeNotJoined,
            "the node has not joined the cluster, and joins only at the first start of the VM",
        ))
    } else if paused::is_paused(None, &machine.metadata) {
        Some(Problem::new(
            RemediationReason::DCSMachinePaused,
            "the DCSMachine is paused",
        ))
    } else if provisioned.is_some_and(|condition| {
        MachineReason::of(&condition.into()) == Some(MachineReason::VMNotFound)
    }) {
        Some(Problem::new(
            RemediationReason::VMNotFound,
            "the VM does not exist",
        ))
    } else {
        None
    }
}

fn restart_of(machine: Option<&DCSMachine>) -> Option<Restart> {
    MachineRecord::from_machine(machine?).ok()?.restart
}

impl RemediationReconciler {
    /// Creates a reconciler over these caches. Guests have `stop_timeout` to shut down by default.
    pub fn new(manager: &Manager, caches: &Caches, stop_timeout: Duration) -> Self {
        let writer = manager.writer();
        let events = manager.events();
        let clock = manager.clock();
        Self {
            caches: caches.clone(),
            writer,
            events,
            clock,
            stop_timeout,
        }
    }

    /// Requests the owner of a Machine to replace it.
    async fn hand_over(
        &self,
        owner: &Machine,
        condition: &ConditionUpdate,
    ) -> Result<(), ReconcileError> {
        let reason = &condition.reason;
        let note = &condition.message;
        if let Some(action) =
            RemediationReason::of(condition).and_then(|known| known.description().event)
        {
            fault::around(
                "remediation-warn",
                self.events.warning(owner, action, reason, note),
            )
            .await;
        }
        let message = format!("{note}; waiting for the owner to replace the Machine");
        let condition =
            ConditionUpdate::new(OWNER_REMEDIATED, false, "WaitingForRemediation", message);
        let conditions = conditions::update_conditions(
            owner.conditions(),
            vec![condition],
            owner.metadata.generation,
            self.clock.now(),
        );
        fault::around(
            "remediation-hand-over",
            self.writer.apply_conditions(owner, &conditions),
        )
        .await
    }

    async fn update_status(
        &self,
        remediation: &DCSRemediation,
        conditions: Vec<ConditionUpdate>,
        request: Option<RestartRequest>,
    ) -> Result<(), ReconcileError> {
        let before = remediation
            .status
            .as_ref()
            .map(|status| status.conditions.as_slice())
            .unwrap_or_default();
        let conditions = settle_conditions(
            before,
            conditions,
            remediation.metadata.generation,
            self.clock.now(),
        );
        let status = DCSRemediationStatus {
            conditions,
            restarts: request.map(|request| request.number),
        };
        fault::around(
            "remediation-status",
            self.writer.apply_status(remediation, &status, &[]),
        )
        .await
    }
}

impl Reconciler for RemediationReconciler {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Outcome, ReconcileError> {
        let Some(remediation) = self.caches.remediations.get(key) else {
            return Ok(Outcome::AwaitChange);
        };
        if remediation.metadata.deletion_timestamp.is_some() {
            return Ok(Outcome::AwaitChange);
        }
        let request = restart_request(&remediation)
            .map_err(|message| ReconcileError::new(ErrorCategory::Terminal, message))?;
        let cluster = self.caches.cluster_of(&*remediation);
        let paused_condition = paused::condition(cluster.as_deref(), &remediation.metadata);
        let Some(owner) = self.caches.owners.get(key) else {
            let message = format!("Machine {} does not exist", key.name);
            let missing = ConditionUpdate::new(
                REMEDIATING,
                false,
                RemediationReason::MachineNotFound,
                message,
            );
            self.update_status(&remediation, vec![paused_condition, missing], request)
                .await?;
            return Ok(Outcome::AwaitChange);
        };
        if paused::is_paused(cluster.as_deref(), &remediation.metadata)
            || paused::is_paused(None, &owner.metadata)
        {
            let before = remediation
                .status
                .as_ref()
                .map(|status| status.conditions.as_slice())
                .unwrap_or_default();
            let kept = condition(before, REMEDIATING).map(ConditionUpdate::from);
            self.update_status(
                &remediation,
                [paused_condition].into_iter().chain(kept).collect(),
                request,
            )
            .await?;
            return Ok(Outcome::AwaitChange);
        }
        let machine = self
            .caches
            .machines
            .get(&key.with_name(&owner.spec.infrastructure_ref.name));
        let Plan {
            step,
            condition,
            requeue_after,
        } = decide(&Facts {
            limits: &remediation.spec,
            request,
            created: remediation
                .metadata
                .creation_timestamp
                .as_ref()
                .map_or(self.clock.now(), |time| time.0),
            owner: &owner,
            machine: machine.as_deref(),
            stop_timeout: self.stop_timeout,
            now: self.clock.now(),
        });
        match step {
            Step::Wait => {}
            Step::Restart(request) => {
                let patch =
                    json!({"metadata": {"annotations": {ANNOTATION: format::write(&request)}}});
                let requested = self.writer.merge(&*remediation, patch);
                fault::around("remediation-request-restart", requested).await?;
                return Ok(Outcome::Requeue(Duration::ZERO));
            }
            Step::HandOver => self.hand_over(&owner, &condition).await?,
        }
        self.update_status(&remediation, vec![paused_condition, condition], request)
            .await?;
        Ok(requeue_after.map_or(Outcome::AwaitChange, Outcome::Requeue))
    }
}

/// Adds the controller to the manager.
pub fn register(
    manager: &mut Manager,
    caches: &Caches,
    reconciler: RemediationReconciler,
    workers: usize,
) {
    manager
        .controller("dcsremediation", &caches.remediations, reconciler, workers)
        .watches(&caches.owners, map_owner)
        .watches(&caches.machines, map_machine)
        .watches(&caches.clusters, caches.mapping(map_cluster));
}

/// Maps a Machine to its `DCSRemediation`, which has the same name.
fn map_owner(old: Option<&Machine>, new: Option<&Machine>) -> Vec<ObjectKey> {
    let facts = |machine: &Machine| {
        let conditions = [HEALTH_CHECK, OWNER_REMEDIATED].map(|type_| {
            conditions::get(machine.conditions(), type_).map(|condition| condition.status.clone())
        });
        (
            conditions,
            machine.is_deleting(),
            machine.node_name().is_some(),
            paused::is_paused(None, &machine.metadata),
        )
    };
    match new {
        Some(machine) if old.map(facts) != new.map(facts) => vec![ObjectKey::of(machine)],
        _ => Vec::new(),
    }
}

/// Maps a `DCSMachine` to the `DCSRemediation` of its Machine.
fn map_machine(old: Option<&DCSMachine>, new: Option<&DCSMachine>) -> Vec<ObjectKey> {
    let facts = |machine: &DCSMachine| {
        let conditions = machine
            .status
            .as_ref()
            .map(|status| status.conditions.as_slice())
            .unwrap_or_default();
        (
            restart_of(Some(machine)),
            condition(conditions, condition_types::PROVISIONED)
                .and_then(|condition| condition.reason.clone()),
            machine.metadata.deletion_timestamp.is_some(),
            paused::is_paused(None, &machine.metadata),
        )
    };
    if old.map(facts) == new.map(facts) {
        return Vec::new();
    }
    let Some(machine) = new.or(old) else {
        return Vec::new();
    };
    let owner = owner::of_kind(&machine.metadata, CORE, "Machine");
    owner
        .map(|owner| ObjectKey::of(machine).with_name(&owner.name))
        .into_iter()
        .collect()
}

/// Maps a Cluster that was paused or resumed to its `DCSRemediation`s.
fn map_cluster(caches: &Caches, old: Option<&Cluster>, new: Option<&Cluster>) -> Vec<ObjectKey> {
    let facts = |cluster: &Cluster| cluster.spec.paused;
    if old.map(facts) == new.map(facts) {
        return Vec::new();
    }
    let Some(cluster) = new else {
        return Vec::new();
    };
    let remediations = caches.remediations_of_cluster(&ObjectKey::of(cluster));
    remediations
        .iter()
        .map(|remediation| ObjectKey::of(&**remediation))
        .collect()
}

#[cfg(test)]
mod tests {
    use cluster_api::labels;
    use rstest::rstest;
    use serde_json::Value;

    use super::*;

    fn ago(seconds: i64) -> Timestamp {
        Timestamp::from_second(1_800_000_000 - seconds).unwrap()
    }

    fn condition(type_: &str, status: &str, reason: &str) -> Value {
        json!({
            "type": type_,
            "status": status,
            "reason": reason,
            "lastTransitionTime": "2026-01-01T00:00:00Z",
            "message": "",
        })
    }

    /// An unhealthy Machine whose node had joined, and its `DCSMachine`.
    struct Fixture {
        limits: DCSRemediationSpec,
        request: Option<RestartRequest>,
        owner: Value,
        machine: Value,
    }

    impl Fixture {
        fn new() -> Self {
            let owner = json!({
                "apiVersion": "cluster.x-k8s.io/v1beta2",
                "kind": "Machine",
                "spec": {},
                "metadata": {"name": "m"},
                "status": {
                    "nodeRef": {"name": "m"},
                    "conditions": [condition(HEALTH_CHECK, "False", "UnhealthyNode")],
                },
            });
            let machine = json!({
                "apiVersion": "infrastructure.cluster.x-k8s.io/v1beta1",
                "kind": "DCSMachine",
                "metadata": {"name": "m"},
                "spec": {"vmTemplateName": "t", "ipHostPoolRef": {"name": "p"}},
            });
            Self {
                limits: DCSRemediationSpec::default(),
                request: None,
                owner,
                machine,
            }
        }

        /// Adds a request that was made `requested` seconds ago. The VM was running again
        /// `completed` seconds ago.
        fn restarted(mut self, number: u32, requested: i64, completed: Option<i64>) -> Self {
            self.request = Some(RestartRequest {
                number,
                at: ago(requested),
            });
            let restart = Restart {
                requested_at: ago(requested),
                number,
                completed_at: completed.map(ago),
            };
            let record = MachineRecord {
                restart: Some(restart),
                ..MachineRecord::default()
            };
            self.machine["metadata"]["annotations"] = json!({ANNOTATION: record.to_annotation()});
            self
        }

        fn owner(mut self, path: &str, value: Value) -> Self {
            let (section, field) = path.split_once('.').unwrap();
            self.owner[section][field] = value;
            self
        }

        fn machine(mut self, path: &str, value: Value) -> Self {
            let (section, field) = path.split_once('.').unwrap();
            self.machine[section][field] = value;
            self
        }

        /// Replaces the `DCSRemediation`, as a health check does when a Machine recovers and fails
        /// again.
        fn failed_again(mut self) -> Self {
            self.request = None;
            self
        }

        fn retries(mut self, limit: i64) -> Self {
            self.limits.retry_limit = Some(limit);
            self
        }

        fn plan(&self) -> Plan {
            let machine = serde_json::from_value(self.machine.clone()).unwrap();
            decide(&Facts {
                limits: &self.limits,
                request: self.request,
                created: ago(0),
                owner: &serde_json::from_value(self.owner.clone()).unwrap(),
                machine: Some(&machine),
                stop_timeout: Duration::from_mins(5),
                now: ago(0),
            })
        }
    }

    fn restart(number: u32) -> Step {
        Step::Restart(RestartRequest { number, at: ago(0) })
    }

    #[rstest]
    #[case::unhealthy(Fixture::new(), restart(1), "Restarting")]
    #[case::restarting(Fixture::new().restarted(1, 10, None), Step::Wait, "Restarting")]
    #[case::site_does_not_restart_it(
        Fixture::new().restarted(1, 900, None),
        Step::HandOver,
        "RetryLimitReached"
    )]
    #[case::restarted(Fixture::new().restarted(1, 900, Some(599)), Step::Wait, "WaitingForNode")]
    #[case::remains_unhealthy(
        Fixture::new().restarted(1, 900, Some(600)),
        Step::HandOver,
        "RetryLimitReached"
    )]
    #[case::has_another_try(
        Fixture::new().restarted(1, 900, Some(600)).retries(2),
        restart(2),
        "Restarting"
    )]
    #[case::has_no_other_try(
        Fixture::new().restarted(2, 900, Some(600)).retries(2),
        Step::HandOver,
        "RetryLimitReached"
    )]
    #[case::fails_again_soon(
        Fixture::new().restarted(1, 200, Some(100)).failed_again(),
        Step::HandOver,
        "RetryLimitReached"
    )]
    #[case::fails_again_with_another_try(
        Fixture::new().restarted(1, 200, Some(100)).failed_again().retries(2),
        restart(2),
        "Restarting"
    )]
    #[case::fails_again_later(
        Fixture::new().restarted(1, 900, Some(600)).failed_again(),
        restart(1),
        "Restarting"
    )]
    #[case::healthy(
        Fixture::new().owner("status.conditions", json!([condition(HEALTH_CHECK, "True", "Any")])),
        Step::Wait,
        "MachineHealthy"
    )]
    #[case::deleted(
        Fixture::new().owner("metadata.deletionTimestamp", json!("2026-01-01T00:00:00Z")),
        Step::Wait,
        "MachineDeleting"
    )]
    #[case::control_plane(
        Fixture::new().owner("metadata.labels", json!({labels::CONTROL_PLANE: ""})),
        Step::HandOver,
        "ControlPlaneMachine"
    )]
    #[case::not_joined(
        Fixture::new().owner("status.nodeRef", Value::Null),
        Step::HandOver,
        "NodeNotJoined"
    )]
    #[case::machine_deleted(
        Fixture::new().machine("metadata.deletionTimestamp", json!("2026-01-01T00:00:00Z")),
        Step::HandOver,
        "DCSMachineNotFound"
    )]
    #[case::machine_paused(
        Fixture::new().machine("metadata.annotations", json!({labels::PAUSED: ""})),
        Step::HandOver,
        "DCSMachinePaused"
    )]
    #[case::vm_missing(
        Fixture::new().machine(
            "status.conditions",
            json!([condition(
                condition_types::PROVISIONED,
                "False",
                "VMNotFound"
            )]),
        ),
        Step::HandOver,
        "VMNotFound"
    )]
    fn restarts_vm_before_machine_is_replaced(
        #[case] fixture: Fixture,
        #[case] step: Step,
        #[case] reason: &str,
    ) {
        let plan = fixture.plan();
        assert_eq!((plan.step, plan.condition.reason.as_str()), (step, reason));
    }

    #[test]
    fn hands_machine_over_once() {
        let handed_over = [
            condition(HEALTH_CHECK, "False", "Any"),
            condition(OWNER_REMEDIATED, "False", "Deferred"),
        ];
        let plan = Fixture::new()
            .restarted(1, 900, Some(600))
            .owner("status.conditions", json!(handed_over))
            .plan();
        assert_eq!((plan.step, plan.requeue_after), (Step::Wait, None));
    }

    #[test]
    fn reconciles_again_at_end_of_timeout() {
        assert_eq!(
            Fixture::new()
                .restarted(1, 99, Some(60))
                .plan()
                .requeue_after,
            Some(Duration::from_secs(540))
        );
        // The guest has 300 s to shut down.
        assert_eq!(
            Fixture::new().restarted(1, 99, None).plan().requeue_after,
            Some(Duration::from_secs(801))
        );
    }
}
