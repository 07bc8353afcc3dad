//! A sandbox worker on a host with cgroup v2, swap, and kernel modules that are not loaded.
//!
//! That host is a QEMU VM on the bridge of the site. The control plane would be too slow in it.

use std::{fs, path::Path, time::Duration};

use anyhow::Result;
use environment::{
    Environment,
    cluster::Shape,
    kubectl::Kubectl,
    manifests,
    process::{self, Process},
    site::BRIDGE,
    steps,
};
use serde_json::json;
use tokio::process::Command;
use xtask::{debian_host, paths, progress::Progress};

use super::pod_network;
use crate::invariants;

const NODE: &str = "worker";
const TAP: &str = "debian-host";
/// Timeout for each step of the emulated machine.
const TIMEOUT: Duration = Duration::from_secs(900);

/// Joins the worker to a cluster, and calls a Service on it.
pub async fn run(environment: &mut Environment, shape: &Shape, progress: &Progress) -> Result<()> {
    steps::create(environment, shape, progress).await?;
    invariants::hold(environment, shape).await?;

    let stage = progress.stage("worker on the Debian host");
    let dir = environment.dir.join("debian-host");
    write_files(environment, shape, &dir.join("files")).await?;
    let mut vm = boot(environment, &debian_host::root(progress)?, &dir).await?;
    let kubectl = Kubectl::new(environment, shape).await?;
    let ready = ["--for=condition=Ready", "node", NODE];
    wait_for(&kubectl, &ready, "a ready node", &mut vm).await?;
    let kernel = "--output=jsonpath={.status.nodeInfo.kernelVersion}";
    stage.done(kubectl.run(&["get", "node", NODE, kernel], None).await?);

    // Between pods of one node, the response of a Service needs br_netfilter.
    let stage = progress.stage("Service on the Debian host");
    let [server, service] = pod_network::objects("server", NODE);
    let [mut client, _] = pod_network::objects("client", NODE);
    let call = "curl --fail --max-time 10 --retry 6 --retry-all-errors http://server.default.svc";
    client["spec"]["containers"][0]["command"] = json!(["sh", "-c", call]);
    client["spec"]["restartPolicy"] = json!("OnFailure");
    let objects = manifests::list(&[server, service, client]);
    kubectl
        .run(&["apply", "--filename=-"], Some(objects.as_bytes()))
        .await?;
    let answered = ["--for=jsonpath={.status.phase}=Succeeded", "pod/client"];
    wait_for(&kubectl, &answered, "serving its Service", &mut vm).await?;
    stage.done("answers a pod of the same node");

    vm.kill().await;
    fs::remove_dir_all(dir)?;
    steps::delete(environment, shape, progress).await
}

/// Runs `kubectl wait` until it succeeds. An error shows the console of the VM.
async fn wait_for(
    kubectl: &Kubectl<'_>,
    arguments: &[&str],
    state: &str,
    vm: &mut Process,
) -> Result<()> {
    let wait = [&["wait"], arguments].concat();
    vm.wait_until(state, TIMEOUT, async || {
        // kubectl fails at once while the object is missing, and the emulator needs the cores.
        tokio::time::sleep(Duration::from_secs(5)).await;
        kubectl.run(&wait, None).await.is_ok()
    })
    .await
}

/// Writes the programs that the VM runs, and the boot medium of the worker.
async fn write_files(environment: &Environment, shape: &Shape, files: &Path) -> Result<()> {
    fs::create_dir_all(files)?;
    let sources = paths::workspace().join("e2e/scenarios/src/scenarios/debian_host");
    for name in ["start.sh", "hardware.json"] {
        fs::copy(sources.join(name), files.join(name))?;
    }
    for name in ["xtask", "basalt-dcs-simulator"] {
        fs::copy(environment.inputs.binaries.join(name), files.join(name))?;
    }
    let token = "kubeadm token create --print-join-command";
    let join = steps::run_on(environment, shape, &shape.first_control_plane_node(), token).await?;
    let address = shape.worker_address(1);
    let gateway = environment.network.site_address();
    let unit = format!(
        "[Unit]\nAfter=NetworkManager.service containerd.service\n\
         [Install]\nWantedBy=multi-user.target\n\
         [Service]\nType=oneshot\nStandardOutput=journal+console\n\
         ExecStart=mkfs.xfs -q /dev/vdb\n\
         ExecStart=mount /dev/vdb /var/lib/kubelet\n\
         ExecStart=nmcli connection add type ethernet ifname ens3 ip4 {address}/16 gw4 {gateway}\n\
         ExecStart={join}\n"
    );
    let hostname =
        json!({"path": "/etc/hostname", "contents": {"source": format!("data:,{NODE}")}});
    let ignition = json!({
        "ignition": {"version": "3.3.0"},
        "storage": {"files": [hostname]},
        "systemd": {"units": [{"name": "join.service", "enabled": true, "contents": unit}]},
    })
    .to_string();
    let content = files.with_file_name("medium");
    fs::create_dir_all(content.join("ignition"))?;
    fs::write(content.join("ignition/config.ign"), ignition)?;
    let mut write = Command::new("genisoimage");
    write.args(["-quiet", "-J", "-V", "ignition", "-o"]);
    write.arg(files.join("medium.iso")).arg(content);
    process::output(&mut write, None).await.map(drop)
}

/// Starts the VM with three disks: its system, the files in `dir`, and the guest image.
async fn boot(environment: &Environment, system: &Path, dir: &Path) -> Result<Process> {
    let tap = format!("tuntap add {TAP} mode tap\nlink set {TAP} master {BRIDGE} up\n");
    process::output(
        Command::new("ip").args(["-batch", "-"]),
        Some(tap.as_bytes()),
    )
    .await?;
    let mut qemu = Command::new("qemu-system-x86_64");
    qemu.current_dir(dir)
        .args(["-nodefaults", "-no-reboot", "-display", "none"])
        .args(["-m", "3072", "-serial", "stdio", "-nic"])
        .arg(format!(
            "tap,ifname={TAP},script=no,downscript=no,model=virtio-net-pci"
        ));
    qemu.arg("-kernel").arg(system.join("vmlinuz"));
    qemu.arg("-initrd").arg(system.join("initrd.img"));
    qemu.arg("-append").arg(
        "root=/dev/vda rw console=ttyS0 quiet panic=1 net.ifnames=0 mitigations=off \
         systemd.default_device_timeout_sec=600 systemd.mount-extra=/dev/vdb:/mnt \
         systemd.run=/mnt/start.sh",
    );
    let contents = [system, &dir.join("files"), &environment.inputs.images];
    for (index, content) in contents.into_iter().enumerate() {
        let disk = format!("disk-{index}");
        let mut format = Command::new("mke2fs");
        format.args(["-t", "ext4", "-d"]).arg(content);
        process::output(format.arg(dir.join(&disk)).arg("8G"), None).await?;
        qemu.arg("-drive")
            .arg(format!("if=virtio,file={disk},format=raw,cache=unsafe"));
    }
    Process::start("debian-host", &mut qemu, environment.logs())
}
