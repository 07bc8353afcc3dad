//! One installation of 3 + 2, which also manages the cluster `shop`, meets one loss after another.

use std::{
    fs,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use environment::{Environment, wait};
use reqwest::Method;
use serde_json::json;
use xtask::progress::Progress;

use super::{
    kills::{UP, kill_at},
    workstation::{Workstation, ensure_no_processes},
};
use crate::scenarios::{
    manual,
    outages::{in_portal, text},
    seeds,
};

const SUBNET: u8 = 253;
const RESCUE: &str = "basalt-bundle/basalt-install rescue prod";
const TIMEOUT: Duration = Duration::from_secs(420);

#[derive(Debug)]
enum Case {
    Mistakes,
    LostKubeconfig,
    DeadLeader,
    PowerCut,
    LostWorkers,
    LostQuorum,
    Rollback,
    LostEverything,
}

const CASES: [Case; 8] = [
    Case::Mistakes,
    Case::LostKubeconfig,
    Case::DeadLeader,
    Case::PowerCut,
    Case::LostWorkers,
    Case::LostQuorum,
    Case::Rollback,
    Case::LostEverything,
];

pub async fn run(environment: &Environment, progress: &Progress) -> Result<()> {
    let workstation = &Workstation::new(environment, SUBNET, progress).await?;
    workstation
        .run("tar --extract --file basalt-bundle.tar.gz; basalt-bundle/basalt-install init prod")
        .await?;
    let stage = progress.stage("up");
    workstation.run(UP).await?;
    stage.done("");
    for case in seeds::cases(&CASES)? {
        play(workstation, case).await?;
    }
    give_up(workstation).await
}

async fn play(workstation: &Workstation<'_>, case: &Case) -> Result<()> {
    let stage = workstation.progress.stage(format!("BASALT_CASE={case:?}"));
    match case {
        Case::Mistakes => mistakes(workstation).await,
        Case::LostKubeconfig => lost_kubeconfig(workstation).await,
        Case::DeadLeader => dead_leader(workstation).await,
        Case::PowerCut => power_cut(workstation).await,
        Case::LostWorkers => lost_workers(workstation).await,
        Case::LostQuorum => lost_quorum(workstation).await,
        Case::Rollback => rollback(workstation).await,
        Case::LostEverything => lost_everything(workstation).await,
    }?;
    ensure_no_processes().await?;
    let found = vms(workstation, "prod-", "name").await?;
    ensure!(found.len() == 5, "the site has {found:?}");
    for left in ["temporary", "rescue"] {
        ensure!(
            !workstation.private(left).exists(),
            "the folder still has {left}"
        );
    }
    stage.done("");
    Ok(())
}

async fn shell(workstation: &Workstation<'_>, commands: &str) -> Result<String> {
    workstation.run(&format!(". prod/env\n{commands}")).await
}

/// Returns a field of the VMs whose names begin with a text.
async fn vms(workstation: &Workstation<'_>, prefix: &str, field: &str) -> Result<Vec<String>> {
    let own = workstation.vms().await?;
    let all = workstation.environment.site.control("vms").await?;
    let mut found = Vec::new();
    for vm in all.as_array().into_iter().flatten() {
        if text(vm, "name")?.starts_with(prefix) && own.iter().any(|id| vm["id"] == *id) {
            found.push(text(vm, field)?.to_owned());
        }
    }
    Ok(found)
}

async fn delete_in_portal(workstation: &Workstation<'_>, names: &[String]) -> Result<()> {
    for name in names {
        workstation
            .environment
            .site
            .request(Method::DELETE, &format!("vms/{name}"), &json!({}))
            .await?;
    }
    Ok(())
}

async fn mistakes(workstation: &Workstation<'_>) -> Result<()> {
    let refused = [
        "kubectl label clusters prod",
        "kubectl label dcsiphostnamepools prod-workers",
    ];
    workstation
        .is_refused(
            ". prod/env; kubectl delete --filename prod/cluster.yaml",
            &refused,
        )
        .await?;
    for (volume, expected) in [
        (
            json!({"name": "a", "nfs": {"server": "nas.invalid", "path": "/"}}),
            "PersistentVolume",
        ),
        (
            json!({"name": "a", "hostPath": {"path": "/"}}),
            "violates PodSecurity",
        ),
    ] {
        let pod = json!({"spec": {"volumes": [volume]}});
        let run =
            format!(". prod/env; kubectl run a --image a --dry-run=server --overrides '{pod}'");
        workstation.is_refused(&run, &[expected]).await?;
    }
    let diagnosis = shell(workstation, "kubectl basalt doctor").await?;
    ensure!(!diagnosis.contains("WARN"), "doctor has a warning");
    Ok(())
}

/// `up` also takes back a change of a Secret and of a Deployment, as if the settings were new.
async fn lost_kubeconfig(workstation: &Workstation<'_>) -> Result<()> {
    const SHARE: &str = "get secret dcs-credentials --output=jsonpath={.data.mediaShare}";
    const ADD_ON: &str =
        "--namespace=basalt-backup-system deployment/basalt-backup-controller-manager";
    let state = async || {
        anyhow::Ok((
            workstation.vms().await?,
            fs::read(workstation.private("backup.key"))?,
            workstation.kubectl(SHARE).await?,
            workstation
                .kubectl(&format!("get {ADD_ON} --output=jsonpath={{.spec}}"))
                .await?,
        ))
    };
    let before = state().await?;
    let moved = json!({"stringData": {"mediaShare": "old.invalid:/a"}});
    workstation
        .kubectl(&format!("patch secret dcs-credentials --patch={moved}"))
        .await?;
    workstation
        .kubectl(&format!("scale {ADD_ON} --replicas=1"))
        .await?;
    fs::write(workstation.private("kubeconfig"), "")?;
    workstation.run(UP).await?;
    ensure!(
        state().await? == before,
        "a VM, the key or a setting differs"
    );
    Ok(())
}

/// Switches the node of core's leader off.
async fn dead_leader(workstation: &Workstation<'_>) -> Result<()> {
    let get = async |what: &str, field: &str| {
        workstation
            .kubectl(&format!(
                "get {what} --namespace=capi-system --output=jsonpath={{{field}}}"
            ))
            .await
    };
    let holder = get(
        "lease/controller-leader-election-capi",
        ".spec.holderIdentity",
    )
    .await?;
    let (pod, _) = holder.split_once('_').unwrap_or_default();
    let node = get(&format!("pod/{pod}"), ".spec.nodeName").await?;
    let died = Instant::now();
    in_portal(workstation.environment, "power-off", &[node]).await?;
    set_label(workstation, true).await?;
    let seconds = died.elapsed().as_secs();
    workstation.progress.line(format!(
        "An edit has reached the Machines after {seconds} s."
    ));
    workstation.run(RESCUE).await?;
    set_label(workstation, false).await
}

/// Adds a label of the control plane to the file or removes it, and waits for the Machines. That
/// needs the webhooks of all providers.
async fn set_label(workstation: &Workstation<'_>, is_set: bool) -> Result<()> {
    const GROUP: &str = "    controlPlane:\n";
    const LABEL: &str = "      metadata: {labels: {edited: once}}\n";
    let path = workstation.home.join("prod/cluster.yaml");
    let mut file = fs::read_to_string(&path)?.replace(LABEL, "");
    if is_set {
        file = file.replace(GROUP, &[GROUP, LABEL].concat());
    }
    fs::write(&path, file)?;
    wait::until_ok(TIMEOUT, async || {
        tokio::time::sleep(Duration::from_secs(2)).await;
        workstation
            .kubectl(&format!(
                "apply --request-timeout=15s --filename={}",
                path.display()
            ))
            .await?;
        let labelled = workstation
            .kubectl("get machines --selector=edited --output=name")
            .await?;
        ensure!(
            labelled.is_empty() != is_set,
            "the label is on [{labelled}]"
        );
        Ok(())
    })
    .await
}

async fn power_cut(workstation: &Workstation<'_>) -> Result<()> {
    let before = workstation.vms().await?;
    in_portal(
        workstation.environment,
        "power-off",
        &vms(workstation, "prod-", "name").await?,
    )
    .await?;
    let declined = format!(
        "echo no | BASALT_SITE_PASSWORD='{}' {RESCUE}",
        manual::PASSWORD
    );
    workstation
        .is_refused(&declined, &["STARTED", "not confirmed"])
        .await?;
    ensure!(
        vms(workstation, "prod-", "status").await? == ["stopped"; 5],
        "a VM was started"
    );
    workstation.run(RESCUE).await?;
    ensure!(workstation.vms().await? == before, "a VM was replaced");
    Ok(())
}

/// No health check replaces so many machines at once.
async fn lost_workers(workstation: &Workstation<'_>) -> Result<()> {
    let control_plane = vms(workstation, "prod-cp", "id").await?;
    delete_in_portal(workstation, &vms(workstation, "prod-worker", "name").await?).await?;
    workstation.run(RESCUE).await?;
    ensure!(
        vms(workstation, "prod-cp", "id").await? == control_plane,
        "a control plane VM was replaced"
    );
    Ok(())
}

async fn lost_quorum(workstation: &Workstation<'_>) -> Result<()> {
    workstation
        .kubectl("create configmap in-no-snapshot")
        .await?;
    let control_plane = vms(workstation, "prod-cp", "name").await?;
    delete_in_portal(workstation, &control_plane[..2]).await?;
    for moment in ["Fencing", "Resuming"] {
        kill_at(workstation, RESCUE, moment).await?;
    }
    workstation.run(RESCUE).await?;
    workstation
        .kubectl("delete configmap in-no-snapshot")
        .await
        .map(drop)
}

/// Takes a snapshot, and then changes both clusters: `shop` is created, or else gets a worker.
/// Returns the IDs of its VMs.
async fn change_after_snapshot(workstation: &Workstation<'_>) -> Result<Vec<String>> {
    set_label(workstation, true).await?;
    let [first, second] = workstation.environment.network.prefix;
    let subnet = format!("{first}.{second}.{SUBNET}");
    let change = if workstation.home.join("shop.yaml").exists() {
        "sed --in-place 's/replicas: 0/replicas: 1/' shop.yaml".to_owned()
    } else {
        format!(
            "kubectl basalt namespace shop
             kubectl basalt new shop -n shop --like default/prod --control-plane 1 --workers 0 \
             --endpoint {subnet}.30 --control-plane-addresses {subnet}.31-32 \
             --worker-addresses {subnet}.41-42"
        )
    };
    let commands = format!(
        "kubectl basalt backup prod
         kubectl create configmap after-snapshot
         {change}
         kubectl apply -n shop --filename shop.yaml
         kubectl basalt why shop -n shop --watch
         kubectl basalt backup shop -n shop"
    );
    shell(workstation, &commands).await?;
    vms(workstation, "shop-", "id").await
}

async fn check_restored(workstation: &Workstation<'_>, shop: &[String]) -> Result<()> {
    let later = workstation
        .kubectl("get configmap after-snapshot --ignore-not-found")
        .await?;
    ensure!(later.is_empty(), "the data is not that of the snapshot");
    let commands = "kubectl wait cluster shop -n shop --for condition=Available --timeout 5m
        kubectl basalt why shop -n shop --watch
        kubectl basalt backup shop -n shop
        kubectl basalt orphans --all-namespaces";
    shell(workstation, commands).await?;
    ensure!(
        vms(workstation, "shop-", "id").await? == shop,
        "shop has other VMs"
    );
    set_label(workstation, false).await
}

async fn rollback(workstation: &Workstation<'_>) -> Result<()> {
    let shop = change_after_snapshot(workstation).await?;
    let workers = vms(workstation, "prod-worker", "id").await?;
    let command = format!("{RESCUE} --snapshot latest");
    for moment in [
        "Saving the objects",
        "Installing provider=.bootstrap",
        "Fencing",
        "Completing the cluster\n.+\n",
        r"\d+ objects",
        "Resuming",
    ] {
        kill_at(workstation, &command, moment).await?;
    }
    workstation.run(RESCUE).await?;
    ensure!(
        vms(workstation, "prod-worker", "id").await? == workers,
        "a worker was replaced"
    );
    check_restored(workstation, &shop).await
}

/// All VMs of `prod` are deleted, and only three files of its folder remain.
async fn lost_everything(workstation: &Workstation<'_>) -> Result<()> {
    let shop = change_after_snapshot(workstation).await?;
    delete_in_portal(workstation, &vms(workstation, "prod-", "name").await?).await?;
    workstation
        .run("tar --create --file kept.tar prod/{site,cluster}.yaml prod/private/backup.key")
        .await?;
    fs::rename(
        workstation.home.join("prod"),
        workstation.home.with_file_name("lost-folder"),
    )?;
    let stage = workstation.progress.stage("rescue");
    workstation
        .run(&format!("tar --extract --file kept.tar; {RESCUE}"))
        .await?;
    stage.done("");
    check_restored(workstation, &shop).await
}

async fn give_up(workstation: &Workstation<'_>) -> Result<()> {
    const DOWN: &str = "basalt-bundle/basalt-install down prod";
    let shop = vms(workstation, "shop-", "name").await?;
    in_portal(
        workstation.environment,
        "power-off",
        &vms(workstation, "prod-cp", "name").await?,
    )
    .await?;
    workstation.is_refused(DOWN, &["down --lost"]).await?;
    let output = workstation.run(&format!("{DOWN} --lost")).await?;
    ensure!(
        shop.is_empty() || output.contains("shop/shop"),
        "shop is not named"
    );
    ensure!(
        vms(workstation, "", "name").await? == shop,
        "other VMs than those of shop remain"
    );
    ensure!(
        workstation.private("backup.key").exists(),
        "the key is deleted"
    );
    delete_in_portal(workstation, &shop).await?;
    workstation.ensure_site_is_as_before().await
}
