//! Reads the site, the cluster, its machines and the store. It changes none of them.

use std::{net::IpAddr, time::Duration};

use anyhow::{Result, ensure};
use backup::Objects;
use etcd::ConnectOptions;
use futures::{StreamExt, stream};
use jiff::Timestamp;
use serde_json::Value;

use super::facts::{Backups, Facts, Server, Tried};
use crate::{
    adapter::Adapter,
    host::Host,
    hosts, kubeconfig,
    kubernetes::{Kubernetes, pause_of},
    nodes,
    ownership::Evidence,
    probe::{self, Kubeconfigs, Ports},
    providers,
    state::{Phase, State},
    store::Store,
    vms::{Listing, Status},
    waiting,
};

const CONCURRENT_PROBES: usize = 64;
/// Time limit for a call to etcd. One that needs a quorum fails after seven seconds.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The controller manager renews its Lease every two seconds.
const LEADER_RENEWAL: Duration = Duration::from_secs(6);

/// The API server of the cluster, if one answers.
pub struct Access<'a> {
    pub own: Option<Kubernetes<'a>>,
    endpoint_error: Option<String>,
}

/// The facts, and the objects that they are about.
pub struct Observation {
    pub facts: Facts,
    pub objects: Vec<Value>,
}

pub async fn access<'a>(store: &Store<'a>) -> Access<'a> {
    let installation = store.installation;
    let error = match kubeconfig::probe(store).await {
        Ok(own) => {
            return Access {
                own: Some(own),
                endpoint_error: None,
            };
        }
        Err(error) => error,
    };
    installation.screen.log(&format!("{error:#}"));
    Access {
        own: Kubeconfigs::read(store).await.connect().await.ok(),
        endpoint_error: Some(error.root_cause().to_string()),
    }
}

/// Also sets the ID of the management cluster in the state, without saving it.
pub async fn all(
    state: &mut State,
    access: &Access<'_>,
    adapter: &Adapter<'_>,
    store: &Store<'_>,
    tried: Tried,
) -> Result<Observation> {
    let installation = adapter.installation;
    let file = &installation.cluster;
    let key = file.key();
    let listing = Listing::read(adapter).await?;
    let mut objects = Vec::new();
    let backups = read_backups(store, &mut objects).await;
    let mut server = Server::Silent;
    if let Some(own) = &access.own {
        // After a cold start, API servers and the virtual address break connections for a while.
        let (id, current) = waiting::retry(&installation.screen, async || read(own).await).await?;
        state.management_id = Some(id);
        server = match &current {
            None => Server::WithoutCluster,
            Some(_) if providers::ensure_running(own).await.is_err() => Server::WithoutProviders,
            Some(_) => Server::Working,
        };
        objects = current.unwrap_or(objects);
    }
    if state.management_id.is_none() {
        let evidence = Evidence {
            file,
            stored: &objects,
            has_created: state.phase != Phase::Preparing,
        };
        let mut marks = listing.vms.iter().flat_map(|vm| &vm.mark);
        state.management_id = match evidence.manager(&listing) {
            // No backup has the volumes of pods, and this command changes no volume.
            Err(_) if marks.all(|mark| mark.cluster != key) => None,
            found => found?,
        };
    }
    let manager = state.management_id.as_deref().unwrap_or_default();
    let mut facts = Facts {
        now: Timestamp::now(),
        server,
        endpoint_error: access.endpoint_error.clone(),
        hosts: hosts::of(Objects(&objects), &listing, file, manager),
        backups: backups.map_err(|error| format!("{error:#}")),
        tried,
    };
    let mut marks = facts
        .hosts
        .iter()
        .filter_map(|host| host.vm.as_ref()?.mark.as_ref());
    ensure!(
        facts.has_current_objects() || marks.all(|mark| mark.management_cluster == manager),
        "another management cluster has marked the VMs of {key}; continue the rescue that has \
         begun in another folder, or use `kubectl basalt restore` where you have moved the cluster"
    );
    ask_hosts(&mut facts, Objects(&objects), store).await;
    let has_doubt = facts.endpoint_error.is_some() || facts.in_use().any(|host| host.vm.is_none());
    if let Some(own) = access
        .own
        .as_ref()
        .filter(|_| facts.has_current_objects() && has_doubt)
    {
        let watch = async || nodes::watch(&own.client).await;
        let nodes = waiting::retry(&installation.screen, watch).await?;
        for host in &mut facts.hosts {
            let machine = host.machine.as_ref();
            let node = machine.and_then(|machine| nodes.get(&machine.provider_id));
            host.has_heartbeat = node.map(|node| node.has_heartbeat);
        }
    }
    Ok(Observation { facts, objects })
}

/// Keeps the objects even if the snapshots cannot be listed.
async fn read_backups(store: &Store<'_>, objects: &mut Vec<Value>) -> Result<Backups> {
    let latest = store.own().await?;
    objects.clone_from(&latest.contents.objects);
    let mut earlier = Vec::new();
    for cluster in store.earlier().await? {
        earlier.extend(cluster.snapshots().await?);
    }
    let mut snapshots = latest.snapshots().await?;
    snapshots.retain(|snapshot| !earlier.contains(snapshot));
    Ok(Backups {
        snapshots,
        objects_time: latest.contents.time,
        unreadable: latest.unreadable.map(|problem| problem.message),
        earlier,
    })
}

/// Returns the ID of the management cluster, and the objects of the Cluster unless it is missing or a
/// rescue has paused it.
async fn read(own: &Kubernetes<'_>) -> Result<(String, Option<Vec<Value>>)> {
    let id = own.management_id().await?;
    match own.cluster().await? {
        Some(cluster) if pause_of(&cluster).is_none() => Ok((id, Some(own.objects().await?))),
        _ => Ok((id, None)),
    }
}

/// Asks each host, and each other address in the pools. What answers there counts only if it has a
/// certificate of this cluster.
async fn ask_hosts(facts: &mut Facts, objects: Objects<'_>, store: &Store<'_>) {
    let options = probe::etcd_options(objects, CALL_TIMEOUT).map_err(|error| error.to_string());
    let kubeconfigs = Kubeconfigs::read(store).await;
    let mut hosts = std::mem::take(&mut facts.hosts);
    for address in store.installation.cluster.machine_addresses() {
        let address = Some(IpAddr::from(address));
        if hosts.iter().all(|host| host.address != address) {
            hosts.push(Host {
                address,
                ..Host::new(None, None)
            });
        }
    }
    let ask = async |mut host: Host| {
        let Some(address) = host.address else {
            return host;
        };
        host.ports = Ports::of(address).await;
        host.expiry = host.ports.expiry.or(host.expiry);
        if host.is_control_plane() && host.is(Status::Running) {
            let of_etcd = async {
                let status = probe::etcd_status(address, options.as_ref()?).await;
                status.map_err(|error| error.to_string())
            };
            let (api_server, etcd) = tokio::join!(kubeconfigs.at(address), of_etcd);
            host.api_server = Some(
                api_server
                    .map(drop)
                    .map_err(|error| error.root_cause().to_string()),
            );
            host.etcd = Some(etcd);
        }
        host
    };
    facts.hosts = stream::iter(hosts)
        .map(ask)
        .buffered(CONCURRENT_PROBES)
        .collect()
        .await;
    facts.hosts.retain(|host| {
        let is_verified = host.member().is_some() || host.api_server == Some(Ok(()));
        host.vm.is_some() || host.machine.is_some() || is_verified
    });
    facts.hosts.sort_by_key(|host| host.address);
    let with_quorum = facts.members().find(|(_, member)| member.has_quorum);
    // Established connections outlast their certificates.
    let is_expired = facts.in_use().any(|host| facts.is_expired(host));
    if let (Server::Silent, false, Ok(options)) = (facts.server, is_expired, &options)
        && let Some(address) = with_quorum.and_then(|(host, _)| host.address)
        && is_written(address, options, &objects.etcd_prefix()).await == Some(true)
    {
        facts.server = Server::Unreachable;
    }
}

/// Returns whether an API server writes to a member.
async fn is_written(address: IpAddr, options: &ConnectOptions, prefix: &str) -> Option<bool> {
    let lease = format!("{prefix}/leases/kube-system/kube-controller-manager");
    let mut member = probe::etcd(address, options).await.ok()?;
    let before = member.get(&lease).await.ok()?;
    tokio::time::sleep(LEADER_RENEWAL).await;
    Some(member.get(&lease).await.ok()? != before)
}
