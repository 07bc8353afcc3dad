//! Sends DNS queries from short-lived pods to pods on other nodes.
//!
//! These pods run the cluster's own image of CoreDNS, which even an isolated site has. Each forwards
//! the queries that this computer sends it through the API server.

use std::{net::Ipv4Addr, time::Duration};

use anyhow::{Context, Result, anyhow, bail, ensure};
use futures::future::join_all;
use k8s_openapi::api::core::v1::{Node, Pod, PodSpec, Service};
use kube::{
    Api, Client, ResourceExt,
    api::{DeleteParams, ListParams, PostParams},
};
use serde_json::json;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::{Instant, sleep, timeout},
};

use crate::doctor::pod_network::{Probe, Route, Survey};
use crate::pods::is_ready;

const NAME: &str = "basalt-pod-network";
const NAME_LABEL: &str = "app.kubernetes.io/name";
const CONTROL_PLANE_LABEL: &str = "node-role.kubernetes.io/control-plane";
/// Number of control plane nodes, and of workers, that get a pod. Two VMs on one host would not use
/// the physical network.
const NODES_PER_ROLE: usize = 3;

/// Time in which a pod must start.
const START: Duration = Duration::from_secs(120);
/// Time for which a query is repeated. A new node needs a moment for its routes.
const PATIENCE: Duration = Duration::from_secs(30);
const QUERY_TIMEOUT: Duration = Duration::from_secs(7);
const PAUSE: Duration = Duration::from_secs(1);
/// Time limit of a survey. Its pods end by themselves then, in case this program is killed.
const TIMEOUT: Duration = Duration::from_secs(300);

/// Port at which a pod answers by itself. That tells a lost query from a pod that cannot be reached.
const OWN_PORT: u16 = 1053;
const PROBES: [(Probe, u16); 3] = [
    (Probe::Small, 1054),
    (Probe::Large, 1055),
    (Probe::Service, 1056),
];
/// Size of the padding of a large query. It exceeds jumbo frames.
const PADDING: u16 = 16_000;

/// A ready pod of CoreDNS.
struct Server {
    name: String,
    node: String,
    address: Ipv4Addr,
    spec: PodSpec,
}

/// Tries the routes from some nodes of a cluster, and deletes its pods again. If a route could not be
/// judged, all are tried a second time: in a new cluster, a pod of CoreDNS moves to another node.
pub async fn survey(client: &Client) -> Survey {
    let tries = async {
        let first = try_survey(client).await?;
        if first.unknown.is_empty() {
            return Ok(first);
        }
        try_survey(client).await
    };
    let survey = timeout(TIMEOUT, tries).await;
    let survey = survey.unwrap_or_else(|_| Err(anyhow!("its API server does not respond")));
    survey.unwrap_or_else(|error| Survey::unknown(&error))
}

async fn try_survey(client: &Client) -> Result<Survey> {
    let pods = Api::<Pod>::namespaced(client.clone(), "kube-system");
    let service = Api::<Service>::namespaced(client.clone(), "kube-system")
        .get("kube-dns")
        .await
        .context("cannot read the Service kube-dns")?;
    let service = service.spec.and_then(|spec| spec.cluster_ip?.parse().ok());
    let service = service.context("the Service kube-dns has no IPv4 address")?;
    let servers = servers(&pods).await?;
    let nodes = Api::<Node>::all(client.clone())
        .list(&ListParams::default())
        .await;
    let pairs = pairs(&nodes.context("cannot list Nodes")?.items, &servers);
    ensure!(!pairs.is_empty(), "only one node is ready");

    let expired = ListParams::default()
        .labels(&format!("{NAME_LABEL}={NAME}"))
        .fields("status.phase=Failed");
    pods.delete_collection(&DeleteParams::default(), &expired)
        .await
        .context("cannot delete Pods in kube-system")?;
    let tries = pairs.iter().map(async |(node, server)| {
        let route = try_route(&pods, node, server, service).await;
        route.map_err(|error| format!("{node}: {error:#}"))
    });
    let mut survey = Survey::default();
    for route in join_all(tries).await {
        match route {
            Ok(route) => survey.routes.push(route),
            Err(reason) => survey.unknown.push(reason),
        }
    }
    Ok(survey)
}

/// In a new cluster, CoreDNS is ready shortly after the nodes.
async fn servers(pods: &Api<Pod>) -> Result<Vec<Server>> {
    let server = |pod: Pod| {
        let name = pod.name_any();
        let spec = pod.spec?;
        Some(Server {
            name,
            node: spec.node_name.clone()?,
            address: pod.status?.pod_ip?.parse().ok()?,
            spec,
        })
    };
    let started = Instant::now();
    loop {
        let listed = pods
            .list(&ListParams::default().labels("k8s-app=kube-dns"))
            .await;
        let listed = listed.context("cannot list Pods in kube-system")?;
        let ready: Vec<_> = listed
            .into_iter()
            .filter(is_ready)
            .filter_map(server)
            .collect();
        if !ready.is_empty() {
            return Ok(ready);
        }
        ensure!(started.elapsed() < PATIENCE, "no pod of CoreDNS is ready");
        sleep(PAUSE).await;
    }
}

/// Returns ready nodes, each with a server on another node.
fn pairs<'a>(nodes: &[Node], servers: &'a [Server]) -> Vec<(String, &'a Server)> {
    let is_ready = |node: &&Node| {
        let mut conditions = node
            .status
            .iter()
            .flat_map(|status| status.conditions.iter().flatten());
        conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
    };
    let pair = |(index, node): (usize, &Node)| {
        let name = node.name_any();
        let mut in_turn = servers.iter().cycle().skip(index).take(servers.len());
        let server = in_turn.find(|server| server.node != name)?;
        Some((name, server))
    };
    let of_role = |is_control_plane: bool| {
        let has_role =
            move |node: &&Node| node.labels().contains_key(CONTROL_PLANE_LABEL) == is_control_plane;
        let ready = nodes.iter().filter(is_ready).filter(has_role);
        ready.enumerate().filter_map(pair).take(NODES_PER_ROLE)
    };
    of_role(true).chain(of_role(false)).collect()
}

async fn try_route(
    pods: &Api<Pod>,
    node: &str,
    server: &Server,
    service: Ipv4Addr,
) -> Result<Route> {
    let created = pods
        .create(&PostParams::default(), &pod(node, server, service)?)
        .await;
    let name = created
        .context("cannot create a Pod in kube-system")?
        .name_any();
    let lost = lost_probes(pods, &name, service).await;
    let deleted = pods.delete(&name, &DeleteParams::default()).await;
    let lost = lost?;
    deleted.with_context(|| format!("cannot delete Pod kube-system/{name}"))?;
    if !lost.is_empty() {
        let asked = pods.get_opt(&server.name).await?;
        let has_stayed = asked.is_some_and(|pod| pod.metadata.deletion_timestamp.is_none());
        ensure!(has_stayed, "the pod of CoreDNS that it asked was deleted");
    }
    Ok(Route {
        from: node.to_owned(),
        to: server.node.clone(),
        lost,
    })
}

/// Waits until a pod answers by itself.
async fn wait_for_start(pods: &Api<Pod>, name: &str, query: &[u8]) -> Result<()> {
    let started = Instant::now();
    while let Err(error) = ask_until(Duration::ZERO, pods, name, OWN_PORT, query).await {
        let pod = pods.get(name).await.context("cannot read its Pod")?;
        let status = pod.status.unwrap_or_default();
        let mut containers = status.container_statuses.into_iter().flatten();
        let state = containers.find_map(|container| container.state);
        let state = state.unwrap_or_default();
        if let Some(ended) = state.terminated {
            let cause = ended.message.or(ended.reason).unwrap_or_default();
            bail!("its Pod has ended: {}", cause.trim());
        }
        if started.elapsed() > START {
            return Err(match state.waiting.and_then(|waiting| waiting.reason) {
                Some(reason) => anyhow!("its Pod has not started: {reason}"),
                None => anyhow!("cannot reach its Pod through the API server: {error}"),
            });
        }
        sleep(PAUSE).await;
    }
    Ok(())
}

async fn lost_probes(pods: &Api<Pod>, name: &str, service: Ipv4Addr) -> Result<Vec<Probe>> {
    let small = query(service, 0);
    wait_for_start(pods, name, &small).await?;
    let probes = PROBES.map(async |(probe, port)| {
        let padding = if probe == Probe::Large { PADDING } else { 0 };
        let answer = ask_until(PATIENCE, pods, name, port, &query(service, padding)).await;
        answer.is_err().then_some(probe)
    });
    let lost = join_all(probes).await.into_iter().flatten().collect();
    ask_until(PATIENCE, pods, name, OWN_PORT, &small)
        .await
        .context("the connection to its Pod has ended")?;
    Ok(lost)
}

fn pod(node: &str, server: &Server, service: Ipv4Addr) -> Result<Pod> {
    let block = |port: u16, plugin: &str| format!(".:{port} {{\nbind 127.0.0.1\n{plugin}\n}}\n");
    let mut corefile = block(OWN_PORT, "whoami");
    for (probe, port) in PROBES {
        let (address, protocol) = match probe {
            Probe::Small => (server.address, "prefer_udp"),
            Probe::Large => (server.address, "force_tcp"),
            Probe::Service => (service, "prefer_udp"),
        };
        corefile += &block(
            port,
            &format!("forward . {address} {{\n{protocol}\nmax_fails 0\n}}"),
        );
    }
    let image = server
        .spec
        .containers
        .first()
        .map(|container| &container.image);
    let file =
        json!({"path": "Corefile", "fieldRef": {"fieldPath": "metadata.annotations['corefile']"}});
    let container = json!({
        "name": "coredns",
        "image": image,
        "args": ["-conf", "/etc/coredns/Corefile"],
        "terminationMessagePolicy": "FallbackToLogsOnError",
        "volumeMounts": [{"name": "corefile", "mountPath": "/etc/coredns"}],
        "securityContext": {
            "allowPrivilegeEscalation": false,
            // The program has this capability as an attribute of its file, and needs it to start.
            "capabilities": {"drop": ["ALL"], "add": ["NET_BIND_SERVICE"]},
            "runAsNonRoot": true,
            "runAsUser": 65532,
            "seccompProfile": {"type": "RuntimeDefault"},
        },
    });
    Ok(serde_json::from_value(json!({
        "metadata": {
            "generateName": format!("{NAME}-"),
            "labels": {NAME_LABEL: NAME},
            "annotations": {"corefile": corefile},
        },
        "spec": {
            "nodeName": node,
            "tolerations": [{"operator": "Exists"}],
            "restartPolicy": "Never",
            "activeDeadlineSeconds": TIMEOUT.as_secs(),
            "terminationGracePeriodSeconds": 1,
            "automountServiceAccountToken": false,
            "imagePullSecrets": server.spec.image_pull_secrets,
            "containers": [container],
            "volumes": [{"name": "corefile", "downwardAPI": {"items": [file]}}],
        },
    }))?)
}

/// Returns a query for the name of an address, with the padding of RFC 7830. CoreDNS knows that of a
/// Service in any cluster domain, and without asking another server.
fn query(address: Ipv4Addr, padding: u16) -> Vec<u8> {
    const HEADER: [u16; 6] = [1, 0x0100, 1, 0, 0, 1];
    const PTR_IN: [u16; 2] = [12, 1];
    let octets = address
        .octets()
        .into_iter()
        .rev()
        .map(|octet| octet.to_string());
    let mut message: Vec<u8> = HEADER.into_iter().flat_map(u16::to_be_bytes).collect();
    for label in octets.chain(["in-addr", "arpa", ""].map(str::to_owned)) {
        message.push(u8::try_from(label.len()).unwrap_or_default());
        message.extend(label.bytes());
    }
    message.extend(PTR_IN.into_iter().flat_map(u16::to_be_bytes));
    // The record OPT has no name, a size for UDP, no flags, and the padding as its only option.
    message.push(0);
    message.extend(
        [41, 1232, 0, 0, 4 + padding, 12, padding]
            .into_iter()
            .flat_map(u16::to_be_bytes),
    );
    message.resize(message.len() + usize::from(padding), 0);
    message
}

async fn ask_until(
    limit: Duration,
    pods: &Api<Pod>,
    name: &str,
    port: u16,
    query: &[u8],
) -> Result<()> {
    let started = Instant::now();
    loop {
        let answer = timeout(QUERY_TIMEOUT, ask(pods, name, port, query)).await;
        let answer = answer.unwrap_or_else(|_| Err(anyhow!("no answer")));
        if answer.is_ok() || started.elapsed() > limit {
            return answer;
        }
        sleep(PAUSE).await;
    }
}

async fn ask(pods: &Api<Pod>, name: &str, port: u16, query: &[u8]) -> Result<()> {
    /// The code with which the pod reports that it has got no answer.
    const SERVER_FAILURE: u8 = 2;
    let mut forwarder = pods.portforward(name, &[port]).await?;
    let mut stream = forwarder
        .take_stream(port)
        .context("the port is not forwarded")?;
    let length = u16::try_from(query.len())?.to_be_bytes();
    stream.write_all(&[&length, query].concat()).await?;
    // The length, the ID, and the flags with the code.
    let mut start = [0; 6];
    stream.read_exact(&mut start).await?;
    ensure!(start[5] & 0x0f != SERVER_FAILURE, "the query has failed");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_some_ready_nodes_of_each_role_with_a_server_elsewhere() {
        let node = |name: &str, ready: &str| {
            let label = if name.starts_with("cp") {
                CONTROL_PLANE_LABEL
            } else {
                "a"
            };
            let status = json!({"conditions": [{"type": "Ready", "status": ready}]});
            let metadata = json!({"name": name, "labels": {label: ""}});
            serde_json::from_value(json!({"metadata": metadata, "status": status})).unwrap()
        };
        let server = |node: &str| Server {
            name: "coredns".to_owned(),
            node: node.to_owned(),
            address: Ipv4Addr::LOCALHOST,
            spec: PodSpec::default(),
        };
        let mut nodes = vec![node("off", "Unknown")];
        nodes.extend(["cp1", "w1", "w2", "w3", "w4"].map(|name| node(name, "True")));
        for (servers, expected) in [
            (["cp1", "cp1"], "w1>cp1 w2>cp1 w3>cp1"),
            (["cp1", "w2"], "cp1>w2 w1>cp1 w2>cp1 w3>cp1"),
        ] {
            let servers = servers.map(server);
            let found: Vec<_> = pairs(&nodes, &servers)
                .iter()
                .map(|(node, server)| format!("{node}>{}", server.node))
                .collect();
            assert_eq!(found.join(" "), expected);
        }
    }
}
