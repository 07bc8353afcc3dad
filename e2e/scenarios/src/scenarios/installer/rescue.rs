//! One installation of 3 + 2, which also manages the cluster `shop`, meets one loss after another.

use std::{fs, time::Instant};

use anyhow::{Result, ensure};
use environment::Environment;
use serde_json::json;
use xtask::progress::Progress;

use super::{
    kills::kill_at,
    steps::{
        DOWN, RESCUE, UP, change_after_snapshot, check_restored, delete_in_portal, set_label,
        shell, vms,
    },
    workstation::{Workstation, ensure_no_processes},
};
use crate::scenarios::{manual, outages::in_portal, private_registry::Login, seeds};

const SUBNET: u8 = 253;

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
    let workstation = &Workstation::new(environment, SUBNET, Login::Token, progress).await?;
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
    // That check depends on today's date.
    let mut warnings = diagnosis.lines().filter(|line| line.starts_with("WARN"));
    ensure!(
        warnings.all(|line| line.starts_with("WARN  support")),
        "doctor has a warning"
    );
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
    // The hosts use CIFS. An address of NFS would be another way, which `up` keeps.
    let moved = json!({"stringData": {"mediaShare": "//old.invalid/a"}});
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

/// Switches the node of core's leader off, while the registry does not answer.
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
    workstation.registry.stop().await?;
    let died = Instant::now();
    in_portal(workstation.environment, "power-off", &[node]).await?;
    set_label(workstation, true).await?;
    let seconds = died.elapsed().as_secs();
    workstation.progress.line(format!(
        "An edit has reached the Machines after {seconds} s."
    ));
    workstation.registry.resume().await?;
    workstation.run(RESCUE).await?;
    set_label(workstation, false).await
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
    let output = workstation.run(RESCUE).await?;
    ensure!(
        output.contains("attached volumes"),
        "the proposal does not mention lost volumes"
    );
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
