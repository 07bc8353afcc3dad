//! Decides when the space of etcd is freed, and when its alarm ends.

use std::time::Duration;

use cluster_api::{conditions::ConditionUpdate, readings::EtcdSize};
use etcd::{Alarm, EtcdClusterView, Space};

use crate::api::names::condition::ETCD_NEARLY_FULL;

/// Percentage of the quota from which a member may have raised the alarm itself. It does so before
/// the write that would exceed the quota.
const FULL: i64 = 95;

pub fn has_alarm(view: &EtcdClusterView) -> bool {
    view.members
        .iter()
        .any(|member| member.alarms.contains(&Alarm::NoSpace))
}

pub fn is_any_full(spaces: &[Space]) -> bool {
    spaces.iter().any(|space| space.percent() >= FULL)
}

/// Returns the time between two attempts to free space, or `None` if there is enough.
pub fn interval(space: Space, has_alarm: bool) -> Option<Duration> {
    let minutes = match (has_alarm, space.is_nearly_full(), space.is_fragmented()) {
        // Each attempt blocks all members in turn, while the owner may be deleting objects.
        (true, ..) => 3,
        (false, true, true) => 1,
        (false, true, false) => 10,
        (false, false, _) => return None,
    };
    Some(Duration::from_secs(60 * minutes))
}

/// Returns the size as it is stored.
pub fn coarse(space: Space) -> EtcdSize {
    EtcdSize {
        used_percent: space.percent() / EtcdSize::STEP * EtcdSize::STEP,
        quota_bytes: space.quota(),
    }
}

pub fn condition(space: Space) -> Option<ConditionUpdate> {
    let EtcdSize {
        used_percent,
        quota_bytes,
    } = coarse(space);
    let message = format!(
        "Etcd uses at least {used_percent} % of its quota of {} MiB",
        quota_bytes >> 20
    );
    space
        .is_nearly_full()
        .then(|| ConditionUpdate::new(ETCD_NEARLY_FULL, true, "NearlyFull", message))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn space(size: i64, in_use: i64) -> Space {
        Space {
            size: size << 20,
            in_use: in_use << 20,
            reported_quota: Some(100 << 20),
        }
    }

    #[test]
    fn nothing_is_done_or_reported_below_80_percent() {
        assert_eq!(interval(space(79, 1), false), None);
        assert!(condition(space(79, 1)).is_none());
        assert!(interval(space(80, 1), false) < interval(space(80, 80), false));
        assert!(interval(space(10, 1), true).is_some());
    }

    #[test]
    fn what_is_stored_changes_only_in_steps() {
        assert_eq!(coarse(space(80, 1)), coarse(space(84, 84)));
        let message = |size| condition(space(size, 1)).unwrap().message;
        assert_eq!(
            [message(85), message(89)],
            ["Etcd uses at least 85 % of its quota of 100 MiB"; 2]
        );
    }
}
