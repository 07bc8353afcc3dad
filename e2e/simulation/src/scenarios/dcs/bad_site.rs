//! Faults of the data centre, during which a machine is replaced. The site's model checks that no
//! call is repeated too often, and the end of the world that nothing was left behind.

use std::time::Duration;

use dcs_proto::{MachineError, error::Reason, v1::PowerState};
use serde_json::json;
use tokio::time::sleep;

use super::steps::{State, replace_machine, settle, wait_for_reason, worker};
use crate::{
    journal::{Done, Violation},
    kinds::{DCS_MACHINE, DCS_POOL, MACHINE},
    models::site::Defect,
    scenarios::user::User,
    store::text,
};

/// The calls that change something, and start a task or not.
const CHANGES: &[&str] = &[
    "CreateMachine",
    "GrowDisk",
    "MoveMachine",
    "PutBootMedia",
    "AttachBootMedia",
    "PowerOn",
    "DetachBootMedia",
    "DeleteBootMedia",
    "PowerOff",
    "DeleteMachine",
    "AttachVolume",
    "DetachVolume",
    "PutExclusionRule",
];

/// Another tool changes all machines and the pool each second, so that they are reconciled at once.
/// Then the site recovers.
async fn wake_and_repair(user: &User<'_>, state: &State) -> Done {
    let store = &user.world.user;
    sleep(user.random.between(Duration::ZERO, Duration::from_secs(60))).await;
    for second in 0..35 {
        for (kind, object) in [DCS_MACHINE, DCS_POOL]
            .iter()
            .flat_map(|kind| store.list(*kind).into_iter().map(|object| (*kind, object)))
        {
            let patch =
                json!({"metadata": {"annotations": {"example.com/seen": second.to_string()}}});
            store.merge(kind, text(&object, "/metadata/name"), patch);
        }
        sleep(Duration::from_secs(1)).await;
    }
    state.site.repair();
    settle(user).await
}

/// One call is refused, or its task fails.
pub(super) async fn fail_call(user: &User<'_>, state: &State) -> Done {
    let name = worker(user, state);
    settle(user).await?;
    let method = user.random.choose(CHANGES).copied().unwrap_or_default();
    if user.random.one_in(2) {
        state.site.add_defect(Defect::TasksFail(method));
    } else {
        state
            .site
            .refuse(method, MachineError::new(Reason::Busy, "injected error"));
    }
    replace_machine(user, state, &name);
    wake_and_repair(user, state).await
}

/// Nothing can be stored, and no VM starts.
pub(super) async fn fail_datastore(user: &User<'_>, state: &State) -> Done {
    let name = worker(user, state);
    settle(user).await?;
    for method in [
        "CreateMachine",
        "CreateVolume",
        "AttachVolume",
        "PowerOn",
        "DeleteMachine",
    ] {
        state.site.add_defect(Defect::TasksFail(method));
    }
    state.site.refuse(
        "PutBootMedia",
        MachineError::new(Reason::Busy, "the datastore is not available"),
    );
    replace_machine(user, state, &name);
    wake_and_repair(user, state).await
}

/// The state of a VM is unknown, and a health check deletes its Machine. The VM may still run, so
/// it keeps its address.
pub(super) async fn fail_host(user: &User<'_>, state: &State) -> Done {
    let name = worker(user, state);
    settle(user).await?;
    let set = |to: PowerState, text: &str| {
        state.site.change_vm(&name, |vm| {
            vm.state = to.into();
            vm.state_text = text.to_owned();
        })
    };
    set(PowerState::Transition, "unknown");
    replace_machine(user, state, &name);
    wait_for_reason(user, DCS_MACHINE, &name, "VMMidTransition").await?;
    user.look_away().await;
    set(PowerState::Running, "running");
    settle(user).await
}

/// The manager denies everything, or only the VM of a Node that is Ready.
pub(super) async fn deny(user: &User<'_>, state: &State) -> Done {
    let store = &user.world.user;
    let name = worker(user, state);
    settle(user).await?;
    let denies_all = user.random.one_in(2);
    let doubted = if denies_all { name.as_str() } else { "m-0" };
    if denies_all {
        state.site.add_defect(Defect::DeniesAll);
        replace_machine(user, state, &name);
    } else {
        store.set_conditions(
            MACHINE,
            &store.get(MACHINE, "m-0").unwrap_or_default(),
            &[("NodeReady", "True", "Ready")],
        );
        state.site.add_defect(Defect::Denies("m-0"));
    }
    wait_for_reason(user, DCS_MACHINE, doubted, "VMLossUnconfirmed").await?;
    sleep(Duration::from_secs(700)).await;
    let statuses = [DCS_MACHINE, DCS_POOL]
        .into_iter()
        .flat_map(|kind| store.list(kind))
        .map(|object| object["status"].to_string());
    if let Some(status) =
        { statuses }.find(|status| status.contains("VMNotFound") || status.contains("VolumeLost"))
    {
        return Err(Violation::new(
            "doubt",
            format!("the manager is believed: {status}"),
        ));
    }
    state.site.repair();
    store.set_conditions(
        MACHINE,
        &store.get(MACHINE, "m-0").unwrap_or_default(),
        &[("NodeReady", "Unknown", "Unknown")],
    );
    settle(user).await
}
