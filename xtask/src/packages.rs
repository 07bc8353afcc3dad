//! System packages for sandbox guests and their images, on Debian and Ubuntu.

use std::{
    collections::BTreeSet,
    env,
    ffi::OsString,
    fs,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering},
};

use anyhow::{Result, bail};

use crate::{command, progress::Progress, root};

/// Directories of the system's programs. Debian gives ordinary users no `sbin` directory.
pub const SYSTEM_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Required program, its Debian package, and its purpose.
pub const NEEDED: &[(&str, &str, &str)] = &[
    ("gcc", "gcc", "aws-lc is C code"),
    ("git", "git", "the file list of the checkout"),
    (
        "mmdebstrap",
        "mmdebstrap",
        "the root file system of guest images",
    ),
    (
        "/usr/share/keyrings/debian-archive-keyring.gpg",
        "debian-archive-keyring",
        "the signatures of Debian's packages",
    ),
    (
        "ip",
        "iproute2",
        "network namespaces, bridge and veth pairs",
    ),
    ("kill", "procps", "stopping guests"),
    ("nft", "nftables", "a network that drops packets"),
    ("nsenter", "util-linux", "entering namespaces"),
    ("mount", "mount", "overlay and bind mounts of guests"),
    ("pkg-config", "pkg-config", "the build of runc"),
    (
        "/usr/include/seccomp.h",
        "libseccomp-dev",
        "the build of runc",
    ),
];

/// Number of the first entries of [`NEEDED`], which every command needs. The others are for sandbox
/// guests.
pub const BUILD_TOOLS: usize = 2;

/// Whether the user has forbidden to install packages.
static IS_FORBIDDEN: AtomicBool = AtomicBool::new(false);

/// Forbids this process to install packages.
pub fn forbid_installation() {
    IS_FORBIDDEN.store(true, Ordering::Relaxed);
}

/// Returns whether this process can and may install packages.
pub fn can_install() -> bool {
    !IS_FORBIDDEN.load(Ordering::Relaxed) && root::is_available() && is_debian_like()
}

/// Returns `PATH` with the directories of the system at its end.
pub fn search_path() -> OsString {
    let Some(mut path) = env::var_os("PATH") else {
        return SYSTEM_PATH.into();
    };
    path.push(":");
    path.push(SYSTEM_PATH);
    path
}

/// Returns the path of a program in the [`search_path`].
pub fn find(program: &str) -> Option<PathBuf> {
    env::split_paths(&search_path())
        .map(|dir| dir.join(program))
        .find(|candidate| candidate.is_file())
}

/// Installs the packages that the build of this project needs, like [`require`].
pub fn ensure_build_tools(progress: &Progress) -> Result<()> {
    require(&needed()[..BUILD_TOOLS], progress)
}

/// Returns the packages of [`NEEDED`] whose program is not installed.
pub fn missing() -> Vec<&'static str> {
    missing_of(&needed())
}

fn needed() -> Vec<(&'static str, &'static str)> {
    NEEDED
        .iter()
        .map(|(program, package, _)| (*program, *package))
        .collect()
}

fn missing_of<'a>(programs: &[(&str, &'a str)]) -> Vec<&'a str> {
    let absent = programs
        .iter()
        .filter(|(program, _)| find(program).is_none());
    absent
        .map(|(_, package)| *package)
        .collect::<BTreeSet<_>>()
        .into_iter()
        .collect()
}

/// Returns the command that installs these packages.
pub fn install_command(packages: &[&str]) -> String {
    format!(
        "apt-get update && apt-get install --yes --no-install-recommends {}",
        packages.join(" ")
    )
}

/// Installs the missing packages of [`NEEDED`], like [`require`].
pub fn ensure(progress: &Progress) -> Result<()> {
    require(&needed(), progress)
}

/// Installs the packages of missing programs or files, and prints their names. If it cannot, it
/// fails with the command to run.
pub fn require(programs: &[(&str, &str)], progress: &Progress) -> Result<()> {
    let packages = missing_of(programs);
    if packages.is_empty() {
        return Ok(());
    }
    if !can_install() {
        bail!(
            "these system packages are missing: {}\nas root on Debian or Ubuntu: {}",
            packages.join(", "),
            install_command(&packages)
        );
    }
    install(&packages, progress)?;
    let left = missing_of(programs);
    if !left.is_empty() {
        bail!("still missing after installation: {}", left.join(", "));
    }
    Ok(())
}

/// Installs a program with a package of the same name for a test, which is skipped without it.
pub fn ensure_for_test(program: &str, progress: &Progress) -> Result<()> {
    if find(program).is_some() || !can_install() {
        return Ok(());
    }
    install(&[program], progress)
}

/// Installs packages. The caller has checked [`can_install`].
pub fn install(packages: &[&str], progress: &Progress) -> Result<()> {
    progress.line(format!(
        "Installing system packages: {}",
        packages.join(", ")
    ));
    let stage = progress.stage("system packages");
    let mut apt = root::command("sh");
    apt.args(["-c", &install_command(packages)])
        .env("DEBIAN_FRONTEND", "noninteractive");
    command::run(&mut apt, &stage)?;
    stage.done(packages.join(", "));
    Ok(())
}

/// Returns whether this process runs as root.
pub fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

fn is_debian_like() -> bool {
    let release = fs::read_to_string(Path::new("/etc/os-release")).unwrap_or_default();
    release.lines().any(|line| {
        matches!(line.split_once('='), Some(("ID" | "ID_LIKE", value)) if value.contains("debian") || value.contains("ubuntu"))
    })
}
