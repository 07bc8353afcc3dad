//! A pod keeps its records through all that happens to its cluster.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use environment::{Environment, cluster::Shape, kubectl::Kubectl, steps, wait};
use kube::ResourceExt;
use reqwest::Method;
use serde_json::json;
use xtask::{fleet::Managers, progress::Progress};

use super::{
    TIMEOUT, finish, kubectl,
    records::{Records, claim},
    switch_on,
};
use crate::scenarios::{
    nodes,
    outages::{in_portal, why},
    seeds,
    user::User,
};

#[derive(Debug)]
enum Case {
    Drain,
    KilledPlugin,
    WrongClaim,
    FewSlots,
    Expansion,
    Move,
    Restore,
    /// The site cannot detach from a running VM.
    Rollout,
    PowerCut,
    DeadWorker,
}

const CASES: [Case; 10] = [
    Case::Drain,
    Case::KilledPlugin,
    Case::WrongClaim,
    Case::FewSlots,
    Case::Expansion,
    Case::Move,
    Case::Restore,
    Case::Rollout,
    Case::PowerCut,
    Case::DeadWorker,
];

pub async fn run(environment: &mut Environment, shape: &Shape, progress: &Progress) -> Result<()> {
    steps::create(environment, shape, progress).await?;
    let before = machines(environment, shape).await?;
    switch_on(environment, shape, &[]).await?;
    let mut records = Records::start(&Kubectl::new(environment, shape).await?).await?;
    ensure!(
        machines(environment, shape).await? == before,
        "a machine was replaced"
    );
    let user = User::new(environment, shape, progress)?;
    for case in seeds::cases(&CASES)? {
        let stage = progress.stage(format!("BASALT_CASE={case:?}"));
        match case {
            Case::Drain => drain(environment, shape, &mut records).await?,
            Case::KilledPlugin => kill_plugin(environment, shape, &mut records).await?,
            Case::WrongClaim => claim_too_much(environment, shape, progress).await?,
            Case::FewSlots => announce_few_slots(environment, shape, &records.node).await?,
            Case::Expansion => {
                records
                    .expand(&Kubectl::new(environment, shape).await?, "xfs")
                    .await?;
            }
            Case::Move => drain_after_move(environment, &user, &mut records, progress).await?,
            Case::Restore => restore(environment, &user, &mut records).await?,
            Case::Rollout => {
                set_hot_unplug(environment, false).await?;
                let result = roll_out(environment, &user).await;
                set_hot_unplug(environment, true).await.and(result)?;
            }
            Case::PowerCut => {
                let names = nodes::names(environment, shape).await?;
                in_portal(environment, "power-off", &names).await?;
                in_portal(environment, "power-on", &names).await?;
            }
            Case::DeadWorker => lose_worker(environment, &user, &records.node).await?,
        }
        records
            .check(&Kubectl::new(environment, shape).await?)
            .await?;
        stage.done(format!("{} records, on {}", records.count(), records.node));
    }
    let remove = json!([{"op": "remove", "path": "/spec/topology/variables/0"}]);
    let refusal = steps::patch_cluster(environment, shape, &remove)
        .await
        .err();
    ensure!(
        format!("{refusal:?}").contains("because 3 volumes"),
        "the variable was not kept: {refusal:?}"
    );
    steps::available(environment, shape, progress).await?;
    records
        .delete(&Kubectl::new(environment, shape).await?)
        .await?;
    finish(environment, shape, progress).await
}

async fn machines(environment: &Environment, shape: &Shape) -> Result<BTreeSet<String>> {
    Ok(steps::machines(environment, shape)
        .await?
        .iter()
        .map(ResourceExt::name_any)
        .collect())
}

async fn drain(environment: &Environment, shape: &Shape, records: &mut Records) -> Result<()> {
    let kubectl = Kubectl::new(environment, shape).await?;
    records.drain(&kubectl).await
}

/// In a drain, the plugin dies after its first `umount` and after its first `mount`, so the kubelet
/// never gets the answers to these calls.
async fn kill_plugin(
    environment: &Environment,
    shape: &Shape,
    records: &mut Records,
) -> Result<()> {
    let kubectl = &Kubectl::new(environment, shape).await?;
    let names = nodes::names(environment, shape).await?;
    for node in &names {
        steps::run_on(environment, shape, node, include_str!("kill-plugin.sh")).await?;
    }
    let first = records.node.clone();
    records.drain(kubectl).await?;
    for (node, program) in [(&first, "umount"), (&records.node, "mount")] {
        let killed = format!("test ! -e /run/kill-after-{program}");
        steps::run_on(environment, shape, node, &killed)
            .await
            .with_context(|| format!("the plugin on {node} was not killed after {program}"))?;
    }
    let undo = "rm --force /run/kill-after-*; umount --lazy /usr/bin/timeout";
    for node in &names {
        steps::run_on(environment, shape, node, undo).await?;
    }
    Ok(())
}

/// Both the user and the owner of the cluster learn the cause.
async fn claim_too_much(
    environment: &Environment,
    shape: &Shape,
    progress: &Progress,
) -> Result<()> {
    const CURE: &str = "raise volumes.totalGB";
    let claim = claim("large", "1Ti");
    Kubectl::new(environment, shape)
        .await?
        .run(
            &["create", "--filename=-"],
            Some(claim.to_string().as_bytes()),
        )
        .await?;
    why(environment, shape, progress, |text| text.contains(CURE)).await?;
    let described = kubectl(environment, shape, "describe pvc large").await?;
    ensure!(described.contains(CURE), "{described}");
    kubectl(environment, shape, "delete pvc large")
        .await
        .map(drop)
}

/// The scheduler learns the number that the provider writes for a machine with many disks.
async fn announce_few_slots(environment: &Environment, shape: &Shape, node: &str) -> Result<()> {
    let kubectl = &Kubectl::new(environment, shape).await?;
    steps::run_on(environment, shape, node, "echo 5 > /etc/volume-slots").await?;
    let restart = "delete pods --namespace=kube-system --selector=k8s-app=basalt-dcs-node";
    kubectl.line(restart).await?;
    let limit = format!("get csinode {node} --output=jsonpath={{..allocatable.count}}");
    kubectl
        .printed(TIMEOUT, &limit, |count| count == "5")
        .await
        .map(drop)
}

async fn drain_after_move(
    environment: &mut Environment,
    user: &User<'_>,
    records: &mut Records,
    progress: &Progress,
) -> Result<()> {
    let move_to = |other: &Environment| {
        let kubeconfig = other.management.kubeconfig.display();
        format!("clusterctl move --config ../releases/clusterctl.yaml --to-kubeconfig {kubeconfig}")
    };
    let mut target = environment
        .start_another("target", Managers::Basalt, progress)
        .await?;
    let result = async {
        user.run(environment, &move_to(&target)).await?;
        drain(&target, &user.shape, records).await?;
        steps::available(&mut target, &user.shape, progress).await?;
        user.run(&mut target, &move_to(environment)).await
    }
    .await;
    target.stop().await;
    result?;
    steps::available(environment, &user.shape, progress)
        .await
        .map(drop)
}

/// The snapshot has the pod on a Node that no longer has the volumes.
async fn restore(
    environment: &mut Environment,
    user: &User<'_>,
    records: &mut Records,
) -> Result<()> {
    user.install(environment).await?;
    for text in ["keygen", "folder: ", "basalt backups"] {
        user.follow(environment, text).await?;
    }
    let node = records.node.clone();
    drain(environment, &user.shape, records).await?;
    user.follow(environment, "--snapshot latest").await?;
    records
        .check(&Kubectl::new(environment, &user.shape).await?)
        .await?;
    ensure!(records.node == node, "the pod has not returned to {node}");
    Ok(())
}

pub(super) async fn set_hot_unplug(environment: &Environment, is_possible: bool) -> Result<()> {
    environment
        .site
        .request(
            Method::PATCH,
            "policy",
            &json!({"diskHotUnplug": is_possible}),
        )
        .await
}

async fn roll_out(environment: &Environment, user: &User<'_>) -> Result<()> {
    let shape = &user.shape;
    let before = machines(environment, shape).await?;
    let rollout = json!({"after": format!("{:.0}", jiff::Timestamp::now())});
    let path = "/spec/topology/workers/machineDeployments/0/rollout";
    steps::patch_cluster(
        environment,
        shape,
        &json!([{"op": "add", "path": path, "value": rollout}]),
    )
    .await?;
    wait::until_ok(TIMEOUT, async || {
        let old = &machines(environment, shape).await? & &before;
        ensure!(old.len() == 1, "these remain: {old:?}");
        Ok(())
    })
    .await
}

/// The user deletes the Machine, which the health check would do after ten minutes.
async fn lose_worker(environment: &mut Environment, user: &User<'_>, node: &str) -> Result<()> {
    let all = steps::machines(environment, &user.shape).await?;
    let machine = all
        .iter()
        .find(|machine| machine.node_name() == Some(node))
        .context("no Machine")?;
    in_portal(environment, "power-off", &[node]).await?;
    user.run(
        environment,
        &format!("kubectl delete machine {}", machine.name_any()),
    )
    .await
    .map(drop)
}
