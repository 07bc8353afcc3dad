//! The effects of all programs of this project, at which scenarios make them crash.

use std::collections::BTreeSet;

use environment::crash_points::CrashPoint;

/// The effects of the add-on for backups, one in each line.
pub const BACKUP_EFFECTS: &str = include_str!("../../../backup/effects.txt");

/// Returns the group and the name of each effect of the providers. `cargo xtask gen` lists them.
fn of_providers() -> impl Iterator<Item = (&'static str, &'static str)> {
    let lines = include_str!("../effects.txt").lines();
    lines.filter_map(|line| line.split_once(' '))
}

/// Returns the effects of the controller for rotations.
pub fn of_rotations() -> impl Iterator<Item = &'static str> {
    of_providers().filter_map(|(group, effect)| (group == "rotation").then_some(effect))
}

/// Returns the crash points of all effects. Effects of the same name share their points.
pub fn crash_points() -> Vec<CrashPoint> {
    let effects: BTreeSet<_> = of_providers()
        .map(|(_, effect)| effect)
        .chain(BACKUP_EFFECTS.lines())
        .collect();
    CrashPoint::of(effects.into_iter()).collect()
}
