//! The release and the node image of a bundle: existing ones, or else new builds.

use std::{
    fs,
    path::{self, Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};
use xtask::{
    command::{self, parse_options},
    paths,
    progress::Progress,
    providers::INSTALLER,
    toolchain::version_of,
};

use super::upstream::{Upstream, checksum_file};
use crate::{
    image::{self, NODE_IMAGE},
    release,
};

/// The files of `cargo xtask image`.
pub struct NodeImage {
    pub directory: PathBuf,
    /// The start of their names.
    pub name: String,
    pub kubernetes: String,
}

impl NodeImage {
    pub fn provide(given: Option<&Path>, upstream: &Upstream<'_>, work: &Path) -> Result<Self> {
        let pinned = version_of("kubernetes")?;
        let image = match given {
            Some(descriptor) => Self::of(&path::absolute(descriptor)?).context("--node-image: name a file .ovf of `cargo xtask image`, with its other files beside it")?,
            None => match Self::newest(&paths::node_images(), &pinned) {
                Some(image) => image,
                None => Self::build(pinned, upstream, work)?,
            },
        };
        upstream.progress.line(format!(
            "Using the node image {}.",
            image.directory.join(&image.name).display()
        ));
        Ok(image)
    }

    /// Returns the image of a descriptor, if its build has ended.
    fn of(descriptor: &Path) -> Option<Self> {
        let name = descriptor.file_name()?.to_str()?.strip_suffix(".ovf")?;
        let version = name.strip_prefix(NODE_IMAGE.1)?.split(['-', '_']).nth(1)?;
        let image = Self {
            directory: descriptor.parent()?.to_owned(),
            name: name.to_owned(),
            kubernetes: version.to_owned(),
        };
        descriptor
            .with_extension("sha256")
            .exists()
            .then_some(image)
    }

    fn newest(directory: &Path, kubernetes: &str) -> Option<Self> {
        let images = fs::read_dir(directory)
            .ok()?
            .filter_map(|entry| Self::of(&entry.ok()?.path()));
        // The time of the build follows the version.
        images
            .filter(|image| image.kubernetes == kubernetes)
            .max_by_key(|image| image.name.clone())
    }

    fn build(kubernetes: String, upstream: &Upstream<'_>, work: &Path) -> Result<Self> {
        let containerd = version_of("containerd")?;
        let archive = format!(
            "containerd-{}-linux-amd64.tar.gz",
            containerd.trim_start_matches('v')
        );
        let programs = work.join("programs");
        fs::create_dir(&programs)?;
        for download in [
            upstream.kubernetes(&kubernetes, "kubeadm")?,
            upstream.kubernetes(&kubernetes, "kubelet")?,
            upstream.kubernetes(&kubernetes, "kubectl")?,
            upstream.github(
                "containerd/containerd",
                &containerd,
                &archive,
                Some(&format!("{archive}.sha256sum")),
            )?,
            upstream.github(
                "opencontainers/runc",
                &version_of("runc")?,
                "runc.amd64",
                Some("runc.sha256sum"),
            )?,
        ] {
            for file in [checksum_file(&download), download] {
                fs::copy(&file, programs.join(file.file_name().unwrap_or_default()))?;
            }
        }
        let options = image::Options {
            programs: Some(programs),
            ..parse_options(&["--kubernetes-version", &kubernetes])?
        };
        let (name, _) = image::build(NODE_IMAGE, &options, upstream.progress).context(
            "cannot build the node image; if that needs flags, run `cargo xtask image` with them, \
             and then this command again",
        )?;
        Ok(Self {
            directory: paths::node_images(),
            name,
            kubernetes,
        })
    }
}

/// Returns the directory of an unchanged release.
pub fn release(given: Option<&Path>, output: &Path, progress: &Progress) -> Result<PathBuf> {
    let directory = match given {
        Some(given) => path::absolute(given)?,
        None if release::is_current(&paths::releases())? => paths::releases(),
        // The user's own releases name their registry, and must stay as they are.
        None => build_release(output.join("release"), progress)?,
    };
    let shown = directory.display();
    ensure!(
        directory.join(format!("{INSTALLER}-linux-amd64")).exists(),
        "--release: {shown} has no installer for x86-64; leave the flag out"
    );
    let mut check = Command::new("sha256sum");
    check
        .args(["--check", "--quiet", release::checksums::SUMS])
        .current_dir(&directory);
    command::output(&mut check)
        .with_context(|| format!("{shown} was changed; build the release again"))?;
    progress.line(format!("Using the release in {shown}."));
    Ok(directory)
}

fn build_release(directory: PathBuf, progress: &Progress) -> Result<PathBuf> {
    if !release::is_current(&directory)? {
        let mut options: release::Options =
            parse_options(&["--architectures=amd64", "--without-demo"])?;
        options.output = Some(directory.clone());
        release::run(&options, progress).context(
            "cannot build the release; if that needs flags, run `cargo xtask release` with them, \
             and then this command again",
        )?;
    }
    Ok(directory)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reuses_the_newest_complete_image_of_the_version() {
        let directory = tempfile::tempdir().unwrap();
        let write = |name: String| {
            fs::write(directory.path().join(format!("basalt-node-{name}")), "").unwrap();
        };
        for name in ["v1.36.8-20261101", "v1.36.8-20261201", "v1.37.3-20261215"] {
            write(format!("{name}.ovf"));
            write(format!("{name}.sha256"));
        }
        write("v1.36.8-20261224.ovf".to_owned());
        let image = NodeImage::newest(directory.path(), "v1.36.8").unwrap();
        assert_eq!(image.name, "basalt-node-v1.36.8-20261201");
    }
}
