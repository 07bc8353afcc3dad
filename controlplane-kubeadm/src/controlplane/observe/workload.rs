//! Connects to the workload cluster, reads its state and evaluates the health of the control plane.

use std::sync::Arc;

use cluster_api::{conditions, v1beta2::Machine};
use jiff::Timestamp;
use manager::{
    ObjectKey, ReconcileError,
    rechecks::HOURLY,
    workload::{ConnectError, WorkloadClient},
};

use super::{
    super::{
        ControlPlaneReconciler,
        decide::upgrade::etcd_target,
        health::{self, HealthConditions, InspectionFailure},
    },
    ManagementState,
};
use crate::{
    api::{
        names::{condition, machine, reason},
        v1beta2::KubeadmControlPlane,
    },
    workload::{self, EtcdAccess, EtcdState, WorkloadState},
};

/// State of the workload cluster as read by this reconcile.
pub struct WorkloadInspection {
    /// Client of the workload cluster; absent while it is unreachable.
    pub client: Option<WorkloadClient>,
    /// How etcd is reached.
    pub access: EtcdAccess,
    /// State of the workload cluster; `Err` is the reason why it could not be read.
    pub workload: Result<WorkloadState, String>,
    /// Health that follows from the state.
    pub health: HealthConditions,
    /// Whether `kubeadm init` has completed.
    pub initialized: bool,
    /// Whether the etcd members match the Machines.
    pub members_match: bool,
}

impl WorkloadInspection {
    /// Returns the client of the workload cluster, or an error if it is unreachable.
    pub fn client(&self) -> Result<&WorkloadClient, ReconcileError> {
        self.client
            .as_ref()
            .ok_or_else(|| ReconcileError::transient("the workload cluster is unreachable"))
    }

    /// Whether the cluster or its etcd should have answered, and did not.
    pub fn is_unreadable(&self, observed: &ManagementState) -> bool {
        match &self.workload {
            Ok(read) => {
                read.nodes.is_err()
                    || read.pods.is_err()
                    || matches!(read.etcd, EtcdState::Unknown(_))
            }
            Err(_) => self.initialized || observed.may_be_initialized(),
        }
    }

    /// Returns the Nodes through which etcd can be changed, best first.
    pub fn remaining_nodes(&self, observed: &ManagementState) -> Vec<String> {
        let Ok(workload) = &self.workload else {
            return Vec::new();
        };
        observed
            .node_identities()
            .iter()
            .filter_map(|identity| workload.node_of(identity))
            .collect()
    }
}

impl ManagementState {
    /// Whether the first `kubeadm init` may have completed.
    pub fn may_be_initialized(&self) -> bool {
        may_be_initialized(&self.machines, |only| self.keeps_with_data(only))
    }
}

impl ControlPlaneReconciler {
    /// Connects to the workload cluster and evaluates its health.
    pub(in crate::controlplane) async fn inspect_workload(
        &self,
        key: &ObjectKey,
        observed: &ManagementState,
    ) -> Result<WorkloadInspection, ReconcileError> {
        let checked_machines = observed.checked_machines(None);
        let managed = observed.desired.has_managed_etcd();
        let cluster = ObjectKey::of(&*observed.cluster);
        let access = self.secrets.etcd(&observed.desired, &cluster).await?;
        let mut inspection = WorkloadInspection {
            client: None,
            access,
            workload: Err("the control plane is not initialized".to_owned()),
            health: HealthConditions::default(),
            initialized: observed.control_plane.is_initialized(),
            members_match: false,
        };
        let not_initialized = || InspectionFailure {
            reason: reason::INSPECTION_FAILED,
            message: "Waiting for Cluster control plane to be initialized".to_owned(),
        };
        if !inspection.initialized && !observed.may_be_initialized() {
            inspection.health = health::unknown(&checked_machines, managed, &not_initialized());
            return Ok(inspection);
        }
        self.retained
            .lock()
            .entry(key.clone())
            .or_default()
            .first_attempt
            .get_or_insert(observed.now);
        match self.workload.connect_within(HOURLY, &cluster).await {
            Ok(client) => inspection.client = Some(client),
            Err(ConnectError::Management(error)) => return Err(error),
            Err(ConnectError::Unreachable(error)) => inspection.workload = Err(error.to_string()),
        }
        if let Some(client) = &inspection.client
            && !inspection.initialized
        {
            let is_kept = |only: &Machine| observed.keeps_with_data(only);
            // Errors are expected before the first `kubeadm init` completes.
            inspection.initialized = workload::is_initialized(client).await.unwrap_or(false)
                // This cannot be undone, and the only Machine may have been deleted while it was
                // read.
                && may_be_initialized(&self.actor.live_machines(observed).await?, is_kept);
        }
        if !inspection.initialized {
            inspection.health = health::unknown(&checked_machines, managed, &not_initialized());
            return Ok(inspection);
        }
        if let Some(client) = &inspection.client {
            inspection.workload = self
                .read_workload(key, observed, client, &inspection.access)
                .await;
        }
        match &inspection.workload {
            Ok(workload) => {
                let checked_machines = observed.checked_machines(Some(workload));
                self.retained
                    .lock()
                    .entry(key.clone())
                    .or_default()
                    .last_success = Some(observed.now);
                inspection.health = health::evaluate(&checked_machines, workload);
                inspection.members_match =
                    health::members_match(&checked_machines, workload, observed.now);
            }
            Err(error) => {
                // The cluster may come back from a snapshot, with older add-ons.
                self.retained.lock().entry(key.clone()).or_default().add_ons = None;
                inspection.health = self.health_while_unreachable(key, observed, error);
            }
        }
        Ok(inspection)
    }

    /// Reads the state of the workload cluster. After a failure, the next reconcile opens a new
    /// connection.
    async fn read_workload(
        &self,
        key: &ObjectKey,
        observed: &ManagementState,
        client: &WorkloadClient,
        access: &EtcdAccess,
    ) -> Result<WorkloadState, String> {
        self.watcher.watch(key, client);
        let upgrade = match etcd_target(&observed.desired).minor {
            Some(target) if has_outdated_machine(observed) => Some(target),
            _ => None,
        };
        let mut open = self.open_etcd.lock().remove(key);
        let read = workload::read(
            client,
            &*self.actor.pods,
            &observed.node_identities(),
            access,
            upgrade,
            &mut open,
        )
        .await;
        if let Some(open) = open
            && read.is_ok()
            && is_changing(observed)
        {
            self.open_etcd.lock().insert(key.clone(), open);
        }
        read.map_err(|error| {
            self.workload
                .report_unreachable(&ObjectKey::of(&*observed.cluster), &error.to_string());
            self.watcher.stop(key);
            error.to_string()
        })
    }

    /// Returns the health of an unreachable cluster: within the grace period, the last conditions
    /// are kept.
    fn health_while_unreachable(
        &self,
        key: &ObjectKey,
        observed: &ManagementState,
        error: &str,
    ) -> HealthConditions {
        let (last, first_attempt) = self
            .retained
            .lock()
            .get(key)
            .map_or((None, None), |retained| {
                (retained.last_success, retained.first_attempt)
            });
        // After a restart of this process the time of the last success is unknown, so the grace
        // period begins with the first attempt to connect.
        let since = initialized_since(&observed.control_plane)
            .into_iter()
            .chain(last)
            .chain(first_attempt)
            .max();
        let within_grace_period = since.is_none_or(|since| {
            observed.now.duration_since(since).unsigned_abs() <= self.grace_period
        });
        let known =
            conditions::get(observed.control_plane.conditions(), condition::COMPONENTS).is_some();
        if within_grace_period && known && has_reported_health(&observed.machines) {
            return HealthConditions::default();
        }
        let when = last.map(|last| {
            format!(
                "Last successful probe at {}. ",
                last.strftime("%Y-%m-%dT%H:%M:%SZ")
            )
        });
        let message = format!(
            "{}Remote connection down: {error}",
            when.unwrap_or_default()
        );
        let not_inspected = InspectionFailure {
            reason: reason::CONNECTION_DOWN,
            message,
        };
        health::unknown(
            &observed.checked_machines(None),
            observed.desired.has_managed_etcd(),
            &not_inspected,
        )
    }
}

fn has_outdated_machine(observed: &ManagementState) -> bool {
    observed
        .rollout_reasons
        .values()
        .any(|reasons| !reasons.is_empty())
}

/// Whether Machines join or leave a cluster, so that its next reconcile follows soon.
fn is_changing(observed: &ManagementState) -> bool {
    let joins_or_leaves =
        |machine: &Arc<Machine>| machine.is_deleting() || machine.node_name().is_none();
    observed.machines.len() > 1
        && observed.restores.is_empty()
        && (has_outdated_machine(observed) || observed.machines.iter().any(joins_or_leaves))
}

/// Whether the first `kubeadm init` may have completed, which takes a Machine with provisioned
/// infrastructure.
///
/// A single Machine does not count while it is being deleted: if the cluster were considered
/// initialized, the replacement would try to join a cluster that does not exist any more. It does
/// count while it waits for remediation or `is_kept` for a successor, because it may hold the data
/// of a cluster whose status was lost.
fn may_be_initialized(machines: &[Arc<Machine>], is_kept: impl Fn(&Machine) -> bool) -> bool {
    match machines {
        [only] if only.is_deleting() => is_kept(only),
        _ => machines
            .iter()
            .any(|machine| machine.is_infrastructure_provisioned()),
    }
}

/// Whether the health of any of these Machines was reported before. Reports about deleted Machines
/// do not apply to their successors.
fn has_reported_health(machines: &[Arc<Machine>]) -> bool {
    machines
        .iter()
        .any(|found| conditions::get(found.conditions(), machine::API_SERVER).is_some())
}

fn initialized_since(control_plane: &KubeadmControlPlane) -> Option<Timestamp> {
    let condition = conditions::get(control_plane.conditions(), condition::INITIALIZED)?;
    (condition.status == "True").then_some(condition.last_transition_time.0)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// A control plane Machine with provisioned infrastructure.
    fn machine(metadata: &Value, conditions: &Value) -> Arc<Machine> {
        let mut machine = json!({
            "metadata": {"name": "m"},
            "spec": {
                "clusterName": "c",
                "bootstrap": {},
                "infrastructureRef": {
                    "apiGroup": "infrastructure.cluster.x-k8s.io",
                    "kind": "DCSMachine",
                    "name": "m",
                },
            },
            "status": {
                "initialization": {"infrastructureProvisioned": true},
                "conditions": conditions,
            },
        });
        for (field, value) in metadata.as_object().into_iter().flatten() {
            machine["metadata"][field] = value.clone();
        }
        Arc::new(serde_json::from_value(machine).unwrap())
    }

    /// After a restore, the annotation may be all that is left of a health check's request for
    /// remediation.
    #[test]
    fn may_be_initialized_with_a_single_unhealthy_machine() {
        let marked = machine(
            &json!({"annotations": {"cluster.x-k8s.io/remediate-machine": ""}}),
            &json!([]),
        );
        let deleted = machine(
            &json!({"deletionTimestamp": "2026-01-01T00:00:00Z"}),
            &json!([]),
        );
        assert!(may_be_initialized(&[Arc::clone(&marked)], |_| false));
        assert!(may_be_initialized(&[marked, deleted], |_| false));
        assert!(!may_be_initialized(&[], |_| true));
    }

    /// Otherwise nothing would connect to the cluster, and the Machine would be kept forever.
    #[test]
    fn may_be_initialized_with_a_single_deleted_machine_only_if_it_is_kept() {
        let deleted = [machine(
            &json!({"deletionTimestamp": "2026-01-01T00:00:00Z"}),
            &json!([]),
        )];
        assert!(may_be_initialized(&deleted, |_| true));
        assert!(!may_be_initialized(&deleted, |_| false));
    }

    #[test]
    fn ignores_health_reported_for_deleted_machines() {
        let healthy = json!([{
            "type": "APIServerPodHealthy", "status": "True", "reason": "Running", "message": "",
            "lastTransitionTime": "2026-01-01T00:00:00Z",
        }]);
        let successor = machine(&json!({}), &json!([]));
        assert!(!has_reported_health(&[Arc::clone(&successor)]));
        assert!(has_reported_health(&[
            successor,
            machine(&json!({}), &healthy)
        ]));
    }
}
