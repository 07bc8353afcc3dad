//! Finds the cause among the symptoms of a Cluster.
//!
//! Objects are checked in the order of their prerequisites: infrastructure of the cluster, control
//! plane, workers; and for a machine: boot data, VM, Node. The first condition that is not as
//! desired is the cause; what depends on it is listed as a consequence.

mod conditions;
mod control_plane;
mod cure;
mod pause;
mod site;
mod version;

use std::collections::BTreeSet;

use cluster_api::conditions::types::REMOTE_CONNECTION_PROBE;
use jiff::{SignedDuration, Timestamp};
use kube::{ResourceExt, core::DynamicObject};
use serde::Serialize;

pub use self::{
    cure::{Etcd, Member, Vm},
    site::SitePart,
};
use crate::{
    class,
    cluster::{ClusterView, Group, MachineView, last_change, pool_name},
    object::{Condition, ObjectReference, condition, deleted, is_true, number},
    registry::{Actor, Problem, Registry},
};

/// Conditions of a `DCSCluster` that concern the placement of VMs. No machine waits for them.
const PLACEMENT: &[&str] = &[
    "FailureDomainsReady",
    "ControlPlaneHAReady",
    "WorkerAntiAffinityReady",
];

/// Time after which a state is reported that no other object explains.
const UNEXPLAINED: SignedDuration = SignedDuration::from_mins(5);

/// State of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum State {
    /// Everything is as desired.
    Done,
    /// Steps are in progress.
    Moving,
    /// Something has to be done.
    Blocked,
}

/// Order of the causes of a cluster whose control plane reports why it cannot continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    /// A site that cannot be used, a part of it that has failed, or a lost quorum.
    Prerequisite,
    /// An entry of the registry with `first`.
    ControlPlane,
    /// Any other cause, which may be a consequence.
    Other,
}

/// A condition that is not as desired, and what it means.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Finding {
    /// The object that has the condition.
    pub object: ObjectReference,
    /// Other objects with the same problem.
    pub others: Vec<ObjectReference>,
    /// Type of the condition; empty if the object has none.
    pub condition: String,
    /// Status of the condition.
    pub status: String,
    /// Reason of the condition.
    pub reason: String,
    /// Message of the condition.
    pub message: String,
    /// Time since which the condition has its status.
    pub since: Option<Timestamp>,
    /// Who has to act.
    pub waits_for: Actor,
    /// What is wrong, or what is in progress.
    pub cause: String,
    /// What to do.
    pub cure: Option<String>,
    /// Time of the next attempt, if the provider has recorded it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_try: Option<Timestamp>,
    /// The host, datastore or manager that is the cause.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held_up_by: Option<SitePart>,
    /// What cannot continue: groups of Machines that are not as desired.
    pub holds_up: Vec<String>,
    /// Names of the Machines that have the problem.
    pub machines: BTreeSet<String>,
    /// The entry from which the cure is chosen when all affected Machines are known.
    #[serde(skip)]
    problem: Option<Problem>,
    #[serde(skip)]
    state: State,
    #[serde(skip)]
    rank: Rank,
}

/// Result for a cluster.
#[derive(Clone, Debug, Serialize)]
pub struct Explanation {
    /// State of the cluster.
    pub state: State,
    /// Causes: those that stop the control plane first, then the one that holds up most.
    pub blockers: Vec<Finding>,
    /// Steps in progress.
    pub steps: Vec<Finding>,
    /// Why volumes for pods wait. That does not change the state, because any user of the cluster
    /// could then hold up a pipeline or a rescue with one wrong claim.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub volumes: Option<Finding>,
    /// That etcd is nearly full. It holds nothing up yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub etcd: Option<Finding>,
}

impl Explanation {
    /// Sets the state that the causes and steps result in.
    pub fn settle(&mut self) {
        self.state = match (self.blockers.is_empty(), self.steps.is_empty()) {
            (false, _) => State::Blocked,
            (true, false) => State::Moving,
            (true, true) => State::Done,
        };
    }
}

/// What the causes that were found so far explain, so that it is not reported again.
struct Explained {
    /// Reasons for which the site cannot be used. Machines copy them.
    site_reasons: Vec<String>,
    /// Names of the Machines that wait for one of the causes.
    machines: BTreeSet<String>,
}

/// Finds causes at a point in time.
#[derive(Clone, Copy, Debug)]
pub struct Explainer<'a> {
    /// The meaning of reasons.
    pub registry: &'a Registry,
    /// Current time.
    pub now: Timestamp,
}

impl Explainer<'_> {
    /// Explains the state of a cluster.
    pub fn explain(&self, view: &ClusterView<'_>) -> Explanation {
        let etcd = Etcd::of(view);
        let has_class = class::name_of(view.object) == class::NAME;
        let with_cure = |mut finding: Finding| {
            if let Some(problem) = finding.problem.take() {
                finding.cure = etcd.cure(&problem, has_class, &finding.machines);
            }
            finding
        };
        let mut found: Vec<_> = self.findings(view).into_iter().map(with_cure).collect();
        for finding in &mut found {
            finding.holds_up = holds_up(view, finding);
        }
        let is_blocked = found.iter().any(|finding| finding.state == State::Blocked);
        let is_moving = found.iter().any(|finding| finding.state == State::Moving);
        if !is_blocked && !is_moving && !is_done(view) {
            found.push(with_cure(self.unexplained(view)));
        }
        let (mut blockers, others): (Vec<_>, Vec<_>) = found
            .into_iter()
            .partition(|finding| finding.state == State::Blocked);
        // The sort is stable, so prerequisites remain first among causes that hold up the same
        // number of Machines.
        blockers.sort_by_key(|blocker| std::cmp::Reverse(blocker.machines.len()));
        if blockers
            .iter()
            .any(|blocker| blocker.rank == Rank::ControlPlane)
        {
            blockers.sort_by_key(|blocker| blocker.rank);
        }
        let steps: Vec<_> = others
            .into_iter()
            .filter(|finding| finding.state == State::Moving)
            .collect();
        let mut explanation = Explanation {
            state: State::Done,
            blockers,
            steps,
            volumes: self.waiting_volumes(view).map(with_cure),
            etcd: self.nearly_full_etcd(view).map(with_cure),
        };
        explanation.settle();
        explanation
    }

    fn waiting_volumes(&self, view: &ClusterView<'_>) -> Option<Finding> {
        let infrastructure = view.infrastructure?;
        let ready = condition(infrastructure, dcs_api::condition_types::VOLUMES)?;
        (ready.status != "True").then(|| self.finding(infrastructure, &ready, None))
    }

    /// Returns the findings of a cluster, in the order of their prerequisites.
    fn findings(&self, view: &ClusterView<'_>) -> Vec<Finding> {
        // The conditions of a paused cluster may be outdated.
        if view.object.data.pointer("/spec/paused") == Some(&true.into()) {
            return vec![self.paused(view)];
        }
        if let Some(resuming) = self.resuming(view) {
            return vec![resuming];
        }
        let mut found = self.infrastructure_findings(view);
        let site_reasons = found
            .iter()
            .filter(|one| !one.is_about_placement())
            .map(|finding| finding.reason.clone())
            .collect();
        // Any other finding may rest on a wrong answer of the manager, and its cure may delete what
        // still works.
        if let Some(doubt) = self.doubted_manager(view) {
            found.retain(|finding| !finding.is_about_placement());
            return [found, vec![doubt]].concat();
        }
        let held_up = self.add_site_faults(view, &mut found);
        let mut explained = Explained {
            site_reasons,
            machines: held_up.clone(),
        };
        let is_deleting = deleted(view.object).is_some();
        if !is_deleting {
            let needed = view.infrastructure.iter().chain(&view.pools);
            found.extend(needed.filter_map(|object| self.early_deletion(object)));
        }
        for pool in &view.pools {
            found.extend(self.pool_findings(view, pool, &mut explained));
        }
        if !is_deleting && let Some(mut restore) = self.restore(view) {
            restore.retain(|finding| finding.machines.is_disjoint(&held_up));
            return [found, restore].concat();
        }
        if !is_deleting && let Some(lost) = self.lost_quorum(view) {
            explained.machines.extend(lost.machines.clone());
            found.push(lost);
        }
        for group in &view.groups {
            found.extend(self.group_findings(view, group, &explained));
        }
        found.extend(self.rotation(view));
        if !is_deleting {
            self.add_control_plane_causes(view, &mut found);
        }
        found.extend(self.relevant_findings(view.object));
        // These conditions are from before the outage, and their cures need a cluster that answers.
        if condition(view.object, REMOTE_CONNECTION_PROBE)
            .is_some_and(|probe| probe.status == "False")
        {
            found.retain(|finding| !conditions::is_read_from_cluster(finding));
        }
        if !found.iter().any(|finding| finding.state == State::Blocked) {
            found.extend(self.symptoms(view));
        }
        found
    }

    fn relevant_findings(&self, object: &DynamicObject) -> Vec<Finding> {
        let mut found = self.check(object, last_change(object));
        found.retain(is_relevant);
        found
    }

    /// Returns why the site cannot be used, or else what is wrong with the placement of VMs.
    fn infrastructure_findings(&self, view: &ClusterView<'_>) -> Vec<Finding> {
        let Some(infrastructure) = view.infrastructure else {
            return Vec::new();
        };
        let mut found = self.relevant_findings(infrastructure);
        if !found.iter().all(Finding::is_about_placement) {
            // The placement of VMs cannot be checked while the site cannot be used.
            found.retain(|finding| !finding.is_about_placement());
            for finding in &mut found {
                finding.rank = Rank::Prerequisite;
            }
        }
        found
    }

    /// Returns the errors of a pool's disks, which explain the Machines that wait for disks.
    fn pool_findings(
        &self,
        view: &ClusterView<'_>,
        pool: &DynamicObject,
        explained: &mut Explained,
    ) -> Vec<Finding> {
        let mut errors = self.disk_errors(pool);
        if errors.is_empty() {
            return errors;
        }
        let waiting: BTreeSet<_> = view
            .machines()
            .filter(|machine| waits_for_disks(machine, pool))
            .map(|machine| machine.object.name_any())
            .collect();
        // While the site cannot be used, each disk has its own description of that.
        if !explained.site_reasons.is_empty() {
            errors.retain(|error| error.waits_for != Actor::Unknown);
        }
        for error in &mut errors {
            error.machines = waiting.clone();
        }
        explained.machines.extend(waiting);
        errors
    }

    /// Returns what the Machines of a group or their owners report, and no earlier cause explains.
    fn group_findings(
        &self,
        view: &ClusterView<'_>,
        group: &Group<'_>,
        explained: &Explained,
    ) -> Vec<Finding> {
        let is_deleting = deleted(view.object).is_some();
        let mut found = Vec::new();
        let mut is_explained = false;
        for machine in &group.machines {
            // A cluster that is being deleted does not wait for the health of its remaining
            // machines.
            if is_deleting && deleted(machine.object).is_none() {
                continue;
            }
            let finding = self.machine(machine);
            let is_copy = finding
                .as_ref()
                .is_some_and(|finding| explained.site_reasons.contains(&finding.reason));
            if is_copy || explained.machines.contains(&machine.object.name_any()) {
                is_explained = true;
            } else if let Some(finding) = finding {
                add(&mut found, finding);
            }
        }
        // Owners summarize what their Machines report.
        let is_deleted_early =
            !is_deleting && group.owner.is_some_and(|owner| deleted(owner).is_some());
        if is_deleted_early || (found.is_empty() && !is_explained) {
            found.extend(self.owners(group));
        }
        found
    }

    /// Adds why the control plane cannot continue, in place of the findings that this explains.
    fn add_control_plane_causes(&self, view: &ClusterView<'_>, found: &mut Vec<Finding>) {
        let Some(group) = view.groups.iter().find(|group| group.is_control_plane) else {
            return;
        };
        let causes = self.control_plane_causes(group);
        found.retain(|finding| !causes.iter().any(|cause| cause.explains(finding, group)));
        found.extend(causes);
    }

    /// Reports a failed connection and health checks at their limit, for a cluster in which no
    /// cause was found.
    fn symptoms(&self, view: &ClusterView<'_>) -> Vec<Finding> {
        let mut signs = Vec::new();
        if view.is_initialized()
            && let Some(probe) = condition(view.object, REMOTE_CONNECTION_PROBE)
        {
            signs.push((view.object, probe));
        }
        // Core also counts Machines that are starting, so a new cluster exceeds the limit
        // without any failure.
        let has_failed = |machine: &MachineView<'_>| {
            condition(machine.object, "HealthCheckSucceeded")
                .is_some_and(|check| check.status == "False")
        };
        if view.machines().any(has_failed) {
            let checks = view.health_checks.iter();
            signs.extend(
                checks.filter_map(|check| Some((*check, condition(check, "RemediationAllowed")?))),
            );
        }
        signs
            .into_iter()
            .filter(|(_, condition)| condition.status == "False")
            .map(|(object, condition)| self.finding(object, &condition, last_change(object)))
            .collect()
    }

    /// Reports an object that was deleted although its Cluster was not.
    fn early_deletion(&self, object: &DynamicObject) -> Option<Finding> {
        let since = Some(deleted(object)?);
        let message = condition(object, "Ready").map_or("", |ready| ready.message);
        Some(self.finding(
            object,
            &Condition {
                type_: "Ready",
                status: "False",
                reason: "InUse",
                message,
                since,
            },
            since,
        ))
    }

    /// Returns the first prerequisite of a Machine that is not as desired.
    fn machine(&self, machine: &MachineView<'_>) -> Option<Finding> {
        let is_deleting = deleted(machine.object).is_some();
        let objects = [
            if is_deleting { None } else { machine.config },
            machine.infrastructure,
            Some(machine.object),
        ];
        let mut objects = objects.into_iter().flatten();
        let first =
            objects.find_map(|object| most_relevant(self.check(object, last_change(object))));
        let mut first = first.or_else(|| self.other_version(machine))?;
        version::name_settings(&mut first, machine);
        first.machines.insert(machine.object.name_any());
        Some(first)
    }

    /// Returns what the owners of a group report and its Machines do not.
    fn owners(&self, group: &Group<'_>) -> Option<Finding> {
        let changed = group.last_change();
        let mut owners = group.sets.iter().copied().chain(group.owner);
        owners.find_map(|owner| most_relevant(self.check(owner, changed)))
    }

    /// Returns the errors of a pool's persistent disks. The first word of an error is its reason.
    fn disk_errors(&self, pool: &DynamicObject) -> Vec<Finding> {
        let disks = pool
            .data
            .pointer("/status/persistentDiskStatus")
            .and_then(serde_json::Value::as_array);
        let unreadable = condition(pool, "PersistentDisksReady")
            .filter(|ready| ready.reason == "RecordUnreadable");
        let mut found: Vec<_> = unreadable
            .iter()
            .map(|condition| self.finding(pool, condition, last_change(pool)))
            .collect();
        for disk in disks.into_iter().flatten() {
            let error = disk["lastError"].as_str().unwrap_or_default();
            let (reason, _) = error.split_once(": ").unwrap_or(("DiskErrors", error));
            // A disk that cannot be read keeps its phase.
            if disk["phase"] != "Error" && reason != conditions::SITE_REFUSED {
                continue;
            }
            let since = disk["lastTransitionTime"]
                .as_str()
                .and_then(|time| time.parse().ok());
            let condition = Condition {
                type_: "lastError",
                status: "False",
                reason,
                message: error,
                since,
            };
            let finding = self.finding(pool, &condition, last_change(pool));
            add(
                &mut found,
                Finding {
                    condition: "PersistentDisksReady".to_owned(),
                    ..finding
                },
            );
        }
        found
    }

    /// Returns the first symptom of a cluster that is not as desired although no cause is known.
    fn unexplained(&self, view: &ClusterView<'_>) -> Finding {
        let infrastructure = view.infrastructure.into_iter();
        let machines = view
            .machines()
            .flat_map(|machine| [machine.config, machine.infrastructure, Some(machine.object)]);
        let owners = view
            .groups
            .iter()
            .flat_map(|group| group.sets.iter().copied().chain(group.owner));
        let mut objects = infrastructure
            .chain(machines.flatten())
            .chain(owners)
            .chain([view.object]);
        let symptom = objects.find_map(|object| {
            let unusual = self.check(object, None).into_iter().find(|finding| {
                finding.waits_for == Actor::Others && !finding.is_about_placement()
            });
            unusual.or_else(|| {
                let summary = ["Ready", "Available"]
                    .iter()
                    .find_map(|type_| condition(object, type_))?;
                let finding = self.finding(object, &summary, None);
                (summary.status != "True").then_some(finding)
            })
        });
        let mut finding = symptom.unwrap_or_else(|| Finding {
            cause: "The cluster is not complete, and no condition reports why.".to_owned(),
            since: last_change(view.object),
            ..Finding::of(view.object)
        });
        let changes = view
            .groups
            .iter()
            .filter_map(Group::last_change)
            .chain(last_change(view.object));
        let is_recent = changes
            .max()
            .is_none_or(|changed| self.now.duration_since(changed) < UNEXPLAINED);
        finding.state = if is_recent {
            State::Moving
        } else {
            State::Blocked
        };
        finding.waits_for = Actor::Unknown;
        finding
    }
}

impl Finding {
    fn of(object: &DynamicObject) -> Self {
        Self {
            object: ObjectReference::of(object),
            others: Vec::new(),
            condition: String::new(),
            status: String::new(),
            reason: String::new(),
            message: String::new(),
            since: None,
            waits_for: Actor::Unknown,
            cause: String::new(),
            cure: None,
            problem: None,
            next_try: None,
            held_up_by: None,
            holds_up: Vec::new(),
            machines: BTreeSet::new(),
            state: State::Done,
            rank: Rank::Other,
        }
    }

    /// Whether the message names the pods, volumes or hooks for which a deleted Machine waits.
    pub fn names_holders(&self) -> bool {
        self.object.kind == "Machine"
            && self.condition == "Deleting"
            && [Actor::Workload, Actor::User].contains(&self.waits_for)
    }

    fn is_about_placement(&self) -> bool {
        PLACEMENT.contains(&self.condition.as_str())
    }
}

fn is_relevant(finding: &Finding) -> bool {
    finding.state != State::Done
}

/// Returns the first finding of an object that blocks it, otherwise the first step in progress.
fn most_relevant(mut findings: Vec<Finding>) -> Option<Finding> {
    findings.retain(is_relevant);
    findings.sort_by_key(|finding| finding.state != State::Blocked);
    findings.into_iter().next()
}

/// Returns whether a machine cannot use its pool because of errors of persistent disks. Free
/// entries with such errors are not claimed, so the machine reports an exhausted pool.
fn waits_for_disks(machine: &MachineView<'_>, pool: &DynamicObject) -> bool {
    let Some(infrastructure) = machine.infrastructure else {
        return false;
    };
    let has = |type_, reason| {
        condition(infrastructure, type_).is_some_and(|found| found.reason == reason)
    };
    let has_free_entries = number(pool, "/status/free").is_some_and(|free| free > 0);
    pool_name(infrastructure, "/spec") == pool.metadata.name.as_deref()
        && (has("PersistentDisksReady", "DiskError")
            || has("IPSlotClaimed", "IPPoolExhausted") && has_free_entries)
}

/// Adds a finding, or its object to a finding with the same condition and reason.
fn add(found: &mut Vec<Finding>, finding: Finding) {
    let is_same = |known: &&mut Finding| {
        (
            &known.object.kind,
            &known.condition,
            &known.reason,
            &known.cause,
            known.state,
        ) == (
            &finding.object.kind,
            &finding.condition,
            &finding.reason,
            &finding.cause,
            finding.state,
        )
    };
    match found.iter_mut().find(is_same) {
        None => found.push(finding),
        Some(known) => {
            known.since = known.since.min(finding.since);
            known.machines.extend(finding.machines);
            if known.object != finding.object {
                known.others.push(finding.object);
            }
        }
    }
}

/// Returns whether everything is as desired.
fn is_done(view: &ClusterView<'_>) -> bool {
    deleted(view.object).is_none()
        && is_true(view.object, "Available")
        && view.groups.iter().all(Group::is_complete)
}

/// Returns the groups that a finding holds up, and adds the Machines that are not ready because of
/// it.
fn holds_up(view: &ClusterView<'_>, finding: &mut Finding) -> Vec<String> {
    let is_of_cluster = ["Cluster", "DCSCluster"].contains(&finding.object.kind.as_str())
        && !finding.is_about_placement();
    let holds_all = |group: &Group<'_>| {
        let owner = group.owner.map(ObjectReference::of);
        let is_owner = owner.as_ref() == Some(&finding.object);
        let is_set = group
            .sets
            .iter()
            .any(|set| ObjectReference::of(set) == finding.object);
        is_of_cluster || is_owner || is_set
    };
    let of_control_plane = view.groups.iter().filter(|group| group.is_control_plane);
    let is_reachable =
        condition(view.object, REMOTE_CONNECTION_PROBE).is_none_or(|probe| probe.status == "True");
    let stops_control_plane = finding.rank == Rank::ControlPlane
        || of_control_plane
            .flat_map(|group| &group.machines)
            .any(|machine| finding.machines.contains(&machine.object.name_any()));
    let blocks_all = stops_control_plane && !(view.is_initialized() && is_reachable);
    let mut held = Vec::new();
    let mut machines = BTreeSet::new();
    for group in &view.groups {
        let waiting = group
            .machines
            .iter()
            .filter(|machine| !machine.is_ready())
            .map(|machine| machine.object.name_any());
        let has_problem = group
            .machines
            .iter()
            .any(|machine| finding.machines.contains(&machine.object.name_any()));
        if holds_all(group) || blocks_all {
            machines.extend(waiting);
        } else if !has_problem {
            continue;
        }
        if !group.is_complete() {
            held.push(format!("{} ({})", group.name(), group.counts()));
        }
    }
    finding.machines.extend(machines);
    held
}
