//! Describes the requests that wait, for the users of the cluster and for its owner.

use std::{collections::BTreeSet, time::Duration};

use cluster_api::conditions::{ConditionUpdate, Status};

use super::{
    inventory::Inventory,
    objects::{Objects, Subject},
    step::{Next, Plan},
    work::{Failure, Progress, Work},
};
use crate::api::{ClusterReason, condition_types::VOLUMES};

/// Time for which a request waits without a report.
pub(super) const PATIENCE: Duration = Duration::from_secs(5);
/// Number of requests or volumes that the condition names.
const NAMED: usize = 5;
/// Limit of a message in bytes. That of an attachment may have 1,024.
const MAX_TEXT: usize = 800;

pub(super) struct Problem<'a> {
    pub subject: Subject<'a>,
    pub failure: Failure,
}

impl<'a> Problem<'a> {
    /// Returns why a request waits. A failure is reported until its retry has succeeded.
    pub fn of(subject: Subject<'a>, next: &Next<'_>, progress: &Progress) -> Option<Self> {
        let failure = match next {
            Next::Wait(message) | Next::Blocked(message) => Failure::new(message),
            Next::Write(_) | Next::Call(_) | Next::InProgress => {
                let mut failure = progress.failure.clone()?;
                if let Some(step) = &progress.last_call {
                    failure.message = format!("cannot {step}: {}", failure.message);
                }
                failure
            }
        };
        Some(Self { subject, failure })
    }

    pub fn for_users(&self) -> String {
        let message = tame(&self.failure.message);
        if self.failure.detail.is_empty() {
            return message;
        }
        format!("{message}; `kubectl basalt why` shows more to the owner of the cluster")
    }

    fn for_owner(&self, objects: &Objects) -> String {
        let audience = objects.audience(self.subject);
        let kind = audience.kind.unwrap_or_default();
        let path: Vec<_> = audience
            .namespace
            .into_iter()
            .chain(audience.name)
            .collect();
        tame(&format!(
            "{kind} {}: {}",
            path.join("/"),
            self.failure.describe()
        ))
    }
}

/// Returns why requests have waited for longer than [`PATIENCE`].
pub(super) fn problems<'a>(plans: &[Plan<'a>], work: &Work, now: Duration) -> Vec<Problem<'a>> {
    let problem = |(subject, next): &Plan<'a>| {
        let progress = work.requests.get(&subject.key())?;
        Problem::of(*subject, next, progress).filter(|_| now >= progress.since + PATIENCE)
    };
    plans.iter().filter_map(problem).collect()
}

/// Texts can quote the workload cluster, and are printed on the terminal of its owner.
fn tame(text: &str) -> String {
    let kept = text
        .char_indices()
        .take_while(|(index, _)| *index < MAX_TEXT);
    kept.map(|(_, letter)| if letter.is_control() { ' ' } else { letter })
        .collect()
}

fn first_of(texts: BTreeSet<String>, separator: &str) -> String {
    let rest = texts.len().saturating_sub(NAMED);
    let more = (rest > 0).then(|| format!("and {rest} more"));
    texts
        .into_iter()
        .take(NAMED)
        .chain(more)
        .collect::<Vec<_>>()
        .join(separator)
}

pub(super) fn unknown(cause: &str) -> ConditionUpdate {
    ConditionUpdate::new(
        VOLUMES,
        Status::Unknown,
        ClusterReason::VolumesUnknown,
        tame(cause),
    )
}

pub(super) fn waiting(cause: &str) -> ConditionUpdate {
    ConditionUpdate::new(VOLUMES, false, ClusterReason::VolumesWaiting, tame(cause))
}

pub(super) fn condition(
    problems: &[Problem<'_>],
    objects: &Objects,
    inventory: &Inventory,
) -> ConditionUpdate {
    if !problems.is_empty() || !objects.omissions.is_empty() {
        let requests = problems.iter().map(|problem| problem.for_owner(objects));
        let omissions = objects.omissions.iter().map(|text| tame(text));
        let mut lines: Vec<_> = omissions.collect();
        lines.extend((!problems.is_empty()).then(|| first_of(requests.collect(), "\n")));
        let message = lines.join("\n");
        return ConditionUpdate::new(VOLUMES, false, ClusterReason::VolumesWaiting, message);
    }
    let used: BTreeSet<_> = objects
        .volumes
        .values()
        .map(|volume| volume.handle())
        .collect();
    let pending = objects.claims.iter().filter(|claim| claim.is_pending());
    let new: BTreeSet<_> = pending.map(|claim| inventory.name_for(claim)).collect();
    let unused = inventory
        .volumes
        .values()
        .filter(|volume| !used.contains(volume.serial.as_str()) && !new.contains(&volume.name));
    let unused = unused.map(|volume| format!("{} ({} GB)", volume.serial, volume.size_gib));
    let mut message = first_of(unused.collect(), ", ");
    if !message.is_empty() {
        message = format!("these volumes have no PersistentVolume, and are kept: {message}");
    }
    ConditionUpdate::new(VOLUMES, true, ClusterReason::VolumesReady, message)
}
