//! The controllers: `snapshots` and `objects` for each `EtcdBackup`, so that a queue of snapshots does not delay the
//! objects, and `restores` for the data of an `EtcdRestore`.

mod backoff;
mod context;
mod objects;
mod restores;
mod snapshots;
#[cfg(test)]
mod tests;

use std::{path::PathBuf, sync::Arc};

use self::context::Context;
use crate::{data::Scratch, metrics::BackupMetrics};

pub fn register(manager: &mut manager::Manager, scratch: Scratch, store_dir: PathBuf) {
    let context = Arc::new(Context::new(manager, scratch, store_dir));
    let backups = context.backups.clone();
    manager.metrics().extend(|registry| registry.register_collector(Box::new(BackupMetrics(move || backups.all()))));
    snapshots::register(manager, &context);
    objects::register(manager, &context);
    restores::register(manager, &context);
}
