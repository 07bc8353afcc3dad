//! The adapter's `check --create --address` with guests that read their boot medium.

use std::{net::Ipv4Addr, time::Duration};

use dcs_adapter::check::{
    Finding, Severity, TrialOptions,
    create::{BootFormat, GuestOptions},
};
use dcs_proto::{ATTACHMENTS_BEFORE_START, v1::OpenSessionRequest};
use dcs_simulator::{Guests, site::inventory::SiteFile};
use memory_guests::{Around, Settings};
use reqwest::Method;
use serde_json::{Value, json};
use tokio::net::TcpSocket;

use crate::{
    check::{has, run_with},
    client::Client,
};

const ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 30, 0, 9);

/// Reserves a port at the address. Connections are refused until it listens.
fn socket() -> TcpSocket {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind((ADDRESS, 0).into()).unwrap();
    socket
}

fn options(socket: &TcpSocket, boot_format: BootFormat, boot_timeout: u64) -> TrialOptions {
    let address = Some(ADDRESS);
    let mask = Some(24);
    let gateway = Some(Ipv4Addr::new(127, 30, 0, 1));
    let probe_port = socket.local_addr().unwrap().port();
    let guest = GuestOptions {
        address,
        mask,
        gateway,
        boot_format,
        boot_timeout,
        probe_port,
    };
    TrialOptions {
        guest,
        port_group: Some("dvs-kubernetes/pg-storage".into()),
        ..TrialOptions::default()
    }
}

async fn check(client: &Client, options: &TrialOptions) -> Vec<Finding> {
    run_with(client, OpenSessionRequest::default(), options)
        .await
        .0
}

fn problems(found: &[Finding]) -> Vec<&str> {
    found
        .iter()
        .filter(|finding| finding.severity == Severity::Problem)
        .map(|finding| &*finding.message)
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn guest_takes_address_from_each_format() {
    let guests = Guests::Memory(Settings::default(), Around::default());
    let client = Client::with(SiteFile::built_in().unwrap(), guests).await;
    let socket = socket();
    for format in [
        BootFormat::Ignition,
        BootFormat::IgnitionConfigDrive,
        BootFormat::CloudConfig,
    ] {
        let found = check(&client, &options(&socket, format, 20)).await;
        assert!(
            has(&found, "boot guest", "the guest tools report 127.30.0.9"),
            "{format:?}: {found:#?}"
        );
        assert_eq!(problems(&found), [""; 0]);
    }
    client.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn fails_if_guest_ignores_its_medium() {
    let client = Client::new().await;
    let socket = socket();
    let found = check(&client, &options(&socket, BootFormat::CloudConfig, 1)).await;
    let [problem] = problems(&found)[..] else {
        panic!("{found:#?}")
    };
    assert!(
        problem.starts_with("the guest did not take 127.30.0.9 within 1 s"),
        "{problem}"
    );
    assert!(problem.contains("--boot-format cloud-config"), "{problem}");
    client.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn restarts_guest_once_that_got_its_medium_late() {
    let client = Client::new().await;
    let fault = json!({
        "path": "*/attachCdrom",
        "times": ATTACHMENTS_BEFORE_START,
        "fault": {"refuse": {"status": 400, "code": 19_999_999}},
    });
    client.control(Method::POST, "/faults", fault).await;
    let found = check(&client, &options(&socket(), BootFormat::CloudConfig, 1)).await;
    assert!(
        has(&found, "attach medium", "while the VM is running"),
        "{found:#?}"
    );
    let audit = client.control(Method::GET, "/audit", Value::Null).await;
    let calls = audit.as_array().unwrap().iter();
    let restarts = calls.filter(|call| call["path"].as_str().unwrap().ends_with("/reboot"));
    assert_eq!(restarts.count(), 1);
    client.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn accepts_answer_of_guest_but_not_of_an_earlier_host() {
    let client = Client::new().await;
    let socket = socket();
    client
        .control(
            Method::PATCH,
            "/policy",
            json!({"toolsWithoutGuest": false}),
        )
        .await;
    let options = options(&socket, BootFormat::Ignition, 60);
    let guest = async {
        while client.control(Method::GET, "/vms", Value::Null).await[1]["status"] != "running" {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        socket.listen(8).unwrap()
    };
    let (found, _listener) = tokio::join!(check(&client, &options), guest);
    assert!(
        has(&found, "boot guest", "the guest answers at 127.30.0.9:"),
        "{found:#?}"
    );

    let found = check(&client, &options).await;
    assert!(
        found.len() == 1 && has(&found, "address", "127.30.0.9 is in use, as a host answers"),
        "{found:#?}"
    );
    client.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn refuses_address_of_another_vm() {
    let client = Client::new().await;
    let socket = socket();
    client.machine("database").await;
    client.control(Method::POST, "/state/save", json!({})).await;
    let file = client.data_dir().join("state.json");
    let mut state: Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
    state["vms"]
        .as_object_mut()
        .unwrap()
        .values_mut()
        .next_back()
        .unwrap()["nics"][0]["addresses"] = json!([ADDRESS]);
    std::fs::write(file, state.to_string()).unwrap();
    client.control(Method::POST, "/state/load", json!({})).await;

    let found = check(&client, &options(&socket, BootFormat::Ignition, 1)).await;
    assert_eq!(
        problems(&found),
        ["--address: 127.30.0.9 is in use, as VM database has it; set an unused one"]
    );
    client.end().await;
}
