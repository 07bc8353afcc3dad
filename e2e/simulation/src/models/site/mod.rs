//! The adapter's machine service at a DCS site: VMs, boot media, volumes, exclusion rules and
//! tasks.
//!
//! The adapter with the site of `dcs-simulator` is not used, because they communicate over TLS
//! sockets in real time.

mod calls;
mod defects;
mod people;
mod service;
mod transport;
mod volumes;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use dcs_controller::api::MACHINE_FINALIZER;
use dcs_proto::{
    MachineError,
    error::{FOREIGN_MACHINE, Reason},
    v1::{self, PowerState, TaskState},
};
use parking_lot::Mutex;
use tokio::{sync::mpsc, time::Instant};
use tonic::Status;

pub use calls::NEIGHBOUR;
pub use defects::{Defect, Surprise};
pub use transport::transport;

use super::{Backend, Model, workload::WorkloadCluster};
use crate::{
    journal::{Journal, Violation},
    kinds::DCS_MACHINE,
    random::SeededRandom,
    store::{Kind, Store, finalizers},
};

#[cfg(test)]
mod tests;

/// Minimum and maximum duration of a task.
const TASK: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(9));
const FOLDER: &str = "urn:folders:1";
/// Password of the DCS site. It must not appear in statuses, annotations and logs.
pub const PASSWORD: &str = "canary-9f3a5c";
/// Name of the only compute cluster.
pub const COMPUTE_CLUSTER: &str = "zone-a";
const PORT_GROUP_URN: &str = "urn:portgroups:1";
/// Type of port groups in responses.
pub const PORT_GROUP: &str = "port group";

/// The operation of a task. It takes effect when the task ends.
#[derive(Clone, Debug)]
enum Operation {
    Create(String),
    Start(String),
    Stop(String),
    Delete(String),
    AttachMedia {
        vm: String,
        path: String,
    },
    DetachMedia(String),
    GrowDisk {
        vm: String,
        volume: String,
        gib: u64,
    },
    CreateVolume(String),
    AttachVolume {
        volume: String,
        vm: String,
        sequence: u32,
        bus: String,
    },
    DetachVolume {
        volume: String,
        vm: String,
    },
    DeleteVolume(String),
}

#[derive(Clone, Debug)]
struct Task {
    /// The task as the service returns it.
    view: v1::Task,
    operation: Operation,
    end: Instant,
    fails: bool,
}

impl Task {
    fn is_running(&self) -> bool {
        self.view.state() == TaskState::Running
    }
}

#[derive(Clone, Debug)]
struct BootMedia {
    owner: Option<v1::Owner>,
    user_data: Vec<u8>,
    network_data: Vec<u8>,
}

#[derive(Default)]
struct State {
    /// Number of failed attachments of a boot medium, by the URN of the VM.
    failed_attachments: BTreeMap<String, u32>,
    last_number: u64,
    sessions: Vec<String>,
    vms: BTreeMap<String, v1::Machine>,
    media: BTreeMap<String, BootMedia>,
    /// Network configuration with which each VM has booted.
    networks: BTreeMap<String, Vec<u8>>,
    volumes: BTreeMap<String, v1::Volume>,
    /// URNs of the volumes whose deletion a user has requested.
    given_up: Vec<String>,
    /// URNs of the VMs whose marks the provider does not see. The invariants still know their
    /// owners.
    unmarked: BTreeSet<String>,
    /// Owner of each rule.
    rule_owners: BTreeMap<String, v1::Owner>,
    rules: BTreeMap<String, v1::ExclusionRule>,
    tasks: BTreeMap<String, Task>,
    watchers: Vec<mpsc::Sender<Result<v1::Task, Status>>>,
}

impl State {
    fn new_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    fn vm(&self, urn: &str) -> Answer<&v1::Machine> {
        self.vms
            .get(urn)
            .ok_or_else(|| MachineError::new(Reason::NotFound, format!("VM {urn} does not exist")))
    }

    fn running_task(&self, entity: &str) -> Option<&v1::Task> {
        let mut running = self.tasks.values().filter(|task| task.is_running());
        running
            .find(|task| task.view.entity_urn == entity)
            .map(|task| &task.view)
    }

    /// Returns a VM that is in one of these states and has no running task.
    fn idle_vm(&self, urn: &str, states: &[PowerState]) -> Answer<&v1::Machine> {
        let vm = self.vm(urn)?;
        if !states.contains(&vm.state()) || self.running_task(urn).is_some() {
            return Err(MachineError::new(
                Reason::Conflict,
                format!("VM {urn} is {} or has a task", vm.state_text),
            ));
        }
        Ok(vm)
    }

    fn set_state(&mut self, urn: &str, state: PowerState) {
        if let Some(vm) = self.vms.get_mut(urn) {
            vm.state = state.into();
            vm.state_text = format!("{state:?}").to_lowercase();
        }
    }
}

pub struct Site {
    journal: Arc<Journal>,
    store: Store,
    workload: Arc<WorkloadCluster>,
    random: SeededRandom,
    /// Whether the user has paused the Cluster, as for a move.
    is_paused: Arc<AtomicBool>,
    state: Mutex<State>,
    stopped_until: Mutex<Instant>,
    /// Errors with which all calls of a method are refused.
    refusals: Mutex<BTreeMap<&'static str, MachineError>>,
    defects: Mutex<Vec<Defect>>,
}

type Answer<T> = Result<T, MachineError>;

impl Site {
    /// Creates an empty site. Its VMs become hosts of the workload cluster.
    pub fn new(
        store: Store,
        workload: Arc<WorkloadCluster>,
        random: SeededRandom,
        is_paused: Arc<AtomicBool>,
    ) -> Arc<Self> {
        let journal = Arc::clone(store.journal());
        let stopped_until = Mutex::new(Instant::now());
        let state = Mutex::default();
        let refusals = Mutex::default();
        let defects = Mutex::default();
        Arc::new(Self {
            journal,
            store,
            workload,
            random,
            is_paused,
            state,
            stopped_until,
            refusals,
            defects,
        })
    }

    fn is_responding(&self) -> bool {
        *self.stopped_until.lock() <= Instant::now()
    }

    fn record(&self, action: impl Into<String>, outcome: &str) {
        self.journal.record(self.store.actor(), action, outcome);
    }

    fn report(&self, rule: &'static str, message: impl Into<String>) {
        self.journal.report(Violation::new(rule, message));
    }

    /// An object has a finalizer before anything is created at the site for it.
    fn check_finalizer(
        &self,
        kind: Kind,
        owner: Option<&v1::Owner>,
        finalizer: &str,
        created: &str,
    ) {
        // A late call can arrive during a move. The object's copy then has the finalizer, but with
        // one management cluster, that copy can be created only after the object is deleted.
        if self.is_paused.load(Ordering::Relaxed) {
            return;
        }
        let name = owner
            .and_then(|owner| owner.resource.split('/').nth(1))
            .unwrap_or_default();
        if !self
            .store_of(owner)
            .get(kind, name)
            .is_some_and(|object| finalizers(&object).contains(&finalizer))
        {
            self.report(
                "finalizer first",
                format!(
                    "{created} is created, but {} {name} has no finalizer",
                    kind.kind
                ),
            );
        }
    }

    fn start_task(
        &self,
        state: &mut State,
        entity: &str,
        operation: Operation,
        fails: bool,
    ) -> v1::Task {
        let id = format!("task-{}", state.new_number());
        let view = v1::Task {
            id: id.clone(),
            entity_urn: entity.to_owned(),
            state: TaskState::Running.into(),
            ..v1::Task::default()
        };
        self.record(format!("start {id}: {operation:?}"), "");
        let end = Instant::now() + self.random.between(TASK.0, TASK.1);
        state.tasks.insert(
            id,
            Task {
                view: view.clone(),
                operation,
                end,
                fails,
            },
        );
        self.journal.notify();
        view
    }

    fn create(&self, request: v1::CreateMachineRequest, fails: bool) -> Answer<v1::Task> {
        let owner = request.owner.clone().unwrap_or_default();
        let state = &mut *self.state.lock();
        if let Some(known) = state.vms.values().find(|vm| vm.attempt == request.attempt) {
            return Ok(state
                .running_task(&known.urn)
                .cloned()
                .unwrap_or_else(|| finished(&known.urn)));
        }
        if let Some(other) = state.vms.values().find(|vm| vm.name == request.name) {
            let message = format!(
                "VM {} has the name {} and another owner",
                other.urn, request.name
            );
            return Err(
                MachineError::new(Reason::Conflict, message).about(FOREIGN_MACHINE, &request.name)
            );
        }
        self.check_finalizer(
            DCS_MACHINE,
            Some(&owner),
            MACHINE_FINALIZER,
            &format!("VM {}", request.name),
        );
        let number = state.new_number();
        let urn = format!("urn:vms:{number}");
        // Some releases ignore the folder of the request.
        let folder = if number.is_multiple_of(2) {
            "urn:sites:1"
        } else {
            &request.folder_urn
        };
        let disk = |disk: &v1::DiskSpec| v1::Disk {
            volume_urn: format!("{urn}:disk-{}", disk.sequence),
            name: format!("{}-{}", request.name, disk.sequence),
            sequence: disk.sequence,
            // The system disk has the size of the template's disk.
            size_gib: if disk.system { 20 } else { disk.size_gib },
            datastore_urn: disk.datastore_urn.clone(),
            bus: "VIRTIO".to_owned(),
            ..v1::Disk::default()
        };
        let vm = v1::Machine {
            urn: urn.clone(),
            uuid: request.attempt.clone(),
            owner: Some(owner),
            compute_cluster_urn: request.compute_cluster_urn.clone(),
            host_urn: format!("urn:hosts:{}", self.random.below(3)),
            cpus: request.cpus,
            memory_mib: request.memory_mib,
            disks: request.disks.iter().map(disk).collect(),
            nics: vec![v1::Nic {
                mac: mac_address(number),
                ..v1::Nic::default()
            }],
            boot_media: request.boot_media_path.clone(),
            folder_urn: Some(folder.to_owned()),
            // Guests without tools can only be powered off by force.
            tools_running: !number.is_multiple_of(3),
            attempt: request.attempt,
            name: request.name,
            ..v1::Machine::default()
        };
        if self.has(Defect::ClonesTwice) {
            for urn in [format!("{urn}-copy"), urn] {
                state.vms.insert(
                    urn.clone(),
                    v1::Machine {
                        urn: urn.clone(),
                        ..vm.clone()
                    },
                );
                state.set_state(&urn, PowerState::Running);
            }
            return Err(MachineError::new(
                Reason::OutcomeUnknown,
                "the call timed out",
            ));
        }
        state.vms.insert(urn.clone(), vm);
        state.set_state(&urn, PowerState::Creating);
        Ok(self.start_task(state, &urn.clone(), Operation::Create(urn), fails))
    }

    /// Starts or stops a VM, unless it has this state already.
    fn set_power(
        &self,
        urn: &str,
        from: PowerState,
        to: PowerState,
        fails: bool,
    ) -> Answer<v1::Task> {
        let state = &mut *self.state.lock();
        if state.vm(urn)?.state() == to {
            return Ok(finished(urn));
        }
        state.idle_vm(urn, &[from])?;
        state.set_state(urn, PowerState::Transition);
        let is_start = to == PowerState::Running;
        if !is_start {
            self.check_order(state, urn);
        }
        let operation = if is_start {
            Operation::Start(urn.to_owned())
        } else {
            Operation::Stop(urn.to_owned())
        };
        Ok(self.start_task(state, urn, operation, fails))
    }

    fn delete(&self, request: &v1::DeleteMachineRequest, fails: bool) -> Answer<v1::Task> {
        let state = &mut *self.state.lock();
        let Ok(vm) = self
            .find_vm(state, &request.urn)
            .and(state.vm(&request.urn))
        else {
            return Ok(finished(&request.urn));
        };
        let must_survive = |disk: &&v1::Disk| {
            request.surviving_volume_urns.contains(&disk.volume_urn)
                || request.surviving_volume_names.contains(&disk.name)
                || state
                    .volumes
                    .get(&disk.volume_urn)
                    .is_some_and(|volume| volume.owner.is_some())
        };
        if let Some(disk) = vm.disks.iter().find(must_survive) {
            let message = format!(
                "{} is still attached to {}: detach it first",
                disk.name, vm.name
            );
            return Err(MachineError::new(Reason::Conflict, message));
        }
        vm.disks
            .iter()
            .filter_map(|disk| state.volumes.get(&disk.volume_urn))
            .for_each(|volume| self.check_purpose(state, volume));
        self.check_order(state, &request.urn);
        state.idle_vm(&request.urn, &[PowerState::Stopped])?;
        state.set_state(&request.urn, PowerState::Transition);
        Ok(self.start_task(
            state,
            &request.urn,
            Operation::Delete(request.urn.clone()),
            fails,
        ))
    }

    fn end_task(&self, state: &mut State, id: &str) {
        let meets = |how| {
            let task = state.tasks.get(id);
            task.is_some_and(|task| self.surprises(state, &task.operation, how))
        };
        let has_unknown_error = meets(Surprise::FailedTask);
        let has_effect = !meets(Surprise::NoEffect);
        let Some(task) = state.tasks.get_mut(id) else {
            return;
        };
        let succeeds = !task.fails && !has_unknown_error;
        task.view.state = if succeeds {
            TaskState::Done
        } else {
            TaskState::Failed
        }
        .into();
        task.view.progress = if succeeds { 100 } else { 50 };
        let (reason, code) = if has_unknown_error {
            (Reason::Busy, "19999999")
        } else {
            (Reason::Capacity, "10300097")
        };
        task.view.failure = (!succeeds).then(|| v1::Failure {
            needs_person: false,
            reason: reason.into(),
            message: "injected failure".to_owned(),
            code: code.to_owned(),
        });
        let view = task.view.clone();
        let operation = task.operation.clone();
        self.record(
            format!("end {id}"),
            if succeeds { "done" } else { "failed" },
        );
        self.apply(state, &operation, succeeds && has_effect);
        state
            .watchers
            .retain(|watcher| watcher.try_send(Ok(view.clone())).is_ok());
    }

    /// Applies the operation of a task that has ended.
    fn apply(&self, state: &mut State, operation: &Operation, succeeds: bool) {
        match operation {
            Operation::Create(urn) => {
                // A failed clone leaves no VM, or one without disks.
                if !succeeds && self.random.one_in(2) {
                    state.vms.remove(urn);
                    return;
                }
                state.set_state(urn, PowerState::Stopped);
                if let Some(vm) = state.vms.get_mut(urn).filter(|_| !succeeds) {
                    vm.disks.clear();
                }
            }
            Operation::Start(urn) if succeeds && !self.has(Defect::GuestsPowerOff) => {
                state.set_state(urn, PowerState::Running);
                self.boot(state, urn);
            }
            Operation::Stop(urn) if !succeeds => state.set_state(urn, PowerState::Running),
            Operation::Delete(urn) if succeeds => {
                state.networks.remove(urn);
                if let Some(vm) = state.vms.remove(urn) {
                    self.workload.power_off(&vm.name);
                }
            }
            Operation::Start(urn) | Operation::Stop(urn) | Operation::Delete(urn) => {
                state.set_state(urn, PowerState::Stopped);
            }
            Operation::AttachMedia { vm, path } if succeeds => {
                state
                    .vms
                    .entry(vm.clone())
                    .and_modify(|vm| vm.boot_media.clone_from(path));
                // A guest that was started without its medium has waited for it.
                let is_waiting = |vm: &v1::Machine| {
                    vm.state() == PowerState::Running && !self.workload.has_host(&vm.name)
                };
                if state.vms.get(vm).is_some_and(is_waiting) {
                    self.boot(state, vm);
                }
            }
            Operation::AttachMedia { vm, .. } => {
                *state.failed_attachments.entry(vm.clone()).or_default() += 1;
            }
            Operation::DetachMedia(vm) if succeeds => {
                state
                    .vms
                    .entry(vm.clone())
                    .and_modify(|vm| vm.boot_media.clear());
            }
            Operation::GrowDisk { vm, volume, gib }
                if succeeds && !self.has(Defect::DisksDoNotGrow) =>
            {
                let disks = state
                    .vms
                    .get_mut(vm)
                    .into_iter()
                    .flat_map(|vm| &mut vm.disks);
                disks
                    .filter(|disk| disk.volume_urn == *volume)
                    .for_each(|disk| disk.size_gib = *gib);
                state
                    .volumes
                    .entry(volume.clone())
                    .and_modify(|volume| volume.size_gib = *gib);
            }
            Operation::DetachMedia(_) | Operation::GrowDisk { .. } => {}
            other => state.apply_to_volume(other, succeeds),
        }
    }

    /// Boots a VM as a host of the workload cluster.
    fn boot(&self, state: &mut State, urn: &str) {
        // The workload cluster is that of the first namespace.
        let Some(vm) = state
            .vms
            .get(urn)
            .filter(|vm| !calls::is_of_neighbour(vm.owner.as_ref()))
        else {
            return;
        };
        let Some(media) = state.media.get(&vm.boot_media) else {
            // Boot media are necessary for the first boot only.
            let failures = state
                .failed_attachments
                .get(urn)
                .copied()
                .unwrap_or_default();
            if !self.workload.has_host(&vm.name) && failures < dcs_proto::ATTACHMENTS_BEFORE_START {
                self.report(
                    "boots",
                    format!("VM {} starts without its boot medium", vm.name),
                );
            }
            return;
        };
        let network = String::from_utf8_lossy(&media.network_data);
        if let Some(nic) = vm.nics.iter().find(|nic| !network.contains(&nic.mac)) {
            return self.report(
                "boots",
                format!(
                    "the boot medium of VM {} does not configure NIC {}",
                    vm.name, nic.mac
                ),
            );
        }
        let resource = vm
            .owner
            .as_ref()
            .map(|owner| owner.resource.as_str())
            .unwrap_or_default();
        let provider_id = format!("dcs://{}", resource.rsplit('/').next().unwrap_or_default());
        self.workload
            .power_on(&vm.name, &provider_id, &media.user_data);
        state
            .networks
            .entry(urn.to_owned())
            .or_insert_with(|| media.network_data.clone());
    }

    /// A machine has one VM, and VMs that have booted have different addresses. A volume is
    /// attached to one VM.
    pub fn check(&self, addresses: &[String]) -> Result<(), Violation> {
        let state = &*self.state.lock();
        let (mut by_owner, mut by_address): (BTreeMap<&str, &str>, BTreeMap<&str, &str>) =
            Default::default();
        for vm in state.vms.values() {
            let uid = vm
                .owner
                .as_ref()
                .map(|owner| owner.uid.as_str())
                .unwrap_or_default();
            if let Some(other) = by_owner.insert(uid, &vm.urn) {
                return Err(Violation::new(
                    "one VM",
                    format!("{other} and {} belong to the same machine", vm.urn),
                ));
            }
            let Some(network) = state.networks.get(&vm.urn) else {
                continue;
            };
            let network = String::from_utf8_lossy(network);
            for address in addresses
                .iter()
                .filter(|address| network.contains(&format!("\"{address}\"")))
            {
                if let Some(other) = by_address.insert(address, &vm.urn) {
                    let message = format!("{other} and {} both have the address {address}", vm.urn);
                    return Err(Violation::new("one VM", message));
                }
            }
        }
        state.check_volumes()
    }

    /// Returns the name of a running VM that is not in its folder.
    pub fn misplaced_vm(&self) -> Option<String> {
        let state = self.state.lock();
        let mut running = state
            .vms
            .values()
            .filter(|vm| vm.state() == PowerState::Running);
        running
            .find(|vm| vm.folder_urn.as_deref() != Some(FOLDER))
            .map(|vm| vm.name.clone())
    }

    /// Returns descriptions of everything that the provider has created at the site.
    pub fn inventory(&self) -> Vec<String> {
        let state = self.state.lock();
        let vms = state
            .vms
            .values()
            .map(|vm| format!("VM {} ({})", vm.urn, vm.name));
        let media = state.media.keys().map(|path| format!("boot medium {path}"));
        let volumes = state
            .volumes
            .values()
            .filter(|volume| volume.owner.is_some())
            .map(|volume| format!("volume {}", volume.name));
        let rules = state.rules.keys().map(|name| format!("rule {name}"));
        vms.chain(media).chain(volumes).chain(rules).collect()
    }
}

impl Backend for Site {
    /// Restarts the adapter, which keeps sessions and streams in memory only.
    fn restart(&self) {
        let mut state = self.state.lock();
        state.sessions.clear();
        state.watchers.clear();
    }

    fn stop_responding(&self, time: Duration) {
        *self.stopped_until.lock() = Instant::now() + time;
    }
}

impl Model for Arc<Site> {
    /// Ends all tasks that are due.
    fn step(&mut self) -> Option<Duration> {
        let now = Instant::now();
        let state = &mut *self.state.lock();
        let hangs = |task: &Task| {
            matches!(task.operation, Operation::Create(_)) && self.has(Defect::ClonesHang)
        };
        let progresses = |task: &&Task| task.is_running() && !hangs(task);
        let due = state
            .tasks
            .values()
            .filter(progresses)
            .filter(|task| task.end <= now);
        for id in due.map(|task| task.view.id.clone()).collect::<Vec<_>>() {
            self.end_task(state, &id);
        }
        state
            .tasks
            .values()
            .filter(progresses)
            .map(|task| task.end - now)
            .min()
    }
}

fn mac_address(number: u64) -> String {
    let [.., high, low] = number.to_be_bytes();
    format!("28:6e:d4:00:{high:02x}:{low:02x}")
}

fn finished(entity: &str) -> v1::Task {
    v1::Task {
        entity_urn: entity.to_owned(),
        progress: 100,
        state: TaskState::Done.into(),
        ..v1::Task::default()
    }
}
