//! The releases of this project, which `releases.json` lists, and their builds for upgrade tests.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use semver::Version;
use serde::{Deserialize, Serialize};

use crate::{
    command, paths,
    progress::Progress,
    providers::{self, Provider, RELEASED},
};

/// The list, in the root of a checkout.
pub const FILE: &str = "releases.json";

/// A commit that users may have installed.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Release {
    /// The full name of the commit.
    pub commit: String,
    /// The day of the commit.
    pub date: String,
    /// The version of each component, by its directory.
    pub versions: BTreeMap<String, Version>,
}

/// Returns the releases that a checkout lists, oldest first.
pub fn list(checkout: &Path) -> Result<Vec<Release>> {
    let text = fs::read(checkout.join(FILE)).with_context(|| format!("cannot read {FILE}"))?;
    serde_json::from_slice(&text).with_context(|| format!("{FILE} is not a list of releases"))
}

/// Returns the releases from which an upgrade to the workspace installs something, oldest first.
pub fn earlier() -> Result<Vec<Release>> {
    let mut earlier = Vec::new();
    for release in list(&paths::workspace())? {
        if !release.outdated_providers()?.is_empty() {
            earlier.push(release);
        }
    }
    Ok(earlier)
}

/// Builds the providers of the [earlier] releases that are not in the cache.
pub fn build_earlier(progress: &Progress) -> Result<()> {
    let directory = cache();
    let _only_this_run = wait_for_lock(&directory, progress)?;

    // The releases have most dependencies in common, so they share one target directory. It takes
    // gigabytes, and a release never changes, so only the programs are kept.
    let target = directory.join("target");
    for release in earlier()? {
        release.build(&target, progress)?;
    }
    if target.is_dir() {
        fs::remove_dir_all(target)?;
    }
    Ok(())
}

/// Returns the directory with the sources and the programs of all releases.
fn cache() -> PathBuf {
    paths::cache().join("releases")
}

/// Locks a directory until the returned handle is dropped. Another run can hold it for half an
/// hour, so the wait is a stage.
fn wait_for_lock(directory: &Path, progress: &Progress) -> Result<fs::File> {
    fs::create_dir_all(directory)?;
    let lock = fs::File::open(directory)?;
    if lock.try_lock().is_err() {
        let stage = progress.stage("wait for another run");
        stage.detail("it builds the earlier releases");
        lock.lock()
            .with_context(|| format!("cannot lock {}", directory.display()))?;
        stage.done("");
    }
    Ok(lock)
}

/// What `cargo xtask bundle` needs of a release.
pub struct Built {
    /// The program `xtask` of that release.
    pub xtask: PathBuf,
    /// The output of its `cargo xtask release`.
    pub files: PathBuf,
}

/// Returns the first release that has a bundle. Builds it if it is not in the cache.
pub fn first_with_bundle(progress: &Progress) -> Result<Built> {
    let first = list(&paths::workspace())?
        .into_iter()
        .find(|release| release.versions.contains_key("installer"));
    for_bundle(&first.context("no release has an installer")?, progress)
}

/// Likewise for the last of the [earlier] releases.
pub fn last_with_bundle(progress: &Progress) -> Result<Built> {
    let last = earlier()?.pop().context("no earlier release is listed")?;
    for_bundle(&last, progress)
}

fn for_bundle(release: &Release, progress: &Progress) -> Result<Built> {
    let workspace = paths::workspace();
    // Images name their commits, so the sources alone are not enough.
    let clone = release.source().join("clone");
    let built = Built {
        xtask: clone.join("target/debug/xtask"),
        files: clone.join("target/releases"),
    };
    if built.files.join("SHA256SUMS").is_file() {
        return Ok(built);
    }
    let stage = progress.stage(format!("images of release {}", release.name()));
    release.require_commit(&workspace)?;
    fs::create_dir_all(&clone)?;
    command::git(&clone, &["init"])?;
    let origin = workspace.display().to_string();
    command::git(&clone, &["fetch", &origin, &release.commit])?;
    command::git(&clone, &["checkout", &release.commit])?;
    let mut cargo = command::cargo();
    cargo.current_dir(&clone).env_remove("CARGO_TARGET_DIR");
    cargo.args([
        "xtask",
        "release",
        "--architectures=amd64",
        "--without-demo",
    ]);
    command::run(&mut cargo, &stage)?;
    stage.done("");
    Ok(built)
}

impl Release {
    /// Returns the abbreviated commit.
    pub fn name(&self) -> &str {
        self.commit.get(..8).unwrap_or(&self.commit)
    }

    /// Returns the providers of the release, and their versions with a leading `v`.
    pub fn providers(&self) -> impl Iterator<Item = (&'static Provider, String)> {
        RELEASED.into_iter().filter_map(|provider| {
            let version = self.versions.get(provider.directory)?;
            Some((provider, format!("v{version}")))
        })
    }

    /// Returns the providers of the release that have another version in the workspace.
    pub fn outdated_providers(&self) -> Result<Vec<&'static Provider>> {
        let mut outdated = Vec::new();
        for (provider, version) in self.providers() {
            if provider.version()? != version {
                outdated.push(provider);
            }
        }
        Ok(outdated)
    }

    /// Fails if a clone lacks the commit.
    pub fn require_commit(&self, checkout: &Path) -> Result<()> {
        command::git(checkout, &["cat-file", "-e", &self.commit])
            .map(drop)
            .with_context(|| {
                format!(
                    "this clone lacks the release {}; run `git fetch --unshallow`",
                    self.name()
                )
            })
    }

    /// Returns the directory with the sources, in the cache.
    pub fn source(&self) -> PathBuf {
        cache().join(self.name())
    }

    /// Returns the directory with the programs, in the cache.
    pub fn binaries(&self) -> PathBuf {
        self.source().join("bin")
    }

    /// Builds the programs of the providers, unless they are in the cache.
    fn build(&self, target: &Path, progress: &Progress) -> Result<()> {
        let programs = providers::programs(self.providers().map(|(provider, _)| provider));
        let directory = self.binaries();
        if directory.is_dir() {
            return Ok(());
        }
        let stage = progress.stage(format!("release {}", self.name()));
        let workspace = paths::workspace();
        let source = self.source();
        self.require_commit(&workspace)?;
        let archive = tempfile::NamedTempFile::new()?;
        let output = format!("--output={}", archive.path().display());
        command::git(&workspace, &["archive", &output, &self.commit])?;
        let mut sources = tar::Archive::new(archive.reopen()?);
        // With the old times of the commit, cargo would reuse the crates of another release.
        sources.set_preserve_mtime(false);
        sources.unpack(&source)?;

        let mut cargo = command::cargo();
        cargo
            .current_dir(&source)
            .env("CARGO_TARGET_DIR", target)
            .env("CARGO_INCREMENTAL", "0")
            .env("CARGO_PROFILE_DEV_DEBUG", "false")
            .args(["build", "--locked"])
            .args(programs.iter().map(|name| format!("--bin={name}")));
        command::run(&mut cargo, &stage)?;

        let kept = target.join("kept");
        fs::create_dir_all(&kept)?;
        for name in programs {
            fs::copy(target.join("debug").join(name), kept.join(name))?;
        }
        fs::rename(kept, directory)?;
        stage.done("");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::{thread, time::Duration};

    use super::*;

    #[test]
    fn a_second_run_says_that_it_waits() {
        let directory = tempfile::tempdir().unwrap();
        let progress = Progress::default();
        let first = wait_for_lock(directory.path(), &progress).unwrap();
        assert!(progress.finished().is_empty());

        thread::scope(|scope| {
            let second = scope.spawn(|| wait_for_lock(directory.path(), &progress));
            while progress.running().is_empty() && !second.is_finished() {
                thread::sleep(Duration::from_millis(1));
            }
            let running = progress.running();
            drop(first);
            assert_eq!(running, ["wait for another run"]);
            second.join().unwrap().unwrap();
        });
    }
}
