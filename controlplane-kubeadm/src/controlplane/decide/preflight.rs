//! Preflight checks: a Machine is added or removed only while the others are healthy, because a
//! change on top of a failure can cost etcd its quorum.

use cluster_api::messages::{HAS_SERVED, LAST_KEEPALIVED, NOT_A_NODE};

use super::{
    super::{
        facts::{Facts, MachineFact},
        verdict::Hold,
    },
    members,
    projection::{Change, can_etcd_spare, has_etcd_quorum_after, has_healthy_components_after},
};
use crate::api::names::{SERVED, machine};

/// Failed preflight checks of a scale operation or a rollout. The conditions `ScalingUp`,
/// `ScalingDown` and `RollingOut` show them to users.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PreflightCheckResults {
    /// The topology has yet to set this version.
    pub pending_version: Option<String>,
    /// A certificate Secret is missing or could not be read.
    pub certificates_missing: bool,
    /// The cluster has served, and no Machine has its data any more.
    pub data_lost: bool,
    /// Core Cluster API is still connected to the API server of a deleted Machine.
    pub earlier_connection: bool,
    /// It is not known yet which Machines have old credentials.
    pub revisions_unknown: bool,
    /// A Machine is being deleted.
    pub machine_deleting: bool,
    /// A static pod is unhealthy.
    pub components_unhealthy: bool,
    /// An etcd member is unhealthy.
    pub etcd_unhealthy: bool,
    /// Names of Machines that should have become Nodes by now.
    pub failed_to_join: Vec<String>,
    /// Name of the Machine to remove, if no other one could serve the virtual address.
    pub last_keepalived: Option<Box<str>>,
    /// Why etcd cannot be upgraded together with Kubernetes.
    pub etcd_upgrade_refusal: Option<String>,
    /// Why no new Machine could start.
    pub no_successor: Option<String>,
    /// Why a runtime extension holds the rollout.
    pub hold: Option<Box<Hold>>,
}

impl PreflightCheckResults {
    /// Whether any check failed.
    pub fn is_blocked(&self) -> bool {
        *self != Self::default()
    }

    /// Drops the checks that concern the health of Machines.
    fn without_health(self) -> Self {
        Self {
            components_unhealthy: false,
            etcd_unhealthy: false,
            failed_to_join: Vec::new(),
            ..self
        }
    }

    /// Formats the failed checks for condition messages, one line per check.
    pub fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        if let Some(version) = &self.pending_version {
            lines.push(format!(
                "* waiting for a version upgrade to {version} to be propagated"
            ));
        }
        if self.data_lost {
            lines.push(format!(
                "* the cluster {HAS_SERVED}, and a new Machine would have an empty etcd: restore \
                 the Machines if their VMs exist, or restore a snapshot with `kubectl basalt \
                 restore`; if it is new, remove the annotation {SERVED}"
            ));
        }
        let causes = [
            (
                self.machine_deleting,
                "* waiting for a control plane Machine to complete deletion",
            ),
            (
                self.earlier_connection,
                "* waiting for Cluster API to disconnect from the previous API server",
            ),
            (
                self.revisions_unknown,
                "* waiting for the status of the CredentialRotation and the KubeadmConfigs",
            ),
            (
                self.certificates_missing,
                "* waiting for cluster certificates to become available",
            ),
            (
                self.components_unhealthy,
                "* waiting for control plane components to become healthy",
            ),
            (
                self.etcd_unhealthy,
                "* waiting for etcd cluster to become healthy",
            ),
        ];
        lines.extend(
            causes
                .iter()
                .filter(|(holds, _)| *holds)
                .map(|(_, line)| (*line).to_owned()),
        );
        lines.extend(self.failed_to_join.iter().map(|name| {
            format!(
                "* Machine {name} {NOT_A_NODE}: correct the spec, or delete the Machine to \
                 recreate it"
            )
        }));
        lines.extend(self.last_keepalived.iter().map(|name| {
            format!(
                "* Machine {name} {LAST_KEEPALIVED}: repair that of another Machine; delete \
                 {name} only if something else serves the virtual address"
            )
        }));
        lines.extend(
            self.etcd_upgrade_refusal
                .iter()
                .chain(&self.no_successor)
                .chain(self.hold.as_ref().map(|hold| &hold.message))
                .map(|cause| format!("* {cause}")),
        );
        lines
    }
}

/// Checks whether a Machine may be added.
pub fn scale_up(facts: &Facts) -> PreflightCheckResults {
    let blocked = check(facts, true, None);
    let unhealthy = blocked.components_unhealthy || blocked.etcd_unhealthy;
    // The replacement of a broken Machine must not wait for a second broken one, as long as the
    // healthy Machines keep etcd's quorum while the new one joins.
    let relaxed = unhealthy
        && facts.remediation.is_some()
        && has_healthy_components_after(facts, Change::Add)
        && (!facts.managed_etcd()
            || has_members(facts) && has_etcd_quorum_after(facts, Change::Add));
    if relaxed {
        blocked.without_health()
    } else {
        blocked
    }
}

/// Checks whether this Machine may be removed.
pub fn scale_down(facts: &Facts, leaving: &MachineFact) -> PreflightCheckResults {
    let mut blocked = check(facts, false, Some(&leaving.name));
    // A Machine that never became a Node runs no component. Its removal must not wait for another
    // Machine like it. Nor must that of an outdated Machine whose components have failed, as long
    // as etcd keeps its quorum.
    let is_broken = !leaving.is_up_to_date()
        && members::is_broken(facts, leaving)
        && leaving.node.is_some()
        && (!facts.managed_etcd() || can_etcd_spare(facts, leaving));
    let carries_nothing = (members::failed_to_join(facts, leaving) || is_broken)
        && has_healthy_components_after(facts, Change::Remove(&leaving.name));
    if carries_nothing {
        blocked = blocked.without_health();
    }
    // Otherwise a rollout to machines that cannot pull keepalived would end without the address.
    // A failed pod blocks nothing else, because a rollout is also its cure.
    let serving = facts
        .machines
        .iter()
        .filter(|other| other.is_true(machine::KEEPALIVED));
    if !blocked.is_blocked() && serving.map(|other| &other.name).eq([&leaving.name]) {
        blocked.last_keepalived = Some(leaving.name.as_str().into());
    }
    blocked
}

/// Checks whether a Machine may be updated in place.
pub fn update(facts: &Facts) -> PreflightCheckResults {
    check(facts, false, None)
}

fn has_members(facts: &Facts) -> bool {
    facts
        .etcd
        .view()
        .is_some_and(|view| !view.members.is_empty())
}

/// Returns the first check that fails; checks of health are returned together.
fn check(facts: &Facts, adds: bool, except: Option<&str>) -> PreflightCheckResults {
    if facts.machines.is_empty() {
        return PreflightCheckResults::default();
    }
    if facts.pending_version.is_some() {
        return PreflightCheckResults {
            pending_version: facts.pending_version.clone(),
            ..PreflightCheckResults::default()
        };
    }
    if adds && !facts.certificates_available {
        return PreflightCheckResults {
            certificates_missing: true,
            ..PreflightCheckResults::default()
        };
    }
    if facts.machines.iter().any(MachineFact::is_deleting) {
        return PreflightCheckResults {
            machine_deleting: true,
            ..PreflightCheckResults::default()
        };
    }
    let remaining: Vec<_> = facts
        .machines
        .iter()
        .filter(|machine| except != Some(machine.name.as_str()))
        .collect();
    let managed = facts.managed_etcd();
    let etcd_is_healthy = |machine: &MachineFact| {
        machine.is_true(machine::ETCD_POD) && machine.is_true(machine::ETCD_MEMBER)
    };
    let failed = remaining
        .iter()
        .filter(|machine| members::failed_to_join(facts, machine));
    PreflightCheckResults {
        failed_to_join: failed.map(|machine| machine.name.clone()).collect(),
        components_unhealthy: remaining
            .iter()
            .any(|machine| machine.node.is_none() || !machine.has_healthy_pods(false)),
        etcd_unhealthy: managed
            && remaining
                .iter()
                .any(|machine| machine.node.is_none() || !etcd_is_healthy(machine)),
        ..PreflightCheckResults::default()
    }
}
