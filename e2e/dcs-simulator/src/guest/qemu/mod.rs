//! QEMU guests: each VM is a process that boots the disk image of its VM template.
//!
//! ```text
//! <data>/qemu/<id>/   system.qcow2      changes to the disk image
//!                     agent, monitor    sockets of the guest agent and of QEMU
//!                     console.log       output of the serial port
//! ```

pub mod agent;
mod hot_plug;
mod machine;
mod socket;

use std::{
    collections::{BTreeSet, HashMap},
    fs,
    path::{Path, PathBuf},
    process::Stdio,
    sync::Arc,
    time::Duration,
};

use anyhow::{Context, Result};
use futures::future::{BoxFuture, FutureExt, join_all};
use guest_platform::{
    GuestDisk, GuestError, GuestEvent, GuestPlatform, GuestSpec, PowerOff, StopReason,
};
use parking_lot::Mutex;
use serde_json::json;
use tokio::{
    process::{Child, Command},
    sync::mpsc,
    time::timeout,
};
use tokio_util::sync::CancellationToken;
use tracing::warn;

pub use self::machine::has_kvm;
use self::socket::Socket;
use super::sandbox::{check_id, command, console, network};

/// Time in which a guest must shut down, also with software emulation.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(600);
/// Interval at which the guest agent is asked for addresses.
const TOOLS_INTERVAL: Duration = Duration::from_secs(10);
/// Number of console lines in the error of a failed start.
const FAILURE_LINES: usize = 5;

/// Returns the directory of a VM, which exists from its first start until it is deleted.
pub fn directory(data_dir: &Path, id: &str) -> PathBuf {
    data_dir.join("qemu").join(id)
}

/// The platform for QEMU guests.
#[derive(Clone)]
pub struct QemuGuests {
    data_dir: PathBuf,
    bridge: String,
    running: Arc<Mutex<HashMap<String, RunningVm>>>,
    events: mpsc::Sender<GuestEvent>,
}

/// A VM that is powered on.
#[derive(Clone, Default)]
struct RunningVm {
    /// Ends the process.
    kill: CancellationToken,
    /// Is cancelled when the process has ended and the NICs are deleted.
    off: CancellationToken,
}

impl QemuGuests {
    /// Creates the platform. The NICs of its guests are connected to the bridge.
    pub fn new(data_dir: &Path, bridge: &str, events: mpsc::Sender<GuestEvent>) -> Result<Self> {
        let data_dir = data_dir.canonicalize().context("data directory")?;
        fs::create_dir_all(directory(&data_dir, ""))?;
        Ok(Self {
            data_dir,
            bridge: bridge.to_owned(),
            running: Arc::default(),
            events,
        })
    }

    /// Whether a VM has been started here.
    pub fn has(&self, id: &str) -> bool {
        check_id(id).is_ok() && directory(&self.data_dir, id).is_dir()
    }

    /// Sends a command to the monitor of a VM, if it runs.
    async fn command(
        &self,
        id: &str,
        command: &str,
        arguments: serde_json::Value,
    ) -> Result<(), GuestError> {
        if let Some(mut monitor) = self.monitor(id).await? {
            monitor.call(command, arguments).await?;
        }
        Ok(())
    }

    async fn monitor(&self, id: &str) -> Result<Option<Socket>> {
        if !self.running.lock().contains_key(id) {
            return Ok(None);
        }
        let mut monitor = Socket::connect(&directory(&self.data_dir, id).join("monitor")).await?;
        monitor.call("qmp_capabilities", json!({})).await?;
        Ok(Some(monitor))
    }

    async fn start(&self, spec: &GuestSpec) -> Result<Child> {
        let dir = directory(&self.data_dir, &spec.id);
        let image = spec
            .boot_disk
            .as_ref()
            .context("its VM template has no disk image; import one")?;
        fs::create_dir_all(&dir)?;
        command::output(Command::new("qemu-img").args(machine::system_disk(spec, image, &dir)?))
            .await?;
        for nic in &spec.nics {
            network::attach_tap(&self.bridge, &spec.id, nic.index).await?;
        }
        let (output, input) = std::io::pipe()?;
        // The guest ends with a killed simulator.
        let child = Command::new("setpriv")
            .args(["--pdeathsig=KILL", "qemu-system-x86_64"])
            .args(machine::arguments(spec, image, has_kvm()))
            .current_dir(&dir)
            .stdin(Stdio::null())
            .stdout(input.try_clone()?)
            .stderr(input)
            // Otherwise Ctrl-C would kill the VM before the simulator saves its state.
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .context("cannot start setpriv (package util-linux)")?;
        tokio::task::spawn_blocking(move || {
            console::copy(output.into(), &dir.join("console.log"), drop)
        });
        Ok(child)
    }

    /// Reports the guest's addresses until it stops, and returns the reason.
    async fn watch(&self, spec: &GuestSpec, vm: &RunningVm, mut child: Child) -> StopReason {
        let status = tokio::select! {
            status = child.wait() => status,
            never = self.report_tools(spec) => match never {},
            () = vm.kill.cancelled() => {
                // Fails if the process has ended.
                let _ = child.kill().await;
                return StopReason::Killed;
            }
        };
        match status.ok().and_then(|status| status.code()) {
            Some(0) => StopReason::PoweredOffInside,
            Some(_) => StopReason::BootFailed(self.console(&spec.id, FAILURE_LINES).join("\n")),
            None => StopReason::Killed,
        }
    }

    async fn report_tools(&self, spec: &GuestSpec) -> std::convert::Infallible {
        let mut last = None;
        loop {
            // The agent does not respond while the guest boots.
            if let Ok(event) = agent::report(&directory(&self.data_dir, &spec.id), spec).await
                && last.replace(event.clone()).as_ref() != Some(&event)
            {
                // Fails during shutdown only.
                let _ = self.events.send(event).await;
            }
            tokio::time::sleep(TOOLS_INTERVAL).await;
        }
    }

    async fn release(&self, spec: &GuestSpec, vm: &RunningVm) {
        for nic in &spec.nics {
            network::detach(&spec.id, nic.index).await;
        }
        self.running.lock().remove(&spec.id);
        vm.off.cancel();
    }
}

impl GuestPlatform for QemuGuests {
    fn power_on(&self, spec: GuestSpec) -> BoxFuture<'_, Result<(), GuestError>> {
        async move {
            check_id(&spec.id)?;
            if self.running.lock().contains_key(&spec.id) {
                return Err(GuestError::AlreadyRunning(spec.id));
            }
            let vm = RunningVm::default();
            self.running.lock().insert(spec.id.clone(), vm.clone());
            let child = match self.start(&spec).await {
                Ok(child) => child,
                Err(error) => {
                    self.release(&spec, &vm).await;
                    return Err(error.context(format!("start of VM {}", spec.id)).into());
                }
            };
            let guests = self.clone();
            tokio::spawn(async move {
                let reason = guests.watch(&spec, &vm, child).await;
                guests.release(&spec, &vm).await;
                guests
                    .events
                    .send(GuestEvent::Stopped {
                        id: spec.id,
                        reason,
                    })
                    .await
            });
            Ok(())
        }
        .boxed()
    }

    fn power_off<'a>(
        &'a self,
        id: &'a str,
        how: PowerOff,
    ) -> BoxFuture<'a, Result<(), GuestError>> {
        async move {
            let Some(vm) = self.running.lock().get(id).cloned() else {
                return Ok(());
            };
            match how {
                PowerOff::Safe => agent::shut_down(&directory(&self.data_dir, id)).await?,
                PowerOff::Force => vm.kill.cancel(),
            }
            let ended = timeout(SHUTDOWN_TIMEOUT, vm.off.cancelled()).await;
            ended.map_err(|_| GuestError::ShutdownTimeout(id.to_owned(), SHUTDOWN_TIMEOUT))
        }
        .boxed()
    }

    fn change_cdrom<'a>(
        &'a self,
        id: &'a str,
        medium: Option<PathBuf>,
    ) -> BoxFuture<'a, Result<(), GuestError>> {
        match medium {
            Some(file) => self.command(
                id,
                "blockdev-change-medium",
                json!({"id": "cd", "filename": file, "format": "raw"}),
            ),
            None => self.command(id, "eject", json!({"id": "cd", "force": true})),
        }
        .boxed()
    }

    fn change_disks<'a>(&'a self, spec: &'a GuestSpec) -> BoxFuture<'a, Result<(), GuestError>> {
        async move {
            if let Some(mut monitor) = self.monitor(&spec.id).await? {
                hot_plug::change(&mut monitor, &spec.disks).await?;
            }
            Ok(())
        }
        .boxed()
    }

    fn resize_disk<'a>(
        &'a self,
        id: &'a str,
        disk: &'a GuestDisk,
    ) -> BoxFuture<'a, Result<(), GuestError>> {
        let arguments =
            json!({"device": format!("disk{}", disk.volume_id), "size": disk.size_bytes});
        self.command(id, "block_resize", arguments).boxed()
    }

    fn destroy<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<(), GuestError>> {
        async move {
            if self.has(id) {
                self.power_off(id, PowerOff::Force).await?;
                fs::remove_dir_all(directory(&self.data_dir, id))
                    .with_context(|| format!("system disk of {id}"))?;
            }
            Ok(())
        }
        .boxed()
    }

    fn keep_only<'a>(
        &'a self,
        known: &'a BTreeSet<String>,
    ) -> BoxFuture<'a, Result<(), GuestError>> {
        async move {
            for entry in fs::read_dir(directory(&self.data_dir, ""))
                .context("directory of QEMU guests")?
                .flatten()
            {
                let id = entry.file_name().to_string_lossy().into_owned();
                if !known.contains(&id) {
                    self.destroy(&id).await?;
                }
            }
            Ok(())
        }
        .boxed()
    }

    fn console(&self, id: &str, lines: usize) -> Vec<String> {
        let log = directory(&self.data_dir, id).join("console.log");
        if self.has(id) {
            console::tail(&log, lines)
        } else {
            Vec::new()
        }
    }

    fn shutdown(&self) -> BoxFuture<'_, ()> {
        async move {
            let ids: Vec<String> = self.running.lock().keys().cloned().collect();
            let results = join_all(ids.iter().map(|id| self.power_off(id, PowerOff::Force))).await;
            for error in results.into_iter().filter_map(Result::err) {
                warn!(%error, "Cannot power a VM off.");
            }
        }
        .boxed()
    }
}
