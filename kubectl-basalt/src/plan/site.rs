//! Compares new machines with what their site has, and with what their identity allows.

use dcs_api::{
    DCSClusterIdentity,
    class::{Group, Storage},
    identity::Amounts,
    limits::{LimitCheck, check_totals},
};
use kube::ResourceExt;

use super::{
    machines::Rollout,
    pools::Pools,
    report::{Obstacle, Plan},
};
use crate::{
    inventory::{Inventory, SiteFacts},
    spelling,
};

/// Adds what keeps the groups of one cluster from getting VMs.
pub(super) fn check(plan: &mut Plan, pools: &Pools, site: &SiteFacts, rollouts: &[Rollout]) {
    for rollout in rollouts.iter().filter(|rollout| rollout.needs_vms()) {
        plan.unchecked.extend(site.unreadable.clone());
        for name in unlisted(&rollout.group, &site.inventory) {
            plan.block(Obstacle::Site, format!("the site lacks the {name}"));
        }
        if let Some(identity) = &site.identity {
            check_limits(plan, pools, identity, &rollout.group);
        }
    }
    if let Some(identity) = &site.identity
        && let Some(problem) = exceeded_total(pools, identity, rollouts)
    {
        plan.block(Obstacle::Identity, problem);
    }
}

fn check_limits(plan: &mut Plan, pools: &Pools, identity: &DCSClusterIdentity, group: &Group) {
    let Some(mut limits) = LimitCheck::new(identity) else {
        return;
    };
    limits.group(group);
    for domain in &group.variables.failure_domains {
        limits.compute_cluster(&group.field("failureDomains", ""), &domain.name);
    }
    if let Some(pool) = pools.of_group(group) {
        for (index, entry) in pool.spec.pool.iter().enumerate() {
            limits.entry(
                &format!("pool {}: spec.pool[{index}]", pool.name_any()),
                entry,
            );
        }
    }
    for violation in limits.take() {
        plan.block(Obstacle::Identity, violation.to_string());
    }
    let limits_storage = identity.spec.limits.as_ref().is_some_and(|limits| {
        let total = limits.total.unwrap_or_default();
        limits.max_disk_gb.or(total.storage_gb).is_some()
    });
    if limits_storage && group.variables.disks.system == 0 {
        plan.unchecked.insert(
            "the system disk of the VM template, which counts for the limits of the identity too"
                .to_owned(),
        );
    }
}

/// Replacements may exceed the totals, so only the number of machines counts.
fn exceeded_total(
    pools: &Pools,
    identity: &DCSClusterIdentity,
    rollouts: &[Rollout],
) -> Option<String> {
    let limits = identity.spec.limits.as_ref()?.total?;
    let used = identity.status.as_ref().and_then(|status| status.used);
    let growth = |rollout: &Rollout| {
        let count = rollout.change.create as i64 - rollout.change.delete as i64;
        let size = rollout.group.size();
        let storage_gb = size.storage_gb + pools.persistent_gb(&rollout.group);
        Amounts {
            vms: count,
            cpus: count * size.cpus,
            memory_mb: count * size.memory_mb,
            storage_gb: count * storage_gb,
        }
    };
    let more = rollouts
        .iter()
        .map(growth)
        .fold(Amounts::default(), Amounts::plus);
    check_totals(&identity.name_any(), limits, used.unwrap_or_default(), more).err()
}

/// Describes each name of a group that an inventory lacks.
fn unlisted(group: &Group, inventory: &Inventory) -> Vec<String> {
    let placement = &group.variables.placement;
    let port_group = placement.switch_and_port_group();
    let domains = group.variables.failure_domains.iter();
    let compute_clusters = domains
        .map(|domain| &domain.name)
        .chain(&group.spec.failure_domain)
        .chain(&placement.compute_cluster)
        .map(|name| {
            (
                "compute cluster",
                Some(name.as_str()),
                &inventory.compute_clusters,
            )
        });
    let storage = group
        .storage()
        .into_iter()
        .map(|(_, storage)| match storage {
            Storage::Datastore(name) => ("datastore", Some(name), &inventory.datastores),
            Storage::DatastoreCluster(name) => (
                "datastore cluster",
                Some(name),
                &inventory.datastore_clusters,
            ),
        });
    [
        ("VM template", group.vm_template(), &inventory.vm_templates),
        ("folder", placement.folder.as_deref(), &inventory.folders),
        (
            "port group",
            Some(port_group.as_str()),
            &inventory.port_groups,
        ),
    ]
    .into_iter()
    .chain(storage)
    .chain(compute_clusters)
    .filter_map(|(kind, name, listed)| {
        let (name, listed) = name.zip(listed.as_ref())?;
        let advice = spelling::advice(name, listed.iter().map(String::as_str));
        listed
            .iter()
            .all(|other| other != name)
            .then(|| format!("{kind} {name}; {advice}"))
    })
    .collect()
}
