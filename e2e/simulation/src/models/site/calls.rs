//! Invariants of the calls that change something, and what the site shows of its objects.
//!
//! The adapter would refuse a call on the object of another owner. Here it is a violation, so that
//! the controller is safe without that check too, as it must be where objects have no marks.

use std::{collections::BTreeMap, time::Duration};

use dcs_proto::{MachineError, error::Reason, v1};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Answer, Defect, Site, State};
use crate::store::Store;

/// Namespace of the second team.
pub const NEIGHBOUR: &str = "other";
/// Maximum number of calls that change one object within [`WINDOW`].
const MAX_CHANGES: usize = 10;
const WINDOW: Duration = Duration::from_secs(30);

/// Times at which one process of the provider was to change each object. The provider counts its
/// calls in memory, so the process that follows a crash knows none of them.
#[derive(Default)]
pub(super) struct Changes(Mutex<BTreeMap<String, Vec<Instant>>>);

pub(super) fn is_of_neighbour(owner: Option<&v1::Owner>) -> bool {
    owner.is_some_and(|owner| owner.resource.split('/').next() == Some(NEIGHBOUR))
}

impl Site {
    /// Returns the objects of an owner's namespace.
    pub(super) fn store_of(&self, owner: Option<&v1::Owner>) -> Store {
        if is_of_neighbour(owner) {
            self.store.within(NEIGHBOUR)
        } else {
            self.store.clone()
        }
    }

    /// Owner: each call names its owner, and uses no VM, volume, boot medium or rule of another
    /// namespace.
    pub(super) fn check_owner(&self, caller: Option<&v1::Owner>, object: &str) {
        let state = self.state.lock();
        let of_vm = state.vms.get(object).and_then(|vm| vm.owner.as_ref());
        let of_volume = state
            .volumes
            .get(object)
            .and_then(|volume| volume.owner.as_ref());
        let of_medium = state
            .media
            .get(object)
            .and_then(|medium| medium.owner.as_ref());
        let owner = of_vm
            .or(of_volume)
            .or(of_medium)
            .or(state.rule_owners.get(object));
        if caller
            .is_none_or(|caller| caller.resource.is_empty() || caller.management_cluster.is_empty())
        {
            self.report("owner", format!("a call on {object} names no owner"));
        } else if owner.is_some() && is_of_neighbour(owner) != is_of_neighbour(caller) {
            self.report(
                "owner",
                format!("{caller:?} uses {object}, which belongs to {owner:?}"),
            );
        }
    }

    /// Backoff: at most ten calls of a process are to change an object in 30 seconds, however they
    /// end.
    pub(super) fn count_change(&self, changes: &Changes, object: &str) {
        let mut by_object = changes.0.lock();
        let times = by_object.entry(object.to_owned()).or_default();
        times.retain(|time| time.elapsed() < WINDOW);
        times.push(Instant::now());
        if times.len() > MAX_CHANGES {
            self.report(
                "backoff",
                format!(
                    "{} calls were to change {object} within {WINDOW:?}",
                    times.len()
                ),
            );
        }
    }

    /// Checks a call that changes these objects. Dispute: none does while two management clusters
    /// hold a VM.
    pub(super) fn check_change(
        &self,
        changes: &Changes,
        caller: Option<&v1::Owner>,
        objects: &[&str],
    ) {
        for object in objects {
            self.check_owner(caller, object);
            self.count_change(changes, object);
            let mark = self
                .state
                .lock()
                .vms
                .get(*object)
                .and_then(|vm| vm.owner.clone());
            if mark.is_some_and(|mark| !mark.rival_management_cluster.is_empty()) {
                self.report(
                    "dispute",
                    format!("{object} is changed while two management clusters hold it"),
                );
            }
        }
    }

    /// Returns a VM as the manager shows it.
    pub(super) fn find_vm(&self, state: &State, urn: &str) -> Answer<v1::Machine> {
        let vm = state.vm(urn)?.clone();
        if self.has_any(|defect| {
            defect == Defect::DeniesAll || matches!(defect, Defect::Denies(name) if name == vm.name)
        }) {
            return Err(MachineError::new(
                Reason::NotFound,
                format!("VM {urn} does not exist"),
            ));
        }
        Ok(if state.unmarked.contains(urn) {
            v1::Machine {
                owner: None,
                attempt: String::new(),
                ..vm
            }
        } else {
            vm
        })
    }

    /// Returns a volume as the manager shows it, if it does.
    pub(super) fn show_volume(&self, volume: v1::Volume) -> Option<v1::Volume> {
        let owner = volume
            .owner
            .clone()
            .filter(|_| !self.has(Defect::KeepsNoVolumeMarks));
        (!self.has(Defect::DeniesAll)).then_some(v1::Volume {
            owner,
            can_have_owner: !self.has(Defect::KeepsNoVolumeMarks),
            ..volume
        })
    }
}
