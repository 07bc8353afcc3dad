//! The README's cluster, with all add-ons and real nodes, meets one fault after another.

mod faults;
mod journal;
mod owner;

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use environment::{Environment, cluster::Shape, edit, steps};
use rand::{SeedableRng, rngs::StdRng, seq::IndexedRandom};
use serde_json::json;
use xtask::progress::Progress;

use self::{
    faults::{Fault, Round},
    journal::Journal,
};
use super::{seeds, user::User, workload};
use crate::invariants;

/// Runs each fault once, and then draws faults for an hour. The seed of a round selects machines
/// and delays. The timing of the cluster differs from run to run.
pub async fn run(environment: &mut Environment, shape: &Shape, progress: &Progress) -> Result<()> {
    let all = Fault::all();
    let faults = seeds::cases(&all)?;
    let address = shape.worker_address(20);
    let mut objects = shape.with_add_ons(address)?;
    edit::set_variable(
        &mut objects,
        "disks",
        json!({"containerdGB": 3, "etcdGB": 1}),
    )?;
    steps::apply_as_user(environment, &objects).await?;
    steps::available(environment, shape, progress).await?;
    let journal = Journal::start(environment, shape, address).await?;
    let user = User::new(environment, shape, progress)?;
    owner::recover(environment, &user).await?;
    journal.check(environment, shape).await?;

    let mut seed = seeds::first()?;
    let mut random = StdRng::seed_from_u64(seed);
    let mut play = async |fault: Fault| {
        let name = format!("BASALT_CASE='{fault:?}' BASALT_SEED={seed}");
        let stage = progress.stage(&name);
        let round = Round {
            environment,
            user: &user,
            random: StdRng::seed_from_u64(seed),
        };
        let survived = survive(round, fault, &journal).await;
        stage.done(survived.context(name)?);
        seed += 1;
        anyhow::Ok(())
    };
    for fault in &faults {
        play(**fault).await?;
    }
    let end = Instant::now() + seeds::duration()?;
    while Instant::now() < end {
        play(**faults.choose(&mut random).context("there is no fault")?).await?;
    }
    invariants::hold(environment, shape).await?;
    steps::delete(environment, shape, progress).await
}

/// Returns what happened, and how long the recovery took after the end of the fault.
async fn survive(mut round: Round<'_>, fault: Fault, journal: &Journal) -> Result<String> {
    let shape = &round.user.shape;
    let before = round.machines().await?;
    let outcome = round.play(fault).await?;
    let records = journal.check(round.environment, shape).await?;
    let seconds = outcome.ended.elapsed().as_secs();
    workload::check_etcd_members(round.environment, shape).await?;
    let replaced = before.difference(&round.machines().await?).count();
    ensure!(
        u32::try_from(replaced)? == fault.replacements(shape),
        "{replaced} Machines were replaced"
    );
    let nodes = outcome.nodes.join(", ");
    Ok(format!(
        "{nodes}: recovered in {seconds} s, {records} records kept"
    ))
}
