//! The faults. Each one ends by itself, and repairs nothing that it has damaged.

use std::{
    collections::BTreeSet,
    ops::Range,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use environment::{
    Environment,
    cluster::{Role, Shape},
    edit,
    mirror::REGISTRY_PORT,
    process,
    site::BRIDGE,
    steps, wait,
};
use kube::ResourceExt;
use rand::{RngExt, rngs::StdRng, seq::SliceRandom};
use serde_json::{Value, json};
use tokio::{process::Command, time::sleep};

use super::owner;
use crate::scenarios::{
    nodes,
    outages::{PAUSE_CHECKS, RESUME_CHECKS, in_portal, text},
    user::User,
    virtual_address,
};

const TIMEOUT: Duration = Duration::from_secs(420);
/// The processes of the static pods, the add-ons and the node, by the first 15 letters of their
/// names. `controller` and `speaker` belong to `MetalLB`.
const PROCESSES: [&str; 14] = [
    "keepalived",
    "etcd",
    "kube-apiserver",
    "kube-controller",
    "kube-scheduler",
    "kube-proxy.real",
    "coredns",
    "flanneld",
    "controller",
    "speaker",
    "local-path-prov",
    "netpol",
    "kubelet",
    "containerd",
];

#[derive(Clone, Copy, Debug)]
pub enum Fault {
    /// This number of VMs loses power.
    PowerCut(usize),
    /// All VMs lose power while the machines of a role are replaced.
    CutInRollout(Role),
    /// A new VM loses power while kubeadm runs.
    CutInFirstBoot(Role),
    /// All VMs lose power, and the registry stays down until the cluster has recovered.
    CutWithoutRegistry,
    /// A process gets SIGKILL.
    Kill(&'static str),
    /// A node has no network for longer than Kubernetes needs to notice.
    Partition(Role),
    /// The disk of a process is full, also while the process starts again.
    FullDisk(&'static str),
}

impl Fault {
    pub fn all() -> Vec<Self> {
        let roles = [Role::ControlPlane, Role::Worker];
        [
            &[1, 2, 5].map(Self::PowerCut)[..],
            &[Self::CutWithoutRegistry],
            &PROCESSES.map(Self::Kill),
            &roles.map(Self::Partition),
            &["etcd", "containerd"].map(Self::FullDisk),
            &roles.map(Self::CutInFirstBoot),
            &roles.map(Self::CutInRollout),
        ]
        .concat()
    }

    /// Returns how many of the earlier Machines are gone afterwards.
    pub fn replacements(self, shape: &Shape) -> u32 {
        match self {
            Self::CutInRollout(Role::ControlPlane) => shape.control_plane,
            Self::CutInRollout(Role::Worker) => shape.workers,
            Self::CutInFirstBoot(_) => 1,
            _ => 0,
        }
    }
}

pub struct Round<'a> {
    pub environment: &'a mut Environment,
    pub user: &'a User<'a>,
    pub random: StdRng,
}

pub struct Outcome {
    /// The nodes that had the fault.
    pub nodes: Vec<String>,
    /// When the fault ended.
    pub ended: Instant,
}

impl Round<'_> {
    /// Causes a fault, ends it, and waits for the recovery.
    pub async fn play(&mut self, fault: Fault) -> Result<Outcome> {
        let node = match fault {
            Fault::PowerCut(count) => {
                let mut nodes = self.draw("true").await?;
                nodes.truncate(count);
                return self.cut_power(nodes).await;
            }
            Fault::CutInRollout(role) => return self.cut_in_rollout(role).await,
            Fault::CutInFirstBoot(role) => return self.cut_in_first_boot(role).await,
            Fault::CutWithoutRegistry => return self.cut_without_registry().await,
            Fault::Kill(process) => {
                let node = self.draw(&format!("pgrep -x {process}")).await?.remove(0);
                self.run(&node, &format!("pkill -KILL -x {process}"))
                    .await?;
                node
            }
            Fault::Partition(role) => self.partition(role).await?,
            Fault::FullDisk(process) => self.fill_disk(process).await?,
        };
        let ended = Instant::now();
        // Kubernetes needs most of a minute to miss a kubelet.
        wait::until_ok(TIMEOUT, async || {
            self.run(&node, "systemctl is-active kubelet").await
        })
        .await?;
        owner::recover(self.environment, self.user).await?;
        Ok(Outcome {
            nodes: vec![node],
            ended,
        })
    }

    /// Returns the names of the Machines.
    pub async fn machines(&self) -> Result<BTreeSet<String>> {
        let machines = steps::machines(self.environment, &self.user.shape).await?;
        Ok(machines.iter().map(ResourceExt::name_any).collect())
    }

    /// Switches VMs off, and follows the runbook "Power cut".
    async fn cut_power(&mut self, nodes: Vec<String>) -> Result<Outcome> {
        in_portal(self.environment, "power-off", &nodes).await?;
        self.pause(1..20).await;
        self.user.follow(self.environment, PAUSE_CHECKS).await?;
        let ended = Instant::now();
        // Meanwhile the provider may delete an old VM, or start one that has not joined.
        wait::until_ok(TIMEOUT, async || {
            let mut vms = steps::vms(self.environment, &self.user.shape).await?;
            vms.retain(|vm| {
                vm["status"] == "stopped" && nodes.iter().any(|node| vm["name"] == *node)
            });
            let stopped = vms
                .iter()
                .map(|vm| text(vm, "name"))
                .collect::<Result<Vec<_>>>()?;
            in_portal(self.environment, "power-on", &stopped).await
        })
        .await?;
        owner::recover(self.environment, self.user).await?;
        self.user.follow(self.environment, RESUME_CHECKS).await?;
        Ok(Outcome { nodes, ended })
    }

    async fn cut_in_rollout(&mut self, role: Role) -> Result<Outcome> {
        let shape = &self.user.shape;
        let rollout = format!("{}/rollout", edit::group_pointer(role));
        let now = format!("{:.0}", jiff::Timestamp::now());
        let patch = match role {
            Role::ControlPlane => json!([{"op": "add", "path": rollout, "value": {"after": now}}]),
            Role::Worker => json!([{"op": "add", "path": rollout + "/after", "value": now}]),
        };
        steps::patch_cluster(self.environment, shape, &patch).await?;
        self.pause(5..100).await;
        let running = nodes::on_which(self.environment, shape, "true").await?;
        self.cut_power(running).await
    }

    async fn cut_in_first_boot(&mut self, role: Role) -> Result<Outcome> {
        let shape = &self.user.shape;
        let mut machines = steps::machines(self.environment, shape).await?;
        machines.retain(|machine| Role::of(machine) == role);
        let machine = machines[self.random.random_range(0..machines.len())].name_any();
        self.user
            .run(
                self.environment,
                &format!("kubectl delete machine {machine}"),
            )
            .await?;
        let joining = wait::until(TIMEOUT, async || {
            let joins = "test -e /etc/kubeadm.yml && pgrep -x containerd";
            let found = nodes::on_which(self.environment, shape, joins).await?;
            Ok(wait::met(!found.is_empty(), || "no machine joins".to_owned()).map(|()| found))
        })
        .await?;
        self.pause(if role == Role::Worker { 0..3 } else { 0..30 })
            .await;
        self.cut_power(joining).await
    }

    async fn cut_without_registry(&mut self) -> Result<Outcome> {
        let nodes = self.draw("true").await?;
        let registry = self.environment.network.site_address();
        let call = format!("curl --silent --max-time 3 http://{registry}:{REGISTRY_PORT}/v2/");
        self.run(&nodes[0], &call).await?;
        // The environment has its own network namespace.
        let rule = format!("ipproto tcp sport {REGISTRY_PORT} blackhole");
        ip(&format!("rule add {rule}")).await?;
        let is_down = self.run(&nodes[0], &call).await.is_err();
        let outcome = self.cut_power(nodes).await;
        ip(&format!("rule delete {rule}")).await?;
        ensure!(is_down, "the registry was not down");
        outcome
    }

    /// Takes the port of a VM from the switch. Its link stays up.
    async fn partition(&mut self, role: Role) -> Result<String> {
        let has_role = match role {
            Role::ControlPlane => "pgrep -x etcd",
            Role::Worker => "! pgrep -x etcd",
        };
        let node = self.draw(has_role).await?.remove(0);
        let index: u64 = self
            .run(&node, "cat /sys/class/net/ens3/iflink")
            .await?
            .trim()
            .parse()?;
        let ports: Vec<Value> = serde_json::from_str(&ip("-json link show").await?)?;
        let port = ports.iter().find(|port| port["ifindex"] == index);
        let port = text(port.context("the VM has no port")?, "ifname")?;
        ip(&format!("link set {port} nomaster")).await?;
        self.pause(60..90).await;
        ip(&format!("link set {port} master {BRIDGE}")).await?;
        Ok(node)
    }

    async fn fill_disk(&mut self, process: &str) -> Result<String> {
        let node = self.draw(&format!("pgrep -x {process}")).await?.remove(0);
        // Any other directory is on the disk of the host. 7 is the major number of loop devices.
        let fill = format!(
            "set -e
             cd /var/lib/{process}
             mountpoint --fs-devno . | grep ^7:
             size() {{ df --block-size=1 --output=$1 . | tail -n 1; }}
             [ $(size size) -le 4000000000 ]
             fallocate --length $(($(size avail) - 20000000)) filler
             cat /dev/zero 2>&1 >> filler | grep 'No space'
             pkill -KILL -x {process} || true"
        );
        self.run(&node, &fill).await?;
        self.pause(40..70).await;
        self.run(&node, &format!("rm /var/lib/{process}/filler"))
            .await?;
        Ok(node)
    }

    /// Returns the nodes on which a script succeeds, at least one, in a random order. The one with
    /// the virtual address tends to be first.
    async fn draw(&mut self, script: &str) -> Result<Vec<String>> {
        let shape = &self.user.shape;
        let mut found = nodes::on_which(self.environment, shape, script).await?;
        ensure!(!found.is_empty(), "`{script}` fails on all nodes");
        found.sort();
        found.shuffle(&mut self.random);
        if self.random.random() {
            let holder = virtual_address::served(self.environment, shape, TIMEOUT).await?;
            found.sort_by_key(|node| *node != holder);
        }
        Ok(found)
    }

    async fn pause(&mut self, seconds: Range<u64>) {
        let milliseconds = self
            .random
            .random_range(seconds.start * 1000..seconds.end * 1000);
        sleep(Duration::from_millis(milliseconds)).await;
    }

    async fn run(&self, node: &str, script: &str) -> Result<String> {
        steps::run_on(self.environment, &self.user.shape, node, script).await
    }
}

async fn ip(arguments: &str) -> Result<String> {
    process::output(Command::new("ip").args(arguments.split(' ')), None).await
}
