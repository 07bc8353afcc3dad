//! `cargo xtask bundle`: one archive with everything that a site needs.
//!
//! ```text
//! basalt-install, bundle.json   the installer, and the versions that it installs
//! bin/                          the user's programs, and those of the temporary cluster
//! etcd/                         the releases of etcd with which a rescue reads snapshots
//! images/                       an unpacked archive of `kubectl basalt images save`
//! node-image/                   an OVF package, and its disk as qcow2
//! repository/, cert-manager/    packages for clusterctl
//! materials/, SHA256SUMS        bills of materials, and checksums
//! basalt-v1.yaml, deploy/, docs/, examples/
//! ```

mod contents;
mod images;
mod parts;
mod support;
mod upstream;

use std::{
    fs,
    path::{self, Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};
use clap::Args;
use xtask::{command, packages, paths, pins, progress::Progress, run_folder::RunFolder};

use self::{contents::Contents, parts::NodeImage, upstream::Upstream};
use crate::{release::checksums, shipped::sha256};

/// The directory in the archive.
const NAME: &str = "basalt-bundle";

/// Options of `cargo xtask bundle`.
#[derive(Args)]
#[command(
    after_help = "The build needs x86-64 Linux and internet access. A new node image \
        also needs root or sudo. See docs/first-cluster.md."
)]
pub struct Options {
    /// Further container image to carry to the site. Can be repeated
    #[arg(long = "image", value_name = "NAME")]
    images: Vec<String>,
    /// The file .ovf of `cargo xtask image`, whose name has the Kubernetes version [default: the
    /// newest one of the pinned version in target/image, which is built if there is none]
    #[arg(long, value_name = "FILE")]
    node_image: Option<PathBuf>,
    /// Directory of `cargo xtask release` [default: target/releases if it is from these sources,
    /// and otherwise a new build]
    #[arg(long, value_name = "DIR")]
    release: Option<PathBuf>,
    /// Mirror that has upstream's files as URL/HOST/PATH. Mirrors of images belong in skopeo's
    /// registries.conf
    #[arg(long, value_name = "URL")]
    download_from: Option<String>,
    /// Directory to write to, which also keeps the downloads [default: target/bundle in the
    /// repository]
    #[arg(long, value_name = "DIR")]
    output: Option<PathBuf>,
}

/// Builds the bundle, and prints its path.
pub fn run(options: &Options, progress: &Progress) -> Result<()> {
    ensure!(
        cfg!(all(target_os = "linux", target_arch = "x86_64")),
        "the build runs programs of the bundle, which are for x86-64 Linux"
    );
    packages::require(&[("curl", "curl"), ("skopeo", "skopeo")], progress)?;
    let output = path::absolute(
        options
            .output
            .clone()
            .unwrap_or_else(|| paths::workspace().join("target/bundle")),
    )?;
    fs::create_dir_all(&output)
        .with_context(|| format!("--output: cannot create {}", output.display()))?;
    let work = RunFolder::take(output.join("basalt-bundle-work"))?;
    let upstream = Upstream {
        cache: output.join("downloads"),
        mirror: options.download_from.as_deref(),
        progress,
    };
    let node_image = NodeImage::provide(options.node_image.as_deref(), &upstream, work.path())?;
    let warnings = warnings(&node_image)?;
    let warn = || {
        for warning in &warnings {
            progress.notice(format!("warning: {warning}"));
        }
    };
    warn();
    let mut contents = Contents::new(work.path().join(NAME));
    // A failed download should show before the long build of a release.
    contents.add_upstream(&upstream, &node_image.kubernetes, work.path())?;
    let release = parts::release(options.release.as_deref(), &output, progress)?;
    contents.add_release(&release)?;
    contents.add_node_image(&node_image)?;

    let kubeadm = upstream.kubernetes(&node_image.kubernetes, "kubeadm")?;
    let stage = progress.stage("container images");
    let request = images::Request {
        release: &release,
        kubernetes: &node_image.kubernetes,
        kubeadm: &kubeadm,
        further: &options.images,
    };
    let images = images::save(&request, &contents.root, work.path(), &stage)?;
    contents.add_images(&images)?;
    stage.done(format!("{} images", images.len()));

    contents.describe(&node_image)?;
    pack(work.path(), &output, progress)?;
    // The output of the builds has hidden the first time.
    warn();
    Ok(fs::remove_dir_all(work.path())?)
}

fn warnings(image: &NodeImage) -> Result<Vec<String>> {
    let pins = pins::list()?;
    let mut warnings = support::ended(&pins, &image.kubernetes, &command::utc_time("%F")?);
    let file = image.directory.join(format!("{}.cdx.json", image.name));
    let materials = fs::read(&file).with_context(|| format!("cannot read {}", file.display()))?;
    let materials = serde_json::from_slice(&materials)
        .with_context(|| format!("{} is damaged", file.display()))?;
    warnings.extend(support::outdated_runtime(&pins, &materials));
    Ok(warnings)
}

fn pack(work: &Path, output: &Path, progress: &Progress) -> Result<()> {
    let stage = progress.stage("checksums and archive");
    checksums::write(&work.join(NAME))?;
    let name = format!("{NAME}.tar.gz");
    let mut tar = Command::new("tar");
    tar.args([
        "--create",
        "--sort=name",
        "--owner=0",
        "--group=0",
        "--mode=u+w,go-w,a+rX",
    ]);
    // Most of the content is compressed already.
    tar.args(["--use-compress-program=gzip --fast", "--file", &name, NAME]);
    command::run(tar.current_dir(work), &stage)?;
    let archive = output.join(&name);
    fs::rename(work.join(&name), &archive)?;
    fs::write(
        output.join(format!("{name}.sha256")),
        format!("{}  {name}\n", sha256(&archive)?),
    )?;
    stage.done(format!("{} MiB", archive.metadata()?.len() >> 20));
    progress.output(format!(
        "Carry {} to the site, and continue with docs/first-cluster.md.",
        archive.display()
    ));
    Ok(())
}
