//! Reads the site, the cluster and the store. It changes none of them.

use anyhow::{Result, ensure};
use backup::{Objects, text};
use cluster_api::labels::CONTROL_PLANE;
use serde_json::Value;

use super::{
    clusters,
    decide::{Facts, Machine, Server},
};
use crate::{
    adapter::Adapter,
    kubernetes::Kubernetes,
    state::State,
    store::Store,
    vms::{Item, Listing},
    waiting,
};

/// Also sets the ID of the management cluster in the state, without saving it. `own` is the cluster,
/// if it answers.
pub async fn facts(
    state: &mut State,
    own: Option<&Kubernetes<'_>>,
    adapter: &Adapter<'_>,
    store: &Store<'_>,
) -> Result<Facts> {
    let installation = adapter.installation;
    let key = installation.cluster.key();
    let listing = Listing::read(adapter).await?;
    let mut objects = Vec::new();
    let stored = async {
        let latest = store.own().await?;
        objects.clone_from(&latest.contents.objects);
        anyhow::Ok(latest.snapshots().await?)
    };
    let snapshots = stored.await.map_err(|error| format!("{error:#}"));
    let mut server = Server::Silent;
    if let Some(own) = own {
        // After a cold start, API servers and the virtual address break connections for a while.
        let (id, current) = waiting::retry(&installation.screen, async || read(own).await).await?;
        state.management_id = Some(id);
        server = Server::WithoutCluster;
        if let Some(current) = current {
            objects = current;
            server = Server::Working;
        }
    }
    if state.management_id.is_none() {
        state.management_id = listing.manager_of(&key)?;
    }
    let manager = state.management_id.as_deref().unwrap_or_default();
    let mut vms = listing.vms;
    let machines = take_machines(Objects(&objects), &mut vms);
    let mut marks = machines
        .iter()
        .filter_map(|machine| machine.vm.as_ref()?.mark.as_ref());
    ensure!(
        server == Server::Working || marks.all(|mark| mark.management_cluster == manager),
        "another management cluster has marked the VMs of {key}; continue the rescue that has \
         begun in another folder, or use `kubectl basalt restore` where you have moved the cluster"
    );
    vms.retain(|vm| vm.is_of(&key, manager));
    Ok(Facts {
        server,
        machines,
        other_vms: vms,
        snapshots,
    })
}

/// Returns the ID of the management cluster, and the objects of the Cluster unless it is missing or a
/// rescue has paused it.
async fn read(own: &Kubernetes<'_>) -> Result<(String, Option<Vec<Value>>)> {
    let id = own.management_id().await?;
    match own.cluster().await? {
        Some(cluster) if clusters::pause_of(&cluster).is_none() => {
            Ok((id, Some(own.objects().await?)))
        }
        _ => Ok((id, None)),
    }
}

/// Moves each VM to its Machine. The URN also finds a VM whose mark was overwritten.
pub fn take_machines(objects: Objects<'_>, vms: &mut Vec<Item>) -> Vec<Machine> {
    let with_vm = |machine: &Value| {
        let name = text(machine, "/spec/infrastructureRef/name");
        let infrastructure = objects
            .of_kind("DCSMachine")
            .find(|found| found["metadata"]["name"] == name)?;
        let urn = text(infrastructure, "/spec/vmUrn");
        let resource = clusters::key(infrastructure);
        let is_own = |vm: &Item| {
            vm.urn == urn
                || vm
                    .mark
                    .as_ref()
                    .is_some_and(|mark| mark.resource == resource)
        };
        let vm = vms.iter().position(is_own).map(|index| vms.remove(index));
        let metadata = &machine["metadata"];
        (vm.is_some() || !urn.is_empty()).then(|| Machine {
            name: text(metadata, "/name").to_owned(),
            is_control_plane: metadata["labels"][CONTROL_PLANE].is_string(),
            is_deleted: metadata["deletionTimestamp"].is_string(),
            vm,
        })
    };
    objects.of_kind("Machine").filter_map(with_vm).collect()
}
