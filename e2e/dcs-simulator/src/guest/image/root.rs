//! The root file system of the guest image: Debian, Kubernetes, and the files in `rootfs/`.

use std::{
    fs,
    os::unix::fs::{PermissionsExt, symlink},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{SystemTime, UNIX_EPOCH},
};

use anyhow::{Context, Result};

use super::{BuildArgs, OPTIONAL, output, with_progress};

/// Debian release.
pub const SUITE: &str = "bookworm";

/// Packages in addition to the minimal variant. cloud-init requires `ssh-keygen` of
/// `openssh-client`. `catatonit` and `keepalived` are programs of container images.
pub const PACKAGES: &str = "systemd,systemd-sysv,dbus,libpam-systemd,runc,iproute2,iptables,\
                            nftables,conntrack,ethtool,socat,kmod,cloud-init,\
                            containernetworking-plugins,procps,util-linux,ca-certificates,mount,\
                            iputils-ping,openssl,curl,network-manager,openssh-client,xfsprogs,\
                            e2fsprogs,fdisk,gdisk,ignition,catatonit,keepalived";

/// Units that would change the host, wait for udev, or are useless in a sandbox.
const MASKED: &str = include_str!("rootfs/masked-units");

/// Units enabled in `multi-user.target`.
const ENABLED: &[&str] = &[
    "containerd.service",
    "kubelet.service",
    "pod-network.service",
];

/// Paths of the toolchain's programs.
const PROGRAMS: &[(&str, &str)] = &[
    ("containerd", "usr/local/bin/containerd"),
    (
        "containerd-shim-runc-v2",
        "usr/local/bin/containerd-shim-runc-v2",
    ),
    ("ctr", "usr/local/bin/ctr"),
    ("kubeadm", "usr/lib/sandbox/kubeadm"),
    ("kubectl", "usr/bin/kubectl"),
    ("kubelet", "usr/bin/kubelet"),
];

/// A file of `rootfs/`.
pub struct RootFile {
    /// Path without leading slash.
    pub path: &'static str,
    /// Permissions.
    pub mode: u32,
    /// Content, in which `@REGISTRY@` is replaced by the address of the registry.
    pub content: &'static str,
}

const fn file(path: &'static str, mode: u32, content: &'static str) -> RootFile {
    RootFile {
        path,
        mode,
        content,
    }
}

/// All files of `rootfs/`.
pub const FILES: &[RootFile] = &[
    file(
        "usr/lib/systemd/system/kubelet.service",
        0o644,
        include_str!("rootfs/kubelet.service"),
    ),
    file(
        "usr/lib/systemd/system/kubelet.service.d/10-kubeadm.conf",
        0o644,
        include_str!("rootfs/10-kubeadm.conf"),
    ),
    file(
        "etc/default/kubelet",
        0o644,
        include_str!("rootfs/kubelet.default"),
    ),
    file(
        "usr/lib/systemd/system/containerd.service",
        0o644,
        include_str!("rootfs/containerd.service"),
    ),
    // Sandboxes stand for the node image, so they test its answer to a full disk.
    file(
        "usr/lib/systemd/system/containerd.service.d/reserve.conf",
        0o644,
        include_str!(concat!(
            "../../../../../infra-dcs/image/common/mkosi.extra/",
            "usr/lib/systemd/system/containerd.service.d/reserve.conf"
        )),
    ),
    file(
        "etc/containerd/config.toml",
        0o644,
        include_str!("rootfs/containerd.toml"),
    ),
    file(
        "etc/containerd/certs.d/_default/hosts.toml",
        0o644,
        include_str!("rootfs/hosts.toml.in"),
    ),
    file(
        "usr/sbin/mount.nfs",
        0o755,
        include_str!("rootfs/mount-nfs.sh"),
    ),
    file("usr/bin/kubeadm", 0o755, include_str!("rootfs/kubeadm.sh")),
    file(
        "usr/sbin/restorecon",
        0o755,
        include_str!("rootfs/restorecon.sh"),
    ),
    // Ignition sets SELinux labels, for which it requires the next files too.
    file(
        "usr/sbin/setfiles",
        0o755,
        include_str!("rootfs/restorecon.sh"),
    ),
    file(
        "etc/selinux/config",
        0o644,
        "SELINUX=permissive\nSELINUXTYPE=targeted\n",
    ),
    file(
        "etc/selinux/targeted/contexts/files/file_contexts",
        0o644,
        "",
    ),
    file(
        "usr/lib/systemd/system/guest-mounts.service",
        0o644,
        include_str!("rootfs/guest-mounts.service"),
    ),
    file(
        "usr/lib/systemd/system/pod-network.service",
        0o644,
        include_str!("rootfs/pod-network.service"),
    ),
    file(
        "usr/lib/sandbox/pod-network",
        0o755,
        include_str!("rootfs/pod-network.sh"),
    ),
    file(
        "usr/share/sandbox/pod-network-rbac.yaml",
        0o644,
        include_str!("rootfs/pod-network-rbac.yaml"),
    ),
    file(
        "etc/systemd/journald.conf.d/sandbox.conf",
        0o644,
        include_str!("rootfs/journald.conf"),
    ),
    file(
        "etc/NetworkManager/conf.d/sandbox.conf",
        0o644,
        include_str!("rootfs/networkmanager.conf"),
    ),
    file(
        "etc/cloud/cloud.cfg.d/99-sandbox.cfg",
        0o644,
        include_str!("rootfs/cloud.cfg"),
    ),
    file(
        "etc/sysctl.d/90-kubernetes.conf",
        0o644,
        include_str!("rootfs/sysctl.conf"),
    ),
];

/// Creates a Debian root file system, unless an earlier build did.
pub fn ensure_base(cache: &Path, mirror: Option<&str>) -> Result<PathBuf> {
    let inputs = format!("{SUITE} {PACKAGES}");
    let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, inputs.as_bytes());
    let base = cache.join(format!("base-{}", hex::encode(&digest.as_ref()[..8])));
    if base.exists() {
        return Ok(base);
    }
    let staging = base.with_extension("partial");
    remove(&staging)?;
    fs::create_dir_all(cache).with_context(|| format!("cannot create {}", cache.display()))?;
    with_progress("Debian", || install_debian(&staging, mirror))?;
    fs::rename(&staging, &base)?;
    Ok(base)
}

fn install_debian(target: &Path, mirror: Option<&str>) -> Result<()> {
    // In a mount namespace, because an interrupted installation leaves mounts in the target.
    let mut install = Command::new("unshare");
    install
        .args(["--mount", "--propagation=private", "mmdebstrap"])
        .args(["--variant=minbase", "--dpkgopt=force-unsafe-io"])
        .args(["doc", "locale"].map(|dir| format!("--dpkgopt=path-exclude=/usr/share/{dir}/*")))
        .arg(format!("--include={PACKAGES}"))
        .arg(SUITE)
        .arg(target)
        .args(mirror)
        .stdin(Stdio::null());
    output(&mut install)
        .map(drop)
        .context("cannot install Debian, which needs the packages util-linux and mmdebstrap")
}

/// Creates the root file system of the image from that of Debian.
pub fn create(base: &Path, root: &Path, args: &BuildArgs) -> Result<()> {
    output(
        Command::new("cp")
            .args(["--archive", "--reflink=auto"])
            .arg(base)
            .arg(root),
    )?;
    // Unnecessary files.
    for dir in [
        "var/cache/apt",
        "var/lib/apt/lists",
        "usr/share/doc",
        "usr/share/man",
        "usr/share/locale",
    ] {
        remove(&root.join(dir))?;
        fs::create_dir_all(root.join(dir))?;
    }
    install_programs(&args.toolchain_bin, "", root)?;
    if let Some(runc) = &args.runc {
        fs::copy(runc, root.join("usr/sbin/runc")).context("cannot copy runc")?;
    }
    for file in FILES {
        write(
            &root.join(file.path),
            file.mode,
            &file.content.replace("@REGISTRY@", &args.registry),
        )?;
    }
    enable_units(root)?;
    clear_identity(root)?;
    for dir in [
        "opt/cni",
        "etc/cni/net.d",
        "etc/kubernetes/manifests",
        "var/lib/kubelet",
        "var/lib/etcd",
        "var/log/journal",
    ] {
        fs::create_dir_all(root.join(dir))?;
    }
    relink("/usr/lib/cni", &root.join("opt/cni/bin"))?;
    mark_up_to_date(root)?;
    Ok(())
}

/// Installs the programs whose name starts with `prefix`.
pub fn install_programs(bin: &Path, prefix: &str, root: &Path) -> Result<()> {
    for (name, target) in PROGRAMS.iter().filter(|(name, _)| name.starts_with(prefix)) {
        let source = bin.join(name);
        if source.exists() || !OPTIONAL.contains(name) {
            install(&source, &root.join(target))?;
        }
    }
    Ok(())
}

fn enable_units(root: &Path) -> Result<()> {
    let units = root.join("etc/systemd/system");
    for unit in MASKED.lines() {
        relink("/dev/null", &units.join(unit))?;
    }
    relink(
        "/usr/lib/systemd/system/multi-user.target",
        &units.join("default.target"),
    )?;
    for unit in ENABLED {
        relink(
            &format!("/usr/lib/systemd/system/{unit}"),
            &units.join("multi-user.target.wants").join(unit),
        )?;
    }
    relink(
        "/usr/lib/systemd/system/guest-mounts.service",
        &units.join("local-fs.target.wants/guest-mounts.service"),
    )
}

/// Removes host name, resolvers and machine ID, which VMs get at their first boot.
fn clear_identity(root: &Path) -> Result<()> {
    for path in ["etc/hostname", "etc/resolv.conf", "var/lib/dbus/machine-id"] {
        remove(&root.join(path))?;
    }
    fs::write(root.join("etc/machine-id"), "")?;
    // The kubelet requires the file, even if it is empty.
    fs::write(root.join("etc/resolv.conf"), "")?;
    fs::write(
        root.join("etc/hosts"),
        "127.0.0.1 localhost\n::1 localhost ip6-localhost\n",
    )?;
    Ok(())
}

/// Does what `systemd-update-done.service` does, so that the first boot does not update users and
/// catalogs.
fn mark_up_to_date(root: &Path) -> Result<()> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_nanos();
    for dir in ["etc", "var"] {
        fs::write(
            root.join(dir).join(".updated"),
            format!("TIMESTAMP_NSEC={now}\n"),
        )?;
    }
    Ok(())
}

/// Copies a program and makes it executable.
fn install(source: &Path, target: &Path) -> Result<()> {
    if let Some(parent) = target.parent() {
        fs::create_dir_all(parent)?;
    }
    fs::copy(source, target)
        .with_context(|| format!("cannot copy {} into the image", source.display()))?;
    fs::set_permissions(target, fs::Permissions::from_mode(0o755))?;
    Ok(())
}

fn write(path: &Path, mode: u32, content: &str) -> Result<()> {
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent)?;
    }
    remove(path)?;
    fs::write(path, content).with_context(|| format!("cannot write {}", path.display()))?;
    fs::set_permissions(path, fs::Permissions::from_mode(mode))?;
    Ok(())
}

fn relink(target: &str, link: &Path) -> Result<()> {
    if let Some(parent) = link.parent() {
        fs::create_dir_all(parent)?;
    }
    remove(link)?;
    symlink(target, link).with_context(|| format!("cannot link {}", link.display()))
}

/// Removes a file or directory if it exists. Does not follow symbolic links.
pub fn remove(path: &Path) -> Result<()> {
    let result = match fs::symlink_metadata(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        Ok(metadata) if metadata.is_dir() => fs::remove_dir_all(path),
        _ => fs::remove_file(path),
    };
    result.with_context(|| format!("cannot remove {}", path.display()))
}
