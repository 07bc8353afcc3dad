//! The control plane provider: control planes are scaled, upgraded, paused, misconfigured and
//! repaired, and lose machines, statuses and owner references.

use std::{sync::Arc, time::Duration};

use cluster_api::labels::{CERTIFICATES_EXPIRY, REMEDIATE_MACHINE};
use controlplane_kubeadm::{api::names::SERVED, controlplane::Settings};
use etcd::EtcdTimeouts;
use futures::FutureExt;
use serde_json::{Value, json};
use tokio::time::sleep;

use self::checks::{check_finalizer, is_initialized, wait_until_healthy, wait_until_updated};
use super::{checks as common, clusterctl_move, user};
use crate::{
    faults::RunSize,
    journal::Violation,
    kinds::{
        self, CLUSTER, DEFINITION, KUBEADM_CONFIG, KUBEADM_CONTROL_PLANE, MACHINE, SECRET,
        SIM_CLUSTER, SIM_MACHINE, SIM_TEMPLATE,
    },
    models::{
        bootstrap::Bootstrap,
        credentials::Credentials,
        health_check::HealthCheck,
        infrastructure::{FAILED_HOST, Infrastructure, NO_VM},
        pods::ModelPods,
        workload::Defect,
    },
    random::SeededRandom,
    scenario::Scenario,
    store::{Store, at, flag, is_deleting, items, text},
    world::World,
};

mod backed_up;
mod checks;
mod mistakes;
pub(crate) mod operations;
pub(super) mod recovery;
pub(super) mod rotation;
#[cfg(test)]
mod tests;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "control-plane",
    size: RunSize {
        calls: 900,
        events: 450,
        duration: Duration::from_secs(700),
        instances: 2,
    },
    worlds: 30,
    mistakes: || mistakes::ALL.iter().map(|(name, _)| *name).collect(),
    effects: || controlplane_kubeadm::controlplane::EFFECTS.to_vec(),
    run: |world| run(world).boxed(),
};

/// Time limit for one change of the control plane, which can replace several machines one after the
/// other.
const TIMEOUT: Duration = Duration::from_secs(90 * 60);
/// Creation time of the slowest machine. Longer than the periods of health checks and the backoffs.
const SLOW_MACHINE: Duration = Duration::from_secs(6 * 60);

/// The current settings of the control plane.
struct Configuration {
    replicas: u64,
    /// Must be 1 with fewer than three replicas.
    max_surge: u64,
    /// Whether a `MachineHealthCheck` exists. Without one, no machine fails.
    has_health_check: bool,
    /// Number of infrastructure templates that were created.
    templates: u64,
}

async fn run(world: World) -> Result<(), Violation> {
    let random = world.random.stream("story");
    let max_surge = u64::from(!random.one_in(3));
    let replicas = if max_surge == 0 {
        3
    } else {
        *random.choose(&[1, 1, 3]).unwrap_or(&1)
    };
    let mut configuration = Configuration {
        replicas,
        max_surge,
        has_health_check: !random.one_in(3),
        templates: 0,
    };
    start(&world, &configuration, None);
    create_cluster(&world.user, &configuration, random.one_in(2));
    if random.one_in(6) {
        delete_first_machine(&world, &random).await?;
        // Without a snapshot, a cluster that was reported as initialized can only be deleted.
        let cluster = world.user.get(CLUSTER, "c").unwrap_or_default();
        if flag(&cluster, "/status/initialization/controlPlaneInitialized")
            && world.user.list(MACHINE).is_empty()
        {
            return delete_cluster(&world).await;
        }
    }
    for _ in 0..=random.below(2) {
        wait_until_updated(&world, configuration.replicas).await?;
        change(&world, &random, &mut configuration).await?;
    }
    user::make_mistakes(&world, mistakes::ALL, &configuration.replicas).await?;
    wait_until_healthy(&world, configuration.replicas).await?;
    common::check_idle(&world).await?;
    let user = user::User {
        world: &world,
        random,
    };
    if user.random.one_in(2) {
        mistakes::delete_only_machine(&user).await?;
    }
    // Users delete their manifests in any order.
    if user.random.one_in(2) {
        user.delete(
            KUBEADM_CONTROL_PLANE,
            "cp",
            kube_model::Propagation::Background,
        );
    }
    delete_cluster(&world).await
}

async fn delete_cluster(world: &World) -> Result<(), Violation> {
    world.user.delete(CLUSTER, "c");
    let kinds = [
        CLUSTER,
        KUBEADM_CONTROL_PLANE,
        MACHINE,
        KUBEADM_CONFIG,
        SIM_CLUSTER,
        SIM_MACHINE,
        SECRET,
    ];
    world
        .wait_until("nothing left", TIMEOUT, || {
            common::check_deleted(&world.user, &kinds)
        })
        .await
}

/// Starts the models, the checks and the provider.
fn start(world: &World, configuration: &Configuration, credentials: Option<Arc<Credentials>>) {
    let workload = &world.workload;
    workload.set_managed();
    let infrastructure = Infrastructure::new(
        world.store("infrastructure"),
        Arc::clone(workload),
        world.random.stream("infrastructure"),
        SLOW_MACHINE,
    );
    world.start_controller("infrastructure", infrastructure);
    world.start_controller(
        "bootstrap",
        Bootstrap::new(world.store("bootstrap"), workload.store()),
    );
    if configuration.has_health_check {
        let health_check = HealthCheck::new(world.store("health checks"), Arc::clone(workload));
        world.start_controller("health checks", health_check);
    }
    // The provider reads the version of a kind from its definition.
    world
        .user
        .within("")
        .create(DEFINITION, kinds::kubeadm_config());
    common::add_object_checks(world, &[KUBEADM_CONTROL_PLANE, kinds::ROTATION]);
    let store = world.store("checks");
    let reported = Arc::clone(workload);
    world.journal.add_check(move || {
        if is_initialized(&store) {
            reported.set_known();
        }
        check_finalizer(&store)
    });
    let workload = Arc::clone(workload);
    world.start_provider(
        controlplane_kubeadm::IDENTITY,
        Arc::new(move |manager, network| {
            let settings = Settings {
                concurrency: 4,
                grace_period: Duration::from_secs(300),
                etcd: EtcdTimeouts::default(),
            };
            let pods = ModelPods {
                network: Arc::clone(network),
                workload: Arc::clone(&workload),
                credentials: credentials.clone(),
            };
            controlplane_kubeadm::register(
                manager,
                settings,
                Arc::new(pods.clone()),
                Arc::new(pods),
            );
        }),
    );
}

/// Creates the objects of a cluster. With labels, its Machines and the infrastructure template have
/// one.
fn create_cluster(user: &Store, configuration: &Configuration, with_labels: bool) {
    let metadata = |labels: Value| {
        if with_labels {
            json!({"labels": labels})
        } else {
            json!({})
        }
    };
    let template = json!({"metadata": metadata(json!({"disk": "fast"})), "spec": {}});
    user.create(
        SIM_TEMPLATE,
        json!({"metadata": {"name": "t"}, "spec": {"template": template}}),
    );
    user.create(SIM_CLUSTER, json!({"metadata": {"name": "c"}, "spec": {}}));
    user.create(
        CLUSTER,
        json!({
            "metadata": {"name": "c"},
            "spec": {
                "infrastructureRef": SIM_CLUSTER.reference("c"),
                "controlPlaneRef": KUBEADM_CONTROL_PLANE.reference("cp"),
            },
        }),
    );
    let strategy =
        json!({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": configuration.max_surge}});
    user.create(
        KUBEADM_CONTROL_PLANE,
        json!({"metadata": {"name": "cp"}, "spec": {
            "replicas": configuration.replicas, "version": "v1.34.5", "rollout": {"strategy": strategy},
            // ECDSA keys are generated faster than RSA keys.
            "kubeadmConfigSpec": {"clusterConfiguration": {"encryptionAlgorithm": "ECDSA-P256"}},
            "machineTemplate": {
                "metadata": metadata(json!({"team": "a"})),
                "spec": {"infrastructureRef": SIM_TEMPLATE.reference("t")},
            },
        }}),
    );
}

/// A user deletes the first Machine while it creates the cluster.
async fn delete_first_machine(world: &World, random: &SeededRandom) -> Result<(), Violation> {
    sleep(random.between(Duration::from_secs(1), Duration::from_secs(40))).await;
    let machines = world.user.list(MACHINE);
    let Some(first) = machines.first().filter(|_| !is_initialized(&world.user)) else {
        return Ok(());
    };
    let name = text(first, "/metadata/name");
    world.workload.set_expendable(name);
    world.user.delete(MACHINE, name);
    let has_successor = || {
        world
            .user
            .list(MACHINE)
            .iter()
            .any(|machine| text(machine, "/metadata/name") != name)
    };
    let is_decided = || has_successor() || mistakes::refuses_empty_cluster(&world.user);
    world
        .wait_until("converges", TIMEOUT, || {
            is_decided()
                .then_some(())
                .ok_or("no Machine follows".into())
        })
        .await?;
    // The provider may have seen a Node before it saw the deletion.
    if !has_successor() {
        if !world
            .journal
            .entries()
            .iter()
            .any(|entry| entry.action == format!("create nodes/{name}"))
        {
            return Err(Violation::new(
                "converges",
                "a cluster that never had a Node counts as having served",
            ));
        }
        world.user.merge(
            KUBEADM_CONTROL_PLANE,
            "cp",
            json!({"metadata": {"annotations": {SERVED: null}}}),
        );
    }
    Ok(())
}

/// Changes the control plane, or lets a machine fail.
async fn change(
    world: &World,
    random: &SeededRandom,
    configuration: &mut Configuration,
) -> Result<(), Violation> {
    let machines = world.user.list(MACHINE);
    let machine = random
        .choose(&machines)
        .map(|machine| text(machine, "/metadata/name"))
        .unwrap_or_default();
    let has_three = configuration.replicas == 3;
    match random.below(14) {
        0 => {
            let version = if random.one_in(2) {
                "v1.34.6"
            } else {
                "v1.34.7"
            };
            world.user.merge(
                KUBEADM_CONTROL_PLANE,
                "cp",
                json!({"spec": {"version": version}}),
            );
        }
        1 if has_three && configuration.has_health_check => lose_host(world, machine).await?,
        2 if has_three && random.one_in(2) => world.user.delete(MACHINE, machine),
        2 => {
            for machine in &machines {
                world.user.delete(MACHINE, text(machine, "/metadata/name"));
            }
        }
        3 => {
            world
                .pause(random.between(Duration::from_secs(1), Duration::from_secs(200)))
                .await;
        }
        4 => change_labels(world, random).await,
        5 if has_three && configuration.has_health_check => {
            let leader = world.workload.with_etcd(|etcd, _| {
                let leader = etcd
                    .members()
                    .iter()
                    .find(|member| member.id == etcd.leader());
                leader.map(|member| member.host.clone()).unwrap_or_default()
            });
            world.workload.set_defect(&leader, Defect::StoppedKubelet);
        }
        6 | 7 => use_defective_template(world, random, configuration).await,
        8 if configuration.replicas == 1 => lose_statuses(world, random).await?,
        9 if configuration.has_health_check => {
            remediate(world, machine, configuration.replicas).await?;
        }
        10 => lose_owners(world, random).await?,
        11 | 12 => _ = move_during_deletion(world, random, configuration).await?,
        _ => scale(world, configuration),
    }
    // In some worlds, another change or a pause follows before this one is finished.
    if random.one_in(3) {
        sleep(random.between(Duration::from_secs(1), Duration::from_secs(60))).await;
        scale(world, configuration);
    }
    if random.one_in(4) {
        sleep(random.between(Duration::from_secs(1), Duration::from_secs(60))).await;
        world
            .pause(random.between(Duration::from_secs(1), Duration::from_secs(200)))
            .await;
    }
    Ok(())
}

/// Powers a host off. If the kubelet of another one has stopped too, only a user can tell which of
/// them still runs etcd.
async fn lose_host(world: &World, name: &str) -> Result<(), Violation> {
    let workload = &world.workload;
    workload.power_off(name);
    if workload.without_kubelet().is_none() {
        return Ok(());
    }
    let asks_for_help = || {
        let status = world.user.get(MACHINE, name).unwrap_or_default()["status"].to_string();
        let has_advice = status.contains("delete the Machine whose VM is down");
        has_advice.then_some(()).ok_or(status)
    };
    world.wait_until("advice", TIMEOUT, asks_for_help).await?;
    world.user.delete(MACHINE, name);
    Ok(())
}

fn scale(world: &World, configuration: &mut Configuration) {
    if configuration.max_surge == 1 {
        configuration.replicas = if configuration.replicas == 1 { 3 } else { 1 };
        world.user.merge(
            KUBEADM_CONTROL_PLANE,
            "cp",
            json!({"spec": {"replicas": configuration.replicas}}),
        );
    }
}

/// Changes or removes the label of Machines, once or twice.
async fn change_labels(world: &World, random: &SeededRandom) {
    let changes = [
        vec![None],
        vec![Some("a")],
        vec![Some("a"), None],
        vec![None, Some("b")],
    ];
    for team in random.choose(&changes).into_iter().flatten() {
        let labels = json!({"machineTemplate": {"metadata": {"labels": {"team": team}}}});
        world
            .user
            .merge(KUBEADM_CONTROL_PLANE, "cp", json!({"spec": labels}));
        sleep(random.between(Duration::from_secs(1), Duration::from_secs(30))).await;
    }
}

/// Uses a template whose machines do not become healthy, and a correct one after some time.
async fn use_defective_template(
    world: &World,
    random: &SeededRandom,
    configuration: &mut Configuration,
) {
    let defect = *random
        .choose(&["never boots", "no node", "failing API server", NO_VM])
        .unwrap_or(&"never boots");
    use_template(world, configuration, Some(defect));
    sleep(random.between(Duration::from_secs(1), Duration::from_secs(1200))).await;
    use_template(world, configuration, None);
}

/// Moves the cluster while a rollout deletes a machine, and returns the name of that machine.
async fn move_during_deletion(
    world: &World,
    random: &SeededRandom,
    configuration: &mut Configuration,
) -> Result<String, Violation> {
    let user = &world.user;
    let delay_deletions = |value: Value| {
        for machine in user.list(SIM_MACHINE) {
            let patch = json!({"metadata": {"annotations": {FAILED_HOST: value}}});
            user.merge(SIM_MACHINE, text(&machine, "/metadata/name"), patch);
        }
    };
    delay_deletions(json!(""));
    use_template(world, configuration, None);
    // Its etcd member is removed between these two deletions.
    let kind = if random.one_in(3) {
        MACHINE
    } else {
        SIM_MACHINE
    };
    let leaving = || {
        user.list(kind)
            .into_iter()
            .find(|machine| is_deleting(machine))
    };
    world
        .wait_until("converges", TIMEOUT, || {
            leaving().map(drop).ok_or("no machine is deleted".into())
        })
        .await?;
    let name = text(&leaving().unwrap_or_default(), "/metadata/name").to_owned();
    if kind == SIM_MACHINE && random.one_in(2) {
        world.workload.power_off(&name);
    }
    clusterctl_move::attempt(world, random).await;
    delay_deletions(Value::Null);
    Ok(name)
}

/// Gives the control plane a new template.
fn use_template(world: &World, configuration: &mut Configuration, defect: Option<&str>) {
    configuration.templates += 1;
    let name = format!("t-{}", configuration.templates);
    let mut template = world
        .user
        .get(SIM_TEMPLATE, "t")
        .map(|first| first["spec"]["template"].clone());
    if let (Some(template), Some(defect)) = (&mut template, defect) {
        template["spec"]["defect"] = json!(defect);
    }
    world.user.create(
        SIM_TEMPLATE,
        json!({"metadata": {"name": name}, "spec": {"template": template}}),
    );
    let spec = json!({
        "machineTemplate": {"spec": {"infrastructureRef": SIM_TEMPLATE.reference(&name)}},
    });
    world
        .user
        .merge(KUBEADM_CONTROL_PLANE, "cp", json!({"spec": spec}));
}

/// A user marks a Machine for remediation. One of three is replaced. A single one remains and
/// reports the reason.
async fn remediate(world: &World, machine: &str, replicas: u64) -> Result<(), Violation> {
    let mark = |value: Value| json!({"metadata": {"annotations": {REMEDIATE_MACHINE: value}}});
    world.user.merge(MACHINE, machine, mark(json!("")));
    let is_refused = |condition: &Value| {
        condition["type"] == "OwnerRemediated"
            && condition["reason"] == "CannotBeRemediated"
            && !text(condition, "/message").is_empty()
    };
    world
        .wait_until("remediates", TIMEOUT, || {
            match world.user.get(MACHINE, machine) {
                None if replicas == 3 => Ok(()),
                Some(only)
                    if replicas == 1 && items(&only, "/status/conditions").any(is_refused) =>
                {
                    Ok(())
                }
                found => Err(format!(
                    "Machine {machine} of {replicas}: {:?}",
                    found.map(|found| found["status"].clone())
                )),
            }
        })
        .await?;
    if replicas == 1 {
        world.user.merge(MACHINE, machine, mark(Value::Null));
    }
    Ok(())
}

/// Removes owner references or sets an old API version, as a restored backup can have them.
async fn lose_owners(world: &World, random: &SeededRandom) -> Result<(), Violation> {
    world.faults.set_suspended(true);
    // A killed instance restarts in this time.
    sleep(Duration::from_secs(60)).await;
    let control_plane = world
        .user
        .get(KUBEADM_CONTROL_PLANE, "cp")
        .unwrap_or_default();
    let template = text(
        &control_plane,
        "/spec/machineTemplate/spec/infrastructureRef/name",
    );
    let secrets = world.user.list(SECRET).into_iter().filter(|secret| {
        items(secret, "/metadata/ownerReferences")
            .any(|owner| owner["uid"] == control_plane["metadata"]["uid"])
    });
    let owned: Vec<_> = secrets
        .map(|secret| (SECRET, secret))
        .chain(
            world
                .user
                .get(SIM_TEMPLATE, template)
                .map(|found| (SIM_TEMPLATE, found)),
        )
        .collect();
    for (kind, object) in &owned {
        let mut owners: Vec<_> = items(object, "/metadata/ownerReferences")
            .cloned()
            .collect();
        if random.one_in(2) {
            owners.clear();
        }
        for owner in &mut owners {
            let group = text(owner, "/apiVersion")
                .split('/')
                .next()
                .unwrap_or_default();
            owner["apiVersion"] = json!(format!("{group}/v1alpha1"));
        }
        world.user.merge(
            *kind,
            text(object, "/metadata/name"),
            json!({"metadata": {"ownerReferences": owners}}),
        );
    }
    let restored = common::check_owners_return(world, random, || {
        owned.iter().try_for_each(|(kind, object)| {
            let name = text(object, "/metadata/name");
            let owners = world
                .user
                .get(*kind, name)
                .map(|found| found["metadata"]["ownerReferences"].clone());
            let is_restored = owners.as_ref() == Some(&object["metadata"]["ownerReferences"]);
            if is_restored {
                Ok(())
            } else {
                Err(format!("{} {name} has the owners {owners:?}", kind.kind))
            }
        })
    })
    .await;
    world.faults.set_suspended(false);
    restored
}

/// The statuses of a cluster are lost, as in a restored backup, and its API server does not respond
/// for some time.
async fn lose_statuses(world: &World, random: &SeededRandom) -> Result<(), Violation> {
    let has_expiry = |config: &Arc<Value>| {
        at(config, "/metadata/annotations")
            .is_some_and(|annotations| annotations.get(CERTIFICATES_EXPIRY).is_some())
    };
    world
        .wait_until("converges", TIMEOUT, || {
            let all = world.user.list(KUBEADM_CONFIG).iter().all(has_expiry);
            if all {
                Ok(())
            } else {
                Err("a KubeadmConfig has no expiry of certificates".to_owned())
            }
        })
        .await?;
    let outage = random.between(Duration::from_secs(60), Duration::from_secs(1500));
    crate::models::Backend::stop_responding(&*world.workload, outage);
    for kind in [CLUSTER, KUBEADM_CONTROL_PLANE, MACHINE] {
        for object in world.user.list(kind) {
            world
                .user
                .merge_status(kind, text(&object, "/metadata/name"), Value::Null);
        }
    }
    sleep(outage).await;
    Ok(())
}
