//! Faults that a `DCSMachine` reports.

use cluster_api::labels::{CLONED_FROM_NAME, EXCLUDE_DRAINING};
use dcs_controller::records::machine;
use dcs_proto::{
    error::{FOREIGN_MACHINE, MEDIA_SHARE, Reason, UPLOAD_DATASTORE, UPLOAD_HOST},
    v1::PowerState,
};
use manager::clock::Clock;
use serde_json::{Value, json};

use super::{
    case::{AT_THE_SITE, Case, REPLACE_MACHINE, RESTORE_POOL},
    story::{ADDED, OTHER_FINALIZER, Story},
};
use crate::{
    kinds::{DCS_CLUSTER, DCS_MACHINE, DCS_POOL, DCS_REMEDIATION, MACHINE, SECRET},
    models::{
        site::{Defect, PORT_GROUP},
        workload,
    },
    scenarios::dcs,
    store::{items, text},
};

const CREATE: &str = "CreateMachine";
const UPLOAD: &str = "PutBootMedia";
const BOOT_DATA: &str = "m-9-boot";
const KEY: &str = "c-encryption-provider";

pub(super) const CASES: &[Case] = &[
    // Addresses.
    Case::anytime(
        DCS_MACHINE,
        "PoolNotFound",
        |story| change(story, json!({"ipHostPoolRef": {"name": "missing"}})),
        REPLACE_MACHINE,
    ),
    Case::new_machine(
        DCS_MACHINE,
        "PoolDeleting",
        |story| {
            story
                .store()
                .create(DCS_POOL, other_pool(&[OTHER_FINALIZER]));
            story.store().delete(DCS_POOL, "other");
            change(story, json!({"ipHostPoolRef": {"name": "other"}}))
        },
        |story, _| {
            story.remove_finalizers(DCS_POOL, "other")?;
            story.store().create(DCS_POOL, other_pool(&[]));
            Ok(())
        },
    )
    .in_status(),
    Case::anytime(
        DCS_MACHINE,
        "IPPoolExhausted",
        |story| {
            dcs::create_machine(story.store(), "m-8");
            true
        },
        |story, _| story.add_entry(),
    ),
    // The other machines work, because only the entries that are free have their gateway as their
    // address.
    Case::new_machine(
        DCS_MACHINE,
        "AddressesContradict",
        |story| {
            let pool = story.get(DCS_POOL, "pool");
            let mut entries: Vec<_> = items(&pool, "/spec/pool").cloned().collect();
            let used = ["m-0", "m-1", "m-2"].map(|machine| json!(story.address_of(machine)));
            let free = entries
                .iter_mut()
                .filter(|entry| !used.contains(&entry["ip"]));
            free.for_each(|entry| entry["gateway"] = entry["ip"].clone());
            story.change(DCS_POOL, "pool", json!({"pool": entries}))
        },
        RESTORE_POOL,
    ),
    Case::new_machine(
        DCS_MACHINE,
        "IPConflict",
        |story| {
            let pool = story.get(DCS_POOL, "pool");
            story.site.add_foreign_vm(
                "db",
                items(&pool, "/spec/pool")
                    .map(|entry| text(entry, "/ip").to_owned())
                    .collect(),
            );
            true
        },
        |story, problem| {
            story
                .site
                .remove_vm(problem.message.split(['(', ')']).nth(1).unwrap_or_default());
            Ok(())
        },
    ),
    Case::running(
        DCS_MACHINE,
        "DuplicateIP",
        |story| {
            let record = story.get(DCS_MACHINE, ADDED)["metadata"]["annotations"]
                [machine::ANNOTATION]
                .clone();
            let record = record
                .as_str()
                .unwrap_or_default()
                .replace(&story.address_of(ADDED), &story.address_of("m-0"));
            set_record(story, json!(record))
        },
        REPLACE_MACHINE,
    ),
    // The machine is taken over with a VM whose guest tools do not run.
    Case::new_machine(
        DCS_MACHINE,
        "AddressUnknown",
        |story| {
            let urn = story.site.add_foreign_vm(ADDED, Vec::new());
            change(
                story,
                json!({"providerID": format!("dcs://{ADDED}"), "vmUrn": urn}),
            )
        },
        |story, _| {
            let pool = story.get(DCS_POOL, "pool");
            let free = items(&pool, "/status/allocations").find(|entry| entry["state"] == "Free");
            let entries = story.entries_with(free.map_or("", |free| text(free, "/ip")), |entry| {
                entry["machineName"] = json!(ADDED);
            });
            story.edit(DCS_POOL, "pool", entries)
        },
    )
    .until_next_wait(),
    Case::running(
        DCS_MACHINE,
        "AddressDiffers",
        |story| report_address(story, "10.0.0.200"),
        |story, _| {
            report_address(story, &story.address_of(ADDED));
            Ok(())
        },
    ),
    Case::running(
        DCS_MACHINE,
        "EntryChanged",
        |story| story.change_added_entry(|entry| entry["gateway"] = json!("10.0.0.2")),
        RESTORE_POOL,
    ),
    Case::running(DCS_MACHINE, "EntryRemoved", remove_entry, RESTORE_POOL),
    Case::new_machine(
        DCS_MACHINE,
        "EntryRemoved",
        |story| {
            !text(&story.get(DCS_MACHINE, ADDED), "/spec/vmUrn").is_empty() && remove_entry(story)
        },
        RESTORE_POOL,
    )
    .with_disks(),
    // Objects that the machine needs.
    Case::running(
        DCS_MACHINE,
        "RecordUnreadable",
        |story| set_record(story, json!("{")),
        |story, _| story.restore_annotations(DCS_MACHINE, ADDED),
    ),
    Case::running(
        DCS_MACHINE,
        "WaitingForOwner",
        |story| add_stray_machine(story, None),
        |story, problem| story.delete(DCS_MACHINE, &problem.name),
    )
    .in_status(),
    Case::running(
        DCS_MACHINE,
        "ClusterNotFound",
        |story| add_stray_machine(story, Some("missing")),
        |story, problem| story.delete(MACHINE, &problem.name),
    )
    .in_status(),
    Case::new_machine(
        DCS_MACHINE,
        "DCSClusterNotFound",
        |story| {
            story.damage(DCS_CLUSTER, "c", json!({"metadata": {"finalizers": null}}));
            story.store().delete(DCS_CLUSTER, "c");
            true
        },
        |story, _| {
            story.store().create(
                DCS_CLUSTER,
                json!({"metadata": {"name": "c"}, "spec": story.saved()["spec"]}),
            );
            Ok(())
        },
    )
    .in_status(),
    Case::anytime(
        DCS_MACHINE,
        "SecretNotFound",
        |story| story.lose_secret(BOOT_DATA),
        |story, _| story.restore_secret(BOOT_DATA),
    ),
    Case::new_machine(
        DCS_MACHINE,
        "BootstrapRenderError",
        |story| story.damage(SECRET, BOOT_DATA, json!({"stringData": {"value": "["}})),
        REPLACE_MACHINE,
    ),
    Case::new_machine(
        DCS_MACHINE,
        "EncryptionKeyMissing",
        |story| story.lose_secret(KEY),
        |story, _| story.restore_secret(KEY),
    ),
    Case::new_machine(
        DCS_MACHINE,
        "EncryptionKeyChanged",
        |story| {
            story.damage(
                SECRET,
                KEY,
                json!({"stringData": {"encryption-provider.conf": "resources: []"}}),
            )
        },
        |story, _| story.restore_secret(KEY),
    ),
    Case::new_machine(
        DCS_MACHINE,
        "SecretInvalid",
        |story| story.damage(SECRET, KEY, json!({"data": null})),
        |story, _| story.restore_secret(KEY),
    ),
    // Names at the site.
    Case::new_machine(
        DCS_MACHINE,
        "VMTemplateNotFound",
        |story| hide(story, "VM template", Reason::NotFound),
        AT_THE_SITE,
    ),
    // Volumes are created first, on the datastore of the VM template.
    Case::new_machine(
        DCS_POOL,
        "NotFound",
        |story| hide(story, "VM template", Reason::NotFound),
        AT_THE_SITE,
    )
    .with_disks(),
    Case::new_machine(
        DCS_MACHINE,
        "VMTemplateNotFound",
        |story| change(story, json!({"vmTemplateName": "missing"})),
        REPLACE_MACHINE,
    ),
    Case::new_machine(
        DCS_MACHINE,
        "VMTemplateWithoutCDROM",
        |story| hide(story, "VM template", Reason::Unsupported),
        AT_THE_SITE,
    ),
    Case::new_machine(
        DCS_MACHINE,
        "AmbiguousName",
        |story| hide(story, "folder", Reason::Ambiguous),
        AT_THE_SITE,
    ),
    Case::new_machine(
        DCS_MACHINE,
        "FolderNotFound",
        |story| hide(story, "folder", Reason::NotFound),
        AT_THE_SITE,
    ),
    Case::new_machine(
        DCS_MACHINE,
        "ComputeClusterNotFound",
        |story| {
            change(
                story,
                json!({"resource": {"type": "cluster", "name": "missing"}}),
            )
        },
        REPLACE_MACHINE,
    ),
    Case::new_machine(
        DCS_MACHINE,
        "SwitchNotFound",
        |story| change(story, json!({"vmConfig": {"dvSwitchName": "missing"}})),
        REPLACE_MACHINE,
    ),
    Case::anytime(
        DCS_MACHINE,
        "PortGroupNotFound",
        |story| hide(story, PORT_GROUP, Reason::NotFound),
        AT_THE_SITE,
    ),
    Case::anytime(
        DCS_MACHINE,
        "PortGroupNotFound",
        |story| change(story, json!({"vmConfig": {"portGroupName": "missing"}})),
        REPLACE_MACHINE,
    ),
    Case::new_machine(
        DCS_MACHINE,
        "DatastoreNotFound",
        |story| set_system_disk(story, "datastoreName", json!("missing")),
        REPLACE_MACHINE,
    ),
    Case::new_machine(
        DCS_MACHINE,
        "DiskNotSupported",
        |story| set_system_disk(story, "provisioning", json!("LazyZeroed")),
        REPLACE_MACHINE,
    ),
    Case::new_machine(
        DCS_MACHINE,
        "SystemDiskTooSmall",
        |story| set_system_disk(story, "quantity", json!(10)),
        REPLACE_MACHINE,
    ),
    // Refusals and tasks of the site.
    Case::anytime(
        DCS_MACHINE,
        "InsufficientCapacity",
        |story| story.refuse(CREATE, Reason::Capacity, None),
        AT_THE_SITE,
    ),
    Case::anytime(
        DCS_MACHINE,
        "PlacementFailed",
        |story| story.refuse(CREATE, Reason::Placement, None),
        AT_THE_SITE,
    ),
    Case::anytime(
        DCS_MACHINE,
        "Invalid",
        |story| story.refuse(CREATE, Reason::Invalid, None),
        AT_THE_SITE,
    ),
    Case::anytime(
        DCS_MACHINE,
        "UnexpectedResponse",
        |story| story.surprise(CREATE),
        AT_THE_SITE,
    ),
    Case::anytime(
        DCS_MACHINE,
        "SiteRefused",
        |story| {
            let error = dcs_proto::MachineError::new(Reason::Conflict, "injected error");
            story.site.refuse(CREATE, error.for_a_person());
            true
        },
        AT_THE_SITE,
    ),
    Case::running(
        DCS_MACHINE,
        "AssumedOff",
        |story| {
            lose_state(story);
            let patch =
                json!({"metadata": {"annotations": {cluster_api::labels::ASSUMED_OFF: ""}}});
            story.store().merge(MACHINE, ADDED, patch);
            story.delete(MACHINE, ADDED).is_ok()
        },
        |story, _| {
            story.site.change_vm(ADDED, |vm| {
                vm.state = PowerState::Running.into();
                vm.state_text = "running".into();
            });
            Ok(())
        },
    ),
    Case::anytime(
        DCS_MACHINE,
        "Unsupported",
        |story| story.refuse(CREATE, Reason::Unsupported, None),
        AT_THE_SITE,
    ),
    Case::anytime(
        DCS_MACHINE,
        "NotFound",
        |story| story.refuse(CREATE, Reason::NotFound, None),
        AT_THE_SITE,
    ),
    Case::anytime(
        DCS_MACHINE,
        "Ambiguous",
        |story| story.refuse(CREATE, Reason::Ambiguous, None),
        AT_THE_SITE,
    ),
    Case::anytime(
        DCS_MACHINE,
        "VMNameConflict",
        |story| story.refuse(CREATE, Reason::Conflict, Some(FOREIGN_MACHINE)),
        AT_THE_SITE,
    ),
    Case::anytime(
        DCS_MACHINE,
        "HostUploadUnreachable",
        |story| story.refuse(UPLOAD, Reason::Unreachable, Some(UPLOAD_HOST)),
        AT_THE_SITE,
    ),
    Case::anytime(
        DCS_MACHINE,
        "MediaShareUnreachable",
        |story| story.refuse(UPLOAD, Reason::Busy, Some(MEDIA_SHARE)),
        AT_THE_SITE,
    ),
    Case::anytime(
        DCS_MACHINE,
        "DatastoreNotUploadable",
        |story| story.refuse(UPLOAD, Reason::Busy, Some(UPLOAD_DATASTORE)),
        AT_THE_SITE,
    ),
    Case::new_machine(
        DCS_MACHINE,
        "PlacementStalled",
        |story| story.break_site(Defect::ClonesHang),
        |story, _| {
            story.site.cancel_tasks();
            story.site.repair();
            Ok(())
        },
    ),
    Case::new_machine(
        DCS_MACHINE,
        "CreateFailed",
        |story| story.break_site(Defect::TasksFail(CREATE)),
        AT_THE_SITE,
    )
    .in_status(),
    Case::new_machine(
        DCS_MACHINE,
        "TaskFailed",
        |story| story.break_site(Defect::TasksFail("PowerOn")),
        AT_THE_SITE,
    )
    .in_status(),
    Case::new_machine(
        DCS_MACHINE,
        "DiskTooSmall",
        |story| story.break_site(Defect::DisksDoNotGrow),
        |story, _| {
            story.site.change_vm(ADDED, |vm| {
                vm.disks.iter_mut().for_each(|disk| disk.size_gib = 40);
            });
            Ok(())
        },
    ),
    Case::new_machine(
        DCS_MACHINE,
        "DuplicateVM",
        |story| story.break_site(Defect::ClonesTwice),
        |story, problem| {
            story.site.remove_vm(problem.last_urn());
            Ok(())
        },
    )
    .until_next_wait(),
    // Guests.
    Case::new_machine(
        DCS_MACHINE,
        "VMStopped",
        |story| story.break_site(Defect::GuestsPowerOff),
        |story, _| {
            story.site.start_vm(ADDED);
            Ok(())
        },
    ),
    Case::new_machine(
        DCS_MACHINE,
        "BootFailed",
        |story| story.break_site(Defect::BootError(ADDED)) && never_boot(story),
        REPLACE_MACHINE,
    ),
    Case::anytime(DCS_MACHINE, "NodeNotJoined", never_boot, REPLACE_MACHINE),
    Case::new_machine(
        DCS_MACHINE,
        "BootMediumRemains",
        |story| story.break_site(Defect::FilesAreUnlisted),
        |story, problem| {
            story.site.repair();
            story.replace_machine(&problem.name)
        },
    )
    .in_status(),
    Case::anytime(
        DCS_MACHINE,
        "VMNotRunning",
        |story| {
            story.with_ready_machine(|machine| {
                story.site.stop_vm_named(text(machine, "/metadata/name"));
            })
        },
        REPLACE_MACHINE,
    ),
    Case::running(
        DCS_MACHINE,
        "VMNotRunning",
        |story| {
            story
                .site
                .change_vm(ADDED, |vm| vm.state = PowerState::Stopped.into())
        },
        |story, _| {
            story.site.start_vm(ADDED);
            Ok(())
        },
    ),
    Case::running(DCS_MACHINE, "VMStateUnknown", lose_state, |story, _| {
        story.site.start_vm(ADDED);
        Ok(())
    }),
    Case::anytime(
        DCS_MACHINE,
        "VMNotFound",
        |story| {
            story.with_ready_machine(|machine| story.site.remove_vm(text(machine, "/spec/vmUrn")))
        },
        REPLACE_MACHINE,
    ),
    // Deletion.
    Case::running(
        DCS_MACHINE,
        "DrainSkipped",
        delete_before_machine,
        |story, _| {
            story.store().merge(
                MACHINE,
                ADDED,
                json!({"metadata": {"annotations": {EXCLUDE_DRAINING: ""}}}),
            );
            Ok(())
        },
    ),
    Case::running(
        DCS_MACHINE,
        "InUse",
        |story| story.delete(DCS_MACHINE, ADDED).is_ok(),
        REPLACE_MACHINE,
    ),
    Case::running(
        DCS_MACHINE,
        "VMMidTransition",
        |story| {
            story.site.change_vm(ADDED, |vm| {
                vm.state = PowerState::Transition.into();
                vm.state_text = "recycling".into();
            });
            story.delete(MACHINE, ADDED).is_ok()
        },
        |story, _| {
            story
                .site
                .remove_vm(text(&story.get(DCS_MACHINE, ADDED), "/spec/vmUrn"));
            Ok(())
        },
    ),
    Case::running(
        DCS_MACHINE,
        "WaitingForFinalizers",
        |story| {
            story.store().add_finalizer(
                DCS_MACHINE,
                &story.get(DCS_MACHINE, ADDED),
                OTHER_FINALIZER,
            );
            story.delete(MACHINE, ADDED).is_ok()
        },
        |story, _| story.remove_finalizers(DCS_MACHINE, ADDED),
    ),
    Case::running(
        DCS_REMEDIATION,
        "MachineNotFound",
        |story| {
            story.store().create(
                DCS_REMEDIATION,
                json!({"metadata": {"name": "missing"}, "spec": {}}),
            );
            true
        },
        |story, problem| story.delete(DCS_REMEDIATION, &problem.name),
    )
    .in_status(),
];

fn change(story: &Story<'_>, spec: Value) -> bool {
    story.change(DCS_MACHINE, ADDED, spec)
}

fn hide(story: &Story<'_>, kind: &'static str, reason: Reason) -> bool {
    story.break_site(Defect::Unresolved(kind, reason))
}

fn lose_state(story: &Story<'_>) -> bool {
    story.site.change_vm(ADDED, |vm| {
        vm.state = PowerState::Transition.into();
        vm.state_text = "unknown".into();
    })
}

fn never_boot(story: &Story<'_>) -> bool {
    story
        .user
        .world
        .workload
        .set_defect(ADDED, workload::Defect::NeverBoots);
    true
}

fn other_pool(finalizers: &[&str]) -> Value {
    let entry = json!({"ip": "10.0.0.99", "mask": "24", "gateway": "10.0.0.1"});
    json!({"metadata": {"name": "other", "finalizers": finalizers}, "spec": {"pool": [entry]}})
}

fn remove_entry(story: &Story<'_>) -> bool {
    story.change_added_entry(|entry| *entry = Value::Null)
}

fn report_address(story: &Story<'_>, address: &str) -> bool {
    story.site.change_vm(ADDED, |vm| {
        vm.nics
            .iter_mut()
            .for_each(|nic| nic.addresses = vec![address.to_owned()]);
    })
}

fn set_record(story: &Story<'_>, record: Value) -> bool {
    story.damage(
        DCS_MACHINE,
        ADDED,
        json!({"metadata": {"annotations": {machine::ANNOTATION: record}}}),
    )
}

fn set_system_disk(story: &Story<'_>, field: &str, value: Value) -> bool {
    let mut disks = story.get(DCS_MACHINE, ADDED)["spec"]["vmConfig"]["dcsMachineDiskSpec"].clone();
    disks[0][field] = value;
    change(story, json!({"vmConfig": {"dcsMachineDiskSpec": disks}}))
}

/// Adds a `DCSMachine` without an owner, or with a Machine of this Cluster.
fn add_stray_machine(story: &Story<'_>, cluster: Option<&str>) -> bool {
    let mut machine = story.user.manifest(DCS_MACHINE, ADDED).unwrap_or_default();
    machine["metadata"]["name"] = json!("stray");
    if let Some(cluster) = cluster {
        let spec = json!({
            "clusterName": cluster,
            "infrastructureRef": DCS_MACHINE.reference("stray"),
            "bootstrap": {},
        });
        story.store().create(
            MACHINE,
            json!({"metadata": {"name": "stray"}, "spec": spec}),
        );
        let uid = story.get(MACHINE, "stray")["metadata"]["uid"].clone();
        let owner = json!({
            "apiVersion": MACHINE.api_version(),
            "kind": "Machine",
            "name": "stray",
            "uid": uid,
        });
        machine["metadata"]["ownerReferences"] = json!([owner]);
    }
    story.store().create(DCS_MACHINE, machine);
    true
}

/// Deletes a `DCSMachine` of a template, and its Machine some seconds later.
fn delete_before_machine(story: &Story<'_>) -> bool {
    if let Ok(deleted) = text(
        &story.get(DCS_MACHINE, ADDED),
        "/metadata/deletionTimestamp",
    )
    .parse()
    {
        return story
            .user
            .world
            .journal
            .clock()
            .now()
            .duration_since(deleted)
            .as_secs()
            > 1
            && story.delete(MACHINE, ADDED).is_ok();
    }
    story.store().delete(DCS_MACHINE, ADDED);
    story.damage(
        DCS_MACHINE,
        ADDED,
        json!({"metadata": {"annotations": {CLONED_FROM_NAME: "workers"}}}),
    );
    false
}
