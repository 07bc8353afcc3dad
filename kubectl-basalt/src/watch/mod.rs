//! Decides when `why --watch` ends.

mod pending;

use std::{
    fmt,
    time::{Duration, Instant},
};

use jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;

use crate::{
    add_ons::{self, running},
    cause::{Explanation, State},
    class,
    cluster::{ClusterView, Group, MachineView},
    object::{Objects, deleted, text},
    report::{ClusterReport, Report},
};

/// Time for which a cause must last. After a correction, it remains until the next reconcile.
const BLOCKED_FOR: Duration = Duration::from_secs(30);
/// Time after which the progress names what a deletion waits for. Most drains end sooner.
const SLOW_DELETION: SignedDuration = SignedDuration::from_secs(20);
/// Time in which controllers must take up a change.
const STALLED_FOR: Duration = Duration::from_secs(300);

/// What to do after a sample.
#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Read again.
    Continue,
    /// All clusters are done, one is blocked, or a provider does not return.
    Final,
    /// The conditions report nothing, but a change has not been carried out.
    Stalled,
}

/// The progress of the watched clusters at one time.
#[derive(Debug, PartialEq, Eq)]
pub struct Sample(Vec<Progress>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Progress {
    name: String,
    generation: Option<i64>,
    phase: Phase,
    description: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Done,
    /// Only the pods of an add-on are still starting.
    StartingAddOn,
    Pending,
    Moving,
    /// An add-on cannot be installed, which no condition reports.
    LacksAddOn,
    Blocked,
    /// A provider does not run. That is normal for a while if the cluster manages itself.
    LacksProvider,
}

impl Sample {
    /// Summarizes a report of these objects.
    pub fn new(objects: &Objects, report: &Report, now: Timestamp) -> Self {
        let progress = |cluster| {
            let mut progress = Progress::new(objects, cluster, now)?;
            if let Some(provider) = report.stopped_providers.first() {
                progress.phase = Phase::LacksProvider;
                progress.description = format!("{} does not run", provider.name);
            }
            Some(progress)
        };
        Self(report.clusters.iter().filter_map(progress).collect())
    }

    /// Returns whether no cluster has anything left to do.
    pub fn is_done(&self) -> bool {
        self.phase() == Phase::Done
    }

    /// Returns whether a cluster has a cause that does not normally end by itself.
    pub fn is_blocked(&self) -> bool {
        self.phase() == Phase::Blocked
    }

    fn phase(&self) -> Phase {
        self.0
            .iter()
            .map(|cluster| cluster.phase)
            .max()
            .unwrap_or(Phase::Done)
    }

    /// `unchanged_for` is `None` unless the sample equals the one before. Kinds are not read at the
    /// same moment, so one sample alone can combine a new Cluster with its old groups.
    pub fn verdict(&self, unchanged_for: Option<Duration>) -> Verdict {
        match (self.phase(), unchanged_for) {
            (Phase::Done, Some(_)) => Verdict::Final,
            (Phase::Blocked | Phase::StartingAddOn, Some(time)) if time >= BLOCKED_FOR => {
                Verdict::Final
            }
            (Phase::LacksProvider, Some(time)) if time >= STALLED_FOR => Verdict::Final,
            (Phase::LacksAddOn, Some(time)) if time >= BLOCKED_FOR => Verdict::Stalled,
            (Phase::Pending, Some(time)) if time >= STALLED_FOR => Verdict::Stalled,
            _ => Verdict::Continue,
        }
    }
}

/// Remembers since when each cluster has had its state, so that a moving cluster does not delay the
/// verdict about a blocked one.
#[derive(Default)]
pub struct History(Vec<(Progress, Instant)>);

impl History {
    /// Adds a sample, and returns for how long the clusters that decide have not changed.
    pub fn add(&mut self, sample: &Sample, now: Instant) -> Option<Duration> {
        let since = |cluster: &Progress| {
            self.0
                .iter()
                .find(|(known, _)| known == cluster)
                .map(|(_, since)| *since)
        };
        let phase = sample.phase();
        let deciding = sample.0.iter().filter(|cluster| cluster.phase == phase);
        let times = deciding.map(|cluster| Some(now - since(cluster)?));
        let unchanged_for = if phase == Phase::Done {
            times.min()
        } else {
            times.max()
        };
        self.0 = sample
            .0
            .iter()
            .map(|cluster| (cluster.clone(), since(cluster).unwrap_or(now)))
            .collect();
        unchanged_for.unwrap_or(Some(Duration::ZERO))
    }
}

impl fmt::Display for Sample {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = self.0.iter().filter(|cluster| cluster.phase != Phase::Done);
        let parts: Vec<_> = shown
            .map(|cluster| format!("{}: {}", cluster.name, cluster.description))
            .collect();
        if parts.is_empty() {
            return formatter.write_str("confirming that nothing follows");
        }
        formatter.write_str(&parts.join("; "))
    }
}

impl Progress {
    fn new(objects: &Objects, report: &ClusterReport, now: Timestamp) -> Option<Self> {
        let cluster = objects.get("Cluster", &report.namespace, &report.name)?;
        let view = ClusterView::new(objects, cluster);
        let explanation = &report.explanation;
        // A deletion in progress frees the address or the disks that a new machine waits for.
        let is_freeing = view
            .machines()
            .filter(|machine| deleted(machine.object).is_some())
            .any(|machine| {
                let name = machine.object.metadata.name.as_deref().unwrap_or_default();
                explanation
                    .steps
                    .iter()
                    .any(|step| step.machines.contains(name))
            });
        let has_shared_add_ons = class::name_of(cluster) == class::NAME
            && objects.of_kind("ClusterResourceSet").next().is_some()
            && deleted(cluster).is_none();
        let mut add_ons = report.add_ons.iter();
        let (phase, activity) = if explanation.state == State::Blocked && !is_freeing {
            (
                Phase::Blocked,
                explanation
                    .blockers
                    .first()
                    .map(|blocker| format!("{}: {}", blocker.object, blocker.cause)),
            )
        } else if has_shared_add_ons
            && let Some(problem) = add_ons::problems(objects, cluster).pop()
        {
            (Phase::LacksAddOn, Some(problem))
        } else if explanation.state != State::Done {
            (Phase::Moving, Some(movement(&view, explanation, now)))
        } else if let Some(pending) = pending::find(objects, &view, now) {
            (Phase::Pending, Some(pending))
        } else if let Some(add_on) = add_ons.find(|one| one.state == running::State::Starting) {
            (Phase::StartingAddOn, Some(add_on.to_string()))
        } else {
            (Phase::Done, None)
        };
        Some(Self {
            name: report.name.clone(),
            generation: cluster.metadata.generation,
            phase,
            description: activity.unwrap_or_default(),
        })
    }
}

/// Describes the progress by the machines. Many steps have the words of the problem that they
/// become if they last.
fn movement(view: &ClusterView<'_>, explanation: &Explanation, now: Timestamp) -> String {
    // Workers count as up to date while they wait for their turn in an upgrade.
    let version = text(view.object, "/spec/topology/version");
    let (deleting, staying): (Vec<&MachineView<'_>>, Vec<_>) = view
        .machines()
        .partition(|machine| deleted(machine.object).is_some());
    let (ready, starting): (Vec<&MachineView<'_>>, Vec<_>) =
        staying.into_iter().partition(|machine| machine.is_ready());
    let done = ready
        .iter()
        .filter(|machine| machine.is_up_to_date())
        .filter(|machine| version.is_empty() || text(machine.object, "/spec/version") == version)
        .count();
    let desired: usize = view.groups.iter().map(Group::desired).sum();
    let mut line = match desired {
        0 => "waiting for Cluster API".to_owned(),
        _ => format!("{done} of {desired} machines done"),
    };
    for (verb, machines) in [("waiting for", starting), ("deleting", deleting)] {
        let names: Vec<_> = machines
            .iter()
            .map(|machine| machine.object.name_any())
            .collect();
        line += &match &names[..] {
            [] => continue,
            [first, _, _, ..] => format!(", {verb} {first} and {} others", names.len() - 1),
            few => format!(", {verb} {}", few.join(" and ")),
        };
    }
    let operations = explanation
        .steps
        .iter()
        .filter(|step| ["Restoring", "Rotating"].contains(&step.condition.as_str()));
    line.extend(operations.map(|step| format!(". {}", step.cause)));
    let is_slow = |since| now.duration_since(since) >= SLOW_DELETION;
    let mut steps = explanation.steps.iter();
    if let Some(step) = steps.find(|step| step.names_holders() && step.since.is_some_and(is_slow)) {
        // Core lists pods and volumes below a line with the time.
        let mut listed = step
            .message
            .lines()
            .filter_map(|line| line.strip_prefix("* "));
        line += ". ";
        line += listed.next().unwrap_or(&step.message);
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moving_cluster_does_not_delay_the_verdict_about_a_blocked_one() {
        let cluster = |name: &str, phase, generation| Progress {
            name: name.to_owned(),
            generation: Some(generation),
            phase,
            description: String::new(),
        };
        let sample = |step| {
            Sample(vec![
                cluster("a", Phase::Blocked, 1),
                cluster("b", Phase::Moving, step),
            ])
        };
        let start = Instant::now();
        let mut history = History::default();
        assert_eq!(history.add(&sample(1), start), None);
        assert_eq!(
            history.add(&sample(2), start + BLOCKED_FOR),
            Some(BLOCKED_FOR)
        );
    }
}
