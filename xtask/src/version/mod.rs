//! `cargo xtask version`: shows, checks and raises the versions of components, and records
//! releases.

mod component;
mod sources;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, fs, path::Path};

use anyhow::{Context, Result, ensure};
use clap::{Subcommand, ValueEnum};
use semver::Version;
use xtask::{
    command::{self, git},
    paths,
    releases::{self, Release},
    toolchain,
};

pub use self::{
    component::{COMPONENTS, Component},
    sources::{DIRTY, Sources},
};

/// Heading of the changes since the last release.
const UNRELEASED: &str = "\n## Unreleased\n";

#[derive(Subcommand)]
pub enum Action {
    /// Give a component the version that follows its last release, in all places. Repeating the
    /// command changes nothing
    Raise {
        #[arg(value_parser = COMPONENTS.map(|component| component.name))]
        component: String,
        /// What the next release contains
        #[arg(value_enum)]
        change: Change,
    },
    /// List the current commit as a release in releases.json, and date the changelogs
    Record,
}

#[derive(Clone, Copy, ValueEnum)]
pub enum Change {
    /// Only corrections
    Fix,
    /// New features, or steps that users must take before the upgrade
    Feature,
}

/// Whether users may have installed the version of a component.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// A release has this version, from the same sources.
    Released,
    /// The version is higher than all released ones.
    Unreleased,
}

/// Runs the action. Without one, prints and checks the versions.
pub fn run(action: Option<&Action>) -> Result<()> {
    let checkout = paths::workspace();
    match action {
        Some(Action::Raise { component, change }) => {
            let named = COMPONENTS.iter().find(|known| known.name == component);
            let version = raise(named.context("unknown component")?, *change, &checkout)?;
            println!(
                "{component} has the version {version}. Describe its changes in \
                 {component}/CHANGELOG.md."
            );
        }
        Some(Action::Record) => {
            record(&COMPONENTS, &checkout)?;
            println!(
                "Commit {} and the changelogs, and tag that commit.",
                releases::FILE
            );
        }
        None => {
            println!("{:<22}{:<11}LAST RELEASE", "COMPONENT", "VERSION");
            for component in &COMPONENTS {
                let last = match last_release(component, &checkout)? {
                    Some((version, release)) => {
                        format!("{version:<11}{}  {}", release.date, release.name())
                    }
                    None => "none".to_owned(),
                };
                println!(
                    "{:<22}{:<11}{last}",
                    component.name,
                    component.version(&checkout)?
                );
            }
            check_all()?;
        }
    }
    Ok(())
}

/// Checks all components of the workspace, and reports each that fails.
pub fn check_all() -> Result<()> {
    let problems: Vec<_> = COMPONENTS
        .iter()
        .filter_map(|component| check(component, &paths::workspace()).err())
        .map(|error| format!("{error:#}"))
        .collect();
    ensure!(problems.is_empty(), "{}", problems.join("\n"));
    Ok(())
}

/// Fails if the places of a version disagree, or if a released version has other sources now.
pub fn check(component: &Component, checkout: &Path) -> Result<State> {
    let name = component.name;
    let version = component.version(checkout)?;
    let cure = format!("run `cargo xtask version raise {name} fix`, or `feature` instead of `fix`");
    for (file, wanted) in files_with_version(component, &version, checkout)? {
        ensure!(
            fs::read_to_string(checkout.join(&file))? == wanted,
            "{file} lacks the version {version} of {name}; {cure}"
        );
    }
    let Some((released, release)) = last_release(component, checkout)? else {
        return Ok(State::Unreleased);
    };
    ensure!(
        version >= released,
        "{name} {version} is older than its release {released}; {cure}"
    );
    if version > released {
        return Ok(State::Unreleased);
    }
    release.require_commit(checkout)?;
    let mut changes = Sources::of(component, checkout)?.changes_since(&release.commit)?;
    changes.truncate(3);
    ensure!(
        changes.is_empty(),
        "{name} has changed since its release {version}, for example in {}; {cure}",
        changes.join(", ")
    );
    Ok(State::Released)
}

fn last_release(component: &Component, checkout: &Path) -> Result<Option<(Version, Release)>> {
    let mut newest_first = releases::list(checkout)?.into_iter().rev();
    Ok(newest_first
        .find_map(|release| Some((release.versions.get(component.name)?.clone(), release))))
}

/// Returns the content that files must have for a version, by their paths.
fn files_with_version(
    component: &Component,
    version: &Version,
    checkout: &Path,
) -> Result<BTreeMap<String, String>> {
    let read = |file: &str| {
        fs::read_to_string(checkout.join(file)).with_context(|| format!("cannot read {file}"))
    };
    let mut files = BTreeMap::new();
    for place in component.places() {
        let content = files
            .remove(&place.file)
            .map_or_else(|| read(&place.file), Ok)?;
        files.insert(place.file.clone(), place.with_version(&content, version)?);
    }
    if component.provider.is_some() {
        let file = format!("{}/metadata.yaml", component.name);
        let mut metadata = read(&file)?;
        let series = format!("- major: {}\n  minor: {}\n", version.major, version.minor);
        if !metadata.contains(&series) {
            let list = "releaseSeries:\n";
            metadata = metadata.replace(list, &format!("{list}{series}  contract: v1beta2\n"));
        }
        files.insert(file, metadata);
    }
    Ok(files)
}

/// Returns the version after a released one, in the release series with this minor number.
fn next(released: &Version, minor: u64) -> Version {
    let patch = if minor == released.minor {
        released.patch + 1
    } else {
        0
    };
    Version::new(released.major, minor, patch)
}

fn raise(component: &Component, change: Change, checkout: &Path) -> Result<Version> {
    let mut version = component.version(checkout)?;
    if let Some((released, _)) = last_release(component, checkout)? {
        let minor = match change {
            _ if component.follows_cluster_api() => {
                Version::parse(toolchain::version_of("cluster-api")?.trim_start_matches('v'))?.minor
            }
            Change::Fix => released.minor,
            Change::Feature => released.minor + 1,
        };
        version = version.max(next(&released, minor));
    }
    for (file, content) in files_with_version(component, &version, checkout)? {
        fs::write(checkout.join(file), content)?;
    }
    let changelog = checkout.join(component.name).join("CHANGELOG.md");
    let changes = fs::read_to_string(&changelog)?;
    if !changes.contains(UNRELEASED) {
        fs::write(
            changelog,
            changes.replacen("\n## ", &format!("{UNRELEASED}\n## "), 1),
        )?;
    }
    command::output(
        command::cargo()
            .current_dir(checkout)
            .args(["update", "--workspace"]),
    )?;
    Ok(version)
}

fn record(components: &[Component], checkout: &Path) -> Result<()> {
    ensure!(
        git(checkout, &["status", "--porcelain"])?.is_empty(),
        "a release is a commit; commit or remove your changes first"
    );
    let mut release = Release {
        commit: git(checkout, &["rev-parse", "HEAD"])?,
        date: git(
            checkout,
            &["log", "-1", "--no-show-signature", "--format=%cs"],
        )?,
        versions: BTreeMap::new(),
    };
    let mut changelogs = BTreeMap::new();
    for component in components {
        let version = component.version(checkout)?;
        if check(component, checkout)? == State::Unreleased {
            let file = format!("{}/CHANGELOG.md", component.name);
            let changes = fs::read_to_string(checkout.join(&file))?;
            ensure!(
                changes.contains(&format!("{UNRELEASED}\n### Before you upgrade\n")),
                "in {file}, begin \"## Unreleased\" with \"### Before you upgrade\""
            );
            let heading = format!("\n## {version}, {}\n", release.date);
            changelogs.insert(file, changes.replace(UNRELEASED, &heading));
        }
        release.versions.insert(component.name.to_owned(), version);
    }
    ensure!(
        !changelogs.is_empty(),
        "all components are released already"
    );
    let mut list = releases::list(checkout)?;
    list.push(release);
    fs::write(
        checkout.join(releases::FILE),
        serde_json::to_string_pretty(&list)? + "\n",
    )?;
    for (file, changes) in changelogs {
        fs::write(checkout.join(file), changes)?;
    }
    Ok(())
}
