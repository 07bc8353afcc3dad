//! Checks that a node enforces network policies, before and after an upgrade of their add-on. It
//! needs a kernel with `nft_queue`, which sandboxes may lack.

use std::time::Duration;

use anyhow::{Result, ensure};
use environment::{Environment, cluster::Shape, kubectl::Kubectl, manifests, steps, wait};
use serde_json::{Value, json};
use xtask::{progress::Progress, toolchain};

use super::pod_network;

const SERVER: &str = "guarded";
const CLIENTS: [&str; 3] = ["admitted", "remote", "local"];
/// A pod with the network of its node, which the policy selects too.
const EXPORTER: &str = "exporter";

const LABEL: &str = "infrastructure.cluster.x-k8s.io/network-policies";
/// The version of the add-on that was released first.
const FIRST: &str = "v0.8.0";

/// The node with the server, and what reaches it.
struct Check<'a> {
    environment: &'a Environment,
    shape: &'a Shape,
    kubectl: Kubectl<'a>,
    node: &'a str,
    timeout: Duration,
}

/// Runs a server on `node`. With a policy, only one of its clients on `other` reaches it, and not
/// the one beside it. The first version also takes the node itself for a selected pod.
pub async fn check(
    environment: &Environment,
    shape: &Shape,
    [other, node]: [&str; 2],
    timeout: Duration,
    progress: &Progress,
) -> Result<()> {
    let check = Check {
        environment,
        shape,
        kubectl: Kubectl::new(environment, shape).await?,
        node,
        timeout,
    };
    let stage = progress.stage(format!("NetworkPolicy with {FIRST}"));
    check.install(FIRST).await?;
    let allow = "label --overwrite namespace default pod-security.kubernetes.io/enforce=privileged";
    check.kubectl.line(allow).await?;
    check.change("apply", &pods(other, node)).await?;
    check.wait_until_served(&CLIENTS).await?;
    check.change("apply", &policy()).await?;
    check.wait_until_served(&CLIENTS[..1]).await?;
    check.wait_until_node_is_selected(true).await?;
    ensure!(
        !check.crosses_nodes_without_add_on().await?,
        "the fault of {FIRST} does not show, so the next check would prove nothing"
    );
    stage.done("is enforced, and the whole node depends on it");

    let newest = toolchain::version_of("network-policies")?;
    let stage = progress.stage(format!("NetworkPolicy with {newest}"));
    check.install(&newest).await?;
    check.wait_until_node_is_selected(false).await?;
    check.wait_until_served(&CLIENTS[..1]).await?;
    ensure!(
        check.crosses_nodes_without_add_on().await?,
        "a pod that no policy selects depends on the add-on"
    );
    check.change("delete", &policy()).await?;
    check.wait_until_served(&CLIENTS).await?;
    stage.done("is enforced");
    Ok(())
}

fn pods(other: &str, node: &str) -> String {
    let placed = CLIENTS.into_iter().zip([other, other, node]);
    let mut objects: Vec<Value> = placed
        .chain([(SERVER, node), (EXPORTER, node)])
        .flat_map(|(pod, node)| pod_network::objects(pod, node))
        .collect();
    for object in &mut objects {
        if object["kind"] == "Pod" && object["metadata"]["name"] == EXPORTER {
            object["metadata"]["labels"]["app"] = json!(SERVER);
            object["spec"]["hostNetwork"] = json!(true);
        }
    }
    manifests::list(&objects)
}

fn policy() -> String {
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
    policy.to_string()
}

impl Check<'_> {
    /// Selects a version with the labels of the Cluster, and waits until the node runs it.
    async fn install(&self, version: &str) -> Result<()> {
        let labels = json!({LABEL: "true", format!("{LABEL}-version"): version});
        steps::label_cluster(self.environment, self.shape, &labels).await?;
        let get = format!(
            "get pods --namespace=kube-system --selector=k8s-app=kube-network-policies \
             --field-selector=spec.nodeName={},status.phase=Running \
             --output=jsonpath={{..spec.containers[0].image}}",
            self.node
        );
        wait::until_ok(self.timeout, async || {
            // Each call of kubectl takes processor time from the guests.
            tokio::time::sleep(Duration::from_secs(5)).await;
            let image = self.kubectl.line(&get).await?;
            ensure!(image.ends_with(version), "the node runs {image:?}");
            Ok(())
        })
        .await
    }

    async fn change(&self, verb: &str, objects: &str) -> Result<()> {
        let input = Some(objects.as_bytes());
        let changed = self.kubectl.run(&[verb, "--filename=-"], input).await;
        changed.map(drop)
    }

    async fn on_node(&self, script: &str) -> Result<String> {
        steps::run_on(self.environment, self.shape, self.node, script).await
    }

    async fn wait_until_served(&self, expected: &[&str]) -> Result<()> {
        wait::until_ok(self.timeout, async || {
            let mut served = Vec::new();
            for client in CLIENTS {
                served.extend(self.reaches(client, SERVER).await?.then_some(client));
            }
            ensure!(
                served == expected,
                "{served:?} reach the server instead of {expected:?}"
            );
            Ok(())
        })
        .await
    }

    /// Reads the addresses whose packets the kernel sends to the add-on.
    async fn wait_until_node_is_selected(&self, expected: bool) -> Result<()> {
        wait::until_ok(self.timeout, async || {
            let set = "nft list set inet kube-network-policies podips-v4";
            let set = self.on_node(set).await?;
            let has = |address: String| set.split([' ', ',', '\t']).any(|word| word == address);
            ensure!(
                has(self.address(SERVER).await?) && has(self.address(EXPORTER).await?) == expected,
                "the add-on gets the packets of {set}"
            );
            Ok(())
        })
        .await
    }

    /// Returns whether two pods that no policy selects reach each other while the add-on hangs.
    async fn crosses_nodes_without_add_on(&self) -> Result<bool> {
        self.on_node("kill -STOP $(pidof netpol)").await?;
        let reached = self.reaches(CLIENTS[1], CLIENTS[2]).await;
        self.on_node("kill -CONT $(pidof netpol)").await?;
        reached
    }

    async fn address(&self, pod: &str) -> Result<String> {
        let get = format!("get pod {pod} --output=jsonpath={{.status.podIP}}");
        let address = self.kubectl.line(&get).await?;
        ensure!(!address.is_empty(), "{pod} has no address");
        Ok(address)
    }

    /// Fails unless a call gets its response, or times out as when packets are dropped.
    async fn reaches(&self, client: &str, server: &str) -> Result<bool> {
        let call = format!(
            "curl --silent --connect-timeout 5 --max-time 60 http://{}:8080 || echo exit $?",
            self.address(server).await?
        );
        let exec = ["exec", client, "--", "/bin/sh", "-c", &call];
        let response = self.kubectl.run(&exec, None).await?;
        ensure!(
            [server, "exit 28"].contains(&response.trim()),
            "{client} got {response:?}"
        );
        Ok(response.trim() == server)
    }
}
