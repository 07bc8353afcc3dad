//! Pushes saved images. Manifests are sent byte for byte, so digests stay the same.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result};
use futures::TryStreamExt;
use oci_client::{
    Client, Reference,
    client::{Certificate, CertificateEncoding, ClientConfig},
    manifest::{IMAGE_MANIFEST_LIST_MEDIA_TYPE, OCI_IMAGE_INDEX_MEDIA_TYPE, OCI_IMAGE_MEDIA_TYPE},
};
pub use oci_client::{RegistryOperation, secrets::RegistryAuth};
use serde::Deserialize;
use tokio::time::timeout;
use tokio_util::io::ReaderStream;
use webpki_root_certs::TLS_SERVER_ROOT_CERTS;

use crate::images;

const CHECK_TIMEOUT: Duration = Duration::from_secs(30);
const IMAGE_TIMEOUT: Duration = Duration::from_secs(3600);

/// The content that tries the logins: the empty configuration of the OCI specification.
const PROBE: &[u8] = b"{}";

/// A client of registries, with one login.
pub struct Pusher {
    client: Client,
    auth: RegistryAuth,
}

/// The certificate authorities that a client begins with.
#[derive(Clone, Copy)]
pub enum Trust {
    /// Also those that an administrator has added.
    ThisComputer,
    /// Mozilla's list, as on a node.
    Public,
}

/// What a push has done.
pub enum Pushed {
    /// The registry had the image.
    Nothing,
    /// The image was missing.
    Image,
    /// The tag still names another build, because of this refusal.
    WithoutTag(anyhow::Error),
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

impl Pusher {
    /// `authorities` are further ones in PEM.
    pub fn new(trust: Trust, authorities: &str, auth: RegistryAuth) -> Result<Self> {
        let further = crypto::pki::split(authorities)
            .into_iter()
            .map(|pem| Certificate {
                encoding: CertificateEncoding::Pem,
                data: pem.into_bytes(),
            });
        let public = TLS_SERVER_ROOT_CERTS.iter().map(|der| Certificate {
            encoding: CertificateEncoding::Der,
            data: der.to_vec(),
        });
        let mut config = ClientConfig {
            // Not every registry accepts uploads in chunks.
            use_monolithic_push: true,
            connect_timeout: Some(CHECK_TIMEOUT),
            ..ClientConfig::default()
        };
        match trust {
            Trust::ThisComputer => config.extra_root_certificates = further.collect(),
            Trust::Public => config.tls_certs_only = further.chain(public).collect(),
        }
        // The library would panic on a computer without any authority.
        reqwest::Client::builder()
            .build()
            .context("install the package ca-certificates")?;
        Ok(Self {
            client: config.try_into()?,
            auth,
        })
    }

    /// Uploads two bytes to the repository of an image, or only asks for them.
    pub async fn check(&self, image: &str, operation: RegistryOperation) -> Result<()> {
        let name = &image.parse()?;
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

    /// Pushes what the registry lacks of an image that `images save` has written to a directory.
    pub async fn push(&self, directory: &Path, image: &str) -> Result<Pushed> {
        let pushed = timeout(IMAGE_TIMEOUT, self.push_tags(directory, image)).await;
        pushed
            .context("the upload does not end")
            .flatten()
            .with_context(|| format!("cannot push {image}"))
    }

    /// Returns whether nodes could pull such an image under both of its names.
    pub async fn has(&self, directory: &Path, image: &str) -> Result<bool> {
        let digest = digest(&fs::read(directory.join("manifest.json"))?);
        for name in [&images::lasting_name(image, &digest)?, image] {
            let name = name.parse()?;
            let found = timeout(
                CHECK_TIMEOUT,
                self.client.fetch_manifest_digest(&name, &self.auth),
            );
            if found
                .await
                .context("the registry does not answer")?
                .is_err()
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn push_tags(&self, directory: &Path, image: &str) -> Result<Pushed> {
        let manifest = fs::read(directory.join("manifest.json"))?;
        let digest = digest(&manifest);
        let lasting = images::lasting_name(image, &digest)?.parse()?;
        let tagged = image.parse()?;
        // Quay creates a repository with its first token for pushing, and refuses reads until then.
        self.client
            .auth(&tagged, &self.auth, RegistryOperation::Push)
            .await?;
        let mut pushed = Pushed::Nothing;
        for name in [&lasting, &tagged] {
            let found = self
                .client
                .fetch_manifest_digest(name, &self.auth)
                .await
                .ok();
            // A registry with immutable tags refuses the same content too.
            if found.as_ref() == Some(&digest) || found.is_some() && self.lists(name, &digest).await
            {
                continue;
            }
            pushed = match self.push_manifest(name, directory, manifest.clone()).await {
                Ok(()) => Pushed::Image,
                Err(refusal) if found.is_some() => Pushed::WithoutTag(refusal),
                Err(error) => return Err(error),
            };
        }
        Ok(pushed)
    }

    /// Returns whether a tag is an index with this manifest. A mirror must keep its other platforms.
    async fn lists(&self, name: &Reference, digest: &str) -> bool {
        let types = [OCI_IMAGE_INDEX_MEDIA_TYPE, IMAGE_MANIFEST_LIST_MEDIA_TYPE];
        let (bytes, _) = self
            .client
            .pull_manifest_raw(name, &self.auth, &types)
            .await
            .unwrap_or_default();
        let index: Manifest = serde_json::from_slice(&bytes).unwrap_or_default();
        index
            .manifests
            .iter()
            .any(|platform| platform.digest == digest)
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
