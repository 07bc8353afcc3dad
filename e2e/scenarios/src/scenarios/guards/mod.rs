//! The guards of all providers together, with real core and memory guests.

mod cases;
mod disturbances;
mod operator;
mod world;

use std::time::Instant;

use anyhow::{Result, ensure};
use environment::{Environment, cluster::Shape};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use xtask::progress::Progress;

use self::{cases::Case, disturbances::Disturbance, world::World};
use super::seeds;

/// Runs the cases that take seconds.
pub async fn teams(
    environment: &mut Environment,
    shape: &Shape,
    progress: &Progress,
) -> Result<()> {
    run_cases(cases::OF_TEAMS, environment, shape, progress).await
}

/// Runs the cases that wait for the timeouts of Kubernetes, or move the cluster.
pub async fn outages(
    environment: &mut Environment,
    shape: &Shape,
    progress: &Progress,
) -> Result<()> {
    run_cases(cases::OF_OUTAGES, environment, shape, progress).await
}

/// Gives each case a new cluster, so that one failure does not hide the next. `BASALT_CASE`
/// selects cases by their names.
async fn run_cases(
    cases: &[Case],
    environment: &mut Environment,
    shape: &Shape,
    progress: &Progress,
) -> Result<()> {
    let mut failed = Vec::new();
    for case in seeds::cases(cases)? {
        let stage = progress.stage(format!("{case:?}"));
        let shape = Shape {
            control_plane: case.control_plane(),
            ..shape.clone()
        };
        let mut world = World::create(environment, shape, progress).await?;
        let result = async {
            case.run(&mut world).await?;
            operator::recover(&mut world).await
        }
        .await;
        match world.finish(&format!("{case:?}"), result).await {
            Ok(()) => {
                stage.done("");
            }
            Err(error) => {
                progress.line(format!("{case:?}: {error:#}"));
                failed.push(case);
            }
        }
    }
    ensure!(failed.is_empty(), "these cases have failed: {failed:?}");
    Ok(())
}

/// Disturbs a cluster in rounds. Each round has its own seed, and draws the same events again when
/// `BASALT_SEED` begins with it. The timing of the controllers differs from run to run.
pub async fn soak(environment: &mut Environment, shape: &Shape, progress: &Progress) -> Result<()> {
    let mut seed = seeds::first()?;
    let end = Instant::now() + seeds::duration()?;
    let mut failed = Vec::new();
    loop {
        let mut world = World::create(environment, shape.clone(), progress).await?;
        let mut result = round(&mut world, seed).await;
        while result.is_ok() && Instant::now() < end {
            seed += 1;
            result = round(&mut world, seed).await;
        }
        if let Err(error) = world.finish(&format!("seed {seed}"), result).await {
            progress.line(format!("seed {seed}: {error:#}"));
            failed.push(seed);
        }
        seed += 1;
        if Instant::now() >= end {
            break;
        }
    }
    ensure!(
        failed.is_empty(),
        "repeat these rounds with BASALT_SEED: {failed:?}"
    );
    Ok(())
}

async fn round(world: &mut World<'_>, seed: u64) -> Result<()> {
    let mut random = StdRng::seed_from_u64(seed);
    let events = Disturbance::draw(&mut random);
    let stage = world.progress.stage(format!("seed {seed}"));
    world.progress.line(format!("    seed {seed}: {events:?}"));
    for event in &events {
        event.apply(world, random.random::<u16>().into()).await?;
        operator::watch(world, random.random_range(0..8)).await?;
    }
    let longest = events.iter().map(|event| event.seconds()).max();
    operator::watch(world, longest.unwrap_or_default()).await?;
    operator::recover(world).await?;
    stage.done("");
    Ok(())
}
