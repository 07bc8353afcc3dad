//! Checks that the Secrets exist which the variables of a Cluster name.

use std::collections::{BTreeMap, BTreeSet};

use cluster_api::labels::MOVE;
use dcs_api::class::{Group, SecretUse};

use super::{
    Change,
    report::{Obstacle, Plan},
};

/// What is known about a Secret. A plan never has its values.
#[derive(Debug)]
pub enum StoredSecret {
    /// It does not exist.
    Missing,
    /// It exists.
    Found {
        /// Its keys.
        keys: BTreeSet<String>,
        /// Whether it has the label for `clusterctl move`.
        is_labelled: bool,
    },
    /// The user may not read it, or the request has failed.
    Unreadable,
}

/// A new cluster waits without harm, so its Secrets may follow later. A running one may lose a
/// machine before its successor turns out to lack boot data.
pub(super) fn check(plan: &mut Plan, stored: &BTreeMap<String, StoredSecret>, change: &Change) {
    let Some(definition) = change.definition() else {
        return;
    };
    // The providers label a Secret when a machine uses it.
    let in_use: BTreeSet<_> = (definition.groups.iter())
        .filter(|group| group.spec.replicas != Some(0))
        .flat_map(Group::secrets)
        .map(|used| used.name)
        .collect();
    for SecretUse { field, name, key } in definition.groups.iter().flat_map(Group::secrets) {
        let problem = match stored.get(name) {
            Some(StoredSecret::Missing) => "does not exist; create it".to_owned(),
            Some(StoredSecret::Found { keys, .. }) if !keys.contains(key) => {
                format!("lacks the key {key}; add it")
            }
            Some(StoredSecret::Found {
                is_labelled: false, ..
            }) if !in_use.contains(name) => {
                plan.warnings.insert(format!(
                    "{field}: no machine uses Secret {name} yet, so `clusterctl move` leaves it \
                     behind; give it the label {MOVE}"
                ));
                continue;
            }
            Some(StoredSecret::Unreadable) => {
                plan.unchecked
                    .insert(format!("Secret {name}, which you cannot read"));
                continue;
            }
            _ => continue,
        };
        let message = format!("{field}: Secret {name} {problem}, or correct the variable");
        if change.before.is_some() {
            plan.block(Obstacle::Secret, message);
        } else {
            plan.warnings.insert(message);
        }
    }
}
