//! Tests failures while VMs are created, found and deleted.

use cluster_api::{
    labels,
    v1beta2::{Cluster, Machine},
};
use dcs_controller::{
    api::{self, DCSCluster, DCSMachine, condition_types},
    records::machine::{MachineRecord, Placement},
};
use dcs_proto::{MachineError, error::Reason, v1};
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use rstest::rstest;
use serde_json::{Value, json};

use super::world::{LONG_AGO, World};

const ATTEMPT: &str = "0b7c1f0e-8d2f-4a39-9c1a-2f6d3b5a9e10";

/// Creates machine `m`, whose creation has started, with further fields of its record.
pub fn creating(world: &World, fields: &[(&str, Value)]) {
    world.create_pool(&json!({"10.0.0.7": {"machine": "m"}}));
    let mut record = json!({
        "network": {"ip": "10.0.0.7", "mask": "24", "gateway": "10.0.0.1"},
        "placement": Placement { disk_datastores: vec!["urn:ds".to_owned()], ..Placement::default() },
        "attempt": {"number": 1, "id": ATTEMPT, "at": LONG_AGO},
    });
    for (name, value) in fields {
        record[*name] = value.clone();
    }
    world.create_machine("m", record);
}

fn record(world: &World) -> MachineRecord {
    MachineRecord::from_machine(&world.get::<DCSMachine>("m").unwrap()).unwrap()
}

#[rstest]
#[case::without_space(Reason::Capacity, "InsufficientCapacity")]
#[case::with_a_replaced_template(Reason::NotFound, "NotFound")]
#[tokio::test(start_paused = true)]
async fn refused_machine_resolves_its_names_again_and_keeps_its_boot_medium(
    #[case] error: Reason,
    #[case] reason: &str,
) {
    let world = World::new();
    creating(
        &world,
        &[("media", json!({"path": "8@m.iso", "datastore": "urn:ds"}))],
    );
    let before = record(&world);
    world.site.lock().clone_error = Some(MachineError::new(error, "the site refuses the clone"));
    world.start();
    let refused = |record: &MachineRecord| {
        record
            .attempt
            .as_ref()
            .is_some_and(|attempt| attempt.number == 2)
    };
    let after = world
        .until("refused", || Some(record(&world)).filter(refused))
        .await;
    let attempt = after.attempt.unwrap();
    assert_eq!(
        (attempt.id.as_str(), attempt.last_reason.as_deref()),
        (ATTEMPT, Some(reason))
    );
    assert_eq!((after.placement, after.media), (None, before.media));
}

/// Creates machine `m` with a cloned VM, and the Secrets for its boot data in a format.
fn cloned(world: &World, format: &str) {
    let secret = |name: &str, data: Value| {
        world.create::<Secret>(json!({"metadata": {"name": name}, "stringData": data}));
    };
    let value = if format == "ignition" {
        r#"{"ignition": {"version": "3.3.0"}}"#
    } else {
        "#cloud-config\n{}\n"
    };
    secret("boot", json!({"value": value, "format": format}));
    secret("c-ca", json!({"tls.crt": "of an external authority"}));
    creating(world, &[]);
    world.change::<DCSMachine>("m", json!({"spec": {"vmUrn": "urn:vm"}}));
    world.site.lock().machines = vec![v1::Machine {
        urn: "urn:vm".to_owned(),
        name: "m".to_owned(),
        state: v1::PowerState::Stopped.into(),
        disks: vec![v1::Disk {
            sequence: 1,
            ..v1::Disk::default()
        }],
        ..v1::Machine::default()
    }];
}

/// The record of the start was lost in a crash. Without its time, a node that never joins would not
/// be reported.
#[tokio::test(start_paused = true)]
async fn running_vm_without_a_recorded_start_gets_one() {
    let world = World::new();
    cloned(&world, "ignition");
    world.site.lock().machines[0].state = v1::PowerState::Running.into();
    world.start();
    world
        .until("provisioned", || {
            world.get::<DCSMachine>("m")?.spec.provider_id
        })
        .await;
    assert!(record(&world).started_at.is_some());
}

#[tokio::test(start_paused = true)]
async fn only_control_plane_machines_serve_the_virtual_address() {
    let control_plane = json!({labels::CONTROL_PLANE: ""});
    for (labels, image, recorded) in [
        (&control_plane, Some("registry.local/keepalived"), None),
        (&control_plane, None, Some("registry.local/default")),
        (&json!({}), None, None),
    ] {
        let world = World::new();
        let balancer = json!({"type": "internal", "vrid": 7, "image": image});
        world.change::<DCSCluster>("c", json!({"spec": {"controlPlaneLoadBalancer": balancer}}));
        cloned(&world, "ignition");
        world.change::<Machine>("m", json!({"metadata": {"labels": labels}}));
        world.start();
        let media = world.until("uploaded", || record(&world).media).await;
        assert_eq!(media.load_balancer_image.as_deref(), recorded);
        assert_eq!(media.keepalived_restarts, labels == &control_plane);
        let document =
            ignition::parse(&world.site.lock().medium.take().unwrap().user_data).unwrap();
        let pod = document
            .file("/etc/kubernetes/manifests/keepalived.yaml")
            .and_then(ignition::v3::File::content);
        let has_image = pod.map(|pod| {
            String::from_utf8(pod)
                .unwrap()
                .contains(image.or(recorded).unwrap())
        });
        assert_eq!(has_image, image.or(recorded).map(|_| true));
    }
}

#[tokio::test(start_paused = true)]
async fn layout_of_the_boot_medium_applies_to_ignition() {
    for (format, layout, expected) in [
        ("ignition", None, v1::MediaFormat::Ignition),
        (
            "ignition",
            Some("ConfigDrive"),
            v1::MediaFormat::ConfigDrive,
        ),
        (
            "cloud-config",
            Some("Ignition"),
            v1::MediaFormat::ConfigDrive,
        ),
    ] {
        let world = World::new();
        cloned(&world, format);
        world.change::<DCSMachine>("m", json!({"spec": {"bootMediaLayout": layout}}));
        world.start();
        let medium = world
            .until("uploaded", || world.site.lock().medium.take())
            .await;
        assert_eq!(
            (medium.format(), medium.meta_data.is_empty()),
            (expected, layout.is_none())
        );
    }
}

#[tokio::test(start_paused = true)]
async fn lost_encryption_key_of_an_initialized_cluster_is_reported_and_not_replaced() {
    let world = World::new();
    world.change::<Cluster>(
        "c",
        json!({"status": {"initialization": {"controlPlaneInitialized": true}}}),
    );
    cloned(&world, "cloud-config");
    world.change::<Machine>(
        "m",
        json!({"metadata": {"labels": {labels::CONTROL_PLANE: ""}}}),
    );
    world.start();
    let reported = || {
        let machine = world.get::<DCSMachine>("m")?;
        api::condition(&machine.status.as_ref()?.conditions, condition_types::MEDIA)?
            .reason
            .clone()
    };
    assert_eq!(
        world.until("reported", reported).await,
        "EncryptionKeyMissing"
    );
    assert!(world.get::<Secret>("c-encryption-provider").is_none());

    let restored = json!({"encryption-provider.conf": "restored"});
    world.create::<Secret>(
        json!({"metadata": {"name": "c-encryption-provider"}, "stringData": restored}),
    );
    world.until("continued", || record(&world).media).await;
}

#[tokio::test(start_paused = true)]
async fn deleted_machine_finds_its_vm_by_name_and_owner_if_the_site_lost_the_attempt() {
    let world = World::new();
    creating(&world, &[]);
    let uid = world.get::<DCSMachine>("m").unwrap().uid().unwrap();
    let vm = |urn: &str, name: &str, uid: &str| v1::Machine {
        urn: urn.to_owned(),
        name: name.to_owned(),
        owner: Some(v1::Owner {
            uid: uid.to_owned(),
            resource: "default/m".to_owned(),
            ..v1::Owner::default()
        }),
        ..v1::Machine::default()
    };
    world.site.lock().machines = vec![vm("urn:foreign", "m", "another"), vm("urn:own", "m", &uid)];
    world.delete_machine("m");
    world.start();
    let found = world
        .until("found", || {
            world.get::<DCSMachine>("m").unwrap().spec.vm_urn
        })
        .await;
    assert_eq!(found, "urn:own");
}

#[tokio::test(start_paused = true)]
async fn retained_vm_of_a_deleted_machine_is_reported() {
    let world = World::new();
    creating(&world, &[]);
    let retain = json!({
        "metadata": {"annotations": {labels::RETAIN_VM: "true"}},
        "spec": {"vmUrn": "urn:vm"},
    });
    world.change::<DCSMachine>("m", retain);
    world.delete_machine("m");
    world.start();
    world
        .until("deleted", || {
            world.get::<DCSMachine>("m").is_none().then_some(())
        })
        .await;
    assert!(world.claims()["10.0.0.7"].retained);
    assert!(world.has_event("DCSMachine", "m", "VMRetained"));
}

#[tokio::test(start_paused = true)]
async fn moved_machine_keeps_its_vm_although_its_cluster_does_not_look_paused() {
    let world = World::new();
    creating(&world, &[]);
    world.site.lock().machines = vec![v1::Machine {
        urn: "urn:vm".to_owned(),
        name: "m".to_owned(),
        ..v1::Machine::default()
    }];
    let moved = json!({
        "metadata": {"annotations": {labels::DELETE_FOR_MOVE: ""}},
        "spec": {"vmUrn": "urn:vm"},
    });
    world.change::<DCSMachine>("m", moved);
    let before = record(&world);
    world.delete_machine("m");
    world.start();
    tokio::time::sleep(std::time::Duration::from_secs(600)).await;
    let status = world.get::<DCSMachine>("m").unwrap().status.unwrap();
    let paused = api::condition(&status.conditions, "Paused").unwrap();
    assert!(
        paused
            .message
            .as_ref()
            .unwrap()
            .contains(labels::DELETE_FOR_MOVE)
    );
    assert_eq!(record(&world), before);
    assert_eq!(world.site.lock().machines.len(), 1);
}
