//! The Clusters in the rescued cluster. A snapshot has them as they were, and a provider that acts
//! on outdated Machines removes healthy members of etcd.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use backup::{
    Objects,
    transfer::{self, FROM_SNAPSHOT, PAUSED_BY_RESTORE},
};
use jiff::Timestamp;
use kube::{ResourceExt, core::DynamicObject};
use kubectl_basalt::access::read;
use serde_json::{Value, json};

use crate::{
    kubernetes::{Kubernetes, SETTLING, is_paused, key, pause_of},
    store::Store,
    vms::Listing,
};

/// The value of [`PAUSED_BY_RESTORE`] for objects that were current when they were paused.
const CURRENT: &str = "current";

/// The objects of clusters, by the [`key`] of each Cluster.
pub type Saved = BTreeMap<String, Vec<Value>>;

/// Pauses all Clusters, and returns the objects of those that are not from a snapshot.
pub async fn pause_and_save(management: &Kubernetes<'_>) -> Result<Saved> {
    let mut clusters = management.list(read::CLUSTER).await?;
    clusters.retain(|cluster| pause_of(cluster) != Some(FROM_SNAPSHOT));
    for cluster in clusters.iter().filter(|cluster| !is_paused(cluster)) {
        let metadata = json!({"annotations": {PAUSED_BY_RESTORE: CURRENT}});
        let pause = json!({"metadata": metadata, "spec": {"paused": true}});
        let api = transfer::api(&management.client, &json!(cluster))?;
        transfer::patch(&api, &cluster.name_any(), pause).await?;
    }
    tokio::time::sleep(SETTLING).await;
    let mut saved = Saved::new();
    for cluster in &clusters {
        saved.insert(key(&json!(cluster)), management.objects_of(cluster).await?);
    }
    Ok(saved)
}

/// Takes [`pause_and_save`] back.
pub async fn undo_pause(own: &Kubernetes<'_>) -> Result<()> {
    for cluster in own.list(read::CLUSTER).await? {
        if pause_of(&cluster) == Some(CURRENT) {
            resume(own, &cluster).await?;
        }
    }
    Ok(())
}

async fn resume(own: &Kubernetes<'_>, cluster: &DynamicObject) -> Result<()> {
    let api = transfer::api(&own.client, &json!(cluster))?;
    Ok(transfer::resume(&api, &cluster.name_any()).await?)
}

/// Returns all objects that are newer than those of the restored snapshot, the newest last. The
/// store also has deleted and moved clusters, so the marks at the site select among them.
pub async fn newer_objects(
    own: &Kubernetes<'_>,
    store: &Store<'_>,
    listing: &Listing,
    mut saved: Saved,
    snapshot: Timestamp,
) -> Result<Vec<Value>> {
    let restored = own.list(read::CLUSTER).await?;
    let copy_of = |name: &str| restored.iter().find(|cluster| key(&json!(cluster)) == name);
    let mut stored = Vec::new();
    let manager = own.management_id().await?;
    for name in listing.clusters_of(&manager) {
        if saved.contains_key(&name) {
            continue;
        }
        // A snapshot that was taken during a rescue has copies from before its own time.
        let is_outdated = match copy_of(&name) {
            Some(copy) => {
                compare_vms(Objects(&own.objects_of(copy).await?), listing, &manager).is_err()
            }
            None => true,
        };
        match store.find(&name).await {
            Ok(latest) => stored.extend(
                latest
                    .map(|latest| latest.contents)
                    .filter(|contents| contents.time >= snapshot || is_outdated),
            ),
            Err(error) => own.installation.screen.detail(&format!(
                "warning: the backup of {name} is not used: {error:#}"
            )),
        }
    }
    stored.sort_by_key(|contents| contents.time);
    let mut objects: Vec<_> = stored
        .into_iter()
        .flat_map(|contents| contents.objects)
        .collect();
    for cluster in objects
        .iter_mut()
        .filter(|object| object["kind"] == "Cluster")
    {
        cluster["metadata"]["annotations"][PAUSED_BY_RESTORE] = json!(FROM_SNAPSHOT);
    }
    let last = saved.remove(&own.installation.cluster.key());
    objects.extend(saved.into_values().chain(last).flatten());
    Ok(objects)
}

/// Resumes the rescued cluster, and each other one whose Machines match its VMs and its Nodes.
pub async fn resume_matching(own: &Kubernetes<'_>, listing: &Listing) -> Result<()> {
    for cluster in own.list(read::CLUSTER).await? {
        let name = key(&json!(cluster));
        if pause_of(&cluster).is_some()
            && (name == own.installation.cluster.key()
                || mismatch(own, &cluster, listing).await?.is_none())
        {
            resume(own, &cluster).await?;
            own.installation
                .screen
                .detail(&format!("{name} is resumed"));
        }
    }
    Ok(())
}

/// Describes each cluster that is still not managed, with what to do.
pub async fn unmanaged(own: &Kubernetes<'_>, listing: &Listing) -> Result<Vec<String>> {
    let mut without_objects = listing.clusters_of(&own.management_id().await?);
    let mut lines = Vec::new();
    for cluster in own.list(read::CLUSTER).await? {
        let name = key(&json!(cluster));
        without_objects.remove(&name);
        if pause_of(&cluster).is_some() {
            lines.push(match mismatch(own, &cluster, listing).await? {
                Some(cause) => format!("{name} stays paused: {cause}"),
                None => format!("{name} now matches its Nodes; remove its spec.paused"),
            });
        }
    }
    lines.extend(
        without_objects
            .iter()
            .map(|name| format!("{name} has VMs, but no Cluster; import it from its own backup")),
    );
    Ok(lines)
}

async fn mismatch(
    own: &Kubernetes<'_>,
    cluster: &DynamicObject,
    listing: &Listing,
) -> Result<Option<String>> {
    let objects = own.objects_of(cluster).await?;
    let manager = own.management_id().await?;
    let compared = async {
        compare_vms(Objects(&objects), listing, &manager)?;
        let differences = backup::compare_nodes(Objects(&objects)).await;
        let differences = differences.context("start it, and run this command again")?;
        ensure!(
            differences.is_empty(),
            "{} Import newer objects before you resume it",
            differences.join(" ")
        );
        Ok(())
    };
    Ok(compared.await.err().map(|error| format!("{error:#}")))
}

/// The Nodes of a cluster that was moved to another management cluster would match too.
fn compare_vms(objects: Objects<'_>, listing: &Listing, manager: &str) -> Result<()> {
    let cluster = objects
        .of_kind("Cluster")
        .map(key)
        .next()
        .unwrap_or_default();
    let vms = listing.vms.iter().filter(|vm| vm.is_of(&cluster, manager));
    let marked: BTreeMap<_, _> = vms
        .filter_map(|vm| Some((vm.mark.as_ref()?.resource.clone(), vm.name.as_str())))
        .collect();
    ensure!(
        !marked.is_empty(),
        "the site has no VM of it for this management cluster; resume it only if it is at another \
         site, and was neither deleted, moved nor changed"
    );
    let known: BTreeSet<_> = objects.of_kind("DCSMachine").map(key).collect();
    let unknown: Vec<_> = marked
        .iter()
        .filter(|(machine, _)| !known.contains(*machine))
        .map(|(_, vm)| *vm)
        .collect();
    ensure!(
        unknown.is_empty(),
        "the VMs {} have no Machine; unless they are retained, import newer objects before you \
         resume it",
        unknown.join(", ")
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deleted_moved_or_grown_cluster_does_not_match() {
        let objects = [("Cluster", "shop"), ("DCSMachine", "a")].map(
            |(kind, name)| json!({"kind": kind, "metadata": {"namespace": "n", "name": name}}),
        );
        let matches = |machines: &[&str], manager: &str| {
            let vm = |name| {
                let mark =
                    json!({"resource": name, "cluster": "n/shop", "managementCluster": manager});
                json!({"name": name, "urn": "", "status": "running", "mark": mark})
            };
            let vms: Value = machines.iter().map(vm).collect();
            let listing = serde_json::from_value(json!({"vms": vms, "volumes": []})).unwrap();
            compare_vms(Objects(&objects), &listing, "prod").is_ok()
        };
        assert!(matches(&["n/a"], "prod"));
        assert!(!matches(&[], "prod"));
        assert!(!matches(&["n/a"], "other"));
        assert!(!matches(&["n/a", "n/b"], "prod"));
    }
}
