//! runc, the only pinned program with C code.

use std::path::PathBuf;

use anyhow::Result;

use super::{Build, IGNITION, Module, Stamp};
use crate::progress::Progress;

/// Upstream's releases also have the tag `libpathrs`, for a library that Debian 12 lacks. Without
/// it, runc resolves paths with its own code.
pub(super) const RUNC: Module = Module {
    folder: "runc",
    versioned_by: "github.com/opencontainers/runc",
    tags: "seccomp urfave_cli_no_docs",
    binaries: &[("runc", "github.com/opencontainers/runc")],
    ..IGNITION
};

/// Files that its build needs, and their Debian packages.
pub const C_TOOLS: &[(&str, &str)] = &[
    ("gcc", "gcc"),
    ("pkg-config", "pkg-config"),
    ("/usr/include/seccomp.h", "libseccomp-dev"),
];

/// The C library of a sandbox can be older than that of its host.
const STATIC: Module = Module {
    stamp: Stamp::Static,
    tags: "seccomp urfave_cli_no_docs netgo osusergo",
    ..RUNC
};

/// Returns the path of runc for sandbox guests. Builds it if it is not in the cache.
pub fn for_sandboxes(progress: &Progress) -> Result<PathBuf> {
    let (name, package) = STATIC.binaries[0];
    STATIC.cached(name, package, Build::Debug, progress)
}
