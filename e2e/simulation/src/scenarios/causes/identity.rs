//! Faults of a cluster that uses a `DCSClusterIdentity`.

use cluster_api::labels;
use serde_json::{Value, json};

use super::{case::Case, story::Story};
use crate::{
    journal::{Done, Violation},
    kinds::{CLUSTER, DCS_CLUSTER, DCS_IDENTITY, DCS_MACHINE, SECRET},
    scenarios::volumes,
};

pub(super) const CASES: &[Case] = &[
    Case::anytime(
        DCS_CLUSTER,
        "IdentityNotFound",
        refer_to_identity,
        |story, _| set_identity(story, json!({})),
    ),
    Case::anytime(
        DCS_CLUSTER,
        "NamespaceNotAllowed",
        |story| {
            set_identity(story, json!({"allowedNamespaces": null})).is_ok()
                && refer_to_identity(story)
        },
        |story, _| set_identity(story, json!({"allowedNamespaces": {"selector": {}}})),
    ),
    Case::new_machine(
        DCS_MACHINE,
        "NotAllowedByIdentity",
        |story| {
            set_identity(story, json!({"limits": {"maxCPUs": 2}})).is_ok()
                && refer_to_identity(story)
        },
        |story, _| set_identity(story, json!({"limits": {"maxCPUs": 4}})),
    ),
    Case::new_machine(
        DCS_MACHINE,
        "QuotaExceeded",
        |story| {
            set_identity(story, json!({"limits": {"total": {"vms": 1}}})).is_ok()
                && refer_to_identity(story)
        },
        |story, _| set_identity(story, json!({"limits": {"total": {"vms": 20}}})),
    ),
    Case::running(
        DCS_CLUSTER,
        "VolumesWaiting",
        |story| claim_twice(story, json!({"total": {"storageGB": 1500}})),
        |story, _| set_identity(story, json!({"limits": {"total": {"storageGB": 2500}}})),
    ),
    Case::running(
        DCS_CLUSTER,
        "VolumesWaiting",
        |story| claim_twice(story, json!({"maxPersistentDiskGB": 999})),
        |story, _| set_identity(story, json!({"limits": {"maxPersistentDiskGB": 1000}})),
    ),
    Case::running(
        DCS_CLUSTER,
        "VolumesWaiting",
        |story| claim_twice(story, json!({"datastores": ["other"]})),
        |story, _| set_identity(story, json!({"limits": {"datastores": ["ds"]}})),
    ),
    Case::running(
        DCS_CLUSTER,
        "VolumesWaiting",
        claim_beside_moved_cluster,
        |story, problem| {
            if !problem.message.contains("/moved are not listed") {
                return Err(Violation::new("cause", problem.message.clone()));
            }
            resume_moved_cluster(story);
            Ok(())
        },
    )
    .in_status(),
    Case::running(
        DCS_CLUSTER,
        "VolumesWaiting",
        claim_beside_restored_cluster,
        |story, _| {
            resume_moved_cluster(story);
            Ok(())
        },
    )
    .in_status(),
];

fn resume_moved_cluster(story: &Story<'_>) {
    let resumed = json!({"spec": {"paused": false}});
    story.store().merge(CLUSTER, "moved", resumed);
}

/// The status of the other cluster still has a volume that was deleted after the snapshot.
fn claim_beside_restored_cluster(story: &Story<'_>) -> bool {
    let has_claimed = claim_beside_moved_cluster(story);
    let old = json!({"volumes": {"count": 1, "totalGB": 1000}});
    story.store().merge_status(DCS_CLUSTER, "moved", old);
    has_claimed
}

/// The other cluster has no Node, and no status that would show its volumes.
fn claim_beside_moved_cluster(story: &Story<'_>) -> bool {
    let store = story.store();
    let mut spec = story.get(DCS_CLUSTER, "c")["spec"].clone();
    spec["controlPlaneLoadBalancer"]["host"] = json!("10.0.0.2");
    spec["controlPlaneEndpoint"] = Value::Null;
    spec["identityRef"] = json!({"name": "team"});
    spec["volumes"] = json!({"datastores": ["ds"], "totalGB": 1000});
    let metadata = json!({"name": "moved", "labels": {labels::CLUSTER_NAME: "moved"}});
    let paused = json!({"paused": true, "infrastructureRef": DCS_CLUSTER.reference("moved")});
    store.create(CLUSTER, json!({"metadata": metadata, "spec": paused}));
    store.create(DCS_CLUSTER, json!({"metadata": metadata, "spec": spec}));
    claim_twice(story, json!({"total": {"storageGB": 2500}}))
}

/// The cluster's own limit has room for both claims.
fn claim_twice(story: &Story<'_>, limits: Value) -> bool {
    let has_identity =
        set_identity(story, json!({"limits": limits})).is_ok() && refer_to_identity(story);
    let storage = volumes::start(story.user.world, &story.site, 2000);
    for name in ["a", "b"] {
        storage.create_claim(name, 1000, "m-0");
    }
    has_identity
}

pub(super) fn refer_to_identity(story: &Story<'_>) -> bool {
    story.change(DCS_CLUSTER, "c", json!({"identityRef": {"name": "team"}}))
}

/// Creates an identity for all namespaces unless it exists, and merges a patch into its spec.
#[allow(clippy::unnecessary_wraps, reason = "it is a cure")]
pub(super) fn set_identity(story: &Story<'_>, patch: Value) -> Done {
    let login = story.get(SECRET, "login");
    story.store().within("default").create(
        SECRET,
        json!({"metadata": {"name": "login"}, "data": login["data"]}),
    );
    let store = story.store().within("");
    let spec =
        json!({"secretName": "login", "site": "site-1", "allowedNamespaces": {"selector": {}}});
    store.create(
        DCS_IDENTITY,
        json!({"metadata": {"name": "team"}, "spec": spec}),
    );
    store.merge(DCS_IDENTITY, "team", json!({"spec": patch}));
    Ok(())
}
