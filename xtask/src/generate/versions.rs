//! Makes the Go modules, the manual and the examples follow the table of pins.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use xtask::{
    command::git,
    paths,
    pins::{self, Pin, series},
    progress::Progress,
    toolchain::{raise, required_version},
};

/// Patterns of the files whose versions follow the table. In other files, a version is an example,
/// or says what a measurement had.
const FOLLOWERS: [&str; 7] = [
    "README.md",
    ":(glob)docs/*.md",
    "examples/*.yaml",
    "e2e/dcs-simulator/src/serve.rs",
    "e2e/scenarios/src/scenarios/class/*.yaml",
    "kubectl-basalt/tests/integration/new.rs",
    "kubectl-basalt/tests/integration/plan.rs",
];

/// The pins that these files name, and the text before each version. The newer Kubernetes comes
/// first, so that both can move on by a minor version.
const MENTIONS: [(&str, &str); 14] = [
    ("kubernetes", "v"),
    ("kubernetes-previous", "v"),
    ("containerd", "containerd="),
    ("runc", "runc="),
    // CoreDNS has the same numbers.
    ("cluster-api", "cluster-api:v"),
    ("cluster-api", "cluster-api/v"),
    ("cluster-api", "cluster-api/releases/download/v"),
    ("cluster-api", "version=v"),
    ("cert-manager", "v"),
    ("etcd", "v"),
    ("etcd-3.6", "v"),
    ("etcd-3.5", "v"),
    ("velero", "velero:v"),
    ("velero-plugin-for-aws", "for-aws:v"),
];

/// Returns the files with the pinned versions. With `check`, a Go module that has another version
/// is an error, because only a download could tell its content.
pub fn files(pins: &[Pin], check: bool, progress: &Progress) -> Result<Vec<(PathBuf, String)>> {
    let checkout = paths::workspace();
    let mut outdated: BTreeMap<_, Vec<_>> = BTreeMap::new();
    let mut before = BTreeMap::new();
    for pin in pins {
        for folder in &pin.folders {
            let directory = checkout.join("e2e/toolchain").join(folder);
            let locked = locked_version(&directory, pin)?;
            before.entry(pin.name.as_str()).or_insert(locked.clone());
            if locked != pin.version {
                ensure!(
                    !check,
                    "{} has {} {}, and e2e/toolchain/{folder} has {locked}; run `cargo xtask gen`",
                    pins::FILE,
                    pin.name,
                    pin.version
                );
                outdated.entry(directory).or_default().push((pin, locked));
            }
        }
    }

    let mut files = Vec::new();
    for file in git(&checkout, &[&["ls-files", "--"], &FOLLOWERS[..]].concat())?.lines() {
        let path = checkout.join(file);
        // A deleted file is listed until its deletion is staged.
        let Ok(mut text) = fs::read_to_string(&path) else {
            continue;
        };
        for (name, prefix) in MENTIONS {
            let pin = pins.iter().find(|pin| pin.name == name);
            let pin = pin.with_context(|| format!("{} lacks {name}", pins::FILE))?;
            text = follow(&text, prefix, &before[name], &pin.version);
        }
        files.push((path, text));
    }
    for (directory, pins) in outdated {
        let folder = directory.file_name().unwrap_or_default().display();
        let stage = progress.stage(format!("go mod tidy ({folder})"));
        files.extend(raise::files(&directory, &pins)?);
        stage.done("");
    }
    Ok(files)
}

fn locked_version(directory: &Path, pin: &Pin) -> Result<String> {
    let file = directory.join("go.mod");
    let definition =
        fs::read_to_string(&file).with_context(|| format!("cannot read {}", file.display()))?;
    let version = required_version(&definition, &pin.module).map(str::to_owned);
    version.with_context(|| format!("{} does not require {}", file.display(), pin.module))
}

/// Replaces each patch release of the minor version of `old` that stands after a prefix.
fn follow(text: &str, prefix: &str, old: &str, new: &str) -> String {
    let start = format!("{prefix}{}.", series(old));
    let mut parts = text.split(&start);
    let mut changed = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let rest = part.trim_start_matches(|letter: char| letter.is_ascii_digit());
        if rest.len() < part.len() {
            changed.extend([prefix, new.trim_start_matches('v'), rest]);
        } else {
            changed.extend([start.as_str(), part]);
        }
    }
    changed
}

/// Returns the page of the manual that shows the table.
pub fn page(pins: &[Pin]) -> String {
    let mut page = "\
# Pinned versions

Node images, bundles and tests have these versions of other programs. A day is the last one on which the project plans to
correct that minor version. The others publish none.

| Program | Version | Support ends |
|---|---|---|
"
    .to_owned();
    for pin in pins {
        let end = pin.support_ends.as_deref().unwrap_or_default();
        page.push_str(&format!("| {} | {} | {end} |\n", pin.name, pin.version));
    }
    page
}

/// Returns the minor versions of Kubernetes with the ends of their support, for the plugin.
pub fn support(pins: &[Pin]) -> String {
    let of_kubernetes = pins.iter().filter(|pin| pin.module == "k8s.io/kubernetes");
    let line = |pin: &Pin| {
        Some(format!(
            "{} {}\n",
            series(&pin.version),
            pin.support_ends.as_ref()?
        ))
    };
    of_kubernetes.filter_map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replaces_only_patch_releases_of_that_minor_version() {
        let text = "node-v1.30.2-2030 v1.30.11, v1.3.2, v1.30.x and 1.30.2 of v1.30.";
        assert_eq!(
            follow(text, "v", "v1.30.2", "v1.31.0"),
            "node-v1.31.0-2030 v1.31.0, v1.3.2, v1.30.x and 1.30.2 of v1.30."
        );
    }
}
