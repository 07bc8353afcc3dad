//! The effects of all programs of this project, at which scenarios make them crash.

use std::collections::BTreeSet;

use environment::crash_points::CrashPoint;

/// The effects of the add-on for backups, one in each line.
pub const BACKUP_EFFECTS: &str = include_str!("../../../backup/effects.txt");

/// Returns the crash points of all effects. Effects of the same name share their points.
pub fn crash_points() -> Vec<CrashPoint> {
    let effects: BTreeSet<_> = bootstrap_kubeadm::config::EFFECTS
        .iter()
        .copied()
        .chain(controlplane_kubeadm::effects())
        .chain(dcs_controller::effects())
        .chain(dcs_adapter::fault::EFFECTS.iter().copied())
        .chain(BACKUP_EFFECTS.lines())
        .collect();
    CrashPoint::of(effects.into_iter()).collect()
}
