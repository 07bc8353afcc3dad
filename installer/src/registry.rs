//! Pushes the images of the bundle. Manifests are sent byte for byte, so digests stay the same.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result};
use futures::TryStreamExt;
use kubectl_basalt::images::{self, Index};
use oci_client::{
    Client, Reference, RegistryOperation,
    client::{Certificate, CertificateEncoding, ClientConfig},
    manifest::{OCI_IMAGE_INDEX_MEDIA_TYPE, OCI_IMAGE_MEDIA_TYPE},
    secrets::RegistryAuth,
};
use serde::Deserialize;
use tokio::time::timeout;
use tokio_util::io::ReaderStream;

use crate::{configuration::PLACEHOLDER, installation::Installation, logins::Login};

const CHECK_TIMEOUT: Duration = Duration::from_secs(30);
const IMAGE_TIMEOUT: Duration = Duration::from_secs(3600);

/// The content that tries the logins: the empty configuration of the OCI specification.
const PROBE: &[u8] = b"{}";

/// The registry of the site, with one login.
pub struct Registry {
    client: Client,
    auth: RegistryAuth,
    images: Vec<Image>,
}

struct Image {
    /// Its name in this registry.
    name: Reference,
    /// Its files, as `kubectl basalt images save` writes them.
    directory: PathBuf,
}

/// A manifest, or an index of manifests.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Manifest {
    media_type: Option<String>,
    config: Option<Descriptor>,
    layers: Vec<Descriptor>,
    manifests: Vec<Descriptor>,
}

#[derive(Deserialize)]
struct Descriptor {
    digest: String,
    size: u64,
}

impl Descriptor {
    fn file(&self, directory: &Path) -> PathBuf {
        directory.join(self.digest.trim_start_matches("sha256:"))
    }
}

impl Registry {
    pub fn new(installation: &Installation, login: Option<&Login>) -> Result<Self> {
        let cluster = &installation.cluster;
        let directory = installation.bundle.root.join("images");
        let index: Index = serde_json::from_slice(&fs::read(directory.join(images::INDEX))?)?;
        let mut images = Vec::new();
        for (number, image) in index.images.iter().enumerate() {
            let name = format!(
                "{}/{}",
                cluster.registry,
                image.target.trim_start_matches(PLACEHOLDER)
            );
            images.push(Image {
                name: name.parse().with_context(|| name.clone())?,
                directory: directory.join(number.to_string()),
            });
        }
        let authorities = crypto::pki::split(cluster.registry_ca().unwrap_or_default());
        let config = ClientConfig {
            extra_root_certificates: authorities
                .into_iter()
                .map(|pem| Certificate {
                    encoding: CertificateEncoding::Pem,
                    data: pem.into_bytes(),
                })
                .collect(),
            // Not every registry accepts uploads in chunks.
            use_monolithic_push: true,
            connect_timeout: Some(CHECK_TIMEOUT),
            ..ClientConfig::default()
        };
        // The library would panic on a computer without any authority.
        reqwest::Client::builder()
            .build()
            .context("install the package ca-certificates")?;
        Ok(Self {
            client: config.try_into()?,
            auth: login.map_or(RegistryAuth::Anonymous, |login| {
                RegistryAuth::Basic(login.user.clone(), login.password.clone())
            }),
            images,
        })
    }

    /// Uploads two bytes, or only asks for them.
    pub async fn check(&self, operation: RegistryOperation) -> Result<()> {
        let name = &self
            .images
            .first()
            .context("the bundle has no images")?
            .name;
        let checked = timeout(CHECK_TIMEOUT, async {
            self.client.auth(name, &self.auth, operation).await?;
            if operation == RegistryOperation::Push {
                self.client.push_blob(name, PROBE, &digest(PROBE)).await?;
            }
            self.client.blob_exists(name, &digest(PROBE)).await
        });
        checked.await.context("it does not answer")??;
        Ok(())
    }

    /// Pushes what the registry lacks.
    pub async fn push_all(&self, show: impl Fn(&str)) -> Result<()> {
        for (image, number) in self.images.iter().zip(1..) {
            let pushed = timeout(IMAGE_TIMEOUT, self.push(image)).await;
            if pushed
                .context("the upload does not end")
                .flatten()
                .with_context(|| format!("cannot push {}", image.name))?
            {
                show(&format!(
                    "{number} of {}: {}",
                    self.images.len(),
                    image.name.repository()
                ));
            }
        }
        Ok(())
    }

    /// Returns whether anything was missing.
    async fn push(&self, image: &Image) -> Result<bool> {
        let manifest = fs::read(image.directory.join("manifest.json"))?;
        let digest = digest(&manifest);
        let lasting = images::lasting_name(&image.name.whole(), &digest)?.parse()?;
        let mut was_missing = false;
        for name in [&lasting, &image.name] {
            // A registry with immutable tags refuses the same content too.
            let found = self.client.fetch_manifest_digest(name, &self.auth).await;
            if !found.is_ok_and(|found| found == digest) {
                self.push_manifest(name, &image.directory, manifest.clone())
                    .await?;
                was_missing = true;
            }
        }
        Ok(was_missing)
    }

    /// Pushes a manifest after everything that it names.
    async fn push_manifest(
        &self,
        name: &Reference,
        directory: &Path,
        bytes: Vec<u8>,
    ) -> Result<()> {
        let manifest: Manifest = serde_json::from_slice(&bytes)?;
        for platform in &manifest.manifests {
            let bytes = fs::read(platform.file(directory).with_extension("manifest.json"))?;
            let name = name.clone_with_digest(platform.digest.clone());
            Box::pin(self.push_manifest(&name, directory, bytes)).await?;
        }
        for blob in manifest.config.iter().chain(&manifest.layers) {
            if !self.client.blob_exists(name, &blob.digest).await? {
                let file = tokio::fs::File::open(blob.file(directory)).await?;
                let content = ReaderStream::with_capacity(file, 1 << 20).err_into();
                self.client
                    .push_blob_stream(name, content, &blob.digest, Some(blob.size))
                    .await?;
            }
        }
        let implied = if manifest.manifests.is_empty() {
            OCI_IMAGE_MEDIA_TYPE
        } else {
            OCI_IMAGE_INDEX_MEDIA_TYPE
        };
        let media_type = manifest.media_type.as_deref().unwrap_or(implied);
        self.client
            .push_manifest_raw(name, bytes, media_type.parse()?)
            .await?;
        Ok(())
    }
}

fn digest(bytes: &[u8]) -> String {
    format!("sha256:{}", crypto::pki::sha256(bytes))
}
