//! Refuses an address for Services that another object uses, whichever is written first. Existing
//! conflicts are not reported again.

use std::{collections::BTreeMap, net::IpAddr};

use dcs_api::Paths;
use kube::ResourceExt;
use manager::webhook::FieldError;

use crate::{
    addressing::{self, Interface},
    api::{DCSCluster, DCSIpHostnamePool, service_addresses},
    caches::Caches,
    records::nics::Nic,
};

/// Returns the addresses of a pool's NICs, their gateways and their broadcast addresses, each with
/// its field.
fn used_by(pool: &DCSIpHostnamePool) -> BTreeMap<IpAddr, String> {
    let mut used = BTreeMap::new();
    for (index, entry) in pool.spec.pool.iter().enumerate() {
        for Interface {
            field,
            subnet,
            gateway,
        } in addressing::interfaces(&entry.network())
        {
            let mask = format!("{}mask", field.trim_end_matches("ip"));
            let broadcast = addressing::is_broadcast(subnet.broadcast(), &subnet)
                .then(|| (mask, subnet.broadcast()));
            for (field, address) in [Some((field, subnet.addr())), gateway, broadcast]
                .into_iter()
                .flatten()
            {
                used.entry(address)
                    .or_insert_with(|| format!("spec.pool[{index}].{field}"));
            }
        }
    }
    used
}

/// Returns the conflicts of a cluster's addresses for Services, and of its endpoint with those of
/// other clusters.
pub fn cluster(
    caches: &Caches,
    old: Option<&DCSCluster>,
    new: &DCSCluster,
    paths: &Paths,
) -> Vec<FieldError> {
    added_address(caches, old, new, paths)
        .into_iter()
        .chain(endpoint(caches, old, new, paths))
        .collect()
}

fn added_address(
    caches: &Caches,
    old: Option<&DCSCluster>,
    new: &DCSCluster,
    paths: &Paths,
) -> Option<FieldError> {
    let before = old
        .map(|old| service_addresses::of_cluster(&old.spec))
        .unwrap_or_default();
    let added = &service_addresses::of_cluster(&new.spec) - &before;
    if added.is_empty() {
        return None;
    }
    let of_pool = |pool: &DCSIpHostnamePool| {
        let (address, field) = used_by(pool)
            .into_iter()
            .find(|(address, _)| added.contains(address))?;
        Some((
            address,
            format!("{field} of DCSIpHostnamePool {}", pool.name_any()),
        ))
    };
    // A replaced manifest lacks the reference to its Cluster.
    let port_groups = caches.port_groups_of(old.unwrap_or(new));
    let of_other = |address: &IpAddr| {
        Some((
            *address,
            caches.holder_of_service_address(*address, new, &port_groups)?,
        ))
    };
    let pools = caches.pools.all();
    let in_pool = pools
        .iter()
        .filter(|pool| pool.namespace() == new.namespace())
        .find_map(|pool| of_pool(pool));
    let (address, holder) = in_pool.or_else(|| added.iter().find_map(of_other))?;
    Some(FieldError::new(
        paths.service_addresses,
        format!("{address} is taken by {holder}; use other addresses"),
    ))
}

fn endpoint(
    caches: &Caches,
    old: Option<&DCSCluster>,
    new: &DCSCluster,
    paths: &Paths,
) -> Option<FieldError> {
    let host = &new.spec.control_plane_load_balancer.host;
    if old.is_some_and(|old| old.spec.control_plane_load_balancer.host == *host) {
        return None;
    }
    let address = host.parse::<IpAddr>().ok()?.to_string();
    let holder = caches.services_with(
        &Nic {
            address,
            port_group: None,
        },
        new,
    )?;
    Some(FieldError::new(
        format!("{}.host", paths.endpoint),
        format!("{host} is in {holder}; use another address"),
    ))
}

/// Returns the conflicts of a pool with the clusters of its namespace.
pub fn pool(
    caches: &Caches,
    old: Option<&DCSIpHostnamePool>,
    new: &DCSIpHostnamePool,
) -> Vec<FieldError> {
    let before = old.map(used_by).unwrap_or_default();
    let error = |(address, field): (IpAddr, String)| {
        let clusters = caches.infras_with_service_address(&address.to_string());
        let name = clusters
            .iter()
            .find(|cluster| cluster.namespace() == new.namespace())?
            .name_any();
        let message = format!(
            "{address} is in spec.serviceAddresses of DCSCluster {name}; use another address"
        );
        Some(FieldError::new(field, message))
    };
    used_by(new)
        .into_iter()
        .filter(|(address, _)| !before.contains_key(address))
        .filter_map(error)
        .collect()
}
