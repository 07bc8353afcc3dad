//! Names a failed host, datastore or manager once, with the Machines that it holds up.

use std::collections::BTreeSet;

use cluster_api::conditions::types::REMOTE_CONNECTION_PROBE;
use kube::{ResourceExt, core::DynamicObject};
use serde::{Deserialize, Serialize};

use super::{Explainer, Finding, Rank, State};
use crate::{
    cluster::{ClusterView, MachineView},
    object::{Condition, condition, deleted, is_true, text},
    registry::Meaning,
};

/// Reason of a `DCSMachine` whose VM the manager does not find, while the provider doubts that
/// answer.
const LOSS_UNCONFIRMED: &str = "VMLossUnconfirmed";
/// Reason of any object whose call the manager does not answer.
const UNREACHABLE: &str = "SiteUnreachable";
/// Kind of the manager in `status.heldUpBy`.
const MANAGER: &str = "Manager";

/// A part of a site, as `status.heldUpBy` of a `DCSMachine` names it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SitePart {
    /// `Host`, `ComputeCluster`, `Datastore` or `Manager`.
    pub kind: String,
    /// Its name at the site. The manager has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
}

impl SitePart {
    fn manager() -> Self {
        Self {
            kind: MANAGER.to_owned(),
            name: None,
        }
    }
}

impl Explainer<'_> {
    /// Reports a manager that does not find VMs which may still exist.
    pub(super) fn doubted_manager(&self, view: &ClusterView<'_>) -> Option<Finding> {
        let doubts = view
            .machines()
            .filter_map(|machine| self.about_manager(machine, LOSS_UNCONFIRMED));
        let mut found = Vec::new();
        for doubt in doubts {
            merge(&mut found, doubt);
        }
        found.pop()
    }

    /// Adds a finding for each part of the site that holds Machines up. `found` has those of the
    /// `DCSCluster`, which may name the manager already. Returns the names of the Machines.
    pub(super) fn add_site_faults(
        &self,
        view: &ClusterView<'_>,
        found: &mut Vec<Finding>,
    ) -> BTreeSet<String> {
        for finding in found
            .iter_mut()
            .filter(|finding| finding.reason == UNREACHABLE)
        {
            finding.held_up_by = Some(SitePart::manager());
        }
        let is_reachable = is_true(view.object, REMOTE_CONNECTION_PROBE);
        // The provider notices a recovery up to a minute later than core Cluster API.
        let works = |machine: &MachineView<'_>| {
            is_reachable && machine.is_ready() && deleted(machine.object).is_none()
        };
        let mut names = BTreeSet::new();
        for machine in view.machines().filter(|machine| !works(machine)) {
            if let Some(fault) = self
                .about_manager(machine, UNREACHABLE)
                .or_else(|| self.reported_fault(machine))
            {
                names.insert(machine.object.name_any());
                merge(found, fault);
            }
        }
        names
    }

    /// Returns the condition of a machine that has a reason, as a finding about the manager.
    fn about_manager(&self, machine: &MachineView<'_>, reason: &str) -> Option<Finding> {
        let findings = self.check(reconciled_infrastructure(machine)?, None);
        let finding = findings
            .into_iter()
            .find(|finding| finding.reason == reason)?;
        Some(held_up(finding, SitePart::manager(), machine))
    }

    /// Returns the finding for `status.heldUpBy` of a machine.
    fn reported_fault(&self, machine: &MachineView<'_>) -> Option<Finding> {
        let infrastructure = reconciled_infrastructure(machine)?;
        // A person has answered the failure, and the condition reports what remains.
        if condition(infrastructure, "VMStopPending")
            .is_some_and(|stop| stop.reason == "AssumedOff")
        {
            return None;
        }
        let part = SitePart::deserialize(infrastructure.data.pointer("/status/heldUpBy")?).ok()?;
        let entry = Condition {
            type_: "heldUpBy",
            status: "",
            reason: &part.kind,
            message: "",
            since: None,
        };
        // The conditions still explain a machine with a kind of a newer provider.
        let Meaning::Problem(problem) = self.registry.find("Site", &entry)? else {
            return None;
        };
        let finding = Finding {
            message: text(infrastructure, "/status/heldUpBy/message").to_owned(),
            since: condition(machine.object, "Ready")
                .filter(|ready| ready.status != "True")
                .and_then(|ready| ready.since),
            waits_for: problem.waits,
            cause: problem
                .cause
                .replace("NAME", part.name.as_deref().unwrap_or_default()),
            problem: Some(*problem.clone()),
            ..Finding::of(infrastructure)
        };
        Some(held_up(finding, part, machine))
    }
}

/// Returns the infrastructure of a Machine, unless it is paused, so that its status may be
/// outdated.
fn reconciled_infrastructure<'a>(machine: &MachineView<'a>) -> Option<&'a DynamicObject> {
    machine
        .infrastructure
        .filter(|infrastructure| !is_true(infrastructure, "Paused"))
}

fn held_up(finding: Finding, part: SitePart, machine: &MachineView<'_>) -> Finding {
    Finding {
        held_up_by: Some(part),
        machines: [machine.object.name_any()].into(),
        state: State::Blocked,
        rank: Rank::Prerequisite,
        ..finding
    }
}

/// Adds the finding of a Machine, or only the Machine if its part of the site is named already.
fn merge(found: &mut Vec<Finding>, finding: Finding) {
    let Some(known) = found
        .iter_mut()
        .find(|known| known.held_up_by == finding.held_up_by)
    else {
        return found.push(finding);
    };
    known.machines.extend(finding.machines);
    if known.object.kind == finding.object.kind {
        known.since = known.since.into_iter().chain(finding.since).min();
        known.others.push(finding.object);
    }
}
