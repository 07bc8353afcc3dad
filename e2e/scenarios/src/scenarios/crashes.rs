//! Each process is killed before and after each of its effects. Its successor must continue without duplicates or
//! leftovers.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use anyhow::{Context, Result, bail};
use cluster_api::labels::{CLUSTER_NAME, CONTROL_PLANE};
use kube::api::{DeleteParams, ListParams};
use xtask::progress::Progress;

use super::{ipam, steps, workload};
use crate::{cluster::Shape, crash_points::CrashPoint, environment::Environment, invariants, tree, wait};

/// Timeout for creation and deletion with a crash at every effect.
const TIMEOUT: Duration = Duration::from_secs(900);

/// Effects after which a restarted provider must wait, because the site may still create the volume. Only
/// [`one_by_one`] crashes at them.
const SLOW: &[&str] = &["disks-create", "vrm-create-volume"];

/// Effects that scaling a control plane must reach.
const SCALING: &[&str] = &["cluster-put-rule", "remove-etcd-member", "vrm-change-rule"];
/// Effects that it may reach. Leadership of etcd is moved only if the deleted machine has it.
const OPTIONAL_SCALING: &[&str] = &["cluster-delete-rule", "move-etcd-leader"];

/// Crashes before and after each effect, once each, during the life of a cluster. Points that it misses must be reached
/// in a second one.
pub async fn at_every_effect(environment: &mut Environment, shapes: &[Shape], progress: &Progress) -> Result<()> {
    let mut points = CrashPoint::all();
    points.retain(|point| !SLOW.contains(&point.effect));
    let expected: BTreeMap<String, String> = serde_saphyr::from_str(include_str!("unreached.yaml"))?;
    for shape in shapes {
        let unreached = run(environment, shape, &points, progress).await?;
        progress.line(format!("    {} of {} crash points reached", points.len() - unreached.len(), points.len()));
        let is_expected = |name: &str| expected.keys().any(|prefix| name.starts_with(prefix.as_str()));
        // A crash for one machine can end the process just before it reaches a point for another one.
        let mut missed = points.clone();
        missed.retain(|point| unreached.contains(&point.name()) && !is_expected(&point.name()));
        if !missed.is_empty() {
            fail_if_any(run(environment, shape, &missed, progress).await?.into_iter())?;
        }
    }
    Ok(())
}

fn fail_if_any(unreached: impl Iterator<Item = String>) -> Result<()> {
    let unreached: Vec<String> = unreached.collect();
    if unreached.is_empty() { Ok(()) } else { bail!("no process reached these crash points: {unreached:?}") }
}

/// Requests crashes at the effects that only scaling reaches.
pub fn arm_scaling(environment: &mut Environment) -> Result<()> {
    let effects = SCALING.iter().chain(OPTIONAL_SCALING).copied();
    let points: Vec<CrashPoint> = CrashPoint::of(effects).collect();
    environment.crash_points.arm(&points)
}

/// Ends the requests of [`arm_scaling`], and checks that they were reached.
pub async fn disarm_scaling(environment: &mut Environment) -> Result<()> {
    let unreached = environment.disarm().await?;
    let expected = CrashPoint::of(SCALING.iter().copied()).map(CrashPoint::name);
    fail_if_any(expected.filter(|name| unreached.contains(name)))
}

/// Creates and deletes a cluster for each crash point, with only that crash.
pub async fn one_by_one(environment: &mut Environment, shapes: &[Shape], progress: &Progress) -> Result<()> {
    for point in CrashPoint::all() {
        for shape in shapes {
            let context = || format!("with a crash at {}", point.name());
            run(environment, shape, &[point], progress).await.with_context(context)?;
        }
    }
    Ok(())
}

/// Creates and deletes a cluster with crashes. An IPAM provider assigns the address of its control plane. Returns the
/// crash points that were not reached.
async fn run(
    environment: &mut Environment,
    shape: &Shape,
    points: &[CrashPoint],
    progress: &Progress,
) -> Result<BTreeSet<String>> {
    let (client, site) = (environment.management.client.clone(), environment.site.share());
    let mut ipam = tokio::spawn(ipam::serve(client, site, shape.clone()));
    let unreached = tokio::select! {
        unreached = live(environment, shape, points, progress) => unreached?,
        failed = &mut ipam => match failed?? {},
    };
    ipam.abort();
    Ok(unreached)
}

async fn live(
    environment: &mut Environment,
    shape: &Shape,
    points: &[CrashPoint],
    progress: &Progress,
) -> Result<BTreeSet<String>> {
    environment.crash_points.arm(points)?;
    apply(environment, shape).await?;
    steps::available_within(environment, shape, TIMEOUT, progress).await?;
    workload::check_etcd_members(environment, shape).await?;
    invariants::hold(environment, shape).await?;
    // Foreground deletion deletes the dependents first, but the claim must remain until the VM is deleted.
    let control_plane = format!("{CLUSTER_NAME}={},{CONTROL_PLANE}", shape.name);
    let machines = tree::api(&environment.management.client, &shape.namespace, tree::DCS_MACHINE);
    machines.delete_collection(&DeleteParams::foreground(), &ListParams::default().labels(&control_plane)).await?;
    steps::delete_within(environment, shape, TIMEOUT, progress).await?;
    environment.disarm().await
}

/// Applies the manifests, and retries while a webhook restarts.
async fn apply(environment: &mut Environment, shape: &Shape) -> Result<()> {
    let mut objects = shape.objects()?;
    ipam::select(&mut objects, shape);
    wait::until(TIMEOUT, async || {
        environment.check_processes()?;
        Ok(steps::apply_as_user(environment, &objects).await.map_err(|error| format!("{error:#}")))
    })
    .await
}
