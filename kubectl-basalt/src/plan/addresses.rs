//! Compares the addresses in a file with each other. The webhooks compare each object only with the
//! stored ones.

use std::collections::BTreeMap;

use dcs_api::{
    DCSIpHostnamePool, Paths,
    addressing::{self, Kind},
    class::Definition,
    pool::PoolEntry,
    service_addresses,
};
use kube::ResourceExt;

use super::{
    entries::Pools,
    machines::Rollout,
    report::{Obstacle, Plan},
};
use crate::{class, object::Objects};

pub(super) fn check(plan: &mut Plan, objects: &Objects, pools: &Pools, rollouts: &[Rollout]) {
    duplicates(plan, pools, rollouts);
    let clusters: Vec<_> = objects
        .of_kind("Cluster")
        .filter_map(class::definition)
        .collect();
    for definition in &clusters {
        let name = definition.cluster.name_any();
        let mut objects = plan.objects.iter();
        let Some(is_new) = objects
            .find(|changed| changed.object.kind == "Cluster" && changed.object.name == name)
            .map(|changed| changed.is_new)
        else {
            continue;
        };
        let own = rollouts
            .iter()
            .filter(|rollout| rollout.change.cluster == name);
        let nodes = own.map(|rollout| rollout.replicas).sum();
        plan.warnings
            .extend(addressing::of_size(&definition.cluster, nodes));
        // These values are fixed afterwards, and the provider lets a running cluster keep them.
        if is_new {
            contradictions(plan, pools, definition);
            for problem in clusters
                .iter()
                .filter_map(|other| rivalry(definition, other))
            {
                plan.block(Obstacle::Addresses, problem);
            }
        }
    }
}

fn duplicates(plan: &mut Plan, pools: &Pools, rollouts: &[Rollout]) {
    let mut users: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let mut add = |address: String, user: String| users.entry(address).or_default().push(user);
    let is_used = |pool: &&DCSIpHostnamePool| {
        let name = pool.metadata.name.as_deref();
        rollouts.iter().any(|rollout| rollout.group.pool() == name)
    };
    for pool in pools.0.iter().filter(is_used) {
        for entry in &pool.spec.pool {
            add(entry.ip().to_owned(), format!("pool {}", pool.name_any()));
        }
    }
    let groups = rollouts.iter().map(|rollout| &rollout.group);
    for group in groups.filter(|group| group.is_control_plane()) {
        let endpoint = &group.variables.control_plane_endpoint;
        // Without a load balancer, the endpoint can be the only control plane machine.
        if endpoint.vrid.is_some() {
            add(endpoint.host.clone(), "controlPlaneEndpoint".to_owned());
        }
        let items = group.variables.service_addresses.iter();
        let addresses = items.flat_map(|item| service_addresses::of_item(item));
        for address in addresses.take(service_addresses::MAXIMUM) {
            add(address.to_string(), "serviceAddresses".to_owned());
        }
    }
    // Another cluster can have the same address in another network.
    for pool in pools.0.iter().filter(|pool| !is_used(pool)) {
        let mut addresses = pool.spec.pool.iter().map(PoolEntry::ip);
        if let Some(address) = addresses.find(|address| users.contains_key(*address)) {
            plan.notes.push(format!(
                "{address} is also in pool {}; a machine waits while its address is in use",
                pool.name_any()
            ));
        }
    }
    for (address, users) in users.iter().filter(|(_, users)| users.len() > 1) {
        plan.block(
            Obstacle::Addresses,
            format!("{address} is in {}; use it once", users.join(" and in ")),
        );
    }
}

/// Reports the first entry of each group that contradicts the ranges or the endpoint.
fn contradictions(plan: &mut Plan, pools: &Pools, definition: &Definition) {
    let balancer = definition.infrastructure().control_plane_load_balancer;
    for group in &definition.groups {
        let Some(pool) = pools.of_group(group) else {
            continue;
        };
        let of_entry = |entry: &PoolEntry| {
            let network = entry.network();
            let cluster = &definition.cluster;
            let mut found = addressing::of_machine(
                &network,
                cluster,
                &balancer,
                group.is_control_plane(),
                &Paths::VARIABLES,
            );
            // The webhook of the pool has reported these.
            let known = addressing::of_entry(&network);
            found.retain(|contradiction| !known.contains(contradiction));
            found
        };
        let found = pool.spec.pool.iter().flat_map(of_entry);
        if let Some(worst) = found.min_by_key(|found| found.kind == Kind::Doubtful) {
            let message = worst.describe(&format!("pool {}", pool.name_any()));
            if worst.kind == Kind::Doubtful {
                plan.warnings.insert(message);
            } else {
                plan.block(Obstacle::Addresses, message);
            }
        }
    }
}

/// Describes why two clusters in one port group cannot both serve their addresses.
fn rivalry(new: &Definition, other: &Definition) -> Option<String> {
    let own = &new.control_plane().variables;
    let its = &other.control_plane().variables;
    let name = other.cluster.name_any();
    let is_neighbour = name != new.cluster.name_any()
        && (&own.identity, &own.credentials_secret) == (&its.identity, &its.credentials_secret)
        && own.placement.switch_and_port_group() == its.placement.switch_and_port_group();
    let (id, its_id) = own
        .control_plane_endpoint
        .vrid
        .zip(its.control_plane_endpoint.vrid)?;
    let host = &own.control_plane_endpoint.host;
    let shared = if *host == its.control_plane_endpoint.host {
        format!("host {host}")
    } else {
        (id == its_id).then(|| format!("vrid {id}"))?
    };
    is_neighbour.then(|| {
        format!(
            "controlPlaneEndpoint: the cluster {name} has the {shared} in the same port group; use \
             another one"
        )
    })
}
