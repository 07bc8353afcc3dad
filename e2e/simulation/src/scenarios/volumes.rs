//! Volumes for pods, in a cluster whose administrator asks for too much and for those of others.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use dcs_controller::controllers::volumes::{DRIVER, EFFECTS};
use dcs_proto::{owner, v1};
use futures::FutureExt;
use manager::fault::CrashPosition;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{checks, clusterctl_move, dcs};
use crate::{
    faults::RunSize,
    journal::{Done, Violation},
    kinds::{ATTACHMENT, CLAIM, DCS_CLUSTER, DCS_MACHINE, MACHINE, VOLUME},
    models::{
        Model,
        kubeconfig::Kubeconfig,
        site::{Defect, NEIGHBOUR, Site, Surprise},
        storage::{POD_NODE, Storage, node_of},
    },
    random::SeededRandom,
    scenario::Scenario,
    store::{Kind, Store, annotation, flag, is_deleting, is_true, text},
    world::World,
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "volumes",
    size: RunSize {
        calls: 900,
        events: 350,
        duration: Duration::from_secs(600),
        instances: 2,
    },
    worlds: 2 * EFFECTS.len() as u64,
    mistakes: Vec::new,
    effects: || EFFECTS.to_vec(),
    run: |world| run(world).boxed(),
};

const TIMEOUT: Duration = Duration::from_secs(3600);
const LIMIT_GB: u64 = 30;
const EVENTS: usize = 16;
/// The methods of the adapter that volumes need.
const METHODS: [&str; 8] = [
    "AttachVolume",
    "CreateVolume",
    "DeleteVolume",
    "DetachVolume",
    "FindVolumes",
    "GetMachine",
    "GrowDisk",
    "MarkVolume",
];
const SURPRISES: [Surprise; 3] = [
    Surprise::UnknownError,
    Surprise::FailedTask,
    Surprise::NoEffect,
];
/// URN and serial number of a volume of another team.
const FOREIGN: &str = "urn:volumes:foreign";

/// Switches volumes on, and starts the models of Kubernetes.
pub(super) fn start(world: &World, site: &Arc<Site>, total_gb: u64) -> Storage {
    Kubeconfig {
        store: world.store("kubeconfig"),
    }
    .step();
    set_limit(&world.user, total_gb);
    let store = world.workload.store();
    let storage = Storage {
        claims: store.within("default"),
        cluster: store.within(""),
        site: Arc::clone(site),
    };
    world.start_controller("storage", storage.clone());
    storage
}

fn set_limit(store: &Store, total_gb: u64) {
    let volumes = json!({"datastores": ["ds"], "totalGB": total_gb});
    store.merge(DCS_CLUSTER, "c", json!({"spec": {"volumes": volumes}}));
}

/// Creates a cluster with the worker `w`, beside a volume of another team.
async fn create_cluster(world: &mut World, random: &SeededRandom) -> Result<Storage, Violation> {
    let site = dcs::start(world);
    checks::add_object_checks(world, &[DCS_CLUSTER]);
    dcs::create_cluster(world, random, Some(false))?;
    dcs::create_machine(&world.user, "w");
    let storage = start(world, &site, LIMIT_GB);
    world
        .wait_until("converges", TIMEOUT, || dcs::check_machines(&world.user))
        .await?;
    add_foreign_volume(&site);
    Ok(storage)
}

async fn run(mut world: World) -> Done {
    let random = world.random.stream("story");
    // Consecutive seeds try each crash point.
    let point = usize::try_from(world.random.seed() % SCENARIO.worlds).unwrap_or_default();
    let effect = EFFECTS[point / 2];
    world.faults.arm(effect, CrashPosition::ALL[point % 2], 1);
    let storage = create_cluster(&mut world, &random).await?;
    let surprise = random.choose(&SURPRISES).copied();
    let unplug_defect = match random.below(6) {
        0 => Some(Defect::NoHotUnplug),
        1 | 2 => surprise.map(Defect::HotUnplug),
        _ => None,
    };
    let checked = Arc::clone(&storage.site);
    let store = world.user.clone();
    world
        .journal
        .add_check(move || checked.check(&[]).and(check_limit(&checked, &store)));
    let mut story = Story {
        world: &world,
        storage,
        random,
        kept: BTreeSet::new(),
        unplug_defect,
    };
    story.repair_site();
    story.reach(effect).await?;
    for number in 0..EVENTS {
        if number % 4 == 0 {
            story.draw_surprise();
        }
        story.draw(&format!("n-{number}")).await;
        sleep(
            story
                .random
                .between(Duration::ZERO, Duration::from_secs(25)),
        )
        .await;
    }
    story.storage.claims.delete(CLAIM, "thief");
    set_limit(&world.user, 100 * LIMIT_GB);
    story.repair_site();
    if unplug_defect.is_some() {
        story.wait_for_detachments().await?;
        for worker in story.workers() {
            story.replace(&worker, &format!("{worker}-next"));
        }
    }
    story.converge().await?;
    checks::check_idle(&world).await
}

fn add_foreign_volume(site: &Site) {
    let owner = v1::Owner {
        resource: owner::pod_volumes(NEIGHBOUR, "c"),
        ..Default::default()
    };
    let volume = v1::Volume {
        urn: FOREIGN.to_owned(),
        serial: FOREIGN.to_owned(),
        // It even has the name of one of this cluster.
        name: "c-35a8bebef8f4-pvc-foreign".to_owned(),
        usable: true,
        owner: Some(owner),
        ..Default::default()
    };
    site.change_volumes(|volumes| volumes.insert(FOREIGN.to_owned(), volume));
}

fn check_limit(site: &Site, store: &Store) -> Done {
    let used: u64 =
        site.change_volumes(|volumes| volumes.values().map(|volume| volume.size_gib).sum());
    let limit = store
        .get(DCS_CLUSTER, "c")
        .and_then(|infra| infra["spec"]["volumes"]["totalGB"].as_u64());
    match limit {
        Some(limit) if used > limit => {
            Err(Violation::new("limit", format!("{used} of {limit} GB")))
        }
        _ => Ok(()),
    }
}

/// Removes an object as a restore of etcd does.
fn erase(store: &Store, kind: Kind, name: &str) {
    store.merge(kind, name, json!({"metadata": {"finalizers": null}}));
    store.delete(kind, name);
}

struct Story<'a> {
    world: &'a World,
    storage: Storage,
    random: SeededRandom,
    /// Volumes that must remain without a claim.
    kept: BTreeSet<String>,
    /// How running VMs keep their volumes, for the whole story.
    unplug_defect: Option<Defect>,
}

impl Story<'_> {
    fn repair_site(&self) {
        self.storage.site.repair();
        if let Some(defect) = self.unplug_defect {
            self.storage.site.add_defect(defect);
        }
    }

    /// Ends the last surprise, and lets the site fail at another method.
    fn draw_surprise(&self) {
        self.repair_site();
        let method = self.random.choose(&METHODS);
        if let Some((method, how)) = method.zip(self.random.choose(&SURPRISES)) {
            self.storage
                .site
                .add_defect(Defect::Surprises(method, *how));
        }
    }

    /// Core Cluster API stops no VM before its attachments have ended.
    async fn wait_for_detachments(&self) -> Done {
        let have_ended = || {
            let attachments = self.storage.cluster.list(ATTACHMENT);
            let left = attachments.iter().find(|found| is_deleting(found));
            left.map_or(Ok(()), |left| Err(format!("{left} remains")))
        };
        self.world
            .wait_until("attachments end", TIMEOUT, have_ended)
            .await
    }

    fn workers(&self) -> Vec<String> {
        let machines = self.world.user.list(MACHINE);
        let staying = machines.iter().filter(|machine| !is_deleting(machine));
        staying
            .map(|machine| text(machine, "/metadata/name").to_owned())
            .filter(|name| name != "m-0")
            .collect()
    }

    fn replace(&self, worker: &str, successor: &str) {
        self.world.user.delete(MACHINE, worker);
        dcs::create_machine(&self.world.user, successor);
        let claims = &self.storage.claims;
        for claim in claims
            .list(CLAIM)
            .iter()
            .filter(|claim| node_of(claim) == worker)
        {
            claims.merge(
                CLAIM,
                text(claim, "/metadata/name"),
                annotation(POD_NODE, successor),
            );
        }
    }

    async fn move_cluster(&self) {
        self.storage.site.change_volumes(|volumes| {
            for mark in volumes
                .values_mut()
                .filter_map(|volume| volume.owner.as_mut())
            {
                mark.management_cluster = "source".to_owned();
            }
        });
        clusterctl_move::run(self.world, &self.random, true).await;
    }

    /// Serves a first claim, and then causes an effect that the drawn events can miss.
    async fn reach(&self, effect: &str) -> Done {
        let claims = &self.storage.claims;
        self.storage.create_claim("first", 1, "w");
        self.converge().await?;
        match effect {
            "volumes-attach" => self.crowd().await?,
            "volumes-delete" => claims.delete(CLAIM, "first"),
            "volumes-grow" => self.expand(&claims.get(CLAIM, "first").unwrap_or_default()),
            "volumes-mark" => self.move_cluster().await,
            _ => {}
        }
        Ok(())
    }

    /// Attaches and releases more volumes than one VM may get calls in half a minute.
    async fn crowd(&self) -> Done {
        let names: Vec<_> = (0..15).map(|number| format!("many-{number}")).collect();
        for name in &names {
            self.storage.create_claim(name, 1, "w");
        }
        self.converge().await?;
        for name in &names {
            self.storage.claims.delete(CLAIM, name);
        }
        Ok(())
    }

    async fn converge(&self) -> Done {
        self.world
            .wait_until("converges", TIMEOUT, || self.check())
            .await
    }

    fn expand(&self, claim: &Value) {
        let requests = json!({"storage": format!("{}Gi", requested(claim) + 5)});
        self.storage.claims.merge(
            CLAIM,
            text(claim, "/metadata/name"),
            json!({"spec": {"resources": {"requests": requests}}}),
        );
    }

    /// Plays one event. What it creates has the name `new`.
    async fn draw(&mut self, new: &str) {
        let Storage {
            claims, cluster, ..
        } = &self.storage;
        let node = self
            .random
            .choose(&self.workers())
            .cloned()
            .unwrap_or_default();
        let claim = self
            .random
            .choose(&claims.list(CLAIM))
            .cloned()
            .unwrap_or_default();
        let name = text(&claim, "/metadata/name");
        let bound = text(&claim, "/spec/volumeName");
        let volume = cluster
            .get(VOLUME, bound)
            .filter(|_| !bound.is_empty() && name != "thief");
        match (self.random.below(14), volume) {
            (0..=2, Some(_)) => claims.merge(CLAIM, name, annotation(POD_NODE, node)),
            (3 | 4, Some(_)) => self.expand(&claim),
            (5, _) if !name.is_empty() => claims.delete(CLAIM, name),
            (6, _) => self.replace(&node, new),
            (7, _) if dcs::check_machines(&self.world.user).is_ok() => {
                self.move_cluster().await;
            }
            // A snapshot has the pod on another Node.
            (8, Some(_)) if node != node_of(&claim) => {
                claims.merge(CLAIM, name, annotation(POD_NODE, node.as_str()));
                erase(cluster, ATTACHMENT, bound);
                self.storage.attach(bound, &node);
                cluster.merge_status(ATTACHMENT, bound, json!({"attached": true}));
            }
            // A snapshot is older than the claim.
            (9, Some(volume)) => {
                self.kept
                    .insert(text(&volume, "/spec/csi/volumeHandle").to_owned());
                erase(cluster, ATTACHMENT, bound);
                erase(cluster, VOLUME, bound);
                erase(claims, CLAIM, name);
            }
            (10, _) => self.steal(&node),
            _ => self
                .storage
                .create_claim(new, 1 + self.random.below(12), &node),
        }
    }

    fn steal(&self, node: &str) {
        let spec = json!({
            "csi": {"driver": DRIVER, "volumeHandle": FOREIGN},
            "capacity": {"storage": "1Gi"},
            "claimRef": {"name": "thief", "namespace": "default"},
            "persistentVolumeReclaimPolicy": "Delete",
        });
        self.storage.cluster.create(
            VOLUME,
            json!({"metadata": {"name": "stolen"}, "spec": spec}),
        );
        self.storage.claims.create(
            CLAIM,
            json!({"metadata": {"name": "thief", "annotations": {POD_NODE: node}}}),
        );
    }

    /// Each pod has its volume in its size, and the site has no others than the kept ones.
    fn check(&self) -> Result<(), String> {
        let Storage {
            claims,
            cluster,
            site,
        } = &self.storage;
        let user = &self.world.user;
        dcs::check_machines(user)?;
        let mut left = site.change_volumes(|volumes| volumes.clone());
        for claim in claims.list(CLAIM) {
            let name = text(&claim, "/spec/volumeName");
            let bound = cluster.get(VOLUME, name).unwrap_or_default();
            let volume = left
                .remove(text(&bound, "/spec/csi/volumeHandle"))
                .unwrap_or_default();
            let machine = user.get(DCS_MACHINE, node_of(&claim)).unwrap_or_default();
            let is_served = volume.machine_urns == [text(&machine, "/spec/vmUrn")]
                && volume.size_gib == requested(&claim)
                && volume
                    .owner
                    .as_ref()
                    .is_some_and(|mark| mark.management_cluster != "source")
                && claim["status"]["capacity"] == claim["spec"]["resources"]["requests"]
                && cluster
                    .get(ATTACHMENT, name)
                    .is_some_and(|found| flag(&found, "/status/attached"));
            if !is_served {
                return Err(format!("{claim} has {volume:?}"));
            }
        }
        left.remove(FOREIGN)
            .ok_or("the volume of the neighbour is gone")?;
        let infra = user.get(DCS_CLUSTER, "c").unwrap_or_default();
        if left.keys().ne(&self.kept)
            || cluster.list(VOLUME).len() != claims.list(CLAIM).len()
            || !is_true(&infra, "VolumesReady")
        {
            return Err(format!(
                "{:?} are left, {:?} kept: {}",
                left.keys(),
                self.kept,
                infra["status"]
            ));
        }
        Ok(())
    }
}

fn requested(claim: &Value) -> u64 {
    text(claim, "/spec/resources/requests/storage")
        .trim_end_matches("Gi")
        .parse()
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::testing::play;

    #[test]
    fn a_mark_that_fails_is_not_repeated_after_each_task() {
        play(async |mut world| {
            let random = world.random.stream("story");
            let storage = create_cluster(&mut world, &random).await?;
            let story = Story {
                world: &world,
                storage,
                random,
                kept: BTreeSet::new(),
                unplug_defect: None,
            };
            story.storage.create_claim("first", 1, "w");
            story.converge().await?;
            let defect = Defect::Surprises("MarkVolume", Surprise::UnknownError);
            story.storage.site.add_defect(defect);
            story.move_cluster().await;
            // The site reports a volume that gets too many calls meanwhile.
            for number in 0..12 {
                let name = format!("later-{number}");
                story.storage.create_claim(&name, 1, "w");
                sleep(Duration::from_secs(2)).await;
            }
            story.repair_site();
            story.converge().await
        });
    }
}
