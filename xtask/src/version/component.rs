//! The parts of this project that have their own version, and the places that state it.

use std::{fs, path::Path};

use anyhow::{Context, Result};
use semver::Version;
use xtask::providers::{BACKUP, DEFAULT_REGISTRY, PLUGIN, PROVIDERS, Provider};

/// A provider, the add-on, the plugin, or the installer.
pub struct Component {
    /// Its name, and its directory with `CHANGELOG.md`.
    pub name: &'static str,
    /// Directories of the crates with its programs.
    pub crates: &'static [&'static str],
    /// Paths outside its directory that determine what else its images contain.
    pub additions: &'static [&'static str],
    /// Its package for clusterctl.
    pub provider: Option<&'static Provider>,
}

pub const COMPONENTS: [Component; 6] = [
    Component {
        name: "bootstrap-kubeadm",
        crates: &["bootstrap-kubeadm"],
        additions: &[],
        provider: Some(&PROVIDERS[0]),
    },
    Component {
        name: "controlplane-kubeadm",
        crates: &["controlplane-kubeadm"],
        additions: &[],
        provider: Some(&PROVIDERS[1]),
    },
    Component {
        name: "infra-dcs",
        crates: &[
            "infra-dcs/controller",
            "infra-dcs/adapter",
            "infra-dcs/node",
        ],
        additions: &["xtask/src/release/keepalived.rs"],
        provider: Some(&PROVIDERS[2]),
    },
    Component {
        name: "backup",
        crates: &["backup"],
        additions: &["e2e/toolchain/etcd*", "xtask/src/release/etcd.rs"],
        provider: Some(&BACKUP),
    },
    Component {
        name: PLUGIN,
        crates: &[PLUGIN],
        additions: &[],
        provider: None,
    },
    Component {
        name: "installer",
        crates: &["installer"],
        additions: &[],
        provider: None,
    },
];

/// What precedes the version in the manifest of a crate.
const IN_MANIFEST: &str = "\nversion = \"";

/// A text that a version follows, wherever a file has the text.
pub struct Place {
    pub file: String,
    prefix: String,
}

impl Place {
    /// Returns the content of the file with this version. Fails if the file lacks the place.
    pub fn with_version(&self, content: &str, version: &Version) -> Result<String> {
        let (before, rest) = content
            .split_once(&self.prefix)
            .with_context(|| format!("{} lacks {:?}", self.file, self.prefix))?;
        let mut changed = before.to_owned();
        for part in rest.split(&self.prefix) {
            let after =
                part.trim_start_matches(|letter: char| letter.is_ascii_digit() || letter == '.');
            changed.push_str(&format!("{}{version}{after}", self.prefix));
        }
        Ok(changed)
    }
}

impl Component {
    /// Returns the version, which is that of the first crate.
    pub fn version(&self, checkout: &Path) -> Result<Version> {
        let file = format!("{}/Cargo.toml", self.crates[0]);
        let manifest = fs::read_to_string(checkout.join(&file))?;
        let (_, rest) = manifest.split_once(IN_MANIFEST).unwrap_or_default();
        let (version, _) = rest.split_once('"').unwrap_or_default();
        Version::parse(version).with_context(|| format!("{file} has no version"))
    }

    /// Returns whether the minor version is that of Cluster API.
    pub fn follows_cluster_api(&self) -> bool {
        self.provider
            .is_some_and(|provider| provider.name == "kubeadm")
    }

    /// Returns the places with the whole version. Cargo maintains those in `Cargo.lock`.
    pub fn places(&self) -> Vec<Place> {
        let manifest = |directory| Place {
            file: format!("{directory}/Cargo.toml"),
            prefix: IN_MANIFEST.to_owned(),
        };
        let image = |file: &str, image: &str| Place {
            file: format!("{}/config/manager/{file}", self.name),
            prefix: format!("{DEFAULT_REGISTRY}/{image}:v"),
        };
        let mut places: Vec<_> = self.crates.iter().map(manifest).collect();
        if let Some(provider) = self.provider {
            places.extend(
                provider
                    .images
                    .iter()
                    .map(|(name, _)| image("manager.yaml", name)),
            );
            places.extend(
                provider
                    .load_balancer_image
                    .map(|name| image("release.yaml", name)),
            );
            places.extend(
                provider
                    .node_plugin
                    .map(|(name, _)| image("release.yaml", name)),
            );
            places.push(Place {
                file: "docs/upgrade.md".to_owned(),
                prefix: format!("{}:v", provider.argument()),
            });
        }
        places
    }
}
