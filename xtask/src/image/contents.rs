//! The build ID of an image, and the lists of what it contains.

use std::{path::Path, process::Command};

use anyhow::Result;
use serde_json::{Value, json};
use xtask::command;

use super::{Additions, mkosi::DISTRIBUTION, preload::ContainerImage};
use crate::shipped::{Origin, Program, cyclonedx, debian::Package};

/// Returns a new build ID: the time in UTC, and the origin of the program that is furthest from
/// upstream's release.
pub fn build_id(programs: &[Program]) -> Result<String> {
    let time = command::utc_time("%Y%m%d-%H%M%S")?;
    let origin = programs
        .iter()
        .map(|program| program.origin)
        .max()
        .unwrap_or(Origin::Unverified);
    Ok(format!("{time}-{}", origin.label()))
}

/// Everything in an image.
pub struct Contents<'a> {
    pub build_id: String,
    /// dpkg's database.
    pub status: String,
    pub programs: Vec<Program>,
    pub images: Vec<ContainerImage>,
    pub additions: &'a Additions,
}

impl Contents<'_> {
    fn packages(&self) -> impl Iterator<Item = Package> {
        let known = self
            .status
            .split("\n\n")
            .map(|paragraph| Package(paragraph.to_owned()));
        known.filter(|package| package.field("Status").ends_with(" installed"))
    }

    /// Returns a line with the kind, name and version of each package, container image and program.
    pub fn list(&self) -> String {
        let packages = self.packages().map(|package| {
            format!(
                "deb\t{}\t{}\n",
                package.field("Package"),
                package.field("Version")
            )
        });
        let images = self
            .images
            .iter()
            .filter_map(|image| image.name.rsplit_once(':'));
        let images = images.map(|(name, tag)| format!("image\t{name}\t{tag}\n"));
        let programs = self
            .programs
            .iter()
            .map(|program| format!("program\t{}\t{}\n", program.name, program.version));
        packages.chain(images).chain(programs).collect()
    }

    /// Returns the bill of materials of the image with this name.
    pub fn materials(&self, name: &str) -> Result<Value> {
        let mut components = vec![
            json!({"type": "operating-system", "name": DISTRIBUTION.0, "version": DISTRIBUTION.1}),
        ];
        components.extend(
            self.packages()
                .map(|package| package.component(DISTRIBUTION)),
        );
        for program in &self.programs {
            components.push(cyclonedx::program(program)?);
        }
        for image in &self.images {
            let (name, tag) = image.name.rsplit_once(':').unwrap_or_default();
            components.push(json!({
                "type": "container",
                "name": name,
                "version": tag,
                "description": format!("From {}", image.source),
                "hashes": cyclonedx::hashes(&image.digest),
            }));
        }
        components.extend(self.added_files()?);
        Ok(cyclonedx::document(
            &json!({"type": "platform", "name": name, "version": self.build_id}),
            &components,
        ))
    }

    fn added_files(&self) -> Result<Vec<Value>> {
        let describe = |file: &Path, description| {
            cyclonedx::file(
                &file.file_name().unwrap_or_default().to_string_lossy(),
                description,
                file,
            )
        };
        let mut files = Vec::new();
        files.extend(
            self.additions
                .guest_tools
                .iter()
                .map(|archive| describe(archive, "Guest tools")),
        );
        files.extend(
            self.additions
                .ca
                .iter()
                .map(|file| describe(file, "Trusted authorities")),
        );
        for directory in &self.additions.files {
            let found = command::output(
                Command::new("find")
                    .current_dir(directory)
                    .args([".", "-type", "f", "-print0"]),
            )?;
            let mut paths: Vec<_> = found
                .split_terminator('\0')
                .map(|path| path.trim_start_matches("./"))
                .collect();
            paths.sort_unstable();
            files.extend(
                paths
                    .iter()
                    .map(|path| cyclonedx::file(path, "Added with --files", &directory.join(path))),
            );
        }
        files.into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shipped::{downloads::tests::created_by, sha256};

    fn runc(origin: Origin, directory: &Path) -> Program {
        Program {
            name: "runc".into(),
            version: "v1.3.3".into(),
            origin,
            file: directory.join("runc"),
        }
    }

    #[test]
    fn one_own_build_among_verified_programs_shows_in_the_build_id() {
        let programs = [Origin::Verified, Origin::Built, Origin::Verified]
            .map(|origin| runc(origin, Path::new("")));
        assert!(build_id(&programs).unwrap().ends_with("-basalt-build"));
        assert!(build_id(&programs[..1]).unwrap().ends_with("-verified"));
    }

    #[test]
    fn lists_installed_packages_programs_images_and_additions() {
        let given =
            created_by("mkdir -p files/etc; touch files/etc/motd vmtools-3.tar.bz2; echo 1 > runc");
        let path = |name: &str| given.path().join(name);
        let contents = Contents {
            build_id: "1-verified".into(),
            status: "Package: libc6\nStatus: install ok installed\nArchitecture: amd64\nSource: glibc (2.41)\n\
                     Version: 2.41+b1\n\nPackage: removed\nStatus: purge ok not-installed\n"
                .into(),
            programs: vec![runc(Origin::Verified, given.path())],
            images: vec![ContainerImage {
                name: "a:5000/pause:3".into(),
                digest: "ab".into(),
                source: "a.tar".into(),
            }],
            additions: &Additions {
                packages: Vec::new(),
                files: vec![path("files")],
                ca: Vec::new(),
                guest_tools: Some(path("vmtools-3.tar.bz2")),
            },
        };
        assert_eq!(
            contents.list(),
            "deb\tlibc6\t2.41+b1\nimage\ta:5000/pause\t3\nprogram\trunc\tv1.3.3\n"
        );
        let materials = contents.materials("node").unwrap();
        let components = materials["components"].as_array().unwrap();
        let names: Vec<_> = components
            .iter()
            .map(|component| &component["name"])
            .collect();
        assert_eq!(
            names,
            [
                "debian",
                "libc6",
                "runc",
                "a:5000/pause",
                "vmtools-3.tar.bz2",
                "etc/motd"
            ]
        );
        assert_eq!(
            components[1]["purl"],
            "pkg:deb/debian/libc6@2.41%2Bb1?arch=amd64&distro=debian-13&upstream=glibc"
        );
        assert_eq!(
            components[2]["hashes"][0]["content"],
            sha256(&path("runc")).unwrap()
        );
        assert_eq!(components[2]["properties"][0]["value"], "verified");
    }
}
