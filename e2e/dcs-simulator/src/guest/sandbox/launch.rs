//! The first processes of a VM, before systemd starts.
//!
//! ```text
//! simulator ── spawns ──► `guest-enter`   joins the control groups, and is replaced by
//!                         `unshare`       creates the namespaces, and forks
//!                           └─► `guest-init`   process 1: mounts the file systems, and is replaced by systemd
//! ```

use std::{
    collections::BTreeMap,
    ffi::OsString,
    fs, io,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::Command,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use rustix::{
    fs::{Mode, makedev, mknodat},
    mount::{
        MountFlags, MountPropagationFlags, UnmountFlags, mount, mount_bind, mount_change,
        mount_remount, unmount,
    },
    process::pivot_root,
    thread::{CapabilitySet, remove_capability_from_bounding_set},
};
use serde::{Deserialize, Serialize};

use super::{
    cgroup,
    disk::{self, Device},
    first_boot::{self, Medium},
};

/// Exit code of `guest-init` if it could not start systemd. The reason is in the file [`FAILURE`].
pub const BOOT_FAILED: i32 = 90;
/// File in the directory of a VM with the reason of a failed boot.
pub const FAILURE: &str = "boot-failure";
/// File in the directory of a VM that exists when its NICs are attached.
pub const NICS_READY: &str = "nics-ready";
/// File in the directory of a VM with its [`Launch`].
pub const LAUNCH: &str = "launch.json";

/// Directories in `/var/lib` without overlay, which containerd does not support and which is slow
/// for etcd.
pub const PLAIN_DIRS: &[&str] = &["containerd", "etcd", "kubelet"];

/// The kubelet needs a free loop device of the host for each raw volume.
const LOOP_DEVICES: u32 = 96;

/// Kernel settings that the kubelet requires. Guests read these values, but the host keeps its own.
const KERNEL_SETTINGS: &[(&str, &str)] = &[
    ("vm/overcommit_memory", "1"),
    ("vm/panic_on_oom", "0"),
    ("kernel/panic", "10"),
    ("kernel/panic_on_oops", "1"),
    ("kernel/keys/root_maxkeys", "1000000"),
    ("kernel/keys/root_maxbytes", "25000000"),
];

/// Capabilities that affect the host: its clock, modules, hardware and security policy.
const DROPPED: &[CapabilitySet] = &[
    CapabilitySet::SYS_TIME,
    CapabilitySet::SYS_MODULE,
    CapabilitySet::SYS_BOOT,
    CapabilitySet::SYS_RAWIO,
    CapabilitySet::MAC_ADMIN,
    CapabilitySet::MAC_OVERRIDE,
    CapabilitySet::AUDIT_CONTROL,
    CapabilitySet::AUDIT_READ,
    CapabilitySet::WAKE_ALARM,
];

/// Settings for the first process of a VM.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Launch {
    /// Root file system of the guest image.
    pub image_root: PathBuf,
    /// Programs of another Kubernetes version, which replace those of the image.
    pub kubernetes: Option<PathBuf>,
    /// Directories of the control groups.
    pub groups: Vec<PathBuf>,
    /// Names of the control group hierarchies.
    pub hierarchies: Vec<String>,
    /// Data disks.
    pub disks: Vec<Device>,
    /// Device node of the console.
    pub console: String,
    /// Medium in the CD-ROM drive.
    pub medium: Medium,
    /// The directory of each NFS share by its address.
    pub shares: BTreeMap<String, PathBuf>,
}

impl Launch {
    fn has_cgroup_v2(&self) -> bool {
        self.hierarchies == [cgroup::V2]
    }

    /// Reads the settings from the directory of a VM.
    pub fn read(vm_dir: &Path) -> Result<Self> {
        let path = vm_dir.join(LAUNCH);
        let text = fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
        serde_json::from_slice(&text).with_context(|| format!("{} is damaged", path.display()))
    }
}

/// Runs `guest-enter`. Returns only if that fails.
pub fn enter(vm_dir: &Path) -> Result<()> {
    let launch = Launch::read(vm_dir)?;
    for group in &launch.groups {
        cgroup::join(group).with_context(|| format!("cannot join {}", group.display()))?;
    }
    let mut unshare = Command::new("unshare");
    unshare.args([
        "--net",
        "--mount",
        "--uts",
        "--ipc",
        "--pid",
        "--propagation",
        "private",
        "--fork",
        "--kill-child",
    ]);
    match launch.groups.first().filter(|_| launch.has_cgroup_v2()) {
        // `unshare` must not remain in the group of systemd, which could then pass no controllers
        // on.
        Some(group) => unshare
            .args([
                "--",
                "sh",
                "-c",
                r#"echo 0 > "$0/cgroup.procs" && exec unshare --cgroup -- "$@""#,
            ])
            .arg(group.join(cgroup::GUEST)),
        None => unshare.args(["--cgroup", "--"]),
    };
    let error = unshare
        .arg(std::env::current_exe()?)
        .arg("guest-init")
        .arg(vm_dir)
        .exec();
    Err(error).context("cannot start unshare (package util-linux)")
}

/// Runs `guest-init`. Returns only if that fails.
pub fn init(vm_dir: &Path) -> Result<()> {
    let result = boot(vm_dir);
    if let Err(error) = &result {
        eprintln!("boot failed: {error:#}");
        // The console contains the error too.
        let _ = fs::write(vm_dir.join(FAILURE), format!("{error:#}"));
    }
    result
}

fn boot(vm_dir: &Path) -> Result<()> {
    let launch = Launch::read(vm_dir)?;
    wait_for_nics(vm_dir)?;
    let root = vm_dir.join("root");
    mount_root(&launch, vm_dir, &root)?;
    first_boot::provide(&launch, vm_dir, &root)?;
    mount_kernel(&launch, vm_dir, &root)?;
    mount_devices(&launch, &root)?;
    mount_shares(&launch, &root)?;
    rustix::system::sethostname(b"localhost")?;
    enter_root(&root)?;
    drop_capabilities()?;
    let error = Command::new("/lib/systemd/systemd")
        .args(["--log-target=journal", "--show-status=yes"])
        .env_clear()
        .env(
            "PATH",
            "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
        )
        .env("TERM", "dumb")
        // systemd detects containers by this variable.
        .env("container", "basalt")
        .exec();
    Err(error).context("cannot start systemd")
}

/// Drops capabilities that affect the host. Every process that enters a VM must do this first,
/// because its root user is also root on the host.
pub fn drop_capabilities() -> Result<()> {
    for capability in DROPPED {
        remove_capability_from_bounding_set(*capability).context("cannot drop a capability")?;
    }
    Ok(())
}

fn wait_for_nics(vm_dir: &Path) -> Result<()> {
    let started = Instant::now();
    while !vm_dir.join(NICS_READY).exists() {
        if started.elapsed() > Duration::from_secs(60) {
            bail!("the NICs were not attached");
        }
        thread::sleep(Duration::from_millis(20));
    }
    Ok(())
}

/// Mounts the system disk, which is an overlay on the guest image.
fn mount_root(launch: &Launch, vm_dir: &Path, root: &Path) -> Result<()> {
    let mut options = OsString::from("lowerdir=");
    if let Some(programs) = &launch.kubernetes {
        options.push(programs);
        options.push(":");
    }
    options.push(&launch.image_root);
    options.push(",upperdir=");
    options.push(vm_dir.join("upper"));
    options.push(",workdir=");
    options.push(vm_dir.join("work"));
    let options = std::ffi::CString::new(options.into_encoded_bytes())?;
    mount(
        "overlay",
        root,
        "overlay",
        MountFlags::empty(),
        Some(options.as_c_str()),
    )
    .context("overlay of the system disk")?;
    for name in PLAIN_DIRS {
        let target = root.join("var/lib").join(name);
        fs::create_dir_all(&target)?;
        mount_bind(vm_dir.join("plain").join(name), &target)
            .with_context(|| format!("bind mount of {name}"))?;
    }
    Ok(())
}

fn file_system(kind: &str, target: &Path, flags: MountFlags, data: &str) -> Result<()> {
    fs::create_dir_all(target).with_context(|| format!("mount point {}", target.display()))?;
    let data = std::ffi::CString::new(data)?;
    mount(kind, target, kind, flags, Some(data.as_c_str()))
        .with_context(|| format!("mount of {kind} at {}", target.display()))
}

/// Mounts `/proc`, `/sys` and the control groups. The host's settings are read-only.
fn mount_kernel(launch: &Launch, vm_dir: &Path, root: &Path) -> Result<()> {
    let safe = MountFlags::NOSUID | MountFlags::NOEXEC | MountFlags::NODEV;
    file_system("proc", &root.join("proc"), safe, "")?;
    file_system("sysfs", &root.join("sys"), safe | MountFlags::RDONLY, "")?;

    let settings = root.join("proc/sys");
    mount_bind(&settings, &settings)?;
    // Settings in `net` belong to the network namespace of the VM.
    mount_bind(settings.join("net"), settings.join("net"))?;
    mount_remount(&settings, MountFlags::BIND | MountFlags::RDONLY | safe, "")
        .context("read-only /proc/sys")?;
    let values = vm_dir.join("settings");
    fs::create_dir_all(&values)?;
    for (name, value) in KERNEL_SETTINGS {
        let file = values.join(name.replace('/', "."));
        fs::write(&file, format!("{value}\n"))?;
        mount_bind(&file, settings.join(name)).with_context(|| format!("setting {name}"))?;
    }
    let sysrq = root.join("proc/sysrq-trigger");
    if sysrq.exists() {
        mount_bind("/dev/null", &sysrq)?;
    }

    let groups = root.join("sys/fs/cgroup");
    if launch.has_cgroup_v2() {
        return file_system("cgroup2", &groups, safe, "");
    }
    mount(
        "tmpfs",
        &groups,
        "tmpfs",
        MountFlags::empty(),
        Some(c"mode=755"),
    )?;
    for name in &launch.hierarchies {
        let (kind, data) = match name.as_str() {
            "unified" => ("cgroup2", String::new()),
            "systemd" => ("cgroup", "none,name=systemd".to_owned()),
            controllers => ("cgroup", controllers.to_owned()),
        };
        file_system(kind, &groups.join(name), safe, &data)?;
    }
    mount_remount(&groups, MountFlags::RDONLY, "mode=755").context("read-only /sys/fs/cgroup")?;
    Ok(())
}

/// Puts the shares where the image's substitute for `mount.nfs` finds them.
fn mount_shares(launch: &Launch, root: &Path) -> Result<()> {
    for (address, directory) in launch
        .shares
        .iter()
        .filter(|(_, directory)| directory.is_dir())
    {
        let target = root.join("run/shares").join(address);
        fs::create_dir_all(&target)?;
        mount_bind(directory, &target).with_context(|| format!("share {address}"))?;
    }
    Ok(())
}

/// Mounts `/dev`, `/run` and `/tmp`.
fn mount_devices(launch: &Launch, root: &Path) -> Result<()> {
    let dev = root.join("dev");
    file_system("tmpfs", &dev, MountFlags::NOSUID, "mode=755,size=1m")?;
    for (name, mode, major, minor) in [
        ("null", 0o666, 1, 3),
        ("zero", 0o666, 1, 5),
        ("full", 0o666, 1, 7),
        ("random", 0o666, 1, 8),
        ("urandom", 0o666, 1, 9),
        ("kmsg", 0o600, 1, 11),
        ("tty", 0o666, 5, 0),
        ("fuse", 0o666, 10, 229),
        ("loop-control", 0o600, 10, 237),
    ] {
        node(
            &dev.join(name),
            rustix::fs::FileType::CharacterDevice,
            mode,
            major,
            minor,
        )?;
    }
    fs::create_dir_all(dev.join("net"))?;
    node(
        &dev.join("net/tun"),
        rustix::fs::FileType::CharacterDevice,
        0o666,
        10,
        200,
    )?;
    fs::create_dir_all(dev.join("disk/by-id"))?;
    for disk in &launch.disks {
        disk.show(&dev)?;
    }
    for minor in 0..LOOP_DEVICES {
        disk::create_node(&dev.join(format!("loop{minor}")), minor)?;
    }
    file_system(
        "devpts",
        &dev.join("pts"),
        MountFlags::NOSUID | MountFlags::NOEXEC,
        "newinstance,ptmxmode=0666,mode=620,gid=5",
    )?;
    file_system(
        "tmpfs",
        &dev.join("shm"),
        MountFlags::NOSUID | MountFlags::NODEV,
        "mode=1777",
    )?;
    file_system(
        "mqueue",
        &dev.join("mqueue"),
        MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC,
        "",
    )?;
    for (target, link) in [
        ("pts/ptmx", "ptmx"),
        ("/proc/self/fd", "fd"),
        ("fd/0", "stdin"),
        ("fd/1", "stdout"),
        ("fd/2", "stderr"),
    ] {
        std::os::unix::fs::symlink(target, dev.join(link))?;
    }
    let console = dev.join("console");
    fs::File::create(&console)?;
    mount_bind(&launch.console, &console).context("console")?;
    file_system(
        "tmpfs",
        &root.join("run"),
        MountFlags::NOSUID | MountFlags::NODEV,
        "mode=755",
    )?;
    file_system(
        "tmpfs",
        &root.join("tmp"),
        MountFlags::NOSUID | MountFlags::NODEV,
        "mode=1777",
    )
}

fn node(path: &Path, kind: rustix::fs::FileType, mode: u32, major: u32, minor: u32) -> Result<()> {
    mknodat(
        rustix::fs::CWD,
        path,
        kind,
        Mode::from_raw_mode(mode),
        makedev(major, minor),
    )
    .and_then(|()| rustix::fs::chmod(path, Mode::from_raw_mode(mode)))
    .with_context(|| format!("device node {}", path.display()))
}

/// Changes the root file system, and unmounts that of the host.
fn enter_root(root: &Path) -> io::Result<()> {
    // With the same path twice, the old root needs no mount point in the new one (`pivot_root(2)`).
    std::env::set_current_dir(root)?;
    pivot_root(".", ".")?;
    unmount(".", UnmountFlags::DETACH)?;
    std::env::set_current_dir("/")?;
    // The kubelet requires mount propagation to containers.
    mount_change(
        "/",
        MountPropagationFlags::SHARED | MountPropagationFlags::REC,
    )?;
    Ok(())
}
