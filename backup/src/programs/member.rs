//! Connects to a member of a cluster's etcd: directly, or else through the API server.

use etcd::{Alarm, CLIENT_PORT, EtcdClient, peer::dial};
use futures::future::join_all;
use manager::workload::PortForward;

use crate::{
    data::interface::{Host, Members},
    problem::{Reason, Result},
    workload::unavailable,
};

/// A connection to a member.
pub struct Member {
    pub client: EtcdClient,
    pub version: String,
    /// Its snapshot has at least this revision.
    pub revision: i64,
    is_leader: bool,
    /// It carries a connection through the API server.
    pub forward: Option<PortForward>,
}

/// Connects to a voter that has a leader and intact data, a follower if possible.
pub async fn choose(members: &Members) -> Result<Member> {
    let mut chosen =
        Err(Reason::ClusterUnavailable
            .because("The cluster has no control plane Machine with a VM"));
    for host in members
        .hosts
        .iter()
        .cycle()
        .skip(members.attempt)
        .take(members.hosts.len())
    {
        match connect(members, host).await {
            // If the followers have failed before, the leader may be the only one that works.
            Ok(member) if !member.is_leader || members.attempt > 0 => return Ok(member),
            Ok(leader) => chosen = Ok(leader),
            Err(problem) => chosen = chosen.or(Err(problem)),
        }
    }
    chosen
}

/// Returns the member of a host.
async fn connect(
    members: &Members,
    Host {
        name,
        node,
        addresses,
    }: &Host,
) -> Result<Member> {
    let options = &members.options;
    let unfit = || {
        Reason::SnapshotFailed.because(format!(
            "etcd on {name} is a learner, is corrupt or has no leader"
        ))
    };
    // A port-forward passes the whole database through the API server, the kubelet and the
    // container runtime.
    let direct = addresses.iter().map(|address| async move {
        EtcdClient::connect(
            dial((*address, CLIENT_PORT).into(), options).await.ok()?,
            options,
            node,
        )
        .await
        .ok()
    });
    let mut forward = None;
    let mut client = match (
        join_all(direct).await.into_iter().flatten().next(),
        &members.workload,
    ) {
        (Some(client), _) => client,
        (None, Some(workload)) if !node.is_empty() => {
            let opened = workload
                .port_forward("kube-system", &format!("etcd-{node}"), CLIENT_PORT)
                .await;
            let stream = forward
                .insert(opened.map_err(unavailable)?)
                .take_stream()
                .ok_or_else(unfit)?;
            EtcdClient::connect(stream, options, node).await?
        }
        (None, _) => {
            return Err(Reason::ClusterUnavailable.because(format!(
                "etcd on {name} answers neither through the API server nor at port 2379: open \
                 that port to the management cluster"
            )));
        }
    };
    if !members.needs_quorum {
        let status = client.status().await?;
        return Ok(Member {
            version: status.version,
            revision: status.revision,
            is_leader: false,
            client,
            forward,
        });
    }
    let view = client.view().await?;
    let own = view
        .members
        .iter()
        .find(|member| !member.version.is_empty());
    let own =
        own.filter(|own| view.leader != 0 && !own.learner && !own.alarms.contains(&Alarm::Corrupt));
    let own = own.ok_or_else(unfit)?;
    Ok(Member {
        version: own.version.clone(),
        revision: client.revision().await?,
        is_leader: own.id == view.leader,
        client,
        forward,
    })
}
