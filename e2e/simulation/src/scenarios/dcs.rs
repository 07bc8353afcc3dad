//! The DCS provider: a cluster whose machines have IP addresses and persistent disks of a pool.

use std::{sync::Arc, time::Duration};

use dcs_controller::{
    Concurrency,
    controllers::volumes,
    records::ip_claims::{self, IpClaims},
    site::Sites,
};
use futures::FutureExt;
use kubeadm::{api::spec::EncryptionAlgorithm, pki::Purpose};
use manager::clock::Clock;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{
    checks, clusterctl_move,
    user::{self, User},
};
use crate::{
    faults::RunSize,
    journal::Violation,
    kinds::{ADDRESS, CLUSTER, DCS_CLUSTER, DCS_MACHINE, DCS_POOL, MACHINE, SECRET},
    models::{
        Backend, bootstrap,
        site::{self, PASSWORD, Site},
    },
    random::SeededRandom,
    scenario::Scenario,
    store::{Store, is_deleting, is_true, text},
    world::World,
};

mod bad_site;
mod mistakes;
mod neighbour;
mod steps;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "dcs",
    size: RunSize {
        calls: 1200,
        events: 650,
        duration: Duration::from_secs(900),
        instances: 2,
    },
    worlds: 60,
    mistakes: || mistakes::ALL.iter().map(|(name, _)| *name).collect(),
    effects: || {
        dcs_controller::effects()
            .filter(|effect| !volumes::EFFECTS.contains(effect))
            // The model of core has no add-ons.
            .filter(|effect| !dcs_controller::controllers::add_ons::EFFECTS.contains(effect))
            .collect()
    },
    run: |world| run(world).boxed(),
};

/// Time limit for each step. The provider retries some errors after minutes.
const TIMEOUT: Duration = Duration::from_secs(60 * 60);

async fn run(mut world: World) -> Result<(), Violation> {
    let random = world.random.stream("story");
    let site = start(&mut world);
    if world.random.stream("custom properties").one_in(4) {
        site.add_defect(site::Defect::KeepsNoVolumeMarks);
    }
    checks::add_object_checks(&world, &[DCS_CLUSTER, DCS_MACHINE, DCS_POOL]);
    let machines = create_cluster(&world, &random, None)?;
    let addresses: Vec<_> = (0..=machines.len()).map(address).collect();
    let checked = Arc::clone(&site);
    world.journal.add_check(move || checked.check(&addresses));
    interfere(&world, &random, &machines).await;
    if world
        .user
        .get(CLUSTER, "c")
        .is_some_and(|cluster| !is_deleting(&cluster))
    {
        let state = steps::State {
            site: Arc::clone(&site),
            names: 0.into(),
            has_neighbour: false.into(),
        };
        user::make_mistakes(&world, mistakes::ALL, &state).await?;
    }
    world
        .wait_until("converges", TIMEOUT, || {
            check_machines(&world.user)?;
            site.misplaced_vm().map_or(Ok(()), |name| {
                Err(format!("VM {name} is not in its folder"))
            })
        })
        .await?;
    checks::check_idle(&world).await?;
    mistakes::delete_everything(&User {
        world: &world,
        random,
    })
    .await?;
    world
        .wait_until("nothing left", TIMEOUT, || match site.inventory() {
            inventory if inventory.is_empty() => Ok(()),
            inventory => Err(format!("at the site: {}", inventory.join(", "))),
        })
        .await
}

/// Starts the site and the provider.
pub(super) fn start(world: &mut World) -> Arc<Site> {
    world.workload.expect_early_join_data();
    let site = Site::new(
        world.store("site"),
        Arc::clone(&world.workload),
        world.random.stream("site"),
        world.pause_flag(),
    );
    world.start_model("life of the site", Arc::clone(&site));
    world.set_backend(Arc::clone(&site) as Arc<dyn Backend>);
    let connected = Arc::clone(&site);
    world.start_provider(
        dcs_controller::IDENTITY,
        Arc::new(move |manager, network| {
            let sites = Sites::with_transport(site::transport(&connected, network));
            let workers = Concurrency {
                machines: 10,
                clusters: 4,
            };
            let defaults = dcs_controller::controllers::Defaults {
                stop_timeout: Duration::from_secs(300),
                load_balancer_image: None,
                volume_plugin_image: Some("registry.invalid/plugin".to_owned()),
            };
            dcs_controller::register(manager, &sites, workers, &defaults);
        }),
    );
    site
}

fn address(number: usize) -> String {
    format!("10.0.0.{}", 10 + number)
}

/// Creates the objects of a cluster. Returns the names of its machines. Without `has_disks`, the
/// seed decides that.
pub(super) fn create_cluster(
    world: &World,
    random: &SeededRandom,
    has_disks: Option<bool>,
) -> Result<Vec<String>, Violation> {
    let user = &world.user;
    let login = json!({"authUser": "u", "authKey": PASSWORD, "endpoint": "https://10.0.0.1:7443"});
    user.create(
        SECRET,
        json!({"metadata": {"name": "login"}, "stringData": login}),
    );
    bootstrap::create_token(world.workload.store());
    let count = 1 + usize::try_from(random.below(3)).unwrap_or_default();
    let disks = if has_disks.unwrap_or_else(|| random.one_in(2)) {
        json!([{"slot": 0, "quantityGB": 40, "datastoreName": "ds", "path": "/data"}])
    } else {
        json!([])
    };
    // With one entry more than machines, a replacement can be created before the old machine is
    // deleted.
    let entry = |number: usize| {
        json!({
            "ip": address(number),
            "mask": "24",
            "gateway": "10.0.0.1",
            "persistentDisk": disks,
        })
    };
    let entries: Vec<_> = (0..=count).map(entry).collect();
    user.create(
        DCS_POOL,
        json!({"metadata": {"name": "pool"}, "spec": {"pool": entries}}),
    );
    create_cluster_objects(user, "c", random.one_in(2))?;
    let names: Vec<_> = (0..count).map(|number| format!("m-{number}")).collect();
    for name in &names {
        create_machine(user, name);
    }
    Ok(names)
}

/// Creates a Cluster with its `DCSCluster` and its certificate authority.
fn create_cluster_objects(user: &Store, name: &str, has_rule: bool) -> Result<(), Violation> {
    let ca = Purpose::ClusterCa
        .generate(
            EncryptionAlgorithm::EcdsaP256,
            None,
            user.journal().clock().now(),
        )
        .map_err(|error| Violation::new("harness", error.to_string()))?;
    let data = json!({"tls.crt": ca.certificate, "tls.key": ca.key.as_str()});
    user.create(
        SECRET,
        json!({"metadata": {"name": format!("{name}-ca")}, "stringData": data}),
    );
    user.create(
        DCS_CLUSTER,
        json!({"metadata": {"name": name}, "spec": {
            "controlPlaneLoadBalancer": {"type": "external", "host": "10.0.0.1", "port": 6443},
            "credentialSecretRef": {"name": "login"}, "networkType": "kube-ovn", "site": "site-1",
            "controlPlaneHA": {"enabled": has_rule},
        }}),
    );
    user.create(
        CLUSTER,
        json!({
            "metadata": {"name": name},
            "spec": {"infrastructureRef": DCS_CLUSTER.reference(name)},
        }),
    );
    Ok(())
}

/// Creates a Machine with its bootstrap data. Machine `m-0` creates the cluster, and the others
/// join it.
pub(super) fn create_machine(user: &Store, name: &str) {
    create_machine_of(user, name, "c", "pool");
}

fn create_machine_of(user: &Store, name: &str, cluster: &str, pool: &str) {
    // They join as workers, because no provider would remove their etcd members.
    let value = if name == "m-0" {
        bootstrap::init_data()
    } else {
        bootstrap::join_data(false)
    };
    let data = json!({"value": value, "format": "cloud-config"});
    user.create(
        SECRET,
        json!({"metadata": {"name": format!("{name}-boot")}, "stringData": data}),
    );
    let vm_config = json!({
        "dcsMachineCpuSpec": {"quantity": 4}, "dcsMachineMemorySpec": {"quantity": 8192},
        "dcsMachineDiskSpec": [{"quantity": 40, "systemVolume": true, "datastoreName": "ds"}],
        "dvSwitchName": "switch", "portGroupName": "nodes",
    });
    user.create(
        DCS_MACHINE,
        json!({
            "metadata": {"name": name, "labels": {"cluster.x-k8s.io/cluster-name": cluster}},
            "spec": {
                "vmTemplateName": "t",
                "ipHostPoolRef": {"name": pool},
                "location": {"type": "folder", "name": "vms"},
                "vmConfig": vm_config,
            },
        }),
    );
    user.create(
        MACHINE,
        json!({
            "metadata": {"name": name, "labels": {"cluster.x-k8s.io/control-plane": ""}},
            "spec": {
                "clusterName": cluster,
                "version": "v1.34.5",
                "infrastructureRef": DCS_MACHINE.reference(name),
                "bootstrap": {"dataSecretName": format!("{name}-boot")},
            },
        }),
    );
}

/// In some worlds, a user does something while the cluster is created.
async fn interfere(world: &World, random: &SeededRandom, machines: &[String]) {
    sleep(random.between(Duration::ZERO, Duration::from_secs(200))).await;
    match random.below(8) {
        0 => {
            world
                .pause(random.between(Duration::from_secs(1), Duration::from_secs(200)))
                .await;
        }
        1 | 2 if machines.len() > 1 => {
            world.user.delete(MACHINE, &machines[1]);
            create_machine(&world.user, "m-9");
        }
        3 => world.user.delete(CLUSTER, "c"),
        // The Secret has a wrong password for some time.
        4 => {
            let set_password = |key: &str| {
                world
                    .user
                    .merge(SECRET, "login", json!({"stringData": {"authKey": key}}));
            };
            set_password("wrong");
            sleep(random.between(Duration::from_secs(1), Duration::from_secs(200))).await;
            set_password(PASSWORD);
        }
        5 => clusterctl_move::run(world, random, true).await,
        // The move brings a deleted Machine back, and the user deletes it again as the manual says.
        6 if machines.len() > 1 => {
            world.user.delete(MACHINE, &machines[1]);
            sleep(random.between(Duration::ZERO, Duration::from_secs(20))).await;
            clusterctl_move::run(world, random, true).await;
            sleep(random.between(Duration::ZERO, Duration::from_secs(200))).await;
            world.user.delete(MACHINE, &machines[1]);
            create_machine(&world.user, "m-9");
        }
        _ => {}
    }
}

/// Checks that all machines run with the address that they have claimed, and that no deletion is
/// unfinished.
pub(super) fn check_machines(store: &Store) -> Result<(), String> {
    if store
        .get(CLUSTER, "c")
        .is_some_and(|cluster| is_deleting(&cluster))
    {
        return Err("the Cluster is not deleted yet".to_owned());
    }
    for machine in store.list(MACHINE) {
        let name = text(&machine, "/metadata/name");
        if is_deleting(&machine) {
            return Err(format!("Machine {name} is not deleted yet"));
        }
        if text(&machine, "/status/nodeRef/name").is_empty() {
            let conditions = store
                .get(DCS_MACHINE, name)
                .map(|found| found["status"]["conditions"].clone());
            return Err(format!(
                "Machine {name} has no node: {}",
                conditions.unwrap_or_default()
            ));
        }
        let infrastructure = store
            .get(DCS_MACHINE, name)
            .ok_or_else(|| format!("DCSMachine {name} does not exist"))?;
        if text(&infrastructure, "/spec/ipHostPoolRef/apiGroup") != ADDRESS.group {
            check_claim(store, &infrastructure)?;
        }
        for condition in ["Ready", "CDROMDetached"] {
            if !is_true(&infrastructure, condition) {
                return Err(format!("DCSMachine {name} is not {condition}"));
            }
        }
    }
    Ok(())
}

fn check_claim(store: &Store, machine: &Value) -> Result<(), String> {
    let name = text(machine, "/metadata/name");
    let address = text(machine, "/status/networkConfig/ip");
    let pool = store
        .get(DCS_POOL, text(machine, "/spec/ipHostPoolRef/name"))
        .ok_or("the pool does not exist")?;
    let claims = pool["metadata"]["annotations"][ip_claims::ANNOTATION]
        .as_str()
        .unwrap_or("{}");
    let claims: IpClaims = serde_json::from_str(claims).map_err(|error| error.to_string())?;
    if claims
        .get(address)
        .is_none_or(|claim| claim.machine != name)
    {
        return Err(format!(
            "DCSMachine {name} has not claimed its address {address:?}"
        ));
    }
    Ok(())
}
