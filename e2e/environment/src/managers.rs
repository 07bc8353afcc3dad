//! Selects the programs of the managers: upstream's, those of the workspace, or those of an earlier
//! release.

use std::path::PathBuf;

use anyhow::Result;
pub use local_cluster::managers::Manager;
use local_cluster::managers::{Image, Installed, container};
use xtask::releases::Release;

use crate::{
    crash_points::CrashPoints,
    inputs::Inputs,
    management::Management,
    process::Programs,
    providers::{DCS, Provider},
};

/// Starts managers, in place of kubelets.
pub struct Launcher<'a> {
    /// The management cluster.
    pub management: &'a Management,
    /// Directories with binaries.
    pub inputs: &'a Inputs,
    /// The earlier release whose images the Deployments may name.
    pub release: Option<&'a Release>,
    /// Requests for crashes.
    pub crash_points: &'a CrashPoints,
}

impl Launcher<'_> {
    /// Reads a manager from its Deployment. `extra` are added to the arguments.
    pub async fn manager(&self, provider: Provider, extra: Vec<String>) -> Result<Installed> {
        let mut installed = Installed::read(self.management, provider).await?;
        installed.programs = Programs::new(&self.directory_of(&installed.image));
        installed.variables.insert(
            fault::VARIABLE.to_owned(),
            self.crash_points.folder().display().to_string(),
        );
        installed.add_arguments(extra);
        Ok(installed)
    }

    /// Returns the program that the Deployment of the DCS provider names as its adapter.
    pub async fn adapter(&self) -> Result<PathBuf> {
        let image = Image::of(&container(self.management, DCS, "adapter").await?);
        Ok(self.directory_of(&image).join(image.name))
    }

    /// Returns the directory with the program of an image. A tag of the earlier release selects the
    /// program of that release, as it would on a node that has pulled the image before.
    fn directory_of(&self, image: &Image) -> PathBuf {
        if let Some(release) = self.release
            && release.providers().any(|(provider, version)| {
                version == image.tag && provider.image_names().any(|name| name == image.name)
            })
        {
            release.binaries()
        } else if image.upstream_program().is_some() {
            self.inputs.toolchain.clone()
        } else {
            self.inputs.binaries.clone()
        }
    }
}
