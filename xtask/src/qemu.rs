//! Prepares QEMU guests: the emulator, and disk images with the container images of the simulated
//! site.

use std::{
    fs,
    io::{BufRead, BufReader},
    process::{Command, Stdio},
};

use anyhow::{Context, Result};
use sha2::{Digest, Sha256};
use xtask::{
    command, packages, paths,
    progress::Progress,
    root,
    toolchain::{self, exact::Exact},
};

use crate::{
    environment::Prepared,
    image::{self, Definition},
};

/// An ordinary image with cloud-init.
pub const PLAIN_IMAGE: Definition = ("e2e/plain-image", "debian");

/// Programs and files that guests need, and their Debian packages.
pub const PACKAGES: &[(&str, &str)] = &[
    ("qemu-system-x86_64", "qemu-system-x86"),
    ("qemu-img", "qemu-utils"),
    ("/usr/share/ovmf/OVMF.fd", "ovmf"),
];

/// Installs QEMU, and builds an image unless [`paths::image_share`] has it with its current inputs.
pub fn prepare(prepared: &Prepared, definition: Definition, progress: &Progress) -> Result<()> {
    packages::require(PACKAGES, progress)?;
    let inputs = inputs(prepared, definition, progress)?;
    let stamp = paths::image_share().join(format!("{}.inputs", definition.1));
    if fs::read_to_string(&stamp).is_ok_and(|built| built == inputs) {
        return Ok(());
    }
    progress.line(format!(
        "Building the image {}. This takes some minutes.",
        definition.1
    ));
    remove_builds(definition)?;
    let mut registry = prepared
        .registry()
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
        .context("cannot start the simulator")?;
    let url = registry
        .stdout
        .take()
        .and_then(|output| BufReader::new(output).lines().next()?.ok());
    let built = url
        .context("the image registry has not started")
        .and_then(|url| {
            let version = toolchain::version_of("kubernetes")?;
            let share = paths::image_share().display().to_string();
            let arguments = [
                "--kubernetes-version",
                &version,
                "--pull-from",
                &url,
                "--output",
                &share,
            ];
            let options = image::Options {
                is_for_tests: true,
                ..command::parse_options(&arguments)?
            };
            image::build(definition, &options, progress)
        });
    command::output(root::command("kill").arg(registry.id().to_string()))?;
    registry.wait()?;
    let (name, _) = built?;
    fs::write(paths::image_name(definition.1), name)?;
    Ok(fs::write(stamp, inputs)?)
}

/// Removes the earlier builds of an image from the share, because each has another name.
fn remove_builds((_, name): Definition) -> Result<()> {
    fs::create_dir_all(paths::image_share())?;
    for entry in fs::read_dir(paths::image_share())? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(name) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// Returns a digest of a definition, of the code that builds it, and of the names of the pinned
/// programs.
fn inputs(prepared: &Prepared, (directory, _): Definition, progress: &Progress) -> Result<String> {
    let mut git = Command::new("git");
    git.current_dir(paths::workspace()).args([
        "ls-files",
        "--cached",
        "--others",
        "--exclude-standard",
    ]);
    let mut digest = Sha256::new();
    git.args([
        directory,
        "infra-dcs/image/common",
        "xtask/src/image",
        "xtask/src/shipped",
    ]);
    for file in command::output(&mut git)?.lines() {
        digest.update(file);
        digest.update(fs::read(paths::workspace().join(file)).unwrap_or_default());
    }
    for program in ["kubeadm", "containerd", "etcd", "coredns"] {
        digest.update(
            fs::canonicalize(prepared.tool(program))?
                .as_os_str()
                .as_encoded_bytes(),
        );
    }
    digest.update(
        Exact::runc()
            .program("runc", "amd64", progress)?
            .as_os_str()
            .as_encoded_bytes(),
    );
    Ok(format!("{:x}", digest.finalize()))
}
