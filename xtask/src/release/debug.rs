//! The programs of `--debug`. They come from the build that the tests have made anyway.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::Result;
use xtask::{command, paths, progress::Progress};

use super::binaries;
use crate::environment;

/// Builds the programs of the product, and returns a directory with smaller copies of them.
pub fn build_products(progress: &Progress) -> Result<PathBuf> {
    let names = binaries::products();
    environment::build_products("release", &names, progress)?;
    let directory = paths::target().join("stripped");
    fs::create_dir_all(&directory)?;
    for name in names {
        let mut strip = Command::new("strip");
        strip.arg(environment::binaries().join(name));
        command::output(strip.arg("-o").arg(directory.join(name)))?;
    }
    Ok(directory)
}

/// Returns the shared libraries of this machine that the programs in a directory load.
pub fn libraries(directory: &Path) -> Result<BTreeSet<String>> {
    let mut libraries = BTreeSet::new();
    for name in binaries::products() {
        let listed = command::output(Command::new("ldd").arg(directory.join(name)))?;
        let paths = listed
            .split_whitespace()
            .filter(|word| word.starts_with('/'));
        libraries.extend(paths.map(str::to_owned));
    }
    Ok(libraries)
}
