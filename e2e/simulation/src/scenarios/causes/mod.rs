//! Clusters that one known fault stops for good. `kubectl basalt why` must name this fault as the
//! first cause, and its cure must be accepted by the webhooks and work. Consecutive seeds try all
//! cases.

mod case;
mod cluster;
mod identity;
mod ipam;
mod machine;
mod ownership;
mod pool;
mod story;
mod why;

use std::time::Duration;

use futures::FutureExt;
use kubectl_basalt::cause::State;
use tokio::time::sleep;

use self::{
    case::{Case, Problem, When},
    story::{ADDED, Story},
};
use super::{checks::let_faults_pass, dcs, user::User};
use crate::{
    faults::RunSize,
    journal::Violation,
    kinds::{DCS_MACHINE, DCS_POOL, MACHINE},
    scenario::Scenario,
    store::{is_deleting, items, text},
    world::World,
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "causes",
    size: RunSize {
        calls: 300,
        events: 200,
        duration: Duration::from_secs(300),
        instances: 2,
    },
    worlds: (cluster::CASES.len()
        + machine::CASES.len()
        + ipam::CASES.len()
        + pool::CASES.len()
        + ownership::CASES.len()
        + identity::CASES.len()) as u64,
    effects: Vec::new,
    mistakes: Vec::new,
    run: |world| run(world).boxed(),
};

/// Time until the cluster is explained. Longer than the delays of all retries, and than the resync
/// period.
const STUCK: Duration = Duration::from_secs(18 * 60);
/// Time limit for a cluster to reach a state. A refused login is repeated after up to an hour.
const TIMEOUT: Duration = Duration::from_secs(60 * 60);

fn cases() -> impl Iterator<Item = &'static Case> {
    [
        cluster::CASES,
        machine::CASES,
        ipam::CASES,
        pool::CASES,
        identity::CASES,
        ownership::CASES,
    ]
    .into_iter()
    .flatten()
}

async fn run(mut world: World) -> Result<(), Violation> {
    let random = world.random.stream("story");
    let index = usize::try_from(world.random.seed() % SCENARIO.worlds).unwrap_or_default();
    let case = cases()
        .nth(index)
        .ok_or_else(|| Violation::new("harness", "the case does not exist"))?;
    let site = dcs::start(&mut world);
    dcs::create_cluster(&world, &random, case.has_disks)?;
    let story = Story::new(
        User {
            world: &world,
            random,
        },
        site,
    );
    world.journal.record(
        world.user.actor(),
        format!("causes {} {}", case.kind.kind, case.reason),
        "",
    );
    cause(&story, case).await?;
    sleep(STUCK).await;
    let problem = if case.is_first_cause {
        first_cause(&world, case)?
    } else {
        wait_for_report(&world, case).await?
    };
    (case.cure)(&story, &problem)?;
    let is_cured = || match world.user.get(MACHINE, "m-0") {
        _ if reports(&world, case).any(|found| found.name == problem.name) => {
            Err(problem.message.clone())
        }
        _ if !case.lets_machines_run => Ok(()),
        Some(machine) if !is_deleting(&machine) => dcs::check_machines(&world.user),
        // No control plane provider replaces the first machine.
        _ => world
            .user
            .get(DCS_MACHINE, "m-0")
            .map_or(Ok(()), |machine| Err(machine["status"].to_string())),
    };
    world.wait_until("advice", TIMEOUT, is_cured).await
}

/// Adds a machine, and causes the fault.
async fn cause(story: &Story<'_>, case: &Case) -> Result<(), Violation> {
    let world = story.user.world;
    let settle = || world.wait_until("converges", TIMEOUT, || dcs::check_machines(&world.user));
    match case.when {
        When::Anytime => {
            sleep(
                story
                    .user
                    .random
                    .between(Duration::ZERO, Duration::from_secs(400)),
            )
            .await;
        }
        When::AllRun => settle().await?,
        When::OthersRun => {
            settle().await?;
            let_faults_pass(world).await;
        }
    }
    dcs::create_machine(&world.user, ADDED);
    (case.prepare)(story);
    if case.when == When::AllRun {
        settle().await?;
    }
    world.faults.set_suspended(true);
    let inject = || {
        if (case.inject)(story) {
            Ok(())
        } else {
            Err("nothing can have the fault".to_owned())
        }
    };
    world.wait_until("harness", TIMEOUT, inject).await
}

/// Returns the first cause that `why` names, which must be that of the case.
fn first_cause(world: &World, case: &Case) -> Result<Problem, Violation> {
    let explanation = why::explain(world)?;
    match explanation
        .blockers
        .first()
        .filter(|_| explanation.state == State::Blocked)
        .or(explanation.volumes.as_ref())
    {
        Some(first) if first.object.kind == case.kind.kind && first.reason == case.reason => {
            Ok(Problem {
                name: first.object.name.clone(),
                message: first.message.clone(),
            })
        }
        _ => {
            let message = format!(
                "the fault is {} {}, but the explanation is {explanation:#?}",
                case.kind.kind, case.reason
            );
            Err(Violation::new("cause", message))
        }
    }
}

async fn wait_for_report(world: &World, case: &Case) -> Result<Problem, Violation> {
    let find = || {
        reports(world, case)
            .next()
            .ok_or_else(|| format!("no {} reports {}", case.kind.kind, case.reason))
    };
    world
        .wait_until("cause", STUCK, || find().map(drop))
        .await?;
    find().map_err(|missing| Violation::new("cause", missing))
}

/// Returns the objects that report the reason of a case, in a condition or as the error of a disk.
fn reports(world: &World, case: &Case) -> impl Iterator<Item = Problem> {
    world.user.list(case.kind).into_iter().filter_map(|object| {
        let conditions =
            items(&object, "/status/conditions").filter(|found| found["reason"] == case.reason);
        let disks =
            items(&object, "/status/persistentDiskStatus").filter(|_| case.kind == DCS_POOL);
        let mut errors = disks
            .map(|disk| text(disk, "/lastError"))
            .filter(|error| error.starts_with(case.reason));
        let message = errors
            .next()
            .or_else(|| conditions.map(|found| text(found, "/message")).next())?;
        Some(Problem {
            name: text(&object, "/metadata/name").to_owned(),
            message: message.to_owned(),
        })
    })
}

#[cfg(test)]
mod tests {
    use kubectl_basalt::registry::{Meaning, Registry};

    use super::*;

    #[test]
    fn tries_every_cure_of_the_dcs_kinds() {
        let registry = Registry::load().unwrap();
        let cures = registry
            .entries()
            .filter_map(|(kind, _, reason, meaning)| match meaning {
                Meaning::Problem(problem) if kind.starts_with("DCS") => {
                    Some((kind, reason, problem.cure.as_ref()?))
                }
                _ => None,
            });
        let is_case =
            |kind, reason| cases().any(|case| case.kind.kind == kind && case.reason == reason);
        let (tried, others): (Vec<_>, Vec<_>) =
            cures.partition(|(kind, reason, _)| is_case(*kind, *reason));
        // Machines and pools repeat what their DCSCluster reports about the login.
        let untried: Vec<_> = others
            .iter()
            .filter(|other| tried.iter().all(|tried| tried.2 != other.2))
            .collect();
        assert!(untried.is_empty(), "{untried:#?}");
    }
}
