//! The body of the call that clones a VM template. It also has the optional fields of requests that
//! are known to have worked at a site, with the values of the VM template.

use dcs_proto::v1::{CreateMachineRequest, DiskSpec, Owner};
use serde_json::{Value, json};

use super::{
    disk_options::{DiskOptions, Target},
    disk_order, share,
    tools::ToolsUpgrade,
};
use crate::vrm::{marks, wire};

/// Returns the size of a new disk. Without one, it is that of the VM template's system disk.
pub(super) fn size_gib(disk: &DiskSpec, template: &wire::Vm) -> u64 {
    match disk.size_gib {
        0 => disk_order::system_disk(template).map_or(0, |system| system.quantity_gb),
        size => size,
    }
}

pub(super) fn body(
    request: &CreateMachineRequest,
    owner: &Owner,
    template: &wire::Vm,
    targets: &[Target],
    options: DiskOptions,
    tools: ToolsUpgrade,
) -> Value {
    let template_nics = template.vm_config.nics.as_deref().unwrap_or_default();
    let disks: Vec<Value> = request
        .disks
        .iter()
        .map(|disk| {
            let mut fields = json!({
                "sequenceNum": disk.sequence,
                "datastoreUrn": disk.datastore_urn,
                "isDataCopy": disk.system,
            });
            let size = size_gib(disk, template);
            if size > 0 {
                fields["quantityGB"] = json!(size);
            }
            if let Some(bus) = options.bus() {
                fields["pciType"] = json!(bus);
            }
            let store = targets
                .iter()
                .map(|target| &target.store)
                .find(|store| store.urn == disk.datastore_urn);
            options.provision(disk.provisioning(), store, &mut fields);
            fields
        })
        .collect();
    let mut config = json!({
        "cpu": cpu(request.cpus, &template.vm_config.cpu),
        "memory": memory(request.memory_mib, &template.vm_config.memory),
        // The VM starts with its host. VRM spells the field this way.
        "properties": {"reoverByHost": true},
        "disks": disks,
    });
    tools.set_in(&mut config);
    if !request.nics.is_empty() {
        let nic = |(index, nic): (usize, &dcs_proto::v1::NicSpec)| {
            // Reuse the name of the template's NIC: with another name, VRM adds a NIC.
            let name = template_nics
                .get(index)
                .map(|nic| nic.name.clone())
                .filter(|name| !name.is_empty());
            let name = name.unwrap_or_else(|| format!("Network Adapter {index}"));
            let mut fields = json!({"name": name, "sequenceNum": index, "connectAtPowerOn": true});
            if !nic.port_group_urn.is_empty() {
                fields["portGroupUrn"] = json!(nic.port_group_urn);
            }
            fields
        };
        config["nics"] = request.nics.iter().enumerate().map(nic).collect();
    }
    let mut body = json!({
        "name": request.name,
        "description": marks::description(owner, &request.attempt, ""),
        "group": owner.uid,
        "clonedVmUUID": request.attempt,
        // By default, VRM starts the VM before its disks and boot medium are attached.
        "autoBoot": false,
        "isSrcTemplate": true,
        "isTemplate": false,
        "isLinkClone": false,
        "vmConfig": config,
    });
    if let Some(os) = &template.os_options
        && os.os_type.is_some()
        && !os.os_version.is_null()
    {
        body["osOptions"] = json!({
            "osType": os.os_type,
            "osVersion": os.os_version,
            "guestOSName": os.guest_os_name,
        });
    }
    // Media on shares can only be attached to existing VMs.
    if !request.boot_media_path.is_empty() && share::protocol(&request.boot_media_path).is_none() {
        body["cdRomProtocol"] = json!("file");
        body["cdRomDevicePath"] = json!(request.boot_media_path);
        body["cdRomAttachAtPowerOn"] = json!(true);
    }
    for (name, urn) in [
        ("location", &request.compute_cluster_urn),
        ("parentObjUrn", &request.folder_urn),
    ] {
        if !urn.is_empty() {
            body[name] = json!(urn);
        }
    }
    body
}

fn cpu(quantity: u32, template: &wire::Cpu) -> Value {
    let cores = wire::number(&template.cores_per_socket).parse::<u32>().ok();
    // All sockets have the same number of cores.
    let cores = cores
        .filter(|cores| quantity.is_multiple_of(*cores))
        .unwrap_or(1);
    let reserved = reservation(
        &template.reservation,
        template.quantity.into(),
        quantity.into(),
    );
    json!({"quantity": quantity, "coresPerSocket": cores, "reservation": reserved})
}

fn memory(quantity_mb: u64, template: &wire::Memory) -> Value {
    let reserved = reservation(&template.reservation, template.quantity_mb, quantity_mb);
    json!({"quantityMB": quantity_mb, "reservation": reserved})
}

/// Returns the reservation of a VM template, reduced in proportion if the VM is smaller.
fn reservation(reserved: &Value, template_size: u64, size: u64) -> u64 {
    let reserved: u64 = wire::number(reserved).parse().unwrap_or_default();
    if size < template_size {
        reserved.saturating_mul(size) / template_size
    } else {
        reserved
    }
}

#[cfg(test)]
mod tests {
    use dcs_proto::v1::NicSpec;

    use super::*;

    fn owner() -> Owner {
        Owner {
            management_cluster: "mc".into(),
            resource: "ns/m".into(),
            uid: "u1".into(),
            cluster: "ns/c".into(),
            rival_management_cluster: String::new(),
        }
    }

    #[test]
    fn has_the_fields_of_a_clone_that_worked_at_a_site() {
        let template = json!({
            "osOptions": {"osType": "Linux", "osVersion": 302, "password": "canary"},
            "vmConfig": {
                "cpu": {"quantity": 4, "coresPerSocket": 2, "reservation": 4000},
                "memory": {"quantityMB": 4096, "reservation": "4096"},
                "disks": [{"sequenceNum": 1, "quantityGB": 20}],
            },
        });
        let template: wire::Vm = serde_json::from_value(template).unwrap();
        let request = CreateMachineRequest {
            cpus: 3,
            memory_mib: 8192,
            disks: vec![DiskSpec::default()],
            nics: vec![NicSpec::default()],
            ..CreateMachineRequest::default()
        };
        let body = body(
            &request,
            &owner(),
            &template,
            &[],
            DiskOptions::default(),
            ToolsUpgrade::Off,
        );
        for (pointer, expected) in [
            ("/isSrcTemplate", json!(true)),
            (
                "/osOptions",
                json!({"osType": "Linux", "osVersion": 302, "guestOSName": ""}),
            ),
            (
                "/vmConfig/cpu",
                json!({"quantity": 3, "coresPerSocket": 1, "reservation": 3000}),
            ),
            ("/vmConfig/memory/reservation", json!(4096)),
            ("/vmConfig/disks/0/quantityGB", json!(20)),
            ("/vmConfig/nics/0/connectAtPowerOn", json!(true)),
            (
                "/vmConfig/properties",
                json!({"reoverByHost": true, "isAutoUpgrade": false}),
            ),
        ] {
            assert_eq!(body.pointer(pointer), Some(&expected), "{pointer}");
        }
        assert_eq!(cpu(8, &template.vm_config.cpu)["coresPerSocket"], 2);
    }

    #[test]
    fn clones_without_auto_start_and_with_template_disk_size() {
        let request = CreateMachineRequest {
            attempt: "a1".into(),
            name: "m".into(),
            cpus: 4,
            memory_mib: 4096,
            disks: vec![
                DiskSpec {
                    sequence: 1,
                    datastore_urn: "d".into(),
                    system: true,
                    ..DiskSpec::default()
                },
                DiskSpec {
                    sequence: 2,
                    size_gib: 10,
                    datastore_urn: "e".into(),
                    ..DiskSpec::default()
                },
            ],
            nics: vec![
                NicSpec {
                    port_group_urn: "p".into(),
                },
                NicSpec::default(),
            ],
            ..CreateMachineRequest::default()
        };
        let template = wire::Vm {
            vm_config: wire::VmConfig {
                nics: Some(vec![wire::Nic {
                    name: "uplink".into(),
                    ..wire::Nic::default()
                }]),
                ..wire::VmConfig::default()
            },
            ..wire::Vm::default()
        };
        let targets = [("d", "LUNPOME"), ("e", "eVol")].map(|(urn, kind)| Target {
            store: wire::Datastore {
                urn: urn.into(),
                storage_type: Some(kind.into()),
                ..wire::Datastore::default()
            },
            needed_gib: 10,
        });
        let body = body(
            &request,
            &owner(),
            &template,
            &targets,
            DiskOptions::default(),
            ToolsUpgrade::Off,
        );
        let names: Vec<_> = body["vmConfig"]["nics"]
            .as_array()
            .unwrap()
            .iter()
            .map(|nic| &nic["name"])
            .collect();
        assert_eq!(names, ["uplink", "Network Adapter 1"]);
        assert_eq!(
            (&body["autoBoot"], &body["clonedVmUUID"]),
            (&json!(false), &json!("a1"))
        );
        assert_eq!(
            body["vmConfig"]["disks"],
            json!([
                {"sequenceNum": 1, "datastoreUrn": "d", "pciType": "VIRTIO", "isDataCopy": true},
                {
                    "sequenceNum": 2,
                    "datastoreUrn": "e",
                    "pciType": "VIRTIO",
                    "isDataCopy": false,
                    "quantityGB": 10,
                    "isThin": true,
                },
            ])
        );
        assert!(
            body.get("location").is_none(),
            "what is not chosen is left to the site"
        );
    }
}
