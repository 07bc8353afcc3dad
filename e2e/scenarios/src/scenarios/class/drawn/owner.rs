//! The owner of a cluster edits its file, and holds each plan to its word.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use environment::{cluster::Shape, example, manifests};
use rand::{RngExt, rngs::StdRng};
use serde::Deserialize;
use serde_json::{Value, json};

use super::draw::Edits;
use crate::scenarios::class::{
    content,
    edit::Edit,
    file::{ClusterFile, Ended, PLAN, has_applied_add_ons},
    state::{State, items, text},
};

/// The start of the warnings that do not concern the planned change.
const NEXT_ROLLOUT: &str = "in the next rollout";

/// How an owner applies the file.
#[derive(Clone, Copy, Debug)]
pub enum Tool {
    ClientSide,
    ServerSide,
    Both,
}

/// How an edit has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    Done,
    Refused,
    /// The owner has heeded a blocker or a doubt.
    Dropped,
    /// The owner has applied it anyway, as a pipeline would, and then the file from before.
    TakenBack,
    BrokenPromise,
}

pub struct Owner {
    random: StdRng,
    tool: Tool,
    edits: Edits,
    /// The objects of the last file that has worked.
    objects: Vec<Value>,
    pub outcomes: BTreeMap<Outcome, u32>,
}

impl Owner {
    pub fn new(shape: &Shape, tool: Tool, random: StdRng) -> Result<Self> {
        let edits = Edits::of(shape)?;
        let example = manifests::documents(&example::read("basic", shape)?)?;
        Ok(Self {
            objects: Edit::deserialize(&edits.first)?.apply(&example, shape)?,
            outcomes: BTreeMap::new(),
            random,
            tool,
            edits,
        })
    }

    /// Applies the last file that has worked, which must work again.
    pub async fn settle(&self, file: &ClusterFile<'_>) -> Result<State> {
        file.write(&self.objects)?;
        // Only a client-side apply removes what either kind has added.
        self.verify(file, self.apply(file, false).await?).await
    }

    /// Checks that the watched cluster is what the last working file says.
    pub async fn verify(&self, file: &ClusterFile<'_>, mut watched: Ended) -> Result<State> {
        // The cause of a failed edit can remain until the next try.
        if watched.code != Some(0) {
            file.progress.line(&watched.output);
            watched = file.watch().await?;
        }
        ensure!(watched.code == Some(0), "{}", watched.output);
        let state = file.state().await?;
        content::check(file, &state, &self.objects).await?;
        Ok(state)
    }

    /// Draws one or two edits. A broken promise is counted, so that one run finds several.
    pub async fn edit(&mut self, file: &ClusterFile<'_>) -> Result<()> {
        let mut edited = self.objects.clone();
        let mut drawn = Vec::new();
        let count = self.random.random_range(1..=2);
        while drawn.len() < count || edited == self.objects {
            let edit = self.edits.draw(&edited[0], &mut self.random)?;
            edited = Edit::deserialize(&edit)?.apply(&edited, file.shape)?;
            drawn.push(edit);
        }
        let title = format!("{} {}", file.shape.name, json!(drawn));
        file.write(&edited)?;
        let before = file.state().await?;
        let plan = file.kubectl(&format!("{PLAN} --output json")).await?;
        let outcome = match self.follow(file, &plan, edited, &before).await {
            Ok(outcome) => outcome,
            Err(error) => {
                let plan: Vec<_> = plan.output.split_whitespace().collect();
                file.progress
                    .line(format!("{title}: {error:#}\nThe plan: {}", plan.join(" ")));
                Outcome::BrokenPromise
            }
        };
        file.progress.line(format!("{outcome:?}: {title}"));
        *self.outcomes.entry(outcome).or_default() += 1;
        if [Outcome::TakenBack, Outcome::BrokenPromise].contains(&outcome) {
            let settled = self.settle(file).await;
            let state = settled.with_context(|| format!("cannot take back {title}"))?;
            state.keeps_volumes_of(&before)?;
        }
        Ok(())
    }

    async fn follow(
        &mut self,
        file: &ClusterFile<'_>,
        planned: &Ended,
        edited: Vec<Value>,
        before: &State,
    ) -> Result<Outcome> {
        let prefers_server_side = self.random.random();
        let is_careless = self.random.random_bool(0.4);
        let plan: Value = planned.output.parse()?;
        if planned.code == Some(2) {
            let apply = self.command(false);
            file.expect(&format!("{apply} --dry-run=server"), 1).await?;
            return Ok(Outcome::Refused);
        }
        let has = |field: &str| !items(&plan[field]).is_empty();
        let mut warnings = items(&plan["warnings"]).iter().map(text);
        let is_warned = warnings.any(|warning| {
            !warning.starts_with(NEXT_ROLLOUT) && !warning.ends_with("add --force-conflicts")
        });
        let is_doubted = is_warned || ["blockers", "unknown", "unchecked"].into_iter().any(has);
        if is_doubted {
            // A new machine keeps the entry that it has got.
            let is_final = has("irreversible") || has("groups") && edited[1..] != self.objects[1..];
            if is_final || !is_careless || !self.can_roll_out(file).await? {
                return Ok(Outcome::Dropped);
            }
            file.write(&edited)?;
        }
        let watched = self.apply(file, prefers_server_side).await?;
        let after = file.state().await?;
        if is_doubted {
            if !has("unknown") {
                after.has_lost_only(&plan, before)?;
            }
            return Ok(Outcome::TakenBack);
        }
        ensure!(
            watched.code == Some(0),
            "it does not end in DONE:\n{}",
            watched.output
        );
        has_applied_add_ons(&watched.output)?;
        self.objects = edited;
        after.completes(&plan, before)?;
        content::check(file, &after, &self.objects).await?;
        file.expect(PLAN, 0).await?;
        Ok(Outcome::Done)
    }

    /// Taking an edit back is a rollout, which the last working file may have been warned of.
    async fn can_roll_out(&self, file: &ClusterFile<'_>) -> Result<bool> {
        let mut objects = self.objects.clone();
        objects[0]["metadata"]["labels"]["changed"] = json!("true");
        file.write(&objects)?;
        Ok(!file.expect(PLAN, 1).await?.contains(NEXT_ROLLOUT))
    }

    async fn apply(&self, file: &ClusterFile<'_>, prefers_server_side: bool) -> Result<Ended> {
        file.expect(self.command(prefers_server_side), 0).await?;
        file.watch().await
    }

    fn command(&self, prefers_server_side: bool) -> &'static str {
        match (self.tool, prefers_server_side) {
            (Tool::ServerSide, _) | (Tool::Both, true) => {
                "apply --filename FILE --server-side --force-conflicts"
            }
            (Tool::ClientSide, _) | (Tool::Both, false) => "apply --filename FILE",
        }
    }
}
