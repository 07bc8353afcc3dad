//! What `clusterctl move` does to the objects of a cluster, within one management cluster.

use std::{collections::BTreeMap, time::Duration};

use cluster_api::labels;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::{
    kinds::{
        BACKUP, CLUSTER, DCS_CLUSTER, DCS_MACHINE, DCS_POOL, DEPLOYMENT, KUBEADM_CONFIG,
        KUBEADM_CONTROL_PLANE, MACHINE, RESTORE, ROTATION, SECRET, SIM_CLUSTER, SIM_MACHINE,
        SIM_TEMPLATE,
    },
    random::SeededRandom,
    store::{Kind, Store, is_deleting, text},
    world::World,
};

/// Order of creation: owners before their dependents. Objects are deleted in the opposite order.
pub(super) const ORDER: &[Kind] = &[DCS_POOL, CLUSTER, SECRET, DCS_CLUSTER, MACHINE, DCS_MACHINE];
/// The same for a control plane.
const CONTROL_PLANE_ORDER: &[Kind] = &[
    CLUSTER,
    SIM_CLUSTER,
    SIM_TEMPLATE,
    KUBEADM_CONTROL_PLANE,
    ROTATION,
    BACKUP,
    RESTORE,
    DEPLOYMENT,
    MACHINE,
    KUBEADM_CONFIG,
    SIM_MACHINE,
    SECRET,
];
/// Maximum time between two kinds.
const KIND_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum time between two writes to a deleted object.
const WRITE_INTERVAL: Duration = Duration::from_millis(50);
/// Duration of the pause. Longer than the move.
const PAUSE: Duration = Duration::from_secs(100);

/// Pauses the cluster, and deletes and creates its objects. A restore from a backup does not keep
/// their owners.
pub(super) async fn run(world: &World, random: &SeededRandom, keeps_owners: bool) {
    let recreate = async {
        sleep(random.between(Duration::from_secs(1), KIND_INTERVAL)).await;
        recreate(&world.user, ORDER, random, keeps_owners).await;
    };
    tokio::join!(world.pause(PAUSE), recreate);
}

/// Moves a cluster with a control plane. Like `clusterctl`, it first waits until each Machine has a
/// Node.
pub(super) async fn with_control_plane(world: &World, random: &SeededRandom) {
    while !attempt(world, random).await {
        sleep(random.between(Duration::from_secs(1), 3 * KIND_INTERVAL)).await;
    }
}

/// Pauses such a cluster, and returns whether it could be moved.
pub(super) async fn attempt(world: &World, random: &SeededRandom) -> bool {
    let has_node = |machine: &Value| !text(machine, "/status/nodeRef/name").is_empty();
    let recreate = async {
        sleep(PAUSE / 2).await;
        if world
            .user
            .list(MACHINE)
            .iter()
            .all(|machine| has_node(machine))
        {
            world
                .journal
                .record_fault(world.user.actor(), "moves the cluster");
            let cluster = world.user.get(CLUSTER, "c").unwrap_or_default();
            recreate(&world.user, CONTROL_PLANE_ORDER, random, true).await;
            // No provider can know that the user had deleted the Cluster.
            if is_deleting(&cluster) {
                world.user.delete(CLUSTER, "c");
            }
            return true;
        }
        false
    };
    tokio::join!(world.pause(PAUSE), recreate).1
}

/// Removes the finalizers of all objects, deletes them, and creates them with new UIDs and without
/// status. An object that was being deleted arrives without its deletion.
async fn recreate(user: &Store, order: &[Kind], random: &SeededRandom, keeps_owners: bool) {
    let of_kind = |kind: Kind| {
        user.list_with_managers(kind)
            .into_iter()
            .map(move |object| (kind, object))
    };
    let objects: Vec<_> = order.iter().copied().flat_map(of_kind).collect();
    if objects.iter().any(|(_, object)| is_deleting(object)) {
        user.journal().count("a move during a deletion");
    }
    // The models of the other providers ignore pauses, so their objects move at once.
    let wait = async |limit| {
        if order == ORDER {
            sleep(random.between(Duration::ZERO, limit)).await;
        }
    };
    for (kind, object) in objects.iter().rev() {
        let name = text(object, "/metadata/name");
        user.merge(
            *kind,
            name,
            json!({"metadata": {"annotations": deletion_annotations(object)}}),
        );
        wait(WRITE_INTERVAL).await;
        user.merge(*kind, name, json!({"metadata": {"finalizers": null}}));
        // The model of core ignores pauses, and would add its finalizers again.
        if [DCS_POOL, DCS_CLUSTER, DCS_MACHINE].contains(kind) {
            wait(WRITE_INTERVAL).await;
        }
        user.delete(*kind, name);
    }
    let mut uids: BTreeMap<&str, Value> = BTreeMap::new();
    for &kind in order {
        for (_, object) in objects.iter().filter(|(other, _)| *other == kind) {
            let name = text(object, "/metadata/name");
            let mut copy = without_status(object, &uids);
            if !keeps_owners {
                copy["metadata"]["ownerReferences"] = json!([]);
            }
            user.create(kind, copy);
            // Otherwise the user would own all fields, and no apply could remove a label.
            let managers = &object["metadata"]["managedFields"];
            user.merge(kind, name, json!({"metadata": {"managedFields": managers}}));
            let created = user
                .get(kind, name)
                .map(|created| created["metadata"]["uid"].clone());
            uids.insert(text(object, "/metadata/uid"), created.unwrap_or_default());
        }
        wait(KIND_INTERVAL).await;
    }
}

/// Returns a patch that replaces all annotations by the mark of objects that are deleted for a
/// move.
fn deletion_annotations(object: &Value) -> Value {
    let annotations = object["metadata"]["annotations"]
        .as_object()
        .into_iter()
        .flatten();
    let mark = (labels::DELETE_FOR_MOVE.to_owned(), json!(""));
    annotations
        .map(|(name, _)| (name.clone(), Value::Null))
        .chain([mark])
        .collect()
}

/// Returns an object as it is created again, with the new UIDs of its owners.
pub(super) fn without_status(object: &Value, uids: &BTreeMap<&str, Value>) -> Value {
    let mut copy = object.clone();
    if let Some(fields) = copy.as_object_mut() {
        fields.remove("status");
    }
    if let Some(metadata) = copy["metadata"].as_object_mut() {
        metadata.retain(|field, _| {
            [
                "name",
                "labels",
                "annotations",
                "finalizers",
                "ownerReferences",
            ]
            .contains(&field.as_str())
        });
        for owner in metadata
            .get_mut("ownerReferences")
            .and_then(Value::as_array_mut)
            .into_iter()
            .flatten()
        {
            owner["uid"] = uids.get(text(owner, "/uid")).cloned().unwrap_or_default();
        }
    }
    copy
}
