//! Predicts what applying a file does to clusters of Basalt's class.
//!
//! The API server has already validated and defaulted each object in a dry run. Whatever cannot be
//! derived from that is reported as unknown.

mod addresses;
mod cluster;
mod effects;
mod entries;
mod identity;
mod machines;
mod pools;
pub mod refusal;
mod report;
mod secrets;
pub mod settings;
mod site;
mod standing;
mod start;
mod surprises;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use dcs_api::class::{Definition, Group};
use jiff::Timestamp;
use kube::{ResourceExt, core::DynamicObject};

use self::entries::Pools;
pub use self::{
    report::{Blocker, GroupPlan, ObjectPlan, Obstacle, Plan},
    secrets::StoredSecret,
};
use crate::{
    class,
    cluster::ClusterView,
    inventory::SiteFacts,
    object::{ObjectReference, Objects, kind},
    orphans::Login,
};

/// An object of the file.
#[derive(Debug)]
pub struct Change {
    /// The object as it is stored, if it exists.
    pub before: Option<DynamicObject>,
    /// The object as the API server would store it.
    pub after: DynamicObject,
    /// The warnings of the API server.
    pub warnings: Vec<String>,
    /// Whether the other kind of `kubectl apply`, which the object has had too, gives another result.
    pub depends_on_tool: bool,
}

impl Change {
    /// Returns a changed Cluster of the class, whose site and Secrets must be read for the plan.
    pub fn definition(&self) -> Option<Definition> {
        class::definition(&self.after).filter(|_| self.has_settings())
    }

    fn has_settings(&self) -> bool {
        !settings::changed(self.before.as_ref(), &self.after).is_empty()
    }
}

/// Everything that the plan of one namespace rests on.
#[derive(Debug, Default)]
pub struct Facts {
    /// The objects of the file.
    pub changes: Vec<Change>,
    /// The stored objects of its namespace, and the classes of its Clusters.
    pub stored: Vec<DynamicObject>,
    /// The sites of its Clusters.
    pub sites: BTreeMap<Login, SiteFacts>,
    /// The Secrets that they name.
    pub secrets: BTreeMap<String, StoredSecret>,
    /// Current time.
    pub now: Timestamp,
}

impl Facts {
    /// Returns the logins of the sites that must be read for the plan.
    pub fn logins(&self) -> BTreeSet<Login> {
        let of_clusters = self.changes.iter().filter_map(|change| {
            Some(machines::login(
                &change.after,
                change.definition()?.control_plane(),
            ))
        });
        let users = self.users_of_changed_pools();
        let of_pools = users
            .iter()
            .map(|(cluster, group)| machines::login(cluster, group));
        of_clusters.chain(of_pools).collect()
    }

    /// Returns the groups of the unchanged Clusters that use a changed pool.
    fn users_of_changed_pools(&self) -> Vec<(&DynamicObject, Group)> {
        let changed = |wanted: &str| -> BTreeSet<_> {
            let changes = self.changes.iter();
            changes
                .filter(|change| kind(&change.after) == wanted && change.has_settings())
                .map(|change| change.after.name_any())
                .collect()
        };
        let pools = changed("DCSIpHostnamePool");
        let clusters = changed("Cluster");
        let mut users = Vec::new();
        for cluster in &self.stored {
            if kind(cluster) == "Cluster"
                && !clusters.contains(&cluster.name_any())
                && let Some(definition) = class::definition(cluster)
            {
                users.extend(definition.groups.into_iter().map(|group| (cluster, group)));
            }
        }
        users.retain(|(_, group)| group.pool().is_some_and(|name| pools.contains(name)));
        users
    }
}

/// Returns the plan.
pub fn new(facts: &Facts) -> Result<Plan> {
    let written: Vec<_> = facts
        .changes
        .iter()
        .map(|change| ObjectReference::of(&change.after))
        .collect();
    let untouched = facts
        .stored
        .iter()
        .filter(|object| !written.contains(&ObjectReference::of(object)));
    let planned = Objects::new(
        untouched
            .chain(facts.changes.iter().map(|change| &change.after))
            .cloned()
            .collect(),
    );

    let pools = Pools::of(&planned)?;
    let mut plan = Plan::default();
    let mut rollouts = Vec::new();
    for change in &facts.changes {
        let Change { before, after, .. } = change;
        let object = ObjectReference::of(after);
        let settings = settings::changed(before.as_ref(), after);
        // Settings ignore empty values and the order of named items. Only the class is known
        // to do the same.
        let is_same = |before: &DynamicObject| {
            before.metadata.generation == after.metadata.generation
                || class::name_of(after) == class::NAME
        };
        if settings.is_empty() && before.as_ref().is_some_and(is_same) {
            continue;
        }
        if change.depends_on_tool {
            plan.unknown.push(format!(
                "{object} was applied with and without --server-side, which now give different \
                 results; apply it as the last time, and keep to that"
            ));
        }
        match kind(after) {
            "Cluster" => {
                let groups = cluster::plan(
                    &mut plan,
                    &planned,
                    before.as_ref(),
                    after,
                    &settings,
                    facts.now,
                )?;
                secrets::check(&mut plan, &facts.secrets, change);
                rollouts.extend(groups);
            }
            "DCSIpHostnamePool" => {
                pools::describe_change(&mut plan, &pools, before.as_ref(), after)?;
            }
            "ClusterResourceSet" | "EtcdBackup" | "Namespace" => {}
            _ => plan.unknown.push(format!(
                "{object}: the effect of this kind on machines is not predicted"
            )),
        }
        let is_new = before.is_none();
        plan.objects.push(ObjectPlan {
            object,
            is_new,
            settings: if is_new { Vec::new() } else { settings },
        });
    }
    for (cluster, group) in facts.users_of_changed_pools() {
        rollouts.push(machines::unchanged(
            &ClusterView::new(&planned, cluster),
            group,
        ));
    }
    for groups in rollouts.chunk_by_mut(|one, other| one.change.cluster == other.change.cluster) {
        if let Some(site) = facts.sites.get(&groups[0].login) {
            site::check(&mut plan, &pools, site, groups);
            identity::check(&mut plan, &pools, site, groups);
        }
    }
    pools::check(&mut plan, &pools, &rollouts);
    addresses::check(&mut plan, &planned, &pools, &rollouts);
    add_warnings(&mut plan, &facts.changes);
    plan.objects
        .sort_by(|one, other| one.object.cmp(&other.object));
    Ok(plan)
}

/// The webhooks and the plan have some rules in common.
fn add_warnings(plan: &mut Plan, changes: &[Change]) {
    for change in changes {
        let object = ObjectReference::of(&change.after);
        for warning in &change.warnings {
            if !plan.is_blocked_by(warning) {
                plan.warnings.insert(format!("{object}: {warning}"));
            }
        }
    }
}
