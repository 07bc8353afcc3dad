//! Faults of guests, for one VM or all VMs of a Kubernetes cluster. Only memory guests support
//! them.
//!
//! | Route | |
//! |---|---|
//! | `GET /vms/{vm}/guest` | current faults |
//! | `PUT /vms/{vm}/guest` | changes faults: `partitioned`, `slowDisk`, `clockSkewMs`, `etcdNoSpace`, `etcdCorrupt` |
//! | `GET /vms/{vm}/files` | the text of each file that the guest has written |
//! | `POST /vms/{vm}/crash` | the guest crashes, and VRM reports a stopped VM |
//! | `POST /vms/{vm}/reboot` | the guest reboots, which VRM does not notice |
//! | `PUT /held-boots` | guests with these host names wait before kubeadm; the others continue |
//! | `GET /guest-clusters` | ID, hash of the CA, whether an API server responds, running VMs, etcd members |
//! | `PUT /guest-clusters/{id}/guest` | the same for all VMs, including stopped ones and those that join later |
//! | `POST /guest-clusters/{id}/crash`, `POST …/reboot` | the same for all running VMs |

use std::sync::Arc;

use axum::{
    Json, Router,
    body::Bytes,
    extract::{Path, State},
    routing::{MethodRouter, get, post, put},
};
use guest_platform::faults::Disruption;
use serde_json::json;

use super::{Answer, App, ControlError, body, find_vm};
use crate::{engine::Engine, site::VmId};

pub(super) fn routes() -> Router<Arc<Engine>> {
    Router::new()
        .route("/vms/{vm}/guest", get(faults).put(patch_faults))
        .route("/vms/{vm}/files", get(files))
        .route("/vms/{vm}/crash", disrupt(Disruption::Crash))
        .route("/vms/{vm}/reboot", disrupt(Disruption::Reboot))
        .route("/held-boots", put(hold_boots))
        .route(
            "/guest-clusters",
            get(async |State(engine): App| Json(json!(engine.fault_injection().clusters()))),
        )
        .route("/guest-clusters/{id}/guest", put(patch_cluster_faults))
        .route(
            "/guest-clusters/{id}/crash",
            disrupt_cluster(Disruption::Crash),
        )
        .route(
            "/guest-clusters/{id}/reboot",
            disrupt_cluster(Disruption::Reboot),
        )
}

fn id_of(engine: &Engine, vm: &str) -> Result<String, ControlError> {
    engine
        .with(|site, _| find_vm(site, vm))
        .map(|id| VmId(id).to_string())
}

fn not_found(cluster: &str) -> ControlError {
    ControlError(format!(
        "guest cluster {cluster:?} does not exist; GET /guest-clusters lists all"
    ))
}

async fn faults(State(engine): App, Path(vm): Path<String>) -> Answer {
    Ok(Json(json!(
        engine.fault_injection().faults(&id_of(&engine, &vm)?)?
    )))
}

async fn files(State(engine): App, Path(vm): Path<String>) -> Answer {
    let files = engine.fault_injection().files(&id_of(&engine, &vm)?)?;
    Ok(Json(json!(files)))
}

async fn patch_faults(State(engine): App, Path(vm): Path<String>, bytes: Bytes) -> Answer {
    let change = body(&bytes)?;
    Ok(Json(json!(
        engine
            .fault_injection()
            .patch_faults(&id_of(&engine, &vm)?, change)?
    )))
}

async fn patch_cluster_faults(State(engine): App, Path(id): Path<String>, bytes: Bytes) -> Answer {
    let faults = engine
        .fault_injection()
        .patch_cluster_faults(&id, body(&bytes)?)?;
    Ok(Json(json!(faults.ok_or_else(|| not_found(&id))?)))
}

async fn hold_boots(State(engine): App, bytes: Bytes) -> Answer {
    engine
        .fault_injection()
        .hold_boots(serde_json::from_slice(&bytes).map_err(|error| {
            ControlError(format!(
                "the body must be a list of host names, such as [\"cp-1\", \"worker-*\"]: {error}"
            ))
        })?)?;
    Ok(Json(json!({})))
}

fn disrupt(disruption: Disruption) -> MethodRouter<Arc<Engine>> {
    post(
        async move |State(engine): App, Path(vm): Path<String>| -> Answer {
            engine
                .fault_injection()
                .disrupt(&id_of(&engine, &vm)?, disruption)
                .await?;
            Ok(Json(json!({})))
        },
    )
}

fn disrupt_cluster(disruption: Disruption) -> MethodRouter<Arc<Engine>> {
    post(
        async move |State(engine): App, Path(id): Path<String>| -> Answer {
            let is_known = engine
                .fault_injection()
                .disrupt_cluster(&id, disruption)
                .await?;
            if is_known {
                Ok(Json(json!({})))
            } else {
                Err(not_found(&id))
            }
        },
    )
}
