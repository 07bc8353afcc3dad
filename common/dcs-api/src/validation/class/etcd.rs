//! Warns of edits that give etcd a release which its members cannot take.
//!
//! The file says what should run, and not what runs, so nothing here is refused.

use cluster_api::{etcd::REQUIREMENTS, version::Version};

use super::Findings;
use crate::class::Group;

/// Warns of a tag that only a group of workers has.
pub fn in_override(group: &Group, control_plane: &Group, found: &mut Findings) {
    let is_own = group.overrides("versions") && group.etcd() != control_plane.etcd();
    if is_own && group.etcd().is_some() {
        let field = group.field("versions", "");
        found.warn(&field, "etcd has no effect in a group of workers");
    }
}

/// Describes the risk of the step from the etcd of one control plane to that of the next.
pub fn risk(old: &Group, new: &Group) -> Option<String> {
    let before = old.etcd_minor()?;
    let after = new.etcd_minor()?;
    let from = format!("{}.{}", before.0, before.1);
    let to = format!("{}.{}", after.0, after.1);
    let message = if after < before {
        format!("if etcd {from} runs, members of {to} cannot join it; set etcd to a tag of {from}")
    } else if after > (before.0, before.1 + 1) {
        format!("etcd cannot skip a minor release from {from} to {to}; set etcd to each in turn")
    } else {
        // The control plane provider waits for the other requirements.
        let rule = REQUIREMENTS
            .iter()
            .find(|rule| before < after && rule.target == after && !rule.is_enforced)?;
        if tagged(old).is_some_and(|release| release.numbers() >= rule.oldest) {
            return None;
        }
        format!(
            "the upgrade to etcd {to} is safe only from {recommended} or later; if `kubectl basalt \
             doctor --network` finds an older release, first set only etcd in the item of {} to a \
             later tag of {from}, and wait for that rollout",
            old.version,
            recommended = rule.recommended
        )
    };
    Some(format!("{}: {message}", new.field("versions", "")))
}

fn tagged(group: &Group) -> Option<Version> {
    group.etcd()?.parse().ok()
}
