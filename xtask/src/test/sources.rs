//! Finds the files that a row of `--all` uses, and tells by their digest whether they have changed.
//!
//! A file counts unless a rule here says that the row cannot use it. So a new kind of file repeats
//! a test too often, and never too seldom.

use std::{collections::BTreeSet, path::Path, process::Command};

use anyhow::{Context, Result};
use serde_json::Value;
use sha2::{Digest, Sha256};
use xtask::{
    command::{self, git},
    needs::Need,
    paths, providers,
    tier::Tier,
};

use super::rows::{Kind, Row};

/// The file with the results, in the root of a checkout.
pub const RESULTS: &str = "test-results.jsonl";

/// The crates whose programs run in every scenario.
const OF_SCENARIOS: [&str; 7] = [
    "e2e",
    "dcs-simulator",
    "bootstrap-kubeadm",
    "controlplane-kubeadm",
    "dcs-controller",
    "dcs-adapter",
    "kubectl-basalt",
];

/// The starts of paths that only checks read.
const ONLY_FOR_CHECKS: [&str; 4] = [".github/", "book.toml", "clippy.toml", "deny.toml"];

/// The starts of paths that the simulation does not read.
const NOT_SIMULATED: [&str; 9] = [
    "deploy/",
    "e2e/dcs-simulator/",
    "e2e/environment/",
    "e2e/scenarios/",
    "e2e/toolchain/",
    "examples/",
    "infra-dcs/image/",
    "releases.json",
    "versions.txt",
];

/// The files of a checkout at one moment.
pub struct Sources {
    files: Vec<File>,
    crates: Vec<Crate>,
}

struct File {
    path: String,
    /// Git's description of its mode and its content.
    content: String,
}

struct Crate {
    name: String,
    /// Its path in the checkout, with a slash at the end.
    directory: String,
    /// What it links outside of its tests.
    dependencies: Vec<String>,
}

impl Sources {
    /// Reads the working directory, with the changes that are not committed.
    pub fn now() -> Result<Self> {
        Self::of(&state_of_code()?)
    }

    /// Reads a commit or a tree of git.
    pub fn of(tree: &str) -> Result<Self> {
        let checkout = paths::workspace();
        let listed = git(&checkout, &["ls-tree", "-r", "-z", tree])?;
        let files = listed.split('\0').filter_map(|entry| {
            let (content, path) = entry.split_once('\t')?;
            Some(File {
                path: path.to_owned(),
                content: content.to_owned(),
            })
        });
        let packages = providers::packages()?;
        let crates = packages.iter().map(|package| Crate::of(package, &checkout));
        Ok(Self {
            files: files.collect(),
            crates: crates
                .collect::<Option<_>>()
                .context("unknown output of cargo metadata")?,
        })
    }

    /// Returns the digest of the files that a row uses.
    pub fn digest(&self, row: &Row, has_read_manual: bool) -> String {
        let linked = self.linked_directories(&row.kind);
        let is_linked = |path: &str| linked.contains(self.directory_of(path));
        self.digest_of(|path| is_used(path, row, has_read_manual, is_linked))
    }

    /// Returns whether any row could tell these sources from the others.
    pub fn differ_from(&self, others: &Self) -> bool {
        self.digest_of(|_| true) != others.digest_of(|_| true)
    }

    fn digest_of(&self, is_used: impl Fn(&str) -> bool) -> String {
        let mut digest = Sha256::new();
        for File { path, content } in &self.files {
            let is_record = path.starts_with(RESULTS) || path.ends_with("CHANGELOG.md");
            if !is_record && is_used(path) {
                digest.update(format!("{content} {path}\0"));
            }
        }
        format!("{:.16x}", digest.finalize())
    }

    /// Returns the directory of the innermost crate that has a file.
    fn directory_of(&self, path: &str) -> &str {
        let directories = self.crates.iter().map(|found| found.directory.as_str());
        let around = directories.filter(|directory| path.starts_with(directory));
        around.max().unwrap_or_default()
    }

    /// Returns the directories of the crates in the programs of a row.
    fn linked_directories(&self, kind: &Kind) -> BTreeSet<&str> {
        let mut open = programs(kind);
        let mut linked = BTreeSet::new();
        while let Some(name) = open.pop() {
            if let Some(found) = self.crates.iter().find(|found| found.name == name)
                && linked.insert(found.directory.as_str())
            {
                open.extend(found.dependencies.iter().map(String::as_str));
            }
        }
        linked
    }
}

impl Crate {
    fn of(package: &Value, checkout: &Path) -> Option<Self> {
        let manifest = Path::new(package["manifest_path"].as_str()?);
        let directory = manifest.parent()?.strip_prefix(checkout).ok()?;
        let dependencies = package["dependencies"].as_array()?.iter();
        Some(Self {
            name: package["name"].as_str()?.to_owned(),
            directory: format!("{}/", directory.display()),
            dependencies: dependencies
                .filter(|dependency| dependency["kind"] != "dev")
                .filter_map(|dependency| Some(dependency["name"].as_str()?.to_owned()))
                .collect(),
        })
    }
}

/// Returns the crates whose programs a row runs.
fn programs(kind: &Kind) -> Vec<&'static str> {
    let of_need = |need: &Need| -> &[&str] {
        match need {
            Need::Backup => &["backup"],
            Need::Volumes | Need::Arm64 => &["dcs-node"],
            Need::Release => &["backup", "dcs-node", "basalt-install"],
            _ => &[],
        }
    };
    match kind {
        Kind::Checks => Vec::new(),
        Kind::Simulation => vec!["simulation"],
        Kind::Rights => OF_SCENARIOS.to_vec(),
        Kind::Scenario(needs) => {
            let further = needs.iter().flat_map(of_need).copied();
            further.chain(OF_SCENARIOS).collect()
        }
    }
}

fn is_used(path: &str, row: &Row, has_read_manual: bool, is_linked: impl Fn(&str) -> bool) -> bool {
    let is_in = |starts: &[&str]| starts.iter().any(|start| path.starts_with(start));
    let extension = path.rsplit_once('.').map(|(_, extension)| extension);
    let is_test = path.contains("/tests/") || path.ends_with("/tests.rs");
    match (&row.kind, extension) {
        (Kind::Checks, _) => true,
        _ if is_in(&["docs/", "README.md"]) => has_read_manual,
        _ if is_in(&ONLY_FOR_CHECKS) => false,
        (_, Some("md" | "snap")) => false,
        // This file chooses the number of worlds.
        (Kind::Simulation, _) if path == "xtask/src/test/simulation.rs" => true,
        (_, Some("rs")) => !is_test && is_linked(path),
        (Kind::Simulation, _) => !is_in(&NOT_SIMULATED),
        _ => row.tier == Tier::Node || !is_in(&["infra-dcs/image/", "e2e/plain-image/"]),
    }
}

/// Returns the git tree of the working directory with all changes, so that a later commit of the
/// same files has the same state.
pub fn state_of_code() -> Result<String> {
    let scratch = tempfile::tempdir()?;
    let git = |arguments: &[&str]| {
        let mut git = Command::new("git");
        git.env("GIT_INDEX_FILE", scratch.path().join("index"));
        command::output(git.current_dir(paths::workspace()).args(arguments))
    };
    git(&["read-tree", "HEAD"])?;
    git(&["add", "--all"])?;
    Ok(git(&["write-tree"])?.trim().to_owned())
}

#[cfg(test)]
pub mod tests {
    use super::*;

    /// Returns the sources of the workspace after an edit of one file.
    pub fn edited(path: &str) -> Sources {
        let mut sources = Sources::of("HEAD").unwrap();
        let content = "edited".to_owned();
        let path = path.to_owned();
        sources.files.push(File { path, content });
        sources
    }

    #[test]
    fn an_edit_voids_only_the_rows_that_use_the_file() {
        let row = |tier, kind| Row {
            tier,
            name: String::new(),
            kind,
        };
        let rows = [
            ("checks", row(Tier::Unit, Kind::Checks)),
            ("worlds", row(Tier::Simulation, Kind::Simulation)),
            ("memory", row(Tier::E2e, Kind::Scenario(Vec::new()))),
            ("manual", row(Tier::E2e, Kind::Scenario(Vec::new()))),
            (
                "backup",
                row(Tier::Node, Kind::Scenario(vec![Need::Backup])),
            ),
            (
                "bundle",
                row(Tier::Node, Kind::Scenario(vec![Need::Release])),
            ),
        ];
        let all = "checks worlds memory manual backup bundle";
        let before = Sources::of("HEAD").unwrap();
        for (path, expected) in [
            ("infra-dcs/CHANGELOG.md", ""),
            (RESULTS, ""),
            ("CONTRIBUTING.md", "checks"),
            ("infra-dcs/controller/tests/site/world.rs", "checks"),
            ("xtask/reference/src/main.rs", "checks"),
            ("docs/clusters.md", "checks manual"),
            ("e2e/simulation/src/world.rs", "checks worlds"),
            ("installer/src/main.rs", "checks bundle"),
            ("infra-dcs/node/src/main.rs", "checks bundle"),
            ("infra-dcs/image/mkosi.conf", "checks backup bundle"),
            ("backup/src/lib.rs", "checks worlds backup bundle"),
            (
                "infra-dcs/adapter/src/cli.rs",
                "checks memory manual backup bundle",
            ),
            (
                "e2e/toolchain/etcd/go.mod",
                "checks memory manual backup bundle",
            ),
            ("common/manager/src/lib.rs", all),
            ("infra-dcs/templates/basalt-v1.yaml", all),
            ("Cargo.lock", all),
        ] {
            let after = edited(path);
            let voided = rows.iter().filter(|(name, row)| {
                let has_read_manual = *name == "manual";
                before.digest(row, has_read_manual) != after.digest(row, has_read_manual)
            });
            let voided: Vec<_> = voided.map(|(name, _)| *name).collect();
            assert_eq!(voided.join(" "), expected, "{path}");
        }
    }

    #[test]
    fn the_programs_of_rows_are_crates() {
        let crates = Sources::of("HEAD").unwrap().crates;
        let kinds = [Kind::Simulation, Kind::Scenario(vec![Need::Release])];
        for name in kinds.iter().flat_map(programs) {
            assert!(crates.iter().any(|found| found.name == name), "{name}");
        }
    }
}
