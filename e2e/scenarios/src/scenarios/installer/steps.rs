//! What the owner of an installation does in several scenarios.

use std::{fs, time::Duration};

use anyhow::{Context, Result, ensure};
use environment::{mirror::Mirror, wait};
use serde_json::json;

use super::workstation::Workstation;
use crate::scenarios::{manual, minio, outages::text};

pub const INSTALLER_PAGE: &str = "docs/installer.md";
pub const UP: &str = "basalt-bundle/basalt-install up prod";
pub const RESCUE: &str = "basalt-bundle/basalt-install rescue prod";
pub const DOWN: &str = "basalt-bundle/basalt-install down prod";
pub const TIMEOUT: Duration = Duration::from_secs(420);

/// Runs commands with the variables of the folder.
pub async fn shell(workstation: &Workstation<'_>, commands: &str) -> Result<String> {
    workstation.run(&format!(". prod/env\n{commands}")).await
}

/// Runs the block of a page that has a text, checks what it prints, and returns that.
pub async fn follow(workstation: &Workstation<'_>, page: &str, text: &str) -> Result<String> {
    let page = manual::read(page)?;
    let step = manual::step_with(&page, text).with_context(|| format!("the page lacks {text}"))?;
    let output = shell(workstation, &step.commands).await?;
    step.check(&output)?;
    Ok(output)
}

/// Returns a field of the VMs whose names begin with a text.
pub async fn vms(workstation: &Workstation<'_>, prefix: &str, field: &str) -> Result<Vec<String>> {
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

pub async fn delete_in_portal(workstation: &Workstation<'_>, names: &[String]) -> Result<()> {
    for name in names {
        workstation.environment.site.delete_vm(name).await?;
    }
    Ok(())
}

/// Adds a label of the control plane to the file or removes it, and waits for the Machines. That
/// needs the webhooks of all providers.
pub async fn set_label(workstation: &Workstation<'_>, is_set: bool) -> Result<()> {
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

/// Adds the bucket `backups` to `site.yaml`.
pub fn name_bucket(workstation: &Workstation<'_>, s3: &Mirror) -> Result<()> {
    let setting = json!({
        "endpoint": s3.host(),
        "bucket": "backups",
        "accessKeyId": minio::USER,
        "certificate": s3.certificate,
    });
    let path = workstation.home.join("prod/site.yaml");
    let earlier = fs::read_to_string(&path)?;
    Ok(fs::write(path, format!("{earlier}s3: {setting}\n"))?)
}

/// Rotates all credentials. The command stops after each stage that can end the login, and `up`
/// renews it.
pub async fn rotate(workstation: &Workstation<'_>) -> Result<()> {
    for flag in ["--credentials all", "", ""] {
        let commands = format!(
            "kubectl basalt rotate prod {flag} --until Drop --yes
             {UP} < /dev/null"
        );
        shell(workstation, &commands).await?;
    }
    Ok(())
}

/// Takes a snapshot, and then changes both clusters: `shop` is created, or else gets a worker.
/// Returns the IDs of its VMs.
pub async fn change_after_snapshot(workstation: &Workstation<'_>) -> Result<Vec<String>> {
    set_label(workstation, true).await?;
    let prefix = &workstation.prefix;
    let change = if workstation.home.join("shop.yaml").exists() {
        "sed --in-place 's/replicas: 0/replicas: 1/' shop.yaml".to_owned()
    } else {
        format!(
            "kubectl basalt namespace shop
             kubectl basalt new shop -n shop --like default/prod --control-plane 1 --workers 0 \
             --endpoint {prefix}30 --control-plane-addresses {prefix}31-32 \
             --worker-addresses {prefix}41-42"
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

/// Returns the name of a new snapshot, and then creates the `ConfigMap` `after-snapshot`.
pub async fn take_snapshot(workstation: &Workstation<'_>) -> Result<String> {
    shell(workstation, "kubectl basalt backup prod").await?;
    let newest = "get etcdbackup prod --output=jsonpath={.status.snapshots[0].name}";
    let snapshot = workstation.kubectl(newest).await?;
    workstation
        .kubectl("create configmap after-snapshot")
        .await?;
    Ok(snapshot)
}

/// Fails if the cluster still has the `ConfigMap` that was created after its snapshot.
pub async fn ensure_data_of_snapshot(workstation: &Workstation<'_>) -> Result<()> {
    let later = workstation
        .kubectl("get configmap after-snapshot --ignore-not-found")
        .await?;
    ensure!(later.is_empty(), "the data is not that of the snapshot");
    Ok(())
}

pub async fn check_restored(workstation: &Workstation<'_>, shop: &[String]) -> Result<()> {
    ensure_data_of_snapshot(workstation).await?;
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
