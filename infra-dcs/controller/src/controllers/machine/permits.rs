//! Limits the number of VMs that are created at a site at the same time.
//!
//! All machines of a site are in one total order: machines whose VM is being created, then control plane machines, then
//! older machines. The first [`MAX_CREATIONS`] of them may create their VM. Each reconcile computes the order from the
//! same cache, so no lock is needed.

use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};

use super::decide::MAX_CREATIONS;
use crate::{
    api::DCSMachine,
    records::machine::{queue_order, queued_record},
};

/// Time after which a creation that does not finish no longer blocks other machines.
const CREATION_TIMEOUT: SignedDuration = SignedDuration::from_mins(30);

/// Returns whether a machine without an attempt may create its VM now. `queue` has the machines of the site in their order.
pub fn is_granted(machine: &DCSMachine, queue: impl Iterator<Item = Arc<DCSMachine>>, now: Timestamp) -> bool {
    if state(machine, now).is_none() {
        return true;
    }
    let last = queue.filter_map(|other| Some((state(&other, now)?, other))).nth(MAX_CREATIONS - 1);
    last.is_none_or(|(state, last)| state == State::Waiting && queue_order(machine) <= queue_order(&last))
}

/// Returns whether the change from `old` to `new` allows another machine of the site to create its VM.
pub fn frees_permit(old: &DCSMachine, new: Option<&DCSMachine>, now: Timestamp) -> bool {
    let is_creating = |machine| state(machine, now) == Some(State::Creating);
    is_creating(old) && !new.is_some_and(is_creating)
}

/// Returns the machines of the ordered `queue` that may create their VMs next.
pub fn next_in_queue(queue: impl Iterator<Item = Arc<DCSMachine>>, now: Timestamp) -> Vec<Arc<DCSMachine>> {
    queue.filter(|machine| state(machine, now) == Some(State::Waiting)).take(MAX_CREATIONS).collect()
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Creating,
    Waiting,
}

/// Returns `None` if a machine neither creates a VM nor waits to do so.
fn state(machine: &DCSMachine, now: Timestamp) -> Option<State> {
    match queued_record(machine)?.attempt {
        None => Some(State::Waiting),
        Some(attempt) if attempt.not_before.is_some_and(|moment| moment > now) => None,
        Some(attempt) if now.duration_since(attempt.at) > CREATION_TIMEOUT => None,
        Some(_) => Some(State::Creating),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        api::DCSMachineSpec,
        records::machine::{ANNOTATION, Attempt, DiskRequest, Placement, Task},
        records::machine::{MachineRecord, Work},
    };

    fn machine(name: &str, control_plane: bool, under_way: bool) -> DCSMachine {
        let mut machine = DCSMachine::new(name, DCSMachineSpec::default());
        let attempt = Attempt {
            number: 1,
            id: "x".into(),
            at: Timestamp::UNIX_EPOCH,
            not_before: None,
            last_failure: None,
            last_reason: None,
        };
        let record = MachineRecord {
            placement: Some(Placement::default()),
            attempt: under_way.then_some(attempt),
            ..MachineRecord::default()
        };
        machine.metadata.annotations = Some([(ANNOTATION.to_owned(), record.to_annotation())].into());
        if control_plane {
            machine.metadata.labels = Some([(cluster_api::labels::CONTROL_PLANE.to_owned(), String::new())].into());
        }
        machine
    }

    /// Three machines whose VMs are being created, then a control plane machine and a worker that wait.
    fn queue() -> Vec<Arc<DCSMachine>> {
        let mut waiting = [machine("a-worker", false, false), machine("z-control", true, false)];
        waiting.sort_by_key(queue_order);
        (0..3).map(|index| machine(&format!("busy-{index}"), false, true)).chain(waiting).map(Arc::new).collect()
    }

    #[test]
    fn grants_four_permits_to_control_planes_first() {
        let now = Timestamp::UNIX_EPOCH;
        let (control_plane, worker) = (machine("z-control", true, false), machine("a-worker", false, false));
        assert!(is_granted(&control_plane, queue().into_iter(), now));
        assert!(!is_granted(&worker, queue().into_iter(), now));
        let next = next_in_queue(queue().into_iter(), now);
        let names: Vec<_> = next.iter().filter_map(|machine| machine.metadata.name.as_deref()).collect();
        assert_eq!(names, ["z-control", "a-worker"]);
        let later = now.checked_add(CREATION_TIMEOUT + SignedDuration::from_secs(1)).unwrap();
        assert!(is_granted(&worker, queue().into_iter(), later), "a creation that never ends does not block others");
    }

    #[test]
    fn reads_only_the_head_of_a_long_queue() {
        let (worker, mut read) = (Arc::new(machine("worker", false, false)), 0);
        let long = || queue().into_iter().chain(std::iter::repeat_n(Arc::clone(&worker), 1000));
        assert!(!is_granted(&worker, long().inspect(|_| read += 1), Timestamp::UNIX_EPOCH));
        next_in_queue(long().inspect(|_| read += 1), Timestamp::UNIX_EPOCH);
        assert_eq!(read, MAX_CREATIONS + 3 + MAX_CREATIONS);
    }

    #[test]
    fn frees_permit_when_vm_waits_for_disks() {
        let now = Timestamp::UNIX_EPOCH;
        let mut created = machine("busy", false, true);
        let step = |machine: &mut DCSMachine, change: &dyn Fn(&mut MachineRecord)| {
            let before = machine.clone();
            let mut record = MachineRecord::from_machine(machine).unwrap();
            change(&mut record);
            machine.metadata.annotations = Some([(ANNOTATION.to_owned(), record.to_annotation())].into());
            frees_permit(&before, Some(machine), now)
        };
        created.spec.vm_urn = Some("urn:vm".into());
        let cloning = Task { id: "task-1".into(), work: Work::Create, since: now, seen: None };
        assert!(!step(&mut created, &|record| record.task = Some(cloning.clone())));
        assert!(step(&mut created, &|record| record.disks = Some(DiskRequest::Attach)));
        assert!(!step(&mut created, &|record| record.started_at = Some(now)), "the permit is already free");

        let waits = machine("waits", false, false);
        assert!(!frees_permit(&waits, None, now), "it had no permit");
        assert!(frees_permit(&machine("busy", false, true), None, now), "the machine was deleted");
    }
}
