//! Tests generated bootstrap data with the programs that read it on a machine: cloud-init, kubeadm
//! and Ignition.
//!
//! `cargo xtask test --tier api` runs these tests and provides the programs.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs)]

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use cluster_api::crd::samples::documents;
use kubeadm::{
    api::{
        files::Encoding,
        spec::{Format, KubeadmConfigSpec},
    },
    config::{self, ClusterFacts, KubeadmApiVersion},
    userdata::{self, KubeadmCommand, UserDataInput},
};
use proptest::{
    prelude::*,
    strategy::ValueTree,
    test_runner::{Config, RngSeed, TestRunner},
};
use serde_json::{Value, json};

const SPECS: usize = 60;
const TOKEN: &str = "abcdef.0123456789abcdef";

/// Strings with a special meaning in template engines, YAML or shells.
const TEXTS: &[&str] = &[
    "plain",
    "{{ ds.meta_data[\"local_hostname\"] }}",
    "{{ ds.meta_data['local_hostname'] }}",
    "echo \"{{ ds.meta_data['local_hostname'] }}\" '{{ ds.meta_data[\"local_hostname\"] }}'",
    "#!/bin/bash\r\necho ${#array[@]}\r\n",
    "  {% if ds.meta_data[\"local_hostname\"] == 'node-1' %}\n  yes\n  {% endif %}\n",
    "a: \"b\" # 'c' \\ \t|\n- d\n\n",
    "grün\u{1b}[0m",
];

/// Returns valid values for fields that the schema does not describe precisely enough.
fn known(name: &str) -> Option<BoxedStrategy<Value>> {
    let one_of = |values: &[Value]| Some(prop::sample::select(values.to_vec()).boxed());
    match name {
        "content" => one_of(&TEXTS.iter().map(|text| json!(text)).collect::<Vec<_>>()),
        "gecos" => one_of(&[json!(TEXTS[1]), json!(TEXTS[3])]),
        "preKubeadmCommands" | "postKubeadmCommands" | "bootCommands" => Some(
            prop::collection::vec(prop::sample::select(TEXTS).prop_map(Value::from), 1..4)
                .prop_map(Value::from)
                .boxed(),
        ),
        "path" | "caFile" | "certFile" | "keyFile" | "certificatesDir" | "dataDir" | "hostPath"
        | "mountPath" | "directory" | "device" | "homeDir" | "shell" => {
            Some("/[a-z]{4,12}/[a-z]{1,8}".prop_map(Value::from).boxed())
        }
        "caCertPath" => one_of(&[json!("/etc/kubernetes/pki/ca.crt")]),
        "permissions" => one_of(&[json!("0644"), json!("600")]),
        "owner" => one_of(&[json!("root:root"), json!("root")]),
        "servers" => one_of(&[json!(["ntp.example.org", "10.0.0.1"])]),
        "mounts" => one_of(&[json!([
            ["/dev/vdb", "/srv"],
            ["LABEL=data", "/var/lib/data-1", "noatime", "nodev"]
        ])]),
        "diskLayout" => one_of(&[json!([{"percentage": 100}])]),
        "filesystem" => one_of(&[json!("ext4"), json!("xfs")]),
        // The schema of cloud-init 22.4 rejects numbers, although its description allows them.
        "label" => one_of(&[json!("data")]),
        "partition" => one_of(&[json!("auto"), json!("any"), json!("none")]),
        "advertiseAddress" => one_of(&[json!("10.0.0.2"), json!("fd00::2")]),
        "bindPort" => one_of(&[json!(6443)]),
        "apiServerEndpoint" | "controlPlaneEndpoint" => one_of(&[json!("api.example.org:6443")]),
        "certSANs" | "serverCertSANs" | "peerCertSANs" => {
            one_of(&[json!(["api.example.org", "10.0.0.9"])])
        }
        "endpoints" => one_of(&[json!(["https://10.0.0.3:2379"])]),
        "featureGates" => one_of(&[json!({"RootlessControlPlane": false})]),
        "imageRepository" => one_of(&[json!("registry.example.org/kubernetes")]),
        "imageTag" => one_of(&[json!("v1.2.3-4")]),
        "criSocket" => one_of(&[json!("unix:///run/containerd/containerd.sock")]),
        "taints" => one_of(&[
            json!([]),
            json!([{"key": "k", "effect": "NoExecute", "value": "yes"}]),
        ]),
        "ignorePreflightErrors" => one_of(&[json!(["SystemVerification"])]),
        "extraEnvs" => one_of(&[json!([{"name": "HTTP_PROXY", "value": "http://proxy:3128"}])]),
        "bootstrapTokens" => one_of(&[json!([{
            "token": TOKEN,
            "ttlSeconds": 3600,
            "usages": ["signing", "authentication"],
            "description": "it's \"mine\"",
            "groups": ["system:bootstrappers:kubeadm:default-node-token"],
        }])]),
        "discovery" => one_of(&[json!({
            "tlsBootstrapToken": TOKEN,
            "bootstrapToken": {
                "token": TOKEN,
                "apiServerEndpoint": "10.0.0.1:6443",
                "caCertHashes": [format!("sha256:{}", "a".repeat(64))],
            },
        })]),
        "containerLinuxConfig" => one_of(&[json!({"additionalConfig":
            "storage: {disks: [{device: /dev/vdz, partitions: [{label: a, size: 10GiB}]}]}"})]),
        _ => None,
    }
}

/// Generates specs in which all references have been resolved.
fn specs(format: Format) -> Vec<KubeadmConfigSpec> {
    let definitions = bootstrap_kubeadm::api::crds::definitions();
    let schema =
        &definitions[0]["spec"]["versions"][1]["schema"]["openAPIV3Schema"]["properties"]["spec"];
    let strategy = documents(schema, known);
    let mut runner = TestRunner::new(Config {
        rng_seed: RngSeed::Fixed(1),
        ..Config::default()
    });
    let documents = (0..SPECS).map(|_| strategy.new_tree(&mut runner).unwrap().current());
    documents
        .map(|document| resolved(document, format))
        .collect()
}

fn resolved(document: Value, format: Format) -> KubeadmConfigSpec {
    let mut spec: KubeadmConfigSpec = serde_json::from_value(document).unwrap();
    spec.format = Some(format);
    for (index, file) in spec.files.iter_mut().enumerate() {
        file.path = format!("{}-{index}", file.path);
        file.content_from = None;
        file.content_format = None;
        if file.encoding.is_some() {
            file.encoding = Some(Encoding::Base64);
            file.content = "aGk=".to_owned();
        }
    }
    for (index, user) in spec.users.iter_mut().enumerate() {
        user.name = format!("user-{index}");
        user.passwd_from = None;
        // cloud-init ignores booleans, and its schema requires a number of days.
        user.inactive = None;
    }
    for partition in spec
        .disk_setup
        .iter_mut()
        .flat_map(|setup| &mut setup.partitions)
    {
        if !partition.disk_layout.is_empty() {
            partition.layout = None;
        }
    }
    let init = spec
        .init_configuration
        .iter_mut()
        .filter_map(|init| init.node_registration.as_mut());
    let join = spec.join_configuration.get_or_insert_default();
    join.discovery.get_or_insert_with(|| {
        serde_json::from_value(json!({"bootstrapToken": {"token": TOKEN,
        "apiServerEndpoint": "10.0.0.1:6443", "unsafeSkipCAVerification": true}}))
        .unwrap()
    });
    for node in init.chain(&mut join.node_registration) {
        node.name = TEXTS[1 + node.kubelet_extra_args.len() % 2].to_owned();
    }
    if format == Format::Ignition {
        spec.boot_commands.clear();
    } else {
        spec.ignition = None;
    }
    spec
}

/// Generates bootstrap data for the first machine and for a joining one.
fn boot_data(spec: &KubeadmConfigSpec) -> [Vec<u8>; 2] {
    let cluster = spec.cluster_configuration.clone().unwrap_or_default();
    let facts = ClusterFacts {
        name: "c1".into(),
        version: "v1.36.0".into(),
        endpoint: "10.0.0.1:6443".into(),
        ..Default::default()
    };
    let (cluster, init) = config::init(
        KubeadmApiVersion::V1Beta4,
        &cluster,
        &spec.init_configuration.clone().unwrap_or_default(),
        &facts,
    )
    .unwrap();
    let settings = spec.join_configuration.clone().unwrap_or_default();
    let join = config::join(KubeadmApiVersion::V1Beta4, &settings).unwrap();
    [
        KubeadmCommand::Init { cluster, init },
        KubeadmCommand::Join {
            join,
            control_plane: settings.control_plane.is_some(),
        },
    ]
    .map(|run| {
        let input = UserDataInput {
            spec,
            certificates: Vec::new(),
            files: spec.files.clone(),
            users: spec.users.clone(),
            run,
        };
        userdata::render(&input).unwrap_or_else(|error| panic!("{error}: {}", json!(spec)))
    })
}

fn write_all(format: Format, folder: &Path, extension: &str) -> Vec<PathBuf> {
    let data = specs(format).into_iter().flat_map(|spec| boot_data(&spec));
    let write = |(index, data): (usize, Vec<u8>)| {
        let path = folder.join(format!("{index:03}.{extension}"));
        fs::write(&path, data).unwrap();
        path
    };
    data.enumerate().map(write).collect()
}

fn tool(variable: &str) -> String {
    std::env::var(variable)
        .unwrap_or_else(|_| panic!("set {variable}, or run `cargo xtask test --tier api`"))
}

/// Returns the output of a program if it fails.
fn failure(command: &mut Command) -> Option<String> {
    let output = command.output().unwrap();
    let output_text = [output.stdout, output.stderr].concat();
    (!output.status.success()).then(|| String::from_utf8_lossy(&output_text).into_owned())
}

/// Runs a program for each path, and panics with the output of those that fail.
fn assert_accepted(paths: &[PathBuf], program: impl Fn(&Path) -> Command) {
    let found: BTreeSet<String> = paths
        .iter()
        .filter_map(|path| failure(&mut program(path)))
        .collect();
    assert!(found.is_empty(), "{}", Vec::from_iter(found).join("\n"));
}

#[test]
#[ignore = "needs cloud-init and kubeadm"]
fn cloud_init_and_kubeadm_accept_boot_data() {
    let modules = tool("BOOT_DATA_CLOUD_INIT");
    let kubeadm = tool("BOOT_DATA_KUBEADM");
    let folder = tempfile::tempdir().unwrap();
    let written = write_all(Format::CloudConfig, folder.path(), "yaml");
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/boot_data/cloud_init.py");
    let read = failure(
        Command::new("/usr/bin/python3")
            .arg(script)
            .arg(folder.path())
            .env("PYTHONPATH", modules),
    );
    assert!(read.is_none(), "{}", read.unwrap_or_default());
    assert_accepted(&written, |path| {
        let mut validate = Command::new(&kubeadm);
        validate
            .args(["config", "validate", "--config"])
            .arg(path.with_extension("kubeadm"));
        validate
    });
}

#[test]
#[ignore = "needs ignition-validate"]
fn ignition_accepts_boot_data() {
    let validate = tool("BOOT_DATA_IGNITION_VALIDATE");
    let folder = tempfile::tempdir().unwrap();
    let written = write_all(Format::Ignition, folder.path(), "json");
    for path in &written {
        // Machines use the latest specification.
        let document = ignition::parse(&fs::read(path).unwrap()).unwrap();
        fs::write(path, serde_json::to_vec(&document).unwrap()).unwrap();
    }
    assert_accepted(&written, |path| {
        let mut validate = Command::new(&validate);
        validate.arg(path);
        validate
    });
}
