//! The releases of etcd with which the add-on for backups verifies and restores snapshots.

use std::{fs, path::PathBuf};

use anyhow::Result;

use super::{Build, ETCD, Module, link};
use crate::progress::Progress;

/// The release that the pinned Kubernetes installs.
pub const PINNED: &[Module] = &[ETCD];
/// The release that the newest Kubernetes installs.
pub const NEXT: Module = Module { folder: "etcd-3.7", ..ETCD };
/// The releases of all supported versions of Kubernetes.
pub const ALL: &[Module] = &[Module { folder: "etcd-3.5", ..ETCD }, ETCD, NEXT];

const PROGRAMS: [(&str, &str); 2] = [("etcd", "go.etcd.io/etcd/server/v3"), ("etcdutl", "go.etcd.io/etcd/etcdutl/v3")];

/// Returns names such as `3.6/etcdutl` with their files, for an image of an architecture of Go, or for tests. Builds those
/// that are not in the cache.
pub fn programs(
    releases: &[Module],
    architecture: Option<&str>,
    progress: &Progress,
) -> Result<Vec<(String, PathBuf)>> {
    let (mut found, build) = (Vec::new(), if architecture.is_some() { Build::Release } else { Build::Debug });
    for release in releases {
        let version = release.version()?;
        let minor = version.trim_start_matches('v').rsplit_once('.').unwrap_or_default().0;
        let dir = release.cache_dir(build)?.join(architecture.unwrap_or_default());
        fs::create_dir_all(&dir)?;
        for (name, package) in PROGRAMS {
            if !dir.join(name).is_file() {
                release.build(name, package, &dir, (build, architecture), progress)?;
            }
            found.push((format!("{minor}/{name}"), dir.join(name)));
        }
    }
    Ok(found)
}

/// Returns a directory with the [`programs`] for this machine.
pub fn directory(releases: &[Module], progress: &Progress) -> Result<PathBuf> {
    link(&programs(releases, None, progress)?)
}
