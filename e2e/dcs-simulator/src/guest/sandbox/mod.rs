//! Sandboxes: each VM is a set of Linux namespaces in which systemd boots.
//!
//! ```text
//! <data>/guests/<id>/   upper/ work/ plain/   system disk
//!                       root/                 its mount point, in the namespace of the VM
//!                       medium/               content of the CD-ROM
//!                       launch.json           settings for the first process
//!                       console.log
//! ```
//! Sandboxes do not isolate hostile code.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    process::Stdio,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use futures::future::{BoxFuture, FutureExt};
use guest_platform::{
    GuestDisk, GuestError, GuestEvent, GuestPlatform, GuestSpec, PowerOff, StopReason,
};
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process};
use tokio::{
    process::{Child, Command},
    sync::{mpsc, watch},
};
use tracing::{debug, warn};

use super::image::ImageDir;

mod cgroup;
pub mod clean;
pub(crate) mod command;
pub(super) mod console;
mod disk;
pub mod exec;
mod first_boot;
pub mod launch;
pub(super) mod network;
pub mod single;
mod system_disk;
mod tools;

use cgroup::SiteGroups;
use disk::{Device, Plugged};
use launch::Launch;

/// Time in which a guest must shut down. systemd kills its services after 90 s.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(150);
/// Interval at which the addresses of a booting VM are read.
const TOOLS_BOOT_INTERVAL: Duration = Duration::from_millis(500);
/// The same for a running VM.
const TOOLS_INTERVAL: Duration = Duration::from_secs(5);
/// Number of intervals after which the report is updated even if the addresses are the same.
const TOOLS_RESYNC: u32 = 24;
/// Number of console lines in the error of a failed boot.
const FAILURE_LINES: usize = 15;
/// Required limit of inotify instances. A control plane VM uses up to 30.
const INOTIFY_INSTANCES: u64 = 8192;

/// Settings of sandboxes.
#[derive(Clone, Debug)]
pub struct SandboxConfig {
    /// Data directory of the site.
    pub data_dir: PathBuf,
    /// Guest image.
    pub image: ImageDir,
    /// Bridge for the NICs.
    pub bridge: String,
    /// Path of `basalt-dcs-simulator`, which starts VMs (see [`launch`]).
    pub launcher: PathBuf,
    /// The directory of each NFS share by its address.
    pub shares: BTreeMap<String, PathBuf>,
}

/// The platform for sandboxes.
#[derive(Clone)]
pub struct SandboxGuests {
    site: Arc<Site>,
}

struct Site {
    config: SandboxConfig,
    groups: SiteGroups,
    running: Mutex<HashMap<String, Arc<RunningVm>>>,
    /// VMs that are powered on, and whose first boot waits for a medium.
    waiting: Mutex<HashMap<String, GuestSpec>>,
    events: mpsc::Sender<GuestEvent>,
}

/// A VM that is powered on.
struct RunningVm {
    /// PID of its first process, or 0 before that is started.
    init: watch::Sender<i32>,
    /// Whether it was powered off by force.
    is_killed: AtomicBool,
    /// Becomes true when all of its resources are released.
    is_off: watch::Sender<bool>,
    disks: tokio::sync::Mutex<Plugged>,
}

impl SandboxGuests {
    /// Creates the platform for a site. Stops the VMs of a killed simulator.
    pub async fn start(config: SandboxConfig, events: mpsc::Sender<GuestEvent>) -> Result<Self> {
        xtask::root::use_system_umask();
        xtask::host::load_modules()?;
        let guests = config.data_dir.join("guests");
        fs::create_dir_all(&guests).with_context(|| format!("directory {}", guests.display()))?;
        let config = SandboxConfig {
            data_dir: config.data_dir.canonicalize().context("data directory")?,
            ..config
        };
        for removed in clean::clean(&config.data_dir).await? {
            warn!(removed, "Removed leftovers of an earlier run.");
        }
        let groups = SiteGroups::create(&config.data_dir).context("control groups")?;
        raise_inotify_limit();
        Ok(Self {
            site: Arc::new(Site {
                config,
                groups,
                running: Mutex::default(),
                waiting: Mutex::default(),
                events,
            }),
        })
    }
}

/// Raises the limit of the host, which many VMs would exceed.
fn raise_inotify_limit() {
    let path = "/proc/sys/fs/inotify/max_user_instances";
    let now: u64 = fs::read_to_string(path)
        .ok()
        .and_then(|text| text.trim().parse().ok())
        .unwrap_or_default();
    if now < INOTIFY_INSTANCES
        && let Err(error) = fs::write(path, INOTIFY_INSTANCES.to_string())
    {
        warn!(
            limit = now,
            %error,
            "Cannot raise fs.inotify.max_user_instances, so few VMs are possible."
        );
    }
}

impl Site {
    fn vm_dir(&self, id: &str) -> PathBuf {
        self.config.data_dir.join("guests").join(id)
    }

    /// Returns the IDs of all VMs that have a directory.
    fn vms_on_disk(&self) -> Result<Vec<String>> {
        let guests = self.config.data_dir.join("guests");
        let names = fs::read_dir(&guests).and_then(|entries| {
            entries
                .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
                .collect()
        });
        names.with_context(|| guests.display().to_string())
    }

    async fn send(&self, event: GuestEvent) {
        // Fails during shutdown only.
        let _ = self.events.send(event).await;
    }

    async fn power_on(self: &Arc<Self>, spec: GuestSpec) -> Result<(), GuestError> {
        let id = spec.id.clone();
        check_id(&id)?;
        if first_boot::waits_for_medium(&spec, &self.vm_dir(&id)) {
            self.waiting.lock().insert(id, spec);
            return Ok(());
        }
        let vm = Arc::new(RunningVm {
            init: watch::Sender::new(0),
            is_killed: AtomicBool::new(false),
            is_off: watch::Sender::new(false),
            disks: tokio::sync::Mutex::default(),
        });
        {
            let mut running = self.running.lock();
            if running.contains_key(&id) {
                return Err(GuestError::AlreadyRunning(id));
            }
            running.insert(id.clone(), vm.clone());
        }
        // A separate task continues if the caller stops waiting.
        let site = self.clone();
        let started = tokio::spawn(async move {
            let mut resources = Resources::default();
            match site.start(&spec, &vm, &mut resources).await {
                Ok(child) => {
                    tokio::spawn(site.clone().wait(spec, vm, child, resources));
                    Ok(())
                }
                Err(error) => {
                    site.release(&spec, &vm, &resources).await;
                    site.running.lock().remove(&spec.id);
                    vm.is_off.send_replace(true);
                    Err(error.context(format!("start of VM {}", spec.id)))
                }
            }
        });
        Ok(started.await.context("start of a VM")??)
    }

    /// Starts the first process of a VM. Adds all used resources of the host to `resources`.
    async fn start(
        self: &Arc<Self>,
        spec: &GuestSpec,
        vm: &RunningVm,
        resources: &mut Resources,
    ) -> Result<Child> {
        let dir = self.vm_dir(&spec.id);
        system_disk::prepare(&dir, spec.disks.iter().find(|disk| disk.system))
            .context("system disk")?;
        remove_start_files(&dir).context("directory")?;
        let medium =
            first_boot::extract(spec.cdrom.as_deref(), &dir.join("medium")).context("CD-ROM")?;
        let mut disks = vm.disks.lock().await;
        for (name, data) in disk::names(&spec.disks) {
            let minor = disk::attach(&data.path).await?;
            disks.devices.push(Device {
                name,
                minor,
                serial: data.serial.clone(),
            });
        }
        resources.has_groups = true;
        let groups = self.groups.add(&spec.id, spec.cpus, spec.memory_mb)?;
        let console = console::create().context("console")?;
        let launch = Launch {
            image_root: self.config.image.root(),
            kubernetes: self.config.image.kubernetes(&spec.image),
            groups,
            hierarchies: self.groups.names(),
            disks: disks.devices.clone(),
            console: console.path.clone(),
            shares: self.config.shares.clone(),
            medium,
        };
        fs::write(
            dir.join(launch::LAUNCH),
            serde_json::to_vec_pretty(&launch)?,
        )
        .context("launch file")?;
        let child = spawn(&self.config.launcher, &dir, &console).context("first process")?;
        drop(console.slave);
        self.clone().read_console(spec.id.clone(), console.master);

        let log = || console::tail(&dir.join("console.log"), FAILURE_LINES).join("\n");
        let init = first_process(&child)
            .await
            .with_context(|| format!("first process: {}", log()))?;
        vm.init.send_replace(init);
        for nic in &spec.nics {
            network::attach(&self.config.bridge, &spec.id, nic, init).await?;
        }
        fs::write(dir.join(launch::NICS_READY), "")?;
        Ok(child)
    }

    /// Waits until a VM stops, and releases its resources.
    async fn wait(
        self: Arc<Self>,
        spec: GuestSpec,
        vm: Arc<RunningVm>,
        mut child: Child,
        resources: Resources,
    ) {
        let init = *vm.init.borrow();
        let tools = tokio::spawn(self.clone().report_tools(spec.id.clone(), init));
        let dev = dev_of(&vm)
            .await
            .ok()
            .and_then(|dev| fs::metadata(dev).ok());
        vm.disks.lock().await.dev_number = dev.map(|dev| dev.dev());
        let status = child.wait().await;
        tools.abort();
        debug!(vm = spec.id, ?status, "Guest has stopped.");
        self.release(&spec, &vm, &resources).await;
        let code = status.ok().and_then(|status| status.code());
        let dir = self.vm_dir(&spec.id);
        let reason = match code {
            _ if vm.is_killed.load(Ordering::SeqCst) => StopReason::Killed,
            Some(launch::BOOT_FAILED) => StopReason::BootFailed(boot_failure(&dir)),
            Some(0) => StopReason::PoweredOffInside,
            _ => StopReason::Killed,
        };
        self.running.lock().remove(&spec.id);
        vm.is_off.send_replace(true);
        self.send(GuestEvent::Stopped {
            id: spec.id,
            reason,
        })
        .await;
    }

    async fn release(&self, spec: &GuestSpec, vm: &RunningVm, resources: &Resources) {
        if resources.has_groups {
            let groups = self.groups.clone();
            let id = spec.id.clone();
            let removed = tokio::task::spawn_blocking(move || groups.remove(&id)).await;
            if let Ok(Err(error)) = removed {
                warn!(vm = spec.id, %error, "Cannot remove the control groups of a VM.");
            }
        }
        for nic in &spec.nics {
            network::detach(&spec.id, nic.index).await;
        }
        for minor in vm.disks.lock().await.take().await {
            if let Err(error) = disk::detach(minor).await {
                warn!(vm = spec.id, %error, "Cannot detach a disk.");
            }
        }
    }

    fn read_console(self: Arc<Self>, id: String, master: std::os::fd::OwnedFd) {
        let log = self.vm_dir(&id).join("console.log");
        tokio::task::spawn_blocking(move || {
            let copied = console::copy(master, &log, |line| {
                // The event is dropped if the channel is full. The log contains all lines.
                let _ = self.events.try_send(GuestEvent::Console {
                    id: id.clone(),
                    line,
                });
            });
            if let Err(error) = copied {
                warn!(vm = id, %error, "Cannot write the log of a console.");
            }
        });
    }

    async fn report_tools(self: Arc<Self>, id: String, init: i32) {
        let mut last = None;
        let mut last_addresses = String::new();
        let mut count = 0;
        loop {
            let addresses = tools::address_fingerprint(init);
            count += 1;
            let is_due = addresses != last_addresses || last.is_none() || count >= TOOLS_RESYNC;
            if !addresses.is_empty() && is_due {
                last_addresses = addresses;
                count = 0;
                match tools::report(init).await {
                    Ok(report) if report.is_up() && last.as_ref() != Some(&report) => {
                        last = Some(report.clone());
                        let tools::Report {
                            hostname,
                            addresses,
                        } = report;
                        self.send(GuestEvent::ToolsRunning {
                            id: id.clone(),
                            addresses,
                            hostname,
                        })
                        .await;
                    }
                    Ok(_) => {}
                    Err(error) => debug!(vm = id, %error, "Cannot read the report of guest tools."),
                }
            }
            tokio::time::sleep(if last.is_some() {
                TOOLS_INTERVAL
            } else {
                TOOLS_BOOT_INTERVAL
            })
            .await;
        }
    }

    async fn power_off(&self, id: &str, how: PowerOff) -> Result<(), GuestError> {
        self.waiting.lock().remove(id);
        let vm = self.running.lock().get(id).cloned();
        let Some(vm) = vm else { return Ok(()) };
        let timeout = match how {
            PowerOff::Safe => SHUTDOWN_TIMEOUT,
            PowerOff::Force => Duration::from_secs(30),
        };
        let mut is_off = vm.is_off.subscribe();
        let end = tokio::time::Instant::now() + timeout;
        while tokio::time::Instant::now() < end {
            let init = *vm.init.borrow();
            // A starting VM has no process yet, or its systemd ignores the signal. It is sent
            // again.
            if init != 0 {
                self.signal(id, &vm, init, how).await?;
            }
            let pause = if init == 0 {
                Duration::from_millis(100)
            } else {
                Duration::from_secs(10)
            };
            if tokio::time::timeout(pause, is_off.wait_for(|is_off| *is_off))
                .await
                .is_ok()
            {
                return Ok(());
            }
        }
        Err(GuestError::ShutdownTimeout(id.to_owned(), timeout))
    }

    async fn signal(&self, id: &str, vm: &RunningVm, init: i32, how: PowerOff) -> Result<()> {
        match how {
            // systemd powers off after SIGRTMIN+4.
            PowerOff::Safe => {
                let sent =
                    command::output(Command::new("kill").args(["-s", "38", &init.to_string()]))
                        .await;
                // An error is expected if the process has ended.
                if Path::new(&format!("/proc/{init}")).exists() {
                    sent?;
                }
            }
            PowerOff::Force => {
                vm.is_killed.store(true, Ordering::SeqCst);
                if let Some(pid) = Pid::from_raw(init) {
                    // Fails if the process has ended.
                    let _ = kill_process(pid, Signal::KILL);
                }
                // Other processes can remain after the first one was killed.
                let groups = self.groups.clone();
                let id = id.to_owned();
                tokio::task::spawn_blocking(move || groups.remove(&id))
                    .await?
                    .context("power-off")?;
            }
        }
        Ok(())
    }

    async fn destroy(&self, id: &str) -> Result<(), GuestError> {
        check_id(id)?;
        self.power_off(id, PowerOff::Force).await?;
        let dir = self.vm_dir(id);
        match tokio::task::spawn_blocking(move || fs::remove_dir_all(dir)).await {
            Ok(Err(error)) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(anyhow::Error::from(error)
                    .context(format!("system disk of VM {id}"))
                    .into())
            }
            _ => Ok(()),
        }
    }
}

/// Resources of the host that a VM uses.
#[derive(Default)]
struct Resources {
    has_groups: bool,
}

/// Checks that an ID can be used as the name of a directory.
pub(super) fn check_id(id: &str) -> Result<()> {
    let is_allowed = |character: char| character.is_ascii_alphanumeric() || character == '-';
    ensure!(
        !id.is_empty() && id.chars().all(is_allowed),
        "`{id}` has other characters than letters, digits and `-`"
    );
    Ok(())
}

/// Removes files of the last start that would affect the next one.
fn remove_start_files(dir: &Path) -> std::io::Result<()> {
    for name in [launch::NICS_READY, launch::FAILURE] {
        match fs::remove_file(dir.join(name)) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

fn spawn(launcher: &Path, dir: &Path, console: &console::Console) -> std::io::Result<Child> {
    Command::new(launcher)
        .arg("guest-enter")
        .arg(dir)
        .stdin(Stdio::from(console.slave.try_clone()?))
        .stdout(Stdio::from(console.slave.try_clone()?))
        .stderr(Stdio::from(console.slave.try_clone()?))
        // Otherwise Ctrl-C would kill the VM before the simulator saves its state.
        .process_group(0)
        .kill_on_drop(true)
        .spawn()
}

/// Returns the PID of the process that `unshare` forks.
async fn first_process(child: &Child) -> Option<i32> {
    let parent = child.id()?;
    for _ in 0..200 {
        let children = fs::read_to_string(format!("/proc/{parent}/task/{parent}/children"))
            .unwrap_or_default();
        if let Some(pid) = children
            .split_whitespace()
            .next()
            .and_then(|pid| pid.parse().ok())
        {
            return Some(pid);
        }
        tokio::time::sleep(Duration::from_millis(25)).await;
    }
    None
}

/// Returns the `/dev` of a guest. Until systemd runs, its first process has that of the host.
async fn dev_of(vm: &RunningVm) -> Result<PathBuf> {
    for _ in 0..300 {
        let process = PathBuf::from(format!("/proc/{}", *vm.init.borrow()));
        if fs::read_to_string(process.join("comm"))?.trim() == "systemd" {
            return Ok(process.join("root/dev"));
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    anyhow::bail!("the guest has not booted")
}

fn boot_failure(dir: &Path) -> String {
    let reason = fs::read_to_string(dir.join(launch::FAILURE)).unwrap_or_default();
    let console = console::tail(&dir.join("console.log"), FAILURE_LINES).join("\n");
    format!("{reason}\n{console}").trim().to_owned()
}

impl GuestPlatform for SandboxGuests {
    fn power_on(&self, spec: GuestSpec) -> BoxFuture<'_, Result<(), GuestError>> {
        async move { self.site.power_on(spec).await }.boxed()
    }

    fn power_off<'a>(
        &'a self,
        id: &'a str,
        how: PowerOff,
    ) -> BoxFuture<'a, Result<(), GuestError>> {
        self.site.power_off(id, how).boxed()
    }

    fn change_cdrom<'a>(
        &'a self,
        id: &'a str,
        cdrom: Option<PathBuf>,
    ) -> BoxFuture<'a, Result<(), GuestError>> {
        let waiting = self.site.waiting.lock().remove(id);
        match waiting {
            Some(spec) => self.power_on(GuestSpec { cdrom, ..spec }),
            None => std::future::ready(Ok(())).boxed(),
        }
    }

    fn change_disks<'a>(&'a self, spec: &'a GuestSpec) -> BoxFuture<'a, Result<(), GuestError>> {
        async move {
            if let Some(waiting) = self.site.waiting.lock().get_mut(&spec.id) {
                waiting.disks.clone_from(&spec.disks);
            }
            let Some(vm) = self.site.running.lock().get(&spec.id).cloned() else {
                return Ok(());
            };
            let dev = dev_of(&vm).await?;
            Ok(vm.disks.lock().await.change(&dev, &spec.disks).await?)
        }
        .boxed()
    }

    fn resize_disk<'a>(
        &'a self,
        id: &'a str,
        disk: &'a GuestDisk,
    ) -> BoxFuture<'a, Result<(), GuestError>> {
        async move {
            let Some(vm) = self.site.running.lock().get(id).cloned() else {
                return Ok(());
            };
            Ok(vm.disks.lock().await.resize(disk).await?)
        }
        .boxed()
    }

    fn destroy<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<(), GuestError>> {
        self.site.destroy(id).boxed()
    }

    fn keep_only<'a>(
        &'a self,
        known: &'a BTreeSet<String>,
    ) -> BoxFuture<'a, Result<(), GuestError>> {
        async move {
            for id in self.site.vms_on_disk()? {
                if !known.contains(&id) && check_id(&id).is_ok() {
                    self.site.destroy(&id).await?;
                }
            }
            Ok(())
        }
        .boxed()
    }

    fn console(&self, id: &str, lines: usize) -> Vec<String> {
        if check_id(id).is_err() {
            return Vec::new();
        }
        console::tail(&self.site.vm_dir(id).join("console.log"), lines)
    }

    fn shutdown(&self) -> BoxFuture<'_, ()> {
        async move {
            let ids: Vec<String> = self.site.running.lock().keys().cloned().collect();
            let ends = ids
                .iter()
                .map(|id| self.site.power_off(id, PowerOff::Force));
            for result in futures::future::join_all(ends).await {
                if let Err(error) = result {
                    warn!(%error, "Cannot power a VM off.");
                }
            }
        }
        .boxed()
    }
}
