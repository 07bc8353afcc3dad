//! The images with the programs of this project.

use std::{collections::BTreeSet, path::PathBuf};

use anyhow::Result;
use oci_image::{Compression, Image, Layer};
use serde_json::{Value, json};
use xtask::{progress::Progress, providers::BACKUP};

use super::{binaries::Architecture, etcd, host, options::Options};
use crate::shipped::{Program, cyclonedx};

/// The content of images besides the binaries of this project.
pub struct Additions {
    certificates: String,
    etcd: Vec<(Architecture, Program)>,
    /// Paths of the shared libraries that debug builds need.
    pub libraries: BTreeSet<String>,
}

impl Additions {
    pub fn new(
        options: &Options,
        has_backup: bool,
        architectures: &[Architecture],
        progress: &Progress,
    ) -> Result<Self> {
        let certificates = host::certificates(&options.ca, progress)?;
        let mut etcd = Vec::new();
        for &architecture in architectures.iter().filter(|_| has_backup) {
            let programs = if options.debug {
                etcd::of_tests(progress)?
            } else {
                etcd::programs(options.etcd.as_deref(), architecture, progress)?
            };
            etcd.extend(programs.into_iter().map(|program| (architecture, program)));
        }
        Ok(Self {
            certificates,
            etcd,
            libraries: BTreeSet::new(),
        })
    }

    fn programs(&self, image: &str) -> &[(Architecture, Program)] {
        if image == BACKUP.images[0].0 {
            &self.etcd
        } else {
            &[]
        }
    }

    /// Describes the additions to an image for its bill of materials.
    pub fn components(&self, image: &str, architectures: &[Architecture]) -> Result<Vec<Value>> {
        let mut components = host::components(&self.certificates, architectures)?;
        for (architecture, program) in self.programs(image) {
            let mut component = cyclonedx::program(program)?;
            component["bom-ref"] = json!(format!("{}/{}", architecture.go_name(), program.name));
            components.push(component);
        }
        Ok(components)
    }
}

/// Returns the image of each architecture for the program `name`, which it contains as `path`.
/// `locked_crates` lists the libraries of the program in the format of `Cargo.lock`.
pub fn assemble(
    name: &str,
    path: &str,
    locked_crates: &str,
    additions: &Additions,
    binaries: &[(Architecture, PathBuf)],
) -> Vec<Image> {
    let mut images = Vec::new();
    for (architecture, directory) in binaries {
        let mut layer = Layer::with_accounts()
            .text(host::BUNDLE, 0o644, &additions.certificates)
            .text("licenses/LICENSE", 0o644, include_str!("../../../LICENSE"))
            .text("licenses/Cargo.lock", 0o644, locked_crates)
            .file(path, directory.join(name));
        for (_, program) in additions
            .programs(name)
            .iter()
            .filter(|(built_for, _)| built_for == architecture)
        {
            layer = layer.file(&program.name, program.file.clone());
        }
        for library in &additions.libraries {
            layer = layer.file(library.trim_start_matches('/'), library);
        }
        let config = json!({
            "User": "65532:65532",
            "Entrypoint": [format!("/{path}")],
            // On a node that always uses huge pages, each heap would grow in steps of 2 MiB.
            "Env": ["MIMALLOC_ALLOW_THP=0"],
            "WorkingDir": "/",
            "Labels": {"org.opencontainers.image.licenses": "Apache-2.0"},
        });
        images.push(Image {
            architecture: architecture.go_name(),
            config,
            layer,
            compression: Compression::Gzip,
        });
    }
    images
}
