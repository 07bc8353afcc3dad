//! Validation rules that the schema cannot express. Each error names the field and how to correct it.

mod load_balancer;
mod pool_reference;
mod pool_update;
mod ratchet;
pub mod related_objects;
mod remediation;

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use ipnet::Ipv4Net;
use kubeadm::api::{
    v1beta2::TemplateMeta,
    validation::{is_subdomain, validate_metadata},
};
use manager::webhook::FieldError;
use serde::Serialize;

pub use load_balancer::missing_image;
pub use remediation::{remediation, remediation_template};

use super::{
    DCSCluster, DCSClusterSpec, DCSClusterTemplate, DCSIpHostnamePool, DCSMachine, DCSMachineSpec, DCSMachineTemplate,
    cluster::LoadBalancerType,
    machine::{DiskSpec, Location, VmConfig},
    pool::{PersistentDisk, PoolEntry, ipv6_subnet},
};
use crate::{disks::record, ip_claims};

/// Result of a validation: warnings if the object is valid, otherwise the errors.
pub type ValidationResult = Result<Vec<String>, Vec<FieldError>>;

/// Mount points that should be on separate disks. A missing disk causes a warning.
const EXPECTED_DISKS: [&str; 2] = ["/var/lib/kubelet", "/var/lib/containerd"];
/// Requirement for names that become part of other names.
const DNS_LABEL: &str = "must be 1 to 63 lower-case letters, digits and hyphens, and not begin or end with a hyphen";
/// Maximum size of all annotations of an object, in bytes.
const ANNOTATIONS_LIMIT: usize = 256 * 1024;
/// Estimated size of a claim in the annotation, in bytes.
const CLAIM_SIZE: usize = 130;
/// Estimated size of a persistent disk's record in the annotation, in bytes.
const DISK_SIZE: usize = 400;
/// Highest sequence number of the VIRTIO bus.
const LAST_SEQUENCE: i64 = 25;

#[derive(Default)]
struct Errors(Vec<FieldError>);

impl Errors {
    fn add(&mut self, field: impl Into<String>, message: impl Into<String>) {
        self.0.push(FieldError::new(field, message));
    }

    /// Removes the errors that the stored object already has; see [`ratchet`].
    fn of_update<K: Serialize>(self, new: &K, old: Option<&K>, validate: impl FnOnce(&K) -> Self) -> Self {
        let Some(old) = old else { return self };
        Self(ratchet::added(self.0, new, old, || validate(old).0))
    }

    fn into_result(self, warnings: Vec<String>) -> ValidationResult {
        if self.0.is_empty() { Ok(warnings) } else { Err(self.0) }
    }
}

/// Validates a `DCSCluster`.
pub fn cluster(old: Option<&DCSCluster>, new: &DCSCluster) -> ValidationResult {
    let mut errors = cluster_alone(new).of_update(new, old, cluster_alone);
    if let Some(old) = old {
        fixed_when_provisioned(old, new, &mut errors);
    }
    errors.into_result(load_balancer::warning(&new.spec.control_plane_load_balancer).into_iter().collect())
}

fn cluster_alone(new: &DCSCluster) -> Errors {
    let mut errors = Errors::default();
    let (spec, balancer) = (&new.spec, &new.spec.control_plane_load_balancer);
    let name = new.metadata.name.as_deref().unwrap_or_default();
    if !is_dns_label(name) {
        errors.add("metadata.name", format!("{name:?} {DNS_LABEL}"));
    }
    cluster_spec(spec, "spec", &mut errors);
    if balancer.type_ == LoadBalancerType::Internal && balancer.host.parse::<Ipv4Addr>().is_err() {
        errors.add("spec.controlPlaneLoadBalancer.host", "must be an IPv4 address when type is internal");
    } else if balancer.host.parse::<IpAddr>().is_err() && !is_subdomain(&balancer.host) {
        let message = format!("{:?} must be an IP address or a DNS name, without a scheme or port", balancer.host);
        errors.add("spec.controlPlaneLoadBalancer.host", message);
    }
    if let Some(endpoint) = &spec.control_plane_endpoint
        && (endpoint.host != balancer.host || endpoint.port != balancer.port)
    {
        errors.add(
            "spec.controlPlaneEndpoint",
            format!("must be the same as controlPlaneLoadBalancer, {}:{}", balancer.host, balancer.port),
        );
    }
    errors
}

/// Validates the fields that clusters and cluster templates have in common.
fn cluster_spec(spec: &DCSClusterSpec, path: &str, errors: &mut Errors) {
    let balancer = &spec.control_plane_load_balancer;
    if spec.credential_secret_ref.name.is_empty() {
        errors.add(format!("{path}.credentialSecretRef.name"), "must name the Secret with the site's credentials");
    }
    if spec.network_type != "kube-ovn" {
        let message = format!(
            "{:?} is not supported; use \"kube-ovn\" with any network plugin, because the provider installs none",
            spec.network_type
        );
        errors.add(format!("{path}.networkType"), message);
    }
    if balancer.type_ == LoadBalancerType::Internal && !balancer.vrid.is_some_and(|vrid| (1..=255).contains(&vrid)) {
        errors.add(format!("{path}.controlPlaneLoadBalancer.vrid"), "must be 1 to 255 when type is internal");
    }
}

/// Validates a `DCSClusterTemplate`. Addresses are not validated, because patches of the ClusterClass set them. `old`
/// is `None` for dry runs, which may change the spec.
pub fn cluster_template(old: Option<&DCSClusterTemplate>, new: &DCSClusterTemplate) -> ValidationResult {
    let alone = |template: &DCSClusterTemplate| {
        let mut errors = Errors::default();
        cluster_spec(&template.spec.template.spec, "spec.template.spec", &mut errors);
        template_metadata(template.spec.template.metadata.as_ref(), &mut errors);
        errors
    };
    let mut errors = alone(new).of_update(new, old, alone);
    if old.is_some_and(|old| old.spec.template.spec != new.spec.template.spec) {
        errors.add(
            "spec.template.spec",
            "cannot be changed; create another template and refer to it in the ClusterClass",
        );
    }
    errors.into_result(Vec::new())
}

fn template_metadata(metadata: Option<&super::template::TemplateMeta>, errors: &mut Errors) {
    let Some(metadata) = metadata else { return };
    let metadata = TemplateMeta {
        labels: metadata.labels.clone().unwrap_or_default(),
        annotations: metadata.annotations.clone().unwrap_or_default(),
    };
    for found in validate_metadata(&metadata, "spec.template.metadata") {
        errors.add(found.field, found.message);
    }
}

/// Rejects changes of fields on which existing machines depend.
fn fixed_when_provisioned(old: &DCSCluster, new: &DCSCluster, errors: &mut Errors) {
    let status = old.status.clone().unwrap_or_default();
    if status.ready != Some(true) {
        return;
    }
    let (before, after) = (&old.spec, &new.spec);
    for (field, same) in [
        (
            "spec.controlPlaneLoadBalancer",
            load_balancer::is_same(&before.control_plane_load_balancer, &after.control_plane_load_balancer),
        ),
        (
            "spec.controlPlaneEndpoint",
            before.control_plane_endpoint.is_none() || before.control_plane_endpoint == after.control_plane_endpoint,
        ),
        (
            "spec.encryptionProviderConfigRef",
            before.encryption_provider_config_ref == after.encryption_provider_config_ref,
        ),
        ("spec.networkType", before.network_type == after.network_type),
        ("spec.site", before.site.is_none() || before.site == after.site),
    ] {
        if !same {
            errors.add(field, "cannot be changed once the infrastructure is ready; create another cluster instead");
        }
    }
}

/// Validates a `DCSMachine`.
pub fn machine(old: Option<&DCSMachine>, new: &DCSMachine) -> ValidationResult {
    let alone = |machine: &DCSMachine| {
        let mut errors = Errors::default();
        let warnings = machine_spec(&machine.spec, "spec", &mut errors);
        (errors, warnings)
    };
    let (errors, warnings) = alone(new);
    let mut errors = errors.of_update(new, old, |old| alone(old).0);
    if let Some(old) = old {
        let (before, after) = (&old.spec, &new.spec);
        for (field, same) in [
            ("spec.bootMediaLayout", before.boot_media_layout == after.boot_media_layout),
            ("spec.vmTemplateName", before.vm_template_name == after.vm_template_name),
            ("spec.ipHostPoolRef", before.ip_host_pool_ref == after.ip_host_pool_ref),
            ("spec.vmConfig", before.vm_config == after.vm_config),
            ("spec.location", before.location == after.location),
            ("spec.resource", before.resource == after.resource),
            ("spec.providerID", before.provider_id.is_none() || before.provider_id == after.provider_id),
        ] {
            if !same {
                errors.add(field, "cannot be changed; to change it, create another template and roll out new machines");
            }
        }
    }
    errors.into_result(warnings)
}

/// Validates a `DCSMachineTemplate`. The spec can be changed, because the documented migration of disks requires it.
pub fn template(old: Option<&DCSMachineTemplate>, new: &DCSMachineTemplate) -> ValidationResult {
    let (errors, warnings) = template_alone(new);
    errors.of_update(new, old, |old| template_alone(old).0).into_result(warnings)
}

fn template_alone(new: &DCSMachineTemplate) -> (Errors, Vec<String>) {
    let mut errors = Errors::default();
    let spec = &new.spec.template.spec;
    for (field, value) in [("providerID", &spec.provider_id), ("vmUrn", &spec.vm_urn)] {
        if value.as_ref().is_some_and(|value| !value.is_empty()) {
            errors.add(format!("spec.template.spec.{field}"), "must be empty in a template; the provider sets it");
        }
    }
    template_metadata(new.spec.template.metadata.as_ref(), &mut errors);
    let warnings = machine_spec(spec, "spec.template.spec", &mut errors);
    (errors, warnings)
}

fn machine_spec(spec: &DCSMachineSpec, path: &str, errors: &mut Errors) -> Vec<String> {
    if spec.vm_template_name.is_empty() {
        errors.add(format!("{path}.vmTemplateName"), "must name a VM template of the site");
    }
    pool_reference::validate(spec, path, errors);
    for (field, place) in [("location", &spec.location), ("resource", &spec.resource)] {
        if let Some(place) = place {
            place_is_valid(place, &format!("{path}.{field}"), errors);
        }
    }
    if spec.resource.as_ref().is_some_and(|resource| resource.type_ == "folder") {
        errors.add(format!("{path}.resource.type"), "must be \"cluster\"; set a folder in location");
    }
    if let Some(config) = &spec.vm_config {
        let mut warnings = vm_config(config, &format!("{path}.vmConfig"), errors);
        if spec.ip_host_pool_ref.own_pool().is_none() && is_empty(config.dns.as_ref()) {
            warnings.push(format!("{path}.vmConfig.dns: without it, the nodes of an IPAM pool have no DNS server"));
        }
        warnings
    } else {
        errors.add(format!("{path}.vmConfig"), "is required; it sets the CPUs, memory and disks of the VM");
        Vec::new()
    }
}

fn place_is_valid(place: &Location, path: &str, errors: &mut Errors) {
    if !matches!(place.type_.as_str(), "folder" | "cluster") {
        errors
            .add(format!("{path}.type"), format!("{:?} is not supported; use \"folder\" or \"cluster\"", place.type_));
    }
    if is_empty(place.name.as_ref()) && is_empty(place.urn.as_ref()) {
        errors.add(path, "must have a name or a urn");
    }
}

fn vm_config(config: &VmConfig, path: &str, errors: &mut Errors) -> Vec<String> {
    for (field, quantity) in [
        ("dcsMachineCpuSpec", config.dcs_machine_cpu_spec.quantity),
        ("dcsMachineMemorySpec", config.dcs_machine_memory_spec.quantity),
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
        ("cdRomDatastoreClusterName", config.cd_rom_datastore_cluster_name.as_ref()),
        errors,
    );
    disks(&config.dcs_machine_disk_spec, path, errors)
}

fn disks(disks: &[DiskSpec], path: &str, errors: &mut Errors) -> Vec<String> {
    let field = format!("{path}.dcsMachineDiskSpec");
    if disks.is_empty() {
        return vec![format!("{field}: the list is empty; the VM will only have the system disk of its VM template")];
    }
    let systems = disks.iter().filter(|disk| disk.system_volume == Some(true)).count();
    if systems != 1 {
        errors.add(field.clone(), format!("exactly one disk must have systemVolume: true, but {systems} have it"));
    }
    let mut paths = BTreeSet::new();
    for (index, disk) in disks.iter().enumerate() {
        let at = format!("{field}[{index}]");
        let system = disk.system_volume == Some(true);
        if disk.quantity < 0 || (disk.quantity == 0 && !system) {
            errors.add(format!("{at}.quantity"), "must be at least 1; only the system disk can have 0");
        }
        exclusive(
            &at,
            ("datastoreName", disk.datastore_name.as_ref()),
            ("datastoreClusterName", disk.datastore_cluster_name.as_ref()),
            errors,
        );
        let urns = [&disk.datastore_name, &disk.datastore_cluster_name, &disk.datastore_urn];
        if urns.into_iter().all(|place| is_empty(place.as_ref())) {
            errors.add(at.clone(), "datastoreName, datastoreClusterName or datastoreUrn is required");
        }
        if let Some(mounted) = &disk.path {
            mount_point(mounted, &format!("{at}.path"), errors);
            if !paths.insert(mounted) {
                errors.add(format!("{at}.path"), format!("{mounted} is the mount point of another disk"));
            }
        }
        if system && disk.path.is_some() {
            errors.add(format!("{at}.path"), "must be empty for the system disk");
        }
        format_is_valid(disk.format.as_ref(), &format!("{at}.format"), errors);
    }
    EXPECTED_DISKS
        .iter()
        .filter(|expected| !paths.contains(&(**expected).to_owned()))
        .map(|expected| format!("{field}: no disk has the path {expected}; its data will be stored on the system disk"))
        .collect()
}

/// Validates a mount point, which is inserted into the disk setup script and fstab.
fn mount_point(path: &str, field: &str, errors: &mut Errors) {
    let plain = |character: char| character.is_ascii_alphanumeric() || "/._-".contains(character);
    if !path.starts_with('/') || path.len() < 2 || !path.chars().all(plain) || path.split('/').any(|part| part == "..")
    {
        errors.add(field, "must be an absolute path of letters, digits, '.', '_', '-' and '/'");
    }
}

fn format_is_valid(format: Option<&String>, field: &str, errors: &mut Errors) {
    if let Some(format) = format
        && (format.is_empty() || !format.chars().all(|character| character.is_ascii_alphanumeric()))
    {
        errors.add(field, "must be the name of a file system, such as xfs or ext4");
    }
}

fn exclusive(path: &str, one: (&str, Option<&String>), other: (&str, Option<&String>), errors: &mut Errors) {
    if !is_empty(one.1) && !is_empty(other.1) {
        errors.add(format!("{path}.{}", other.0), format!("cannot be combined with {}; set only one of them", one.0));
    }
}

fn is_empty(text: Option<&String>) -> bool {
    text.is_none_or(String::is_empty)
}

/// Validates a `DCSIpHostnamePool`.
pub fn pool(old: Option<&DCSIpHostnamePool>, new: &DCSIpHostnamePool) -> ValidationResult {
    let (errors, mut warnings) = pool_alone(new);
    let mut errors = errors.of_update(new, old, |old| pool_alone(old).0);
    if let Some(old) = old {
        warnings.extend(pool_update::validate(old, new, &mut errors));
    }
    let needed = record_size(new);
    if needed > ANNOTATIONS_LIMIT && old.is_none_or(|old| record_size(old) < needed) {
        let disks: usize = new.spec.pool.iter().map(|entry| entry.persistent_disk.len()).sum();
        let message = format!(
            "{} entries with {disks} persistent disks do not fit into the annotations of the pool; distribute them \
             over several pools",
            new.spec.pool.len()
        );
        errors.add("spec.pool", message);
    }
    errors.into_result(warnings)
}

/// Returns the size of the pool's annotations when all entries are claimed and all disks are in use, in bytes.
fn record_size(pool: &DCSIpHostnamePool) -> usize {
    let records = [ip_claims::ANNOTATION, record::ANNOTATION];
    let others = pool.metadata.annotations.iter().flatten().filter(|(name, _)| !records.contains(&name.as_str()));
    let of_entry = |entry: &PoolEntry| CLAIM_SIZE + entry.persistent_disk.len() * DISK_SIZE;
    others.map(|(name, value)| name.len() + value.len()).sum::<usize>()
        + pool.spec.pool.iter().map(of_entry).sum::<usize>()
}

fn pool_alone(new: &DCSIpHostnamePool) -> (Errors, Vec<String>) {
    let mut errors = Errors::default();
    let mut warnings = Vec::new();
    let mut seen = BTreeSet::new();
    for (index, entry) in new.spec.pool.iter().enumerate() {
        let path = format!("spec.pool[{index}]");
        pool_entry(entry, &path, &mut errors);
        if !seen.insert(entry.ip()) {
            errors.add(format!("{path}.ip"), format!("{} is used by another entry of the pool", entry.ip()));
        }
        if entry.addition_nic.iter().any(|nic| nic.gateway.as_ref().is_some_and(|text| !text.is_empty()))
            && entry.gateway.is_some()
        {
            warnings.push(format!(
                "{path}.additionNic: a gateway adds a second default route, after that of the primary NIC"
            ));
        }
    }
    (errors, warnings)
}

fn pool_entry(entry: &PoolEntry, path: &str, errors: &mut Errors) {
    let subnet = address(entry.ip.as_ref(), entry.mask.as_ref(), entry.gateway.as_ref(), path, true, errors);
    ipv6(entry.ipv6.as_ref(), entry.ipv6_gateway.as_ref(), path, errors);
    dns_servers(entry.dns.as_ref(), path, errors);
    for (field, name) in [("hostname", &entry.hostname), ("machineName", &entry.machine_name)] {
        if let Some(name) = name
            && !is_dns_label(name)
        {
            errors.add(format!("{path}.{field}"), format!("{name:?} {DNS_LABEL}"));
        }
    }
    exclusive(
        path,
        ("portGroupName", entry.port_group_name.as_ref()),
        ("portGroupUrn", entry.port_group_urn.as_ref()),
        errors,
    );
    for (index, nic) in entry.addition_nic.iter().enumerate() {
        let at = format!("{path}.additionNic[{index}]");
        let other = address(nic.ip.as_ref(), nic.mask.as_ref(), nic.gateway.as_ref(), &at, false, errors);
        ipv6(nic.ipv6.as_ref(), nic.ipv6_gateway.as_ref(), &at, errors);
        dns_servers(nic.dns.as_ref(), &at, errors);
        if let (Some(primary), Some(other)) = (subnet, other)
            && primary.trunc() == other.trunc()
        {
            errors.add(
                format!("{at}.ip"),
                "must not be in the subnet of the primary NIC; the node would have two routes to that subnet",
            );
        }
    }
    let (mut slots, mut paths) = (BTreeSet::new(), BTreeSet::new());
    for (index, disk) in entry.persistent_disk.iter().enumerate() {
        let at = format!("{path}.persistentDisk[{index}]");
        persistent_disk(disk, &at, errors);
        if let Some(mounted) = disk.path.as_ref().filter(|mounted| !paths.insert(*mounted)) {
            errors.add(format!("{at}.path"), format!("{mounted} is the mount point of another disk"));
        }
        if !slots.insert(disk.slot) {
            errors.add(format!("{at}.slot"), format!("slot {} is used by another disk of the entry", disk.slot));
        }
    }
}

fn persistent_disk(disk: &PersistentDisk, path: &str, errors: &mut Errors) {
    // Sequence number 1 is the system disk. Without data disks, slot 0 has number 2.
    if !(0..=LAST_SEQUENCE - 2).contains(&disk.slot) {
        errors.add(format!("{path}.slot"), format!("must be 0 to {}", LAST_SEQUENCE - 2));
    }
    if is_empty(disk.datastore_cluster_name.as_ref()) == is_empty(disk.datastore_name.as_ref()) {
        errors.add(path, "exactly one of datastoreClusterName or datastoreName is required");
    }
    if disk.provisioning.is_some() && disk.is_thin.is_some() {
        errors.add(format!("{path}.provisioning"), "cannot be combined with isThin; set only provisioning");
    }
    if let Some(mounted) = &disk.path {
        mount_point(mounted, &format!("{path}.path"), errors);
    }
    format_is_valid(disk.format.as_ref(), &format!("{path}.format"), errors);
}

/// Validates an address with its prefix length and gateway. Returns the subnet if they are valid.
fn address(
    ip: Option<&String>,
    mask: Option<&String>,
    gateway: Option<&String>,
    path: &str,
    required: bool,
    errors: &mut Errors,
) -> Option<Ipv4Net> {
    if ip.is_none() && !required {
        return None;
    }
    let text = ip.map(String::as_str).unwrap_or_default();
    let Ok(ip) = text.parse::<Ipv4Addr>() else {
        errors.add(format!("{path}.ip"), format!("{text:?} must be an IPv4 address"));
        return None;
    };
    let text = mask.map(String::as_str).unwrap_or_default();
    let Some(prefix) = text.parse::<u8>().ok().filter(|prefix| (1..=32).contains(prefix)) else {
        errors.add(format!("{path}.mask"), format!("{text:?} must be a prefix length, such as \"24\""));
        return None;
    };
    let subnet = Ipv4Net::new(ip, prefix).ok()?;
    // Forms submit an empty string if no gateway is given.
    if let Some(gateway) = gateway.filter(|text| !text.is_empty()) {
        match gateway.parse::<Ipv4Addr>() {
            Ok(gateway) if subnet.contains(&gateway) => {}
            Ok(gateway) => {
                errors.add(format!("{path}.gateway"), format!("{gateway} is not in the subnet {}", subnet.trunc()));
            }
            Err(_) => errors.add(format!("{path}.gateway"), format!("{gateway:?} must be an IPv4 address")),
        }
    }
    Some(subnet)
}

fn ipv6(address: Option<&String>, gateway: Option<&String>, path: &str, errors: &mut Errors) {
    if let Some(text) = address {
        let bare = text.split('/').next().unwrap_or_default();
        if bare.parse::<Ipv6Addr>().is_err() {
            return errors.add(format!("{path}.ipv6"), format!("{text:?} must be an IPv6 address"));
        }
    }
    let Some(text) = gateway.filter(|text| !text.is_empty()) else { return };
    let message = match (text.parse::<Ipv6Addr>(), address.and_then(|address| ipv6_subnet(address))) {
        (Err(_), _) => format!("{text:?} must be an IPv6 address"),
        (Ok(_), None) => "requires ipv6".to_owned(),
        (Ok(gateway), Some(subnet)) if gateway.is_unicast_link_local() || subnet.contains(&gateway) => return,
        (Ok(gateway), Some(subnet)) => format!("{gateway} is neither link-local nor in the subnet {}", subnet.trunc()),
    };
    errors.add(format!("{path}.ipv6Gateway"), message);
}

fn dns_servers(servers: Option<&String>, path: &str, errors: &mut Errors) {
    for server in servers.iter().flat_map(|servers| servers.split(';')).map(str::trim).filter(|text| !text.is_empty()) {
        if server.parse::<IpAddr>().is_err() {
            errors.add(format!("{path}.dns"), format!("{server:?} must be an IP address; separate servers with ';'"));
        }
    }
}

fn is_dns_label(name: &str) -> bool {
    let inner = |character: char| character.is_ascii_lowercase() || character.is_ascii_digit() || character == '-';
    (1..=63).contains(&name.len()) && name.chars().all(inner) && !name.starts_with('-') && !name.ends_with('-')
}

#[cfg(test)]
mod tests;
