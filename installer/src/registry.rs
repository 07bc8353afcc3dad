//! The images of the bundle in the registry of the site.

use std::{fs, path::PathBuf};

use anyhow::{Context, Result};
use kubectl_basalt::{
    access::push::{Pushed, Pusher, RegistryAuth, RegistryOperation, Trust},
    images::{self, Index},
};

use crate::{configuration::PLACEHOLDER, installation::Installation, logins::Login};

/// The registry of the site, with one login.
pub struct Registry {
    pusher: Pusher,
    /// It has a numbered directory for each image.
    directory: PathBuf,
    /// The names of the images in this registry.
    images: Vec<String>,
}

impl Registry {
    pub fn new(installation: &Installation, login: Option<&Login>) -> Result<Self> {
        Self::trusting(Trust::ThisComputer, installation, login)
    }

    pub fn trusting(
        trust: Trust,
        installation: &Installation,
        login: Option<&Login>,
    ) -> Result<Self> {
        let cluster = &installation.cluster;
        let directory = installation.bundle.root.join("images");
        let index: Index = serde_json::from_slice(&fs::read(directory.join(images::INDEX))?)?;
        let paths = index
            .images
            .iter()
            .map(|image| image.target.trim_start_matches(PLACEHOLDER));
        let auth = login.map_or(RegistryAuth::Anonymous, |login| {
            RegistryAuth::Basic(login.user.clone(), login.password.clone())
        });
        Ok(Self {
            pusher: Pusher::new(trust, cluster.registry_ca().unwrap_or_default(), auth)?,
            images: paths
                .map(|path| format!("{}/{path}", cluster.registry))
                .collect(),
            directory,
        })
    }

    pub async fn check(&self, operation: RegistryOperation) -> Result<()> {
        let image = self.images.first().context("the bundle has no images")?;
        self.pusher.check(image, operation).await
    }

    /// Returns whether the registry has all images.
    pub async fn is_complete(&self) -> Result<bool> {
        for (index, image) in self.images.iter().enumerate() {
            let directory = self.directory.join(index.to_string());
            if !self.pusher.has(&directory, image).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Pushes what the registry lacks.
    pub async fn push_all(&self, show: impl Fn(&str)) -> Result<()> {
        for (index, image) in self.images.iter().enumerate() {
            match self
                .pusher
                .push(&self.directory.join(index.to_string()), image)
                .await?
            {
                Pushed::Nothing => {}
                Pushed::Image => show(&format!("{} of {}: {image}", index + 1, self.images.len())),
                Pushed::WithoutTag(refusal) => show(&format!(
                    "warning: {image} stays another build: {refusal:#}"
                )),
            }
        }
        Ok(())
    }
}
