//! `why --watch` does not take the state before a change for its end.

use std::time::Duration;

use jiff::Timestamp;
use kubectl_basalt::{
    object::Objects,
    registry::Registry,
    report::Report,
    text,
    watch::{Sample, Verdict},
};
use serde_json::{Value, json};

const SETTLED: &str = "
- apiVersion: a/v1
  kind: Cluster
  metadata: {name: c, namespace: a, generation: 1}
  spec: {topology: {}}
  status:
    observedGeneration: 1
    conditions:
    - {type: TopologyReconciled, status: 'True', reason: ReconcileSucceeded, observedGeneration: 1}
    - {type: Available, status: 'True', reason: Available}
- apiVersion: a/v1
  kind: MachineDeployment
  metadata: {name: d, namespace: a, generation: 1}
  spec: {clusterName: c, replicas: 0}
  status: &status
    observedGeneration: 1
    conditions: [{type: Paused, status: 'False', reason: NotPaused}]
- apiVersion: a/v1
  kind: MachineSet
  metadata: {name: s, namespace: a, labels: {cluster.x-k8s.io/deployment-name: d}}
  spec: {clusterName: c}
  status: *status
";

/// Returns the verdicts for a first sample, and after it has lasted 2, 30 and 300 seconds.
fn verdicts(change: fn(&mut Vec<Value>)) -> [Verdict; 4] {
    let mut all = serde_saphyr::from_str(SETTLED).unwrap();
    change(&mut all);
    let objects = Objects::new(serde_json::from_value(all.into()).unwrap());
    let now = Timestamp::UNIX_EPOCH;
    let report = Report::new(&objects, Vec::new(), None, &Registry::load().unwrap(), now).unwrap();
    let sample = Sample::new(&objects, &report, now);
    [None, Some(2), Some(30), Some(300)]
        .map(|seconds| sample.verdict(seconds.map(Duration::from_secs)))
}

#[test]
fn ends_only_when_every_controller_has_seen_the_change() {
    use Verdict::{Continue, Final, Stalled};
    assert_eq!(verdicts(|_| {}), [Continue, Final, Final, Final]);
    assert_eq!(
        verdicts(|all| all[0]["spec"]["paused"] = json!(true)),
        [Continue, Continue, Final, Final]
    );
    let unseen: [fn(&mut Vec<Value>); 5] = [
        // The deletion of a Machine raises its generation.
        |all| {
            let mut machine = all[2].clone();
            machine["kind"] = json!("Machine");
            machine["metadata"]["generation"] = json!(2);
            machine["status"]["conditions"] = json!(
                ["Ready", "UpToDate"]
                    .map(|name| json!({"type": name, "status": "True", "reason": name}))
            );
            all[1]["spec"]["replicas"] = json!(1);
            all.push(machine);
        },
        |all| all[0]["metadata"]["generation"] = json!(2),
        |all| all[0]["status"]["conditions"][0]["observedGeneration"] = json!(0),
        |all| all[1]["metadata"]["generation"] = json!(2),
        |all| all.push(all[2].clone()),
    ];
    for change in unseen {
        assert_eq!(verdicts(change), [Continue, Continue, Continue, Stalled]);
    }
}

#[test]
fn a_resumed_cluster_is_not_blocked_by_an_outdated_pause() {
    fn resume(all: &mut [Value], minutes_ago: i64) {
        let time = Timestamp::from_second(-60 * minutes_ago).unwrap();
        all[0]["metadata"]["managedFields"] = json!([{"time": time}]);
        let paused = json!([{"type": "Paused", "status": "True", "reason": "Paused"}]);
        all[1]["status"]["conditions"] = paused;
    }
    let is_blocked = |change| verdicts(change).contains(&Verdict::Final);
    assert!(!is_blocked(|all| resume(all, 0)));
    assert!(is_blocked(|all| resume(all, 5)));
    assert!(is_blocked(|all| {
        resume(all, 0);
        all[1]["metadata"]["annotations"] = json!({"cluster.x-k8s.io/paused": ""});
    }));
}

#[test]
fn the_topology_does_not_block_a_deletion() {
    let deleting = verdicts(|all| {
        all[0]["metadata"]["deletionTimestamp"] = json!(Timestamp::UNIX_EPOCH);
        all[0]["status"]["conditions"][0]["status"] = json!("False");
        all[0]["status"]["conditions"][0]["reason"] = json!("Deleting");
    });
    assert!(!deleting.contains(&Verdict::Final), "{deleting:?}");
}

#[test]
fn names_what_a_deletion_waits_for() {
    for (reason, message, holder) in [
        (
            "DrainingNode",
            "Drain not completed yet:\n* Pod a/web: cannot evict pod as it would violate the pod's \
             disruption budget. The disruption budget shop needs 1 healthy pods",
            "budget shop",
        ),
        (
            "WaitingForVolumeDetach",
            "Waiting:\n* PersistentVolumeClaims: a/data",
            "a/data",
        ),
        (
            "WaitingForPreTerminateHook",
            "Waiting (hooks: a/backup)",
            "a/backup",
        ),
    ] {
        let start = Timestamp::UNIX_EPOCH;
        let mut all: Vec<Value> = serde_saphyr::from_str(SETTLED).unwrap();
        all[2]["kind"] = json!("Machine");
        all[2]["metadata"]["deletionTimestamp"] = json!(start);
        all[2]["status"]["conditions"][0] = json!({
            "type": "Deleting", "status": "True", "reason": reason, "message": message,
            "lastTransitionTime": start,
        });
        let objects = Objects::new(serde_json::from_value(all.into()).unwrap());
        let now = start + Duration::from_secs(25);
        let registry = Registry::load().unwrap();
        let report = Report::new(&objects, Vec::new(), None, &registry, now).unwrap();
        let progress = Sample::new(&objects, &report, now).to_string();
        for shown in [progress, text::why(&report, now).unwrap()] {
            assert!(shown.contains(holder), "{shown}");
        }
    }
}

#[test]
fn names_the_hook_that_holds_an_upgrade() {
    let mut all: Vec<Value> = serde_saphyr::from_str(SETTLED).unwrap();
    all[0]["status"]["conditions"][0] = json!({
        "type": "TopologyReconciled", "status": "False", "reason": "ClusterUpgrading",
        "message": "Upgrading\n  * Following hooks are blocking upgrade: BeforeClusterUpgrade: a/b",
    });
    let objects = Objects::new(serde_json::from_value(all.into()).unwrap());
    let now = Timestamp::UNIX_EPOCH;
    let report = Report::new(&objects, Vec::new(), None, &Registry::load().unwrap(), now).unwrap();
    let why = text::why(&report, now).unwrap();
    assert!(why.contains("BLOCKED") && why.contains("a/b"), "{why}");
}

#[test]
fn a_rule_that_waits_for_machines_is_not_the_cause() {
    let mut all: Vec<Value> = serde_saphyr::from_str(SETTLED).unwrap();
    all[0]["spec"]["infrastructureRef"] = json!({"kind": "DCSCluster", "name": "s"});
    all[0]["status"]["conditions"][1] =
        json!({"type": "Available", "status": "False", "reason": "NotAvailable"});
    all[2]["kind"] = json!("DCSCluster");
    all[2]["status"]["conditions"][0] = json!({
        "type": "ControlPlaneHAReady", "status": "False", "reason": "ControlPlaneHAPending",
        "message": "the rule needs at least two control plane machines",
    });
    let objects = Objects::new(serde_json::from_value(all.into()).unwrap());
    let report = Report::new(
        &objects,
        Vec::new(),
        None,
        &Registry::load().unwrap(),
        Timestamp::UNIX_EPOCH,
    )
    .unwrap();
    assert_eq!(
        report.clusters[0].explanation.steps[0].condition,
        "Available"
    );
}
