//! The programs of Kubernetes and containerd in an image.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, bail, ensure};
use xtask::{command, progress::Progress, toolchain};

const NAMES: [&str; 6] = ["kubeadm", "kubelet", "kubectl", "containerd", "containerd-shim-runc-v2", "ctr"];

/// Directories in `e2e/toolchain` that pin a version of Kubernetes.
const PINNED: [&str; 3] = ["kubernetes", "kubernetes-previous", "kubernetes-next"];

/// Source of the programs.
#[derive(Debug, PartialEq)]
pub enum Programs<'a> {
    /// Builds of containerd and of this directory in `e2e/toolchain`.
    Pinned(&'static str),
    /// A directory of the user.
    Given(&'a Path),
}

/// Returns a version with its leading `v`.
pub fn version(text: &str) -> Result<String> {
    let version = text.trim().trim_start_matches('v');
    let numbers: Vec<_> = release(version).split('.').collect();
    let is_valid = numbers.len() == 3
        && numbers.iter().all(|number| number.parse::<u32>().is_ok())
        && version.chars().all(|letter| letter.is_ascii_alphanumeric() || ".-+".contains(letter));
    ensure!(is_valid, "--kubernetes-version: `{text}` is not a version; write all three numbers, such as v1.36.8");
    Ok(format!("v{version}"))
}

/// Returns a version without the suffix of a vendor.
fn release(version: &str) -> &str {
    version.split(['-', '+']).next().unwrap_or(version)
}

impl<'a> Programs<'a> {
    /// Returns the source for a version. Fails if it cannot have all programs.
    pub fn select(version: &str, given: Option<&'a Path>) -> Result<Self> {
        if let Some(directory) = given {
            let missing: Vec<_> = NAMES.into_iter().filter(|name| !directory.join(name).is_file()).collect();
            let (shown, list) = (directory.display(), missing.join(", "));
            ensure!(missing.is_empty(), "--programs: {shown} lacks {list}; copy them there from their releases");
            return Ok(Self::Given(directory));
        }
        let mut known = Vec::new();
        for folder in PINNED {
            let pinned = toolchain::version_of(folder)?;
            if pinned == release(version) {
                return Ok(Self::Pinned(folder));
            }
            known.push(pinned);
        }
        bail!(
            "--kubernetes-version: {version} is not pinned; use {}, or give its programs with --programs",
            known.join(" or ")
        )
    }

    /// Copies the programs into the tree of an image. Returns the path of kubeadm.
    pub fn install(&self, version: &str, tree: &Path, progress: &Progress) -> Result<PathBuf> {
        let bin = tree.join("usr/bin");
        fs::create_dir_all(&bin)?;
        for name in NAMES {
            let source = match self {
                Self::Given(directory) => directory.join(name),
                Self::Pinned(folder) if name.starts_with("kube") => {
                    toolchain::program(folder, name, toolchain::Build::Release, progress)?
                }
                Self::Pinned(_) => toolchain::program("containerd", name, toolchain::Build::Release, progress)?,
            };
            fs::copy(&source, bin.join(name)).with_context(|| format!("cannot copy {}", source.display()))?;
            // Downloaded programs are not executable.
            fs::set_permissions(bin.join(name), fs::Permissions::from_mode(0o755))?;
        }
        let reported = |name: &str, arguments: &[&str]| {
            command::output(Command::new(bin.join(name)).args(arguments))
                .with_context(|| format!("--programs: {name} does not run; use its build for Linux on x86-64"))
        };
        for (name, arguments) in [("kubeadm", &["version", "--output=short"][..]), ("kubelet", &["--version"])] {
            let output = reported(name, arguments)?;
            let found = output.split_whitespace().last().unwrap_or_default();
            ensure!(
                release(found) == release(version),
                "--programs: {name} has the version {found}, not {version}; replace it, or correct --kubernetes-version"
            );
        }
        let containerd = reported("containerd", &["--version"])?;
        let found = containerd.split_whitespace().nth(2).unwrap_or_default();
        ensure!(
            !found.trim_start_matches('v').starts_with("1."),
            "--programs: containerd {found} cannot read the settings of the image; use version 2 or later"
        );
        Ok(bin.join("kubeadm"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_versions_as_people_write_them() {
        for (text, expected) in [("1.36.8", "v1.36.8"), (" v1.36.8-3", "v1.36.8-3"), ("v1.36.8+a.1", "v1.36.8+a.1")] {
            assert_eq!(version(text).unwrap(), expected);
        }
        for text in ["", "v1.36", "latest", "1.36.x", "v1.36.8-../a"] {
            assert!(version(text).unwrap_err().to_string().contains("all three numbers"), "{text}");
        }
    }

    #[test]
    fn unknown_version_names_the_pinned_ones() {
        let pinned = toolchain::version_of("kubernetes").unwrap();
        assert_eq!(Programs::select(&format!("{pinned}-3"), None).unwrap(), Programs::Pinned("kubernetes"));
        let error = Programs::select("v1.99.0", None).unwrap_err().to_string();
        assert!(error.contains(&format!("use {pinned} or ")) && error.contains("--programs"), "{error}");
    }

    #[test]
    fn given_programs_must_be_complete_and_have_the_version() {
        let dir = tempfile::tempdir().unwrap();
        let error = Programs::select("v1.36.4", Some(dir.path())).unwrap_err().to_string();
        assert!(error.contains("lacks kubeadm, kubelet"), "{error}");
        for name in NAMES {
            fs::write(dir.path().join(name), "#!/bin/sh\necho a b v1.36.4\n").unwrap();
        }
        for (version, expected) in [("v1.36.5", "kubeadm has the version v1.36.4"), ("v1.36.4", "use version 2")] {
            let programs = Programs::select(version, Some(dir.path())).unwrap();
            let error = programs.install(version, &dir.path().join(version), &Progress::default()).unwrap_err();
            assert!(error.to_string().contains(expected), "{error:#}");
        }
    }
}
