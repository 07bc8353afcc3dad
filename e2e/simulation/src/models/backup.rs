//! The add-on for backups, as far as restores and rotations depend on it.

use std::{sync::Arc, time::Duration};

use manager::clock::Clock;
use operations::{
    EtcdRestore,
    record::{SOURCE, Source},
    restore::{Phase, SNAPSHOT_READY},
};
use serde::Deserialize;
use serde_json::json;

use super::{Model, workload::WorkloadCluster};
use crate::{
    kinds::{BACKUP, MACHINE, RESTORE},
    store::{Store, is_true, text},
};

pub struct Backup {
    pub store: Store,
    pub workload: Arc<WorkloadCluster>,
}

impl Backup {
    /// Returns whether a request waits for its time.
    fn take_snapshot(&self) -> bool {
        let Some(backup) = self.store.get(BACKUP, "c") else { return false };
        let (requested, now) = (text(&backup, "/spec/requestedAt"), self.store.journal().clock().now());
        let now = now.strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
        let is_open = requested > backup["status"]["snapshots"][0]["time"].as_str().unwrap_or_default();
        if is_open && *requested <= *now {
            let snapshot = json!({"name": now, "time": now, "revision": 1, "size": 1, "version": "v1.34.5", "secrets": "Readable"});
            self.store.merge_status(BACKUP, "c", json!({"snapshots": [snapshot]}));
        }
        is_open
    }
}

impl Model for Backup {
    fn step(&mut self) -> Option<Duration> {
        let mut has_work = self.take_snapshot();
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
