//! The kubeadm providers manage a cluster of Cluster API's in-memory provider, whose program and
//! templates are unchanged.
//!
//! That provider is not installed with clusterctl and has no webhooks here, so only unused CRDs
//! remain for later scenarios.

use std::{net::TcpListener, path::Path, slice, time::Duration};

use anyhow::Result;
use environment::{
    Environment,
    cluster::Shape,
    clusterctl, kinds, management, manifests,
    network::{Guests, Network},
    process::{self, Process},
    steps, versions, wait,
};
use k8s_openapi::api::{apps::v1::DaemonSet, core::v1::Namespace};
use kube::{
    Api,
    api::{DeleteParams, Patch, PatchParams},
};
use serde_json::json;
use tokio::process::Command;
use xtask::{progress::Progress, toolchain};

use super::clean_up::namespace_deleted;

const NAMESPACE: &str = "in-memory";
/// The provider always listens on this port, so only one can run on a host.
const DEBUG_PORT: u16 = 19_000;
/// Timeout for each step on a busy host.
const TIMEOUT: Duration = Duration::from_secs(900);

pub async fn run(environment: &mut Environment, shape: &Shape, progress: &Progress) -> Result<()> {
    let shape = &Shape {
        namespace: NAMESPACE.to_owned(),
        ..shape.clone()
    };
    let source = toolchain::cluster_api::source()?.join("infrastructure/docker");
    install_kinds(environment, &source).await?;
    let mut provider = start(environment, progress).await?;
    let result = async {
        create(environment, shape, &source).await?;
        steps::available_within(environment, shape, TIMEOUT, progress).await?;
        upgrade(environment, shape, progress).await
    };
    let result = result.await;
    if result.is_err() {
        steps::dump(environment, "in-memory", slice::from_ref(shape)).await;
    }
    // The deletion needs the provider, also after a failure.
    let deleted = steps::delete(environment, shape, progress).await;
    provider.stop().await;
    result.and(deleted)?;
    let namespaces = Api::<Namespace>::all(environment.management.client.clone());
    namespaces
        .delete(&shape.namespace, &DeleteParams::default())
        .await?;
    namespace_deleted(environment, &shape.namespace).await
}

async fn install_kinds(environment: &Environment, source: &Path) -> Result<()> {
    let mut kinds = manifests::render(&environment.toolchain, &source.join("config/crd")).await?;
    for kind in &mut kinds {
        kind["spec"]["conversion"] = json!({"strategy": "None"});
        kind["metadata"]["annotations"] = json!({});
    }
    let kinds = manifests::list(&kinds);
    environment.management.apply(&kinds).await?;
    let mut established = environment.management.kubectl();
    established.args([
        "wait",
        "--for=condition=Established",
        "--timeout=2m",
        "--filename=-",
    ]);
    process::output(&mut established, Some(kinds.as_bytes()))
        .await
        .map(drop)
}

async fn start(environment: &Environment, progress: &Progress) -> Result<Process> {
    let mut manager = Command::new(toolchain::cluster_api::in_memory_provider(progress)?);
    let port = Network::new(Guests::Memory)?.site;
    let health = format!("127.0.0.1:{}", port + 1);
    manager
        .arg(format!(
            "--kubeconfig={}",
            environment.management.kubeconfig.display()
        ))
        .arg(format!(
            "--webhook-cert-dir={}",
            environment.management.pki.webhook_dir().display()
        ))
        .args([
            format!("--webhook-port={port}"),
            format!("--health-addr={health}"),
        ])
        .args([
            "--diagnostics-address=0",
            "--feature-gates=ClusterTopology=true",
        ])
        .arg(format!("--namespace={NAMESPACE}"))
        .env("POD_IP", "127.0.0.1")
        // It would otherwise call the container engine of this host.
        .env(
            "DOCKER_HOST",
            format!("unix://{}", environment.dir.join("none").display()),
        );
    wait::until(TIMEOUT, async || {
        Ok(wait::met(
            TcpListener::bind(("127.0.0.1", DEBUG_PORT)).is_ok(),
            || format!("port {DEBUG_PORT} is in use"),
        ))
    })
    .await?;
    let mut provider = Process::start("in-memory-provider", &mut manager, environment.logs())?;
    let is_ready = async || {
        reqwest::get(format!("http://{health}/readyz"))
            .await
            .is_ok_and(|response| response.status().is_success())
    };
    provider.wait_until("ready", TIMEOUT, is_ready).await?;
    Ok(provider)
}

async fn create(environment: &Environment, shape: &Shape, source: &Path) -> Result<()> {
    let mut objects =
        vec![json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}})];
    for file in [
        "clusterclass-in-memory.yaml",
        "cluster-template-in-memory.yaml",
    ] {
        let mut generate = clusterctl::command(&environment.toolchain, &environment.dir);
        generate
            .args(["generate", "yaml", "--from"])
            .arg(source.join("templates").join(file))
            .envs([
                ("NAMESPACE", NAMESPACE),
                ("CLUSTER_NAME", &shape.name),
                ("KUBERNETES_VERSION", &shape.version),
            ])
            .env(
                "CONTROL_PLANE_MACHINE_COUNT",
                shape.control_plane.to_string(),
            )
            .env("WORKER_MACHINE_COUNT", shape.workers.to_string());
        for mut object in manifests::documents(&process::output(&mut generate, None).await?)? {
            object["metadata"]["namespace"] = NAMESPACE.into();
            objects.push(object);
        }
    }
    steps::apply_as_user(environment, &objects).await
}

/// Upgrades to the next minor version, and waits until all Machines and kube-proxy have it.
async fn upgrade(environment: &mut Environment, shape: &Shape, progress: &Progress) -> Result<()> {
    let stage = progress.stage(format!("upgrade of {}", shape.name));
    let version = versions::pinned()?;
    let clusters = kinds::api(&environment.management.client, NAMESPACE, kinds::CLUSTER);
    let patch = Patch::Merge(json!({"spec": {"topology": {"version": version}}}));
    // Core refuses a new version until the statuses show that the creation has ended.
    wait::until(TIMEOUT, async || {
        Ok(clusters
            .patch(&shape.name, &PatchParams::default(), &patch)
            .await
            .map_err(|error| error.to_string()))
    })
    .await?;
    wait::until(TIMEOUT, async || {
        environment.check_processes()?;
        let machines = steps::machines(environment, shape).await?;
        let old = machines
            .iter()
            .filter(|machine| machine.spec.version != version)
            .count();
        let is_done = old == 0 && steps::are_available(&machines, shape);
        Ok(wait::met(is_done, || {
            format!("{old} of {} Machines have the old version", machines.len())
        }))
    })
    .await?;
    let workload = management::client(&steps::kubeconfig(environment, shape).await?).await?;
    let daemon_sets = Api::<DaemonSet>::namespaced(workload, "kube-system");
    wait::until(TIMEOUT, async || {
        let spec = json!(daemon_sets.get("kube-proxy").await?.spec).to_string();
        Ok(wait::met(spec.contains(&version), || {
            format!("kube-proxy is {spec}")
        }))
    })
    .await?;
    stage.done(version);
    steps::nodes_ready(environment, shape, progress).await
}
