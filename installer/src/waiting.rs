//! Waits for the cluster as `kubectl basalt why --watch` does. A blocked cluster is not a failure
//! at once, because its cure may need the temporary management cluster.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use kubectl_basalt::{
    access::{
        outage::{self, OUTAGE},
        read,
    },
    object::{ObjectReference, Objects, is_true},
    registry::Registry,
    report::Report,
    text,
    watch::{History, Sample, Verdict},
};
use operations::rotation::reason;

use crate::{
    configuration::shell_word, installation::Installation, kubernetes::Kubernetes, screen::Screen,
};

pub const INTERVAL: Duration = Duration::from_secs(2);
/// Time without progress after which the cause is shown, even if nothing is blocked.
const EXPLAIN_AFTER: Duration = Duration::from_secs(300);
/// Time for which a cluster may be blocked.
pub const BLOCKED_LIMIT: Duration = Duration::from_secs(900);
/// Time for which it may make no progress. A site can take hours to zero the disks of a clone.
pub const UNCHANGED_LIMIT: Duration = Duration::from_secs(3 * 3600);

/// A kubelet waits up to five minutes before it restarts an API server, and then a provider.
const RETRY_LIMIT: Duration = Duration::from_secs(720);
const SHOW_FAILURE_EVERY: Duration = Duration::from_secs(90);

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Goal {
    /// The cluster is available, and nothing follows by itself.
    Done,
    Deleted,
}

pub async fn until(management: &Kubernetes<'_>, goal: Goal) -> Result<()> {
    let Installation {
        cluster, screen, ..
    } = management.installation;
    let target = ObjectReference {
        kind: "Cluster".to_owned(),
        namespace: cluster.namespace.clone(),
        name: cluster.name.clone(),
    };
    let registry = Registry::load()?;
    let mut history = History::default();
    let mut is_explained = false;
    loop {
        let objects = read_next(management).await?;
        let now = Timestamp::now();
        let Some(found) = objects.get(&target.kind, &target.namespace, &target.name) else {
            ensure!(goal == Goal::Deleted, "{target} has disappeared");
            return Ok(());
        };
        let report = Report::new(&objects, Vec::new(), Some(&target), &registry, now)
            .context("no report")?;
        let sample = Sample::new(&objects, &report, now);
        let Some(unchanged_for) = history.add(&sample, Instant::now()) else {
            // After a move, objects lack their statuses for a moment. A cause is shown if it lasts.
            if !sample.is_blocked() {
                screen.detail(&sample.to_string());
            }
            is_explained = false;
            continue;
        };
        let is_settled = sample.is_done() || waits_for_next_stage(&report);
        if goal == Goal::Done && is_settled && is_true(found, "Available") {
            return Ok(());
        }
        let is_blocked =
            !sample.is_done() && sample.verdict(Some(unchanged_for)) != Verdict::Continue;
        if !is_explained && (is_blocked || unchanged_for > EXPLAIN_AFTER) {
            screen.detail(&text::why(&report, now)?);
            screen.detail(&format!(
                "Still waiting. To edit a file, press Ctrl-C. To use kubectl \
                 meanwhile:\nexport KUBECONFIG={}",
                shell_word(&management.kubeconfig)
            ));
            is_explained = true;
        }
        let limit = if is_blocked {
            BLOCKED_LIMIT
        } else {
            UNCHANGED_LIMIT
        };
        ensure!(
            unchanged_for < limit,
            "nothing has changed for {} minutes: {sample}",
            limit.as_secs() / 60
        );
    }
}

/// Between two stages, a rotation waits for its user, who needs `up` for a new login.
fn waits_for_next_stage(report: &Report) -> bool {
    report.clusters.iter().all(|cluster| {
        let blockers = &cluster.explanation.blockers;
        matches!(&blockers[..], [only] if only.reason == reason::TARGET_REACHED)
    })
}

/// Repeats work that is safe to repeat, while API servers or webhooks start.
pub async fn retry<T>(screen: &Screen, mut work: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    let started = Instant::now();
    let mut shown = started;
    loop {
        let error = match work().await {
            Err(error) if started.elapsed() < RETRY_LIMIT => error,
            result => return result,
        };
        screen.log(&format!("{error:#}"));
        if shown.elapsed() > SHOW_FAILURE_EVERY {
            screen.detail(&format!("trying again: {}", outage::describe(&error)));
            shown = Instant::now();
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

async fn read_next(management: &Kubernetes<'_>) -> Result<Objects> {
    let namespace = &management.installation.cluster.namespace;
    let started = Instant::now();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let read = read::to_explain(&management.client, Some(namespace))
            .await
            .and_then(read::Listed::complete);
        if read.is_ok() || started.elapsed() > OUTAGE {
            return read.map(Objects::new);
        }
    }
}
