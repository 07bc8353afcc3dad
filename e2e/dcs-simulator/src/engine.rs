//! Runs a site: advances its time, and applies its effects to guests and files.

use std::{
    collections::BTreeSet,
    fs::{self, OpenOptions},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::Context;
use guest_platform::{
    BootDisk, GuestDisk, GuestError, GuestEvent, GuestNic, GuestPlatform, GuestSpec, PowerOff,
    StopReason, clock::Clock, contents::Contents, faults::FaultInjection,
};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::{
    sync::{Notify, mpsc},
    time::timeout,
};
use tokio_util::sync::CancellationToken;

use crate::{
    audit::Audit,
    faults::Faults,
    site::{Bus, Effect, Firmware, Site, VmId, VmStatus, codes, ovf, power::PowerOffResult},
};

const POWER_ON_TIMEOUT: Duration = Duration::from_secs(120);
/// Longer than the shutdown timeouts of all guest platforms.
const POWER_OFF_TIMEOUT: Duration = Duration::from_secs(900);
/// Maximum time until a change of the clock by the control API takes effect.
const MAX_SLEEP: Duration = Duration::from_millis(500);
/// Folders of the data directory with files of the site's objects.
const FOLDERS: [&str; 3] = ["disks", "files", "uploads"];
/// Interval of DRS migrations in milliseconds.
const DRS_INTERVAL: u64 = 2_000;
/// Field of `state.json` with the state of the guests.
const GUESTS: &str = "guests";
/// Time after which a VM without a guest reports running guest tools.
const TOOLS_DELAY: Duration = Duration::from_millis(200);

pub struct Engine {
    site: Mutex<Site>,
    pub clock: Arc<Clock>,
    pub faults: Mutex<Faults>,
    pub audit: Audit,
    /// Stops the engine and its listeners.
    pub stop: CancellationToken,
    guests: Arc<dyn GuestPlatform>,
    has_guests: bool,
    data_dir: PathBuf,
    /// Notified after each change.
    changed: Notify,
    /// Lets a disk leave one guest before it reaches another.
    plugging: tokio::sync::Mutex<()>,
}

impl Engine {
    /// Creates an engine, which does nothing before [`Engine::run`].
    pub fn new(
        site: Site,
        data_dir: &Path,
        guests: Arc<dyn GuestPlatform>,
        has_guests: bool,
        clock: Arc<Clock>,
    ) -> io::Result<Arc<Self>> {
        for folder in FOLDERS {
            fs::create_dir_all(data_dir.join(folder))?;
        }
        Ok(Arc::new(Self {
            site: Mutex::new(site),
            clock,
            faults: Mutex::default(),
            audit: Audit::open(&data_dir.join("audit.jsonl"))?,
            stop: CancellationToken::new(),
            guests,
            has_guests,
            data_dir: data_dir.to_owned(),
            changed: Notify::new(),
            plugging: tokio::sync::Mutex::default(),
        }))
    }

    /// Calls a function with the current state of the site and its time.
    pub fn with<T>(&self, work: impl FnOnce(&mut Site, u64) -> T) -> T {
        let mut site = self.site.lock();
        let now = self.clock.now();
        site.advance(now);
        let result = work(&mut site, now);
        site.advance(now);
        drop(site);
        self.changed.notify_one();
        result
    }

    /// Returns the backing file of a volume.
    pub fn disk_path(&self, volume: u64) -> PathBuf {
        self.data_dir
            .join("disks")
            .join(format!("volume-{volume}.img"))
    }

    /// Returns the path of an uploaded file.
    pub fn file_path(&self, file: u64) -> PathBuf {
        self.data_dir.join("files").join(format!("{file}.iso"))
    }

    /// Returns the path of an unfinished upload.
    pub fn upload_path(&self, ticket: &str) -> PathBuf {
        self.data_dir.join("uploads").join(ticket)
    }

    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// Returns the last lines of a VM's console.
    pub fn console(&self, vm: u64, lines: usize) -> Vec<String> {
        self.guests.console(&VmId(vm).to_string(), lines)
    }

    /// Returns the faults that can be injected into guests.
    pub fn fault_injection(&self) -> &dyn FaultInjection {
        self.guests.fault_injection()
    }

    /// Runs the site until it is stopped, and powers all guests off.
    pub async fn run(self: Arc<Self>, mut events: mpsc::Receiver<GuestEvent>) {
        let mut last_balance = 0;
        loop {
            // Events are handled before effects: a stopped guest must not be confused with its next
            // start.
            while let Ok(event) = events.try_recv() {
                self.handle(event);
            }
            let (effects, due, now) = {
                let mut site = self.site.lock();
                let now = self.clock.now();
                site.advance(now);
                if now >= last_balance + DRS_INTERVAL {
                    last_balance = now;
                    site.balance(now);
                }
                (std::mem::take(&mut site.effects), site.next_due(), now)
            };
            for effect in &effects {
                self.clone().apply(effect);
            }
            let sleep = due.map_or(MAX_SLEEP, |due| {
                Duration::from_millis(due.saturating_sub(now))
            });
            tokio::select! {
                () = self.stop.cancelled() => break,
                () = self.changed.notified() => {}
                () = tokio::time::sleep(sleep.min(MAX_SLEEP)) => {}
                event = events.recv() => if let Some(event) = event { self.handle(event) },
            }
        }
        // Platforms report the end of their guests, and would block if nothing received it.
        let mut shutdown = self.guests.shutdown();
        loop {
            tokio::select! {
                () = &mut shutdown => break,
                Some(_) = events.recv() => {}
            }
        }
    }

    fn handle(&self, event: GuestEvent) {
        let parse = |id: &str| VmId::parse(id).map(|id| id.0);
        match event {
            GuestEvent::Console { id, line } => tracing::trace!(vm = id, line, "Console."),
            GuestEvent::ToolsRunning {
                id,
                addresses,
                hostname,
            } => {
                if let Some(vm) = parse(&id) {
                    self.with(|site, _| site.tools_running(vm, &addresses, &hostname));
                }
            }
            GuestEvent::Stopped { id, reason } => {
                tracing::info!(vm = id, ?reason, "Guest has stopped.");
                let Some(vm) = parse(&id) else { return };
                self.with(|site, _| match reason {
                    StopReason::PoweredOffInside | StopReason::Killed => site.guest_stopped(vm),
                    StopReason::BootFailed(reason) => site.boot_failed(vm, &reason),
                });
            }
        }
    }

    fn apply(self: Arc<Self>, effect: &Effect) {
        match *effect {
            Effect::BlankDisk { volume, bytes } => {
                report(set_size(&self.disk_path(volume), bytes, true), volume);
            }
            Effect::SizeDisk { volume, bytes, vm } => {
                let path = self.disk_path(volume);
                report(set_size(&path, bytes, false), volume);
                tokio::spawn(async move {
                    let Some(GuestSpec { id, disks, .. }) = vm.and_then(|vm| self.spec(vm)) else {
                        return;
                    };
                    let Some(disk) = disks.iter().find(|disk| disk.path == path) else {
                        return;
                    };
                    if let Err(error) = self.guests.resize_disk(&id, disk).await {
                        tracing::warn!(vm = id, %error, "Cannot show a guest the size of a disk.");
                    }
                });
            }
            Effect::RemoveDisk { volume } => report(remove(&self.disk_path(volume)), volume),
            Effect::RemoveFile { file } => report(remove(&self.file_path(file)), file),
            Effect::VerifyPackage {
                task,
                ref descriptor,
            } => {
                let descriptor = descriptor.clone();
                tokio::spawn(async move {
                    let result =
                        tokio::task::spawn_blocking(move || ovf::verify(&descriptor)).await;
                    let result = result.unwrap_or_else(|error| Err(codes::INTERNAL.because(error)));
                    if let Err(error) = &result {
                        tracing::warn!(task, %error, "Cannot import a package.");
                    }
                    self.with(|site, now| site.package_verified(now, task, result));
                });
            }
            Effect::PowerOn { task, vm } => {
                tokio::spawn(async move {
                    let is_on = self.power_on(vm).await;
                    self.with(|site, now| site.powered_on(now, task, vm, is_on));
                    if is_on && !self.has_guests {
                        self.report_tools(vm).await;
                    }
                });
            }
            Effect::PowerOff { task, vm, safe } => {
                tokio::spawn(async move {
                    let result = self.power_off(vm, safe).await;
                    self.with(|site, now| site.powered_off(now, task, vm, result));
                });
            }
            Effect::ChangeCd { vm } => {
                tokio::spawn(async move {
                    let Some(GuestSpec { id, cdrom, .. }) = self.spec(vm) else {
                        return;
                    };
                    if let Err(error) = self.guests.change_cdrom(&id, cdrom).await {
                        tracing::warn!(vm = id, %error, "Cannot change the medium of a guest.");
                    }
                });
            }
            Effect::ChangeDisks { vm } => drop(tokio::spawn(self.change_disks(vm))),
            Effect::Destroy { vm } => {
                tokio::spawn(async move {
                    let id = VmId(vm).to_string();
                    if let Err(error) = self.guests.destroy(&id).await {
                        tracing::error!(
                            vm = id,
                            %error,
                            "Cannot delete the guest of a deleted VM."
                        );
                    }
                });
            }
        }
    }

    async fn change_disks(self: Arc<Self>, vm: u64) {
        let _turn = self.plugging.lock().await;
        if let Some(spec) = self.spec(vm)
            && let Err(error) = self.guests.change_disks(&spec).await
        {
            tracing::warn!(vm = spec.id, %error, "Cannot change the disks of a guest.");
        }
    }

    async fn power_on(&self, vm: u64) -> bool {
        let Some(spec) = self.spec(vm) else {
            return false;
        };
        let id = spec.id.clone();
        for disk in &spec.disks {
            // The creation of a backing file can have failed before.
            if let Err(error) = set_size(&disk.path, disk.size_bytes, false) {
                tracing::error!(vm = id, %error, "Cannot create a backing file.");
                return false;
            }
        }
        match timeout(POWER_ON_TIMEOUT, self.guests.power_on(spec)).await {
            Ok(Ok(()) | Err(GuestError::AlreadyRunning(_))) => true,
            Ok(Err(error)) => {
                tracing::warn!(vm = id, %error, "Cannot power a guest on.");
                false
            }
            Err(_) => {
                tracing::error!(vm = id, "The power-on of a guest timed out.");
                false
            }
        }
    }

    /// Powers the guest of a VM off, and waits for its end. The site does not change.
    pub(crate) async fn power_off(&self, vm: u64, safe: bool) -> PowerOffResult {
        let id = VmId(vm).to_string();
        let how = if safe {
            PowerOff::Safe
        } else {
            PowerOff::Force
        };
        match timeout(POWER_OFF_TIMEOUT, self.guests.power_off(&id, how)).await {
            Ok(Ok(()) | Err(GuestError::NotRunning(_))) => PowerOffResult::Off,
            Ok(Err(error)) => {
                tracing::warn!(vm = id, %error, "Cannot power a guest off.");
                PowerOffResult::Refused
            }
            Err(_) => PowerOffResult::Refused,
        }
    }

    /// Reports running guest tools of a VM without a guest.
    async fn report_tools(&self, vm: u64) {
        let boots = self.with(|site, _| site.vms.get(&vm).map(|vm| vm.boots));
        tokio::time::sleep(TOOLS_DELAY).await;
        self.with(|site, _| {
            let same_boot = site.vms.get(&vm).map(|vm| vm.boots) == boots;
            let running = site
                .vms
                .get(&vm)
                .is_some_and(|vm| vm.status == VmStatus::Running);
            if site.policy.tools_without_guest && same_boot && running {
                site.tools_running(vm, &[], "");
            }
        });
    }

    /// Returns the description of a VM for the guest platform.
    fn spec(&self, id: u64) -> Option<GuestSpec> {
        let site = self.site.lock();
        let vm = site.vms.get(&id)?;
        let disks = site
            .disks_of(id)
            .into_iter()
            .filter(|(_, at)| at.done)
            .map(|(volume, at)| GuestDisk {
                sequence: at.sequence,
                path: self.disk_path(volume.id),
                size_bytes: volume.bytes(),
                volume_id: volume.id.to_string(),
                bus: match at.bus {
                    Bus::Virtio => guest_platform::Bus::Virtio,
                    Bus::Scsi => guest_platform::Bus::Scsi,
                    Bus::Ide => guest_platform::Bus::Ide,
                },
                serial: volume.uuid.clone(),
                system: at.is_system_disk(),
            });
        let nics = (0_u32..).zip(&vm.nics).map(|(index, nic)| GuestNic {
            index,
            mac: nic.mac.clone(),
            port_group: site
                .port_groups
                .get(&nic.port_group)
                .map(|group| group.name.clone())
                .unwrap_or_default(),
        });
        let uefi = vm.hardware.firmware == Firmware::Uefi;
        Some(GuestSpec {
            id: VmId(id).to_string(),
            name: vm.name.clone(),
            image: vm.image.clone(),
            boot_disk: vm
                .hardware
                .disk_image
                .clone()
                .map(|path| BootDisk { path, uefi }),
            cpus: vm.cpus,
            memory_mb: vm.memory_mb,
            disks: disks.collect(),
            nics: nics.collect(),
            cdrom: site
                .file_in_drive(id)
                .map(|file| self.file_path(file))
                .or_else(|| site.shared_file_in_drive(id)),
        })
    }

    /// Replaces a state file atomically. The disks of guests are saved in a folder beside it.
    pub fn save(&self, path: &Path) -> io::Result<()> {
        let mut contents = Contents::of(path);
        let guests = self.guests.save(&mut contents)?;
        let mut state = self.with(|site, _| serde_json::to_value(site))?;
        state[GUESTS] = guests;
        let bytes = serde_json::to_vec(&state)?;
        let temporary = path.with_extension("tmp");
        // The state contains passwords.
        let mut file = OpenOptions::new()
            .create(true)
            .write(true)
            .truncate(true)
            .mode(0o600)
            .open(&temporary)?;
        file.write_all(&bytes)?;
        file.sync_all()?;
        fs::rename(temporary, path)?;
        contents.prune()
    }

    /// Deletes files and guests that belong to no object of the site, or all if the site is new. A
    /// killed simulator leaves them, and new objects can have the same IDs.
    pub async fn delete_leftovers(&self, site_is_new: bool) -> anyhow::Result<()> {
        let (machines, used) = if site_is_new {
            Default::default()
        } else {
            let site = self.site.lock();
            let machines: BTreeSet<String> =
                site.vms.keys().map(|id| VmId(*id).to_string()).collect();
            let disks = site.volumes.keys().map(|id| self.disk_path(*id));
            (
                machines,
                disks
                    .chain(site.files.keys().map(|id| self.file_path(*id)))
                    .collect::<BTreeSet<PathBuf>>(),
            )
        };
        self.guests.keep_only(&machines).await?;
        for folder in FOLDERS {
            for entry in fs::read_dir(self.data_dir.join(folder))? {
                let path = entry?.path();
                if !used.contains(&path) {
                    remove(&path).with_context(|| format!("cannot remove {}", path.display()))?;
                }
            }
        }
        Ok(())
    }

    /// Loads a state file, and starts the VMs that were running. Current guests are powered off.
    pub async fn load(&self, path: &Path) -> anyhow::Result<()> {
        let text = fs::read(path)?;
        let site: Site = serde_json::from_slice(&text)?;
        let mut state: serde_json::Map<String, Value> = serde_json::from_slice(&text)?;
        let guests = state.remove(GUESTS).unwrap_or_default();
        let before: Vec<u64> = self.with(|site, _| site.vms.keys().copied().collect());
        for vm in before {
            self.guests
                .power_off(&VmId(vm).to_string(), PowerOff::Force)
                .await?;
        }
        self.guests
            .restore(&Contents::of(path), &guests)
            .context("disks of the guests")?;
        self.with(|current, now| {
            *current = site;
            current.restore_power(now);
        });
        self.delete_leftovers(false).await
    }
}

/// Sets the size of a sparse file. With `is_blank`, its content is erased.
fn set_size(path: &Path, bytes: u64, is_blank: bool) -> io::Result<()> {
    let file = OpenOptions::new()
        .create(true)
        .write(true)
        .truncate(false)
        .open(path)?;
    if is_blank {
        file.set_len(0)?;
    }
    if file.metadata()?.len() == bytes {
        Ok(())
    } else {
        file.set_len(bytes)
    }
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

fn report(result: io::Result<()>, id: u64) {
    if let Err(error) = result {
        tracing::error!(%error, id, "Cannot change a backing file.");
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{guest::none::NoGuests, site::inventory::SiteFile};

    #[test]
    fn describes_clone_with_disk_image_firmware_and_bus_of_its_template() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("node.qcow2");
        fs::write(&path, "").unwrap();
        let mut file = SiteFile::built_in().unwrap();
        let template = &mut file.templates[0];
        template.disk_image = Some(path.clone());
        template.firmware = Firmware::Uefi;
        template.bus = Some(Bus::Scsi);
        let mut site = Site::build(file, 0).unwrap();
        let source = *site.vms.keys().next().unwrap();
        site.clone_vm(
            0,
            "basalt",
            source,
            serde_json::from_value(json!({"name": "a"})).unwrap(),
        )
        .unwrap();
        let clone = *site.vms.keys().last().unwrap();
        let uuid = site.disks_of(clone)[0].0.uuid.clone();

        let engine = Engine::new(
            site,
            directory.path(),
            Arc::new(NoGuests),
            false,
            Arc::default(),
        )
        .unwrap();
        let spec = engine.spec(clone).unwrap();
        assert_eq!(spec.boot_disk, Some(BootDisk { path, uefi: true }));
        assert_eq!(
            (spec.disks[0].bus, &spec.disks[0].serial),
            (guest_platform::Bus::Scsi, &uuid)
        );
    }
}
