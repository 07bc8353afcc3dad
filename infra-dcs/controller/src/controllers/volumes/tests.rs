//! Single decisions. The simulation plays whole stories.

use std::{sync::Arc, time::Duration};

use dcs_api::{DCSCluster, DCSClusterSpec};
use dcs_proto::{MachineError, error::Reason, v1};
use rstest::rstest;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{
    decide::{Facts, free_slot},
    inventory::{Inventory, Node, prefix},
    objects::{Claim, DRIVER, FINALIZER, Objects, Subject},
    quantity::whole_gib,
    status::Problem,
    work::{Task, Work},
};

fn merged<T: DeserializeOwned>(mut object: Value, change: &Value) -> T {
    if !change.is_null() {
        json_patch::merge(&mut object, change);
    }
    serde_json::from_value(object).unwrap()
}

/// It has volumes of 4 GB: `own` on the Node `a`, `leaving` on the Node `ending`, and `free`.
fn inventory() -> Inventory {
    let volume = |serial: &str, vms: &[&str]| {
        let volume = v1::Volume {
            serial: serial.to_owned(),
            size_gib: 4,
            usable: true,
            owner: Some(v1::Owner::default()),
            bound: !vms.is_empty(),
            machine_urns: vms.iter().map(|vm| (*vm).to_owned()).collect(),
            ..Default::default()
        };
        (serial.to_owned(), volume)
    };
    Inventory {
        prefix: "c-".to_owned(),
        volumes: [
            volume("own", &["a"]),
            volume("leaving", &["ending"]),
            volume("free", &[]),
        ]
        .into(),
    }
}

/// Describes the decision for the first request that needs one.
fn decision(objects: &Objects, settings: &Value) -> String {
    let node = |name: &str| Node {
        name: name.to_owned(),
        vm: name.to_owned(),
        is_ending: name == "ending",
        ..Node::default()
    };
    let inventory = inventory();
    let facts = Facts {
        settings: &merged(json!({"datastores": ["ds"], "totalGB": 14}), settings),
        nodes: &["a", "b", "ending"].map(node),
        objects,
        inventory: &inventory,
        work: &Work::default(),
        usage: inventory.listed(),
        now: Duration::ZERO,
    };
    let next = objects.subjects().find_map(|subject| facts.decide(subject));
    format!("{next:?}")
}

#[rstest]
#[case(json!({}), "Write(AddFinalizer)")]
#[case(json!({"claim": {"metadata": {"finalizers": [FINALIZER]}}}), "Create { name: \"c-pvc-1a\"")]
#[case(json!({"claim": {"metadata": {"annotations": null}}}), "None")]
#[case(json!({"claim": {"spec": {"dataSourceRef": {"kind": "OfPopulator"}}}}), "None")]
#[case(json!({"claim": {"spec": {"dataSourceRef": {"kind": "VolumeSnapshot"}}}}), "spec.dataSource")]
#[case(json!({"claim": {"spec": {"accessModes": ["ReadWriteMany"]}}}), "spec.accessModes")]
#[case(json!({"claim": {"spec": {"storageClassName": "x"}}}), "StorageClass x does not exist")]
#[case(json!({"class": {"parameters": {"fsType": "xfs"}}}), "parameter fsType is unknown")]
#[case(json!({"class": {"parameters": {"datastore": "other"}}}), "use datastore ds")]
#[case(json!({"class": {"parameters": {"provisioning": "fat"}}}), "provisioning must be Thin")]
#[case(json!({"class": {"volumeBindingMode": "WaitForFirstConsumer"}}), "InProgress")]
#[case(json!({"settings": {"totalGB": 13}}), "raise volumes.totalGB")]
#[case(json!({"settings": {"maxVolumes": 3}}), "raise volumes.maxVolumes")]
fn judges_a_new_claim(#[case] change: Value, #[case] expected: &str) {
    let claim = json!({
        "metadata": {"uid": "1&/a", "annotations": {"volume.kubernetes.io/storage-provisioner": DRIVER}},
        "spec": {"storageClassName": "dcs", "resources": {"requests": {"storage": "2G"}}},
    });
    let objects = Objects {
        claims: vec![merged(claim, &change["claim"])],
        classes: [("dcs".to_owned(), merged(json!({}), &change["class"]))].into(),
        ..Objects::default()
    };
    let found = decision(&objects, &change["settings"]);
    assert!(
        found == expected || expected != "None" && found.contains(expected),
        "{found}"
    );
}

/// Returns `PersistentVolume`s that are named by their index, and differ from a released one.
fn with_volumes(changes: &Value) -> Objects {
    let released = json!({
        "spec": {
            "capacity": {"storage": "4Gi"},
            "claimRef": {},
            "csi": {"volumeHandle": "free"},
            "persistentVolumeReclaimPolicy": "Delete",
        },
        "status": {"phase": "Released"},
    });
    let changes = changes.as_array().unwrap().iter().enumerate();
    Objects {
        volumes: changes
            .map(|(index, change)| (index.to_string(), merged(released.clone(), change)))
            .collect(),
        ..Objects::default()
    }
}

#[rstest]
#[case(json!([{}]), "Some(Call(Delete")]
#[case(json!([{"spec": {"persistentVolumeReclaimPolicy": "Retain"}}]), "None")]
#[case(json!([{"spec": {"claimRef": null}}]), "None")]
#[case(json!([{"status": {"phase": "Bound"}}]), "None")]
#[case(json!([{}, {"status": {"phase": "Available"}}]), "Some(Blocked")]
#[case(json!([{"spec": {"csi": {"volumeHandle": "own"}}}]), "Some(Wait")]
#[case(json!([{"spec": {"csi": {"volumeHandle": "foreign"}}}]), "Some(Write(Delete")]
fn deletes_data_only_on_request(#[case] volumes: Value, #[case] expected: &str) {
    let found = decision(&with_volumes(&volumes), &Value::Null);
    assert!(found.starts_with(expected), "{found}");
}

#[rstest]
#[case("own", "Some(Call(Grow")]
#[case("free", "Some(Call(Grow")]
#[case("leaving", "Some(Wait")]
fn expands_no_volume_of_a_vm_that_is_being_deleted(#[case] handle: &str, #[case] expected: &str) {
    let bound = json!({"spec": {"csi": {"volumeHandle": handle}}, "status": {"phase": "Bound"}});
    let mut objects = with_volumes(&json!([bound]));
    let claim = json!({
        "spec": {"volumeName": "0", "resources": {"requests": {"storage": "5Gi"}}},
        "status": {"capacity": {"storage": "4Gi"}},
    });
    objects.claims.push(merged(claim, &Value::Null));
    let found = decision(&objects, &Value::Null);
    assert!(found.starts_with(expected), "{found}");
}

#[test]
fn two_persistent_volumes_do_not_share_a_volume_between_nodes() {
    let own = json!({"spec": {"csi": {"volumeHandle": "own"}}});
    let mut objects = with_volumes(&json!([own, own]));
    for (volume, node) in [("0", "b"), ("1", "a")] {
        let spec = json!({"spec": {"nodeName": node, "source": {"persistentVolumeName": volume}}});
        objects.attachments.push(Arc::new(merged(
            json!({"metadata": {"finalizers": [FINALIZER]}}),
            &spec,
        )));
    }
    assert!(decision(&objects, &Value::Null).contains("in use on Node a"));
}

#[test]
fn tasks_that_hang_hold_up_only_their_own_volumes() {
    let mut work = Work::default();
    for number in 0..8 {
        let request = Subject::Claim(&Claim::default()).key();
        let task = Task {
            id: None,
            request,
            vm: None,
            size_gb: 1,
            since: Duration::ZERO,
        };
        work.tasks.insert(number.to_string(), task);
    }
    let later = Duration::from_secs(60);
    assert!(!work.can_start("other", None, later / 2));
    assert!(work.can_start("other", None, later) && !work.can_start("0", None, later));
    assert_eq!(inventory().usage(&work, &Objects::default()).total_gb, 20);
}

#[test]
fn users_do_not_read_what_the_site_says() {
    let error = MachineError::new(Reason::Conflict, "VM of other-team").with_code("7");
    let problem = Problem {
        subject: Subject::Claim(&Claim::default()),
        failure: error.into(),
    };
    assert!(
        problem
            .for_users()
            .starts_with("the site refuses the request (code 7); `kubectl")
    );
    assert!(problem.failure.describe().contains("other-team"));
}

#[rstest]
#[case(&[(1, ""), (5, ""), (7, "own")], Some(6))]
#[case(&[(1, ""), (2, "own")], Some(3))]
#[case(&[(24, ""), (25, "own")], None)]
fn slots_follow_the_disks_of_the_machine(#[case] disks: &[(u32, &str)], #[case] slot: Option<u32>) {
    let disks = disks.iter().map(|&(sequence, serial)| v1::Disk {
        sequence,
        serial: serial.to_owned(),
        ..Default::default()
    });
    let vm = v1::Machine {
        disks: disks.collect(),
        ..Default::default()
    };
    assert_eq!(free_slot(&vm, &inventory()), slot);
}

#[test]
fn rounds_sizes_up() {
    for (text, gib) in [
        ("1Gi", 1),
        ("1025Mi", 2),
        ("1.500G", 2),
        ("2Ti", 2048),
        ("1181116006400m", 2),
        ("3e9", 3),
        ("1", 1),
        ("1e99", u64::MAX),
    ] {
        assert_eq!(whole_gib(text), Some(gib), "{text}");
    }
    assert_eq!(["", "-1Gi", "1GB"].map(whole_gib), [None; 3]);
}

#[test]
fn the_names_of_stored_volumes_never_change() {
    let mut infra = DCSCluster::new("c", DCSClusterSpec::default());
    infra.metadata.namespace = Some("ns".to_owned());
    infra.spec.control_plane_load_balancer.host = "10.0.0.1".to_owned();
    infra.spec.control_plane_load_balancer.port = 6443;
    assert_eq!(prefix(&infra), "c-35a8bebef8f4-");
}
