//! The programs of etcd in the image of the add-on for backups.

use std::path::Path;

use anyhow::{Context, Result};
use xtask::{
    paths,
    progress::Progress,
    toolchain::{Module, etcd, exact::Exact},
};

use super::binaries::Architecture;
use crate::shipped::{Origin, Program, downloads::Downloads};

/// Returns the programs of each minor version, from upstream's archives in a directory or built
/// from source. Their names are their paths in the image.
pub fn programs(
    given: Option<&Path>,
    architecture: Architecture,
    progress: &Progress,
) -> Result<Vec<Program>> {
    let mut programs = Vec::new();
    for release in etcd::ALL {
        programs.extend(match given {
            Some(directory) => unpack(
                directory,
                &etcd::minor(release)?,
                architecture,
                &paths::target().join("etcd"),
            )
            .context("--etcd")?,
            None => build(release, architecture, progress)?,
        });
    }
    Ok(programs)
}

/// Returns the same programs as the tests build them.
pub fn of_tests(progress: &Progress) -> Result<Vec<Program>> {
    let directory = etcd::directory(etcd::ALL, progress)?;
    let mut programs = Vec::new();
    for release in etcd::ALL {
        for (name, _) in etcd::PROGRAMS {
            let path = format!("{}/{name}", etcd::minor(release)?);
            programs.push(Program {
                name: format!("etcd/{path}"),
                version: release.version()?,
                origin: Origin::Built,
                file: directory.join(path),
            });
        }
    }
    Ok(programs)
}

fn build(
    release: &Module,
    architecture: Architecture,
    progress: &Progress,
) -> Result<Vec<Program>> {
    let mut programs = Vec::new();
    for module in Exact::etcd(release) {
        for name in module.names() {
            programs.push(Program {
                name: format!("etcd/{}/{name}", etcd::minor(release)?),
                version: release.version()?,
                origin: Origin::Built,
                file: module.program(name, architecture.go_name(), progress)?,
            });
        }
    }
    Ok(programs)
}

fn unpack(
    directory: &Path,
    minor: &str,
    architecture: Architecture,
    into: &Path,
) -> Result<Vec<Program>> {
    let downloads = Downloads::open(directory)?;
    let ending = format!("-linux-{}.tar.gz", architecture.go_name());
    let pattern = format!("etcd-v{minor}.*{ending}");
    let archive = downloads.find(&pattern)?.with_context(|| {
        format!(
            "{} lacks {pattern}; download it with its SHA256SUMS, or set --architectures",
            directory.display()
        )
    })?;
    let programs = etcd::PROGRAMS.iter().map(|(name, _)| {
        Ok(Program {
            name: format!("etcd/{minor}/{name}"),
            version: archive
                .trim_start_matches("etcd-")
                .trim_end_matches(&ending)
                .to_owned(),
            origin: Origin::Verified,
            file: downloads.unpack(
                archive,
                &format!("{}/{name}", archive.trim_end_matches(".tar.gz")),
                into,
            )?,
        })
    });
    programs.collect()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::shipped::downloads::tests::created_by;

    #[test]
    fn takes_programs_only_from_a_verified_archive_of_the_architecture() {
        let given = created_by(
            "d=etcd-v3.6.1-linux-arm64; mkdir $d; echo server > $d/etcd; echo tool > $d/etcdutl
             tar -czf $d.tar.gz $d; sha256sum $d.tar.gz > SHA256SUMS",
        );
        let unpack = |architecture| {
            unpack(
                given.path(),
                "3.6",
                architecture,
                &given.path().join("unpacked"),
            )
        };
        let tool = unpack(Architecture::Arm64).unwrap().remove(1);
        assert_eq!(
            (&*tool.name, &*tool.version),
            ("etcd/3.6/etcdutl", "v3.6.1")
        );
        assert_eq!(fs::read_to_string(tool.file).unwrap(), "tool\n");
        assert!(
            unpack(Architecture::Amd64)
                .unwrap_err()
                .to_string()
                .contains("lacks etcd-v3.6.*-linux-amd64")
        );
        fs::remove_file(given.path().join("SHA256SUMS")).unwrap();
        assert!(
            unpack(Architecture::Arm64)
                .unwrap_err()
                .to_string()
                .contains("has no checksum")
        );
    }
}
