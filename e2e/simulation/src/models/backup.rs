//! The add-on for backups, as far as a restore depends on it.

use std::{sync::Arc, time::Duration};

use operations::{
    EtcdRestore,
    record::{SOURCE, Source},
    restore::{Phase, SNAPSHOT_READY},
};
use serde::Deserialize;

use super::{Model, workload::WorkloadCluster};
use crate::{
    kinds::{MACHINE, RESTORE},
    store::{Store, is_true, text},
};

pub struct Backup {
    pub store: Store,
    pub workload: Arc<WorkloadCluster>,
}

impl Model for Backup {
    fn step(&mut self) -> Option<Duration> {
        let mut has_work = false;
        for object in self.store.list(RESTORE) {
            let Ok(restore) = EtcdRestore::deserialize(&*object) else { continue };
            if restore.spec.snapshot.is_none() || restore.phase().is_final() {
                continue;
            }
            has_work = true;
            let verified = Source { kubernetes: "v1.34.5".to_owned(), etcd: "3.6.5".to_owned(), ..Source::default() };
            let mut source = restore.source().unwrap_or(verified);
            let name = restore.progress().and_then(|it| it.machine).filter(|name| self.workload.is_receiving(name));
            match (restore.phase(), name) {
                (Phase::Preparing, Some(name)) => {
                    source.receiver = self.store.get(MACHINE, &name).map(|it| text(&it, "/metadata/uid").to_owned());
                }
                (Phase::Saving, _) if self.workload.is_responding() => {
                    source.safety_snapshot = Some("safety".to_owned());
                }
                (Phase::Loading, Some(name)) => self.workload.load(&name),
                _ => {}
            }
            if restore.source().as_ref() != Some(&source) {
                self.store.merge(RESTORE, text(&object, "/metadata/name"), restore.recording(SOURCE, &source));
            } else if !is_true(&object, SNAPSHOT_READY) {
                self.store.set_conditions(RESTORE, &object, &[(SNAPSHOT_READY, "True", "Ready")]);
            }
        }
        has_work.then_some(Duration::from_secs(5))
    }
}
