//! The plan's list of effects has each field and annotation that the pinned sources have.

use std::{collections::BTreeSet, fs, path::Path, process::Command};

use serde_json::Value;
use xtask::{paths, toolchain};

fn read(path: &Path) -> Value {
    serde_saphyr::from_str(&fs::read_to_string(path).unwrap()).unwrap()
}

fn listed(list: &str) -> BTreeSet<String> {
    let effects = read(&paths::workspace().join("kubectl-basalt/effects.yaml"));
    let entries = effects[list].as_array().unwrap().iter();
    let names = entries.flat_map(|entry| entry["names"].as_array().unwrap());
    names
        .map(|name| name.as_str().unwrap().to_owned())
        .collect()
}

/// Returns the schema of `spec` in the stored version of a CRD.
fn spec_of(definition: &Path) -> Value {
    let definition = read(definition);
    let mut versions = definition["spec"]["versions"].as_array().unwrap().iter();
    let stored = versions.find(|version| version["storage"] == true).unwrap();
    stored["schema"]["openAPIV3Schema"]["properties"]["spec"].clone()
}

fn leaves(schema: &Value, path: &[&str]) -> Vec<String> {
    let schema = schema.get("items").unwrap_or(schema);
    match schema["properties"].as_object() {
        Some(fields) if path != ["workers", "machinePools"] => fields
            .iter()
            .flat_map(|(name, field)| leaves(field, &[path, &[name]].concat()))
            .collect(),
        _ => vec![path.join(".")],
    }
}

#[test]
fn lists_each_field_of_the_topology() {
    let core = toolchain::source_of("cluster-api").unwrap();
    let spec = spec_of(&core.join("core/config/crd/bases/cluster.x-k8s.io_clusters.yaml"));
    let fields = leaves(&spec["properties"]["topology"], &[]).into_iter();
    let fields = fields.map(|field| {
        let of_workers = field.replace("workers.machineDeployments.", "GROUP.");
        of_workers.replace("controlPlane.", "GROUP.")
    });
    assert_eq!(listed("topology"), fields.collect());
}

#[test]
fn lists_each_field_of_a_pool() {
    let file = "infra-dcs/config/crd/bases/infrastructure.cluster.x-k8s.io_dcsiphostnamepools.yaml";
    let fields = leaves(&spec_of(&paths::workspace().join(file)), &[]);
    assert_eq!(listed("pool"), fields.into_iter().collect());
}

/// Returns the Go source of the types of core and of its control plane.
fn api_source() -> String {
    let download = Command::new("go")
        .args(["mod", "download", "-json", "sigs.k8s.io/cluster-api/api"])
        .current_dir(paths::workspace().join("e2e/toolchain/cluster-api"))
        .output();
    let module: Value = serde_json::from_slice(&download.unwrap().stdout).unwrap();
    let module = Path::new(module["Dir"].as_str().unwrap());
    let mut source = String::new();
    for folder in ["core/v1beta2", "controlplane/kubeadm/v1beta2"] {
        for file in fs::read_dir(module.join(folder)).unwrap() {
            source += &fs::read_to_string(file.unwrap().path()).unwrap_or_default();
        }
    }
    source
}

/// Returns the name and the value of each constant with a text.
fn constants(source: &str) -> impl Iterator<Item = (&str, &str)> {
    source.lines().filter_map(|line| {
        let (name, value) = line.trim().split_once(" = \"")?;
        Some((name, value.strip_suffix('"')?))
    })
}

#[test]
fn lists_each_annotation_of_core() {
    let source = api_source();
    let constants: Vec<_> = constants(&source)
        .filter(|(name, value)| name.contains("Annotation") && value.contains("x-k8s.io"))
        .map(|(_, value)| value)
        .collect();
    assert!(constants.contains(&"cluster.x-k8s.io/paused"));
    let listed = listed("annotations");
    for name in constants {
        let (prefix, _) = name.split_once('/').unwrap_or_default();
        assert!(
            listed.contains(name) || listed.contains(prefix),
            "read what core does with {name}, and add it to kubectl-basalt/effects.yaml"
        );
    }
}

fn conditions() -> Value {
    read(&paths::workspace().join("kubectl-basalt/conditions.yaml"))
}

#[test]
fn lists_each_reason_for_which_a_provider_holds_up_a_rollout() {
    let conditions = conditions();
    let kinds = ["DCSMachine", "KubeadmConfig"].map(|kind| conditions[kind].as_object().unwrap());
    let reasons = kinds.iter().flat_map(|kind| kind.values());
    let reasons = reasons
        .flat_map(|reasons| reasons.as_object().unwrap())
        .filter(|(_, meaning)| meaning["waits"] == "user" || meaning["waits"] == "site")
        .map(|(reason, _)| reason.as_str());
    let file = "controlplane-kubeadm/src/controlplane/decide/preflight.rs";
    let source = fs::read_to_string(paths::workspace().join(file)).unwrap();
    let checks = source
        .lines()
        .skip_while(|line| !line.starts_with("pub struct PreflightCheckResults"))
        .take_while(|line| *line != "}")
        .filter_map(|line| Some(line.strip_prefix("    pub ")?.split_once(':')?.0));
    let holds = reasons.chain(checks).map(str::to_owned);
    assert_eq!(listed("holds"), holds.collect());
}

#[test]
fn explains_each_wait_of_core_in_a_rollout_or_a_deletion() {
    let conditions = conditions();
    let source = api_source();
    for (kind, type_) in [
        ("Cluster", "TopologyReconciled"),
        ("Cluster", "Deleting"),
        ("Machine", "Deleting"),
    ] {
        let prefix = format!("{kind}{type_}");
        let of_condition = |(name, _): &(&str, &str)| {
            name.starts_with(&prefix) && name.ends_with("Reason") && !name.contains("V1Beta1")
        };
        let reasons: Vec<_> = constants(&source).filter(of_condition).collect();
        assert!(!reasons.is_empty(), "{prefix}");
        for (name, reason) in reasons {
            assert!(
                !conditions[kind][type_][reason].is_null(),
                "add {name} to kubectl-basalt/conditions.yaml"
            );
        }
    }
}
