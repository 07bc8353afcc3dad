//! Decides which Nodes remain of Machines that have left.

use std::collections::BTreeSet;

use cluster_api::v1beta2::Machine;
use kube::ResourceExt;

use crate::api::names::CLEANUP_HOOK;

/// The operation that deletes Nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cleanup {
    /// All control plane Machines were deleted. Each has its Node for as long as its VM may run.
    Succession,
    /// A restore or repair. The control plane Machines that it has released have no part in the
    /// new etcd cluster, even if their VMs cannot be deleted yet.
    Restore,
}

/// Names of the Machines that keep their Nodes.
pub struct Staying {
    cleanup: Cleanup,
    names: BTreeSet<String>,
}

impl Staying {
    /// Begins with Machines of which only the names are known.
    pub fn new(cleanup: Cleanup, names: &[String]) -> Self {
        let names = names.iter().cloned().collect();
        Self { cleanup, names }
    }

    /// Adds a Machine, unless it has left.
    pub fn add(&mut self, machine: &Machine) {
        let is_released = machine.is_control_plane()
            && machine.is_deleting()
            && !machine.annotations().contains_key(CLEANUP_HOOK);
        let has_left = machine.is_assumed_off() || self.cleanup == Cleanup::Restore && is_released;
        if !has_left {
            self.names.insert(machine.name_any());
        }
    }

    /// Whether the Node of `machine` is left over. One that never had a Machine is not.
    pub fn lacks(&self, machine: Option<&str>) -> bool {
        machine.is_some_and(|machine| !self.names.contains(machine))
    }
}

#[cfg(test)]
mod tests {
    use cluster_api::labels::{ASSUMED_OFF, CONTROL_PLANE};
    use serde_json::{Value, json};

    use super::*;

    /// Returns the operations that delete the Node of a Machine with this metadata.
    fn deleting_cleanups(mut metadata: Value) -> Vec<Cleanup> {
        metadata["name"] = json!("m");
        let machine = Machine {
            metadata: serde_json::from_value(metadata).unwrap(),
            ..Machine::default()
        };
        let deletes = |cleanup: &Cleanup| {
            let mut staying = Staying::new(*cleanup, &[]);
            staying.add(&machine);
            staying.lacks(Some("m"))
        };
        let all = [Cleanup::Succession, Cleanup::Restore];
        all.into_iter().filter(deletes).collect()
    }

    fn deleted(labels: &Value, annotations: &Value) -> Value {
        let time = "2026-01-01T12:00:00Z";
        json!({"deletionTimestamp": time, "labels": labels, "annotations": annotations})
    }

    #[test]
    fn a_worker_keeps_its_node_until_it_is_assumed_off() {
        let none = json!({});
        assert_eq!(deleting_cleanups(json!({})), []);
        assert_eq!(deleting_cleanups(deleted(&none, &none)), []);
        assert_eq!(
            deleting_cleanups(deleted(&none, &json!({ASSUMED_OFF: ""}))),
            [Cleanup::Succession, Cleanup::Restore]
        );
    }

    #[test]
    fn only_a_restore_deletes_the_node_of_a_released_control_plane_machine() {
        let labels = json!({CONTROL_PLANE: ""});
        assert_eq!(deleting_cleanups(json!({"labels": labels})), []);
        let held = deleted(&labels, &json!({CLEANUP_HOOK: "", ASSUMED_OFF: ""}));
        assert_eq!(deleting_cleanups(held), []);
        let released = deleted(&labels, &json!({}));
        assert_eq!(deleting_cleanups(released), [Cleanup::Restore]);
    }

    #[test]
    fn a_node_that_never_had_a_machine_is_kept() {
        let staying = Staying::new(Cleanup::Restore, &["worker".to_owned()]);
        assert!(!staying.lacks(None));
        assert!(!staying.lacks(Some("worker")));
        assert!(staying.lacks(Some("gone")));
    }
}
