//! Runs the provider against an in-memory management cluster and checks which objects it writes and
//! which it leaves unchanged. The tests act as the other controllers.

mod running;
mod space;
mod workload;
mod world;

use std::{sync::atomic::Ordering, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD};
use rstest::rstest;
use serde_json::{Value, json};
use tokio::time::sleep;
use world::{
    CLUSTERS, CONFIGS, CONTROL_PLANES, INFRASTRUCTURE, KEPT, MACHINES, SECRETS, TEMPLATES, World,
};

#[tokio::test(start_paused = true)]
async fn restores_owner_references_within_an_hour_or_after_a_pause() {
    let mut world = World::new();
    world.start();
    // Until then every object is created, and cached by the provider.
    sleep(Duration::from_secs(700)).await;
    let control_plane = world.get(CONTROL_PLANES, "cp")["metadata"]["uid"].clone();
    let cluster = world.get(CLUSTERS, "c")["metadata"]["uid"].clone();
    let objects = KEPT
        .map(|name| (SECRETS, name, &control_plane))
        .into_iter()
        .chain([(TEMPLATES, "t", &cluster)]);
    let objects: Vec<_> = objects.collect();
    let owners = || {
        objects
            .iter()
            .map(|(kind, name, _)| world.owner(kind, name))
            .collect::<Vec<_>>()
    };
    let before = owners();
    for ((_, name, owner), found) in objects.iter().zip(&before) {
        assert_eq!(found["uid"], **owner, "{name}");
    }
    for (kind, name, _) in &objects {
        world.patch(
            kind,
            name,
            "",
            json!({"metadata": {"ownerReferences": null}}),
        );
    }
    sleep(Duration::from_secs(3600)).await;
    assert_eq!(owners(), before);
    for ((kind, name, _), owner) in objects.iter().zip(&before) {
        let mut outdated = owner.clone();
        outdated["apiVersion"] = json!(
            outdated["apiVersion"]
                .as_str()
                .unwrap()
                .replace("v1beta2", "v1beta1")
        );
        world.patch(
            kind,
            name,
            "",
            json!({"metadata": {"ownerReferences": [outdated]}}),
        );
    }
    assert_ne!(owners(), before);
    for is_paused in [true, false] {
        world.patch(CLUSTERS, "c", "", json!({"spec": {"paused": is_paused}}));
        sleep(Duration::from_secs(5)).await;
    }
    assert_eq!(owners(), before);
}

fn restore_config(world: &World) {
    let labels =
        json!({"cluster.x-k8s.io/cluster-name": "c", "cluster.x-k8s.io/control-plane": ""});
    world.create(
        CONFIGS,
        json!({"metadata": {"name": "cp-old", "labels": labels}, "spec": {}}),
    );
}

fn restore_machine(world: &World) {
    let labels =
        json!({"cluster.x-k8s.io/cluster-name": "c", "cluster.x-k8s.io/control-plane": ""});
    let reference =
        |group: &str, kind: &str| json!({"apiGroup": group, "kind": kind, "name": "cp-old"});
    let config = reference("bootstrap.cluster.x-k8s.io", "KubeadmConfig");
    let infrastructure = reference("infrastructure.cluster.x-k8s.io", "SimMachine");
    world.create(
        MACHINES,
        json!({"metadata": {"name": "cp-old", "labels": labels}, "spec": {
            "clusterName": "c", "version": "v1.36.3",
            "bootstrap": {"configRef": config}, "infrastructureRef": infrastructure,
        }}),
    );
}

#[tokio::test(start_paused = true)]
async fn refuses_to_adopt_a_machine_two_minor_versions_behind() {
    let mut world = World::new();
    restore_machine(&world);
    world.patch(
        MACHINES,
        "cp-old",
        "",
        json!({"spec": {"version": "v1.34.0"}}),
    );
    world.start();
    sleep(Duration::from_secs(10)).await;
    assert!(world.get(MACHINES, "cp-old")["metadata"]["ownerReferences"].is_null());
    let status = world.get(CONTROL_PLANES, "cp")["status"].to_string();
    assert!(
        status.contains("Machine cp-old cannot be adopted: its version v1.34.0"),
        "{status}"
    );
}

fn initialize(world: &World, kind: &str, name: &str) {
    let initialized = json!({"initialization": {"controlPlaneInitialized": true}});
    world.patch(kind, name, "status", json!({"status": initialized}));
}

#[rstest]
#[case::config_exists(restore_config)]
#[case::machine_exists(restore_machine)]
#[case::control_plane_was_initialized(|world: &World| initialize(world, CONTROL_PLANES, "cp"))]
#[case::cluster_was_initialized(|world: &World| initialize(world, CLUSTERS, "c"))]
#[tokio::test(start_paused = true)]
async fn does_not_generate_certificate_authorities_that_machines_rely_on(
    #[case] restore: fn(&World),
) {
    let mut world = World::new();
    restore(&world);
    let machines = world.names(MACHINES);
    world.start();
    sleep(Duration::from_secs(60)).await;
    assert_eq!(world.names(SECRETS), Vec::<String>::new());
    assert_eq!(
        world.names(MACHINES),
        machines,
        "a new cluster must not be initialized either"
    );
    let condition = world.condition("CertificatesAvailable");
    assert_eq!(
        (&condition["status"], &condition["reason"]),
        (&json!("False"), &json!("NotAvailable"))
    );
    let message = condition["message"].as_str().unwrap();
    assert!(
        message.contains("c-ca") && message.contains("Restore them from a backup"),
        "{message}"
    );
}

#[tokio::test(start_paused = true)]
async fn keeps_a_kubeconfig_that_a_platform_edited() {
    let mut world = World::new();
    world.start();
    sleep(Duration::from_secs(10)).await;
    let stored = world.get(SECRETS, "c-kubeconfig")["data"]["value"]
        .as_str()
        .unwrap()
        .to_owned();
    let mut config: Value = serde_json::from_slice(&STANDARD.decode(stored).unwrap()).unwrap();
    config["clusters"][0]["cluster"]["server"] = json!("https://api.internal:443");
    config["users"] = json!([{"name": "platform", "user": {"token": "t"}}]);
    let edited = json!({"value": STANDARD.encode(config.to_string())});
    world.patch(SECRETS, "c-kubeconfig", "", json!({"data": edited}));
    world.start();
    sleep(Duration::from_secs(700)).await;
    assert_eq!(world.get(SECRETS, "c-kubeconfig")["data"], edited);
}

#[tokio::test(start_paused = true)]
async fn adopts_the_secrets_of_a_recreated_control_plane_with_few_conflicts() {
    let mut world = World::new();
    world.start();
    sleep(Duration::from_secs(10)).await;
    // Recreate everything while the provider still has the Secrets in its cache.
    world.delete(CONTROL_PLANES, "cp");
    world.patch(
        CONTROL_PLANES,
        "cp",
        "",
        json!({"metadata": {"finalizers": null}}),
    );
    for name in KEPT {
        let secret = world.get(SECRETS, name);
        world.delete(SECRETS, name);
        let metadata = json!({"name": name, "labels": secret["metadata"]["labels"]});
        world.create(
            SECRETS,
            json!({"metadata": metadata, "data": secret["data"], "type": secret["type"]}),
        );
    }
    world.create_control_plane("cp");
    let uid = world.get(CONTROL_PLANES, "cp")["metadata"]["uid"].clone();
    sleep(Duration::from_secs(10)).await;
    for name in KEPT {
        assert_eq!(world.owner(SECRETS, name)["uid"], uid, "{name}");
    }
    let refused = world.refusals.0.load(Ordering::Relaxed);
    assert!(refused <= KEPT.len(), "{refused} refused writes");
}

#[tokio::test(start_paused = true)]
async fn recognizes_machines_after_a_restore() {
    let mut world = World::new();
    world.start();
    sleep(Duration::from_secs(10)).await;
    let machines = world.names(MACHINES);
    let [machine] = machines.as_slice() else {
        panic!(
            "{machines:?}: {}",
            world.get(CONTROL_PLANES, "cp")["status"]
        )
    };
    world.stop();
    // The restored control plane has a different UID than the owner reference of its Machine.
    let mut owner = world.owner(MACHINES, machine);
    owner["uid"] = json!("before-the-restore");
    let old_label = json!({"cluster.x-k8s.io/control-plane-name": "hash_3941331e_z"});
    let restored = json!({"metadata": {"ownerReferences": [owner], "labels": old_label}});
    world.patch(MACHINES, machine, "", restored);
    world.start();
    sleep(Duration::from_secs(10)).await;
    assert_eq!(world.names(MACHINES), machines);
    assert_eq!(
        world.owner(MACHINES, machine)["uid"],
        world.get(CONTROL_PLANES, "cp")["metadata"]["uid"]
    );
    assert_eq!(
        world.get(MACHINES, machine)["metadata"]["ownerReferences"]
            .as_array()
            .unwrap()
            .len(),
        1
    );
    for (kind, name) in [
        (MACHINES, machine),
        (CONFIGS, machine),
        (INFRASTRUCTURE, machine),
    ] {
        let label =
            &world.get(kind, name)["metadata"]["labels"]["cluster.x-k8s.io/control-plane-name"];
        assert_eq!(label, "cp", "{kind}");
    }
}

/// Cluster API's own provider wrote them, and nothing would ever update them.
#[tokio::test(start_paused = true)]
async fn removes_deprecated_health_conditions_from_machines_that_it_takes_over() {
    let mut world = World::new();
    world.start();
    let machine = world.new_machine().await;
    sleep(Duration::from_secs(10)).await;
    world.stop();
    let condition = |type_: &str| {
        json!({
            "type": type_,
            "status": "True",
            "lastTransitionTime": "2026-01-01T00:00:00Z",
        })
    };
    let conditions = ["BootstrapReady", "APIServerPodHealthy", "EtcdMemberHealthy"].map(condition);
    let deprecated = json!({"v1beta1": {"conditions": conditions}});
    world.patch(
        MACHINES,
        &machine,
        "status",
        json!({"status": {"deprecated": deprecated}}),
    );
    world.start();
    sleep(Duration::from_secs(10)).await;
    let left = &world.get(MACHINES, &machine)["status"]["deprecated"]["v1beta1"]["conditions"];
    assert_eq!(*left, json!([condition("BootstrapReady")]));
}
