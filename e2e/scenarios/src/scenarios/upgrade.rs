//! A cluster with persistent disks is upgraded to the next minor versions of Kubernetes and etcd,
//! as `docs/clusters.md` describes it.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use environment::{
    Environment,
    cluster::{Role, Shape},
    kubectl, management, process, steps, versions, wait,
};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::{Api, Client};
use serde_json::json;
use tokio::process::Command;
use xtask::{progress::Progress, toolchain};

use super::{clusterctl, workload};
use crate::invariants;

/// Timeout for the creation of the cluster, and for the upgrade of each role.
const TIMEOUT: Duration = Duration::from_secs(1200);
/// Maximum time without a response of the API server. The load balancer needs some seconds to
/// remove a machine.
const OUTAGE: Duration = Duration::from_secs(30);
/// Object whose data must survive.
const KEPT: &str = "kept";
/// Commands that write the name of a machine to its persistent disk, and compare it.
const WRITE: &str = "mountpoint /var/data && hostname >/var/data/owner";
const COMPARE: &str = "mountpoint /var/data && hostname | diff - /var/data/owner";

/// Returns the version of the etcd of the pinned Kubernetes.
fn etcd_version() -> Result<String> {
    Ok(toolchain::version_of("etcd")?
        .trim_start_matches('v')
        .to_owned())
}

/// Creates, upgrades and deletes clusters.
pub async fn run(
    environment: &mut Environment,
    shapes: &[Shape],
    progress: &Progress,
) -> Result<()> {
    for shape in shapes {
        let old = shape;
        let shape = &Shape {
            version: versions::pinned()?,
            ..shape.clone()
        };
        steps::apply_as_user(environment, &clusterctl::with_persistent_disks(old)?).await?;
        steps::available_within(environment, shape, TIMEOUT, progress).await?;
        workload::check(environment, shape, progress).await?;
        let kubeconfig = steps::kubeconfig(environment, shape).await?;
        let value = format!("--from-literal={KEPT}={}", old.version);
        kubectl::run(
            environment,
            &kubeconfig,
            &["create", "configmap", KEPT, &value],
            None,
        )
        .await?;
        run_in_machines(environment, shape, WRITE).await?;
        let volumes = clusterctl::persistent_volumes(environment, shape).await?;

        let client = management::client(&kubeconfig).await?;
        tokio::select! {
            result = upgrade(environment, shape, progress) => result?,
            result = read(client, &old.version) => result?,
        }

        steps::available_within(environment, shape, TIMEOUT, progress).await?;
        steps::nodes_ready(environment, shape, progress).await?;
        let versions = [
            "get",
            "nodes",
            "--output=jsonpath={.items[*].status.nodeInfo.kubeletVersion}",
        ];
        let versions = kubectl::run(environment, &kubeconfig, &versions, None).await?;
        ensure!(
            versions.split(' ').all(|version| version == shape.version),
            "the nodes have the versions {versions}"
        );
        let pod = format!("etcd-{}-cp-1", shape.name);
        let etcd = [
            "exec",
            "--namespace=kube-system",
            &pod,
            "--",
            "etcd",
            "--version",
        ];
        let etcd = kubectl::run(environment, &kubeconfig, &etcd, None).await?;
        ensure!(
            etcd.contains(&etcd_version()?),
            "the control plane runs {etcd}"
        );
        run_in_machines(environment, shape, COMPARE).await?;
        let after = clusterctl::persistent_volumes(environment, shape).await?;
        ensure!(
            volumes.keys().eq(after.keys()),
            "the volumes {volumes:?} became {after:?}"
        );
        workload::check(environment, shape, progress).await?;
        invariants::none_was_forced_off(environment, shape).await?;
        invariants::hold(environment, shape).await?;
        steps::delete(environment, shape, progress).await?;
    }
    Ok(())
}

async fn upgrade(environment: &mut Environment, shape: &Shape, progress: &Progress) -> Result<()> {
    let stage = progress.stage(format!(
        "control plane of {} to {}",
        shape.name, shape.version
    ));
    let etcd = json!({
        "clusterConfiguration": {"etcd": {"local": {"imageTag": format!("{}-0", etcd_version()?)}}},
    });
    clusterctl::request_upgrade(environment, shape, Role::ControlPlane, &shape.version, etcd)
        .await?;
    let object = [
        format!("--namespace={}", shape.namespace),
        format!("kubeadmcontrolplane/{}-control-plane", shape.name),
    ];
    wait::until(TIMEOUT, async || {
        environment.check_processes()?;
        let mut kubectl = environment.management.kubectl();
        kubectl
            .args(["wait", "--for=condition=MachinesUpToDate", "--timeout=60s"])
            .args(&object);
        Ok(process::output(&mut kubectl, None)
            .await
            .map(drop)
            .map_err(|error| error.to_string()))
    })
    .await?;
    stage.done("");
    clusterctl::upgrade(environment, shape, Role::Worker, &shape.version, progress).await
}

/// Reads an object of the cluster until the API server does not respond for [`OUTAGE`], or the data
/// has changed.
async fn read(client: Client, expected: &str) -> Result<()> {
    let api = Api::<ConfigMap>::default_namespaced(client);
    let mut last = Instant::now();
    loop {
        match tokio::time::timeout(OUTAGE / 3, api.get(KEPT)).await {
            Ok(Ok(map)) => {
                let value = map.data.and_then(|mut data| data.remove(KEPT));
                ensure!(
                    value.as_deref() == Some(expected),
                    "the object contains {value:?}, not {expected}"
                );
                last = Instant::now();
            }
            response if last.elapsed() > OUTAGE => {
                bail!("the API server does not respond: {response:?}")
            }
            _ => {}
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

/// Runs a command in each machine of a cluster.
async fn run_in_machines(environment: &Environment, shape: &Shape, command: &str) -> Result<()> {
    for vm in steps::vms(environment, shape).await? {
        let mut exec = Command::new(environment.inputs.binaries.join("basalt-dcs-simulator"));
        exec.args(["exec", "--data-dir"])
            .arg(environment.dir.join("site"));
        exec.arg(vm["id"].as_str().unwrap_or_default())
            .args(["sh", "-c", command]);
        process::output(&mut exec, None)
            .await
            .with_context(|| format!("machine {}", vm["name"]))?;
    }
    Ok(())
}
