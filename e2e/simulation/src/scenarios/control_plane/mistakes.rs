//! What people and tools do to a control plane. None of it may cost a Machine or a certificate
//! authority that was not deleted on purpose.

use controlplane_kubeadm::api::names::{CLEANUP_HOOK, SERVED};
use futures::FutureExt;
use kube_model::Propagation;
use serde_json::{Value, json};

use super::{
    TIMEOUT,
    checks::{wait_until_healthy, wait_until_updated},
};
use crate::{
    journal::{Done, Violation},
    kinds::{
        CLUSTER, KUBEADM_CONFIG, KUBEADM_CONTROL_PLANE, MACHINE, SECRET, SIM_MACHINE, SIM_TEMPLATE,
    },
    scenarios::user::{Mistake, User},
    store::{Store, is_deleting, items, text},
};

/// The state is the number of replicas.
pub(super) const ALL: &[Mistake<u64>] = &[
    ("deletes the control plane", |user, replicas| {
        keeping_machines(user, *replicas, delete_control_plane(user)).boxed()
    }),
    ("deletes the template", |user, replicas| {
        keeping_machines(user, *replicas, delete_template(user)).boxed()
    }),
    ("deletes the kubeconfig", |user, replicas| {
        keeping_machines(user, *replicas, delete_kubeconfig(user)).boxed()
    }),
    ("restores a backup", |user, replicas| {
        keeping_machines(user, *replicas, restore(user)).boxed()
    }),
    (
        "replaces the control plane with its manifest",
        |user, replicas| replace(user, *replicas).boxed(),
    ),
];

/// Makes a mistake on a control plane in its desired state, which must return to it with the same
/// Machines and CA.
async fn keeping_machines(
    user: &User<'_>,
    replicas: u64,
    mistake: impl Future<Output = Done>,
) -> Done {
    let store = &user.world.user;
    let uids = || {
        let objects = store
            .list(MACHINE)
            .into_iter()
            .chain(store.get(SECRET, "c-ca"))
            .filter(|object| !is_deleting(object));
        objects
            .map(|object| text(&object, "/metadata/uid").to_owned())
            .collect::<Vec<_>>()
    };
    wait_until_healthy(user.world, replicas).await?;
    let before = uids();
    mistake.await?;
    user.look_away().await;
    wait_until_updated(user.world, replicas).await?;
    if uids() == before {
        Ok(())
    } else {
        Err(Violation::new(
            "data",
            "a Machine or the certificate authority was deleted",
        ))
    }
}

/// Deletes the control plane with any policy, and undoes that as its condition advises.
async fn delete_control_plane(user: &User<'_>) -> Done {
    let Some(manifest) = user.manifest(KUBEADM_CONTROL_PLANE, "cp") else {
        return Ok(());
    };
    if !user.delete(KUBEADM_CONTROL_PLANE, "cp", user.any_policy()) {
        return Ok(());
    }
    user.look_away().await;
    user.delete(KUBEADM_CONTROL_PLANE, "cp", Propagation::Orphan);
    let is_gone = || {
        user.world
            .user
            .get(KUBEADM_CONTROL_PLANE, "cp")
            .map_or(Ok(()), |control_plane| {
                Err(format!("it remains: {}", control_plane["status"]))
            })
    };
    user.world.wait_until("advice", TIMEOUT, is_gone).await?;
    user.world.user.create(KUBEADM_CONTROL_PLANE, manifest);
    Ok(())
}

async fn delete_template(user: &User<'_>) -> Done {
    let control_plane = user
        .world
        .user
        .get(KUBEADM_CONTROL_PLANE, "cp")
        .unwrap_or_default();
    let name = text(
        &control_plane,
        "/spec/machineTemplate/spec/infrastructureRef/name",
    );
    let Some(manifest) = user.manifest(SIM_TEMPLATE, name) else {
        return Ok(());
    };
    user.delete(SIM_TEMPLATE, name, user.any_policy());
    user.look_away().await;
    user.world.user.create(SIM_TEMPLATE, manifest);
    let is_owned = || {
        let template = user.world.user.get(SIM_TEMPLATE, name).unwrap_or_default();
        let owner = items(&template, "/metadata/ownerReferences").next();
        owner
            .map(drop)
            .ok_or(format!("template {name} has no owner"))
    };
    user.world
        .wait_until("owners return", TIMEOUT, is_owned)
        .await
}

async fn delete_kubeconfig(user: &User<'_>) -> Done {
    user.delete(SECRET, "c-kubeconfig", user.any_policy());
    let exists = || {
        user.world
            .user
            .get(SECRET, "c-kubeconfig")
            .map(drop)
            .ok_or_else(|| "there is no kubeconfig".to_owned())
    };
    user.world.wait_until("converges", TIMEOUT, exists).await
}

/// Removes the owners of all objects and the status of the control plane, as a restore does.
async fn restore(user: &User<'_>) -> Done {
    let store = &user.world.user;
    for kind in [
        SECRET,
        KUBEADM_CONFIG,
        SIM_MACHINE,
        MACHINE,
        KUBEADM_CONTROL_PLANE,
    ] {
        // The model of the bootstrap provider does not own its Secrets again.
        for object in store
            .list(kind)
            .iter()
            .filter(|object| object["data"].get("format").is_none())
        {
            store.merge(
                kind,
                text(object, "/metadata/name"),
                json!({"metadata": {"ownerReferences": null}}),
            );
        }
    }
    store.merge_status(KUBEADM_CONTROL_PLANE, "cp", Value::Null);
    let are_owned = || {
        let mut objects = store
            .list(MACHINE)
            .into_iter()
            .chain(store.get(SECRET, "c-ca"));
        let is_owned = |object: &Value| {
            items(object, "/metadata/ownerReferences").any(|owner| owner["name"] == "cp")
        };
        objects
            .find(|object| !is_owned(object))
            .map_or(Ok(()), |object| {
                Err(format!("{} has no owner", object["metadata"]["name"]))
            })
    };
    user.world
        .wait_until("owners return", TIMEOUT, are_owned)
        .await
}

/// Replaces the control plane while it creates a Machine, if it has one to spare.
async fn replace(user: &User<'_>, replicas: u64) -> Done {
    wait_until_updated(user.world, replicas).await?;
    if let Some(machine) = user
        .random
        .choose(&user.world.user.list(MACHINE))
        .filter(|_| replicas == 3)
    {
        user.delete(
            MACHINE,
            text(machine, "/metadata/name"),
            Propagation::Background,
        );
    }
    for _ in 0..5 {
        user.replace(KUBEADM_CONTROL_PLANE, "cp")?;
        tokio::time::sleep(user.random.between(
            std::time::Duration::ZERO,
            std::time::Duration::from_secs(10),
        ))
        .await;
    }
    Ok(())
}

/// The data is given up on purpose, and the status is lost too. No empty cluster may follow.
pub(super) async fn delete_only_machine(user: &User<'_>) -> Done {
    let store = &user.world.user;
    let machines = store.list(MACHINE);
    let [only] = machines.as_slice() else {
        return Ok(());
    };
    user.world
        .workload
        .set_expendable(text(only, "/metadata/name"));
    user.delete(
        MACHINE,
        text(only, "/metadata/name"),
        Propagation::Background,
    );
    store.merge(
        MACHINE,
        text(only, "/metadata/name"),
        json!({"metadata": {"annotations": {CLEANUP_HOOK: null}}}),
    );
    let is_refused = || {
        refuses_empty_cluster(store)
            .then_some(())
            .ok_or("the loss is not reported".to_owned())
    };
    user.world
        .wait_until("empty cluster", TIMEOUT, is_refused)
        .await?;
    user.replace(KUBEADM_CONTROL_PLANE, "cp")?;
    store.merge_status(KUBEADM_CONTROL_PLANE, "cp", Value::Null);
    store.merge_status(
        CLUSTER,
        "c",
        json!({"initialization": {"controlPlaneInitialized": null}}),
    );
    user.look_away().await;
    user.world
        .wait_until("empty cluster", TIMEOUT, is_refused)
        .await?;
    if !store.list(MACHINE).is_empty() {
        return Err(Violation::new(
            "empty cluster",
            "a Machine was created without the data of the cluster",
        ));
    }
    Ok(())
}

pub(super) fn refuses_empty_cluster(store: &Store) -> bool {
    let control_plane = store.get(KUBEADM_CONTROL_PLANE, "cp").unwrap_or_default();
    items(&control_plane, "/status/conditions")
        .any(|condition| text(condition, "/message").contains(SERVED))
}
