//! The first released installer creates 1 + 1. That installation then meets what the years bring.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
    time::Duration,
};

use anyhow::{Result, ensure};
use environment::{Environment, mirror::Mirror, versions, wait};
use serde_json::json;
use xtask::{progress::Progress, releases};

use super::{
    bundle::{self, Kubernetes},
    share::HangingShare,
    steps::{
        DOWN, RESCUE, TIMEOUT, UP, change_after_snapshot, check_restored, delete_in_portal,
        name_bucket, rotate, set_label, shell, vms,
    },
    workstation::{ARCHIVE, Workstation, ensure_no_processes},
};
use crate::scenarios::{manual, minio, outages::in_portal, private_registry::Login, seeds};

#[derive(Debug)]
enum Case {
    Metrics,
    HangingShare,
    Bucket,
    Rotation,
    Upgrade,
    LostBesideStoppedCluster,
}

const CASES: [Case; 6] = [
    Case::Metrics,
    Case::HangingShare,
    Case::Bucket,
    Case::Rotation,
    Case::Upgrade,
    Case::LostBesideStoppedCluster,
];

pub async fn run(environment: &Environment, progress: &Progress) -> Result<()> {
    let share = HangingShare::mount(environment)?;
    let _minio = minio::start(environment)?;
    let s3 = Mirror::in_front_of(environment.network, minio::address(environment)).await?;
    // The first installer cannot create repositories with tokens.
    let workstation = &Workstation::new(environment, 254, Login::Password, progress).await?;
    install_with_first_installer(workstation).await?;
    gets_backups_and_protection(workstation).await?;
    for case in seeds::cases(&CASES)? {
        let stage = progress.stage(format!("BASALT_CASE={case:?}"));
        match case {
            Case::Metrics => add_metrics_server(workstation).await,
            Case::HangingShare => hanging_share(workstation, &share).await,
            Case::Bucket => bucket(workstation, &s3).await,
            Case::Rotation => rotation(workstation).await,
            Case::Upgrade => upgrade(workstation).await,
            Case::LostBesideStoppedCluster => lost_beside_stopped_cluster(workstation).await,
        }?;
        stage.done("");
    }
    workstation.run(DOWN).await?;
    ensure_no_processes().await?;
    workstation.ensure_site_is_as_before().await
}

/// The providers are those of the current release, and Kubernetes is the previous one.
async fn install_with_first_installer(workstation: &Workstation<'_>) -> Result<()> {
    let release = bundle::current_release(workstation.environment);
    let previous = Kubernetes::previous(workstation.progress)?;
    workstation.receive_bundle(&release, &previous).await?;
    workstation
        .run(&format!("tar --extract --file {ARCHIVE}"))
        .await?;
    let program = workstation.home.join("basalt-bundle/first-install");
    let first = releases::first_with_bundle(workstation.progress)?;
    fs::copy(first.files.join("basalt-install-linux-amd64"), &program)?;
    fs::set_permissions(program, Permissions::from_mode(0o755))?;
    let commands = "basalt-bundle/first-install init prod --control-plane 1 --workers 1
        basalt-bundle/first-install up prod";
    workstation.run(commands).await.map(drop)
}

async fn gets_backups_and_protection(workstation: &Workstation<'_>) -> Result<()> {
    let key = workstation.private("backup.key");
    ensure!(!key.exists(), "the first installer has made a key");
    let before = workstation.vms().await?;
    let output = workstation.run(UP).await?;
    ensure!(output.contains("is stored and verified"), "no snapshot");
    ensure!(workstation.vms().await? == before, "a VM was replaced");
    let delete = ". prod/env; kubectl delete cluster prod";
    workstation
        .is_refused(delete, &["kubectl label clusters prod"])
        .await
}

/// The first installer has applied a class without this add-on.
async fn add_metrics_server(workstation: &Workstation<'_>) -> Result<()> {
    let page = manual::read("docs/add-ons.md")?;
    let labels: String = page
        .lines()
        .filter_map(|line| line.strip_prefix('+'))
        .filter(|line| line.contains("metrics-server"))
        .map(|line| format!("{line}\n"))
        .collect();
    let path = workstation.home.join("prod/cluster.yaml");
    let first = "    infrastructure.cluster.x-k8s.io/network-plugin:";
    let edited = fs::read_to_string(&path)?.replacen(first, &(labels + first), 1);
    fs::write(path, edited)?;
    let commands = "kubectl basalt plan --filename prod/cluster.yaml || [ $? = 1 ]
        kubectl apply --filename prod/cluster.yaml
        kubectl basalt why prod --watch
        kubectl create namespace web
        kubectl -n web create deployment web --image nginxinc/nginx-unprivileged:stable --replicas 0
        kubectl -n web set resources deployment web --requests memory=1Mi
        kubectl -n web autoscale deployment web --memory 1% --max 2";
    shell(workstation, commands).await?;
    metrics_work(workstation).await
}

/// Each pod uses more memory than the autoscaler wants, so it adds one.
async fn metrics_work(workstation: &Workstation<'_>) -> Result<()> {
    let in_web = async |command: &str| {
        workstation
            .kubectl(&format!("--namespace=web {command}"))
            .await
    };
    in_web("scale deployment web --replicas=1").await?;
    wait::until_ok(TIMEOUT, async || {
        let nodes = workstation.kubectl("top nodes --no-headers").await?;
        ensure!(!nodes.contains("unknown"), "{nodes}");
        let replicas = in_web("get deployment web --output=jsonpath={.spec.replicas}").await?;
        ensure!(replicas == "2", "the autoscaler has not acted");
        Ok(())
    })
    .await?;
    in_web("scale deployment web --replicas=0").await.map(drop)
}

async fn hanging_share(workstation: &Workstation<'_>, share: &HangingShare) -> Result<()> {
    const RESTARTS: &str = "get pods --all-namespaces --selector=cluster.x-k8s.io/provider \
        --output=jsonpath={..containerID}";
    let before = workstation.kubectl(RESTARTS).await?;
    ensure!(!before.is_empty(), "no provider runs");
    share.hang()?;
    workstation
        .kubectl("delete machine --selector=!cluster.x-k8s.io/control-plane --wait=false")
        .await?;
    wait::until_ok(TIMEOUT, async || {
        tokio::time::sleep(Duration::from_secs(15)).await;
        let cause = shell(workstation, "kubectl basalt why prod || true").await?;
        ensure!(cause.contains("MediaShareUnreachable"), "{cause}");
        Ok(())
    })
    .await?;
    set_label(workstation, true).await?;
    set_label(workstation, false).await?;
    ensure!(
        workstation.kubectl(RESTARTS).await? == before,
        "a provider has restarted"
    );
    share.resume()?;
    let watch = "kubectl basalt why prod --watch";
    wait::until_ok(TIMEOUT, async || shell(workstation, watch).await.map(drop)).await
}

/// Moves the backups from the share to a bucket.
async fn bucket(workstation: &Workstation<'_>, s3: &Mirror) -> Result<()> {
    name_bucket(workstation, s3)?;
    workstation.run(UP).await?;
    let store = workstation
        .kubectl("get etcdbackup prod --output=jsonpath={.spec.s3.bucket}")
        .await?;
    ensure!(store == "backups", "the add-on does not use the bucket");
    Ok(())
}

async fn rotation(workstation: &Workstation<'_>) -> Result<()> {
    let kubeconfig = workstation.private("kubeconfig");
    let old = workstation.home.join("old.kubeconfig");
    fs::copy(&kubeconfig, &old)?;
    fs::set_permissions(old, Permissions::from_mode(0o644))?;
    rotate(workstation).await?;
    let with_old = ". prod/env; kubectl --kubeconfig old.kubeconfig get nodes";
    workstation.is_refused(with_old, &["certificate"]).await?;
    let add_on = "get apiservice v1beta1.metrics.k8s.io --ignore-not-found";
    if !workstation.kubectl(add_on).await?.is_empty() {
        metrics_work(workstation).await?;
    }
    shell(workstation, "kubectl basalt backup prod")
        .await
        .map(drop)
}

/// A later bundle brings the next minor version of Kubernetes.
async fn upgrade(workstation: &Workstation<'_>) -> Result<()> {
    let old = versions::previous()?;
    let next = Kubernetes::pinned(workstation.environment)?;
    let release = bundle::current_release(workstation.environment);
    workstation.receive_bundle(&release, &next).await?;
    let version = &next.version;
    let item = format!(
        "{{kubernetes: {version}, vmTemplate: {}}}",
        next.vm_template()
    );
    let commands = format!(
        "tar --extract --file {ARCHIVE}
         basalt-bundle/basalt-install import prod
         sed --in-place 's/version: {old}/version: {version}/
             s/^ *- kubernetes: /      - {item}\\n&/' prod/cluster.yaml
         kubectl basalt plan --filename prod/cluster.yaml || [ $? = 1 ]
         kubectl apply --filename prod/cluster.yaml
         kubectl basalt why prod --watch
         kubectl basalt backup prod"
    );
    shell(workstation, &commands).await?;
    let kubelets = workstation
        .kubectl("get nodes --output=jsonpath={..kubeletVersion}")
        .await?;
    ensure!(
        kubelets == format!("{version} {version}"),
        "the kubelets are {kubelets}"
    );
    Ok(())
}

/// All VMs of `prod` are deleted. `shop` is off, so it cannot be compared with its Nodes
/// before the command starts it.
async fn lost_beside_stopped_cluster(workstation: &Workstation<'_>) -> Result<()> {
    let environment = workstation.environment;
    let shop = change_after_snapshot(workstation).await?;
    let names = vms(workstation, "shop-", "name").await?;
    in_portal(environment, "power-off", &names).await?;
    delete_in_portal(workstation, &vms(workstation, "prod-", "name").await?).await?;
    let expected = [
        "prod manages itself",
        "STARTED   shop/shop",
        "shop/shop now matches its Nodes",
    ];
    workstation.is_refused(RESCUE, &expected).await?;
    let resume = json!({"spec": {"paused": null}});
    workstation
        .kubectl(&format!(
            "patch cluster shop --namespace=shop --type=merge --patch={resume}"
        ))
        .await?;
    check_restored(workstation, &shop).await?;
    shell(workstation, "kubectl delete cluster shop --namespace shop")
        .await
        .map(drop)
}
