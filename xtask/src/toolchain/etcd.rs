//! The releases of etcd with which the add-on for backups verifies and restores snapshots.

use std::path::PathBuf;

use anyhow::Result;

use super::{Build, ETCD, Module, link};
use crate::progress::Progress;

/// The release that the previous Kubernetes installs.
pub const PREVIOUS: Module = Module {
    folder: "etcd-3.6",
    ..ETCD
};
/// The releases that the clusters of tests can have.
pub const PINNED: &[Module] = &[PREVIOUS, ETCD];
/// The releases of all supported versions of Kubernetes.
pub const ALL: &[Module] = &[
    Module {
        folder: "etcd-3.5",
        ..ETCD
    },
    PREVIOUS,
    ETCD,
];

/// Names of the programs and their Go packages.
pub const PROGRAMS: &[(&str, &str)] = &[
    ("etcd", "go.etcd.io/etcd/server/v3"),
    ("etcdutl", "go.etcd.io/etcd/etcdutl/v3"),
];

/// Returns the minor version of a release, such as `3.6`.
pub fn minor(release: &Module) -> Result<String> {
    Ok(release
        .version()?
        .trim_start_matches('v')
        .rsplit_once('.')
        .unwrap_or_default()
        .0
        .to_owned())
}

/// Returns a directory with programs such as `3.6/etcdutl` for tests. Builds those that are not in
/// the cache.
pub fn directory(releases: &[Module], progress: &Progress) -> Result<PathBuf> {
    let mut programs = Vec::new();
    for release in releases {
        for (name, package) in PROGRAMS {
            let file = release.cached(name, package, Build::Debug, progress)?;
            programs.push((format!("{}/{name}", minor(release)?), file));
        }
    }
    link(&programs)
}
