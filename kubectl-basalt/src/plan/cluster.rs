//! Decides whether the change of a Cluster can be predicted, and plans its groups.

use anyhow::Result;
use cluster_api::labels::PAUSED;
use dcs_api::class::Group;
use jiff::Timestamp;
use kube::{ResourceExt, core::DynamicObject};

use super::{
    machines::{self, Rollout},
    report::{Obstacle, Plan},
    settings::Setting,
    standing, start, surprises,
};
use crate::{
    add_ons,
    class::{self, Origin},
    cluster::ClusterView,
    object::{ObjectReference, Objects, condition, deleted, is_true},
};

/// The class of the cluster templates. Its machines differ from all machines of the new class.
const EARLIER_CLASS: &str = "dcs";

/// Adds the change of a Cluster to the plan, and returns its groups.
pub(super) fn plan(
    plan: &mut Plan,
    planned: &Objects,
    before: Option<&DynamicObject>,
    after: &DynamicObject,
    settings: &[Setting],
    now: Timestamp,
) -> Result<Vec<Rollout>> {
    let name = ObjectReference::of(after);
    let view = ClusterView::new(planned, after);
    if let Some(operation) = operation(&view) {
        plan.block(Obstacle::Operation, format!("{name} {operation}"));
    }
    if let Some(doubt) = doubt_about_class(plan, planned, before, after)? {
        plan.unknown.push(format!("{name} {doubt}"));
        return Ok(Vec::new());
    }
    let Some(definition) = class::definition(after) else {
        plan.unknown.push(format!(
            "{name} lacks the defaults of its class, or has negative replicas; correct those, or \
             wait until Cluster API has read the class"
        ));
        return Ok(Vec::new());
    };
    surprises::check(plan, after, before.is_none(), settings)?;
    let is_changing =
        is_true(after, "RollingOut") || before.is_some() && !is_true(after, "TopologyReconciled");
    if is_changing {
        plan.unknown.push(format!(
            "{name} has not completed an earlier change, which this plan takes as done"
        ));
    }
    describe_add_ons(plan, planned, before, after);

    let earlier = before.and_then(class::definition);
    let earlier = earlier.as_ref().map(|earlier| earlier.groups.as_slice());
    let old = earlier.and_then(<[Group]>::first);
    let fixed = irreversible(before.is_none(), old, definition.control_plane());
    plan.irreversible
        .extend(fixed.iter().map(|change| format!("{name}: {change}")));
    if let Some(tag) = definition.control_plane().core_dns()
        && old.is_some_and(|old| old.core_dns().is_none())
    {
        plan.unchecked.insert(format!(
            "{name}: whether a later CoreDNS than {tag} runs, which would stay"
        ));
    }
    let has_workers = |groups: &[Group]| {
        let mut workers = groups.iter().filter(|group| !group.is_control_plane());
        workers.any(|group| group.spec.replicas != Some(0))
    };
    if !has_workers(&definition.groups) && earlier.is_none_or(has_workers) {
        plan.notes.push(format!(
            "{name} has no workers, so only pods that tolerate the control plane can run"
        ));
    }
    let effects = class::variables::effects(&class::spec()?)?;
    let rollouts = machines::plan(plan, planned, &view, earlier, definition.groups, &effects);
    standing::check(plan, &view, &rollouts);
    start::describe(plan, after, &rollouts, now);
    Ok(rollouts)
}

/// Describes what no later edit of a control plane takes back.
fn irreversible(is_new: bool, old: Option<&Group>, new: &Group) -> Vec<String> {
    if is_new {
        return vec!["its name, controlPlaneEndpoint and clusterNetwork never change".to_owned()];
    }
    let Some(old) = old else { return Vec::new() };
    let version = (old.version != new.version).then(|| {
        format!(
            "once a node runs {}, the version cannot be lowered",
            new.version
        )
    });
    let tag = new
        .core_dns()
        .filter(|tag| Some(*tag) != old.core_dns())
        .map(|tag| format!("once CoreDNS {tag} runs, it is not downgraded"));
    version.into_iter().chain(tag).collect()
}

fn operation(view: &ClusterView<'_>) -> Option<&'static str> {
    let reports = |type_| {
        view.groups.iter().any(|group| {
            group
                .owner
                .is_some_and(|owner| condition(owner, type_).is_some())
        })
    };
    [
        (deleted(view.object).is_some(), "is being deleted"),
        (
            view.object.data["spec"]["paused"] == true,
            "is paused; nothing happens until spec.paused is false",
        ),
        (
            view.object.annotations().contains_key(PAUSED),
            "is paused; nothing happens until its annotation cluster.x-k8s.io/paused is removed",
        ),
        (
            reports("Restoring"),
            "is being restored; apply the file afterwards",
        ),
        (
            reports("Rotating"),
            "is in a rotation of credentials; complete that first",
        ),
    ]
    .into_iter()
    .find_map(|(applies, text)| applies.then_some(text))
}

/// Returns why the class of a Cluster allows no prediction.
fn doubt_about_class(
    plan: &mut Plan,
    planned: &Objects,
    before: Option<&DynamicObject>,
    after: &DynamicObject,
) -> Result<Option<String>> {
    if class::name_of(after) != class::NAME {
        return Ok(Some(format!(
            "is not a v1beta2 Cluster of the class {}, so its machines are not predicted",
            class::NAME
        )));
    }
    if let Some(earlier) = before.map(class::name_of)
        && ![class::NAME, EARLIER_CLASS].contains(&earlier)
    {
        return Ok(Some(format!(
            "has the foreign class {earlier}; all its machines may be replaced"
        )));
    }
    let namespace = class::namespace_of(after);
    let Some(stored) = planned.get("ClusterClass", &namespace, class::NAME) else {
        plan.block(
            Obstacle::Class,
            format!(
                "namespace {namespace} lacks the class; apply {}.yaml of the release",
                class::NAME
            ),
        );
        return Ok(Some("cannot be validated without its class".to_owned()));
    };
    Ok((class::origin(stored)? == Origin::Other).then(|| {
        "has a class that was edited or is newer than this plugin, so its machines are not predicted"
            .to_owned()
    }))
}

fn describe_add_ons(
    plan: &mut Plan,
    planned: &Objects,
    before: Option<&DynamicObject>,
    after: &DynamicObject,
) {
    let name = after.name_any();
    let earlier = before
        .map(|before| add_ons::selected(planned, before))
        .unwrap_or_default();
    let selected = add_ons::selected(planned, after);
    for set in selected.iter().filter(|set| !earlier.contains(set)) {
        plan.notes
            .push(format!("{name} gets the add-on {}", set.name_any()));
    }
    for set in earlier.iter().filter(|set| !selected.contains(set)) {
        plan.notes.push(format!(
            "{name} no longer selects {}, whose objects remain in the cluster",
            set.name_any()
        ));
    }
    for problem in add_ons::problems(planned, after) {
        plan.block(Obstacle::AddOn, format!("{name}: {problem}"));
    }
}
