//! `basalt-dcs-adapter inventory`: lists the names that the file of a cluster can use.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};

use clap::Args;
use dcs_proto::MachineError;
use formats::Inventory;
use serde::Deserialize;
use serde_json::json;

use crate::{
    inventory,
    output::{Output, print},
    secret::Secret,
    service::{disk_order::system_disk, rules::check_drs_enabled},
    session::{Session, Sessions},
    vrm::{
        path_of,
        wire::{NamedObject, Vm},
    },
};

/// Each folder costs a call, so the folders of a site with more are not listed.
const FOLDER_LIMIT: usize = 100;

/// Options of `inventory`.
#[derive(Args)]
pub struct Options {
    /// File with the credentials Secret in YAML or JSON, or `-` for standard input
    #[arg(value_name = "SECRET", default_value = "-")]
    secret: PathBuf,
    /// Format of the output
    #[arg(short, long, value_enum, default_value = "text")]
    output: Output,
}

/// Prints the names.
pub async fn run(options: &Options, sessions: &Sessions) -> Result<(), String> {
    let request = Secret::read(&options.secret)?.session;
    let (_, session) = sessions
        .open(request)
        .await
        .map_err(|error| error.to_string())?;
    let lists = json!(read(&session).await.map_err(|error| error.to_string())?);
    match options.output {
        Output::Json => print(&lists),
        Output::Text => {
            for (kind, names) in lists.as_object().into_iter().flatten() {
                if let Ok(names) = Vec::<&str>::deserialize(names) {
                    print(&format!("{kind:<18} {}", names.join(", ")));
                }
            }
        }
    }
    Ok(())
}

async fn read(session: &Session) -> Result<Inventory, MachineError> {
    let names = |objects: Vec<NamedObject>| sorted(objects.into_iter().map(|object| object.name));
    let datastores = inventory::datastores(session, &[]).await?;
    let datastore_clusters = datastores
        .iter()
        .filter_map(|store| store.datastore_cluster_name.clone())
        .filter(|name| !name.is_empty());
    let port_groups = inventory::port_groups(session).await?;
    Ok(Inventory {
        vm_templates: Some(names(inventory::templates(session).await?)),
        system_disks_gb: system_disks(session).await,
        compute_clusters: Some(names(inventory::compute_clusters(session).await?)),
        drs_compute_clusters: with_drs(session).await.map(sorted),
        folders: folders(session).await.map(sorted),
        port_groups: Some(sorted(port_groups.into_iter().map(|network| network.name))),
        datastore_clusters: Some(sorted(datastore_clusters)),
        datastores: Some(sorted(datastores.into_iter().map(|store| store.name))),
    })
}

fn sorted(names: impl IntoIterator<Item = String>) -> Vec<String> {
    BTreeSet::from_iter(names).into_iter().collect()
}

/// Only a list with all details has the disks.
async fn system_disks(session: &Session) -> Option<BTreeMap<String, i64>> {
    let path = format!("{}/vms", session.site_path);
    let filter = [("isTemplate", "true"), ("detail", "2")];
    let templates: Vec<Vm> = session.vrm.list(&path, &filter, "vms").await.ok()?;
    let size = |vm: &Vm| {
        Some((
            vm.name.clone(),
            system_disk(vm)?.quantity_gb.try_into().ok()?,
        ))
    };
    Some(templates.iter().filter_map(size).collect())
}

/// Returns the compute clusters that can keep three VMs on different hosts, if that is known.
async fn with_drs(session: &Session) -> Option<BTreeSet<String>> {
    let hosts = inventory::hosts(session).await.ok()?;
    let mut names = BTreeSet::new();
    for cluster in inventory::compute_clusters(session).await.ok()? {
        let detail = session
            .vrm
            .get(&path_of(&cluster.urn).ok()?, &[])
            .await
            .ok()?;
        let own = hosts.iter().filter(|host| host.cluster_urn == cluster.urn);
        if own.count() >= 3 && check_drs_enabled(&detail).is_ok() {
            names.insert(cluster.name);
        }
    }
    Some(names)
}

/// Returns the paths of all folders, or `None` if they are unknown. Clusters work without a folder.
async fn folders(session: &Session) -> Option<BTreeSet<String>> {
    let mut paths = BTreeSet::new();
    let mut unread = vec![(format!("urn:sites:{}", session.site), String::new())];
    while let Some((parent, prefix)) = unread.pop() {
        for folder in inventory::folders(session, &parent).await.ok()? {
            let path = format!("{prefix}{}", folder.name);
            unread.push((folder.urn, format!("{path}/")));
            paths.insert(path);
        }
        if paths.len() > FOLDER_LIMIT {
            return None;
        }
    }
    Some(paths)
}
