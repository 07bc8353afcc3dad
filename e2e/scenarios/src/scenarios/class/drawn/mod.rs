//! Draws right and wrong edits of the files of several clusters, against real core. It checks:
//!
//! 1. A plan without a blocker or a stated doubt ends in `DONE`.
//! 2. No machine or disk goes that the plan has not named.
//! 3. Afterwards, objects and boot data are what the file says.

mod draw;
mod owner;

use std::{fs, time::Instant};

use anyhow::{Context, Result, ensure};
use cluster_api::labels;
use environment::{Environment, cluster::Shape, example, steps};
use rand::{SeedableRng, rngs::StdRng};
use serde_json::{Value, json};
use xtask::{fleet::Managers, progress::Progress};

use self::owner::{Outcome, Owner, Tool};
use super::{
    file::{self, ClusterFile, all},
    state::State,
};
use crate::scenarios::{seeds, user::User};

const TOOLS: [Tool; 3] = [Tool::ClientSide, Tool::ServerSide, Tool::Both];
/// Edits of each cluster before the move, after it, and after the restore.
const EDITS: usize = 8;

pub async fn run(
    environment: &mut Environment,
    shapes: &[Shape],
    progress: &Progress,
) -> Result<()> {
    let end = Instant::now() + seeds::duration()?;
    let mut broken = Vec::new();
    for seed in seeds::first()?.. {
        let name = format!("BASALT_SEED={seed}");
        let stage = progress.stage(&name);
        let mut random = StdRng::seed_from_u64(seed);
        let mut owners = Vec::new();
        for (shape, tool) in shapes.iter().zip(TOOLS) {
            owners.push(Owner::new(shape, tool, StdRng::from_rng(&mut random))?);
        }
        let mut round = Round {
            shapes,
            owners,
            end,
            progress,
        };
        round.play(environment).await.context(name)?;
        let outcomes: Vec<_> = round.owners.iter().map(|owner| &owner.outcomes).collect();
        let has = |outcome| outcomes.iter().any(|counts| counts.contains_key(&outcome));
        ensure!(has(Outcome::Done), "no edit has had a plan without doubts");
        broken.extend(has(Outcome::BrokenPromise).then_some(seed));
        stage.done(format!("{outcomes:?}"));
        if Instant::now() >= end {
            break;
        }
    }
    ensure!(
        broken.is_empty(),
        "see BrokenPromise in the rounds {broken:?}"
    );
    Ok(())
}

struct Round<'a> {
    /// They share a namespace.
    shapes: &'a [Shape],
    owners: Vec<Owner>,
    /// After this time, each part of the round has only one edit.
    end: Instant,
    progress: &'a Progress,
}

impl Round<'_> {
    /// The clusters move to another management cluster. That one is lost, and a new one imports
    /// their objects.
    async fn play(&mut self, environment: &mut Environment) -> Result<()> {
        let first = &self.shapes[0];
        let file = ClusterFile::new(environment, first, self.progress).await?;
        let mut logins = example::prerequisites(first)?;
        logins.retain(|object| object["kind"] == "Secret");
        logins[0]["stringData"]["auth"] = json!("YTpi");
        for name in ["other-login", "registry-login", "of-file"] {
            logins[0]["metadata"]["name"] = json!(name);
            steps::apply_as_user(environment, &logins).await?;
        }
        // The plan advises this for a Secret that only a group without machines names.
        file.expect(&format!("label secret of-file {}=", labels::MOVE), 0)
            .await?;
        let states = self.edit(environment, &[]).await?;

        let mut target = environment
            .start_another("target", Managers::Basalt, self.progress)
            .await?;
        let user = User::new(environment, first, self.progress)?;
        let result = self
            .edit_elsewhere(environment, &mut target, &user, &states)
            .await;
        if result.is_err() {
            steps::dump(&target, "drawn", self.shapes).await;
        }
        target.stop().await;
        let states = result?;

        environment.lose_management_cluster().await?;
        user.run(environment, "basalt-backup import objects")
            .await?;
        self.edit(environment, &states).await?;
        file::delete_all(environment, self.shapes, self.progress).await
    }

    /// Moves the clusters, edits them, and stores their objects.
    async fn edit_elsewhere(
        &mut self,
        source: &mut Environment,
        target: &mut Environment,
        user: &User<'_>,
        states: &[State],
    ) -> Result<Vec<State>> {
        const MOVE: &str = "clusterctl move --config ../releases/clusterctl.yaml";
        let kubeconfig = target.management.kubeconfig.display();
        user.run(source, &format!("{MOVE} --to-kubeconfig {kubeconfig}"))
            .await?;
        fs::copy(
            source.dir.join("inventory.json"),
            target.dir.join("inventory.json"),
        )?;
        let states = self.edit(target, states).await?;
        let store = format!("rm -rf objects; mkdir objects; {MOVE} --to-directory objects");
        user.run(target, &store).await?;
        Ok(states)
    }

    /// `earlier` are the states before a move or a restore, which must have changed no machine.
    async fn edit(&mut self, environment: &Environment, earlier: &[State]) -> Result<Vec<State>> {
        let Self {
            shapes,
            owners,
            end,
            progress,
        } = self;
        let edit = async |(index, owner): (usize, &mut Owner)| {
            let file = ClusterFile::of(environment, &shapes[index], progress);
            if let Some(earlier) = earlier.get(index) {
                // Without an apply, which would repair what was lost on the way.
                let state = owner.verify(&file, file.watch().await?).await?;
                state.completes(&Value::Null, earlier)?;
            } else {
                owner.settle(&file).await?;
            }
            for _ in 0..EDITS {
                owner.edit(&file).await?;
                if Instant::now() >= *end {
                    break;
                }
            }
            file.state().await
        };
        all(owners.iter_mut().enumerate().map(&edit)).await
    }
}
