//! Explains a Cluster that is paused, or was just resumed.

use cluster_api::labels::PAUSED;
use kube::{ResourceExt, core::DynamicObject};

use super::{Explainer, Finding, State, conditions::FIRST_REPORT};
use crate::{
    cluster::{ClusterView, last_change},
    object::{Condition, condition, is_true},
    registry::Actor,
};

impl Explainer<'_> {
    /// Reports a paused Cluster, also before core Cluster API has set its condition.
    pub(super) fn paused(&self, view: &ClusterView<'_>) -> Finding {
        let condition = condition(view.object, "Paused").filter(|paused| paused.status == "True");
        let condition = condition.unwrap_or(Condition {
            type_: "Paused",
            status: "True",
            reason: "Paused",
            message: "spec.paused is true",
            since: None,
        });
        self.finding(view.object, &condition, last_change(view.object))
    }

    /// Reports an object that still shows the pause of a Cluster that was just resumed.
    pub(super) fn resuming(&self, view: &ClusterView<'_>) -> Option<Finding> {
        let since = last_change(view.object)?;
        if self.now.duration_since(since) >= FIRST_REPORT {
            return None;
        }
        let groups = view.groups.iter();
        let owners = groups.flat_map(|group| group.owner.iter().chain(&group.sets).copied());
        let machines = view
            .machines()
            .flat_map(|machine| [Some(machine.object), machine.config, machine.infrastructure]);
        let mut objects = [view.object]
            .into_iter()
            .chain(view.infrastructure)
            .chain(view.pools.iter().copied())
            .chain(owners)
            .chain(machines.flatten());
        let late = objects.find(|object| is_true(object, "Paused") && !has_own_pause(object))?;
        Some(Finding {
            since: Some(since),
            cause: "The Cluster is not paused, but the object has not reported that yet."
                .to_owned(),
            waits_for: Actor::Time,
            state: State::Moving,
            ..Finding::of(late)
        })
    }
}

fn has_own_pause(object: &DynamicObject) -> bool {
    object.annotations().contains_key(PAUSED) || object.data["spec"]["paused"] == true
}
