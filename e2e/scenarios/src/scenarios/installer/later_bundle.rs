//! A released bundle installs 1 + 1, with backups as its manual sets them up. The current bundle
//! then upgrades that installation, and restores a snapshot from before.

use std::fs;

use anyhow::{Result, ensure};
use environment::{Environment, mirror::Mirror, process};
use serde_json::{Value, json};
use tokio::process::Command;
use xtask::{
    progress::Progress,
    providers::RELEASED,
    releases::{self, Built},
};

use super::{
    bundle::{self, Kubernetes},
    steps::{
        DOWN, INSTALLER_PAGE, RESCUE, UP, ensure_data_of_snapshot, follow, name_bucket, set_label,
        shell, take_snapshot, vms,
    },
    workstation::{ARCHIVE, Workstation},
};
use crate::scenarios::{minio, outages::in_portal, private_registry::Login};

pub async fn from_first(environment: &Environment, progress: &Progress) -> Result<()> {
    let _minio = minio::start(environment)?;
    let s3 = Mirror::in_front_of(environment.network, minio::address(environment)).await?;
    // The first installer cannot create repositories with tokens.
    let workstation = &Workstation::new(environment, 248, Login::Password, progress).await?;
    install(workstation, &releases::first_with_bundle(progress)?).await?;
    let snapshot = back_up(workstation, &s3).await?;
    // The changelog of the installer asks for this.
    name_bucket(workstation, &s3)?;
    upgrade(workstation).await?;
    survives_power_cut(workstation).await?;
    restore_and_remove(workstation, &snapshot).await
}

pub async fn from_last(environment: &Environment, progress: &Progress) -> Result<()> {
    let workstation = &Workstation::new(environment, 243, Login::Token, progress).await?;
    install(workstation, &releases::last_with_bundle(progress)?).await?;
    let snapshot = take_snapshot(workstation).await?;
    upgrade(workstation).await?;
    restore_and_remove(workstation, &snapshot).await
}

async fn install(workstation: &Workstation<'_>, release: &Built) -> Result<()> {
    let kubernetes = Kubernetes::previous(workstation.progress)?;
    workstation.receive_bundle(release, &kubernetes).await?;
    let commands = format!(
        "tar --extract --file {ARCHIVE}
         basalt-bundle/basalt-install init prod --control-plane 1 --workers 1
         {UP}"
    );
    workstation.run(&commands).await?;
    ensure!(
        current_providers(workstation).await? == 0,
        "the released bundle has installed a current provider"
    );
    Ok(())
}

/// Returns the name of a snapshot, which lacks the `ConfigMap` `after-snapshot`.
async fn back_up(workstation: &Workstation<'_>, s3: &Mirror) -> Result<String> {
    let add_on = "clusterctl init --config prod/clusterctl.yaml --addon backup --wait-providers";
    shell(workstation, add_on).await?;
    let key = process::output(&mut Command::new("age-keygen"), None).await?;
    let login = json!({
        "AWS_ACCESS_KEY_ID": minio::USER,
        "AWS_SECRET_ACCESS_KEY": minio::PASSWORD,
        "ca.crt": s3.certificate,
    });
    let backup = json!({
        "apiVersion": "operations.cluster.x-k8s.io/v1alpha1",
        "kind": "EtcdBackup",
        "metadata": {"name": "prod"},
        "spec": {
            "clusterName": "prod",
            "keySecretName": "backup-key",
            "s3": {"endpoint": s3.url, "bucket": "backups", "secretName": "backup-s3"},
        },
    });
    for object in [
        secret("backup-key", &json!({"backup.key": key})),
        secret("backup-s3", &login),
        backup,
    ] {
        workstation.create(&object).await?;
    }
    take_snapshot(workstation).await
}

fn secret(name: &str, entries: &Value) -> Value {
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": entries})
}

/// Follows "Use a later bundle".
async fn upgrade(workstation: &Workstation<'_>) -> Result<()> {
    let environment = workstation.environment;
    let before = workstation.vms().await?;
    let release = bundle::current_release(environment);
    workstation
        .receive_bundle(&release, &Kubernetes::pinned(environment)?)
        .await?;
    workstation
        .run(&format!("tar --extract --file {ARCHIVE}"))
        .await?;
    follow(workstation, INSTALLER_PAGE, "install import").await?;
    ensure!(
        current_providers(workstation).await? == RELEASED.len(),
        "a provider is not upgraded"
    );
    let images = fs::read_to_string(workstation.home.join("basalt-bundle/images/images.json"))?;
    ensure!(
        images.contains("/etcd:3.6.16-0"),
        "the bundle lacks the etcd with which the upgrade of Kubernetes begins"
    );
    // The plan ends with 0 only if the file changes nothing.
    let commands = "kubectl basalt plan --filename prod/cluster.yaml
        kubectl apply --filename prod/cluster.yaml
        kubectl basalt why prod --watch";
    shell(workstation, commands).await?;
    ensure!(workstation.vms().await? == before, "a VM was replaced");
    Ok(())
}

/// Replaces the machine whose keepalived would not start, as the changelog of the DCS provider asks.
async fn survives_power_cut(workstation: &Workstation<'_>) -> Result<()> {
    const GROUP: &str = "    controlPlane:\n";
    let diagnosis = shell(workstation, "kubectl basalt doctor || true").await?;
    ensure!(
        diagnosis.contains("keepalived will not start"),
        "doctor does not name the old machine"
    );
    let path = workstation.home.join("prod/cluster.yaml");
    let file = fs::read_to_string(&path)?;
    let rollout = format!(
        "{GROUP}      rollout: {{after: {:.0}}}\n",
        jiff::Timestamp::now()
    );
    let apply = "kubectl apply --filename prod/cluster.yaml; kubectl basalt why prod --watch";
    for content in [&file.replace(GROUP, &rollout), &file] {
        fs::write(&path, content)?;
        shell(workstation, apply).await?;
    }
    let before = workstation.vms().await?;
    let names = vms(workstation, "prod-", "name").await?;
    in_portal(workstation.environment, "power-off", &names).await?;
    // The last backup can still have the replaced Machine.
    let output = workstation.run(RESCUE).await?;
    ensure!(
        !output.contains("Repair"),
        "an intact etcd was to be repaired"
    );
    ensure!(workstation.vms().await? == before, "a VM was replaced");
    Ok(())
}

/// The snapshot has the Deployments and the CRDs of the earlier providers.
async fn restore_and_remove(workstation: &Workstation<'_>, snapshot: &str) -> Result<()> {
    workstation
        .run(&format!("{RESCUE} --snapshot {snapshot}"))
        .await?;
    ensure_data_of_snapshot(workstation).await?;
    ensure!(
        current_providers(workstation).await? == RELEASED.len(),
        "the earlier providers are back"
    );
    set_label(workstation, true).await?;
    workstation.run(DOWN).await?;
    workstation.ensure_site_is_as_before().await
}

/// Counts the providers that run in the version of the workspace.
async fn current_providers(workstation: &Workstation<'_>) -> Result<usize> {
    let images = workstation
        .kubectl("get deployments --all-namespaces --output=jsonpath={..image}")
        .await?;
    let mut current = 0;
    for provider in RELEASED {
        let (name, _) = provider.images[0];
        current += usize::from(images.contains(&format!("/{name}:{}", provider.version()?)));
    }
    Ok(current)
}
