use reqwest::Method;
use serde_json::{Value, json};

use super::{
    cluster::Cluster,
    document::{init, machine},
};

#[tokio::test(flavor = "multi_thread")]
async fn console_reports_failed_boots() {
    let cluster = Cluster::empty().await;
    let valid = init(&cluster.endpoint());
    for (name, address, configuration, has_pki, expected) in [
        (
            "outside",
            "10.1.2.3",
            valid.clone(),
            true,
            "has the address 10.1.2.3; memory guests need addresses in 127",
        ),
        (
            "files",
            "",
            valid.clone(),
            false,
            "/etc/kubernetes/pki/ca.crt: no such file",
        ),
        (
            "image",
            "",
            valid.replace("v1.36.3", "v1.99.0"),
            true,
            "failed to pull image registry.example/k8s/kube-api",
        ),
        (
            "field",
            "",
            valid.replace("clusterName", "clusterNome"),
            true,
            "clusterNome",
        ),
    ] {
        let address = if address.is_empty() {
            &cluster.address(1)
        } else {
            address
        };
        let document = machine(
            "cp-1",
            address,
            "init",
            &configuration,
            has_pki.then_some(&cluster.pki),
        );
        cluster.create(name, &document).await;
        cluster.prints(name, expected).await;
    }
    // A machine on which only kubeadm fails keeps running, and repeats it at the next boot.
    cluster.post("/vms/field/reboot").await;
    let failures = async || {
        cluster
            .console("field")
            .await
            .matches("boot failed: kubeadm.service")
            .count()
    };
    cluster
        .until("kubeadm fails again", async || failures().await == 2)
        .await;
    assert_eq!(cluster.state().await, Value::Null);
    cluster.run("field", "stop", json!({"mode": "safe"})).await;
    cluster.client.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn control_plane_needs_quorum() {
    let cluster = Cluster::new().await;
    for (name, host) in [("cp-2", 2), ("cp-3", 3)] {
        cluster.join(name, host, true).await;
    }
    assert_eq!(
        cluster.state().await["members"].as_array().unwrap().len(),
        3
    );
    cluster.post("/vms/cp-3/crash").await;
    cluster.node_is("cp-3", "Unknown").await;
    cluster
        .set("/vms/cp-2/guest", json!({"partitioned": true}))
        .await;
    cluster
        .until("no quorum", async || {
            cluster.state().await["serving"] == false
        })
        .await;
    cluster
        .set("/vms/cp-2/guest", json!({"partitioned": false}))
        .await;
    cluster.node_is("cp-2", "True").await;
    cluster.client.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn machine_boots_from_its_disk_after_restart_of_simulator() {
    let mut cluster = Cluster::new().await;
    let before = cluster.node("cp-1").await;
    cluster.client.restart().await;
    cluster
        .until("another boot", async || {
            cluster.boot_id("cp-1").await != before["status"]["nodeInfo"]["bootID"]
        })
        .await;
    cluster.node_is("cp-1", "True").await;
    assert_eq!(
        cluster.node("cp-1").await["metadata"]["uid"],
        before["metadata"]["uid"]
    );
    assert!(
        !cluster.console("cp-1").await.contains("[init]"),
        "kubeadm runs once"
    );

    // VRM can report a wrong state. Calls that repeat the power-on or power-off succeed.
    let boot = cluster.boot_id("cp-1").await;
    cluster
        .set("/vms/cp-1/status", json!({"status": "stopped"}))
        .await;
    cluster.run("cp-1", "start", json!({})).await;
    assert_eq!(cluster.boot_id("cp-1").await, boot);
    for _ in 0..2 {
        cluster
            .set("/vms/cp-1/status", json!({"status": "running"}))
            .await;
        cluster.run("cp-1", "stop", json!({"mode": "force"})).await;
    }
    let vm = cluster.vm("cp-1").await["uri"].as_str().unwrap().to_owned();
    cluster.client.run(Method::DELETE, &vm, Value::Null).await;
    cluster
        .until("its disk is deleted", async || {
            cluster.state().await.is_null()
        })
        .await;
    cluster.client.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn api_server_leaves_its_load_balancer_only_with_the_unit() {
    let cluster = Cluster::empty().await;
    let configuration = init(&cluster.endpoint());
    let mut document = machine(
        "cp-1",
        &cluster.address(1),
        "init",
        &configuration,
        Some(&cluster.pki),
    );
    document["storage"]["files"]
        .as_array_mut()
        .unwrap()
        .push(json!({
            "path": "/etc/systemd/system/kubeadm-stop-api-server.service",
            "contents": {"source": "data:,"},
        }));
    cluster.boot("cp-1", &document).await;
    cluster.join("cp-2", 2, true).await;
    assert!(cluster.is_ready(1).await);

    for node in ["cp-2", "cp-1"] {
        cluster
            .annotate_node(node, "controlplane.cluster.x-k8s.io/leaving")
            .await;
    }
    cluster
        .until("cp-1 is not ready", async || !cluster.is_ready(1).await)
        .await;
    assert_eq!(cluster.write("meanwhile").await.0, Ok(()));
    assert!(cluster.is_ready(2).await);
    cluster.client.end().await;
}
