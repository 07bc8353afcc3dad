//! The mounts and programs of the node. Its programs create file systems that its kernel supports.

use std::{
    fs::{self, File},
    io::ErrorKind,
    os::fd::AsFd,
    path::Path,
    process::{Command, Stdio},
};

use anyhow::{Context, Result, ensure};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

/// Time after which a program is ended. The check of a large file system takes minutes.
const TIMEOUT: &str = "30m";

/// Joins the mount namespace of the node.
pub fn enter() -> Result<()> {
    let namespace = File::open("/proc/1/ns/mnt")?;
    Ok(move_into_link_name_space(
        namespace.as_fd(),
        Some(LinkNameSpaceType::Mount),
    )?)
}

/// Runs a program, and returns its output.
pub fn run(words: &[&str]) -> Result<String> {
    run_accepting(&[0], words)
}

/// Like [`run`], for a program that has several exit codes without a failure.
pub fn run_accepting(codes: &[i32], words: &[&str]) -> Result<String> {
    let program = words.first().copied().unwrap_or_default();
    let output = Command::new("timeout")
        .arg(TIMEOUT)
        .args(words)
        .env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin")
        .stdin(Stdio::null())
        .output()
        .with_context(|| format!("cannot start {program}"))?;
    ensure!(
        output
            .status
            .code()
            .is_some_and(|code| codes.contains(&code)),
        "{program} has failed ({}): {}",
        output.status,
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Returns the number of the device that is mounted at a path, as `major:minor`.
pub fn mounted_at(path: &str) -> Result<Option<String>> {
    let find = [
        "findmnt",
        "--noheadings",
        "--raw",
        "--output=MAJ:MIN",
        "--mountpoint",
        path,
    ];
    let found = run_accepting(&[0, 1], &find)?;
    Ok(found.lines().last().map(str::to_owned))
}

/// Unmounts everything at a path.
pub fn unmount(path: &str) -> Result<()> {
    while mounted_at(path)?.is_some() {
        run(&["umount", "--", path])?;
    }
    Ok(())
}

/// Removes a file or an empty directory, if it exists.
pub fn remove(path: &Path) -> Result<()> {
    let removed = if path.is_dir() {
        fs::remove_dir(path)
    } else {
        fs::remove_file(path)
    };
    match removed {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.with_context(|| format!("cannot remove {}", path.display())),
    }
}
