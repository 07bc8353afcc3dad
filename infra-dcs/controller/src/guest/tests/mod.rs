mod scripts;
mod shutdown;

use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use super::*;
use crate::api::{machine::DiskSpec, pool};

fn network() -> NetworkConfig {
    let nic = pool::Nic {
        ip: Some("192.168.7.11".into()),
        mask: Some("24".into()),
        gateway: Some("192.168.7.1".into()),
        ..pool::Nic::default()
    };
    NetworkConfig {
        ip: Some("10.77.1.1".into()),
        mask: Some("16".into()),
        gateway: Some("10.77.0.1".into()),
        dns: Some("10.77.0.1;10.77.0.2".into()),
        ipv6: Some("fd00::11".into()),
        ipv6_gateway: Some("fe80::1".into()),
        addition_nic: vec![nic],
        ..NetworkConfig::default()
    }
}

/// Returns the NICs of the VM, which the site lists in any order.
fn attached() -> Vec<v1::Nic> {
    let nic = |sequence, mac: &str| v1::Nic {
        sequence,
        mac: mac.to_owned(),
        ..v1::Nic::default()
    };
    vec![nic(1, "28:6e:d4:00:00:0b"), nic(0, "28-6E-D4-00-00-0A")]
}

fn disk(quantity: i64, path: &str) -> DiskSpec {
    DiskSpec {
        quantity,
        path: Some(path.into()),
        format: Some("xfs".into()),
        ..DiskSpec::default()
    }
}

fn template_disks() -> Vec<Disk> {
    let system = DiskSpec {
        system_volume: Some(true),
        ..DiskSpec::default()
    };
    let etcd = DiskSpec {
        wipe_filesystem: Some(true),
        options: vec!["-m".into(), "it's 1".into()],
        ..disk(10, "/var/lib/etcd")
    };
    disks::of_template(&[
        disk(100, "/var/lib/kubelet"),
        system,
        disk(100, "/var/lib/containerd"),
        etcd,
    ])
}

fn rendered(format: Format, value: &[u8], encryption: Option<&str>) -> BootData {
    render_with(format, value, encryption, None)
}

fn render_with(
    format: Format,
    value: &[u8],
    encryption: Option<&str>,
    load_balancer: Option<&LoadBalancer>,
) -> BootData {
    let kubelet = KubeletCertificate {
        certificate: "CERTIFICATE\n".into(),
        key: Zeroizing::new("KEY\n".to_owned()),
    };
    let network = network();
    let disks = template_disks();
    let input = Input {
        machine: "c1-cp-x7k2p",
        instance: "0b7c1f0e-8d2f-4a39-9c1a-2f6d3b5a9e10",
        hostname: "node-1",
        labels: &NodeLabels::default(),
        network: &network,
        nics: &attached(),
        disks: &disks,
        kubelet: Some(&kubelet),
        encryption,
        load_balancer,
        format,
        layout: BootMediaLayout::default(),
        value,
    };
    render(&input).unwrap()
}

fn ignition_data() -> Vec<u8> {
    let file = |path: &str, content: &str| {
        json!({"filesystem": "root", "path": path, "mode": 384,
        "contents": {"source": ::ignition::data_url::encode_bytes(content.as_bytes())}})
    };
    serde_json::to_vec(&json!({
        "ignition": {"version": "2.3.0"},
        "storage": {
            "files": [
                file("/etc/kubeadm.yml", "kind: InitConfiguration\nprovider-id: PROVIDER_ID\nnode-ip: NODE_IP\n"),
                file("/etc/kubernetes/encryption-provider.conf", "the user's own\n"),
            ],
        },
        "systemd": {
            "units": [{"name": "kubeadm.service", "enabled": true, "contents": "[Unit]\n"}],
        },
    }))
    .unwrap()
}

/// Returns the path, mode and content of every file.
fn readable(document: &[u8]) -> Value {
    let document = ::ignition::parse(document).unwrap();
    let files = document.storage.files.iter().map(|file| {
        let content = String::from_utf8(file.content().unwrap()).unwrap();
        let lines: Vec<_> = content.lines().collect();
        let shown = if content.starts_with("#!") {
            json!("(a script)")
        } else {
            json!(lines)
        };
        (
            file.path.clone(),
            json!({"mode": format!("{:o}", file.mode.unwrap()), "content": shown}),
        )
    });
    Value::Object(files.collect())
}

#[test]
fn adds_machine_files_to_ignition() {
    let data = rendered(Format::Ignition, &ignition_data(), Some("generated"));
    insta::assert_json_snapshot!("ignition", readable(&data.user_data));
    assert!(data.meta_data.is_empty() && data.network_data.is_empty());
}

#[test]
fn adds_machine_files_and_config_drive_to_cloud_config() {
    let value = b"## template: jinja\n#cloud-config\n\nwrite_files:\n-   path: /run/kubeadm/kubeadm.yaml\n    content: |\n      kind: InitConfiguration\n      node-ip: NODE_IP\nruncmd:\n  - 'kubeadm init'\n";
    let data = rendered(Format::CloudConfig, value, Some("generated"));
    let text = String::from_utf8(data.user_data).unwrap();
    assert!(text.starts_with("## template: jinja\n#cloud-config\n"));
    let document: Value = serde_saphyr::from_str(&text).unwrap();
    let files: Vec<_> = document["write_files"]
        .as_array()
        .unwrap()
        .iter()
        .map(|file| file["path"].clone())
        .collect();
    insta::assert_json_snapshot!(
        "cloud",
        json!({
            "files": files,
            "runcmd": document["runcmd"],
            "kubeadm": document["write_files"][0],
            "meta_data": serde_json::from_slice::<Value>(&data.meta_data).unwrap(),
            "network_data": serde_json::from_slice::<Value>(&data.network_data).unwrap(),
        })
    );
}

#[test]
fn orders_kubeadm_after_disks_address_and_containerd() {
    let document =
        ::ignition::parse(&rendered(Format::Ignition, &ignition_data(), None).user_data).unwrap();
    let [kubeadm, disks] = document.systemd.units.as_slice() else {
        panic!("{:?}", document.systemd.units)
    };
    assert_eq!(
        (disks.name.as_str(), disks.enabled),
        ("disk-setup.service", Some(true))
    );
    assert_eq!(
        (kubeadm.enabled, kubeadm.contents.as_deref()),
        (Some(true), Some("[Unit]\n"))
    );
    insta::assert_snapshot!(
        "kubeadm_dropin",
        kubeadm.dropins[0].contents.as_ref().unwrap()
    );
}

#[test]
fn sets_up_disks_where_the_user_calls_the_script() {
    const CALL: &str = "if [ -f /etc/disk-setup.sh ]; then bash /etc/disk-setup.sh; fi";
    for (commands, position) in [
        (json!(["install xfsprogs", CALL, "kubeadm join"]), 2),
        (json!(["other", "kubeadm join"]), 1),
        (json!(["other", "kubeadm init", CALL]), 1),
        (json!(null), 1),
    ] {
        let value = format!("#cloud-config\nruncmd: {commands}\n");
        let text =
            String::from_utf8(rendered(Format::CloudConfig, value.as_bytes(), None).user_data)
                .unwrap();
        let document: Value = serde_saphyr::from_str(&text).unwrap();
        assert_eq!(
            document["runcmd"][position], "bash /etc/disk-setup.sh || exit 1",
            "{commands}"
        );
    }
}

#[test]
fn matches_nics_by_name_without_valid_mac_address() {
    let reported = [v1::Nic {
        mac: "a\nb".into(),
        ..v1::Nic::default()
    }];
    let nics = network::nics(&network(), &reported).unwrap();
    let texts: Vec<_> = network::profiles(&nics)
        .map(|file| String::from_utf8(file.content).unwrap())
        .collect();
    assert!(
        texts[0].contains("\ninterface-name=eth0\n") && texts[3].contains("\nName=eth1\n"),
        "{texts:?}"
    );
    let data: Value = serde_json::from_slice(&network::network_data(&nics).unwrap()).unwrap();
    assert_eq!(data["links"][0]["name"], "eth0");
}

#[test]
fn advertises_primary_address_unless_user_chose_one() {
    let advertised = |text: &str, pointer: &str| {
        let changed = advertise_address::set(
            &format!("---\nkind:   ClusterConfiguration\n---\n{text}"),
            "10.0.0.7",
        );
        let last = changed
            .strip_prefix("---\nkind:   ClusterConfiguration\n---\n")
            .unwrap();
        let document: Value = serde_saphyr::from_str(last).unwrap();
        document
            .pointer(&format!("{pointer}/localAPIEndpoint"))
            .cloned()
    };
    let primary = json!({"advertiseAddress": "10.0.0.7"});
    assert_eq!(
        advertised("kind: InitConfiguration\n", ""),
        Some(primary.clone())
    );
    assert_eq!(
        advertised(
            "kind: JoinConfiguration\ncontrolPlane: {}\n",
            "/controlPlane"
        ),
        Some(primary)
    );
    assert_eq!(
        advertised("kind: JoinConfiguration\n", "/controlPlane"),
        None
    );
    let own = "kind: InitConfiguration\nlocalAPIEndpoint: {advertiseAddress: own}\n";
    assert_eq!(
        advertised(own, ""),
        Some(json!({"advertiseAddress": "own"}))
    );
}

#[test]
fn keeps_jinja_expressions() {
    let expression = r#"{{ ds.meta_data["local_hostname"] }}"#;
    let value = format!(
        "## template: jinja\n#cloud-config\nruncmd:\n- '{expression}'\n- |-\n  echo \
         '{expression}'\n"
    );
    let text =
        String::from_utf8(rendered(Format::CloudConfig, value.as_bytes(), None).user_data).unwrap();
    assert_eq!(text.matches(expression).count(), 2, "{text}");
}

#[test]
fn writes_the_chosen_encryption_configuration() {
    for (chosen, expected) in [(None, "the user's own\n"), (Some("generated"), "generated")] {
        let document =
            ::ignition::parse(&rendered(Format::Ignition, &ignition_data(), chosen).user_data)
                .unwrap();
        assert_eq!(
            document.file(ENCRYPTION_PATH).unwrap().content().unwrap(),
            expected.as_bytes()
        );
    }
}

fn balancer(change: &Value) -> LoadBalancer {
    let mut balancer = json!({
        "type": "internal",
        "host": "10.77.1.0",
        "port": 6443,
        "vrid": 7,
        "image": "registry/k:1",
    });
    change
        .as_object()
        .unwrap()
        .iter()
        .for_each(|(name, value)| balancer[name] = value.clone());
    serde_json::from_value(balancer).unwrap()
}

#[test]
fn serves_virtual_address_with_static_pod() {
    let files = virtual_address::files(&balancer(&json!({})));
    let [configuration, manifest] = files.as_slice() else {
        panic!("{} files", files.len())
    };
    insta::assert_snapshot!(
        "keepalived",
        String::from_utf8_lossy(&configuration.content)
    );
    let pod: Pod = serde_saphyr::from_str(&String::from_utf8_lossy(&manifest.content)).unwrap();
    assert_eq!(
        pod.spec.unwrap().containers[0].image.as_deref(),
        Some("registry/k:1")
    );
    assert_eq!(configuration.path, "/etc/keepalived/keepalived.conf");

    let files = virtual_address::files(&balancer(&json!({"interface": "bond0"})));
    assert!(String::from_utf8_lossy(&files[0].content).contains("interface bond0\n"));
    for change in [json!({"type": "external"}), json!({"image": null})] {
        assert!(
            virtual_address::files(&balancer(&change)).is_empty(),
            "{change}"
        );
    }
}

#[test]
fn keeps_static_pod_of_user() {
    const MANIFEST: &str = "/etc/kubernetes/manifests/keepalived.yaml";
    let balancer = balancer(&json!({}));
    let files = json!([{"path": MANIFEST, "mode": 384, "contents": {"source": "data:,own"}}]);
    let ignition =
        json!({"ignition": {"version": "3.2.0"}, "storage": {"files": files}}).to_string();
    let data = render_with(Format::Ignition, ignition.as_bytes(), None, Some(&balancer));
    let document = ::ignition::parse(&data.user_data).unwrap();
    assert_eq!(document.file(MANIFEST).unwrap().content().unwrap(), b"own");
    assert!(document.file("/etc/keepalived/keepalived.conf").is_some());

    let cloud = format!("#cloud-config\nwrite_files:\n- path: {MANIFEST}\n  content: own\n");
    let data = render_with(Format::CloudConfig, cloud.as_bytes(), None, Some(&balancer));
    let document: Value =
        serde_saphyr::from_str(&String::from_utf8_lossy(&data.user_data)).unwrap();
    let files = document["write_files"].as_array().unwrap();
    let of_pod: Vec<_> = files
        .iter()
        .filter(|file| file["path"].as_str().unwrap().contains("keepalived"))
        .collect();
    assert_eq!((of_pod.len(), &of_pod[0]["content"]), (2, &json!("own")));
}

#[test]
fn renders_identical_output_twice() {
    for format in [Format::Ignition, Format::CloudConfig] {
        let value: Vec<u8> = if format == Format::Ignition {
            ignition_data()
        } else {
            b"#cloud-config\n{}\n".to_vec()
        };
        assert_eq!(
            rendered(format, &value, None).user_data,
            rendered(format, &value, None).user_data
        );
    }
}

#[test]
fn rejects_invalid_input_with_reason() {
    assert_eq!(
        Format::parse(Some("shell")).unwrap_err().to_string(),
        "invalid format, expected ignition or cloud-config, got shell"
    );
    for (change, expected) in [
        (
            NetworkConfig {
                ip: None,
                ..network()
            },
            "ip is required",
        ),
        (
            NetworkConfig {
                mask: Some("255.0.0.0".into()),
                ..network()
            },
            "mask \"255.0.0.0\"",
        ),
        (
            NetworkConfig {
                dns: Some("10.0.0.1,10.0.0.2".into()),
                ..network()
            },
            "separate servers with ';'",
        ),
    ] {
        let error = network::nics(&change, &[]).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn tells_disks_in_the_same_slot_of_different_buses_apart() {
    for (bus, expected) in [(Some("SCSI"), "SCSI-2"), (None, "VIRTIO-2")] {
        let entry = [pool::PersistentDisk {
            pci_type: bus.map(str::to_owned),
            ..pool::PersistentDisk::default()
        }];
        let attached =
            [("VIRTIO", 1), ("VIRTIO", 2), ("SCSI", 1), ("SCSI", 2)].map(|(bus, sequence)| {
                v1::Disk {
                    sequence,
                    bus: bus.into(),
                    serial: format!("{bus}-{sequence}"),
                    ..Default::default()
                }
            });
        let found = disks::as_attached(disks::of_entry(&entry, 0, |_| false), &attached);
        assert_eq!(
            (found[0].slot(), found[0].serial.as_str()),
            (Some(0), expected)
        );
        let numbers: std::collections::BTreeSet<_> =
            found.iter().map(|disk| disk.sequence).collect();
        assert_eq!(
            Vec::from_iter(numbers),
            [2, 3, 4],
            "the script knows each data disk by its own number"
        );
    }
}

#[test]
fn lists_disks_as_the_vm_has_them() {
    let persistent = |slot: i64, path: Option<&str>, options: &[&str]| pool::PersistentDisk {
        slot,
        quantity_gb: 40,
        path: path.map(str::to_owned),
        options: options.iter().map(|option| (*option).to_owned()).collect(),
        ..pool::PersistentDisk::default()
    };
    let entry = [
        persistent(2, None, &[]),
        persistent(0, Some("/var/cpaas"), &[]),
        persistent(1, Some("/a"), &["-Lown"]),
    ];
    let declared = [
        template_disks(),
        disks::of_entry(&entry, 3, |slot| slot == 0),
    ]
    .concat();
    let attached = [
        (1, 40, "11111111-8d2f-4a39-9c1a-2f6d3b5a9e10"),
        (2, 100, "2222222A-8d2f-4a39-9c1a-2f6d3b5a9e10"),
        // These differ only in characters that a guest may not see.
        (3, 100, "33333333-8d2f-4a39-9c1a-2f6d3b5a9e10"),
        (4, 10, "33333333-8d2f-4a39-9000-000000000000"),
        (5, 50, "5"),
        (9, 7, "99999999-8d2f-4a39-9c1a-2f6d3b5a9e10"),
    ];
    let attached = attached.map(|(sequence, size_gib, serial)| v1::Disk {
        sequence,
        size_gib,
        serial: serial.into(),
        ..Default::default()
    });
    let script = disks::script("@DISKS@", &disks::as_attached(declared, &attached)).unwrap();
    let calls: Vec<_> = script
        .lines()
        .filter(|line| line.starts_with("  \"$1\"") || line.starts_with("STATE"))
        .collect();
    insta::assert_snapshot!("disk_calls", calls.join("\n"));
    assert!(disks::script("an-instance", &disks::as_attached(Vec::new(), &attached)).is_none());
}

#[test]
fn a_node_learns_how_few_slots_its_disks_leave_for_volumes() {
    let slots = |sequence, bus: &str| {
        let last = Disk {
            sequence,
            bus: bus.to_owned(),
            ..Disk::default()
        };
        disks::volume_slots(&[template_disks(), vec![last]].concat())
    };
    assert_eq!(
        [9, 10, 23].map(|last| slots(last, "")),
        [None, Some(15), Some(2)]
    );
    assert_eq!(slots(23, "SCSI"), None);
}
