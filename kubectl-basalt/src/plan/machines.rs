//! Which machines a change creates, replaces and deletes, and what happens to their disks.

use std::collections::BTreeSet;

use cluster_api::{etcd, version::is_other_release};
use dcs_api::class::{CONTROL_PLANE, Group};
use kube::{ResourceExt, core::DynamicObject};

use super::{
    entries,
    report::{GroupPlan, Obstacle, Plan},
};
use crate::{
    class::variables::{Effects, machine_settings},
    cluster::{self, ClusterView, MachineView},
    inventory,
    object::{Objects, created, deleted, items},
    orphans::Login,
};

/// Label of a `MachineDeployment` with its name in the topology.
const GROUP_LABEL: &str = "topology.cluster.x-k8s.io/deployment-name";
const AUTOSCALER: &str = "cluster.x-k8s.io/cluster-api-autoscaler-node-group";

/// A group of the file, and what happens to it.
pub(super) struct Rollout {
    pub group: Group,
    pub login: Login,
    /// Number of machines afterwards.
    pub replicas: usize,
    pub change: GroupPlan,
    /// Names of its present `DCSMachines`, and of those of removed groups, which make room.
    pub holders: Vec<String>,
}

impl Rollout {
    pub fn needs_vms(&self) -> bool {
        self.change.create + self.change.replace > 0
    }

    /// Adds what keeps the group from getting a VM, now or later.
    pub fn hinder(&self, plan: &mut Plan, obstacle: Obstacle, problem: String) {
        if self.needs_vms() {
            plan.block(obstacle, problem);
        } else {
            plan.warn_of_next_rollout(&problem);
        }
    }

    pub fn name(&self) -> String {
        format!("{}, {}", self.change.cluster, self.change.group)
    }
}

/// Returns the login with which a group of a Cluster gets its VMs.
pub(super) fn login(cluster: &DynamicObject, group: &Group) -> Login {
    Login::new(
        group.variables.identity.clone(),
        &cluster.namespace().unwrap_or_default(),
        &group.variables.credentials_secret,
    )
}

/// Returns a group of a Cluster that does not change.
pub(super) fn unchanged(view: &ClusterView<'_>, group: Group) -> Rollout {
    let running = find_running(view, &group);
    Rollout {
        login: login(view.object, &group),
        replicas: replicas(&group, Some(&group), running.map(cluster::Group::desired)),
        change: change_of(view, &group.spec.name),
        holders: running.map(holders).unwrap_or_default(),
        group,
    }
}

fn find_running<'a, 'b>(
    view: &'a ClusterView<'b>,
    group: &Group,
) -> Option<&'a cluster::Group<'b>> {
    let mut groups = view.groups.iter();
    groups.find(|running| name_of(running) == Some(&group.spec.name))
}

/// Adds the groups of a cluster to the plan. `earlier` is `None` if the cluster is new or had
/// another class.
pub(super) fn plan(
    plan: &mut Plan,
    objects: &Objects,
    view: &ClusterView<'_>,
    earlier: Option<&[Group]>,
    groups: Vec<Group>,
    effects: &Effects,
) -> Vec<Rollout> {
    let leaving = plan_removed(plan, objects, view, &groups);
    let mut rollouts = Vec::new();
    for group in groups {
        let running = find_running(view, &group);
        let before = earlier
            .into_iter()
            .flatten()
            .find(|before| before.spec.name == group.spec.name);
        let mut machines = staying(running);
        let own = running.into_iter().flat_map(holders);
        let holders = own.chain(leaving.clone()).collect();
        let present = running.map(cluster::Group::desired);
        let replicas = replicas(&group, before, present);
        let present = present.unwrap_or_default();
        let mut change = GroupPlan {
            create: replicas.saturating_sub(present),
            delete: present.saturating_sub(replicas),
            ..change_of(view, &group.spec.name)
        };
        let reasons = reasons(&group, before, &machines, effects);
        if !reasons.is_empty() && replicas.min(present) > 0 {
            if reasons == ["rollout.after".to_owned()].into()
                && group.is_control_plane()
                && change.delete == 0
            {
                machines.retain(|machine| created(machine.object) < group.spec.rollout.after);
            }
            change.replace = replicas.min(present).min(machines.len());
            change.reasons = reasons;
        }
        if change.replace + change.delete > 0 {
            let replaced = change.replace;
            let heirs = |pool: &DynamicObject| {
                let is_same = pool.metadata.name.as_deref() == group.pool();
                if is_same { replaced } else { 0 }
            };
            add_losses(&mut change, objects, &machines, heirs);
        }
        if change.create + change.replace + change.delete > 0 {
            plan.groups.push(change.clone());
        }
        let rollout = Rollout {
            login: login(view.object, &group),
            group,
            replicas,
            change,
            holders,
        };
        if rollout.needs_vms()
            && let Some(problem) = wrong_version(&rollout.group, before)
        {
            plan.block(Obstacle::Version, problem);
        }
        if let Some(problem) = removed_etcd_flag(&rollout.group) {
            rollout.hinder(plan, Obstacle::Version, problem);
        }
        rollouts.push(rollout);
    }
    rollouts
}

fn change_of(view: &ClusterView<'_>, group: &str) -> GroupPlan {
    GroupPlan {
        cluster: view.object.name_any(),
        group: group.to_owned(),
        ..GroupPlan::default()
    }
}

/// Adds the groups that the file no longer has, and returns the names of their `DCSMachines`.
fn plan_removed(
    plan: &mut Plan,
    objects: &Objects,
    view: &ClusterView<'_>,
    groups: &[Group],
) -> Vec<String> {
    let created = |pool: &DynamicObject| -> usize {
        let added = groups
            .iter()
            .filter(|group| find_running(view, group).is_none())
            .filter(|group| group.pool() == pool.metadata.name.as_deref());
        added.map(|group| replicas(group, None, None)).sum()
    };
    // The machines of a renamed group are created at once, so they can take the free entries first.
    let heirs = |pool: &DynamicObject| {
        let created = created(pool);
        let Ok(pool) = entries::parse(pool) else {
            return 0;
        };
        (created + entries::in_use(&pool).count()).saturating_sub(pool.spec.pool.len())
    };
    let mut leaving = Vec::new();
    for running in &view.groups {
        let is_removed = |name: &&str| groups.iter().all(|group| group.spec.name != *name);
        let Some(name) = name_of(running).filter(is_removed) else {
            continue;
        };
        let machines = staying(Some(running));
        let mut change = GroupPlan {
            delete: machines.len(),
            ..change_of(view, name)
        };
        add_losses(&mut change, objects, &machines, heirs);
        let mut pools = machines
            .iter()
            .filter_map(|machine| cluster::pool(objects, machine.infrastructure?));
        if !change.detached_disks.is_empty() && pools.any(|pool| created(pool) > 0) {
            plan.warnings.insert(format!(
                "{}, {name}: it depends on timing which of its persistent disks the new group \
                 gets; remove the group first, and add the new one when that is done",
                change.cluster
            ));
        }
        leaving.extend(holders(running));
        plan.groups.push(change);
    }
    leaving
}

fn holders(group: &cluster::Group<'_>) -> Vec<String> {
    let machines = group.machines.iter();
    machines
        .filter_map(|machine| Some(machine.infrastructure?.name_any()))
        .collect()
}

fn name_of<'a>(group: &cluster::Group<'a>) -> Option<&'a str> {
    if group.is_control_plane {
        return Some(CONTROL_PLANE);
    }
    let owner = group.owner.filter(|owner| deleted(owner).is_none())?;
    owner.labels().get(GROUP_LABEL).map(String::as_str)
}

fn staying<'a>(group: Option<&cluster::Group<'a>>) -> Vec<MachineView<'a>> {
    let machines = group.into_iter().flat_map(|group| &group.machines);
    machines
        .filter(|machine| deleted(machine.object).is_none())
        .copied()
        .collect()
}

/// Returns the least and the most machines that the autoscaler may give a group.
pub(super) fn autoscaler_limits(group: &Group) -> Option<(usize, usize)> {
    let limit = |end| {
        let text = group.annotation(&format!("{AUTOSCALER}-{end}-size"))?;
        text.parse().ok()
    };
    limit("min").zip(limit("max"))
}

/// Returns the number of machines. When `replicas` is first left out, Cluster API chooses it within
/// the limits of the autoscaler, or sets 1.
fn replicas(group: &Group, before: Option<&Group>, present: Option<usize>) -> usize {
    let was_left_out = before.is_some_and(|before| before.spec.replicas.is_none());
    let unmanaged = if was_left_out { present } else { None };
    let chosen = match autoscaler_limits(group) {
        Some((min, max)) => present.unwrap_or(min).min(max).max(min),
        None => 1,
    };
    group.spec.replicas.or(unmanaged).unwrap_or(chosen)
}

/// Returns the settings for which the machines of a group are replaced.
fn reasons(
    group: &Group,
    before: Option<&Group>,
    machines: &[MachineView<'_>],
    effects: &Effects,
) -> BTreeSet<String> {
    let Some(before) = before else {
        return ["the class".to_owned()].into();
    };
    let old = machine_settings(before, effects);
    let new = machine_settings(group, effects);
    let changed = old
        .keys()
        .chain(new.keys())
        .filter(|name| old.get(*name) != new.get(*name));
    let after = group.spec.rollout.after;
    let is_requested = after != before.spec.rollout.after
        && machines
            .iter()
            .any(|machine| created(machine.object) < after);
    changed
        .cloned()
        .chain(is_requested.then(|| "rollout.after".to_owned()))
        .collect()
}

/// Adds the machines that may be replaced or deleted, with their disks. `heirs` returns how many
/// new machines take the entries that they leave in a pool.
fn add_losses(
    change: &mut GroupPlan,
    objects: &Objects,
    machines: &[MachineView<'_>],
    heirs: impl Fn(&DynamicObject) -> usize,
) {
    change.machines = machines
        .iter()
        .map(|machine| machine.object.name_any())
        .collect();
    for machine in machines.iter().filter_map(|machine| machine.infrastructure) {
        let disks = items(&machine.data["spec"]["vmConfig"]["dcsMachineDiskSpec"]);
        let paths = disks.iter().filter_map(|disk| disk["path"].as_str());
        // The other members of etcd pass its data on.
        let has_etcd = change.group == CONTROL_PLANE;
        change.lost_disks.extend(
            paths
                .chain(["/"])
                .filter(|path| !(has_etcd && *path == "/var/lib/etcd"))
                .map(str::to_owned),
        );

        let Some(pool) = cluster::pool(objects, machine) else {
            continue;
        };
        let status = &pool.data["status"];
        let Some(held) = items(&status["allocations"])
            .iter()
            .find(|entry| entry["machineName"] == machine.name_any())
        else {
            continue;
        };
        let mut entries = items(&pool.data["spec"]["pool"]).iter();
        let is_listed = entries.any(|entry| entry["ip"] == held["ip"]);
        let heirs = if is_listed { heirs(pool) } else { 0 };
        for disk in items(&status["persistentDiskStatus"])
            .iter()
            .filter(|disk| disk["ip"] == held["ip"])
        {
            let path = disk["path"]
                .as_str()
                .map_or_else(|| format!("slot {}", disk["slot"]), str::to_owned);
            if heirs > 0 {
                change.kept_disks.insert(path.clone());
            }
            if heirs < change.replace + change.delete {
                change.detached_disks.insert(path);
            }
        }
    }
}

/// Describes a VM template that cannot have the version of its group.
fn wrong_version(group: &Group, before: Option<&Group>) -> Option<String> {
    let version = &group.version;
    let Some(template) = group.vm_template() else {
        return Some(format!(
            "{version} has no VM template; add it to the variable versions"
        ));
    };
    let used_for = before
        .filter(|before| before.vm_template() == Some(template))
        .map(|before| before.version.as_str());
    let contained = inventory::version_of(template).or(used_for)?;
    is_other_release(contained, version).then(|| {
        format!("VM template {template} is for {contained}; name one for {version} in versions")
    })
}

/// Describes an argument with which the etcd of a control plane does not start. Its provider waits.
fn removed_etcd_flag(group: &Group) -> Option<String> {
    let minor = group.etcd_minor().filter(|_| group.is_control_plane())?;
    let arguments = group.values.get("controlPlaneArguments")?;
    let mut flags = arguments["etcd"].as_object()?.keys();
    let flag = flags.find(|flag| etcd::lacks_flag(minor, flag))?;
    Some(format!(
        "{}: etcd 3.7 and later do not start with {flag}; use its stable name or a feature gate",
        group.field("controlPlaneArguments", ".etcd")
    ))
}
