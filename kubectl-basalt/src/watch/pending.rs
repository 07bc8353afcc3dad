//! Finds the part of a change that the controllers have not taken up yet. Until they have, all
//! conditions describe the state before the change.

use jiff::Timestamp;
use kube::{ResourceExt, core::DynamicObject};

use crate::{
    add_ons,
    cluster::{ClusterView, Group},
    object::{ObjectReference, Objects, created, is_true, items, number, text},
};

/// Describes the first thing that keeps a cluster from being done, although no condition may show
/// it.
pub fn find(objects: &Objects, view: &ClusterView<'_>, now: Timestamp) -> Option<String> {
    let owners = view
        .groups
        .iter()
        .flat_map(|group| group.owner.iter().chain(&group.sets));
    let mut reconciled = [&view.object]
        .into_iter()
        .chain(&view.infrastructure)
        .chain(&view.pools)
        .chain(owners)
        .chain(view.machines().map(|machine| &machine.object));
    if let Some(object) = reconciled.find(|object| is_behind(object)) {
        return Some(format!(
            "the controller of {} has not seen the change",
            ObjectReference::of(object)
        ));
    }
    if view.object.data["spec"]["topology"].is_object() && !is_topology_applied(view.object) {
        return Some("Cluster API has not applied the topology".to_owned());
    }
    if let Some(group) = view.groups.iter().find(|group| is_rolling_out(group, now)) {
        return Some(format!("the rollout of {} has not ended", group.name()));
    }
    let mut sets = add_ons::selected(objects, view.object)
        .into_iter()
        .map(ResourceExt::name_any);
    let set = sets.find(|set| !add_ons::is_applied(objects, view.object, set))?;
    Some(format!("ClusterResourceSet/{set} is not applied"))
}

fn is_behind(object: &DynamicObject) -> bool {
    number(object, "/status/observedGeneration") < object.metadata.generation
}

fn is_topology_applied(cluster: &DynamicObject) -> bool {
    items(&cluster.data["status"]["conditions"])
        .iter()
        .any(|condition| {
            condition["type"] == "TopologyReconciled"
                && condition["status"] == "True"
                && condition["observedGeneration"].as_i64() == cluster.metadata.generation
        })
}

/// A `MachineDeployment` reports a rollout only after its Machines have, but it creates the next
/// `MachineSet` at once, and deletes the old one at the end.
fn is_rolling_out(group: &Group<'_>, now: Timestamp) -> bool {
    let Some(owner) = group.owner else {
        return false;
    };
    let requested = text(owner, "/spec/rollout/after")
        .parse()
        .ok()
        .filter(|after| *after <= now);
    is_true(owner, "RollingOut")
        || group.sets.len() > 1
        || group
            .machines
            .iter()
            .any(|machine| created(machine.object) < requested)
}
