//! Finds what stops a whole control plane, such as a restore or a lost quorum.

use cluster_api::{conditions::types::REMOTE_CONNECTION_PROBE, labels::SKIP_REMEDIATION};
use kube::ResourceExt;

use super::{Etcd, Explainer, Finding, Member, Rank, State, Vm, conditions::IN_PROGRESS};
use crate::{
    cluster::{ClusterView, Group, MachineView},
    object::{Condition, ObjectReference, condition, is_true},
    registry::{Actor, Meaning},
};

impl Explainer<'_> {
    pub(super) fn nearly_full_etcd(&self, view: &ClusterView<'_>) -> Option<Finding> {
        let control_plane = view.control_plane()?;
        Some(self.finding(
            control_plane,
            &condition(control_plane, "EtcdNearlyFull")?,
            None,
        ))
    }

    /// Reports a running rotation of credentials. Each change of a Machine counts as its progress.
    pub(super) fn rotation(&self, view: &ClusterView<'_>) -> Option<Finding> {
        let group = view.groups.iter().find(|group| group.is_control_plane)?;
        let control_plane = group.owner?;
        let rotating = condition(control_plane, "Rotating")?;
        let changes = view.groups.iter().filter_map(Group::last_change);
        let changed = changes.chain(rotating.since).max();
        Some(self.finding(control_plane, &rotating, changed))
    }

    /// Returns the causes that stop a control plane, each once, whatever else it and its Machines
    /// report.
    pub(super) fn control_plane_causes(&self, group: &Group<'_>) -> Vec<Finding> {
        // The conditions of a paused control plane may be outdated.
        let Some(owner) = group.owner.filter(|owner| !is_true(owner, "Paused")) else {
            return Vec::new();
        };
        let rotating =
            condition(owner, "Rotating").map(|rotating| self.finding(owner, &rotating, None));
        let of_machines = group.machines.iter().flat_map(|machine| {
            let findings = self.check(machine.object, None).into_iter();
            findings.map(|finding| Finding {
                machines: [machine.object.name_any()].into(),
                ..finding
            })
        });
        let all = rotating
            .into_iter()
            .chain(self.check(owner, None))
            .chain(of_machines);
        let mut causes: Vec<Finding> = Vec::new();
        for finding in all.filter(|finding| finding.rank == Rank::ControlPlane) {
            match causes.iter_mut().find(|known| known.cause == finding.cause) {
                Some(known) => known.machines.extend(finding.machines),
                None => causes.push(finding),
            }
        }
        causes
    }

    /// Reports a restore that runs, and what holds up its new Machine. All else is expected to fail
    /// until it ends.
    pub(super) fn restore(&self, view: &ClusterView<'_>) -> Option<Vec<Finding>> {
        let group = view.groups.iter().find(|group| group.is_control_plane)?;
        let restoring = self.finding(
            group.owner?,
            &condition(group.owner?, "Restoring")?,
            group.last_change(),
        );
        let is_new = |machine: &&MachineView<'_>| {
            machine.object.annotations().contains_key(SKIP_REMEDIATION)
        };
        let new = group
            .machines
            .iter()
            .filter(is_new)
            .filter_map(|machine| self.machine(machine));
        let causes = self.control_plane_causes(group).into_iter();
        let certificates = causes.filter(|cause| cause.condition == "CertificatesAvailable");
        Some(
            new.filter(|finding| finding.state == State::Blocked)
                .chain([restoring])
                .chain(certificates)
                .collect(),
        )
    }

    /// Reports a cluster that does not answer because half of its etcd members or more have no
    /// VM that is known to run. The cure for a single such machine, its deletion, would wait for
    /// the quorum.
    pub(super) fn lost_quorum(&self, view: &ClusterView<'_>) -> Option<Finding> {
        // The second reports a failure most of a minute before the first.
        let mut probes = [REMOTE_CONNECTION_PROBE, "ControlPlaneAvailable"]
            .into_iter()
            .filter_map(|type_| condition(view.object, type_));
        let probe = probes.find(|probe| probe.status != "True")?;
        let members = Etcd::of(view).members;
        let lost: Vec<_> = members
            .iter()
            .filter(|member| member.vm != Vm::Running)
            .collect();
        if lost.is_empty() || lost.len() * 2 < members.len() {
            return None;
        }
        let describe = |member: &&Member| {
            let state = match member.vm {
                Vm::Deleted => "is deleted",
                Vm::Missing => "is missing at the site",
                Vm::Unknown => "is in an unknown state",
                Vm::Stopped | Vm::Running => "does not run",
            };
            format!("the VM of Machine {} {state}", member.name)
        };
        let states: Vec<_> = lost.iter().map(describe).collect();
        let down = lost
            .iter()
            .filter(|member| member.vm != Vm::Unknown)
            .count();
        let entry = Condition {
            type_: "quorum",
            reason: if down == members.len() {
                "AllLost"
            } else if down * 2 >= members.len() {
                "Lost"
            } else {
                "Doubtful"
            },
            ..probe
        };
        let Meaning::Problem(problem) = self.registry.find("Etcd", &entry)? else {
            return None;
        };
        let verb = if down == lost.len() { "are" } else { "may be" };
        Some(Finding {
            message: format!(
                "{} of {} members {verb} lost: {}",
                lost.len(),
                members.len(),
                states.join(", ")
            ),
            cause: problem.cause.clone(),
            problem: Some(*problem.clone()),
            waits_for: problem.waits,
            machines: lost.iter().map(|member| member.name.clone()).collect(),
            state: State::Blocked,
            rank: Rank::Prerequisite,
            ..self.finding(view.object, &probe, None)
        })
    }
}

impl Finding {
    /// Returns whether another finding repeats this cause of a control plane, or is known to follow
    /// from it.
    pub(super) fn explains(&self, other: &Self, control_plane: &Group<'_>) -> bool {
        let is_of_owner = control_plane
            .owner
            .is_some_and(|owner| ObjectReference::of(owner) == other.object);
        let is_stopped_step =
            other.waits_for == Actor::Time && IN_PROGRESS.contains(&other.condition.as_str());
        let lacks_machines = other.reason == "ConnectionDown" && control_plane.machines.is_empty();
        let lacks_certificates =
            self.condition == "CertificatesAvailable" && other.condition == self.condition;
        other.cause == self.cause
            || lacks_certificates
            || is_of_owner && (is_stopped_step || lacks_machines)
    }
}
