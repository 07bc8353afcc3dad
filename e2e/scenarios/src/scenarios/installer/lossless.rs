//! One installation of 3 + 2 meets outages in which all data can be saved, while a client writes
//! numbered records. The owner has no SSH key, and takes only the first proposal of `rescue`.

use std::fs;

use anyhow::{Context, Result, ensure};
use environment::{Environment, process, steps::run_in_guest, wait};
use reqwest::Method;
use serde_json::{Value, json};
use tokio::process::Command;
use xtask::progress::Progress;

use super::{
    kills::kill_at,
    records::{Records, SMALL_ETCD},
    steps::{
        DOWN, RESCUE, TIMEOUT, UP, ensure_data_of_snapshot, follow, shell, take_snapshot, vms,
    },
    workstation::{USER, Workstation, ensure_no_processes},
};
use crate::scenarios::{manual, outages::in_portal, private_registry::Login, seeds};

const SUBNET: u8 = 247;
/// A stopped kubelet restarts nothing.
const HANG: &str = "pkill -STOP --exact kubelet; pkill -STOP --exact kube-apiserver";
/// The servers read their certificates again by themselves.
const EXPIRE: &str = "cd /etc/kubernetes/pki
    expire() {
        openssl x509 -in $2.crt -x509toreq -key $2.key -copy_extensions copy -out new.csr
        openssl x509 -req -in new.csr -CA $1.crt -CAkey $1.key -copy_extensions copy -days 0 -out new.crt
        mv new.crt $2.crt
    }
    for name in etcd/server etcd/peer apiserver-etcd-client; do expire etcd/ca $name; done
    for name in apiserver apiserver-kubelet-client; do expire ca $name; done";

#[derive(Debug)]
enum Case {
    OtherInstallation,
    NoRoute,
    UnlistedVms,
    FullEtcd,
    ExpiredCertificates,
    AllMachinesDeleted,
    HangingServers,
    NoVirtualAddress,
    TakenBack,
    LaterClass,
}

const CASES: [Case; 10] = [
    Case::OtherInstallation,
    Case::NoRoute,
    Case::UnlistedVms,
    Case::FullEtcd,
    Case::ExpiredCertificates,
    Case::AllMachinesDeleted,
    Case::HangingServers,
    Case::NoVirtualAddress,
    Case::TakenBack,
    Case::LaterClass,
];

pub async fn run(environment: &Environment, progress: &Progress) -> Result<()> {
    let workstation = &Workstation::new(environment, SUBNET, Login::Token, progress).await?;
    workstation
        .run("tar --extract --file basalt-bundle.tar.gz; basalt-bundle/basalt-install init prod --ssh-key ''")
        .await?;
    let file = workstation.home.join("prod/cluster.yaml");
    fs::write(
        &file,
        fs::read_to_string(&file)?.replace("    variables:\n", SMALL_ETCD),
    )?;
    workstation.run(UP).await?;
    let records = &Records::new(&workstation.private("kubeconfig")).await?;
    tokio::select! {
        Err(error) = records.write() => return Err(error),
        played = play(workstation, records) => played?,
    }
    let given_up = workstation.run(&format!("{DOWN} --lost")).await?;
    ensure!(
        given_up.contains("may be intact"),
        "the answer of the cluster is not mentioned"
    );
    kill_at(workstation, UP, "the store has backups of a cluster").await?;
    workstation.ensure_site_is_as_before().await
}

async fn play(workstation: &Workstation<'_>, records: &Records) -> Result<()> {
    for case in seeds::cases(&CASES)? {
        let stage = workstation.progress.stage(format!("BASALT_CASE={case:?}"));
        records.check().await?;
        match case {
            Case::OtherInstallation => other_installation(workstation).await,
            Case::NoRoute => no_route(workstation).await,
            Case::UnlistedVms => unlisted_vms(workstation).await,
            Case::FullEtcd => full_etcd(workstation, records).await,
            Case::ExpiredCertificates => expired_certificates(workstation).await,
            Case::AllMachinesDeleted => all_machines_deleted(workstation).await,
            Case::HangingServers => restarts_after(workstation, HANG).await,
            Case::NoVirtualAddress => no_virtual_address(workstation).await,
            Case::TakenBack => taken_back(workstation).await,
            Case::LaterClass => {
                // It is the last case, because its rollback gives up records on purpose.
                later_class(workstation).await?;
                stage.done("");
                return Ok(());
            }
        }?;
        ensure_no_processes().await?;
        let states = vms(workstation, "prod-", "status").await?;
        ensure!(states == ["running"; 5], "the VMs are {states:?}");
        stage.done(format!("{} records", records.check().await?));
    }
    Ok(())
}

/// Runs `rescue`, which must print these texts, and replace no VM.
async fn rescue_in_place(workstation: &Workstation<'_>, expected: &[&str]) -> Result<()> {
    let before = workstation.vms().await?;
    let output = workstation.run(RESCUE).await?;
    ensure!(
        expected.iter().all(|text| output.contains(text)),
        "expected {expected:?}"
    );
    ensure!(workstation.vms().await? == before, "a VM was replaced");
    Ok(())
}

async fn on_control_plane(workstation: &Workstation<'_>, script: &str) -> Result<()> {
    for vm in vms(workstation, "prod-cp", "id").await? {
        run_in_guest(workstation.environment, &vm, &["sh", "-ec", script]).await?;
    }
    Ok(())
}

/// Another team has the same names and other addresses.
async fn other_installation(workstation: &Workstation<'_>) -> Result<()> {
    let prefix = &workstation.prefix;
    let other = prefix.replace(&SUBNET.to_string(), &(SUBNET - 1).to_string());
    let commands = format!(
        "tar --create --directory prod --transform s,^,other/, site.yaml cluster.yaml | tar --extract
         sed --in-place 's/{prefix}/{other}/g' other/cluster.yaml
         basalt-bundle/basalt-install up other"
    );
    workstation
        .is_refused(&commands, &["may be another installation"])
        .await?;
    let output = workstation
        .run("basalt-bundle/basalt-install down other --lost")
        .await?;
    ensure!(
        output.contains("KEPT      the VM prod-cp-1"),
        "the VMs are not kept"
    );
    Ok(())
}

async fn no_route(workstation: &Workstation<'_>) -> Result<()> {
    let rule = async |action: &str| {
        let mut ip = Command::new("ip");
        ip.args(["rule", action, "uidrange", &format!("{USER}-{USER}"), "to"]);
        ip.args([&format!("{}10", workstation.prefix), "unreachable"]);
        process::output(&mut ip, None).await
    };
    rule("add").await?;
    rescue_in_place(workstation, &["unreachable", "export KUBECONFIG"]).await?;
    let rollback = format!("{RESCUE} --snapshot latest");
    workstation
        .is_refused(&rollback, &["needs a route"])
        .await?;
    rule("delete").await.map(drop)
}

async fn unlisted_vms(workstation: &Workstation<'_>) -> Result<()> {
    let site = &workstation.environment.site;
    let empty = json!({"method": "GET", "path": "*/vms", "fault": "emptyList"});
    site.request(Method::POST, "faults", &empty).await?;
    let refused = workstation
        .is_refused(RESCUE, &["answers, but the site does not list it"])
        .await;
    site.request(Method::DELETE, "faults", &Value::Null).await?;
    refused
}

/// The runbook is for other clusters, but works in this one too.
async fn full_etcd(workstation: &Workstation<'_>, records: &Records) -> Result<()> {
    records.fill_etcd().await?;
    records.delete_filling().await?;
    follow(workstation, "docs/runbooks.md", "etcdctl defrag").await?;
    records.check().await?;
    records.fill_etcd().await?;
    records.delete_filling().await?;
    let page = manual::read("docs/rescue.md")?;
    let step = manual::step_with(&page, RESCUE).context("the page lacks the command")?;
    ensure!(!step.expected.is_empty(), "the page shows no output");
    rescue_in_place(workstation, &step.expected).await
}

async fn expired_certificates(workstation: &Workstation<'_>) -> Result<()> {
    let workers = vms(workstation, "prod-worker", "id").await?;
    on_control_plane(workstation, EXPIRE).await?;
    wait::until(TIMEOUT, async || {
        let version = workstation.kubectl("version").await;
        Ok(wait::met(version.is_err(), || {
            "the API server is still trusted".to_owned()
        }))
    })
    .await?;
    let output = kill_at(workstation, RESCUE, "Restoring the snapshot").await?;
    ensure!(
        output.contains("certificates: expired") && !output.contains("STOPPED"),
        "the expiry is not noticed"
    );
    let output = workstation.run(RESCUE).await?;
    ensure!(
        !output.contains("at the registry"),
        "a login is asked for that is not needed"
    );
    ensure!(
        vms(workstation, "prod-worker", "id").await? == workers,
        "a worker was replaced"
    );
    Ok(())
}

/// Afterwards, the power fails while the store has only the objects from before.
async fn all_machines_deleted(workstation: &Workstation<'_>) -> Result<()> {
    let store = workstation.environment.dir.join("share/backups");
    let copy = workstation.home.with_file_name("outdated");
    process::output(
        Command::new("cp").arg("--archive").args([&store, &copy]),
        None,
    )
    .await?;
    let before = workstation.vms().await?;
    workstation
        .kubectl("delete machines --all --wait=false")
        .await?;
    wait::until(TIMEOUT * 3, async || {
        let mut old = workstation.vms().await?;
        old.retain(|vm| before.contains(vm));
        Ok(wait::met(old.is_empty(), || {
            format!("the VMs {old:?} remain")
        }))
    })
    .await?;
    wait::until_ok(TIMEOUT * 2, async || {
        shell(workstation, "kubectl basalt why prod --watch").await
    })
    .await?;

    let names = vms(workstation, "prod-", "name").await?;
    in_portal(workstation.environment, "power-off", &names).await?;
    fs::remove_dir_all(store.join("clusters"))?;
    fs::rename(copy.join("clusters"), store.join("clusters"))?;
    rescue_in_place(workstation, &["no known Machine", "Start the stopped VMs"]).await
}

async fn restarts_after(workstation: &Workstation<'_>, script: &str) -> Result<()> {
    on_control_plane(workstation, script).await?;
    rescue_in_place(workstation, &["RESTARTED", "has the current data"]).await
}

async fn no_virtual_address(workstation: &Workstation<'_>) -> Result<()> {
    // keepalived gives the address up when it ends, and the connections to it end then too.
    let script = "pkill -STOP --exact kubelet; pkill --exact keepalived";
    restarts_after(workstation, script).await
}

/// The provider refuses to restore beside a retained VM, after the VMs were stopped.
async fn taken_back(workstation: &Workstation<'_>) -> Result<()> {
    let annotate = "annotate machines --selector=cluster.x-k8s.io/control-plane cpaas.io/retain-vm";
    workstation.kubectl(&format!("{annotate}=true")).await?;
    shell(workstation, "kubectl basalt backup prod").await?;
    on_control_plane(workstation, HANG).await?;
    let expected = [
        "STOPPED",
        "has the current data",
        "is retained",
        "taken back",
    ];
    workstation
        .is_refused(&format!("{RESCUE} --snapshot latest"), &expected)
        .await?;
    wait::until_ok(TIMEOUT, async || {
        workstation.kubectl(&format!("{annotate}-")).await
    })
    .await?;
    rescue_in_place(workstation, &[]).await
}

/// The class and the Cluster get a variable after the snapshot, as with a later bundle.
async fn later_class(workstation: &Workstation<'_>) -> Result<()> {
    let snapshot = take_snapshot(workstation).await?;
    let definition = json!({"name": "later", "required": false, "schema": {"openAPIV3Schema": {"type": "string"}}});
    for (object, path, value) in [
        ("clusterclass/basalt-v1", "/spec/variables/-", definition),
        (
            "cluster/prod",
            "/spec/topology/variables/-",
            json!({"name": "later", "value": "set"}),
        ),
    ] {
        let patch = json!([{"op": "add", "path": path, "value": value}]);
        let command = format!("patch {object} --type=json --patch={patch}");
        wait::until_ok(TIMEOUT, async || workstation.kubectl(&command).await).await?;
    }

    let rollback = format!("{RESCUE} --snapshot {snapshot}");
    let directories = workstation
        .environment
        .dir
        .join("share/backups/clusters/default/prod");
    let directory = fs::read_dir(directories)?
        .next()
        .context("the store is empty")??;
    let file = directory.path().join(format!("{snapshot}.db.gz.age"));
    let intact = fs::read(&file)?;
    fs::write(&file, &intact[..intact.len() / 2])?;
    workstation
        .is_refused(&rollback, &["Checking", "cannot be restored"])
        .await?;
    fs::write(&file, intact)?;

    workstation.run(&rollback).await?;
    ensure_data_of_snapshot(workstation).await?;
    let variables = "get cluster prod --output=jsonpath={.spec.topology.variables[*].name}";
    ensure!(
        workstation.kubectl(variables).await?.contains("later"),
        "the variable is lost"
    );
    Ok(())
}
