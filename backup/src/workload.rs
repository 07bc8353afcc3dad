//! Reads a workload cluster, and connects to a member of its etcd: directly, or else through the API server.

use std::{collections::HashMap, net::IpAddr};

use etcd::{Alarm, CLIENT_PORT, ConnectOptions, EtcdClient, peer::dial};
use futures::future::join_all;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::{Api, Client, ResourceExt, api::ListParams};
use manager::workload::{PortForward, WorkloadClient};

use crate::problem::{Problem, Reason, Result};

const KUBE_SYSTEM: &str = "kube-system";

pub fn unavailable(error: kube::Error) -> Problem {
    Reason::ClusterUnavailable.because(format!("The workload cluster cannot be read: {}", manager::with_cause(&error)))
}

/// Returns the provider IDs of all Nodes.
pub async fn provider_ids(client: &Client) -> Result<Vec<String>> {
    let (api, mut page, mut found) = (Api::<Node>::all(client.clone()), ListParams::default().limit(100), Vec::new());
    loop {
        let listed = api.list(&page).await.map_err(unavailable)?;
        found.extend(listed.items.into_iter().filter_map(|node| node.spec?.provider_id));
        match listed.metadata.continue_.filter(|token| !token.is_empty()) {
            Some(token) => page = page.continue_token(&token),
            None => return Ok(found),
        }
    }
}

/// A connection to a member.
pub struct Member {
    pub client: EtcdClient,
    pub version: String,
    /// It carries a connection through the API server.
    pub forward: Option<PortForward>,
}

/// Connects to a voter that has a leader and intact data, a follower if possible. Each `attempt` begins with another.
/// `addresses` are those of the Machines, by the names of their Nodes.
pub async fn choose_member(
    workload: &WorkloadClient,
    options: &ConnectOptions,
    addresses: &HashMap<String, Vec<IpAddr>>,
    attempt: usize,
) -> Result<Member> {
    let pods = Api::<Pod>::namespaced(workload.client().clone(), KUBE_SYSTEM);
    let pods = pods.list_metadata(&ListParams::default().labels("component=etcd")).await.map_err(unavailable)?;
    let mut names: Vec<_> = pods.iter().map(ResourceExt::name_any).collect();
    let first = attempt % names.len().max(1);
    names.rotate_left(first);
    let mut chosen =
        Err(Reason::ClusterUnavailable.because("The cluster has no pods of etcd; an external one is not supported"));
    for pod in names {
        match connect(workload, options, addresses, &pod).await {
            // If the followers have failed before, the leader may be the only one that works.
            Ok((member, is_leader)) if !is_leader || attempt > 0 => return Ok(member),
            Ok((leader, _)) => chosen = Ok(leader),
            Err(problem) => chosen = chosen.or(Err(problem)),
        }
    }
    chosen
}

async fn connect(
    workload: &WorkloadClient,
    options: &ConnectOptions,
    addresses: &HashMap<String, Vec<IpAddr>>,
    pod: &str,
) -> Result<(Member, bool)> {
    let node = pod.strip_prefix("etcd-").unwrap_or(pod);
    let unfit =
        || Reason::SnapshotFailed.because(format!("etcd on Node {node} is a learner, is corrupt or has no leader"));
    // A port-forward passes the whole database through the API server, the kubelet and the container runtime.
    let direct = addresses.get(node).into_iter().flatten().map(async |address| {
        EtcdClient::connect(dial((*address, CLIENT_PORT).into(), options).await.ok()?, options, node).await.ok()
    });
    let (mut client, forward) = if let Some(client) = join_all(direct).await.into_iter().flatten().next() {
        (client, None)
    } else {
        let mut forward = workload.port_forward(KUBE_SYSTEM, pod, CLIENT_PORT).await.map_err(unavailable)?;
        (EtcdClient::connect(forward.take_stream().ok_or_else(unfit)?, options, node).await?, Some(forward))
    };
    let view = client.view().await?;
    let own = view.member(node).filter(|it| view.leader != 0 && !it.learner && !it.alarms.contains(&Alarm::Corrupt));
    Ok((Member { version: own.ok_or_else(unfit)?.version.clone(), client, forward }, view.is_leader(node)))
}
