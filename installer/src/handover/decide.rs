//! Decides which management cluster continues after an interrupted move.
//!
//! `clusterctl move` pauses the Cluster, copies all objects, deletes them at the source, and
//! resumes the copy. So the source is whole until the target is.

use std::collections::BTreeSet;

use crate::state::Object;

/// What a management cluster has of the objects of a move.
pub struct Holding {
    pub cluster: ClusterState,
    pub objects: BTreeSet<Object>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterState {
    Missing,
    Paused,
    Active,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Source,
    Target,
}

/// Returns the side that continues, or `None` if no move leads to these states.
pub fn continuing(source: &Holding, target: &Holding) -> Option<Side> {
    use ClusterState::{Active, Missing, Paused};
    match (source.cluster, target.cluster) {
        (Active, Active) | (Missing, Missing) => None,
        (Active, _) | (_, Missing) => Some(Side::Source),
        (_, Active) | (Missing, _) => Some(Side::Target),
        // A recorded object that neither side has was deleted before the pause.
        (Paused, Paused) if source.objects.is_subset(&target.objects) => Some(Side::Target),
        (Paused, Paused) => Some(Side::Source),
    }
}

#[cfg(test)]
mod tests {
    use super::{
        ClusterState::{Active, Missing, Paused},
        *,
    };

    /// In the order in which clusterctl creates them.
    const KINDS: [&str; 4] = ["ClusterClass", "Cluster", "Machine", "Secret"];

    fn first(count: usize, state: ClusterState) -> Holding {
        let object = |kind: &&str| Object {
            api_version: "v1".to_owned(),
            kind: (*kind).to_owned(),
            namespace: None,
            name: "a".to_owned(),
        };
        Holding {
            cluster: if KINDS[..count].contains(&"Cluster") {
                state
            } else {
                Missing
            },
            objects: KINDS[..count].iter().map(object).collect(),
        }
    }

    #[test]
    fn after_each_step_of_a_move_a_side_with_all_objects_continues() {
        let all = KINDS.len();
        for state in [Paused, Active] {
            for copied in 0..all {
                assert_eq!(
                    continuing(&first(all, state), &first(copied, Paused)),
                    Some(Side::Source)
                );
            }
            for left in 0..=all {
                assert_eq!(
                    continuing(&first(left, Paused), &first(all, state)),
                    Some(Side::Target)
                );
            }
        }
    }

    #[test]
    fn a_resumed_side_continues_although_it_has_deleted_objects_since() {
        assert_eq!(
            continuing(&first(3, Active), &first(3, Paused)),
            Some(Side::Source)
        );
        assert_eq!(
            continuing(&first(4, Paused), &first(3, Active)),
            Some(Side::Target)
        );
    }

    #[test]
    fn does_not_choose_between_two_active_or_two_empty_sides() {
        assert_eq!(continuing(&first(4, Active), &first(4, Active)), None);
        assert_eq!(continuing(&first(1, Paused), &first(1, Paused)), None);
    }
}
