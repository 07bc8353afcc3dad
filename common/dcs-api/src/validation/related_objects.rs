//! Validation rules between objects of a namespace: an IP address must not be used twice.
//!
//! The rules use the caches, so they do not detect conflicts between two objects that are written
//! at the same time.

use std::{collections::BTreeSet, net::IpAddr};

use cluster_api::FieldError;
use kube::ResourceExt;

use crate::{
    DCSCluster, DCSIpHostnamePool, Paths, addressing, cluster::virtual_address, pool::PoolEntry,
};

/// Returns the field of a pool that has an IP address.
fn place(pool: &DCSIpHostnamePool, address: &str) -> Option<String> {
    pool.spec
        .pool
        .iter()
        .enumerate()
        .find_map(|(index, entry)| {
            if entry.ip.as_deref() == Some(address) {
                return Some(format!("spec.pool[{index}].ip"));
            }
            let nic = entry
                .addition_nic
                .iter()
                .position(|nic| nic.ip.as_deref() == Some(address))?;
            Some(format!("spec.pool[{index}].additionNic[{nic}].ip"))
        })
}

/// Rejects a virtual IP address that belongs to a node. An existing conflict is not reported again.
pub fn cluster_address<'a>(
    old: Option<&DCSCluster>,
    new: &DCSCluster,
    pools: impl IntoIterator<Item = &'a DCSIpHostnamePool>,
    paths: &Paths,
) -> Vec<FieldError> {
    let Some(address) =
        virtual_address(new).filter(|address| old.and_then(virtual_address) != Some(*address))
    else {
        return Vec::new();
    };
    let of_namespace = pools
        .into_iter()
        .filter(|pool| pool.namespace() == new.namespace());
    let taken = of_namespace.filter_map(|pool| Some((pool.name_any(), place(pool, address)?)));
    let error = |(pool, place): (String, String)| {
        let message = format!(
            "{address} is already used by a node: {place} of DCSIpHostnamePool {pool}; use \
             another address"
        );
        FieldError::new(format!("{}.host", paths.endpoint), message)
    };
    taken.map(error).collect()
}

/// Warns if another cluster has the same endpoint, virtual IP address or router ID. Whether they
/// share a network is not known before they have machines.
pub fn other_clusters<'a>(
    new: &DCSCluster,
    clusters: impl IntoIterator<Item = &'a DCSCluster>,
    paths: &Paths,
) -> Vec<String> {
    let path = paths.endpoint;
    let own = &new.spec.control_plane_load_balancer;
    let vrid = |cluster: &DCSCluster| cluster.spec.control_plane_load_balancer.vrid;
    let is_other = |other: &&DCSCluster| {
        (other.namespace(), other.name_any()) != (new.namespace(), new.name_any())
    };
    let warning = |other: &DCSCluster| {
        // The user may have no access to other namespaces.
        let name = if other.namespace() == new.namespace() {
            format!("DCSCluster {}", other.name_any())
        } else {
            "a DCSCluster of another namespace".to_owned()
        };
        let its = &other.spec.control_plane_load_balancer;
        let Some((address, its_address)) = virtual_address(new).zip(virtual_address(other)) else {
            return ((&own.host, own.port) == (&its.host, its.port)).then(|| {
                format!(
                    "{path}.host: {}:{} is also the endpoint of {name}; in \
                     the same network, it can lead to only one of the clusters",
                    own.host, own.port
                )
            });
        };
        if its_address == address {
            return Some(format!(
                "{path}.host: {address} is also the virtual IP address of \
                 {name}; in the same network, this cluster gets no control plane machine"
            ));
        }
        let id = vrid(other).filter(|id| Some(*id) == vrid(new))?;
        Some(format!(
            "{path}.vrid: {id} is also the router ID of {name}; in the \
             same network, one of the clusters loses its address"
        ))
    };
    let warnings: BTreeSet<_> = clusters
        .into_iter()
        .filter(is_other)
        .filter_map(warning)
        .collect();
    warnings.into_iter().collect()
}

/// Warns if the endpoint of a cluster does not fit the pools of its namespace. Which of them it
/// uses is not known yet.
pub fn endpoint<'a>(
    new: &DCSCluster,
    pools: impl IntoIterator<Item = &'a DCSIpHostnamePool>,
    paths: &Paths,
) -> Option<String> {
    let host = &new.spec.control_plane_load_balancer.host;
    let address: IpAddr = host.parse().ok()?;
    let pools: Vec<_> = pools
        .into_iter()
        .filter(|pool| pool.namespace() == new.namespace())
        .collect();
    let message = if virtual_address(new).is_some() {
        let entries = pools.iter().flat_map(|pool| &pool.spec.pool);
        let mut interfaces = entries.flat_map(|entry| addressing::interfaces(&entry.network()));
        if pools.is_empty() || interfaces.any(|interface| interface.subnet.contains(&address)) {
            return None;
        }
        let names: Vec<_> = pools.iter().map(|pool| pool.name_any()).collect();
        format!(
            "is outside the subnets in spec.pool of DCSIpHostnamePool {}; the control plane \
             machines serve it in their own subnet",
            names.join(", ")
        )
    } else {
        let (pool, place) = pools
            .iter()
            .find_map(|pool| Some((pool.name_any(), place(pool, host)?)))?;
        format!(
            "is also {place} of DCSIpHostnamePool {pool}; only a control plane machine of this \
             cluster can get it"
        )
    };
    Some(format!("{}.host: {host} {message}", paths.endpoint))
}

/// Rejects nodes with the virtual IP address of a cluster. Existing conflicts are not reported
/// again.
pub fn pool_addresses<'a>(
    old: Option<&DCSIpHostnamePool>,
    new: &DCSIpHostnamePool,
    clusters: impl IntoIterator<Item = &'a DCSCluster>,
) -> Vec<FieldError> {
    let of_namespace = clusters
        .into_iter()
        .filter(|cluster| cluster.namespace() == new.namespace());
    let error = |cluster: &DCSCluster| {
        let address = virtual_address(cluster)?;
        let field = place(new, address)?;
        if old.is_some_and(|old| place(old, address).is_some()) {
            return None;
        }
        let message = format!(
            "{address} is the virtual IP address of DCSCluster {}; use another address",
            cluster.name_any()
        );
        Some(FieldError::new(field, message))
    };
    of_namespace.filter_map(error).collect()
}

/// Warns if other pools have entries with the same IP addresses, or the same names of VMs.
pub fn other_pools<'a>(
    new: &DCSIpHostnamePool,
    pools: impl IntoIterator<Item = &'a DCSIpHostnamePool>,
) -> Vec<String> {
    let entries = || new.spec.pool.iter();
    let addresses: BTreeSet<_> = entries()
        .map(PoolEntry::ip)
        .filter(|ip| !ip.is_empty())
        .collect();
    let names: BTreeSet<_> = entries()
        .filter_map(|entry| entry.machine_name.as_ref())
        .collect();
    let mut warnings = Vec::new();
    for pool in pools {
        let other = pool.name_any();
        if pool.namespace() != new.namespace() || other == new.name_any() {
            continue;
        }
        let mut its_addresses = pool.spec.pool.iter().map(PoolEntry::ip);
        let mut its_names = pool
            .spec
            .pool
            .iter()
            .filter_map(|entry| entry.machine_name.as_ref());
        if let Some(shared) = its_addresses.find(|ip| addresses.contains(ip)) {
            warnings.push(format!(
                "spec.pool: {shared} is also an entry of DCSIpHostnamePool {other}; if both pools \
                 use the same network, the second machine with this address waits"
            ));
        } else if let Some(shared) = its_names.find(|name| names.contains(name)) {
            warnings.push(format!(
                "spec.pool: {shared} is also a machineName of DCSIpHostnamePool {other}; give \
                 each VM its own name"
            ));
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn cluster(namespace: &str, type_: &str, host: &str) -> DCSCluster {
        serde_json::from_value(
            json!({"apiVersion": "infrastructure.cluster.x-k8s.io/v1beta1", "kind": "DCSCluster",
            "metadata": {"name": "c", "namespace": namespace}, "spec": {"networkType": "kube-ovn",
                "controlPlaneLoadBalancer": {"type": type_, "host": host, "port": 6443, "vrid": 7},
                "credentialSecretRef": {"name": "login"}}}),
        )
        .unwrap()
    }

    fn pool(namespace: &str, ip: &str, disks: bool) -> DCSIpHostnamePool {
        let disks = if disks {
            json!([{"slot": 0, "quantityGB": 1, "datastoreName": "d"}])
        } else {
            json!([])
        };
        serde_json::from_value(json!({
            "apiVersion": "infrastructure.cluster.x-k8s.io/v1beta1",
            "kind": "DCSIpHostnamePool",
            "metadata": {"name": "p", "namespace": namespace},
            "spec": {
                "pool": [{
                    "ip": ip,
                    "mask": "24",
                    "persistentDisk": disks,
                    "additionNic": [{"ip": "10.1.0.9"}],
                }],
            },
        }))
        .unwrap()
    }

    #[test]
    fn rejects_virtual_address_that_a_pool_contains() {
        let pools = [pool("ns", "10.0.0.7", false)];
        for (cluster, expected) in [
            (
                cluster("ns", "internal", "10.0.0.7"),
                Some("spec.pool[0].ip"),
            ),
            (
                cluster("ns", "internal", "10.1.0.9"),
                Some("spec.pool[0].additionNic[0].ip"),
            ),
            (cluster("ns", "internal", "10.0.0.8"), None),
            // A cluster with one control plane machine and no load balancer uses the IP address of
            // the node.
            (cluster("ns", "external", "10.0.0.7"), None),
            (cluster("other", "internal", "10.0.0.7"), None),
        ] {
            let errors = cluster_address(None, &cluster, &pools, &Paths::FIELDS);
            assert_eq!(errors.is_empty(), expected.is_none(), "{errors:?}");
            if let Some(place) = expected {
                assert_eq!(errors[0].field, "spec.controlPlaneLoadBalancer.host");
                assert!(errors[0].message.contains(place), "{errors:?}");
                assert!(
                    cluster_address(Some(&cluster), &cluster, &pools, &Paths::FIELDS).is_empty(),
                    "the conflict exists already"
                );
            }
        }
    }

    #[test]
    fn rejects_pool_entry_with_virtual_address() {
        let clusters = [
            cluster("ns", "internal", "10.0.0.7"),
            cluster("ns", "external", "10.0.0.8"),
        ];
        let fields = |old: Option<&DCSIpHostnamePool>, ip: &str| {
            let errors = pool_addresses(old, &pool("ns", ip, false), &clusters);
            errors
                .into_iter()
                .map(|error| error.field)
                .collect::<Vec<_>>()
        };
        assert_eq!(fields(None, "10.0.0.7"), ["spec.pool[0].ip"]);
        assert!(fields(None, "10.0.0.8").is_empty());
        assert!(
            fields(Some(&pool("ns", "10.0.0.7", false)), "10.0.0.7").is_empty(),
            "the conflict exists already"
        );
    }

    #[test]
    fn warns_about_endpoint_that_does_not_fit_the_pools() {
        let pools = [
            pool("ns", "10.0.0.7", false),
            pool("other", "10.2.0.7", false),
        ];
        let warned = |type_, host| {
            endpoint(&cluster("ns", type_, host), &pools, &Paths::FIELDS).unwrap_or_default()
        };
        assert!(
            warned("internal", "10.2.0.9")
                .contains("outside the subnets in spec.pool of DCSIpHostnamePool p;")
        );
        assert!(
            warned("external", "10.0.0.7")
                .contains("is also spec.pool[0].ip of DCSIpHostnamePool p")
        );
        assert_eq!(
            warned("internal", "10.0.0.9") + &warned("external", "10.2.0.7"),
            ""
        );
        assert_eq!(
            endpoint(
                &cluster("ipam", "internal", "10.0.0.9"),
                &pools,
                &Paths::FIELDS
            ),
            None
        );
    }

    #[test]
    fn warns_about_address_in_two_pools() {
        let mut other = pool("ns", "10.0.0.7", false);
        other.metadata.name = Some("q".into());
        let pools = [
            other,
            pool("ns", "10.0.0.7", false),
            pool("other", "10.0.0.7", false),
        ];
        let warnings = other_pools(&pool("ns", "10.0.0.7", false), &pools);
        assert!(
            warnings.len() == 1 && warnings[0].contains("DCSIpHostnamePool q"),
            "{warnings:?}"
        );
        assert!(other_pools(&pool("ns", "10.0.0.8", false), &pools).is_empty());
    }

    #[test]
    fn warns_of_same_address_or_router_id_without_naming_other_namespaces() {
        let other = [cluster("other", "internal", "10.0.0.7")];
        let warned = |new: &DCSCluster| other_clusters(new, &other, &Paths::FIELDS).join("");
        assert!(
            warned(&cluster("ns", "internal", "10.0.0.7"))
                .contains("address of a DCSCluster of another namespace;")
        );
        assert!(
            warned(&cluster("ns", "internal", "10.0.0.8"))
                .contains("router ID of a DCSCluster of another namespace;")
        );
        assert!(
            warned(&cluster("ns", "external", "10.0.0.7"))
                .contains("endpoint of a DCSCluster of another namespace;")
        );
        assert_eq!(
            warned(&cluster("ns", "external", "10.0.0.8")) + &warned(&other[0]),
            ""
        );
    }
}
