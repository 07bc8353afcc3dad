//! Checks that the pools have the addresses and pass on the disks, in this rollout and in the next.

use anyhow::Result;
use dcs_api::{
    DCSIpHostnamePool,
    pool::Allocation,
    validation::{class::hidden_disk, related_objects::other_pools},
};
use kube::{ResourceExt, core::DynamicObject};

use super::{
    entries::{Pools, allocations, entry, in_use, parse},
    machines::{Rollout, autoscaler_limits},
    report::{Obstacle, Plan},
};
use crate::object::ObjectReference;

/// Seconds beyond which the rest of an entry takes longer than the start of a machine.
const LONG_RELEASE_DELAY: i64 = 300;

/// Names the machines whose entry changes, because that replaces none of them, and the changes of
/// disks that are final.
pub(super) fn describe_change(
    plan: &mut Plan,
    pools: &Pools,
    before: Option<&DynamicObject>,
    after: &DynamicObject,
) -> Result<()> {
    let object = ObjectReference::of(after);
    let after = parse(after)?;
    // The webhook knows only the stored pools.
    for warning in other_pools(&after, &pools.0) {
        plan.warnings.insert(format!("{object}: {warning}"));
    }
    let before = before.map(parse).transpose()?;
    let old_delay = before
        .as_ref()
        .and_then(|pool| pool.spec.release_delay_seconds);
    if let Some(seconds) = after.spec.release_delay_seconds
        && seconds > LONG_RELEASE_DELAY
        && Some(seconds) != old_delay
    {
        plan.warnings.insert(format!(
            "{object}: with one spare entry, a rollout waits releaseDelaySeconds ({seconds}) for \
             each machine; lower it, or add entries"
        ));
    }
    let Some(before) = before else {
        return Ok(());
    };
    for held in allocations(&before) {
        let old = entry(&before, &held.ip);
        let new = entry(&after, &held.ip);
        let Some(machine) = held.machine_name.as_ref().filter(|_| old != new) else {
            continue;
        };
        plan.notes.push(format!(
            "{machine} keeps its address, name and disks until it is replaced; only a larger \
             quantityGB applies at once"
        ));
        if let Some(old) = old
            && new.is_none_or(|new| new.network().settings() != old.network().settings())
        {
            plan.warnings.insert(format!(
                "{machine} will differ from its entry, so the cluster is not done until you \
                 replace or delete that Machine"
            ));
        }
    }
    for new in &after.spec.pool {
        let old = entry(&before, new.ip());
        if old.is_some_and(|old| old.persistent_disk.len() < new.persistent_disk.len()) {
            plan.irreversible.insert(format!(
                "the new persistent disk of {} can be removed only with its whole entry",
                new.ip()
            ));
        }
    }
    let statuses = before.status.iter();
    for volume in statuses.flat_map(|status| &status.persistent_disk_status) {
        let size = |pool| {
            let mut disks = entry(pool, &volume.ip)?.persistent_disk.iter();
            Some(disks.find(|disk| disk.slot == volume.slot)?.quantity_gb)
        };
        if size(&before)
            .zip(size(&after))
            .is_some_and(|(old, new)| new > old)
        {
            plan.irreversible.insert(format!(
                "the persistent disk of {} in slot {} grows, and cannot shrink again",
                volume.ip, volume.slot
            ));
        }
    }
    Ok(())
}

/// The replacements for which a pool needs room.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Replacing {
    AsPlanned,
    /// As in an upgrade, a rotation, or the unattended renewal of certificates.
    All,
}

/// Adds what the pools lack for these groups.
pub(super) fn check(plan: &mut Plan, pools: &Pools, rollouts: &[Rollout]) {
    let beyond = pools
        .0
        .iter()
        .filter_map(|pool| beyond_pool(pool, rollouts));
    plan.warnings.extend(beyond);
    for rollout in rollouts.iter().filter(|rollout| rollout.replicas > 0) {
        let find = |replacing| obstacle(pools, rollouts, rollout, replacing);
        if rollout.needs_vms() && rollout.group.pool().is_none() {
            let group = rollout.name();
            plan.unchecked
                .insert(format!("{group}: the free addresses of an IPAM provider"));
        }
        if let Some((obstacle, problem)) =
            find(Replacing::AsPlanned).filter(|_| rollout.needs_vms())
        {
            plan.block(obstacle, problem);
        } else if let Some((_, problem)) = find(Replacing::All) {
            plan.warn_of_next_rollout(&problem);
        }
    }
}

/// Describes a pool that is too small once the autoscaler has reached its limits.
fn beyond_pool(pool: &DCSIpHostnamePool, rollouts: &[Rollout]) -> Option<String> {
    let name = pool.name_any();
    let mut present = 0;
    let mut most = 0;
    let mut needs_spare = false;
    for user in rollouts
        .iter()
        .filter(|user| user.group.pool() == Some(&name))
    {
        let limit = autoscaler_limits(&user.group).map_or(user.replicas, |(_, max)| max);
        present += user.replicas;
        most = limit.saturating_add(most);
        needs_spare |= limit > 0 && user.group.needs_spare(limit);
    }
    let entries = pool.spec.pool.len();
    let missing = most
        .saturating_add(needs_spare.into())
        .saturating_sub(entries);
    (most > present && missing > 0).then(|| {
        format!(
            "pool {name} has {entries} entries, but the autoscaler may ask for {most} machines; add \
             {missing}, or lower its max-size"
        )
    })
}

fn obstacle(
    pools: &Pools,
    rollouts: &[Rollout],
    rollout: &Rollout,
    replacing: Replacing,
) -> Option<(Obstacle, String)> {
    let group = rollout.name();
    let name = rollout.group.pool()?;
    let Some(pool) = pools.of_group(&rollout.group) else {
        let problem =
            format!("{group}: DCSIpHostnamePool {name} does not exist; add it to the file");
        return Some((Obstacle::Addresses, problem));
    };
    if pool.metadata.deletion_timestamp.is_some() {
        let problem = format!("{group}: DCSIpHostnamePool {name} is being deleted; use another");
        return Some((Obstacle::Addresses, problem));
    }
    if let Some(problem) = hidden_disk(&rollout.group, pool) {
        return Some((Obstacle::PersistentDisks, problem));
    }
    if pools.persistent_gb(&rollout.group) > 0 && rollout.group.has_surge() {
        let cure = if rollout.group.is_control_plane() {
            "controlPlaneMaxSurge to 0"
        } else {
            "maxSurge to 0 and maxUnavailable to 1 in its rollout.strategy.rollingUpdate"
        };
        let problem = format!("{group}: successors would not get the persistent disks; set {cure}");
        return Some((Obstacle::PersistentDisks, problem));
    }
    let users: Vec<_> = rollouts
        .iter()
        .filter(|other| other.group.pool() == Some(name))
        .collect();
    Some((Obstacle::Addresses, shortage(pool, &users, replacing)?))
}

fn shortage(pool: &DCSIpHostnamePool, users: &[&Rollout], replacing: Replacing) -> Option<String> {
    let holds = |user: &Rollout, held: &Allocation| {
        let name = held.machine_name.as_ref();
        name.is_some_and(|name| user.holders.contains(name))
    };
    let in_use: Vec<_> = in_use(pool).collect();
    let of_others = in_use
        .iter()
        .filter(|held| !users.iter().any(|user| holds(user, held)))
        .count();
    // Old machines in another pool leave this one to their successors.
    let is_replaced = |user: &Rollout| match replacing {
        Replacing::AsPlanned => {
            user.change.replace > 0 && in_use.iter().any(|held| holds(user, held))
        }
        Replacing::All => user.replicas > 0,
    };
    let needs_spare = users
        .iter()
        .any(|user| is_replaced(user) && user.group.needs_spare(user.replicas));
    let machines = of_others + users.iter().map(|user| user.replicas).sum::<usize>();
    let entries = pool.spec.pool.len();
    let missing = (machines + usize::from(needs_spare)).saturating_sub(entries);
    let spare = if needs_spare { " and a rollout" } else { "" };
    (missing > 0).then(|| {
        format!(
            "pool {} has {entries} entries for {machines} machines{spare}; add {missing}",
            pool.name_any()
        )
    })
}
