//! What a bundle tells its installer.

use serde::{Deserialize, Serialize};

/// Name of the file.
pub const INDEX: &str = "bundle.json";

/// The versions in a bundle.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Index {
    /// Name of the files of the node image without their endings, and of its VM template.
    pub node_image: String,
    /// Version of cert-manager.
    pub cert_manager: String,
    /// The providers, and the add-on for backups.
    pub providers: Vec<Provider>,
}

/// A package for clusterctl.
#[derive(Clone, Deserialize, Serialize)]
pub struct Provider {
    /// Name in the configuration of clusterctl.
    pub name: String,
    /// Type in that configuration.
    pub kind: ProviderKind,
    /// Directory in the repository.
    pub label: String,
    /// Version, with a leading `v`.
    pub version: String,
    /// File with its objects.
    pub components: String,
}

/// The types of clusterctl.
#[derive(Clone, Copy, PartialEq, Eq, Deserialize, Serialize)]
pub enum ProviderKind {
    /// Core Cluster API.
    #[serde(rename = "CoreProvider")]
    Core,
    /// It writes boot data.
    #[serde(rename = "BootstrapProvider")]
    Bootstrap,
    /// It manages control planes.
    #[serde(rename = "ControlPlaneProvider")]
    ControlPlane,
    /// It creates machines.
    #[serde(rename = "InfrastructureProvider")]
    Infrastructure,
    /// A management cluster works without it.
    #[serde(rename = "AddonProvider")]
    AddOn,
}

impl Provider {
    /// Returns the argument with which `clusterctl init` installs this version.
    pub fn argument(&self) -> String {
        let flag = match self.kind {
            ProviderKind::Core => "core",
            ProviderKind::Bootstrap => "bootstrap",
            ProviderKind::ControlPlane => "control-plane",
            ProviderKind::Infrastructure => "infrastructure",
            ProviderKind::AddOn => "addon",
        };
        format!("--{flag}={}:{}", self.name, self.version)
    }
}
