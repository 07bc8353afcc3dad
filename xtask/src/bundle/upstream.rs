//! Downloads the files of other projects, and verifies them with the checksums that they publish.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result};
use serde_json::Value;
use xtask::{command, progress::Progress};

use crate::shipped::downloads::Downloads;

pub struct Upstream<'a> {
    /// Each download has a directory below it, which also has its checksum file.
    pub cache: PathBuf,
    pub mirror: Option<&'a str>,
    pub progress: &'a Progress,
}

impl Upstream<'_> {
    /// Returns a program of Kubernetes.
    pub fn kubernetes(&self, version: &str, name: &str) -> Result<PathBuf> {
        let base = format!("dl.k8s.io/release/{version}/bin/linux/amd64");
        let program = self.file(&base, name, || self.text(&format!("{base}/{name}.sha256")))?;
        fs::set_permissions(&program, Permissions::from_mode(0o755))?;
        Ok(program)
    }

    /// Returns a file of a release on GitHub. If the project publishes no file with checksums, the
    /// digest that GitHub has computed at the upload counts.
    pub fn github(
        &self,
        project: &str,
        version: &str,
        name: &str,
        checksums: Option<&str>,
    ) -> Result<PathBuf> {
        let base = format!("github.com/{project}/releases/download/{version}");
        self.file(&base, name, || match checksums {
            Some(checksums) => self.text(&format!("{base}/{checksums}")),
            None => self.digest(project, version, name),
        })
    }

    /// Asks GitHub's API, which limits the calls of an address. So the cache keeps the answer for
    /// the other files of the release.
    fn digest(&self, project: &str, version: &str, name: &str) -> Result<String> {
        let address = format!("api.github.com/repos/{project}/releases/tags/{version}");
        let file = self.cache.join(&address);
        let kept = fs::read_to_string(&file).unwrap_or_default();
        if let Some(digest) = listed_digest(&kept, name) {
            return Ok(digest);
        }
        let text = self.text(&address).context(
            "cannot read the digests; after the status 403 or 429, wait for an hour, because \
             GitHub allows each address 60 calls in that time",
        )?;
        fs::create_dir_all(file.with_file_name(""))?;
        fs::write(file, &text)?;
        listed_digest(&text, name)
            .with_context(|| format!("GitHub lists no digest of {name} in {project} {version}"))
    }

    /// Downloads a file, unless the cache has it unchanged.
    fn file(
        &self,
        base: &str,
        name: &str,
        checksums: impl FnOnce() -> Result<String>,
    ) -> Result<PathBuf> {
        let directory = self.cache.join(base).join(name);
        fs::create_dir_all(&directory)?;
        let verified = || Downloads::open(&directory)?.verified(name);
        if let Ok(file) = verified() {
            return Ok(file);
        }
        let stage = self.progress.stage(format!("download {name}"));
        let file = directory.join(name);
        fs::write(checksum_file(&file), checksums()?)?;
        self.curl(&format!("{base}/{name}"), &file)?;
        verified()?;
        stage.done("verified");
        Ok(file)
    }

    fn text(&self, address: &str) -> Result<String> {
        self.curl(address, Path::new("-"))
    }

    fn curl(&self, address: &str, output: &Path) -> Result<String> {
        let prefix = self
            .mirror
            .map_or("https:/", |mirror| mirror.trim_end_matches('/'));
        let mut curl = Command::new("curl");
        curl.args([
            "--fail",
            "--location",
            "--silent",
            "--show-error",
            "--retry",
            "3",
        ]);
        curl.args(["--connect-timeout", "30", "--speed-time", "60", "--output"])
            .arg(output);
        command::output(curl.arg(format!("{prefix}/{address}")))
            .context("check the internet access, or set --download-from")
    }
}

fn listed_digest(release: &str, name: &str) -> Option<String> {
    let release: Value = release.parse().ok()?;
    let assets = release["assets"].as_array()?;
    let asset = assets.iter().find(|asset| asset["name"] == name)?;
    let digest = asset["digest"].as_str()?;
    digest.strip_prefix("sha256:").map(str::to_owned)
}

/// Returns the file with the checksum of a download.
pub fn checksum_file(download: &Path) -> PathBuf {
    format!("{}.sha256", download.display()).into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shipped::sha256;

    #[test]
    fn asks_github_only_until_it_has_listed_the_digest() {
        let directory = tempfile::tempdir().unwrap();
        let served = directory
            .path()
            .join("api.github.com/repos/a/b/releases/tags");
        let mirror = format!("file://{}", directory.path().display());
        let upstream = Upstream {
            cache: directory.path().join("cache"),
            mirror: Some(&mirror),
            progress: &Progress::default(),
        };
        let digest = || upstream.digest("a/b", "v1", "c");
        assert!(digest().unwrap_err().to_string().contains("60 calls"));
        fs::create_dir_all(&served).unwrap();
        fs::write(served.join("v1"), r#"{"assets": []}"#).unwrap();
        assert!(digest().unwrap_err().to_string().contains("no digest of c"));
        let complete = r#"{"assets": [{"name": "c", "digest": "sha256:12"}]}"#;
        fs::write(served.join("v1"), complete).unwrap();
        assert_eq!(digest().unwrap(), "12");
        fs::remove_dir_all(served).unwrap();
        assert_eq!(digest().unwrap(), "12");
    }

    #[test]
    fn refuses_a_changed_file_and_keeps_a_verified_one() {
        let directory = tempfile::tempdir().unwrap();
        let served = directory
            .path()
            .join("dl.k8s.io/release/v1.36.8/bin/linux/amd64/kubectl");
        fs::create_dir_all(served.parent().unwrap()).unwrap();
        fs::write(&served, "right").unwrap();
        fs::write(checksum_file(&served), sha256(&served).unwrap()).unwrap();
        let mirror = format!("file://{}/", directory.path().display());
        let upstream = Upstream {
            cache: directory.path().join("cache"),
            mirror: Some(&mirror),
            progress: &Progress::default(),
        };
        let download = |content: &str| {
            fs::write(&served, content).unwrap();
            upstream
                .kubernetes("v1.36.8", "kubectl")
                .map(|file| fs::read_to_string(file).unwrap())
        };
        assert!(
            download("wrong")
                .unwrap_err()
                .to_string()
                .contains("has the checksum")
        );
        assert_eq!(download("right").unwrap(), "right");
        assert_eq!(download("wrong").unwrap(), "right");
    }
}
