//! Collects the results of a reconcile and computes the status of the control plane from them.

use std::collections::BTreeMap;

use cluster_api::{
    conditions::{self, ConditionUpdate, Status, update_conditions, v1beta1},
    labels::{CLUSTER_NAME, CONTROL_PLANE},
};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use serde_json::{Value, json};

use super::{ClusterState, StatusInputs};
use crate::{
    api::{
        names::{REMEDIATION_IN_PROGRESS, condition, machine, reason},
        v1beta2::{Initialization, KubeadmControlPlaneStatus, LastRemediation, StatusVersion},
    },
    controlplane::{
        decide::{Decision, PreflightCheckResults, Step, Wait, delete::DeletionStep},
        facts::{Facts, InPlaceUpdate, RemediationData},
        health::{self, InspectionFailure, aggregate::join_names},
        observe::{ClusterReadiness, ManagementState, WorkloadInspection},
        status,
        verdict::Hold,
    },
};

/// Maximum number of worker names in the `Deleting` condition.
const MAX_WORKER_NAMES: usize = 5;
/// Message of a deleted control plane whose Cluster remains.
pub const IN_USE: &str = "The Machines are kept, because the Cluster is not being deleted: to \
                          undo the deletion, repeat it with --cascade=orphan, then apply the \
                          manifest again";

/// Results of a reconcile, filled in as it progresses.
pub struct ReconcileReport {
    pub facts: Facts,
    pub paused: ConditionUpdate,
    pub certificates: ConditionUpdate,
    pub health: Vec<ConditionUpdate>,
    pub initialized: bool,
    pub members_match: bool,
    pub blocked: PreflightCheckResults,
    pub owner_remediated: BTreeMap<String, Option<ConditionUpdate>>,
    pub deletion: Option<DeletionStep>,
    /// The decision; absent until it is taken.
    pub next: Option<Result<Step, Wait>>,
    /// Why the add-ons could not be upgraded.
    pub add_ons: Option<String>,
    /// The condition `Restoring`, while a restore runs.
    pub restoring: Option<ConditionUpdate>,
    /// The condition `CertificatesExpiring`, if it is true.
    pub expiring: Option<ConditionUpdate>,
    /// The condition `EtcdNearlyFull`, if it is true.
    pub nearly_full: Option<ConditionUpdate>,
    /// Whether the workload cluster or its etcd should have answered, and did not.
    pub is_unreadable: bool,
    /// Why the reconcile ended early.
    pub failure: Option<String>,
}

impl ReconcileReport {
    /// Creates the report of a reconcile that has not read anything yet.
    pub fn new(observed: &ManagementState, paused: ConditionUpdate) -> Self {
        let initialized = observed.control_plane.is_initialized();
        let state = ClusterReadiness {
            initialized,
            certificates_available: false,
        };
        let before = observed.control_plane.conditions();
        let kept = |type_: &str| conditions::get(before, type_).map(ConditionUpdate::from);
        let unknown = || {
            let message = format!("Certificates have {}", cluster_api::messages::NOT_CHECKED);
            ConditionUpdate::new(
                condition::CERTIFICATES,
                Status::Unknown,
                reason::INTERNAL_ERROR,
                message,
            )
        };
        Self {
            facts: observed.facts(Err("the workload cluster has not been read yet"), state, 0),
            paused,
            certificates: kept(condition::CERTIFICATES).unwrap_or_else(unknown),
            health: Vec::new(),
            initialized,
            members_match: false,
            blocked: PreflightCheckResults::default(),
            owner_remediated: BTreeMap::new(),
            deletion: None,
            next: None,
            add_ons: None,
            restoring: kept(condition::RESTORING),
            expiring: kept(condition::EXPIRING),
            nearly_full: kept(condition::ETCD_NEARLY_FULL),
            is_unreadable: false,
            failure: None,
        }
    }

    /// Adds the state of the workload cluster, and builds the facts from both clusters.
    pub fn add_inspection(
        &mut self,
        observed: &ManagementState,
        inspection: &WorkloadInspection,
        readiness: ClusterReadiness,
        tie_breaker: u64,
    ) {
        self.facts = observed.facts(
            inspection.workload.as_ref().map_err(String::as_str),
            readiness,
            tie_breaker,
        );
        for fact in &mut self.facts.machines {
            let Some(machine) = observed.machine(&fact.name) else {
                continue;
            };
            let kubelet = machine
                .status
                .as_ref()
                .and_then(|status| status.node_info.as_ref());
            let kubelet = kubelet.map(|info| info.kubelet_version.as_str());
            let mut updates = vec![if fact.update() == Some(InPlaceUpdate::Running) {
                ConditionUpdate::new(
                    machine::UP_TO_DATE,
                    false,
                    "Updating",
                    "* In-place update in progress",
                )
            } else {
                status::up_to_date(&fact.rollout_reasons, &machine.spec.version, kubelet)
            }];
            updates.extend(
                inspection
                    .health
                    .machines
                    .get(&fact.name)
                    .cloned()
                    .unwrap_or_default(),
            );
            let generation = machine.metadata.generation;
            let obsolete = inspection.health.obsolete(&fact.name);
            fact.conditions = merge_conditions(
                machine.conditions(),
                updates,
                obsolete,
                generation,
                observed.now,
            );
        }
        self.health.clone_from(&inspection.health.control_plane);
        self.initialized = inspection.initialized;
        self.is_unreadable = inspection.is_unreadable(observed);
        self.members_match = inspection.members_match;
    }

    /// Adds the decision and the reason for waiting.
    pub fn add_decision(&mut self, decision: &Decision) {
        self.blocked = decision.blocked();
        self.add_wait_reason(decision);
        self.owner_remediated.clone_from(&decision.owner_remediated);
        self.next = Some(decision.next.clone());
    }

    /// Replaces the decided step with the wait that an extension asks for.
    pub fn add_hold(&mut self, hold: Hold) {
        self.blocked.hold = Some(Box::new(hold));
        self.next = Some(Err(Wait::Preflight(self.blocked.clone())));
    }

    /// Adds the reason for waiting to the conditions, if no other object shows it.
    fn add_wait_reason(&mut self, decision: &Decision) {
        let Some(line) = decision
            .next
            .as_ref()
            .err()
            .and_then(Wait::condition_message)
        else {
            return;
        };
        let update = self
            .health
            .iter_mut()
            .find(|update| update.type_ == line.type_ && update.status != Status::True);
        if let Some(update) = update {
            status::add_line(update, &line.message);
        }
    }

    /// Sets health to unknown because the workload cluster cannot be read yet, for a reason in the
    /// management cluster.
    pub fn set_health_unknown(&mut self, observed: &ManagementState, message: &str) {
        let failure = InspectionFailure {
            reason: reason::INSPECTION_FAILED,
            message: message.to_owned(),
        };
        let unknown = health::unknown(
            &observed.checked_machines(None),
            observed.desired.has_managed_etcd(),
            &failure,
        );
        self.health = unknown.control_plane;
    }

    fn deletion_condition(&self) -> ConditionUpdate {
        let deleting = |reason: &str, message: String| {
            ConditionUpdate::new(condition::DELETING, true, reason, message)
        };
        match &self.deletion {
            Some(DeletionStep::WaitingForWorkers { pools, machines }) => {
                let lists = [("MachinePools", pools), ("Machines", machines)];
                let lines = lists.iter().filter(|(_, names)| !names.is_empty());
                let lines: Vec<_> = lines
                    .map(|(kind, names)| {
                        format!("* {kind}: {}", join_names(names, MAX_WORKER_NAMES))
                    })
                    .collect();
                deleting(
                    "WaitingForWorkersDeletion",
                    format!(
                        "KubeadmControlPlane deletion blocked because:\n{}",
                        lines.join("\n")
                    ),
                )
            }
            Some(DeletionStep::WaitingForCluster) => deleting("InUse", IN_USE.to_owned()),
            Some(DeletionStep::DeleteMachines) => {
                let count = self.facts.machines.len();
                let plural = if count == 1 { "" } else { "s" };
                let stale = status::stale_deletions(&self.facts)
                    .map(|stale| format!("\n* {stale}"))
                    .unwrap_or_default();
                deleting(
                    "WaitingForMachineDeletion",
                    format!("Deleting {count} Machine{plural}{stale}"),
                )
            }
            Some(DeletionStep::Completed) => deleting("DeletionCompleted", String::new()),
            None => deleting(
                "InternalError",
                "Please check controller logs for errors".to_owned(),
            ),
        }
    }
}

/// Merges this provider's conditions into those of a Machine. Conditions of other controllers keep
/// their content and order; `removed` types are dropped.
pub fn merge_conditions(
    before: &[Condition],
    updates: Vec<ConditionUpdate>,
    removed: &[&str],
    generation: Option<i64>,
    now: Timestamp,
) -> Vec<Condition> {
    let mut owned = update_conditions(before, updates, generation, now);
    let mut after = Vec::with_capacity(before.len() + owned.len());
    for condition in before
        .iter()
        .filter(|condition| !removed.contains(&condition.type_.as_str()))
    {
        match owned
            .iter()
            .position(|update| update.type_ == condition.type_)
        {
            Some(index) => after.push(owned.remove(index)),
            None => after.push(condition.clone()),
        }
    }
    after.extend(owned);
    after
}

/// Returns the status of the control plane.
pub fn build_status(
    observed: &ManagementState,
    report: &ReconcileReport,
    succeeded: bool,
) -> KubeadmControlPlaneStatus {
    let control_plane = &observed.control_plane;
    let before = control_plane.status.clone().unwrap_or_default();
    let facts = &report.facts;
    let initialized = conditions::get(&before.conditions, condition::INITIALIZED)
        .filter(|found| found.status == "True");
    let inputs = StatusInputs {
        facts,
        replicas: observed.desired.replicas,
        deletion: observed.is_deleting().then(|| report.deletion_condition()),
        health: &report.health,
        certificates: report.certificates.clone(),
        blocked: report.blocked.clone(),
        failure: report.failure.clone(),
        missing_template: observed.template.as_ref().err().cloned(),
        cluster_state: ClusterState {
            initialized: report.initialized,
            since: initialized.map(|condition| condition.last_transition_time.0),
            members_match: report.members_match,
        },
        paused: report.paused.clone(),
    };
    let mut updates = status::conditions(&inputs);
    updates.extend(
        [&report.restoring, &report.expiring, &report.nearly_full]
            .into_iter()
            .flatten()
            .cloned(),
    );
    let rotating = observed
        .rotation
        .as_deref()
        .and_then(operations::CredentialRotation::unfinished);
    updates.extend(rotating.map(|ready| {
        ConditionUpdate::new(condition::ROTATING, true, &ready.reason, &ready.message)
    }));
    // Conditions that this reconcile did not evaluate keep their last state.
    for type_ in [condition::ETCD, condition::COMPONENTS] {
        if updates.iter().all(|update| update.type_ != type_) {
            updates.extend(conditions::get(&before.conditions, type_).map(ConditionUpdate::from));
        }
    }
    let generation = control_plane.metadata.generation;
    let count = |type_: &str| {
        let machines = facts
            .machines
            .iter()
            .filter(|machine| machine.is_true(type_));
        Some(i32::try_from(machines.count()).unwrap_or(i32::MAX))
    };
    let versions = status::versions(observed.machines.iter().map(|machine| {
        let info = machine
            .status
            .as_ref()
            .and_then(|status| status.node_info.as_ref());
        let kubelet = info
            .map(|info| info.kubelet_version.as_str())
            .filter(|version| !version.is_empty());
        kubelet.unwrap_or(&machine.spec.version)
    }));
    let conditions = update_conditions(&before.conditions, updates, generation, observed.now);
    let replicas = Some(i32::try_from(facts.machines.len()).unwrap_or(i32::MAX));
    KubeadmControlPlaneStatus {
        deprecated: Some(v1beta1_status(observed, report, &conditions)),
        conditions,
        initialization: report.initialized.then_some(Initialization {
            control_plane_initialized: Some(true),
        }),
        selector: format!(
            "{CLUSTER_NAME}={},{CONTROL_PLANE}",
            observed.desired.cluster
        ),
        replicas,
        ready_replicas: count("Ready"),
        available_replicas: count("Available"),
        up_to_date_replicas: count(machine::UP_TO_DATE),
        version: versions
            .first()
            .map_or(before.version, |(version, _)| version.clone()),
        versions: versions
            .into_iter()
            .map(|(version, count)| StatusVersion {
                version,
                replicas: Some(count),
            })
            .collect(),
        observed_generation: if succeeded {
            generation
        } else {
            before.observed_generation
        },
        last_remediation: last_remediation(observed, facts).or(before.last_remediation),
    }
}

fn last_remediation(observed: &ManagementState, facts: &Facts) -> Option<LastRemediation> {
    let in_progress = observed
        .annotation(REMEDIATION_IN_PROGRESS)
        .and_then(|text| RemediationData::parse(text));
    let newest = || {
        facts
            .machines
            .iter()
            .filter_map(crate::controlplane::facts::MachineFact::remediation_for)
            .max_by_key(|record| record.timestamp)
    };
    in_progress.or_else(newest).map(|record| LastRemediation {
        machine: record.machine,
        time: Time(record.timestamp),
        retry_count: record.retry_count,
    })
}

/// Returns the deprecated fields for clients of v1beta1: counters and the conditions of that
/// version.
fn v1beta1_status(
    observed: &ManagementState,
    report: &ReconcileReport,
    conditions: &[Condition],
) -> Value {
    let facts = &report.facts;
    let before = observed
        .control_plane
        .status
        .as_ref()
        .and_then(|status| status.deprecated.as_ref());
    let shown = status::v1beta1::conditions(
        facts,
        conditions,
        observed.is_deleting(),
        report.failure.as_deref(),
        &v1beta1::in_deprecated_status(before),
    );
    let ready = facts
        .machines
        .iter()
        .filter(|machine| machine.is_true("NodeReady"))
        .count();
    json!({"v1beta1": {
        "conditions": shown,
        "updatedReplicas": facts.machines.iter().filter(|machine| machine.is_up_to_date()).count(),
        "readyReplicas": ready,
        "unavailableReplicas": facts.machines.len() - ready,
    }})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merges_conditions_in_place_of_previous_ones() {
        let now = Timestamp::UNIX_EPOCH;
        let update = |type_: &str, status: bool| ConditionUpdate::new(type_, status, "Reason", "");
        let before: Vec<_> = ["Z", "Owned", "Removed", "A"]
            .into_iter()
            .flat_map(|type_| update_conditions(&[], vec![update(type_, true)], None, now))
            .collect();
        let after = merge_conditions(
            &before,
            vec![update("Owned", false), update("New", true)],
            &["Removed"],
            None,
            now,
        );
        let shown: Vec<_> = after
            .iter()
            .map(|found| (found.type_.as_str(), found.status.as_str()))
            .collect();
        assert_eq!(
            shown,
            [
                ("Z", "True"),
                ("Owned", "False"),
                ("A", "True"),
                ("New", "True")
            ]
        );
        assert_eq!(
            merge_conditions(
                &after,
                vec![update("Owned", false), update("New", true)],
                &["Removed"],
                None,
                now
            ),
            after
        );
    }
}
