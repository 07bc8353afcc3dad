//! Tests of the command `vms`. The scenarios of the installer start and delete VMs with it.

use std::fs;

use serde_json::{Value, json};
use tokio::process::Command;

use super::{orphans::site, stub::Stub};

#[tokio::test]
async fn lists_marks_and_changes_nothing_if_a_named_object_has_none() {
    let stub = Stub::start(site).await;
    let values = json!({"endpoint": stub.url, "authUser": "capi", "authKey": "key"});
    let secret = json!({"kind": "Secret", "stringData": values});
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, secret.to_string()).unwrap();
    let run = async |flags: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_basalt-dcs-adapter"));
        command.arg("vms").arg(file.path()).args(flags);
        command.output().await.unwrap()
    };

    let listed: Value = serde_json::from_slice(&run(&[]).await.stdout).unwrap();
    assert_eq!(listed["vms"][4]["mark"]["managementCluster"], "other");
    assert_eq!(listed["vms"][5]["name"], "manual");
    for unmarked in ["urn:sites:S:vms:6", "urn:sites:S:volumes:4"] {
        let output = run(&["--delete=urn:sites:S:vms:1", "--delete", unmarked]).await;
        assert!(String::from_utf8_lossy(&output.stderr).contains("has no mark"));
    }
    assert_eq!(stub.count("POST", "/action/stop"), 0);
}
