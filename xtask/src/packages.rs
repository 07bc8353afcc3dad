//! System packages for sandbox guests and their images, on Debian and Ubuntu.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Result, bail};

use crate::{command, progress::Progress};

/// Required program, its Debian package, and its purpose.
pub const NEEDED: &[(&str, &str, &str)] = &[
    ("gcc", "gcc", "aws-lc is C code"),
    ("git", "git", "the file list of the checkout"),
    ("debootstrap", "debootstrap", "the root file system of guest images"),
    ("ip", "iproute2", "network namespaces, bridge and veth pairs"),
    ("nsenter", "util-linux", "entering namespaces"),
    ("mount", "mount", "overlay and bind mounts of guests"),
];

/// Returns the path of a program, from `PATH` or an `sbin` directory.
pub fn find(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let dirs = std::env::split_paths(&path).chain(["/usr/sbin", "/sbin", "/usr/local/sbin"].map(PathBuf::from));
    dirs.map(|dir| dir.join(program)).find(|candidate| candidate.is_file())
}

/// Returns the packages of [`NEEDED`] whose program is not installed.
pub fn missing() -> Vec<&'static str> {
    missing_of(&needed())
}

fn needed() -> Vec<(&'static str, &'static str)> {
    NEEDED.iter().map(|(program, package, _)| (*program, *package)).collect()
}

fn missing_of<'a>(programs: &[(&str, &'a str)]) -> Vec<&'a str> {
    let absent = programs.iter().filter(|(program, _)| find(program).is_none());
    absent.map(|(_, package)| *package).collect::<BTreeSet<_>>().into_iter().collect()
}

/// Returns the command that installs these packages.
pub fn install_command(packages: &[&str]) -> String {
    format!("apt-get update && apt-get install --yes --no-install-recommends {}", packages.join(" "))
}

/// Installs the missing packages of [`NEEDED`], like [`require`].
pub fn ensure(progress: &Progress) -> Result<()> {
    require(&needed(), progress)
}

/// Installs the packages of missing programs or files, and prints their names. Without root, or on other distributions,
/// it fails with the command to run.
pub fn require(programs: &[(&str, &str)], progress: &Progress) -> Result<()> {
    let packages = missing_of(programs);
    if packages.is_empty() {
        return Ok(());
    }
    let install = install_command(&packages);
    if !is_root() || !is_debian_like() {
        bail!("these system packages are missing: {}\nas root on Debian or Ubuntu: {install}", packages.join(", "));
    }
    install_packages(&packages, progress)?;
    let left = missing_of(programs);
    if !left.is_empty() {
        bail!("still missing after installation: {}", left.join(", "));
    }
    Ok(())
}

/// Installs a program with a package of the same name for a test, which is skipped without it.
pub fn ensure_for_test(program: &str, progress: &Progress) -> Result<()> {
    if find(program).is_some() || !is_root() || !is_debian_like() {
        return Ok(());
    }
    install_packages(&[program], progress)
}

fn install_packages(packages: &[&str], progress: &Progress) -> Result<()> {
    progress.line(format!("Installing system packages: {}", packages.join(", ")));
    let stage = progress.stage("system packages");
    let mut apt = Command::new("sh");
    apt.args(["-c", &install_command(packages)]).env("DEBIAN_FRONTEND", "noninteractive");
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
