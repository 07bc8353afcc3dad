//! Checks that the Secrets exist which the variables of a Cluster name.

use std::collections::{BTreeMap, BTreeSet};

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
    /// It has these keys.
    Keys(BTreeSet<String>),
    /// The user may not read it, or the request has failed.
    Unreadable,
}

/// A new cluster waits without harm, so its Secrets may follow later. A running one may lose a
/// machine before its successor turns out to lack boot data.
pub(super) fn check(plan: &mut Plan, stored: &BTreeMap<String, StoredSecret>, change: &Change) {
    let Some(definition) = change.definition() else {
        return;
    };
    for SecretUse { field, name, key } in definition.groups.iter().flat_map(Group::secrets) {
        let problem = match stored.get(name) {
            Some(StoredSecret::Missing) => "does not exist; create it".to_owned(),
            Some(StoredSecret::Keys(keys)) if !keys.contains(key) => {
                format!("lacks the key {key}; add it")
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
