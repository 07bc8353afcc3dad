//! Decides about the DRS exclusion rules, which keep VMs on different hosts: those of the control
//! plane, and those of workers with the anti-affinity annotation. A rule applies to one compute
//! cluster, so a group of machines may need several.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use cluster_api::{conditions::ConditionUpdate, labels};
use dcs_proto::{MachineError, error::Reason, v1};
use jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;

use crate::{
    api::{
        ANTI_AFFINITY, ClusterReason, Condition, DCSCluster, DCSMachine,
        cluster::{ControlPlaneHAMember, ControlPlaneHAStatus},
        condition_types,
    },
    caches::Claimant,
    records::{
        machine::{MachineRecord, is_copy, owns},
        rules::{Role, RuleKey, control_plane_rule, current_status, worker_rule},
    },
};

/// Delay before the next attempt after the site refused a change.
pub(super) const RETRY_DELAY: Duration = Duration::from_secs(60);
/// Poll interval while VMs share a host: first `SOON`, after a minute `LATER`. DCS moves VMs within
/// a minute or not at all.
const SOON: Duration = Duration::from_secs(10);
const LATER: Duration = Duration::from_secs(60);

/// Members of each rule.
pub(super) type Rules = BTreeMap<RuleKey, Vec<ControlPlaneHAMember>>;

impl Role {
    /// Type of the condition that reports the rules.
    pub(super) const fn condition(self) -> &'static str {
        match self {
            Self::ControlPlane => condition_types::CONTROL_PLANE_HA,
            Self::Workers => condition_types::ANTI_AFFINITY,
        }
    }

    pub(super) fn ready(self) -> ConditionUpdate {
        let reason = match self {
            Self::ControlPlane => ClusterReason::ControlPlaneHAReady,
            Self::Workers => ClusterReason::WorkerAntiAffinityReady,
        };
        ConditionUpdate::new_true(self.condition(), reason)
    }

    /// Returns the condition for an error of the site.
    pub(super) fn failed(self, error: &MachineError) -> ConditionUpdate {
        let reason = match self {
            Self::ControlPlane => ClusterReason::ControlPlaneHAFailed,
            Self::Workers => ClusterReason::WorkerAntiAffinityFailed,
        };
        ConditionUpdate::new(self.condition(), false, reason, error.to_string())
    }

    pub(super) fn pending(self, message: impl Into<String>) -> ConditionUpdate {
        let reason = match self {
            Self::ControlPlane => ClusterReason::ControlPlaneHAPending,
            Self::Workers => ClusterReason::WorkerAntiAffinityPending,
        };
        ConditionUpdate::new(self.condition(), false, reason, message)
    }
}

/// Returns the status for these rules of the control plane.
pub(super) fn status(rules: Rules, indexes: &[i64]) -> Option<ControlPlaneHAStatus> {
    let key = rules.keys().next().cloned()?;
    let is_single = rules.len() == 1;
    Some(ControlPlaneHAStatus {
        cluster_urn: is_single.then_some(key.compute_cluster),
        members: Some(rules.into_values().flatten().collect()),
        rule_index: if is_single {
            indexes.first().copied()
        } else {
            None
        },
        rule_name: Some(key.name),
    })
}

pub(super) fn is_enabled(infra: &DCSCluster) -> bool {
    infra
        .spec
        .control_plane_ha
        .as_ref()
        .and_then(|ha| ha.enabled)
        == Some(true)
}

/// Returns the role of a machine, or `None` if its VM belongs in no rule.
pub(super) fn role(machine: &DCSMachine) -> Option<Role> {
    let labels = machine.labels();
    let spec = &machine.spec;
    if machine.metadata.deletion_timestamp.is_some()
        || spec.provider_id.is_none()
        || spec.vm_urn.is_none()
    {
        return None;
    }
    if is_copy(machine) {
        return None;
    }
    if labels.contains_key(labels::CONTROL_PLANE) {
        return Some(Role::ControlPlane);
    }
    let is_worker = labels.contains_key(labels::DEPLOYMENT_NAME);
    let is_selected = machine
        .annotations()
        .get(ANTI_AFFINITY)
        .is_some_and(|value| value == "true");
    (is_worker && is_selected).then_some(Role::Workers)
}

/// Returns the VMs of a role that must run on different hosts, by compute cluster and name of the
/// rule.
pub(super) fn members(infra: &DCSCluster, machines: &[Arc<DCSMachine>], of: Role) -> Rules {
    let mut members = Rules::new();
    if of == Role::ControlPlane && !is_enabled(infra) {
        return members;
    }
    for machine in machines.iter().filter(|machine| role(machine) == Some(of)) {
        let record = MachineRecord::from_machine(machine).unwrap_or_default();
        let Some(placement) = record.placement else {
            continue;
        };
        let name = match of {
            Role::ControlPlane => control_plane_rule(infra),
            Role::Workers => worker_rule(machine),
        };
        let member = ControlPlaneHAMember {
            machine_name: Some(machine.name_any()),
            vm_urn: machine.spec.vm_urn.clone(),
        };
        members
            .entry(RuleKey {
                compute_cluster: placement.compute_cluster,
                name,
            })
            .or_default()
            .push(member);
    }
    members
}

/// Returns whether a member of the control plane's rules is being taken over, so that its compute
/// cluster is not recorded yet. The rules must not be changed before.
pub(super) fn is_unrecorded(infra: &DCSCluster, machine: &DCSMachine, of: Role) -> bool {
    if of != Role::ControlPlane
        || !is_enabled(infra)
        || machine.metadata.deletion_timestamp.is_some()
    {
        return false;
    }
    if machine.was_provisioned() {
        return role(machine) == Some(of)
            && MachineRecord::from_machine(machine).is_ok_and(|record| record.placement.is_none());
    }
    let members = current_status(infra)
        .and_then(|rule| rule.members)
        .unwrap_or_default();
    machine.spec.vm_urn.is_some()
        && members
            .iter()
            .any(|member| member.vm_urn == machine.spec.vm_urn)
}

/// Returns whether a VM may only join a rule if it has the mark of its machine. A younger claim
/// does not count, so that a copy cannot stop the rules of the original.
pub(super) fn needs_mark(claimant: Option<Claimant>, may_take_over: bool) -> bool {
    claimant == Some(Claimant::Older) || !may_take_over
}

/// Checks that a VM has the mark of a machine.
pub(super) fn check_mark(machine: &DCSMachine, vm: &v1::Machine) -> Result<(), MachineError> {
    if owns(machine, vm) {
        return Ok(());
    }
    let message = format!(
        "VM {} is not known to belong to DCSMachine {}, so the rule is not changed; follow the \
         conditions of that DCSMachine",
        vm.urn,
        machine.name_any()
    );
    Err(MachineError::new(Reason::Conflict, message))
}

/// Returns whether a cluster that may take nothing over may change a rule. `own` of its `existing`
/// VMs are the cluster's.
///
/// A team can write any name into its annotations, so the name alone proves nothing. An
/// administrator may add a VM to a rule of the cluster, or a VM of the cluster to another rule.
pub(super) fn is_own(has_generated_name: bool, own: usize, existing: usize) -> bool {
    if has_generated_name {
        own > 0 || existing == 0
    } else {
        own > 0 && own == existing
    }
}

/// Returns the delay before the placement of the VMs is checked again.
pub(super) fn placement_poll_interval(reported: Option<&Condition>, now: Timestamp) -> Duration {
    let pending = reported.filter(|condition| condition.status != "True");
    let since = pending.map_or(SignedDuration::ZERO, |pending| {
        now.duration_since(pending.last_transition_time.0)
    });
    if since < SignedDuration::from_mins(1) {
        SOON
    } else {
        LATER
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use serde_json::json;

    use super::*;
    use crate::records::rules::TAKEN_OVER;

    fn infra() -> DCSCluster {
        let mut infra = DCSCluster::new("c", crate::api::DCSClusterSpec::default());
        infra.metadata.namespace = Some("team".into());
        infra.spec.control_plane_ha = Some(crate::api::cluster::ControlPlaneHA {
            enabled: Some(true),
        });
        infra
    }

    fn machine(
        name: &str,
        compute_cluster: &str,
        label: (&str, &str),
        anti_affinity: &str,
    ) -> Arc<DCSMachine> {
        let placement = crate::records::machine::Placement {
            compute_cluster: compute_cluster.to_owned(),
            ..crate::records::machine::Placement::default()
        };
        let record = MachineRecord {
            placement: Some(placement),
            ..MachineRecord::default()
        }
        .to_annotation();
        let metadata = json!({
            "name": name,
            "namespace": "team",
            "labels": {label.0: label.1},
            "annotations": {
                crate::records::machine::ANNOTATION: record,
                ANTI_AFFINITY: anti_affinity,
            },
        });
        let mut machine = DCSMachine::new(name, crate::api::DCSMachineSpec::default());
        machine.metadata = serde_json::from_value(metadata).unwrap();
        machine.spec.vm_urn = Some(format!("urn:{name}"));
        machine.spec.provider_id = Some(name.to_owned());
        Arc::new(machine)
    }

    /// Returns the members of each rule, by compute cluster and name.
    fn names(machines: &[Arc<DCSMachine>], role: Role) -> Vec<(String, String, Vec<String>)> {
        let members = members(&infra(), machines, role).into_iter();
        let name = |member: ControlPlaneHAMember| member.machine_name.unwrap();
        members
            .map(|(key, of)| {
                (
                    key.compute_cluster,
                    key.name,
                    of.into_iter().map(name).collect(),
                )
            })
            .collect()
    }

    #[test]
    fn groups_machines_by_compute_cluster_and_deployment() {
        let control_plane = (labels::CONTROL_PLANE, "");
        let blue = (labels::DEPLOYMENT_NAME, "blue");
        let green = (labels::DEPLOYMENT_NAME, "green");
        let mut machines = vec![
            machine("cp-1", "a", control_plane, "false"),
            machine("cp-2", "b", control_plane, "false"),
            machine("cp-3", "a", control_plane, "true"),
            machine("blue-1", "a", blue, "true"),
            machine("blue-2", "a", blue, "true"),
            machine("blue-3", "a", blue, "false"),
            machine("green-1", "a", green, "true"),
        ];
        let mut starting = DCSMachine::clone(&machines[0]);
        starting.spec.provider_id = None;
        machines.push(Arc::new(starting));
        let rule = |cluster: &str, name: &str, members: &[&str]| {
            (
                cluster.to_owned(),
                name.to_owned(),
                members
                    .iter()
                    .map(|name| (*name).to_owned())
                    .collect::<Vec<_>>(),
            )
        };
        assert_eq!(
            names(&machines, Role::ControlPlane),
            [
                rule("a", "capi-team-c-cp", &["cp-1", "cp-3"]),
                rule("b", "capi-team-c-cp", &["cp-2"])
            ]
        );
        assert_eq!(
            names(&machines, Role::Workers),
            [
                rule("a", "capi-team_blue", &["blue-1", "blue-2"]),
                rule("a", "capi-team_green", &["green-1"])
            ]
        );
    }

    #[test]
    fn keeps_name_of_rule_that_was_taken_over() {
        let mut infra = infra();
        assert_eq!(control_plane_rule(&infra), "capi-team-c-cp");
        let rule = ControlPlaneHAStatus {
            rule_name: Some("old".into()),
            ..Default::default()
        };
        infra.status = Some(crate::api::DCSClusterStatus {
            control_plane_ha: Some(rule),
            ..Default::default()
        });
        assert_eq!(control_plane_rule(&infra), "old");
        infra.status = None;
        infra.metadata.annotations = Some([(TAKEN_OVER.to_owned(), "old".to_owned())].into());
        assert_eq!(control_plane_rule(&infra), "old", "a move drops the status");
    }

    #[test]
    fn collects_known_rules_from_annotations_and_status() {
        let mut infra = infra();
        assert!(Role::ALL.iter().all(|role| role.known(&infra).is_empty()));
        let annotations = [
            (Role::ControlPlane, r#"["urn:1"]"#),
            (Role::Workers, r#"["urn:1/capi-team_blue"]"#),
        ];
        infra.metadata.annotations = Some(
            annotations
                .iter()
                .map(|(role, json)| (role.annotation().to_owned(), (*json).to_owned()))
                .collect(),
        );
        let rule = ControlPlaneHAStatus {
            cluster_urn: Some("urn:2".into()),
            ..Default::default()
        };
        infra.status = Some(crate::api::DCSClusterStatus {
            control_plane_ha: Some(rule),
            ..Default::default()
        });
        let key = |cluster: &str, name: &str| RuleKey {
            compute_cluster: cluster.into(),
            name: name.into(),
        };
        let control_plane = BTreeSet::from([
            key("urn:1", "capi-team-c-cp"),
            key("urn:2", "capi-team-c-cp"),
        ]);
        assert_eq!(Role::ControlPlane.known(&infra), control_plane);
        assert_eq!(
            Role::Workers.known(&infra),
            BTreeSet::from([key("urn:1", "capi-team_blue")])
        );
        for (role, json) in annotations {
            let records: Vec<_> = role
                .recorded(&infra)
                .iter()
                .map(|rule| rule.to_record(&infra))
                .collect();
            assert_eq!(serde_json::to_string(&records).unwrap(), json);
        }
    }

    #[test]
    fn reports_compute_cluster_of_single_rule_only() {
        let rules = |clusters: &[&str]| -> Rules {
            let members = vec![ControlPlaneHAMember::default(); 2];
            let key = |cluster: &&str| RuleKey {
                compute_cluster: (*cluster).to_owned(),
                name: "cp".into(),
            };
            clusters
                .iter()
                .map(|cluster| (key(cluster), members.clone()))
                .collect()
        };
        assert_eq!(status(rules(&[]), &[]), None);
        let one = status(rules(&["a"]), &[7]).unwrap();
        assert_eq!(
            (one.cluster_urn.as_deref(), one.rule_index),
            (Some("a"), Some(7))
        );
        let two = status(rules(&["a", "b"]), &[7, 1]).unwrap();
        assert_eq!(
            (two.cluster_urn, two.rule_index, two.members.unwrap().len()),
            (None, None, 4)
        );
    }

    #[test]
    fn polls_placement_often_in_first_minute() {
        let now: Timestamp = "2026-01-01T00:10:00Z".parse().unwrap();
        let reported = |status: &str, time: &str| Condition {
            type_: Role::ControlPlane.condition().into(),
            status: status.into(),
            last_transition_time: Time(time.parse().unwrap()),
            message: None,
            observed_generation: None,
            reason: None,
            severity: None,
        };
        assert_eq!(placement_poll_interval(None, now), SOON);
        assert_eq!(
            placement_poll_interval(Some(&reported("True", "2026-01-01T00:00:00Z")), now),
            SOON,
            "a member has just joined"
        );
        assert_eq!(
            placement_poll_interval(Some(&reported("False", "2026-01-01T00:09:30Z")), now),
            SOON
        );
        assert_eq!(
            placement_poll_interval(Some(&reported("False", "2026-01-01T00:08:00Z")), now),
            LATER
        );
    }

    #[test]
    fn only_its_own_mark_lets_a_doubtful_machine_join_a_rule() {
        assert!(needs_mark(Some(Claimant::Older), true));
        assert!(needs_mark(None, false));
        assert!(!needs_mark(Some(Claimant::Younger), true));
        let machine = machine("m", "a", (labels::CONTROL_PLANE, ""), "");
        for (resource, joins) in [
            (Some("team/m"), true),
            (Some("other/m"), false),
            (None, false),
        ] {
            let owner = resource.map(|resource| v1::Owner {
                resource: resource.to_owned(),
                ..v1::Owner::default()
            });
            let vm = v1::Machine {
                owner,
                ..v1::Machine::default()
            };
            assert_eq!(check_mark(&machine, &vm).is_ok(), joins, "{resource:?}");
        }
    }
}
