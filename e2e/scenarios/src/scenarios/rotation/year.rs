//! What happens to one cluster in a year, on real nodes.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use crypto::pki;
use environment::{
    Environment,
    cluster::{Role, Shape},
    kubectl::Kubectl,
    steps, wait,
};
use kube::ResourceExt;
use reqwest::Method;
use serde_json::json;
use xtask::progress::Progress;

use super::serving_cluster::{begin_service, check_refusals, check_workloads};
use crate::{
    invariants,
    scenarios::{
        kubernetes_tests,
        recovery::data::{expect, newest_snapshot, write},
        user::User,
        workload,
    },
};

/// A snapshot, a rotation of everything, a rollout, the restore of that snapshot, and the repair of
/// a quorum that was lost with a failed host. The data remains, and the first credentials are
/// refused.
pub async fn run(environment: &mut Environment, shape: &Shape, progress: &Progress) -> Result<()> {
    let name = &shape.name;
    let selection = kubernetes_tests::Selection::find(progress).await?;
    let mut user = begin_service(environment, shape, progress).await?;
    write(environment, shape, "first").await?;
    user.run(environment, &format!("kubectl basalt backup {name}"))
        .await?;
    let snapshot = newest_snapshot(environment, &user).await?;
    let first_authorities = trusted_authorities(environment, shape).await?;

    Kubectl::new(environment, shape)
        .await?
        .run(&["delete", "secret", "lasting"], None)
        .await?;
    user.run(
        environment,
        &format!("kubectl basalt rotate {name} --credentials all --until Drop"),
    )
    .await?;
    write(environment, shape, "rolled-back").await?;
    let roll_out = format!(
        "old=$(kubectl get machines \
             --selector cluster.x-k8s.io/control-plane-name={name}-control-plane --output name)
         clusterctl alpha rollout restart kubeadmcontrolplane/{name}-control-plane
         kubectl wait --for delete --timeout 15m $old"
    );
    user.run(environment, &roll_out).await?;

    let effects = ["restore-authorities", "delete-worker", "assume-off"];
    environment.crash_points.arm_effects(effects)?;
    user.run(
        environment,
        &format!("kubectl basalt restore {name} --snapshot {snapshot}"),
    )
    .await?;
    expect(environment, shape, &["first"]).await?;
    user.shape.control_plane = 3;
    steps::set_replicas(environment, shape, Role::ControlPlane, 3).await?;
    steps::available(environment, &user.shape, progress).await?;
    write(environment, shape, "last").await?;

    repair_with_failed_host(environment, &user).await?;
    environment.check_crashes_happened().await?;
    steps::available(environment, &user.shape, progress).await?;
    workload::check_etcd_members(environment, &user.shape).await?;
    expect(environment, shape, &["first", "last"]).await?;
    check_workloads(environment, shape).await?;
    check_refusals(environment, &user).await?;
    let trusted = trusted_authorities(environment, shape).await?;
    ensure!(
        trusted.len() == 2
            && !trusted
                .iter()
                .any(|authority| first_authorities.contains(authority)),
        "a first CA is trusted"
    );
    progress.line("The data is there, and the first credentials are refused.");
    selection
        .check(environment, &user.shape, 3, progress)
        .await?;
    invariants::none_was_forced_off(environment, &user.shape).await?;
    invariants::hold(environment, &user.shape).await?;
    steps::delete(environment, &user.shape, progress).await
}

/// Returns the CAs whose clients aggregated API servers accept.
async fn trusted_authorities(environment: &Environment, shape: &Shape) -> Result<Vec<String>> {
    let output = "--output=jsonpath={.data.client-ca-file}{.data.requestheader-client-ca-file}";
    let get = [
        "get",
        "configmap",
        "extension-apiserver-authentication",
        "--namespace=kube-system",
        output,
    ];
    Ok(pki::split(
        &Kubectl::new(environment, shape)
            .await?
            .run(&get, None)
            .await?,
    ))
}

/// One VM is deleted, and the site cannot reach another. A new Machine must join before that one
/// returns its address.
async fn repair_with_failed_host(environment: &mut Environment, user: &User<'_>) -> Result<()> {
    let name = &user.shape.name;
    let mut machines = steps::machines(environment, &user.shape).await?;
    machines.retain(cluster_api::v1beta2::Machine::is_control_plane);
    let vm = |index: usize| machines[index].node_name().context("a Machine has no Node");
    let failed = format!("vms/{}", vm(0)?);
    environment
        .site
        .request(Method::POST, &format!("{failed}/power-off"), &json!({}))
        .await?;
    // The end of that task sets the status.
    wait::until(Duration::from_secs(60), async || {
        let is_off = steps::vms(environment, &user.shape)
            .await?
            .iter()
            .any(|vm| vm["status"] == "stopped");
        Ok(wait::met(is_off, || format!("{failed} still runs")))
    })
    .await?;
    environment
        .site
        .request(
            Method::PUT,
            &format!("{failed}/status"),
            &json!({"status": "unknown"}),
        )
        .await?;
    environment.site.delete_vm(vm(1)?).await?;
    let repair = format!(
        "kubectl basalt restore {name} --repair --assume-off {machine}
         kubectl wait kubeadmcontrolplane/{name}-control-plane --timeout 10m \
             --for jsonpath={{.status.readyReplicas}}=2
         kubectl get machine {machine}",
        machine = machines[0].name_any()
    );
    user.run(environment, &repair).await?;
    environment
        .site
        .request(
            Method::PUT,
            &format!("{failed}/status"),
            &json!({"status": "stopped"}),
        )
        .await
        .map(drop)
}
