//! Waits for a management cluster whose API server or webhooks restart.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::terminal::Lines;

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

#[cfg(test)]
mod tests {
    use kube::core::Status;

    use super::*;

    fn failure(code: u16) -> kube::Result<()> {
        Err(kube::Error::Api(
            Status::failure("", "").with_code(code).boxed(),
        ))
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
