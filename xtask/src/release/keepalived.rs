//! The image of the internal load balancer: keepalived, a shell and curl with their libraries, from
//! Debian's packages.
//!
//! The packages are only unpacked, so that images of all architectures can be built on one machine.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, bail, ensure};
use oci_image::{Compression, Image, Layer};
use serde_json::json;
use xtask::{command, packages, paths, progress::Progress};

use super::{binaries::Architecture, checksums, layout::Layout};
use crate::shipped::{
    cyclonedx,
    debian::{self, Package},
};

/// Name and number of Debian's release.
const DEBIAN: (&str, &str) = ("bookworm", "12");

/// Programs and files that the build needs, and their Debian packages.
pub const TOOLS: &[(&str, &str)] = &[
    ("mmdebstrap", "mmdebstrap"),
    ("dpkg-deb", "dpkg"),
    ("readelf", "binutils"),
    debian::KEYRING,
];
/// `base-files` has the texts of the common licenses.
const PACKAGES: &str = "keepalived,curl,dash,base-files";
const PROGRAMS: [&str; 3] = ["usr/sbin/keepalived", "usr/bin/curl", "bin/sh"];
/// Maximum number of symbolic links between a path and its file.
const MAX_LINKS: usize = 8;

/// Writes the image, and its list of materials beside it.
pub fn write(
    layout: &Layout<'_>,
    architectures: &[Architecture],
    mirror: &[String],
    progress: &Progress,
) -> Result<()> {
    debian::warn_without_security_updates(mirror, DEBIAN.0, progress);
    packages::require(TOOLS, progress).context(
        "cannot build the image of the internal load balancer; --without-load-balancer leaves it \
         out",
    )?;
    let mut images = Vec::new();
    let mut components = Vec::new();
    for &architecture in architectures {
        let root = unpack(architecture, mirror, progress)?;
        let files = linked_files(&root)?;
        let mut layer = Layer::with_accounts();
        for (path, file) in &files {
            layer = layer.file(path, root.join(file));
        }
        for package in owners(&root, &files.into_values().collect())? {
            let copyright = root
                .join("usr/share/doc")
                .join(package.field("Package"))
                .join("copyright");
            layer = layer.text(
                &format!("licenses/{}", package.field("Package")),
                0o644,
                &read(&copyright)?,
            );
            components.push(package.component(("debian", DEBIAN.1)));
        }
        for file in checksums::files(&root.join("usr/share/common-licenses"))? {
            layer = layer.text(
                &file.strip_prefix(&root)?.to_string_lossy(),
                0o644,
                &read(&file)?,
            );
        }
        let config = json!({
            "Entrypoint": [format!("/{}", PROGRAMS[0])],
            "Env": ["PATH=/usr/sbin:/usr/bin:/bin"],
        });
        images.push(Image {
            architecture: architecture.go_name(),
            config,
            layer,
            compression: Compression::Gzip,
        });
    }
    layout.write(images, progress)?;
    let subject = json!({"type": "container", "name": layout.name, "version": layout.version});
    cyclonedx::write(
        &layout.materials(),
        &cyclonedx::document(&subject, &components),
    )
}

fn read(file: &Path) -> Result<String> {
    let bytes = fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Downloads the packages with their dependencies, and unpacks them. Returns the directory, which
/// also has the archives.
fn unpack(architecture: Architecture, mirror: &[String], progress: &Progress) -> Result<PathBuf> {
    let stage = progress.stage(format!("Debian packages ({})", architecture.go_name()));
    let root = paths::target()
        .join("keepalived")
        .join(architecture.go_name());
    paths::remove_directory(&root)?;
    fs::create_dir_all(&root)?;
    let mut unpack = Command::new("mmdebstrap");
    unpack.args([
        "--variant=extract",
        "--skip=essential/unlink",
        "--skip=cleanup/apt",
    ]);
    if !packages::is_root() {
        // Other modes create files that the user cannot delete.
        unpack.arg("--mode=chrootless");
    }
    unpack
        .args([
            "--include",
            PACKAGES,
            "--architectures",
            architecture.go_name(),
            DEBIAN.0,
        ])
        .arg(&root)
        .args(mirror);
    command::run(&mut unpack, &stage)
        .context("cannot get Debian's packages; check the network, or set --mirror")?;
    stage.done("");
    Ok(root)
}

/// Returns the programs with their loader and libraries: the path by which each is found, and that
/// of its file.
fn linked_files(root: &Path) -> Result<BTreeMap<String, PathBuf>> {
    let mut files = BTreeMap::new();
    let mut pending = PROGRAMS.map(str::to_owned).to_vec();
    let directories = library_directories(root)?;
    while let Some(path) = pending.pop() {
        if files.contains_key(&path) {
            continue;
        }
        let file = resolve(root, &path)?;
        let mut readelf = Command::new("readelf");
        readelf
            .env("LC_ALL", "C")
            .args(["--wide", "--program-headers", "--dynamic"])
            .arg(root.join(&file));
        for needed in dependencies(&command::output(&mut readelf)?) {
            let mut candidates = directories
                .iter()
                .map(|directory| format!("{directory}/{needed}"));
            let found = match needed.strip_prefix('/') {
                Some(loader) => Some(loader.to_owned()),
                None => {
                    candidates.find(|candidate| root.join(candidate).symlink_metadata().is_ok())
                }
            };
            pending.push(
                found.with_context(|| format!("no package has {needed}, which {path} needs"))?,
            );
        }
        files.insert(path, file);
    }
    Ok(files)
}

/// Returns the directories in which the loader searches, such as `lib/x86_64-linux-gnu`.
fn library_directories(root: &Path) -> Result<Vec<String>> {
    let mut found = Vec::new();
    for parent in ["lib", "usr/lib"] {
        for entry in fs::read_dir(root.join(parent))? {
            found.push(format!("{parent}/{}", entry?.file_name().display()));
        }
    }
    found.retain(|directory| directory.ends_with("-linux-gnu"));
    Ok(found)
}

/// Returns the loader and the libraries in the output of `readelf`.
fn dependencies(output: &str) -> impl Iterator<Item = &str> {
    output.lines().filter_map(|line| {
        let (_, name) = line
            .split_once("program interpreter: ")
            .or_else(|| line.split_once("Shared library: ["))?;
        name.strip_suffix(']')
    })
}

/// Follows the symbolic links of a file. Absolute ones start at `root`, to which both paths are
/// relative.
fn resolve(root: &Path, path: &str) -> Result<PathBuf> {
    let mut file = root.join(path);
    for _ in 0..MAX_LINKS {
        let Ok(target) = fs::read_link(&file) else {
            let file = file
                .canonicalize()
                .with_context(|| format!("no package has {path}"))?;
            return Ok(file.strip_prefix(root.canonicalize()?)?.to_owned());
        };
        file = target
            .strip_prefix("/")
            .map_or_else(|_| file.with_file_name(&target), |inside| root.join(inside));
    }
    bail!("{path} is a loop of symbolic links")
}

/// Returns the packages that these files are from.
fn owners(root: &Path, files: &BTreeSet<PathBuf>) -> Result<Vec<Package>> {
    let mut found = Vec::new();
    let mut remaining = files.clone();
    let archives = checksums::files(&root.join("var/cache/apt/archives"))?;
    for archive in archives
        .iter()
        .filter(|file| file.extension().is_some_and(|extension| extension == "deb"))
    {
        let dpkg = |arguments: &[&str]| {
            command::output(Command::new("dpkg-deb").args(arguments).arg(archive))
        };
        let before = remaining.len();
        for (_, path) in dpkg(&["--contents"])?
            .lines()
            .filter_map(|line| line.split_once(" ./"))
        {
            remaining.remove(Path::new(path));
        }
        if remaining.len() < before {
            found.push(Package(dpkg(&["--field"])?));
        }
    }
    ensure!(remaining.is_empty(), "no package has {remaining:?}");
    Ok(found)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn resolves_links_inside_the_root() {
        let root = std::env::temp_dir().join(format!("basalt-links-{}", std::process::id()));
        fs::create_dir_all(root.join("lib")).unwrap();
        fs::write(root.join("lib/a.1.2"), "").unwrap();
        for (link, target) in [
            ("lib/a.1", "a.1.2"),
            ("absolute", "/lib/a.1"),
            ("host", "/bin/sh"),
            ("loop", "loop"),
        ] {
            symlink(target, root.join(link)).unwrap();
        }
        let found = ["absolute", "host", "loop"].map(|path| resolve(&root, path).ok());
        fs::remove_dir_all(root).unwrap();
        assert_eq!(found, [Some("lib/a.1.2".into()), None, None]);
    }

    #[test]
    #[ignore = "downloads Debian's packages, and needs root to run their programs"]
    fn image_runs_its_programs_and_lists_its_packages() {
        let output = paths::target().join("keepalived/test");
        let architectures = [Architecture::Amd64, Architecture::Arm64];
        let layout = Layout {
            output: &output,
            name: "image",
            version: "v1",
            revision: "none",
        };
        write(&layout, &architectures, &[], &Progress::default()).unwrap();
        let materials = read(&output.join("images/image-v1.cdx.json")).unwrap();
        for text in [
            "pkg:deb/debian/keepalived@",
            "pkg:deb/debian/libc6@",
            "arch=amd64",
            "arch=arm64",
        ] {
            assert!(materials.contains(text), "{text}");
        }
        let runs = |layer: &PathBuf| {
            let root = output.join(layer.file_name().unwrap());
            fs::create_dir(&root).unwrap();
            let script = "keepalived --version && /usr/bin/curl --version";
            command::output(
                Command::new("tar")
                    .arg("-xzf")
                    .arg(layer)
                    .current_dir(&root),
            )
            .is_ok()
                && command::output(
                    Command::new("chroot")
                        .arg(root)
                        .args(["/bin/sh", "-c", script]),
                )
                .is_ok()
        };
        let has_native_layer = checksums::files(&output.join("images/image-v1/blobs"))
            .unwrap()
            .iter()
            .any(runs);
        fs::remove_dir_all(output).unwrap();
        assert!(has_native_layer);
    }
}
