//! Validates `DCSIpHostnamePool`s.

use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, Ipv6Addr},
};

use ipnet::Ipv4Net;
use kube::ResourceExt;

use super::{
    DNS_LABEL, Errors, Findings, ValidationResult, dns_servers, exclusive, format_is_valid,
    is_dns_label, is_empty, mount_point, pool_entries,
};
use crate::{
    DCSIpHostnamePool,
    addressing::{self, Contradiction, Kind},
    pool::{CLAIMS_ANNOTATION, DISKS_ANNOTATION, PersistentDisk, PoolEntry, ipv6_subnet},
};

/// Maximum size of all annotations of an object, in bytes.
const ANNOTATIONS_LIMIT: usize = 256 * 1024;

/// Estimated size of a claim in the annotation, in bytes.
const CLAIM_SIZE: usize = 130;

/// Estimated size of a persistent disk's record in the annotation, in bytes.
const DISK_SIZE: usize = 400;

/// Maximum number of warnings about contradictions. One mistake is often copied to all entries.
const MAX_DOUBTS: usize = 5;

/// Highest sequence number of the VIRTIO bus.
const LAST_SEQUENCE: i64 = 25;

/// Validates a `DCSIpHostnamePool`.
pub fn pool(old: Option<&DCSIpHostnamePool>, new: &DCSIpHostnamePool) -> ValidationResult {
    let Findings { errors, warnings } = pool_alone(new, old.is_none() && has_existed(new));
    let mut errors = errors.of_update(new, old, |old| pool_alone(old, false).errors);
    let needed = record_size(new);
    if needed > ANNOTATIONS_LIMIT && old.is_none_or(|old| record_size(old) < needed) {
        let disks: usize = new
            .spec
            .pool
            .iter()
            .map(|entry| entry.persistent_disk.len())
            .sum();
        let message = format!(
            "{} entries with {disks} persistent disks do not fit into the annotations of the \
             pool; distribute them over several pools",
            new.spec.pool.len()
        );
        errors.add("spec.pool", message);
    }
    errors.into_result(warnings)
}

/// Returns the size of the pool's annotations when all entries are claimed and all disks are in
/// use, in bytes.
fn record_size(pool: &DCSIpHostnamePool) -> usize {
    let records = [CLAIMS_ANNOTATION, DISKS_ANNOTATION];
    let others = pool
        .metadata
        .annotations
        .iter()
        .flatten()
        .filter(|(name, _)| !records.contains(&name.as_str()));
    let of_entry = |entry: &PoolEntry| CLAIM_SIZE + entry.persistent_disk.len() * DISK_SIZE;
    others
        .map(|(name, value)| name.len() + value.len())
        .sum::<usize>()
        + pool.spec.pool.iter().map(of_entry).sum::<usize>()
}

/// Returns whether a move or restore creates the pool.
fn has_existed(pool: &DCSIpHostnamePool) -> bool {
    let has_record = [CLAIMS_ANNOTATION, DISKS_ANNOTATION]
        .iter()
        .any(|record| pool.annotations().contains_key(*record));
    has_record || pool.labels().contains_key("velero.io/restore-name")
}

/// Earlier releases accepted addresses that contradict each other, so a restored pool only gets
/// warnings for them. The controller creates no VM for such an entry.
fn pool_alone(new: &DCSIpHostnamePool, is_restored: bool) -> Findings {
    let mut errors = Errors::default();
    let mut warnings = Vec::new();
    let mut seen = BTreeSet::new();
    let mut doubts = Vec::new();
    for (index, entry) in new.spec.pool.iter().enumerate() {
        let path = format!("spec.pool[{index}]");
        pool_entry(entry, &path, &mut errors);
        for Contradiction {
            kind,
            field,
            message,
        } in addressing::of_entry(&entry.network())
        {
            let field = format!("{path}.{}", field.unwrap_or_default());
            if kind == Kind::Doubtful || is_restored {
                doubts.push(format!("{field}: {message}"));
            } else {
                errors.add(field, message);
            }
        }
        if !seen.insert(entry.ip()) {
            errors.add(
                format!("{path}.ip"),
                format!("{} is used by another entry of the pool", entry.ip()),
            );
        }
        if entry
            .addition_nic
            .iter()
            .any(|nic| nic.gateway.as_ref().is_some_and(|text| !text.is_empty()))
            && entry.gateway.is_some()
        {
            warnings.push(format!(
                "{path}.additionNic: a gateway adds a second default route, after that of the \
                 primary NIC"
            ));
        }
    }
    doubts.extend(pool_entries::contradictions(&new.spec.pool));
    warnings.extend(doubts.into_iter().take(MAX_DOUBTS));
    Findings { errors, warnings }
}

fn pool_entry(entry: &PoolEntry, path: &str, errors: &mut Errors) {
    let subnet = address(
        entry.ip.as_ref(),
        entry.mask.as_ref(),
        entry.gateway.as_ref(),
        path,
        true,
        errors,
    );
    ipv6(
        entry.ipv6.as_ref(),
        entry.ipv6_gateway.as_ref(),
        path,
        errors,
    );
    dns_servers(entry.dns.as_ref(), path, errors);
    for (field, name) in [
        ("hostname", &entry.hostname),
        ("machineName", &entry.machine_name),
    ] {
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
        let other = address(
            nic.ip.as_ref(),
            nic.mask.as_ref(),
            nic.gateway.as_ref(),
            &at,
            false,
            errors,
        );
        ipv6(nic.ipv6.as_ref(), nic.ipv6_gateway.as_ref(), &at, errors);
        dns_servers(nic.dns.as_ref(), &at, errors);
        if let (Some(primary), Some(other)) = (subnet, other)
            && primary.trunc() == other.trunc()
        {
            errors.add(
                format!("{at}.ip"),
                "must not be in the subnet of the primary NIC; the node would have two routes to \
                 that subnet",
            );
        }
    }
    let mut slots = BTreeSet::new();
    let mut paths = BTreeSet::new();
    for (index, disk) in entry.persistent_disk.iter().enumerate() {
        let at = format!("{path}.persistentDisk[{index}]");
        persistent_disk(disk, &at, errors);
        if let Some(mounted) = disk.path.as_ref().filter(|mounted| !paths.insert(*mounted)) {
            errors.add(
                format!("{at}.path"),
                format!("{mounted} is the mount point of another disk"),
            );
        }
        if !slots.insert(disk.slot) {
            errors.add(
                format!("{at}.slot"),
                format!("slot {} is used by another disk of the entry", disk.slot),
            );
        }
    }
}

fn persistent_disk(disk: &PersistentDisk, path: &str, errors: &mut Errors) {
    // Sequence number 1 is the system disk. Without data disks, slot 0 has number 2.
    if !(0..=LAST_SEQUENCE - 2).contains(&disk.slot) {
        errors.add(
            format!("{path}.slot"),
            format!("must be 0 to {}", LAST_SEQUENCE - 2),
        );
    }
    if is_empty(disk.datastore_cluster_name.as_ref()) == is_empty(disk.datastore_name.as_ref()) {
        errors.add(
            path,
            "exactly one of datastoreClusterName or datastoreName is required",
        );
    }
    if disk.provisioning.is_some() && disk.is_thin.is_some() {
        errors.add(
            format!("{path}.provisioning"),
            "cannot be combined with isThin; set only provisioning",
        );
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
        errors.add(
            format!("{path}.ip"),
            format!("{text:?} must be an IPv4 address"),
        );
        return None;
    };
    let text = mask.map(String::as_str).unwrap_or_default();
    let Some(prefix) = text
        .parse::<u8>()
        .ok()
        .filter(|prefix| (1..=32).contains(prefix))
    else {
        errors.add(
            format!("{path}.mask"),
            format!("{text:?} must be a prefix length, such as \"24\""),
        );
        return None;
    };
    let subnet = Ipv4Net::new(ip, prefix).ok()?;
    // Forms submit an empty string if no gateway is given.
    if let Some(gateway) = gateway.filter(|text| !text.is_empty()) {
        match gateway.parse::<Ipv4Addr>() {
            Ok(gateway) if subnet.contains(&gateway) => {}
            Ok(gateway) => {
                errors.add(
                    format!("{path}.gateway"),
                    format!("{gateway} is not in the subnet {}", subnet.trunc()),
                );
            }
            Err(_) => errors.add(
                format!("{path}.gateway"),
                format!("{gateway:?} must be an IPv4 address"),
            ),
        }
    }
    Some(subnet)
}

pub(super) fn ipv6(
    address: Option<&String>,
    gateway: Option<&String>,
    path: &str,
    errors: &mut Errors,
) {
    if let Some(text) = address {
        let bare = text.split('/').next().unwrap_or_default();
        if bare.parse::<Ipv6Addr>().is_err() {
            return errors.add(
                format!("{path}.ipv6"),
                format!("{text:?} must be an IPv6 address"),
            );
        }
    }
    let Some(text) = gateway.filter(|text| !text.is_empty()) else {
        return;
    };
    let message = match (
        text.parse::<Ipv6Addr>(),
        address.and_then(|address| ipv6_subnet(address)),
    ) {
        (Err(_), _) => format!("{text:?} must be an IPv6 address"),
        (Ok(_), None) => "requires ipv6".to_owned(),
        (Ok(gateway), Some(subnet))
            if gateway.is_unicast_link_local() || subnet.contains(&gateway) =>
        {
            return;
        }
        (Ok(gateway), Some(subnet)) => format!(
            "{gateway} is neither link-local nor in the subnet {}",
            subnet.trunc()
        ),
    };
    errors.add(format!("{path}.ipv6Gateway"), message);
}
