//! The saved state, and files that an earlier simulator has left in the data directory.

use std::{fs, time::Duration};

use dcs_simulator::{Config, Simulator, site::inventory::SiteFile};
use reqwest::Method;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use crate::client::Client;

#[tokio::test(flavor = "multi_thread")]
async fn loads_released_state() {
    let mut client = Client::new().await;
    fs::write(
        client.data_dir().join("state.json"),
        include_str!("state.json"),
    )
    .unwrap();
    client.control(Method::POST, "/state/load", json!({})).await;
    client.renew_token().await;
    client.finish_tasks().await;
    let vms = client.control(Method::GET, "/vms", Value::Null).await;
    let vms = vms.as_array().unwrap().iter();
    let vms: Vec<_> = vms
        .map(|vm| (vm["name"].as_str().unwrap(), vm["status"].as_str().unwrap()))
        .collect();
    assert_eq!(
        vms,
        [
            ("basalt-node", "stopped"),
            ("a", "running"),
            ("d", "running"),
            ("f", "recycling")
        ]
    );
    assert_eq!(
        client.get("/vms/i-000004A2/customproperties").await,
        json!({"customProperties": {"a": "b"}})
    );
    assert_eq!(client.get("/volumes/910").await["status"], "USE");
    for name in ["RebootVM", "SuspendVM", "ExpandVolume", "RefreshDatastore"] {
        let tasks = client.get(&format!("/tasks?type={name}")).await;
        assert_eq!(
            tasks["tasks"][0]["reason"], "10000005",
            "{name}: unfinished tasks fail"
        );
    }
    client.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_site_deletes_old_files_and_locks_data_directory() {
    let directory = tempfile::tempdir().unwrap();
    for (folder, name) in [
        ("disks", "volume-901.img"),
        ("disks", "volume-902.img"),
        ("files", "30001.iso"),
        ("uploads", "0123"),
    ] {
        fs::create_dir_all(directory.path().join(folder)).unwrap();
        fs::write(directory.path().join(folder).join(name), "old").unwrap();
    }
    let config = Config::local(directory.path(), SiteFile::built_in().unwrap());
    let simulator = Simulator::start(config.clone()).await.unwrap();
    let second = Simulator::start(config)
        .await
        .err()
        .map(|error| error.to_string());
    assert!(second.is_some_and(|error| error.contains("another simulator")));
    for folder in ["disks", "files", "uploads"] {
        assert_eq!(
            fs::read_dir(directory.path().join(folder)).unwrap().count(),
            0,
            "{folder}"
        );
    }
    simulator.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn saved_site_keeps_its_files() {
    let mut client = Client::new().await;
    client.upload("a.iso").await;
    client.control(Method::POST, "/state/save", json!({})).await;
    fs::write(client.data_dir().join("files/30002.iso"), "unknown").unwrap();
    client.restart().await;
    let files = fs::read_dir(client.data_dir().join("files")).unwrap();
    let files: Vec<_> = files.map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(files, ["30001.iso"]);
    client.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_vm_leaves_no_files() {
    let client = Client::new().await;
    let vm = format!("/vms/{}", client.machine("m").await);
    client.run(Method::DELETE, &vm, Value::Null).await;
    assert_eq!(client.get(&vm).await["errorCode"], "10300001");
    // The engine changes files after the site has ended the task.
    let disks = client.data_dir().join("disks");
    let removed = async {
        while fs::read_dir(&disks).unwrap().count() > 0 {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(Duration::from_secs(30), removed)
        .await
        .expect("a disk remains");
    client.end().await;
}
