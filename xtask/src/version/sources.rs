//! Finds what a component is built from, and when that has changed.

use std::{collections::BTreeSet, path::Path};

use anyhow::{Context, Result};
use xtask::command::{self, git};

use super::component::Component;

/// Suffix of a revision with changes that are not committed.
pub const DIRTY: &str = "-dirty";

/// Files that are not part of a release. The node image has a build ID instead of a version.
const NOT_RELEASED: [&str; 7] = [
    ":!*/CHANGELOG.md",
    ":!*/README.md",
    ":!*/tests/*",
    ":!*/tests.rs",
    ":!*/examples/*",
    ":!proto/released.bin",
    ":!infra-dcs/image",
];

/// Files that determine how every image is put together.
const OF_IMAGES: [&str; 5] = [
    "LICENSE",
    "common/oci-image",
    "xtask/src/release/host.rs",
    "xtask/src/release/images.rs",
    "xtask/src/release/layout.rs",
];

/// The files and libraries of a component.
pub struct Sources<'a> {
    checkout: &'a Path,
    /// Path patterns for git.
    paths: BTreeSet<String>,
    /// The first lines of the entry that each crate has in `Cargo.lock`.
    crates: BTreeSet<String>,
}

impl<'a> Sources<'a> {
    /// Asks cargo for the dependencies of a component.
    pub fn of(component: &Component, checkout: &'a Path) -> Result<Self> {
        // These two files have the features of libraries and the options of the compiler.
        let mut own = vec![
            component.name,
            "Cargo.toml",
            "xtask/src/release/binaries.rs",
            "xtask/src/release/name-service.c",
        ];
        if component.provider.is_some() {
            own.extend(OF_IMAGES);
        }
        let paths = own.iter().chain(component.additions).chain(&NOT_RELEASED);
        let mut sources = Self {
            checkout,
            paths: paths.map(|&path| path.to_owned()).collect(),
            crates: BTreeSet::new(),
        };
        let inside = format!("({}/", checkout.canonicalize()?.display());
        for directory in component.crates {
            let mut tree = command::cargo();
            tree.current_dir(checkout.join(directory));
            tree.args([
                "tree",
                "--locked",
                "--edges=no-dev",
                "--prefix=none",
                "--color=never",
            ]);
            // A line is `name v1.0.0`, and `(directory)` for a crate of the workspace.
            for line in command::output(&mut tree)?.lines() {
                let (name, rest) = line
                    .split_once(" v")
                    .context("unknown output of cargo tree")?;
                let version = rest.split(' ').next().unwrap_or_default();
                sources
                    .crates
                    .insert(format!("name = \"{name}\"\nversion = \"{version}\""));
                let path = rest
                    .split_once(&inside)
                    .and_then(|(_, path)| path.split_once(')'));
                sources.paths.extend(path.map(|(path, _)| path.to_owned()));
            }
        }
        Ok(sources)
    }

    /// Returns the files that differ between a commit and the working tree. `Cargo.lock` counts
    /// only with the crates of this component.
    pub fn changes_since(&self, commit: &str) -> Result<Vec<String>> {
        let changed = self.git(&["diff", "--name-only", commit, "--"])?;
        let added = self.git(&["ls-files", "--others", "--exclude-standard", "--"])?;
        let mut files: Vec<_> = changed
            .lines()
            .chain(added.lines())
            .map(str::to_owned)
            .collect();
        let lock = git(self.checkout, &["show", &format!("{commit}:Cargo.lock")])?;
        if !self.crates.iter().all(|entry| lock.contains(entry)) {
            files.push("Cargo.lock".to_owned());
        }
        Ok(files)
    }

    /// Returns the last commit that changed the component, or `HEAD` with the suffix `-dirty` if
    /// the component has changes that are not committed. A shallow clone can only name its oldest
    /// commit.
    pub fn revision(&self) -> Result<String> {
        let mut revision = git(self.checkout, &["rev-parse", "HEAD"])? + DIRTY;
        let candidates = self.git(&["rev-list", "--first-parent", "HEAD", "--", "Cargo.lock"])?;
        for commit in candidates.lines() {
            if !self.changes_since(commit)?.is_empty() {
                break;
            }
            commit.clone_into(&mut revision);
        }
        Ok(revision)
    }

    /// Returns the entries of a `Cargo.lock` that belong to the component.
    pub fn locked(&self, lock: &str) -> String {
        let is_used = |entry: &&str| self.crates.iter().any(|used| entry.contains(used));
        let mut parts = lock.trim_end().split("\n\n");
        let mut locked = format!("{}\n", parts.next().unwrap_or_default());
        for entry in parts.filter(is_used) {
            // These lists also name crates that only tests and other components use.
            let entry = entry.split("\ndependencies = ").next().unwrap_or(entry);
            locked.push_str(&format!("\n{entry}\n"));
        }
        locked
    }

    fn git(&self, arguments: &[&str]) -> Result<String> {
        let mut arguments = arguments.to_vec();
        arguments.extend(self.paths.iter().map(String::as_str));
        git(self.checkout, &arguments)
    }
}
