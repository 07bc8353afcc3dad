//! When the replacement of a group's machines begins.

use jiff::Timestamp;
use kube::{ResourceExt, core::DynamicObject};

use super::{machines::Rollout, report::Plan};

const DEFER: &str = "topology.cluster.x-k8s.io/defer-upgrade";
const HOLD: &str = "topology.cluster.x-k8s.io/hold-upgrade-sequence";
const CONCURRENCY: &str = "topology.cluster.x-k8s.io/upgrade-concurrency";

/// Describes each replacement that does not begin at once, and each that only seems to wait.
pub(super) fn describe(
    plan: &mut Plan,
    cluster: &DynamicObject,
    rollouts: &[Rollout],
    now: Timestamp,
) {
    let concurrency = cluster.annotations().get(CONCURRENCY);
    let concurrency = concurrency.and_then(|text| text.parse().ok()).unwrap_or(1);
    for (index, rollout) in rollouts.iter().enumerate() {
        let Rollout { group, change, .. } = rollout;
        if change.replace == 0 {
            continue;
        }
        let name = rollout.name();
        let later = group.spec.rollout.after.filter(|after| *after > now);
        let mut reasons = change.reasons.iter();
        let edit = reasons.find(|reason| *reason != "rollout.after");
        let start = if let Some(release) = held_upgrade(&rollouts[..index], rollout, concurrency) {
            format!("{release}; until then, no other edit reaches the group")
        } else if group.waits_for_deletions() {
            "you delete them".to_owned()
        } else if let Some(after) = later {
            if let Some(edit) = edit {
                plan.warnings.insert(format!(
                    "{name}: the change of {edit} replaces the machines at once; rollout.after \
                     delays nothing, and replaces them again at {after}"
                ));
                continue;
            }
            format!("{after} has passed")
        } else {
            continue;
        };
        plan.notes
            .push(format!("{name}: machines are replaced when {start}"));
    }
}

/// Returns what ends the wait of a group of workers for its new version. Core upgrades them in the
/// order of the file, and never holds the control plane.
fn held_upgrade(earlier: &[Rollout], rollout: &Rollout, concurrency: usize) -> Option<String> {
    let is_upgraded =
        |one: &Rollout| !one.group.is_control_plane() && one.change.reasons.contains("version");
    if !is_upgraded(rollout) {
        return None;
    }
    let has = |one: &Rollout, annotation| {
        !one.group.is_control_plane() && one.group.annotation(annotation).is_some()
    };
    let holding = earlier.iter().chain([rollout]).find(|one| has(one, HOLD));
    if let Some(holder) = holding.or_else(|| has(rollout, DEFER).then_some(rollout)) {
        let name = &holder.change.group;
        return Some(format!(
            "you remove the annotation of {name} that holds the upgrade"
        ));
    }
    let waiting: Vec<_> = earlier
        .iter()
        .filter(|one| is_upgraded(one) && one.group.waits_for_deletions() && !has(one, DEFER))
        .map(|one| one.change.group.as_str())
        .collect();
    (waiting.len() >= concurrency.max(1)).then(|| {
        format!(
            "you have deleted the old machines of {}",
            waiting.join(" or ")
        )
    })
}
