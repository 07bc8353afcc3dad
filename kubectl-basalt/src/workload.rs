//! Connects to workload clusters for `doctor --network` and `--pod-network`.

use std::{collections::BTreeMap, net::IpAddr, time::Duration};

use anyhow::{Context, Result};
use futures::{StreamExt, future::join_all, stream};
use k8s_openapi::api::core::v1::Pod;
use kube::{Api, Client, api::ListParams};
use kubectl_basalt::{
    access::{
        pod_network,
        read::{PARALLEL, Partial},
        workload::client_of,
    },
    cluster::ClusterView,
    doctor::{
        etcd::{CLIENT_PORT, Members, clusters_with_members},
        pod_network::Survey,
    },
    object::{ObjectReference, Objects},
};
use tokio::{net::TcpStream, time::timeout};

/// Timeout for a connection to a machine, and for the list of Pods.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the members of etcd by Cluster, and what could not be read.
pub async fn members(
    client: &Client,
    objects: &Objects,
) -> Partial<BTreeMap<ObjectReference, Members>> {
    let read = stream::iter(clusters_with_members(objects)).map(async |(cluster, addresses)| {
        let (images, unreachable) = tokio::join!(images(client, &cluster), unreachable(addresses));
        (cluster, images, unreachable)
    });
    let mut members = BTreeMap::new();
    let mut unreadable = Vec::new();
    for (cluster, images, unreachable) in read.buffered(PARALLEL).collect::<Vec<_>>().await {
        if let Err(error) = &images {
            unreadable.push(format!(
                "etcd of {}/{}: {error}",
                cluster.namespace, cluster.name
            ));
        }
        members.insert(
            cluster,
            Members {
                images: images.unwrap_or_default(),
                unreachable,
            },
        );
    }
    Partial {
        found: members,
        unreadable,
    }
}

/// Tries the pod network of each Cluster that has an API server.
pub async fn pod_networks(
    management: &Client,
    objects: &Objects,
) -> BTreeMap<ObjectReference, Survey> {
    let clusters = objects
        .of_kind("Cluster")
        .filter(|cluster| ClusterView::new(objects, cluster).is_initialized())
        .map(ObjectReference::of);
    let surveys = stream::iter(clusters).map(async |cluster| {
        eprintln!("Running pods in {}/{} …", cluster.namespace, cluster.name);
        let survey = match client_of(management, &cluster).await {
            Ok(client) => pod_network::survey(&client).await,
            Err(error) => Survey::unknown(&error),
        };
        (cluster, survey)
    });
    surveys.buffered(PARALLEL).collect().await
}

async fn unreachable(addresses: Vec<IpAddr>) -> Vec<IpAddr> {
    let tries = addresses.into_iter().map(async |address| {
        let connected = timeout(TIMEOUT, TcpStream::connect((address, CLIENT_PORT))).await;
        (!matches!(connected, Ok(Ok(_)))).then_some(address)
    });
    join_all(tries).await.into_iter().flatten().collect()
}

async fn images(
    management: &Client,
    cluster: &ObjectReference,
) -> Result<BTreeMap<String, String>> {
    let pods = Api::<Pod>::namespaced(client_of(management, cluster).await?, "kube-system");
    let of_etcd = ListParams::default().labels("component=etcd");
    let pods = timeout(TIMEOUT, pods.list(&of_etcd))
        .await
        .context("its API server does not respond")??;
    let of_pod = |pod: Pod| {
        let spec = pod.spec?;
        let mut containers = spec.containers.into_iter();
        let etcd = containers.find(|container| container.name == "etcd")?;
        spec.node_name.zip(etcd.image)
    };
    Ok(pods.into_iter().filter_map(of_pod).collect())
}
