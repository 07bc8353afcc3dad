//! Clusters whose worker is a real VM. It boots its image with its own kernel, and nothing adapts
//! the image to the test. The control plane machine is a sandbox, because an emulated one takes all
//! of two cores.

use std::{fs, time::Duration};

use anyhow::{Context, Result, ensure};
use environment::{
    Environment,
    cluster::{Role, Shape},
    edit::{self, DATA_PATH},
    kinds,
    kubectl::Kubectl,
    mirror::Mirror,
    qemu::{TIMEOUT, allow_one_cpu, slow_down_flannel},
    steps, vm_template, wait,
};
use kube::{
    ResourceExt,
    api::{DeleteParams, ListParams},
};
use serde_json::{Value, json};
use xtask::{fleet::name, progress::Progress};

use super::{
    hardening, image_contents, kubernetes_tests, network_policy, nfs, outages::in_portal,
    pod_network, seeds, volumes,
};
use crate::invariants;

/// A property of a node, and a command that succeeds only on a node with that property.
#[derive(Clone, Copy)]
struct NodeCheck<'a> {
    expected: &'a str,
    command: &'a str,
}

/// Checks of a machine with the node image.
const NODE_IMAGE: &[NodeCheck<'_>] = &[
    NodeCheck {
        expected: "the machine has booted with UEFI",
        command: "test -d /sys/firmware/efi",
    },
    NodeCheck {
        expected: "writing to /usr fails",
        command: "mount -o remount,rw /usr; ! touch /usr/file",
    },
    NodeCheck {
        expected: "/usr has dm-verity",
        command: "findmnt -no SOURCE /usr | grep /dev/mapper/usr \
                  && dmsetup status usr | grep 'verity V'",
    },
    NodeCheck {
        expected: "the machine has no package manager",
        command: "! command -v apt-get && ! command -v dpkg",
    },
    NodeCheck {
        expected: "root fills its disk",
        command: "[ $(df --output=size -BG / | tr -dc 0-9) -ge 18 ]",
    },
    NodeCheck {
        expected: "no unit has failed",
        command: "! systemctl --failed --no-legend | grep .",
    },
    NodeCheck {
        expected: "the user boot has sudo",
        command: "runuser --user boot -- sudo --non-interactive true",
    },
    NodeCheck {
        expected: "the machine uses the time server",
        command: "timedatectl show-timesync | grep SystemNTPServers=10.77.0.1",
    },
    NodeCheck {
        expected: "pause is pinned",
        command: "ctr --namespace k8s.io images list | grep /pause: | grep pinned=pinned",
    },
];
/// Checks of a machine with either image.
const ANY_IMAGE: &[NodeCheck<'_>] = &[
    NodeCheck {
        expected: "containerd and the kubelet have their disks",
        command: "mountpoint /var/lib/containerd && mountpoint /var/lib/kubelet",
    },
    NodeCheck {
        expected: "kubeadm's images were not pulled",
        command: "journalctl -u containerd -o cat > /run/log.txt && grep -q flannel /run/log.txt \
                  && ! grep PullImage /run/log.txt | grep -E 'kube-|pause|etcd|coredns'",
    },
];
/// Check of a later boot.
const WITHOUT_CD: NodeCheck<'_> = NodeCheck {
    expected: "the CD is not needed again",
    command: "! blkid -p /dev/sr0 && ! journalctl -b -u boot-medium | grep Applied",
};
/// Prints what each machine creates for itself.
const IDENTITY: &str =
    "cat /etc/machine-id /etc/ssh/ssh_host_ed25519_key.pub /etc/iscsi/initiatorname.iscsi";

/// What a worker with the node image goes through. Without KVM, each takes up to 20 minutes.
#[derive(Debug)]
enum Case {
    Expansion,
    Reboot,
    PowerCut,
    Replacement,
    Nfs,
    Volumes,
    Workloads,
}

const CASES: [Case; 7] = [
    Case::Expansion,
    Case::Reboot,
    Case::PowerCut,
    Case::Replacement,
    Case::Nfs,
    Case::Volumes,
    Case::Workloads,
];

/// A worker boots the node image with UEFI and a config drive, and goes through the cases.
pub async fn node_image(
    environment: &mut Environment,
    shape: &Shape,
    progress: &Progress,
) -> Result<()> {
    let selection = kubernetes_tests::Selection::find(progress).await?;
    let mirror = Mirror::start(environment.network).await?;
    let mut objects = boot_node_image(environment, shape, &mirror, progress).await?;
    let control_plane = shape.first_control_plane_node();
    let worker = shape.first_worker_node();
    let nodes = [control_plane.as_str(), &worker];
    let run = async |environment: &Environment, script: &str| {
        steps::run_on(environment, shape, &worker, script).await
    };
    let identity = run(environment, IDENTITY).await?;
    let file = format!("mountpoint -q {DATA_PATH} && cd {DATA_PATH} &&");
    run(environment, &format!("{file} echo kept > file && sync")).await?;
    let kept = NodeCheck {
        expected: "the persistent disk has its data",
        command: &format!("{file} grep kept file"),
    };
    let has_returned = async |environment: &Environment| {
        pod_network::check(environment, shape, nodes, TIMEOUT, progress).await?;
        let checks = [NODE_IMAGE, &[WITHOUT_CD, kept]].concat();
        check(environment, shape, &worker, &checks).await?;
        ensure!(
            run(environment, IDENTITY).await? == identity,
            "the boot has changed the identity of {worker}"
        );
        Ok(())
    };

    for case in seeds::cases(&CASES)? {
        let stage = progress.stage(format!("BASALT_CASE={case:?}"));
        match case {
            Case::Expansion => {
                expand_disk(environment, shape, &worker, &mut objects, progress).await?;
            }
            Case::Reboot => {
                hardening::check_node_image(environment, shape, &worker).await?;
                reboot(environment, shape, &worker, Stop::Reboot, progress).await?;
                hardening::check_shutdown(environment, shape, &worker).await?;
                has_returned(environment).await?;
            }
            Case::PowerCut => {
                reboot(environment, shape, &worker, Stop::PowerCut, progress).await?;
                has_returned(environment).await?;
            }
            Case::Replacement => {
                replace_worker(environment, shape, progress).await?;
                check(environment, shape, &worker, &[kept]).await?;
                let other = run(environment, IDENTITY).await?;
                ensure!(
                    identity.lines().all(|line| !other.contains(line)),
                    "two machines share a part of\n{identity}"
                );
            }
            Case::Nfs => nfs::check(environment, shape, &worker, TIMEOUT / 4, progress).await?,
            Case::Volumes => volumes::move_off_worker(environment, shape).await?,
            Case::Workloads => {
                // One test at a time: with three, a pod on one emulated CPU can miss the five
                // minutes that a test allows.
                selection.check(environment, shape, 1, progress).await?;
            }
        }
        stage.done("");
    }
    invariants::hold(environment, shape).await?;
    steps::delete_within(environment, shape, TIMEOUT, progress).await
}

/// A worker boots the node image, and enforces policies with each version of their add-on.
pub async fn network_policies(
    environment: &mut Environment,
    shape: &Shape,
    progress: &Progress,
) -> Result<()> {
    let mirror = Mirror::start(environment.network).await?;
    boot_node_image(environment, shape, &mirror, progress).await?;
    let control_plane = shape.first_control_plane_node();
    let worker = shape.first_worker_node();
    let nodes = [control_plane.as_str(), &worker];
    network_policy::check(environment, shape, nodes, TIMEOUT / 4, progress).await?;
    invariants::hold(environment, shape).await?;
    steps::delete_within(environment, shape, TIMEOUT, progress).await
}

/// Creates a cluster whose worker has the node image and a persistent disk, and checks that worker.
/// Returns the objects of the cluster.
async fn boot_node_image(
    environment: &mut Environment,
    shape: &Shape,
    mirror: &Mirror,
    progress: &Progress,
) -> Result<Vec<Value>> {
    let template = vm_template::import(environment, shape, "basalt-node", "uefi", progress).await?;
    let mut objects = shape.objects()?;
    emulate(&mut objects, shape, Role::Worker, mirror, &template)?;
    set_worker_disks(&mut objects, shape, &[DATA_PATH])?;
    create(environment, shape, &objects, progress).await?;
    let worker = shape.first_worker_node();
    let checks = [NODE_IMAGE, ANY_IMAGE].concat();
    check(environment, shape, &worker, &checks).await?;
    image_contents::check(environment, shape, &worker).await?;
    Ok(objects)
}

/// A worker with an ordinary image joins a control plane machine that is a sandbox.
pub async fn plain_image(
    environment: &mut Environment,
    shapes: &[Shape],
    progress: &Progress,
) -> Result<()> {
    for shape in shapes {
        let debian = vm_template::import(environment, shape, "debian", "bios", progress).await?;
        let mirror = Mirror::start(environment.network).await?;
        let mut objects = shape.objects()?;
        emulate(&mut objects, shape, Role::Worker, &mirror, &debian)?;
        // Only disks of a pool have a bus of their own. Equal sizes leave the serial numbers to
        // distinguish them.
        let disks = json!({"containerdGB": 0, "kubeletGB": 0});
        edit::override_variable(&mut objects, Role::Worker, "disks", disks)?;
        set_worker_disks(
            &mut objects,
            shape,
            &["/var/lib/containerd", "/var/lib/kubelet"],
        )?;
        let worker = shape.first_worker_node();
        create(environment, shape, &objects, progress).await?;
        let plain = [
            NodeCheck {
                expected: "cloud-init has no errors",
                command: "cloud-init status --wait | grep done",
            },
            NodeCheck {
                expected: "the NIC has a predictable name",
                command: "ip route show default | grep 'dev ens3'",
            },
            NodeCheck {
                expected: "containerd has a SCSI disk",
                command: "findmnt -no SOURCE /var/lib/containerd | grep /dev/sd",
            },
            NodeCheck {
                expected: "containerd ran before its disk was mounted",
                command: "journalctl -u containerd | grep Stopped",
            },
        ];
        check(environment, shape, &worker, &[&plain, ANY_IMAGE].concat()).await?;
        invariants::hold(environment, shape).await?;
        steps::delete_within(environment, shape, TIMEOUT, progress).await?;
    }
    Ok(())
}

/// A worker of the published manifests joins with the node image. They have no network plugin, so
/// it does not become ready.
pub async fn published(
    environment: &mut Environment,
    shapes: &[Shape],
    progress: &Progress,
) -> Result<()> {
    for shape in shapes {
        let template =
            vm_template::import(environment, shape, "basalt-node", "bios", progress).await?;
        let mut objects = shape.objects()?;
        let name = format!("{}-worker-template", shape.name);
        let worker =
            &mut edit::find(&mut objects, kinds::TEMPLATE.name, &name)?["spec"]["template"]["spec"];
        worker["vmTemplateName"] = json!(template);
        worker["vmConfig"]["dcsMachineCpuSpec"]["quantity"] = json!(1);
        steps::apply_as_user(environment, &objects).await?;
        let stage = progress.stage("join");
        let worker = shape.first_worker_node();
        let joined = [NodeCheck {
            expected: "kubeadm has succeeded",
            command: "grep success /run/cluster-api/bootstrap-success.complete",
        }];
        wait::until(TIMEOUT, async || {
            environment.check_processes()?;
            let machines = steps::machines(environment, shape).await?;
            let nodes = machines
                .iter()
                .filter_map(|machine| machine.status.as_ref()?.node_ref.as_ref())
                .count();
            if nodes < 2 {
                return Ok(Err(format!("{nodes} machines have a Node")));
            }
            Ok(check(environment, shape, &worker, &joined)
                .await
                .map_err(|error| format!("{error:#}")))
        })
        .await?;
        stage.done(&worker);
        steps::delete_within(environment, shape, TIMEOUT, progress).await?;
    }
    Ok(())
}

/// Gives the machines of a role a VM template, and a mirror as their only registry.
pub fn emulate(
    objects: &mut [Value],
    shape: &Shape,
    role: Role,
    mirror: &Mirror,
    template: &str,
) -> Result<()> {
    allow_one_cpu(objects)?;
    slow_down_flannel(objects)?;
    // kubeadm demands two for a control plane machine.
    let cpus = if role == Role::Worker { 1 } else { 2 };
    for (name, value) in [
        (
            "versions",
            json!([{"kubernetes": shape.version, "vmTemplate": template}]),
        ),
        (
            "boot",
            json!({"format": name(shape.boot), "mediaLayout": "ConfigDrive"}),
        ),
        ("size", json!({"cpus": cpus, "memoryMB": 3072})),
        (
            "registry",
            json!({"name": mirror.host(), "ca": mirror.certificate}),
        ),
        ("timeServers", json!([shape.network.site_address()])),
        ("sshKeys", json!([shape.variables()["DCS_SSH_KEY"]])),
    ] {
        edit::override_variable(objects, role, name, value)?;
    }
    // On a slow host, an emulated boot takes longer than the health check allows.
    edit::group(objects, role)?["healthCheck"] = json!({"enabled": false});
    Ok(())
}

/// Leaves one entry in the pool of the workers, with a persistent SCSI disk for each path.
fn set_worker_disks(objects: &mut [Value], shape: &Shape, paths: &[&str]) -> Result<()> {
    let entries = edit::pool(objects, shape, Role::Worker)?["spec"]["pool"]
        .as_array_mut()
        .context("a pool without entries")?;
    entries.truncate(1);
    let disks = paths.iter().enumerate().map(|(slot, path)| {
        json!({
            "slot": slot,
            "quantityGB": 10,
            "datastoreClusterName": "dsc-kubernetes",
            "path": path,
            "pciType": "SCSI",
        })
    });
    entries[0]["persistentDisk"] = disks.collect();
    Ok(())
}

/// Creates a cluster of two machines, and checks its pod network. Saves their consoles.
async fn create(
    environment: &mut Environment,
    shape: &Shape,
    objects: &[Value],
    progress: &Progress,
) -> Result<()> {
    steps::apply_as_user(environment, objects).await?;
    steps::available_within(environment, shape, TIMEOUT, progress).await?;
    steps::nodes_ready(environment, shape, progress).await?;
    let consoles = steps::consoles(environment, shape, 2000).await;
    fs::write(
        environment.dir.join(format!("{}-consoles.txt", shape.name)),
        consoles,
    )?;
    let control_plane = shape.first_control_plane_node();
    let worker = shape.first_worker_node();
    pod_network::check(
        environment,
        shape,
        [&control_plane, &worker],
        TIMEOUT,
        progress,
    )
    .await
}

/// Runs commands on a node, and reports all that fail.
async fn check(
    environment: &Environment,
    shape: &Shape,
    node: &str,
    checks: &[NodeCheck<'_>],
) -> Result<()> {
    let mut failures = Vec::new();
    for NodeCheck { expected, command } in checks {
        if let Err(error) =
            steps::run_on(environment, shape, node, &format!("{{ {command}; }} >&2")).await
        {
            failures.push(format!("expected on {node}: {expected}: {error:#}"));
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

/// Doubles the persistent disk of the worker, and waits until the running guest has grown its file
/// system.
async fn expand_disk(
    environment: &mut Environment,
    shape: &Shape,
    node: &str,
    objects: &mut [Value],
    progress: &Progress,
) -> Result<()> {
    let stage = progress.stage(format!("expansion of the disk of {node}"));
    let pool = edit::pool(objects, shape, Role::Worker)?;
    pool["spec"]["pool"][0]["persistentDisk"][0]["quantityGB"] = json!(20);
    steps::apply_as_user(environment, std::slice::from_ref(pool)).await?;
    let command = format!("[ $(df --output=size -BG {DATA_PATH} | tr -dc 0-9) -ge 19 ]");
    wait::until(Duration::from_secs(300), async || {
        tokio::time::sleep(Duration::from_secs(5)).await;
        let grown = check(
            environment,
            shape,
            node,
            &[NodeCheck {
                expected: "the file system has grown",
                command: &command,
            }],
        )
        .await;
        Ok(grown.map_err(|error| format!("{error:#}")))
    })
    .await?;
    stage.done("");
    Ok(())
}

#[derive(Debug)]
enum Stop {
    Reboot,
    /// QEMU ends, so the guest loses all that its kernel has not written yet.
    PowerCut,
}

/// Stops and starts a machine, and waits until its kubelet reports the new boot.
async fn reboot(
    environment: &Environment,
    shape: &Shape,
    node: &str,
    stop: Stop,
    progress: &Progress,
) -> Result<()> {
    let stage = progress.stage(format!("{stop:?} of {node}"));
    steps::media_deleted(environment, shape).await?;
    let kubectl = Kubectl::new(environment, shape).await?;
    let get = [
        "get",
        "node",
        node,
        "--output=jsonpath={.status.nodeInfo.bootID}",
    ];
    let before = kubectl.run(&get, None).await?;
    match stop {
        Stop::Reboot => {
            steps::run_on(
                environment,
                shape,
                node,
                "systemd-run --on-active=5 systemctl reboot",
            )
            .await?;
        }
        Stop::PowerCut => {
            in_portal(environment, "power-off", &[node]).await?;
            in_portal(environment, "power-on", &[node]).await?;
        }
    }
    wait::until(TIMEOUT, async || {
        // Each call of kubectl takes processor time from the guests.
        tokio::time::sleep(Duration::from_secs(5)).await;
        let is_new = kubectl
            .run(&get, None)
            .await
            .is_ok_and(|boot| boot != before);
        Ok(wait::met(is_new, || {
            format!("{node} reports the same boot ID")
        }))
    })
    .await?;
    stage.done("");
    Ok(())
}

/// Deletes the worker, and waits for its successor.
async fn replace_worker(
    environment: &mut Environment,
    shape: &Shape,
    progress: &Progress,
) -> Result<()> {
    let stage = progress.stage("deleting the worker");
    let machines = kinds::api(
        &environment.management.client,
        &shape.namespace,
        kinds::MACHINE,
    );
    let workers = format!(
        "cluster.x-k8s.io/cluster-name={},!cluster.x-k8s.io/control-plane",
        shape.name
    );
    for machine in machines
        .list(&ListParams::default().labels(&workers))
        .await?
    {
        let name = machine.name_any();
        machines.delete(&name, &DeleteParams::default()).await?;
        wait::until(TIMEOUT, async || {
            Ok(wait::met(machines.get_opt(&name).await?.is_none(), || {
                format!("{name} exists")
            }))
        })
        .await?;
    }
    stage.done("");
    steps::available_within(environment, shape, TIMEOUT, progress)
        .await
        .map(drop)
}
