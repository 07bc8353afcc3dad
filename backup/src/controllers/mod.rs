//! The controllers: `snapshots` and `objects` for each `EtcdBackup`, so that a queue of snapshots does not delay the
//! objects, and `restores` for the data of an `EtcdRestore`.

mod backoff;
mod context;
mod objects;
mod restores;
mod snapshots;

use std::{path::PathBuf, sync::Arc};

use self::context::Context;
use crate::{data::Scratch, metrics::BackupMetrics};

/// The names of all effects.
pub const EFFECTS: &[&str] = &[
    "own-backup",
    "label-backup-secret",
    "store-database",
    "store-contents",
    "store-index",
    "delete-snapshot",
    "store-objects",
    "delete-objects",
    "write-backup-status",
    "record-source",
    "send-data",
];

pub(crate) fn register(manager: &mut manager::Manager, scratch: Scratch, store_dir: PathBuf) {
    let context = Arc::new(Context::new(manager, scratch, store_dir));
    let backups = context.backups.clone();
    manager.metrics().extend(|registry| registry.register_collector(Box::new(BackupMetrics(move || backups.all()))));
    snapshots::register(manager, &context);
    objects::register(manager, &context);
    restores::register(manager, &context);
}

#[cfg(test)]
mod tests {
    #[test]
    fn lists_every_effect() {
        let mut listed = super::EFFECTS.to_vec();
        listed.sort_unstable();
        assert_eq!(manager::fault::effects_in(concat!(env!("CARGO_MANIFEST_DIR"), "/src").as_ref()).unwrap(), listed);
    }
}
