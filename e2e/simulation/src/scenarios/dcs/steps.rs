//! The state and the steps that mistakes, neighbours and defects of the site share.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

use serde_json::Value;

use super::{TIMEOUT, check_machines, create_machine_of};
use crate::{
    journal::{Done, Violation},
    kinds::MACHINE,
    models::site::Site,
    scenarios::user::User,
    store::{Kind, is_deleting, items, text},
};

pub(super) struct State {
    pub(super) site: Arc<Site>,
    /// Number of objects that were named.
    pub(super) names: AtomicU64,
    /// Whether the second namespace exists.
    pub(super) has_neighbour: AtomicBool,
}

pub(super) fn new_name(state: &State, prefix: &str) -> String {
    format!(
        "{prefix}-{}",
        10 + state.names.fetch_add(1, Ordering::Relaxed)
    )
}

pub(super) fn add_machine(user: &User<'_>, state: &State) -> String {
    let name = new_name(state, "m");
    create_machine_of(&user.world.user, &name, "c", "pool");
    name
}

/// Returns a worker, which may be new.
pub(super) fn worker(user: &User<'_>, state: &State) -> String {
    let mut workers = user.world.user.list(MACHINE);
    workers.retain(|machine| text(machine, "/metadata/name") != "m-0" && !is_deleting(machine));
    user.random.choose(&workers).map_or_else(
        || add_machine(user, state),
        |machine| text(machine, "/metadata/name").to_owned(),
    )
}

/// Deletes a Machine and creates another, as a `MachineSet` does.
pub(super) fn replace_machine(user: &User<'_>, state: &State, name: &str) -> String {
    user.delete(MACHINE, name, user.any_policy());
    add_machine(user, state)
}

pub(super) async fn settle(user: &User<'_>) -> Done {
    user.world
        .wait_until("converges", TIMEOUT, || check_machines(&user.world.user))
        .await
}

/// Waits until a condition of an object has a reason, and returns its message.
pub(super) async fn wait_for_reason(
    user: &User<'_>,
    kind: Kind,
    name: &str,
    reason: &str,
) -> Result<String, Violation> {
    let find = || {
        let object = user.world.user.get(kind, name).unwrap_or_default();
        let found =
            items(&object, "/status/conditions").find(|condition| condition["reason"] == reason);
        found
            .map(|found| text(found, "/message").to_owned())
            .ok_or_else(|| format!("{name} does not report {reason}: {}", object["status"]))
    };
    user.world
        .wait_until("advice", TIMEOUT, || find().map(drop))
        .await?;
    find().map_err(|missing| Violation::new("advice", missing))
}

pub(super) async fn wait_until_gone(user: &User<'_>, kind: Kind, name: &str) -> Done {
    let is_gone = || {
        user.world.user.get(kind, name).map_or(Ok(()), |object| {
            Err(format!("{name} remains: {}", object["status"]))
        })
    };
    user.world.wait_until("advice", TIMEOUT, is_gone).await
}

pub(super) fn entries(spec: &mut Value) -> impl Iterator<Item = &mut Value> {
    spec["pool"].as_array_mut().into_iter().flatten()
}
