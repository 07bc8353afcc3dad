//! Single decisions. The simulation plays whole stories.

use std::{sync::Arc, time::Duration};

use dcs_api::{DCSCluster, DCSClusterSpec};
use dcs_proto::{MachineError, error::Reason, v1};
use manager::informer::Admission;
use rstest::rstest;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{
    decide::{Facts, free_slot},
    index::Index,
    inventory::{Inventory, Node, prefix},
    limits::{self, Known, MAX_OBJECTS},
    objects::{Attachment, Claim, DRIVER, FINALIZER, Objects, Subject},
    quantity::whole_gib,
    status::Problem,
    work::{Failure, Task, Work},
};

fn merged<T: DeserializeOwned>(mut object: Value, change: &Value) -> T {
    if !change.is_null() {
        json_patch::merge(&mut object, change);
    }
    serde_json::from_value(object).unwrap()
}

/// It has volumes of 4 GB: `own` on the Node `a`, `leaving` on the Node `ending`, `astray` on a VM
/// that is no Node, and `free`.
fn inventory() -> Inventory {
    let volume = |serial: &str, vms: &[&str]| {
        let volume = v1::Volume {
            serial: serial.to_owned(),
            name: format!("c-pvc-{serial}"),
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
            volume("astray", &["other"]),
            volume("free", &[]),
        ]
        .into(),
    }
}

/// Describes the decision for the first request that needs one.
fn decision(objects: &Objects, settings: &Value) -> String {
    decision_after(&Work::default(), Duration::ZERO, objects, settings)
}

fn decision_after(work: &Work, now: Duration, objects: &Objects, settings: &Value) -> String {
    let node = |name: &str| Node {
        name: name.to_owned(),
        vm: name.to_owned(),
        is_ending: name == "ending",
        ..Node::default()
    };
    let inventory = inventory();
    let nodes = ["a", "b", "ending"].map(node);
    let facts = Facts {
        settings: &merged(json!({"datastores": ["ds"], "totalGB": 18}), settings),
        index: Index::new(&nodes, objects, &inventory, work),
        objects,
        inventory: &inventory,
        work,
        usage: inventory.listed(),
        now,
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
#[case(json!({"class": {"provisioner": "other"}}), "its provisioner is not")]
#[case(json!({"class": {"parameters": {"fsType": "xfs"}}}), "parameter fsType is unknown")]
#[case(json!({"class": {"parameters": {"datastore": "other"}}}), "use datastore ds")]
#[case(json!({"class": {"parameters": {"provisioning": "fat"}}}), "provisioning must be Thin")]
#[case(json!({"class": {"volumeBindingMode": "WaitForFirstConsumer"}}), "InProgress")]
#[case(json!({"settings": {"totalGB": 17}}), "raise volumes.totalGB")]
#[case(json!({"settings": {"maxVolumes": 4}}), "raise volumes.maxVolumes")]
fn judges_a_new_claim(#[case] change: Value, #[case] expected: &str) {
    let claim = json!({
        "metadata": {"uid": "1&/a", "annotations": {"volume.kubernetes.io/storage-provisioner": DRIVER}},
        "spec": {"storageClassName": "dcs", "resources": {"requests": {"storage": "2G"}}},
    });
    let objects = Objects {
        claims: vec![merged(claim, &change["claim"])],
        classes: [(
            "dcs".to_owned(),
            merged(json!({"provisioner": DRIVER}), &change["class"]),
        )]
        .into(),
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
#[case("astray", "Some(Wait")]
fn expands_only_volumes_that_are_free_or_on_a_staying_node(
    #[case] handle: &str,
    #[case] expected: &str,
) {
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

#[rstest]
#[case("", "Some(Write(ExpandOnNode")]
#[case("4Gi", "Some(Write(SetCapacity(4")]
fn a_claim_shows_its_expansion_before_its_persistent_volume(
    #[case] allocated: &str,
    #[case] expected: &str,
) {
    let bound = json!({
        "metadata": {"name": "0"},
        "spec": {"capacity": {"storage": "3Gi"}},
        "status": {"phase": "Bound"},
    });
    let mut objects = with_volumes(&json!([bound]));
    let status =
        json!({"capacity": {"storage": "3Gi"}, "allocatedResources": {"storage": allocated}});
    let claim = json!({"spec": {"volumeName": "0"}, "status": status});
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
fn deletes_no_data_while_persistent_volumes_are_unknown() {
    let mut objects = with_volumes(&json!([{}]));
    objects.lacks_volumes = true;
    assert!(decision(&objects, &Value::Null).contains("the volume is kept"));
}

#[rstest]
#[case(json!({}), "Some(Call(Delete")]
#[case(json!({"spec": {"volumeName": "pvc-free"}}), "Some(Write(RemoveFinalizer")]
#[case(json!({"metadata": {"uid": "own"}}), "Some(Write(RemoveFinalizer")]
fn deletes_the_unused_volume_of_a_claim_that_went_with_its_class(
    #[case] change: Value,
    #[case] expected: &str,
) {
    let deleted = "2027-01-01T00:00:00Z";
    let metadata = json!({"uid": "free", "finalizers": [FINALIZER], "deletionTimestamp": deleted});
    let objects = Objects {
        claims: vec![merged(json!({"metadata": metadata}), &change)],
        ..Objects::default()
    };
    let found = decision(&objects, &Value::Null);
    assert!(found.starts_with(expected), "{found}");
}

/// Returns the volumes `own` and `free`, and an attachment of one of them to the Node `a`.
fn with_attachment(volume: &str, metadata: &Value) -> Objects {
    let bound =
        |handle| json!({"spec": {"csi": {"volumeHandle": handle}}, "status": {"phase": "Bound"}});
    let mut objects = with_volumes(&json!([bound("own"), bound("free")]));
    let attachment = json!({
        "metadata": {"uid": "attachment", "finalizers": [FINALIZER]},
        "spec": {"nodeName": "a", "source": {"persistentVolumeName": volume}},
    });
    let change = json!({"metadata": metadata});
    objects.attachments.push(merged(attachment, &change));
    objects
}

#[test]
fn the_advice_for_a_lost_volume_does_not_fit_a_new_claim() {
    let mut objects = with_attachment("0", &json!({}));
    let lost = json!({
        "metadata": {"name": "pvc-lost"},
        "spec": {"csi": {"volumeHandle": "gone"}},
        "status": {"phase": "Bound"},
    });
    objects.volumes = with_volumes(&json!([lost])).volumes;
    let found = decision(&objects, &Value::Null);
    assert!(
        found.contains("still has PersistentVolume pvc-lost"),
        "{found}"
    );
}

#[rstest]
#[case(2, 179, "Some(Call(Detach")]
#[case(3, 0, "Some(Write(RemoveFinalizer")]
#[case(0, 180, "Some(Write(RemoveFinalizer")]
fn an_attachment_ends_however_the_site_fails(
    #[case] attempts: u32,
    #[case] seconds: u64,
    #[case] expected: &str,
) {
    let objects = with_attachment("0", &json!({"deletionTimestamp": "2027-01-01T00:00:00Z"}));
    let mut work = Work::default();
    let key = Subject::Attachment(&objects.attachments[0]).key();
    work.progress(key, Duration::ZERO).attempts = attempts;
    let found = decision_after(&work, Duration::from_secs(seconds), &objects, &Value::Null);
    assert!(found.starts_with(expected), "{found}");
}

#[test]
fn a_volume_that_was_left_on_a_node_gives_way_when_another_does_not_fit() {
    let objects = with_attachment("1", &json!({}));
    let left = Subject::Volume(&objects.volumes["0"]);
    let nodes = [Node {
        name: "a".to_owned(),
        vm: "a".to_owned(),
        ..Node::default()
    }];
    let inventory = inventory();
    let is_taken_back = |failure| {
        let mut work = Work::default();
        work.progress(left.key(), Duration::ZERO);
        let key = Subject::Attachment(&objects.attachments[0]).key();
        work.progress(key, Duration::ZERO).failure = failure;
        let facts = Facts {
            settings: &dcs_api::volumes::Volumes::default(),
            index: Index::new(&nodes, &objects, &inventory, &work),
            objects: &objects,
            inventory: &inventory,
            work: &work,
            usage: inventory.listed(),
            now: Duration::from_secs(60),
        };
        format!("{:?}", facts.decide(left)).contains("TakeBack")
    };
    assert!(is_taken_back(Some(Failure::new("no slot"))) && !is_taken_back(None));
}

#[rstest]
#[case(json!({}), 0, Admission::Keep)]
#[case(json!({}), MAX_OBJECTS, Admission::OverLimit)]
#[case(json!({"metadata": {"uid": "own"}}), MAX_OBJECTS, Admission::Keep)]
#[case(json!({"metadata": {"uid": "own"}}), 2 * MAX_OBJECTS, Admission::OverLimit)]
#[case(json!({"metadata": {"annotations": {"large": "x".repeat(250_000)}}}), 0, Admission::Keep)]
#[case(json!({"metadata": {"finalizers": vec!["a/b"; 2000]}}), 0, Admission::OverLimit)]
#[case(json!({"metadata": {"annotations": null}}), MAX_OBJECTS, Admission::Ignore)]
#[case(json!({"metadata": {"annotations": null}, "status": {"capacity": {"storage": "1Gi"}}}), 0, Admission::Keep)]
fn caches_only_the_claims_that_are_needed_and_fit(
    #[case] change: Value,
    #[case] cached: usize,
    #[case] expected: Admission,
) {
    let claim = json!({
        "metadata": {"annotations": {"volume.kubernetes.io/storage-provisioner": DRIVER}},
        "spec": {"resources": {"requests": {"storage": "2Gi"}}},
    });
    let mut claim: Claim = merged(claim, &change);
    let known = Known::new(&inventory(), &Objects::default());
    assert_eq!(limits::admit(&mut claim, cached, &known), expected);
}

#[test]
fn caches_the_attachments_of_existing_volumes_past_the_limit() {
    let known = Known::new(&inventory(), &with_volumes(&json!([{}])));
    let is_kept = |name| {
        let spec = json!({"spec": {"attacher": DRIVER, "source": {"persistentVolumeName": name}}});
        let mut attachment: Attachment = merged(spec, &Value::Null);
        limits::admit(&mut attachment, MAX_OBJECTS, &known) == Admission::Keep
    };
    assert_eq!(["pvc-own", "0", "other"].map(is_kept), [true, true, false]);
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
    assert_eq!(inventory().usage(&work, &Objects::default()).total_gb, 24);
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
