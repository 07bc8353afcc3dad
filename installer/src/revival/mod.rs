//! Starts the VMs of the managed clusters, and resumes each cluster whose Nodes are back.

mod decide;

use std::time::{Duration, Instant};

use anyhow::Result;
use futures::{StreamExt, stream};
use jiff::Timestamp;
use kubectl_basalt::access::read::PARALLEL;

use self::decide::started;
pub use self::decide::{listed, needs_start};
use crate::{
    adapter::Adapter,
    host::{Host, urns},
    kubernetes::Kubernetes,
    managed::{self, Managed, Pause},
    nodes,
    vms::{self, Action},
    waiting::INTERVAL,
};

/// Time from the start of the VMs in which their Nodes must be ready.
const RETURN_LIMIT: Duration = Duration::from_secs(900);

/// Returns a line for each thing that has not returned, with what to do.
pub async fn run(
    own: &Kubernetes<'_>,
    adapter: &Adapter<'_>,
    mut clusters: Vec<Managed>,
) -> Result<Vec<String>> {
    let screen = &own.installation.screen;
    let now = Timestamp::now();
    let has_vms_to_start = |managed: &Managed| started(managed, now).next().is_some();
    if clusters.iter().any(has_vms_to_start) {
        let work = async {
            managed::pause(
                own,
                clusters
                    .iter_mut()
                    .filter(|managed| has_vms_to_start(managed)),
            )
            .await?;
            let hosts = clusters.iter().flat_map(|managed| started(managed, now));
            let (control_planes, workers): (Vec<&Host>, _) =
                hosts.partition(|host| host.is_control_plane());
            for group in [control_planes, workers] {
                // The other clusters do not need that VM, and its own is named in the end.
                if let Err(error) = vms::change(adapter, Action::Start, &urns(group)).await {
                    screen.detail(&format!("warning: {error:#}"));
                }
            }
            Ok(())
        };
        screen.stage("Starting the VMs", work).await?;
    }
    let mut problems: Vec<_> = clusters
        .iter()
        .flat_map(|managed| decide::missing(managed, now))
        .collect();
    let waited = screen.stage(
        "Waiting for the Nodes",
        resume_when_ready(own, &clusters, now),
    );
    problems.extend(waited.await?);
    Ok(problems)
}

async fn resume_when_ready(
    own: &Kubernetes<'_>,
    clusters: &[Managed],
    now: Timestamp,
) -> Result<Vec<String>> {
    let screen = &own.installation.screen;
    let begun = Instant::now();
    let mut pending: Vec<_> = clusters
        .iter()
        .filter(|managed| decide::can_return(managed, now))
        .collect();
    loop {
        let answers = stream::iter(pending).map(async |managed| {
            let nodes = async { nodes::watch(&managed.client(own).await?).await }.await;
            let nodes = nodes.map_err(|error| error.root_cause().to_string());
            (managed, decide::delay(managed, nodes, now))
        });
        let mut delayed = Vec::new();
        for (managed, delay) in answers.buffered(PARALLEL).collect::<Vec<_>>().await {
            let key = managed.key();
            match (delay, managed.pause) {
                (Some(delay), _) => delayed.push((managed, delay)),
                (None, Pause::None) => screen.detail(&format!("{key} runs")),
                (None, Pause::ByStop) => {
                    managed.resume(own).await?;
                    screen.detail(&format!("{key} runs, and is resumed"));
                }
                (None, Pause::Other) => screen.detail(&format!(
                    "{key} runs, and stays paused: that pause is not from `stop`, or the Cluster was edited since"
                )),
            }
        }
        if delayed.is_empty() || begun.elapsed() > RETURN_LIMIT {
            return Ok(delayed
                .iter()
                .map(|(managed, delay)| decide::not_returned(managed, delay))
                .collect());
        }
        let lines: Vec<_> = delayed
            .iter()
            .map(|(managed, delay)| format!("{}: {delay}", managed.key()))
            .collect();
        screen.detail(&lines.join("\n"));
        pending = delayed.into_iter().map(|(managed, _)| managed).collect();
        tokio::time::sleep(INTERVAL).await;
    }
}
