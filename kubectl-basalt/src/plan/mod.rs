//! Predicts what applying a file does to clusters of Basalt's class.
//!
//! The API server has already validated and defaulted each object in a dry run. Whatever cannot be
//! derived from that is reported as unknown.

mod cluster;
mod machines;
mod pools;
pub mod refusal;
mod report;
pub mod settings;
mod site;

use std::collections::BTreeMap;

use anyhow::Result;
use jiff::Timestamp;
use kube::{ResourceExt, core::DynamicObject};

pub use self::report::{Blocker, GroupPlan, ObjectPlan, Obstacle, Plan};
use crate::{
    class::{self, topology},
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
}

impl Change {
    /// Returns the login of a changed Cluster of the class, whose site must be read for the plan.
    pub fn login(&self) -> Option<Login> {
        if settings::changed(self.before.as_ref(), &self.after).is_empty() {
            return None;
        }
        let variables = topology::groups(&self.after)
            .ok()?
            .into_iter()
            .next()?
            .variables;
        Some(Login::new(
            variables.identity,
            &self.after.namespace()?,
            &variables.credentials_secret,
        ))
    }
}

/// Everything that a plan rests on.
#[derive(Debug, Default)]
pub struct Facts {
    /// The objects of the file.
    pub changes: Vec<Change>,
    /// The stored objects of its namespace, and the classes of its Clusters.
    pub stored: Vec<DynamicObject>,
    /// The sites of its Clusters.
    pub sites: BTreeMap<Login, SiteFacts>,
    /// Current time.
    pub now: Timestamp,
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

    let mut plan = Plan::default();
    let mut rollouts = Vec::new();
    for change in &facts.changes {
        let Change { before, after } = change;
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
                if let Some(site) = change.login().and_then(|login| facts.sites.get(&login)) {
                    site::check(&mut plan, &planned, site, &groups);
                }
                rollouts.extend(groups);
            }
            "DCSIpHostnamePool" => pools::describe_change(&mut plan, before.as_ref(), after),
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
    if !plan.objects.is_empty() {
        pools::check(&mut plan, &planned, &rollouts);
    }
    plan.objects
        .sort_by(|one, other| one.object.cmp(&other.object));
    Ok(plan)
}
