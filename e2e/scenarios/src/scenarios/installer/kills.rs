//! Gives the installer wrong input, and kills it in each stage of `up` and `down`.

use std::{fs, os::unix::fs::MetadataExt, time::Duration};

use anyhow::{Result, ensure};
use environment::{Environment, process, wait};
use tokio::process::Command;
use xtask::progress::Progress;

use super::{
    planted,
    steps::{DOWN, UP},
    terminal::Terminal,
    workstation::{USER, Workstation, ensure_no_processes},
};
use crate::scenarios::private_registry::Login;

const INIT: &str = "basalt-bundle/basalt-install init prod --control-plane 1 --workers 1";
/// Lines of clusterctl when the target lacks objects, and when the source does.
const HALF_COPIED: &str = "Creating Machine=";
const HALF_DELETED: &str = "Deleting Machine=";

pub async fn run(environment: &Environment, progress: &Progress) -> Result<()> {
    let workstation = &Workstation::new(environment, 252, Login::Token, progress).await?;
    workstation
        .run("tar --extract --file basalt-bundle.tar.gz")
        .await?;
    mistakes(workstation).await?;

    for moment in [
        "Installing provider=.bootstrap",
        " 3 of ",
        "Importing the node image\n.+\n",
        "start VM",
    ] {
        kill_at(workstation, UP, moment).await?;
    }
    ensure!(
        workstation.vms().await?.len() == 1,
        "the kill has left no test VM"
    );
    removes(workstation).await?;
    kill_at(workstation, UP, "attach medium").await?;
    kill_with_first_machine(workstation).await?;
    removes(workstation).await?;

    kill_with_first_machine(workstation).await?;
    let first = workstation.vms().await?;
    kill_at(
        workstation,
        UP,
        "Creating CustomResourceDefinition=.certificaterequests",
    )
    .await?;
    let vms = workstation.vms().await?;
    ensure!(
        vms.len() == 2 && vms.starts_with(&first),
        "{first:?} has become {vms:?}"
    );
    interrupt_and_read_report(workstation).await?;
    for moment in ["from the cluster", "Saving files", HALF_COPIED] {
        kill_at(workstation, UP, moment).await?;
    }
    finish_move(workstation).await?;
    ensure!(
        workstation.vms().await? == vms,
        "the cluster has other VMs than {vms:?}"
    );

    kill_at(workstation, DOWN, HALF_COPIED).await?;
    let output = kill_at(workstation, DOWN, HALF_DELETED).await?;
    ensure!(
        output.contains("the cluster has all objects"),
        "the source has not continued"
    );
    kill_at(workstation, DOWN, "Deleting the cluster\n.+\n").await?;
    workstation.is_refused(UP, &["`down` has begun"]).await?;
    removes(workstation).await
}

async fn mistakes(workstation: &Workstation<'_>) -> Result<()> {
    workstation
        .is_refused(
            &format!("{INIT} --site-fingerprint 3F:A2"),
            &["no password was sent"],
        )
        .await?;
    workstation.run(INIT).await?;
    let edit = |script: &str| format!("sed --in-place '{script}' prod/site.yaml prod/cluster.yaml");
    let spoil = edit("s/pg-nodes/pg-nods/; s/ds-san-1/ds-sun-1/; s|/mnt/basalt|/mnt/bin|");
    let expected = [
        "did you mean dvs-kubernetes/pg-nodes",
        "vmTemplate.datastore",
        "cannot write to /mnt/bin",
        "cannot pull from",
    ];
    workstation
        .is_refused(
            &format!("{spoil}; BASALT_PULL_PASSWORD=mistyped {UP}"),
            &expected,
        )
        .await?;
    workstation
        .run(&edit(
            "s/pg-nods/pg-nodes/; s/ds-sun-1/ds-san-1/; s|/mnt/bin|/mnt/basalt|",
        ))
        .await?;
    workstation.ensure_site_is_as_before().await
}

async fn removes(workstation: &Workstation<'_>) -> Result<()> {
    workstation.run(DOWN).await?;
    workstation.ensure_site_is_as_before().await
}

/// Kills a command when it, or clusterctl, has printed a pattern. Returns its output.
pub async fn kill_at(workstation: &Workstation<'_>, command: &str, moment: &str) -> Result<String> {
    let mut terminal = workstation.start(command)?;
    terminal.wait_for(moment).await?;
    stop(workstation, terminal, "-KILL").await
}

/// Sends a signal to the installer alone.
async fn stop(
    workstation: &Workstation<'_>,
    mut terminal: Terminal<'_>,
    signal: &str,
) -> Result<String> {
    process::output(
        Command::new("pkill").args([
            signal,
            &format!("--uid={USER}"),
            "--exact",
            "basalt-install",
        ]),
        None,
    )
    .await?;
    ensure!(!terminal.end().await?, "the signal came too late");
    ensure_no_processes().await?;
    workstation
        .progress
        .line(format!("{}(kill {signal})", terminal.output()));
    Ok(terminal.output())
}

async fn kill_with_first_machine(workstation: &Workstation<'_>) -> Result<()> {
    let mut terminal = workstation.start(UP)?;
    terminal.wait_for("Creating the cluster").await?;
    workstation
        .is_refused(UP, &["another basalt-install"])
        .await?;
    ensure_private(workstation).await?;
    wait::until(Duration::from_secs(120), async || {
        Ok(wait::met(!workstation.vms().await?.is_empty(), || {
            "there is no VM".to_owned()
        }))
    })
    .await?;
    stop(workstation, terminal, "-KILL").await.map(drop)
}

/// Checks what other users and other computers can reach of the temporary cluster.
async fn ensure_private(workstation: &Workstation<'_>) -> Result<()> {
    ensure!(
        workstation.private("").metadata()?.mode() & 0o777 == 0o700,
        "others can read the keys"
    );
    let sockets = process::output(
        Command::new("ss").args([
            "--listening",
            "--tcp",
            "--numeric",
            "--extended",
            "--processes",
        ]),
        None,
    )
    .await?;
    let mut ports_of_etcd = 0;
    for socket in sockets
        .lines()
        .filter(|line| line.contains(&format!("uid:{USER} ")))
    {
        let address = socket.split_whitespace().nth(3).unwrap_or_default();
        ensure!(
            address.starts_with("127.0.0.1:") || socket.contains("capi-manager"),
            "{socket} is not on loopback"
        );
        if socket.contains("\"etcd\"") {
            let mut curl = Command::new("curl");
            curl.current_dir(workstation.private("temporary/pki"))
                .args([
                    "--http1.1",
                    "--cacert",
                    "ca.crt",
                    &format!("https://{address}/version"),
                ]);
            ensure!(
                process::output(&mut curl, None).await.is_err(),
                "{address} demands no certificate"
            );
            process::output(curl.args(["--cert", "etcd.crt", "--key", "etcd.key"]), None).await?;
            ports_of_etcd += 1;
        }
    }
    ensure!(ports_of_etcd == 2, "the listeners are\n{sockets}");
    Ok(())
}

async fn interrupt_and_read_report(workstation: &Workstation<'_>) -> Result<()> {
    let secrets = planted::plant(workstation).await?;
    let log = workstation.private("logs/core.log");
    fs::write(
        &log,
        fs::read_to_string(&log)? + &secrets[..4].join("\n") + "\n",
    )?;
    let mut terminal = workstation.start(UP)?;
    terminal
        .wait_for("Installing provider=.control-plane")
        .await?;
    stop(workstation, terminal, "-INT").await?;
    planted::search(
        workstation,
        "prod/report.tar.gz",
        &secrets,
        &["core.log", "dcs-adapter.log", "record.json", "bundle.json"],
    )
}

/// Continues after an incomplete copy, and is killed again when the source is incomplete.
async fn finish_move(workstation: &Workstation<'_>) -> Result<()> {
    const COPIED: &str = "clusterresourceset metallb-v0.16.2";
    workstation.kubectl(&format!("get {COPIED}")).await?;
    let paused = workstation
        .kubectl("get cluster prod --output=jsonpath={.spec.paused}")
        .await?;
    ensure!(paused == "true", "the incomplete copy is active");

    let mut terminal = workstation.start(UP)?;
    terminal
        .wait_for("(?s)temporary management cluster has all objects.*Creating the cluster")
        .await?;
    // The source changes between two attempts.
    workstation
        .run(&format!(
            ". prod/env; kubectl --kubeconfig \
        prod/private/temporary/admin.kubeconfig delete {COPIED}"
        ))
        .await?;
    terminal.wait_for(HALF_DELETED).await?;
    stop(workstation, terminal, "-KILL").await?;
    // Later, `up` adds the objects that the class lacks, and this is one of them.
    let outdated = workstation
        .kubectl(&format!("get {COPIED} --ignore-not-found"))
        .await?;
    ensure!(outdated.is_empty(), "the move has brought back {outdated}");

    let log_of_core = || fs::read(workstation.private("logs/core.log"));
    let before = log_of_core()?;
    kill_at(
        workstation,
        UP,
        "(?s)the cluster has all objects.*Waiting until",
    )
    .await?;
    workstation.run(UP).await?;
    ensure!(
        log_of_core()? == before,
        "the incomplete source was started"
    );
    workstation
        .kubectl("get secrets prod-ca prod-etcd prod-proxy prod-sa dcs-credentials registry-login")
        .await
        .map(drop)
}
