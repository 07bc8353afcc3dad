//! Keeps changes of a machine's record in memory until its next write.
//!
//! Only changes that a reconcile makes again after a crash may wait here: the entry that the pool
//! has assigned, an attempt for which nothing was requested, and the task of a call that can be
//! repeated.

use std::{collections::BTreeMap, sync::Arc};

use jiff::Timestamp;
use kube::ResourceExt;
use manager::ObjectKey;
use parking_lot::Mutex;

use super::{
    machine::{ANNOTATION, MachineRecord},
    nics::nics,
};
use crate::api::DCSMachine;

/// The unwritten records of all machines; cheap to clone.
#[derive(Clone, Default)]
pub struct UnwrittenRecords {
    changes: Arc<Mutex<BTreeMap<ObjectKey, Change>>>,
}

struct Change {
    /// The machine with the changed record.
    machine: Arc<DCSMachine>,
    /// The record that the API server had.
    stored: Option<String>,
    since: Timestamp,
    indexed: IndexValues,
}

/// The values by which a machine with an unwritten record is found. They are kept, so that a query
/// need not parse every record.
pub struct IndexValues {
    /// IP addresses of its NICs.
    pub addresses: Vec<String>,
    /// ID of the task that it waits for.
    pub task: Option<String>,
}

impl UnwrittenRecords {
    /// Changes the record of a machine that [`UnwrittenRecords::apply`] has returned.
    pub fn insert(&self, machine: &DCSMachine, record: &MachineRecord, now: Timestamp) {
        let mut changed = machine.clone();
        let before = changed
            .annotations_mut()
            .insert(ANNOTATION.to_owned(), record.to_annotation());
        let indexed = IndexValues {
            addresses: nics(&changed).into_iter().map(|nic| nic.address).collect(),
            task: record.task.as_ref().map(|task| task.id.clone()),
        };
        let key = ObjectKey::of(machine);
        let mut changes = self.changes.lock();
        let (stored, since) = changes
            .remove(&key)
            .map_or((before, now), |earlier| (earlier.stored, earlier.since));
        changes.insert(
            key,
            Change {
                machine: Arc::new(changed),
                stored,
                since,
                indexed,
            },
        );
    }

    /// Returns a machine with its unwritten record. That is dropped if the machine or its stored
    /// record is another one now.
    pub fn apply(&self, stored: Arc<DCSMachine>) -> Arc<DCSMachine> {
        let key = ObjectKey::of(&*stored);
        let mut changes = self.changes.lock();
        let is_valid = |change: &Change| {
            change.machine.metadata.uid == stored.metadata.uid
                && change.stored.as_ref() == stored.annotations().get(ANNOTATION)
        };
        let Some(change) = changes.remove(&key).filter(is_valid) else {
            return stored;
        };
        let mut machine = Arc::unwrap_or_clone(stored);
        let record = change.machine.annotations().get(ANNOTATION);
        machine
            .annotations_mut()
            .extend(record.map(|record| (ANNOTATION.to_owned(), record.clone())));
        let machine = Arc::new(machine);
        changes.insert(
            key,
            Change {
                machine: Arc::clone(&machine),
                ..change
            },
        );
        machine
    }

    /// Returns since when the record of a machine is unwritten.
    pub fn since(&self, key: &ObjectKey) -> Option<Timestamp> {
        self.changes.lock().get(key).map(|change| change.since)
    }

    /// Drops the record of a machine, because it was written, or the machine is paused or deleted.
    pub fn remove(&self, key: &ObjectKey) {
        self.changes.lock().remove(key);
    }

    /// Corrects the result of a query on stored machines. `matches` is that query.
    pub fn correct(
        &self,
        mut found: Vec<Arc<DCSMachine>>,
        matches: impl Fn(&IndexValues) -> bool,
    ) -> Vec<Arc<DCSMachine>> {
        let changes = self.changes.lock();
        found.retain(|machine| !changes.contains_key(&ObjectKey::of(&**machine)));
        found.extend(
            changes
                .values()
                .filter(|change| matches(&change.indexed))
                .map(|change| Arc::clone(&change.machine)),
        );
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        api::DCSMachineSpec,
        records::machine::{Task, Work},
    };

    fn machine(uid: &str, record: &MachineRecord) -> Arc<DCSMachine> {
        let mut machine = DCSMachine::new("m", DCSMachineSpec::default());
        machine.metadata.uid = Some(uid.to_owned());
        machine
            .annotations_mut()
            .insert(ANNOTATION.to_owned(), record.to_annotation());
        Arc::new(machine)
    }

    #[test]
    fn applies_changes_only_to_the_record_that_they_were_made_on() {
        let stored = MachineRecord::default();
        let moved = MachineRecord {
            moved: true,
            ..MachineRecord::default()
        };
        let started = MachineRecord {
            task: Some(Task {
                id: "start".to_owned(),
                work: Work::PowerOn,
                since: Timestamp::UNIX_EPOCH,
                seen: None,
            }),
            ..moved.clone()
        };
        let read = |machine: &DCSMachine| MachineRecord::from_machine(machine).unwrap();
        for (other, expected) in [
            (machine("b", &stored), &stored),
            (machine("a", &moved), &moved),
        ] {
            let records = UnwrittenRecords::default();
            records.insert(&machine("a", &stored), &moved, Timestamp::UNIX_EPOCH);
            records.insert(
                &records.apply(machine("a", &stored)),
                &started,
                Timestamp::MAX,
            );
            assert_eq!(read(&records.apply(machine("a", &stored))), started);
            assert_eq!(
                records.since(&ObjectKey::of(&*other)),
                Some(Timestamp::UNIX_EPOCH)
            );
            assert_eq!(
                records
                    .correct(Vec::new(), |indexed| indexed.task.is_some())
                    .len(),
                1
            );
            assert!(
                records
                    .correct(vec![machine("a", &stored)], |indexed| indexed
                        .task
                        .is_none())
                    .is_empty()
            );

            assert_eq!(read(&records.apply(other)), *expected);
            assert_eq!(
                read(&records.apply(machine("a", &stored))),
                stored,
                "the changes were dropped"
            );
        }
    }
}
