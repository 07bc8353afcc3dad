//! Plans for what the scenario with real core does not reach, and files as people write them.

use kube::core::DynamicObject;
use kubectl_basalt::{
    class, manifest,
    plan::{self, Change, Facts, Obstacle, Plan},
};
use serde_json::{Value, json};

use crate::new::BASIC;

/// What core adds to the example.
pub const DEFAULTS: &str = "    variables:
    - {name: controlPlaneMaxSurge, value: 1}
    - {name: credentialsSecret, value: dcs-credentials}
    - {name: disks, value: {systemGB: 0, containerdGB: 100, kubeletGB: 100, etcdGB: 10}}
";
const RUNNING: &str = "
- {kind: KubeadmControlPlane, metadata: {name: c}, spec: {replicas: 3}}
- kind: MachineDeployment
  metadata: {name: d, labels: {topology.cluster.x-k8s.io/deployment-name: workers}}
  spec: {clusterName: demo, replicas: 2}
- kind: Machine
  metadata: {name: m, labels: {cluster.x-k8s.io/deployment-name: d}}
  spec: {clusterName: demo, infrastructureRef: {kind: DCSMachine, name: m}}
- {kind: DCSMachine, metadata: {name: m}, spec: {ipHostPoolRef: {name: demo-workers}}}
";

fn object(mut value: Value) -> DynamicObject {
    value["apiVersion"] = json!("a/v1");
    value["metadata"]["namespace"] = json!("n");
    serde_json::from_value(value).unwrap()
}

fn stored(file: &str) -> Vec<DynamicObject> {
    let mut all = manifest::documents(&file.replace("    variables:\n", DEFAULTS)).unwrap();
    all[0]["spec"]["controlPlaneRef"] = json!({"kind": "KubeadmControlPlane", "name": "c"});
    all[0]["status"]["conditions"] = json!([{"type": "TopologyReconciled", "status": "True"}]);
    all[2]["status"] = json!({
        "allocations": [{"ip": "10.0.1.21", "machineName": "m", "state": "Claimed"}],
        "persistentDiskStatus": [{"ip": "10.0.1.21", "path": "/var/data"}],
    });
    all.into_iter().map(object).collect()
}

fn plan_with(from: &str, to: &str, change: impl Fn(&mut Facts)) -> Plan {
    let changes = stored(BASIC)
        .into_iter()
        .zip(stored(&BASIC.replace(from, to)));
    let running: Vec<Value> = serde_saphyr::from_str(RUNNING).unwrap();
    let mut facts = Facts {
        changes: changes
            .map(|(before, after)| Change {
                before: Some(before),
                after,
            })
            .collect(),
        stored: running
            .into_iter()
            .chain(manifest::documents(class::MANIFEST).unwrap())
            .map(object)
            .collect(),
        ..Facts::default()
    };
    change(&mut facts);
    plan::new(&facts).unwrap()
}

fn plan(from: &str, to: &str) -> Plan {
    plan_with(from, to, |_| {})
}

#[test]
fn the_class_is_plain_yaml_and_does_not_change() {
    assert!(!class::MANIFEST.contains("${"));
    let objects = json!(manifest::documents(class::MANIFEST).unwrap());
    let digest = <sha2::Sha256 as sha2::Digest>::digest(objects.to_string());
    // Do not accept another digest once the class is released: add the next version of the class.
    insta::assert_snapshot!(format!("{digest:x}"));
}

#[test]
fn shows_a_renamed_group_with_its_data() {
    insta::assert_snapshot!(plan("- name: workers", "- name: web"));
}

#[test]
fn never_takes_what_it_cannot_judge_for_no_change() {
    assert_eq!(plan("# After", "# Before").exit_code(), 0);
    let resized = |change: fn(&mut Facts)| plan_with("cpus: 4", "cpus: 8", change);
    assert!(resized(|_| {}).unknown.is_empty());
    for doubtful in [
        plan("name: basalt-v1", "name: other"),
        plan_with("", "", |facts| {
            let reordered = |generation| {
                object(json!({"kind": "Other", "metadata": {"generation": generation}}))
            };
            facts.changes.push(Change {
                before: Some(reordered(1)),
                after: reordered(2),
            });
        }),
        plan("class: workers", "class: workers\n        newField: 1"),
        resized(|facts| {
            facts
                .stored
                .retain(|object| object.data["spec"]["patches"].is_null());
        }),
        resized(|facts| {
            facts
                .stored
                .iter_mut()
                .for_each(|object| object.data["spec"]["patches"] = json!([]));
        }),
        resized(|facts| facts.changes[0].after.data["status"] = Value::Null),
    ] {
        assert!(
            doubtful.to_string().contains("not fully known"),
            "{doubtful}"
        );
        assert_eq!(doubtful.exit_code(), 1);
    }
}

#[test]
fn names_running_operations_and_addresses_that_are_used_twice() {
    let during = |operation| {
        plan_with("cpus: 4", "cpus: 8", |facts| {
            facts.stored[0].data["status"]["conditions"] = json!([{"type": operation}]);
        })
    };
    for (plan, obstacle) in [
        (during("Rotating"), Obstacle::Operation),
        (during("Restoring"), Obstacle::Operation),
        (
            plan("host: 10.0.1.10", "host: 10.0.1.22"),
            Obstacle::Addresses,
        ),
        (plan("plugin: flannel", "plugn: flannel"), Obstacle::AddOn),
    ] {
        assert!(
            plan.blockers
                .iter()
                .map(|blocker| blocker.obstacle)
                .eq([obstacle]),
            "{plan}"
        );
    }
}

#[test]
fn shows_no_passwords() {
    let secret = |value| {
        object(json!({"kind": "Secret", "metadata": {"name": "s"}, "data": {"key": value}}))
    };
    let proxy = "- {name: proxy, value: {url: 'http://a:canary@b'}}\n    - name: size";
    let plan = plan_with("- name: size", proxy, |facts| {
        facts.changes.push(Change {
            before: Some(secret("canary1")),
            after: secret("canary2"),
        });
    });
    let printed = format!("{plan}{}", json!(plan));
    assert!(
        printed.contains("proxy.url")
            && printed.contains("data.key")
            && !printed.contains("canary"),
        "{printed}"
    );
}

#[test]
fn reads_files_as_editors_save_them() {
    let saved = format!("\u{feff}---\n{BASIC}---\n# the end\n").replace('\n', "\r\n");
    assert_eq!(
        manifest::documents(&saved).unwrap(),
        manifest::documents(BASIC).unwrap()
    );
    for (text, problem) in [
        (
            BASIC.replace("kind: Cluster", "Kind: Cluster"),
            "document 1: kind is missing; is Kind",
        ),
        (
            BASIC.replace("demo-workers", "demo-control-plane"),
            "occurs twice",
        ),
        (BASIC.replace(": flannel", ": true"), "in quotes"),
        (
            BASIC.replace("cpus: 4", "cpus: 4\n        cpus: 8"),
            "duplicate",
        ),
        (
            BASIC.replace("name: demo\n", "name: demo?#\n"),
            "metadata.name",
        ),
        (String::new(), "no Kubernetes objects"),
    ] {
        let error = format!("{:#}", manifest::objects(&text).unwrap_err());
        assert!(error.contains(problem), "{error}");
    }
}
