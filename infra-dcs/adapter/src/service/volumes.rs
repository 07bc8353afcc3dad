//! Independent, persistent volumes.

use dcs_proto::{
    MachineError,
    error::Reason,
    v1::{
        AdoptVolumeRequest, AdoptVolumeResponse, AttachVolumeRequest, CreateVolumeRequest,
        DeleteVolumeRequest, DetachVolumeRequest, FindVolumesRequest, FindVolumesResponse,
        MarkVolumeRequest, Owner, Provisioning, Task, Volume,
    },
};
use reqwest::Method;
use serde_json::{Value, json};

use super::{
    disk_options::{self, DiskOptions, Thin},
    machines::accept,
    tasks,
};
use crate::{
    fault,
    session::Session,
    vrm::{codes, codes::done, marks, ownership::Permit, path_of, wire},
};

pub(super) async fn create(
    session: &Session,
    request: CreateVolumeRequest,
) -> Result<Task, MachineError> {
    disk_options::thick_or_thin(|thin| find_or_create(session, &request, thin)).await
}

async fn find_or_create(
    session: &Session,
    request: &CreateVolumeRequest,
    thin: Thin,
) -> Result<Task, MachineError> {
    if request.name.is_empty() || request.size_gib == 0 {
        return Err(MachineError::new(
            Reason::Invalid,
            "name and size_gib: must be set",
        ));
    }
    let owner = request.owner.clone().unwrap_or_default();
    let check = session.check(Some(&owner));
    // VRM allows duplicate names. Only this lookup prevents a repeated call from creating a second
    // volume.
    match find_by_name(session, &request.name).await?.as_slice() {
        [] => {}
        [one] => {
            check.usable(one)?;
            return check_reusable(one, &owner).map(|()| tasks::done(&one.urn));
        }
        several => {
            let urns: Vec<_> = several.iter().map(|volume| volume.urn.as_str()).collect();
            let message = format!(
                "volume {} is ambiguous: {} have this name",
                request.name,
                urns.join(" and ")
            );
            return Err(MachineError::new(Reason::Ambiguous, message));
        }
    }
    let fields = json!({
        "name": request.name,
        "quantityGB": request.size_gib,
        "datastoreUrn": request.datastore_urn,
        "type": "normal",
        "indepDisk": true,
        "persistentDisk": true,
        "customProperties": marks::properties(&owner),
    });
    let path = format!("{}/volumes", session.site_path);
    let provisioning = match (request.provisioning(), request.thin) {
        (Provisioning::Unspecified, Some(true)) => Provisioning::Thin,
        (Provisioning::Unspecified, Some(false)) => Provisioning::Thick,
        (provisioning, _) => provisioning,
    };
    let targets =
        disk_options::read_targets(session, &[(&request.datastore_urn, request.size_gib)]).await?;
    let body = |options: DiskOptions| {
        let mut body = fields.clone();
        options.provision(
            provisioning,
            targets.first().map(|target| &target.store),
            &mut body,
        );
        body
    };
    let started = disk_options::send(
        session,
        &check.creation(),
        "vrm-create-volume",
        &path,
        &targets,
        thin,
        body,
    )
    .await?;
    let task = tasks::started(session, &started, "");
    session
        .datastore_ranking
        .record_creation(&task.id, disk_options::urns(&targets));
    Ok(task)
}

/// Checks whether an existing volume of the same resource can be used instead of creating one.
fn check_reusable(volume: &wire::Volume, owner: &Owner) -> Result<(), MachineError> {
    let conflict = |problem: String| {
        let message = format!(
            "volume {} exists as {} and {problem}",
            volume.name, volume.urn
        );
        Err(MachineError::new(Reason::Conflict, message))
    };
    match marks::of_volume(volume) {
        Some(other) if other.management_cluster != owner.management_cluster => conflict(format!(
            "belongs to {} in management cluster {}",
            other.resource, other.management_cluster
        )),
        _ if volume.indep_disk != Some(true) || volume.persistent_disk != Some(true) => {
            conflict("is not independent and persistent".to_owned())
        }
        _ => Ok(()),
    }
}

/// Whether a disk of a VM is a volume that must survive the VM: it has the custom properties of
/// this service, or a name that a disk pool generates. The independent and persistent flags are not
/// sufficient: on block storage, all disks have them.
pub(crate) async fn must_survive_vm(
    session: &Session,
    disk: &wire::Disk,
) -> Result<bool, MachineError> {
    if disk.indep_disk != Some(true) || disk.persistent_disk == Some(false) {
        return Ok(false);
    }
    let Some(urn) = disk.volume_urn.as_deref().filter(|urn| !urn.is_empty()) else {
        return Ok(false);
    };
    let Some(volume) = read_volume(session, urn).await? else {
        return Ok(false);
    };
    Ok(marks::of_volume(&volume).is_some() || is_pool_name(&volume.name))
}

/// Whether a name has the form `<pool>-<8 hexadecimal digits>`. The site appends four digits to
/// names of VM disks.
pub(crate) fn is_pool_name(name: &str) -> bool {
    name.rsplit_once('-')
        .is_some_and(|(_, digits)| marks::is_short_hash(digits))
}

async fn find_by_name(session: &Session, name: &str) -> Result<Vec<wire::Volume>, MachineError> {
    let found = search_by_name(session, name).await?;
    Ok(found
        .into_iter()
        .filter(|volume| volume.name == name)
        .collect())
}

/// Returns volumes whose names contain a text, ignoring case.
async fn search_by_name(session: &Session, text: &str) -> Result<Vec<wire::Volume>, MachineError> {
    session
        .vrm
        .list(
            &format!("{}/volumes", session.site_path),
            &[("name", text)],
            "volumes",
        )
        .await
}

async fn read_volume(session: &Session, urn: &str) -> Result<Option<wire::Volume>, MachineError> {
    match session.vrm.get::<wire::Volume>(&path_of(urn)?, &[]).await {
        Ok(volume) => Ok(Some(volume)),
        Err(error) if error.reason == Reason::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

pub(super) async fn find(
    session: &Session,
    request: FindVolumesRequest,
) -> Result<FindVolumesResponse, MachineError> {
    let mut volumes = Vec::new();
    if !request.urn.is_empty() {
        if let Some(mut volume) = read_volume(session, &request.urn).await? {
            // Only lists report the binding. It is set before the VM shows the volume.
            let listed = find_by_name(session, &volume.name).await?;
            volume.bind_to_vm = listed
                .into_iter()
                .find(|other| other.urn == volume.urn)
                .and_then(|listed| listed.bind_to_vm);
            volumes.push(with_details(session, volume).await?);
        }
    } else if !request.name.is_empty() {
        for volume in find_by_name(session, &request.name).await? {
            volumes.push(with_details(session, volume).await?);
        }
    } else if !request.name_prefix.is_empty() {
        for volume in search_by_name(session, &request.name_prefix).await? {
            if !volume.name.starts_with(&request.name_prefix) {
                continue;
            }
            volumes.push(match bound(&volume) {
                Some(bound) => translate(volume, bound, Vec::new()),
                // Lists of this release do not report the binding, so read each volume.
                None => with_details(session, volume).await?,
            });
        }
    } else {
        return Err(MachineError::new(
            Reason::Invalid,
            "one of name, urn and name_prefix must be set",
        ));
    }
    Ok(FindVolumesResponse { volumes })
}

/// Adds the VMs that a volume is attached to, and the names of its datastore and datastore cluster.
async fn with_details(session: &Session, volume: wire::Volume) -> Result<Volume, MachineError> {
    let holders = attached_vms(session, &volume.urn).await?;
    let store: wire::Datastore = match volume.datastore_urn.as_deref() {
        Some(urn) if !urn.is_empty() => match session.vrm.get(&path_of(urn)?, &[]).await {
            Err(error) if error.reason == Reason::NotFound => wire::Datastore::default(),
            read => read?,
        },
        _ => wire::Datastore::default(),
    };
    let bound = bound(&volume).unwrap_or(false) || !holders.is_empty();
    let mut volume = translate(volume, bound, holders);
    volume.datastore_name = store.name;
    volume.datastore_cluster_name = store.datastore_cluster_name.unwrap_or_default();
    Ok(volume)
}

/// Whether a volume is bound to a VM, if the document reports it.
fn bound(volume: &wire::Volume) -> Option<bool> {
    let number = match volume.bind_to_vm.as_ref()? {
        Value::String(text) => text.parse().ok()?,
        value => value.as_i64()?,
    };
    Some(number == 3)
}

fn translate(volume: wire::Volume, bound: bool, machine_urns: Vec<String>) -> Volume {
    Volume {
        owner: marks::of_volume(&volume),
        can_have_owner: volume.custom_properties.is_some(),
        usable: volume.status == "USE",
        urn: volume.urn,
        serial: volume.uuid,
        name: volume.name,
        size_gib: volume.quantity_gb,
        datastore_urn: volume.datastore_urn.unwrap_or_default(),
        datastore_name: volume.datastore_name.unwrap_or_default(),
        datastore_cluster_name: String::new(),
        independent: volume.indep_disk == Some(true),
        persistent: volume.persistent_disk == Some(true),
        machine_urns,
        bound,
        status_text: volume.status,
    }
}

/// Returns the URNs of the VMs that a volume is attached to.
async fn attached_vms(session: &Session, urn: &str) -> Result<Vec<String>, MachineError> {
    let path = format!("{}/vms", session.site_path);
    let machines: Vec<wire::NamedObject> =
        session.vrm.list(&path, &[("scope", urn)], "vms").await?;
    Ok(machines.into_iter().map(|machine| machine.urn).collect())
}

pub(super) async fn adopt(
    session: &Session,
    request: AdoptVolumeRequest,
) -> Result<AdoptVolumeResponse, MachineError> {
    let owner = request.owner.unwrap_or_default();
    let permit = session.check(Some(&owner)).volume(&request.urn).await?;
    let volume = permit.object();
    let holders = attached_vms(session, &request.urn).await?;
    if !holders.is_empty() {
        let message = format!(
            "volume {} is attached to {} and is not adopted",
            volume.name,
            holders.join(", ")
        );
        return Err(MachineError::new(Reason::Conflict, message));
    }
    let body = json!({"name": request.name, "indepDisk": true, "persistentDisk": true});
    let path = path_of(&request.urn)?;
    let sent = permit.send::<Value>(Method::PUT, &path, &[], Some(&body));
    fault::around("vrm-adopt-volume", sent).await?;
    write_marks(session, &permit, &owner)
        .await
        .map(|()| AdoptVolumeResponse {})
}

/// Writes the custom properties of a volume for the owner as it is now.
pub(super) async fn mark_again(
    session: &Session,
    request: MarkVolumeRequest,
) -> Result<Task, MachineError> {
    let owner = request.owner.unwrap_or_default();
    let unmarked = || {
        MachineError::new(
            Reason::Conflict,
            format!(
                "volume {} does not belong to {}",
                request.urn, owner.resource
            ),
        )
    };
    let permit = match session.check(Some(&owner)).volume(&request.urn).await {
        Err(error) if error.reason == Reason::NotFound => return Err(unmarked()),
        checked => checked?,
    };
    if marks::of_volume(permit.object()).is_none() && !request.take_over {
        return Err(unmarked());
    }
    write_marks(session, &permit, &owner)
        .await
        .map(|()| tasks::done(&request.urn))
}

async fn write_marks(
    session: &Session,
    volume: &Permit<'_, wire::Volume>,
    owner: &Owner,
) -> Result<(), MachineError> {
    let body = json!({
        "volumes": [{
            "volumeUrn": volume.object().urn,
            "customProperties": marks::properties(owner),
        }],
    });
    let path = format!("{}/volumes/properties/custom", session.site_path);
    let sent = volume.send::<Value>(Method::POST, &path, &[], Some(&body));
    match fault::around("vrm-mark-volume", sent).await {
        // Older releases do not support custom properties. There, volumes are matched by name, size
        // and datastore.
        Err(error) if !matches!(error.reason, Reason::NotFound | Reason::Unsupported) => Err(error),
        _ => Ok(()),
    }
}

pub(super) async fn attach(
    session: &Session,
    request: AttachVolumeRequest,
) -> Result<Task, MachineError> {
    let vm = session
        .check(request.owner.as_ref())
        .attachment(&request.machine_urn, &request.volume_urn)
        .await?;
    let path = format!("{}/action/attachvol", vm.object().path);
    let body = |options: DiskOptions| {
        let mut body = json!({"volUrn": request.volume_urn, "sequenceNum": request.sequence});
        if let Some(bus) = Some(request.bus.as_str())
            .filter(|bus| !bus.is_empty())
            .or(options.bus())
        {
            body["pciType"] = json!(bus);
        }
        body
    };
    match disk_options::send(
        session,
        &vm,
        "vrm-attach-volume",
        &path,
        &[],
        Thin::default(),
        body,
    )
    .await
    {
        Ok(started) => Ok(tasks::started(session, &started, &request.machine_urn)),
        // "Already attached" is a success only if the volume is attached to this VM.
        Err(error) if codes::is(&error, done::ATTACHED) => {
            let holders = attached_vms(session, &request.volume_urn).await?;
            if holders.contains(&request.machine_urn) {
                Ok(tasks::done(&request.machine_urn))
            } else {
                Err(error)
            }
        }
        Err(error) => Err(error),
    }
}

pub(crate) async fn detach(
    session: &Session,
    request: DetachVolumeRequest,
) -> Result<Task, MachineError> {
    let vm = session
        .check(request.owner.as_ref())
        .detachment(&request.machine_urn, &request.volume_urn)
        .await?;
    let body = json!({"volUrn": request.volume_urn, "isFormat": false});
    let sent = vm.act("detachvol", Some(&body));
    accept(
        session,
        fault::around("vrm-detach-volume", sent).await,
        done::DETACHED,
        &request.machine_urn,
    )
}

pub(crate) async fn delete(
    session: &Session,
    request: DeleteVolumeRequest,
) -> Result<Task, MachineError> {
    let owner = request.owner.unwrap_or_default();
    let permit = match session.check(Some(&owner)).volume(&request.urn).await {
        Err(error) if error.reason == Reason::NotFound => return Ok(tasks::done(&request.urn)),
        checked => checked?,
    };
    let volume = permit.object();
    let conflict = |problem: String| {
        Err(MachineError::new(
            Reason::Conflict,
            format!("{problem}; it is not deleted"),
        ))
    };
    if volume.name != request.name {
        return conflict(format!(
            "the name of {} is {}, not {}",
            request.urn, volume.name, request.name
        ));
    }
    // This is the last check before data is lost.
    let holders = attached_vms(session, &request.urn).await?;
    if !holders.is_empty() {
        return conflict(format!(
            "volume {} is attached to {}",
            volume.name,
            holders.join(", ")
        ));
    }
    let path = path_of(&request.urn)?;
    let query = [session.protection.wipe_parameter()];
    let sent = permit.send::<wire::TaskResponse>(Method::DELETE, &path, &query, None);
    accept(
        session,
        fault::around("vrm-delete-volume", sent).await,
        done::VOLUME_GONE,
        &request.urn,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn volume(document: Value) -> wire::Volume {
        serde_json::from_value(document).unwrap()
    }

    fn owner(resource: &str, management: &str) -> Owner {
        Owner {
            resource: resource.into(),
            management_cluster: management.into(),
            ..Owner::default()
        }
    }

    #[test]
    fn reuses_only_own_independent_volume() {
        let mine = owner("ns/pool/10.0.0.7/0", "mc");
        let made = |owner: &Owner, independent: bool| {
            volume(
                json!({"urn": "v", "name": "n", "indepDisk": independent, "persistentDisk": true,
                "customProperties": marks::properties(owner)}),
            )
        };
        assert!(check_reusable(&made(&mine, true), &mine).is_ok());
        for (other, independent) in [
            (owner("ns/pool/10.0.0.7/0", "mc2"), true),
            (mine.clone(), false),
        ] {
            assert_eq!(
                check_reusable(&made(&other, independent), &mine)
                    .unwrap_err()
                    .reason,
                Reason::Conflict
            );
        }
        let unmarked =
            volume(json!({"urn": "v", "name": "n", "indepDisk": true, "persistentDisk": true}));
        assert!(
            check_reusable(&unmarked, &mine).is_ok(),
            "sites that keep no marks leave the judgement to the caller"
        );
    }

    #[test]
    fn reads_binding_from_number_or_text() {
        let bound_as = |value: Value| bound(&volume(json!({"bindToVm": value})));
        assert_eq!(
            (
                bound_as(json!(3)),
                bound_as(json!("3")),
                bound_as(json!(2)),
                bound(&volume(json!({})))
            ),
            (Some(true), Some(true), Some(false), None)
        );
    }
}
