//! The plugin names a provider that does not run, and a management cluster that does not answer.

use std::{fs, process::Command, time::Duration};

use jiff::Timestamp;
use kubectl_basalt::{
    object::Objects,
    providers::{self, Reason},
    registry::Registry,
    report::Report,
    text,
    watch::{Sample, Verdict},
};
use serde_json::{Value, json};
use tokio::net::TcpSocket;

const INSTALLED: &str = "
- apiVersion: apps/v1
  kind: Deployment
  metadata: &core {name: core, namespace: capi, labels: {cluster.x-k8s.io/provider: cluster-api}}
  spec: {replicas: 1}
  status: {observedGeneration: 1, readyReplicas: 1}
- {apiVersion: v1, kind: Pod, metadata: *core, spec: {nodeName: worker-1}}
- apiVersion: coordination.k8s.io/v1
  kind: Lease
  metadata: {name: leader, namespace: capi, managedFields: [{time: '1970-01-01T00:00:00Z'}]}
  spec: {holderIdentity: core-a_b}
- apiVersion: a/v1
  kind: Cluster
  metadata: {name: shop, namespace: a}
  status: {conditions: [{type: Available, status: 'True', reason: Available}]}
";

fn objects(change: fn(&mut Value)) -> Objects {
    let mut all: Value = serde_saphyr::from_str(INSTALLED).unwrap();
    change(&mut all[0]);
    Objects::new(serde_json::from_value(all).unwrap())
}

#[test]
fn only_evidence_makes_a_provider_stopped() {
    let reason = |change, second: Option<i64>| {
        let time = second.map(|second| Timestamp::from_second(second).unwrap());
        providers::stopped(&objects(change), time)
            .pop()
            .map(|provider| provider.reason)
    };
    assert_eq!(reason(|_| {}, Some(10)), None);
    assert_eq!(reason(|_| {}, Some(95)), Some(Reason::LeaseExpired));
    assert_eq!(reason(|_| {}, None), None);
    assert_eq!(reason(|core| core["status"] = json!({}), Some(95)), None);
    assert_eq!(
        reason(|core| core["spec"]["replicas"] = json!(0), None),
        Some(Reason::ScaledToZero)
    );
}

#[test]
fn a_cluster_is_not_done_while_core_does_not_run() {
    let objects = objects(|core| core["status"]["readyReplicas"] = Value::Null);
    let now = Timestamp::UNIX_EPOCH;
    let mut report =
        Report::new(&objects, Vec::new(), None, &Registry::load().unwrap(), now).unwrap();
    assert!(text::why(&report, now).unwrap().starts_with("DONE"));

    report.stopped_providers = providers::stopped(&objects, Some(now));
    insta::assert_snapshot!(text::why(&report, now).unwrap());
    assert_eq!(report.exit_code(), 1);
    let sample = Sample::new(&objects, &report, now);
    let verdicts = [60, 300].map(|seconds| sample.verdict(Some(Duration::from_secs(seconds))));
    assert_eq!(verdicts, [Verdict::Continue, Verdict::Final]);
}

#[test]
fn each_command_explains_a_management_cluster_that_does_not_answer() {
    // The port belongs to this test, and refuses connections.
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = socket.local_addr().unwrap();
    let server = json!({"server": format!("https://{address}"), "insecure-skip-tls-verify": true});
    let kubeconfig = json!({
        "current-context": "c",
        "contexts": [{"name": "c", "context": {"cluster": "c"}}],
        "clusters": [{"name": "c", "cluster": server}],
    });
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("config"), kubeconfig.to_string()).unwrap();
    for command in [
        "why",
        "why --watch",
        "describe",
        "doctor",
        "orphans",
        "report",
        "new prod",
        "plan --filename prod.yaml",
        "site check",
        "backup prod",
        "backups",
        "restore prod --repair",
        "rotate prod --credentials all",
    ] {
        let output = Command::new(env!("CARGO_BIN_EXE_kubectl-basalt"))
            .arg("--kubeconfig=config")
            .args(command.split(' '))
            .env_clear()
            .current_dir(&folder)
            .output()
            .unwrap();
        let printed = String::from_utf8(output.stderr).unwrap();
        for part in [&address.to_string(), "refused", "power cut", "runbook"] {
            assert!(printed.contains(part), "{command}: {printed}");
        }
        assert_eq!(output.status.code(), Some(2), "{command}");
    }
}
