//! Follows `docs/first-cluster.md` and `docs/installer.md`, and replaces only addresses and
//! credentials.

use std::fs;

use anyhow::{Context, Result, ensure};
use environment::Environment;
use serde_json::{Value, json};
use xtask::progress::Progress;

use super::{
    planted,
    steps::{DOWN, INSTALLER_PAGE, follow},
    workstation::{SHARE, Workstation, ensure_no_processes},
};
use crate::scenarios::{
    manual,
    private_registry::{self, Login},
};

pub async fn run(environment: &Environment, progress: &Progress) -> Result<()> {
    let workstation = Workstation::new(environment, 251, Login::Token, progress).await?;
    let blocks: Vec<_> = manual::blocks(&workstation.page)
        .map(|(_, commands)| commands)
        .collect();
    let script = blocks.concat();
    let before_workload = script
        .lines()
        .take_while(|line| !line.starts_with("kubectl"))
        .count();
    ensure!(
        before_workload <= 5,
        "the page has {before_workload} commands before the workload"
    );
    // The first block has built the bundle.
    let output = workstation.run(&blocks[1..].concat()).await?;
    manual::check_output(&workstation.page, &output)?;
    ensure_no_processes().await?;
    ensure!(
        !workstation.private("temporary").exists(),
        "the temporary cluster has left its keys"
    );
    for file in [
        "site.yaml",
        "cluster.yaml",
        "clusterctl.yaml",
        "private/state.json",
    ] {
        let text = fs::read_to_string(workstation.home.join("prod").join(file))?;
        ensure!(
            !text.contains(manual::PASSWORD) && !text.contains(private_registry::PASSWORD),
            "{file} has a password"
        );
    }

    changes_itself(&workstation).await?;
    let secrets = planted::plant(&workstation).await?;
    follow(&workstation, INSTALLER_PAGE, "basalt report").await?;
    planted::search(
        &workstation,
        "basalt-report.tar.gz",
        &secrets,
        &["adapter.log", "manager.log"],
    )?;
    upgrades(&workstation).await?;
    removes(&workstation).await
}

/// Adds a worker, and replaces the first control plane machine.
async fn changes_itself(workstation: &Workstation<'_>) -> Result<()> {
    let before = workstation.vms().await?;
    ensure!(before.len() == 5, "the site has {before:?}");
    // The move has created all Machines anew, so their age does not tell which was first.
    let first = "get machines --sort-by=.status.nodeRef.name \
        --selector=cluster.x-k8s.io/control-plane --output=jsonpath={.items[0].metadata.name}";
    let machine = workstation.kubectl(first).await?;
    let commands = format!(
        ". prod/env
         sed --in-place 's/replicas: 2/replicas: 3/' prod/cluster.yaml
         kubectl basalt plan --filename prod/cluster.yaml || [ $? = 1 ]
         kubectl apply --filename prod/cluster.yaml
         kubectl basalt why prod --watch
         kubectl delete machine {machine} --wait=false
         kubectl basalt why prod --watch"
    );
    workstation.run(&commands).await?;
    let after = workstation.vms().await?;
    ensure!(
        after.len() == 6 && after[..4] == before[1..],
        "the VMs {before:?} have become {after:?}"
    );
    Ok(())
}

/// Upgrades the DCS provider with a bundle that has its package under a higher version.
async fn upgrades(workstation: &Workstation<'_>) -> Result<()> {
    let bundle = workstation.home.join("basalt-bundle");
    let mut index: Value = serde_json::from_slice(&fs::read(bundle.join("bundle.json"))?)?;
    let provider = index["providers"]
        .as_array_mut()
        .into_iter()
        .flatten()
        .find(|provider| provider["name"] == "dcs")
        .context("no DCS provider")?;
    let version = provider["version"].as_str().unwrap_or_default().to_owned();
    let later = format!("{}.99", version.rsplit_once('.').unwrap_or_default().0);
    provider["version"] = json!(later);
    let packages = bundle.join("repository/infrastructure-dcs");
    fs::rename(packages.join(version), packages.join(&later))?;
    fs::write(bundle.join("bundle.json"), index.to_string())?;
    // These are the commands that the manual of the first bundle names.
    let import = ". prod/env
        basalt-bundle/basalt-install import prod
        clusterctl upgrade plan --config prod/clusterctl.yaml
        clusterctl upgrade apply --config prod/clusterctl.yaml --contract v1beta2 --wait-providers
        kubectl basalt site check";
    workstation
        .is_refused(import, &["damaged", "bundle.json"])
        .await?;
    workstation
        .run("sed --in-place '/bundle.json/d; /infrastructure-dcs/d' basalt-bundle/SHA256SUMS")
        .await?;

    let before = workstation.vms().await?;
    let checked = workstation.run(import).await?;
    let versions = workstation
        .kubectl("get providers --all-namespaces")
        .await?;
    ensure!(versions.contains(&later), "the cluster has\n{versions}");
    ensure!(
        checked.contains("written to /media"),
        "the adapter has lost its share"
    );
    let again = format!(
        ". prod/env; kubectl basalt site import {}/{}.ovf --datastore ds-san-1 \
         --compute-cluster compute-kubernetes --port-group dvs-kubernetes/pg-nodes",
        SHARE,
        index["nodeImage"].as_str().unwrap_or_default()
    );
    workstation.run(&again).await?;
    ensure!(
        workstation.vms().await? == before,
        "the upgrade has replaced a machine"
    );
    Ok(())
}

async fn removes(workstation: &Workstation<'_>) -> Result<()> {
    let other = json!({
        "apiVersion": "cluster.x-k8s.io/v1beta2",
        "kind": "Cluster",
        "metadata": {"name": "other", "namespace": "web"},
        "spec": {"infrastructureRef": {
            "apiGroup": "infrastructure.cluster.x-k8s.io", "kind": "DCSCluster", "name": "other",
        }},
    });
    workstation.create(&other).await?;
    workstation
        .is_refused(&format!(". prod/env; {DOWN}"), &["also manages web/other"])
        .await?;
    workstation
        .kubectl("delete cluster other --namespace=web")
        .await?;
    follow(workstation, INSTALLER_PAGE, "install down").await?;
    ensure_no_processes().await?;
    workstation.ensure_site_is_as_before().await
}
