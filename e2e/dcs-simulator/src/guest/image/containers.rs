//! Container images with the programs of the toolchain.

use std::{fs, path::Path, process::Command};

use anyhow::{Context, Result};
use oci_image::Layer;

use super::{programs, store::Writer};

const KUBE_PROXY: &str = include_str!("rootfs/kube-proxy.sh");
const WEB: &str = include_str!("rootfs/web.sh");

/// Returns the scripts in the images, for the key of the guest image.
pub fn scripts() -> String {
    format!("{KUBE_PROXY}\0{WEB}")
}

/// Writes all images. Some contain programs and libraries of the root file system `root`.
/// `kubernetes` has the versions and their programs.
pub fn create(store: &Path, root: &Path, bin: &Path, kubernetes: &[(String, &Path)]) -> Result<()> {
    let mut store = Writer::new(store)?;
    for (version, bin) in kubernetes {
        for name in [
            "kube-apiserver",
            "kube-controller-manager",
            "kube-scheduler",
        ] {
            let layer =
                Layer::with_accounts().file(&format!("usr/local/bin/{name}"), bin.join(name));
            store.add(name, Some(version), &[], layer)?;
        }
        store.add("kube-proxy", Some(version), &[], kube_proxy(root, bin)?)?;
    }
    let etcd = |server: &Path| {
        let layer = Layer::with_accounts().file("usr/local/bin/etcd", server);
        let client = bin.join("etcdctl");
        if client.exists() {
            layer.file("usr/local/bin/etcdctl", client)
        } else {
            layer
        }
    };
    for server in kubernetes
        .iter()
        .skip(1)
        .map(|(_, bin)| bin.join("etcd"))
        .filter(|server| server.exists())
    {
        let printed = super::output(Command::new(&server).arg("--version"))?;
        let version = printed
            .lines()
            .find_map(|line| line.strip_prefix("etcd Version: "));
        let version = version.context("etcd does not print its version")?;
        // kubeadm and manifests name several patch releases, with and without `v`.
        for prefix in ["", "v"] {
            let series = format!("{prefix}{}.", xtask::pins::series(version));
            store.add("etcd", Some(&series), &[], etcd(&server))?;
        }
    }
    store.add("etcd", None, &[], etcd(&bin.join("etcd")))?;
    store.add(
        "coredns",
        None,
        &["/coredns"],
        Layer::with_accounts().file("coredns", bin.join("coredns")),
    )?;
    // With -P, catatonit does the same as the pause program.
    store.add(
        "pause",
        None,
        &["/pause", "-P"],
        Layer::with_accounts().file("pause", root.join("usr/bin/catatonit")),
    )?;
    // An application for tests, because no other images are available.
    let web = Layer::with_accounts().text("usr/local/bin/web", 0o755, WEB);
    let used = [
        "/bin/sh",
        "/usr/bin/socat",
        "/usr/bin/curl",
        "/usr/bin/cat",
        "/usr/bin/sleep",
    ];
    store.add(
        "web",
        None,
        &["/usr/local/bin/web"],
        programs::add(web, root, &used)?,
    )?;
    // Serves virtual IP addresses of control planes.
    let used = ["/bin/sh", "/usr/sbin/keepalived", "/usr/bin/curl"];
    for name in ["keepalived", "basalt-keepalived"] {
        store.add(
            name,
            None,
            &["/usr/sbin/keepalived"],
            programs::add(Layer::with_accounts(), root, &used)?,
        )?;
    }
    if bin.join("flanneld").exists() {
        // The network plugin of the cluster templates. Its public image has these programs from
        // BusyBox.
        let flannel = Layer::with_accounts().file("opt/bin/flanneld", bin.join("flanneld"));
        let flannel = with_firewall(
            flannel,
            root,
            &["/bin/sh", "/bin/cat", "/bin/mv", "/bin/sleep"],
        )?;
        store.add("flannel", None, &["/opt/bin/flanneld"], flannel)?;
    }
    store.finish()
}

/// Returns the layer of kube-proxy with its wrapper.
fn kube_proxy(root: &Path, bin: &Path) -> Result<Layer> {
    let layer = Layer::with_accounts()
        .text("usr/local/bin/kube-proxy", 0o755, KUBE_PROXY)
        .file("usr/local/bin/kube-proxy.real", bin.join("kube-proxy"));
    with_firewall(layer, root, &["/bin/sh", "/bin/sed", "/usr/sbin/conntrack"])
}

/// Adds iptables, nft and other programs of the root file system.
fn with_firewall(mut layer: Layer, root: &Path, others: &[&str]) -> Result<Layer> {
    let extensions = root.join("usr/lib/x86_64-linux-gnu/xtables");
    let used = ["/usr/sbin/nft", "/usr/sbin/xtables-nft-multi"]
        .iter()
        .chain(others);
    let mut used: Vec<String> = used.map(|&program| program.to_owned()).collect();
    for entry in fs::read_dir(&extensions)
        .with_context(|| format!("cannot read {}", extensions.display()))?
    {
        let name = entry?.file_name();
        used.push(format!(
            "/usr/lib/x86_64-linux-gnu/xtables/{}",
            name.to_string_lossy()
        ));
    }
    // The order of a directory is not reproducible.
    used.sort();
    layer = programs::add(
        layer,
        root,
        &used.iter().map(String::as_str).collect::<Vec<_>>(),
    )?;
    for name in ["iptables", "ip6tables"] {
        for suffix in ["", "-save", "-restore"] {
            layer = layer.link(&format!("usr/sbin/{name}{suffix}"), "xtables-nft-multi");
        }
    }
    Ok(layer)
}
