//! Invariants of all scenarios.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use manager::rechecks::HOURLY;
use serde_json::Value;
use tokio::time::sleep;

use crate::{
    journal::{Entry, Violation},
    kinds::SECRET,
    models::site::PASSWORD,
    random::SeededRandom,
    store::{Kind, Store, at, is_deleting, items, secret_value, text},
    world::World,
};

#[cfg(test)]
mod tests;

/// Time after which a cluster in its desired state must not be written any more. The boot medium of
/// a lost upload is deleted again three minutes later, at the next check of the machine.
const SETTLE_TIME: Duration = Duration::from_secs(240);
/// Time in which no provider may write. Longer than all resync periods.
const IDLE_TIME: Duration = Duration::from_secs(700);
/// Number of resyncs in that time, at each of which a provider may read a Secret.
const IDLE_READS: usize = 3;

/// Checks after each change the conditions of objects of these kinds, and that they contain no
/// secrets.
pub fn add_object_checks(world: &World, kinds: &'static [Kind]) {
    let store = world.store("checks");
    let tokens = world.workload.store().within("kube-system");
    let journal = Arc::downgrade(&world.journal);
    let checked_version = AtomicU64::new(0);
    for secret in ["PRIVATE KEY", PASSWORD] {
        world.journal.add_secret(secret);
    }
    world.journal.add_check(move || {
        let version = store.server().version();
        let before = checked_version.swap(version, Ordering::Relaxed);
        let Some(journal) = journal.upgrade().filter(|_| before != version) else {
            return Ok(());
        };
        let is_new = |object: &Arc<Value>| {
            text(object, "/metadata/resourceVersion")
                .parse::<u64>()
                .is_ok_and(|written| written > before)
        };
        let all = kinds.iter().flat_map(|kind| {
            store
                .list(*kind)
                .into_iter()
                .map(move |object| (kind, object))
        });
        let changed: Vec<_> = all.filter(|(_, object)| is_new(object)).collect();
        if changed.is_empty() {
            return Ok(());
        }
        for secret in tokens.list(SECRET) {
            let token =
                String::from_utf8(secret_value(&secret, "token-secret")).unwrap_or_default();
            if !token.is_empty() {
                journal.add_secret(&token);
            }
        }
        let secrets = journal.secrets();
        changed.iter().try_for_each(|(kind, object)| {
            let name = format!("{}/{}", kind.plural, text(object, "/metadata/name"));
            check_conditions(&name, object)?;
            check_secrets(&name, object, &secrets)
        })
    });
}

/// An object with a status has conditions. All have a reason, and a summary that is not true
/// has a message.
fn check_conditions(name: &str, object: &Value) -> Result<(), Violation> {
    let has_status = at(object, "/status")
        .and_then(Value::as_object)
        .is_some_and(|status| status.keys().any(|field| field != "observedGeneration"));
    if has_status && items(object, "/status/conditions").next().is_none() {
        return Err(Violation::new(
            "explained",
            format!(
                "{name} has a status without conditions: {}",
                object["status"]
            ),
        ));
    }
    for condition in items(object, "/status/conditions") {
        let is_summary = matches!(text(condition, "/type"), "Ready" | "Available")
            && condition["status"] != "True";
        if text(condition, "/reason").is_empty()
            || (is_summary && text(condition, "/message").is_empty())
        {
            let message = format!("a condition of {name} has no reason or message: {condition}");
            return Err(Violation::new("explained", message));
        }
    }
    Ok(())
}

/// Status and annotations contain no secrets.
fn check_secrets(name: &str, object: &Value, secrets: &[String]) -> Result<(), Violation> {
    for path in ["/status", "/metadata/annotations"] {
        let part = at(object, path).map(Value::to_string).unwrap_or_default();
        if secrets.iter().any(|secret| part.contains(secret)) {
            return Err(Violation::new(
                "no secrets",
                format!("{path} of {name} contains a secret"),
            ));
        }
    }
    Ok(())
}

/// Suspends the faults, and waits until the earlier ones have no effect any more.
pub async fn let_faults_pass(world: &World) {
    world.faults.set_suspended(true);
    sleep(SETTLE_TIME).await;
}

/// Providers write nothing but their Lease, and poll no Secret, when a cluster is in its
/// desired state and no fault occurs.
pub async fn check_idle(world: &World) -> Result<(), Violation> {
    let_faults_pass(world).await;
    let before = world.journal.entries().len();
    sleep(IDLE_TIME).await;
    world.faults.set_suspended(false);
    let entries = world.journal.entries();
    if let Some(entry) = needless_write(&entries[..before], &entries[before..]) {
        return Err(Violation::new("idle", format!("needless write: {entry}")));
    }
    let mut reads = BTreeMap::new();
    let is_polled =
        |entry: &&Entry| entry.action.starts_with("get ") && entry.action.contains("secrets/");
    for entry in entries[before..].iter().filter(is_polled) {
        let count: &mut usize = reads.entry((&entry.actor, &entry.action)).or_default();
        *count += 1;
        if *count > IDLE_READS {
            return Err(Violation::new("idle", format!("needless read: {entry}")));
        }
    }
    Ok(())
}

/// Checks that lost owner references return: at once when the Cluster is unpaused, and otherwise
/// within an hour. Only some worlds wait for that.
pub async fn check_owners_return(
    world: &World,
    random: &SeededRandom,
    have_returned: impl Fn() -> Result<(), String>,
) -> Result<(), Violation> {
    if random.one_in(8) {
        return world
            .wait_until("owners return", HOURLY, have_returned)
            .await;
    }
    world.pause(Duration::from_secs(30)).await;
    world
        .wait_until("owners return", Duration::from_secs(60), have_returned)
        .await
}

/// Start of all calls that only read, of API servers, etcd and the machine service.
const READS: &[&str] = &[
    "get ",
    "watch ",
    "connect",
    "read ",
    "Get",
    "Find",
    "CheckInventory",
    "Resolve",
    "Watch",
    "OpenSession",
];

/// Whether an entry is a write of a provider to anything but a Lease.
fn is_write(entry: &Entry) -> bool {
    let call = entry.action.rsplit(": ").next().unwrap_or_default();
    let is_provider = ["-kubeadm-", "-dcs-"]
        .iter()
        .any(|part| entry.actor.contains(part));
    is_provider
        && !entry.is_fault
        && !call.contains("leases")
        && !READS.iter().any(|read| call.starts_with(read))
}

/// Returns the first write of an idle time, except that each earlier Event may be repeated once,
/// when it is an hour old.
fn needless_write<'a>(earlier: &[Entry], idle: &'a [Entry]) -> Option<&'a Entry> {
    let is_event =
        |entry: &Entry, outcome: &str| entry.action == "create events" && entry.outcome == outcome;
    let mut events = earlier.iter().filter(|entry| is_event(entry, "201"));
    idle.iter().filter(|entry| is_write(entry)).find(|entry| {
        let is_due = |first: &Entry| first.at + Duration::from_secs(3600) <= entry.at;
        !(is_event(entry, "409") && events.next().is_some_and(is_due))
    })
}

/// No objects of these kinds remain.
pub fn check_deleted(store: &Store, kinds: &[Kind]) -> Result<(), String> {
    let remaining = kinds.iter().flat_map(|kind| {
        store.list(*kind).into_iter().map(move |object| {
            let state = if is_deleting(&object) {
                " (deleting)"
            } else {
                ""
            };
            format!("{}/{}{state}", kind.plural, text(&object, "/metadata/name"))
        })
    });
    let remaining: Vec<_> = remaining.collect();
    if remaining.is_empty() {
        Ok(())
    } else {
        Err(remaining.join(", "))
    }
}
