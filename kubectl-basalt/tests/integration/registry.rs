//! Every reason that a kubeadm provider or the add-on can write has an entry in the registry.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use cluster_api::messages;
use kubectl_basalt::registry::{Meaning, Registry};

/// Sources that set conditions, and the kinds that have them.
const SOURCES: &[(&str, &[&str])] = &[
    ("backup/src/controllers/restores.rs", &["EtcdRestore"]),
    ("backup/src/controllers/snapshots.rs", &["EtcdBackup"]),
    ("bootstrap-kubeadm/src/config", &["KubeadmConfig"]),
    ("common/cluster-api/src/paused.rs", &["*"]),
    (
        "controlplane-kubeadm/src/controlplane",
        &["KubeadmControlPlane", "Machine"],
    ),
    (
        "controlplane-kubeadm/src/api/names.rs",
        &["KubeadmControlPlane", "Machine"],
    ),
];

/// Files that set no current conditions: Events, and conditions of v1beta1.
const SKIPPED: &[&str] = &[
    "controlplane/status/events.rs",
    "controlplane/status/v1beta1.rs",
];

/// Names in the sources that are not reasons. A new name in CamelCase belongs here or into
/// `conditions.yaml`.
const OTHER_NAMES: &[&str] = &[
    "APIServer",
    "Apply",
    "CanUpdateMachine",
    "CertificatesUnusable",
    "Cluster",
    "ClusterCA",
    "ClusterResourceSetBinding",
    "ControlPlaneInitialized",
    "ControlPlaneKubeletLocalMode",
    "ControlPlaneMetrics",
    "DCSMachineTemplate",
    "EtcdCA",
    "EtcdClient",
    "False",
    "FieldsV1",
    "FrontProxyCA",
    "GenerateBootData",
    "InPlaceUpdates",
    "InitLockUnreadable",
    "JSONMergePatch",
    "JSONPatch",
    "KubeadmConfig",
    "KubeadmControlPlane",
    "Kubeconfig",
    "Kubelet",
    "KubeletClient",
    "Kubernetes",
    "Machine",
    "MachinePool",
    "MachinePools",
    "Machines",
    "NetworkPluginNotReady",
    "NoExecute",
    "NoSchedule",
    "NodeReady",
    "Opaque",
    "Pending",
    "PodDisruptionBudgets",
    "PodScheduled",
    "Running",
    "Stopping",
    "Succeeded",
    "Template",
    "True",
    "Unknown",
    "Update",
    "UpdateMachine",
    "VMNotFound",
    "VMNotRunning",
];

/// Returns the Rust files of a directory, without those that contain only tests.
fn files(path: &Path) -> Vec<PathBuf> {
    if path.is_file() {
        return vec![path.to_owned()]
            .into_iter()
            .filter(|path| path.extension().is_some_and(|name| name == "rs"))
            .collect();
    }
    let entries = fs::read_dir(path).unwrap();
    let entries = entries.map(|entry| entry.unwrap().path());
    let is_product = |path: &PathBuf| {
        !["tests", "tests.rs"].contains(&path.file_name().unwrap().to_str().unwrap())
    };
    entries
        .filter(is_product)
        .flat_map(|path| files(&path))
        .collect()
}

/// Returns the literals of a source that can be reasons: words in CamelCase outside of comments and
/// unit tests.
fn names(source: &str) -> BTreeSet<&str> {
    let mut rest = source.split("#[cfg(test)]\nmod tests {").next().unwrap();
    let mut found = BTreeSet::new();
    while let Some(start) = rest.find(['"', '/', '\'']) {
        let (token, after) = rest[start..].split_at(1);
        let length = match token {
            "/" if after.starts_with('/') => after.find('\n').unwrap_or(after.len()),
            // A character literal may be a quotation mark.
            "'" if after.starts_with("\"'") => 2,
            "\"" => {
                let mut is_escaped = false;
                let is_end = |letter: char| {
                    let is_end = letter == '"' && !is_escaped;
                    is_escaped = letter == '\\' && !is_escaped;
                    is_end
                };
                let text = &after[..after.find(is_end).unwrap()];
                // Errors of disks begin with their reason.
                let name = text.split(": ").next().unwrap();
                found.extend(Some(name).filter(|name| is_camel_case(name)));
                text.len() + 1
            }
            _ => 0,
        };
        rest = &after[length..];
    }
    found
}

fn is_camel_case(text: &str) -> bool {
    text.starts_with(|letter: char| letter.is_ascii_uppercase())
        && text.chars().all(|letter| letter.is_ascii_alphanumeric())
        && text.contains(|letter: char| letter.is_ascii_lowercase())
}

#[test]
fn every_reason_of_the_providers_has_an_entry() {
    let registry = Registry::load().unwrap();
    let mut known: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (kind, type_, reason, _) in registry.entries() {
        known.entry(kind).or_default().extend([type_, reason]);
    }
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let mut missing = Vec::new();
    let mut used = BTreeSet::new();
    for (directory, kinds) in SOURCES {
        let found = files(&workspace.join(directory));
        for file in found
            .iter()
            .filter(|file| !SKIPPED.iter().any(|skipped| file.ends_with(skipped)))
        {
            for name in names(&fs::read_to_string(file).unwrap()) {
                used.insert(name.to_owned());
                let has_entry =
                    |kind: &&str| known.get(*kind).is_some_and(|names| names.contains(name));
                if !kinds.iter().chain(&["*"]).any(has_entry) && !OTHER_NAMES.contains(&name) {
                    missing.push(format!(
                        "{name} of {} in {}",
                        kinds.join(", "),
                        file.display()
                    ));
                }
            }
        }
    }
    assert!(
        missing.is_empty(),
        "add these reasons to kubectl-basalt/conditions.yaml:\n{}",
        missing.join("\n")
    );
    let unused: Vec<_> = OTHER_NAMES
        .iter()
        .filter(|name| !used.contains(**name))
        .collect();
    assert!(
        unused.is_empty(),
        "remove these names, which no source contains: {unused:?}"
    );
    // Core Cluster API writes the reasons of the other kinds.
    let old: Vec<_> = registry
        .entries()
        .filter(|(kind, _, reason, _)| *kind == "KubeadmConfig" && !used.contains(*reason))
        .map(|(kind, type_, reason, _)| format!("{kind} {type_} {reason}"))
        .collect();
    assert!(
        old.is_empty(),
        "remove these entries, which no provider writes:\n{}",
        old.join("\n")
    );
}

#[test]
fn problems_that_need_an_action_have_a_cure() {
    use kubectl_basalt::registry::Actor::{Nothing, Others, Time};
    let registry = Registry::load().unwrap();
    for (kind, type_, reason, meaning) in registry.entries() {
        let Meaning::Problem(problem) = meaning else {
            continue;
        };
        for problem in [&**problem].into_iter().chain(problem.messages.values()) {
            let ends_by_itself = [Nothing, Others, Time].contains(&problem.waits);
            assert_eq!(
                problem.cure.is_none(),
                ends_by_itself,
                "{kind} {type_} {reason}"
            );
        }
    }
}

#[test]
fn finds_names_outside_of_comments_and_tests() {
    let source = concat!(
        "// \"Comment\"\nlet a = ('\"', \"a \\\"quoted\\\"\n text\", \"PoolNotFound\", \"TLS\");\n",
        "#[cfg(test)]\nmod tests {\n\"InTest\""
    );
    assert_eq!(names(source), BTreeSet::from(["PoolNotFound"]));
}

#[test]
fn every_fragment_is_a_shared_constant_or_a_text_of_core() {
    let shared = [
        messages::ETCD_UNREACHABLE,
        messages::HAS_SERVED,
        messages::JOIN_BEFORE_DELETION,
        messages::KEPT_WITH_DATA,
        messages::LAST_KEEPALIVED,
        messages::LEARNER_TO_VOTER,
        messages::LOCAL_ETCD,
        messages::NODE_HAS_KUBELET,
        messages::NOT_A_NODE,
        messages::NOT_CHECKED,
        messages::NO_MEMBER,
        messages::NO_SPACE,
        messages::NO_SUCCESSOR,
        messages::TEMPLATE_MISSING,
        messages::UNTIL_SUCCESSOR,
        messages::WITHOUT_MACHINE,
        messages::WOULD_BE_BLOCKED,
    ];
    let of_core = [
        "(hooks: pre-terminate.delete.hook.machine.cluster.x-k8s.io/kcp-cleanup)",
        "Node.status.nodeInfo.kubeletVersion",
        "Waiting for Cluster",
        "Waiting for a Node with",
        "deletionTimestamp set, but still not removed from the Node",
        "do not exist",
        "hooks are blocking",
        "not established yet",
        "preflight check failed",
        "version skew policy",
        "violate the pod's disruption budget",
    ];
    let registry = Registry::load().unwrap();
    let mut used = BTreeSet::new();
    for (.., meaning) in registry.entries() {
        if let Meaning::Problem(problem) = meaning {
            used.extend(problem.messages.keys().map(String::as_str));
        }
    }
    assert_eq!(used, shared.into_iter().chain(of_core).collect());
}

#[test]
fn with_the_class_each_cure_names_what_the_file_has() {
    let derived = regex::Regex::new(
        r"DCSMachineTemplate|KubeadmConfigTemplate|MachineDeployment's|of the MachineHealthCheck|(spec\.\S+|Ref) of the DCSCluster",
    )
    .unwrap();
    let quoted = regex::Regex::new(r"`(\w[^` ]*)`").unwrap();
    let class = kubectl_basalt::class::spec().unwrap();
    let variables = class["variables"].as_array().unwrap();
    let has_variable = |path: &str| {
        let mut parts = path.split('.').map(|part| part.trim_end_matches("[]"));
        let name = parts.next().unwrap();
        let variable = variables.iter().find(|variable| variable["name"] == name);
        let root = &variable.unwrap_or_default()["schema"]["openAPIV3Schema"];
        let found = parts.fold(root, |schema, part| {
            &schema.get("items").unwrap_or(schema)["properties"][part]
        });
        found.is_object()
    };
    for (_, _, reason, meaning) in Registry::load().unwrap().entries() {
        let Meaning::Problem(problem) = meaning else {
            continue;
        };
        for problem in problem.messages.values().chain([&**problem]) {
            let cure = problem.with_class.as_ref().or(problem.cure.as_ref());
            assert!(
                !cure.is_some_and(|cure| derived.is_match(cure)),
                "{reason}: {cure:?}"
            );
            let with_class = problem.with_class.as_deref().unwrap_or_default();
            for found in quoted.captures_iter(with_class) {
                assert!(has_variable(&found[1]), "{reason}: {}", &found[1]);
            }
        }
    }
}
