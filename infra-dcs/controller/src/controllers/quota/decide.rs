//! Decides which machines are replacements, and what counts against a request.

use std::collections::BTreeMap;

use dcs_api::{
    identity::{Amounts, TotalLimits},
    limits::check_totals,
};
use manager::ObjectKey;

/// The machines of a control plane or deployment, without those that are being deleted.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct GroupSize {
    pub(super) desired: i64,
    pub(super) machines: i64,
    /// Machines that have a VM, or the permission to create one.
    pub(super) vms: i64,
    /// The number that the status of the identity has granted.
    pub(super) recorded: Option<i64>,
}

impl GroupSize {
    /// Whether a rollout or restore has added a machine before it deletes one.
    fn is_surging(self) -> bool {
        self.machines > self.desired
    }

    /// Returns the number of VMs that the group may keep. It falls only with a scale-down.
    pub(super) fn granted(self) -> i64 {
        let reached = match self.recorded {
            Some(recorded) if self.is_surging() => recorded,
            recorded => self.vms.max(recorded.unwrap_or_default()),
        };
        reached.min(self.desired)
    }

    /// Returns whether one more VM would only replace another.
    pub(super) fn has_room(self) -> bool {
        let granted = self.granted();
        self.vms < granted || (self.vms == granted && granted > 0 && self.is_surging())
    }
}

/// Returns whether a replacement may exceed the totals. A retained VM stays beside its successor, so
/// without this rule, each replacement could add a VM for good.
pub(super) fn may_replace(limits: TotalLimits, used: Amounts, has_retained_vms: bool) -> bool {
    !has_retained_vms || check_totals("", limits, Amounts::default(), used).is_ok()
}

/// Returns the first cluster with which a request would not fit if each used its whole limit.
pub(super) fn taking_room(
    limits: TotalLimits,
    mut used: Amounts,
    request: Amounts,
    unlisted: BTreeMap<ObjectKey, Amounts>,
) -> Option<ObjectKey> {
    unlisted.into_iter().find_map(|(cluster, limit)| {
        used = used.plus(limit);
        let has_room = check_totals("", limits, used, request).is_ok();
        (!has_room).then_some(cluster)
    })
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case::deleted_first(3, 3, 2, Some(3), true)]
    #[case::surge(3, 4, 3, Some(3), true)]
    #[case::surge_after_a_move(3, 4, 3, None, true)]
    #[case::second_surge(3, 5, 4, Some(3), false)]
    #[case::scale_up(4, 4, 3, Some(3), false)]
    #[case::scale_up_in_a_rollout(6, 7, 4, Some(3), false)]
    #[case::new_group(1, 2, 0, None, false)]
    fn has_room_only_for_replacements(
        #[case] desired: i64,
        #[case] machines: i64,
        #[case] vms: i64,
        #[case] recorded: Option<i64>,
        #[case] has_room: bool,
    ) {
        let group = GroupSize {
            desired,
            machines,
            vms,
            recorded,
        };
        assert_eq!(group.has_room(), has_room);
    }

    #[rstest]
    #[case::first_retained_vm(3, true, true)]
    #[case::second_retained_vm(4, true, false)]
    #[case::lowered_limit(4, false, true)]
    fn retained_vms_exceed_the_totals_only_once(
        #[case] vms: i64,
        #[case] has_retained_vms: bool,
        #[case] expected: bool,
    ) {
        let limits = TotalLimits {
            vms: Some(3),
            ..TotalLimits::default()
        };
        let used = Amounts {
            vms,
            ..Amounts::default()
        };
        assert_eq!(may_replace(limits, used, has_retained_vms), expected);
    }
}
