//! Compares groups and their pools with what their site has.

use dcs_api::{
    ANTI_AFFINITY,
    class::Group,
    pool::PoolEntry,
    volumes::{Storage, Volumes},
};

use super::{
    entries::Pools,
    machines::Rollout,
    report::{Obstacle, Plan},
};
use crate::{
    inventory::{Inventory, SiteFacts},
    spelling,
};

/// Adds what keeps the groups of one cluster from getting VMs, now or in their next rollout.
pub(super) fn check(plan: &mut Plan, pools: &Pools, site: &SiteFacts, rollouts: &[Rollout]) {
    let inventory = &site.inventory;
    for rollout in rollouts {
        let group = &rollout.group;
        if rollout.needs_vms() {
            plan.unchecked.extend(site.unreadable.clone());
        }
        // The cluster reports these at once.
        for domain in &group.variables.failure_domains {
            if let Some(problem) = Name::ComputeCluster(&domain.name).missing_in(inventory) {
                plan.block(Obstacle::Site, problem);
            }
        }
        for storage in group.variables.volumes.iter().flat_map(Volumes::storage) {
            let problem = Name::Storage(storage).missing_in(inventory);
            plan.warnings
                .extend(problem.map(|problem| format!("volumes: {problem}")));
        }
        let entries = pools
            .of_group(group)
            .into_iter()
            .flat_map(|pool| &pool.spec.pool);
        let names = of_group(group).chain(entries.flat_map(of_entry));
        for problem in names.filter_map(|name| name.missing_in(inventory)) {
            rollout.hinder(plan, Obstacle::Site, problem);
        }
        system_disk(plan, site, rollout);
        plan.warnings.extend(doubt_about_hosts(inventory, rollout));
    }
}

fn system_disk(plan: &mut Plan, site: &SiteFacts, rollout: &Rollout) {
    let size = rollout.group.variables.disks.system;
    let field = rollout.group.field("disks", ".systemGB");
    match site.system_disk_gb(&rollout.group) {
        Some(least) if (1..least).contains(&size) => {
            let problem =
                format!("{field}: the VM template needs {least}; set at least that, or 0");
            rollout.hinder(plan, Obstacle::Site, problem);
        }
        None if size > 0 && rollout.needs_vms() => {
            plan.unchecked.insert(format!(
                "{field}, which must fit the disk of the VM template"
            ));
        }
        _ => {}
    }
}

/// Describes a compute cluster that may not keep the VMs of a group on different hosts.
fn doubt_about_hosts(inventory: &Inventory, rollout: &Rollout) -> Option<String> {
    let group = &rollout.group;
    let variables = &group.variables;
    let (setting, is_set) = if group.is_control_plane() {
        ("controlPlaneHA", variables.control_plane_ha)
    } else {
        (
            ANTI_AFFINITY,
            group
                .annotation(ANTI_AFFINITY)
                .is_some_and(|value| value == "true"),
        )
    };
    let mut used: Vec<_> = (variables.failure_domains.iter())
        .filter(|domain| group.is_control_plane() && domain.control_plane != Some(false))
        .map(|domain| &domain.name)
        .chain(&group.spec.failure_domain)
        .collect();
    if used.is_empty() {
        used.extend(&variables.placement.compute_cluster);
    }
    // A VM that is alone in its compute cluster needs no rule.
    if !is_set || rollout.replicas <= used.len().max(1) {
        return None;
    }
    let able = inventory.drs_compute_clusters.as_ref()?;
    let place = match used.iter().find(|name| !able.contains(name)) {
        Some(name) => name.as_str(),
        None => able.is_empty().then_some("the site")?,
    };
    Some(format!(
        "{}: {setting} needs DRS and a host for each VM, but {place} lacks DRS or a third host",
        rollout.name()
    ))
}

/// The name of an object at the site.
enum Name<'a> {
    VmTemplate(&'a str),
    Folder(&'a str),
    ComputeCluster(&'a str),
    PortGroup(String),
    Storage(Storage<'a>),
}

impl Name<'_> {
    fn missing_in(&self, inventory: &Inventory) -> Option<String> {
        let (kind, name, listed) = match *self {
            Self::VmTemplate(name) => ("VM template", name, &inventory.vm_templates),
            Self::Folder(name) => ("folder", name, &inventory.folders),
            Self::ComputeCluster(name) => ("compute cluster", name, &inventory.compute_clusters),
            Self::PortGroup(ref name) => ("port group", name.as_str(), &inventory.port_groups),
            Self::Storage(Storage::Datastore(name)) => ("datastore", name, &inventory.datastores),
            Self::Storage(Storage::DatastoreCluster(name)) => {
                ("datastore cluster", name, &inventory.datastore_clusters)
            }
        };
        let listed = listed.as_ref()?;
        listed.iter().all(|other| other != name).then(|| {
            let advice = spelling::advice(name, listed.iter().map(String::as_str));
            format!("the site lacks the {kind} {name}; {advice}")
        })
    }
}

fn of_group(group: &Group) -> impl Iterator<Item = Name<'_>> {
    let placement = &group.variables.placement;
    let storage = group.storage().into_iter();
    [
        group.vm_template().map(Name::VmTemplate),
        placement.folder.as_deref().map(Name::Folder),
        placement
            .compute_cluster
            .as_deref()
            .map(Name::ComputeCluster),
        group
            .spec
            .failure_domain
            .as_deref()
            .map(Name::ComputeCluster),
        Some(Name::PortGroup(placement.switch_and_port_group())),
    ]
    .into_iter()
    .flatten()
    .chain(storage.map(|(_, storage)| Name::Storage(storage)))
}

fn of_entry(entry: &PoolEntry) -> impl Iterator<Item = Name<'_>> {
    fn given(name: Option<&String>) -> Option<&str> {
        name.map(String::as_str).filter(|name| !name.is_empty())
    }

    let nics = entry.addition_nic.iter();
    let port_groups = nics
        .map(|nic| (&nic.dv_switch_name, &nic.port_group_name))
        .chain([(&entry.dv_switch_name, &entry.port_group_name)])
        .filter_map(|(switch, name)| {
            Some(format!(
                "{}/{}",
                given(switch.as_ref())?,
                given(name.as_ref())?
            ))
        });
    let storage = entry.persistent_disk.iter().filter_map(|disk| {
        let datastore = given(disk.datastore_name.as_ref()).map(Storage::Datastore);
        datastore.or(given(disk.datastore_cluster_name.as_ref()).map(Storage::DatastoreCluster))
    });
    port_groups
        .map(Name::PortGroup)
        .chain(storage.map(Name::Storage))
}
