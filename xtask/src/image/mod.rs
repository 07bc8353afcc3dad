//! `cargo xtask image`: builds the node image that `infra-dcs/image` defines.

mod contents;
pub mod disk;
mod given;
mod mkosi;
mod output;
mod preload;
mod programs;

use std::{
    fs,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};
use clap::Args;
use xtask::{command, packages, paths, progress::Progress, root};

use self::{contents::Contents, programs::Programs};
use crate::shipped::{authorities, debian};

/// Directory with the mkosi definition of an image, and the beginning of the names of its files.
pub type Definition = (&'static str, &'static str);

/// The image that users get.
pub const NODE_IMAGE: Definition = ("infra-dcs/image", "basalt-node");

/// Programs and files that every build needs, and their Debian packages.
pub const TOOLS: &[(&str, &str)] = &[
    debian::KEYRING,
    ("mmdebstrap", "mmdebstrap"),
    ("python3", "python3"),
    ("qemu-img", "qemu-utils"),
    ("skopeo", "skopeo"),
    ("tar", "tar"),
];

/// Options of `cargo xtask image`.
#[derive(Args, Clone)]
#[command(after_help = "\
Examples:
  cargo xtask image --kubernetes-version v1.36.8
  cargo xtask image --kubernetes-version v1.36.4 --programs ./downloads --image-archive kubeadm-images.tar
  cargo xtask image --kubernetes-version v1.36.8 --guest-tools vmtools.tar.bz2 --ca company.crt --package tcpdump

The build needs x86-64 Linux, root or sudo, and a Debian mirror. `basalt-dcs-adapter import` makes a VM template of the \
result. See docs/node-image.md.")]
pub struct Options {
    /// Kubernetes version of the nodes, such as v1.36.8. Versions that are not pinned need
    /// --programs
    #[arg(long, value_name = "VERSION")]
    pub kubernetes_version: String,
    /// Directory with upstream's downloads of kubeadm, kubelet, kubectl, containerd and runc for
    /// x86-64, and their checksum files [default: build the pinned versions from source]
    #[arg(long, value_name = "DIR")]
    pub programs: Option<PathBuf>,
    /// Whether the image gets the programs of the test platform.
    #[arg(skip)]
    pub is_for_tests: bool,
    #[command(flatten, next_help_heading = "Container images")]
    pub preload: preload::Options,
    #[command(flatten, next_help_heading = "Additions")]
    pub additions: Additions,
    /// Debian mirror, as a URL or as a line of sources.list. Can be repeated [default: Debian's
    /// own, with security updates]
    #[arg(
        long,
        env = "BASALT_DEBIAN_MIRROR",
        value_name = "MIRROR",
        help_heading = "Build"
    )]
    pub mirror: Vec<String>,
    /// Size of the system disk in GiB. Machines can have a larger one, but not a smaller one
    #[arg(long, value_name = "GIB", default_value_t = 20, value_parser = clap::value_parser!(u32).range(10..=2000))]
    #[arg(help_heading = "Build")]
    pub disk_size: u32,
    /// Directory to write to [default: target/image in the repository]
    #[arg(long, value_name = "DIR", help_heading = "Build")]
    pub output: Option<PathBuf>,
}

/// What a user adds to the image.
#[derive(Args, Clone)]
pub struct Additions {
    /// Debian package to install. Can be repeated
    #[arg(long = "package", value_name = "NAME", value_parser = package_name)]
    packages: Vec<String>,
    /// Directory whose content is copied over the root of the image. Can be repeated
    #[arg(long, value_name = "DIR")]
    files: Vec<PathBuf>,
    /// Certificate authority in PEM format that nodes and the build trust, for example that of a
    /// registry or of --mirror. Can be repeated
    #[arg(long, value_name = "FILE")]
    ca: Vec<PathBuf>,
    /// Huawei's guest tools: the archive vmtools-VERSION.tar.bz2 of the site [default:
    /// qemu-guest-agent]
    #[arg(long, value_name = "FILE")]
    guest_tools: Option<PathBuf>,
}

fn package_name(text: &str) -> Result<String, String> {
    let is_name = text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text
            .chars()
            .all(|letter| letter.is_ascii_alphanumeric() || "+-.=:~".contains(letter));
    if is_name {
        Ok(text.to_owned())
    } else {
        Err("must be the name of one Debian package, such as tcpdump".to_owned())
    }
}

/// Builds the node image, and prints its files.
pub fn run(options: &Options, progress: &Progress) -> Result<()> {
    let (_, files) = build(NODE_IMAGE, options, progress)?;
    for file in files {
        println!(
            "{:>6} MiB  {}",
            fs::metadata(&file)?.len().div_ceil(1 << 20),
            file.display()
        );
    }
    progress.line(
        "Next, run `cargo xtask bundle`. Or copy the files .ovf, .mf and .vhd to a share, and see \
         `kubectl basalt site --help`.",
    );
    Ok(())
}

/// Builds an image, and returns its name and its files.
pub fn build(
    (definition, name): Definition,
    options: &Options,
    progress: &Progress,
) -> Result<(String, Vec<PathBuf>)> {
    let version = programs::version(&options.kubernetes_version)?;
    let source = if options.is_for_tests {
        Programs::Test
    } else {
        Programs::select(&version, options.programs.as_deref())?
    };
    options.additions.check()?;
    ensure!(
        cfg!(all(target_os = "linux", target_arch = "x86_64")),
        "the image is for x86-64, and its build runs the image's programs; build it on x86-64 \
         Linux"
    );
    root::acquire(progress).context("mkosi needs root")?;
    root::use_system_umask();
    packages::require(TOOLS, progress)?;

    let (work, _lock) = work_directory(&paths::cache().join("node-image-files"))?;
    let tree = work.join("tree");
    options.additions.copy_to(&tree)?;
    let bin = tree.join(programs::DIRECTORY);
    let files = source.files(&options.additions.files, &work.join("unpacked"), progress)?;
    let programs = programs::install(files, &version, &bin, progress)?;
    let images = preload::install(
        &bin.join("kubeadm"),
        &version,
        &options.preload,
        &tree,
        progress,
    )?;
    let build_id = contents::build_id(&programs)?;

    let mut packages = options.additions.packages.clone();
    packages.extend(
        options
            .additions
            .guest_tools
            .is_none()
            .then(|| "qemu-guest-agent".to_owned()),
    );
    debian::warn_without_security_updates(&options.mirror, mkosi::RELEASE, progress);
    let request = disk::Request {
        definition: definition.to_owned(),
        trees: [&[tree][..], &options.additions.files].concat(),
        packages,
        build_id: build_id.clone(),
        mirrors: options.mirror.clone(),
        authorities: options.additions.ca.clone(),
    };
    let built = disk::build(&request, &work, progress)?;

    let directory = options.output.clone().unwrap_or_else(paths::node_images);
    // Sites refuse a plus sign in the name of a file.
    let name = format!("{name}-{}-{build_id}", version.replace('+', "_"));
    let contents = Contents {
        build_id,
        status: built.status,
        programs,
        images,
        additions: &options.additions,
    };
    let files = output::write(
        &built.disk,
        options.disk_size,
        &contents,
        &directory,
        &name,
        progress,
    )?;
    fs::remove_dir_all(&work)?;
    Ok((name, files))
}

/// Returns an empty directory in a cache, and the lock that keeps other builds out of the cache.
fn work_directory(cache: &Path) -> Result<(PathBuf, fs::File)> {
    fs::create_dir_all(cache).with_context(|| format!("cannot create {}", cache.display()))?;
    let lock = fs::File::create(cache.join("lock"))?;
    lock.try_lock().with_context(|| {
        format!(
            "another image build uses {}; wait until it ends",
            cache.display()
        )
    })?;
    let work = cache.join("work");
    paths::remove_directory(&work)?;
    // It holds the addresses of mirrors, which can have passwords.
    fs::DirBuilder::new().mode(0o700).create(&work)?;
    Ok((work, lock))
}

/// Writes a file of the image.
fn write(tree: &Path, path: &str, content: impl AsRef<[u8]>) -> Result<()> {
    let file = tree.join(path);
    fs::create_dir_all(file.parent().unwrap_or(tree))?;
    fs::write(&file, content).with_context(|| format!("cannot write {}", file.display()))
}

impl Additions {
    /// Fails if a file is not what its option needs.
    fn check(&self) -> Result<()> {
        for directory in &self.files {
            let shown = directory.display();
            ensure!(
                directory.is_dir(),
                "--files: {shown} is not a directory; name one with paths such as etc/motd"
            );
        }
        authorities::read(&self.ca)?;
        if let Some(archive) = &self.guest_tools {
            let shown = archive.display();
            let cure = "use the archive vmtools-VERSION.tar.bz2 from the tools CD of the site";
            let paths = command::output(
                Command::new("tar")
                    .args(["--list", "--force-local", "--file"])
                    .arg(archive),
            )
            .with_context(|| {
                format!("--guest-tools: cannot read {shown} as a tar archive; {cure}")
            })?;
            let is_installer = |path: &str| {
                let path = Path::new(path.trim_start_matches("./"));
                path.ends_with("install") && path.components().count() <= 2
            };
            ensure!(
                paths.lines().any(is_installer),
                "--guest-tools: {shown} has no script `install`; {cure}"
            );
        }
        Ok(())
    }

    fn copy_to(&self, tree: &Path) -> Result<()> {
        for (index, certificate) in authorities::read(&self.ca)?.iter().enumerate() {
            write(
                tree,
                &format!("usr/local/share/ca-certificates/image-{index}.crt"),
                certificate,
            )?;
        }
        if let Some(archive) = &self.guest_tools {
            let directory = tree.join("var/tmp/guest-tools");
            fs::create_dir_all(&directory)?;
            let mut tar = Command::new("tar");
            tar.args(["--extract", "--no-same-owner", "--force-local", "--file"])
                .arg(archive);
            command::output(tar.arg("--directory").arg(directory))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn none() -> Additions {
        Additions {
            packages: Vec::new(),
            files: Vec::new(),
            ca: Vec::new(),
            guest_tools: None,
        }
    }

    #[test]
    fn copies_each_certificate_of_a_windows_bundle_but_no_key() {
        let dir = tempfile::tempdir().unwrap();
        let block =
            |kind, body| format!("-----BEGIN {kind}-----\r\n{body}\r\n-----END {kind}-----\r\n");
        let blocks = [
            block("CERTIFICATE", "one"),
            block("PRIVATE KEY", "key"),
            block("CERTIFICATE", "two"),
        ];
        write(
            dir.path(),
            "bundle.pem",
            format!("\u{feff}subject=root\r\n{}", blocks.concat()),
        )
        .unwrap();
        Additions {
            ca: vec![dir.path().join("bundle.pem")],
            ..none()
        }
        .copy_to(dir.path())
        .unwrap();
        let copied = |name| {
            fs::read_to_string(
                dir.path()
                    .join("usr/local/share/ca-certificates")
                    .join(name),
            )
            .unwrap()
        };
        assert_eq!(
            copied("image-0.crt"),
            block("CERTIFICATE", "one").replace('\r', "")
        );
        assert_eq!(
            copied("image-1.crt"),
            block("CERTIFICATE", "two").replace('\r', "")
        );
    }

    #[test]
    fn wrong_additions_name_their_option_and_the_cure() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        let archive = dir.path().join("tools.tar");
        fs::write(&file, [0x30, 0x82, 0xff]).unwrap();
        command::output(
            Command::new("tar")
                .current_dir(&dir)
                .args(["-cf", "tools.tar", "file"]),
        )
        .unwrap();
        for (additions, expected) in [
            (
                Additions {
                    ca: vec![file.clone()],
                    ..none()
                },
                "convert one in DER format",
            ),
            (
                Additions {
                    ca: vec![dir.path().join("absent")],
                    ..none()
                },
                "--ca: cannot read",
            ),
            (
                Additions {
                    files: vec![file.clone()],
                    ..none()
                },
                "is not a directory",
            ),
            (
                Additions {
                    guest_tools: Some(dir.path().join("absent")),
                    ..none()
                },
                "as a tar archive; use the archive",
            ),
            (
                Additions {
                    guest_tools: Some(archive),
                    ..none()
                },
                "has no script `install`",
            ),
        ] {
            let error = format!("{:#}", additions.check().unwrap_err());
            assert!(error.contains(expected), "{error}");
        }
        assert!(
            package_name("g++").is_ok()
                && package_name("a b").is_err()
                && package_name("-y").is_err()
        );
    }
}
