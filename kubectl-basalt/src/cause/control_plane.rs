//! Finds what stops a whole control plane, such as a restore or a lost quorum.

use cluster_api::{conditions::types::REMOTE_CONNECTION_PROBE, labels::SKIP_REMEDIATION};
use kube::ResourceExt;

use super::{
    Explainer, Finding, Rank, State,
    conditions::{IN_PROGRESS, recorded_time},
};
use crate::{
    cluster::{ClusterView, Group, MACHINE_RECORD, MachineView},
    object::{ObjectReference, condition, deleted, is_true},
    registry::Actor,
};

/// State of a VM that the site has not found, before the provider believes or doubts that.
const MISSING: &str = "is missing at the site";

impl Explainer<'_> {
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
    /// running VM. The cure for a single such machine, its deletion, would wait for the quorum.
    pub(super) fn lost_quorum(&self, view: &ClusterView<'_>) -> Option<Finding> {
        // The second reports a failure most of a minute before the first.
        let mut probes = [REMOTE_CONNECTION_PROBE, "ControlPlaneAvailable"]
            .into_iter()
            .filter_map(|type_| condition(view.object, type_));
        let probe = probes.find(|probe| probe.status != "True")?;
        let group = view.groups.iter().find(|group| group.is_control_plane)?;
        if group
            .owner?
            .data
            .pointer("/spec/kubeadmConfigSpec/clusterConfiguration/etcd/external")
            .is_some()
        {
            return None;
        }
        let has_node =
            |machine: &&MachineView<'_>| machine.object.data.pointer("/status/nodeRef").is_some();
        // A VM is deleted only after its member was removed.
        let has_member =
            |machine: &&MachineView<'_>| machine.infrastructure.and_then(deleted).is_none();
        let members: Vec<_> = group
            .machines
            .iter()
            .filter(has_node)
            .filter(has_member)
            .collect();
        let loss = |machine: &&MachineView<'_>| {
            let infrastructure = machine.infrastructure?;
            let state = match condition(infrastructure, "VMProvisioned")?.reason {
                "VMNotFound" => "is deleted",
                "VMNotRunning" => "does not run",
                // The provider waits half a minute before it reports that, because a site that
                // starts may not list a VM.
                _ => recorded_time(infrastructure, MACHINE_RECORD, "/missing_since")
                    .map(|_| MISSING)?,
            };
            Some((machine.object.name_any(), state))
        };
        let lost: Vec<_> = members.iter().filter_map(loss).collect();
        if lost.is_empty() || lost.len() * 2 < members.len() {
            return None;
        }
        let states: Vec<_> = lost
            .iter()
            .map(|(name, state)| format!("the VM of Machine {name} {state}"))
            .collect();
        let message = format!(
            "{} of {} members are lost: {}",
            lost.len(),
            members.len(),
            states.join(", ")
        );
        let certain = lost.iter().filter(|(_, state)| *state != MISSING).count();
        let cure = if certain * 2 < members.len() {
            "Check in DCS whether the VMs exist. The provider is still checking that. Do not \
             delete Machines."
        } else if probe.type_ != REMOTE_CONNECTION_PROBE {
            // That condition follows from the states of the VMs, so it does not confirm them.
            "Start the VMs in DCS. The API server has answered within the last minute, so ask \
             again before you restore anything. Do not delete Machines."
        } else {
            "Start the VMs in DCS. If they are lost, run `kubectl basalt restore CLUSTER \
             --repair`, or with `--snapshot latest` if none is left. Do not delete Machines."
        };
        Some(Finding {
            message,
            cause: "etcd has lost its quorum, because too few control plane VMs run.".to_owned(),
            cure: Some(cure.to_owned()),
            cure_with_class: None,
            waits_for: Actor::User,
            machines: lost.into_iter().map(|(name, _)| name).collect(),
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
