//! Decides in which order objects are created, and which ones a newer copy replaces.

use std::collections::{BTreeMap, BTreeSet};

use cluster_api::{labels::CLUSTER_NAME, owner::group_of};
use serde_json::Value;

use crate::objects::{Reference, items, text};

/// Objects by their names.
pub type Named<'a> = BTreeMap<Reference, &'a Value>;

/// Of several copies of an object, the last one counts.
pub fn named<'a>(objects: impl IntoIterator<Item = &'a Value>) -> Named<'a> {
    objects
        .into_iter()
        .map(|object| (Reference::to(object), object))
        .collect()
}

/// Finds an owner by its name, because copies from two management clusters have different UIDs.
pub fn owner_in<'a, T>(
    known: &'a BTreeMap<Reference, T>,
    object: &Value,
    owner: &Value,
) -> Option<&'a T> {
    let group = group_of(text(owner, "/apiVersion"));
    [text(object, "/metadata/namespace"), ""]
        .into_iter()
        .find_map(|namespace| {
            known.get(&Reference::new(
                group,
                text(owner, "/kind"),
                namespace,
                text(owner, "/name"),
            ))
        })
}

/// Returns the owner references of an object.
pub fn owners(object: &Value) -> impl Iterator<Item = &Value> {
    items(object, "/metadata/ownerReferences")
}

/// Puts owners before their dependents. Clusters come early, so that their pause covers the rest.
pub fn owners_first(mut pending: Named<'_>) -> Vec<&Value> {
    let mut ordered = Vec::new();
    while !pending.is_empty() {
        let is_free = |object: &&Value| {
            owners(object).all(|owner| owner_in(&pending, object, owner).is_none())
        };
        let mut next: Vec<_> = pending.values().copied().filter(is_free).collect();
        if next.is_empty() {
            // They own each other.
            next.extend(pending.values().next());
        }
        next.sort_by_key(|object| {
            (
                object["kind"] != "ClusterClass",
                object["kind"] != "Cluster",
            )
        });
        for object in next {
            pending.remove(&Reference::to(object));
            ordered.push(object);
        }
    }
    ordered
}

/// Returns what is deleted before the `newer` objects are created, dependents first. Classes,
/// add-ons, and templates that another cluster uses remain.
pub fn replaced<'a>(existing: &'a [Value], newer: &'a [Value]) -> Vec<&'a Value> {
    // These have no Cluster as their owner, but change with it.
    const CHANGING: [&str; 3] = ["DCSIpHostnamePool", "ClusterResourceSetBinding", "Secret"];
    let changing = newer
        .iter()
        .filter(|object| CHANGING.contains(&text(object, "/kind")));
    let changing: BTreeSet<_> = changing.map(Reference::to).collect();
    let mut replaced = Named::new();
    for object in owners_first(named(newer.iter().chain(existing))) {
        let name = Reference::to(object);
        let loses_its_owners = owners(object).next().is_some()
            && owners(object).all(|owner| owner_in(&replaced, object, owner).is_some());
        let is_labelled = object["metadata"]["labels"][CLUSTER_NAME].is_string();
        if name.kind == "Cluster" || loses_its_owners || is_labelled || changing.contains(&name) {
            replaced.insert(name, object);
        }
    }
    owners_first(replaced).into_iter().rev().collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Each line has `KIND/NAME` of an object, and of its owners.
    fn objects(lines: &[&str]) -> Vec<Value> {
        let object = |line: &&str| {
            let mut names = line.split(' ').map(|word| word.split_once('/').unwrap());
            let (kind, name) = names.next().unwrap();
            let owners: Vec<_> = names
                .map(|(kind, name)| json!({"kind": kind, "name": name}))
                .collect();
            json!({"kind": kind, "metadata": {"name": name, "ownerReferences": owners}})
        };
        lines.iter().map(object).collect()
    }

    fn names<'a>(objects: &[&'a Value]) -> Vec<&'a str> {
        objects
            .iter()
            .map(|object| text(object, "/metadata/name"))
            .collect()
    }

    #[test]
    fn replaces_the_objects_of_a_cluster_and_keeps_shared_ones() {
        let both = [
            "ClusterClass/class",
            "Template/of-class ClusterClass/class",
            "Template/shared Cluster/cluster Cluster/other",
            "Cluster/cluster",
            "DCSIpHostnamePool/pool",
        ];
        let only_old = [
            "DCSMachine/vm Machine/old",
            "Machine/old Cluster/cluster",
            "DCSIpHostnamePool/unused",
        ];
        let existing = objects(&[&both[..], &only_old].concat());
        let newer = objects(&[&both[..], &["Machine/new Cluster/cluster"]].concat());
        assert_eq!(
            names(&replaced(&existing, &newer)),
            ["vm", "old", "new", "pool", "cluster"]
        );
    }

    #[test]
    fn orders_objects_that_own_each_other() {
        let all = objects(&["A/a B/b", "B/b A/a", "Cluster/c", "ClusterClass/d"]);
        assert_eq!(names(&owners_first(named(&all))), ["d", "c", "a", "b"]);
    }
}
