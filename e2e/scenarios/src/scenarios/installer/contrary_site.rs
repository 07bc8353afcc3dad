//! A site contradicts all guesses at once for which another way exists. The owner has only the
//! bundle, and does what its messages say.

use std::fs;

use anyhow::{Context, Result, ensure};
use environment::{Environment, process, steps::run_in_guest};
use reqwest::Method;
use serde_json::{Value, json};
use tokio::process::Command;
use xtask::progress::Progress;

use super::{
    steps::{DOWN, RESCUE, UP, delete_in_portal, shell, vms},
    workstation::{CIFS_PASSWORD, Workstation},
};
use crate::scenarios::private_registry::Login;

/// The network between the VMs drops flannel's usual port, and large packets on any other.
const FILTER: &str = "table bridge contrary {
    chain forward {
        type filter hook forward priority 0
        udp dport 8472 drop
        udp dport 8473 ip length > 1400 drop
    }
}";
/// The NIC of a sandbox passes large segments on, which a real one would divide.
const DIVIDE: &str = "ethtool --offload ens3 tx off tso off gso off";
const VARIABLES: &str = "    variables:\n";

pub async fn run(environment: &Environment, progress: &Progress) -> Result<()> {
    let workstation = &Workstation::new(environment, 245, Login::Token, progress).await?;
    for fault in faults() {
        environment
            .site
            .request(Method::POST, "faults", &fault)
            .await?;
    }
    process::output(Command::new("nft").arg("--file=-"), Some(FILTER.as_bytes())).await?;
    let played = play(workstation).await;
    environment
        .site
        .request(Method::DELETE, "faults", &Value::Null)
        .await?;
    process::output(
        Command::new("nft").arg("delete table bridge contrary"),
        None,
    )
    .await?;
    played
}

fn faults() -> Vec<Value> {
    let refuse = json!({"refuse": {"status": 400, "code": 19_999_999}});
    let fail = json!({"task": {"fail": {"at": 50, "code": 19_999_999}}});
    vec![
        json!({"contains": r#""protocol":"nfs""#, "fault": refuse}),
        json!({"contains": "isAutoUpgrade", "fault": refuse}),
        json!({"contains": "attachAtPowerOn", "fault": refuse}),
        json!({"contains": "isFormat=1", "fault": refuse}),
        json!({"path": "*/parsedescriptor", "fault": refuse}),
        json!({"path": "*/applyUpload", "fault": refuse}),
        json!({"path": "*/file", "fault": refuse}),
        json!({"path": "*/volumes", "fault": {"ignoreFields": ["/customProperties"]}}),
        json!({"path": "*/clone", "lacks": r#""isThin":true"#, "fault": fail}),
        json!({"path": "*/clone", "contains": r#""sequenceNum":2"#, "fault": fail}),
    ]
}

async fn play(workstation: &Workstation<'_>) -> Result<()> {
    workstation
        .run(
            "tar --extract --file basalt-bundle.tar.gz; test -s basalt-bundle/node-image/*.qcow2
             basalt-bundle/basalt-install init prod --control-plane 1 --workers 1",
        )
        .await?;
    replace(workstation, "provisioning: Thin", "provisioning: Thick")?;
    let edit = [
        "provisioning: Thin",
        "datastore: ds-san-1",
        "{systemGB: 200, containerdGB: 0, kubeletGB: 0, etcdGB: 0}",
    ];
    workstation.is_refused(UP, &edit).await?;
    compare_report(workstation).await?;
    replace(workstation, "provisioning: Thick", edit[0])?;
    replace(workstation, "datastoreCluster: dsc-kubernetes", edit[1])?;
    set(workstation, "disks", edit[2])?;
    set(workstation, "postKubeadmCommands", &format!("[{DIVIDE}]"))?;

    let ways = [
        "\"attach medium\" through CIFS",
        "\"attach medium\" through NFS",
        "\"store medium\" through upload",
        "For CIFS, check the password",
    ];
    workstation
        .is_refused(&format!("BASALT_CIFS_PASSWORD=mistyped {UP}"), &ways)
        .await?;

    let symptom = [
        "through CIFS",
        "no answer from pods on other nodes",
        "UDP 8472",
    ];
    workstation.is_refused(UP, &symptom).await?;
    set(workstation, "flannel", "{port: 8473}")?;
    workstation
        .is_refused(UP, &["but not to large ones", "flannel.mtu"])
        .await?;
    replace(
        workstation,
        "port: 8473",
        "port: 8473, mtu: 1400, checksumOffload: false",
    )?;
    let output = workstation.run(UP).await?;
    ensure!(
        output.contains("large packets and DNS queries pass"),
        "the pod network is not proven"
    );
    udev_turns_offload_off(workstation).await?;

    replaces_worker(workstation).await?;
    is_rescued(workstation).await?;
    workstation.run(&format!("{DOWN} --lost")).await?;
    workstation.ensure_site_is_as_before().await
}

fn replace(workstation: &Workstation<'_>, old: &str, new: &str) -> Result<()> {
    let path = workstation.home.join("prod/cluster.yaml");
    let file = fs::read_to_string(&path)?;
    ensure!(file.contains(old), "the file lacks {old}");
    Ok(fs::write(path, file.replacen(old, new, 1))?)
}

fn set(workstation: &Workstation<'_>, variable: &str, value: &str) -> Result<()> {
    let added = format!("{VARIABLES}    - {{name: {variable}, value: {value}}}\n");
    replace(workstation, VARIABLES, &added)
}

async fn compare_report(workstation: &Workstation<'_>) -> Result<()> {
    workstation
        .run("tar --extract --file prod/report.tar.gz")
        .await?;
    let directory = workstation.home.join("basalt-report/site-record");
    let record = fs::read_to_string(directory.join("record.json"))?;
    for private in [
        CIFS_PASSWORD,
        "nas.invalid",
        "ds-san-1",
        &workstation.prefix,
    ] {
        ensure!(!record.contains(private), "the record has {private}");
    }
    let mut compare = Command::new(
        workstation
            .environment
            .inputs
            .binaries
            .join("basalt-dcs-simulator"),
    );
    let output = compare.arg("compare").arg(directory).output().await?;
    let output = String::from_utf8(output.stdout)?;
    workstation.progress.line(&output);
    for call in ["/action/clone", "/action/import"] {
        let mut lines = output.lines();
        ensure!(
            lines.any(|line| line.contains(call) && line.contains("19999999")),
            "the refusal of {call} is not shown"
        );
    }
    Ok(())
}

/// udev does not run in a sandbox, so its command for one device stands for it.
async fn udev_turns_offload_off(workstation: &Workstation<'_>) -> Result<()> {
    let script = "ethtool --show-offload flannel.1 | grep 'tx-checksumming: on'
        udevadm test-builtin net_setup_link /sys/class/net/flannel.1
        ethtool --show-offload flannel.1 | grep 'tx-checksumming: off'";
    for vm in vms(workstation, "prod-", "id").await? {
        run_in_guest(workstation.environment, &vm, &["sh", "-ec", script]).await?;
    }
    Ok(())
}

async fn replaces_worker(workstation: &Workstation<'_>) -> Result<()> {
    let before = vms(workstation, "prod-worker", "id").await?;
    let commands = "kubectl delete machines --selector cluster.x-k8s.io/deployment-name
        kubectl basalt why prod --watch
        kubectl basalt doctor --pod-network";
    let output = shell(workstation, commands).await?;
    let check = output.lines().find(|line| line.contains(" pod-network "));
    ensure!(
        check.context("doctor lacks the check")?.starts_with("OK"),
        "the pod network is not proven"
    );
    let after = vms(workstation, "prod-worker", "id").await?;
    ensure!(
        after.len() == 1 && after != before,
        "{before:?} has become {after:?}"
    );
    Ok(())
}

/// The control plane is lost, and the new folder has a `site.yaml` without CIFS.
async fn is_rescued(workstation: &Workstation<'_>) -> Result<()> {
    const SECRET: &str = "get secret dcs-credentials --output=jsonpath={.data}";
    let before = workstation.kubectl(SECRET).await?;
    ensure!(
        before.contains("profile") && before.contains("mediaShareKey"),
        "the way is not kept"
    );
    shell(workstation, "kubectl basalt backup prod").await?;
    delete_in_portal(workstation, &vms(workstation, "prod-cp", "name").await?).await?;
    workstation
        .run("tar --create --file kept.tar prod/{site,cluster}.yaml prod/private/backup.key")
        .await?;
    fs::rename(workstation.home.join("prod"), workstation.home.join("lost"))?;
    let commands = format!(
        "tar --extract --file kept.tar
         sed --in-place '/^  cifs:/,+2d' prod/site.yaml
         {RESCUE}"
    );
    workstation.run(&commands).await?;
    ensure!(
        workstation.kubectl(SECRET).await? == before,
        "the Secret has changed"
    );
    Ok(())
}
