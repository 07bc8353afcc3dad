//! Claims of pools whose machines are missing, paused or waiting, and pools without machines.

use std::time::Duration;

use cluster_api::{labels, v1beta2::Cluster};
use dcs_controller::{
    api::{self, DCSCluster, DCSIpHostnamePool, DCSMachine},
    records::{
        disks::{self, DiskKey, DiskRecord},
        ip_claims::{IpClaim, IpClaims},
    },
};
use dcs_proto::{MachineError, error::Reason, v1};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::world::{LONG_AGO, World};

/// Claim of a machine that was deleted without releasing its entry.
fn abandoned(cluster: &str, vm: &str) -> Value {
    json!({"machine": "deleted", "cluster": cluster, "vm": vm, "missingSince": LONG_AGO})
}

#[tokio::test(start_paused = true)]
async fn entry_of_a_missing_machine_is_released_unless_its_vm_exists() {
    let world = World::new();
    world.create_pool(
        &json!({"10.0.0.7": abandoned("c", "urn:deleted"), "10.0.0.8": abandoned("c", "urn:vm")}),
    );
    let before = world.claims();
    world.site.lock().missing.insert("urn:deleted".to_owned());
    world.site.lock().error = Some(MachineError::new(Reason::Busy, "the site is busy"));
    world.start();
    world
        .until("both VMs read twice", || {
            (world.site.lock().calls.len() >= 4).then_some(())
        })
        .await;
    assert_eq!(world.claims(), before, "the state of the VMs is unknown");

    world.site.lock().error = None;
    let after = world
        .until("released", || {
            Some(world.claims()).filter(|claims| claims.len() == 1)
        })
        .await;
    assert!(after["10.0.0.8"].retained, "{after:?}");
    assert!(world.has_event("DCSIpHostnamePool", "pool", "VMWithoutMachine"));
}

#[tokio::test(start_paused = true)]
async fn entry_of_a_missing_machine_is_kept_while_the_site_finds_nothing() {
    let world = World::new();
    world.create_pool(&json!({"10.0.0.7": abandoned("c", "urn:deleted")}));
    world.site.lock().missing.insert("urn:deleted".to_owned());
    world.site.lock().finds_nothing = true;
    world.start();
    sleep(Duration::from_secs(1800)).await;
    assert!(world.claims()["10.0.0.7"].is_held_by("deleted"));
    world.site.lock().finds_nothing = false;
    world
        .until("released", || world.claims().is_empty().then_some(()))
        .await;
}

#[tokio::test(start_paused = true)]
async fn claims_are_unchanged_while_a_cluster_of_the_pool_is_paused() {
    let world = World::new();
    world.create::<Cluster>(json!({"metadata": {"name": "paused"}, "spec": {"paused": true}}));
    // One claim should be deleted, and one is missing. The DCSMachine does not claim its entry
    // itself.
    world.create_pool(&json!({"10.0.0.7": abandoned("paused", "")}));
    world.create_machine("m", json!({"network": {"ip": "10.0.0.8"}}));
    world.change::<DCSMachine>(
        "m",
        json!({"metadata": {"annotations": {labels::PAUSED: ""}}}),
    );
    let before = world.claims();
    world.start();
    let reported = || {
        let pool = world.get::<DCSIpHostnamePool>("pool")?;
        let paused = api::condition(&pool.status.as_ref()?.conditions, "Paused")?.status == "True";
        paused.then_some(pool)
    };
    let pool = world.until("reported as paused", reported).await;
    assert_eq!((world.claims(), pool.metadata.finalizers), (before, None));

    world.change::<Cluster>("paused", json!({"spec": {"paused": false}}));
    let corrected = IpClaims::from([("10.0.0.8".to_owned(), IpClaim::new("m"))]);
    world
        .until("corrected", || (world.claims() == corrected).then_some(()))
        .await;
}

#[tokio::test(start_paused = true)]
async fn exhausted_pool_is_reported_while_a_machine_waits() {
    let world = World::new();
    world.create_pool(&json!({
        "10.0.0.7": {"machine": "m-0"},
        "10.0.0.8": {"machine": "other", "retained": true},
    }));
    world.create_machine("m-0", json!({"network": {"ip": "10.0.0.7"}}));
    world.start();
    let shown = || world.get::<DCSIpHostnamePool>("pool")?.status?.total;
    assert_eq!(world.until("reconciled", shown).await, 2);
    let is_reported = || world.has_event("DCSIpHostnamePool", "pool", "IPPoolExhausted");
    assert!(!is_reported(), "no machine waits");
    world.create_machine("m-1", json!({}));
    world
        .until("reported", || is_reported().then_some(()))
        .await;
}

#[tokio::test(start_paused = true)]
async fn entry_of_a_deleted_vm_is_claimed_after_the_release_delay() {
    let world = World::new();
    world.create_pool(
        &json!({"10.0.0.7": {"machine": "m-0", "vm": "urn:vm-0"}, "10.0.0.8": {"machine": "m-1"}}),
    );
    world.change::<DCSIpHostnamePool>("pool", json!({"spec": {"releaseDelaySeconds": 3600}}));
    world.create_machine("m-0", json!({"network": {"ip": "10.0.0.7"}}));
    world.create_machine("m-1", json!({"network": {"ip": "10.0.0.8"}}));
    world.create_machine("m-2", json!({}));
    world.delete::<DCSMachine>("m-0");
    world.start();
    let is_waiting = || {
        let machine = world.get::<DCSMachine>("m-2")?;
        let claimed = api::condition(&machine.status.as_ref()?.conditions, "IPSlotClaimed")?
            .reason
            .clone();
        claimed.filter(|reason| reason == "WaitingForReleaseDelay")
    };
    world.until("reported", is_waiting).await;
    world
        .until("deleted", || {
            world.get::<DCSMachine>("m-0").is_none().then_some(())
        })
        .await;
    let shown = || {
        let status = world.get::<DCSIpHostnamePool>("pool")?.status?;
        (status.free == Some(0) && status.allocations[0].release_time.is_some()).then_some(())
    };
    world.until("shown in the status", shown).await;

    // Wall clock time does not pass in this test.
    world.change::<DCSIpHostnamePool>("pool", json!({"spec": {"releaseDelaySeconds": 0}}));
    let claimed = || {
        world
            .claims()
            .get("10.0.0.7")?
            .is_held_by("m-2")
            .then_some(())
    };
    world.until("claimed", claimed).await;
}

/// Returns the annotations of a pool whose first entry has a volume.
fn recorded_volume(used: bool) -> Value {
    let record = DiskRecord {
        cluster: "c".into(),
        volume: Some("urn:volume".to_owned()),
        used,
        ..DiskRecord::default()
    };
    let records = [(DiskKey::new("10.0.0.7", 0), record)].into();
    json!({disks::ANNOTATION: disks::to_annotation(&records)})
}

/// Creates a pool with two free entries, of which the first has a volume.
fn create_pool_with_volume(world: &World) {
    let volume = v1::Volume {
        urn: "urn:volume".to_owned(),
        name: DiskKey::new("10.0.0.7", 0).volume_name("pool"),
        independent: true,
        persistent: true,
        ..v1::Volume::default()
    };
    world.site.lock().volumes.push(volume);
    let entry = |ip: &str| {
        json!({
            "ip": ip,
            "persistentDisk": [{"slot": 0, "quantityGB": 40, "datastoreName": "ds"}],
        })
    };
    world.create::<DCSIpHostnamePool>(json!({
        "metadata": {"name": "pool", "annotations": recorded_volume(false)},
        "spec": {"pool": [entry("10.0.0.7"), entry("10.0.0.8")]},
    }));
}

#[tokio::test(start_paused = true)]
async fn result_of_a_call_does_not_replace_newer_records() {
    let world = World::new();
    create_pool_with_volume(&world);
    let newer = json!({"metadata": {"annotations": recorded_volume(true)}});
    let other = world.clone();
    {
        let mut site = world.site.lock();
        site.volumes[0].can_have_owner = true;
        site.volumes[0].owner = Some(v1::Owner {
            resource: "default/pool/10.0.0.7/0".to_owned(),
            management_cluster: "earlier".to_owned(),
            ..v1::Owner::default()
        });
        site.during_change = Some(Box::new(move || {
            other.change::<DCSIpHostnamePool>("pool", newer);
        }));
    }
    world.start();
    sleep(Duration::from_secs(60)).await;
    assert_eq!(world.site.lock().changes, ["MarkVolume"]);
    let records = disks::from_pool(&world.get("pool").unwrap()).unwrap();
    assert!(records[&DiskKey::new("10.0.0.7", 0)].used);
}

#[tokio::test(start_paused = true)]
async fn spare_entry_causes_no_reads_between_resyncs() {
    let world = World::new();
    create_pool_with_volume(&world);
    world.start();
    sleep(Duration::from_secs(60)).await;
    world.site.lock().calls.clear();
    sleep(Duration::from_secs(11 * 60)).await;
    assert_eq!(
        world
            .site
            .lock()
            .calls
            .iter()
            .filter(|(call, _)| *call == "FindVolumes")
            .count(),
        1
    );
}

#[tokio::test(start_paused = true)]
async fn deleted_cluster_waits_for_a_pool_whose_volumes_are_unknown() {
    let world = World::new();
    world.create_pool(&json!({}));
    let record = |record: Value| json!({"metadata": {"annotations": {disks::ANNOTATION: record}}});
    world.change::<DCSIpHostnamePool>("pool", record(json!("{")));
    world.start();
    sleep(Duration::from_secs(60)).await;
    world.delete::<DCSCluster>("c");
    world.delete::<Cluster>("c");
    sleep(Duration::from_secs(600)).await;
    assert!(world.get::<DCSCluster>("c").is_some());
    world.change::<DCSIpHostnamePool>("pool", record(Value::Null));
    world
        .until("deleted", || {
            world.get::<DCSCluster>("c").is_none().then_some(())
        })
        .await;
}

#[tokio::test(start_paused = true)]
async fn an_unused_pool_of_an_earlier_release_can_be_created_again() {
    let world = World::new();
    let spec = json!({"pool": [{"ip": "10.0.0.255", "mask": "24"}]});
    world.create::<DCSIpHostnamePool>(json!({"metadata": {"name": "old"}, "spec": spec}));
    let create_again = || dcs_api::validation::pool(None, &world.get("old")?).ok();
    assert_eq!(create_again(), None);
    world.start();
    world.until("accepted", create_again).await;
}
