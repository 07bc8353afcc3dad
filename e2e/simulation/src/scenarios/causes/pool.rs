//! Faults that a `DCSIpHostnamePool` reports.

use dcs_controller::records::{disks, requests::RECREATE_VOLUMES};
use dcs_proto::{error::Reason, v1};
use serde_json::{Value, json};

use super::{
    case::{AT_THE_SITE, Case, Cure},
    story::{ADDED, Story},
};
use crate::{
    kinds::{CLUSTER, DCS_MACHINE, DCS_POOL},
    models::site::Defect,
    store::{items, text},
};

const CREATE: &str = "CreateVolume";
const OTHER_VM: &str = "urn:vms:other";
const OTHER_VOLUME: &str = "urn:volumes:other";

pub(super) const CASES: &[Case] = &[
    Case::anytime(
        DCS_POOL,
        "VolumeLost",
        lose_known_volume,
        |story, problem| {
            let urn = problem.last_urn();
            story.user.edit_object(DCS_POOL, "pool", |pool| {
                pool["metadata"]["annotations"][RECREATE_VOLUMES] = json!(urn);
            })
        },
    )
    .with_disks(),
    Case::running(
        DCS_POOL,
        "RecordUnreadable",
        |story| {
            story.damage(
                DCS_POOL,
                "pool",
                json!({"metadata": {"annotations": {disks::ANNOTATION: "{"}}}),
            )
        },
        |story, _| story.restore_annotations(DCS_POOL, "pool"),
    )
    .with_disks(),
    Case::running(
        DCS_POOL,
        "InUse",
        |story| story.delete(DCS_POOL, "pool").is_ok(),
        |story, _| story.delete(CLUSTER, "c"),
    )
    .with_disks(),
    Case::new_machine(
        DCS_POOL,
        "NotFound",
        |story| story.refuse(CREATE, Reason::NotFound, None),
        AT_THE_SITE,
    )
    .with_disks(),
    Case::new_machine(
        DCS_POOL,
        "InsufficientCapacity",
        |story| story.refuse(CREATE, Reason::Capacity, None),
        AT_THE_SITE,
    )
    .with_disks(),
    Case::new_machine(
        DCS_POOL,
        "UnexpectedResponse",
        |story| story.surprise(CREATE),
        AT_THE_SITE,
    )
    .with_disks(),
    Case::new_machine(
        DCS_POOL,
        "Invalid",
        |story| story.refuse(CREATE, Reason::Invalid, None),
        AT_THE_SITE,
    )
    .with_disks(),
    Case::new_machine(
        DCS_POOL,
        "DiskErrors",
        |story| story.break_site(Defect::TasksFail(CREATE)),
        AT_THE_SITE,
    )
    .with_disks()
    .in_status(),
    Case::new_machine(
        DCS_POOL,
        "DuplicateVolume",
        |story| {
            story.site.change_volumes(|volumes| {
                let new = volumes.values().find(|volume| !volume.usable).cloned();
                let copy = new.map(|new| v1::Volume {
                    urn: OTHER_VOLUME.into(),
                    owner: None,
                    usable: true,
                    ..new
                });
                copy.map(|copy| volumes.insert(copy.urn.clone(), copy))
                    .is_some()
            })
        },
        DELETE_VOLUME,
    )
    .with_disks(),
    Case::new_machine(
        DCS_POOL,
        "VolumeOfAnother",
        |story| {
            change_new_volume(story, |volume| {
                volume
                    .owner
                    .iter_mut()
                    .for_each(|owner| owner.resource = "ns/other".into());
            })
        },
        DELETE_VOLUME,
    )
    .with_disks(),
    Case::new_machine(
        DCS_POOL,
        "AttachedElsewhere",
        |story| {
            change_new_volume(story, |volume| {
                volume.bound = true;
                volume.machine_urns = vec![OTHER_VM.into()];
            })
        },
        |story, _| {
            story.site.change_volumes(|volumes| {
                let attached = volumes
                    .values_mut()
                    .filter(|volume| volume.machine_urns == [OTHER_VM]);
                attached.for_each(|volume| {
                    volume.bound = false;
                    volume.machine_urns = Vec::new();
                });
            });
            Ok(())
        },
    )
    .with_disks(),
    Case::new_machine(
        DCS_POOL,
        "PropertiesNotTaken",
        |story| {
            story.break_site(Defect::VolumesKeepProperties)
                && change_new_volume(story, |volume| volume.independent = false)
        },
        |story, _| {
            story.site.change_volumes(|volumes| {
                for volume in volumes.values_mut() {
                    volume.independent = true;
                }
            });
            Ok(())
        },
    )
    .with_disks(),
    Case::new_machine(
        DCS_POOL,
        "SequenceTaken",
        |story| {
            story.site.change_vm(ADDED, |vm| {
                vm.disks.push(v1::Disk {
                    volume_urn: OTHER_VOLUME.into(),
                    sequence: 2,
                    ..v1::Disk::default()
                });
            })
        },
        |story, _| {
            story.site.change_vm(ADDED, |vm| {
                vm.disks.retain(|disk| disk.volume_urn != OTHER_VOLUME);
            });
            Ok(())
        },
    )
    .with_disks(),
    Case::new_machine(DCS_POOL, "SequenceOutOfRange", |_| true, REPLACE_ADDED)
        .after(|story| add_data_disks(story, 24))
        .with_disks(),
    Case::running(
        DCS_POOL,
        "ClaimMismatch",
        |story| convert_disk(story, 20),
        |story, _| {
            story.edit(
                DCS_POOL,
                "pool",
                story.entries_with(&story.address_of(ADDED), |entry| declare_disk(entry, 10)),
            )
        },
    )
    .after(|story| add_data_disks(story, 1)),
    Case::running(
        DCS_POOL,
        "ClaimFailed",
        |story| {
            story
                .site
                .remove_vm(text(&story.get(DCS_MACHINE, ADDED), "/spec/vmUrn"));
            convert_disk(story, 10)
        },
        REPLACE_ADDED,
    )
    .after(|story| add_data_disks(story, 1))
    .in_status(),
];

const REPLACE_ADDED: Cure = |story, _| story.replace_machine(ADDED);

/// Deletes the last volume that the message names.
const DELETE_VOLUME: Cure = |story, problem| {
    story
        .site
        .change_volumes(|volumes| volumes.remove(problem.last_urn()));
    Ok(())
};

/// Changes the volume that is being created. Returns whether there is one.
fn change_new_volume(story: &Story<'_>, change: impl FnOnce(&mut v1::Volume)) -> bool {
    story.site.change_volumes(|volumes| {
        volumes
            .values_mut()
            .find(|volume| !volume.usable)
            .map(change)
            .is_some()
    })
}

/// Deletes a volume that the pool lists. Any other has no data yet, and is created again.
fn lose_known_volume(story: &Story<'_>) -> bool {
    let pool = story.get(DCS_POOL, "pool");
    let urns: Vec<_> = items(&pool, "/status/persistentDiskStatus")
        .map(|disk| text(disk, "/volumeUrn"))
        .collect();
    story.site.lose_volume(&urns)
}

/// Gives the added machine data disks of 10 GiB.
fn add_data_disks(story: &Story<'_>, count: usize) {
    let system = story.get(DCS_MACHINE, ADDED)["spec"]["vmConfig"]["dcsMachineDiskSpec"][0].clone();
    let data = (0..count).map(
        |index| json!({"quantity": 10, "datastoreName": "ds", "path": format!("/data{index}")}),
    );
    let disks: Vec<_> = [system].into_iter().chain(data).collect();
    story.change(
        DCS_MACHINE,
        ADDED,
        json!({"vmConfig": {"dcsMachineDiskSpec": disks}}),
    );
}

fn declare_disk(entry: &mut Value, gib: u64) {
    entry["persistentDisk"] =
        json!([{"slot": 0, "quantityGB": gib, "datastoreName": "ds", "path": "/data0"}]);
}

/// Declares the first data disk of the added machine as a persistent disk of this size.
fn convert_disk(story: &Story<'_>, gib: u64) -> bool {
    story.site.list_disks_as_volumes(ADDED);
    story.change_added_entry(|entry| declare_disk(entry, gib))
}
