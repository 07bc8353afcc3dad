//! An installation of 1 + 1 manages `shop`, which has a pod with volumes. Clients write numbered
//! records to both clusters all the time, and no VM may be replaced.

use std::{
    collections::BTreeSet,
    fs,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use environment::{Environment, kubectl::Kubectl, process, steps::run_in_guest, wait};
use serde_json::{Value, json};
use tokio::process::Command;
use xtask::progress::Progress;

use super::{
    kills::kill_at,
    records::{Records, SMALL_ETCD},
    steps::{DOWN, RESCUE, TIMEOUT, UP, follow, shell, vms},
    workstation::{ARCHIVE, SSH_KEY, Workstation},
};
use crate::scenarios::{manual, outages::in_portal, private_registry::Login, seeds, volumes};

const PAGE: &str = "docs/stop-and-start.md";
const STOP: &str = "basalt-bundle/basalt-install stop prod";
const START: &str = "basalt-bundle/basalt-install start prod";
const AS_PERSON: &str = "kubectl --kubeconfig short.kubeconfig auth whoami";
const LOGIN_TIME: Duration = Duration::from_secs(600);

#[derive(Debug)]
enum Case {
    Defaults,
    FullEtcd,
    StopAndStart,
    PowerCut,
    OwnPause,
}

const CASES: [Case; 5] = [
    Case::Defaults,
    Case::FullEtcd,
    Case::StopAndStart,
    Case::PowerCut,
    Case::OwnPause,
];

struct Site<'a> {
    workstation: &'a Workstation<'a>,
    shop: Kubectl<'a>,
    of_prod: Records,
    of_shop: Records,
}

pub async fn run(environment: &Environment, progress: &Progress) -> Result<()> {
    let workstation = &Workstation::new(environment, 244, Login::Password, progress).await?;
    install(workstation).await?;
    let kubeconfig = workstation.home.join("shop.kubeconfig");
    let site = Site {
        workstation,
        of_prod: Records::new(&workstation.private("kubeconfig")).await?,
        of_shop: Records::new(&kubeconfig).await?,
        shop: Kubectl::with_kubeconfig(environment, kubeconfig),
    };
    let logged_in = log_in(workstation).await?;
    tokio::select! {
        Err(error) = site.of_prod.write() => return Err(error),
        Err(error) = site.of_shop.write() => return Err(error),
        played = site.play() => played?,
    }
    tokio::time::sleep(LOGIN_TIME.saturating_sub(logged_in.elapsed())).await;
    workstation
        .is_refused(&format!(". prod/env; {AS_PERSON}"), &["Unauthorized"])
        .await?;

    site.shop
        .line("delete statefulset,pvc,pod --all --timeout=5m")
        .await?;
    site.shop
        .line("wait pv --all --for=delete --timeout=5m")
        .await?;
    shell(workstation, "kubectl delete cluster shop --namespace shop").await?;
    workstation.run(&format!("{DOWN} --lost")).await?;
    workstation.ensure_site_is_as_before().await
}

async fn install(workstation: &Workstation<'_>) -> Result<()> {
    workstation.push("records:1").await?;
    let prefix = &workstation.prefix;
    let commands = format!(
        "tar --extract --file {ARCHIVE}
         basalt-bundle/basalt-install init prod --control-plane 1 --workers 1
         {UP}
         . prod/env
         kubectl basalt namespace shop
         kubectl basalt new shop -n shop --like default/prod --control-plane 1 --workers 1 --volumes-gb 20 \
         --endpoint {prefix}30 --control-plane-addresses {prefix}31-32 --worker-addresses {prefix}41-42"
    );
    workstation.run(&commands).await?;
    let file = workstation.home.join("shop.yaml");
    fs::write(
        &file,
        fs::read_to_string(&file)?.replace("    variables:\n", SMALL_ETCD),
    )?;
    let commands = "kubectl apply -n shop --filename shop.yaml
        kubectl basalt why shop -n shop --watch
        clusterctl get kubeconfig shop -n shop > shop.kubeconfig";
    shell(workstation, commands).await.map(drop)
}

/// Follows the page, and returns when the shortest possible login was issued.
async fn log_in(workstation: &Workstation<'_>) -> Result<Instant> {
    shell(workstation, "kubectl create namespace web").await?;
    for text in [
        "--user dev-1",
        "--group developers --clusterrole",
        "auth whoami",
    ] {
        follow(workstation, "docs/logins.md", text).await?;
    }
    for (flags, cause) in [
        ("--user a --group system:masters", "belong to others"),
        (
            "--user a --filename prod/private/kubeconfig",
            "not from this command",
        ),
        ("--oidc", "no OIDC provider"),
    ] {
        let command = format!(". prod/env; kubectl basalt kubeconfig prod {flags}");
        workstation.is_refused(&command, &[cause]).await?;
    }
    let issue = "kubectl basalt kubeconfig prod --user dev-2 --group a,b --duration 10m -f short.kubeconfig";
    let output = shell(workstation, &format!("{issue}; {issue}; {AS_PERSON}")).await?;
    let issued = Instant::now();
    ensure!(
        output.contains("[a b system:authenticated]"),
        "a group is lost"
    );
    let forbidden = ". prod/env; kubectl --kubeconfig short.kubeconfig get secrets";
    workstation.is_refused(forbidden, &["Forbidden"]).await?;
    let control_plane = vms(workstation, "prod-cp", "id").await?;
    let search = [
        "grep",
        "-c",
        r#""username":"dev-2","groups":\["a","b","#,
        "/var/log/kubernetes/audit.log",
    ];
    let found = run_in_guest(workstation.environment, &control_plane[0], &search).await;
    found.context("the audit log lacks the user")?;
    Ok(issued)
}

impl Site<'_> {
    async fn play(&self) -> Result<()> {
        let workstation = self.workstation;
        let mut on_volumes = volumes::records::Records::start(&self.shop).await?;
        let before = workstation.vms().await?;
        for case in seeds::cases(&CASES)? {
            let stage = workstation.progress.stage(format!("BASALT_CASE={case:?}"));
            match case {
                Case::Defaults => self.defaults().await,
                Case::FullEtcd => self.full_etcd().await,
                Case::StopAndStart => self.stop_and_start().await,
                Case::PowerCut => self.power_cut().await,
                Case::OwnPause => self.own_pause().await,
            }?;
            let count = self.of_prod.check().await? + self.of_shop.check().await?;
            on_volumes.check(&self.shop).await?;
            wait::until_ok(TIMEOUT, async || {
                shell(workstation, "kubectl basalt why --all-namespaces --watch")
                    .await
                    .map(drop)
            })
            .await?;
            ensure!(workstation.vms().await? == before, "a VM was replaced");
            stage.done(format!(
                "{count} records in etcd, {} on volumes",
                on_volumes.count()
            ));
        }
        // After a restart, only fstab mounts the logs.
        self.ensure_logs_can_be_collected(&on_volumes.node).await
    }

    async fn defaults(&self) -> Result<()> {
        let workstation = self.workstation;
        for cluster in [&workstation.client(), &self.shop] {
            wait::until_ok(TIMEOUT, async || {
                let nodes = cluster
                    .line("get pods -n kube-system -l k8s-app=kube-dns --output=jsonpath={..nodeName}")
                    .await?;
                ensure!(nodes.split(' ').collect::<BTreeSet<_>>().len() == 2, "CoreDNS runs on {nodes}");
                Ok(())
            })
            .await?;
        }
        for vm in workstation.vms().await? {
            let search = ["grep", SSH_KEY, "/home/boot/.ssh/authorized_keys"];
            run_in_guest(workstation.environment, &vm, &search).await?;
        }
        let page = manual::read("docs/first-cluster.md")?;
        let job = page
            .lines()
            .find_map(|line| line.strip_prefix("0 7 * * * "));
        shell(workstation, "kubectl basalt backup shop -n shop; kubectl annotate cluster shop -n shop operations.cluster.x-k8s.io/silence-paused=wrong").await?;
        let mail = workstation
            .run(job.context("the page has no cron job")?)
            .await?;
        ensure!(mail.contains("WARN  silences"), "cron has nothing to send");
        workstation
            .kubectl("annotate cluster shop -n shop operations.cluster.x-k8s.io/silence-paused-")
            .await?;
        follow(workstation, "docs/operate.md", "basalt clusters").await?;
        shell(
            workstation,
            "kubectl basalt clusters -A -o json > clusters.json",
        )
        .await?;
        let listed: Value = fs::read_to_string(workstation.home.join("clusters.json"))?.parse()?;
        let shop = &listed["clusters"][1];
        ensure!(
            shop["etcd"]["quotaBytes"] == 128 << 20
                && shop["nextCertificate"]["expires"].is_string()
                && shop["lastSnapshot"].is_string()
                && shop["readyMachines"] == 2,
            "{listed:#}"
        );
        Ok(())
    }

    async fn full_etcd(&self) -> Result<()> {
        let workstation = self.workstation;
        self.of_shop.fill_etcd().await?;
        // Otherwise the provider reads etcd at its next resync, which is up to ten minutes away.
        workstation
            .kubectl("annotate kcp --all -n shop example.com/reconcile=now")
            .await?;
        workstation
            .kubectl("wait kcp --all -n shop --for=condition=EtcdNearlyFull --timeout=5m")
            .await?;
        let explained = shell(workstation, "kubectl basalt why -n shop || true").await?;
        ensure!(
            explained.contains("ETCD for") && !explained.contains("elete the Machine"),
            "{explained}"
        );
        workstation
            .is_refused(
                ". prod/env; kubectl basalt doctor -A --strict",
                &["WARN  etcd-size"],
            )
            .await?;
        let page = manual::read("docs/runbooks.md")?;
        let search = manual::step_with(&page, "size_estimate").context("the runbook is missing")?;
        let path = format!(
            "{}:/usr/bin:/bin",
            workstation.environment.toolchain.display()
        );
        wait::until_ok(TIMEOUT, async || {
            let mut bash = Command::new("bash");
            bash.args(["-c", &search.commands])
                .env("PATH", &path)
                .env("KUBECONFIG", workstation.home.join("shop.kubeconfig"));
            let largest = process::output(&mut bash, None).await?;
            ensure!(
                largest
                    .lines()
                    .last()
                    .is_some_and(|line| line.contains("configmaps")),
                "{largest}"
            );
            Ok(())
        })
        .await?;
        self.of_shop.delete_filling().await?;
        wait::until_ok(2 * TIMEOUT, async || {
            let types = workstation
                .kubectl("get kcp -n shop --output=jsonpath={..type}")
                .await?;
            ensure!(
                !types.contains("EtcdNearlyFull"),
                "etcd is still nearly full"
            );
            Ok(())
        })
        .await
    }

    async fn stop_and_start(&self) -> Result<()> {
        let workstation = self.workstation;
        let first = kill_at(workstation, STOP, "shop-worker-. is stopped").await?;
        ensure!(
            first.contains("Start them again before") && !first.contains("NO SNAPSHOT"),
            "{first}"
        );
        let second = follow(workstation, PAGE, "stop prod").await?;
        let positions =
            ["shop-cp-1 is", "prod-worker-1 is", "prod-cp-1 is"].map(|text| second.find(text));
        ensure!(
            positions.is_sorted() && positions[1].is_some(),
            "the order is wrong"
        );
        workstation.run(STOP).await?;
        ensure!(
            vms(workstation, "", "status").await? == ["stopped"; 4],
            "a VM runs"
        );

        kill_at(workstation, START, "shop-cp-1 is running").await?;
        ensure!(
            self.paused().await? == "prod shop",
            "a cluster is resumed before its Nodes are ready"
        );
        workstation.run(START).await?;
        ensure!(self.paused().await?.is_empty(), "a cluster is still paused");
        Ok(())
    }

    async fn power_cut(&self) -> Result<()> {
        let workstation = self.workstation;
        in_portal(
            workstation.environment,
            "power-off",
            &vms(workstation, "", "name").await?,
        )
        .await?;
        let output = follow(workstation, PAGE, "start prod").await?;
        ensure!(
            output.contains("shop/shop runs, and is resumed"),
            "shop was not paused"
        );
        ensure!(self.paused().await?.is_empty(), "a cluster is still paused");
        Ok(())
    }

    /// `rescue` starts a cluster that its owner has paused, and leaves the pause.
    async fn own_pause(&self) -> Result<()> {
        let workstation = self.workstation;
        let pause = async |is_paused: bool| {
            let patch = json!({"spec": {"paused": is_paused}});
            workstation
                .kubectl(&format!(
                    "patch cluster shop -n shop --type=merge --patch={patch}"
                ))
                .await
        };
        pause(true).await?;
        in_portal(
            workstation.environment,
            "power-off",
            &vms(workstation, "shop-", "name").await?,
        )
        .await?;
        let output = workstation.run(RESCUE).await?;
        ensure!(
            output.contains("shop/shop runs, and stays paused"),
            "shop is not started"
        );
        ensure!(self.paused().await? == "shop", "the pause is lost");
        pause(false).await.map(drop)
    }

    /// Returns the names of the paused Clusters.
    async fn paused(&self) -> Result<String> {
        let query =
            "get clusters -A --output=jsonpath={.items[?(@.spec.paused==true)].metadata.name}";
        self.workstation.kubectl(query).await
    }

    /// A pod that mounts only `/var/log` reads the log of another pod.
    async fn ensure_logs_can_be_collected(&self, node: &str) -> Result<()> {
        let container = json!({
            "name": "collector",
            "image": "registry.k8s.io/records:1",
            "command": ["/bin/sh", "-ec", "read line < `set /var/log/containers/records-0_*; echo $1`"],
            "volumeMounts": [{"name": "logs", "mountPath": "/var/log"}],
        });
        let spec = json!({
            "nodeName": node,
            "restartPolicy": "Never",
            "containers": [container],
            "volumes": [{"name": "logs", "hostPath": {"path": "/var/log"}}],
        });
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "collector"}, "spec": spec});
        self.shop
            .run(
                &["create", "--filename=-"],
                Some(pod.to_string().as_bytes()),
            )
            .await?;
        let succeeded = "wait pod/collector --for=jsonpath={.status.phase}=Succeeded --timeout=2m";
        self.shop.line(succeeded).await.map(drop)
    }
}
