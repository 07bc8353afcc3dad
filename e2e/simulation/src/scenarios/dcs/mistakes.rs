//! What people and tools do to the objects of the DCS provider and at the site. The site's model
//! checks that it costs no data, address or order; each mistake ends with the cure that the
//! provider names, which must work.

use cluster_api::labels::PRE_TERMINATE_HOOK;
use dcs_controller::records::requests::{DELETE_VOLUMES, RELEASE_ENTRIES};
use futures::FutureExt;
use kube_model::Propagation;
use serde_json::{Value, json};

use super::{
    TIMEOUT, bad_site, create_cluster_objects, create_machine_of, neighbour,
    steps::{
        State, add_machine, entries, new_name, replace_machine, settle, wait_for_reason,
        wait_until_gone, worker,
    },
};
use crate::{
    journal::{Done, Violation},
    kinds::{CLUSTER, DCS_CLUSTER, DCS_MACHINE, DCS_POOL, MACHINE},
    models::core::controller,
    scenarios::{
        checks, clusterctl_move,
        user::{Mistake, User},
    },
    store::{finalizers, items, text},
};

pub(super) const ALL: &[Mistake<State>] = &[
    ("deletes the pool", |user, state| {
        async {
            delete_pool(user, state);
            Ok(())
        }
        .boxed()
    }),
    ("deletes the DCSCluster", |user, state| {
        delete_infra(user, state).boxed()
    }),
    ("deletes a DCSMachine", |user, state| {
        delete_dcs_machine(user, state).boxed()
    }),
    ("deletes a Machine with a hook", |user, state| {
        delete_machine_with_hook(user, state).boxed()
    }),
    ("replaces objects with their manifests", |user, state| {
        async { replace_objects(user, state) }.boxed()
    }),
    ("restores a backup", |user, state| {
        restore(user, state).boxed()
    }),
    ("shares the pool", |user, state| {
        share_pool(user, state).boxed()
    }),
    ("attaches a foreign volume", |user, state| {
        attach_foreign_volume(user, state).boxed()
    }),
    ("powers a VM off and reuses its address", |user, state| {
        reuse_address(user, state).boxed()
    }),
    ("removes entries and adds them again", |user, state| {
        remove_entries(user, state).boxed()
    }),
    ("corrects a wrong port group", |user, state| {
        correct_port_group(user, state).boxed()
    }),
    ("raises the size of disks", |user, state| {
        raise_size(user, state).boxed()
    }),
    ("retains a VM and commits its release", |user, state| {
        retain_vm(user, state).boxed()
    }),
    ("has a neighbour who copies its objects", |user, state| {
        neighbour::copy(user, state).boxed()
    }),
    ("has a neighbour who takes its addresses", |user, state| {
        neighbour::take_addresses(user, state).boxed()
    }),
    ("starts a second management cluster", |user, state| {
        neighbour::second_management_cluster(user, state).boxed()
    }),
    ("has a manager that denies VMs", |user, state| {
        bad_site::deny(user, state).boxed()
    }),
    ("has a host that fails", |user, state| {
        bad_site::fail_host(user, state).boxed()
    }),
    ("has a datastore that fails", |user, state| {
        bad_site::fail_datastore(user, state).boxed()
    }),
    ("has a site that refuses a call", |user, state| {
        bad_site::fail_call(user, state).boxed()
    }),
];

/// The pool remains in service, or is gone and applied again.
fn delete_pool(user: &User<'_>, state: &State) {
    let Some(manifest) = user.manifest(DCS_POOL, "pool") else {
        return;
    };
    user.delete(DCS_POOL, "pool", user.any_policy());
    user.world.user.create(DCS_POOL, manifest);
    replace_machine(user, state, &worker(user, state));
}

async fn delete_infra(user: &User<'_>, _: &State) -> Done {
    settle(user).await?;
    let Some(manifest) = user.manifest(DCS_CLUSTER, "c") else {
        return Ok(());
    };
    user.delete(DCS_CLUSTER, "c", user.any_policy());
    wait_for_reason(user, DCS_CLUSTER, "c", "InUse").await?;
    user.look_away().await;
    if user.random.one_in(2) {
        user.world
            .user
            .merge(DCS_CLUSTER, "c", json!({"metadata": {"finalizers": null}}));
        user.world.user.create(DCS_CLUSTER, manifest);
    }
    Ok(())
}

async fn delete_dcs_machine(user: &User<'_>, state: &State) -> Done {
    let name = worker(user, state);
    settle(user).await?;
    user.delete(DCS_MACHINE, &name, user.any_policy());
    wait_for_reason(user, DCS_MACHINE, &name, "InUse").await?;
    user.look_away().await;
    replace_machine(user, state, &name);
    Ok(())
}

async fn delete_machine_with_hook(user: &User<'_>, state: &State) -> Done {
    let name = worker(user, state);
    settle(user).await?;
    let set_hook = |value: Value| {
        user.world.user.merge(
            MACHINE,
            &name,
            json!({"metadata": {"annotations": {format!("{PRE_TERMINATE_HOOK}/backup"): value}}}),
        );
    };
    set_hook(json!(""));
    replace_machine(user, state, &name);
    user.look_away().await;
    set_hook(Value::Null);
    Ok(())
}

fn replace_objects(user: &User<'_>, state: &State) -> Done {
    user.replace(DCS_POOL, "pool")?;
    user.replace(DCS_CLUSTER, "c")?;
    user.replace(DCS_MACHINE, &worker(user, state))
}

/// The objects are restored in another management cluster, without status and owners.
async fn restore(user: &User<'_>, state: &State) -> Done {
    settle(user).await?;
    let previous = new_name(state, "management");
    // The marks are those of the management cluster that is lost. The objects are paused until they
    // are restored. The provider of the new one has never had the old objects in its caches.
    let mark = async {
        tokio::time::sleep(std::time::Duration::from_secs(60)).await;
        user.world.restart_providers();
        state.site.mark_for(&previous);
    };
    tokio::join!(clusterctl_move::run(user.world, &user.random, false), mark);
    let is_current = |mark: &dcs_proto::v1::Owner| mark.management_cluster != previous;
    let are_current = || {
        state
            .site
            .check_marks(is_current)
            .and(state.site.check_volume_marks(&previous))
    };
    user.world.wait_until("marks", TIMEOUT, are_current).await
}

/// Another cluster gets an entry or waits for one, and is deleted, while the volumes of the first
/// one are not in use.
async fn share_pool(user: &User<'_>, state: &State) -> Done {
    let name = worker(user, state);
    settle(user).await?;
    user.delete(MACHINE, &name, Propagation::Background);
    wait_until_gone(user, MACHINE, &name).await?;
    create_cluster_objects(&user.world.user, "d", false)?;
    create_machine_of(&user.world.user, &new_name(state, "d"), "d", "pool");
    user.look_away().await;
    // Core deletes nothing with a Cluster that it has never seen.
    let is_owned = || {
        let infra = user.world.user.get(DCS_CLUSTER, "d").unwrap_or_default();
        let owner = controller(&infra);
        owner.map(drop).ok_or("DCSCluster d has no owner".into())
    };
    user.world
        .wait_until("converges", TIMEOUT, is_owned)
        .await?;
    user.delete(CLUSTER, "d", user.any_policy());
    wait_until_gone(user, CLUSTER, "d").await?;
    wait_until_gone(user, DCS_CLUSTER, "d").await?;
    add_machine(user, state);
    Ok(())
}

async fn attach_foreign_volume(user: &User<'_>, state: &State) -> Done {
    let name = worker(user, state);
    settle(user).await?;
    state
        .site
        .attach_foreign_volume(&name, user.random.one_in(2));
    replace_machine(user, state, &name);
    Ok(())
}

/// A second pool has the address of a stopped VM. Its machine waits until the address is corrected.
async fn reuse_address(user: &User<'_>, state: &State) -> Done {
    let stopped = worker(user, state);
    settle(user).await?;
    state.site.stop_vm_named(&stopped);
    let holder = user
        .world
        .user
        .get(DCS_MACHINE, &stopped)
        .unwrap_or_default();
    let pool = new_name(state, "pool");
    let name = new_name(state, "m");
    let entry = json!({
        "ip": text(&holder, "/status/networkConfig/ip"),
        "mask": "24",
        "gateway": "10.0.0.1",
    });
    user.world.user.create(
        DCS_POOL,
        json!({"metadata": {"name": pool}, "spec": {"pool": [entry]}}),
    );
    create_machine_of(&user.world.user, &name, "c", &pool);
    wait_for_reason(user, DCS_MACHINE, &name, "IPConflict").await?;
    user.edit(DCS_POOL, &pool, |spec| {
        spec["pool"][0]["ip"] = json!("10.0.0.99");
    })?;
    replace_machine(user, state, &stopped);
    settle(user).await?;
    user.delete(DCS_POOL, &pool, user.any_policy());
    user.delete(MACHINE, &name, user.any_policy());
    wait_until_gone(user, DCS_POOL, &pool).await
}

/// All entries are missing for some time, as after a wrong commit. The volumes of some are then
/// deleted on purpose.
async fn remove_entries(user: &User<'_>, state: &State) -> Done {
    let Some(manifest) = user.manifest(DCS_POOL, "pool") else {
        return Ok(());
    };
    settle(user).await?;
    let name = worker(user, state);
    user.edit(DCS_POOL, "pool", |spec| spec["pool"] = json!([]))?;
    wait_for_reason(user, DCS_MACHINE, "m-0", "EntryRemoved").await?;
    replace_machine(user, state, &name);
    wait_until_gone(user, MACHINE, &name).await?;
    user.look_away().await;
    let pool = user.world.user.get(DCS_POOL, "pool").unwrap_or_default();
    let kept = items(&pool, "/status/persistentDiskStatus")
        .find(|disk| text(disk, "/lastError").contains(DELETE_VOLUMES));
    if let Some(urn) = kept
        .map(|disk| text(disk, "/volumeUrn"))
        .filter(|_| user.random.one_in(2))
    {
        state.site.give_up_volume(urn);
        user.world.user.merge(
            DCS_POOL,
            "pool",
            json!({"metadata": {"annotations": {DELETE_VOLUMES: urn}}}),
        );
        let is_deleted = || {
            if state.site.has_volume(urn) {
                Err(format!("{urn} remains"))
            } else {
                Ok(())
            }
        };
        user.world.wait_until("advice", TIMEOUT, is_deleted).await?;
    }
    user.edit(DCS_POOL, "pool", |spec| *spec = manifest["spec"].clone())
}

async fn correct_port_group(user: &User<'_>, state: &State) -> Done {
    let name = worker(user, state);
    settle(user).await?;
    let set = |group: Value| {
        user.edit(DCS_POOL, "pool", |spec| {
            entries(spec).for_each(|entry| entry["portGroupName"] = group.clone());
        })
    };
    set(json!("missing"))?;
    let name = replace_machine(user, state, &name);
    wait_for_reason(user, DCS_MACHINE, &name, "PortGroupNotFound").await?;
    set(json!("nodes"))
}

async fn raise_size(user: &User<'_>, state: &State) -> Done {
    let mut size = 0;
    user.edit(DCS_POOL, "pool", |spec| {
        for disk in entries(spec).filter_map(|entry| entry["persistentDisk"].get_mut(0)) {
            size = disk["quantityGB"].as_u64().unwrap_or_default() + 10;
            disk["quantityGB"] = json!(size);
        }
    })?;
    replace_machine(user, state, &worker(user, state));
    settle(user).await?;
    user.world
        .wait_until("advice", TIMEOUT, || state.site.check_sizes(size))
        .await
}

/// A request to release an address is in Git when its VM is retained. The VM keeps it until a
/// request names the VM.
async fn retain_vm(user: &User<'_>, state: &State) -> Done {
    let name = worker(user, state);
    settle(user).await?;
    let machine = user.world.user.get(DCS_MACHINE, &name).unwrap_or_default();
    let ip = text(&machine, "/status/networkConfig/ip");
    let urn = text(&machine, "/spec/vmUrn");
    let request = |items: &str| {
        user.world.user.merge(
            DCS_POOL,
            "pool",
            json!({"metadata": {"annotations": {RELEASE_ENTRIES: items}}}),
        );
    };
    request(ip);
    let is_served = |item: &str| {
        let pool = user.world.user.get(DCS_POOL, "pool").unwrap_or_default();
        let served = pool["metadata"]["annotations"][dcs_controller::records::requests::SERVED]
            .as_str()
            .unwrap_or_default();
        if served.contains(&format!("\"{item}\"")) {
            Ok(())
        } else {
            Err("the request is not served".to_owned())
        }
    };
    user.world
        .wait_until("advice", TIMEOUT, || is_served(ip))
        .await?;
    user.world.user.merge(
        DCS_MACHINE,
        &name,
        json!({"metadata": {"annotations": {"cpaas.io/retain-vm": "true"}}}),
    );
    replace_machine(user, state, &name);
    wait_until_gone(user, MACHINE, &name).await?;
    request(ip);
    user.look_away().await;
    state.site.remove_vm(urn);
    request(&format!("{ip},{urn}"));
    // A later request would replace this one.
    user.world
        .wait_until("advice", TIMEOUT, || is_served(urn))
        .await?;
    settle(user).await
}

/// Deletes all manifests in any order, with one policy.
pub(super) async fn delete_everything(user: &User<'_>) -> Done {
    let store = &user.world.user;
    let mut manifests = vec![
        (crate::kinds::SECRET, "login"),
        (CLUSTER, "c"),
        (DCS_CLUSTER, "c"),
        (DCS_POOL, "pool"),
    ];
    let policy = user.any_policy();
    if user.random.one_in(4) {
        store.within("").delete(crate::kinds::NAMESPACE, "ns");
        manifests.clear();
    }
    while !manifests.is_empty() {
        let index = usize::try_from(user.random.below(manifests.len() as u64)).unwrap_or_default();
        let (kind, name) = manifests.swap_remove(index);
        if !user.delete(kind, name, policy) {
            return Err(Violation::new(
                "nothing left",
                format!("the deletion of {} is refused", kind.kind),
            ));
        }
        tokio::time::sleep(
            user.random
                .between(std::time::Duration::ZERO, std::time::Duration::from_secs(2)),
        )
        .await;
    }
    let kinds = [CLUSTER, MACHINE, DCS_CLUSTER, DCS_POOL];
    user.world
        .wait_until("nothing left", TIMEOUT, || {
            checks::check_deleted(store, &kinds)
        })
        .await?;
    // Core Cluster API leaves the DCSMachine of a Machine that was deleted before it was
    // reconciled.
    for machine in store
        .list(DCS_MACHINE)
        .iter()
        .filter(|machine| finalizers(machine).is_empty())
    {
        store.delete(DCS_MACHINE, text(machine, "/metadata/name"));
    }
    user.world
        .wait_until("nothing left", TIMEOUT, || {
            checks::check_deleted(store, &[DCS_MACHINE])
        })
        .await
}
