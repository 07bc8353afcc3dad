//! Maintains the DRS exclusion rules, which keep VMs on different hosts: those of the control plane, and those of workers
//! with the anti-affinity annotation. A rule applies to one compute cluster, so a group of machines may need several.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use cluster_api::{conditions::ConditionUpdate, labels};
use dcs_proto::{MachineError, error::Reason};
use jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;
use manager::ReconcileError;

use super::{ClusterContext, ClusterReconciler, observe::shared_hosts};
use crate::{
    api::{
        ANTI_AFFINITY, Condition, DCSCluster, DCSMachine,
        cluster::{ControlPlaneHAMember, ControlPlaneHAStatus},
        condition,
    },
    disks::record::DiskKey,
    machine::MachineRecord,
    site::Site,
};

/// Annotation of a `DCSCluster` with the name of rules that were taken over from another implementation of this API.
pub const TAKEN_OVER: &str = "infrastructure.cluster.x-k8s.io/dcs-rule-name";
/// Maximum length of a rule's name.
const NAME_LIMIT: usize = 255;
/// Delay before the next attempt after the site refused a change.
pub(super) const RETRY_DELAY: Duration = Duration::from_secs(60);
/// Poll interval while VMs share a host: first `SOON`, after a minute `LATER`. DCS moves VMs within a minute or not at
/// all.
const SOON: Duration = Duration::from_secs(10);
const LATER: Duration = Duration::from_secs(60);

/// Role of machines in their cluster. The rules of a role share a condition and an annotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Machines of the control plane.
    ControlPlane,
    /// Workers with the anti-affinity annotation.
    Workers,
}

/// Identifies a rule at the site.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RuleKey {
    /// URN of the compute cluster.
    pub(super) compute_cluster: String,
    pub(super) name: String,
}

/// Members of each rule.
pub(super) type Rules = BTreeMap<RuleKey, Vec<ControlPlaneHAMember>>;

/// Result of reconciling the rules of a role.
pub(super) struct RuleOutcome {
    /// Status of the control plane's rules.
    pub(super) status: Option<ControlPlaneHAStatus>,
    pub(super) condition: Option<ConditionUpdate>,
    pub(super) requeue_after: Option<Duration>,
}

impl Role {
    /// All roles.
    pub const ALL: [Self; 2] = [Self::ControlPlane, Self::Workers];

    /// Annotation of a `DCSCluster` with the rules that may exist, as a JSON list. It is written before the rules. Unlike
    /// the status, it survives `clusterctl move`.
    pub fn annotation(self) -> &'static str {
        match self {
            Self::ControlPlane => "infrastructure.cluster.x-k8s.io/dcs-rule-clusters",
            Self::Workers => "infrastructure.cluster.x-k8s.io/dcs-worker-rules",
        }
    }

    /// Type of the condition that reports the rules.
    pub(super) const fn condition(self) -> &'static str {
        match self {
            Self::ControlPlane => "ControlPlaneHAReady",
            Self::Workers => "WorkerAntiAffinityReady",
        }
    }

    /// Returns the condition for an error of the site.
    pub(super) fn failed(self, error: &MachineError) -> ConditionUpdate {
        let reason = match self {
            Self::ControlPlane => "ControlPlaneHAFailed",
            Self::Workers => "WorkerAntiAffinityFailed",
        };
        ConditionUpdate::new(self.condition(), false, reason, error.to_string())
    }

    fn pending(self, message: impl Into<String>) -> ConditionUpdate {
        let reason = match self {
            Self::ControlPlane => "ControlPlaneHAPending",
            Self::Workers => "WorkerAntiAffinityPending",
        };
        ConditionUpdate::new(self.condition(), false, reason, message)
    }

    /// Returns the rules in the annotation.
    pub(super) fn recorded(self, infra: &DCSCluster) -> BTreeSet<RuleKey> {
        let json = infra.annotations().get(self.annotation());
        let rules: Vec<String> = json.and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default();
        rules.iter().map(|rule| RuleKey::from_record(rule, infra)).collect()
    }

    /// Returns the rules that may exist at the site.
    pub(super) fn known(self, infra: &DCSCluster) -> BTreeSet<RuleKey> {
        let reported = current_status(infra).filter(|_| self == Self::ControlPlane).and_then(|rule| rule.cluster_urn);
        let reported = reported.map(|compute_cluster| RuleKey { compute_cluster, name: control_plane_rule(infra) });
        self.recorded(infra).into_iter().chain(reported).collect()
    }
}

impl RuleKey {
    /// Parses an item of the annotation: the URN of the compute cluster and, unless it is the rule of the control plane,
    /// a slash and the name.
    fn from_record(record: &str, infra: &DCSCluster) -> Self {
        let (compute_cluster, name) = match record.split_once('/') {
            Some((compute_cluster, name)) => (compute_cluster, name.to_owned()),
            None => (record, control_plane_rule(infra)),
        };
        Self { compute_cluster: compute_cluster.to_owned(), name }
    }

    /// Returns the item of the annotation for this rule.
    pub(super) fn to_record(&self, infra: &DCSCluster) -> String {
        if self.name == control_plane_rule(infra) {
            return self.compute_cluster.clone();
        }
        format!("{}/{}", self.compute_cluster, self.name)
    }
}

impl ClusterReconciler {
    /// Reconciles the rules of a role with its VMs, and reverts changes that were made at the site.
    pub(super) async fn reconcile_rules(
        &self,
        context: &ClusterContext,
        site: &Site,
        role: Role,
    ) -> Result<RuleOutcome, ReconcileError> {
        if let Some(machine) = context.machines.iter().find(|machine| is_unrecorded(&context.infra, machine, role)) {
            let message = format!("waiting until the VM of DCSMachine {} has been read", machine.name_any());
            let (status, condition) = (current_status(&context.infra), Some(role.pending(message)));
            return Ok(RuleOutcome { status, condition, requeue_after: None });
        }
        let members = members(&context.infra, &context.machines, role);
        let count: usize = members.values().map(Vec::len).sum();
        let rules: Rules = members.into_iter().filter(|(_, members)| members.len() > 1).collect();
        let indexes = match self.apply_rules(context, site, role, &rules).await? {
            Ok(indexes) => indexes,
            Err(error) => {
                let condition = role.failed(&error);
                if matches!(error.reason, Reason::Conflict | Reason::Invalid | Reason::Unsupported) {
                    self.emit_warning(context, "KeepingRule", &condition.reason, &condition.message).await;
                }
                let (status, requeue_after) = (current_status(&context.infra), Some(RETRY_DELAY));
                return Ok(RuleOutcome { status, condition: Some(condition), requeue_after });
            }
        };
        let reported = context.infra.status.as_ref();
        let reported = reported.and_then(|status| condition(&status.conditions, role.condition()));
        let (condition, requeue_after) = match role {
            Role::ControlPlane if !is_enabled(&context.infra) => (None, None),
            Role::ControlPlane if count < 2 => {
                (Some(role.pending("the rule needs at least two control plane machines")), None)
            }
            // A reported condition is kept: without workers in rules, it is true.
            Role::Workers if count == 0 && reported.is_none() => (None, None),
            _ => {
                let (condition, requeue_after) = self.check_placement(site, role, &rules, reported).await;
                (Some(condition), requeue_after)
            }
        };
        Ok(RuleOutcome { status: status(rules, &indexes), condition, requeue_after })
    }

    /// Deletes rules that are not needed, and creates or corrects the others. Returns their indexes at the site.
    async fn apply_rules(
        &self,
        context: &ClusterContext,
        site: &Site,
        role: Role,
        rules: &Rules,
    ) -> Result<Result<Vec<i64>, MachineError>, ReconcileError> {
        if let Err(error) = self.delete_rules_except(context, site, role, &rules.keys().cloned().collect()).await? {
            return Ok(Err(error));
        }
        let mut indexes = Vec::new();
        for (key, members) in rules {
            let urns: BTreeSet<String> = members.iter().filter_map(|member| member.vm_urn.clone()).collect();
            let rule = match site.find_exclusion_rule(&key.compute_cluster, &key.name).await {
                Ok(Some(rule)) if urns.iter().eq(&BTreeSet::from_iter(rule.machine_urns.clone())) => Ok(rule),
                Ok(_) => self.put_rule(context, site, key, urns).await?,
                Err(error) => Err(error),
            };
            match rule {
                Ok(rule) => indexes.push(rule.index),
                Err(error) => return Ok(Err(error)),
            }
        }
        Ok(Ok(indexes))
    }

    /// Checks whether the members of each rule run on different hosts. Returns the condition and the delay before the
    /// next check.
    async fn check_placement(
        &self,
        site: &Site,
        role: Role,
        rules: &Rules,
        reported: Option<&Condition>,
    ) -> (ConditionUpdate, Option<Duration>) {
        let mut shared = Vec::new();
        for members in rules.values() {
            match shared_hosts(site, members).await {
                Ok(found) => shared.extend(found),
                Err(error) => return (role.failed(&error), Some(RETRY_DELAY)),
            }
        }
        if shared.is_empty() {
            return (ConditionUpdate::new_true(role.condition(), role.condition()), None);
        }
        let message = format!(
            "PlacementNotConverged: {}; waiting until DCS migrates VMs. This requires automatic DRS, and a host for \
             each machine",
            shared.join(", ")
        );
        (role.pending(message), Some(placement_poll_interval(reported, self.clock.now())))
    }
}

/// Returns the reported rules of the control plane.
pub(super) fn current_status(infra: &DCSCluster) -> Option<ControlPlaneHAStatus> {
    infra.status.as_ref()?.control_plane_ha.clone()
}

/// Returns the status for these rules of the control plane.
fn status(rules: Rules, indexes: &[i64]) -> Option<ControlPlaneHAStatus> {
    let key = rules.keys().next().cloned()?;
    let is_single = rules.len() == 1;
    Some(ControlPlaneHAStatus {
        cluster_urn: is_single.then_some(key.compute_cluster),
        members: Some(rules.into_values().flatten().collect()),
        rule_index: indexes.first().copied().filter(|_| is_single),
        rule_name: Some(key.name),
    })
}

fn is_enabled(infra: &DCSCluster) -> bool {
    infra.spec.control_plane_ha.as_ref().and_then(|ha| ha.enabled) == Some(true)
}

/// Returns the role of a machine, or `None` if its VM belongs in no rule.
pub(super) fn role(machine: &DCSMachine) -> Option<Role> {
    let (labels, spec) = (machine.labels(), &machine.spec);
    if machine.metadata.deletion_timestamp.is_some() || spec.provider_id.is_none() || spec.vm_urn.is_none() {
        return None;
    }
    if labels.contains_key(labels::CONTROL_PLANE) {
        return Some(Role::ControlPlane);
    }
    let is_worker = labels.contains_key(labels::DEPLOYMENT_NAME);
    let is_selected = machine.annotations().get(ANTI_AFFINITY).is_some_and(|value| value == "true");
    (is_worker && is_selected).then_some(Role::Workers)
}

/// Returns the VMs of a role that must run on different hosts, by compute cluster and name of the rule.
fn members(infra: &DCSCluster, machines: &[Arc<DCSMachine>], of: Role) -> Rules {
    let mut members = Rules::new();
    if of == Role::ControlPlane && !is_enabled(infra) {
        return members;
    }
    for machine in machines.iter().filter(|machine| role(machine) == Some(of)) {
        let record = MachineRecord::from_machine(machine).unwrap_or_default();
        let Some(placement) = record.placement else { continue };
        let name = match of {
            Role::ControlPlane => control_plane_rule(infra),
            Role::Workers => worker_rule(machine),
        };
        let member =
            ControlPlaneHAMember { machine_name: Some(machine.name_any()), vm_urn: machine.spec.vm_urn.clone() };
        members.entry(RuleKey { compute_cluster: placement.compute_cluster, name }).or_default().push(member);
    }
    members
}

/// Returns whether a member of the control plane's rules is being taken over, so that its compute cluster is not recorded
/// yet. The rules must not be changed before.
fn is_unrecorded(infra: &DCSCluster, machine: &DCSMachine, of: Role) -> bool {
    if of != Role::ControlPlane || !is_enabled(infra) || machine.metadata.deletion_timestamp.is_some() {
        return false;
    }
    if machine.spec.provider_id.is_some() {
        return role(machine) == Some(of)
            && MachineRecord::from_machine(machine).is_ok_and(|record| record.placement.is_none());
    }
    let members = current_status(infra).and_then(|rule| rule.members).unwrap_or_default();
    machine.spec.vm_urn.is_some() && members.iter().any(|member| member.vm_urn == machine.spec.vm_urn)
}

/// Returns the name of the control plane's rules. Rules that another implementation of this API created keep their name.
pub fn control_plane_rule(infra: &DCSCluster) -> String {
    let reported = || current_status(infra)?.rule_name.filter(|name| !name.is_empty());
    let known = infra.annotations().get(TAKEN_OVER).cloned().or_else(reported);
    known.unwrap_or_else(|| default_name(infra))
}

/// Returns the name of the rules that this provider creates for a control plane.
pub(super) fn default_name(infra: &DCSCluster) -> String {
    shortened(format!("capi-{}-{}-cp", infra.namespace().unwrap_or_default(), infra.name_any()))
}

/// Returns the name of the rules of a worker's `MachineDeployment`. The underscore distinguishes it from that of a control
/// plane.
fn worker_rule(machine: &DCSMachine) -> String {
    let deployment = machine.labels().get(labels::DEPLOYMENT_NAME).cloned().unwrap_or_default();
    shortened(format!("capi-{}_{deployment}", machine.namespace().unwrap_or_default()))
}

fn shortened(name: String) -> String {
    if name.len() <= NAME_LIMIT {
        return name;
    }
    // Kubernetes names are ASCII, so the name can be cut anywhere. The hash keeps long names unique.
    DiskKey::new(&name, 0).volume_name(&name[..NAME_LIMIT - 9])
}

/// Returns the delay before the placement of the VMs is checked again.
fn placement_poll_interval(reported: Option<&Condition>, now: Timestamp) -> Duration {
    let pending = reported.filter(|condition| condition.status != "True");
    let since = pending.map_or(SignedDuration::ZERO, |pending| now.duration_since(pending.last_transition_time.0));
    if since < SignedDuration::from_mins(1) { SOON } else { LATER }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use serde_json::json;

    use super::*;

    fn infra() -> DCSCluster {
        let mut infra = DCSCluster::new("c", crate::api::DCSClusterSpec::default());
        infra.metadata.namespace = Some("team".into());
        infra.spec.control_plane_ha = Some(crate::api::cluster::ControlPlaneHA { enabled: Some(true) });
        infra
    }

    fn machine(name: &str, compute_cluster: &str, label: (&str, &str), anti_affinity: &str) -> Arc<DCSMachine> {
        let placement = crate::machine::record::Placement {
            compute_cluster: compute_cluster.to_owned(),
            ..crate::machine::record::Placement::default()
        };
        let record = MachineRecord { placement: Some(placement), ..MachineRecord::default() }.to_annotation();
        let metadata = json!({
            "name": name, "namespace": "team", "labels": {label.0: label.1},
            "annotations": {crate::machine::record::ANNOTATION: record, ANTI_AFFINITY: anti_affinity},
        });
        let mut machine = DCSMachine::new(name, crate::api::DCSMachineSpec::default());
        machine.metadata = serde_json::from_value(metadata).unwrap();
        (machine.spec.vm_urn, machine.spec.provider_id) = (Some(format!("urn:{name}")), Some(name.to_owned()));
        Arc::new(machine)
    }

    /// Returns the members of each rule, by compute cluster and name.
    fn names(machines: &[Arc<DCSMachine>], role: Role) -> Vec<(String, String, Vec<String>)> {
        let members = members(&infra(), machines, role).into_iter();
        let name = |member: ControlPlaneHAMember| member.machine_name.unwrap();
        members.map(|(key, of)| (key.compute_cluster, key.name, of.into_iter().map(name).collect())).collect()
    }

    #[test]
    fn groups_machines_by_compute_cluster_and_deployment() {
        let (control_plane, blue, green) =
            ((labels::CONTROL_PLANE, ""), (labels::DEPLOYMENT_NAME, "blue"), (labels::DEPLOYMENT_NAME, "green"));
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
            (cluster.to_owned(), name.to_owned(), members.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>())
        };
        assert_eq!(
            names(&machines, Role::ControlPlane),
            [rule("a", "capi-team-c-cp", &["cp-1", "cp-3"]), rule("b", "capi-team-c-cp", &["cp-2"])]
        );
        assert_eq!(
            names(&machines, Role::Workers),
            [rule("a", "capi-team_blue", &["blue-1", "blue-2"]), rule("a", "capi-team_green", &["green-1"])]
        );
    }

    #[test]
    fn keeps_name_of_rule_that_was_taken_over() {
        let mut infra = infra();
        assert_eq!(control_plane_rule(&infra), "capi-team-c-cp");
        let rule = ControlPlaneHAStatus { rule_name: Some("old".into()), ..Default::default() };
        infra.status = Some(crate::api::DCSClusterStatus { control_plane_ha: Some(rule), ..Default::default() });
        assert_eq!(control_plane_rule(&infra), "old");
        infra.status = None;
        infra.metadata.annotations = Some([(TAKEN_OVER.to_owned(), "old".to_owned())].into());
        assert_eq!(control_plane_rule(&infra), "old", "a move drops the status");
    }

    #[test]
    fn collects_known_rules_from_annotations_and_status() {
        let mut infra = infra();
        assert!(Role::ALL.iter().all(|role| role.known(&infra).is_empty()));
        let annotations = [(Role::ControlPlane, r#"["urn:1"]"#), (Role::Workers, r#"["urn:1/capi-team_blue"]"#)];
        infra.metadata.annotations =
            Some(annotations.iter().map(|(role, json)| (role.annotation().to_owned(), (*json).to_owned())).collect());
        let rule = ControlPlaneHAStatus { cluster_urn: Some("urn:2".into()), ..Default::default() };
        infra.status = Some(crate::api::DCSClusterStatus { control_plane_ha: Some(rule), ..Default::default() });
        let key = |cluster: &str, name: &str| RuleKey { compute_cluster: cluster.into(), name: name.into() };
        let control_plane = BTreeSet::from([key("urn:1", "capi-team-c-cp"), key("urn:2", "capi-team-c-cp")]);
        assert_eq!(Role::ControlPlane.known(&infra), control_plane);
        assert_eq!(Role::Workers.known(&infra), BTreeSet::from([key("urn:1", "capi-team_blue")]));
        for (role, json) in annotations {
            let records: Vec<_> = role.recorded(&infra).iter().map(|rule| rule.to_record(&infra)).collect();
            assert_eq!(serde_json::to_string(&records).unwrap(), json);
        }
    }

    #[test]
    fn reports_compute_cluster_of_single_rule_only() {
        let rules = |clusters: &[&str]| -> Rules {
            let members = vec![ControlPlaneHAMember::default(); 2];
            let key = |cluster: &&str| RuleKey { compute_cluster: (*cluster).to_owned(), name: "cp".into() };
            clusters.iter().map(|cluster| (key(cluster), members.clone())).collect()
        };
        assert_eq!(status(rules(&[]), &[]), None);
        let one = status(rules(&["a"]), &[7]).unwrap();
        assert_eq!((one.cluster_urn.as_deref(), one.rule_index), (Some("a"), Some(7)));
        let two = status(rules(&["a", "b"]), &[7, 1]).unwrap();
        assert_eq!((two.cluster_urn, two.rule_index, two.members.unwrap().len()), (None, None, 4));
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
        assert_eq!(placement_poll_interval(Some(&reported("False", "2026-01-01T00:09:30Z")), now), SOON);
        assert_eq!(placement_poll_interval(Some(&reported("False", "2026-01-01T00:08:00Z")), now), LATER);
    }
}
