//! The file that `new` writes from flags, an inventory and answers.

use clap::Parser;
use kubectl_basalt::{
    inventory::{Inventory, allowed},
    manifest,
    new::{self, Additions, Ask, Flags, Model, Question},
    object::Objects,
};
use serde_json::json;

pub const BASIC: &str = include_str!("../../../examples/basic.yaml");
pub const NETWORK: &str = "--gateway 10.0.1.1/24 --dns-servers 10.0.0.2 --endpoint 10.0.1.10 --vrid 10 \
    --control-plane-addresses 10.0.1.11-10.0.1.14 --worker-addresses 10.0.1.21-24";
pub const INVENTORY: &str = r#"{"vmTemplates": ["basalt-node-v1.37.3-20261215-101500-verified"],
    "folders": ["kubernetes"], "portGroups": ["dvs-kubernetes/pg-nodes"],
    "datastores": ["ds-1", "ds-2"], "datastoreClusters": ["dsc-kubernetes"]}"#;

#[derive(Parser)]
struct Command {
    #[command(flatten)]
    flags: Flags,
}

fn flags(text: &str) -> Flags {
    Command::parse_from(["new", "demo"].into_iter().chain(text.split_whitespace())).flags
}

fn file(flags: &Flags, inventory: &Inventory, ask: Option<Ask<'_>>) -> anyhow::Result<String> {
    new::file(flags, inventory, Additions::default(), ask)
}

fn inventory() -> Inventory {
    serde_json::from_str(INVENTORY).unwrap()
}

#[test]
fn the_basic_example_is_short_and_in_the_readme() {
    assert_eq!(file(&flags(NETWORK), &inventory(), None).unwrap(), BASIC);
    let cluster = BASIC.split("---").next().unwrap();
    let lines: Vec<_> = cluster
        .lines()
        .skip(1)
        .map(|line| line.split(" #").next().unwrap())
        .collect();
    assert!(lines.len() <= 50);
    assert!(include_str!("../../../README.md").contains(&lines.join("\n")));
}

#[test]
fn volumes_get_the_storage_of_the_machines() {
    let text = file(
        &flags(&format!("{NETWORK} --volumes-gb 500")),
        &inventory(),
        None,
    )
    .unwrap();
    let cluster = &manifest::documents(&text).unwrap()[0];
    let value = serde_json::json!({"totalGB": 500, "datastoreClusters": ["dsc-kubernetes"]});
    let variables = cluster["spec"]["topology"]["variables"].as_array().unwrap();
    assert!(
        variables.contains(&serde_json::json!({"name": "volumes", "value": value})),
        "{text}"
    );
}

#[test]
fn the_key_in_a_file_becomes_the_variable() {
    let key = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&key, "ssh-ed25519 AAAAC3 #1: laptop\r\n").unwrap();
    let given = flags(&format!("{NETWORK} --ssh-key {}", key.path().display()));
    let cluster = &manifest::documents(&file(&given, &inventory(), None).unwrap()).unwrap()[0];
    let variables = cluster["spec"]["topology"]["variables"].as_array().unwrap();
    assert!(
        variables.contains(&json!({"name": "sshKeys", "value": ["ssh-ed25519 AAAAC3 #1: laptop"]}))
    );
}

#[test]
fn names_all_missing_flags_at_once() {
    let site = Inventory {
        folders: Some(vec!["a".into(), "b".into()]),
        ..Inventory::default()
    };
    insta::assert_snapshot!(file(&flags(""), &site, None).unwrap_err());
}

#[test]
fn asks_again_after_a_wrong_answer() {
    let mut site = inventory();
    site.folders = Some(vec!["other".into(), "kubernetes".into()]);
    let mut answers = ["", "kubernets", " 2\r", "", ""].into_iter();
    let mut problems = Vec::new();
    let mut ask = |_: &Question<'_>, problem: Option<&str>| {
        problems.extend(problem.map(str::to_owned));
        Ok(answers.next().unwrap().to_owned())
    };
    assert_eq!(file(&flags(NETWORK), &site, Some(&mut ask)).unwrap(), BASIC);
    assert_eq!(
        problems,
        ["kubernets is not available; did you mean kubernetes?"]
    );
}

#[test]
fn refuses_addresses_that_cannot_work() {
    for (from, to, problem) in [
        ("21-24", "21-22", "need 3 addresses"),
        ("21-24", "14-24", "10.0.1.14 is already used"),
        (
            "21-24",
            "21,10.0.1.21,10.0.1.21",
            "10.0.1.21 is already used",
        ),
        ("21-24", "24-21", "ends before it begins"),
        ("21-24", "21-11.0.0.0", "more than 1024"),
        ("21-24", "250-255", "last address"),
        ("1.1/24", "2.1/24", "not in the subnet"),
        ("1.1/24", "1.1", "prefix length"),
        ("1.1/24", "1.1/8", "--pod-range"),
        ("vrid 10", "vrid 256", "1 to 255"),
    ] {
        let error = file(&flags(&NETWORK.replace(from, to)), &inventory(), None).unwrap_err();
        assert!(error.to_string().contains(problem), "{to}: {error}");
    }
}

#[test]
fn names_of_the_site_remain_text() {
    for name in [
        "310",
        "No",
        "1e3",
        "Hall #2",
        "a: b",
        "corp\\user",
        "\"a\"\n---",
        "机房",
    ] {
        let site = Inventory {
            folders: Some(vec![name.into()]),
            ..inventory()
        };
        let objects = manifest::documents(&file(&flags(NETWORK), &site, None).unwrap()).unwrap();
        assert_eq!(
            objects[0]["spec"]["topology"]["variables"][2]["value"]["folder"],
            name
        );
    }
}

#[test]
fn a_team_chooses_within_its_limits() {
    let limits = serde_json::from_value(json!({"datastores": ["ds-2"], "folders": []})).unwrap();
    let file = file(
        &flags(&format!("{NETWORK} --identity blue")),
        &allowed(&limits).or(inventory()),
        None,
    )
    .unwrap();
    for line in ["datastore: ds-2\n", "folder: kubernetes\n", "value: blue\n"] {
        assert!(file.contains(line), "{file}");
    }
}

#[test]
fn a_second_cluster_needs_only_addresses() {
    let site = || Inventory {
        compute_clusters: Some(vec!["c".to_owned()]),
        drs_compute_clusters: Some(vec!["c".to_owned()]),
        ..inventory()
    };
    let additions = Additions {
        control_plane_ha: true,
        backup: Some(json!({"keySecretName": "key", "folder": "clusters"})),
        ..Additions::default()
    };
    let further = "--registry r.example/k --registry-login-secret pull --time-servers ntp \
        --datastore ds-2 --provisioning Thick";
    let first = new::file(
        &flags(&format!("{NETWORK} {further}")),
        &site(),
        additions,
        None,
    )
    .unwrap();
    assert!(first.contains("controlPlaneHA") && first.contains("EtcdBackup"));
    let stored = first.replace("    variables:\n", crate::plan::DEFAULTS);
    let documents = manifest::objects(&stored.replace("\"24\"", "255.255.255.0")).unwrap();
    let objects = Objects::new(
        documents
            .into_iter()
            .map(|document| document.object)
            .collect(),
    );
    let model = Model::new(objects.of_kind("Cluster").next().unwrap(), &objects);
    assert_eq!(model.secrets(), ["dcs-credentials", "pull", "key"]);

    let addresses = "--endpoint 10.0.1.10 --control-plane-addresses 10.0.1.11-14 \
        --worker-addresses 10.0.1.21-24";
    let second = |further: &str, site: Inventory| {
        let flags = model.complete(flags(&format!("{addresses} {further}")));
        new::file(&flags, &site, model.additions(), None).unwrap()
    };
    assert_eq!(second("", site()), first.replace("vrid: 10", "vrid: 11"));
    let other = second(
        "--datastore-cluster dsc-kubernetes --registry other.example",
        inventory(),
    );
    for inherited in ["ds-2", "loginSecret", "controlPlaneHA"] {
        assert!(!other.contains(inherited), "{other}");
    }
}
