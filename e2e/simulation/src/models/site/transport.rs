//! The connection of a provider instance to the adapter, and of the adapter to the site, with
//! faults.

use std::{sync::Arc, time::Duration};

use dcs_controller::site::Transport;
use dcs_proto::{MachineError, error::Reason, v1::machine_service_server::MachineServiceServer};
use futures::FutureExt;
use tokio::time::sleep;
use tonic::{Status, body::Body};
use tower::{Service as _, service_fn, util::BoxCloneSyncService};

use super::{Defect, Site, Surprise, calls::Changes, defects::unknown_error, service::Service};
use crate::{
    faults::CallFault,
    network::{CallError, Network},
};

/// Deadline of calls in the adapter (`dcs_controller::site`).
const DEADLINE: Duration = Duration::from_secs(25);
const UPLOAD_DEADLINE: Duration = Duration::from_secs(120);

/// Returns the transport for the calls of one process of an instance.
pub fn transport(site: &Arc<Site>, network: &Arc<Network>) -> Transport {
    let site = Arc::clone(site);
    let network = Arc::clone(network);
    let changes = Arc::default();
    BoxCloneSyncService::new(service_fn(move |request: http::Request<Body>| {
        handle(
            Arc::clone(&site),
            Arc::clone(&network),
            Arc::clone(&changes),
            request,
        )
        .boxed()
    }))
}

async fn handle(
    site: Arc<Site>,
    network: Arc<Network>,
    changes: Arc<Changes>,
    request: http::Request<Body>,
) -> Result<http::Response<Body>, Status> {
    let method = request
        .uri()
        .path()
        .rsplit('/')
        .next()
        .unwrap_or_default()
        .to_owned();
    let call = format!("site: {method}");
    let fault =
        network
            .send(&call, || site.is_responding())
            .await
            .map_err(|error| match error {
                CallError::ConnectionLost => Status::unavailable(error.to_string()),
                CallError::NoResponse => {
                    MachineError::new(Reason::Unreachable, "the site does not respond").into()
                }
            })?;
    let mut refusal = site.refusals.lock().get(method.as_str()).cloned();
    let is_surprising =
        |defect| matches!(defect, Defect::Surprises(of, Surprise::UnknownError) if of == method);
    if site.has_any(is_surprising) {
        refusal = Some(unknown_error());
    }
    let mut fails =
        site.has_any(|defect| matches!(defect, Defect::TasksFail(failing) if failing == method));
    match fault {
        Some(CallFault::Refuse(number)) if number % 2 == 0 => {
            refusal = refusal.or(Some(overload(number / 2)));
        }
        Some(CallFault::Refuse(_)) => fails = true,
        _ => {}
    }
    let is_refused = refusal.is_some();
    let mut server = MachineServiceServer::new(Service {
        site,
        changes,
        fails,
        refusal,
    });
    if let Some(CallFault::ProcessLate(time)) = fault
        && !is_refused
    {
        let deadline = if method == "PutBootMedia" {
            UPLOAD_DEADLINE
        } else {
            DEADLINE
        };
        tokio::spawn(async move {
            sleep(time.min(deadline)).await;
            let _ = server.call(request).await;
            network
                .journal
                .record(&network.instance, call, "processed late");
            network.journal.notify();
            network.journal.run_checks();
        });
        return Err(MachineError::new(Reason::OutcomeUnknown, "the call timed out").into());
    }
    let Ok(response) = server.call(request).await;
    let outcome = response
        .headers()
        .get("grpc-status")
        .map_or("ok", |status| status.to_str().unwrap_or("?"));
    network.journal.record(&network.instance, call, outcome);
    network.journal.run_checks();
    let received = network.receive(fault).await;
    received.map_err(|_| MachineError::new(Reason::OutcomeUnknown, "the response was lost"))?;
    Ok(response)
}

/// Returns an error of an overloaded or broken site.
fn overload(number: u8) -> MachineError {
    let (reason, retry_after) = match number % 6 {
        0 => (Reason::Busy, Some(3)),
        1 => (Reason::Throttled, Some(10)),
        2 => (Reason::Capacity, None),
        3 => (Reason::Unreachable, None),
        4 => (Reason::Placement, None),
        _ => (Reason::OutcomeUnknown, None),
    };
    let error = MachineError::new(reason, "injected error");
    match retry_after {
        Some(seconds) => error.retry_after(Duration::from_secs(seconds)),
        None => error,
    }
}
