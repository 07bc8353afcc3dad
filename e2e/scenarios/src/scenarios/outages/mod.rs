//! Outages of a site: the runbooks for planned and unplanned ones, and what `kubectl basalt why`
//! names.

mod common;
mod faults;
mod runbooks;

use anyhow::Result;
use environment::{Environment, cluster::Shape, steps};
use xtask::progress::Progress;

pub use self::common::{PAUSE_CHECKS, RESUME_CHECKS, in_portal, is_done, repair_site, text, why};

/// A cluster is shut down and started, loses power, and has a host in maintenance.
pub async fn follow_runbooks(
    environment: &mut Environment,
    shape: &Shape,
    progress: &Progress,
) -> Result<()> {
    let result = runbooks::run(environment, shape, progress).await;
    result.and(repair_site(environment).await)?;
    steps::delete(environment, shape, progress).await
}

/// A host, a datastore and the manager fail one after another.
pub async fn name_faults(
    environment: &mut Environment,
    shape: &Shape,
    progress: &Progress,
) -> Result<()> {
    let result = faults::run(environment, shape, progress).await;
    result.and(repair_site(environment).await)?;
    steps::delete(environment, shape, progress).await
}
