//! Checks before a move that clusterctl takes all of the cluster.

use std::collections::HashSet;

use anyhow::{Result, ensure};
use backup::{text, transfer};
use cluster_api::labels::MOVE;
use serde_json::Value;

fn uid(object: &Value) -> &str {
    text(object, "/metadata/uid")
}

/// Fails if clusterctl has not saved a dependent that it is meant to move: one of another object of
/// the Cluster, or one with the label for moves. The owners that it lacks are the cause.
pub fn ensure_complete(of_cluster: &[Value], saved: &[Value]) -> Result<()> {
    let cluster_uids: HashSet<_> = of_cluster.iter().map(uid).collect();
    let saved_uids: HashSet<_> = saved.iter().map(uid).collect();
    let is_meant_to_move = |object: &&Value| {
        let has_label = object["metadata"]["labels"][MOVE].is_string();
        transfer::owners(object)
            .any(|owner| has_label || cluster_uids.contains(text(owner, "/uid")))
    };
    let mut left_out = Vec::new();
    for object in of_cluster.iter().filter(is_meant_to_move) {
        if saved_uids.contains(uid(object)) {
            continue;
        }
        let owners: String = transfer::owners(object)
            .filter(|owner| !saved_uids.contains(text(owner, "/uid")))
            .map(|owner| {
                format!(
                    " (owner: {} {})",
                    text(owner, "/kind"),
                    text(owner, "/name")
                )
            })
            .collect();
        left_out.push(transfer::shown(object) + &owners);
    }
    ensure!(
        left_out.is_empty(),
        "clusterctl would not move {}. It leaves out an object if an owner is deleted, or is not \
         moved itself. Kubernetes removes the reference to a deleted owner within a minute. Remove \
         any other one from metadata.ownerReferences, and keep its controller from adding it again. \
         Then try again",
        left_out.join(", ")
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// An object whose UID is its kind, and its owners likewise.
    fn object(kind: &str, owners: &[&str]) -> Value {
        let reference = |kind: &&str| json!({"kind": kind, "name": "a", "uid": kind});
        let owners: Vec<_> = owners.iter().map(reference).collect();
        let metadata =
            json!({"namespace": "own", "name": "a", "uid": kind, "ownerReferences": owners});
        json!({"apiVersion": "v1", "kind": kind, "metadata": metadata})
    }

    #[test]
    fn refuses_a_move_without_a_dependent_of_the_cluster() {
        let of_cluster = [
            object("Cluster", &[]),
            object("Machine", &["Cluster", "Deleted"]),
            object("DCSMachine", &["Machine"]),
        ];
        let error = ensure_complete(&of_cluster, &of_cluster[..1]).unwrap_err();
        assert!(error.to_string().starts_with(
            "clusterctl would not move Machine own/a (owner: Deleted a), \
             DCSMachine own/a (owner: Machine a)."
        ));
        ensure_complete(&of_cluster, &of_cluster).unwrap();
    }

    #[test]
    fn a_secret_of_another_controller_stops_a_move_only_if_it_has_the_label() {
        let mut of_cluster = [
            object("Cluster", &[]),
            object("Secret", &["ExternalSecret"]),
        ];
        ensure_complete(&of_cluster, &of_cluster[..1]).unwrap();
        of_cluster[1]["metadata"]["labels"] = json!({MOVE: ""});
        let error = ensure_complete(&of_cluster, &of_cluster[..1]).unwrap_err();
        let error = error.to_string();
        assert!(error.contains("Secret own/a (owner: ExternalSecret a)."));
        // clusterctl never takes one from another namespace.
        of_cluster[1]["metadata"] = json!({"namespace": "other", "uid": "b", "labels": {MOVE: ""}});
        ensure_complete(&of_cluster, &of_cluster[..1]).unwrap();
    }
}
