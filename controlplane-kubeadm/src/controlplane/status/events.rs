//! Kubernetes Events of a control plane: failures, and waits that only a user can end.

use cluster_api::conditions::Status;
use manager::{ErrorCategory, ReconcileError};

use super::report::ReconcileReport;
use crate::{
    api::names::reason,
    controlplane::{
        decide::{PreflightCheckResults, Step, Wait, delete::DeletionStep, members},
        facts::Facts,
        status,
    },
};

manager::event_reasons! {
    /// The control plane cannot adopt Machines of its Cluster.
    ADOPTION_FAILED = "AdoptionFailed";
    /// An unhealthy Machine cannot be replaced.
    CANNOT_BE_REMEDIATED = reason::CANNOT_BE_REMEDIATED;
    /// Secrets with certificates of the cluster are missing or invalid. No Machine is created.
    CERTIFICATES_NOT_AVAILABLE = "CertificatesNotAvailable";
    /// The API server of the workload cluster is unreachable. Machines are not created or deleted.
    CONNECTION_DOWN = reason::CONNECTION_DOWN;
    /// Machines are not created or deleted, because another one is unhealthy.
    CONTROL_PLANE_UNHEALTHY = "ControlPlaneUnhealthy";
    /// The etcd of the cluster is too old for the new Kubernetes version.
    ETCD_UPGRADE_REQUIRED = "EtcdUpgradeRequired";
    /// CoreDNS or kube-proxy cannot be upgraded.
    FAILED_ADD_ON_UPGRADE = "FailedAddOnUpgrade";
    /// The Machines of a deleted control plane cannot be deleted.
    FAILED_DELETE = "FailedDelete";
    /// The first Machine cannot be created.
    FAILED_INITIALIZATION = "FailedInitialization";
    /// Another step failed.
    FAILED_RECONCILE = "FailedReconcile";
    /// A Machine cannot be deleted.
    FAILED_SCALE_DOWN = "FailedScaleDown";
    /// A further Machine cannot be created.
    FAILED_SCALE_UP = "FailedScaleUp";
    /// The in-place update of a Machine cannot be started.
    FAILED_START_IN_PLACE_UPDATE = "FailedStartInPlaceUpdate";
    /// A Machine is replaced, because the runtime extension cannot update it in place.
    IN_PLACE_UPDATE_NOT_POSSIBLE = "InPlaceUpdateNotPossible";
    /// The deletion of a Machine takes longer than usual.
    MACHINE_DELETION_DELAYED = "MachineDeletionDelayed";
    /// A runtime extension allows no operation with which the rollout could continue.
    ROLLOUT_BLOCKED = reason::ROLLOUT_BLOCKED;
    /// A runtime extension begins to update the Machine in place.
    SUCCESSFUL_START_IN_PLACE_UPDATE = "SuccessfulStartInPlaceUpdate";
    /// The control plane was deleted, but remains with its Machines until its Cluster and the
    /// workers are deleted.
    WAITING_FOR_WORKERS_DELETION = "WaitingForWorkersDeletion";
}

/// An Event. Its note has no changing values, because identical Events are recorded only once an
/// hour.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WarningEvent {
    pub action: &'static str,
    pub reason: &'static str,
    pub note: String,
}

fn warning(action: &'static str, reason: &'static str, note: impl Into<String>) -> WarningEvent {
    WarningEvent {
        action,
        reason,
        note: note.into(),
    }
}

/// Returns the Event for Machines of the cluster that this control plane cannot adopt.
pub fn adoption_refused(refusal: &str) -> WarningEvent {
    warning("Adopt", ADOPTION_FAILED, refusal)
}

/// Returns the Events of a reconcile, from its decision and the outcome.
pub fn collect(report: &ReconcileReport, error: Option<&ReconcileError>) -> Vec<WarningEvent> {
    let mut events = Vec::new();
    let is_in_use = report.deletion == Some(DeletionStep::WaitingForCluster);
    events.extend(is_in_use.then(|| {
        warning(
            "Delete",
            WAITING_FOR_WORKERS_DELETION,
            super::report::IN_USE,
        )
    }));
    let is_rolling_out = matches!(
        report.next,
        Some(Ok(Step::Create { rollout: true, .. }
            | Step::Delete { rollout: true, .. }
            | Step::UpdateOrDelete { .. }))
    );
    if is_rolling_out
        && let Some(note) =
            crate::controlplane::decide::upgrade::etcd_upgrade_warning(&report.facts)
    {
        events.push(warning("Upgrade", ETCD_UPGRADE_REQUIRED, note));
    }
    let are_certificates_missing =
        report.certificates.status == Status::False && report.deletion.is_none();
    events.extend(are_certificates_missing.then(|| {
        let note = report.certificates.message.as_str();
        warning("ReadCertificates", CERTIFICATES_NOT_AVAILABLE, note)
    }));
    events.extend(error.and_then(|error| from_error(report, error)));
    events.extend(
        report
            .next
            .as_ref()
            .and_then(|next| next.as_ref().err())
            .and_then(|wait| from_wait(&report.facts, wait)),
    );
    let refused = report
        .owner_remediated
        .iter()
        .filter_map(|(machine, update)| Some((machine, update.as_ref()?)));
    let refused = refused.filter(|(_, update)| update.reason == reason::CANNOT_BE_REMEDIATED);
    events.extend(refused.map(|(machine, update)| {
        warning(
            "Remediate",
            CANNOT_BE_REMEDIATED,
            format!("Machine {machine} cannot be remediated: {}", update.message),
        )
    }));
    let is_unreachable = report
        .health
        .iter()
        .any(|update| update.reason == reason::CONNECTION_DOWN);
    // The API server of a Machine that has just started is not ready yet.
    let is_unreachable = is_unreachable && !is_starting(&report.facts);
    events.extend(is_unreachable.then(|| {
        let note = "The API server of the workload cluster is unreachable: Machines are not \
                    created or deleted";
        warning("Connect", CONNECTION_DOWN, note)
    }));
    let delayed = status::stale_deletions(&report.facts);
    events.extend(delayed.map(|delayed| warning("Delete", MACHINE_DELETION_DELAYED, delayed)));
    events.extend(
        report
            .add_ons
            .as_ref()
            .map(|error| warning("UpgradeAddOns", FAILED_ADD_ON_UPGRADE, error)),
    );
    events
}

fn from_error(report: &ReconcileReport, error: &ReconcileError) -> Option<WarningEvent> {
    // The next reconcile resolves these.
    if matches!(
        error.category,
        ErrorCategory::Conflict | ErrorCategory::Throttled(_)
    ) {
        return None;
    }
    let (action, reason) = match &report.next {
        _ if report.deletion.is_some() => ("Delete", FAILED_DELETE),
        Some(Ok(Step::Create { init: true, .. })) => ("Create", FAILED_INITIALIZATION),
        Some(Ok(Step::Create { .. })) => ("ScaleUp", FAILED_SCALE_UP),
        Some(Ok(Step::UpdateOrDelete { .. })) => ("Update", FAILED_START_IN_PLACE_UPDATE),
        Some(Ok(
            Step::Delete { .. }
            | Step::Remediate { .. }
            | Step::RemovePreTerminateHook { .. }
            | Step::RemoveOrphanedMember { .. },
        )) => ("ScaleDown", FAILED_SCALE_DOWN),
        // An interrupted connection recovers without the user. Until then, the condition shows it.
        _ if error.category == ErrorCategory::Transient => return None,
        _ => ("Reconcile", FAILED_RECONCILE),
    };
    Some(warning(action, reason, error.to_string()))
}

fn from_wait(facts: &Facts, wait: &Wait) -> Option<WarningEvent> {
    match wait {
        Wait::Preflight(blocked) => from_preflight(facts, blocked),
        Wait::LastHealthy(_) | Wait::NoSuccessor(_) | Wait::Quorum(_) | Wait::OrphanedMember(_) => {
            wait.condition_message()
                .map(|line| warning("ScaleDown", FAILED_SCALE_DOWN, line.message))
        }
        Wait::Restoring
        | Wait::Terminating
        | Wait::Updating
        | Wait::Successor
        | Wait::Draining(_)
        | Wait::Leaving(_)
        | Wait::OtherHook(_)
        | Wait::Join(_)
        | Wait::Unreachable(_) => None,
    }
}

fn from_preflight(facts: &Facts, blocked: &PreflightCheckResults) -> Option<WarningEvent> {
    if let Some(hold) = &blocked.hold
        && hold.reason == ROLLOUT_BLOCKED
    {
        let note = "A runtime extension blocks the rollout: see the condition RollingOut";
        return Some(warning("Update", ROLLOUT_BLOCKED, note));
    }
    if let Some(cause) = &blocked.etcd_upgrade_refusal {
        return Some(warning("Upgrade", ETCD_UPGRADE_REQUIRED, cause));
    }
    let is_unhealthy = blocked.components_unhealthy || blocked.etcd_unhealthy;
    (is_unhealthy && !is_starting(facts)).then(|| {
        let causes = blocked.lines().join("\n");
        warning(
            "Scale",
            CONTROL_PLANE_UNHEALTHY,
            format!("Machines are not created or deleted because:\n{causes}"),
        )
    })
}

/// Whether a Machine started recently, so that it may still become healthy.
fn is_starting(facts: &Facts) -> bool {
    facts
        .machines
        .iter()
        .any(|machine| members::is_new(facts, machine))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use cluster_api::conditions::ConditionUpdate;
    use jiff::ToSpan;
    use rstest::rstest;

    use super::*;
    use crate::controlplane::decide::tests::settled;

    fn report(next: Result<Step, Wait>) -> ReconcileReport {
        let update = ConditionUpdate::new_true("Any", "Any");
        ReconcileReport {
            facts: settled(3),
            paused: update.clone(),
            certificates: update,
            health: Vec::new(),
            initialized: true,
            members_match: true,
            is_unreadable: false,
            blocked: PreflightCheckResults::default(),
            owner_remediated: BTreeMap::new(),
            deletion: None,
            next: Some(next),
            add_ons: None,
            restoring: None,
            expiring: None,
            nearly_full: None,
            failure: None,
        }
    }

    fn reasons(report: &ReconcileReport, error: Option<&ReconcileError>) -> Vec<&'static str> {
        collect(report, error)
            .into_iter()
            .map(|event| event.reason)
            .collect()
    }

    #[rstest]
    #[case::first_machine(true, ErrorCategory::Transient, &["FailedInitialization"])]
    #[case::later_machine(false, ErrorCategory::Terminal, &["FailedScaleUp"])]
    #[case::conflict(false, ErrorCategory::Conflict, &[])]
    fn reports_a_failed_creation(
        #[case] init: bool,
        #[case] category: ErrorCategory,
        #[case] expected: &[&str],
    ) {
        let report = report(Ok(Step::Create {
            init,
            failure_domain: String::new(),
            rollout: false,
        }));
        assert_eq!(
            reasons(&report, Some(&ReconcileError::new(category, "refused"))),
            expected
        );
    }

    #[test]
    fn reports_a_failed_deletion_of_the_control_plane() {
        let report = ReconcileReport {
            deletion: Some(DeletionStep::DeleteMachines),
            ..report(Ok(Step::Maintain))
        };
        assert_eq!(
            reasons(&report, Some(&ReconcileError::transient("refused"))),
            ["FailedDelete"]
        );
    }

    #[test]
    fn reports_a_deletion_that_waits_for_workers() {
        let mut report = ReconcileReport {
            deletion: Some(DeletionStep::WaitingForCluster),
            ..report(Ok(Step::Maintain))
        };
        assert_eq!(reasons(&report, None), ["WaitingForWorkersDeletion"]);
        report.deletion = Some(DeletionStep::WaitingForWorkers {
            pools: Vec::new(),
            machines: vec!["w".to_owned()],
        });
        assert!(collect(&report, None).is_empty());
    }

    #[test]
    fn reports_an_unhealthy_control_plane_unless_a_machine_is_starting() {
        let blocked = PreflightCheckResults {
            etcd_unhealthy: true,
            ..PreflightCheckResults::default()
        };
        let mut report = report(Err(Wait::Preflight(blocked)));
        assert_eq!(reasons(&report, None), ["ControlPlaneUnhealthy"]);
        report.facts.machines[2].created = report.facts.now;
        assert!(reasons(&report, None).is_empty());
        let outdated_etcd = PreflightCheckResults {
            etcd_upgrade_refusal: Some("etcd 3.5.15".to_owned()),
            ..PreflightCheckResults::default()
        };
        report.next = Some(Err(Wait::Preflight(outdated_etcd)));
        assert_eq!(reasons(&report, None), ["EtcdUpgradeRequired"]);
    }

    #[test]
    fn reports_missing_certificates_once() {
        let blocked = PreflightCheckResults {
            certificates_missing: true,
            ..PreflightCheckResults::default()
        };
        let certificates = ConditionUpdate::new(
            "CertificatesAvailable",
            Status::False,
            "NotAvailable",
            "Restore Secret c-ca",
        );
        let mut report = ReconcileReport {
            certificates,
            ..report(Err(Wait::Preflight(blocked)))
        };
        assert_eq!(reasons(&report, None), ["CertificatesNotAvailable"]);
        report.deletion = Some(DeletionStep::DeleteMachines);
        assert!(reasons(&report, None).is_empty());
    }

    #[test]
    fn reports_a_lost_connection_and_a_deletion_that_takes_long() {
        let mut report = report(Err(Wait::Unreachable("timeout".to_owned())));
        assert!(reasons(&report, None).is_empty());
        report.health = vec![ConditionUpdate::new(
            "EtcdClusterHealthy",
            Status::Unknown,
            reason::CONNECTION_DOWN,
            "since then",
        )];
        report.facts.machines[0].deleting = Some(report.facts.now - 16.minutes());
        assert_eq!(
            reasons(&report, None),
            ["ConnectionDown", "MachineDeletionDelayed"]
        );
        report.facts.machines[1].created = report.facts.now;
        assert_eq!(reasons(&report, None), ["MachineDeletionDelayed"]);
    }

    #[test]
    fn reports_refused_remediations_and_failed_add_ons() {
        let update = |reason: &str| {
            Some(ConditionUpdate::new(
                "OwnerRemediated",
                false,
                reason,
                "why",
            ))
        };
        let owner_remediated = [
            ("a", update(reason::CANNOT_BE_REMEDIATED)),
            ("b", update(reason::REMEDIATION_DEFERRED)),
        ];
        let owner_remediated = owner_remediated
            .into_iter()
            .map(|(name, update)| (name.to_owned(), update))
            .collect();
        let add_ons = Some("CoreDNS cannot be downgraded".to_owned());
        let report = ReconcileReport {
            owner_remediated,
            add_ons,
            ..report(Ok(Step::Maintain))
        };
        let events = collect(&report, None);
        assert_eq!(events[0].note, "Machine a cannot be remediated: why");
        assert_eq!((events.len(), events[1].reason), (2, "FailedAddOnUpgrade"));
    }
}
