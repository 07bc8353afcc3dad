//! Makes core Cluster API apply the add-ons again that a snapshot lacks. Core records what it has
//! applied in the management cluster, which a restore does not take back.

use cluster_api::v1beta2::Cluster;
use jiff::{SignedDuration, Timestamp};
use kube::{
    Api,
    api::{ApiResource, DynamicObject, GroupVersionKind, Patch, PatchParams},
};
use manager::{ObjectKey, ReconcileError, Writer, fault};
use serde::Deserialize;
use serde_json::{Value, json};

/// Allows for the duration of the snapshot, and for the clocks of core and of the backup add-on.
const MARGIN: SignedDuration = SignedDuration::from_mins(10);

/// Marks the resources as not applied that core has applied since the time of a snapshot. Older
/// ones are left alone, so that the user's changes to their objects remain.
pub(super) async fn reset(
    writer: &Writer,
    cluster: &Cluster,
    snapshot: Timestamp,
) -> Result<(), ReconcileError> {
    let key = ObjectKey::of(cluster);
    let kind = GroupVersionKind::gvk(
        "addons.cluster.x-k8s.io",
        "v1beta2",
        "ClusterResourceSetBinding",
    );
    let client = writer.api::<Cluster>(&key.namespace).into_client();
    let api: Api<DynamicObject> =
        Api::namespaced_with(client, &key.namespace, &ApiResource::from_gvk(&kind));
    let Some(binding) = api.get_opt(&key.name).await? else {
        return Ok(());
    };
    let before = &binding.data["spec"]["bindings"];
    let after = as_in_snapshot(before.clone(), snapshot);
    if after != *before {
        let patch = Patch::Merge(json!({
            "metadata": {"resourceVersion": binding.metadata.resource_version},
            "spec": {"bindings": after},
        }));
        fault::around(
            "reset-add-ons",
            api.patch(&key.name, &PatchParams::default(), &patch),
        )
        .await?;
    }
    Ok(())
}

/// The list stays untyped, because the patch replaces it, and must keep the fields of a later core.
fn as_in_snapshot(mut bindings: Value, snapshot: Timestamp) -> Value {
    let sets = bindings.as_array_mut().into_iter().flatten();
    let resources = sets.filter_map(|set| set.get_mut("resources")?.as_array_mut());
    for resource in resources.flatten() {
        let applied = Timestamp::deserialize(&resource["lastAppliedTime"]);
        if !applied.is_ok_and(|applied| snapshot.duration_since(applied) > MARGIN) {
            resource["applied"] = false.into();
        }
    }
    bindings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_only_what_the_snapshot_certainly_has() {
        let snapshot = "2026-01-01T12:00:00Z".parse().unwrap();
        for (time, is_kept) in [
            (Some("2026-01-01T11:00:00Z"), true),
            (Some("2026-01-01T11:59:00Z"), false),
            (Some("2026-01-01T13:00:00Z"), false),
            (None, false),
        ] {
            let bindings = |applied: bool| {
                let resource = json!({"applied": applied, "lastAppliedTime": time});
                json!([{}, {"resources": [resource]}])
            };
            assert_eq!(as_in_snapshot(bindings(true), snapshot), bindings(is_kept));
        }
    }
}
