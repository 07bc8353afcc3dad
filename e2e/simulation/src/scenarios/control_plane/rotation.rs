//! All credentials are rotated. The provider crashes at an effect, and at that moment the user
//! aborts the rotation, moves the cluster, or both. Consecutive seeds try all effects.

use std::time::Duration;

use controlplane_kubeadm::rotation::EFFECTS;
use futures::FutureExt;
use jiff::SignedDuration;
use manager::fault::CrashPosition;
use operations::rotation::{Credential, reason};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{Configuration, TIMEOUT, backed_up, checks::wait_until_updated, common};
use crate::{
    faults::RunSize,
    journal::{Done, Violation},
    kinds::{
        CONFIG_TEMPLATE, DEPLOYMENT, KUBEADM_CONTROL_PLANE, ROTATION, SECRET, SIGNING_REQUEST,
    },
    random::SeededRandom,
    scenario::Scenario,
    scenarios::clusterctl_move,
    store::{items, text},
    world::World,
};

pub(in crate::scenarios) const SCENARIO: Scenario = Scenario {
    name: "rotation",
    size: RunSize {
        calls: 3000,
        events: 900,
        duration: Duration::from_secs(1200),
        instances: 2,
    },
    worlds: EFFECTS.len() as u64 + 1,
    mistakes: Vec::new,
    effects,
    run: |world| run(world).boxed(),
};

fn effects() -> Vec<&'static str> {
    [EFFECTS, &["roll-workers"]].concat()
}

/// Returns how often a rotation of all credentials has an effect, at least.
fn occurrences(effect: &str) -> u64 {
    match effect {
        "record-rotation" => 18,
        "rotate-secret" | "write-rotation-status" => 15,
        "request-snapshot"
        | "rotate-kubeconfig"
        | "publish-authorities"
        | "roll-workers"
        | "evict-pod" => 2,
        _ => 1,
    }
}

async fn run(world: World) -> Done {
    let random = world.random.stream("story");
    let seed = world.random.seed();
    let replicas = if random.one_in(8) { 3 } else { 1 };
    let max_surge = u64::from(replicas == 1 || random.one_in(2));
    let configuration = Configuration {
        replicas,
        max_surge,
        has_health_check: false,
        templates: 0,
    };
    let credentials = backed_up::create(&world, &configuration).credentials;
    backed_up::begin_backups(&world, replicas).await?;
    let user = User {
        world: &world,
        random,
    };
    if seed.is_multiple_of(4) {
        user.wait_a_year().await?;
    }
    let original = credentials.of_control_plane();

    // Six rounds have each effect with each position and each reaction.
    let effect = effects()[usize::try_from(seed % SCENARIO.worlds).unwrap_or_default()];
    let round = seed / SCENARIO.worlds;
    let position = CrashPosition::ALL[usize::from((seed + round / 3) % 2 == 1)];
    let reaction = (seed + round) % 3;
    world
        .faults
        .arm(effect, position, 1 + user.random.below(occurrences(effect)));
    let react = async {
        let has_crashed = || {
            world
                .faults
                .armed()
                .map_or(Ok(()), |crash| Err(format!("there was no {crash}")))
        };
        world
            .wait_until("harness", 2 * TIMEOUT, has_crashed)
            .await?;
        if reaction > 0 {
            world
                .user
                .merge(ROTATION, "c", json!({"spec": {"abort": true}}));
        }
        if reaction < 2 {
            clusterctl_move::with_control_plane(&world, &user.random).await;
        }
        Ok(())
    };
    tokio::try_join!(react, user.rotate())?;

    let is_completed = user.wait_for_end().await? == reason::COMPLETED;
    wait_until_updated(&world, replicas).await?;
    for keyring in credentials.of_control_plane() {
        for (credential, values) in &keyring {
            if values.accepted.len() != 1 || (*values == original[0][credential]) == is_completed {
                return Err(Violation::new(
                    "credentials",
                    format!("the {credential} is wrong after the end"),
                ));
            }
        }
    }
    if is_completed {
        if credentials.trusts_clients_of(original[0][&Credential::ClusterCA].used()) {
            return Err(Violation::new(
                "credentials",
                "the old cluster CA is still trusted",
            ));
        }
        user.wait_for_expiring("the new certificates", str::is_empty)
            .await?;
    }
    if user.random.one_in(4) {
        user.rotate_again().await?;
    }
    if seed.is_multiple_of(4) {
        Ok(())
    } else {
        common::check_idle(&world).await
    }
}

struct User<'a> {
    world: &'a World,
    random: SeededRandom,
}

impl User<'_> {
    /// Returns the reason and the message of the current generation of the rotation.
    fn report(&self) -> (String, String) {
        let rotation = self.world.user.get(ROTATION, "c").unwrap_or_default();
        let current = items(&rotation, "/status/conditions").find(|condition| {
            condition["observedGeneration"] == rotation["metadata"]["generation"]
        });
        current
            .map(|condition| {
                (
                    text(condition, "/reason").to_owned(),
                    text(condition, "/message").to_owned(),
                )
            })
            .unwrap_or_default()
    }

    /// Waits for a reason with a text in its message, or for an abort. Returns whether it was the
    /// former.
    async fn wait_for(&self, wanted: &str, part: &str) -> Result<bool, Violation> {
        let is_aborted = || {
            self.world
                .user
                .get(ROTATION, "c")
                .is_some_and(|rotation| rotation["spec"]["abort"] == true)
        };
        let is_reported = || match self.report() {
            (reason, message) if is_aborted() || reason == wanted && message.contains(part) => {
                Ok(())
            }
            other => Err(format!(
                "the rotation reports {other:?}, and not {wanted} with {part:?}"
            )),
        };
        self.world
            .wait_until("converges", TIMEOUT, is_reported)
            .await
            .map(|()| !is_aborted())
    }

    /// Returns the last reason. A rotation that is aborted before its start remains blocked.
    async fn wait_for_end(&self) -> Result<String, Violation> {
        let has_ended = || match self.report() {
            (reason, _) if [reason::COMPLETED, reason::ABORTED].contains(&reason.as_str()) => {
                Ok(())
            }
            (_, message) if message.contains("no rotation starts") => Ok(()),
            other => Err(format!("the rotation reports {other:?}")),
        };
        self.world
            .wait_until("converges", 2 * TIMEOUT, has_ended)
            .await
            .map(|()| self.report().0)
    }

    /// Starts the rotation, and removes one obstacle on its way.
    async fn rotate(&self) -> Done {
        let user = &self.world.user;
        let obstacle = self.random.below(6);
        let pin = |hashes: Value| {
            let join = json!({
                "discovery": {
                    "bootstrapToken": {
                        "caCertHashes": hashes,
                        "apiServerEndpoint": "10.0.0.1:6443",
                    },
                },
            });
            user.merge(
                CONFIG_TEMPLATE,
                "md",
                json!({"spec": {"template": {"spec": {"joinConfiguration": join}}}}),
            );
        };
        let pause_workers =
            |is_paused: bool| user.merge(DEPLOYMENT, "md", json!({"spec": {"paused": is_paused}}));
        pin(json!((obstacle == 0).then_some(["sha256:00"])));
        pause_workers(obstacle == 1);
        let target = if obstacle == 2 { "Trust" } else { "Drop" };
        let spec = json!({"serial": 1, "credentials": Credential::ALL, "target": target});
        let before = user.get(SECRET, "c-etcd").unwrap_or_default();
        user.create(ROTATION, json!({"metadata": {"name": "c"}, "spec": spec}));
        match obstacle {
            0 => {
                _ = self
                    .wait_for(reason::BLOCKED, "KubeadmConfigTemplate md")
                    .await?;
            }
            1 => {
                _ = self
                    .wait_for(reason::BLOCKED, "MachineDeployment md is paused")
                    .await?;
            }
            2 if self.wait_for(reason::TARGET_REACHED, "Trust").await? => {
                self.revert_secret(&before).await?;
            }
            _ => {}
        }
        pin(Value::Null);
        pause_workers(false);
        user.merge(ROTATION, "c", json!({"spec": {"target": "Drop"}}));
        Ok(())
    }

    /// A tool writes the original Secret again while the rotation waits, and once more after the
    /// rotation has corrected it.
    async fn revert_secret(&self, original: &Value) -> Done {
        let user = &self.world.user;
        let is_aborted = || {
            user.get(ROTATION, "c")
                .is_some_and(|rotation| rotation["spec"]["abort"] == true)
        };
        while !is_aborted() && self.report().0 != reason::CREDENTIALS_WRONG {
            user.merge(SECRET, "c-etcd", json!({"data": original["data"]}));
            sleep(Duration::from_secs(200)).await;
        }
        if self.wait_for(reason::CREDENTIALS_WRONG, "c-etcd").await? {
            let before = self.world.workload.running();
            user.merge(ROTATION, "c", json!({"spec": {"target": "Drop"}}));
            sleep(Duration::from_secs(300)).await;
            if self.world.workload.running() != before {
                return Err(Violation::new(
                    "credentials",
                    "a Machine was replaced while a Secret was wrong",
                ));
            }
        }
        user.merge(
            SECRET,
            "c-etcd",
            json!({"metadata": {"annotations": {"controlplane.cluster.x-k8s.io/overwrite": ""}}}),
        );
        Ok(())
    }

    /// The next rotation is deleted on its way, and applied again.
    async fn rotate_again(&self) -> Done {
        let user = &self.world.user;
        let spec = json!({"serial": 2, "credentials": ["EtcdCA"], "target": "Drop", "abort": null});
        user.merge(ROTATION, "c", json!({"spec": spec}));
        sleep(
            self.random
                .between(Duration::ZERO, Duration::from_secs(200)),
        )
        .await;
        let spec = user
            .get(ROTATION, "c")
            .map(|rotation| rotation["spec"].clone());
        user.delete(ROTATION, "c");
        sleep(
            self.random
                .between(Duration::ZERO, Duration::from_secs(200)),
        )
        .await;
        user.create(ROTATION, json!({"metadata": {"name": "c"}, "spec": spec}));
        self.wait_for(reason::COMPLETED, "").await.map(drop)
    }

    /// The serving certificate of the worker ends, and its kubelet does not get a new client
    /// certificate.
    async fn wait_a_year(&self) -> Done {
        let spec = json!({
            "request": "",
            "signerName": "kubernetes.io/kube-apiserver-client-kubelet",
            "username": "system:node:worker-1",
        });
        self.world.workload.store().within("").create(
            SIGNING_REQUEST,
            json!({"metadata": {"name": "r"}, "spec": spec}),
        );
        self.world
            .journal
            .clock()
            .skip(SignedDuration::from_hours(330 * 24));
        let lines = [
            "Kubelet of Node worker-1 expires",
            "KubeletClient of Node worker-1 is not renewed",
        ];
        self.wait_for_expiring("the worker", |message| {
            lines.iter().all(|line| message.contains(line))
        })
        .await
    }

    async fn wait_for_expiring(&self, subject: &str, is_right: impl Fn(&str) -> bool) -> Done {
        let is_reported = || {
            let control_plane = self
                .world
                .user
                .get(KUBEADM_CONTROL_PLANE, "cp")
                .unwrap_or_default();
            let expiring = items(&control_plane, "/status/conditions")
                .find(|condition| condition["type"] == "CertificatesExpiring");
            let message = expiring
                .map(|condition| text(condition, "/message"))
                .unwrap_or_default();
            is_right(message)
                .then_some(())
                .ok_or_else(|| format!("{message:?} is wrong about {subject}"))
        };
        self.world.wait_until("expiry", TIMEOUT, is_reported).await
    }
}
