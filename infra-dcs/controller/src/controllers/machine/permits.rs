//! Limits the number of VMs that are created at a site at the same time.
//!
//! All machines of a site are in one total order: machines whose VM is being created, then control plane machines, then
//! older machines. The first [`MAX_CREATIONS`] of them may create their VM. Each reconcile computes the order from the
//! same cache, so no lock is needed.

use jiff::{SignedDuration, Timestamp};

use super::decide::MAX_CREATIONS;
use crate::{api::DCSMachine, records::machine::queued_record};

/// Time after which a creation that does not finish no longer blocks other machines.
const CREATION_TIMEOUT: SignedDuration = SignedDuration::from_mins(30);

/// Returns whether the VM of `machine` may be created now. `others` are the other machines of the site.
pub fn is_granted<'a>(machine: &DCSMachine, others: impl IntoIterator<Item = &'a DCSMachine>, now: Timestamp) -> bool {
    let own = rank(machine, now);
    let Some(own) = own else { return true };
    let ahead = others.into_iter().filter_map(|other| rank(other, now)).filter(|other| *other < own);
    ahead.take(MAX_CREATIONS).count() < MAX_CREATIONS
}

/// Returns whether the change from `old` to `new` allows another machine of the site to create its VM.
pub fn frees_permit(old: &DCSMachine, new: Option<&DCSMachine>, now: Timestamp) -> bool {
    let is_under_way = |machine| rank(machine, now).is_some_and(|(waits, ..)| !waits);
    is_under_way(old) && !new.is_some_and(is_under_way)
}

/// Returns the machines of `queue` that may create their VMs next.
pub fn next_in_queue<'a>(queue: impl IntoIterator<Item = &'a DCSMachine>, now: Timestamp) -> Vec<&'a DCSMachine> {
    let mut waiting: Vec<_> = queue
        .into_iter()
        .filter_map(|machine| Some((rank(machine, now).filter(|(waits, ..)| *waits)?, machine)))
        .collect();
    waiting.sort_by(|(one, _), (other, _)| one.cmp(other));
    waiting.into_iter().take(MAX_CREATIONS).map(|(_, machine)| machine).collect()
}

type Rank = (bool, bool, Option<Timestamp>, String, String);

/// Returns the position of a machine in the order, or `None` if it neither creates a VM nor waits to do so.
fn rank(machine: &DCSMachine, now: Timestamp) -> Option<Rank> {
    let record = queued_record(machine)?;
    let waits = match &record.attempt {
        None => true,
        Some(attempt) if attempt.not_before.is_some_and(|moment| moment > now) => return None,
        Some(attempt) if now.duration_since(attempt.at) > CREATION_TIMEOUT => return None,
        Some(_) => false,
    };
    let meta = &machine.metadata;
    let control_plane =
        meta.labels.as_ref().is_some_and(|labels| labels.contains_key(cluster_api::labels::CONTROL_PLANE));
    let created = meta.creation_timestamp.as_ref().map(|time| time.0);
    // `false` sorts before `true`.
    Some((
        waits,
        !control_plane,
        created,
        meta.namespace.clone().unwrap_or_default(),
        meta.name.clone().unwrap_or_default(),
    ))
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

    #[test]
    fn grants_four_permits_to_control_planes_first() {
        let now = Timestamp::UNIX_EPOCH;
        let mut all: Vec<_> = (0..3).map(|index| machine(&format!("busy-{index}"), false, true)).collect();
        all.extend([machine("a-worker", false, false), machine("z-control", true, false)]);
        let may = |name: &str| {
            let own = all.iter().find(|machine| machine.metadata.name.as_deref() == Some(name)).unwrap();
            is_granted(own, &all, now)
        };
        assert!(may("z-control"));
        assert!(!may("a-worker"));
        let turn: Vec<_> =
            next_in_queue(&all, now).into_iter().filter_map(|machine| machine.metadata.name.as_deref()).collect();
        assert_eq!(turn, ["z-control", "a-worker"]);
        let later = now.checked_add(CREATION_TIMEOUT + SignedDuration::from_secs(1)).unwrap();
        assert!(is_granted(&all[3], &all, later), "a creation that never ends does not block other machines");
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
