//! Compares new machines with what their identity allows.

use dcs_api::{
    DCSClusterIdentity,
    class::Group,
    identity::Amounts,
    limits::{LimitCheck, check_totals},
};
use kube::ResourceExt;

use super::{
    entries::Pools,
    machines::Rollout,
    report::{Obstacle, Plan},
};
use crate::inventory::SiteFacts;

/// Adds the limits that the groups of one cluster exceed.
pub(super) fn check(plan: &mut Plan, pools: &Pools, site: &SiteFacts, rollouts: &mut [Rollout]) {
    let Some(identity) = &site.identity else {
        return;
    };
    for rollout in &mut *rollouts {
        let group = &mut rollout.group;
        // The provider counts the system disk of the VM template too.
        if group.variables.disks.system == 0 {
            group.variables.disks.system = site.system_disk_gb(group).unwrap_or_default();
        }
        if rollout.needs_vms() {
            check_limits(plan, pools, identity, &rollout.group);
        }
    }
    if let Some(problem) = exceeded_total(pools, identity, rollouts) {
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
