//! A second team at the site, and a second management cluster. Whatever they do, the first team
//! loses nothing and reaches its desired state; the site's model checks each call. The second team
//! passes no webhook.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use dcs_controller::records::{disks, ip_claims, machine, management::TAKE_OVER_FROM};
use kube_model::Propagation;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{
    TIMEOUT, create_cluster_objects, create_machine_of,
    steps::{
        State, add_machine, entries, new_name, replace_machine, settle, wait_for_reason,
        wait_until_gone, worker,
    },
};
use crate::{
    journal::{Done, Violation},
    kinds::{CLUSTER, DCS_CLUSTER, DCS_MACHINE, DCS_POOL, MACHINE, NAMESPACE, SECRET},
    models::{core::Core, site::NEIGHBOUR, workload::WorkloadCluster},
    scenarios::{checks, clusterctl_move, user::User},
    store::{Store, text},
};

/// Two resyncs, and the time that injected faults can add.
const TWO_RESYNCS: Duration = Duration::from_secs(2 * 660 + 600);

/// Returns the second namespace. Core Cluster API runs there too, and has no access to the first
/// team's workload cluster.
fn namespace(user: &User<'_>, state: &State) -> Store {
    let world = user.world;
    if !state.has_neighbour.swap(true, Ordering::Relaxed) {
        world
            .user
            .within("")
            .create(NAMESPACE, json!({"metadata": {"name": NEIGHBOUR}}));
        let server = Arc::clone(world.workload.store().server());
        let workload = WorkloadCluster::new(
            server,
            Arc::clone(&world.journal),
            world.random.stream(NEIGHBOUR),
        );
        world.start_controller(
            NEIGHBOUR,
            Core::new(world.store("core").within(NEIGHBOUR), workload),
        );
    }
    world.store("neighbour").within(NEIGHBOUR)
}

/// Removes the names of their objects from the records, as in the backup of an earlier release or
/// after an edit.
fn anonymize(object: &mut Value) {
    fn remove_names(value: &mut Value) {
        let Some(fields) = value.as_object_mut() else {
            return;
        };
        fields.retain(|name, _| !["object", "disk", "namespace"].contains(&name.as_str()));
        fields.values_mut().for_each(remove_names);
    }
    for annotation in [
        machine::ANNOTATION,
        disks::ANNOTATION,
        ip_claims::ANNOTATION,
    ] {
        let record = object["metadata"]["annotations"][annotation]
            .as_str()
            .unwrap_or_default();
        if let Ok(mut record) = serde_json::from_str(record) {
            remove_names(&mut record);
            object["metadata"]["annotations"][annotation] = record.to_string().into();
        }
    }
}

/// The neighbour restores the objects in its namespace, scales the copy up, and deletes it.
pub(super) async fn copy(user: &User<'_>, state: &State) -> Done {
    let own = &user.world.user;
    let other = namespace(user, state);
    let leaving = worker(user, state);
    settle(user).await?;
    // The volume of a worker that was scaled away is detached, and has data.
    user.delete(MACHINE, &leaving, Propagation::Background);
    let is_copied_early = user.random.one_in(2);
    if !is_copied_early {
        wait_until_gone(user, MACHINE, &leaving).await?;
    }
    let is_anonymous = user.random.one_in(2);
    let keeps_owners = user.random.one_in(2);
    let are_unmarked = !is_copied_early && user.random.one_in(3);
    let mut uids = BTreeMap::new();
    let objects: Vec<_> = clusterctl_move::ORDER
        .iter()
        .flat_map(|kind| own.list(*kind).into_iter().map(|object| (*kind, object)))
        .collect();
    for (kind, object) in &objects {
        let mut copy = clusterctl_move::without_status(object, &uids);
        if !keeps_owners {
            copy["metadata"]["ownerReferences"] = json!([]);
        }
        if is_anonymous {
            anonymize(&mut copy);
        }
        if *kind == DCS_POOL {
            // In the first team's network, a new VM would get a free address by right.
            entries(&mut copy["spec"]).for_each(|entry| entry["portGroupName"] = json!(NEIGHBOUR));
        }
        other.create(*kind, copy);
        let created = other
            .get(*kind, text(object, "/metadata/name"))
            .unwrap_or_default();
        uids.insert(
            text(object, "/metadata/uid"),
            created["metadata"]["uid"].clone(),
        );
    }
    if are_unmarked {
        state.site.remove_marks();
    }
    create_machine_of(&other, &new_name(state, "n"), "c", "pool");
    let reports_copy = || {
        let status = other.get(DCS_MACHINE, "m-0").unwrap_or_default()["status"].to_string();
        let is_reported = status.contains("VMOfAnother") || status.contains("VMClaimDisputed");
        if is_reported {
            Ok(())
        } else {
            Err(format!("the copy reports {status}"))
        }
    };
    user.world.wait_until("copy", TIMEOUT, reports_copy).await?;
    user.look_away().await;
    let added = add_machine(user, state);
    settle(user).await?;
    replace_machine(user, state, &added);
    settle(user).await?;
    leave(user, &other).await?;
    user.world
        .wait_until("marks", TIMEOUT, || state.site.check_marks(|_| true))
        .await
}

/// More machines of the neighbour than the site has permits wait for an address that the first team
/// uses.
pub(super) async fn take_addresses(user: &User<'_>, state: &State) -> Done {
    let other = namespace(user, state);
    let name = worker(user, state);
    settle(user).await?;
    let first = user.world.user.get(DCS_MACHINE, "m-0").unwrap_or_default();
    let entry = json!({
        "ip": text(&first, "/status/networkConfig/ip"),
        "mask": "24",
        "gateway": "10.0.0.1",
    });
    other.create(
        SECRET,
        clusterctl_move::without_status(
            &user.world.user.get(SECRET, "login").unwrap_or_default(),
            &BTreeMap::new(),
        ),
    );
    create_cluster_objects(&other, "c", false)?;
    for _ in 0..5 {
        let pool = new_name(state, "pool");
        other.create(
            DCS_POOL,
            json!({"metadata": {"name": pool}, "spec": {"pool": [entry]}}),
        );
        create_machine_of(&other, &new_name(state, "n"), "c", &pool);
    }
    user.look_away().await;
    let added = replace_machine(user, state, &name);
    // A permit that is held in vain expires, so the end of the wait would prove nothing.
    sleep(Duration::from_secs(300)).await;
    if user
        .world
        .user
        .get(DCS_MACHINE, &added)
        .is_some_and(|machine| {
            machine["status"]
                .to_string()
                .contains("WaitingForDeployPermit")
        })
    {
        return Err(Violation::new(
            "queue",
            format!("{added} waits behind machines that cannot proceed"),
        ));
    }
    settle(user).await?;
    leave(user, &other).await
}

/// The neighbour deletes its objects. All must go.
async fn leave(user: &User<'_>, other: &Store) -> Done {
    let kinds = [CLUSTER, MACHINE, DCS_MACHINE, DCS_CLUSTER, DCS_POOL];
    let delete_all = |kind| {
        other
            .list(kind)
            .iter()
            .for_each(|object| other.delete(kind, text(object, "/metadata/name")));
    };
    let first = if user.random.one_in(2) {
        &kinds[..]
    } else {
        &[CLUSTER, DCS_POOL]
    };
    first.iter().copied().for_each(delete_all);
    user.world
        .wait_until("copy", TIMEOUT, || checks::check_deleted(other, &[CLUSTER]))
        .await?;
    kinds.into_iter().chain([SECRET]).for_each(delete_all);
    user.world
        .wait_until("copy", TIMEOUT, || {
            checks::check_deleted(other, &[&kinds[..], &[SECRET]].concat())
        })
        .await
}

/// Another management cluster gets the objects from a backup and marks the VMs, while this one
/// runs.
pub(super) async fn second_management_cluster(user: &User<'_>, state: &State) -> Done {
    let name = worker(user, state);
    settle(user).await?;
    // A restored machine records at its next check that it holds its VM.
    sleep(TWO_RESYNCS).await;
    let rival = new_name(state, "management");
    state.site.mark_for(&rival);
    let is_contested = |mark: &dcs_proto::v1::Owner| mark.rival_management_cluster == rival;
    user.world
        .wait_until("dispute", TWO_RESYNCS, || {
            state.site.check_marks(is_contested)
        })
        .await?;
    replace_machine(user, state, &name);
    wait_for_reason(user, DCS_MACHINE, &name, "ManagementClusterDisputed").await?;
    user.look_away().await;
    let choose = |value: Value| {
        user.world.user.merge(
            DCS_CLUSTER,
            "c",
            json!({"metadata": {"annotations": {TAKE_OVER_FROM: value}}}),
        );
    };
    choose(json!(rival));
    settle(user).await?;
    user.world
        .wait_until("advice", TIMEOUT, || {
            state.site.check_marks(|mark| !is_contested(mark))
        })
        .await?;
    choose(Value::Null);
    Ok(())
}
