//! The bootstrap provider: a cluster whose control plane machines are created at the same time,
//! with workers and with machines that boot after their token has expired.

use std::{sync::Arc, time::Duration};

use bootstrap_kubeadm::config::Settings;
use futures::FutureExt;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::checks;
use crate::{
    faults::RunSize,
    journal::Violation,
    kinds::{CLUSTER, CONFIG_MAP, KUBEADM_CONFIG, MACHINE, SECRET, SIM_CLUSTER, SIM_MACHINE},
    models::{infrastructure::Infrastructure, kubeconfig::Kubeconfig},
    random::SeededRandom,
    scenario::Scenario,
    store::{Store, flag, is_true, items, text},
    world::World,
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "bootstrap",
    size: RunSize {
        calls: 200,
        events: 120,
        duration: Duration::from_secs(200),
        instances: 2,
    },
    worlds: 30,
    effects: || bootstrap_kubeadm::config::EFFECTS.to_vec(),
    mistakes: Vec::new,
    run: |world| run(world).boxed(),
};

/// Time limit for each step: longer than the maximum backoff and the slowest machine together.
const TIMEOUT: Duration = Duration::from_secs(50 * 60);
const TOKEN_TTL: Duration = Duration::from_secs(15 * 60);
/// Creation time of the slowest machine. Longer than the life of a token.
const SLOW_MACHINE: Duration = Duration::from_secs(25 * 60);

async fn run(world: World) -> Result<(), Violation> {
    let random = world.random.stream("story");
    let infrastructure = Infrastructure::new(
        world.store("infrastructure"),
        Arc::clone(&world.workload),
        world.random.stream("infrastructure"),
        SLOW_MACHINE,
    );
    world.start_controller("infrastructure", infrastructure);
    world.start_controller(
        "kubeconfig",
        Kubeconfig {
            store: world.store("kubeconfig"),
        },
    );
    checks::add_object_checks(&world, &[KUBEADM_CONFIG]);
    world.start_provider(
        bootstrap_kubeadm::IDENTITY,
        Arc::new(|manager, _| {
            bootstrap_kubeadm::register(
                manager,
                Settings {
                    token_ttl: TOKEN_TTL,
                },
                10,
            );
        }),
    );
    let machines = create_cluster(&world.user, &random);
    interfere(&world, &random, &machines).await;
    world
        .wait_until("converges", TIMEOUT, || {
            match world.workload.failed_host() {
                Some(host) => Err(format!("host {host} cannot join")),
                None => check_nodes(&world.user),
            }
        })
        .await?;
    checks::check_idle(&world).await?;
    check_owners_are_restored(&world, &random).await?;
    world.user.delete(CLUSTER, "c");
    let kinds = [
        CLUSTER,
        MACHINE,
        KUBEADM_CONFIG,
        SIM_CLUSTER,
        SIM_MACHINE,
        SECRET,
        CONFIG_MAP,
    ];
    world
        .wait_until("nothing left", TIMEOUT, || {
            checks::check_deleted(&world.user, &kinds)
        })
        .await
}

/// Creates the objects of a cluster. Returns the names of its machines.
fn create_cluster(user: &Store, random: &SeededRandom) -> Vec<String> {
    user.create(SIM_CLUSTER, json!({"metadata": {"name": "c"}, "spec": {}}));
    user.create(
        CLUSTER,
        json!({
            "metadata": {"name": "c"},
            "spec": {"infrastructureRef": SIM_CLUSTER.reference("c")},
        }),
    );
    let control_planes = 1 + random.below(3);
    let workers = random.below(3);
    let names = (0..control_planes)
        .map(|number| format!("cp-{number}"))
        .chain((0..workers).map(|number| format!("w-{number}")));
    let names: Vec<_> = names.collect();
    for name in &names {
        let labels = if name.starts_with("cp") {
            json!({"cluster.x-k8s.io/control-plane": ""})
        } else {
            json!({})
        };
        let mut config = json!({"metadata": {"name": name}});
        // Workers need no spec. ECDSA keys are generated faster than RSA keys.
        if name.starts_with("cp") {
            config["spec"] = json!({"clusterConfiguration": {"encryptionAlgorithm": "ECDSA-P256"}});
        }
        user.create(KUBEADM_CONFIG, config);
        user.create(SIM_MACHINE, json!({"metadata": {"name": name}, "spec": {}}));
        let spec = json!({
            "clusterName": "c", "version": "v1.34.5",
            "bootstrap": {"configRef": KUBEADM_CONFIG.reference(name)},
            "infrastructureRef": SIM_MACHINE.reference(name),
        });
        user.create(
            MACHINE,
            json!({"metadata": {"name": name, "labels": labels}, "spec": spec}),
        );
    }
    names
}

/// In some worlds, a user does something while the cluster is created.
async fn interfere(world: &World, random: &SeededRandom, machines: &[String]) {
    sleep(random.between(Duration::ZERO, Duration::from_secs(60))).await;
    match random.below(6) {
        0 => {
            world
                .pause(random.between(Duration::from_secs(1), Duration::from_secs(200)))
                .await;
        }
        // Deletes a machine before its first boot. If it held the init lock, another one must take
        // it over. A machine that is a member of etcd could take its quorum away, which no provider
        // can repair.
        1 => {
            if let Some(name) = random.choose(machines).filter(|name| !name.ends_with("-0")) {
                let is_provisioned = world.user.get(MACHINE, name).is_some_and(|machine| {
                    flag(&machine, "/status/initialization/infrastructureProvisioned")
                });
                if !is_provisioned && !world.workload.has_host(name) {
                    world.workload.cancel(name);
                    world.user.delete(MACHINE, name);
                }
            }
        }
        // Deletes bootstrap data that no machine has read.
        2 => {
            if let Some(name) = random
                .choose(machines)
                .filter(|name| !world.workload.has_host(name))
            {
                world.user.delete(SECRET, name);
            }
        }
        _ => {}
    }
}

/// Removes the owner references of all bootstrap data, and waits until they are restored. Secrets
/// are not watched.
async fn check_owners_are_restored(world: &World, random: &SeededRandom) -> Result<(), Violation> {
    let bootstrap_data = || {
        let configs = world.user.list(KUBEADM_CONFIG);
        let secrets = configs
            .iter()
            .filter_map(|config| world.user.get(SECRET, text(config, "/metadata/name")));
        secrets.collect::<Vec<_>>()
    };
    for secret in bootstrap_data() {
        let patch = json!({"metadata": {"ownerReferences": null}});
        world
            .user
            .merge(SECRET, text(&secret, "/metadata/name"), patch);
    }
    world.faults.set_suspended(true);
    let restored = checks::check_owners_return(world, random, || {
        let is_orphan =
            |secret: &&Arc<Value>| items(secret, "/metadata/ownerReferences").next().is_none();
        match bootstrap_data().iter().find(is_orphan) {
            Some(secret) => Err(format!(
                "Secret {} has no owner",
                text(secret, "/metadata/name")
            )),
            None => Ok(()),
        }
    })
    .await;
    world.faults.set_suspended(false);
    restored
}

/// Whether all machines have nodes.
fn check_nodes(store: &Store) -> Result<(), String> {
    for machine in store.list(MACHINE) {
        if text(&machine, "/status/nodeRef/name").is_empty() {
            return Err(format!(
                "Machine {} has no node",
                text(&machine, "/metadata/name")
            ));
        }
    }
    for config in store.list(KUBEADM_CONFIG) {
        if !is_true(&config, "Ready") {
            return Err(format!(
                "KubeadmConfig {} is not ready",
                text(&config, "/metadata/name")
            ));
        }
    }
    Ok(())
}
