//! Debian packages that are extracted into the cache, because their installation would start
//! services on this machine.

use std::{
    env::{self, consts::ARCH},
    ffi::OsString,
    fs,
    path::PathBuf,
    process::Command,
};

use anyhow::{Context, Result};
use sha2::{Digest, Sha256};

use crate::{command, paths, progress::Progress};

/// Returns the path of the container registry of the Distribution project.
pub fn registry(progress: &Progress) -> Result<PathBuf> {
    Ok(root("registry", "docker-registry", progress)?.join("usr/bin/docker-registry"))
}

/// Returns a command for Prometheus, promtool, `HAProxy` or Redis, by its path in Debian.
pub fn server(path: &str, progress: &Progress) -> Result<Command> {
    const PACKAGES: &str = "prometheus haproxy liblua5.3-0 libopentracing-c-wrapper0 \
                            libopentracing1 redis-server redis-tools libjemalloc2 liblzf1";
    let root = root("servers", PACKAGES, progress)?;
    let mut command = Command::new(root.join(path));
    command.env(
        "LD_LIBRARY_PATH",
        root.join(format!("usr/lib/{ARCH}-linux-gnu")),
    );
    Ok(command)
}

/// The files of NFS-Ganesha.
pub struct NfsServer {
    /// The server.
    pub program: PathBuf,
    /// The value of `LD_LIBRARY_PATH`.
    pub libraries: OsString,
    /// The directory with its back ends.
    pub plugins: PathBuf,
}

/// Returns an NFS server that needs nothing of the kernel.
pub fn nfs_server(progress: &Progress) -> Result<NfsServer> {
    const PACKAGES: &str = "nfs-ganesha nfs-ganesha-vfs libntirpc4.3 liburcu8 libnfsidmap1 \
                            libwbclient0 libdbus-1-3";
    let root = root("nfs", PACKAGES, progress)?;
    let system = format!("lib/{ARCH}-linux-gnu");
    let usr = root.join("usr");
    let directories = [
        usr.join(&system),
        usr.join("lib/ganesha"),
        root.join(&system),
    ];
    Ok(NfsServer {
        program: usr.join("bin/ganesha.nfsd"),
        libraries: env::join_paths(directories)?,
        plugins: usr.join(system).join("ganesha"),
    })
}

/// Returns a directory with the files of packages, which are separated by spaces. Downloads them if
/// it does not exist.
pub fn root(name: &str, packages: &str, progress: &Progress) -> Result<PathBuf> {
    let key: String = Sha256::digest(packages)
        .iter()
        .take(6)
        .map(|byte| format!("{byte:02x}"))
        .collect();
    let folder = paths::cache().join(format!("{name}-{key}"));
    if folder.is_dir() {
        return Ok(folder);
    }
    let part = paths::cache().join(format!(".{name}.part"));
    paths::remove_directory(&part)?;
    fs::create_dir_all(&part).with_context(|| format!("cannot create {}", part.display()))?;
    let stage = progress.stage(name);
    // Without package lists, as in a new container, the first download fails.
    let download = format!(
        "(apt-get download {packages} || (apt-get update && apt-get download {packages})) && for \
         package in *.deb; do dpkg-deb -x \"$package\" . || exit 1; done"
    );
    command::run(
        Command::new("sh")
            .args(["-c", &download])
            .current_dir(&part),
        &stage,
    )
    .with_context(|| format!("cannot download {name} from Debian's packages"))?;
    fs::rename(&part, &folder)?;
    stage.done("");
    Ok(folder)
}
