//! Each process is killed before and after each of its effects. Its successor must continue without
//! duplicates or leftovers.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use anyhow::{Context, Result, bail};
use environment::{
    Environment,
    cluster::{Role, Shape},
    crash_points::CrashPoint,
    edit, steps, wait,
};
use xtask::progress::Progress;

use super::{ipam, workload};
use crate::{effects, invariants};

/// Timeout for creation and deletion with a crash at every effect.
const TIMEOUT: Duration = Duration::from_secs(900);

/// Effects after which a restarted provider must wait, because the site may still create the
/// volume. Only [`at_slow_effects`] crashes at them.
const SLOW: &[&str] = &["disks-create", "vrm-create-volume"];

/// Effects that a process skips as long as it remembers their result, so that they need an earlier
/// crash.
const AFTER_RESTART: &[&str] = &["sync-machine", "vrm-login"];

/// Effects that only a cluster without a class reaches.
pub const WITHOUT_CLASS: &[&str] = &["own-template"];

/// Effects that scaling a control plane must reach.
const SCALING: &[&str] = &["cluster-put-rule", "remove-etcd-member", "vrm-change-rule"];
/// Effects that it may reach. Leadership of etcd is moved only if the deleted machine has it.
const OPTIONAL_SCALING: &[&str] = &["cluster-delete-rule", "move-etcd-leader"];

/// Crashes before and after each effect, once each, during the life of a cluster. Points that it
/// misses must be reached in a second one.
pub async fn at_every_effect(
    environment: &mut Environment,
    shapes: &[Shape],
    progress: &Progress,
) -> Result<()> {
    let mut points = effects::crash_points();
    points.retain(|point| !SLOW.contains(&point.effect));
    let excuses = excuses()?;
    for shape in shapes {
        let unreached = run(environment, shape, &points, progress).await?;
        progress.line(format!(
            "    {} of {} crash points reached",
            points.len() - unreached.len(),
            points.len()
        ));
        // A crash for one machine can end the process just before it reaches a point for another
        // one.
        let mut missed = points.clone();
        missed.retain(|point| unreached.contains(&point.name()) && !is_excused(*point, &excuses));
        if !missed.is_empty() {
            fail_if_any(
                run(environment, shape, &missed, progress)
                    .await?
                    .into_iter(),
            )?;
        }
    }
    Ok(())
}

/// Returns the reasons why effects, or single crash points, are not reached.
fn excuses() -> Result<BTreeMap<String, String>> {
    Ok(serde_saphyr::from_str(include_str!("unreached.yaml"))?)
}

fn is_excused(point: CrashPoint, excuses: &BTreeMap<String, String>) -> bool {
    excuses.contains_key(point.effect) || excuses.contains_key(&point.name())
}

fn fail_if_any(unreached: impl Iterator<Item = String>) -> Result<()> {
    let unreached: Vec<String> = unreached.collect();
    if unreached.is_empty() {
        Ok(())
    } else {
        bail!("no process reached these crash points: {unreached:?}")
    }
}

/// Requests crashes at the effects that only scaling reaches.
pub fn arm_scaling(environment: &mut Environment) -> Result<()> {
    let effects = SCALING.iter().chain(OPTIONAL_SCALING).copied();
    environment.crash_points.arm_effects(effects)
}

/// Ends the requests of [`arm_scaling`], and checks that they were reached.
pub async fn disarm_scaling(environment: &mut Environment) -> Result<()> {
    let unreached = environment.disarm().await?;
    let expected = CrashPoint::of(SCALING.iter().copied()).map(CrashPoint::name);
    fail_if_any(expected.filter(|name| unreached.contains(name)))
}

/// Crashes alone at every third point in the life of a cluster, from the point `FIRST` on, so that
/// three environments can share the work.
pub async fn at_every_third_point<const FIRST: usize>(
    environment: &mut Environment,
    shape: &Shape,
    progress: &Progress,
) -> Result<()> {
    let excuses = excuses()?;
    let points: Vec<_> = effects::crash_points()
        .into_iter()
        .filter(|point| !excuses.contains_key(point.effect))
        .filter(|point| !AFTER_RESTART.contains(&point.effect))
        .skip(FIRST)
        .step_by(3)
        .collect();
    one_by_one(environment, shape, &points, progress).await
}

/// Crashes alone before and after each of the effects that the other scenarios leave out.
pub async fn at_slow_effects(
    environment: &mut Environment,
    shape: &Shape,
    progress: &Progress,
) -> Result<()> {
    let points: Vec<_> = CrashPoint::of(SLOW.iter().copied()).collect();
    one_by_one(environment, shape, &points, progress).await
}

/// Creates and deletes a cluster for each crash point, with only that crash. No later restart can
/// then repair what the successor of the process has overlooked.
async fn one_by_one(
    environment: &mut Environment,
    shape: &Shape,
    points: &[CrashPoint],
    progress: &Progress,
) -> Result<()> {
    let mut unreached = BTreeSet::new();
    for (number, &point) in (1..).zip(points) {
        let name = point.name();
        progress.line(format!("    crash {number} of {}: {name}", points.len()));
        // Under a name that it knows, core would first have to lose its old connection.
        let shape = Shape {
            name: format!("{}n{number}", shape.name),
            ..shape.clone()
        };
        let missed = run(environment, &shape, &[point], progress).await;
        unreached.extend(missed.with_context(|| format!("with a crash at {name}"))?);
    }
    fail_if_any(unreached.into_iter())
}

/// Creates and deletes a cluster with crashes. An IPAM provider assigns the address of its control
/// plane. Returns the crash points that were not reached.
async fn run(
    environment: &mut Environment,
    shape: &Shape,
    points: &[CrashPoint],
    progress: &Progress,
) -> Result<BTreeSet<String>> {
    let client = environment.management.client.clone();
    let site = environment.site.share();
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
    steps::delete_within(environment, shape, TIMEOUT, progress).await?;
    environment.disarm().await
}

/// Applies the manifests, and retries while a webhook restarts.
async fn apply(environment: &mut Environment, shape: &Shape) -> Result<()> {
    let mut objects = shape.objects()?;
    ipam::select(&mut objects, shape)?;
    edit::set_variable(&mut objects, "controlPlaneHA", true.into())?;
    edit::add_data_disks(&mut objects, shape, Role::Worker)?;
    wait::until(TIMEOUT, async || {
        environment.check_processes()?;
        Ok(steps::apply_as_user(environment, &objects)
            .await
            .map_err(|error| format!("{error:#}")))
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn excuses_have_exact_names() {
        let points = effects::crash_points();
        let mut excuses = excuses().unwrap();
        assert!(SLOW.iter().all(|effect| excuses.contains_key(*effect)));
        excuses.retain(|name, _| {
            !points
                .iter()
                .any(|point| point.effect == name || point.name() == *name)
        });
        assert_eq!(excuses, BTreeMap::new(), "there are no such crash points");
    }

    #[test]
    fn manual_has_the_number_of_required_crash_points() {
        let points = effects::crash_points();
        let excuses = excuses().unwrap();
        let elsewhere = [SCALING, WITHOUT_CLASS].concat();
        let required = points
            .iter()
            .filter(|point| elsewhere.contains(&point.effect) || !is_excused(**point, &excuses));
        let figure = format!("{} of the {} crash points", required.count(), points.len());
        let manual =
            std::fs::read_to_string(xtask::paths::workspace().join("docs/testing.md")).unwrap();
        assert!(
            manual.contains(&figure),
            "docs/testing.md does not contain `{figure}`"
        );
    }
}
