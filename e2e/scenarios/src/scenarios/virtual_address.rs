//! The control plane machines serve the address of the API server themselves.

use std::time::Duration;

use anyhow::{Result, ensure};
use environment::{Environment, cluster::Shape, kubectl::Kubectl, steps, wait};
use xtask::progress::Progress;

use super::{
    arp, nodes,
    outages::{in_portal, is_done, why},
    user::User,
};
use crate::invariants;

/// keepalived on another machine waits four seconds for the one that has the address.
const FAILOVER: Duration = Duration::from_secs(30);
/// Two machines with the address hear each other within a second. A client would take longer to
/// correct its ARP table by itself.
const AGREEMENT: Duration = Duration::from_secs(5);
/// Timeout for the boot of all machines, and for their pods.
const TIMEOUT: Duration = Duration::from_secs(300);
/// The pod of the DCS provider 0.3 and earlier, which keeps its PID files.
const RELEASED_POD: &str = include_str!("../../manifests/released/keepalived.yaml");

/// Clients find the address after two machines have had it at once. It leaves a machine that loses
/// power. With the pod of earlier releases, that machine returns without keepalived, which is
/// reported. After a power cut, the runbook repairs all.
pub async fn run(environment: &mut Environment, shape: &Shape, progress: &Progress) -> Result<()> {
    steps::create(environment, shape, progress).await?;
    let mut user = User::new(environment, shape, progress)?;
    user.run(
        environment,
        "{ kubectl basalt doctor || true; } | grep '^OK *power-cut'",
    )
    .await?;
    survives_two_holders(environment, shape, progress).await?;
    install_released_pod(environment, shape).await?;

    let stage = progress.stage("powering off the machine with the virtual address");
    let first = served(environment, shape, TIMEOUT).await?;
    in_portal(environment, "power-off", &[&first]).await?;
    let second = served(environment, shape, FAILOVER).await?;
    stage.done(format!("{first} → {second}"));
    in_portal(environment, "power-on", &[&first]).await?;
    let fails = "grep 'daemon is already running' /var/log/containers/keepalived-*";
    wait::until_ok(TIMEOUT, async || {
        steps::run_on(environment, shape, &first, fails).await
    })
    .await?;
    why(environment, shape, progress, |why| {
        why.contains("keepalived does not run")
    })
    .await?;
    served(environment, shape, FAILOVER).await?;

    cut_power(environment, shape).await?;
    why(environment, shape, progress, |why| {
        why.contains("Lost virtual address")
    })
    .await?;
    ensure!(
        holders(environment, shape).await?.is_empty(),
        "the released pod has started"
    );
    user.values
        .push(("10.0.1.11", shape.control_plane_addresses()[0].to_string()));
    user.run(
        environment,
        &format!("clusterctl get kubeconfig {0} > {0}.kubeconfig", shape.name),
    )
    .await?;
    user.follow(environment, "repair-keepalived").await?;
    served(environment, shape, TIMEOUT).await?;
    why(environment, shape, progress, is_done).await?;

    // The repair lasts.
    survives_power_cut(environment, shape, progress).await?;
    invariants::hold(environment, shape).await?;
    steps::delete(environment, shape, progress).await
}

/// Each machine in turn takes the address while another one has it. The higher IP address keeps it,
/// so the machines that follow the highest have to yield.
async fn survives_two_holders(
    environment: &Environment,
    shape: &Shape,
    progress: &Progress,
) -> Result<()> {
    let stage = progress.stage("two machines with the address");
    let address = shape.endpoint().to_string();
    // VRRP is protocol 112. keepalived repeats its gratuitous ARP after five seconds. The rules go
    // when this machine has just sent an advertisement, so that the other one sends the next.
    let take_address = format!(
        "set -e
         nft 'add table ip deaf
              add chain ip deaf in {{ type filter hook input priority 0; }}
              add chain ip deaf out {{ type filter hook output priority 0; }}
              add rule ip deaf in ip protocol 112 drop
              add rule ip deaf out ip protocol 112 drop'
         timeout 30 sh -c 'until ip address show to {address} | grep .; do sleep 0.05; done'
         sleep 6.1
         nft delete table ip deaf"
    );
    let mut names = nodes::names(environment, shape).await?;
    names.sort();
    let mut yielded = 0;
    for node in names.iter().rev() {
        if *node == served(environment, shape, FAILOVER).await? {
            continue;
        }
        steps::run_on(environment, shape, node, &take_address).await?;
        let holder = wait::until_ok(AGREEMENT, async || {
            let holder = only_holder(environment, shape).await?;
            let macs = steps::run_on(environment, shape, &holder, "ip link").await?;
            let table = arp::table();
            let known = arp::holder(&table, &address);
            ensure!(
                known.is_some_and(|mac| macs.contains(mac)),
                "{holder} has the address, but clients send to {known:?}"
            );
            Ok(holder)
        })
        .await?;
        yielded += usize::from(holder != *node);
    }
    ensure!(yielded > 0, "no machine has had to yield the address");
    stage.done("");
    Ok(())
}

async fn install_released_pod(environment: &Environment, shape: &Shape) -> Result<()> {
    let pod = RELEASED_POD.replace("@IMAGE@", "registry.invalid/basalt-keepalived:v0.3.0");
    let script = format!(
        "echo '{pod}' > /etc/kubernetes/manifests/keepalived.yaml
         cd /var/lib/kubelet/pods
         timeout 60 sh -c 'until ls */volumes/*/run/vrrp.pid; do sleep 1; done'"
    );
    for node in nodes::names(environment, shape).await? {
        steps::run_on(environment, shape, &node, &script).await?;
    }
    Ok(())
}

/// Switches all VMs off and on. The address and all pods must return without help.
pub async fn survives_power_cut(
    environment: &Environment,
    shape: &Shape,
    progress: &Progress,
) -> Result<()> {
    let stage = progress.stage("the address after a power cut");
    cut_power(environment, shape).await?;
    stage.done(served(environment, shape, TIMEOUT).await?);
    let stage = progress.stage("the pods after a power cut");
    wait::until_ok(TIMEOUT, async || {
        nodes::check_pods(environment, shape).await
    })
    .await?;
    why(environment, shape, progress, is_done).await?;
    stage.done("");
    Ok(())
}

async fn cut_power(environment: &Environment, shape: &Shape) -> Result<()> {
    let vms = nodes::names(environment, shape).await?;
    in_portal(environment, "power-off", &vms).await?;
    in_portal(environment, "power-on", &vms).await
}

/// Waits until exactly one machine has the address and answers there. Returns its name.
pub async fn served(environment: &Environment, shape: &Shape, timeout: Duration) -> Result<String> {
    let kubectl = Kubectl::new(environment, shape).await?;
    wait::until_ok(timeout, async || {
        kubectl
            .run(&["get", "--raw=/readyz", "--request-timeout=3s"], None)
            .await?;
        only_holder(environment, shape).await
    })
    .await
}

async fn only_holder(environment: &Environment, shape: &Shape) -> Result<String> {
    let mut holders = holders(environment, shape).await?;
    ensure!(holders.len() == 1, "{holders:?} have the address");
    Ok(holders.remove(0))
}

async fn holders(environment: &Environment, shape: &Shape) -> Result<Vec<String>> {
    let has_address = format!("ip -oneline address show to {} | grep .", shape.endpoint());
    nodes::on_which(environment, shape, &has_address).await
}
