//! Virtual machines.
//!
//! Creating a VM can be repeated safely, even if a response was lost. The controller generates a
//! UUID, the attempt, and stores it before its first request. The clone request sets it as UUID of
//! the VM, and writes it to the description together with the owner. A repeated request finds the
//! VM by these values, and returns its task instead of cloning the template again.

use std::time::Duration;

use dcs_proto::{
    MachineError,
    error::{FOREIGN_MACHINE, GUEST_TOOLS, Reason},
    v1::{
        Console, CreateMachineRequest, DeleteMachineRequest, Disk, FindMachinesRequest,
        FindMachinesResponse, GetConsoleRequest, GetMachineRequest, GrowDiskRequest, Machine,
        MarkMachineRequest, MoveMachineRequest, Nic, Owner, PowerOffRequest, PowerOnRequest,
        PowerState, ResetMachineRequest, Task, TaskState,
    },
};
use reqwest::Method;
use serde_json::{Value, json};

use super::{
    clone_request,
    disk_options::{self, Thin},
    disk_order, media, tasks,
    tools::{self, ToolsUpgrade},
    volumes,
};
use crate::{
    fault,
    new_machines::Drive,
    session::Session,
    vrm::{codes, codes::done, marks, path_of, wire},
};

/// Retry interval while a template is busy: it refuses concurrent clones for a moment.
const TEMPLATE_BUSY: Duration = Duration::from_secs(3);

pub(super) async fn create(
    session: &Session,
    request: CreateMachineRequest,
) -> Result<Task, MachineError> {
    let request = &request;
    let create = |tools| {
        disk_options::thick_or_thin(move |thin| find_or_create(session, request, thin, tools))
    };
    match create(ToolsUpgrade::Off).await {
        Err(error) if tools::may_be_refused(&error) => {
            tracing::warn!(
                "The site refuses a clone. Trying it with automatic upgrades of guest tools."
            );
            create(ToolsUpgrade::Unspecified).await
        }
        created => created,
    }
}

async fn find_or_create(
    session: &Session,
    request: &CreateMachineRequest,
    thin: Thin,
    tools: ToolsUpgrade,
) -> Result<Task, MachineError> {
    let owner = request.owner.clone().unwrap_or_default();
    if request.attempt.is_empty() || owner.uid.is_empty() {
        return Err(MachineError::new(
            Reason::Invalid,
            "attempt and owner.uid: must not be empty",
        ));
    }
    let check = session.check(Some(&owner));
    // If the VM of this attempt has another name by now, the site refuses its UUID below.
    if let Some(known) = find_by_name(session, &request.attempt, &request.name).await? {
        return adopt(session, &owner, &known).await;
    }
    let path = format!("{}/action/clone", path_of(&request.template_urn)?);
    let template: wire::Vm = session
        .vrm
        .get_stable(&path_of(&request.template_urn)?, &[])
        .await?;
    let permit = check
        .clone_of(&template)
        .inspect_err(|_| session.vrm.expire_stable())?;
    if !request.boot_media_path.is_empty() {
        check
            .medium(media::file_of(&request.boot_media_path))
            .await?;
    }
    let disks: Vec<_> = request
        .disks
        .iter()
        .map(|disk| {
            (
                disk.datastore_urn.as_str(),
                clone_request::size_gib(disk, &template),
            )
        })
        .collect();
    let targets = disk_options::read_targets(session, &disks).await?;
    let body = |options| clone_request::body(request, &owner, &template, &targets, options, tools);
    let sent = disk_options::send(session, &permit, "vrm-clone", &path, &targets, thin, body).await;
    if sent
        .as_ref()
        .is_err_and(|error| error.reason != Reason::Busy)
    {
        session.vrm.expire_stable();
    }
    match sent {
        Ok(wire::TaskResponse { urn: None, .. }) => {
            let Some(known) = find_by_attempt(session, &request.attempt, &request.name).await?
            else {
                let message = "the site accepted the clone, but shows no new VM";
                return Err(MachineError::new(Reason::OutcomeUnknown, message).unexpected());
            };
            adopt(session, &owner, &known).await
        }
        Ok(started) => {
            let task = tasks::started(session, &started, "");
            if let Ok(path) = path_of(&task.entity_urn) {
                let is_empty = request.boot_media_path.is_empty()
                    && template.cd_rom_status.as_deref() == Some("empty");
                session.new_machines.insert(
                    path,
                    owner.clone(),
                    &request.attempt,
                    if is_empty {
                        Drive::Unused
                    } else {
                        Drive::Unknown
                    },
                );
            }
            session
                .datastore_ranking
                .record_creation(&task.id, disk_options::urns(&targets));
            Ok(task)
        }
        // An earlier clone request of this attempt succeeded in the meantime.
        Err(error) if codes::is(&error, done::UUID_EXISTS) => {
            match find_by_attempt(session, &request.attempt, &request.name).await? {
                Some(known) => adopt(session, &owner, &known).await,
                None => Err(MachineError {
                    reason: Reason::OutcomeUnknown,
                    ..error
                }),
            }
        }
        Err(error) if error.reason == Reason::Busy && error.retry_after.is_none() => {
            Err(error.retry_after(TEMPLATE_BUSY))
        }
        Err(error) => Err(error),
    }
}

/// Returns the VM that an attempt created. VRM finds it by the UUID that the clone request set.
async fn find_by_attempt(
    session: &Session,
    attempt: &str,
    name: &str,
) -> Result<Option<wire::Vm>, MachineError> {
    let path = format!("{}/vms", session.site_path);
    let known: Vec<wire::Vm> = session.vrm.list(&path, &[("uuid", attempt)], "vms").await?;
    match known.into_iter().find(|vm| is_of_attempt(vm, attempt)) {
        Some(vm) => Ok(Some(vm)),
        None => find_by_name(session, attempt, name).await,
    }
}

/// Sites that ignore the UUID still keep the description.
fn is_of_attempt(vm: &wire::Vm, attempt: &str) -> bool {
    vm.uuid.as_deref() == Some(attempt)
        || marks::of_vm(vm).is_some_and(|mark| mark.attempt == attempt)
}

/// Returns the VM of an attempt if it has this name. Another VM with the name is a conflict: both
/// would use the same IP address.
async fn find_by_name(
    session: &Session,
    attempt: &str,
    name: &str,
) -> Result<Option<wire::Vm>, MachineError> {
    let path = format!("{}/vms", session.site_path);
    let namesakes: Vec<wire::Vm> = session.vrm.list(&path, &[("name", name)], "vms").await?;
    let namesakes = namesakes
        .into_iter()
        .filter(|vm| vm.name == name && vm.is_template != Some(true));
    let mut others = Vec::new();
    for vm in namesakes.filter(|vm| vm.status != "recycling") {
        if is_of_attempt(&vm, attempt) {
            return Ok(Some(vm));
        }
        others.push(vm);
    }
    let Some(other) = others.first() else {
        return Ok(None);
    };
    let owner = marks::owner_of_vm(other).map(|owner| format!("belongs to {}", owner.resource));
    let owner = owner.unwrap_or_else(|| "is not managed by this provider".to_owned());
    let message = format!(
        "VM {} is also named {name} and {owner}; rename or delete it",
        other.urn
    );
    Err(MachineError::new(Reason::Conflict, message).about(FOREIGN_MACHINE, name))
}

/// Returns the task of the VM that an attempt has created. A copy of a machine has the attempt of
/// the original.
async fn adopt(session: &Session, owner: &Owner, vm: &wire::Vm) -> Result<Task, MachineError> {
    session.check(Some(owner)).readable(vm)?;
    let running = if vm.status == "creating" {
        tasks::find_running_task(session, &vm.urn).await?
    } else {
        None
    };
    Ok(running.unwrap_or_else(|| tasks::done(&vm.urn)))
}

pub(super) async fn get(
    session: &Session,
    request: GetMachineRequest,
) -> Result<Machine, MachineError> {
    let path = path_of(&request.urn)?;
    let vm: wire::Vm = session.vrm.get(&path, &[]).await?;
    session
        .new_machines
        .confirm(&path, marks::owner_of_vm(&vm).as_ref());
    let has_succeeded = |task: &str| {
        task.is_empty()
            || session
                .tasks
                .get_recent(task, Duration::ZERO)
                .is_some_and(|task| task.state() == TaskState::Done)
    };
    // The status of the drive may not show a medium that is attached at the next power-on of a
    // stopped VM.
    let media = match (
        vm.cd_rom_status.as_deref(),
        session.new_machines.drive(&path),
    ) {
        (Some("empty") | None, _) if vm.status != "stopped" || vm.is_template == Some(true) => {
            String::new()
        }
        (Some("empty"), Drive::Unused) => String::new(),
        (Some("fill"), Drive::Attached { path, task }) if has_succeeded(&task) => path,
        _ => media_of(session, &path).await?,
    };
    Ok(translate(vm, media))
}

/// Returns the path of the medium in the CD-ROM drive of a VM, or an empty text.
pub(super) async fn media_of(session: &Session, path: &str) -> Result<String, MachineError> {
    match session
        .vrm
        .query::<Value>(&format!("{path}/action/describeCdrom"), None)
        .await
    {
        Ok(value) => Ok(value["devicePath"].as_str().unwrap_or_default().to_owned()),
        Err(error) if codes::is(&error, done::MEDIA_DETACHED) || codes::is_no_call(&error) => {
            Ok(String::new())
        }
        Err(error) => Err(error),
    }
}

/// Returns the IP addresses of a NIC that the guest tools report.
pub fn addresses(nic: &wire::Nic) -> Vec<String> {
    let listed = nic
        .ip_list
        .iter()
        .flat_map(|list| list.split([',', ';', ' ']));
    let all = listed
        .chain(nic.ip.as_deref())
        .chain(nic.ips6.iter().flatten().map(String::as_str));
    let mut addresses: Vec<String> = all
        .filter(|address| !address.is_empty() && *address != "0.0.0.0")
        .map(str::to_owned)
        .collect();
    addresses.dedup();
    addresses
}

fn translate(vm: wire::Vm, boot_media: String) -> Machine {
    let mark = marks::of_vm(&vm);
    let attempt = mark
        .as_ref()
        .map(|mark| mark.attempt.clone())
        .unwrap_or_default();
    let owner = mark.map(|mark| mark.owner);
    let state = match vm.status.as_str() {
        "running" => PowerState::Running,
        "stopped" => PowerState::Stopped,
        "creating" => PowerState::Creating,
        _ => PowerState::Transition,
    };
    let disk = |disk: wire::Disk| Disk {
        volume_urn: disk.volume_urn.unwrap_or_default(),
        name: disk.disk_name.unwrap_or_default(),
        sequence: disk.sequence_num,
        size_gib: disk.quantity_gb,
        datastore_urn: disk.datastore_urn.unwrap_or_default(),
        independent: disk.indep_disk == Some(true) && disk.persistent_disk == Some(true),
        bus: disk.pci_type.unwrap_or_default(),
        serial: disk.volume_uuid.unwrap_or_default(),
    };
    let nic = |nic: wire::Nic| Nic {
        addresses: addresses(&nic),
        name: nic.name,
        mac: nic.mac.unwrap_or_default(),
        port_group_urn: nic.port_group_urn.unwrap_or_default(),
        sequence: nic.sequence_num.unwrap_or_default(),
    };
    let disks = disk_order::sorted(&vm).into_iter().map(disk).collect();
    let tools_running = vm.are_tools_running();
    let folder_urn = vm
        .params
        .and_then(|params| params.parent_obj_urn)
        .filter(|urn| !urn.is_empty());
    Machine {
        group: vm.group.unwrap_or_default(),
        urn: vm.urn,
        name: vm.name,
        state: state.into(),
        state_text: vm.status,
        uuid: vm.uuid.unwrap_or_default(),
        owner,
        attempt,
        compute_cluster_urn: vm.cluster_urn.unwrap_or_default(),
        host_urn: vm.host_urn.unwrap_or_default(),
        host_name: vm.host_name.unwrap_or_default(),
        cpus: vm.vm_config.cpu.quantity,
        memory_mib: vm.vm_config.memory.quantity_mb,
        disks,
        nics: vm
            .vm_config
            .nics
            .unwrap_or_default()
            .into_iter()
            .map(nic)
            .collect(),
        boot_media,
        tools_running,
        is_template: vm.is_template == Some(true),
        folder_urn,
    }
}

/// Moves a VM into a folder. VRM reports success even if it moved nothing: the lists in its
/// response are decisive.
pub(super) async fn move_to_folder(
    session: &Session,
    request: MoveMachineRequest,
) -> Result<Task, MachineError> {
    let vm = session
        .check(request.owner.as_ref())
        .new_vm(&request.urn)
        .await?;
    let path = format!("{}/folder/action/move-into-folder", session.site_path);
    let body = json!({
        "elementType": 1,
        "elementUrns": [request.urn],
        "parentFolderUrn": request.folder_urn,
    });
    let sent = vm.send::<wire::MoveResponse>(Method::POST, &path, &[], Some(&body));
    let answer = fault::around("vrm-move", sent).await?;
    let is_match =
        |element: &&wire::MovedVm| element.vm_id.as_deref() == request.urn.rsplit(':').next();
    if let Some(refused) = answer.failed.iter().flatten().find(is_match) {
        let code = refused
            .error_code
            .as_ref()
            .map(wire::number)
            .unwrap_or_default();
        let message = refused
            .error_des
            .as_deref()
            .unwrap_or("the site returned no reason");
        return Err(codes::error(&code, 400, message));
    }
    let started = wire::TaskResponse {
        task_urn: answer.task_urn,
        ..wire::TaskResponse::default()
    };
    if started.task_urn.is_some()
        || answer
            .succeeded
            .iter()
            .flatten()
            .any(|element| is_match(&element))
    {
        return Ok(tasks::started(session, &started, &request.urn));
    }
    let message = format!("the site did not confirm that it moved {}", request.urn);
    Err(MachineError::new(Reason::OutcomeUnknown, message).unexpected())
}

pub(super) async fn find(
    session: &Session,
    request: FindMachinesRequest,
) -> Result<FindMachinesResponse, MachineError> {
    let filters = [
        ("uuid", &request.attempt),
        ("group", &request.owner_uid),
        ("name", &request.name),
        ("ip", &request.address),
    ];
    let query: Vec<(&str, &str)> = filters
        .iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(name, value)| (*name, value.as_str()))
        .collect();
    if query.is_empty() {
        return Err(MachineError::new(
            Reason::Invalid,
            "one of attempt, owner_uid, name and address must be set",
        ));
    }
    let path = format!("{}/vms", session.site_path);
    let found: Vec<wire::Vm> = session.vrm.list(&path, &query, "vms").await?;
    let mut machines = Vec::new();
    for listed in found
        .into_iter()
        .filter(|vm| vm.is_template != Some(true) && vm.status != "recycling")
    {
        if !request.name.is_empty() && listed.name != request.name {
            continue;
        }
        // VRM matches addresses by prefix: 10.0.0.1 also finds 10.0.0.10.
        let shown: Vec<String> = listed
            .vm_config
            .nics
            .iter()
            .flatten()
            .flat_map(addresses)
            .collect();
        if !request.address.is_empty() && !shown.is_empty() && !shown.contains(&request.address) {
            continue;
        }
        // List items lack fields that the filters and the caller need.
        let machine = match get(
            session,
            GetMachineRequest {
                session: String::new(),
                urn: listed.urn,
            },
        )
        .await
        {
            Ok(machine) => machine,
            Err(error) if error.reason == Reason::NotFound => continue,
            Err(error) => return Err(error),
        };
        let uid = machine
            .owner
            .as_ref()
            .map(|owner| owner.uid.as_str())
            .unwrap_or_default();
        let fits = (request.attempt.is_empty()
            || machine.attempt == request.attempt
            || machine.uuid == request.attempt)
            && (request.owner_uid.is_empty() || uid == request.owner_uid)
            && (request.address.is_empty()
                || machine
                    .nics
                    .iter()
                    .any(|nic| nic.addresses.contains(&request.address)));
        if fits {
            machines.push(machine);
        }
    }
    Ok(FindMachinesResponse { machines })
}

pub(crate) async fn power_on(
    session: &Session,
    request: PowerOnRequest,
) -> Result<Task, MachineError> {
    let vm = session
        .check(request.owner.as_ref())
        .new_vm(&request.urn)
        .await?;
    let sent = vm.act("start", None);
    accept(
        session,
        fault::around("vrm-start", sent).await,
        done::STARTED,
        &request.urn,
    )
}

pub(crate) async fn power_off(
    session: &Session,
    request: PowerOffRequest,
) -> Result<Task, MachineError> {
    let vm = session
        .check(request.owner.as_ref())
        .vm(&request.urn)
        .await?;
    let body = json!({"mode": if request.force { "force" } else { "safe" }});
    let sent = vm.act("stop", Some(&body));
    let accepted = accept(
        session,
        fault::around("vrm-stop", sent).await,
        done::STOPPED,
        &request.urn,
    );
    accepted.map_err(|error| {
        if codes::is(&error, codes::NO_TOOLS) {
            error.about(GUEST_TOOLS, &request.urn)
        } else {
            error
        }
    })
}

pub(super) async fn reset(
    session: &Session,
    request: ResetMachineRequest,
) -> Result<Task, MachineError> {
    let vm = session
        .check(request.owner.as_ref())
        .vm(&request.urn)
        .await?;
    let body = json!({"mode": "force"});
    let sent = vm.act("reboot", Some(&body));
    Ok(tasks::started(
        session,
        &fault::around("vrm-reset", sent).await?,
        &request.urn,
    ))
}

pub(crate) async fn delete(
    session: &Session,
    request: DeleteMachineRequest,
) -> Result<Task, MachineError> {
    // VRM deletes all attached disks together with the VM. Check them now: this is the last check
    // before data is lost.
    let with_attaching = [("listAllDisksStatus", "1")];
    let (permit, vm) = match session
        .check(request.owner.as_ref())
        .read_vm(&request.urn, &with_attaching)
        .await
    {
        Err(error) if error.reason == Reason::NotFound => return Ok(tasks::done(&request.urn)),
        checked => checked?,
    };
    let disks = vm.vm_config.disks.as_deref().unwrap_or_default();
    let is_system_disk_certain = disks.iter().filter(|disk| disk.sequence_num == 1).count() == 1;
    for disk in disks {
        let is_system_disk = disk.sequence_num == 1 && is_system_disk_certain;
        let survives = disk
            .volume_urn
            .as_ref()
            .is_some_and(|urn| request.surviving_volume_urns.contains(urn))
            || disk
                .disk_name
                .as_ref()
                .is_some_and(|name| request.surviving_volume_names.contains(name));
        let is_foreign = !request.own_volume_urns.is_empty()
            && disk
                .volume_urn
                .as_ref()
                .is_some_and(|urn| !request.own_volume_urns.contains(urn));
        if survives
            || is_foreign
            || (!is_system_disk && volumes::must_survive_vm(session, disk).await?)
        {
            let name = disk.disk_name.as_deref().unwrap_or("a persistent volume");
            let message = format!(
                "{name} is attached to {} and must not be deleted with it; detach it first",
                vm.name
            );
            return Err(MachineError::new(Reason::Conflict, message));
        }
    }
    let query = [("isReserveDisks", "0"), session.protection.wipe_parameter()];
    let sent =
        permit.send::<wire::TaskResponse>(Method::DELETE, &permit.object().path, &query, None);
    accept(
        session,
        fault::around("vrm-delete", sent).await,
        done::MACHINE_GONE,
        &request.urn,
    )
}

/// Writes the description of a VM for the owner as it is now.
pub(super) async fn mark_again(
    session: &Session,
    request: MarkMachineRequest,
) -> Result<Task, MachineError> {
    let owner = request.owner.unwrap_or_default();
    let (permit, vm) = session
        .check(Some(&owner))
        .vm_to_mark(&request.urn, request.take_over)
        .await?;
    let before = marks::of_vm(&vm).unwrap_or_else(|| marks::VmMark {
        owner: Owner::default(),
        attempt: vm.uuid.clone().unwrap_or_default(),
    });
    let description = marks::description(&owner, &before.attempt, &marks::text_of_vm(&vm));
    let mut body = json!({"description": description});
    // A VM that was taken over keeps the group that its administrator has set.
    if vm
        .group
        .as_deref()
        .is_none_or(|group| group.is_empty() || group == before.owner.uid)
    {
        body["group"] = json!(owner.uid);
    }
    let path = &permit.object().path;
    session.new_machines.confirm(path, Some(&owner));
    let sent = permit.send::<wire::TaskResponse>(Method::PUT, path, &[], Some(&body));
    Ok(tasks::started(
        session,
        &fault::around("vrm-mark-machine", sent).await?,
        &request.urn,
    ))
}

/// Grows a disk. VRM expects the new total size, in MB.
pub(super) async fn grow_disk(
    session: &Session,
    request: GrowDiskRequest,
) -> Result<Task, MachineError> {
    let size_mb = request.size_gib.saturating_mul(1024);
    if request.machine_urn.is_empty() {
        let urn = &request.volume_urn;
        let volume = session.check(request.owner.as_ref()).volume(urn).await?;
        let path = format!("{}/action/expandVol", path_of(urn)?);
        let body = json!({"size": size_mb});
        let sent = volume.send(Method::POST, &path, &[], Some(&body));
        let sent = fault::around("vrm-grow-disk", sent).await;
        return accept(session, sent, done::LARGE_ENOUGH, urn);
    }
    let vm = session
        .check(request.owner.as_ref())
        .expansion(&request.machine_urn, &request.volume_urn)
        .await?;
    let body = json!({"volUrn": request.volume_urn, "size": size_mb});
    let sent = vm.act("expandvol", Some(&body));
    match fault::around("vrm-grow-disk", sent).await {
        Err(error) if codes::is(&error, codes::NEEDS_POWER_CYCLE) => Ok(Task {
            needs_power_cycle: true,
            ..tasks::done(&request.machine_urn)
        }),
        sent => accept(session, sent, done::LARGE_ENOUGH, &request.machine_urn),
    }
}

pub(crate) async fn console(
    session: &Session,
    request: GetConsoleRequest,
) -> Result<Console, MachineError> {
    let vm = session
        .check(request.owner.as_ref())
        .content_of_vm(&request.urn)
        .await?;
    let path = format!("{vm}/action/getConsoleOutput");
    let answer: Value = session
        .vrm
        .query(&path, Some(&json!({"length": request.lines})))
        .await?;
    Ok(Console {
        output: answer["output"].as_str().unwrap_or_default().to_owned(),
    })
}

/// Returns the task of a call. If the site refused because the desired state already holds, the
/// task counts as done.
pub(super) fn accept(
    session: &Session,
    sent: Result<wire::TaskResponse, MachineError>,
    already: &[&str],
    entity_urn: &str,
) -> Result<Task, MachineError> {
    match sent {
        Ok(started) => Ok(tasks::started(session, &started, entity_urn)),
        Err(error) if codes::is(&error, already) => Ok(tasks::done(entity_urn)),
        Err(error) => Err(error),
    }
}
