//! Container images on disk.
//!
//! ```text
//! <store>/blobs/sha256/<hex>   layers, configurations and manifests
//! <store>/images.json          [`StoredImage`]s
//! ```

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use oci_image::{Blobs, Compression, Image, Layer};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

/// An image in the index.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredImage {
    /// Last element of its repository. The others are ignored.
    pub name: String,
    /// Kubernetes version of its programs. Tags must have this version, and can have a suffix.
    /// A version that ends with a dot stands for all its patch releases. Images without a version
    /// have all tags.
    pub version: Option<String>,
    /// Digest of the manifest, `sha256:<hex>`.
    pub manifest: String,
}

impl StoredImage {
    /// Whether the image has a tag.
    pub fn has_tag(&self, tag: &str) -> bool {
        self.version.as_deref().is_none_or(|version| {
            tag.strip_prefix(version).is_some_and(|rest| {
                version.ends_with('.')
                    || !rest.starts_with(|next: char| next.is_ascii_digit() || next == '.')
            })
        })
    }
}

/// Writes images to a directory.
pub struct Writer {
    dir: PathBuf,
    blobs: Blobs,
    images: Vec<StoredImage>,
}

impl Writer {
    /// Creates the directory.
    pub fn new(dir: &Path) -> Result<Self> {
        let blobs =
            Blobs::create(dir).with_context(|| format!("cannot create {}", dir.display()))?;
        Ok(Self {
            dir: dir.to_owned(),
            blobs,
            images: Vec::new(),
        })
    }

    /// Opens a directory that has images.
    pub fn open(dir: &Path) -> Result<Self> {
        Ok(Self {
            images: index(dir)?,
            ..Self::new(dir)?
        })
    }

    /// Adds an image with one layer.
    pub fn add(
        &mut self,
        name: &str,
        version: Option<&str>,
        entrypoint: &[&str],
        layer: Layer,
    ) -> Result<()> {
        self.add_configured(
            name,
            version,
            Map::from_iter([("Entrypoint".to_owned(), json!(entrypoint))]),
            layer,
        )
    }

    /// Adds an image with these fields in its configuration. It replaces one with the same name and
    /// version.
    pub fn add_configured(
        &mut self,
        name: &str,
        version: Option<&str>,
        fields: Map<String, Value>,
        layer: Layer,
    ) -> Result<()> {
        let mut config = json!({
            "Env": ["PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"],
            "WorkingDir": "/",
        });
        for (field, value) in fields {
            config[field] = value;
        }
        self.images
            .retain(|image| image.name != name || image.version.as_deref() != version);
        let image = Image {
            architecture: "amd64",
            config,
            layer,
            compression: Compression::None,
        };
        let manifest = image
            .write(&self.blobs)
            .with_context(|| format!("cannot write image {name}"))?;
        self.images.push(StoredImage {
            name: name.to_owned(),
            version: version.map(str::to_owned),
            manifest: manifest.digest,
        });
        Ok(())
    }

    /// Writes the index.
    pub fn finish(mut self) -> Result<()> {
        // The registry takes the first image that has a tag.
        self.images.sort_by_key(|image| image.version.is_none());
        fs::write(
            self.dir.join("images.json"),
            serde_json::to_vec_pretty(&self.images)?,
        )?;
        Ok(())
    }
}

/// Reads the index of a directory.
pub fn index(dir: &Path) -> Result<Vec<StoredImage>> {
    let path = dir.join("images.json");
    let text =
        fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
    serde_json::from_str(&text)
        .with_context(|| format!("{} is not an index of images", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn has_tags_with_version_and_suffix() {
        let image = StoredImage {
            name: "kube-apiserver".into(),
            version: Some("v1.36.3".into()),
            manifest: String::new(),
        };
        for tag in ["v1.36.3", "v1.36.3-5", "v1.36.3_acp.1"] {
            assert!(image.has_tag(tag), "{tag}");
        }
        for tag in ["v1.36.31", "v1.36.4", "v1.36", "v1.36.3.1", "latest", ""] {
            assert!(!image.has_tag(tag), "{tag}");
        }
        let series = StoredImage {
            version: Some("3.6.".into()),
            ..image.clone()
        };
        assert!(series.has_tag("3.6.8-0") && !series.has_tag("3.7.0-0"));
        assert!(
            StoredImage {
                version: None,
                ..image
            }
            .has_tag("anything")
        );
    }
}
