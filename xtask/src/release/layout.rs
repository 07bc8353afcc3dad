//! Names, labels and writes the OCI layout of an image.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use oci_image::Image;
use serde_json::json;
use xtask::{paths, progress::Progress};

use super::checksums::files;

const REVISION: &str = "org.opencontainers.image.revision";

/// An image in the directory of releases.
pub struct Layout<'a> {
    pub output: &'a Path,
    pub name: &'a str,
    pub version: &'a str,
    /// The last commit that changed the component.
    pub revision: &'a str,
}

impl Layout<'_> {
    /// Returns the path of the bill of materials.
    pub fn materials(&self) -> PathBuf {
        self.path(".cdx.json")
    }

    /// Returns whether the image exists. Fails if it has this version, but is from other sources.
    pub fn is_built(&self) -> Result<bool> {
        let layout = self.path("");
        if !layout.is_dir() {
            return Ok(false);
        }
        let found = oci_image::label_of_layout(&layout, REVISION).unwrap_or_default();
        ensure!(
            found.as_deref() == Some(self.revision),
            "{} was not built from {}, the last change of its provider; delete the images and \
             the manifests of this version, or set --output to another directory",
            layout.display(),
            self.revision
        );
        Ok(true)
    }

    fn path(&self, suffix: &str) -> PathBuf {
        self.output
            .join(format!("images/{}-{}{suffix}", self.name, self.version))
    }

    /// Writes the image for several architectures.
    pub fn write(&self, mut images: Vec<Image>, progress: &Progress) -> Result<()> {
        let stage = progress.stage(format!("image {}", self.name));
        for image in &mut images {
            let labels = &mut image.config["Labels"];
            labels["org.opencontainers.image.title"] = json!(self.name);
            labels["org.opencontainers.image.version"] = json!(self.version);
            labels[REVISION] = json!(self.revision);
        }
        let layout = self.path("");
        paths::remove_directory(&layout)?;
        oci_image::write_layout(&layout, self.version, images)
            .with_context(|| format!("cannot write {}", layout.display()))?;
        let size: u64 = files(&layout)?
            .iter()
            .filter_map(|file| Some(fs::metadata(file).ok()?.len()))
            .sum();
        stage.done(format!("{} MiB  {}", size >> 20, layout.display()));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use oci_image::{Compression, Layer};

    use super::*;

    #[test]
    fn an_image_of_another_commit_does_not_count() {
        let output = tempfile::tempdir().unwrap();
        let layout = |revision| Layout {
            output: output.path(),
            name: "a",
            version: "v1",
            revision,
        };
        assert!(!layout("first").is_built().unwrap());
        let image = Image {
            architecture: "amd64",
            config: json!({}),
            layer: Layer::default(),
            compression: Compression::None,
        };
        layout("first")
            .write(vec![image], &Progress::default())
            .unwrap();
        assert!(layout("first").is_built().unwrap());
        assert!(layout("second").is_built().is_err());
    }
}
