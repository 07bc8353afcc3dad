use cluster_api::conditions::{
    update_conditions,
    v1beta1::{Condition as V1Beta1Condition, Severity},
};
use etcd::{EtcdClusterView, EtcdMember};

use super::{super::facts::RemediationLimits, *};
use crate::{api::names::condition, workload::EtcdState};

fn now() -> Timestamp {
    "2026-01-01T12:00:00Z".parse().unwrap()
}

fn machine_fact(name: &str, holds: bool) -> MachineFact {
    let mut types = machine::COMPONENTS.to_vec();
    types.extend([
        machine::ETCD_POD,
        machine::ETCD_MEMBER,
        machine::UP_TO_DATE,
        "Ready",
    ]);
    let updates = types.into_iter().map(|type_| {
        ConditionUpdate::new(type_, holds, "Reason", if holds { "" } else { "* broken" })
    });
    MachineFact {
        name: name.to_owned(),
        created: now() - SignedDuration::from_hours(1),
        deleting: None,
        node: Some(format!("node-{name}")),
        provider_id: format!("dcs://{name}"),
        failure_domain: String::new(),
        annotations: BTreeMap::new(),
        conditions: update_conditions(
            &[],
            updates.collect(),
            None,
            now() - SignedDuration::from_mins(1),
        ),
        shutdown: crate::controlplane::facts::Shutdown::Abrupt,
        has_ready_etcd_pod: holds,
        has_ready_api_server: holds,
        has_etcd_pod: true,
        has_served: holds,
        rollout_reasons: Vec::new(),
        needs_replacement: false,
        is_ahead_in_rotation: false,
    }
}

fn facts(healthy: &[bool]) -> Facts {
    let machines: Vec<_> = healthy
        .iter()
        .enumerate()
        .map(|(index, holds)| machine_fact(&format!("m{index}"), *holds))
        .collect();
    let members = machines.iter().zip(1..).map(|(machine, id)| EtcdMember {
        id,
        name: format!("node-{}", machine.name),
        learner: false,
        alarms: Vec::new(),
        version: String::new(),
    });
    Facts {
        now: now(),
        replicas: machines.len(),
        max_surge: 1,
        updates_in_place: false,
        local_kubelet_mode: true,
        etcd_target: crate::controlplane::facts::EtcdTarget::default(),
        initialized: true,
        has_served: true,
        is_core_connected: false,
        certificates_available: true,
        are_revisions_known: true,
        pending_version: None,
        failure_domains: Vec::new(),
        etcd: EtcdState::Known(EtcdClusterView {
            members: members.collect(),
            leader: 1,
            ..EtcdClusterView::default()
        }),
        machines,
        nodes: Ok(Vec::new()),
        remediation: None,
        remediation_limits: RemediationLimits {
            limit: None,
            period: SignedDuration::ZERO,
            min_healthy: SignedDuration::ZERO,
        },
        assumed_off: Vec::new(),
        running: Vec::new(),
        receiver: None,
        successor_obstacle: None,
        full_pool: None,
        tie_breaker: 0,
    }
}

fn machine_deletion(message: &str) -> ConditionUpdate {
    ConditionUpdate::new(
        condition::DELETING,
        true,
        "WaitingForMachineDeletion",
        message,
    )
}

fn evaluated(
    facts: &Facts,
    change: impl FnOnce(&mut StatusInputs<'_>),
) -> BTreeMap<String, ConditionUpdate> {
    let mut inputs = StatusInputs {
        facts,
        replicas: Some(3),
        deletion: None,
        health: &[],
        certificates: ConditionUpdate::new_true(condition::CERTIFICATES, "Available"),
        blocked: PreflightCheckResults::default(),
        failure: None,
        missing_template: None,
        cluster_state: ClusterState {
            initialized: true,
            since: None,
            members_match: true,
        },
        paused: ConditionUpdate::new("Paused", false, "NotPaused", ""),
    };
    change(&mut inputs);
    conditions(&inputs)
        .into_iter()
        .map(|update| (update.type_.clone(), update))
        .collect()
}

#[test]
fn reports_a_stable_control_plane_as_available() {
    let evaluated = evaluated(&facts(&[true, true, true]), |_| ());
    let holds: Vec<_> = evaluated
        .values()
        .filter(|update| update.status == Status::True)
        .map(|update| update.type_.as_str())
        .collect();
    assert_eq!(
        holds,
        [
            "Available",
            "CertificatesAvailable",
            "Initialized",
            "MachinesReady",
            "MachinesUpToDate"
        ]
    );
    assert!(
        evaluated
            .values()
            .all(|update| update.message.is_empty() && !update.reason.is_empty())
    );
}

#[test]
fn requires_a_ready_machine_for_available() {
    for (node, expected) in [
        ("Waiting for a Node", Status::False),
        ("reason:NetworkPluginNotReady", Status::True),
    ] {
        let mut facts = facts(&[true]);
        let not_ready = ["Ready", "NodeReady"]
            .map(|type_| ConditionUpdate::new(type_, false, "NotReady", node));
        let conditions = &mut facts.machines[0].conditions;
        conditions.retain(|condition| condition.type_ != "Ready");
        conditions.extend(update_conditions(&[], not_ready.into(), None, now()));
        assert_eq!(
            evaluated(&facts, |_| ())["Available"].status,
            expected,
            "{node}"
        );
    }
}

#[test]
fn requires_an_etcd_quorum_for_available() {
    let one = evaluated(&facts(&[true, true, false]), |_| ());
    assert_eq!(one["Available"].status, Status::True);
    insta::assert_snapshot!(one["Available"].message, @r"
    * 2 of 3 Machines have healthy control plane components, at least 1 required
    * 2 of 3 etcd members are healthy, at least 2 healthy members required for etcd quorum
    ");
    let two = evaluated(&facts(&[true, false, false]), |_| ());
    assert_eq!(
        (two["Available"].status, two["Available"].reason.as_str()),
        (Status::False, "NotAvailable")
    );
    assert_eq!(one["MachinesReady"].reason, "NotReady");
    assert_eq!(
        one["RollingOut"].message,
        "Rolling out 1 not up-to-date replica\n* broken"
    );
}

#[test]
fn reports_progress_and_blockers_of_scaling() {
    let facts = facts(&[true]);
    let blocked = PreflightCheckResults {
        etcd_unhealthy: true,
        ..PreflightCheckResults::default()
    };
    let up = evaluated(&facts, |inputs| {
        inputs.blocked = blocked;
        inputs.missing_template = Some("DCSMachineTemplate masters does not exist".to_owned());
    });
    insta::assert_snapshot!(up["ScalingUp"].message, @r"
    Scaling up from 1 to 3 replicas is blocked because:
    * waiting for etcd cluster to become healthy
    * DCSMachineTemplate masters does not exist
    ");
    let down = evaluated(&facts, |inputs| {
        inputs.deletion = Some(machine_deletion(""));
    });
    assert_eq!(
        down["ScalingDown"].message,
        "Scaling down from 1 to 0 replicas"
    );
    assert_eq!(
        down["Available"].message,
        "* Control plane metadata.deletionTimestamp is set"
    );
    assert_eq!(down["Deleting"].reason, "WaitingForMachineDeletion");
}

#[test]
fn reports_why_a_rollout_is_blocked() {
    let evaluated = evaluated(&facts(&[true, true, false]), |inputs| {
        inputs.blocked = PreflightCheckResults {
            failed_to_join: vec!["m2".to_owned()],
            ..PreflightCheckResults::default()
        };
    });
    assert_eq!(evaluated["ScalingUp"].message, "");
    insta::assert_snapshot!(evaluated["RollingOut"].message, @r"
    Rolling out 1 not up-to-date replica
    * broken
    The rollout is blocked because:
    * Machine m2 did not become a Node: correct the spec, or delete the Machine to recreate it
    ");
}

#[test]
fn reports_an_uninitialized_control_plane_as_unavailable() {
    let evaluated = evaluated(&facts(&[]), |inputs| {
        inputs.cluster_state.initialized = false;
    });
    assert_eq!(evaluated["Available"].reason, "NotAvailable");
    assert_eq!(evaluated["Initialized"].reason, "NotInitialized");
    assert_eq!(
        (
            evaluated["MachinesReady"].status,
            evaluated["MachinesReady"].reason.as_str()
        ),
        (Status::True, "NoReplicas")
    );
}

#[test]
fn counts_machines_by_version() {
    let found = versions(["v1.35.6-acp.1", "v1.34.5-3", "v1.34.5", "v1.34.5-3", ""].into_iter());
    let text: Vec<_> = found
        .iter()
        .map(|(version, count)| format!("{version}={count}"))
        .collect();
    assert_eq!(text, ["v1.34.5-3=2", "v1.34.5=1", "v1.35.6-acp.1=1"]);
}

#[test]
fn requires_matching_spec_and_kubelet_version_for_up_to_date() {
    let reason = |outdated: &[String], kubelet| up_to_date(outdated, "v1.34.5-3", kubelet).reason;
    assert_eq!(reason(&[], Some("v1.34.5-3")), "UpToDate");
    assert_eq!(reason(&[], None), "UpToDate");
    assert_eq!(reason(&[], Some("v1.34.5")), "Updating");
    assert_eq!(reason(&["Version".to_owned()], None), "NotUpToDate");
}

#[test]
fn reports_a_failure_in_the_condition_of_the_blocked_operation() {
    let fails = |inputs: &mut StatusInputs<'_>| {
        inputs.failure = Some("DCSMachine cp-x is invalid: spec.pool".to_owned());
    };
    let growing = evaluated(&facts(&[true]), fails);
    assert_eq!(
        growing["ScalingUp"].message,
        "Scaling up from 1 to 3 replicas is blocked because:\n* DCSMachine cp-x is invalid: \
         spec.pool"
    );
    assert!(growing["Available"].message.is_empty());
    let settled = evaluated(&facts(&[true, true, true]), fails);
    assert_eq!(
        settled["Available"].message,
        "* DCSMachine cp-x is invalid: spec.pool"
    );
    assert_eq!(settled["Available"].status, Status::True);
    let deleting = evaluated(&facts(&[true]), |inputs| {
        fails(inputs);
        inputs.deletion = Some(machine_deletion("Deleting 1 Machine"));
    });
    assert_eq!(
        deleting["Deleting"].message,
        "Deleting 1 Machine\n* DCSMachine cp-x is invalid: spec.pool"
    );
    assert!(!deleting["ScalingDown"].message.contains("invalid"));
}

/// Formats the v1beta1 conditions as `type=status/severity/reason`.
fn v1beta1_conditions(
    facts: &Facts,
    change: impl FnOnce(&mut StatusInputs<'_>),
    health: &[ConditionUpdate],
    before: &[V1Beta1Condition],
) -> Vec<String> {
    let mut failure = None;
    let mut deleting = false;
    let evaluated = evaluated(facts, |inputs| {
        change(inputs);
        failure = inputs.failure.clone();
        deleting = inputs.deletion.is_some();
    });
    let current = update_conditions(
        &[],
        evaluated
            .into_values()
            .chain(health.iter().cloned())
            .collect(),
        None,
        now(),
    );
    let shown = v1beta1::conditions(facts, &current, deleting, failure.as_deref(), before);
    let line = |shown: &V1Beta1Condition| {
        let cause = shown.reason.as_ref().map(|reason| {
            let severity = shown
                .severity
                .map(|severity| format!("{severity:?}"))
                .unwrap_or_default();
            format!("/{severity}/{reason}")
        });
        format!(
            "{}={}{}",
            shown.type_,
            shown.status,
            cause.unwrap_or_default()
        )
    };
    shown.iter().map(line).collect()
}

#[test]
fn derives_v1beta1_conditions() {
    let healthy = [condition::COMPONENTS, condition::ETCD]
        .map(|type_| ConditionUpdate::new_true(type_, "Healthy"));
    let settled = v1beta1_conditions(&facts(&[true, true, true]), |_| (), &healthy, &[]);
    assert_eq!(
        settled,
        [
            "Ready=True",
            "MachinesCreated=True",
            "Resized=True",
            "MachinesReady=True",
            "Available=True",
            "CertificatesAvailable=True",
            "ControlPlaneComponentsHealthy=True",
            "EtcdClusterHealthy=True",
        ]
    );
    let growing = v1beta1_conditions(
        &facts(&[true]),
        |inputs| inputs.failure = Some("refused".to_owned()),
        &[],
        &[],
    );
    assert!(growing.contains(&"MachinesCreated=False/Error/MachineGenerationFailed".to_owned()));
    assert!(growing.contains(&"Resized=False/Warning/ScalingUp".to_owned()));
    assert_eq!(
        growing[0], "Ready=False/Error/MachineGenerationFailed",
        "reports the most severe condition"
    );
    let deleting = v1beta1_conditions(
        &facts(&[true]),
        |inputs| inputs.deletion = Some(machine_deletion("")),
        &[],
        &[],
    );
    assert!(deleting.contains(&"Resized=False/Info/Deleting".to_owned()));
    let mut rolling = facts(&[true, true, true]);
    rolling.machines[0]
        .rollout_reasons
        .push("Version v1.34.5, v1.35.6-acp.1 required".to_owned());
    assert_eq!(
        v1beta1_conditions(&rolling, |_| (), &[], &[])[0],
        "Ready=False/Warning/RollingUpdateInProgress"
    );
    rolling.machines[0].rollout_reasons.clear();
    let shown = V1Beta1Condition::new_false(
        "MachinesSpecUpToDate",
        Severity::Warning,
        "RollingUpdateInProgress",
        "",
    );
    assert!(
        v1beta1_conditions(&rolling, |_| (), &[], &[shown])
            .contains(&"MachinesSpecUpToDate=True".to_owned())
    );
    let unknown = [ConditionUpdate::new(
        condition::ETCD,
        Status::Unknown,
        "ConnectionDown",
        "",
    )];
    let unreachable = v1beta1_conditions(&facts(&[true, true, true]), |_| (), &unknown, &[]);
    assert!(
        unreachable.contains(&"EtcdClusterHealthy=Unknown//EtcdClusterInspectionFailed".to_owned())
    );
}

#[test]
fn reports_the_extension_that_holds_a_rollout() {
    let hold = crate::controlplane::verdict::Hold {
        reason: reason::ROLLOUT_BLOCKED,
        message: "Machine m0 is kept".to_owned(),
        retry: std::time::Duration::ZERO,
    };
    let evaluated = evaluated(&facts(&[false]), |inputs| {
        inputs.blocked.hold = Some(Box::new(hold));
    });
    let rollout = &evaluated[condition::ROLLING_OUT];
    assert_eq!(rollout.reason, "RolloutBlocked");
    assert!(rollout.message.ends_with("* Machine m0 is kept"));
}
