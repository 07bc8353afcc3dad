//! Validates `DCSMachine`s and their templates.

use std::collections::BTreeSet;

use super::{
    Errors, Findings, ValidationResult, exclusive, format_is_valid, is_empty, mount_point,
    pool_reference, template_metadata,
};
use crate::{
    DCSMachine, DCSMachineSpec, DCSMachineTemplate,
    machine::{DiskSpec, Location, VmConfig},
};

/// Mount points that should be on separate disks. A missing disk causes a warning.
const EXPECTED_DISKS: [&str; 2] = ["/var/lib/kubelet", "/var/lib/containerd"];

/// Validates a `DCSMachine`.
pub fn machine(old: Option<&DCSMachine>, new: &DCSMachine) -> ValidationResult {
    let alone = |machine: &DCSMachine| {
        let mut errors = Errors::default();
        let warnings = machine_spec(&machine.spec, "spec", &mut errors);
        Findings { errors, warnings }
    };
    let Findings { errors, warnings } = alone(new);
    let mut errors = errors.of_update(new, old, |old| alone(old).errors);
    if let Some(old) = old {
        let before = &old.spec;
        let after = &new.spec;
        for (field, same) in [
            (
                "spec.bootMediaLayout",
                before.boot_media_layout == after.boot_media_layout,
            ),
            (
                "spec.vmTemplateName",
                before.vm_template_name == after.vm_template_name,
            ),
            (
                "spec.ipHostPoolRef",
                before.ip_host_pool_ref == after.ip_host_pool_ref,
            ),
            ("spec.vmConfig", before.vm_config == after.vm_config),
            ("spec.location", before.location == after.location),
            ("spec.resource", before.resource == after.resource),
            (
                "spec.providerID",
                before.provider_id.is_none() || before.provider_id == after.provider_id,
            ),
        ] {
            if !same {
                errors.add(
                    field,
                    "cannot be changed; to change it, create another template and roll out new \
                     machines",
                );
            }
        }
    }
    errors.into_result(warnings)
}

/// Validates a `DCSMachineTemplate`. The spec can be changed, because the documented migration of
/// disks requires it.
pub fn template(old: Option<&DCSMachineTemplate>, new: &DCSMachineTemplate) -> ValidationResult {
    let Findings { errors, warnings } = template_alone(new);
    errors
        .of_update(new, old, |old| template_alone(old).errors)
        .into_result(warnings)
}

fn template_alone(new: &DCSMachineTemplate) -> Findings {
    let mut errors = Errors::default();
    let spec = &new.spec.template.spec;
    for (field, value) in [("providerID", &spec.provider_id), ("vmUrn", &spec.vm_urn)] {
        if value.as_ref().is_some_and(|value| !value.is_empty()) {
            errors.add(
                format!("spec.template.spec.{field}"),
                "must be empty in a template; the provider sets it",
            );
        }
    }
    template_metadata(new.spec.template.metadata.as_ref(), &mut errors);
    let warnings = machine_spec(spec, "spec.template.spec", &mut errors);
    Findings { errors, warnings }
}

fn machine_spec(spec: &DCSMachineSpec, path: &str, errors: &mut Errors) -> Vec<String> {
    if spec.vm_template_name.is_empty() {
        errors.add(
            format!("{path}.vmTemplateName"),
            "must name a VM template of the site",
        );
    }
    pool_reference::validate(spec, path, errors);
    for (field, place) in [("location", &spec.location), ("resource", &spec.resource)] {
        if let Some(place) = place {
            place_is_valid(place, &format!("{path}.{field}"), errors);
        }
    }
    if spec
        .resource
        .as_ref()
        .is_some_and(|resource| resource.type_ == "folder")
    {
        errors.add(
            format!("{path}.resource.type"),
            "must be \"cluster\"; set a folder in location",
        );
    }
    if let Some(config) = &spec.vm_config {
        let mut warnings = vm_config(config, &format!("{path}.vmConfig"), errors);
        if spec.ip_host_pool_ref.own_pool().is_none() && is_empty(config.dns.as_ref()) {
            warnings.push(format!(
                "{path}.vmConfig.dns: without it, the nodes of an IPAM pool have no DNS server"
            ));
        }
        warnings
    } else {
        errors.add(
            format!("{path}.vmConfig"),
            "is required; it sets the CPUs, memory and disks of the VM",
        );
        Vec::new()
    }
}

fn place_is_valid(place: &Location, path: &str, errors: &mut Errors) {
    if !matches!(place.type_.as_str(), "folder" | "cluster") {
        errors.add(
            format!("{path}.type"),
            format!(
                "{:?} is not supported; use \"folder\" or \"cluster\"",
                place.type_
            ),
        );
    }
    if is_empty(place.name.as_ref()) && is_empty(place.urn.as_ref()) {
        errors.add(path, "must have a name or a urn");
    }
}

fn vm_config(config: &VmConfig, path: &str, errors: &mut Errors) -> Vec<String> {
    for (field, quantity) in [
        ("dcsMachineCpuSpec", config.dcs_machine_cpu_spec.quantity),
        (
            "dcsMachineMemorySpec",
            config.dcs_machine_memory_spec.quantity,
        ),
    ] {
        if quantity < 1 {
            errors.add(format!("{path}.{field}.quantity"), "must be at least 1");
        }
    }
    exclusive(
        path,
        ("portGroupName", config.port_group_name.as_ref()),
        ("portGroupUrn", config.port_group_urn.as_ref()),
        errors,
    );
    exclusive(
        path,
        ("cdRomDatastoreName", config.cd_rom_datastore_name.as_ref()),
        (
            "cdRomDatastoreClusterName",
            config.cd_rom_datastore_cluster_name.as_ref(),
        ),
        errors,
    );
    disks(&config.dcs_machine_disk_spec, path, errors)
}

fn disks(disks: &[DiskSpec], path: &str, errors: &mut Errors) -> Vec<String> {
    let field = format!("{path}.dcsMachineDiskSpec");
    if disks.is_empty() {
        return vec![format!(
            "{field}: the list is empty; the VM will only have the system disk of its VM template"
        )];
    }
    let systems = disks
        .iter()
        .filter(|disk| disk.system_volume == Some(true))
        .count();
    if systems != 1 {
        errors.add(
            field.clone(),
            format!("exactly one disk must have systemVolume: true, but {systems} have it"),
        );
    }
    let mut paths = BTreeSet::new();
    for (index, disk) in disks.iter().enumerate() {
        let at = format!("{field}[{index}]");
        let system = disk.system_volume == Some(true);
        if disk.quantity < 0 || (disk.quantity == 0 && !system) {
            errors.add(
                format!("{at}.quantity"),
                "must be at least 1; only the system disk can have 0",
            );
        }
        exclusive(
            &at,
            ("datastoreName", disk.datastore_name.as_ref()),
            ("datastoreClusterName", disk.datastore_cluster_name.as_ref()),
            errors,
        );
        let urns = [
            &disk.datastore_name,
            &disk.datastore_cluster_name,
            &disk.datastore_urn,
        ];
        if urns.into_iter().all(|place| is_empty(place.as_ref())) {
            errors.add(
                at.clone(),
                "datastoreName, datastoreClusterName or datastoreUrn is required",
            );
        }
        if let Some(mounted) = &disk.path {
            unused_mount_point(mounted, &format!("{at}.path"), &mut paths, errors);
        }
        if system && disk.path.is_some() {
            errors.add(format!("{at}.path"), "must be empty for the system disk");
        }
        format_is_valid(disk.format.as_ref(), &format!("{at}.format"), errors);
    }
    missing_disks(&paths, &field)
}

/// Validates a mount point, and adds it to those of the machine.
pub(super) fn unused_mount_point<'a>(
    path: &'a str,
    field: &str,
    used: &mut BTreeSet<&'a str>,
    errors: &mut Errors,
) {
    mount_point(path, field, errors);
    if !used.insert(path) {
        errors.add(field, format!("{path} is the mount point of another disk"));
    }
}

/// Returns a warning for each directory that should have its own disk.
pub(super) fn missing_disks(mount_points: &BTreeSet<&str>, field: &str) -> Vec<String> {
    EXPECTED_DISKS
        .iter()
        .filter(|expected| !mount_points.contains(**expected))
        .map(|expected| {
            format!(
                "{field}: no disk has the path {expected}; its data will be stored on the system \
                 disk"
            )
        })
        .collect()
}
