//! Waiting for a state.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};

const PERIOD: Duration = Duration::from_millis(500);

/// Calls `check` until it returns a value. Until then it returns a description of the current
/// state, which is in the error after the timeout.
pub async fn until<T>(
    timeout: Duration,
    mut check: impl AsyncFnMut() -> Result<Result<T, String>>,
) -> Result<T> {
    let deadline = Instant::now() + timeout;
    loop {
        match check().await? {
            Ok(value) => return Ok(value),
            Err(state) if Instant::now() > deadline => {
                bail!("{state} after {} s", timeout.as_secs())
            }
            Err(_) => tokio::time::sleep(PERIOD).await,
        }
    }
}

/// Calls `check` until it succeeds. Checks on real nodes start processes, so they run less often.
pub async fn until_ok<T>(
    timeout: Duration,
    mut check: impl AsyncFnMut() -> Result<T>,
) -> Result<T> {
    until(timeout, async || {
        let result = check().await.map_err(|error| format!("{error:#}"));
        if result.is_err() {
            tokio::time::sleep(3 * PERIOD).await;
        }
        Ok(result)
    })
    .await
}

/// Returns the result of a check for [`until`].
pub fn met(is_met: bool, state: impl FnOnce() -> String) -> Result<(), String> {
    if is_met { Ok(()) } else { Err(state()) }
}
