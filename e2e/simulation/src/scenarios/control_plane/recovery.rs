//! Control planes lose their quorum, all their machines or only data, and a user repairs or
//! restores them.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::FutureExt;
use operations::{EtcdRestore, restore::Phase};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{Configuration, TIMEOUT, backed_up, checks::wait_until_updated, common};
use crate::{
    faults::RunSize,
    journal::Violation,
    kinds::{CLUSTER, KUBEADM_CONFIG, MACHINE, NODE, RESTORE, SIM_MACHINE},
    random::SeededRandom,
    scenario::Scenario,
    store::{is_deleting, text},
    world::World,
};

pub(in crate::scenarios) const SCENARIO: Scenario = Scenario {
    name: "recovery",
    size: RunSize {
        calls: 700,
        events: 350,
        duration: Duration::from_secs(400),
        instances: 2,
    },
    worlds: 12,
    mistakes: Vec::new,
    effects: backed_up::effects,
    run: |world| run(world).boxed(),
};

/// Machines that a user has given up, and those that a restore has created. No others may be
/// deleted.
type Expendable = Arc<Mutex<BTreeSet<String>>>;

async fn run(world: World) -> Result<(), Violation> {
    let random = world.random.stream("story");
    let is_repair = random.one_in(2);
    let replicas = if is_repair || random.one_in(3) { 3 } else { 1 };
    let configuration = Configuration {
        replicas,
        max_surge: 1,
        has_health_check: false,
        templates: 0,
    };
    backed_up::create(&world, &configuration);
    let snapshot = backed_up::begin_backups(&world, replicas).await?;

    let mut hosts = world.workload.running();
    let store = world.store("checks");
    let old = hosts.clone();
    let expendable = Expendable::default();
    let planned = Arc::clone(&expendable);
    world.journal.add_check(move || {
        let is_kept = |name: &&String| {
            store
                .get(MACHINE, name)
                .is_some_and(|machine| !is_deleting(&machine))
        };
        let lost = old
            .iter()
            .filter(|name| !is_kept(name))
            .find(|name| !planned.lock().contains(*name));
        lost.map_or(Ok(()), |name| {
            Err(Violation::new(
                "plan",
                format!("{name} is deleted without a confirmed plan"),
            ))
        })
    });
    if is_repair {
        let survivor = random.choose(&hosts).cloned();
        hosts.retain(|host| Some(host) != survivor.as_ref());
    }
    if is_repair || random.one_in(2) {
        for host in &hosts {
            world.workload.power_off(host);
        }
    }
    let user = User {
        world: &world,
        random,
        expendable,
    };
    let spec = json!({"clusterName": "c", "snapshot": (!is_repair).then_some(snapshot)});
    let exported = user.recover(&spec).await?;
    wait_until_updated(&world, replicas).await?;
    let nodes = world.workload.store().within("").list(NODE);
    if !nodes
        .iter()
        .map(|node| text(node, "/metadata/name"))
        .filter(|name| *name != "worker-1")
        .eq(&world.workload.running())
    {
        return Err(Violation::new("nodes", "Nodes of deleted Machines remain"));
    }

    // A manifest that was exported meanwhile, with its confirmation and its records, starts
    // nothing.
    let before = world.workload.running();
    let metadata = json!({"name": "copy", "annotations": exported["metadata"]["annotations"]});
    world.user.create(
        RESTORE,
        json!({"metadata": metadata, "spec": exported["spec"]}),
    );
    // Nor does a repair that is left over.
    world.user.create(
        RESTORE,
        json!({"metadata": {"name": "needless"}, "spec": {"clusterName": "c"}}),
    );
    common::check_idle(&world).await?;
    if world.workload.running() != before {
        return Err(Violation::new(
            "plan",
            "a copy of the restore has changed the cluster",
        ));
    }
    user.expendable.lock().extend(before);
    world.user.delete(CLUSTER, "c");
    let kinds = [CLUSTER, MACHINE, KUBEADM_CONFIG, SIM_MACHINE, RESTORE];
    world
        .wait_until("nothing left", TIMEOUT, || {
            common::check_deleted(&world.user, &kinds)
        })
        .await
}

struct User<'a> {
    world: &'a World,
    random: SeededRandom,
    expendable: Expendable,
}

impl User<'_> {
    /// Confirms each plan until a restore has completed, and interferes once. Returns the restore
    /// as it was on the way.
    async fn recover(&self, spec: &Value) -> Result<Arc<Value>, Violation> {
        let user = &self.world.user;
        let deadline = Instant::now() + TIMEOUT;
        let phases = [
            Phase::Preparing,
            Phase::Saving,
            Phase::Fencing,
            Phase::Loading,
        ];
        let mut interference = self
            .random
            .choose(&phases)
            .copied()
            .filter(|_| self.random.one_in(2));
        let mut exported = None;
        while Instant::now() < deadline {
            sleep(
                self.random
                    .between(Duration::from_millis(200), Duration::from_secs(8)),
            )
            .await;
            let Some(object) = user.get(RESTORE, "r") else {
                user.create(RESTORE, json!({"metadata": {"name": "r"}, "spec": spec}));
                continue;
            };
            let Ok(restore) = EtcdRestore::deserialize(&*object) else {
                continue;
            };
            match (
                restore.progress(),
                restore.status.and_then(|status| status.plan),
            ) {
                (Some(progress), _) if progress.phase.is_final() => {
                    return Ok(exported.unwrap_or(object));
                }
                (Some(progress), _)
                    if interference
                        .take_if(|phase| *phase == progress.phase)
                        .is_some() =>
                {
                    let new = progress.machine.filter(|_| self.random.one_in(2));
                    self.world.workload.give_up(new.as_slice());
                    new.map_or_else(
                        || user.delete(RESTORE, "r"),
                        |name| user.delete(MACHINE, &name),
                    );
                }
                (None, Some(plan)) if restore.spec.confirm.as_ref() != Some(&plan.id) => {
                    self.world.workload.give_up(&plan.delete);
                    self.expendable.lock().extend(plan.delete);
                    user.merge(RESTORE, "r", json!({"spec": {"confirm": plan.id}}));
                }
                (Some(progress), _)
                    if progress.phase == Phase::Saving
                        && !self
                            .world
                            .workload
                            .with_etcd(|etcd, running| etcd.has_quorum(running)) =>
                {
                    user.merge(RESTORE, "r", json!({"spec": {"skipSafetySnapshot": true}}));
                }
                _ => exported = Some(object),
            }
        }
        Err(Violation::new(
            "converges",
            format!("the restore has not ended: {:?}", user.get(RESTORE, "r")),
        ))
    }
}
