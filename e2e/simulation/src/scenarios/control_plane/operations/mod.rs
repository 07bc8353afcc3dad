//! The control plane provider and the add-on, with a user who begins operations during each other,
//! on a cluster in trouble.
//!
//! The seed chooses one operation and a third of those that are requested during it, so that 36
//! consecutive seeds have all pairs. Moments, further operations and troubles are drawn. Meanwhile
//! an operator confirms plans, and ends a trouble only when a condition names it.

mod ending;
mod operator;
pub mod overlaps;
mod promises;
mod requests;
#[cfg(test)]
mod tests;
mod troubles;

use std::time::Duration;

use futures::FutureExt;
use operations::{
    CredentialRotation, EtcdRestore,
    concurrency::Operation::{
        self, Deletion, Move, Remediation, Repair, Restore, Rollout, Snapshot, Switch, Trust,
        UpdateInPlace, Upgrade,
    },
    rotation::{Stage, Step},
};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::json;
use tokio::{sync::Notify, time::sleep};

use self::{promises::Ledger, troubles::Active};
use super::{
    Configuration, TIMEOUT,
    backed_up::{self, BackedUp},
    checks::wait_until_updated,
    common,
};
use crate::{
    faults::RunSize,
    journal::{Done, Violation},
    kinds::{
        self, CLUSTER, DCS_POOL, DEFINITION, KUBEADM_CONFIG, MACHINE, RESTORE, ROTATION,
        SIM_MACHINE, SIM_TEMPLATE,
    },
    random::SeededRandom,
    scenario::Scenario,
    scenarios::clusterctl_move,
    world::World,
};

pub(in crate::scenarios) const SCENARIO: Scenario = Scenario {
    name: "operations",
    size: RunSize {
        calls: 5000,
        events: 1500,
        duration: Duration::from_secs(1800),
        instances: 2,
    },
    worlds: (Operation::ALL.len() * ROUNDS.len()) as u64,
    mistakes: Vec::new,
    effects: backed_up::effects,
    run: |world| run(world).boxed(),
};

/// The operations that are requested during the first one, and the stage that they need.
const ROUNDS: [([Operation; 4], Option<Stage>); 3] = [
    ([Remediation, Upgrade, Trust, Repair], None),
    (
        [Rollout, UpdateInPlace, Switch, Restore],
        Some(Stage::Trust),
    ),
    (
        [Snapshot, Operation::Drop, Move, Deletion],
        Some(Stage::Switch),
    ),
];

struct Story<'a> {
    world: &'a World,
    random: SeededRandom,
    cluster: BackedUp,
    replicas: u64,
    first_snapshot: String,
    ledger: Mutex<Ledger>,
    troubles: Mutex<Vec<Active>>,
    moves: Notify,
}

async fn run(world: World) -> Done {
    let seed = usize::try_from(world.random.seed()).unwrap_or_default();
    let first = Operation::ALL[seed % Operation::ALL.len()];
    let (others, stage) = ROUNDS[seed / Operation::ALL.len() % ROUNDS.len()];
    let replicas = if [Remediation, Repair].contains(&first) || others.contains(&Repair) {
        3
    } else {
        1
    };
    let story = begin(&world, replicas).await?;
    let moves = async {
        loop {
            story.moves.notified().await;
            clusterctl_move::attempt(&world, &story.random).await;
        }
    };
    tokio::select! {
        biased;
        result = story.keep_promises() => result,
        result = story.operate() => result,
        result = moves => result,
        result = story.play(first, others, stage) => result,
    }
}

/// Creates the cluster and takes its first snapshot.
async fn begin(world: &World, replicas: u64) -> Result<Story<'_>, Violation> {
    let random = world.random.stream("story");
    let max_surge = u64::from(replicas == 1 || random.one_in(2));
    let cluster = backed_up::create(
        world,
        &Configuration {
            replicas,
            max_surge,
            has_health_check: true,
            templates: 0,
        },
    );
    world
        .user
        .within("")
        .create(DEFINITION, kinds::definition(&DCS_POOL));
    for name in troubles::POOLS {
        world
            .user
            .create(DCS_POOL, json!({"metadata": {"name": name}, "spec": {}}));
    }
    world.user.merge(
        SIM_TEMPLATE,
        "t",
        json!({"spec": {"template": {"spec": {"ipHostPoolRef": {"name": troubles::POOLS[0]}}}}}),
    );
    ending::write_data(world, "first");
    let first_snapshot = backed_up::begin_backups(world, replicas).await?;
    ending::write_data(world, "later");
    let ledger = Mutex::new(Ledger::new(&cluster));
    Ok(Story {
        world,
        random,
        cluster,
        replicas,
        first_snapshot,
        ledger,
        troubles: Mutex::default(),
        moves: Notify::new(),
    })
}

impl Story<'_> {
    async fn play(&self, first: Operation, others: [Operation; 4], stage: Option<Stage>) -> Done {
        let own = Stage::ALL
            .into_iter()
            .find(|stage| Operation::from(*stage) == first);
        if let Some(stage) = own.map_or(stage, |own| {
            Stage::ALL.into_iter().rfind(|earlier| *earlier < own)
        }) {
            self.request(stage.into());
            self.settle().await?;
        }
        self.begin_trouble();
        for other in others {
            if other == Deletion && own.is_none() && first != Deletion {
                self.improvise().await?;
            }
            self.wait_for_moment(first).await?;
            self.request(other);
        }
        if !self.running().contains(&Deletion) {
            self.improvise().await?;
            self.request(Deletion);
        }
        self.end_troubles(|_| true).await;
        let kinds = [CLUSTER, MACHINE, KUBEADM_CONFIG, SIM_MACHINE];
        self.world
            .wait_until("nothing left", TIMEOUT, || {
                common::check_deleted(&self.world.user, &kinds)
            })
            .await
    }

    /// Draws more operations, brings all to their end, and checks the result.
    async fn improvise(&self) -> Done {
        self.begin_trouble();
        sleep(
            self.random
                .between(Duration::ZERO, Duration::from_secs(240)),
        )
        .await;
        let drawn = self
            .random
            .choose(&Operation::ALL)
            .copied()
            .filter(|drawn| *drawn != Deletion && self.random.one_in(2));
        self.request(drawn.unwrap_or(Restore));
        if self.random.one_in(3) {
            sleep(
                self.random
                    .between(Duration::ZERO, Duration::from_secs(150)),
            )
            .await;
            if self
                .rotation()
                .is_some_and(|rotation| rotation.running_stage().is_some())
            {
                self.world
                    .user
                    .merge(ROTATION, "c", json!({"spec": {"abort": true}}));
            }
        }
        self.world
            .user
            .merge(ROTATION, "c", json!({"spec": {"target": "Drop"}}));
        self.settle().await?;
        self.end_troubles(|_| true).await;
        self.check_ending().await
    }

    /// Returns at a moment of an operation, which is requested if it does not run.
    async fn wait_for_moment(&self, operation: Operation) -> Done {
        let runs = || self.running().contains(&operation);
        // A deletion and a stage cannot be repeated, so the moment must come before their end.
        let is_unique = [Deletion, Trust, Switch, Operation::Drop].contains(&operation);
        for limit in if is_unique { [0; 4] } else { [30, 5, 0, 0] } {
            if !runs() {
                self.request(operation);
            }
            for _ in 0..1200 {
                if runs() {
                    break;
                }
                sleep(Duration::from_secs(1)).await;
            }
            sleep(
                self.random
                    .between(Duration::ZERO, Duration::from_secs(limit)),
            )
            .await;
            if runs() {
                return Ok(());
            }
            self.settle().await?;
        }
        Err(Violation::new(
            "converges",
            format!("{operation:?} does not begin: {}", self.reports()),
        ))
    }

    /// Waits until all operations have ended, or are at their target.
    async fn settle(&self) -> Done {
        let rests = |rotation: CredentialRotation| {
            let is_ready = rotation.ready().is_some_and(|ready| {
                ready.status == "True" && ready.observed_generation == rotation.metadata.generation
            });
            is_ready
                && rotation
                    .status
                    .is_some_and(|status| status.step >= Some(Step::Wait))
        };
        let is_quiet = || {
            self.rotation().is_none_or(rests)
                && self
                    .restores()
                    .iter()
                    .all(|restore| restore.phase().is_final())
                && self
                    .running()
                    .iter()
                    .all(|running| [Trust, Switch].contains(running))
        };
        for _ in 0..2 * TIMEOUT.as_secs() / 10 {
            sleep(Duration::from_secs(10)).await;
            if is_quiet() {
                return wait_until_updated(self.world, self.replicas).await;
            }
        }
        Err(Violation::new(
            "a way on",
            format!("{:?} have not ended: {}", self.running(), self.reports()),
        ))
    }

    fn rotation(&self) -> Option<CredentialRotation> {
        CredentialRotation::deserialize(&*self.world.user.get(ROTATION, "c")?).ok()
    }

    fn restores(&self) -> Vec<EtcdRestore> {
        self.world
            .user
            .list(RESTORE)
            .iter()
            .filter_map(|object| EtcdRestore::deserialize(&**object).ok())
            .collect()
    }
}
