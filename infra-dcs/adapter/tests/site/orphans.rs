//! Tests of the command `orphans`.

use std::{process::Stdio, time::Duration};

use dcs_adapter::orphans::{Objects, compare, parse};
use dcs_proto::owner::pod_volumes;
use serde_json::{Value, json};
use tokio::{io::AsyncWriteExt, process::Command, time::timeout};

use super::{
    opening, sessions,
    stub::{Call, Reply, Stub},
};

/// Returns the input for one cluster with a machine, and a pool that retains the VM of another one.
fn input() -> [Value; 4] {
    let object = |name: &str, uid: &str| json!({"metadata": {"namespace": "team", "name": name, "uid": uid}});
    let list = |kind: &str, item: Value| json!({"kind": kind, "metadata": {"resourceVersion": "7"}, "items": [item]});
    let mut pool = object("workers", "u3");
    pool["status"] =
        json!({"allocations": [{"ip": "10.0.0.8", "machineName": "kept", "state": "Retained"}]});
    let mut cluster = object("c1", "u1");
    let rules = json!([
        "urn:sites:S:clusters:1/capi-team_blue-cp",
        "urn:sites:S:clusters:1/capi-team_green"
    ]);
    cluster["metadata"]["annotations"] =
        json!({"infrastructure.cluster.x-k8s.io/dcs-worker-rules": rules.to_string()});
    [
        json!({"kind": "Namespace", "metadata": {"name": "kube-system", "uid": "mc"}}),
        list("DCSClusterList", cluster),
        list("DCSMachineList", object("c1-a", "u2")),
        list("DCSIpHostnamePoolList", pool),
    ]
}

pub fn site(call: &Call) -> Option<Reply> {
    let vm = |id: u8, machine: &str, uid: &str, management: &str| {
        let attempt = format!("{id}{id}aabbcc-0000");
        let mark = format!(
            "capi-dcs {machine} uid={uid} cluster=team/c1 management={management} \
             attempt={attempt}"
        );
        json!({
            "urn": format!("urn:sites:S:vms:{id}"),
            "name": "vm",
            "status": "running",
            "description": mark,
        })
    };
    let volume = |id: u8, pool: &str, management: &str| {
        let marks =
            json!({"capi-dcs": format!("{pool}/10.0.0.7/0"), "capi-dcs-management": management});
        json!({
            "urn": format!("urn:sites:S:volumes:{id}"),
            "name": "disk",
            "customProperties": marks,
        })
    };
    let rule = |name: &str, vm: u8| json!({"ruleName": name, "vms": [{"urn": format!("urn:sites:S:vms:{vm}")}]});
    let cluster = json!({"urn": "urn:sites:S:clusters:1", "name": "compute"});
    Some(match call.path.rsplit('/').next()? {
        "vms" => call.page(
            "vms",
            &[
                vm(1, "team/c1-a", "u2", "mc"),
                vm(2, "team/moved", "u2", "mc"),
                vm(3, "team/kept", "u9", "mc"),
                vm(4, "team/lost", "u9", "mc"),
                vm(5, "team/lost", "u9", "other"),
                json!({"urn": "urn:sites:S:vms:6", "name": "manual", "status": "running"}),
            ],
        ),
        "volumes" => call.page(
            "volumes",
            &[
                volume(1, "team/workers", "mc"),
                volume(2, "team/lost", "mc"),
                volume(3, "team/lost", "other"),
                json!({"urn": "urn:sites:S:volumes:4", "name": "workers-48fbf301"}),
            ],
        ),
        "clusters" => Reply::json(json!({"clusters": [cluster]})),
        "1" => {
            let rules = [
                rule("capi-team-c1-cp", 1),
                rule("capi-team-c2-cp", 9),
                rule("capi-x-cp", 5),
                rule("db", 9),
                rule("capi-team_blue-cp", 1),
                rule("capi-team_green", 1),
                rule("capi-team_lost", 9),
                rule("capi-x_lost", 5),
            ];
            Reply::json(json!({"name": "compute", "drsSetting": {"drsRules": rules}}))
        }
        "datastores" => {
            let store = |id: u8| {
                json!({
                    "urn": format!("urn:sites:S:datastores:{id}"),
                    "name": "ssd",
                    "status": "NORMAL",
                })
            };
            call.page("datastores", &[store(7), store(8)])
        }
        "file" if call.path.contains("/8/") => Reply::html(404),
        "file" => {
            let names = [
                "c1-a-0011aabb.iso",
                "lost-0011aabb.iso",
                "other-55aabbcc.iso",
                "debian-20260401.iso",
                "team_c1-a-0011aabb.iso",
                "copy_c1-a-0011aabb.iso",
            ];
            call.page("files", &names.map(|name| json!({"fileName": name})))
        }
        _ => return None,
    })
}

#[tokio::test]
async fn reports_only_objects_without_owner() {
    let stub = Stub::start(site).await;
    let (_, session) = sessions().open(opening(&stub)).await.unwrap();
    let report = compare(&session, &Objects::from_documents(&input()).unwrap())
        .await
        .unwrap();
    let found: Vec<_> = report
        .findings
        .iter()
        .map(|finding| format!("{} {}", finding.kind, finding.name))
        .collect();
    let expected = [
        "VM vm (urn:sites:S:vms:4)",
        "volume disk (urn:sites:S:volumes:2)",
        "rule capi-team-c2-cp of compute cluster compute",
        "rule capi-team_lost of compute cluster compute",
        "boot medium lost-0011aabb.iso on datastore ssd",
        "boot medium copy_c1-a-0011aabb.iso on datastore ssd",
    ];
    assert_eq!(found, expected);
    assert_eq!(
        report.findings[0].to_string(),
        "VM vm (urn:sites:S:vms:4): DCSMachine team/lost is not in the input"
    );
    assert!(
        report.findings[2]
            .to_string()
            .ends_with("it may belong to another management cluster")
    );
    let skipped: Vec<_> = report
        .not_compared
        .iter()
        .map(|text| text.split(' ').take(3).collect::<Vec<_>>())
        .collect();
    assert_eq!(
        skipped,
        [
            ["2", "VMs", "and"],
            ["1", "volumes", "that"],
            ["files", "on", "datastore"]
        ]
    );
    assert!(
        stub.calls(|call| call.method != "GET" && !call.is("POST", "/session"))
            .is_empty(),
        "it only reads"
    );
}

#[tokio::test]
async fn reports_the_volumes_of_pods_whose_cluster_is_gone() {
    let stub = Stub::start(|call: &Call| {
        let volume = |cluster: &str| {
            let owner = pod_volumes("team", cluster);
            json!({
                "urn": format!("urn:sites:S:volumes:{cluster}"),
                "name": "pvc",
                "customProperties": {"capi-dcs": owner, "capi-dcs-management": "mc"},
            })
        };
        if call.path.ends_with("/volumes") {
            return Some(call.page("volumes", &["c1", "gone"].map(volume)));
        }
        site(call)
    })
    .await;
    let (_, session) = sessions().open(opening(&stub)).await.unwrap();
    let objects = Objects::from_documents(&input()).unwrap();
    let mut findings = compare(&session, &objects).await.unwrap().findings;
    findings.retain(|finding| finding.kind == "volume");
    assert_eq!(
        findings.iter().map(ToString::to_string).collect::<Vec<_>>(),
        ["volume pvc (urn:sites:S:volumes:gone): DCSCluster team/gone is not in the input"]
    );
}

#[tokio::test]
async fn prints_json_while_the_input_remains_open() {
    let stub = Stub::start(site).await;
    let values = json!({"endpoint": stub.url, "authUser": "capi", "authKey": "key"});
    let secret = json!({"kind": "Secret", "metadata": {"name": "login"}, "stringData": values});
    let mut command = Command::new(env!("CARGO_BIN_EXE_basalt-dcs-adapter"));
    command
        .args(["orphans", "--output", "json"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true);
    let mut process = command.spawn().unwrap();
    let mut stdin = process.stdin.take().unwrap();
    for document in [secret].iter().chain(&input()) {
        stdin
            .write_all(document.to_string().as_bytes())
            .await
            .unwrap();
    }
    let output = timeout(Duration::from_secs(30), process.wait_with_output())
        .await
        .unwrap()
        .unwrap();
    drop(stdin);
    assert_eq!(output.status.code(), Some(1));
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(report["findings"].as_array().unwrap().len(), 6);
    assert_eq!(
        (&report["site"], &report["findings"][0]["kind"]),
        (&json!("S"), &json!("VM"))
    );
    assert_eq!(report["notCompared"].as_array().unwrap().len(), 3);
}

#[test]
fn refuses_incomplete_input() {
    let text = input().map(|document| document.to_string()).join("\n");
    let documents = parse(text.as_bytes()).unwrap();
    assert!(Objects::from_documents(&documents).is_ok());
    for missing in 0..documents.len() {
        let mut documents = documents.clone();
        documents.remove(missing);
        assert!(
            Objects::from_documents(&documents)
                .unwrap_err()
                .contains("the input has no")
        );
    }
    let mut partial = documents.clone();
    partial[2]["metadata"]["continue"] = json!("next");
    assert!(
        Objects::from_documents(&partial)
            .unwrap_err()
            .contains("not complete")
    );
    let mut namespace = documents;
    namespace[0]["metadata"]["name"] = json!("default");
    assert!(
        Objects::from_documents(&namespace)
            .unwrap_err()
            .contains("kube-system")
    );
    assert!(
        parse(&b"{\"kind\": \"Secret\", \"data\": secret}"[..])
            .unwrap_err()
            .ends_with("not JSON in line 1")
    );
}
