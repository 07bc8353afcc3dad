//! Checks that a node enforces network policies. It needs a kernel with `nft_queue`, which
//! sandboxes may lack.

use std::time::Duration;

use anyhow::{Result, ensure};
use environment::{Environment, cluster::Shape, kubectl::Kubectl, manifests, wait};
use serde_json::{Value, json};
use xtask::progress::Progress;

use super::pod_network;

const SERVER: &str = "guarded";
const CLIENTS: [&str; 3] = ["admitted", "remote", "local"];

/// Runs a server on `node`. With a policy, only one of its clients on `other` reaches it, and not
/// the one beside it.
pub async fn check(
    environment: &Environment,
    shape: &Shape,
    [other, node]: [&str; 2],
    timeout: Duration,
    progress: &Progress,
) -> Result<()> {
    let stage = progress.stage(format!("NetworkPolicy on {node}"));
    let kubectl = Kubectl::new(environment, shape).await?;
    let pods = CLIENTS
        .into_iter()
        .zip([other, other, node])
        .chain([(SERVER, node)]);
    let pods: Vec<Value> = pods
        .flat_map(|(pod, node)| pod_network::objects(pod, node))
        .collect();
    let pods = manifests::list(&pods);
    let selector = |pod: &str| json!({"matchLabels": {"app": pod}});
    let policy = json!({
        "apiVersion": "networking.k8s.io/v1",
        "kind": "NetworkPolicy",
        "metadata": {"name": SERVER},
        "spec": {
            "podSelector": selector(SERVER),
            "ingress": [{"from": [{"podSelector": selector(CLIENTS[0])}]}],
        },
    });
    let policy = policy.to_string();
    let changes = [
        ("apply", &pods, &CLIENTS[..]),
        ("apply", &policy, &CLIENTS[..1]),
        ("delete", &policy, &CLIENTS[..]),
    ];
    for (verb, objects, expected) in changes {
        kubectl
            .run(&[verb, "--filename=-"], Some(objects.as_bytes()))
            .await?;
        wait::until(timeout, async || {
            let served = served_clients(&kubectl).await;
            let is_expected = served.as_ref().is_ok_and(|served| served == expected);
            Ok(wait::met(is_expected, || {
                format!("{served:?} reach the server instead of {expected:?}")
            }))
        })
        .await?;
    }
    kubectl
        .run(&["delete", "--now", "--filename=-"], Some(pods.as_bytes()))
        .await?;
    stage.done("is enforced");
    Ok(())
}

/// Returns the clients that get a response. Fails unless the calls of the others time out, as when
/// packets are dropped.
async fn served_clients(kubectl: &Kubectl<'_>) -> Result<Vec<&'static str>> {
    let address = kubectl
        .run(
            &["get", "pod", SERVER, "--output=jsonpath={.status.podIP}"],
            None,
        )
        .await?;
    ensure!(!address.is_empty(), "the server has no address");
    let call = format!(
        "curl --silent --connect-timeout 5 --max-time 60 http://{address}:8080 || echo exit $?"
    );
    let mut served = Vec::new();
    for client in CLIENTS {
        let response = kubectl
            .run(&["exec", client, "--", "/bin/sh", "-c", &call], None)
            .await?;
        ensure!(
            [SERVER, "exit 28"].contains(&response.trim()),
            "{client} got {response:?}"
        );
        served.extend((response.trim() == SERVER).then_some(client));
    }
    Ok(served)
}
