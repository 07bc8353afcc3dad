//! Waits for a management cluster whose API server or webhooks restart, and explains one that does
//! not answer.

use std::time::Duration;

use hyper_util::client::legacy;
use k8s_openapi::api::core::v1::Namespace;
use kube::Api;
use tokio::time::{Instant, sleep};

use super::{read::Connection, terminal::Lines};

/// Time for which requests may fail. A cluster that manages itself replaces its own API servers.
pub const OUTAGE: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_secs(2);

/// Sends a request until the cluster accepts or refuses it, for [`OUTAGE`] at most. The request
/// must be safe to repeat, because one that failed may have had its effect.
pub async fn retry<T>(mut request: impl AsyncFnMut() -> kube::Result<T>) -> kube::Result<T> {
    let started = Instant::now();
    let mut lines = Lines::start();
    loop {
        match request().await {
            Err(error) if is_outage(&error) && started.elapsed() < OUTAGE => {
                lines.show(format!("trying again: {error}"));
            }
            result => return result,
        }
        sleep(PAUSE).await;
    }
}

fn is_outage(error: &kube::Error) -> bool {
    match error {
        // A webhook that does not answer is an internal error.
        kube::Error::Api(status) => status.code >= 500,
        kube::Error::Service(_) | kube::Error::HyperError(_) => true,
        _ => false,
    }
}

/// Fails if the cluster does not answer. A command that can do without some objects would otherwise
/// report that once for each kind.
pub async fn probe(client: &kube::Client) -> kube::Result<()> {
    // An API server without etcd still tells its version.
    let namespaces = Api::<Namespace>::all(client.clone());
    match namespaces.get("kube-system").await {
        Err(error) if is_unanswered(&error) => Err(error),
        _ => Ok(()),
    }
}

/// Adds the address, the likely causes and the runbook to the error of a request that the
/// management cluster has not answered. Other errors are returned as they are.
pub async fn explain(error: anyhow::Error, connection: &Connection) -> anyhow::Error {
    let mut causes = error.chain().filter_map(|cause| cause.downcast_ref());
    if !causes.any(is_unanswered) {
        return error;
    }
    let Ok(config) = connection.config().await else {
        return error;
    };
    // The whole URL could have a password.
    let host = config.cluster_url.host().unwrap_or_default();
    let port = config.cluster_url.port_u16().unwrap_or(443);
    unanswered(&error, &format!("{host}:{port}"))
}

/// Returns the causes of an error in one line. kube prints a refusal of the API server three times,
/// once as a structure.
pub fn describe(error: &anyhow::Error) -> String {
    let is_repeated = |cause: &&(dyn std::error::Error + 'static)| {
        matches!(cause.downcast_ref(), Some(kube::Error::Api(_)))
    };
    let causes = error.chain().filter(|cause| !is_repeated(cause));
    let causes: Vec<_> = causes.map(ToString::to_string).collect();
    causes.join(": ")
}

fn unanswered(error: &anyhow::Error, address: &str) -> anyhow::Error {
    // A command may have said what remains of its work. The layers of the client add nothing.
    let context: String = error
        .chain()
        .take_while(|cause| !cause.is::<kube::Error>())
        .map(|cause| format!("{cause}: "))
        .collect();
    anyhow::anyhow!(
        "{context}the management cluster at {address} does not answer: {}\n\
         Likely causes:\n\
         - The kubeconfig is outdated, or selects another cluster.\n\
         - This computer lacks a route or a proxy to that address.\n\
         - Half of the control plane VMs or more do not run, as after a power cut.\n\
         - The VMs run, but neither keepalived nor a load balancer serves the address.\n\
         For the installer's cluster, `basalt-install rescue` finds the cause, and asks before it acts.\n\
         Otherwise, follow the runbook \"Management cluster that does not answer\".",
        error.root_cause()
    )
}

fn is_unanswered(error: &kube::Error) -> bool {
    match error {
        // These come from a gateway, or from an API server without etcd.
        kube::Error::Api(status) => (502..=504).contains(&status.code),
        // Other errors of the service come from the program that provides the credentials.
        kube::Error::Service(cause) => cause.is::<legacy::Error>(),
        kube::Error::HyperError(_) => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use kube::core::Status;

    use super::*;

    fn failure(code: u16) -> kube::Result<()> {
        Err(kube::Error::Api(
            Status::failure("", "").with_code(code).boxed(),
        ))
    }

    #[tokio::test]
    async fn probes_etcd_and_needs_no_right() {
        for (code, is_answered) in [(403, true), (504, false)] {
            let service = tower::service_fn(move |request: http::Request<_>| {
                let needs_etcd = request.uri().path().starts_with("/api/v1/");
                let status = if needs_etcd { code } else { 200 };
                let response = http::Response::builder().status(status);
                std::future::ready(response.body(kube::client::Body::empty()))
            });
            let client = kube::Client::new(service, "default");
            assert_eq!(probe(&client).await.is_ok(), is_answered, "{code}");
        }
    }

    #[test]
    fn keeps_what_the_command_has_said() {
        let error = anyhow::Error::from(failure(504).unwrap_err()).context("the request remains");
        let text = unanswered(&error, "prod:6443").to_string();
        assert!(text.starts_with("the request remains: the management cluster at prod:6443 "));
    }

    #[test]
    fn prints_a_refusal_once() {
        let refusal = kube::Error::Api(Status::failure("no route", "InternalError").boxed());
        let error = anyhow::Error::from(refusal).context("cannot pause");
        assert_eq!(describe(&error), "cannot pause: no route: InternalError");
    }

    #[tokio::test(start_paused = true)]
    async fn waits_for_a_webhook_that_restarts() {
        let mut failures = [500, 503].into_iter();
        let result = retry(async || failures.next().map_or(Ok(()), failure)).await;
        assert!(result.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn returns_a_refusal_at_once_and_an_outage_after_the_limit() {
        for (code, time) in [(403, Duration::ZERO), (500, OUTAGE)] {
            let started = Instant::now();
            assert!(retry(async || failure(code)).await.is_err());
            assert_eq!(started.elapsed(), time);
        }
    }
}
